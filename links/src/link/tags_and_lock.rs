//! Updates the tags, the legal hold and the retention of versions that are already replicated to a
//! destination.
//!
//! A version's *receipt* records the values that this store last sent. A field is overwritten only
//! if the destination still has the receipt's value, or if no client has set the field there. Any
//! other value is a conflict for the operator. S3 has no conditional request for these fields, so
//! they are read from the destination just before they are written. A retention is never weakened.
//!
//! In the code, `sent` is the stored receipt, `ours` has the local values, and `theirs` has the
//! values at the destination. The special receipt `Receipt::SEEN` describes the destination's
//! current object, and is updated together with the receipt of that object's version.
//!
//! A receipt has three levels of certainty about the destination's values:
//!
//! - Normally, the destination is assumed to have the receipt's values.
//! - With `is_uncertain`, it may have the values in `attempted` instead, so the next update must
//!   read them. `unconfirmed()` sets this flag.
//! - With `is_uncertain` and no `attempted` (`is_unknown()`), it may have any values, and they may
//!   be newer than the local ones.

use holdfast_gateway::ops::transfer::{self, shown_lock};
use holdfast_metadata::links::{Choice, DifferenceKind, Receipt};
use holdfast_metadata::model::{
    Attributes, LockState, Retention, RetentionMode, Version, VersionLock,
};
use holdfast_s3::xml::{object_lock, tags};
use holdfast_s3_client::Request;
use http::Method;
use serde_json::json;

use super::observe::RemoteObject;
use super::send::send_document;
use super::visit::{Reconciler, Visit, prefix_with_version_id};
use crate::remote::Result;

const NO_TAGS: &str = "it was sent without its tags, which the other store does not support";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Field {
    Tags,
    LegalHold,
    Retention,
}

impl Reconciler<'_> {
    /// Returns whether the destination still has the version. If its tags or lock have changed
    /// there, marks the receipt as uncertain, so that the next update examines them.
    pub(super) async fn compare(&mut self, version: &Version) -> Result<bool> {
        let Some((sent, remote)) = self.find_sent(version).await? else {
            return Ok(false);
        };
        if (&sent.tags, sent.destination_lock()) != (&remote.receipt.tags, remote.receipt.lock) {
            self.save_receipt(version, &remote, sent.unconfirmed())
                .await?;
        }
        Ok(!self.visit.has_lost_data(version, &remote))
    }

    async fn find_sent(&self, version: &Version) -> Result<Option<(Receipt, RemoteObject)>> {
        let Some(sent) = self.receipt_for(version) else {
            return Ok(None);
        };
        let remote = self.visit.observe(sent.id.as_deref()).await?.object;
        Ok(remote
            .filter(|it| it.matches_receipt(sent) && it.size == version.size)
            .map(|it| (sent.clone(), it)))
    }

    /// Updates the tags and lock of each version in `selected` whose receipt is outdated. `selected`
    /// has the versions that the replication rules select, the oldest first.
    pub(super) async fn update_tags_and_locks(&mut self, selected: &[&Version]) -> Result<()> {
        let mut has_newer_version = false;
        for &version in selected.iter().rev() {
            let Some(sent) = self.receipt_for(version).cloned() else {
                continue;
            };
            // Without version ids, only the newest version can be addressed at the destination. So
            // the receipt of an older version is only marked as up to date.
            if has_newer_version && sent.id.is_none() {
                self.save(vec![(
                    version.uid,
                    Some(Visit::with_tags_and_lock_of(version, sent)),
                )])
                .await?;
            } else if self.omits_tags(version) && VersionLock::Known(sent.lock) == version.lock {
                self.report_left_out(version, NO_TAGS);
            } else if !version.is_delete_marker && !sent.is_up_to_date(version) {
                let updated = Box::pin(self.update(version)).await;
                self.leave_out_if_refused(version, updated)?;
            }
            has_newer_version = true;
        }
        Ok(())
    }

    fn omits_tags(&self, version: &Version) -> bool {
        self.visit.to.lacks_tags() && !version.attributes.tags.is_empty()
    }

    async fn update(&mut self, version: &Version) -> Result<()> {
        let Some((mut sent, mut remote)) = self.find_sent(version).await? else {
            if !self.report.has_conflict() {
                self.report_left_out(version, "its tags or lock can't be updated, because the other store no longer has it: run `holdfast admin link compare BUCKET`");
            }
            return Ok(());
        };
        if !(sent.tags.is_empty() && version.attributes.tags.is_empty()) {
            self.visit.complete_tags(&mut remote.receipt).await?;
        }
        if self.may_be_outdated(version, &remote).await? {
            (sent.is_uncertain, sent.attempted) = (true, None);
        }
        let (mut ours, theirs) = (
            Visit::with_tags_and_lock_of(version, sent.clone()),
            &remote.receipt,
        );
        let (mut fields_to_send, mut conflicting_fields) = (Vec::new(), Vec::new());
        for field in [Field::Tags, Field::LegalHold, Field::Retention] {
            let choice = match &remote.description.unknown_lock {
                Some(lock) if field == Field::Retention => self.report_unknown_lock(version, lock),
                _ => self.decide(field, version, &sent, theirs),
            };
            match choice {
                None => {}
                Some(Choice::Here) => fields_to_send.push(field),
                Some(Choice::There) => {
                    let request = self
                        .visit
                        .local_request(Method::PUT)
                        .query("versionId", &version.version_id.0);
                    field.send(request, theirs).await?;
                    field.copy(theirs, &mut ours);
                }
                Some(Choice::Both) => conflicting_fields.push(field),
            }
        }
        if !fields_to_send.is_empty() {
            // Record the old and the new values, because if the response is lost, the destination
            // may have either.
            let (mut before, mut after) = (sent.clone(), sent.clone());
            for field in &fields_to_send {
                field.copy(theirs, &mut before);
                field.copy(&ours, &mut after);
            }
            before.attempted = (!sent.is_unknown()).then_some((after.tags, after.lock));
            before.is_uncertain = true;
            self.save_receipt(version, &remote, before).await?;
        }
        for &field in &fields_to_send {
            match field
                .send(self.visit.request(Method::PUT, sent.id.as_deref()), &ours)
                .await
            {
                Err(error)
                    if field == Field::Tags
                        && self.visit.to.remote.limitations.learn_from_tagging(&error) =>
                {
                    self.report_left_out(version, NO_TAGS);
                    ours.tags.clear();
                }
                result => result?,
            }
        }
        ours.kept_retention = theirs.lock.retention.filter(|it| {
            !fields_to_send.contains(&Field::Retention) && Some(*it) != ours.lock.retention
        });
        for field in &conflicting_fields {
            field.copy(&sent, &mut ours);
        }
        if !conflicting_fields.is_empty() {
            ours.is_uncertain = sent.is_unknown();
            ours = ours.unconfirmed();
        }
        self.save_receipt(version, &remote, ours).await
    }

    /// Returns whether the tags and lock here may be older than the destination's, even if the
    /// destination matches the receipt. That is so if the version's origin has not sent its change
    /// yet, or if this store's metadata was restored from a backup.
    async fn may_be_outdated(&self, version: &Version, remote: &RemoteObject) -> Result<bool> {
        let origin_has_unsent_change = version.replica_origin().is_some()
            && matches!(&*remote.replication_status, "PENDING" | "FAILED");
        let is_other_store = self.visit.to.route.plan.destination.link.is_some();
        Ok(origin_has_unsent_change
            || is_other_store && self.visit.metadata().reconcile_pending().await?.is_some())
    }

    /// Decides which side's value of a field is kept: `Here` for the local one, `There` for the
    /// destination's. `Both` means that each side keeps its value, and a conflict has been
    /// reported. `None` means that there is nothing to do.
    fn decide(
        &mut self,
        field: Field,
        version: &Version,
        sent: &Receipt,
        theirs: &Receipt,
    ) -> Option<Choice> {
        let now_ms = self.visit.metadata().now_ms();
        let value_of =
            |receipt: &Receipt| format!("{} {}", version.uid, field.state(receipt, now_ms));
        let ours = Visit::with_tags_and_lock_of(version, Receipt::default());
        let (local_value, destination_value, unset_value) = (
            value_of(&ours),
            value_of(theirs),
            value_of(&Receipt::default()),
        );
        let attempted = sent.attempted.clone().map(|(tags, lock)| {
            value_of(&Receipt {
                tags,
                lock,
                ..Receipt::default()
            })
        });
        let was_written_by_this_store =
            destination_value == value_of(sent) || Some(&destination_value) == attempted.as_ref();
        let is_unset_by_clients = match field {
            Field::Tags => destination_value == unset_value && self.visit.queued.sends_replicas,
            // A client can turn a hold off but can't remove it, so an absent hold was never set.
            Field::LegalHold => theirs.lock.legal_hold.is_none(),
            // The destination may have applied its default retention.
            Field::Retention => {
                value_of(sent) == unset_value && !self.visit.to.route.plan.is_mirror()
            }
        };
        let would_weaken = field == Field::Retention
            && !is_at_least_as_strong(
                active_retention(&ours, now_ms),
                active_retention(theirs, now_ms),
            );
        if local_value == destination_value
            || would_weaken && (was_written_by_this_store || is_unset_by_clients)
        {
            return None;
        }
        if (was_written_by_this_store || is_unset_by_clients) && !sent.is_unknown() {
            return Some(Choice::Here);
        }
        match self.report.choice(&destination_value, &local_value) {
            Choice::Here if !would_weaken => Some(Choice::Here),
            Choice::There if would_weaken || field != Field::Retention => Some(Choice::There),
            _ => {
                let reason = field.describe(self.visit.to.other_side());
                self.report.add(
                    DifferenceKind::Conflict,
                    prefix_with_version_id(version, &reason),
                    &destination_value,
                    &local_value,
                );
                Some(Choice::Both)
            }
        }
    }

    /// Reports a lock at the destination that Holdfast does not understand. A new retention could
    /// end that lock, so none is sent.
    fn report_unknown_lock(&mut self, version: &Version, lock: &str) -> Option<Choice> {
        let ours = Visit::with_tags_and_lock_of(version, Receipt::default());
        // The destination may have applied its default retention.
        if ours.lock.retention.is_none() && !self.visit.to.route.plan.is_mirror() {
            return None;
        }
        let reason = format!(
            "the {} has an object lock that Holdfast can't keep ({lock}). Set the retention on each side, then \
             accept the conflict with --keep both",
            self.visit.to.other_side()
        );
        let local_value = format!("{} {}", version.uid, json!(ours.lock.retention));
        let kind = DifferenceKind::Conflict;
        self.report.add(
            kind,
            prefix_with_version_id(version, &reason),
            lock,
            &local_value,
        );
        Some(Choice::Both)
    }

    async fn save_receipt(
        &mut self,
        version: &Version,
        remote: &RemoteObject,
        receipt: Receipt,
    ) -> Result<()> {
        let mut changes = vec![(version.uid, Some(receipt.clone()))];
        if self
            .receipts
            .get(&Receipt::SEEN)
            .is_some_and(|it| remote.matches_receipt(it))
        {
            changes.push((Receipt::SEEN, Some(receipt)));
        }
        self.save(changes).await
    }
}

impl Field {
    /// Returns the field's value in a normalized form, for comparisons. An absent legal hold equals
    /// one that is off, and an expired retention equals none.
    fn state(self, receipt: &Receipt, now_ms: u64) -> serde_json::Value {
        match self {
            Self::Tags => json!(receipt.tags),
            Self::LegalHold => json!(receipt.lock.legal_hold == Some(true)),
            Self::Retention => json!(active_retention(receipt, now_ms)),
        }
    }

    fn copy(self, from: &Receipt, to: &mut Receipt) {
        match self {
            Self::Tags => to.tags.clone_from(&from.tags),
            Self::LegalHold => to.lock.legal_hold = from.lock.legal_hold,
            Self::Retention => {
                (to.lock.retention, to.kept_retention) = (from.lock.retention, from.kept_retention)
            }
        }
    }

    async fn send(self, put: Request, state: &Receipt) -> Result<()> {
        let legal_hold = state.lock.legal_hold.or(Some(false));
        let lock = shown_lock(&VersionLock::Known(LockState {
            legal_hold,
            ..state.lock
        }));
        let (name, document) = match self {
            Self::Tags => {
                let attributes = Attributes {
                    tags: state.tags.clone(),
                    ..Attributes::default()
                };
                (
                    "tagging",
                    Some(tags::tagging_document(&transfer::tags(&attributes))),
                )
            }
            Self::LegalHold => (
                "legal-hold",
                lock.legal_hold.map(object_lock::legal_hold_document),
            ),
            Self::Retention => (
                "retention",
                lock.retention.as_ref().map(object_lock::retention_document),
            ),
        };
        if let Some(document) = document {
            send_document(put.query(name, ""), document).await?;
        }
        Ok(())
    }

    fn describe(self, side: &str) -> String {
        match self {
            Self::Tags => format!("its tags differ at the {side}, and either may be newer"),
            Self::LegalHold => {
                format!("its legal hold differs at the {side}, and either may be newer")
            }
            Self::Retention => format!(
                "its retention differs at the {side}, and only the stronger one can be chosen"
            ),
        }
    }
}

/// Returns the retention unless it has expired. The date is rounded down to whole seconds, because
/// some stores keep no more.
fn active_retention(receipt: &Receipt, now_ms: u64) -> Option<Retention> {
    let retention = receipt.destination_lock().retention?;
    let until_ms = retention.until_ms / 1000 * 1000;
    (until_ms > now_ms).then_some(Retention {
        until_ms,
        ..retention
    })
}

fn is_at_least_as_strong(new: Option<Retention>, old: Option<Retention>) -> bool {
    new.is_some_and(|new| {
        old.is_none_or(|old| {
            new.until_ms >= old.until_ms
                && (new.mode == old.mode || new.mode == RetentionMode::Compliance)
        })
    })
}
