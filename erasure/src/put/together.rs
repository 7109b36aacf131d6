//! One body to the drives of several regions at once: all of them hold it, or nobody is told that any does.
//!
//! The body is handed on while it comes, at the pace of the slowest region. Each encodes it as it keeps it. The
//! memory for all is asked for at once, so that two puts never wait for each other's.

use std::pin::pin;

use bytes::Bytes;
use futures::future::{join, join_all};
use futures::{Stream, StreamExt as _, stream};
use holdfast_types::Region;
use tokio::sync::mpsc;

use super::{Others, PutError, PutSpec, Receipt, memory_reserved};
use crate::blobs::Blobs;

/// A body that was not put into all regions.
#[derive(Debug)]
pub struct NotTogether<E> {
    /// The region that did not take it; any of them where it is the body's fault.
    pub region: Region,
    /// Why.
    pub error: PutError<E>,
    /// What others have made durable: garbage.
    pub left: Vec<Receipt>,
}

/// The body has ended for a reason that another one tells.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Cut;

impl Blobs {
    /// Puts one body into several regions: `specs` name the same blob, each another region. A receipt for each.
    ///
    /// # Errors
    /// See [`PutError`], which is of the region that failed first.
    ///
    /// # Panics
    /// Never: there is a spec for each channel.
    pub async fn put_together<S, E>(
        &self,
        specs: Vec<PutSpec>,
        body: S,
    ) -> Result<Vec<Receipt>, NotTogether<E>>
    where
        S: Stream<Item = Result<Bytes, E>> + Send,
    {
        let failed = |spec: &PutSpec, error| NotTogether {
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
            let plan = self.plan_patiently(spec).await;
            plans.push(plan.map_err(|few| failed(spec, few.into()))?);
        }
        let memory = specs
            .iter()
            .map(|spec| memory_reserved(spec.layout, spec.len));
        let share = self.shared.writes.acquire(memory.sum(), self.sharer).await;
        let _share = share.map_err(|busy| failed(&first, busy.into()))?;

        let (senders, receivers): (Vec<_>, Vec<_>) =
            specs.iter().map(|_| mpsc::channel(IN_BETWEEN)).unzip();
        let puts = specs.iter().zip(plans).zip(receivers);
        let puts = puts.map(|((spec, plan), receiver)| {
            let part = stream::unfold(receiver, async |mut receiver| {
                let piece = receiver.recv().await?;
                Some((piece, receiver))
            });
            self.write(spec.clone(), plan, Others::Allowed, part)
        });
        let (broken, ended) = join(hand_on(body, senders), join_all(puts)).await;
        judge(&specs, broken, ended)
    }
}

/// Hands each piece to all, until one of them takes no more; the body's own error.
async fn hand_on<E>(
    body: impl Stream<Item = Result<Bytes, E>> + Send,
    senders: Vec<mpsc::Sender<Result<Bytes, Cut>>>,
) -> Option<E> {
    let mut body = pin!(body);
    while let Some(piece) = body.next().await {
        let (piece, error) = match piece {
            Ok(bytes) => (Ok(bytes), None),
            Err(error) => (Err(Cut), Some(error)),
        };
        for sender in &senders {
            // One that has failed needs no more, and then neither do the others.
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

fn judge<E>(
    specs: &[PutSpec],
    broken: Option<E>,
    ended: Vec<Result<Receipt, PutError<Cut>>>,
) -> Result<Vec<Receipt>, NotTogether<E>> {
    let mut receipts = Vec::with_capacity(specs.len());
    // What a body that was cut looks like is told only where nothing else is wrong.
    let (mut reason, mut mismatch) = (None, None);
    for (spec, ended) in specs.iter().zip(ended) {
        let error = match ended {
            Ok(receipt) => {
                receipts.push(receipt);
                continue;
            }
            Err(PutError::Body(Cut)) => continue,
            Err(PutError::LengthMismatch { expected, found }) => {
                mismatch.get_or_insert((spec, PutError::LengthMismatch { expected, found }));
                continue;
            }
            Err(PutError::Empty) => PutError::Empty,
            Err(PutError::Layout(error)) => PutError::Layout(error),
            Err(PutError::TooFewDrives(few)) => PutError::TooFewDrives(few),
            Err(PutError::Quorum(lost)) => PutError::Quorum(lost),
            Err(PutError::Busy(busy)) => PutError::Busy(busy),
        };
        reason.get_or_insert((spec, error));
    }
    let broken = broken.map(|error| (&specs[0], PutError::Body(error)));
    match broken.or(reason).or(mismatch) {
        None => Ok(receipts),
        Some((spec, error)) => Err(NotTogether {
            region: spec.pool.region.clone(),
            error,
            left: receipts,
        }),
    }
}

/// Pieces that one region may be behind another.
const IN_BETWEEN: usize = 4;

#[cfg(test)]
mod tests;
