//! The drives: as they are, and how their set changes while it serves ([`DriveSet`]).

mod departure;
mod host;
mod local;
mod on_nodes;
mod retire;
mod set;

use holdfast_replication::stake::Stake;
use holdfast_types::{Drive, DriveId, DriveState};
use serde::{Deserialize, Serialize};

use crate::Admin;
use crate::error::AdminError;
use crate::route::{Answered, Asked, Route, created, done, ok, routes};
use crate::upkeep::Leaving;
use crate::workers::ProgressView;

pub use self::host::{DriveHost, NewFolder, Taken};
pub use self::local::LocalDrives;
pub use self::on_nodes::NodeDrives;
pub use self::retire::RetireDrives;
pub use self::set::DriveSet;

pub(crate) const ROUTES: &[Route] = routes![
    GET "/admin/v1/drives" => list,
    POST "/admin/v1/drives" => add,
    DELETE "/admin/v1/drives/{id}" => remove,
    POST "/admin/v1/drives/{id}/drain" => drain,
    POST "/admin/v1/drives/{id}/undrain" => undrain,
    POST "/admin/v1/drives/{id}/replace" => replace,
];

/// `GET /admin/v1/drives`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrivesView {
    /// All drives.
    pub drives: Vec<DriveView>,
}

/// A drive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DriveView {
    /// Its id.
    pub id: String,
    /// Where it is.
    pub region: String,
    /// See `region`.
    pub zone: String,
    /// See `region`.
    pub node: String,
    /// Its folder on that node.
    pub path: String,
    /// How it is.
    pub state: DriveState,
    /// Why it is so; empty when online.
    pub reason: String,
    /// Bytes that its file system can hold.
    pub capacity_bytes: u64,
    /// Bytes that are free.
    pub free_bytes: u64,
    /// How far it is with being emptied, where an operator wants that.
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
            state: drive.state,
            reason: drive.reason,
            capacity_bytes: drive.capacity_bytes,
            free_bytes: drive.free_bytes,
            draining: None,
        }
    }
}

/// How far a drive that is to be emptied is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainView {
    /// Fragments that are left on it; `null` until they were counted.
    pub fragments_left: Option<u64>,
    /// Bytes, and how many of them have left.
    pub progress: ProgressView,
    /// Whether nothing is left: it may be removed.
    pub drained: bool,
    /// What stands in the way of the rest; empty when nothing does.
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
}

impl From<AddDrive> for NewFolder {
    fn from(asked: AddDrive) -> Self {
        Self {
            path: asked.path.into(),
            node: asked.node,
            shared_disk: asked.shared_disk,
        }
    }
}

/// The answer to `POST /admin/v1/drives`, and what became of the old one where there was one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddedView {
    /// The new drive's id.
    pub drive: String,
    /// Its folder.
    pub path: String,
    /// What follows, in words for an operator.
    pub note: String,
    /// What the loss of the old drive means, where it is lost.
    pub stake: Option<Stake>,
}

/// The answer to `DELETE /admin/v1/drives/ID`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovedView {
    /// The drive.
    pub drive: String,
    /// Whether it is removed now; `false`: it was only asked what that would mean.
    pub removed: bool,
    /// What its loss means, where it was not drained.
    pub stake: Option<Stake>,
}

async fn list(admin: &Admin, _: &Asked) -> Answered {
    let drives = admin.drive_views().await;
    ok(&DrivesView { drives })
}

async fn add(admin: &Admin, asked: &Asked) -> Answered {
    let new: AddDrive = asked.body()?;
    created(&admin.upkeep.add_drive(new.into()).await?)
}

/// Without a parameter the drive was drained. `?lost=tell` only says what the loss of a dead one means;
/// `?lost=accept` accepts it.
async fn remove(admin: &Admin, asked: &Asked) -> Answered {
    let how = match asked.parameter("lost").as_deref() {
        None => Leaving::Drained,
        Some("tell") => Leaving::TellLoss,
        Some("accept") => Leaving::Lost,
        Some(_) => return Err(AdminError::invalid("lost is `tell` or `accept`")),
    };
    ok(&admin.upkeep.remove_drive(drive(asked)?, how).await?)
}

async fn drain(admin: &Admin, asked: &Asked) -> Answered {
    let drive = drive(asked)?;
    admin.upkeep.drain_drives(vec![drive], true).await?;
    done(format!("drive {drive} is being emptied"))
}

async fn undrain(admin: &Admin, asked: &Asked) -> Answered {
    let drive = drive(asked)?;
    admin.upkeep.drain_drives(vec![drive], false).await?;
    done(format!("drive {drive} is in use again"))
}

async fn replace(admin: &Admin, asked: &Asked) -> Answered {
    let old = drive(asked)?;
    let new: AddDrive = asked.body()?;
    created(&admin.upkeep.replace_drive(old, new.into()).await?)
}

fn drive(asked: &Asked) -> Result<DriveId, AdminError> {
    let id = asked.at("id").parse();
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
