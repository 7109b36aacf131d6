//! The worker's job for one cache. Twice a second it starts the passes of pins, drops damaged and
//! outdated copies, evicts, and starts the copies that the reported reads call for.
//!
//! A restart loses only the read counts and the running copies.

mod room;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use holdfast_metadata::imports::caches::{CacheRecord, CachedObject, Miss, pin_includes};
use holdfast_metadata::model::{BucketId, Version, VersionSelector};
use holdfast_metadata::objects::foreign::ImportPosition;
use holdfast_metadata::regions::pins::{CachePin, PinState};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_runtime::{Backoff, TaskSet};
use holdfast_s3_client::Listed;
use holdfast_types::BlobId;
use holdfast_workers::{Evictable, Plan, Space, WantedBlob};
use tokio::time::Instant;
use uuid::Uuid;

use self::room::Room;
use super::admission::{Admission, PAGE_LEN};
use crate::Engine;
use crate::import::copy::CopyMode;
use crate::import::source::Source;
use crate::import::sync_key::is_same_write;
use crate::remote::{Result, TransferError};

const STEP: Duration = Duration::from_millis(500);
const RETRY: Backoff = Backoff::from_millis(500, 15_000);

/// Maximum number of copies that wait for their turn. Further objects are admitted at a later read.
const MAX_COPIES: usize = 50_000;
/// Maximum number of pages of the coldest objects that one step considers.
const MAX_PAGES: usize = 20;

/// No copy starts while the objects and the evicted bytes that await the sweep exceed the budget by
/// more than a tenth, or by more than this if that is larger.
const MIN_EXCESS_BYTES: u64 = 256 << 20;
/// The status reports such an excess once it has lasted this long.
const REPORT_EXCESS_AFTER: Duration = Duration::from_secs(60);

/// Copies objects into a cache. Cheap to clone.
#[derive(Clone)]
pub(super) struct Filler {
    pub(super) engine: Engine,
    /// A handle whose commands fail once the worker has lost its lease.
    pub(super) leased: Metadata,
    pub(super) source: Source,
    room: Arc<Room>,
}

impl Filler {
    /// Copies an object of the source, unless the cache has it. An outdated copy is replaced in the
    /// same transaction, so a pin never lacks the key. If there is no room, a pin's copy waits for it,
    /// and any other is left out.
    pub(super) async fn copy(&self, theirs: &Version, is_for_pin: bool) -> Result<()> {
        let is_copy = |own: &Version| is_same_write(own, theirs) && own.size == theirs.size;
        let (metadata, current) = (&self.engine.metadata, VersionSelector::Current);
        let own = match metadata.version(theirs.bucket, &theirs.key, &current).await {
            Ok(own) if is_copy(&own) => return Ok(()),
            Ok(own) => Some((own.uid, own.size)),
            Err(MetadataError::NoSuchKey) => None,
            Err(error) => return Err(error.into()),
        };
        let (own, own_size) = own.unzip();
        let growth_bytes = theirs.size.saturating_sub(own_size.unwrap_or(0));
        let (engine, source) = (&self.engine, &self.source);
        let _permit = loop {
            let permit = self
                .room
                .enter(engine, &source.remote, theirs.size, growth_bytes);
            match permit.boxed().await {
                Ok(permit) => break permit,
                Err(reason) => source.note_failure(format!("nothing is copied, because {reason}")),
            }
            if !is_for_pin {
                return Ok(());
            }
            tokio::time::sleep(STEP).await;
        };
        let position = ImportPosition {
            newest: own,
            replaces: own,
            ..ImportPosition::default()
        };
        let mode = CopyMode::Import(position);
        let copied = self.engine.copy_version(&self.source, theirs, mode);
        copied.boxed().await
    }

    /// Copies an object that clients have read. After a failure, a later read admits it again.
    async fn copy_on_demand(self, key: String, miss: Miss) -> Result<()> {
        let listed = Listed {
            version_id: "null".to_owned(),
            is_latest: true,
            is_marker: false,
            size: miss.size,
            etag: miss.etag,
            last_modified_ms: miss.last_modified_ms,
            class: None,
        };
        let theirs = self.source.version(&key, listed);
        match self.copy(&theirs, false).await {
            Ok(()) | Err(TransferError::Changed) => {}
            Err(error) => self.note_failed_copy(&key, &error),
        }
        Ok(())
    }

    /// The status omits the key, because its readers may lack the right to list the bucket.
    pub(super) fn note_failed_copy(&self, key: &str, error: &TransferError) {
        tracing::info!(bucket = self.source.name.as_str(), key, %error, "a cache can't copy an object");
        self.source
            .note_failure(format!("can't copy an object: {error}"));
    }
}

struct Job {
    filler: Filler,
    bucket: BucketId,
    admission: Admission,
    copies: TaskSet<String, (), TransferError>,
    /// The size of each object in `copies`.
    admitted: HashMap<String, u64>,
    /// The passes by the id of their pin, each with its `walk`.
    passes: TaskSet<Uuid, Uuid, TransferError>,
    pins: Vec<CachePin>,
    exceeds_since: Option<Instant>,
    /// Where the search for damaged copies continues.
    damage_after: Option<BlobId>,
}

/// The objects that should be copied, by key.
type Wanted = BTreeMap<String, (WantedBlob, Miss)>;

impl Engine {
    /// Maintains a cache until it is removed, or deletes one that was removed.
    pub(crate) fn run_cache(
        self,
        record: CacheRecord,
        leased: Metadata,
    ) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            let bucket = record.bucket;
            if record.cache.is_removed {
                return delete_cache(&leased, bucket).await;
            }
            let source = self.cache_source(bucket, &record.name, &record.cache).await;
            let counter = &self.remotes.caches.counter;
            let source = source.inspect_err(|it| counter.note_failure(bucket, it.to_string()))?;
            self.abort_import_uploads(bucket).await?;
            let mut job = Job {
                filler: Filler {
                    engine: self,
                    leased,
                    source: source.in_background(),
                    room: Arc::default(),
                },
                bucket,
                admission: Admission::default(),
                copies: TaskSet::new(RETRY),
                admitted: HashMap::new(),
                passes: TaskSet::new(RETRY),
                pins: Vec::new(),
                exceeds_since: None,
                damage_after: None,
            };
            loop {
                if let Err(error) = job.step().await {
                    job.filler.room.close();
                    job.filler.source.note_failure(error.to_string());
                }
                tokio::time::sleep(STEP).await;
            }
        })
    }
}

async fn delete_cache(leased: &Metadata, bucket: BucketId) -> Result<()> {
    loop {
        let page = leased.cached_under(bucket, "", "", PAGE_LEN).await?;
        if page.is_empty() {
            return Ok(leased.delete_cache(bucket).await?);
        }
        let keys = BTreeSet::from_iter(page.into_iter().map(|it| it.key));
        leased.drop_cached(bucket, keys).await?;
    }
}

impl Job {
    async fn step(&mut self) -> Result<()> {
        let metadata = self.filler.leased.clone();
        let Some(record) = metadata.caches(Some(self.bucket)).await?.pop() else {
            return Ok(());
        };
        let budget_bytes = record.cache.budget_bytes;
        self.drop_damaged(&metadata).await?;
        self.start_passes(&metadata, budget_bytes).await?;
        self.collect_copies();
        let wanted = self.take_reports(&metadata).await?;
        self.admit(&metadata, wanted, budget_bytes).await?;
        self.check_space(&metadata, budget_bytes).await
    }

    async fn drop_damaged(&mut self, metadata: &Metadata) -> Result<()> {
        let damaged = metadata.damaged_cached(self.bucket, self.damage_after);
        let damaged = damaged.await?;
        if !damaged.keys.is_empty() {
            let (bucket, objects) = (self.filler.source.name.as_str(), damaged.keys.len());
            tracing::info!(bucket, objects, "dropping unreadable copies from a cache");
            metadata
                .drop_unusable_cached(self.bucket, damaged.keys)
                .await?;
        }
        if !damaged.blobs.is_empty() {
            metadata.give_up_cached(damaged.blobs).await?;
        }
        self.damage_after = damaged.next;
        Ok(())
    }

    async fn start_passes(&mut self, metadata: &Metadata, budget_bytes: u64) -> Result<()> {
        let source = &self.filler.source;
        self.passes
            .collect(|_, error, _| source.note_failure(format!("a pin is waiting: {error}")));
        let mut pins = metadata.cache_pins(self.bucket).await?;
        let ended = Vec::from_iter(pins.extract_if(.., |it| it.has_ended));
        self.passes
            .retain(|id, walk| pins.iter().any(|it| it.id == *id && it.walk == *walk));
        for pin in &ended {
            self.filler.end_pin(pin).await?;
        }
        for pin in &pins {
            let has_work = matches!(pin.state, PinState::Listing | PinState::Copying)
                || pin.state == PinState::OverBudget && pin.fits(&pins, budget_bytes);
            if has_work {
                let pass = || self.filler.clone().run_pass(pin.clone());
                self.passes.start(pin.id, pin.walk, pass);
            }
        }
        self.pins = pins;
        Ok(())
    }

    /// Returns whether only a pin's pass may copy a key. Any other copy could bring an object that
    /// the pass has found deleted.
    fn is_left_to_pin(&self, key: &str) -> bool {
        let is_in_pass =
            |pin: &CachePin| self.passes.is_running(&pin.id) && pin_includes(&pin.prefix, key);
        self.pins
            .iter()
            .any(|it| it.protects(key) || is_in_pass(it))
    }

    fn collect_copies(&mut self) {
        self.copies
            .collect(|_, error, _| tracing::error!(%error, "a copy into a cache has stopped"));
        let mut admitted = std::mem::take(&mut self.admitted);
        admitted.retain(|key, _| self.copies.is_running(key) && !self.is_left_to_pin(key));
        self.copies.retain(|key, _| admitted.contains_key(key));
        self.admitted = admitted;
    }

    /// Counts the reported reads, and drops the copies that they found outdated.
    async fn take_reports(&mut self, metadata: &Metadata) -> Result<Wanted> {
        let (mut wanted, mut outdated) = (Wanted::new(), HashMap::new());
        let reports = metadata.cache_reports(self.bucket).await?;
        let Some(last) = reports.last().map(|it| it.number) else {
            return Ok(wanted);
        };
        metadata.delete_cache_reports(self.bucket, last).await?;
        for report in reports {
            for (key, read) in report.reads {
                outdated.extend(read.outdated.map(|uid| (key.clone(), uid)));
                let Some(miss) = read.miss else {
                    self.admission.hit(&key, report.made_ms);
                    continue;
                };
                let object = self
                    .admission
                    .miss(&key, miss.read_bytes, miss.size, report.made_ms);
                if let Some(object) = object
                    && !self.admitted.contains_key(&key)
                    && !self.is_left_to_pin(&key)
                {
                    wanted.insert(key, (object, miss));
                }
            }
        }
        let keys = Vec::from_iter(wanted.keys().chain(outdated.keys()).cloned());
        let mut dropped = Vec::new();
        for copy in metadata.cached_among(self.bucket, &keys).await? {
            if outdated.get(&copy.key) == Some(&copy.uid) {
                dropped.push(copy.key);
            } else {
                // The copy has arrived since the read.
                wanted.remove(&copy.key);
            }
        }
        for keys in dropped.chunks(PAGE_LEN) {
            let keys = BTreeSet::from_iter(keys.iter().cloned());
            metadata.evict_cached(self.bucket, keys).await?;
        }
        Ok(wanted)
    }

    /// Evicts down to the budget, and starts the copies that fit or may evict.
    async fn admit(
        &mut self,
        metadata: &Metadata,
        mut wanted: Wanted,
        budget_bytes: u64,
    ) -> Result<()> {
        let room = MAX_COPIES.saturating_sub(self.admitted.len());
        let mut candidates = Vec::from_iter(wanted.values().map(|it| it.0).take(room));
        for _ in 0..MAX_PAGES {
            let stored_bytes = metadata.bucket_usage(self.bucket).await?.bytes;
            // A copy that has just been committed may still count as running. That must evict nothing.
            let running_bytes: u64 = self.admitted.values().sum();
            let space = Space {
                used_bytes: stored_bytes.max((stored_bytes + running_bytes).min(budget_bytes)),
                budget_bytes,
            };
            let is_over_budget = stored_bytes > budget_bytes;
            let before_ms = match (is_over_budget, space.fits_all(&candidates)) {
                (true, _) => u64::MAX,
                (false, true) => 0,
                (false, false) => candidates.iter().map(|it| it.first_ms).max().unwrap_or(0),
            };
            let evictable = self.evictable(metadata, before_ms).await?;
            let has_more = evictable.is_partial;
            let plan = Plan::new(space, &candidates, evictable);
            if !plan.drop.is_empty() {
                let keys = BTreeSet::from_iter(plan.drop.into_iter().map(|it| it.copy));
                metadata.evict_cached(self.bucket, keys).await?;
            }
            for (key, (_, miss)) in wanted.extract_if(.., |_, it| plan.queue.contains(&it.0.blob)) {
                self.admitted.insert(key.clone(), miss.size);
                let filler = self.filler.clone();
                self.copies
                    .start(key.clone(), (), || filler.copy_on_demand(key, miss).boxed());
            }
            candidates = plan.retry;
            if !has_more || candidates.is_empty() && !is_over_budget {
                break;
            }
        }
        Ok(())
    }

    /// Returns the coldest objects that were last read before `before_ms`.
    async fn evictable(
        &mut self,
        metadata: &Metadata,
        before_ms: u64,
    ) -> Result<Evictable<String>> {
        if before_ms == 0 {
            return Ok(Evictable::default());
        }
        let page: Vec<CachedObject> = metadata.coldest_cached(self.bucket, PAGE_LEN).await?;
        let is_pinned = |key: &str| self.pins.iter().any(|it| it.protects(key));
        let (evictable, later_reads) = self.admission.evictable(page, before_ms, is_pinned);
        if !later_reads.is_empty() {
            metadata
                .record_cached_reads(self.bucket, later_reads)
                .await?;
        }
        Ok(evictable)
    }

    /// Lets copies begin, unless the cache is too far over its budget.
    async fn check_space(&mut self, metadata: &Metadata, budget_bytes: u64) -> Result<()> {
        let (room, source) = (&self.filler.room, &self.filler.source);
        if self.copies.running() + self.passes.running() == 0 || metadata.writable().is_err() {
            room.close();
            self.exceeds_since = None;
            return Ok(());
        }
        let stored_bytes = metadata.bucket_usage(self.bucket).await?.bytes;
        let used_bytes = stored_bytes + metadata.unswept_cache_bytes(self.bucket).await?;
        if used_bytes.saturating_sub(budget_bytes) <= MIN_EXCESS_BYTES.max(budget_bytes / 10) {
            self.exceeds_since = None;
            let bucket = metadata.bucket(source.name.as_str()).await?;
            return room.open(&self.filler.engine, bucket).await;
        }
        room.close();
        let since = self.exceeds_since.get_or_insert_with(Instant::now);
        if since.elapsed() >= REPORT_EXCESS_AFTER {
            let reason = "copies wait, because pins or evicted objects that are not swept yet exceed the budget";
            source.note_failure(reason.to_owned());
        }
        Ok(())
    }
}
