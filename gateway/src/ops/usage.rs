//! GetUsage and GetFolderUsage, with which the members of an account read its usage.

use holdfast_metadata::usage::Audience;
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::op::{FolderPage, FolderUsageInput, UsageParameters, UsageReport};

use super::{Handler, metadata_failure};

impl Handler {
    pub(super) async fn get_usage(&self, input: &UsageParameters) -> Result<UsageReport, S3Error> {
        let caller = self.request.identity();
        let account = caller
            .ok_or(S3Error::new(ErrorCode::AccessDenied))?
            .account
            .id;
        let query = input
            .resolve(self.metadata.now_ms())
            .map_err(|error| S3Error::message(ErrorCode::InvalidArgument, error.to_string()))?;
        let audience = Audience::Member(account);
        let report = self.metadata.usage_report(&query, audience).await;
        report.map_err(metadata_failure)
    }

    pub(super) async fn get_folder_usage(
        &self,
        input: &FolderUsageInput,
    ) -> Result<FolderPage, S3Error> {
        let (bucket, after) = (self.bucket(&input.bucket).await?, input.after.as_deref());
        let page = self.metadata.folder_usage(&bucket, after, input.with_sizes);
        page.await.map_err(metadata_failure)
    }
}
