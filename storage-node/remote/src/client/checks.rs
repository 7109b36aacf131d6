//! Requests about the checks that nodes run on their own drives.

use holdfast_types::{DriveId, StoreError};
use http::{Method, StatusCode};

use super::sent::Sent;
use super::{AskError, RemoteStore};
use crate::message::{Failure, PROTOCOL, io_error};

impl RemoteStore {
    /// See [`holdfast_types::FragmentStore::check_files`].
    pub(super) async fn request_file_check(
        &self,
        drive: DriveId,
        check: u64,
    ) -> Result<bool, StoreError> {
        let path = format!("/v{PROTOCOL}/drives/{drive}/file-checks/{check}");
        let link = self.link(drive)?;
        match link.ask(Method::POST, &path, |_| {}, Sent::nothing()).await {
            Ok(response) => Ok(response.status() != StatusCode::ACCEPTED),
            // A node before release 0.12 can only list its index.
            Err(AskError::Failed(Failure::Invalid { message })) if message.contains(&path) => {
                Ok(true)
            }
            Err(AskError::Failed(failure)) => Err(io_error(drive, format!("{failure:?}"))),
            Err(AskError::Unreached(error)) => Err(io_error(drive, error)),
        }
    }
}
