//! The drives: as they are, and how their set changes while it serves ([`DriveSet`]).

mod departure;
mod host;
mod local;
mod on_nodes;
mod retire;
mod set;

use holdfast_replication::stake::Stake;
use holdfast_types::{Drive, DriveClass, DriveId, DriveState};
use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;
use crate::error::AdminError;
use crate::route::{Call, DoneView, Reply, done};
use crate::upkeep::Leaving;
use crate::workers::ProgressView;
use crate::{Admin, api};

pub use self::host::{DriveHost, NewFolder, Taken};
pub use self::local::LocalDrives;
pub use self::on_nodes::NodeDrives;
pub use self::retire::RetireDrives;
pub use self::set::DriveSet;

endpoints! {
    /// Lists the drives.
    ListDrives: GET "/admin/v1/drives",
        () => DrivesView, list;
    /// Adds an empty folder as a drive.
    AddDrive: POST "/admin/v1/drives",
        AddDrive => AddedView, add, created(), all_rights(), slow();
    /// Removes a drained drive. For a dead drive, `lost=tell` reports the effect of its loss and `lost=accept`
    /// removes it.
    RemoveDrive(id; lost): DELETE "/admin/v1/drives/{id}",
        () => RemovedView, remove, slow();
    /// Starts to empty a drive.
    DrainDrive(id): POST "/admin/v1/drives/{id}/drain",
        () => DoneView, drain;
    /// Cancels the drain of a drive.
    UndrainDrive(id): POST "/admin/v1/drives/{id}/undrain",
        () => DoneView, undrain;
    /// Changes the class of a drive that holds no fragments.
    SetDriveClass(id): PUT "/admin/v1/drives/{id}/class",
        SetDriveClass => DoneView, set_class, slow();
    /// Adds a drive in the place of another.
    ReplaceDrive(id): POST "/admin/v1/drives/{id}/replace",
        AddDrive => AddedView, replace, created(), all_rights(), slow();
}

/// `GET /admin/v1/drives`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DrivesView {
    /// All drives.
    pub drives: Vec<DriveView>,
}

/// A drive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DriveView {
    /// Its id.
    pub id: String,
    /// The drive's location: region, zone and node.
    pub region: String,
    /// See `region`.
    pub zone: String,
    /// See `region`.
    pub node: String,
    /// Its folder on that node.
    pub path: String,
    /// Its class.
    #[serde(default)]
    #[cfg_attr(test, schemars(with = "String"))]
    pub class: DriveClass,
    /// Its state.
    #[cfg_attr(test, schemars(with = "String"))]
    pub state: DriveState,
    /// The reason for its state; empty when online.
    pub reason: String,
    /// Bytes that its file system can hold.
    pub capacity_bytes: u64,
    /// Bytes that are free.
    pub free_bytes: u64,
    /// The progress of its drain, if it is draining.
    #[serde(default)]
    pub draining: Option<DrainView>,
}

impl From<Drive> for DriveView {
    fn from(drive: Drive) -> Self {
        Self {
            id: drive.id.to_string(),
            region: drive.region.as_str().to_owned(),
            zone: drive.zone,
            node: drive.node,
            path: drive.path,
            class: drive.class,
            state: drive.state,
            reason: drive.reason,
            capacity_bytes: drive.capacity_bytes,
            free_bytes: drive.free_bytes,
            draining: None,
        }
    }
}

/// The progress of a drain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DrainView {
    /// Fragments that are left on it; `null` until they were counted.
    pub fragments_left: Option<u64>,
    /// Bytes moved, and the total.
    pub progress: ProgressView,
    /// Whether the drive is empty and can be removed.
    pub drained: bool,
    /// Why the drain is blocked; empty if it is not.
    pub obstacle: String,
}

impl DrainView {
    /// Before anything is known of it.
    pub(crate) fn uncounted() -> Self {
        Self {
            fragments_left: None,
            progress: ProgressView {
                done: 0,
                total: 0,
                unit: "bytes".to_owned(),
                eta_seconds: None,
            },
            drained: false,
            obstacle: String::new(),
        }
    }
}

/// The body of `POST /admin/v1/drives` and `POST /admin/v1/drives/ID/replace`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct AddDrive {
    /// An empty folder on the server.
    pub path: String,
    /// The storage node that has the folder, in a cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Whether it may be on a file system that another drive is on.
    #[serde(default)]
    pub shared_disk: bool,
    /// Its class. The default is `default`, or the class of the drive that it replaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub class: Option<DriveClass>,
}

impl From<AddDrive> for NewFolder {
    fn from(asked: AddDrive) -> Self {
        Self {
            path: asked.path.into(),
            node: asked.node,
            shared_disk: asked.shared_disk,
            class: asked.class,
        }
    }
}

/// The body of `PUT /admin/v1/drives/ID/class`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SetDriveClass {
    /// The new class: 1 to 32 of a-z, 0-9 and `-`.
    #[cfg_attr(test, schemars(with = "String"))]
    pub class: DriveClass,
    /// Change it even if a policy is left with too few drives.
    #[serde(default)]
    pub force: bool,
}

/// The response to adding or replacing a drive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AddedView {
    /// The new drive's id.
    pub drive: String,
    /// Its folder.
    pub path: String,
    /// What happens next, as a message for an operator.
    pub note: String,
    /// The effect of losing the old drive, if it is lost.
    #[cfg_attr(test, schemars(with = "Option<crate::api::JsonObject>"))]
    pub stake: Option<Stake>,
}

/// The response to `DELETE /admin/v1/drives/ID`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RemovedView {
    /// The drive.
    pub drive: String,
    /// Whether the drive was removed; `false` if the request only asked for the effect.
    pub removed: bool,
    /// The effect of losing the drive, if it was not drained.
    #[cfg_attr(test, schemars(with = "Option<crate::api::JsonObject>"))]
    pub stake: Option<Stake>,
}

async fn list(admin: &Admin, _: &Call<api::ListDrives>) -> Reply<DrivesView> {
    let drives = admin.drive_views().await;
    Ok(DrivesView { drives })
}

async fn add(admin: &Admin, call: &Call<api::AddDrive>) -> Reply<AddedView> {
    let new: AddDrive = call.body()?;
    Ok(admin.upkeep.add_drive(new.into()).await?)
}

/// Without a parameter the drive was drained. `?lost=tell` only says what the loss of a dead one means;
/// `?lost=accept` accepts it.
async fn remove(admin: &Admin, call: &Call<api::RemoveDrive>) -> Reply<RemovedView> {
    let how = match call.params.lost.as_deref() {
        None => Leaving::Drained,
        Some("tell") => Leaving::TellLoss,
        Some("accept") => Leaving::Lost,
        Some(_) => return Err(AdminError::invalid("`lost` must be `tell` or `accept`")),
    };
    Ok(admin
        .upkeep
        .remove_drive(drive(&call.params.id)?, how)
        .await?)
}

async fn drain(admin: &Admin, call: &Call<api::DrainDrive>) -> Reply<DoneView> {
    let drive = drive(&call.params.id)?;
    admin.upkeep.drain_drives(vec![drive], true).await?;
    done(format!("drive {drive} is draining"))
}

async fn undrain(admin: &Admin, call: &Call<api::UndrainDrive>) -> Reply<DoneView> {
    let drive = drive(&call.params.id)?;
    admin.upkeep.drain_drives(vec![drive], false).await?;
    done(format!("drive {drive} is in use again"))
}

async fn set_class(admin: &Admin, call: &Call<api::SetDriveClass>) -> Reply<DoneView> {
    let drive = drive(&call.params.id)?;
    let change: SetDriveClass = call.body()?;
    let class = change.class.clone();
    admin.upkeep.set_drive_class(drive, change).await?;
    done(format!("drive {drive} has class {class}"))
}

async fn replace(admin: &Admin, call: &Call<api::ReplaceDrive>) -> Reply<AddedView> {
    let old = drive(&call.params.id)?;
    let new: AddDrive = call.body()?;
    Ok(admin.upkeep.replace_drive(old, new.into()).await?)
}

fn drive(id: &str) -> Result<DriveId, AdminError> {
    let id = id.parse();
    id.map_err(|_| AdminError::invalid("a drive's id is 32 hexadecimal digits"))
}

impl Admin {
    /// All drives, with what another worker has just changed of them.
    pub(crate) async fn drives_now(&self) -> Vec<Drive> {
        self.upkeep.drives.host.see_changes().await;
        self.drives.drives()
    }

    /// All drives, by their nodes and folders.
    pub(crate) async fn drive_views(&self) -> Vec<DriveView> {
        let mut drives = self.drives_now().await;
        drives.sort_by(|a, b| (&a.node, &a.path).cmp(&(&b.node, &b.path)));
        let mut draining = self.upkeep.draining().await;
        let view = |drive: Drive| DriveView {
            draining: draining.remove(&drive.id),
            ..DriveView::from(drive)
        };
        drives.into_iter().map(view).collect()
    }
}
