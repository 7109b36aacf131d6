//! Compares keys that an import's mirror has taken over, and adds the mirror's differences to the
//! result of a pass.
//!
//! An *import* copies a bucket from another S3 service (the *source*) while clients already use it
//! here. A *mirror* sends local changes back to the source. It *detaches* each key that it sends
//! from the import, and from then on compares that key's current version itself. Old versions are
//! compared here. A *pass* is one walk over the listing of the source.

use std::time::Duration;

use holdfast_metadata::imports::{Import, ImportPhase, KeyState, RecordReason, SourceState};
use holdfast_metadata::links::{Choice, DifferenceKind, Receipt, Subject};
use holdfast_metadata::model::{BucketId, Version, VersionId};
use http::Method;
use uuid::Uuid;

use super::choices::Cause;
use super::pass::add_problem;
use super::read_through::none_if_ended;
use super::source::PAGE_LEN;
use super::sync_key::{Depth, KeySync};
use crate::Engine;
use crate::remote::Result;

const POLL_EVERY: Duration = Duration::from_millis(100);
const POLLS_BEFORE_LOG: u32 = 100;

/// Returns whether a client wrote this version of a mirrored key directly to the source, and this
/// store never had its bytes.
pub(super) fn is_unknown(theirs: &Version, state: &KeyState) -> bool {
    let id = &theirs.version_id.0;
    state.is_detached()
        && !theirs.is_delete_marker
        && !state.seen.contains_key(id)
        && !state.overrides.contains_key(id)
        && state.versions.iter().all(|it| it.etag != theirs.etag)
}

/// Whether `known` has the tags of `theirs`, and a lock that is at least as strong. Retention dates
/// are compared in whole seconds, because some stores keep no more.
fn includes_tags_and_lock(known: &SourceState, theirs: &SourceState) -> bool {
    let until = |it: &SourceState| it.lock.retention.map(|it| it.until_ms / 1000);
    let is_held = |it: &SourceState| it.lock.legal_hold == Some(true);
    (theirs.tags.is_empty() || known.tags == theirs.tags)
        && is_held(known) >= is_held(theirs)
        && until(known) >= until(theirs)
}

impl KeySync<'_> {
    /// Compares an old version of a mirrored key. `theirs` is a version at the source that was not
    /// imported, and that is noncurrent there or here. Returns `None` if the key is not mirrored.
    pub(super) async fn old_mirrored_difference(
        &self,
        theirs: &Version,
        state: &KeyState,
    ) -> Result<Option<Cause>> {
        if is_unknown(theirs, state) {
            return Ok(Some(Cause::Unknown));
        }
        if !state.is_detached() || theirs.is_delete_marker || self.mode.depth == Depth::Listing {
            return Ok(None);
        }
        let copies = state.versions.iter().filter(|it| it.etag == theirs.etag);
        let mut known: Vec<_> = copies.map(SourceState::from).collect();
        if known.is_empty() || state.overrides.contains_key(&theirs.version_id.0) {
            return Ok(None);
        }
        known.extend(state.seen.get(&theirs.version_id.0).cloned());
        let (description, _) = self.source.open(Method::HEAD, theirs).await?;
        if let Some(headers) = description.unknown_lock {
            return Ok(Some(Cause::UnknownLock(headers)));
        }
        let found = description.to_source_state(&theirs.etag);
        Ok((!known.iter().any(|it| includes_tags_and_lock(it, &found)))
            .then_some(Cause::RelabelledCopy(found)))
    }
}

impl Engine {
    /// Records a version of the source that the mirror has written, or may replace.
    pub(crate) async fn record_mirrored(
        &self,
        bucket: BucketId,
        key: &str,
        receipt: &Receipt,
    ) -> Result<()> {
        let id = receipt.id.clone().map_or_else(VersionId::null, VersionId);
        let version = Version::at_source(bucket, key, id);
        let seen = SourceState {
            etag: receipt.etag.clone(),
            tags: receipt.tags.clone(),
            lock: receipt.lock,
        };
        none_if_ended(
            self.metadata
                .record_import_seen(&version, seen, RecordReason::Latest)
                .await,
        )
        .map(drop)
    }

    /// Adds the mirror's unresolved differences to the totals of the pass. An object that the
    /// mirror can't send does not count, because it is safe in this store.
    pub(super) async fn count_mirrored_differences(&self, import: &mut Import) -> Result<()> {
        let routes = self.metadata.routes(Some(import.bucket)).await?;
        let Some(mirror) = routes.iter().find(|it| it.plan.is_mirror()) else {
            return Ok(());
        };
        let is_sync = import.job.phase == ImportPhase::Copying;
        if !is_sync {
            self.wait_for_mirror(import, mirror.id).await?;
        }
        let mut after = None;
        loop {
            let records = self
                .metadata
                .differences(mirror.pair(), after.as_ref(), PAGE_LEN)
                .await?;
            let Some(last) = records.last() else {
                return Ok(());
            };
            after = Some(last.difference.subject.clone());
            for record in records {
                let is_decided = record
                    .choice
                    .is_some_and(|it| is_sync || it == Choice::Both);
                if !is_decided && record.difference.kind != DifferenceKind::LeftOut {
                    let (Subject::Key(name) | Subject::Setting(name)) = record.difference.subject;
                    add_problem(
                        &mut import.job.pass.tally,
                        &import.name,
                        name,
                        record.difference.reason,
                    );
                }
            }
        }
    }

    async fn wait_for_mirror(&self, import: &mut Import, route: Uuid) -> Result<()> {
        let mut polls = 0;
        while let Some((key, error)) = self.metadata.uncompared_key(route).await? {
            if let Some(error) = error {
                let key = String::from_utf8_lossy(&key).into_owned();
                add_problem(
                    &mut import.job.pass.tally,
                    &import.name,
                    key,
                    format!("the mirror could not compare it: {error}"),
                );
                break;
            }
            polls += 1;
            if polls == POLLS_BEFORE_LOG {
                import.job.pass.error = Some(format!(
                    "the mirror has not compared its keys yet: see `holdfast admin link status {}`",
                    import.name
                ));
                self.metadata.save_import(import).await?;
            }
            tokio::time::sleep(POLL_EVERY * (1 + polls.min(POLLS_BEFORE_LOG) / 10)).await;
        }
        Ok(())
    }
}
