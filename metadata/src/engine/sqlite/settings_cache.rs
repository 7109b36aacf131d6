//! A cache of the request contexts (callers with their policies), buckets and policies in SQLite,
//! so that a request need not read them again.
//!
//! One writer makes all changes. It suspends the cache before a command that might change any of
//! these rows, and resumes it after the commit or rollback. The cache therefore always agrees with
//! the database. PostgreSQL has several writers, and no such cache.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::RwLock;

use crate::identity::{BucketContext, Caller, Generation};
use crate::model::{Bucket, Policy};

/// Maximum number of cached rows of one kind. The limit is needed because sessions come and go
/// without a change that would clear the cache.
const MAX_ROWS: usize = 20_000;

/// The cache of one SQLite database.
#[derive(Default)]
pub(crate) struct SettingsCache(RwLock<State>);

#[derive(Default)]
struct State {
    generation: u64,
    is_suspended: bool,
    rows: CachedRows,
}

/// The cached rows by name. Only rows that exist are cached, so a client cannot grow the cache with
/// unknown names.
#[derive(Default)]
pub(crate) struct CachedRows {
    callers: HashMap<String, (Generation, Arc<Caller>)>,
    contexts: HashMap<String, (Generation, Arc<BucketContext>)>,
    buckets: HashMap<String, Bucket>,
    policies: HashMap<String, Policy>,
}

/// A kind of row that is cached.
pub(crate) trait Cached: Clone {
    fn of(rows: &CachedRows) -> &HashMap<String, Self>;
    fn of_mut(rows: &mut CachedRows) -> &mut HashMap<String, Self>;
}

macro_rules! cached {
    ($($row:ty: $field:ident),*) => {$(
        impl Cached for $row {
            fn of(rows: &CachedRows) -> &HashMap<String, Self> {
                &rows.$field
            }

            fn of_mut(rows: &mut CachedRows) -> &mut HashMap<String, Self> {
                &mut rows.$field
            }
        }
    )*};
}
cached!(
    (Generation, Arc<Caller>): callers,
    (Generation, Arc<BucketContext>): contexts,
    Bucket: buckets,
    Policy: policies
);

/// A cache miss and the generation at which it occurred. It must be obtained before the database is
/// queried.
pub(crate) struct Miss {
    /// `None` while the cache was suspended.
    generation: Option<u64>,
}

impl SettingsCache {
    pub(crate) fn get<T: Cached>(&self, name: &str) -> Result<T, Miss> {
        let state = self.0.read();
        T::of(&state.rows).get(name).cloned().ok_or(Miss {
            generation: (!state.is_suspended).then_some(state.generation),
        })
    }

    /// Caches a row that was read after `miss`, unless it may have changed since.
    pub(crate) fn insert<T: Cached>(&self, miss: &Miss, name: &str, row: &T) {
        let mut state = self.0.write();
        if miss.generation == Some(state.generation) {
            let rows = T::of_mut(&mut state.rows);
            if rows.len() >= MAX_ROWS {
                rows.clear();
            }
            rows.insert(name.to_owned(), row.clone());
        }
    }

    /// Clears the cache, and accepts no rows until [`SettingsCache::resume`].
    pub(super) fn suspend(&self) {
        let mut state = self.0.write();
        state.generation += 1;
        state.is_suspended = true;
        state.rows = CachedRows::default();
    }

    pub(crate) fn resume(&self) {
        self.0.write().is_suspended = false;
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::{FailureDomain, SizeRule};

    use super::{Policy, SettingsCache};

    #[test]
    fn a_row_that_was_read_before_or_during_a_change_is_not_cached() {
        let rule = SizeRule::new("4+2".parse().unwrap());
        let policy = Policy::new("p".to_owned(), rule, FailureDomain::Drive);
        let cache = SettingsCache::default();
        let get = || cache.get::<Policy>("p");
        let before = get().unwrap_err();
        cache.suspend();
        let during = get().unwrap_err();
        cache.resume();
        for miss in [before, during] {
            cache.insert(&miss, "p", &policy);
            assert!(get().is_err());
        }
        cache.insert(&get().unwrap_err(), "p", &policy);
        assert_eq!(get().ok(), Some(policy));
        cache.suspend();
        assert!(get().is_err());
    }
}
