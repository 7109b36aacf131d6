//! GetUsage and GetFolderUsage.

pub use holdfast_model::usage::{FolderPage, UsageParameters, UsageReport};

use crate::name::BucketName;

/// GetFolderUsage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FolderUsageInput {
    /// The bucket.
    pub bucket: BucketName,
    /// The previous page's `next`.
    pub after: Option<String>,
    /// Whether to list the objects in the folders, and sum their sizes.
    pub with_sizes: bool,
}
