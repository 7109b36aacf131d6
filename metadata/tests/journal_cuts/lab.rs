//! Test fixture: metadata with a journal on simulated drives that all lose power at the same
//! moment, and the checks that must pass afterwards when only those drives are left.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use holdfast_metadata::command::{DeleteObject, NewBlob, PutObject, WriteCondition};
use holdfast_metadata::model::{
    Attributes, Bypass, LockState, OpId, Origin, Policy, VersionSelector,
};
use holdfast_metadata::recovery::image::ImageReader;
use holdfast_metadata::recovery::journal::{
    FileReader, FileStore, FileWriter, JournalConfig, JournalSize, JournalState, Permission,
    Position, RecoverError, Recovered, Recovery, recover,
};
use holdfast_metadata::{Metadata, MetadataConfig, MetadataError};
use holdfast_storage_node::disk::{Disk, Fault, SimDisk, SimOp, Survival};
use holdfast_storage_node::{
    DriveConfig, DriveIdentity, FileStoreFolder, LocalStore, ReadOnlyFileStore, StoreConfig,
    format_disk,
};
use holdfast_types::{
    BlobId, ClusterId, DriveId, FailureDomain, Generation, Placement, Region, SizeRule, SystemClock,
};
use sqlx::Connection as _;
use tempfile::TempDir;

use super::forbidden::FORBIDDEN;

pub(crate) const CLUSTER: ClusterId = ClusterId::from_bytes([0xC1; 16]);

/// Three holders of the journal, and two replacements for the two that may be lost.
pub(crate) const DRIVES: usize = 5;
pub(crate) const MAY_LOSE: usize = 2;
/// Numbers of the initial holders. The journal chooses drives in the order of their ids.
pub(crate) const HOLDERS: [usize; MAY_LOSE + 1] = [0, 1, 2];
/// The drive that replaces the first holder that fails.
pub(crate) const JOINING: usize = 3;
const BUCKET: &str = "b";
const DEADLINE: Duration = Duration::from_secs(60);

/// The state that outlives the process: the drives, and the folder of a database that will be lost.
pub(crate) struct Lab {
    pub(crate) disks: Vec<SimDisk>,
    pub(crate) gate: Arc<Gate>,
    /// Bytes of records after which the journal begins a new image.
    pub(crate) rebase_bytes: u64,
    pub(crate) size: JournalSize,
    /// Number of disks that are opened at startup.
    pub(crate) registered: usize,
    folder: Arc<TempDir>,
}

/// A running instance of the metadata with its store.
pub(crate) struct Process {
    pub(crate) metadata: Metadata,
    store: Arc<LocalStore>,
}

/// A journal position, and digests of all tables at that position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Moment {
    position: Position,
    tables: Vec<(String, u64, u64)>,
}

/// The state of a key according to the responses that callers received.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Acknowledged {
    There,
    Gone,
    Unknown,
}

pub(crate) type Ledger = BTreeMap<String, Acknowledged>;

/// Blocks images just before they are published, so that a scenario can continue in the meantime.
#[derive(Default)]
pub(crate) struct Gate {
    state: Mutex<(bool, usize)>,
    changed: Condvar,
}

impl Gate {
    pub(crate) fn close(&self) {
        self.state.lock().unwrap().0 = true;
    }

    pub(crate) fn open(&self) {
        self.state.lock().unwrap().0 = false;
        self.changed.notify_all();
    }

    /// Returns whether an image is waiting at the gate.
    pub(crate) fn is_reached(&self) -> bool {
        self.state.lock().unwrap().1 > 0
    }

    fn pass(&self) {
        let mut state = self.state.lock().unwrap();
        state.1 += 1;
        // The journal gives up on a drive that takes longer than this for one step.
        let limit = Duration::from_secs(10);
        let waited = self.changed.wait_timeout_while(state, limit, |s| s.0);
        waited.unwrap().0.1 -= 1;
    }
}

/// Returns the id of drive `number`.
pub(crate) const fn id(number: usize) -> DriveId {
    DriveId::from_bytes([number as u8 + 1; 16])
}

pub(crate) fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(4)
        .enable_all()
        .build()
        .unwrap()
}

pub(crate) fn region() -> Region {
    Region::parse("here").unwrap()
}

pub(crate) async fn open(database: &Path) -> Metadata {
    let config = MetadataConfig::new(format!("sqlite:{}", database.display()));
    let opened = Metadata::open(&config, region(), Arc::new(SystemClock)).await;
    opened.unwrap()
}

/// Returns the name, row count and digest of every table.
async fn tables(metadata: &Metadata) -> Vec<(String, u64, u64)> {
    let mut stream = metadata.image(Some(CLUSTER), None).await.unwrap();
    let mut bytes = Vec::new();
    while let Some(chunk) = stream.chunks.recv().await {
        bytes.extend_from_slice(&chunk);
    }
    stream.done.await.unwrap().unwrap();
    let image = ImageReader::new(Box::new(io::Cursor::new(bytes))).unwrap();
    image.verify().unwrap().tables
}

/// Creates a folder in memory. Every scenario loses the database, so it need not be durable.
fn memory_folder() -> Arc<TempDir> {
    Arc::new(TempDir::new_in("/dev/shm").unwrap_or_else(|_| TempDir::new().unwrap()))
}

impl Lab {
    /// Creates formatted drives and no database.
    pub(crate) fn new() -> Self {
        let disks: Vec<SimDisk> = (0..DRIVES).map(|_| SimDisk::new(256 << 20)).collect();
        for (number, disk) in disks.iter().enumerate() {
            let identity = DriveIdentity {
                cluster: CLUSTER,
                drive: id(number),
            };
            format_disk(disk, identity).unwrap();
        }
        Self {
            disks,
            gate: Arc::default(),
            rebase_bytes: u64::MAX,
            size: JournalSize::of("2+2".parse().unwrap()),
            registered: DRIVES,
            folder: memory_folder(),
        }
    }

    /// Returns an independent copy of the drives, without the database.
    pub(crate) fn fork(&self) -> Self {
        Self {
            disks: self.disks.iter().map(SimDisk::fork).collect(),
            gate: Arc::default(),
            rebase_bytes: self.rebase_bytes,
            size: self.size.clone(),
            registered: self.registered,
            folder: memory_folder(),
        }
    }

    /// Returns an independent copy of the drives and the database, which must be closed.
    pub(crate) fn fork_whole(&self) -> Self {
        let fork = self.fork();
        let log = std::fs::metadata(format!("{}-wal", self.database().display()));
        assert!(log.map_or(0, |log| log.len()) == 0, "all is in the file");
        std::fs::copy(self.database(), fork.database()).unwrap();
        fork
    }

    fn database(&self) -> PathBuf {
        self.folder.path().join("metadata.db")
    }

    pub(crate) fn has_database(&self) -> bool {
        self.database().exists()
    }

    pub(crate) fn lose_database(&self) {
        for ending in ["", "-wal", "-shm"] {
            let path = format!("{}{ending}", self.database().display());
            let _not_there = std::fs::remove_file(path);
        }
    }

    /// Replaces drive `number` with an empty disk.
    pub(crate) fn lose_drive(&self, number: usize) {
        let empty = SimDisk::new(256 << 20).remove().unwrap();
        self.disks[number].insert(empty);
    }

    /// Makes every later sync on drive `number` fail.
    pub(crate) fn fail_drive(&self, number: usize) {
        self.disks[number].inject(Fault::always(SimOp::Sync));
        self.disks[number].inject(Fault::always(SimOp::SyncFolder));
    }

    pub(crate) fn cut_after(&self, operations: u64) {
        SimDisk::cut_all_after(&self.disks, operations);
    }

    pub(crate) fn is_cut(&self) -> bool {
        self.disks.iter().any(SimDisk::is_cut)
    }

    pub(crate) fn power_cycle(&self, survival: Survival) {
        for (disk, number) in self.disks.iter().zip(0..) {
            disk.power_cycle(match survival {
                Survival::Random(seed) => Survival::Random(seed * 100 + number),
                other => other,
            });
        }
    }

    /// Opens the drives as the server does at startup.
    pub(crate) async fn open_drives(&self) -> Arc<LocalStore> {
        let disks = self.disks.iter().take(self.registered);
        let drives = disks.enumerate().map(|(number, disk)| {
            let config = DriveConfig {
                id: id(number),
                path: number.to_string().into(),
                region: region(),
                zone: "zone".to_owned(),
                node: "node".to_owned(),
            };
            (config, Arc::new(disk.clone()) as Arc<dyn Disk>)
        });
        let config = StoreConfig {
            reserve_bytes: 1 << 20,
            ..StoreConfig::default()
        };
        let store = LocalStore::open_on(CLUSTER, drives.collect(), config).await;
        Arc::new(store.unwrap())
    }

    /// Opens the database and starts its journal on the drives of `store`.
    pub(crate) async fn begin(&self, store: Arc<LocalStore>) -> Result<Process, String> {
        let metadata = open(&self.database()).await;
        let (lent, gate) = (Arc::clone(&store), Arc::clone(&self.gate));
        let config = JournalConfig {
            cluster: CLUSTER,
            size: self.size.clone(),
            file_stores: Arc::new(move || Gated::all(&lent, &gate)),
            rebase_bytes: self.rebase_bytes,
            check_every: JournalConfig::CHECK_EVERY,
        };
        if let Err(why) = metadata.start_journal(config).await {
            metadata.close().await;
            return Err(why.to_string());
        }
        Ok(Process { metadata, store })
    }

    /// Runs the recovery that precedes opening the database at startup. `insists` stands for
    /// `--restore-from-drives`.
    pub(crate) async fn restore(&self, insists: bool) -> Result<Recovered, RecoverError> {
        let disks = self.disks.iter();
        let read =
            disks.filter_map(|disk| ReadOnlyFileStore::on(disk, FileStoreFolder::Metadata).ok());
        let recovery = Recovery {
            database: self.database(),
            file_stores: read.map(|s| Arc::new(s) as Arc<dyn FileStore>).collect(),
            permission: match insists {
                true => Permission::RestoreFromDrives,
                false => Permission::LosslessOnly,
            },
        };
        recover(recovery).await
    }

    /// Rebuilds the database from the drives alone.
    pub(crate) async fn recover(&self, story: &str) -> Position {
        match self.restore(false).await {
            Ok(Recovered::Restored { to, .. }) => to,
            other => panic!("{story}: {other:?}"),
        }
    }

    /// Asserts that no group of commits was applied partially.
    async fn check_rows(&self, story: &str) {
        let options = sqlx::sqlite::SqliteConnectOptions::new().filename(self.database());
        let connected = sqlx::SqliteConnection::connect_with(&options).await;
        let mut connection = connected.unwrap();
        for (name, sql) in FORBIDDEN {
            let count = sqlx::query_scalar::<_, i64>(*sql);
            let found = count.fetch_one(&mut connection).await.unwrap();
            assert_eq!(found, 0, "{story}: {name}");
        }
        connection.close().await.unwrap();
    }

    /// Recovers without the database after a power cut. Asserts that every acknowledged write is
    /// there, that the state is `live` plus at most one complete group, and that new writes
    /// succeed.
    pub(crate) async fn check(&self, told: &Ledger, live: &Moment, story: &str) -> Process {
        let to = self.recover(story).await;
        let process = self.begin(self.open_drives().await).await;
        let process = process.unwrap_or_else(|why| panic!("{story}: it can't go on: {why}"));
        let now = process.moment().await;
        assert_eq!(now.position, to, "{story}");
        if to == live.position {
            assert_eq!(now.tables, live.tables, "{story}");
        } else {
            let ahead = to.group.checked_sub(live.position.group);
            assert_eq!(ahead, Some(1), "{story}: {to:?} after {:?}", live.position);
        }
        self.check_rows(story).await;
        process.assert_acknowledged(told, story).await;
        let mut told = Ledger::new();
        process.put(&mut told, "written after the cut").await;
        assert_eq!(told.values().next(), Some(&Acknowledged::There), "{story}");
        process
    }

    /// Asserts that the recovered state survives a second power cut.
    pub(crate) async fn check_again(&self, process: Process, story: &str) {
        let live = process.moment().await;
        self.power_cycle(Survival::Nothing);
        process.end().await;
        self.lose_database();
        let to = self.recover(story).await;
        assert_eq!(to, live.position, "{story}, and again");
        let metadata = open(&self.database()).await;
        assert_eq!(tables(&metadata).await, live.tables, "{story}, again");
        metadata.close().await;
    }
}

impl Process {
    /// Asserts that the state of each key matches the response that its caller received.
    pub(crate) async fn assert_acknowledged(&self, told: &Ledger, story: &str) {
        let bucket = self.metadata.bucket(BUCKET).await;
        let bucket = bucket.unwrap_or_else(|why| panic!("{story}: {why}"));
        for (key, told) in told {
            let current = VersionSelector::Current;
            let found = self.metadata.version(bucket.id, key.as_bytes(), &current);
            let found = match found.await {
                Ok(version) => Some((version.etag, version.size)),
                Err(MetadataError::NoSuchKey) => None,
                Err(other) => panic!("{story}: {key}: {other}"),
            };
            let whole = Some((format!("etag of {key}"), key.len() as u64));
            let holds = match told {
                Acknowledged::There => found == whole,
                Acknowledged::Gone => found.is_none(),
                Acknowledged::Unknown => found.is_none() || found == whole,
            };
            assert!(holds, "{story}: {key} is {told:?} and is {found:?}");
        }
    }

    /// Creates the bucket that all tests use.
    pub(crate) async fn make_bucket(&self) {
        let policy = Policy::new(
            "standard".to_owned(),
            SizeRule::new("2+2".parse().unwrap()),
            FailureDomain::Drive,
        );
        self.metadata.put_policy(policy).await.unwrap();
        let made = self.metadata.create_bucket(BUCKET, "standard", None);
        made.await.unwrap();
    }

    /// Puts an object whose row identifies its key.
    pub(crate) async fn put(&self, ledger: &mut Ledger, key: &str) {
        self.put_with(ledger, key, Attributes::default()).await;
    }

    /// Like `put`, with a row of 300 kB.
    pub(crate) async fn put_long(&self, ledger: &mut Ledger, key: &str) {
        let attributes = Attributes {
            user: [("filler".to_owned(), "x".repeat(300_000))].into(),
            ..Attributes::default()
        };
        self.put_with(ledger, key, attributes).await;
    }

    async fn put_with(&self, ledger: &mut Ledger, key: &str, attributes: Attributes) {
        let blob = NewBlob {
            id: BlobId::generate(),
            len: key.len() as u64,
            seal: None,
            placement: Placement {
                region: region(),
                generation: Generation(0),
                layout: "2+2".parse().unwrap(),
                drives: (0..4).map(|number| Some(id(number))).collect(),
            },
            debts: Vec::new(),
            strays: Vec::new(),
            copies: Vec::new(),
        };
        let put = PutObject {
            op: blob.id.into(),
            bucket: BUCKET.to_owned(),
            key: key.as_bytes().to_vec(),
            blob: Some(blob),
            prefix_len: None,
            etag: format!("etag of {key}"),
            attributes,
            condition: WriteCondition::default(),
            lock: LockState::default(),
            origin: Origin::default(),
        };
        let told = match self.metadata.put_object(put).await {
            Ok(_) => Acknowledged::There,
            Err(_) => Acknowledged::Unknown,
        };
        ledger.insert(key.to_owned(), told);
    }

    pub(crate) async fn delete(&self, ledger: &mut Ledger, key: &str) {
        let delete = DeleteObject {
            op: OpId::generate(),
            bucket: BUCKET.to_owned(),
            key: key.as_bytes().to_vec(),
            version: VersionSelector::Current,
            condition: WriteCondition::default(),
            bypass: Bypass::No,
            origin: Origin::default(),
        };
        let told = match self.metadata.delete_object(delete).await {
            Ok(_) => Acknowledged::Gone,
            Err(_) => Acknowledged::Unknown,
        };
        ledger.insert(key.to_owned(), told);
    }

    /// Returns the current journal position and the digests of all committed rows.
    pub(crate) async fn moment(&self) -> Moment {
        let status = self.metadata.journal_status().unwrap();
        Moment {
            position: status.position,
            tables: tables(&self.metadata).await,
        }
    }

    /// Waits until `holds` returns true or the power is cut.
    pub(crate) async fn until(&self, lab: &Lab, what: &str, holds: impl Fn() -> bool) {
        let limit = tokio::time::Instant::now() + DEADLINE;
        while !lab.is_cut() && !holds() {
            let status = self.metadata.journal_status();
            assert!(tokio::time::Instant::now() < limit, "{what}: {status:?}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Waits until the journal has its full number of holders, none of them in `failed`.
    pub(crate) async fn until_whole_without(&self, lab: &Lab, failed: &[usize]) {
        self.until(lab, "the journal is whole", || {
            let status = self.metadata.journal_status().unwrap();
            let without = failed.iter().all(|n| !status.holders.contains(&id(*n)));
            status.state == JournalState::Whole && without
        })
        .await;
    }

    pub(crate) async fn end(self) {
        self.metadata.close().await;
        drop(self.store);
    }
}

/// The file store of an open drive, which blocks images until the gate opens.
struct Gated(Arc<dyn FileStore>, Arc<Gate>);

impl Gated {
    /// Wraps the metadata file stores of all drives of `store`.
    fn all(store: &LocalStore, gate: &Arc<Gate>) -> Vec<Arc<dyn FileStore>> {
        let file_stores = store.file_stores(FileStoreFolder::Metadata).into_iter();
        file_stores
            .map(|shelf| Arc::new(Self(shelf, Arc::clone(gate))) as Arc<dyn FileStore>)
            .collect()
    }
}

struct Writing(Box<dyn FileWriter>, Arc<Gate>);

impl FileStore for Gated {
    fn drive(&self) -> DriveId {
        self.0.drive()
    }

    fn is_writable(&self) -> bool {
        self.0.is_writable()
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.0.list()
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn FileReader>> {
        self.0.open(name)
    }

    fn create(&self) -> io::Result<Box<dyn FileWriter>> {
        Ok(Box::new(Writing(self.0.create()?, Arc::clone(&self.1))))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.remove(name)
    }
}

impl FileWriter for Writing {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.append(bytes)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.0.sync()
    }

    fn publish(&mut self, name: &str) -> io::Result<()> {
        if name.starts_with("image-") {
            self.1.pass();
        }
        self.0.publish(name)
    }
}
