//! Deletes a folder in the background.
//!
//! The process that took the request counts the objects, then deletes them with the user's key, and records its
//! position several times a second. If the record stands still, the next process that is asked for the user's jobs
//! continues from there. A process stops as soon as the record is not as it left it, which is also how a job is stopped.

use std::ops::ControlFlow;
use std::time::Duration;

use axum::body::Body;
use futures::{StreamExt as _, stream};
use holdfast_metadata::console::{ConsoleRecord, RecordKind};
use http::header::IF_MATCH;
use http::{HeaderValue, Method, StatusCode};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use crate::Console;
use crate::error::{ConsoleError, Reply, json, to_json};
use crate::listing::{Folder, Listed};
use crate::request::{ApiRequest, Client, read_json};
use crate::user::{User, retried, s3_head};

/// Jobs of one key, finished ones included.
const MAX_JOBS: usize = 50;
const KEPT_MS: u64 = 30 * 24 * 3600 * 1000;
/// A job that has recorded nothing for so long is taken over.
const STALLED_MS: u64 = 20_000;
const PAGE: usize = 1000;
const DELETES_AT_ONCE: usize = 32;
/// Also the longest time for which deletes are sent after the user has stopped the job.
const SAVE_EVERY: Duration = Duration::from_millis(250);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Stage {
    Counting,
    Deleting,
    Done,
    /// By the user, or by an error.
    Stopped,
}

#[derive(Deserialize)]
struct NewJob {
    #[serde(flatten)]
    folder: Folder,
    /// When the user was shown what the folder holds.
    as_of_ms: Option<u64>,
}

/// The detail of a record.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Job {
    #[serde(flatten)]
    folder: Folder,
    client: Client,
    stage: Stage,
    started_ms: u64,
    /// Objects that were written later are kept.
    as_of_ms: u64,
    updated_ms: u64,
    /// The last key that this stage has passed.
    after: String,
    total: u64,
    deleted: u64,
    /// Objects that were written after `as_of_ms`.
    kept: u64,
    /// Objects that S3 refused to delete.
    refused: u64,
    /// The first refusal, or why the job failed.
    error: Option<String>,
}

impl Job {
    const fn is_running(&self) -> bool {
        matches!(self.stage, Stage::Counting | Stage::Deleting)
    }

    fn of(record: &ConsoleRecord) -> Reply<Self> {
        serde_json::from_str(&record.detail).map_err(ConsoleError::internal)
    }

    /// Counts the result of a delete, and moves past its key.
    fn pass(&mut self, key: &str, is_deleted: Reply<bool>) -> Reply<()> {
        match is_deleted {
            Ok(true) => self.deleted += 1,
            Ok(false) => self.kept += 1,
            Err(error) if error.status.is_server_error() => return Err(error),
            Err(error) => {
                self.refused += 1;
                self.error
                    .get_or_insert(format!("{key}: {}", error.message));
            }
        }
        key.clone_into(&mut self.after);
        Ok(())
    }
}

#[derive(Serialize)]
struct JobView {
    id: String,
    #[serde(flatten)]
    job: Job,
}

impl Console {
    pub(crate) async fn start_job(&self, user: &User, body: Body) -> Reply {
        let NewJob { folder, as_of_ms } = read_json(body).await?;
        if !folder.prefix.is_empty() && !folder.prefix.ends_with('/') {
            return Err(ConsoleError::invalid(
                "The name of a folder ends with a slash.",
            ));
        }
        self.list(user, &folder, "", 1).await?;
        self.make_room_for_a_job(user).await?;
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
            expires_ms: now_ms + KEPT_MS,
            detail: to_json(&job),
        };
        self.metadata().add_console_record(record.clone()).await?;
        tracing::info!(
            id = record.id,
            bucket = job.folder.bucket,
            prefix = job.folder.prefix,
            "deleting a folder"
        );
        self.spawn(record.clone(), job.clone());
        Ok(json(&JobView { id: record.id, job }))
    }

    /// Lists the user's jobs, and takes over those that stand still.
    pub(crate) async fn jobs(&self, user: &User) -> Reply {
        let mut views = Vec::new();
        for (mut record, mut job) in self.jobs_of(user).await? {
            let is_stalled =
                job.is_running() && self.metadata().now_ms().abs_diff(job.updated_ms) > STALLED_MS;
            if is_stalled && self.save(&mut record, &mut job).await? {
                self.spawn(record.clone(), job.clone());
            }
            views.push(JobView { id: record.id, job });
        }
        Ok(json(&views))
    }

    /// Stops a job that runs, and removes any other from the list.
    pub(crate) async fn end_job(&self, user: &User, request: &ApiRequest) -> Reply {
        while let Some(mut record) = self.own_record(user, RecordKind::Job, request).await? {
            let mut job = Job::of(&record)?;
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
            .map(|it| Job::of(&it).map(|job| (it, job)))
            .collect()
    }

    async fn make_room_for_a_job(&self, user: &User) -> Reply<()> {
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

    /// False if the job was stopped or taken over.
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

    fn spawn(&self, record: ConsoleRecord, job: Job) {
        let console = self.clone();
        tokio::spawn(async move {
            console
                .parts
                .stop
                .run_until_cancelled(console.run(record, job))
                .await
        });
    }

    /// After a failure of the server the job is left as it is, to be taken over.
    async fn run(&self, mut record: ConsoleRecord, mut job: Job) -> Reply<()> {
        while job.is_running() {
            match self.step(&mut record, &mut job).await {
                Ok(ControlFlow::Continue(())) => {}
                Ok(ControlFlow::Break(())) => break,
                Err(error) if error.status.is_server_error() => return Err(error),
                Err(error) => (job.stage, job.error) = (Stage::Stopped, Some(error.message)),
            }
            if !self.save(&mut record, &mut job).await? {
                break;
            }
        }
        Ok(())
    }

    /// Works through one page. Breaks if the job was stopped or taken over.
    async fn step(&self, record: &mut ConsoleRecord, job: &mut Job) -> Reply<ControlFlow<()>> {
        let user = self.user_of_owner(&record.owner, job.client).await?;
        let user =
            &user.ok_or_else(|| ConsoleError::signed_out("The access key is no longer valid."))?;
        let page = retried(|| self.list(user, &job.folder, &job.after, PAGE)).await?;
        let is_counting = job.stage == Stage::Counting;
        if is_counting {
            job.total += page.objects.len() as u64;
        } else if self
            .delete_page(user, record, job, &page.objects)
            .await?
            .is_break()
        {
            return Ok(ControlFlow::Break(()));
        }
        match page.objects.last().filter(|_| !page.is_last) {
            Some(last) => job.after.clone_from(&last.key),
            None if is_counting => (job.stage, job.after) = (Stage::Deleting, String::new()),
            None => job.stage = Stage::Done,
        }
        Ok(ControlFlow::Continue(()))
    }

    async fn delete_page(
        &self,
        user: &User,
        record: &mut ConsoleRecord,
        job: &mut Job,
        objects: &[Listed],
    ) -> Reply<ControlFlow<()>> {
        let (bucket, as_of_ms) = (&job.folder.bucket.clone(), job.as_of_ms);
        let delete = |object| retried(move || self.delete(user, bucket, object, as_of_ms));
        let deletes: Vec<_> = objects.iter().map(delete).collect();
        let mut results = stream::iter(deletes)
            .buffered(DELETES_AT_ONCE)
            .zip(stream::iter(objects));
        loop {
            if !self.save(record, job).await? {
                return Ok(ControlFlow::Break(()));
            }
            let deadline = Instant::now() + SAVE_EVERY;
            while let Ok(next) = timeout_at(deadline, results.next()).await {
                let Some((is_deleted, object)) = next else {
                    return Ok(ControlFlow::Continue(()));
                };
                job.pass(&object.key, is_deleted)?;
            }
        }
    }

    /// False if the object is newer than `as_of_ms`, or was replaced since it was listed. The second check needs the
    /// right to read it.
    async fn delete(
        &self,
        user: &User,
        bucket: &str,
        object: &Listed,
        as_of_ms: u64,
    ) -> Reply<bool> {
        if object.modified_ms > as_of_ms {
            return Ok(false);
        }
        let plain = s3_head(Method::DELETE, bucket, &object.key, &[])?;
        let mut conditional = plain.clone();
        let etag = HeaderValue::try_from(&object.etag).map_err(ConsoleError::internal)?;
        conditional.headers.insert(IF_MATCH, etag);
        let result = match self.call_s3(user, conditional).await.map(drop) {
            Err(error) if error.status == StatusCode::FORBIDDEN => {
                self.call_s3(user, plain).await.map(drop)
            }
            result => result,
        };
        match result {
            Err(error) if error.status == StatusCode::PRECONDITION_FAILED => Ok(false),
            Err(error) if error.status != StatusCode::NOT_FOUND => Err(error),
            _ => Ok(true),
        }
    }
}
