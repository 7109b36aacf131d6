//! The `holdfast admin import` commands after `start`: `status`, `sync`, `verify`, `finish`,
//! `revert` and `stop`. The server does the work. Each command sends it an [`ImportOrder`], and
//! waits until the import's phase stops running.
//!
//! A *mirror* is the route (the replication of one bucket to one destination) that sends an
//! imported bucket's changes back to its source. A *late write* is one that a client made directly
//! to the source after the import finished. A *volume* is the data folders of a stopped MinIO,
//! which an import reads directly.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::links::imports::{ImportOrder, ImportView, ImportsView, LateWritesRequest};
use holdfast_admin_api::units::{bytes, count, duration};
use holdfast_model::links::ImportPhase;
use holdfast_runtime::read_text;

use super::Buckets;
use crate::Admin;
use crate::link::problem_lines;
use crate::snapshots::text::printable;
use crate::text::progress::{Position, Progress};
use crate::text::show::headed;

const POLL_EVERY: Duration = Duration::from_millis(250);
/// Maximum total length of the object keys in one request. Even with JSON escapes they stay below
/// the body limit.
const MAX_KEY_BYTES_PER_REQUEST: usize = 8 << 10;
const LATE_WRITES_SHOWN: usize = 50;

impl Admin {
    /// Returns the imports of `buckets`, or all imports if `buckets` is empty.
    pub(super) async fn imports_of(&self, buckets: &[String]) -> anyhow::Result<ImportsView> {
        let mut view = self.poll_view(|| api::ListImports.request()).await?;
        view.imports
            .retain(|it| buckets.is_empty() || buckets.contains(&it.bucket));
        Ok(view)
    }

    pub(super) async fn existing_imports(&self, buckets: &[String]) -> anyhow::Result<ImportsView> {
        let view = self.imports_of(buckets).await?;
        match buckets
            .iter()
            .find(|name| view.imports.iter().all(|it| it.bucket != **name))
        {
            Some(name) => bail!("bucket {name} has no import: see `holdfast admin import status`"),
            None => Ok(view),
        }
    }

    /// Returns the named buckets, or with `--all` the buckets whose import satisfies `predicate`.
    async fn select_buckets(
        &self,
        buckets: Buckets,
        predicate: fn(&ImportView) -> bool,
    ) -> anyhow::Result<Vec<String>> {
        let imports = self
            .existing_imports(&buckets.names)
            .await?
            .imports
            .into_iter();
        let names: Vec<_> = imports
            .filter(|it| !buckets.all || predicate(it))
            .map(|it| it.bucket)
            .collect();
        ensure!(!names.is_empty(), "no bucket is being imported");
        Ok(names)
    }

    pub(super) async fn import_status(
        &self,
        buckets: &[String],
        watch: bool,
    ) -> anyhow::Result<()> {
        let view = self.existing_imports(buckets).await?;
        if !watch {
            return self.print_value(&view, table);
        }
        self.report(&self.wait_for_imports(buckets).await?)
    }

    pub(super) async fn add_import_keys(
        &self,
        buckets: &Buckets,
        file: &Path,
    ) -> anyhow::Result<()> {
        let [bucket] = &buckets.names[..] else {
            bail!("--keys is for one bucket: sync each by itself");
        };
        let text = read_text(file).with_context(|| format!("can't read {}", file.display()))?;
        let mut lines = text.lines().filter(|it| !it.is_empty()).peekable();
        while lines.peek().is_some() {
            let (mut keys, mut len) = (Vec::new(), 0);
            while let Some(key) = lines.next_if(|_| len < MAX_KEY_BYTES_PER_REQUEST) {
                len += key.len() + 1;
                keys.push(key.to_owned());
            }
            self.fetch(api::AdvanceImport::new(bucket).with(&ImportOrder::Add { keys }))
                .await?;
        }
        Ok(())
    }

    /// Sends `order` to the imports and waits for them. Fails unless all buckets reach the phase
    /// `goal`.
    pub(super) async fn advance_imports(
        &self,
        buckets: Buckets,
        order: ImportOrder,
        goal: ImportPhase,
    ) -> anyhow::Result<()> {
        if buckets.all {
            self.warn_of_other_buckets().await?;
        }
        let buckets = self
            .select_buckets(buckets, |it| it.phase != ImportPhase::Finished)
            .await?;
        let view = self.order_imports(&buckets, order).await?;
        self.report(&view)?;
        let is_reached = |name: &String| {
            view.imports
                .iter()
                .any(|it| it.bucket == *name && it.phase == goal)
        };
        ensure!(
            buckets.iter().all(is_reached),
            "another command has changed the import meanwhile"
        );
        if goal == ImportPhase::Finished && view.imports.iter().any(|it| it.source_is_volume) {
            eprintln!(
                "note: MinIO's files of these buckets stay, and `import release` no longer deletes them. Before you delete \
                 their folders, it names the data that only they have"
            );
        }
        let remedy = match goal {
            ImportPhase::Verified => {
                "Add any others with `holdfast admin import sync BUCKET --keys FILE`"
            }
            ImportPhase::Finished => "Copy any others with a client before you turn MinIO off",
            _ => return Ok(()),
        };
        if view.imports.iter().any(|it| it.source_hides_keys) {
            eprintln!(
                "note: MinIO does not list a key a/b while it has a key a. Such keys are here only if a client read them \
                 or --keys named them. {remedy}; docs/migrate.md shows how to find them"
            );
        }
        Ok(())
    }

    /// Warns about source buckets that have no import, such as those created after the import
    /// started.
    async fn warn_of_other_buckets(&self) -> anyhow::Result<()> {
        let imports = self.imports_of(&[]).await?.imports;
        for link in BTreeSet::from_iter(imports.iter().filter_map(|it| it.link.as_ref())) {
            let mut unimported = self.fetch(api::ListLinkBuckets::new(link)).await?.buckets;
            unimported.retain(|name| {
                let mut link_imports = imports
                    .iter()
                    .filter(|it| it.link.as_ref().is_none_or(|it| it == link));
                link_imports.all(|it| it.source_bucket.as_ref().unwrap_or(&it.bucket) != name)
            });
            if !unimported.is_empty() {
                eprintln!(
                    "warning: these buckets of {link} have no import: {}. `holdfast admin import start` adds them",
                    printable(&unimported.join(", "))
                );
            }
        }
        Ok(())
    }

    pub(super) async fn stop_imports(&self, buckets: Buckets, yes: bool) -> anyhow::Result<()> {
        let buckets = self.select_buckets(buckets, |_| true).await?;
        if let Some(unfinished) = self
            .imports_of(&buckets)
            .await?
            .imports
            .iter()
            .find(|it| it.link.is_some() && !yes)
        {
            bail!(
                "nothing was changed: the import of bucket {} is not finished. With --yes, objects that have not arrived \
                 disappear from it, COMPLIANCE locks stay GOVERNANCE, and writes that were not mirrored stay only here",
                unfinished.bucket
            );
        }
        self.report_failed_keys(&buckets, yes).await?;
        for import in self.imports_of(&buckets).await?.imports {
            if import.phase == ImportPhase::Finished {
                self.report_late_writes(&import, yes).await?;
            }
        }
        self.order_imports(&buckets, ImportOrder::Stop).await?;
        let names = buckets.join(", ");
        self.print_done(format!("no longer importing or mirroring {names}"))
    }

    /// Reports the objects that clients wrote directly to the source after the import finished, and
    /// fails if there are any, unless `yes` is set. Such a client was never switched to this store,
    /// and its objects would be lost when the source is turned off.
    async fn report_late_writes(&self, import: &ImportView, yes: bool) -> anyhow::Result<()> {
        let (bucket, step) = (&import.bucket, "checking the source");
        let progress = Progress::start(self.json, step);
        let (mut first_found, mut late_count, mut checked, mut after) = (Vec::new(), 0, 0, None);
        loop {
            let request = api::FindLateWrites::new(bucket).with(&LateWritesRequest { after });
            let Some(page) = self.fetch_if_allowed(request).await? else {
                return Ok(());
            };
            if let Some(cause) = page.unreachable {
                eprintln!(
                    "warning: can't check whether clients still write to the source of {bucket}: {cause}"
                );
            }
            (late_count, checked) = (late_count + page.keys.len() as u64, checked + page.versions);
            first_found.extend(
                page.keys
                    .into_iter()
                    .take(LATE_WRITES_SHOWN - first_found.len()),
            );
            progress.set(Position::new(
                step,
                checked,
                import.versions_total.max(checked),
            ));
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        progress.stop();
        if late_count > 0 {
            eprint!(
                "warning: only the source has these objects:\n{}",
                problem_lines(bucket, &first_found, late_count)
            );
        }
        ensure!(
            late_count == 0 || yes,
            "nothing was changed: a client has written to the source of bucket {bucket} since its import finished. Point that \
             client at this store, copy these objects here with a client, and repeat this command. --yes gives them up"
        );
        Ok(())
    }

    /// Reports the keys that a mirror failed to send, because that list is deleted with the mirror.
    async fn report_failed_keys(&self, buckets: &[String], yes: bool) -> anyhow::Result<()> {
        for route in self.fetch(api::GetLinkStatus::new()).await?.routes {
            if route.is_mirror
                && route.failed + route.differences > 0
                && buckets.contains(&route.bucket)
            {
                let keys = problem_lines(&route.bucket, &route.failures, route.failed);
                eprint!("warning: these keys differ at the source:\n{keys}");
                ensure!(
                    yes || !self.has_mirror_conflict(&route).await?,
                    "nothing was changed: the source may have the only copy of an object in bucket {0}. Decide with \
                     `holdfast admin import resolve {0}`, or add --yes",
                    route.bucket
                );
            }
        }
        Ok(())
    }

    pub(super) async fn revert_imports(&self, buckets: Buckets) -> anyhow::Result<()> {
        let buckets = self.select_buckets(buckets, |_| true).await?;
        let (progress, mut max_pending) = (Progress::start(self.json, "mirroring"), 0);
        let mut has_compared = false;
        loop {
            let request = || api::GetLinkStatus::new().request();
            let routes = self.poll_view(request).await?.routes;
            let mut pending = 0;
            for name in &buckets {
                let Some(mirror) = routes.iter().find(|it| it.is_mirror && it.bucket == *name)
                else {
                    bail!(
                        "nothing was changed: bucket {name} was imported without --mirror-back, so the source lacks its new writes"
                    );
                };
                ensure!(
                    mirror.failed == 0 && mirror.error.is_none(),
                    "nothing was changed: the source has not taken all writes to bucket {name}: see `holdfast admin link status {name}`"
                );
                pending += mirror.pending + u64::from(mirror.is_comparing);
            }
            if pending == 0 {
                if std::mem::replace(&mut has_compared, true) {
                    break;
                }
                // Nothing is pending. Before ending the import, compare both sides once: the source
                // may have lost objects, and the copies in this store are about to be abandoned.
                for name in &buckets {
                    self.fetch(api::CompareLinks::new(name)).await?;
                }
            }
            max_pending = pending.max(max_pending);
            progress.set(Position::new(
                "mirroring",
                max_pending - pending,
                max_pending,
            ));
            tokio::time::sleep(POLL_EVERY).await;
        }
        progress.stop();
        for name in &buckets {
            ensure!(
                !self.has_import_conflict(name).await?,
                "nothing was changed: bucket {name} may have the only copy of an imported object. See \
                 `holdfast admin import conflicts {name}`, and decide with `import resolve`"
            );
        }
        self.order_imports(&buckets, ImportOrder::Stop).await?;
        let text = format!(
            "the source has received all writes to {}: point all clients at it now. Buckets that were created here were not sent",
            buckets.join(", ")
        );
        self.print_done(text)
    }

    /// Sends `order` to the import of each bucket, and waits until none of them is running.
    pub(super) async fn order_imports(
        &self,
        buckets: &[String],
        order: ImportOrder,
    ) -> anyhow::Result<ImportsView> {
        let (mut ordered, mut first_error) = (Vec::new(), Ok(()));
        for bucket in buckets {
            match self
                .fetch(api::AdvanceImport::new(bucket).with(&order))
                .await
            {
                Ok(_) => ordered.push(bucket.clone()),
                // A bucket that no longer exists at the source must not block the others.
                Err(error) if buckets.len() > 1 && matches!(order, ImportOrder::Sync { .. }) => {
                    let context = format!(
                        "can't sync bucket {bucket}; `holdfast admin status` shows the next step"
                    );
                    first_error = first_error.and(Err(error.context(context)));
                }
                Err(error) => return Err(error),
            }
        }
        let view = self.wait_for_imports(&ordered).await;
        first_error.and(view)
    }

    pub(super) async fn wait_for_imports(&self, buckets: &[String]) -> anyhow::Result<ImportsView> {
        let progress = Progress::start(self.json, "importing");
        loop {
            let view = self.imports_of(buckets).await?;
            let Some(running) = view.imports.iter().find(|it| it.phase.is_running()) else {
                return Ok(view);
            };
            let step = running
                .error
                .as_ref()
                .map_or_else(|| phase(running), |error| format!("waiting ({error})"));
            let sum = |field: fn(&ImportView) -> u64| view.imports.iter().map(field).sum();
            progress.set(Position::bytes(
                step,
                sum(|it| it.bytes_done),
                sum(|it| it.bytes_total),
            ));
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    /// Prints the imports, and fails if any key is missing or differs.
    pub(super) fn report(&self, view: &ImportsView) -> anyhow::Result<()> {
        self.print_value(view, table)?;
        ensure!(
            view.imports.iter().all(|it| it.problems == 0),
            "keys are missing or differ, so keep the source. `holdfast admin import sync BUCKET` copies them again, and \
             `holdfast admin import resolve BUCKET` decides those that remain"
        );
        Ok(())
    }
}

fn phase(import: &ImportView) -> String {
    match import.phase {
        ImportPhase::Copied if import.problems > 0 => "incomplete".to_owned(),
        ImportPhase::Copied if import.missing_space_bytes > 0 => "no space".to_owned(),
        ImportPhase::Copying if import.releases => "releasing".to_owned(),
        phase => format!("{phase:?}").to_lowercase(),
    }
}

fn table(view: &ImportsView) -> String {
    if view.imports.is_empty() {
        return "there are no imports\n".to_owned();
    }
    let mut table = headed(&[
        "BUCKET",
        "SOURCE",
        "STATE",
        "VERSIONS",
        "SIZE",
        "TIME LEFT",
        "PROBLEMS",
    ]);
    let mut details = String::new();
    for import in &view.imports {
        let (name, shows_progress) = (
            &import.bucket,
            import.phase.is_running() && import.versions_total > 0,
        );
        let progress_text = |done, total| {
            if shows_progress {
                format!("{done} of {total}")
            } else {
                done
            }
        };
        table.add_row([
            name.clone(),
            match (&import.link, &import.source_bucket) {
                (Some(link), Some(bucket)) => format!("{link}/{bucket}"),
                (link, _) => link.clone().unwrap_or("-".to_owned()),
            },
            phase(import),
            progress_text(
                import.versions_done.to_string(),
                import.versions_total.to_string(),
            ),
            progress_text(bytes(import.bytes_done), bytes(import.bytes_total)),
            import.left_seconds.map_or("-".to_owned(), duration),
            import.problems.to_string(),
        ]);
        details.extend(
            import
                .error
                .iter()
                .map(|error| format!("{name}: waiting: {error}\n")),
        );
        details += &problem_lines(name, &import.first_problems, import.problems);
        if import.missing_space_bytes > 0 && !import.phase.is_running() {
            details += &format!(
                "{name}: served from MinIO's files, because its copy needs {} more free space. `import release` moves it with less\n",
                bytes(import.missing_space_bytes)
            );
        }
        if import.removed > 0 {
            details += &format!(
                "{name}: removed {} that the source has deleted\n",
                count(import.removed, "version")
            );
        }
        if let Some(bucket) = &import.set_aside_bucket {
            details += &format!(
                "{name}: the source may have lost {} of them, so bucket {bucket} keeps their bytes. Delete it when you are sure\n",
                import.set_aside
            );
        }
        if import.deleted_at_source > 0 {
            details += &format!(
                "{name}: the source has deleted {} after the copy: kept here\n",
                count(import.deleted_at_source, "version")
            );
        }
    }
    format!("{}\n{details}", table.trim_fmt())
}
