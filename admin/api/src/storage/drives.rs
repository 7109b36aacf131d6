//! The API for drives.
//!
//! *Draining* moves all fragments off a drive, so that it can be removed. A response's `stake`
//! counts the data that depends on a drive, and its `promise` says which further drive losses the
//! store survives.

use holdfast_model::status::DriveDependents;
use holdfast_types::{Drive, DriveClass, DriveState};
use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;
use crate::endpoint::route::DoneView;
use crate::maintenance::workers::ProgressView;
use crate::status::promise::ProtectionView;

endpoints! {
    /// Lists the drives.
    ListDrives: GET "/admin/v1/drives",
        () => DrivesView;
    /// Adds an empty folder as a drive.
    AddDrive: POST "/admin/v1/drives",
        AddDrive => AddedView, created(), all_rights(), slow();
    /// Removes a drained drive. For a dead drive, `lost=tell` reports the effect of its loss and `lost=accept`
    /// removes it.
    RemoveDrive(id; lost): DELETE "/admin/v1/drives/{id}",
        () => RemovedView, slow();
    /// Starts to empty a drive.
    DrainDrive(id): POST "/admin/v1/drives/{id}/drain",
        () => DoneView;
    /// Cancels the drain of a drive.
    UndrainDrive(id): POST "/admin/v1/drives/{id}/undrain",
        () => DoneView;
    /// Changes the class of a drive that holds no fragments.
    SetDriveClass(id): PUT "/admin/v1/drives/{id}/class",
        SetDriveClass => DoneView, slow();
    /// Adds a drive in the place of another.
    ReplaceDrive(id): POST "/admin/v1/drives/{id}/replace",
        AddDrive => AddedView, created(), all_rights(), slow();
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
    /// Returns the state of a drain whose fragments have not been counted yet.
    pub fn uncounted() -> Self {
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
    pub stake: Option<DriveDependents>,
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
    pub stake: Option<DriveDependents>,
    /// The loss of further drives that the store survives without it; `null` if the metadata can't be read.
    pub promise: Option<ProtectionView>,
}
