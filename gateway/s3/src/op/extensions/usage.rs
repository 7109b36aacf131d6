//! Inputs and outputs of GetUsage and GetFolderUsage, Holdfast's own operations that report the
//! usage of an account and of a bucket's top-level folders.

pub use holdfast_model::usage::{FolderPage, UsageParameters, UsageReport};

use crate::name::BucketName;

/// GetFolderUsage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FolderUsageInput {
    /// The bucket.
    pub bucket: BucketName,
    /// Where to continue: the field `next` of the previous page.
    pub after: Option<String>,
    /// Whether to list the objects in the folders, and sum their sizes.
    pub with_sizes: bool,
}
