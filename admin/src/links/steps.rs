//! Validates the next step of an import, such as sync, verify or finish, and assigns it to this
//! region if possible. The handlers in `imports` and `release` call this before they begin the
//! step.

use holdfast_admin_api::findings::RegionState;
use holdfast_links::{ImportStep, TransferError};
use holdfast_metadata::imports::{Import, ImportJob, ImportPhase};
use holdfast_metadata::model::Bucket;
use holdfast_types::Region;

use crate::http::error::AdminError;
use crate::http::route::Reply;
use crate::state::Admin;

/// Converts an import's error. A refused step becomes a 409 Conflict, because it depends on the
/// store's state and not on the request.
pub(super) fn conflict(error: TransferError) -> AdminError {
    match error {
        TransferError::Refused(reason) => AdminError::conflict(reason),
        other => other.into(),
    }
}

/// Returns the import to pass to `Metadata::begin_import_phase`, or `None` if there is nothing to
/// do.
pub(super) async fn plan(
    admin: &Admin,
    bucket: &Bucket,
    import: Import,
    step: ImportStep,
) -> Reply<Option<Import>> {
    let planned = admin.links.plan_import_step(import, step).await;
    let Some(mut import) = planned.map_err(conflict)? else {
        return Ok(None);
    };
    // Move the job to this region, so that an import survives the loss of the region that began it.
    if bucket.admits(admin.metadata.region()) {
        import.job.region = admin.metadata.region().clone();
    }
    check_regions(admin, bucket, &import.job).await?;
    Ok(Some(import))
}

/// Refuses a step that depends on an unavailable region.
///
/// Copying into a region that the operator has declared down is refused, because copies there don't
/// count as redundancy. Finishing the import or deleting the source's files is refused while a
/// region is offline and not declared down, because that region may have the only copies.
async fn check_regions(admin: &Admin, bucket: &Bucket, job: &ImportJob) -> Reply<()> {
    let down = admin.metadata.regions_down().await?;
    let is_down = |region: &Region| down.iter().any(|(name, _)| name == region);
    if job.phase == ImportPhase::Copying && is_down(&job.region) {
        return Err(AdminError::conflict(format!(
            "region {0} is declared down, so copies there would not count: use an endpoint in another region, or run \
             `holdfast admin region up {0}`",
            job.region
        )));
    }
    if job.phase != ImportPhase::Finishing
        && !(job.phase == ImportPhase::Copying && job.pass.releases)
    {
        return Ok(());
    }
    let drives = admin.drives_of_all_regions();
    for region in admin.regions().await? {
        if bucket.admits(&region)
            && !is_down(&region)
            && RegionState::of(&region, &drives) == RegionState::Offline
        {
            return Err(AdminError::conflict(format!(
                "region {region} is offline, and may have the only copies of objects in bucket {0}: wait until it is back, \
                 or run `holdfast admin region down {region}` and then `import sync {0}` in another region",
                bucket.name
            )));
        }
    }
    Ok(())
}
