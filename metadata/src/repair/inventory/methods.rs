//! The command with which the inventory checks a fragment that it found on a drive.

use holdfast_macros::boxed;

use crate::error::Result;
use crate::handle::Metadata;
use crate::repair::inventory::{ClassifyFragment, FragmentClass};

impl Metadata {
    /// Classifies a fragment that was found on a drive where no placement is known to expect it. A
    /// fragment that is not needed is recorded as a stray, to be deleted later.
    #[boxed]
    pub async fn record_found_fragment(&self, request: ClassifyFragment) -> Result<FragmentClass> {
        self.number_drives([Some(request.found.drive), request.seen_on].into_iter())
            .await?;
        self.run(request).await
    }
}
