//! Deletes a folder in a background job.
//!
//! The process that received the request counts the objects, and then deletes them with the user's
//! key. It saves its position in the job's record in the database several times a second. If the
//! record stops changing, the next process that lists the user's jobs takes over from that
//! position. A process stops working as soon as it finds that someone else has changed the record.
//! So a user stops a job simply by a change to its record.

use std::ops::ControlFlow;
use std::pin::pin;
use std::time::Duration;

use axum::body::Body;
use futures::{StreamExt as _, stream};
use holdfast_gateway::request::WrittenBy;
use holdfast_metadata::identity::console::{ConsoleRecord, RecordKind};
use holdfast_model::timestamp::Timestamp;
use holdfast_s3::name::BucketName;
use http::header::IF_MATCH;
use http::{HeaderValue, Method, StatusCode};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout_at};
use uuid::Uuid;

use crate::Console;
use crate::error::{ConsoleError, Reply, json, to_json};
use crate::listing::{Folder, ListedObject};
use crate::request::{ApiRequest, Client, read_json};
use crate::user::{User, s3_head, with_retries};

/// Maximum number of jobs per access key, including finished ones.
const MAX_JOBS: usize = 50;
const RECORD_LIFETIME_MS: u64 = 30 * 24 * 3600 * 1000;
/// A job whose record has not been updated for this long is taken over.
const STALLED_MS: u64 = 20_000;
const PAGE_SIZE: usize = 1000;
const MAX_CONCURRENT_DELETES: usize = 32;
/// No delete starts from a listing older than this, because the object may have been replaced
/// since.
const LISTING_LIFETIME: Duration = Duration::from_secs(1);
/// Attempts per delete. The pauses between them add up to 1.5 s, which outlasts the tightest rate
/// limit.
const ATTEMPTS: u32 = 4;
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Interval between saves. It also bounds how long deletes are still sent after the user has
/// stopped the job.
const SAVE_EVERY: Duration = Duration::from_millis(250);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Stage {
    Counting,
    Deleting,
    Done,
    /// Stopped by the user or by an error.
    Stopped,
}

#[derive(Deserialize)]
struct NewJob {
    #[serde(flatten)]
    folder: Folder,
    /// The time at which the user was shown the folder's contents.
    as_of_ms: Option<u64>,
}

/// The state of a job, stored in the `detail` field of its record.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Job {
    #[serde(flatten)]
    folder: Folder,
    client: Client,
    stage: Stage,
    started_ms: u64,
    /// Objects written after this time are kept.
    as_of_ms: u64,
    updated_ms: u64,
    /// The last key that the current stage has processed.
    after: String,
    total: u64,
    deleted: u64,
    /// Number of objects kept because they were written after `as_of_ms`.
    kept: u64,
    /// Number of objects that S3 refused to delete.
    refused: u64,
    /// The first refusal, or why the job failed.
    error: Option<String>,
}

impl Job {
    const fn is_running(&self) -> bool {
        matches!(self.stage, Stage::Counting | Stage::Deleting)
    }

    fn from_record(record: &ConsoleRecord) -> Reply<Self> {
        serde_json::from_str(&record.detail).map_err(ConsoleError::internal)
    }

    /// Counts the result of a delete and advances the position past its key.
    fn record_delete(&mut self, key: &str, is_deleted: Reply<bool>) {
        match is_deleted {
            Ok(true) => self.deleted += 1,
            Ok(false) => self.kept += 1,
            Err(error) => {
                self.refused += 1;
                self.error
                    .get_or_insert(format!("{key}: {}", error.message));
            }
        }
        key.clone_into(&mut self.after);
    }
}

#[derive(Serialize)]
struct JobView {
    id: String,
    #[serde(flatten)]
    job: Job,
}

impl Console {
    pub(crate) async fn start_job(&self, user: &User, request: &ApiRequest, body: Body) -> Reply {
        let NewJob { folder, as_of_ms } = read_json(body).await?;
        request
            .trail()
            .target(Some(&folder.bucket), Some(&folder.prefix), None);
        if !folder.prefix.is_empty() && !folder.prefix.ends_with('/') {
            return Err(ConsoleError::invalid(
                "The name of a folder ends with a slash.",
            ));
        }
        if BucketName::parse_addressed(&folder.bucket)?
            .point()
            .is_some()
        {
            return Err(ConsoleError::invalid(
                "A past state of a bucket is read-only, so its folders can't be deleted.",
            ));
        }
        self.list(user, &folder, "", 1).await?;
        self.evict_oldest_job(user).await?;
        let now_ms = self.metadata().now_ms();
        let job = Job {
            folder,
            client: user.client,
            stage: Stage::Counting,
            started_ms: now_ms,
            as_of_ms: as_of_ms.unwrap_or(now_ms).min(now_ms),
            updated_ms: now_ms,
            after: String::new(),
            total: 0,
            deleted: 0,
            kept: 0,
            refused: 0,
            error: None,
        };
        let record = ConsoleRecord {
            kind: RecordKind::Job,
            id: Uuid::now_v7().simple().to_string(),
            owner: user.owner(),
            expires_ms: now_ms + RECORD_LIFETIME_MS,
            detail: to_json(&job),
        };
        self.metadata().add_console_record(record.clone()).await?;
        tracing::info!(
            id = record.id,
            bucket = job.folder.bucket,
            prefix = job.folder.prefix,
            "deleting a folder"
        );
        self.spawn(user.clone(), record.clone(), job.clone());
        Ok(json(&JobView { id: record.id, job }))
    }

    /// Lists the user's jobs and takes over the stalled ones.
    pub(crate) async fn jobs(&self, user: &User) -> Reply {
        let mut views = Vec::new();
        for (mut record, mut job) in self.jobs_of(user).await? {
            let is_stalled =
                job.is_running() && self.metadata().now_ms().abs_diff(job.updated_ms) > STALLED_MS;
            if is_stalled && self.save(&mut record, &mut job).await? {
                self.spawn(user.clone(), record.clone(), job.clone());
            }
            views.push(JobView { id: record.id, job });
        }
        Ok(json(&views))
    }

    /// Stops a running job, or removes a finished job from the list.
    pub(crate) async fn end_job(&self, user: &User, request: &ApiRequest) -> Reply {
        while let Some(mut record) = self.own_record(user, RecordKind::Job, request).await? {
            let mut job = Job::from_record(&record)?;
            let is_ended = if job.is_running() {
                job.stage = Stage::Stopped;
                self.save(&mut record, &mut job).await?
            } else {
                self.metadata().remove_console_record(&record).await?
            };
            if is_ended {
                break;
            }
        }
        Ok(json(&()))
    }

    async fn jobs_of(&self, user: &User) -> Reply<Vec<(ConsoleRecord, Job)>> {
        let owner = user.owner();
        let records = self
            .metadata()
            .console_records(RecordKind::Job, &owner, None, MAX_JOBS)
            .await?;
        records
            .into_iter()
            .map(|it| Job::from_record(&it).map(|job| (it, job)))
            .collect()
    }

    /// If the key has [`MAX_JOBS`] jobs, removes the oldest finished one. Fails if all are running.
    async fn evict_oldest_job(&self, user: &User) -> Reply<()> {
        let jobs = self.jobs_of(user).await?;
        if jobs.len() < MAX_JOBS {
            return Ok(());
        }
        let Some((oldest, _)) = jobs.iter().rfind(|(_, job)| !job.is_running()) else {
            return Err(ConsoleError::invalid(format!(
                "{MAX_JOBS} deletions are running. Wait for one to finish."
            )));
        };
        self.metadata().remove_console_record(oldest).await?;
        Ok(())
    }

    /// Saves the job's state. Returns false if the job was stopped or taken over.
    async fn save(&self, record: &mut ConsoleRecord, job: &mut Job) -> Reply<bool> {
        job.updated_ms = self.metadata().now_ms();
        let detail = to_json(job);
        let is_saved = self
            .metadata()
            .update_console_record(record, detail.clone())
            .await?;
        record.detail = detail;
        Ok(is_saved)
    }

    /// Starts a task for the job, replacing any stalled task of the same job.
    fn spawn(&self, user: User, record: ConsoleRecord, job: Job) {
        let (console, mut tasks) = (self.clone(), self.tasks.lock());
        tasks.collect(|(), error, _| tracing::error!(%error, "a folder deletion failed"));
        tasks.retain(|id, ()| *id != record.id);
        tasks.start(record.id.clone(), (), || {
            Box::pin(async move {
                let work = console.run(&user, record, job);
                console.parts.stop.run_until_cancelled(work).await;
                Ok(())
            })
        });
    }

    /// Runs the job, retrying through rate limits and outages. If the response to a save is lost,
    /// the task ends and the job waits to be taken over.
    async fn run(&self, user: &User, mut record: ConsoleRecord, mut job: Job) {
        loop {
            match self.step(user, &mut record, &mut job).await {
                Ok(ControlFlow::Continue(())) => {}
                Ok(ControlFlow::Break(())) => return,
                Err(error) if error.is_temporary() => sleep(RETRY_DELAY).await,
                Err(error) => {
                    tracing::warn!(
                        id = record.id,
                        "stopped deleting a folder: {}",
                        error.message
                    );
                    (job.stage, job.error) = (Stage::Stopped, Some(error.message));
                }
            }
        }
    }

    /// Saves the position and processes the next page. Returns `Break` if the job has ended or was
    /// taken over.
    async fn step(
        &self,
        user: &User,
        record: &mut ConsoleRecord,
        job: &mut Job,
    ) -> Reply<ControlFlow<()>> {
        if !self.save(record, job).await? || !job.is_running() {
            return Ok(ControlFlow::Break(()));
        }
        let user = self.reload_user(user, job.client).await?;
        let user =
            &user.ok_or_else(|| ConsoleError::signed_out("The access key is no longer valid."))?;
        let page = self.list(user, &job.folder, &job.after, PAGE_SIZE).await?;
        let last = page.objects.last().map(|it| it.key.clone());
        if job.stage == Stage::Counting {
            job.total += page.objects.len() as u64;
            match last.filter(|_| !page.is_last) {
                Some(last) => job.after = last,
                None => (job.stage, job.after) = (Stage::Deleting, String::new()),
            }
            return Ok(ControlFlow::Continue(()));
        }
        let flow = self.delete_page(user, record, job, &page.objects).await?;
        if page.is_last && last.is_none_or(|last| last == job.after) {
            job.stage = Stage::Done;
        }
        Ok(flow)
    }

    /// Deletes the objects of a listing in order, until the listing is older than
    /// `LISTING_LIFETIME`.
    async fn delete_page(
        &self,
        user: &User,
        record: &mut ConsoleRecord,
        job: &mut Job,
        objects: &[ListedObject],
    ) -> Reply<ControlFlow<()>> {
        let (bucket, as_of_ms) = (&job.folder.bucket.clone(), job.as_of_ms);
        let delete = |object| {
            with_retries(ATTEMPTS, move || {
                self.delete(user, bucket, object, as_of_ms)
            })
        };
        let deletes: Vec<_> = objects.iter().map(delete).collect();
        let fresh = stream::iter(deletes).take_until(sleep(LISTING_LIFETIME));
        let mut results = pin!(
            fresh
                .buffered(MAX_CONCURRENT_DELETES)
                .zip(stream::iter(objects))
        );
        // The position must not advance past a delete that needs a retry. The objects that remain
        // after it are listed again.
        let mut has_gap = false;
        loop {
            let deadline = Instant::now() + SAVE_EVERY;
            while let Ok(next) = timeout_at(deadline, results.next()).await {
                let Some((is_deleted, object)) = next else {
                    return Ok(ControlFlow::Continue(()));
                };
                has_gap |= is_deleted.as_ref().is_err_and(ConsoleError::is_temporary);
                match has_gap {
                    true => job.deleted += u64::from(is_deleted.unwrap_or(false)),
                    false => job.record_delete(&object.key, is_deleted),
                }
            }
            if !self.save(record, job).await? {
                return Ok(ControlFlow::Break(()));
            }
        }
    }

    /// Deletes an object. Returns false if it is newer than `as_of_ms`, which is checked when the
    /// delete commits.
    ///
    /// The delete also has an ETag condition. That detects an object that was replaced by a
    /// replica, which keeps its original date and so may look old. The condition needs permission
    /// to read the object, so after a 403 the delete is repeated without it.
    async fn delete(
        &self,
        user: &User,
        bucket: &str,
        object: &ListedObject,
        as_of_ms: u64,
    ) -> Reply<bool> {
        if object.modified_ms > as_of_ms {
            return Ok(false);
        }
        let mut unconditional = s3_head(Method::DELETE, bucket, &object.key, &[])?;
        unconditional
            .extensions
            .insert(WrittenBy(Timestamp::from_ms(as_of_ms)));
        let mut conditional = unconditional.clone();
        let etag = HeaderValue::try_from(&object.etag).map_err(ConsoleError::internal)?;
        conditional.headers.insert(IF_MATCH, etag);
        let result = match self.call_s3(user, conditional).await.map(drop) {
            Err(error) if error.status == StatusCode::FORBIDDEN => {
                self.call_s3(user, unconditional).await.map(drop)
            }
            result => result,
        };
        match result {
            Err(error) if error.status == StatusCode::PRECONDITION_FAILED => Ok(false),
            Err(error) if error.code != "NoSuchKey" => Err(error),
            _ => Ok(true),
        }
    }
}
