//! `holdfast admin import release`: deletes the files of a stopped MinIO after they have been
//! verified.
//!
//! A *volume* is the data folders of a stopped MinIO, which an import reads directly. Without
//! `--yes`, the command only prints a *forecast*: the space needed, the data that would be left
//! out, and the reasons why it can't start. After the last bucket, the volume is *retired*: MinIO's
//! own folder is renamed, so that MinIO can't start on it.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::links::imports::{ImportView, VolumeRequest, VolumeView};
use holdfast_admin_api::links::registry::LinkView;
use holdfast_admin_api::units::count;
use holdfast_model::links::ImportPhase;

use super::Buckets;
use crate::Admin;
use crate::snapshots::text::printable;
use crate::text::progress::Progress;

impl Admin {
    pub(super) async fn release_volumes(
        &self,
        buckets: Buckets,
        yes: bool,
        accept_less_parity: bool,
    ) -> anyhow::Result<()> {
        let imports = self.existing_imports(&buckets.names).await?.imports;
        let mut links = self.fetch(api::ListLinks).await?.links;
        links.retain(|link| {
            let is_source = imports.iter().any(|it| is_from(it, link));
            link.url.starts_with('/') && (buckets.all || is_source)
        });
        ensure!(
            !links.is_empty(),
            "nothing is being imported from the folders of a stopped MinIO"
        );
        let unfinished = imports
            .iter()
            .filter(|it| it.source_is_volume && it.phase != ImportPhase::Finished);
        let unfinished: Vec<_> = unfinished.map(|it| it.bucket.clone()).collect();
        if yes && !unfinished.is_empty() {
            self.wait_for_imports(&unfinished).await?;
        }
        let progress = Progress::start(self.json, "reading MinIO's folders");
        let mut forecasts = BTreeMap::new();
        for link in &links {
            let selected = imports
                .iter()
                .filter(|it| !buckets.all && is_from(it, link));
            let request = VolumeRequest {
                start: yes,
                accept_less_parity,
                buckets: selected.map(|it| it.bucket.clone()).collect(),
                ..VolumeRequest::default()
            };
            let request = api::ReleaseVolume::new(&link.name).with(&request);
            forecasts.insert(link.url.clone(), self.fetch(request).await?);
        }
        progress.stop();
        self.print_value(&forecasts, describe_forecast)?;
        ensure!(
            forecasts.values().all(|it| it.obstacles.is_empty()),
            "nothing was changed, and the release would not start now"
        );
        ensure!(
            yes,
            "nothing was changed. With --yes, each key is copied and verified, and then its files are deleted from MinIO's \
             folders. You can't return to MinIO afterwards"
        );
        if !unfinished.is_empty() {
            let view = self.wait_for_imports(&unfinished).await?;
            let incomplete = "the release is incomplete: the remaining keys keep their files in MinIO's folders, and are served";
            self.report(&view).context(incomplete)?;
            ensure!(
                view.imports
                    .iter()
                    .all(|it| it.phase == ImportPhase::Finished),
                "{incomplete}. Without --yes, this command shows the space that they need"
            );
        }
        for link in &links {
            let request = VolumeRequest {
                retire: true,
                ..VolumeRequest::default()
            };
            self.show(
                api::ReleaseVolume::new(&link.name).with(&request),
                describe_retirement,
            )
            .await?;
        }
        Ok(())
    }
}

fn is_from(import: &ImportView, link: &LinkView) -> bool {
    import.link.as_ref() == Some(&link.name) || import.source_url.as_ref() == Some(&link.url)
}

/// Formats `lines` under `heading`. Returns an empty string if there are no lines.
fn list(heading: &str, lines: &[String]) -> String {
    let items: String = lines
        .iter()
        .map(|it| format!("  {}\n", printable(it)))
        .collect();
    match items.is_empty() {
        true => items,
        false => format!("{heading}\n{items}"),
    }
}

fn describe_forecast(volumes: &BTreeMap<String, VolumeView>) -> String {
    let mut text = String::new();
    for (folders, view) in volumes {
        text += &describe_leftovers(&printable(folders), view);
        text += &list(
            "This store lacks the following, or has it in a weaker form:",
            &view.left_out,
        );
        text.extend(view.space.iter().map(|it| format!("{}\n", it.text)));
        text += &list("The release can't start:", &view.obstacles);
    }
    text
}

fn describe_leftovers(folders: &str, view: &VolumeView) -> String {
    if view.loose_files.count + view.remnants.count + view.open_uploads == 0 {
        return format!("{folders} has no loose files, remnants or open uploads.\n");
    }
    let mut text = format!("{folders} has data that is neither copied nor deleted:\n");
    for (sample, noun, meaning) in [
        (&view.loose_files, "loose file", "outside any object"),
        (
            &view.remnants,
            "remnant",
            "on too few drives, or different on some",
        ),
    ] {
        if sample.count > 0 {
            text += &format!("  {}, {meaning}\n", count(sample.count, noun));
            text.extend(
                sample
                    .first
                    .iter()
                    .map(|it| format!("    {}\n", printable(it))),
            );
        }
    }
    if view.open_uploads > 0 {
        text += &format!(
            "  {}, in .minio.sys/multipart\n",
            count(view.open_uploads, "open upload")
        );
    }
    text
}

fn describe_retirement(view: &VolumeView) -> String {
    let mut text = String::new();
    if !view.kept_buckets.is_empty() {
        text += &format!(
            "MinIO's files of these buckets remain, because keys were given up, a release was interrupted or `import finish` came first: {}.\n",
            view.kept_buckets.join(", ")
        );
    }
    if view.renamed.is_empty() {
        return text
            + &format!(
                "MinIO's volume stays in use for these buckets: {}. Release each of them. If one has no import, its folders may \
             have the only copy of its objects: start one. To give them up, move those folders away and repeat this command.\n",
                view.buckets_in_use.join(", ")
            );
    }
    text += &format!(
        "MinIO's volume is released. Its settings, secrets and open uploads are in {}.\n",
        printable(&view.renamed.join(", "))
    );
    text + &match (view.left_out.is_empty(), view.kept_buckets.is_empty()) {
        (true, true) => "Delete that when you no longer need it.\n".to_owned(),
        (true, false) => {
            "Run `holdfast admin verify --deep` before you delete these folders.\n".to_owned()
        }
        (false, _) => list(
            "Keep these folders while you need the following, of which they have the only copy:",
            &view.left_out,
        ),
    }
}
