//! Handlers that preview, start, list and advance imports. An *import* copies a bucket from another
//! S3 service while this store already serves it.
//!
//! A *link* is another S3 service, registered with its address and a key. *Late writes* are changes
//! at the source after the import has finished.

use holdfast_admin_api::api;
use holdfast_admin_api::links::imports::{
    ImportOrder, ImportView, ImportsView, LateWritesView, PreviewView, SourceBucketsView,
    StartedView, VolumeRequest,
};
use holdfast_links::workers::{self, IMPORT};
use holdfast_links::{ImportOptions, ImportStep, LateWrites, TransferError};
use holdfast_metadata::MetadataError;
use holdfast_metadata::imports::{Import, ImportPhase};
use holdfast_metadata::model::Bucket;
use holdfast_s3::name::ObjectKey;

use super::steps::plan;
use super::views::{import_view, key_problems, missing_worker};
use super::{registry, release};
use crate::buckets;
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, handlers};
use crate::links::registry::open_remote;
use crate::snapshots::find_bucket;
use crate::state::Admin;

handlers!(Admin: source_buckets, link_buckets, preview, start, list, advance, late_writes);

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
    let buckets = open_remote(call.body()?).await?.buckets().await?;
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

/// Parses the parameter `after` of a list whose cursors are JSON.
pub(super) fn cursor<T: serde::de::DeserializeOwned>(after: Option<&str>) -> Reply<Option<T>> {
    let parsed = after.map(serde_json::from_str).transpose();
    parsed.map_err(|_| AdminError::invalid("`after` is not the `next` of a page"))
}

async fn import_of(admin: &Admin, bucket: &Bucket) -> Reply<Import> {
    let import = admin.metadata.imports(Some(bucket.id)).await?.pop();
    import.ok_or_else(|| AdminError::not_found(format!("bucket {} has no import", bucket.name)))
}

async fn late_writes(admin: &Admin, call: &Call<api::FindLateWrites>) -> Reply<LateWritesView> {
    let import = import_of(admin, &find_bucket(admin, &call.params.name).await?).await?;
    if import.job.phase != ImportPhase::Finished {
        return Err(AdminError::conflict(format!(
            "the import of bucket {0} is not finished: `holdfast admin import verify {0}` finds the source's changes",
            import.name
        )));
    }
    let from = cursor(call.body()?.after.as_deref())?.unwrap_or_default();
    let (page, unreachable) = match admin.links.late_writes(import, from).await {
        Err(TransferError::Remote(error)) => (LateWrites::default(), Some(error.to_string())),
        page => (page?, None),
    };
    Ok(LateWritesView {
        keys: key_problems(page.keys),
        versions: page.versions,
        unreachable,
        next: page.next.map(|next| serde_json::json!(next).to_string()),
    })
}

async fn preview(admin: &Admin, call: &Call<api::PreviewImport>) -> Reply<PreviewView> {
    let request = call.body()?;
    let from = cursor(request.after.as_deref())?;
    let options = options(
        request.target_bucket.as_ref().unwrap_or(&request.bucket),
        &request.bucket,
        request.skip_settings,
        request.mirror_back,
    )?;
    let page = admin
        .links
        .preview_import(open_remote(request.source).await?, options, from)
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
    call.audit_body();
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
    let _woke_local_worker = admin.maintenance_control.workers.wake(IMPORT);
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
            let mut view = import_view(import);
            let paused = paused.clone().filter(|_| view.phase.is_running());
            if let Some(reason) = missing_worker(&view, &processes, regions).or(paused) {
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
    call.audit_body();
    let metadata = &admin.metadata;
    loop {
        let import = import_of(admin, &bucket).await?;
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
            ImportOrder::Release => match &import.link {
                Some(link) => {
                    let request = VolumeRequest {
                        buckets: vec![bucket.name.clone()],
                        ..Default::default()
                    };
                    release::start(admin, link, &request).await?;
                    return Ok(import_view(import_of(admin, &bucket).await?));
                }
                None => ImportStep::Release,
            },
            ImportOrder::Stop => ImportStep::Stop,
        };
        let Some(import) = plan(admin, &bucket, import.clone(), step).await? else {
            return Ok(import_view(import));
        };
        match metadata.begin_import_phase(&import).await {
            Err(MetadataError::SourceChanged) => {}
            begun => {
                begun?;
                // An import worker in another process finds the change at its next poll.
                let _woke_local_worker = admin.maintenance_control.workers.wake(IMPORT);
                return Ok(import_view(import));
            }
        }
    }
}

async fn add_keys(admin: &Admin, import: Import, keys: Vec<String>) -> Reply<ImportView> {
    if let Some(key) = keys.iter().find(|it| ObjectKey::parse(it).is_err()) {
        return Err(AdminError::invalid(format!(
            "{key:?} is no key: a key has 1 to {} bytes",
            ObjectKey::MAX_LEN
        )));
    }
    if import.job.phase == ImportPhase::Finishing || import.job.phase.is_detached() {
        return Err(AdminError::conflict(format!(
            "the import of bucket {} is ending or has ended: copy these keys with a client",
            import.name
        )));
    }
    admin
        .metadata
        .add_unlisted_import_keys(import.bucket, keys.into_iter().collect())
        .await?;
    Ok(import_view(import))
}
