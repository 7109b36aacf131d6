//! Starts an import, or previews it in a dry run.
//!
//! An *import* copies a bucket from another S3 service (the *source*) while clients already use it
//! here. The start checks that the bucket here is empty, copies the source's settings and stores
//! the job. A background worker then copies the objects.

use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use holdfast_gateway::request::Request;
use holdfast_metadata::identity::BucketContext;
use holdfast_metadata::imports::{
    ImportJob, ImportPhase, ImportProblem, Pass, SourceInfo, VolumeInfo,
};
use holdfast_metadata::model::Version;
use holdfast_s3::name::BucketName;
use holdfast_s3_client::{ListRequest, Marker};
use http::Method;

use super::choices::unknown_lock_reason;
use super::source::Source;
use crate::Engine;
use crate::remote::{Remote, Result, TransferError};

/// Versions that one call of the dry run checks.
const PREVIEW_LEN: usize = 250;

/// The operator's choices.
pub struct ImportOptions {
    /// The bucket here.
    pub bucket: BucketName,
    /// The bucket at the source.
    pub source_bucket: BucketName,
    /// Settings to leave out, by the name of their subresource.
    pub skipped_settings: Vec<String>,
    /// Whether writes and deletes are also sent to the source.
    pub mirrors_back: bool,
}

impl ImportOptions {
    fn is_current_only(&self) -> bool {
        self.skipped_settings.iter().any(|it| it == "versioning")
    }
}

/// One page of a dry run.
#[derive(Default)]
pub struct ImportPreview {
    /// Differences that the operator should know; only on the first page.
    pub notes: Vec<String>,
    /// Reasons why the import would not start; only on the first page.
    pub obstacles: Vec<String>,
    /// Number of versions and delete markers.
    pub versions: u64,
    /// Their total size.
    pub bytes: u64,
    /// The keys that can't be imported.
    pub problems: Vec<ImportProblem>,
    /// The marker and the token of the next page.
    pub next: Option<(String, Option<String>)>,
}

impl Source {
    pub(super) async fn connect(
        engine: &Engine,
        remote: Arc<Remote>,
        options: &ImportOptions,
    ) -> Result<Self> {
        if options.mirrors_back && remote.volume.is_some() {
            return Err(TransferError::Refused(
                "MinIO's volume is read-only, so it can't be a mirror: leave --mirror-back out, or import from a running MinIO".to_owned(),
            ));
        }
        let (name, remote_name) = (options.bucket.clone(), options.source_bucket.as_str());
        let facts = SourceInfo {
            bucket: (options.source_bucket != name).then(|| remote_name.to_owned()),
            skipped_settings: options.skipped_settings.clone(),
            ..SourceInfo::default()
        };
        let mut source = Self::new(engine, remote, name, remote_name, facts).await?;
        source.is_versioned = !options.is_current_only() && source.read_versioning().await?;
        source.probe().await?;
        let head = source.request(Method::HEAD, "").send().await?;
        source.is_unsorted = head
            .header("server")
            .is_some_and(|it| it.starts_with("SeaweedFS"));
        if source.is_unsorted && source.is_versioned {
            return Err(TransferError::Refused(
                "SeaweedFS skips keys when it lists versions page by page: import the current objects with --skip-setting versioning".to_owned(),
            ));
        }
        (source.facts.clock_ahead_ms, source.facts.has_whole_seconds) =
            source.read_clock(&engine.metadata).await?;
        source.began_ms = source.facts.source_time_ms(engine.metadata.now_ms());
        Ok(source)
    }

    async fn problem_of(&self, version: Version) -> Option<ImportProblem> {
        let read = async {
            let (description, _) = self.open(Method::HEAD, &version).await?;
            if self.remote.volume.is_some() || description.class.is_some_and(|it| it.is_archive()) {
                drop(self.read(&version, 0..version.size.min(1)).await?);
            }
            match description.unknown_lock {
                Some(headers) => Err(TransferError::Refused(unknown_lock_reason(&headers))),
                None => Ok(()),
            }
        };
        let error = read
            .await
            .err()
            .filter(|it| !matches!(it, TransferError::Changed))?;
        Some(ImportProblem {
            key: String::from_utf8_lossy(&version.key).into_owned(),
            reason: error.to_string(),
        })
    }
}

// These futures are boxed, so that they are compiled here and not by their callers.
impl Engine {
    /// Checks one page of the source, and changes nothing.
    pub fn preview_import(
        &self,
        remote: Arc<Remote>,
        options: ImportOptions,
        from: Option<(String, Option<String>)>,
    ) -> BoxFuture<'_, Result<ImportPreview>> {
        Box::pin(async move {
            let source = Source::connect(self, remote, &options)
                .await?
                .in_background();
            let mut preview = ImportPreview::default();
            if from.is_none() {
                let existing = self.empty_bucket(&options).await;
                let usable = existing.as_ref().ok().and_then(Option::as_deref);
                let settings = source
                    .read_settings(self, usable.map(|it| it.bucket.id))
                    .await?;
                (preview.notes, preview.obstacles) = (settings.notes, settings.obstacles);
                preview
                    .obstacles
                    .extend(existing.err().map(|it| it.to_string()));
            }
            let (key, token) = from.unwrap_or_default();
            let page = source
                .list(
                    ListRequest {
                        limit: PREVIEW_LEN,
                        ..source.list_all_request()
                    },
                    &Marker { key, token },
                )
                .await?;
            let mut versions: Vec<_> = page
                .keys
                .into_iter()
                .flat_map(|(key, it)| source.versions(&key, it))
                .collect();
            (preview.versions, preview.bytes) = (
                versions.len() as u64,
                versions.iter().map(|it| it.size).sum(),
            );
            versions.retain(|it| !it.is_delete_marker);
            let problems = stream::iter(versions)
                .map(|it| source.problem_of(it))
                .buffered(source.remote.parallel);
            preview.problems = problems
                .filter_map(std::future::ready)
                .boxed()
                .collect()
                .await;
            preview.next = page.next.map(|it| (it.key, it.token));
            Ok(preview)
        })
    }

    /// Creates the bucket unless it exists, gives it the source's settings, and starts the import.
    /// Returns notes for the operator about the settings that differ from the source's.
    pub fn start_import(
        &self,
        link: String,
        options: ImportOptions,
    ) -> BoxFuture<'_, Result<Vec<String>>> {
        Box::pin(async move {
            let existing = self.empty_bucket(&options).await?;
            let mut source = Source::connect(self, self.remote(&link).await?, &options).await?;
            let settings = source
                .read_settings(self, existing.as_ref().map(|it| it.bucket.id))
                .await?;
            if !settings.obstacles.is_empty() {
                return Err(TransferError::Refused(settings.obstacles.join("; ")));
            }
            source.facts.url = self.url_of(&link).await?;
            source.facts.created = source.read_created().await?;
            match &source.remote.volume {
                None => source.facts.hides_keys = source.is_minio().await?,
                Some(volume) => {
                    source.facts.volume = Some(VolumeInfo {
                        activity: volume.activity().await?.stamp,
                        ..VolumeInfo::default()
                    });
                }
            }
            source.bucket = match &existing {
                Some(found) => found.bucket.id,
                None => {
                    self.gateway
                        .own_bucket(
                            &Request::internal("import", "import", self.now()),
                            &source.name,
                        )
                        .await?
                        .bucket
                        .id
                }
            };
            let job = ImportJob {
                phase: ImportPhase::Counting,
                region: self.metadata.region().clone(),
                is_versioned: source.is_versioned,
                is_current_only: options.is_current_only() || source.is_unsorted,
                is_unsorted: source.is_unsorted,
                was_copied: false,
                allows_empty: false,
                awaited_keys: Vec::new(),
                newest_listed_ms: None,
                source_began_ms: source.began_ms,
                total_versions: 0,
                total_bytes: 0,
                source: source.facts.clone(),
                pass: Pass {
                    began_ms: self.metadata.now_ms(),
                    is_after_switch: source.facts.volume.is_some(),
                    ..Pass::default()
                },
            };
            let start = async {
                let (notes, seen) = self.store_settings(&source, settings).await?;
                self.metadata
                    .start_import(source.name.as_str(), &link, job, seen, options.mirrors_back)
                    .await?;
                Ok(notes)
            };
            let started = start.await;
            if started.is_err() && existing.is_none() {
                // Delete the bucket that was just created. To clients, an empty bucket would look
                // as if their data were gone.
                let _kept_if_in_use = self.metadata.delete_bucket(source.name.as_str()).await;
            }
            started
        })
    }

    /// Returns the target bucket after checking that it can take an import, or `None` if it does
    /// not exist yet.
    async fn empty_bucket(&self, options: &ImportOptions) -> Result<Option<Arc<BucketContext>>> {
        let name = &options.bucket;
        let Some(found) = self
            .metadata
            .request_context(None, Some(name.as_str()))
            .await?
            .bucket
        else {
            return Ok(None);
        };
        self.gateway
            .as_owner(name, found.bucket.id)
            .await?
            .0
            .check_region(&found.bucket)?;
        self.metadata
            .check_importable(&found.bucket, options.mirrors_back)
            .await?;
        Ok(Some(found))
    }
}
