//! What requests and answers say: paths, headers, and errors as JSON.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_storage_node::disk::Space;
use holdfast_types::{
    ClusterId, Drive, DriveId, DriveState, FragmentHeader, FragmentId, Region, StoreError,
};
use http::{HeaderMap, HeaderValue, StatusCode};
use serde::{Deserialize, Serialize};

use crate::frame::{CHECKSUM_LEN, checksum};

/// The version of the protocol, which every path begins with.
pub const PROTOCOL: u32 = 1;
/// Fragments that one answer to a listing names at most.
pub const MAX_LISTED: usize = 10_000;

/// How a fragment's blob is laid out, such as `4+2/131072`.
pub(crate) const LAYOUT: &str = "holdfast-layout";
/// Bytes of a fragment's blob.
pub(crate) const BLOB_LEN: &str = "holdfast-blob-length";
/// Which of the blocks that were asked for are damaged: their places in the answer, `0,3`.
pub(crate) const BAD_BLOCKS: &str = "holdfast-bad-blocks";
/// In a read: the sender can verify stored checksums. In its response: the body has those, and then the unverified blocks.
pub(crate) const STORED: &str = "holdfast-stored";
/// In the response to a prefetch: the node waited for its disk.
pub(crate) const WAITED: &str = "holdfast-waited";
/// The generation of the lease under which something is written or deleted.
pub(crate) const GENERATION: &str = "holdfast-generation";
/// Marks a write that may pause for [`SLOW_WRITE_PAUSE`]: a copy that is throttled, or waits for another region.
pub(crate) const SLOW_WRITE: &str = "holdfast-slow-write";
pub(crate) const SLOW_WRITE_PAUSE: Duration = Duration::from_secs(3600);
/// Until when a delete is wanted: the node's session and milliseconds since it began, `SESSION/MS`.
pub(crate) const WANTED_UNTIL: &str = "holdfast-wanted-until";
/// When a delete was sent at the latest, by the same clock.
pub(crate) const SENT: &str = "holdfast-sent";
/// Whether a delete found something: `removed` or `absent`.
pub(crate) const DELETED: &str = "holdfast-deleted";

/// A node, as it describes itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeView {
    /// The newest version of the protocol that it speaks.
    pub protocol: u32,
    /// The program's version.
    pub version: String,
    /// Its name.
    pub node: String,
    /// The zone that it is in.
    pub zone: String,
    /// The region that it is in.
    pub region: Region,
    /// The cluster that its drives belong to; `None`: it has none yet.
    pub cluster: Option<ClusterId>,
    /// Its drives as they are now.
    pub drives: Vec<Drive>,
    /// The room on their file systems, each counted once.
    pub space: Space,
    /// How many more drives it has than disks.
    #[serde(default)]
    pub surplus_drives: usize,
    /// Folders that could become drives.
    pub new_folders: Vec<String>,
    /// Tells this start of the node from others.
    pub session: u64,
    /// For how many milliseconds it has run.
    pub running_ms: u64,
    /// The highest generation of a lease under which any of its drives was written to.
    pub highest_generation: u64,
    /// In how many seconds its certificate ends; `None`: it has none, or is too old to say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_seconds: Option<u64>,
    /// The whole lifetime of that certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_lifetime_seconds: Option<u64>,
    /// Whether a worker should renew that certificate now.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub wants_renewal: bool,
    /// Drives in its folders that it leaves closed: those of another cluster, or all while it can't tell which
    /// cluster is its own.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unopened: Vec<UnopenedDrive>,
    /// Folders without an open drive whose identity can't be read, each with the error.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unreadable_folders: BTreeMap<String, String>,
    /// Whether it was recently asked if it is whole, and so needs a worker's assessment.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_probed: bool,
    /// See [`crate::NodeConfig::replaces_empty_drives`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replaces_empty_drives: bool,
    /// `None` from releases before it was reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spool: Option<SpoolUsage>,
}

/// A node's part of its region's spool. The counts are since the node's start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpoolUsage {
    /// The size of its blocks.
    pub bytes: u64,
    /// Above this size, blocks are evicted.
    pub limit_bytes: u64,
    /// Bytes that readers got from it.
    pub hit_bytes: u64,
    /// Bytes that readers were told to fetch from another region.
    pub miss_bytes: u64,
}

/// The query of a poll. Without it, a node of 0.23 expects no [`Assessment`], and can report itself intact.
pub(crate) const ASSESSES: &str = "assesses=";

/// Tells a node whether it is whole.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Assessment {
    /// The start of the node that was assessed.
    pub(crate) session: u64,
    /// Empty if it is whole.
    pub(crate) problems: Vec<String>,
}

/// A drive that a node has found and not opened.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnopenedDrive {
    /// Its folder.
    pub path: String,
    /// The cluster that its identity file names.
    pub cluster: ClusterId,
    /// Its id.
    pub drive: DriveId,
}

/// Asks a node to make drives of its new folders.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TakeFolders {
    /// Whose drives they will be.
    pub(crate) cluster: ClusterId,
    /// Which of the new folders. With none, the node only opens the drives that it has of this cluster.
    pub(crate) folders: Vec<String>,
}

/// An answer that is no success, as JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "error", rename_all = "kebab-case")]
pub(crate) enum Failure {
    NotFound,
    Exists,
    Corrupt {
        what: String,
        found: Option<String>,
    },
    Unavailable {
        state: DriveState,
        reason: String,
    },
    Io {
        message: String,
        /// The operating system's number of the error.
        os: Option<i32>,
    },
    /// The request makes no sense.
    Invalid {
        message: String,
    },
    /// The sender is no peer, or one that may not ask for this.
    Refused,
}

impl Failure {
    pub(crate) const fn status(&self) -> StatusCode {
        match self {
            Self::NotFound => StatusCode::NOT_FOUND,
            Self::Exists => StatusCode::CONFLICT,
            Self::Corrupt { .. } => StatusCode::UNPROCESSABLE_ENTITY,
            Self::Unavailable { .. } => StatusCode::SERVICE_UNAVAILABLE,
            Self::Io { .. } => StatusCode::INTERNAL_SERVER_ERROR,
            Self::Invalid { .. } => StatusCode::BAD_REQUEST,
            Self::Refused => StatusCode::FORBIDDEN,
        }
    }

    pub(crate) fn invalid(message: impl ToString) -> Self {
        Self::Invalid {
            message: message.to_string(),
        }
    }

    /// The error that the node's store gave for `id` on `drive`.
    pub(crate) fn into_store_error(self, drive: DriveId, id: &FragmentId) -> StoreError {
        let id = id.clone();
        match self {
            Self::NotFound => StoreError::NotFound { drive, id },
            Self::Exists => StoreError::Exists { drive, id },
            Self::Corrupt { what, found } => StoreError::Corrupt {
                drive,
                id,
                what,
                found: found.and_then(|found| found.parse().ok()).map(Box::new),
            },
            Self::Unavailable { state, reason } => StoreError::Unavailable {
                drive,
                state,
                reason,
            },
            Self::Io { message, os } => StoreError::Io {
                drive,
                source: Arc::new(match os {
                    Some(os) => io::Error::from_raw_os_error(os),
                    None => io::Error::other(message),
                }),
            },
            Self::Invalid { message } => io_error(drive, message),
            Self::Refused => io_error(drive, "the node refuses this process"),
        }
    }
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::NotFound { .. } => Self::NotFound,
            StoreError::Exists { .. } => Self::Exists,
            StoreError::Corrupt { what, found, .. } => Self::Corrupt {
                what,
                found: found.map(|found| found.to_string()),
            },
            StoreError::Unavailable { state, reason, .. } => Self::Unavailable { state, reason },
            StoreError::Io { source, .. } => Self::Io {
                message: source.to_string(),
                os: source.raw_os_error(),
            },
            StoreError::Contract(what) => Self::invalid(what),
        }
    }
}

/// The node or the network failed at it: what was asked for may have happened.
pub(crate) fn io_error(drive: DriveId, what: impl ToString) -> StoreError {
    StoreError::Io {
        drive,
        source: Arc::new(io::Error::other(what.to_string())),
    }
}

/// How long a delete may take to reach the node: less than anybody waits before trying again
/// (`erasure/src/delete.rs`).
pub(crate) const DELETE_WANTED_FOR: Duration = Duration::from_secs(20);

/// The path of a drive's fragments.
pub(crate) fn fragments_path(drive: DriveId) -> String {
    format!("/v{PROTOCOL}/drives/{drive}/fragments")
}

/// The path of one of them.
pub(crate) fn fragment_path(drive: DriveId, id: &FragmentId) -> String {
    format!("{}/{id}", fragments_path(drive))
}

/// The longest slip that a node takes or gives.
pub(crate) const MAX_SLIP_BYTES: usize = holdfast_storage_node::ShelfFiles::MAX_BYTES;

/// A shorter page of journal files is the last.
pub(crate) const NAMES_PER_PAGE: usize = 50_000;

/// The path of a drive's slips, or of one of them.
pub(crate) fn slips_path(drive: DriveId, name: &str) -> String {
    match name {
        "" => format!("/v{PROTOCOL}/drives/{drive}/slips"),
        name => format!("/v{PROTOCOL}/drives/{drive}/slips/{name}"),
    }
}

/// Whether a slip may be called so: `backup-` and an id. Nobody names another file.
pub(crate) fn is_slip(name: &str) -> bool {
    let id = name.strip_prefix("backup-");
    id.is_some_and(|id| {
        id.len() == 32 && id.bytes().all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f'))
    })
}

/// A slip as it came over the network, without its checksum.
pub(crate) fn open_slip(mut body: Bytes) -> Result<Bytes, &'static str> {
    if body.len() < CHECKSUM_LEN {
        return Err("the backup manifest is truncated");
    }
    let sum = body.split_to(CHECKSUM_LEN);
    match checksum(0, &body) == sum {
        true => Ok(body),
        false => Err("the backup manifest was corrupted in transit"),
    }
}

/// Says how a fragment's blob is laid out.
pub(crate) fn describe(header: &FragmentHeader, headers: &mut HeaderMap) {
    let layout = HeaderValue::from_str(&header.layout.to_string());
    headers.insert(LAYOUT, layout.expect("a layout is digits and signs"));
    headers.insert(BLOB_LEN, header.blob_len.into());
}

/// The header of fragment `id`, as `headers` describe it.
pub(crate) fn described(id: FragmentId, headers: &HeaderMap) -> Result<FragmentHeader, Failure> {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let layout = text(LAYOUT).and_then(|text| text.parse().ok());
    let blob_len = text(BLOB_LEN).and_then(|text| text.parse().ok());
    let wrong = |name| Failure::invalid(format!("the header {name} is missing or invalid"));
    Ok(FragmentHeader {
        id,
        layout: layout.ok_or_else(|| wrong(LAYOUT))?,
        blob_len: blob_len.ok_or_else(|| wrong(BLOB_LEN))?,
    })
}
