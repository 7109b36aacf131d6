//! Sends local changes of an imported bucket back to its source, so that clients could return to
//! the source. This kind of replication is called a *mirror*.
//!
//! An import copies a bucket from another S3 service (the *source*, "there" in the code) while
//! clients already use the bucket in this store ("here"). For each changed key, the mirror makes
//! the source's current object the same as the one here. A `Visit` is the work on one key, and its
//! `Reconciler` holds the key's local versions and receipts.
//!
//! Other clients may still write directly to the source, and the mirror must not destroy their
//! writes. So it replaces an object only if this store knows of that object, or the local change is
//! known to be later. Any other difference is a conflict (a `ConflictCause`), which the operator
//! resolves.
//!
//! This store's knowledge of the source is stored in *receipts*, each with an object's id, ETag,
//! tags and lock. Every version that was sent has a receipt. A key can also have three special
//! ones:
//!
//! - `SEEN` describes the source's current object as last seen or written.
//! - `READ` describes an object that a client has read from the source through this store.
//! - `IN_FLIGHT` describes an upload whose response may have been lost.

use futures::FutureExt;
use holdfast_metadata::MetadataError;
use holdfast_metadata::imports::Import;
use holdfast_metadata::links::Receipt;
use holdfast_metadata::model::{Version, Versioning};
use uuid::Uuid;

use super::current::ConflictCause;
use super::observe::{HeadResult, RemoteObject};
use super::route::OpenRoute;
use super::visit::{Reconciler, Visit};
use crate::remote::{Result, TransferError};

impl Visit<'_> {
    /// Decides whether the mirror or the import is responsible for the key. If a client has changed
    /// the key here, this detaches it from the import, which then ignores it, and returns true.
    /// Returns false if the key is unchanged, so that the import still copies it from the source.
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
    /// Sends the key's current state to the source or reports a conflict, and then updates the tags
    /// and the lock there.
    pub(super) async fn mirror(&mut self) -> Result<()> {
        let current = self.versions.last();
        let is_untouched =
            !self.visit.queued.is_changed() && current.is_none_or(Version::is_imported);
        if is_untouched && self.visit.may_alias_another_key() {
            return Ok(());
        }
        let there = self.observe_current().await?;
        self.adopt_in_flight(current, &there).await?;
        if let Some(object) = &there.object {
            self.accept_if_replaceable(current, object).await?;
        }
        match (
            current.filter(|it| self.receipt_for(it).is_some()),
            self.find_conflict(current, &there, is_untouched),
        ) {
            (Some(sent), _) => self.ensure_current(sent, there).await?,
            (None, Some(conflict_cause)) => {
                self.resolve_conflict(conflict_cause, current, &there)
                    .await?;
            }
            (None, None) => drop(self.send_next(current, &there).await?),
        }
        self.update_tags_and_locks(current.as_slice()).await
    }

    /// Returns the conflict, if any, that forbids sending a current version which has not been sent
    /// yet. Such a version may be older than the source's state in three cases: it was imported and
    /// the source has deleted it since, it was restored here after the loss of a region, or the
    /// source has another object although no client has changed the key here (`is_untouched`).
    fn find_conflict(
        &self,
        current: Option<&Version>,
        there: &HeadResult,
        is_untouched: bool,
    ) -> Option<ConflictCause> {
        if there.object.is_none() {
            current.filter(|it| it.is_imported() && !it.is_delete_marker)?;
            let existed_at_source = self
                .receipts
                .get(&Receipt::SEEN)
                .is_some_and(|it| !it.etag.is_empty());
            return (is_untouched || existed_at_source).then_some(ConflictCause::DeletedThere);
        }
        let is_restored = match current {
            Some(current) => self
                .receipts
                .get(&current.uid)
                .is_some_and(|it| it.is_skipped),
            // A restore gives its version a receipt with `is_skipped`. That version may since have
            // been renamed or have expired, so check all receipts of the key.
            None => self.receipts.values().any(|it| it.is_skipped),
        };
        is_restored
            .then_some(ConflictCause::RestoredHere)
            .or(is_untouched.then_some(ConflictCause::WrittenThere))
    }

    /// Checks whether the source's object `there` may be replaced, and if so stores it as the
    /// receipt `SEEN`. It may be replaced if it equals the current version here, if clients could
    /// see it through this store, or if a client's change here is later.
    async fn accept_if_replaceable(
        &mut self,
        current: Option<&'a Version>,
        there: &RemoteObject,
    ) -> Result<()> {
        let mut base = self.matching_receipt(there);
        // An import without versioning stores `SEEN` without the source's version id. If the ETag
        // matches and the object is no newer than the receipt, add the id now.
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

    /// Returns whether a client's write or delete here is known to be later than the source's
    /// object. The object must also date from before the *switch*, the moment at which the operator
    /// declared that clients had stopped writing to the source.
    async fn is_superseded(&self, there: &RemoteObject) -> Result<bool> {
        let is_special_receipt =
            |uid: &Uuid| [Receipt::SEEN, Receipt::READ, Receipt::IN_FLIGHT].contains(uid);
        // Once the mirror has sent a version, an unknown object at the source must have been
        // written on top of that version. It is then a conflict, whatever its date.
        let has_sent = self.receipts.keys().any(|uid| {
            let is_copy = self
                .versions
                .iter()
                .any(|it| it.uid == *uid && it.is_imported());
            !is_special_receipt(uid) && !is_copy
        });
        let is_written = self.versions.last().is_none_or(|it| !it.is_imported());
        let (Some(changed_ms), true) = (self.visit.queued.changed_ms, is_written && !has_sent)
        else {
            return Ok(false);
        };
        let to = self.visit.to;
        if self.report.has_record() || to.import_began_ms().await?.is_none() {
            return Ok(false);
        }
        let until_ms = to
            .import()
            .await?
            .job
            .source
            .superseded_until_ms(changed_ms);
        self.visit.predates(there, until_ms).await
    }

    /// Returns whether clients of this store could have seen the source's object before they
    /// changed the key. That is so if a client has read it. It is also so if the key has no
    /// receipts and the object is older than the import, because this store has served it from the
    /// import's start.
    async fn was_visible(&self, there: &RemoteObject) -> Result<bool> {
        if self
            .receipts
            .get(&Receipt::READ)
            .is_some_and(|it| it.etag == there.receipt.etag)
        {
            // A client's write or delete may replace the object that a client has read. An imported
            // version may not: no client wrote it, and it may be older than the object that was
            // read.
            return Ok(self.versions.last().is_none_or(|it| !it.is_imported()));
        }
        if self.receipts.keys().any(|uid| *uid != Receipt::IN_FLIGHT) {
            return Ok(false);
        }
        match self.visit.to.import_began_ms().await? {
            Some(at_ms) => self.visit.predates(there, at_ms).await,
            None => Ok(false),
        }
    }
}

impl OpenRoute {
    async fn import(&self) -> Result<Import> {
        let imports = self.engine.metadata.imports(Some(self.route.bucket));
        imports.await?.pop().ok_or(TransferError::Changed)
    }

    /// Returns the time at which the import began, by the source's clock. The source's objects up
    /// to that date were visible to clients of this store from the start. Returns `None` if the
    /// source's bucket has a new creation date: it may have been deleted and recreated, and its
    /// objects may then never have been visible here.
    async fn import_began_ms(&self) -> Result<Option<u64>> {
        let read = self
            .import_began_ms
            .get_or_try_init(|| self.read_import_began_ms());
        read.await.copied()
    }

    async fn read_import_began_ms(&self) -> Result<Option<u64>> {
        let mut import = self.import().await?;
        // A finished import no longer stores the link (the address and key) of its source. The
        // mirror has the same link.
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
