//! Computes a version's lifecycle due time in the transaction that writes it.
//!
//! The *due time* is when the lifecycle worker next applies the bucket's rules to the version. It
//! may be too early, but never too late.
//!
//! This does not read the tags of a version that becomes noncurrent, or current again. A rule with
//! a tag filter is assumed to match, and the lifecycle worker checks the tags when the version is
//! due.

use std::collections::BTreeMap;
use std::sync::Arc;

use uuid::Uuid;

use crate::buckets::lifecycle::{LifecycleDay, LifecycleRules, LifecycleState, Subject};
use crate::error::Result;
use crate::model::{Bucket, BucketId, Version};
use crate::objects::versions::rows::{
    advance_lifecycle_due, advance_lifecycle_due_of_nth, set_lifecycle_due,
};
use crate::objects::versions::write::{ExistingVersion, NewVersion};
use crate::sql::{Statement, Tx, values};

/// Returns a bucket's lifecycle rules, or `None` if it has none. They stay valid while the bucket's
/// row is locked.
pub(crate) async fn rules_of(
    tx: &mut Tx<'_>,
    bucket: &Bucket,
) -> Result<Option<Arc<LifecycleRules>>> {
    let generation = bucket.lifecycle_generation;
    if generation == 0 {
        return Ok(None);
    }
    if let Some(rules) = tx.rules().get(generation) {
        return Ok(Some(rules));
    }
    let row = tx
        .fetch_one(
            "SELECT generation, rules FROM lifecycle_rules WHERE bucket_id = $1",
            values![bucket.id.0],
        )
        .await?;
    // If the caller does not hold the bucket's lock, the rules may have been removed or changed
    // since the bucket was read. So they are cached under the generation in this row.
    row.map(|row| Ok(tx.rules().remember(row.number(0)?, row.json(1)?)))
        .transpose()
}

/// Computes due times from a bucket's rules for the versions that a write affects.
pub(crate) struct LifecycleSchedule {
    rules: Option<Arc<LifecycleRules>>,
    day: LifecycleDay,
}

impl LifecycleSchedule {
    /// Loads the rules of a bucket that the transaction has locked.
    pub(crate) async fn of(tx: &mut Tx<'_>, bucket: &Bucket) -> Result<Self> {
        Ok(Self {
            rules: rules_of(tx, bucket).await?,
            day: tx.rules().day(),
        })
    }

    /// Returns the due time of a new version. `may_be_only_version` means that it may be its key's
    /// only version.
    pub(crate) fn due_ms_of_new_version(
        &self,
        key: &[u8],
        new: &NewVersion<'_>,
        written_ms: u64,
        may_be_only_version: bool,
    ) -> Option<u64> {
        let state = match (new.is_marker, may_be_only_version) {
            (false, _) => LifecycleState::Current { written_ms },
            (true, true) => LifecycleState::LoneMarker { written_ms },
            (true, false) => LifecycleState::MarkerOverVersions,
        };
        self.next_due_ms(&Subject {
            key,
            size: new.size,
            tags: Some(&new.attributes.tags),
            state,
        })
    }

    /// Returns the due time of the version that a write makes noncurrent.
    pub(crate) fn due_ms_of_noncurrent(
        &self,
        key: &[u8],
        replaced: &ExistingVersion,
        since_ms: u64,
    ) -> Option<u64> {
        self.next_due_ms(&Subject {
            key,
            size: replaced.size,
            tags: None,
            state: LifecycleState::Noncurrent { since_ms },
        })
    }

    /// Builds the updates for a write that made one more version noncurrent. An older version may
    /// now exceed a rule's number of newer noncurrent versions to keep, so it becomes due.
    pub(crate) fn after_new_noncurrent<'k>(
        &self,
        tx: &Tx<'_>,
        bucket: BucketId,
        key: &'k [u8],
    ) -> Vec<Statement<'k>> {
        let (mut writes, now_ms) = (Vec::new(), tx.trusted_ms());
        for keep in self
            .rules
            .iter()
            .flat_map(|rules| rules.keep_newer_counts(key))
        {
            // Skip the current version and the `keep` newest noncurrent versions.
            writes.push(advance_lifecycle_due_of_nth(
                bucket,
                key,
                u64::from(keep) + 1,
                now_ms,
            ));
        }
        writes
    }

    /// Updates the due time after a version was removed. The newest remaining version may have
    /// become current, or be a delete marker with no older version left.
    pub(crate) async fn after_removal(
        &self,
        tx: &mut Tx<'_>,
        bucket: BucketId,
        key: &[u8],
        removed: &ExistingVersion,
    ) -> Result<()> {
        if self.rules.is_none() {
            return Ok(());
        }
        let rows = tx
            .fetch(
                "SELECT uid, is_marker, size, last_modified_ms FROM versions \
                 WHERE bucket_id = $1 AND key = $2 ORDER BY sequence DESC LIMIT 2",
                values![bucket.0, key],
            )
            .await?;
        let Some(newest) = rows.first() else {
            return Ok(());
        };
        let written_ms = newest.number(3)?;
        let state = match (newest.truth(1)?, rows.len()) {
            (false, _) if !removed.is_current => return Ok(()),
            (false, _) => LifecycleState::Current { written_ms },
            (true, 1) => LifecycleState::LoneMarker { written_ms },
            (true, _) => LifecycleState::MarkerOverVersions,
        };
        let subject = Subject {
            key,
            size: newest.number(2)?,
            tags: None,
            state,
        };
        set_due_time(tx, &newest.uuid(0)?, self.next_due_ms(&subject)).await
    }

    /// Updates the due time after a version's tags changed.
    pub(crate) async fn after_tag_change(
        &self,
        tx: &mut Tx<'_>,
        key: &[u8],
        tagged: &Version,
        tags: &BTreeMap<String, String>,
    ) -> Result<()> {
        if !self
            .rules
            .as_ref()
            .is_some_and(|rules| rules.filter_on_tags())
        {
            return Ok(());
        }
        let row = tx
            .fetch_one(
                "SELECT noncurrent_since_ms FROM versions WHERE uid = $1",
                values![&tagged.uid],
            )
            .await?;
        let since_ms = row.map_or(Ok(None), |row| row.optional_number(0))?;
        let state = since_ms.map_or(
            LifecycleState::Current {
                written_ms: tagged.last_modified_ms,
            },
            |since_ms| LifecycleState::Noncurrent { since_ms },
        );
        let subject = Subject {
            key,
            size: tagged.size,
            tags: Some(tags),
            state,
        };
        set_due_time(tx, &tagged.uid, self.next_due_ms(&subject)).await
    }

    /// Returns the due time of a new upload.
    pub(crate) fn due_ms_of_upload(&self, key: &[u8], begun_ms: u64) -> Option<u64> {
        let rules = self.rules.as_ref()?;
        rules
            .upload_abort_time(key, begun_ms, self.day)
            .map(|due| due.0)
    }

    fn next_due_ms(&self, subject: &Subject<'_>) -> Option<u64> {
        self.rules.as_ref()?.next_check_ms(subject, self.day)
    }
}

/// Sets a version's due time, or clears it if `due_ms` is `None`.
pub(crate) async fn set_due_time(tx: &mut Tx<'_>, uid: &Uuid, due_ms: Option<u64>) -> Result<()> {
    tx.execute_all(&[set_lifecycle_due(uid, due_ms)]).await
}

/// Sets a version's due time unless it is already earlier. This needs no lock on the key.
pub(crate) async fn move_due_time_earlier(tx: &mut Tx<'_>, uid: &Uuid, due_ms: u64) -> Result<()> {
    tx.execute_all(&[advance_lifecycle_due(uid, due_ms)]).await
}
