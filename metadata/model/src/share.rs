//! Share links, as the database stores them and as the console and `holdfast share` show them.

use serde::{Deserialize, Serialize};

use crate::id::BucketId;

/// The first segment of the path of a folder link or an upload link. No bucket can have this name.
pub const SHARE_SEGMENT: &str = "_share";

/// The longest life of a folder link or an upload link.
pub const MAX_SHARE_DAYS: u64 = 90;

/// The access that a link gives its recipient.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ShareKind {
    /// Download one object, by a presigned URL.
    #[default]
    Object,
    /// List and download everything in a folder.
    Folder,
    /// Send new files into a folder.
    Upload,
}

/// The stored part of a link. It holds neither a token nor a signature.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Share {
    /// The access that the link gives.
    pub kind: ShareKind,
    /// The bucket.
    pub bucket: String,
    /// The bucket's id, so that a folder link or an upload link opens no later bucket of that name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bucket_id: Option<BucketId>,
    /// The object's key, or the folder: empty, or with a final slash.
    pub key: String,
    /// The version of the object, if the link names one.
    pub version_id: Option<String>,
    /// When the link was created.
    pub created_ms: u64,
    /// The scheme and the authority that an object's link is signed for.
    pub origin: String,
    /// The access key whose rights the link has. `None` for a link from release 0.23, which has
    /// those of its owner.
    pub access_key: Option<String>,
    /// The limit of an upload link.
    pub max_bytes: u64,
    /// The total size of the files that were begun through an upload link.
    pub used_bytes: u64,
    /// The number of those files.
    pub files: u64,
}

/// A valid link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareLink {
    /// Names the link in lists and logs. It gives no access.
    pub id: String,
    /// The link's target and limits.
    #[serde(flatten)]
    pub share: Share,
    /// When it expires.
    pub expires_ms: u64,
    /// Its address, if that is known. A link with a token has one only when it is created.
    pub url: Option<String>,
}

/// A page of one owner's links.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharePage {
    /// The links, newest first within the page.
    pub shares: Vec<ShareLink>,
    /// The parameter `after` for the next page.
    pub next: Option<String>,
}
