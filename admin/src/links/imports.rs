//! Live imports of buckets from another S3 service.

use holdfast_links::workers::{self, IMPORT};
use holdfast_links::{ImportOptions, ImportStep, TransferError};
use holdfast_metadata::MetadataError;
use holdfast_metadata::cluster::SeenProcess;
use holdfast_metadata::imports::{Import, ImportJob, ImportPhase, ImportProblem};
use holdfast_metadata::model::Bucket;
use holdfast_s3::name::ObjectKey;
use holdfast_types::Region;
use serde::{Deserialize, Serialize};

use super::registry::{self, LinkFields};
use super::routes::KeyProblem;
use crate::endpoint::endpoints;
use crate::error::AdminError;
use crate::findings::RegionState;
use crate::route::{Call, Reply};
use crate::snapshots::find_bucket;
use crate::{Admin, api, buckets};

endpoints! {
    /// Lists the buckets of another store.
    FindImportBuckets: POST "/admin/v1/import-source/buckets",
        LinkFields => SourceBucketsView, source_buckets, all_rights(), slow();
    /// Lists the buckets at a link; none if its key may not list them.
    ListLinkBuckets(name): GET "/admin/v1/links/{name}/buckets",
        () => SourceBucketsView, link_buckets, all_rights(), slow();
    /// Checks one page of a bucket of another store, and changes nothing.
    PreviewImport: POST "/admin/v1/import-source/preview",
        PreviewRequest => PreviewView, preview, all_rights(), slow();
    /// Starts to import a bucket. Clients can use it from then on.
    StartImport(name): PUT "/admin/v1/imports/{name}",
        NewImport => StartedView, start, created(), all_rights(), slow();
    /// Lists the imports with their progress.
    ListImports: GET "/admin/v1/imports",
        () => ImportsView, list;
    /// Starts the next `step` of an import: `sync`, `verify`, `finish` or `stop`. `add` only names keys.
    AdvanceImport(name): POST "/admin/v1/imports/{name}",
        ImportOrder => ImportView, advance, accepted(), all_rights(), slow();
}

/// The buckets of another store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SourceBucketsView {
    /// Their names.
    pub buckets: Vec<String>,
}

/// A page of a dry run to make.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PreviewRequest {
    /// The other store.
    pub source: LinkFields,
    /// Its bucket.
    pub bucket: String,
    /// The bucket's name here, if it differs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target_bucket: Option<String>,
    /// Settings to leave out, such as `lifecycle`.
    #[serde(default)]
    pub skip_settings: Vec<String>,
    /// Whether the import would have a mirror.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub mirror_back: bool,
    /// The `next` of the page before.
    pub after: Option<String>,
}

/// A page of a dry run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PreviewView {
    /// How the bucket's settings will differ; only on the first page.
    pub notes: Vec<String>,
    /// Reasons why the import would not start; likewise.
    pub obstacles: Vec<String>,
    /// Versions and delete markers.
    pub versions: u64,
    /// Their size.
    pub bytes: u64,
    /// Those that can't be imported.
    pub problems: Vec<KeyProblem>,
    /// `null` on the last page.
    pub next: Option<String>,
}

/// An import to start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewImport {
    /// The link that has the bucket.
    pub link: String,
    /// The bucket's name there, if it differs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_bucket: Option<String>,
    /// Settings to leave out, such as `lifecycle`.
    #[serde(default)]
    pub skip_settings: Vec<String>,
    /// Whether writes and deletes are also sent to the source.
    #[serde(default)]
    pub mirror_back: bool,
}

/// An import that has started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StartedView {
    /// How the bucket's settings differ from the source's.
    pub notes: Vec<String>,
}

/// The next step of an import.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(tag = "step", rename_all = "snake_case", deny_unknown_fields)]
pub enum ImportOrder {
    /// Copies what is missing or was changed at the source.
    Sync {
        /// Also compares metadata, tags, locks and bytes.
        #[serde(default)]
        deep: bool,
        /// Removes imported versions that the source has deleted.
        #[serde(default)]
        delete: bool,
        /// Accepts that the source's bucket has become empty.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        allow_empty: bool,
        /// No client writes to the source any more, so reads need not consult it after this sync.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        switched: bool,
    },
    /// Makes later steps include keys that the source does not list.
    Add {
        /// The keys.
        keys: Vec<String>,
    },
    /// Compares both sides.
    Verify {
        /// Only their listings.
        #[serde(default)]
        quick: bool,
    },
    /// After a verification: compares all but the bytes again, and makes the bucket an ordinary one.
    Finish,
    /// Ends the import and its mirror, even if objects have not arrived.
    Stop,
}

/// All imports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ImportsView {
    /// The oldest bucket first.
    pub imports: Vec<ImportView>,
}

/// An import, with the results of its running or last pass.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ImportView {
    /// The bucket.
    pub bucket: String,
    /// The source; `null` once it is no longer read.
    pub link: Option<String>,
    /// The source's address at the last step.
    pub source_url: Option<String>,
    /// The bucket's name at the source, if it differs.
    pub source_bucket: Option<String>,
    /// Whether the source serves keys that it does not list, as MinIO does.
    #[serde(default)]
    pub source_hides_keys: bool,
    /// The region whose workers copy.
    #[serde(default)]
    pub region: String,
    /// `counting`, `copying`, `copied`, `verifying`, `verified`, `differs`, `finishing`, `locking`, `finished` or `stopping`.
    #[cfg_attr(test, schemars(with = "String"))]
    pub phase: ImportPhase,
    /// Versions and delete markers that the pass has handled.
    pub versions_done: u64,
    /// All of the source; 0 while they are counted.
    pub versions_total: u64,
    /// The size of `versions_done`, and the bytes received of the next versions.
    pub bytes_done: u64,
    /// The size of `versions_total`.
    pub bytes_total: u64,
    /// An estimate, from the pass's speed in the last minute.
    pub left_seconds: Option<u64>,
    /// Imported versions that the source has deleted since, and that are still here.
    pub deleted_at_source: u64,
    /// Those that the pass has removed here.
    #[serde(default)]
    pub removed: u64,
    /// Keys and settings that are missing or differ.
    pub problems: u64,
    /// The first of those. The bucket's differences have all.
    pub first_problems: Vec<KeyProblem>,
    /// Why the pass is waiting.
    pub error: Option<String>,
}

impl ImportView {
    pub(crate) fn new(import: Import) -> Self {
        let (job, tally) = (&import.job, import.job.pass.tally.clone());
        let is_moving = job.phase.is_running() && job.pass.error.is_none();
        // The totals are those of the pass before, and the source may have grown since.
        let total = |known: u64, done| {
            if job.phase == ImportPhase::Counting {
                known
            } else {
                known.max(done)
            }
        };
        Self {
            phase: job.phase,
            source_url: job.source.url.clone(),
            source_bucket: job.source.bucket.clone(),
            source_hides_keys: job.source.hides_keys,
            versions_done: tally.versions,
            versions_total: total(job.total_versions, tally.versions),
            bytes_done: tally.bytes,
            bytes_total: total(job.total_bytes, tally.bytes),
            left_seconds: job.pass.left_seconds.filter(|_| is_moving),
            deleted_at_source: tally.deleted_at_source,
            removed: tally.removed,
            region: job.region.to_string(),
            problems: tally.problems,
            first_problems: key_problems(tally.first_problems),
            error: job.pass.error.clone(),
            bucket: import.name,
            link: import.link,
        }
    }

    /// The reason why the import waits, if it belongs to another region than this worker's and no worker runs there.
    pub(crate) fn missing_worker(
        &self,
        processes: &[SeenProcess],
        (own, first): (&Region, &Region),
    ) -> Option<String> {
        let mut regions = workers::regions_with_workers(processes, first).chain([own]);
        let step = match self.phase {
            ImportPhase::Verifying => "verify",
            ImportPhase::Finishing | ImportPhase::Locking => "finish",
            ImportPhase::Stopping => "stop",
            _ => "sync",
        };
        (self.phase.is_running() && regions.all(|it| it.as_str() != self.region)).then(|| format!(
            "region {} has no running worker. To continue in another region, run `holdfast admin import {step} {}` there", self.region, self.bucket))
    }
}

fn key_problems(problems: Vec<ImportProblem>) -> Vec<KeyProblem> {
    problems
        .into_iter()
        .map(|it| KeyProblem {
            key: it.key,
            reason: it.reason,
        })
        .collect()
}

fn options(
    bucket: &str,
    source_bucket: &str,
    skipped_settings: Vec<String>,
    mirrors_back: bool,
) -> Reply<ImportOptions> {
    Ok(ImportOptions {
        bucket: buckets::parse_name(bucket)?,
        source_bucket: buckets::parse_name(source_bucket)?,
        skipped_settings,
        mirrors_back,
    })
}

async fn source_buckets(
    _: &Admin,
    call: &Call<api::FindImportBuckets>,
) -> Reply<SourceBucketsView> {
    let buckets = call.body()?.open().await?.buckets().await?;
    let refused =
        || AdminError::invalid("the key may not list the buckets of the other store: name them");
    Ok(SourceBucketsView {
        buckets: buckets.ok_or_else(refused)?,
    })
}

async fn link_buckets(
    admin: &Admin,
    call: &Call<api::ListLinkBuckets>,
) -> Reply<SourceBucketsView> {
    let link = registry::require(admin, &call.params.name).await?;
    let buckets = admin.links.remote(&link.name).await?.buckets().await?;
    Ok(SourceBucketsView {
        buckets: buckets.unwrap_or_default(),
    })
}

async fn preview(admin: &Admin, call: &Call<api::PreviewImport>) -> Reply<PreviewView> {
    let request = call.body()?;
    let from = request
        .after
        .as_deref()
        .map(serde_json::from_str)
        .transpose();
    let from = from.map_err(|_| AdminError::invalid("`after` is not the `next` of a page"))?;
    let options = options(
        request.target_bucket.as_ref().unwrap_or(&request.bucket),
        &request.bucket,
        request.skip_settings,
        request.mirror_back,
    )?;
    let page = admin
        .links
        .preview_import(request.source.open().await?, options, from)
        .await?;
    Ok(PreviewView {
        notes: page.notes,
        obstacles: page.obstacles,
        versions: page.versions,
        bytes: page.bytes,
        problems: key_problems(page.problems),
        next: page.next.map(|next| serde_json::json!(next).to_string()),
    })
}

async fn start(admin: &Admin, call: &Call<api::StartImport>) -> Reply<StartedView> {
    let (name, new) = (&call.params.name, call.body()?);
    call.note_body();
    let link = registry::require(admin, &new.link).await?.name;
    let notes = admin
        .links
        .start_import(
            link,
            options(
                name,
                new.source_bucket.as_ref().unwrap_or(name),
                new.skip_settings,
                new.mirror_back,
            )?,
        )
        .await?;
    // An import worker in another process finds the change at its next poll.
    let _runs_here = admin.upkeep.workers.wake(IMPORT);
    tracing::info!(bucket = name, link = new.link, "started an import");
    Ok(StartedView { notes })
}

async fn list(admin: &Admin, call: &Call<api::ListImports>) -> Reply<ImportsView> {
    let (metadata, regions) = (
        &admin.metadata,
        (&admin.facts.region, &admin.facts.first_region),
    );
    let (imports, processes, paused) = tokio::try_join!(
        metadata.imports(None),
        metadata.processes(),
        workers::pause_notice(metadata, IMPORT)
    )?;
    let imports = imports
        .into_iter()
        .filter(|it| !it.name.is_empty())
        .map(|import| {
            let mut view = ImportView::new(import);
            let paused = paused.clone().filter(|_| view.phase.is_running());
            if let Some(reason) = view.missing_worker(&processes, regions).or(paused) {
                (view.error, view.left_seconds) = (Some(reason), None);
            }
            view
        });
    let mut imports: Vec<_> = imports.collect();
    let mut filter = call.caller()?.key_filter(&admin.metadata);
    for view in &mut imports {
        for it in &mut view.first_problems {
            filter
                .hide(&view.bucket, [&mut it.key, &mut it.reason])
                .await?;
        }
    }
    Ok(ImportsView { imports })
}

async fn advance(admin: &Admin, call: &Call<api::AdvanceImport>) -> Reply<ImportView> {
    let (bucket, order) = (find_bucket(admin, &call.params.name).await?, call.body()?);
    call.note_body();
    let (metadata, name) = (&admin.metadata, &bucket.name);
    loop {
        let import = metadata.imports(Some(bucket.id)).await?.pop();
        let import =
            import.ok_or_else(|| AdminError::not_found(format!("bucket {name} has no import")))?;
        let step = match order {
            ImportOrder::Add { keys } => return add_keys(admin, import, keys).await,
            ImportOrder::Sync {
                deep,
                delete,
                allow_empty,
                switched,
            } => ImportStep::Sync {
                deep,
                delete,
                allow_empty,
                switched,
            },
            ImportOrder::Verify { quick } => ImportStep::Verify { quick },
            ImportOrder::Finish => ImportStep::Finish,
            ImportOrder::Stop => ImportStep::Stop,
        };
        let planned = match admin.links.plan_import_step(import.clone(), step).await {
            Err(TransferError::Refused(reason)) => return Err(AdminError::exists(reason)),
            planned => planned?,
        };
        let Some(mut import) = planned else {
            return Ok(ImportView::new(import));
        };
        // So an import outlives the loss of the region that began it.
        if bucket.admits(metadata.region()) {
            import.job.region = metadata.region().clone();
        }
        check_regions(admin, &bucket, &import.job).await?;
        match metadata.begin_import_phase(&import).await {
            Err(MetadataError::SourceChanged) => {}
            begun => {
                begun?;
                // An import worker in another process finds the change at its next poll.
                let _runs_here = admin.upkeep.workers.wake(IMPORT);
                return Ok(ImportView::new(import));
            }
        }
    }
}

/// Copies in a region that is declared down don't count, and those in an offline one may never be readable again.
async fn check_regions(admin: &Admin, bucket: &Bucket, job: &ImportJob) -> Reply<()> {
    let down = admin.metadata.regions_down().await?;
    let is_down = |region: &Region| down.iter().any(|(name, _)| name == region);
    if job.phase == ImportPhase::Copying && is_down(&job.region) {
        return Err(AdminError::exists(format!(
            "region {0} is declared down, so copies there would not count: use an endpoint in another region, or run \
             `holdfast admin region up {0}`",
            job.region
        )));
    }
    if job.phase != ImportPhase::Finishing {
        return Ok(());
    }
    let drives = admin.drives_of_all_regions();
    for region in admin.regions().await? {
        if bucket.admits(&region)
            && !is_down(&region)
            && RegionState::of(&region, &drives) == RegionState::Offline
        {
            return Err(AdminError::exists(format!(
                "region {region} is offline, and may have the only copies of objects in bucket {0}: wait until it is back, \
                 or run `holdfast admin region down {region}` and then `import sync {0}` in another region",
                bucket.name
            )));
        }
    }
    Ok(())
}

async fn add_keys(admin: &Admin, import: Import, keys: Vec<String>) -> Reply<ImportView> {
    if let Some(key) = keys.iter().find(|it| ObjectKey::parse(it).is_err()) {
        return Err(AdminError::invalid(format!(
            "{key:?} is no key: a key has 1 to {} bytes",
            ObjectKey::MAX_LEN
        )));
    }
    if import.job.phase == ImportPhase::Finishing || import.job.phase.is_detached() {
        return Err(AdminError::exists(format!(
            "the import of bucket {} is ending or has ended: copy these keys with a client",
            import.name
        )));
    }
    admin
        .metadata
        .name_import_keys(import.bucket, keys.into_iter().collect())
        .await?;
    Ok(ImportView::new(import))
}
