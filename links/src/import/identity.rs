//! Checks that the source of an import is still the same bucket, and has not been rolled back to an
//! earlier state.
//!
//! These checks decide whether an object that is missing at the source counts as deleted there, or
//! as lost. A *pass* is one walk over the listing of the source. The *switch* is the moment from
//! which, according to the operator, no client writes to the source.

use holdfast_metadata::Metadata;
use holdfast_metadata::imports::{KeyState, PassCursor};
use holdfast_metadata::model::Version;
use holdfast_model::timestamp::Timestamp;
use holdfast_s3_client::{is_from_aws, xml};
use http::Method;

use super::pass::page::Page;
use super::settings::follow::has_earlier_setting;
use super::source::Source;
use crate::remote::{Result, TransferError};

/// The signs of a rollback in one listing of the whole source.
#[derive(Default)]
pub(super) struct RollbackEvidence {
    /// The source's newest version among those that are dated up to `intact_until_ms`, the time at
    /// which the source was last known to be complete. If the source still has this version, it was
    /// not rolled back to an earlier time.
    newest_intact: Option<Version>,
    /// The source has an older object or setting than the one that was copied.
    has_older_state: bool,
}

impl Source {
    /// Returns how far the source's clock is ahead, and whether its listings have only whole
    /// seconds. The `Date` header also has whole seconds, so the result is the smallest offset
    /// consistent with it.
    pub(super) async fn read_clock(&self, metadata: &Metadata) -> Result<(i64, bool)> {
        let sent_ms = metadata.now_ms().cast_signed();
        let head = self.request(Method::HEAD, "").send().await?;
        let received_ms = metadata.now_ms().cast_signed();
        let has_whole_seconds = is_from_aws(&head.headers);
        let Some(date) = head.header("date").and_then(Timestamp::from_http_date) else {
            return Ok((0, has_whole_seconds));
        };
        let date_ms = date.as_ms().cast_signed();
        let possible = date_ms - received_ms..date_ms + 1000 - sent_ms;
        let ahead_ms = if possible.contains(&0) {
            0
        } else {
            possible.start
        };
        Ok((ahead_ms, has_whole_seconds))
    }

    /// Returns the bucket's creation date, if the source lets this access key list it.
    pub(super) async fn read_created(&self) -> Result<Option<String>> {
        let request = self.client.request(Method::GET, "", "");
        let text = match request.query("prefix", &self.remote_name).send().await {
            Err(error) if !error.is_transient() => return Ok(None),
            response => response?.text().await?,
        };
        let [names, dates] = ["Name", "CreationDate"]
            .map(|it| xml::texts(&text, "ListAllMyBucketsResult", it).unwrap_or_default());
        Ok(names
            .into_iter()
            .zip(dates)
            .find(|it| it.0 == self.remote_name)
            .map(|it| it.1))
    }

    /// Returns whether the bucket's creation date has changed. That is no proof of another bucket,
    /// because AWS also changes the date when a setting changes. So a pass accepts the new date if
    /// the bucket still has known objects.
    pub(crate) async fn may_be_another_bucket(&self) -> Result<bool> {
        let Some(known) = &self.facts.created else {
            return Ok(false);
        };
        Ok(self.read_created().await?.is_some_and(|it| it != *known))
    }

    /// Returns whether a version is no newer than the newest one that a complete pass has listed.
    /// Only such a version can prove that the source is the same bucket. A newer one may have been
    /// written after a wipe, and then imported for a client's request.
    pub(super) fn predates_last_pass(&self, listed: &Version) -> bool {
        self.newest_listed_ms
            .is_none_or(|ms| listed.last_modified_ms <= ms)
    }

    /// Fails if the source may be another bucket. Call it before using a source's object in place
    /// of a local copy.
    pub(super) async fn check_identity(&self) -> Result<()> {
        match self.may_be_another_bucket().await? {
            false => Ok(()),
            true => Err(TransferError::Refused(format!(
                "the source's bucket has a new creation date, so it may be another one: `holdfast admin import sync {}` checks it",
                self.name.as_str()
            ))),
        }
    }

    /// Returns whether an object that is deleted at the source also counts as deleted for clients
    /// here. That is so only before the switch, and while the source is the same bucket.
    pub(super) async fn propagates_deletes(&self) -> Result<bool> {
        let facts = &self.facts;
        let is_released = facts
            .volume
            .as_ref()
            .is_some_and(|it| it.released_ms.is_some());
        // Releases before 0.13 recorded no address, and nothing that identifies the bucket.
        if facts.is_switched || is_released || facts.may_be_emptied || facts.url.is_none() {
            return Ok(false);
        }
        if facts.created.is_some() {
            return Ok(!self.may_be_another_bucket().await?);
        }
        let page = Page::list(self, &PassCursor::default()).await?;
        let mut listed = page.keys.values().flat_map(|it| &it.0);
        Ok(page.next.is_some() || listed.any(|it| self.predates_last_pass(it)))
    }

    pub(super) async fn may_have_rolled_back(&self, metadata: &Metadata) -> Result<bool> {
        Ok(self.history(metadata).await?.has_older_state)
    }

    /// Returns whether the source still has a later version than the local copy `local_copy`. If so, a
    /// rollback can't explain why the source lacks `local_copy`, because a rollback would have removed all
    /// later versions too.
    pub(super) async fn has_later_version_than(
        &self,
        metadata: &Metadata,
        local_copy: &Version,
    ) -> Result<bool> {
        if self.facts.intact_until_ms <= Some(local_copy.last_modified_ms) {
            return Ok(false);
        }
        let newest_intact = &self.history(metadata).await?.newest_intact;
        let Some(newest_intact) = newest_intact
            .as_ref()
            .filter(|it| it.last_modified_ms > local_copy.last_modified_ms)
        else {
            return Ok(false);
        };
        // Check again, because the source may have been rolled back during this pass.
        let found = self
            .find(
                &String::from_utf8_lossy(&newest_intact.key),
                Some(&newest_intact.version_id.0),
            )
            .await?;
        Ok(found.is_some_and(|it| it.etag == newest_intact.etag))
    }

    /// Returns the signs of a rollback. They are collected once per pass.
    async fn history(&self, metadata: &Metadata) -> Result<&RollbackEvidence> {
        self.history
            .get_or_try_init(|| self.scan_for_rollback(metadata))
            .await
    }

    async fn scan_for_rollback(&self, metadata: &Metadata) -> Result<RollbackEvidence> {
        let mut evidence = RollbackEvidence {
            newest_intact: None,
            has_older_state: has_earlier_setting(metadata, self.bucket).await?,
        };
        let mut next = Some(PassCursor::default());
        while let Some(cursor) = next {
            let page = Page::join(self, metadata, &cursor).await?;
            for (key, (listed, state)) in &page.keys {
                // List the key again: its copy here may be of a version that was written after the
                // page was listed.
                evidence.has_older_state = evidence.has_older_state
                    || has_older_object(listed, state)
                        && has_older_object(&self.versions_of(key).await?, state);
            }
            let listed = page.keys.into_values().flat_map(|it| it.0);
            evidence.newest_intact = listed
                .filter(|it| Some(it.last_modified_ms) <= self.facts.intact_until_ms)
                .chain(evidence.newest_intact)
                .max_by_key(|it| it.last_modified_ms);
            next = page.next;
        }
        Ok(evidence)
    }
}

/// Returns whether the source's `null` version is older than its copy here. No other id can be
/// reused for another object.
fn has_older_object(listed: &[Version], state: &KeyState) -> bool {
    let is_null = |it: &&Version| it.version_id.is_null();
    let pair = listed
        .iter()
        .find(is_null)
        .zip(state.unchanged_imports().find(is_null));
    pair.is_some_and(|(theirs, own)| theirs.last_modified_ms < own.last_modified_ms)
}
