//! The part of the admin API that needs only the metadata's rows: identities, keys, buckets and their limits.
//!
//! A gateway answers these requests itself, so that a key can be revoked while no worker runs.

use std::sync::Arc;

use holdfast_gateway::audit::AuditLog;
use holdfast_gateway::kms::RecentFailure;
use holdfast_gateway::rate::RateLimitKeeper;
use holdfast_iam::oidc::Issuers;
use holdfast_metadata::Metadata;
use holdfast_s3::sigv4::Verifier;
use holdfast_types::{Clock, Region};

use crate::AdminFacts;
use crate::error::AdminError;
use crate::traffic::TrafficHistory;

/// What every process that serves the admin API has.
pub struct Catalog {
    /// What does not change.
    pub facts: AdminFacts,
    /// The database.
    pub metadata: Metadata,
    /// Holds requests to rate limits.
    pub rate_limits: Arc<RateLimitKeeper>,
    /// Checks signatures for [`crate::ADMIN_SERVICE`].
    pub verifier: Verifier,
    /// The recent S3 traffic of this process.
    pub traffic: Arc<TrafficHistory>,
    /// The audit log of this process.
    pub audit: AuditLog,
    /// The latest failure of this process to get a key of SSE-KMS.
    pub kms_failure: RecentFailure,
    /// The OpenID Connect providers as this process sees them.
    pub issuers: Arc<Issuers>,
    /// What time it is.
    pub clock: Arc<dyn Clock>,
}

impl Catalog {
    /// All regions, the first one first.
    pub(crate) async fn regions(&self) -> Result<Vec<Region>, AdminError> {
        let added = self.metadata.regions().await?.into_iter();
        let first = std::iter::once(self.facts.first_region.clone());
        Ok(first.chain(added.map(|region| region.name)).collect())
    }
}
