//! A small store for the workers' tests: real metadata, in-memory drives and a manual clock.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream;
use holdfast_codec::Vectorized;
use holdfast_erasure::{Blobs, Config, NoObserver, PutSpec, Receipt};
use holdfast_metadata::cluster::lease::{Fence, LeaseResponse, TakeLease};
use holdfast_metadata::command::{CopyObject, DeleteObject, NewBlob, PutObject, WriteCondition};
use holdfast_metadata::model::{
    Attributes, Bucket, OpId, Origin, Policy, Seal, Version, VersionSelector,
};
use holdfast_metadata::repair::samples::{SampleRule, Share};
use holdfast_metadata::{Metadata, MetadataConfig, MetadataError};
use holdfast_storage_node::memory::MemoryStore;
use holdfast_types::{
    BlobId, Clock, DriveId, FailureDomain, FragmentStore, Generation, Layout, ManualClock, Pool,
    Region, SizeRule,
};
use sqlx::sqlite::SqliteConnectOptions;
use sqlx::{ConnectOptions as _, Connection as _};
use tempfile::TempDir;

use crate::worker::{Progress, Worker};

/// A test store with six drives, layout 4+2 and one bucket.
pub(crate) struct World {
    pub(crate) metadata: Metadata,
    pub(crate) store: MemoryStore,
    pub(crate) blobs: Blobs,
    pub(crate) clock: Arc<ManualClock>,
    pub(crate) region: Region,
    bucket: Bucket,
    folder: TempDir,
}

pub(crate) const HOUR_MS: u64 = 3_600_000;
const LOCAL: &str = "local";
pub(crate) const WEST: &str = "west";
pub(crate) const NORTH: &str = "north";

impl World {
    /// Takes a lease and returns a metadata handle fenced by the new term.
    pub(crate) async fn take_lease(&self, name: &str) -> Metadata {
        let take = TakeLease {
            name: name.to_owned(),
            holder: uuid::Uuid::nil(),
            holder_name: "holder".to_owned(),
            kept: None,
            term_ms: HOUR_MS,
        };
        let LeaseResponse::Ours { generation, .. } = self.metadata.take_lease(take).await.unwrap()
        else {
            panic!("no other process has the lease");
        };
        let until = tokio::time::Instant::now() + std::time::Duration::from_millis(HOUR_MS);
        self.metadata.under(&Fence::held(name, generation, until))
    }

    pub(crate) async fn new() -> Self {
        Self::over(MemoryStore::with_drives(6, 1)).await
    }

    /// Creates a store on the given drives.
    pub(crate) async fn over(store: MemoryStore) -> Self {
        let samples = SampleRule {
            share: Share::NONE,
            ..SampleRule::default()
        };
        Self::build(store, samples, LOCAL).await
    }

    /// Creates a store with six drives in each of two regions, as seen from region `west`. Objects
    /// are written to the other region.
    pub(crate) async fn from_west() -> Self {
        let samples = SampleRule {
            share: Share::NONE,
            ..SampleRule::default()
        };
        let mut drives = MemoryStore::with_drives(12, 1).drives();
        for drive in &mut drives[6..] {
            drive.region = Region::parse(WEST).unwrap();
        }
        Self::build(MemoryStore::new(drives), samples, WEST).await
    }

    /// Like `from_west`, with a third region, `north`.
    pub(crate) async fn with_north() -> Self {
        let world = Self::from_west().await;
        for mut drive in MemoryStore::with_drives(6, 1).drives() {
            drive.region = Region::parse(NORTH).unwrap();
            world.store.add_drive(drive);
        }
        world
            .metadata
            .upsert_drives(world.store.drives())
            .await
            .unwrap();
        world
    }

    /// Creates a store whose writes are sampled for read-back according to `samples`.
    pub(crate) async fn sampling(samples: SampleRule) -> Self {
        Self::build(MemoryStore::with_drives(6, 1), samples, LOCAL).await
    }

    async fn build(store: MemoryStore, samples: SampleRule, seen_from: &str) -> Self {
        // Use tmpfs where available, because these tests don't cover power loss.
        let folder = TempDir::new_in("/dev/shm").or_else(|_| TempDir::new());
        let folder = folder.unwrap();
        let clock = Arc::new(ManualClock::new(1_767_225_600_000));
        let region = Region::parse(LOCAL).unwrap();
        let url = format!("sqlite:{}", folder.path().join("m.db").display());
        let metadata = Metadata::open(
            &MetadataConfig {
                samples,
                in_regions: seen_from != LOCAL,
                ..MetadataConfig::new(url)
            },
            Region::parse(seen_from).unwrap(),
            Arc::clone(&clock) as Arc<dyn Clock>,
        )
        .await
        .unwrap();
        metadata.upsert_drives(store.drives()).await.unwrap();
        let policy = Policy::new(
            "default".to_owned(),
            SizeRule::new(layout()),
            FailureDomain::Drive,
        );
        metadata.put_policy(policy).await.unwrap();
        let bucket = metadata
            .create_bucket("films", "default", None)
            .await
            .unwrap();
        let blobs = Blobs::with_seed(
            Arc::new(store.clone()),
            Arc::new(Vectorized::new()),
            &Config::default(),
            Arc::new(NoObserver),
            7,
        );
        Self {
            metadata,
            store,
            blobs,
            clock,
            region,
            bucket,
            folder,
        }
    }

    /// Returns the path of the database file, for tests that damage it.
    pub(crate) fn database(&self) -> PathBuf {
        self.folder.path().join("m.db")
    }

    /// Overwrites the layout text in a blob's placement row. `?` is an invalid layout, which makes
    /// the row unreadable.
    pub(crate) async fn set_layout(&self, blob: BlobId, layout: &str) {
        self.damage("placements", blob, &format!("layout = '{layout}'"))
            .await;
    }

    /// Applies an SQL assignment to the blob's only row in `table`.
    pub(crate) async fn damage(&self, table: &str, blob: BlobId, assignment: &str) {
        let options = SqliteConnectOptions::new().filename(self.database());
        let mut connection = options.connect().await.unwrap();
        let sql = format!("UPDATE {table} SET {assignment} WHERE blob_id = $1");
        let changed = sqlx::query(sqlx::AssertSqlSafe(sql))
            .bind(blob.as_bytes().as_slice())
            .execute(&mut connection)
            .await
            .unwrap();
        assert_eq!(changed.rows_affected(), 1);
        connection.close().await.unwrap();
    }

    /// Puts an object of 100,000 bytes.
    pub(crate) async fn put(&self, key: &str) -> BlobId {
        let receipt = self.write(BlobId::generate()).await;
        let blob = receipt.blob;
        self.publish(receipt, key).await.unwrap();
        blob
    }

    /// Commits a written blob as an object.
    pub(crate) async fn publish(&self, receipt: Receipt, key: &str) -> Result<(), MetadataError> {
        self.publish_sealed(receipt, key, None).await
    }

    /// Like `publish`, with the blob's seal.
    pub(crate) async fn publish_sealed(
        &self,
        receipt: Receipt,
        key: &str,
        seal: Option<Seal>,
    ) -> Result<(), MetadataError> {
        let blob = NewBlob {
            id: receipt.blob,
            len: receipt.len,
            seal,
            placement: receipt.placement,
            debts: receipt
                .debts
                .into_iter()
                .map(|debt| (debt.index, debt.drive))
                .collect(),
            strays: Vec::new(),
            copies: Vec::new(),
        };
        let put = PutObject {
            blob: Some(blob),
            ..Self::put_of(receipt.blob, key)
        };
        self.metadata.put_object(put).await.map(|_| ())
    }

    /// Returns the command that publishes a blob, with its `blob` field still unset.
    pub(crate) fn put_of(blob: BlobId, key: &str) -> PutObject {
        PutObject {
            op: OpId::from(blob),
            bucket: "films".to_owned(),
            key: key.as_bytes().to_vec(),
            blob: None,
            prefix_len: None,
            etag: "e".to_owned(),
            attributes: Attributes::default(),
            condition: WriteCondition::default(),
            lock: Default::default(),
            origin: Origin::default(),
        }
    }

    /// Writes a blob of 100,000 bytes without publishing it.
    pub(crate) async fn write(&self, blob: BlobId) -> Receipt {
        self.write_len(blob, 100_000).await
    }

    /// Like `write`, with the given length.
    pub(crate) async fn write_len(&self, blob: BlobId, len: usize) -> Receipt {
        let body = Bytes::from(vec![7; len]);
        let spec = PutSpec {
            blob,
            len: len as u64,
            layout: layout(),
            pool: Pool::default_in(self.region.clone()),
            generation: Generation(0),
            protect: FailureDomain::Drive,
            quorum: None,
        };
        let body = stream::iter([Ok::<Bytes, !>(body)]);
        self.blobs.put(spec, body).await.unwrap()
    }

    pub(crate) async fn version(&self, key: &str) -> Version {
        let current = VersionSelector::Current;
        self.metadata
            .version(self.bucket.id, key.as_bytes(), &current)
            .await
            .unwrap()
    }

    pub(crate) async fn copy(&self, from: &str, to: &str) {
        let copy = CopyObject {
            op: OpId::generate(),
            source: self.version(from).await.uid,
            bucket: "films".to_owned(),
            key: to.as_bytes().to_vec(),
            attributes: Attributes::default(),
            condition: WriteCondition::default(),
            lock: Default::default(),
            origin: Origin::default(),
        };
        self.metadata.copy_object(copy).await.unwrap();
    }

    pub(crate) async fn delete(&self, key: &str) {
        let delete = DeleteObject {
            op: OpId::generate(),
            bucket: "films".to_owned(),
            key: key.as_bytes().to_vec(),
            version: VersionSelector::Current,
            condition: WriteCondition::default(),
            bypass: Default::default(),
            origin: Origin::default(),
        };
        self.metadata.delete_object(delete).await.unwrap();
    }

    /// Counts a blob's fragments on all drives, including offline ones.
    pub(crate) async fn fragments(&self, blob: BlobId) -> usize {
        let mut count = 0;
        for drive in self.store.drives() {
            let ids = self.store.list(drive.id, None, 1000).await.unwrap();
            count += ids.iter().filter(|id| id.blob == blob).count();
        }
        count
    }

    pub(crate) fn drive(&self, number: usize) -> DriveId {
        self.store.drives()[number].id
    }
}

/// Runs a worker until it is idle.
pub(crate) async fn rounds(worker: &mut impl Worker) {
    for _ in 0..5000 {
        if worker.work().await.unwrap() == Progress::Idle {
            return;
        }
    }
    panic!("it does not come to an end");
}

pub(crate) fn layout() -> Layout {
    "4+2".parse().unwrap()
}
