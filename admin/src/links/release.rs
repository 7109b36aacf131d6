//! Handlers that preview and start the release of a MinIO volume. A *volume* is the data folders of
//! a stopped MinIO, which an import reads directly. A *release* deletes MinIO's files once their
//! objects are copied. *Retiring* the volume afterwards removes its link.
//!
//! Every release starts here, whether it is requested for the whole volume or as a step of one
//! import.

use holdfast_admin_api::api;
use holdfast_admin_api::links::imports::{PathSample, ReleaseSpaceView, VolumeRequest, VolumeView};
use holdfast_admin_api::units::bytes;
use holdfast_links::workers::IMPORT;
use holdfast_links::{ImportStep, SpaceForecast};
use holdfast_metadata::MetadataError;
use holdfast_metadata::imports::Import;

use super::registry;
use super::steps::{conflict, plan};
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, handlers};
use crate::snapshots::find_bucket;
use crate::state::Admin;

handlers!(Admin: release_volume);

async fn release_volume(admin: &Admin, call: &Call<api::ReleaseVolume>) -> Reply<VolumeView> {
    let link = &registry::require(admin, &call.params.name).await?.name;
    let request = call.body()?;
    call.audit_body();
    if request.retire {
        if request.start || !request.buckets.is_empty() {
            return Err(AdminError::invalid(
                "`retire` concerns the whole volume after its release: give it alone",
            ));
        }
        let retirement = admin.links.retire_volume(link).await?;
        let renamed = retirement.renamed.iter().map(|it| it.display().to_string());
        return Ok(VolumeView {
            renamed: renamed.collect(),
            buckets_in_use: retirement.buckets_in_use,
            kept_buckets: retirement.kept_buckets,
            left_out: retirement.left_out,
            ..VolumeView::default()
        });
    }
    let leftovers = admin.links.volume_leftovers(link).await?;
    let view = match request.start {
        true => start(admin, link, &request).await?,
        false => forecast(admin, link, &request).await?.0,
    };
    let [loose_files, remnants] =
        [leftovers.loose_files, leftovers.remnants].map(|it| PathSample {
            count: it.count,
            first: it.first,
        });
    Ok(VolumeView {
        loose_files,
        remnants,
        open_uploads: leftovers.open_uploads,
        ..view
    })
}

/// Previews a release. If nothing prevents it, also returns the imports to pass to
/// `Metadata::begin_import_phase`.
async fn forecast(
    admin: &Admin,
    link: &str,
    request: &VolumeRequest,
) -> Reply<(VolumeView, Vec<Import>)> {
    admin.maintenance_control.drives.host.check_drives().await;
    let found = admin.links.forecast_release(link, &request.buckets).await;
    let found = found.map_err(conflict)?;
    let (mut obstacles, mut planned) = (found.obstacles, Vec::new());
    let mut left_out = found.left_out;
    match request.accept_less_parity {
        true => left_out.extend(found.weaker),
        false => obstacles.extend(found.weaker.iter().map(|it| {
            format!(
                "{it}. Raise the policy's parity and run `holdfast admin bucket reencode`, or accept that with \
                 `holdfast admin import release --accept-less-parity`"
            )
        })),
    }
    if let Some(space) = found.space.filter(|it| it.missing_bytes > 0) {
        obstacles.push(format!(
            "the space would run out before the end: free or add {}",
            bytes(space.missing_bytes)
        ));
    }
    if obstacles.is_empty() {
        for import in found.imports {
            let bucket = find_bucket(admin, &import.name).await?;
            match plan(admin, &bucket, import, ImportStep::Release).await {
                Ok(import) => planned.extend(import),
                Err(error) => obstacles.push(error.message),
            }
        }
    }
    let view = VolumeView {
        obstacles,
        left_out,
        space: found.space.map(space_view),
        ..VolumeView::default()
    };
    Ok((view, planned))
}

/// Begins the release of all requested buckets, or of none if the forecast has an obstacle.
pub(super) async fn start(admin: &Admin, link: &str, request: &VolumeRequest) -> Reply<VolumeView> {
    let (view, mut planned) = forecast(admin, link, request).await?;
    if !view.obstacles.is_empty() {
        let obstacles = view.obstacles.join("; ");
        return Err(AdminError::conflict(format!(
            "the release did not start: {obstacles}"
        )));
    }
    // Start with the buckets that are already copied, because they free the space that the others
    // need.
    planned.sort_by_key(|it| it.job.source.volume.as_ref().map(|it| it.missing_bytes));
    for import in planned {
        match admin.metadata.begin_import_phase(&import).await {
            Err(MetadataError::SourceChanged) => {
                return Err(AdminError::conflict(format!(
                    "the import of bucket {} has changed during the checks: repeat the release",
                    import.name
                )));
            }
            begun => begun?,
        }
        // An import worker in another process finds the change at its next poll.
        let _woke_local_worker = admin.maintenance_control.workers.wake(IMPORT);
    }
    Ok(view)
}

fn space_view(space: SpaceForecast) -> ReleaseSpaceView {
    let (copies, needed) = (bytes(space.copy_bytes), bytes(space.needed_bytes));
    let text = match space.missing_bytes {
        _ if space.copy_bytes == 0 => {
            "Every key is copied, so the release needs no space.".to_owned()
        }
        0 => format!(
            "The release writes {copies} of copies, key by key. The free space suffices to the end."
        ),
        missing => format!(
            "The release writes {copies} of copies, key by key. It needs {needed} of free space at its start, of which {} is missing.",
            bytes(missing)
        ),
    };
    ReleaseSpaceView {
        copy_bytes: space.copy_bytes,
        needed_bytes: space.needed_bytes,
        missing_bytes: space.missing_bytes,
        text,
    }
}
