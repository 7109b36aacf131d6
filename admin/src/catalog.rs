//! [`Catalog`] is the part of the admin API that needs only the metadata: identities, keys, buckets
//! and their limits.
//!
//! A gateway handles these requests itself, so that a key can be revoked while no worker runs.

use std::sync::Arc;
use std::time::{Instant, SystemTime};

use holdfast_gateway::audit::AuditLog;
use holdfast_gateway::kms::RecentFailure;
use holdfast_gateway::ops::Gateway;
use holdfast_gateway::rate::RateLimitReloader;
use holdfast_iam::oidc::Issuers;
use holdfast_metadata::Metadata;
use holdfast_s3::sigv4::Verifier;
use holdfast_types::{Clock, ClusterId, Layout, Region};

use crate::http::error::AdminError;
use crate::http::open::MetricsReaders;
use crate::settings::https;
use crate::status::outcomes::RequestHealth;
use crate::status::traffic::TrafficHistory;

/// The state that every process with an admin API has.
pub struct Catalog {
    /// Values that are fixed while the process runs.
    pub facts: AdminFacts,
    /// The database.
    pub metadata: Metadata,
    /// The S3 operations.
    pub operations: Gateway,
    /// The manager that enforces rate limits.
    pub rate_limits: Arc<RateLimitReloader>,
    /// The verifier of signatures for [`crate::ADMIN_SERVICE`].
    pub verifier: Verifier,
    /// The recent S3 traffic of this process.
    pub traffic: Arc<TrafficHistory>,
    /// The audit log of this process.
    pub audit: AuditLog,
    /// The latest failure of this process to get an SSE-KMS key.
    pub kms_failure: RecentFailure,
    /// This process's cache of the OpenID Connect providers.
    pub issuers: Arc<Issuers>,
    /// The source of the current time.
    pub clock: Arc<dyn Clock>,
}

impl Catalog {
    /// Returns all regions, starting with the store's first region.
    pub(crate) async fn regions(&self) -> Result<Vec<Region>, AdminError> {
        let added = self.metadata.regions().await?.into_iter();
        let first = std::iter::once(self.facts.first_region.clone());
        Ok(first.chain(added.map(|region| region.name)).collect())
    }
}

/// Looks up the region that a request names in the result of [`Catalog::regions`].
pub(crate) fn find_region(known: &[Region], name: &str) -> Result<Region, AdminError> {
    let found = known.iter().find(|it| it.as_str() == name).cloned();
    found.ok_or_else(|| {
        AdminError::not_found(format!(
            "there is no region {name}: see `holdfast admin region list`"
        ))
    })
}

/// Values that are fixed while the process runs.
#[derive(Debug, Clone)]
pub struct AdminFacts {
    /// The program's version.
    pub version: &'static str,
    /// The cluster's id.
    pub cluster: ClusterId,
    /// The store's first region.
    pub first_region: Region,
    /// The region of this process.
    pub region: Region,
    /// The default layout.
    pub layout: Layout,
    /// The root access key. It can't be deleted, because the next start would create it again.
    pub root_access_key: String,
    /// The clients that may read the metrics without a signature.
    pub metrics_readers: MetricsReaders,
    /// The handle to the process's HTTPS certificate.
    pub https: https::Https,
    /// The handle to the results of the process's recent requests.
    pub requests: RequestHealth,
    /// The monotonic time at which the process began to serve.
    pub began: Instant,
    /// The wall-clock time at which the process began to serve.
    pub began_at: SystemTime,
}
