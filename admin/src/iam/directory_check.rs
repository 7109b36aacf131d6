//! The worker `directory`: takes access away from people who have lost it in an LDAP directory.

use std::sync::Arc;
use std::time::Duration;

use holdfast_iam::IamError;
use holdfast_iam::oidc::Issuers;
use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_workers::{Progress, WorkError, Worker};

/// A person must lose access within two minutes, even if one check fails.
const PAUSE: Duration = Duration::from_secs(30);

/// Compares the people who have sessions or rules with their directories.
pub struct DirectoryCheck {
    /// The metadata.
    pub metadata: Metadata,
    /// Receives the failures of directories, for the status.
    pub issuers: Arc<Issuers>,
}

#[boxed]
impl Worker for DirectoryCheck {
    fn name(&self) -> &'static str {
        "directory"
    }

    fn leased(&mut self) -> Option<&mut Metadata> {
        Some(&mut self.metadata)
    }

    async fn work(&mut self) -> Result<Progress, WorkError> {
        match self.issuers.check_directories(&self.metadata).await {
            Ok(()) => Ok(Progress::Idle),
            Err(IamError::Metadata(error)) => Err(error.into()),
            Err(error) => Err(WorkError::Waiting(format!(
                "can't check the directory's people: {error}"
            ))),
        }
    }

    async fn wait(&mut self) {
        tokio::time::sleep(PAUSE).await;
    }

    fn doing(&self) -> String {
        "comparing signed-in people with their directory".to_owned()
    }
}
