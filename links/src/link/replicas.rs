//! Replicates a key's versions to another Holdfast, which keeps their ids and dates, orders them
//! itself, and refuses an id that it already has.
//!
//! "Here" is this store, and "there" is the destination of the replication. A *receipt* records the
//! id, ETag, tags and lock with which a version arrived there. A version that the destination
//! already has is *adopted*: it gets a receipt without being sent. A remaining difference is
//! reported as a `ConflictCause`.

use futures::FutureExt;
use holdfast_gateway::ops::transfer::replica_id;
use holdfast_metadata::links::Receipt;
use holdfast_metadata::model::Version;

use super::current::ConflictCause;
use super::observe::RemoteObject;
use super::visit::{Reconciler, Visit};
use crate::remote::{Result, TransferError};

/// From this size on, a HEAD checks whether the replica exists before it is uploaded. Sending a
/// smaller replica twice costs less than a HEAD before each upload.
const HEAD_FIRST_MIN_BYTES: u64 = 1 << 20;

impl<'a> Reconciler<'a> {
    pub(super) async fn send_replicas(&mut self) -> Result<()> {
        let (selected, is_compared) = (self.selected_versions(), self.visit.queued.is_compared);
        let is_new_write = self
            .versions
            .last()
            .is_some_and(|it| self.receipt_for(it).is_none());
        if is_compared {
            self.drop_lost_replica_receipts(&selected).await?;
        }
        for &version in &selected {
            if self.receipt_for(version).is_none() {
                let sent = self.send_replica(version).boxed().await;
                self.leave_out_if_refused(version, sent)?;
            }
        }
        self.update_tags_and_locks(&selected).await?;
        if !self.receipts_of_deleted().is_empty() && self.visit.observe(None).await?.is_marker {
            self.remove_own_markers().await?;
        }
        match selected
            .last()
            .filter(|it| self.is_newest(it) && self.receipt_for(it).is_some())
        {
            Some(current) if is_compared || !is_new_write || self.report.has_record() => {
                self.check_current(current).boxed().await
            }
            _ => Ok(()),
        }
    }

    /// Removes the receipts of the versions that the destination no longer has, so that they are
    /// sent again.
    async fn drop_lost_replica_receipts(&mut self, selected: &[&Version]) -> Result<()> {
        let mut lost = Vec::new();
        let mut exists_at_destination = false;
        for &version in selected {
            if self.receipt_for(version).is_none() {
                continue;
            }
            exists_at_destination = match version.is_delete_marker {
                // Remove the receipt of a delete marker, so that it is sent again. The exception is
                // the current marker above a version that the destination has: a client there may
                // have removed that marker to get its object back.
                true => {
                    exists_at_destination
                        && self.is_newest(version)
                        && !self.visit.queued.sends_replicas
                }
                false => self.compare(version).await?,
            };
            if !exists_at_destination {
                lost.push((version.uid, None));
            }
        }
        self.save(lost).await
    }

    async fn send_replica(&mut self, version: &'a Version) -> Result<()> {
        self.visit.check_sendable(version, false).await?;
        let id = replica_id(version);
        // An earlier attempt may have arrived without the current tags or lock. Check for it first,
        // because the `IN_FLIGHT` receipt written below would claim that they were sent.
        let has_tags_or_lock = !Receipt::default().is_up_to_date(version);
        let checks_first = has_tags_or_lock
            || version.size >= HEAD_FIRST_MIN_BYTES
            || self.report.sends_replicas
            || self.receipts.contains_key(&Receipt::IN_FLIGHT);
        // An imported version may be going back to the store that it came from, which has it under
        // its original id.
        if checks_first && self.adopt_replica(version, &id).await?
            || version.is_imported() && self.adopt_replica(version, &version.version_id.0).await?
        {
            return Ok(());
        }
        if has_tags_or_lock {
            self.record_in_flight(version).await?;
        }
        let class = self.rule_for(version).and_then(|it| it.class.as_deref());
        let sent = match version.is_delete_marker {
            true => self.visit.delete(Some(version)).await,
            false => self.visit.put(version, class).boxed().await,
        };
        let receipt = match sent {
            Ok(receipt) => Receipt {
                etag: version.etag.clone(),
                ..receipt
            },
            Err(TransferError::Remote(error)) if error.status() == Some(412) => {
                if !version.is_delete_marker {
                    // The 412 says that the destination has this version. If the version was
                    // originally replicated from the destination, it may have the id `null` or an
                    // imported id there, so the lookup may not find it.
                    let is_there = self.adopt_replica(version, &id).await?
                        || version.replica_origin().is_some();
                    return if is_there { Ok(()) } else { Err(error.into()) };
                }
                Receipt {
                    id: Some(id),
                    ..Receipt::default()
                }
            }
            Err(error) => return Err(error),
        };
        self.save(vec![
            (version.uid, Some(receipt)),
            (Receipt::IN_FLIGHT, None),
        ])
        .await
    }

    /// Gives the version a receipt if the destination has it under this id, and returns whether it
    /// does.
    async fn adopt_replica(&mut self, version: &Version, id: &str) -> Result<bool> {
        let found = self.visit.observe(Some(id)).await?.object;
        let Some(there) =
            found.filter(|it| it.receipt.etag == version.etag && it.size == version.size)
        else {
            return Ok(false);
        };
        if self.visit.has_lost_data(version, &there) {
            return Err(TransferError::Refused("the destination has lost its data: delete that version there, so that it can be sent again".to_owned()));
        }
        let in_flight = self
            .receipts
            .get(&Receipt::IN_FLIGHT)
            .filter(|it| it.etag == version.etag);
        let receipt = there.adopted(in_flight).unconfirmed();
        self.save(vec![(version.uid, Some(receipt))])
            .await
            .map(|()| true)
    }

    async fn check_current(&mut self, version: &'a Version) -> Result<()> {
        let there = self.observe_current().await?;
        let conflict_cause = match &there.object {
            None if version.is_delete_marker => return Ok(()),
            None => ConflictCause::DeletedThere,
            Some(object)
                if self
                    .receipt_for(version)
                    .is_some_and(|it| object.matches_receipt(it))
                    || has_tags_and_lock_of(version, object)
                        && self.visit.is_same(version, object).await? =>
            {
                return Ok(());
            }
            Some(object)
                if self
                    .receipts_of_deleted()
                    .iter()
                    .any(|it| object.matches_receipt(&it.1)) =>
            {
                ConflictCause::VersionDeletedHere
            }
            Some(object) if version.is_delete_marker && self.matching_receipt(object).is_some() => {
                ConflictCause::MarkerRemovedThere
            }
            // If the other site replicates its write to this store, the conflict ends when that
            // write arrives.
            Some(_) => ConflictCause::WrittenThere,
        };
        self.resolve_conflict(conflict_cause, Some(version), &there)
            .await
            .map(drop)
    }
}

/// Returns whether the destination's object has the version's tags and lock. Replication keeps tags
/// and lock up to date only on the version's own replica, so another version with the same bytes
/// may differ.
fn has_tags_and_lock_of(version: &Version, there: &RemoteObject) -> bool {
    let (ours, theirs) = (
        &Visit::with_tags_and_lock_of(version, Receipt::default()),
        &there.receipt,
    );
    let is_held = |it: &Receipt| it.lock.legal_hold == Some(true);
    // A retention that had expired was not sent.
    let until = |it: &Receipt| {
        it.lock
            .retention
            .map(|it| it.until_ms)
            .filter(|ms| *ms > there.modified_ms())
    };
    ours.tags == theirs.tags && is_held(ours) == is_held(theirs) && until(ours) <= until(theirs)
}

impl Visit<'_> {
    /// Returns whether the destination has lost the replica's data. A Holdfast does not forward
    /// replicas, so a replica is `FAILED` there only if it was lost with a region.
    pub(super) fn has_lost_data(&self, version: &Version, there: &RemoteObject) -> bool {
        self.to.origin.is_some()
            && version.replica_origin().is_none()
            && there.replication_status == "FAILED"
    }
}
