//! The metrics page: what the gateway counts of requests, and all that is read from the rest of the
//! process when the page is asked for.
//!
//! A new metric is a row in the file of its topic: its name, what it says, its kind, and where its number
//! is. The rows of one table are read from the same thing. Labels are names in the code, or ids and names
//! of what operators and users have made: none has what a stranger sent.

mod buckets;
mod checks;
mod data_path;
mod drives;
mod findings;
mod history;
mod lifecycle;
mod links;
mod metadata;
mod peers;
mod process;
mod regions;
mod repair;
mod webhooks;

use std::fmt::{Display, Write as _};

use holdfast_erasure::Blobs;
use holdfast_gateway::metrics::Metrics as GatewayMetrics;
use holdfast_metadata::regions::Lags;
use holdfast_remote::RemoteStore;
use holdfast_replication::{
    InventoryReport, LifecycleReport, ParityReport, RebalanceHandle, ReencodeHandle, SampleReport,
    SpreadHandle,
};
use holdfast_types::FragmentStore as _;
use tokio::sync::watch;

use crate::error::AdminError;
use crate::sampled::Sampled;
use crate::{Admin, AdminFacts};

/// What only the metrics are read from.
pub struct Sources {
    /// What the gateway counts of requests.
    pub gateway: GatewayMetrics,
    /// The data path.
    pub blobs: Blobs,
    /// What was moved to drives that had less than their share.
    pub rebalance: RebalanceHandle,
    /// What was moved to other zones and nodes.
    pub spread: SpreadHandle,
    /// How the re-encode at hand is.
    pub reencode: ReencodeHandle,
    /// The last whole comparison of placements and drives.
    pub inventory: watch::Receiver<InventoryReport>,
    /// What lifecycle has done, and what waits for it.
    pub lifecycle: watch::Receiver<LifecycleReport>,
    /// What reading writes again found.
    pub samples: watch::Receiver<SampleReport>,
    /// What comparing parity found.
    pub parity: watch::Receiver<ParityReport>,
    /// What regions do not have yet.
    pub lag: Sampled<Lags>,
}

impl Admin {
    /// The page that Prometheus reads.
    pub(crate) async fn metrics_page(&self) -> Result<String, AdminError> {
        let requests = self.metrics.gateway.render();
        let requests = requests
            .map_err(|error| AdminError::internal(format!("metrics can't be written: {error}")))?;
        let mut page = Page(requests);
        // These query the database. Each has a deadline, so that an outage does not fail the scrape that reports it.
        let mut rollbacks = Page(String::new());
        let (facts, drive_stats, on_demand, (), ()) = tokio::join!(
            self.gather_facts(),
            self.upkeep.drives.host.stats(),
            regions::demand_usage(self),
            buckets::show(self, &mut page),
            metadata::show_rollbacks(self, &mut rollbacks),
        );
        page.0.push_str(&rollbacks.0);
        findings::show(&facts, &mut page);
        data_path::show(&self.metrics.blobs, &mut page);
        drives::show(self, drive_stats, &mut page);
        repair::show(self, &mut page);
        let background = facts.background.unwrap_or_default();
        history::show(&background.history, &mut page);
        links::show(&background.links, &mut page);
        regions::show(background.lags, &mut page);
        regions::show_demand(on_demand, &mut page);
        checks::show(self, &mut page);
        metadata::show(self, &mut page);
        lifecycle::show(self, &mut page);
        webhooks::show(self, &mut page);
        let nodes = self.nodes.as_ref();
        peers::show(nodes.map(|nodes| nodes.store.certificates()), &mut page);
        process::show(&self.facts, &mut page);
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
    Ok(page.0)
}

/// A metric whose number is read from a `T`.
struct Row<T> {
    name: &'static str,
    help: &'static str,
    kind: Kind,
    read: Read<T>,
}

/// What Prometheus may do with the number.
enum Kind {
    /// It only grows, until the process ends. Its name ends in `_total`.
    Counter,
    /// It goes up and down.
    Gauge,
}

enum Read<T> {
    Whole(fn(&T) -> u64),
    /// `None`: it is not known now, and not shown.
    IfKnown(fn(&T) -> Option<f64>),
}

const fn counter<T>(name: &'static str, help: &'static str, read: fn(&T) -> u64) -> Row<T> {
    Row {
        name,
        help,
        kind: Kind::Counter,
        read: Read::Whole(read),
    }
}

const fn gauge<T>(name: &'static str, help: &'static str, read: fn(&T) -> u64) -> Row<T> {
    Row {
        name,
        help,
        kind: Kind::Gauge,
        read: Read::Whole(read),
    }
}

const fn gauge_if_known<T>(
    name: &'static str,
    help: &'static str,
    read: fn(&T) -> Option<f64>,
) -> Row<T> {
    Row {
        name,
        help,
        kind: Kind::Gauge,
        read: Read::IfKnown(read),
    }
}

/// The text that Prometheus reads.
/// Source: Prometheus, "Exposition formats", text format 0.0.4.
struct Page(String);

impl Page {
    /// Adds each metric of a table, read from one thing.
    fn show<T>(&mut self, table: &[Row<T>], from: T) {
        self.show_each(table, [(String::new(), from)]);
    }

    /// Adds each metric of a table, read from each of several things, which their labels tell apart.
    fn show_each<T>(&mut self, table: &[Row<T>], from: impl IntoIterator<Item = (String, T)>) {
        let from: Vec<(String, T)> = from.into_iter().collect();
        for row in table {
            let kind = match row.kind {
                Kind::Counter => "counter",
                Kind::Gauge => "gauge",
            };
            // Also of what has no number now: who looks for a metric learns that there is one.
            self.line(format_args!("# HELP {} {}", row.name, row.help));
            self.line(format_args!("# TYPE {} {kind}", row.name));
            for (labels, from) in &from {
                match row.read {
                    Read::Whole(read) => self.sample(row.name, labels, read(from)),
                    Read::IfKnown(read) => {
                        if let Some(value) = read(from) {
                            self.sample(row.name, labels, value);
                        }
                    }
                }
            }
        }
    }

    fn sample(&mut self, name: &str, labels: &str, value: impl Display) {
        if labels.is_empty() {
            self.line(format_args!("{name} {value}"));
        } else {
            self.line(format_args!("{name}{{{labels}}} {value}"));
        }
    }

    fn line(&mut self, line: std::fmt::Arguments<'_>) {
        writeln!(self.0, "{line}").expect("a string takes all that is written");
    }
}

/// A label as it is written.
fn label(name: &str, value: impl Display) -> String {
    let value = value.to_string();
    let value = value.replace('\\', r"\\").replace('"', r#"\""#);
    format!("{name}=\"{}\"", value.replace('\n', r"\n"))
}

/// How long ago that was.
fn seconds_since(then_ms: u64, now_ms: u64) -> u64 {
    now_ms.saturating_sub(then_ms) / 1000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_written_as_prometheus_reads_it() {
        let table = [
            counter("a_total", "All.", |(all, _): &(u64, Option<f64>)| *all),
            gauge_if_known("b", "Some.", |(_, some)| *some),
        ];
        let mut page = Page(String::new());
        let odd = label("of", "a\"b\\c\nd");
        page.show_each(&table, [(odd, (1, Some(0.5))), (label("of", 7), (2, None))]);
        page.show(&table[1..], (0, Some(-1.0)));
        assert_eq!(
            page.0,
            r#"# HELP a_total All.
# TYPE a_total counter
a_total{of="a\"b\\c\nd"} 1
a_total{of="7"} 2
# HELP b Some.
# TYPE b gauge
b{of="a\"b\\c\nd"} 0.5
# HELP b Some.
# TYPE b gauge
b -1
"#
        );
    }
}
