//! The *mirror*: makes a key's current object at the source of an import the same as here, so that
//! clients can go back to the source.
//!
//! Clients may still write to the source until the *switch*, so its object is replaced only if this
//! store has seen it. A *receipt* is the record of that: `SEEN` for the source's current object as
//! last seen or written, `READ` for one that a client has read through this store, and one for each
//! version that was sent. In the code, "there" is the source.

use futures::FutureExt;
use holdfast_metadata::MetadataError;
use holdfast_metadata::imports::Import;
use holdfast_metadata::links::Receipt;
use holdfast_metadata::model::{Version, Versioning};
use uuid::Uuid;

use super::current::Dispute;
use super::observe::{Lookup, Observed};
use super::route::OpenRoute;
use super::visit::{Reconciler, Visit};
use crate::remote::{Result, TransferError};

impl Visit<'_> {
    /// Ends the import of the key if a client has changed it. Returns false if the source is still
    /// authoritative for it.
    pub(super) async fn take_over_from_import(&self) -> Result<bool> {
        let bucket = &self.bucket.bucket;
        if !bucket.mode.is_importing() {
            return Ok(true);
        }
        if !self.queued.is_changed() {
            let state = match self.metadata().import_states(bucket.id, &[self.key]).await {
                Err(MetadataError::SourceChanged) => return Ok(true),
                states => states?.pop_first().unwrap_or_default().1,
            };
            let is_unchanged =
                |it: &Version| it.is_imported() && !state.is_overridden(&it.version_id.0);
            if !state.is_detached() && state.versions.first().is_none_or(is_unchanged) {
                if !state.versions.is_empty() {
                    self.to
                        .engine
                        .compare_imported_key(bucket.id, self.key)
                        .boxed()
                        .await?;
                }
                return Ok(false);
            }
        }
        self.to.engine.detach_key(bucket, self.key).boxed().await?;
        Ok(true)
    }
}

impl<'a> Reconciler<'a> {
    pub(super) async fn mirror(&mut self) -> Result<()> {
        let current = self.versions.last();
        let is_untouched =
            !self.visit.queued.is_changed() && current.is_none_or(Version::is_imported);
        if is_untouched && self.visit.may_hit_another_key() {
            return Ok(());
        }
        let there = self.observe_current().await?;
        self.adopt_in_flight(current, &there).await?;
        if let Some(object) = &there.object {
            self.recognise(current, object).await?;
        }
        match (
            current.filter(|it| self.receipt_for(it).is_some()),
            self.obstacle(current, &there, is_untouched),
        ) {
            (Some(sent), _) => self.confirm(sent, there).await?,
            (None, Some(dispute)) => drop(self.dispute(dispute, current, &there).await?),
            (None, None) => drop(self.send_next(current, &there).await?),
        }
        self.update_all(current.as_slice()).await
    }

    /// Returns a conflict if the local state, which the mirror has not sent, may be older than the
    /// source's.
    fn obstacle(
        &self,
        current: Option<&Version>,
        there: &Lookup,
        is_untouched: bool,
    ) -> Option<Dispute> {
        if there.object.is_none() {
            current.filter(|it| it.is_imported() && !it.is_delete_marker)?;
            let was_there = self
                .receipts
                .get(&Receipt::SEEN)
                .is_some_and(|it| !it.etag.is_empty());
            return (is_untouched || was_there).then_some(Dispute::DeletedThere);
        }
        let is_restored = match current {
            Some(current) => self
                .receipts
                .get(&current.uid)
                .is_some_and(|it| it.is_skipped),
            // The restored object may have been renamed, or have expired.
            None => self.receipts.values().any(|it| it.is_skipped),
        };
        is_restored
            .then_some(Dispute::RestoredHere)
            .or(is_untouched.then_some(Dispute::WrittenThere))
    }

    /// Stores a receipt for the source's object if it equals the current one, or if clients could see it here.
    async fn recognise(&mut self, current: Option<&'a Version>, there: &Observed) -> Result<()> {
        let mut base = self.matching_receipt(there);
        // An import of only current objects does not know their ids.
        if base.is_none() && self.visit.bucket.bucket.versioning == Versioning::Unversioned {
            let seen = self
                .receipts
                .get(&Receipt::SEEN)
                .filter(|it| it.id.is_none() && it.etag == there.receipt.etag);
            if let Some(seen) = seen.filter(|it| {
                there.receipt.id.is_some() && it.modified_seconds >= there.receipt.modified_seconds
            }) {
                base = Some(there.adopted(Some(seen)));
                self.save(vec![(Receipt::SEEN, base.clone())]).await?;
            }
        }
        if let Some(current) = current.filter(|it| self.receipt_for(it).is_none())
            && (base.is_none() || current.is_imported())
            && self.visit.is_same(current, there).await?
        {
            return self.adopt_current(current, there, base.as_ref()).await;
        }
        if base.is_none() && (self.was_visible(there).await? || self.is_superseded(there).await?) {
            self.save(vec![(Receipt::SEEN, Some(there.receipt.clone()))])
                .await?;
        }
        Ok(())
    }

    /// Whether a client's write or delete here came after the object, which is from before the switch.
    async fn is_superseded(&self, there: &Observed) -> Result<bool> {
        let is_about_source =
            |uid: &Uuid| [Receipt::SEEN, Receipt::READ, Receipt::IN_FLIGHT].contains(uid);
        // An object there is later than every version that the mirror has sent.
        let has_sent = self.receipts.keys().any(|uid| {
            let is_copy = self
                .versions
                .iter()
                .any(|it| it.uid == *uid && it.is_imported());
            !is_about_source(uid) && !is_copy
        });
        let is_written = self.versions.last().is_none_or(|it| !it.is_imported());
        let (Some(changed_ms), true) = (self.visit.queued.changed_ms, is_written && !has_sent)
        else {
            return Ok(false);
        };
        let to = self.visit.to;
        if self.report.has_record() || to.shown_until_ms().await?.is_none() {
            return Ok(false);
        }
        let until_ms = to
            .import()
            .await?
            .job
            .source
            .superseded_until_ms(changed_ms);
        self.visit.is_from_before(there, until_ms).await
    }

    /// Whether a client has read the object here, or the import has shown it from its start.
    async fn was_visible(&self, there: &Observed) -> Result<bool> {
        if self
            .receipts
            .get(&Receipt::READ)
            .is_some_and(|it| it.etag == there.receipt.etag)
        {
            // An imported version is not a client's reaction to that read, and may be older.
            return Ok(self.versions.last().is_none_or(|it| !it.is_imported()));
        }
        if self.receipts.keys().any(|uid| *uid != Receipt::IN_FLIGHT) {
            return Ok(false);
        }
        match self.visit.to.shown_until_ms().await? {
            Some(at_ms) => self.visit.is_from_before(there, at_ms).await,
            None => Ok(false),
        }
    }
}

impl OpenRoute {
    async fn import(&self) -> Result<Import> {
        let imports = self.engine.metadata.imports(Some(self.route.bucket));
        imports.await?.pop().ok_or(TransferError::Changed)
    }

    /// When the import began, by the source's clock. `None` if the source may be another bucket by now.
    async fn shown_until_ms(&self) -> Result<Option<u64>> {
        let read = self
            .shown_until_ms
            .get_or_try_init(|| self.read_shown_until_ms());
        read.await.copied()
    }

    async fn read_shown_until_ms(&self) -> Result<Option<u64>> {
        let mut import = self.import().await?;
        // A finished import no longer names its link.
        import.link.clone_from(&self.route.plan.destination.link);
        let is_same_bucket = !self
            .engine
            .source_of(&import)
            .await?
            .may_be_another_bucket()
            .await?;
        Ok(is_same_bucket.then_some(import.job.source_began_ms))
    }
}
