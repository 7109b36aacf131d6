//! Replicates a key's versions to an ordinary S3 destination. Each write becomes current there, so
//! they must go oldest first.
//!
//! "Here" is this store, and "there" is the destination of the replication. A *receipt* records the
//! id, ETag, tags and lock with which a version arrived there. The receipt `SEEN` is that of the
//! destination's current object as this store last saw it, and `IN_FLIGHT` that of an upload whose
//! response may have been lost. A version that the destination already has, for example from
//! another tool, is *adopted*: it gets a receipt without being sent.

use std::collections::HashSet;

use holdfast_metadata::links::Receipt;
use holdfast_metadata::model::Version;

use super::observe::{HeadResult, RemoteObject};
use super::visit::{Reconciler, Visit};
use crate::remote::Result;

/// An S3 store refuses signed requests if its clock differs from the client's by more than this.
const MAX_CLOCK_SKEW_MS: u64 = 15 * 60_000;

impl<'a> Reconciler<'a> {
    pub(super) async fn send_in_order(&mut self) -> Result<()> {
        let selected = self.selected_versions();
        let Some(&last) = selected.last() else {
            return self.keep_seen_receipt().await;
        };
        if self.visit.queued.is_compared {
            self.drop_lost_receipts(&selected).await?;
        }
        let mut there = self.observe_current().await?;
        self.adopt(&selected, &there).await?;
        let (skipped, unsent) = selected.split_at(self.first_unsent(&selected));
        if unsent.is_empty() {
            self.ensure_current(last, std::mem::take(&mut there))
                .await?;
        }
        for (index, version) in unsent.iter().enumerate() {
            if index > 0 {
                there = self.observe_current().await?;
            }
            if !self.send_next(Some(version), &there).await? {
                break;
            }
        }
        self.skip_missing(skipped).await?;
        self.update_tags_and_locks(&selected).await
    }

    /// Handles a key whose versions were all deleted, or are no longer selected by a rule. The
    /// receipts of deleted versions are about to be removed. So if the key has no `SEEN` (releases
    /// before 0.13 stored none), the receipt that matches the destination's object is saved as
    /// `SEEN`.
    async fn keep_seen_receipt(&mut self) -> Result<()> {
        if !self.receipts.contains_key(&Receipt::SEEN)
            && !self.receipts_of_deleted().is_empty()
            && let Some(there) = self.observe_current().await?.object
        {
            self.save(vec![(Receipt::SEEN, self.matching_receipt(&there))])
                .await?;
        }
        Ok(())
    }

    fn first_unsent(&self, selected: &[&Version]) -> usize {
        selected
            .iter()
            .rposition(|it| self.receipt_for(it).is_some())
            .map_or(0, |index| index + 1)
    }

    /// Checks each version whose receipt has a version id against the destination, and removes the
    /// receipts of the versions that are missing there.
    async fn drop_lost_receipts(&mut self, selected: &[&'a Version]) -> Result<()> {
        let (mut lost, mut has_object) = (Vec::new(), false);
        for &version in selected {
            if !version.is_delete_marker
                && self.receipt_for(version).is_some_and(|it| it.id.is_some())
            {
                match self.compare(version).await? {
                    true => has_object = true,
                    false => lost.push(version),
                }
            }
        }
        // If the destination has lost all objects of the key, remove the receipts of its delete
        // markers too. The key's whole history is then sent again, in order.
        let forgotten = if has_object || lost.is_empty() {
            &lost[..]
        } else {
            selected
        };
        self.save(forgotten.iter().map(|it| (it.uid, None)).collect())
            .await
    }

    /// Gives receipts to the versions that the destination already has.
    async fn adopt(&mut self, selected: &[&'a Version], there: &HeadResult) -> Result<()> {
        let next = selected.get(self.first_unsent(selected)).copied();
        self.adopt_in_flight(next, there).await?;
        let has_unknown_versions = match &there.object {
            Some(object) => object.receipt.id.is_some() && !self.may_replace(object),
            None if there.is_marker => {
                self.first_unsent(selected) == 0 || self.receipts.contains_key(&Receipt::SEEN)
            }
            None => next.is_some_and(Version::is_imported),
        };
        if has_unknown_versions && next.is_some() {
            self.adopt_listed(&selected[self.first_unsent(selected)..])
                .await?;
        }
        let Some(object) = there.object.as_ref().filter(|it| !self.may_replace(it)) else {
            return Ok(());
        };
        for &version in selected[self.first_unsent(selected)..].iter().rev() {
            if self.visit.is_same(version, object).await? {
                return self.adopt_current(version, object, None).await;
            }
            // The object there was written after this version, and differs from it. So it is
            // someone else's write, and not an outdated copy of an earlier version.
            if object.modified_ms() > version.last_modified_ms {
                return Ok(());
            }
        }
        match selected.get(self.first_unsent(selected)) {
            Some(next) => self.adopt_predecessor(next, object).await,
            None => Ok(()),
        }
    }

    /// Checks whether the destination's object is a copy of the version before `next`, sent by a
    /// tool, an earlier rule or another site. If so, records it as `SEEN`, so that `next` may
    /// replace it.
    async fn adopt_predecessor(&mut self, next: &Version, there: &RemoteObject) -> Result<()> {
        let older = self.versions.iter().take_while(|it| it.uid != next.uid);
        let previous = older.filter(|it| !it.is_delete_marker).last();
        if let Some(previous) = previous
            && self.receipt_for(previous).is_none()
            && self.visit.is_same(previous, there).await?
        {
            let seen = Visit::with_tags_and_lock_of(previous, there.adopted(None));
            self.save(vec![(Receipt::SEEN, Some(seen))]).await?;
        }
        Ok(())
    }

    /// Recognises the destination's object as the result of an upload whose response was lost, and
    /// records it as `SEEN`. If that upload was of `next`, the next version to send, `next` gets a
    /// receipt too.
    pub(super) async fn adopt_in_flight(
        &mut self,
        next: Option<&'a Version>,
        there: &HeadResult,
    ) -> Result<()> {
        let unknown = there.object.as_ref().filter(|it| !self.may_replace(it));
        let (Some(object), Some(sent)) = (unknown, self.receipts.get(&Receipt::IN_FLIGHT)) else {
            return Ok(());
        };
        let receipt = Some(object.adopted(Some(sent)));
        let mut changes = vec![(Receipt::IN_FLIGHT, None), (Receipt::SEEN, receipt.clone())];
        match next {
            Some(next) if next.etag == sent.etag && self.visit.is_same(next, object).await? => {
                changes.push((next.uid, receipt))
            }
            _ if object.receipt.etag == sent.etag => {}
            _ => return Ok(()),
        }
        self.save(changes).await
    }

    /// Lists the destination's versions and adopts those that match `unsent`, in order. A match
    /// must have the same version id, as after an import from that store, or be dated no earlier
    /// than the local version.
    async fn adopt_listed(&mut self, unsent: &[&'a Version]) -> Result<()> {
        let mut listed = self.visit.listed(true).await?;
        let ids_with_receipt: HashSet<_> = self
            .receipts
            .values()
            .filter_map(|it| it.id.clone())
            .collect();
        listed.truncate(
            listed
                .iter()
                .take_while(|it| !ids_with_receipt.contains(&it.version_id))
                .count(),
        );
        let mut changes = Vec::new();
        for (count, &version) in unsent.iter().enumerate() {
            let found = listed.iter().rposition(|it| {
                it.is_marker == version.is_delete_marker
                    && (it.is_marker || it.etag == version.etag)
                    && (it.version_id == version.version_id.0
                        || it.last_modified_ms
                            >= version.last_modified_ms.saturating_sub(MAX_CLOCK_SKEW_MS))
            });
            let Some(index) = found else { continue };
            let id = &listed[index].version_id;
            let receipt = match self.visit.observe(Some(id)).await?.object {
                // A delete marker at the destination does not count as a copy of this one unless
                // the earlier versions have arrived.
                None if version.is_delete_marker
                    && (changes.len() == count || *id == version.version_id.0) =>
                {
                    Receipt {
                        id: Some(id.clone()),
                        ..Receipt::default()
                    }
                }
                Some(object) if self.visit.is_same(version, &object).await? => {
                    object.adopted(None).unconfirmed()
                }
                _ => continue,
            };
            changes.push((version.uid, Some(receipt)));
            listed.truncate(index);
        }
        self.save(changes).await
    }

    /// Records that the destination's current object is this version.
    pub(super) async fn adopt_current(
        &mut self,
        version: &Version,
        there: &RemoteObject,
        known: Option<&Receipt>,
    ) -> Result<()> {
        let mut receipt = there.adopted(known);
        if (&receipt.tags, receipt.destination_lock()) != (&there.receipt.tags, there.receipt.lock)
            || there.description.unknown_lock.is_some()
        {
            receipt = receipt.unconfirmed();
        }
        self.save(vec![
            (version.uid, Some(receipt.clone())),
            (Receipt::SEEN, Some(receipt)),
        ])
        .await
    }

    /// Handles the `skipped` versions: those that were never sent although a newer one was.
    /// Sending them now would hide the newer one, so they only get a receipt. They are reported if
    /// the destination keeps versions.
    async fn skip_missing(&mut self, skipped: &[&Version]) -> Result<()> {
        let keeps_versions = self.receipts.values().any(|it| it.id.is_some());
        let mut changes = Vec::new();
        for &version in skipped {
            if self
                .receipts
                .get(&version.uid)
                .is_some_and(|it| !it.is_skipped || it.is_waived)
            {
                continue;
            }
            if keeps_versions {
                self.report_left_out(
                    version,
                    "the destination lacks it, and sending it would hide a newer version",
                );
            }
            let replaced = Visit::with_tags_and_lock_of(version, Receipt::default());
            changes.push((
                version.uid,
                Some(if keeps_versions {
                    Receipt::skipped()
                } else {
                    replaced
                }),
            ));
        }
        self.save(changes).await
    }
}
