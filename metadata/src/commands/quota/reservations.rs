//! Quota reservations: the uncommitted bytes and objects of all open sets of one process.
//!
//! A transaction can't see these writes in the database, and there may be 64 of them for each connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use holdfast_identity::AccountId;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::model::{Bucket, BucketId, Usage};

#[derive(Default)]
pub(crate) struct Ledger {
    entries: watch::Sender<Vec<Entry>>,
    transactions: AtomicU64,
    /// The wrapping sum of all reservations that were ever released.
    released: Mutex<Usage>,
}

struct Entry {
    transaction: u64,
    bucket: BucketId,
    account: AccountId,
    more: Usage,
}

/// One transaction's access to the ledger. Dropping it releases what the transaction has reserved.
pub(crate) struct Reservations {
    ledger: Arc<Ledger>,
    transaction: u64,
    released_at_start: Usage,
}

/// The room that a write needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Needed {
    pub(super) in_bucket: Usage,
    pub(super) in_account: Usage,
}

impl Needed {
    pub(super) const fn alone(more: Usage) -> Self {
        Self {
            in_bucket: more,
            in_account: more,
        }
    }

    fn beside(entries: &[Entry], bucket: &Bucket, more: Usage) -> Self {
        let in_bucket = entries.iter().filter(|it| it.bucket == bucket.id);
        let in_account = entries.iter().filter(|it| it.account == bucket.owner);
        Self {
            in_bucket: in_bucket.map(|it| it.more).fold(more, sum),
            in_account: in_account.map(|it| it.more).fold(more, sum),
        }
    }
}

impl Reservations {
    pub(crate) fn new(ledger: &Arc<Ledger>) -> Self {
        Self {
            ledger: Arc::clone(ledger),
            transaction: ledger.transactions.fetch_add(1, Ordering::Relaxed),
            released_at_start: *ledger.released.lock(),
        }
    }

    /// The reservations of all accounts that were released since this transaction began.
    pub(super) fn released_meanwhile(&self) -> Usage {
        let (now, start) = (*self.ledger.released.lock(), self.released_at_start);
        Usage {
            versions: now.versions.wrapping_sub(start.versions),
            bytes: now.bytes.wrapping_sub(start.bytes),
        }
    }

    /// Reserves `more`, and returns it together with the earlier reservations.
    pub(super) fn reserve(&self, bucket: &Bucket, more: Usage) -> Needed {
        let mut needed = Needed::alone(more);
        self.ledger.entries.send_if_modified(|entries| {
            needed = Needed::beside(entries, bucket, more);
            entries.push(Entry {
                transaction: self.transaction,
                bucket: bucket.id,
                account: bucket.owner,
                more,
            });
            // Only a release wakes the waiting writes.
            false
        });
        needed
    }

    /// `more` together with all reservations, and a future that ends with the next release.
    pub(super) fn needed(
        &self,
        bucket: &Bucket,
        more: Usage,
    ) -> (Needed, impl Future<Output = ()> + Send + use<>) {
        let mut entries = self.ledger.entries.subscribe();
        let needed = Needed::beside(&entries.borrow_and_update(), bucket, more);
        (needed, async move {
            let _closed = entries.changed().await;
        })
    }
}

impl Drop for Reservations {
    fn drop(&mut self) {
        self.ledger.entries.send_if_modified(|entries| {
            let before = entries.len();
            let own = entries.extract_if(.., |it| it.transaction == self.transaction);
            let mut released = self.ledger.released.lock();
            *released = own.map(|it| it.more).fold(*released, sum);
            entries.len() < before
        });
    }
}

pub(super) const fn sum(a: Usage, b: Usage) -> Usage {
    Usage {
        versions: a.versions.wrapping_add(b.versions),
        bytes: a.bytes.wrapping_add(b.bytes),
    }
}
