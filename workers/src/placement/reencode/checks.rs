//! Processes a region's queue of layout checks. A *layout check* is a row that requests a review of
//! one blob's layout. A blob is queued when an *owner* (an object that uses it) gets another
//! storage class, by a transition or a copy, or when it has too little redundancy for an owner.
//!
//! A check is removed only after its blob has the right layout, so a crash repeats it. A failed
//! check is postponed and blocks no other. Its blob stays readable in the old layout meanwhile.

use std::collections::BTreeMap;

use futures::{StreamExt, stream};
use holdfast_metadata::MetadataError;
use holdfast_metadata::placement::reencode::{BlobOwners, LayoutCheck, SettleLayoutChecks};
use holdfast_runtime::Backoff;
use holdfast_types::{BlobId, BlobLocation, Drive, Scheme};

use super::reencode_blob::{Move, Outcome};
use super::target::Policies;
use super::{CONCURRENT_MOVES, Reencoder, STEP_BLOBS, STEP_BYTES};
use crate::worker::Progress;

/// The due checks of one blob.
struct BlobChecks {
    placed: BlobLocation,
    checks: Vec<LayoutCheck>,
}

impl BlobChecks {
    /// Returns the scheme (layout and pool of drives) that the blob should move to next, if any.
    /// Giving every owner enough redundancy comes before matching a storage class.
    fn target(&self, policies: &Policies, owners: &BlobOwners, drives: &[Drive]) -> Option<Scheme> {
        // The owner that a check recorded may since have been deleted, or its key or policy may
        // have changed. So use the blob's current owners instead, if all of them are known.
        let relevant_owners = self.checks.iter().flat_map(|check| {
            match check.is_underprotected && !owners.is_truncated {
                true => owners.known.as_slice(),
                false => check.owner.as_slice(),
            }
        });
        let protecting_schemes = relevant_owners
            .filter_map(|owner| policies.scheme_to_protect(&self.placed, owner, drives));
        let has_general_check = self.checks.iter().any(|it| it.owner.is_none());
        let preferred = || policies.scheme_for_owners(&self.placed, owners, drives);
        protecting_schemes
            .max_by_key(|it| it.layout.m())
            .or_else(|| preferred().filter(|_| has_general_check))
    }
}

impl Reencoder {
    /// Does the next checks that are due.
    pub(super) async fn check_layouts(&mut self) -> Result<Progress, MetadataError> {
        let pending = self.metadata.pending_layout_checks().await?;
        self.handle.set_pending_checks(pending);
        if pending == 0 {
            self.check_failure = None;
            return Ok(Progress::Idle);
        }
        let due = self.metadata.due_layout_checks(PAGE).await?;
        if due.is_empty() {
            return Ok(Progress::Idle);
        }
        let mut settle = SettleLayoutChecks::default();
        let moves = self.plan_moves(due, &mut settle).await?;
        for (blob, outcome) in self.move_all(moves).await {
            match self.failure(&blob, outcome) {
                // The move succeeded. If a check names a particular owner, keep the checks queued,
                // because another owner may need a further move.
                None if blob.checks.iter().any(|it| it.owner.is_some()) => {}
                None => settle.done.extend(blob.checks.iter().map(|it| it.number)),
                Some(reason) => {
                    settle.postponed.extend(blob.checks.iter().map(postponed));
                    self.check_failure = Some(reason);
                }
            }
        }
        self.metadata.settle_layout_checks(settle).await?;
        Ok(Progress::Busy)
    }

    /// Plans the moves of this step. Checks that need no move are added to `settle`. Checks beyond
    /// the step's limits stay due.
    async fn plan_moves(
        &self,
        due: Vec<LayoutCheck>,
        settle: &mut SettleLayoutChecks,
    ) -> Result<Vec<(BlobChecks, Scheme)>, MetadataError> {
        let mut blobs = BTreeMap::new();
        for mut check in due {
            match check.placed.take() {
                Some(placed) => {
                    let (id, checks) = (placed.blob, Vec::new());
                    let blob = blobs.entry(id).or_insert(BlobChecks { placed, checks });
                    blob.checks.push(check);
                }
                // The blob has not been copied to this region yet. That copy may still be written
                // in the layout of the former storage class, so check again later.
                None if check.has_pending_copies => settle.postponed.push(postponed(&check)),
                None => settle.done.push(check.number),
            }
        }
        let ids: Vec<BlobId> = blobs.keys().copied().collect();
        let owners = self.metadata.blob_owners(&ids).await?;
        let policies = Policies::read(&self.metadata).await?;
        let drives = self.blobs.drives();
        let (mut moves, mut bytes) = (Vec::new(), 0);
        for (blob, owners) in blobs.into_values().zip(owners) {
            match blob.target(&policies, &owners, &drives) {
                None => settle.done.extend(blob.checks.iter().map(|it| it.number)),
                Some(_) if moves.len() >= STEP_BLOBS || bytes >= STEP_BYTES => {}
                Some(target) => {
                    bytes += blob.placed.len;
                    moves.push((blob, target));
                }
            }
        }
        Ok(moves)
    }

    async fn move_all(
        &self,
        moves: Vec<(BlobChecks, Scheme)>,
    ) -> Vec<(BlobChecks, Result<Outcome, MetadataError>)> {
        let mover = &Move {
            metadata: &self.metadata,
            blobs: &self.blobs,
            region: &self.region,
            job: 0,
        };
        stream::iter(moves)
            .map(|(blob, target)| async move {
                let outcome = mover.run(&blob.placed, &target).await;
                (blob, outcome)
            })
            .buffer_unordered(CONCURRENT_MOVES)
            .collect()
            .await
    }

    /// Adds an outcome to the statistics. Returns the reason if the blob must be tried again.
    fn failure(
        &self,
        blob: &BlobChecks,
        outcome: Result<Outcome, MetadataError>,
    ) -> Option<String> {
        match outcome {
            Ok(Outcome::Moved { stored_bytes }) => {
                self.handle.moved(blob.placed.len, stored_bytes);
                None
            }
            // The blob was deleted or got another placement. The next attempt finds out which.
            Ok(Outcome::Skipped) => Some("the blob changed meanwhile".to_owned()),
            Ok(Outcome::Blocked(reason)) => Some(reason),
            Ok(Outcome::Unreadable(reason) | Outcome::Refused(reason)) => {
                let blob = blob.placed.blob;
                tracing::warn!(%blob, reason, "a blob could not be re-encoded for its owners");
                self.handle.failed();
                Some(reason)
            }
            Err(error) => Some(error.to_string()),
        }
    }
}

/// Returns the check's number, and a retry delay in milliseconds that doubles with each attempt.
fn postponed(check: &LayoutCheck) -> (u64, u64) {
    let delay = RETRY.pause(check.attempts.saturating_add(1));
    (check.number, delay.as_millis() as u64)
}

/// Number of checks that one step reads.
const PAGE: usize = 64;
/// Backoff for failed checks. It grows to an hour, because millions of blobs may wait for weeks if
/// their storage class needs more drives than exist.
const RETRY: Backoff = Backoff::from_millis(2000, 3_600_000);
