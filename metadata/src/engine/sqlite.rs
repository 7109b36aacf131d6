//! The embedded database: one file, one writer, many readers, one process.
//!
//! It uses WAL mode with synchronous=FULL, so a commit is on the drive when COMMIT returns. With
//! NORMAL, a power cut loses all commits since the last checkpoint (this was measured). Readers see
//! snapshots and never wait for the writer. A lock file keeps a second process out.

mod fair_queue;
pub(crate) mod free_space;
pub(crate) mod journaling;
mod readers;
pub(crate) mod reserve;
mod resume;
pub(crate) mod settings_cache;
mod writer;

use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use holdfast_types::DriveId;
use holdfast_types::memory::scaled;
use parking_lot::{Mutex, RwLock};
use sqlx::sqlite::{SqliteConnectOptions, SqliteJournalMode, SqlitePoolOptions, SqliteSynchronous};
use sqlx::{ConnectOptions as _, Connection as _, SqliteConnection, SqlitePool};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

use super::job::Job;
use super::{DEADLINE, EngineContext, Extent, Reader, Snapshot};
use crate::error::{MetadataError, NotReady, OpenError, Result};
use crate::recovery::journal::{JournalConfig, JournalStatus, Position, SharedJournalState};
use crate::schema;
use crate::sql::embedded::{self, BUSY_TIMEOUT, Embedded, RunOn};
use fair_queue::{FairQueue, MAX_ARRIVALS};
use journaling::{JournalChange, JournalRequest};
use readers::Readers;
use reserve::Reserve;
use settings_cache::SettingsCache;
use writer::{FreeSpace, Writer};

/// Maximum number of images (complete copies of the database) that are read at once, for the
/// journal and for backups.
const MAX_IMAGE_READERS: u32 = 8;

/// The size of the writer's page cache, which holds the inner pages of the indexes.
const WRITER_CACHE_KIB: usize = 16 << 10;

/// The engine that runs commands and queries on SQLite.
pub(crate) struct SqliteEngine {
    engine_context: EngineContext,
    queue: Mutex<Option<mpsc::Sender<Box<Job>>>>,
    journal_requests: mpsc::Sender<JournalRequest>,
    journal: Mutex<Option<Arc<Mutex<SharedJournalState>>>>,
    writer: Mutex<Option<JoinHandle<()>>>,
    files: Arc<Files>,
}

/// The state that the engine and its writer share: the file's path, readers, health and lock.
pub(super) struct Files {
    path: PathBuf,
    readers: RwLock<Option<Pools>>,
    write_refusal: Mutex<Option<String>>,
    lock: Mutex<Option<File>>,
    pub(super) settings: SettingsCache,
}

/// The pools of read-only connections.
#[derive(Clone)]
struct Pools {
    queries: Arc<Readers>,
    images: SqlitePool,
}

impl SqliteEngine {
    /// Opens the file at `path`, creating it and its folder if absent.
    pub(super) async fn open(
        path: &Path,
        reserve: Reserve,
        engine_context: EngineContext,
    ) -> Result<Self, OpenError> {
        let opened = async {
            let files = Arc::new(Files::lock(path)?);
            reserve::release_if_full(path).await;
            let mut connection = files.connect().await?;
            schema::migrate_sqlite(&mut connection).await?;
            let position = Position::of_sqlite(&mut connection).await?;
            let writer_connection = files.connect_writer()?;
            connection.close().await?;
            Ok((files, writer_connection, position))
        };
        let (files, connection, position) = match opened.await {
            Ok(opened) => opened,
            Err(error) => return Err(OpenError::or_no_space(error, path).await),
        };
        files.open_readers();
        let low_space_message = reserve.is_released().then(|| free_space::full(path));
        let (queue, jobs) = FairQueue::new();
        let (journal_requests, journal_receiver) = mpsc::channel(1);
        let writer = Writer::new(
            connection,
            position,
            Arc::clone(&files),
            engine_context.clone(),
            FreeSpace {
                reserve,
                low_space_message,
            },
        );
        let writer = on_own_thread(writer.run(jobs, journal_receiver)).map_err(sqlx::Error::Io)?;
        Ok(Self {
            engine_context,
            queue: Mutex::new(Some(queue)),
            journal_requests,
            journal: Mutex::new(None),
            writer: Mutex::new(Some(writer)),
            files,
        })
    }

    pub(crate) fn path(&self) -> &Path {
        self.files.path()
    }

    /// See [`super::Engine::now_ms`].
    pub(super) fn now_ms(&self) -> u64 {
        self.engine_context.clock.now_ms()
    }

    pub(super) fn settings_cache(&self) -> &SettingsCache {
        &self.files.settings
    }

    /// See [`super::Engine::start_journal`].
    pub(super) async fn start_journal(&self, config: JournalConfig) -> Result<(), String> {
        let status = self
            .request(|reply| JournalRequest::Keep(config, reply))
            .await?;
        *self.journal.lock() = Some(status);
        Ok(())
    }

    /// Applies a change to the size or the drives of the journal (the continuous backup of the
    /// metadata on the drives). Returns whether the change is complete.
    pub(crate) async fn change_journal(&self, change: JournalChange) -> Result<bool, String> {
        self.request(|reply| JournalRequest::Change(change, reply))
            .await
    }

    async fn request<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<Result<T, String>>) -> JournalRequest,
    ) -> Result<T, String> {
        let closed = || "the metadata is closed".to_owned();
        let (reply, outcome) = oneshot::channel();
        self.journal_requests
            .send(request(reply))
            .await
            .map_err(|_| closed())?;
        outcome.await.map_err(|_| closed())?
    }

    /// See [`super::Engine::journal_status`].
    pub(super) fn journal_status(&self) -> Option<JournalStatus> {
        self.shared_journal_state()
            .map(|it| it.lock().status.clone())
    }

    /// Returns `None` until the journal is started.
    pub(crate) fn shared_journal_state(&self) -> Option<Arc<Mutex<SharedJournalState>>> {
        self.journal.lock().clone()
    }

    /// See [`crate::Metadata::report_journal_damage`].
    pub(super) fn report_journal_damage(&self, drive: DriveId, damage: String) {
        if let Some(shared_state) = self.shared_journal_state() {
            let mut shared_state = shared_state.lock();
            shared_state.note_damage(drive, damage, self.now_ms());
        }
    }

    /// Queues a command for the writer, which commits the waiting commands together.
    pub(super) fn submit(&self, job: Box<Job>) -> Result<()> {
        let queue = self.queue.lock().clone();
        let queue = queue.ok_or_else(closed)?;
        queue.try_send(job).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => {
                MetadataError::Unavailable(format!("{MAX_ARRIVALS} commands are waiting"))
            }
            mpsc::error::TrySendError::Closed(_) => closed(),
        })
    }

    /// See [`super::Engine::reader`].
    pub(super) async fn reader(&self, extent: Extent) -> Result<Reader> {
        Ok(self.lend(self.files.readers()?.queries.acquire(extent).await?))
    }

    /// See [`super::Engine::snapshot`].
    pub(super) async fn snapshot(&self, extent: Extent) -> Result<Reader> {
        let connection = self.files.readers()?.queries.acquire(extent).await?;
        // BEGIN does no I/O before the first statement.
        connection.with(|it| it.execute_batch("BEGIN"))?;
        Ok(self.lend(connection))
    }

    fn lend(&self, connection: Embedded) -> Reader {
        Reader {
            engine_context: self.engine_context.clone(),
            borrowed_connection: Box::new(connection),
            bounds: super::QueryLimits::None,
        }
    }

    /// See [`super::Engine::image_snapshot`].
    pub(super) async fn image_snapshot(&self) -> Result<Snapshot> {
        self.files.image_snapshot().await
    }

    /// See [`super::Engine::healthy`].
    pub(super) fn healthy(&self) -> Result<(), NotReady> {
        self.files.healthy()
    }

    /// See [`super::Engine::writable`].
    pub(super) fn writable(&self) -> Result<(), NotReady> {
        let queue = self.queue.lock();
        if queue.as_ref().is_some_and(mpsc::Sender::is_closed) {
            return Err(NotReady::WriterPanicked);
        }
        self.files.writable()
    }

    /// See [`super::Engine::close`].
    pub(super) async fn close(&self) {
        drop(self.queue.lock().take());
        let writer = self.writer.lock().take();
        self.files.close_readers().await;
        if let Some(writer) = writer {
            let _ = writer.await;
        }
        self.files.unlock();
    }
}

/// Runs a blocking future on its own thread. The returned task ends when the future ends, and the
/// future is dropped when the runtime shuts down.
fn on_own_thread(
    work: impl Future<Output = ()> + Send + 'static,
) -> std::io::Result<JoinHandle<()>> {
    let runtime = tokio::runtime::Handle::current();
    let (mut running, ended) = oneshot::channel::<()>();
    let thread = std::thread::Builder::new().name("metadata".to_owned());
    let work = Box::pin(work);
    thread.spawn(move || {
        runtime.block_on(async {
            tokio::select! {
                biased;
                () = running.closed() => {}
                () = work => {}
            }
        });
    })?;
    Ok(tokio::spawn(async { ended.await.unwrap_or_default() }))
}

fn closed() -> MetadataError {
    MetadataError::Unavailable("the metadata is closed".to_owned())
}

impl Drop for Files {
    fn drop(&mut self) {
        self.unlock();
    }
}

impl Files {
    /// Takes the lock file beside the database.
    fn lock(path: &Path) -> Result<Self, OpenError> {
        let io = |path: &Path, source| OpenError::Io {
            path: path.display().to_string(),
            source,
        };
        if let Some(folder) = path
            .parent()
            .filter(|folder| !folder.as_os_str().is_empty())
        {
            std::fs::create_dir_all(folder).map_err(|source| io(folder, source))?;
        }
        let mut lock_path = path.as_os_str().to_owned();
        lock_path.push(".lock");
        let lock_path = PathBuf::from(lock_path);
        let lock = File::options()
            .create(true)
            .truncate(false)
            .write(true)
            .open(&lock_path)
            .map_err(|source| io(&lock_path, source))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                return Err(OpenError::Unsafe(format!(
                    "another process is using {}",
                    path.display()
                )));
            }
            Err(TryLockError::Error(source)) => return Err(io(&lock_path, source)),
        }
        Ok(Self {
            path: path.to_owned(),
            readers: RwLock::new(None),
            write_refusal: Mutex::new(None),
            lock: Mutex::new(Some(lock)),
            settings: SettingsCache::default(),
        })
    }

    fn options(&self) -> SqliteConnectOptions {
        SqliteConnectOptions::new()
            .filename(&self.path)
            .create_if_missing(true)
            .journal_mode(SqliteJournalMode::Wal)
            .synchronous(SqliteSynchronous::Full)
            .busy_timeout(BUSY_TIMEOUT)
            .disable_statement_logging()
    }

    /// Opens the connection on which commands run. Blocks.
    pub(super) fn connect_writer(&self) -> Result<Embedded, sqlx::Error> {
        let cache_kib = scaled(WRITER_CACHE_KIB);
        let pragmas = format!("PRAGMA cache_size = -{cache_kib}; PRAGMA temp_store = MEMORY");
        let connection = embedded::open(&self.path, &pragmas)?;
        Ok(Embedded::new(connection, RunOn::Caller))
    }

    /// Opens a connection for migration and recovery, and verifies that its durability settings
    /// took effect.
    pub(super) async fn connect(&self) -> Result<SqliteConnection, OpenError> {
        let mut connection = self.options().connect().await?;
        let journal: String = sqlx::query_scalar("PRAGMA journal_mode")
            .fetch_one(&mut connection)
            .await?;
        if journal != "wal" {
            return Err(OpenError::Unsafe(format!(
                "its journal_mode is `{journal}`, not `wal`: is it on a network file system?"
            )));
        }
        let synchronous: i64 = sqlx::query_scalar("PRAGMA synchronous")
            .fetch_one(&mut connection)
            .await?;
        if synchronous != 2 {
            return Err(OpenError::Unsafe(format!(
                "its synchronous is {synchronous}, not 2 (FULL)"
            )));
        }
        Ok(connection)
    }

    /// Returns the path of the database file.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Opens the reader pools, unless they are already open.
    pub(super) fn open_readers(&self) {
        let mut readers = self.readers.write();
        if readers.is_some() {
            return;
        }
        let images = SqlitePoolOptions::new()
            .max_connections(MAX_IMAGE_READERS)
            .acquire_timeout(DEADLINE)
            .test_before_acquire(false)
            .connect_lazy_with(self.options().pragma("query_only", "ON"));
        let queries = Arc::new(Readers::new(self.path.clone()));
        *readers = Some(Pools { queries, images });
    }

    /// Refuses new readers and waits for the current ones to finish.
    pub(super) async fn close_readers(&self) {
        let pools = self.readers.write().take();
        if let Some(pools) = pools {
            tokio::join!(pools.queries.close(), pools.images.close());
        }
    }

    /// Returns a snapshot of the whole database, from which an image can be written.
    pub(super) async fn image_snapshot(&self) -> Result<Snapshot> {
        Ok(Snapshot::Sqlite(self.readers()?.images.begin().await?))
    }

    fn readers(&self) -> Result<Pools> {
        let readers = self.readers.read();
        readers.clone().ok_or_else(|| {
            MetadataError::Unavailable("the metadata is closed or being reopened".to_owned())
        })
    }

    /// Releases the lock file, so that another process can open the database.
    fn unlock(&self) {
        let mut lock = self.lock.lock();
        if let Some(file) = lock.take() {
            // Closing is not enough: a child process that is being spawned also has the file open.
            let _unlock_result = file.unlock();
        }
    }

    /// Records why writes are refused. `None` means that writes are accepted.
    pub(super) fn set_write_refusal(&self, write_refusal: Option<String>) {
        *self.write_refusal.lock() = write_refusal;
    }

    /// See [`super::Engine::healthy`].
    pub(super) fn healthy(&self) -> Result<(), NotReady> {
        match self.readers() {
            Ok(_) => Ok(()),
            Err(error) => self.writable().and(Err(NotReady::Files(error.to_string()))),
        }
    }

    /// See [`super::Engine::writable`].
    pub(super) fn writable(&self) -> Result<(), NotReady> {
        match &*self.write_refusal.lock() {
            Some(write_refusal) => Err(NotReady::Files(write_refusal.clone())),
            None => Ok(()),
        }
    }
}
