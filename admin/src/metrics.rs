//! The metrics page: the gateway's request counters, and the values that are read from the rest of
//! the process at each scrape.
//!
//! To add a metric, add a row to the file of its topic, with its name, help text, kind and a
//! function that reads its value. All rows of one table read from the same source. Label values are
//! names in the code, or the ids and names of things that operators and users have created. No
//! label contains text from an unauthenticated client.

mod buckets;
mod checks;
mod data_path;
mod database;
mod drives;
mod findings;
mod history;
mod lifecycle;
mod links;
mod metadata;
mod outcomes;
mod page;
mod peers;
mod process;
mod regions;
mod repair;
pub(crate) mod sources;
mod webhooks;

use holdfast_erasure::Blobs;
use holdfast_gateway::metrics::Metrics as GatewayMetrics;
use holdfast_remote::RemoteStore;
use holdfast_types::FragmentStore as _;

use self::page::Page;
pub use self::sources::Sources;
use crate::catalog::AdminFacts;
use crate::http::error::AdminError;
use crate::state::Admin;

impl Admin {
    /// Renders the page that Prometheus scrapes.
    pub(crate) async fn metrics_page(&self) -> Result<String, AdminError> {
        let requests = self.metrics.gateway.render();
        let requests = requests
            .map_err(|error| AdminError::internal(format!("metrics can't be written: {error}")))?;
        let mut page = Page(requests);
        // These query the database. Each has a deadline, so that an outage does not fail the scrape that reports it.
        let mut rollbacks = Page(String::new());
        let (facts, drive_stats, demand_usage, tables, (), ()) = tokio::join!(
            self.gather_facts(),
            self.maintenance_control.drives.host.stats(),
            regions::demand_usage(self),
            database::tables(self),
            buckets::export(self, &mut page),
            metadata::export_rollbacks(self, &mut rollbacks),
        );
        page.0.push_str(&rollbacks.0);
        findings::export(&facts, &mut page);
        database::export(&facts, tables, &mut page);
        data_path::export(&self.metrics.blobs, &mut page);
        drives::export(self, drive_stats, &mut page);
        repair::export(self, &facts, &mut page);
        let background = facts.background.unwrap_or_default();
        history::export(&background.history, &mut page);
        buckets::export_quotas(&background.quotas, &mut page);
        links::export(&background.links, &mut page);
        regions::export_safe_points(&background.history.points, &background.lags, &mut page);
        regions::export(background.lags, &mut page);
        regions::export_demand(demand_usage, &mut page);
        checks::export(self, &mut page);
        metadata::export(self, &mut page);
        lifecycle::export(self, &mut page);
        webhooks::export(self, &mut page);
        let nodes = self.nodes.as_ref();
        regions::export_spools(nodes.map(|nodes| &nodes.store), &mut page);
        peers::export(nodes.map(|nodes| nodes.store.certificates()), &mut page);
        process::export(&self.facts, &mut page);
        outcomes::export(&self.facts.requests, &mut page);
        Ok(page.0)
    }
}

/// Renders the page of a gateway in a cluster, with the metrics that only the gateway has. Workers
/// export the rest.
pub(crate) fn gateway_page(
    facts: &AdminFacts,
    requests: &GatewayMetrics,
    blobs: &Blobs,
    nodes: &RemoteStore,
) -> Result<String, AdminError> {
    let requests = requests.render();
    let requests = requests
        .map_err(|error| AdminError::internal(format!("metrics can't be written: {error}")))?;
    let mut page = Page(requests);
    data_path::export(blobs, &mut page);
    drives::export_states(nodes.drives(), &mut page);
    peers::export(Some(nodes.certificates()), &mut page);
    process::export(facts, &mut page);
    outcomes::export(&facts.requests, &mut page);
    Ok(page.0)
}
