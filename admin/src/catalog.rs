//! The part of the admin API that needs only the metadata's rows: identities, keys, buckets and their limits.
//!
//! A gateway answers these requests itself, so that a key can be revoked while no worker runs.

use std::sync::Arc;
use std::time::{Instant, SystemTime};

use holdfast_gateway::audit::AuditLog;
use holdfast_gateway::kms::RecentFailure;
use holdfast_gateway::ops::Gateway;
use holdfast_gateway::rate::RateLimitKeeper;
use holdfast_iam::oidc::Issuers;
use holdfast_metadata::Metadata;
use holdfast_s3::sigv4::Verifier;
use holdfast_types::{Clock, ClusterId, Layout, Region};

use crate::error::AdminError;
use crate::https;
use crate::open::MetricsReaders;
use crate::outcomes::RequestHealth;
use crate::traffic::TrafficHistory;

/// What every process that serves the admin API has.
pub struct Catalog {
    /// What does not change.
    pub facts: AdminFacts,
    /// The database.
    pub metadata: Metadata,
    /// The S3 operations.
    pub operations: Gateway,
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

/// The region that a request names, among those of [`Catalog::regions`].
pub(crate) fn find_region(known: &[Region], name: &str) -> Result<Region, AdminError> {
    let found = known.iter().find(|it| it.as_str() == name).cloned();
    found.ok_or_else(|| {
        AdminError::not_found(format!(
            "there is no region {name}: see `holdfast admin region list`"
        ))
    })
}

/// What does not change while the process runs.
#[derive(Debug, Clone)]
pub struct AdminFacts {
    /// The program's version.
    pub version: &'static str,
    /// The cluster.
    pub cluster: ClusterId,
    /// The first region.
    pub first_region: Region,
    /// This region.
    pub region: Region,
    /// The default layout.
    pub layout: Layout,
    /// The access key that must not be removed: it would come back at the next start.
    pub root_access_key: String,
    /// Who may read the metrics without a signature.
    pub metrics_readers: MetricsReaders,
    /// The handle of its HTTPS certificate.
    pub https: https::Https,
    /// The handle of its recent results.
    pub requests: RequestHealth,
    /// When the process began to serve.
    pub began: Instant,
    /// The same as the clock showed it.
    pub began_at: SystemTime,
}
