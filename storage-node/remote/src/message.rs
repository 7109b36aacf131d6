//! The contents of requests and responses: paths, headers, and JSON messages and errors.
//!
//! A *lease generation* numbers the successive holders of the right to move fragments. A node's
//! *session* is a random id of its current start, and the *spool* is its cache of other regions'
//! blocks.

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
/// Maximum number of fragments in one listing response.
pub const MAX_LISTED: usize = 10_000;

/// The layout of a fragment's blob, such as `4+2/131072`.
pub(crate) const LAYOUT: &str = "holdfast-layout";
/// The length of a fragment's blob, in bytes.
pub(crate) const BLOB_LEN: &str = "holdfast-blob-length";
/// The positions of the damaged blocks within the response, such as `0,3`.
pub(crate) const BAD_BLOCKS: &str = "holdfast-bad-blocks";
/// In a read request: the sender can verify stored checksums. In the response: the body has the
/// stored checksums, followed by the unverified blocks.
pub(crate) const STORED: &str = "holdfast-stored";
/// In the response to a prefetch: the node waited for its disk.
pub(crate) const WAITED: &str = "holdfast-waited";
/// The generation of the lease under which a fragment is written or deleted.
pub(crate) const GENERATION: &str = "holdfast-generation";
/// Marks a write whose body may pause for up to [`SLOW_WRITE_PAUSE`]. Copies between regions use
/// it, because they may be throttled or wait for their source region.
pub(crate) const SLOW_WRITE: &str = "holdfast-slow-write";
pub(crate) const SLOW_WRITE_PAUSE: Duration = Duration::from_secs(3600);
/// When a delete expires, as `SESSION/MS`: the node's session id and the milliseconds since that
/// session began.
pub(crate) const EXPIRES_AT: &str = "holdfast-wanted-until";
/// The latest possible send time of a delete, on the same clock.
pub(crate) const SENT: &str = "holdfast-sent";
/// The result of a delete: `removed` or `absent`.
pub(crate) const DELETED: &str = "holdfast-deleted";

/// The status that a node reports about itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeView {
    /// The newest protocol version that the node supports.
    pub protocol: u32,
    /// The program's version.
    pub version: String,
    /// The node's name.
    pub node: String,
    /// The node's zone.
    pub zone: String,
    /// The region that the node is in.
    pub region: Region,
    /// The cluster that the node's drives belong to, or `None` if it has none yet.
    pub cluster: Option<ClusterId>,
    /// The current state of the node's drives.
    pub drives: Vec<Drive>,
    /// The space on the drives' file systems, counting each file system once.
    pub space: Space,
    /// The number of the node's drives minus the number of independent disks that they are on. It
    /// is above 0 if drives share a disk.
    #[serde(default)]
    pub surplus_drives: usize,
    /// Folders that could become drives.
    pub new_folders: Vec<String>,
    /// A random id that distinguishes this start of the node from others.
    pub session: u64,
    /// The node's uptime in milliseconds.
    pub running_ms: u64,
    /// The highest lease generation under which any of the node's drives was written.
    pub highest_generation: u64,
    /// Seconds until the node's certificate expires. `None` if it has none, or its release does not
    /// report this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_seconds: Option<u64>,
    /// The total lifetime of that certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_lifetime_seconds: Option<u64>,
    /// Whether a worker should renew that certificate now.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub wants_renewal: bool,
    /// Drives in the node's folders that it leaves closed: those of another cluster, or all of them
    /// while it can't tell which cluster is its own.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unopened: Vec<UnopenedDrive>,
    /// Folders without an open drive whose identity can't be read, each with the error.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unreadable_folders: BTreeMap<String, String>,
    /// Whether a health probe recently asked if the node is intact (`/health?whole`). The node then
    /// needs a worker's assessment to answer.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_probed: bool,
    /// Whether a drive folder that is found empty automatically becomes a new drive. See
    /// [`crate::NodeConfig::replaces_empty_drives`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replaces_empty_drives: bool,
    /// The node's spool usage. `None` from releases that don't report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spool: Option<SpoolUsage>,
}

/// A node's part of its region's spool. The counts are since the node's start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpoolUsage {
    /// The total size of the spooled blocks, in bytes.
    pub bytes: u64,
    /// Above this size, blocks are evicted.
    pub limit_bytes: u64,
    /// Bytes that readers got from the spool.
    pub hit_bytes: u64,
    /// Bytes that readers were told to fetch from another region.
    pub miss_bytes: u64,
}

/// The query string of a poll, which announces that this release sends an [`Assessment`]. A node of
/// release 0.23 waits for an assessment only if it has seen this string. Otherwise it may report
/// itself intact without one.
pub(crate) const ASSESSMENT_QUERY: &str = "assesses=";

/// A worker's message that tells a node whether it is *intact*: it has its drives, the gateways
/// reach it, and no fragment waits to be rebuilt on it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Assessment {
    /// The session id of the node start that was assessed.
    pub(crate) session: u64,
    /// The problems found. Empty if the node is intact.
    pub(crate) problems: Vec<String>,
}

/// A drive that a node has found and not opened.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnopenedDrive {
    /// The drive's folder.
    pub path: String,
    /// The cluster that the drive's identity file names.
    pub cluster: ClusterId,
    /// The drive's id.
    pub drive: DriveId,
}

/// A request to format a node's new folders as drives.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FormatFolders {
    /// The cluster that the drives will belong to.
    pub(crate) cluster: ClusterId,
    /// The new folders to format. If empty, the node only opens its existing drives of this
    /// cluster.
    pub(crate) folders: Vec<String>,
}

/// The JSON body of an error response.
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
        /// The operating system's error number.
        os: Option<i32>,
    },
    /// The request is invalid.
    Invalid {
        message: String,
    },
    /// The sender is not a peer, or is not allowed to make this request.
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

    /// Converts this failure back into the error that the node's store returned for `id` on
    /// `drive`.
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

/// Returns the error for a node or network failure, after which the request may still have taken
/// effect.
pub(crate) fn io_error(drive: DriveId, what: impl ToString) -> StoreError {
    StoreError::Io {
        drive,
        source: Arc::new(io::Error::other(what.to_string())),
    }
}

/// How long a delete may take to reach the node. Every sender waits longer than this before
/// retrying (`erasure/src/delete.rs`).
pub(crate) const DELETE_TTL: Duration = Duration::from_secs(20);

/// The path of a drive's fragments.
pub(crate) fn fragments_path(drive: DriveId) -> String {
    format!("/v{PROTOCOL}/drives/{drive}/fragments")
}

/// The path of one fragment.
pub(crate) fn fragment_path(drive: DriveId, id: &FragmentId) -> String {
    format!("{}/{id}", fragments_path(drive))
}

/// The maximum size of a backup manifest that a node accepts or returns.
pub(crate) const MAX_MANIFEST_BYTES: usize = holdfast_storage_node::AsyncFileStore::MAX_BYTES;

/// Journal file names per page. A shorter page is the last.
pub(crate) const NAMES_PER_PAGE: usize = 50_000;

/// The path of a drive's backup manifests, or of one manifest.
pub(crate) fn manifests_path(drive: DriveId, name: &str) -> String {
    match name {
        "" => format!("/v{PROTOCOL}/drives/{drive}/slips"),
        name => format!("/v{PROTOCOL}/drives/{drive}/slips/{name}"),
    }
}

/// Whether this is a valid manifest name: `backup-` and an id. This keeps requests from naming any
/// other file.
pub(crate) fn is_manifest_name(name: &str) -> bool {
    let id = name.strip_prefix("backup-");
    id.is_some_and(|id| {
        id.len() == 32 && id.bytes().all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f'))
    })
}

/// Verifies a manifest received over the network, and returns it without its checksum.
pub(crate) fn verify_manifest(mut body: Bytes) -> Result<Bytes, &'static str> {
    if body.len() < CHECKSUM_LEN {
        return Err("the backup manifest is truncated");
    }
    let sum = body.split_to(CHECKSUM_LEN);
    match checksum(0, &body) == sum {
        true => Ok(body),
        false => Err("the backup manifest was corrupted in transit"),
    }
}

/// Adds the layout and length of a fragment's blob to `headers`.
pub(crate) fn describe(header: &FragmentHeader, headers: &mut HeaderMap) {
    let layout = HeaderValue::from_str(&header.layout.to_string());
    headers.insert(LAYOUT, layout.expect("a layout is digits and signs"));
    headers.insert(BLOB_LEN, header.blob_len.into());
}

/// Parses the header of fragment `id` from `headers`.
pub(crate) fn parse_header(id: FragmentId, headers: &HeaderMap) -> Result<FragmentHeader, Failure> {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let layout = text(LAYOUT).and_then(|text| text.parse().ok());
    let blob_len = text(BLOB_LEN).and_then(|text| text.parse().ok());
    let invalid = |name| Failure::invalid(format!("the header {name} is missing or invalid"));
    Ok(FragmentHeader {
        id,
        layout: layout.ok_or_else(|| invalid(LAYOUT))?,
        blob_len: blob_len.ok_or_else(|| invalid(BLOB_LEN))?,
    })
}
