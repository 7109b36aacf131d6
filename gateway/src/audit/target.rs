//! Where the audit log is written: a file, a webhook or a bucket.

use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, Seek, SeekFrom, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream;
use holdfast_macros::boxed;
use holdfast_metadata::identity::AUDIT_LOG_SETTING;
use holdfast_model::timestamp::Timestamp;
use holdfast_net::{PostError, Poster};
use holdfast_runtime::durable;
use holdfast_s3::error::S3Error;
use holdfast_s3::name::{BucketName, ObjectKey};
use holdfast_types::Clock;
use http::StatusCode;
use tokio::sync::Mutex;
use tokio::task::JoinError;

use super::AuditEvent;
use crate::ops::transfer::metadata_failure;
use crate::ops::{Gateway, NewObject};
use crate::request::Request;

/// Number of bytes at the end of a file that [`search`] reads: about 400,000 events.
const SEARCHED_BYTES: u64 = 256 << 20;

/// Why a batch of events was not written. Each message includes its cause.
#[derive(Debug, thiserror::Error)]
pub enum AuditWriteError {
    /// This file can't be appended to.
    #[error("{0}: {1}")]
    File(PathBuf, io::Error),
    /// The webhook's token or certificates can't be read, as [`WebhookTarget::new`]'s caller says.
    #[error("{0}")]
    Credentials(String),
    /// The task that reads them panicked or was cancelled.
    #[error(transparent)]
    Task(JoinError),
    /// The webhook did not respond.
    #[error("can't post to the webhook: {0}")]
    Post(PostError),
    /// The webhook refused the batch.
    #[error("the webhook responded with {0}")]
    Status(StatusCode),
    /// The object can't be stored in this bucket.
    #[error("bucket {0}: {1}")]
    Bucket(String, S3Error),
}

/// A destination of audit events.
#[boxed]
pub trait AuditTarget: Send + Sync + 'static {
    /// Durably writes complete lines.
    ///
    /// # Errors
    /// After an error, some of the lines may have been written.
    async fn write(&self, lines: Bytes) -> Result<(), AuditWriteError>;

    /// Returns the size limit of a batch. Only a batch of a single event can exceed it.
    fn max_batch_bytes(&self) -> usize {
        1 << 20
    }

    /// Returns how long events are collected into a batch, unless the log is strict.
    fn batch_delay(&self) -> Duration {
        Duration::from_millis(200)
    }

    /// Returns the file in which past events can be searched, if any.
    fn file(&self) -> Option<PathBuf> {
        None
    }
}

/// Appends to a file. It is opened for each batch, so it can be rotated by renaming, without a signal.
#[derive(Debug)]
pub struct FileTarget(PathBuf);

impl FileTarget {
    /// Creates the file if it is missing.
    ///
    /// # Errors
    /// If it can't be written.
    pub fn open(path: PathBuf) -> io::Result<Self> {
        append(&path, b"").map(|()| Self(path))
    }
}

#[boxed]
impl AuditTarget for FileTarget {
    async fn write(&self, lines: Bytes) -> Result<(), AuditWriteError> {
        let path = self.0.clone();
        let written = tokio::task::spawn_blocking(move || append(&path, &lines)).await;
        let written = written.unwrap_or_else(|error| Err(io::Error::other(error)));
        written.map_err(|error| AuditWriteError::File(self.0.clone(), error))
    }

    fn file(&self) -> Option<PathBuf> {
        self.0.is_file().then(|| self.0.clone())
    }
}

fn append(path: &Path, lines: &[u8]) -> io::Result<()> {
    // Don't reopen the standard streams. A redirected stream would get a separate file position,
    // and a socket can't be opened at all.
    match path.to_str() {
        Some("/dev/stdout") => {
            return io::stdout()
                .write_all(lines)
                .and_then(|()| io::stdout().flush());
        }
        Some("/dev/stderr") => return io::stderr().write_all(lines),
        _ => {}
    }
    // A pipe can be neither read nor synced.
    let is_stream = path.metadata().is_ok_and(|it| !it.is_file());
    let mut file = OpenOptions::new()
        .read(!is_stream)
        .append(true)
        .create(true)
        .mode(0o600)
        .open(path)?;
    if is_stream {
        return file.write_all(lines);
    }
    // Processes of one machine may share the file.
    file.lock()?;
    let (len, mut last) = (file.metadata()?.len(), *b"\n");
    if len > 0 {
        file.read_exact_at(&mut last, len - 1)?;
    }
    // A crash may have left a partial line.
    let start: &[u8] = if last == *b"\n" { b"" } else { b"\n" };
    if let Err(error) = file.write_all(start).and_then(|()| file.write_all(lines)) {
        // If this fails too, the next write begins a new line.
        let _ = file.set_len(len);
        return Err(error);
    }
    file.sync_data()?;
    if len == 0 {
        durable::sync_parent(path)?;
    }
    Ok(())
}

/// Searches the end of a file for a request's event.
pub(super) fn search(path: &Path, request_id: &str) -> io::Result<Option<AuditEvent>> {
    let mut file = File::open(path)?;
    file.seek(SeekFrom::Start(
        file.metadata()?.len().saturating_sub(SEARCHED_BYTES),
    ))?;
    for line in BufReader::with_capacity(1 << 20, file).split(b'\n') {
        if let Some(event) = super::event::event_of_request(&line?, request_id) {
            return Ok(Some(event));
        }
    }
    Ok(None)
}

/// Posts batches of lines. A status of 2xx means that the receiver has made them durable.
pub struct WebhookTarget {
    open: Arc<dyn Fn() -> Result<Poster, AuditWriteError> + Send + Sync>,
    /// `None` after a failure, so that a new token or certificate is loaded for the next attempt.
    poster: Mutex<Option<Poster>>,
}

impl WebhookTarget {
    /// `open` reads the webhook's token and certificates. It runs again after each failed post, and may block.
    pub fn new(open: impl Fn() -> Result<Poster, AuditWriteError> + Send + Sync + 'static) -> Self {
        Self {
            open: Arc::new(open),
            poster: Mutex::default(),
        }
    }

    async fn new_poster(&self) -> Result<Poster, AuditWriteError> {
        let open = Arc::clone(&self.open);
        let opened = tokio::task::spawn_blocking(move || open()).await;
        let poster = opened.map_err(AuditWriteError::Task)??;
        Ok(poster.with_content_type("application/x-ndjson"))
    }
}

#[boxed]
impl AuditTarget for WebhookTarget {
    async fn write(&self, lines: Bytes) -> Result<(), AuditWriteError> {
        let mut cached = self.poster.lock().await;
        let poster = match cached.take() {
            Some(poster) => poster,
            None => self.new_poster().await?,
        };
        let reply = poster.post(lines).await.map_err(AuditWriteError::Post)?;
        if !reply.status.is_success() {
            return Err(AuditWriteError::Status(reply.status));
        }
        *cached = Some(poster);
        Ok(())
    }
}

/// Stores each batch as an object. These writes bypass the listeners, so they cause no audit
/// events.
pub struct BucketTarget {
    /// Writes the objects.
    pub gateway: Gateway,
    /// The target bucket. It is created if it is missing, and must belong to the first account,
    /// which is the operator's.
    pub bucket: BucketName,
    /// The key prefix, which is empty or ends with `/`.
    pub prefix: String,
    /// Supplies the time in the object names.
    pub clock: Arc<dyn Clock>,
}

impl BucketTarget {
    async fn put(&self, lines: Bytes) -> Result<(), S3Error> {
        let now = Timestamp::from_ms(self.clock.now_ms());
        let (time, id) = (
            now.iso8601_exact(),
            format!("{:016x}", rand::random::<u64>()),
        );
        let (day, name) = (time[..10].replace('-', "/"), time.replace(['-', ':'], ""));
        let object = NewObject {
            bucket: self.bucket.clone(),
            key: ObjectKey::parse(&format!("{}{day}/{name}-{id}.jsonl", self.prefix))?,
        };
        let mut request = Request::internal(&id, "holdfast-audit", now);
        let mut bucket = self.gateway.own_bucket(&request, &self.bucket).await?;
        // Record in the bucket's settings that it holds the audit log, so that gateways without
        // this configuration protect it too.
        if !bucket.access.holds_audit_log {
            let (name, value) = (self.bucket.as_str(), Some("true".to_owned()));
            let metadata = self.gateway.metadata();
            let marked = metadata.set_bucket_setting(name, AUDIT_LOG_SETTING, value);
            marked.await.map_err(metadata_failure)?;
            bucket = self.gateway.own_bucket(&request, &self.bucket).await?;
        }
        // Disable lifecycle rules whose author may not change the audit log. Check before each
        // batch, because a request that was authorized before the setting above was stored may save
        // its rules afterwards.
        self.gateway.guard_audit_lifecycle(&bucket.bucket).await?;
        request.bucket = Some(bucket);
        let body = stream::iter([Ok(lines)]);
        self.gateway
            .put_stream(&Arc::new(request), &object, body)
            .await
            .map(drop)
    }
}

#[boxed]
impl AuditTarget for BucketTarget {
    async fn write(&self, lines: Bytes) -> Result<(), AuditWriteError> {
        let bucket = self.bucket.as_str();
        self.put(lines)
            .await
            .map_err(|error| AuditWriteError::Bucket(bucket.to_owned(), error))
    }

    fn max_batch_bytes(&self) -> usize {
        16 << 20
    }

    fn batch_delay(&self) -> Duration {
        Duration::from_secs(10)
    }
}
