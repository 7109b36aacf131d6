//! The body of a request that reads several small fragments.

use holdfast_types::FragmentHeader;
use serde::{Deserialize, Serialize};

use crate::message::Failure;

/// One fragment of a request that reads several: its name, its blob's layout and its blob's length.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct WantedFragment(String, String, u64);

impl WantedFragment {
    /// Maximum fragments per request.
    pub(crate) const MAX_COUNT: usize = 1000;
    /// Maximum total size of their blobs, in bytes.
    pub(crate) const MAX_BYTES: u64 = 16 << 20;

    pub(crate) fn of(header: &FragmentHeader) -> Self {
        Self(
            header.id.to_string(),
            header.layout.to_string(),
            header.blob_len,
        )
    }

    pub(crate) fn header(&self) -> Result<FragmentHeader, Failure> {
        Ok(FragmentHeader {
            id: self.0.parse().map_err(Failure::invalid)?,
            layout: self.1.parse().map_err(Failure::invalid)?,
            blob_len: self.2,
        })
    }
}
