//! The only replication code that replaces or deletes a destination's current object.
//!
//! "Here" is this store, and "there" is the destination of the replication. A variable named
//! `there` holds the destination's current state. A *receipt* records the id, ETag, tags and lock
//! with which a version arrived there. The special receipt `SEEN` describes the destination's
//! current object as this store last saw or wrote it.
//!
//! An object at the destination is replaced only if it matches a receipt, or if an operator has
//! chosen to discard it. Anything else is a conflict for the operator, whose cause is a
//! [`ConflictCause`]. Writes are conditional where the destination supports that, because the
//! object may change during an upload of several hours.
//!
//! A *mirror* is the replication of an imported bucket back to its source.

use std::sync::atomic::Ordering;

use futures::FutureExt;
use holdfast_metadata::links::{Choice, DifferenceKind, Receipt};
use holdfast_metadata::model::Version;
use holdfast_types::mutant::{self, Mutant};
use http::Method;
use serde_json::json;

use super::observe::{HeadResult, RemoteObject};
use super::visit::{Reconciler, Visit, Write};
use crate::remote::{Result, TransferError};

/// The cause of a conflict. The current objects stay different until an operator chooses one.
#[derive(Clone, Copy)]
pub(super) enum ConflictCause {
    WrittenThere,
    DeletedThere,
    /// The version was deleted here, and deletes of versions are not replicated.
    VersionDeletedHere,
    MarkerRemovedThere,
    RestoredHere,
    /// Only the destination has the object. It may belong to another writer, so no choice deletes
    /// it.
    OnlyThere,
}

impl<'a> Reconciler<'a> {
    pub(super) async fn observe_current(&self) -> Result<HeadResult> {
        let mut there = self.visit.observe(None).await?;
        if let Some(object) = &mut there.object
            && self
                .receipts
                .values()
                .any(|it| it.etag == object.receipt.etag && !it.tags.is_empty())
        {
            self.visit.complete_tags(&mut object.receipt).await?;
        }
        Ok(there)
    }

    /// Returns the receipt which proves that the destination's object is one that this store last
    /// saw or wrote.
    pub(super) fn matching_receipt(&self, there: &RemoteObject) -> Option<Receipt> {
        let seen = self.receipts.get(&Receipt::SEEN);
        let mut candidates = Vec::from_iter(seen.cloned());
        // The receipts of single versions count only if the object has a version id. Without an id,
        // an old receipt would also match someone else's later write of the same bytes. Releases
        // before 0.13 stored no `SEEN`, so in its absence the newest version's receipt counts too.
        if there.receipt.id.is_some() || seen.is_none() {
            let count = if there.receipt.id.is_some() {
                usize::MAX
            } else {
                1
            };
            candidates.extend(self.receipts_of_deleted().into_iter().map(|it| it.1));
            candidates.extend(
                self.versions
                    .iter()
                    .rev()
                    .filter_map(|it| self.receipt_for(it))
                    .take(count)
                    .cloned(),
            );
        }
        candidates.into_iter().find(|it| there.matches_receipt(it))
    }

    /// Returns whether the destination's object may be overwritten. A version with an id keeps its
    /// tags as an old version, but an object without one loses them, so its tags must be known too.
    pub(super) fn may_replace(&self, there: &RemoteObject) -> bool {
        let Receipt { id, tags, .. } = &there.receipt;
        self.matching_receipt(there).is_some_and(|base| {
            id.is_some()
                || tags.is_empty()
                || base.tags == *tags
                || base.attempted.is_some_and(|it| it.0 == *tags)
        })
    }

    /// Sends a new version, or deletes the key for `None`. Returns false if a conflict prevented
    /// that.
    pub(super) async fn send_next(
        &mut self,
        version: Option<&'a Version>,
        there: &HeadResult,
    ) -> Result<bool> {
        if there
            .object
            .as_ref()
            .is_some_and(|it| !self.may_replace(it))
            && !mutant::active(Mutant::LinkReplacesUnseen)
        {
            return self
                .resolve_conflict(ConflictCause::WrittenThere, version, there)
                .await;
        }
        self.replace(version, there).await.map(|()| true)
    }

    /// Checks that a version that was sent is current at the destination. If it is not, sends it
    /// again unless that could lose data.
    pub(super) async fn ensure_current(
        &mut self,
        version: &'a Version,
        mut there: HeadResult,
    ) -> Result<()> {
        let is_undeleted = there.object.is_none() && self.remove_own_markers().await?;
        if is_undeleted {
            there = self.observe_current().await?;
        }
        let sent = self.receipt_for(version).cloned().unwrap_or_default();
        let is_mirror = self.visit.to.route.plan.is_mirror();
        let conflict_cause = match &there.object {
            None if version.is_delete_marker => return Ok(()),
            // This store had deleted the key at the destination, and a client has undone the delete
            // here.
            None if is_undeleted && !self.receipts.contains_key(&Receipt::SEEN) => None,
            None => {
                let is_hidden = there.is_marker
                    || sent.id.is_some()
                        && self
                            .visit
                            .observe(sent.id.as_deref())
                            .await?
                            .object
                            .is_some();
                (is_hidden || is_mirror && version.is_imported())
                    .then_some(ConflictCause::DeletedThere)
            }
            Some(object)
                if object.matches_receipt(&sent) || self.visit.is_same(version, object).await? =>
            {
                let known = self.matching_receipt(object).unwrap_or(sent);
                return self.adopt_current(version, object, Some(&known)).await;
            }
            Some(object) if !self.may_replace(object) => Some(ConflictCause::WrittenThere),
            Some(object) => {
                let is_last_write = self
                    .receipts
                    .get(&Receipt::SEEN)
                    .is_some_and(|it| object.matches_receipt(it));
                match (
                    object.receipt.id.is_some(),
                    version.is_delete_marker && !is_last_write,
                ) {
                    (true, true) => Some(ConflictCause::MarkerRemovedThere),
                    (true, false) if !is_mirror => Some(ConflictCause::VersionDeletedHere),
                    _ => None,
                }
            }
        };
        match conflict_cause {
            None => self.replace(Some(version), &there).await,
            Some(conflict_cause) if self.is_newest(version) => self
                .resolve_conflict(conflict_cause, Some(version), &there)
                .await
                .map(drop),
            // This version is not the key's current one, so no replication rule selects the current
            // one. `check_extra_key` handles such keys.
            Some(_) => Ok(()),
        }
    }

    /// Removes the delete markers that this store sent to the destination, if a client has restored
    /// the key here by removing the local markers. Returns whether any such markers had been sent.
    pub(super) async fn remove_own_markers(&self) -> Result<bool> {
        if self.versions.last().is_none_or(|it| it.is_delete_marker) {
            return Ok(false);
        }
        let mut markers = self.receipts_of_deleted();
        markers.retain(|(_, it)| it.etag.is_empty() && !it.is_skipped);
        for (_, marker) in &markers {
            let id = marker.id.as_deref().filter(|it| !it.is_empty());
            if id.is_some() && self.visit.observe(id).await?.is_marker {
                match self.visit.request(Method::DELETE, id).send().await {
                    // The link's key need not have the right to delete versions.
                    Err(error) if !error.is_transient() => {}
                    removed => drop(removed?),
                }
            }
        }
        Ok(!markers.is_empty())
    }

    /// Carries out the operator's choice, or reports the difference. Returns whether `version` was sent.
    pub(super) async fn resolve_conflict(
        &mut self,
        conflict_cause: ConflictCause,
        version: Option<&'a Version>,
        there: &HeadResult,
    ) -> Result<bool> {
        let destination_state = json!(there.object.as_ref().map(|it| &it.receipt)).to_string();
        let local_state = json!(
            self.versions
                .last()
                .map(|it| (it.uid.to_string(), &it.attributes.tags))
        )
        .to_string();
        match self.report.choice(&destination_state, &local_state) {
            Choice::Here if !matches!(conflict_cause, ConflictCause::OnlyThere) => {
                let discarded = there
                    .object
                    .as_ref()
                    .filter(|_| self.visit.to.origin.is_none());
                self.save(vec![(
                    Receipt::SEEN,
                    discarded.map(|it| it.receipt.clone()),
                )])
                .await?;
                return self.replace(version, there).await.map(|()| true);
            }
            Choice::There => self.fetch_current(there.object.as_ref()).boxed().await?,
            Choice::Here | Choice::Both => {
                let (kind, reason) = conflict_cause.describe(self.visit.to.other_side());
                self.report
                    .add(kind, reason, &destination_state, &local_state);
            }
        }
        Ok(false)
    }

    async fn replace(&mut self, version: Option<&'a Version>, there: &HeadResult) -> Result<()> {
        let result = self
            .try_replace(version, there.object.as_ref())
            .boxed()
            .await;
        match version {
            Some(version) => self.leave_out_if_refused(version, result),
            None => result,
        }
    }

    async fn try_replace(
        &mut self,
        version: Option<&'a Version>,
        there: Option<&RemoteObject>,
    ) -> Result<()> {
        let object = version.filter(|it| !it.is_delete_marker);
        if let Some(object) = object {
            self.visit.check_sendable(object, there.is_none()).await?;
            self.record_in_flight(object).await?;
        }
        let class = object.and_then(|it| self.rule_for(it)?.class.as_deref());
        let mut receipt = match (object, there) {
            (None, None) => Receipt::default(),
            _ => self.visit.overwrite(object, class, there).await?,
        };
        // At a Holdfast destination, the version already has a replica with its own id. This write
        // only added a copy on top, so the version keeps the replica's receipt.
        if self.visit.to.origin.is_some() {
            return Ok(());
        }
        if object.is_some()
            && receipt.id.is_none()
            && let Some(written) = self.visit.observe(None).await?.object
            && written.receipt.etag == receipt.etag
        {
            receipt = written.adopted(Some(&receipt));
        }
        let mut changes = vec![
            (Receipt::IN_FLIGHT, None),
            (Receipt::READ, None),
            (Receipt::SEEN, object.map(|_| receipt.clone())),
        ];
        changes.extend(version.map(|it| (it.uid, Some(receipt))));
        self.save(changes).await
    }
}

impl Visit<'_> {
    /// Overwrites the destination's object `there` with `object`, or deletes it for `None`. Fails
    /// with `Changed` if another write came first.
    async fn overwrite(
        &self,
        object: Option<&Version>,
        class: Option<&str>,
        there: Option<&RemoteObject>,
    ) -> Result<Receipt> {
        let attempt = |write| async move {
            let visit = Visit { write, ..*self };
            match object {
                Some(object) => visit.put(object, class).boxed().await,
                None => visit.delete(None).await,
            }
        };
        let expected = there.map(|it| it.receipt.etag.as_str());
        let lacks_conditions = &self.to.lacks_conditions[usize::from(object.is_some())];
        if !lacks_conditions.load(Ordering::Relaxed) {
            match attempt(Write::Over(expected)).await {
                Err(TransferError::Remote(error)) if may_be_condition_error(&error) => {}
                result => return result,
            }
            let current = self.observe(None).await?.object;
            if current.map(|it| it.adopted(None)) != there.map(|it| it.adopted(None)) {
                return Err(TransferError::Changed);
            }
        }
        let receipt = attempt(Write::Unconditional).await?;
        lacks_conditions.store(true, Ordering::Relaxed);
        Ok(receipt)
    }
}

/// Returns whether the error may be a refusal of the condition. A body that was damaged or
/// truncated in transit also gets a 400.
fn may_be_condition_error(error: &holdfast_s3_client::Error) -> bool {
    matches!(error.status(), Some(400 | 412 | 501))
        && !matches!(
            error.code(),
            "BadDigest" | "IncompleteBody" | "XAmzContentSHA256Mismatch"
        )
}

impl ConflictCause {
    fn describe(self, side: &str) -> (DifferenceKind, String) {
        use DifferenceKind::{Conflict, Mismatch};
        match self {
            Self::WrittenThere => (
                Conflict,
                format!(
                    "it was changed directly at the {side}, or one store has gone back in time"
                ),
            ),
            Self::DeletedThere => (
                Conflict,
                format!("it exists here, but is deleted at the {side}"),
            ),
            Self::MarkerRemovedThere => (
                Conflict,
                format!("it is deleted here, but the {side} no longer has the delete marker"),
            ),
            Self::VersionDeletedHere => (
                Mismatch,
                format!("the {side}'s current version was deleted here"),
            ),
            Self::OnlyThere => (
                DifferenceKind::OnlyThere,
                format!(
                    "only the {side} has this object, and no rule replaces or deletes it: keep `there` or `both`"
                ),
            ),
            Self::RestoredHere => (
                Conflict,
                format!(
                    "an older version was restored here after the loss of a region, and the {side} may have the only copy of a newer one"
                ),
            ),
        }
    }
}
