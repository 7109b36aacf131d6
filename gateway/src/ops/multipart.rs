//! Multipart uploads, from CreateMultipartUpload to CompleteMultipartUpload.

pub(crate) mod complete;
mod copy_part;
pub(crate) mod part;
mod upload;
