//! Quota reservations: the uncommitted bytes and objects of all open transactions of one process.
//!
//! A transaction can't see other uncommitted writes in the database, and there may be 64 of them on
//! each connection. Without reservations, they could together exceed a quota by far.
//!
//! On PostgreSQL, concurrent writes can be batched into one transaction. Such a batch is called a
//! *set*, and each write in it is a *member*.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use holdfast_identity::AccountId;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::model::{Bucket, BucketId, Usage};

#[derive(Default)]
pub(crate) struct Ledger {
    entries: watch::Sender<Vec<Entry>>,
    /// The source of increasing numbers for transactions and entries.
    numbers: AtomicU64,
    /// The wrapping sum of all reservations that were ever released.
    released: Mutex<Usage>,
}

struct Entry {
    number: u64,
    transaction: u64,
    bucket: BucketId,
    account: AccountId,
    amount: Usage,
}

/// One transaction's handle on the ledger. Dropping it releases the transaction's reservations.
pub(crate) struct Reservations {
    ledger: Arc<Ledger>,
    transaction: u64,
    released_at_start: Usage,
}

/// One write's entry in the ledger.
pub(super) struct Reservation {
    number: u64,
    is_member: bool,
    /// Whether the write may wait for earlier reservations to be released. That is allowed only for
    /// a transaction's first reservation, so two transactions never wait for each other.
    pub(super) may_wait: bool,
}

/// The quota that a write needs in its bucket and in its account.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct QuotaDemand {
    pub(super) in_bucket: Usage,
    pub(super) in_account: Usage,
}

impl QuotaDemand {
    pub(super) const fn single_write(amount: Usage) -> Self {
        Self {
            in_bucket: amount,
            in_account: amount,
        }
    }
}

impl Reservations {
    pub(crate) fn new(ledger: &Arc<Ledger>) -> Self {
        Self {
            ledger: Arc::clone(ledger),
            transaction: ledger.numbers.fetch_add(1, Ordering::Relaxed),
            released_at_start: *ledger.released.lock(),
        }
    }

    /// Returns the sum of the reservations, over all accounts, that were released since this
    /// transaction began.
    pub(super) fn released_since_start(&self) -> Usage {
        let (now, start) = (*self.ledger.released.lock(), self.released_at_start);
        Usage {
            versions: now.versions.wrapping_sub(start.versions),
            bytes: now.bytes.wrapping_sub(start.bytes),
        }
    }

    /// Reserves `amount`, ordered after all earlier reservations.
    pub(super) fn reserve(&self, bucket: &Bucket, amount: Usage, is_member: bool) -> Reservation {
        let mut reservation = Reservation {
            number: 0,
            is_member,
            may_wait: false,
        };
        self.ledger.entries.send_if_modified(|entries| {
            reservation.number = self.ledger.numbers.fetch_add(1, Ordering::Relaxed);
            reservation.may_wait = entries.iter().all(|it| it.transaction != self.transaction);
            entries.push(Entry {
                number: reservation.number,
                transaction: self.transaction,
                bucket: bucket.id,
                account: bucket.owner,
                amount,
            });
            // Only a release wakes the waiting writes.
            false
        });
        reservation
    }

    /// Returns the quota that a reservation and all earlier ones need, and a future that completes
    /// at the next release.
    pub(super) fn needed(
        &self,
        reservation: &Reservation,
    ) -> (QuotaDemand, impl Future<Output = ()> + Send + use<>) {
        let mut receiver = self.ledger.entries.subscribe();
        let entries = receiver.borrow_and_update();
        let (earlier, own) =
            entries.split_at(entries.partition_point(|it| it.number < reservation.number));
        // Count only the earlier reservations that the caller can't see in the database. A
        // transaction sees its own earlier writes, but a member of a set does not see those of the
        // other members.
        let unseen = |it: &&Entry| reservation.is_member || it.transaction != self.transaction;
        let (own, earlier) = (&own[0], earlier.iter().filter(unseen));
        let in_bucket = earlier.clone().filter(|it| it.bucket == own.bucket);
        let in_account = earlier.filter(|it| it.account == own.account);
        let needed = QuotaDemand {
            in_bucket: in_bucket.map(|it| it.amount).fold(own.amount, sum),
            in_account: in_account.map(|it| it.amount).fold(own.amount, sum),
        };
        drop(entries);
        (needed, async move {
            let _closed = receiver.changed().await;
        })
    }
}

impl Drop for Reservations {
    fn drop(&mut self) {
        self.ledger.entries.send_if_modified(|entries| {
            let before = entries.len();
            let own = entries.extract_if(.., |it| it.transaction == self.transaction);
            let mut released = self.ledger.released.lock();
            *released = own.map(|it| it.amount).fold(*released, sum);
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
