//! Gathers the part of [`Facts`] that only a worker has: the results of its background tasks, and
//! of slow queries that are cached.
//!
//! `Facts` is the snapshot of the store's state from which `holdfast admin status` computes its
//! findings.

use std::sync::Arc;

use holdfast_gateway::access::passed_denies;
use holdfast_metadata::regions::Lags;
use holdfast_types::{Drive, FragmentStore as _};

use super::facts::{Background, FactCollector, Facts};
use super::links::LinkFacts;
use crate::settings::master_keys::secrets;
use crate::state::Admin;
use crate::status::sampled::QUERY_TIMEOUT;
use crate::status::unreadable::Availability;

/// Maximum number of quotas that are read. It limits the number of metric series, because users can
/// create any number of buckets.
const MAX_QUOTA_LEVELS: usize = 1000;

impl Admin {
    /// Returns the drives of all regions, as this process sees them.
    pub(crate) fn drives_of_all_regions(&self) -> Vec<Drive> {
        self.drive_lister()()
    }

    /// Returns a closure that does the same as [`Self::drives_of_all_regions`], for a background
    /// task.
    pub(crate) fn drive_lister(&self) -> impl Fn() -> Vec<Drive> + Send + use<> {
        let (nodes, local_drives, region) = (
            self.nodes.clone(),
            Arc::clone(&self.drives),
            self.facts.region.clone(),
        );
        move || {
            let mut drives: Vec<Drive> = nodes.iter().flat_map(|it| it.store.drives()).collect();
            drives.retain(|drive| drive.region != region);
            drives.extend(local_drives.drives());
            drives
        }
    }

    pub(crate) fn fact_collector(&self) -> FactCollector<'_> {
        FactCollector {
            process: &self.facts,
            metadata: &self.metadata,
            drives: self.drives_of_all_regions(),
            nodes: self.nodes.as_ref().map(|nodes| &nodes.store),
            policies: &self.policies,
            master_keys: &self.master_keys,
            audit: &self.audit,
            issuers: &self.issuers,
            kms_failure: &self.kms_failure,
        }
    }

    /// Gathers all facts, including those of the background work.
    pub(crate) async fn gather_facts(&self) -> Facts {
        let (facts, background) = tokio::join!(self.fact_collector().gather(), self.background());
        Facts {
            background: Some(background),
            ..facts
        }
    }

    async fn background(&self) -> Background {
        let (sources, metadata) = (&self.findings, self.metadata.clone());
        let secret_warnings = sources.secret_warnings.get(QUERY_TIMEOUT, async move {
            let report = metadata.secrets_report().await;
            report.map(|report| secrets::warnings(&report))
        });
        let passed_denies = sources
            .passed_denies
            .get(QUERY_TIMEOUT, passed_denies(self.metadata.clone()));
        let access_policies = sources
            .access_policies
            .read(&self.metadata, &self.facts.first_region);
        let history = sources.history.read(&self.metadata);
        let links = sources.links.get(
            QUERY_TIMEOUT,
            LinkFacts::read(self.metadata.clone(), self.links.clone()),
        );
        let metadata = self.metadata.clone();
        let old_copies = async move { metadata.old_copies().await };
        let old_copies = sources.old_copies.get(QUERY_TIMEOUT, old_copies);
        let metadata = self.metadata.clone();
        let quotas = async move { metadata.quota_levels(MAX_QUOTA_LEVELS).await };
        let (
            availability,
            access_policies,
            secret_warnings,
            passed_denies,
            lags,
            history,
            links,
            old_copies,
            quotas,
        ) = tokio::join!(
            self.availability(),
            access_policies,
            secret_warnings,
            passed_denies,
            self.lags(),
            history,
            links,
            old_copies,
            sources.quotas.get(QUERY_TIMEOUT, quotas)
        );
        let (risk, marks) = (self.risk.borrow().clone(), self.marks.as_ref());
        let drives = self.drives.drives();
        Background {
            is_risk_outdated: risk.iter().any(|it| it.is_outdated(&drives, marks)),
            risk: risk.map(|it| Availability::amend(availability.as_ref(), it)),
            availability,
            offline_seconds: sources.timer.offline_seconds(),
            drive_gone_seconds: sources.drive_gone_seconds,
            zone_gone_seconds: sources.zone_gone_seconds,
            blocked_fragments: self.maintenance_control.repair.status().blocked,
            unchecked_drives: self.metrics.inventory.borrow().unchecked.clone(),
            wrong_parity: self.metrics.parity.borrow().wrong,
            slow_drives_ms: self.metrics.blobs.slow_drives(),
            damaged_writes: self.metrics.samples.borrow().failed,
            lags,
            access_policies,
            startup_findings: sources.startup_findings.lock().clone(),
            history,
            links,
            quotas,
            passed_denies,
            old_copies,
            secret_warnings,
            sample_ages_seconds: self.sample_ages_seconds(),
            workers: self.maintenance_control.workers(),
        }
    }

    async fn lags(&self) -> Lags {
        if self.nodes.is_none() {
            return Lags::default();
        }
        let metadata = self.metadata.clone();
        let query = async move { metadata.lags().await };
        self.metrics.lag.get(QUERY_TIMEOUT, query).await
    }
}
