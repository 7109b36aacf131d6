//! The counters of each combination of account, bucket and caller.
//!
//! The table keeps the combinations of one day, so its limits also bound the rows that this process
//! adds to the metadata. Once a limit is reached, further callers or buckets are counted under the
//! name [`OTHERS`], so the sums stay exact.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use holdfast_identity::{Account, AccountId, Identity, UserKind};
use holdfast_metadata::model::Origin;
use holdfast_metadata::usage::{Consumer, TrafficCounts};
use holdfast_model::usage::start_of_day;
use parking_lot::RwLock;

/// Maximum number of rows per account that name both bucket and caller. The same number of further
/// rows may name only the bucket.
pub(super) const MAX_PER_ACCOUNT: usize = 10_000;
const OTHERS: &str = "(others)";
/// Length limit for a user's name, because an identity provider chooses the names of federated
/// users.
const MAX_NAME_CHARS: usize = 128;

/// An index into [`TrafficCounts`].
#[derive(Debug, Clone, Copy)]
pub(super) enum Count {
    Requests,
    ClientErrors,
    ServerErrors,
    Throttled,
    ReceivedBytes,
    SentBytes,
}

/// The unsaved counts of one combination.
#[derive(Debug)]
pub(crate) struct Counters {
    consumer: Consumer,
    counts: [AtomicU64; 6],
}

#[derive(Debug, Default)]
pub(super) struct Traffic {
    /// Rows are found by a keyed hash of their names, so that a request allocates nothing.
    hasher: RandomState,
    table: RwLock<Table>,
}

#[derive(Debug, Default)]
struct Table {
    day_ms: u64,
    rows: HashMap<u64, Arc<Counters>>,
    rows_per_account: HashMap<AccountId, usize>,
}

/// The name under which a caller's usage is counted. A session counts for its user or its role.
#[derive(Clone, Copy, Default, Hash)]
struct CallerName<'a> {
    /// Set if the caller's account does not own the bucket.
    guest_account: Option<AccountId>,
    kind: &'static str,
    name: &'a str,
    /// Set for a signed-in person.
    subject: Option<&'a str>,
    access_key: &'a str,
}

impl Counters {
    pub(super) fn add(&self, count: Count, amount: u64) {
        self.counts[count as usize].fetch_add(amount, Ordering::Relaxed);
    }

    /// Counts bytes of a download.
    pub(crate) fn add_sent(&self, bytes: u64) {
        self.add(Count::SentBytes, bytes);
    }
}

impl Traffic {
    /// Returns the counters for a request that is charged to `account`. `bucket` is empty if the
    /// request has none.
    pub(super) fn counters(
        &self,
        account: &Account,
        mut bucket: &str,
        caller: Option<&Identity>,
    ) -> Arc<Counters> {
        let mut caller = CallerName::of(caller, account.id);
        let mut limits = [MAX_PER_ACCOUNT, 2 * MAX_PER_ACCOUNT].into_iter();
        let hash = loop {
            let hash = self.hasher.hash_one((account.id, bucket, caller));
            let table = self.table.read();
            if let Some(counters) = table.rows.get(&hash) {
                return Arc::clone(counters);
            }
            let rows = table.rows_per_account.get(&account.id).unwrap_or(&0);
            match limits.next() {
                Some(limit) if *rows >= limit && caller.kind == OTHERS => bucket = OTHERS,
                Some(limit) if *rows >= limit => caller = CallerName::unnamed(OTHERS),
                _ => break hash,
            }
        };
        let table = &mut *self.table.write();
        let counters = table.rows.entry(hash).or_insert_with(|| {
            *table.rows_per_account.entry(account.id).or_default() += 1;
            Arc::new(Counters {
                consumer: caller.consumer(account, bucket),
                counts: Default::default(),
            })
        });
        Arc::clone(counters)
    }

    /// Returns and resets the counts that are not zero. On a new day, also removes the rows that no
    /// request is using.
    pub(super) fn take(&self, now_ms: u64) -> Vec<(Consumer, TrafficCounts)> {
        let mut taken = Vec::new();
        let mut guard = self.table.write();
        let table = &mut *guard;
        let day_ms = start_of_day(now_ms);
        let is_new_day = std::mem::replace(&mut table.day_ms, day_ms) != day_ms;
        table.rows.retain(|_, row| {
            // Check that no request holds the row before its counts are taken. Otherwise a request
            // could add to it and end between the two steps, and those counts would be lost.
            let is_removed = is_new_day && Arc::get_mut(row).is_some();
            let counts = (row.counts.each_ref()).map(|it| it.swap(0, Ordering::Relaxed));
            if counts != TrafficCounts::default() {
                taken.push((Arc::clone(row), counts));
            }
            if is_removed {
                let rows = table.rows_per_account.entry(row.consumer.account);
                rows.and_modify(|it| *it -= 1);
            }
            !is_removed
        });
        drop(guard);
        let named = |(row, counts): (Arc<Counters>, _)| (row.consumer.clone(), counts);
        taken.into_iter().map(named).collect()
    }
}

impl<'a> CallerName<'a> {
    fn of(caller: Option<&'a Identity>, payer: AccountId) -> Self {
        let Some(caller) = caller else {
            return Self::unnamed("anonymous");
        };
        // Don't name the key with which a role was assumed, because it may belong to another
        // account.
        let access_key = caller.permanent_key().filter(|_| !caller.is_assumed());
        Self {
            guest_account: Some(caller.account.id).filter(|it| *it != payer),
            kind: match caller.user.as_ref().map(|it| &it.kind) {
                None => "root",
                Some(UserKind::Iam) => "user/",
                Some(UserKind::Role { .. }) => "role/",
                Some(UserKind::Federated { .. }) => "federated-user/",
            },
            name: caller.user.as_ref().map_or("", |it| &it.name),
            subject: match caller.user.as_ref().map(|it| &it.kind) {
                Some(UserKind::Federated { subject, .. }) => Some(subject.as_str()),
                _ => None,
            },
            access_key: access_key.unwrap_or_default(),
        }
    }

    fn unnamed(kind: &'static str) -> Self {
        Self {
            kind,
            ..Self::default()
        }
    }

    fn consumer(self, account: &Account, bucket: &str) -> Consumer {
        let arn = self.guest_account.map(|id| format!("arn:aws:iam::{id}:"));
        let mut user = arn.unwrap_or_default() + self.kind;
        let person = self.subject.map(|it| Origin::person_name(self.name, it));
        let name = person.as_deref().unwrap_or(self.name);
        let name = name.chars().filter(|it| !it.is_control());
        user.extend(name.take(MAX_NAME_CHARS));
        Consumer {
            account: account.id,
            account_name: account.name.clone(),
            bucket: bucket.to_owned(),
            user,
            access_key: self.access_key.to_owned(),
        }
    }
}
