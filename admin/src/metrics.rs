//! The metrics page: what the gateway counts of requests, and all that is read from the rest of the
//! process when the page is asked for.
//!
//! A new metric is a row in the file of its topic: its name, what it says, its kind, and where its number
//! is. The rows of one table are read from the same thing. Labels are names in the code, or ids and names
//! of what operators and users have made: none has what a stranger sent.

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
use crate::error::AdminError;
use crate::state::Admin;

impl Admin {
    /// The page that Prometheus reads.
    pub(crate) async fn metrics_page(&self) -> Result<String, AdminError> {
        let requests = self.metrics.gateway.render();
        let requests = requests
            .map_err(|error| AdminError::internal(format!("metrics can't be written: {error}")))?;
        let mut page = Page(requests);
        // These query the database. Each has a deadline, so that an outage does not fail the scrape that reports it.
        let mut rollbacks = Page(String::new());
        let (facts, drive_stats, on_demand, tables, (), ()) = tokio::join!(
            self.gather_facts(),
            self.upkeep.drives.host.stats(),
            regions::demand_usage(self),
            database::tables(self),
            buckets::show(self, &mut page),
            metadata::show_rollbacks(self, &mut rollbacks),
        );
        page.0.push_str(&rollbacks.0);
        findings::show(&facts, &mut page);
        database::show(&facts, tables, &mut page);
        data_path::show(&self.metrics.blobs, &mut page);
        drives::show(self, drive_stats, &mut page);
        repair::show(self, &mut page);
        let background = facts.background.unwrap_or_default();
        history::show(&background.history, &mut page);
        links::show(&background.links, &mut page);
        regions::show_points(&background.history.points, &background.lags, &mut page);
        regions::show(background.lags, &mut page);
        regions::show_demand(on_demand, &mut page);
        checks::show(self, &mut page);
        metadata::show(self, &mut page);
        lifecycle::show(self, &mut page);
        webhooks::show(self, &mut page);
        let nodes = self.nodes.as_ref();
        regions::show_spools(nodes.map(|nodes| &nodes.store), &mut page);
        peers::show(nodes.map(|nodes| nodes.store.certificates()), &mut page);
        process::show(&self.facts, &mut page);
        outcomes::show(&self.facts.requests, &mut page);
        Ok(page.0)
    }
}

/// The page of a gateway of a cluster: what only it knows. Workers have the rest.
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
    data_path::show(blobs, &mut page);
    drives::show_states(nodes.drives(), &mut page);
    peers::show(Some(nodes.certificates()), &mut page);
    process::show(facts, &mut page);
    outcomes::show(&facts.requests, &mut page);
    Ok(page.0)
}
