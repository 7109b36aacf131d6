//! Regions come and go, and get the bytes that they are owed: see [`crate::regions`].
//!
//! Both halves of a copy lock the blob's row, as repair, sweep and re-encode do. Two attempts never share a
//! generation, and only one can make the region's placement: what the other has written stays the strays
//! that it was recorded as.

use async_trait::async_trait;
use holdfast_types::{BlobId, FragmentId, Generation, Region};

use crate::command::GARBAGE_GRACE;
use crate::commands::{Apply, duty, locks, oldest_binary};
use crate::error::MetadataError;
use crate::model::{BucketId, DebtKind};
use crate::queries::{buckets, duty as duty_queries};
use crate::reencode::{Begun, Switched};
use crate::regions::{BeginCopy, BytesOf, SettleCopy, Turn};
use crate::schema::OLDEST_WITH_REGIONS;
use crate::sql::{Tx, values};
use crate::tables::copies::{self, Owed};
use crate::tables::placements::numbers;
use crate::tables::{blobs, debts, placements, searches, strays};

/// How long an attempt's fragments are left alone, unless it says that it is over: this, and as long as the blob
/// takes at 100 kB/s.
const ATTEMPT_MS: u64 = GARBAGE_GRACE.as_millis() as u64;
const SLOWEST_BYTES_PER_MS: u64 = 100;

/// Adds a region. Binaries that know nothing of regions can't open the metadata from now on.
pub(crate) struct AddRegion(pub(crate) Region);

#[async_trait]
impl Apply for AddRegion {
    type Outcome = ();

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<(), MetadataError> {
        let now_ms = tx.now_ms();
        let added = tx
            .execute(
                "INSERT INTO regions (name, added_ms) VALUES ($1, $2) ON CONFLICT (name) DO NOTHING",
                values![self.0.as_str(), now_ms],
            )
            .await?;
        if added == 0 {
            return Err(MetadataError::Exists("region"));
        }
        oldest_binary::require(tx, OLDEST_WITH_REGIONS).await
    }
}

/// Forgets a region; whether there was one. That it has nothing is the caller's care.
pub(crate) struct RemoveRegion(pub(crate) Region);

#[async_trait]
impl Apply for RemoveRegion {
    type Outcome = bool;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<bool, MetadataError> {
        let name = self.0.as_str();
        for sql in [
            "DELETE FROM owed_copies WHERE region = $1",
            "DELETE FROM region_searches WHERE region = $1",
            "DELETE FROM missed_objectives WHERE region = $1",
        ] {
            tx.execute(sql, values![name]).await?;
        }
        let removed = tx
            .execute("DELETE FROM regions WHERE name = $1", values![name])
            .await?;
        Ok(removed > 0)
    }
}

#[async_trait]
impl Apply for BeginCopy {
    type Outcome = Begun;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<Begun, MetadataError> {
        let (blob, region) = (&self.blob, &self.region);
        let is_wanted = blobs::lock_live(tx, blob).await?
            && placements::newest_of(tx, blob, region).await?.is_none();
        if !is_wanted {
            copies::settle(tx, blob, region).await?;
            return Ok(Begun::Gone);
        }
        let Some(last) = copies::last_generation(tx, blob, region).await? else {
            return Ok(Begun::Gone);
        };
        let targets = self
            .targets
            .iter()
            .map(|(_, drive)| tx.drives().stored_number(Some(*drive)))
            .collect::<Result<Vec<u32>, _>>()?;
        if !duty::removed_of(tx, targets.iter().copied())
            .await?
            .is_empty()
        {
            return Ok(Begun::Gone);
        }
        // What earlier attempts have left need not wait for its time.
        strays::hasten_beyond(tx, blob, region, Generation(0)).await?;
        let noted = strays::highest_generation(tx, blob, region).await?;
        let generation = Generation(last.max(noted) + 1);
        copies::set_last_generation(tx, blob, region, generation.0).await?;
        let may_take_ms = ATTEMPT_MS + self.len / SLOWEST_BYTES_PER_MS;
        let not_before_ms = tx.now_ms().saturating_add(may_take_ms);
        for (number, (index, _)) in targets.into_iter().zip(&self.targets) {
            let fragment = FragmentId {
                blob: *blob,
                region: region.clone(),
                generation,
                index: *index,
            };
            strays::reserve_new(tx, number, &fragment, not_before_ms).await?;
        }
        Ok(Begun::Generation(generation))
    }
}

#[async_trait]
impl Apply for SettleCopy {
    type Outcome = Switched;

    /// A refusal is the error `SourceChanged`, so that all that was done before it is undone.
    async fn apply(&self, tx: &mut Tx<'_>) -> Result<Switched, MetadataError> {
        let (blob, to) = (&self.blob, &self.to);
        if !blobs::lock_live(tx, blob).await?
            || placements::newest_of(tx, blob, &to.region).await?.is_some()
        {
            return Err(MetadataError::SourceChanged);
        }
        let packed = tx.drives().pack(&to.drives)?;
        let named = || numbers(&packed).filter(|(_, number)| *number != 0);
        for (index, number) in named() {
            // One that is doomed is about to be deleted.
            if !strays::take_reservation(tx, number, &to.fragment_id(*blob, index)).await? {
                return Err(MetadataError::SourceChanged);
            }
        }
        if !duty::removed_of(tx, named().map(|(_, number)| number))
            .await?
            .is_empty()
        {
            return Err(MetadataError::SourceChanged);
        }
        placements::insert_reencoded(tx, blob, to, &packed, to.generation.0, 0).await?;
        for (index, drive) in &self.debts {
            let number = tx.drives().stored_number(*drive)?;
            let fragment = to.fragment_id(*blob, *index);
            let debt = debts::insertion(&fragment, number, DebtKind::Unwritten, tx.now_ms());
            tx.execute_all(&[debt]).await?;
        }
        copies::settle(tx, blob, &to.region).await?;
        // The region that it came from may have been given up meanwhile.
        tx.execute("DELETE FROM lost_blobs WHERE blob_id = $1", values![blob])
            .await?;
        Ok(Switched::Made)
    }
}

/// Owes bytes to regions before they become a version's: a request waits for them.
pub(crate) struct OweEarly {
    pub(crate) bytes: BytesOf,
    pub(crate) owed: Owed,
}

#[async_trait]
impl Apply for OweEarly {
    type Outcome = ();

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<(), MetadataError> {
        let writes = self.owed.stored(&self.bytes, Turn::Awaited, tx.now_ms());
        tx.execute_all(&writes).await?;
        Ok(())
    }
}

/// Forgets that a region is owed a blob, if it is not to get it after all.
pub(crate) struct ForgetOwed {
    pub(crate) blob: BlobId,
    pub(crate) region: Region,
}

#[async_trait]
impl Apply for ForgetOwed {
    type Outcome = ();

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<(), MetadataError> {
        let (lock, state) = (
            locks::blob_alone(&self.blob),
            blobs::locked_state(&self.blob),
        );
        locks::fetch_under(tx, lock, state).await?;
        copies::forget_needless(tx, &self.blob, &self.region).await
    }
}

/// Forgets some of what a policy owed a region that it names no more; where to go on.
pub(crate) struct ForgetUnwanted {
    pub(crate) policy: String,
    pub(crate) region: Region,
    pub(crate) after: Option<BlobId>,
}

#[async_trait]
impl Apply for ForgetUnwanted {
    type Outcome = Option<BlobId>;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<Option<BlobId>, MetadataError> {
        tx.fetch_in_turn(&[locks::Lock::policy(&self.policy).share()])
            .await?;
        copies::forget_unwanted(tx, &self.region, self.after, AT_ONCE).await
    }
}

/// Rows that one transaction looks at.
const AT_ONCE: usize = 500;

/// Notes which buckets are to be searched for what a region is to get.
pub(crate) struct NoteSearches(pub(crate) Region);

#[async_trait]
impl Apply for NoteSearches {
    type Outcome = ();

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<(), MetadataError> {
        searches::note(tx, &self.0).await
    }
}

/// Searches some more versions for what a region is to get; in which bucket, if there was one to search.
pub(crate) struct SearchOn {
    pub(crate) region: Region,
    pub(crate) limit: usize,
}

#[async_trait]
impl Apply for SearchOn {
    type Outcome = Option<BucketId>;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<Option<BucketId>, MetadataError> {
        let oldest = duty_queries::running(tx).await?.oldest;
        let Some(search) = searches::next(tx, &self.region, oldest).await? else {
            return Ok(None);
        };
        let bucket = buckets::of_id(tx, search.bucket).await?;
        searches::go_on(tx, &self.region, &search, bucket.as_ref(), self.limit).await?;
        Ok(Some(search.bucket))
    }
}
