//! The fixture of each test (a *story*): metadata on an empty database of either kind, a manual
//! clock, and helpers for common operations.

use std::future::Future;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use holdfast_metadata::command::{
    CompleteUpload, CopyObject, CreateUpload, DeleteObject, DeleteOutcome, EtagSet, NewBlob,
    Published, PutObject, PutPart, ReportDebts, WriteCondition,
};
use holdfast_metadata::model::{
    Attributes, Bucket, Bypass, Change, ChangeCursor, Debt, DebtKind, ListEntry, ListPage,
    ListQuery, LocatedSlice, LockState, OpId, Origin, Part, Policy, Upload, Version, VersionId,
    VersionSelector, Versioning,
};
use holdfast_metadata::{Metadata, MetadataConfig, MetadataError, StatementHook};
use holdfast_types::{
    BlobId, DriveId, FailureDomain, FragmentId, FragmentIndex, Generation, ManualClock, Placement,
    Region, SizeRule,
};
use sqlx::Connection as _;
use uuid::Uuid;

use super::row_journal::Chain;
use super::{journal, postgres_server};

/// The time at which tests begin.
pub(crate) const START_MS: u64 = 1_800_000_000_000;

/// An hour in milliseconds.
pub(crate) const HOUR_MS: u64 = 3_600_000;

/// The location of a test's database.
pub(crate) enum DatabaseLocation {
    Sqlite(Arc<tempfile::TempDir>),
    Postgres(String),
}

/// A test's metadata, clock and drives.
pub(crate) struct World {
    pub(crate) metadata: Metadata,
    pub(crate) clock: Arc<ManualClock>,
    pub(crate) drives: Vec<DriveId>,
    pub(crate) place: DatabaseLocation,
}

pub(crate) fn region() -> Region {
    Region::parse("here").unwrap()
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(4)
        .enable_all()
        .build()
        .unwrap()
}

/// Runs a test on SQLite with a journal. Afterwards, the journal must restore the whole database.
pub(crate) fn on_sqlite<F: Future<Output = ()>>(story: impl FnOnce(World) -> F) {
    runtime().block_on(async {
        let folder = Arc::new(tempfile::tempdir().unwrap());
        let world = World::new(DatabaseLocation::Sqlite(Arc::clone(&folder))).await;
        let file_stores = journal::file_stores(folder.path(), 3);
        let config = journal::config(&file_stores, 1);
        world.metadata.start_journal(config).await.unwrap();
        story(world).await;
        journal::check_restorable(folder.path(), &file_stores).await;
    });
}

/// Runs a test on PostgreSQL, if a server is available. Afterwards, the journal must rebuild the
/// database.
pub(crate) fn on_postgres<F: Future<Output = ()>>(story: impl FnOnce(World) -> F) {
    on_postgres_unjournalled(|world| async move {
        // A journal in the test's own region would delay its deletions.
        let chain = Chain::begin(&world.metadata, "witness").await;
        let (config, clock) = (world.place.config("journal"), world.clock.clone());
        story(world).await;
        let metadata = Metadata::open(&config, region(), clock).await.unwrap();
        chain.through(&metadata).assert_rebuilds().await;
    });
}

/// Like `on_postgres`, for a test that has its own journals or leaves the database unusable.
pub(crate) fn on_postgres_unjournalled<F: Future<Output = ()>>(story: impl FnOnce(World) -> F) {
    let Some(server) = postgres_server::server() else {
        return;
    };
    let template = postgres_template(server);
    runtime().block_on(async {
        let place = DatabaseLocation::Postgres(server.copy_database(template).await);
        story(World::new(place).await).await;
    });
}

/// A database with the schema and no data. Copying it takes a fraction of the time of the migrations.
fn postgres_template(server: &postgres_server::Server) -> &'static str {
    static TEMPLATE: OnceLock<String> = OnceLock::new();
    // The runtime is dropped here, which closes every connection to the template.
    TEMPLATE.get_or_init(|| {
        runtime().block_on(async {
            let name = server.database().await;
            let config = DatabaseLocation::Postgres(name.clone()).config("template");
            let clock = Arc::new(ManualClock::new(START_MS));
            Metadata::open(&config, region(), clock)
                .await
                .unwrap()
                .close()
                .await;
            name
        })
    })
}

/// Runs a test on a PostgreSQL server that no other test uses. Only one test may call this.
pub(crate) fn alone_on_postgres<F: Future<Output = ()>>(story: impl FnOnce(World) -> F) {
    if postgres_server::server().is_some() {
        let place = DatabaseLocation::Postgres(postgres_server::ALONE.to_owned());
        runtime().block_on(async { story(World::new(place).await).await });
    }
}

/// Runs a test on a new PostgreSQL server, and passes it the server's URL.
pub(crate) fn on_own_postgres<F: Future<Output = ()>>(story: impl FnOnce(World, String) -> F) {
    let Some(server) = holdfast_test_support::postgres::Server::start() else {
        return postgres_server::skipped();
    };
    runtime().block_on(async {
        let config = MetadataConfig::new(server.url("postgres", "story"));
        let metadata = Metadata::open(&config, region(), Arc::new(ManualClock::new(START_MS)))
            .await
            .unwrap();
        metadata.put_policy(policy("standard")).await.unwrap();
        story(
            World::around(metadata).await,
            server.url("postgres", "by-hand"),
        )
        .await;
    });
}

/// Describes the transactions with the lowest ids in any database, which delay readers of the
/// change log.
async fn oldest_transactions() -> Vec<String> {
    let Some(server) = postgres_server::server() else {
        return Vec::new();
    };
    let url = server.url("postgres", "asking");
    let mut connection = sqlx::PgConnection::connect(&url).await.unwrap();
    let about = sqlx::query_scalar(
        "SELECT concat_ws(' ', datname, application_name, state, now() - xact_start, query) \
         FROM pg_stat_activity WHERE backend_xid IS NOT NULL \
         ORDER BY age(backend_xid) DESC LIMIT 3",
    );
    about.fetch_all(&mut connection).await.unwrap()
}

impl DatabaseLocation {
    pub(crate) fn config(&self, application: &str) -> MetadataConfig {
        match self {
            Self::Sqlite(folder) => {
                let path = folder.path().join("metadata.db");
                MetadataConfig::new(format!("sqlite:{}", path.display()))
            }
            Self::Postgres(database) => {
                let server = postgres_server::server().unwrap();
                let mut config = MetadataConfig::new(server.url(database, application));
                config.postgres_connections = 16;
                config.in_regions = true;
                config
            }
        }
    }
}

impl World {
    pub(crate) async fn new(place: DatabaseLocation) -> Self {
        let clock = Arc::new(ManualClock::new(START_MS));
        let metadata = Metadata::open(&place.config("story"), region(), clock.clone())
            .await
            .unwrap();
        metadata.put_policy(policy("standard")).await.unwrap();
        let world = Self {
            metadata,
            clock,
            drives: (0..6).map(|_| DriveId::generate()).collect(),
            place,
        };
        world.number_drives().await;
        world
    }

    /// Wraps metadata that was opened elsewhere.
    pub(crate) async fn around(metadata: Metadata) -> Self {
        let world = Self::moved(metadata);
        world.number_drives().await;
        world
    }

    /// Wraps metadata that has moved, without writing to it. Later writes use new drives.
    pub(crate) fn moved(metadata: Metadata) -> Self {
        Self {
            metadata,
            clock: Arc::new(ManualClock::new(START_MS)),
            drives: (0..6).map(|_| DriveId::generate()).collect(),
            place: DatabaseLocation::Sqlite(Arc::new(tempfile::tempdir().unwrap())),
        }
    }

    /// Assigns the drives their numbers, by reporting debts of a nonexistent blob. Numbering runs
    /// in a separate transaction, which would disturb most tests.
    async fn number_drives(&self) {
        let debts = self.drives.iter().map(|drive| Debt {
            fragment: FragmentId {
                blob: BlobId::generate(),
                region: region(),
                generation: Generation(0),
                index: FragmentIndex(0),
            },
            drive: Some(*drive),
            kind: DebtKind::Missing,
        });
        let report = ReportDebts {
            debts: debts.collect(),
        };
        self.metadata.report_debts(report).await.unwrap();
    }

    /// Closes the metadata and opens it again, with a hook.
    pub(crate) async fn reopened(mut self, hook: Arc<dyn StatementHook>) -> Self {
        self.metadata.clone().close().await;
        self.metadata = self.handle("hooked", Some(hook)).await;
        self
    }

    /// Reopens the metadata with a gate, which starts open.
    pub(crate) async fn reopened_gated(self, gate: &Arc<super::hooks::Gate>) -> Self {
        gate.set(true);
        let world = self.reopened(gate.clone()).await;
        let reached = gate.reached.available_permits();
        gate.reached.forget_permits(reached);
        gate.commits.store(0, std::sync::atomic::Ordering::SeqCst);
        world
    }

    /// Another handle on the same database (PostgreSQL only, unless the first is closed).
    pub(crate) async fn handle(
        &self,
        application: &str,
        hook: Option<Arc<dyn StatementHook>>,
    ) -> Metadata {
        let config = self.place.config(application);
        Metadata::open_hooked(&config, region(), self.clock.clone(), hook)
            .await
            .unwrap()
    }

    /// Returns the change log after a cursor, once it shows `count` changes. Any transaction on the
    /// server may delay what a reader sees.
    pub(crate) async fn changes_after(&self, cursor: ChangeCursor, count: usize) -> Vec<Change> {
        let is_whole = |found: &[Change]| {
            assert!(found.len() <= count, "{} rows of {count}", found.len());
            found.len() == count
        };
        self.changes_until(cursor, is_whole).await
    }

    /// Returns the whole change log, as soon as it shows a change of `key`.
    pub(crate) async fn changes_with(&self, key: &str) -> Vec<Change> {
        let has_key = |found: &[Change]| found.iter().any(|one| one.key == key.as_bytes());
        self.changes_until(ChangeCursor::default(), has_key).await
    }

    async fn changes_until(
        &self,
        cursor: ChangeCursor,
        holds: impl Fn(&[Change]) -> bool,
    ) -> Vec<Change> {
        let deadline = Instant::now() + Duration::from_secs(300);
        loop {
            let found = self.metadata.changes(cursor, 10_000).await.unwrap();
            if holds(&found) {
                return found;
            }
            if Instant::now() > deadline {
                let others = oldest_transactions().await;
                panic!("{} changes, behind {others:#?}: {found:#?}", found.len());
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    pub(crate) fn is_postgres(&self) -> bool {
        matches!(self.place, DatabaseLocation::Postgres(_))
    }

    pub(crate) async fn bucket(&self, name: &str) -> Bucket {
        self.metadata
            .create_bucket(name, "standard", None)
            .await
            .unwrap()
    }

    pub(crate) async fn versioned_bucket(&self, name: &str) -> Bucket {
        self.bucket(name).await;
        self.metadata
            .set_versioning(name, Versioning::Enabled)
            .await
            .unwrap();
        self.metadata.bucket(name).await.unwrap()
    }

    pub(crate) fn blob(&self, len: u64) -> NewBlob {
        NewBlob {
            id: BlobId::generate(),
            len,
            seal: None,
            placement: Placement {
                region: region(),
                generation: Generation(0),
                layout: "4+2".parse().unwrap(),
                drives: self.drives.iter().copied().map(Some).collect(),
            },
            debts: Vec::new(),
            strays: Vec::new(),
            copies: Vec::new(),
        }
    }

    /// A PUT of `len` bytes; its ETag is `etag`.
    pub(crate) fn put_of(&self, bucket: &str, key: &str, len: u64, etag: &str) -> PutObject {
        let blob = (len > 0).then(|| self.blob(len));
        PutObject {
            op: blob
                .as_ref()
                .map_or_else(OpId::generate, |blob| blob.id.into()),
            bucket: bucket.to_owned(),
            key: key.as_bytes().to_vec(),
            blob,
            prefix_len: None,
            etag: etag.to_owned(),
            attributes: Attributes::default(),
            condition: WriteCondition::default(),
            lock: LockState::default(),
            origin: Origin::default(),
        }
    }

    pub(crate) async fn put(&self, bucket: &str, key: &str, len: u64, etag: &str) -> Published {
        self.metadata
            .put_object(self.put_of(bucket, key, len, etag))
            .await
            .unwrap()
    }

    pub(crate) async fn copy(
        &self,
        source: &Version,
        bucket: &str,
        key: &str,
    ) -> Result<Published, MetadataError> {
        self.metadata
            .copy_object(copy_of(source, bucket, key))
            .await
    }

    pub(crate) async fn delete(&self, bucket: &str, key: &str) -> DeleteOutcome {
        self.metadata
            .delete_object(delete_of(bucket, key, None))
            .await
            .unwrap()
    }

    pub(crate) async fn delete_version(
        &self,
        bucket: &str,
        key: &str,
        id: &VersionId,
    ) -> DeleteOutcome {
        self.metadata
            .delete_object(delete_of(bucket, key, Some(id)))
            .await
            .unwrap()
    }

    pub(crate) async fn current(
        &self,
        bucket: &Bucket,
        key: &str,
    ) -> Result<Version, MetadataError> {
        self.metadata
            .version(bucket.id, key.as_bytes(), &VersionSelector::Current)
            .await
    }

    pub(crate) async fn exact(
        &self,
        bucket: &Bucket,
        key: &str,
        id: &VersionId,
    ) -> Result<Version, MetadataError> {
        let selector = VersionSelector::Exact(id.clone());
        self.metadata
            .version(bucket.id, key.as_bytes(), &selector)
            .await
    }

    pub(crate) async fn slices(&self, version: &Version) -> Vec<LocatedSlice> {
        self.metadata
            .slices(version.uid, 0..version.size)
            .await
            .unwrap()
    }

    pub(crate) async fn upload(&self, bucket: &str, key: &str) -> Upload {
        let create = create_of(bucket, key);
        self.metadata.create_upload(create).await.unwrap()
    }

    pub(crate) fn part_of(&self, bucket: &str, upload: &Upload, number: u32, len: u64) -> PutPart {
        let blob = (len > 0).then(|| self.blob(len));
        PutPart {
            op: blob
                .as_ref()
                .map_or_else(OpId::generate, |blob| blob.id.into()),
            upload: upload.id,
            bucket: bucket.to_owned(),
            key: upload.key.clone(),
            part_number: number,
            blob,
            etag: format!("etag-{number}-{len}"),
            checksum: None,
            default_checksum: None,
        }
    }

    pub(crate) async fn part(&self, bucket: &str, upload: &Upload, number: u32, len: u64) -> Part {
        self.metadata
            .put_part(self.part_of(bucket, upload, number, len))
            .await
            .unwrap()
    }

    /// Lists a page of keys. Common prefixes end with `*`.
    pub(crate) async fn list(&self, query: ListQuery) -> (Vec<String>, bool) {
        shown(&self.metadata.list_objects(&query).await.unwrap())
    }

    pub(crate) async fn list_versions(&self, query: ListQuery) -> (Vec<String>, bool) {
        shown(&self.metadata.list_versions(&query).await.unwrap())
    }
}

/// Formats a page's entries: `key`, `key@sequence` for noncurrent versions, `key@sequence!` for
/// delete markers, and `prefix*`.
pub(crate) fn shown(page: &ListPage) -> (Vec<String>, bool) {
    let show = |entry: &ListEntry| match entry {
        ListEntry::CommonPrefix(prefix) => format!("{}*", String::from_utf8_lossy(prefix)),
        ListEntry::Version(version) => {
            let key = String::from_utf8_lossy(&version.key);
            match (version.is_delete_marker, version.is_current) {
                (true, _) => format!("{key}@{}!", version.sequence),
                (false, false) => format!("{key}@{}", version.sequence),
                (false, true) => key.into_owned(),
            }
        }
    };
    (page.entries.iter().map(show).collect(), page.truncated)
}

pub(crate) fn policy(name: &str) -> Policy {
    Policy::new(
        name.to_owned(),
        SizeRule::new("4+2".parse().unwrap()),
        FailureDomain::Drive,
    )
}

pub(crate) fn query(bucket: &Bucket, limit: usize) -> ListQuery {
    ListQuery {
        bucket: bucket.id,
        prefix: Vec::new(),
        delimiter: None,
        after: None,
        after_version: None,
        limit,
    }
}

pub(crate) fn create_of(bucket: &str, key: &str) -> CreateUpload {
    CreateUpload {
        bucket: bucket.to_owned(),
        key: key.as_bytes().to_vec(),
        attributes: Attributes::default(),
        checksum: None,
        lock: LockState::default(),
    }
}

pub(crate) fn copy_of(source: &Version, bucket: &str, key: &str) -> CopyObject {
    CopyObject {
        op: OpId::generate(),
        source: source.uid,
        bucket: bucket.to_owned(),
        key: key.as_bytes().to_vec(),
        attributes: Attributes::default(),
        condition: WriteCondition::default(),
        lock: LockState::default(),
        origin: Origin::default(),
    }
}

pub(crate) fn delete_of(bucket: &str, key: &str, version: Option<&VersionId>) -> DeleteObject {
    DeleteObject {
        op: OpId::generate(),
        bucket: bucket.to_owned(),
        key: key.as_bytes().to_vec(),
        version: version.map_or(VersionSelector::Current, |id| {
            VersionSelector::Exact(id.clone())
        }),
        condition: WriteCondition::default(),
        bypass: Bypass::No,
        origin: Origin::default(),
    }
}

pub(crate) fn complete_of(bucket: &str, upload: &Upload, parts: &[&Part]) -> CompleteUpload {
    CompleteUpload {
        op: OpId::generate(),
        upload: upload.id,
        bucket: bucket.to_owned(),
        key: upload.key.clone(),
        parts: parts
            .iter()
            .map(|part| (part.part_number, part.uid))
            .collect(),
        etag: format!("complete-{}", parts.len()),
        checksum: None,
        condition: WriteCondition::default(),
        origin: Origin::default(),
    }
}

pub(crate) fn if_match(etag: &str) -> WriteCondition {
    WriteCondition {
        if_match: Some(etags(etag)),
        ..WriteCondition::default()
    }
}

pub(crate) fn if_none_match(etag: &str) -> WriteCondition {
    WriteCondition {
        if_none_match: Some(etags(etag)),
        ..WriteCondition::default()
    }
}

fn etags(etag: &str) -> EtagSet {
    match etag {
        "*" => EtagSet::Any,
        etag => EtagSet::OneOf(vec!["another".to_owned(), etag.to_owned()]),
    }
}

/// Returns an id that is not in use.
pub(crate) fn nobody() -> Uuid {
    Uuid::now_v7()
}
