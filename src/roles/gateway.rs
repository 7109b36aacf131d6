//! The gateway role: handles S3 requests, and reads and writes their blobs.
//!
//! [`Blobs`] is the data path, which erasure-codes object bytes onto the drives. A read that finds
//! a missing or damaged fragment reports it, and a background task records it as a *debt*: a
//! pending repair.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use anyhow::Context;
use holdfast_admin::status::traffic::TrafficHistory;
use holdfast_admin_api::DEFAULT_POLICY;
use holdfast_codec::Vectorized;
use holdfast_erasure::{Blobs, NoObserver};
use holdfast_gateway::audit::AuditLog;
use holdfast_gateway::credentials::MetadataCredentials;
use holdfast_gateway::iam_api::IamApi;
use holdfast_gateway::metrics::Metrics;
use holdfast_gateway::ops::{self, Compatibility, DebtReporter, DebtWriter, GatewayParts};
use holdfast_gateway::pipeline::{Pipeline, PipelineParts};
use holdfast_gateway::rate::RateLimitReloader;
use holdfast_iam::Iam;
use holdfast_iam::oidc::Issuers;
use holdfast_net::server::{Limits, Pressure};
use holdfast_s3::address::Addressing;
use holdfast_s3::sigv4::Verifier;
use holdfast_types::FragmentStore;
use tokio::task::JoinHandle;

use super::shared_compat::SharedCompat;
use super::worker::this_process;
use super::{Cluster, RoleParts};
use crate::start::{S3Settings, Settings};

/// A running gateway and its background tasks.
pub(crate) struct Gateway {
    pub(super) cluster: Cluster,
    pub(crate) operations: ops::Gateway,
    pub(crate) links: holdfast_links::Engine,
    pub(crate) blobs: Blobs,
    pub(crate) metrics: Metrics,
    pub(crate) audit: AuditLog,
    pub(super) iam: Iam,
    pub(crate) issuers: Arc<Issuers>,
    provider_watch: JoinHandle<()>,
    pub(crate) traffic: Arc<TrafficHistory>,
    pub(crate) credentials: Arc<MetadataCredentials>,
    pub(crate) rate_limits: Arc<RateLimitReloader>,
    rate_limit_task: JoinHandle<()>,
    request_health_task: JoinHandle<()>,
    /// `None` without a database leader.
    usage_task: Option<JoinHandle<()>>,
    pub(super) has_shared_compat: Arc<AtomicBool>,
    compat_task: JoinHandle<()>,
    damage_reports: JoinHandle<()>,
}

impl Gateway {
    /// Starts the gateway. The caller provides the listener.
    pub(super) async fn start(parts: &RoleParts<'_>) -> anyhow::Result<Self> {
        let (cluster, settings) = (parts.cluster, parts.settings);
        let (metadata, clock) = (&cluster.metadata, &cluster.clock);
        let metrics = Metrics::new();
        let (reporter, damage_reports) = DebtReporter::new(Arc::clone(clock), metrics.clone());
        let blobs = Blobs::new(
            parts.drives.store_for_all_regions(cluster),
            Arc::new(codec()),
            &holdfast_erasure::Config {
                memory_budget_bytes: settings.memory_budget_bytes,
            },
            Arc::new(reporter),
        );
        if let Some(reads) = &cluster.reads {
            reads.watch(&blobs);
        }
        let operations = ops::Gateway::new(GatewayParts {
            metadata: metadata.clone(),
            blobs: blobs.clone(),
            region: cluster.first_region.clone(),
            default_policy: DEFAULT_POLICY.to_owned(),
            metrics: metrics.clone(),
            keyring: cluster.master_keys.keyring(),
            new_bucket_ownership: settings.s3.new_bucket_ownership,
        })
        .with_compatibility(compatibility(&settings.s3))
        .with_kms(settings.kms.open(&metrics)?);
        let links = holdfast_links::Engine::with_spool(operations, parts.drives.spool(cluster));
        let operations = links.gateway().clone();
        let audit = match settings.audit.open(&operations, clock)? {
            Some(target) => {
                AuditLog::start(this_process(), Arc::clone(clock), target, metrics.clone())
            }
            None => AuditLog::in_memory(this_process(), Arc::clone(clock)),
        };
        let issuers = Arc::new(Issuers::new(
            settings.s3.oidc_secrets.clone(),
            parts.providers,
        ));
        let source = parts.standby.unwrap_or(metadata);
        let rate_limits = Arc::new(RateLimitReloader::new(source.clone()));
        rate_limits.read().await.context("can't read rate limits")?;
        let compat = SharedCompat::new(source.clone(), &settings.s3);
        compat.read().await.context("can't read minio_compat")?;
        let save_usage = || tokio::spawn(cluster.usage.clone().run(metadata.clone()));
        Ok(Self {
            cluster: cluster.clone(),
            operations,
            links,
            blobs,
            audit,
            iam: Iam::new(metadata.for_clients(), Arc::clone(clock))
                .with_region(cluster.first_region.clone())
                .with_issuers(Arc::clone(&issuers)),
            provider_watch: tokio::spawn(Arc::clone(&issuers).watch(metadata.clone())),
            issuers,
            request_health_task: tokio::spawn(
                cluster
                    .requests
                    .clone()
                    .track_client_requests(metrics.clone()),
            ),
            usage_task: parts.standby.is_none().then(save_usage),
            traffic: TrafficHistory::start(metrics.clone(), Arc::clone(clock)),
            metrics,
            credentials: Arc::new(MetadataCredentials::new(metadata.clone())),
            rate_limit_task: tokio::spawn(Arc::clone(&rate_limits).run()),
            rate_limits,
            has_shared_compat: Arc::clone(&compat.is_on),
            compat_task: tokio::spawn(compat.run()),
            damage_reports: tokio::spawn(DebtWriter::run(damage_reports, metadata.clone())),
        })
    }

    /// The request pipeline of the S3 listener.
    pub(super) fn pipeline(&self, settings: &S3Settings) -> Pipeline {
        let region = self.cluster.first_region.as_str().to_owned();
        let mut verifier = self
            .verifier(S3_SERVICE)
            .with_version_2(settings.signature_v2);
        if settings.any_region {
            verifier = verifier.with_any_region();
        }
        if settings.minio_compat {
            verifier = verifier.with_optional_payload_hash();
        }
        let iam = IamApi::new(
            self.iam.clone(),
            Arc::new(MetadataCredentials::new(
                self.cluster.metadata.for_clients(),
            )),
            self.rate_limits.limits().clone(),
        );
        let operations = self
            .operations
            .for_clients()
            .with_compatibility(compatibility(settings));
        let pipeline = Pipeline::new(PipelineParts {
            service: Arc::new(operations.clone()),
            verifier,
            addressing: Addressing::new(settings.domains.iter().cloned())
                .dropping_leading_slashes(settings.drop_leading_slashes)
                .reserving_minio(settings.minio_compat),
            region,
            host_id: self.cluster.id.to_string(),
            clock: Arc::clone(&self.cluster.clock),
            metrics: self.metrics.clone(),
            limits: self.rate_limits.limits().clone(),
        })
        .with_iam(iam.with_optional_role(settings.minio_compat))
        .with_audit(self.audit.clone())
        .with_usage(self.cluster.usage.clone())
        .with_document_budget(self.blobs.documents().clone())
        .with_websites(&settings.website_domains);
        pipeline.with_read_modes(Arc::new(operations))
    }

    /// Returns a verifier for requests that are signed for `service` with a key in the metadata.
    pub(crate) fn verifier(&self, service: &'static str) -> Verifier {
        Verifier::new(
            service,
            self.cluster.first_region.as_str().to_owned(),
            Arc::clone(&self.credentials) as _,
            Arc::clone(&self.cluster.clock),
        )
        .also_for(self.cluster.region.as_str())
    }

    /// Adds the configured timeouts to the listeners' `limits`, and a probe for whether the memory
    /// budget for uploads is exhausted.
    pub(crate) fn limits(&self, settings: &Settings, limits: Limits) -> Limits {
        let blobs = self.blobs.clone();
        Limits {
            pressure: Pressure::new(move || blobs.write_memory_is_exhausted()),
            idle_timeout: settings.idle_timeout,
            stop_deadline: settings.stop_timeout,
            ..limits
        }
    }

    /// Saves the remaining usage counts. Call this after the listeners have stopped, and before the
    /// metadata journal is flushed.
    pub(crate) async fn save_usage(&self) {
        let saved = self.cluster.usage.save(&self.cluster.metadata);
        if !matches!(tokio::time::timeout(USAGE_DEADLINE, saved).await, Ok(Ok(_))) {
            tracing::warn!("can't save the usage: reports will lack this gateway's last requests");
        }
    }

    /// Waits for the audit events, commits and clean-ups that requests left behind.
    pub(super) async fn drain(&self) {
        self.audit.close().await;
        self.rate_limit_task.abort();
        self.request_health_task.abort();
        self.usage_task.iter().for_each(JoinHandle::abort);
        self.compat_task.abort();
        self.provider_watch.abort();
        if tokio::time::timeout(DRAIN_DEADLINE, self.operations.drain())
            .await
            .is_err()
        {
            tracing::warn!("stopped before all writes had finished");
        }
    }

    /// Stops the gateway. All other clones of `blobs` must be dropped first, because the task that
    /// records damage reports ends only when the last clone is dropped.
    pub(super) async fn stop(self) {
        drop((self.operations, self.blobs));
        if tokio::time::timeout(DAMAGE_REPORTS_DEADLINE, self.damage_reports)
            .await
            .is_err()
        {
            tracing::debug!("dropped pending damage reports: reads find the damage again");
        }
    }
}

/// Returns a data path with default settings that reports no damage, for probes and offline
/// commands.
pub(crate) fn blobs_without_reporting(fragments: Arc<dyn FragmentStore>) -> Blobs {
    Blobs::new(
        fragments,
        Arc::new(Vectorized::new()),
        &holdfast_erasure::Config::default(),
        Arc::new(NoObserver),
    )
}

const fn compatibility(settings: &S3Settings) -> Compatibility {
    Compatibility {
        any_region: settings.any_region,
        minio: settings.minio_compat,
        encrypts_all: settings.encrypts_all,
    }
}

/// Chooses the codec for this machine, and logs which kernel it uses.
fn codec() -> Vectorized {
    let codec = Vectorized::new();
    for kernel in codec.rejected() {
        tracing::error!(
            kernel,
            "a Reed-Solomon kernel computes wrong parity here and is not used: the processor may be faulty"
        );
    }
    tracing::info!(kernel = codec.kernel(), "Reed-Solomon kernel chosen");
    codec
}

/// The service that S3 requests are signed for.
const S3_SERVICE: &str = "s3";
/// How long a shutdown waits for commits and clean-ups whose clients have disconnected.
const DRAIN_DEADLINE: Duration = Duration::from_secs(30);
/// How long a shutdown waits for the usage to be saved.
const USAGE_DEADLINE: Duration = Duration::from_secs(5);
/// How long a shutdown waits for damage reports to be written. It is short, because later reads
/// find the damage again.
const DAMAGE_REPORTS_DEADLINE: Duration = Duration::from_millis(500);
