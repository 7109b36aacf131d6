//! Writes one body to the drives of several regions at once. The put succeeds only if every region
//! succeeds.
//!
//! The body is forwarded as it arrives, at the speed of the slowest region. Each region's copy is
//! encoded in its own layout. The memory for all regions is acquired in one step, so that two puts
//! can't deadlock.

use std::pin::pin;

use bytes::Bytes;
use futures::future::{join, join_all};
use futures::{Stream, StreamExt as _, stream};
use holdfast_types::Region;
use tokio::sync::mpsc;

use super::{PutError, PutSpec, Receipt, SpareDrives, memory_reserved};
use crate::blobs::Blobs;

/// A put that failed in at least one region.
#[derive(Debug)]
pub struct MultiRegionPutError<E> {
    /// The region that failed. If the body was at fault, this can be any region.
    pub region: Region,
    /// The cause.
    pub error: PutError<E>,
    /// The receipts of the regions that succeeded. Their fragments are garbage.
    pub left: Vec<Receipt>,
}

/// Tells a region's put that the body failed. The actual error is reported separately.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct BodyFailed;

impl Blobs {
    /// Writes one body to several regions and returns a receipt for each. All `specs` must name the
    /// same blob, each in a different region.
    ///
    /// # Errors
    /// The [`PutError`] of the first region that failed.
    ///
    /// # Panics
    /// Never. The only indexing is into `specs`, and an empty list returns before it.
    pub async fn put_together<S, E>(
        &self,
        specs: Vec<PutSpec>,
        body: S,
    ) -> Result<Vec<Receipt>, MultiRegionPutError<E>>
    where
        S: Stream<Item = Result<Bytes, E>> + Send,
    {
        let failed = |spec: &PutSpec, error| MultiRegionPutError {
            region: spec.pool.region.clone(),
            error,
            left: Vec::new(),
        };
        let Some(first) = specs.first().cloned() else {
            return Ok(Vec::new());
        };
        let mut plans = Vec::with_capacity(specs.len());
        for spec in &specs {
            let layout = spec.layout.checked();
            layout.map_err(|error| failed(spec, error.into()))?;
            if spec.len == 0 {
                return Err(failed(spec, PutError::Empty));
            }
            let plan = self.plan_with_refresh(spec).await;
            plans.push(plan.map_err(|too_few_drives| failed(spec, too_few_drives.into()))?);
        }
        let memory = specs
            .iter()
            .map(|spec| memory_reserved(spec.layout, spec.len));
        let share = self.shared.writes.acquire(memory.sum(), self.sharer).await;
        let _share = share.map_err(|busy| failed(&first, busy.into()))?;

        let (senders, receivers): (Vec<_>, Vec<_>) =
            specs.iter().map(|_| mpsc::channel(MAX_LAG_PIECES)).unzip();
        let puts = specs.iter().zip(plans).zip(receivers);
        let puts = puts.map(|((spec, plan), receiver)| {
            let part = stream::unfold(receiver, async |mut receiver| {
                let piece = receiver.recv().await?;
                Some((piece, receiver))
            });
            self.write(spec.clone(), plan, SpareDrives::Allowed, part)
        });
        let (body_error, results) = join(forward_body(body, senders), join_all(puts)).await;
        combine_results(&specs, body_error, results)
    }
}

/// Forwards each piece of the body to all regions until one of them stops receiving. Returns the
/// body's error, if any.
async fn forward_body<E>(
    body: impl Stream<Item = Result<Bytes, E>> + Send,
    senders: Vec<mpsc::Sender<Result<Bytes, BodyFailed>>>,
) -> Option<E> {
    let mut body = pin!(body);
    while let Some(piece) = body.next().await {
        let (piece, error) = match piece {
            Ok(bytes) => (Ok(bytes), None),
            Err(error) => (Err(BodyFailed), Some(error)),
        };
        for sender in &senders {
            // If one region has failed, the others need no more data either.
            if sender.send(piece.clone()).await.is_err() && error.is_none() {
                return None;
            }
        }
        if error.is_some() {
            return error;
        }
    }
    None
}

fn combine_results<E>(
    specs: &[PutSpec],
    body_error: Option<E>,
    results: Vec<Result<Receipt, PutError<BodyFailed>>>,
) -> Result<Vec<Receipt>, MultiRegionPutError<E>> {
    let mut receipts = Vec::with_capacity(specs.len());
    // Stopping the body early makes other regions see a length mismatch, so report that only if
    // there is no other error.
    let (mut reason, mut mismatch) = (None, None);
    for (spec, results) in specs.iter().zip(results) {
        let error = match results {
            Ok(receipt) => {
                receipts.push(receipt);
                continue;
            }
            Err(PutError::Body(BodyFailed)) => continue,
            Err(PutError::LengthMismatch { expected, found }) => {
                mismatch.get_or_insert((spec, PutError::LengthMismatch { expected, found }));
                continue;
            }
            Err(PutError::Empty) => PutError::Empty,
            Err(PutError::Layout(error)) => PutError::Layout(error),
            Err(PutError::TooFewDrives(too_few_drives)) => PutError::TooFewDrives(too_few_drives),
            Err(PutError::Quorum(lost)) => PutError::Quorum(lost),
            Err(PutError::Busy(busy)) => PutError::Busy(busy),
        };
        reason.get_or_insert((spec, error));
    }
    let body_error = body_error.map(|error| (&specs[0], PutError::Body(error)));
    match body_error.or(reason).or(mismatch) {
        None => Ok(receipts),
        Some((spec, error)) => Err(MultiRegionPutError {
            region: spec.pool.region.clone(),
            error,
            left: receipts,
        }),
    }
}

/// Number of pieces by which one region may lag behind another.
const MAX_LAG_PIECES: usize = 4;

#[cfg(test)]
mod tests;
