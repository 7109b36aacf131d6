//! Deletes a folder in the background.
//!
//! The process that took the request counts the objects, then deletes them with the user's key, and records its
//! position after each page. If the record stands still, the next process that is asked for the user's jobs continues
//! from there. A process stops as soon as the record is not as it left it, which is also how a job is cancelled.

use std::time::Duration;

use axum::body::Body;
use futures::{StreamExt as _, stream};
use holdfast_metadata::console::{ConsoleRecord, RecordKind};
use http::header::IF_MATCH;
use http::{HeaderValue, Method, StatusCode};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::Console;
use crate::error::{ConsoleError, Reply, json, to_json};
use crate::listing::{Folder, Listed};
use crate::request::{ApiRequest, Client, read_json};
use crate::user::{User, s3_head};

/// Jobs of one key, finished ones included.
const MAX_JOBS: usize = 50;
const KEPT_MS: u64 = 30 * 24 * 3600 * 1000;
/// A job that has recorded nothing for so long is taken over.
const STALLED_MS: u64 = 20_000;
const COUNT_PAGE: usize = 1000;
const DELETE_PAGE: usize = 256;
const DELETES_AT_ONCE: usize = 32;
/// Tries of one request that gets 5xx, as it does from a rate limit.
const ATTEMPTS: u32 = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Stage {
    Counting,
    Deleting,
    Done,
    Failed,
}

/// The detail of a record.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Job {
    #[serde(flatten)]
    folder: Folder,
    client: Client,
    stage: Stage,
    started_ms: u64,
    updated_ms: u64,
    /// The last key that this stage has passed.
    after: String,
    total: u64,
    deleted: u64,
    /// Objects that were written after the job began.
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
}

#[derive(Serialize)]
struct JobView {
    id: String,
    #[serde(flatten)]
    job: Job,
}

impl Console {
    pub(crate) async fn start_job(&self, user: &User, body: Body) -> Reply {
        let folder: Folder = read_json(body).await?;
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
            owner: user.access_key().to_owned(),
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

    /// Stops a job after its current page, and removes it from the list.
    pub(crate) async fn end_job(&self, user: &User, request: &ApiRequest) -> Reply {
        while let Some(record) = self.own_record(user, RecordKind::Job, request).await? {
            self.metadata().remove_console_record(&record).await?;
        }
        Ok(json(&()))
    }

    async fn jobs_of(&self, user: &User) -> Reply<Vec<(ConsoleRecord, Job)>> {
        let records =
            self.metadata()
                .console_records(RecordKind::Job, user.access_key(), None, MAX_JOBS);
        let parsed = |record: ConsoleRecord| {
            let job = serde_json::from_str(&record.detail).map_err(ConsoleError::internal)?;
            Ok((record, job))
        };
        records.await?.into_iter().map(parsed).collect()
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

    /// False if the job was cancelled or taken over.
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
            match self.step(&record.owner, &mut job).await {
                Err(error) if error.status.is_server_error() => return Err(error),
                Err(error) => (job.stage, job.error) = (Stage::Failed, Some(error.message)),
                Ok(()) => {}
            }
            if !self.save(&mut record, &mut job).await? {
                break;
            }
        }
        Ok(())
    }

    async fn step(&self, access_key: &str, job: &mut Job) -> Reply<()> {
        let user = self.user(access_key, job.client).await?;
        let user =
            &user.ok_or_else(|| ConsoleError::signed_out("The access key is no longer valid."))?;
        let is_counting = job.stage == Stage::Counting;
        let limit = if is_counting { COUNT_PAGE } else { DELETE_PAGE };
        let page = retried(|| self.list(user, &job.folder, &job.after, limit)).await?;
        match is_counting {
            true => job.total += page.objects.len() as u64,
            false => self.delete_page(user, job, &page.objects).await?,
        }
        match page.objects.last().filter(|_| !page.is_last) {
            Some(last) => job.after.clone_from(&last.key),
            None if is_counting => (job.stage, job.after) = (Stage::Deleting, String::new()),
            None => job.stage = Stage::Done,
        }
        Ok(())
    }

    async fn delete_page(&self, user: &User, job: &mut Job, objects: &[Listed]) -> Reply<()> {
        let older: Vec<&Listed> = objects
            .iter()
            .filter(|it| it.modified_ms <= job.started_ms)
            .collect();
        let bucket = &job.folder.bucket;
        let deletes: Vec<_> = older
            .iter()
            .map(|it| retried(|| self.delete(user, bucket, it)))
            .collect();
        let results: Vec<Reply<()>> = stream::iter(deletes)
            .buffered(DELETES_AT_ONCE)
            .collect()
            .await;
        job.kept += (objects.len() - older.len()) as u64;
        for (object, result) in older.iter().zip(results) {
            match result {
                Err(error) if error.status.is_server_error() => return Err(error),
                Err(error) if error.status == StatusCode::PRECONDITION_FAILED => job.kept += 1,
                Err(error) if error.status != StatusCode::NOT_FOUND => {
                    job.refused += 1;
                    job.error
                        .get_or_insert(format!("{}: {}", object.key, error.message));
                }
                _ => job.deleted += 1,
            }
        }
        Ok(())
    }

    /// Deletes the object unless it was replaced since it was listed. That condition needs the right to read it.
    async fn delete(&self, user: &User, bucket: &str, object: &Listed) -> Reply<()> {
        let plain = s3_head(Method::DELETE, bucket, &object.key, &[])?;
        let mut conditional = plain.clone();
        let etag = HeaderValue::try_from(&object.etag).map_err(ConsoleError::internal)?;
        conditional.headers.insert(IF_MATCH, etag);
        match self.call_s3(user, conditional).await {
            Err(error) if error.status == StatusCode::FORBIDDEN => {
                self.call_s3(user, plain).await.map(drop)
            }
            result => result.map(drop),
        }
    }
}

async fn retried<T, F: Future<Output = Reply<T>>>(request: impl Fn() -> F) -> Reply<T> {
    for attempt in 1..ATTEMPTS {
        match request().await {
            Err(error) if error.status.is_server_error() => {}
            result => return result,
        }
        tokio::time::sleep(Duration::from_millis(250) * attempt).await;
    }
    request().await
}
