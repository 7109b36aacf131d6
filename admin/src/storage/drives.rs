//! Handlers that list the drives and change the set of drives while the store runs ([`DriveSet`]).
//!
//! *Draining* moves all fragments off a drive, so that it can be removed. A single server stores
//! its master keys as secret shares on the drives, so the shares are regenerated when a drive is
//! added, replaced or removed.

pub(crate) mod below_quorum;
mod departure;
pub(crate) mod host;
pub(crate) mod local;
mod on_nodes;
mod retire;
pub(crate) mod set;

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::route::DoneView;
use holdfast_admin_api::storage::drives::{
    AddDrive, AddedView, DriveView, DrivesView, RemovedView, SetDriveClass,
};
use holdfast_storage_node::disk::Space;
use holdfast_types::{Drive, DriveId};

pub use self::host::{DriveHost, ExistingDrives};
pub use self::local::LocalDrives;
pub use self::on_nodes::NodeDrives;
pub use self::retire::RetireDrives;
pub use self::set::DriveSet;
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, done, handlers};
use crate::maintenance::orders::RemovalMode;
use crate::state::Admin;

handlers!(Admin: list, add, remove, drain, undrain, set_class, replace);

async fn list(admin: &Admin, _: &Call<api::ListDrives>) -> Reply<DrivesView> {
    let drives = admin.drive_views().await;
    Ok(DrivesView { drives })
}

async fn add(admin: &Admin, call: &Call<api::AddDrive>) -> Reply<AddedView> {
    let new: AddDrive = call.body()?;
    let added = admin.maintenance_control.add_drive(new).await?;
    admin.reshare_keys().await;
    Ok(added)
}

/// Removes a drive. Without a parameter the drive must have been drained. For a dead drive,
/// `?lost=tell` only reports the effect of the loss, and `?lost=accept` accepts the loss.
async fn remove(admin: &Admin, call: &Call<api::RemoveDrive>) -> Reply<RemovedView> {
    let mode = match call.params.lost.as_deref() {
        None => RemovalMode::Drained,
        Some("tell") => RemovalMode::PreviewLoss,
        Some("accept") => RemovalMode::Lost,
        Some(_) => return Err(AdminError::invalid("`lost` must be `tell` or `accept`")),
    };
    let drive = drive(&call.params.id)?;
    let mut view = admin.maintenance_control.remove_drive(drive, mode).await?;
    admin.reshare_keys().await;
    view.promise = admin.promise_after_removal().await;
    Ok(view)
}

async fn drain(admin: &Admin, call: &Call<api::DrainDrive>) -> Reply<DoneView> {
    let drive = drive(&call.params.id)?;
    admin
        .maintenance_control
        .drain_drives(vec![drive], true)
        .await?;
    done(format!("drive {drive} is draining"))
}

async fn undrain(admin: &Admin, call: &Call<api::UndrainDrive>) -> Reply<DoneView> {
    let drive = drive(&call.params.id)?;
    admin
        .maintenance_control
        .drain_drives(vec![drive], false)
        .await?;
    done(format!("drive {drive} is in use again"))
}

async fn set_class(admin: &Admin, call: &Call<api::SetDriveClass>) -> Reply<DoneView> {
    let drive = drive(&call.params.id)?;
    let change: SetDriveClass = call.body()?;
    let class = change.class.clone();
    admin
        .maintenance_control
        .set_drive_class(drive, change)
        .await?;
    done(format!("drive {drive} has class {class}"))
}

async fn replace(admin: &Admin, call: &Call<api::ReplaceDrive>) -> Reply<AddedView> {
    let old = drive(&call.params.id)?;
    let new: AddDrive = call.body()?;
    let added = admin.maintenance_control.replace_drive(old, new).await?;
    admin.reshare_keys().await;
    Ok(added)
}

fn drive(id: &str) -> Result<DriveId, AdminError> {
    let id = id.parse();
    id.map_err(|_| AdminError::invalid("a drive's id is 32 hexadecimal digits"))
}

impl Admin {
    /// Returns the capacity and the free space of this region's drives.
    pub(crate) fn space(&self) -> Space {
        let host = &self.maintenance_control.drives.host;
        host.space(&self.drives.drives())
    }

    /// Returns all drives, including changes that another worker has just made.
    pub(crate) async fn reload_drives(&self) -> Vec<Drive> {
        self.maintenance_control.drives.host.reload().await;
        self.drives.drives()
    }

    /// Returns the views of all drives, sorted by node and folder.
    pub(crate) async fn drive_views(&self) -> Vec<DriveView> {
        let mut drives = self.reload_drives().await;
        drives.sort_by(|a, b| (&a.node, &a.path).cmp(&(&b.node, &b.path)));
        let mut draining = self.maintenance_control.draining().await;
        let view = |drive: Drive| DriveView {
            draining: draining.remove(&drive.id),
            ..DriveView::from(drive)
        };
        drives.into_iter().map(view).collect()
    }
}
