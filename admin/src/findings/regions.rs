//! The state of regions, and findings about regions and the replication between them.
//!
//! A *finding* is one problem that `holdfast admin status` reports, with its cause, its risk and
//! the next step. A [`Lag`] is the backlog of one bucket's blobs that a region still lacks. An
//! operator *declares a region down* so that writes need not wait for it.

use holdfast_admin_api::findings::Severity::{Critical, Info, Warning};
use holdfast_admin_api::findings::{Code, Finding, RegionState, Subject};
use holdfast_admin_api::status::cluster::DatabaseRole;
use holdfast_admin_api::units::{bytes, count};
use holdfast_metadata::regions::{Lag, MAX_LOST_COUNTED};
use holdfast_types::Region;

use super::facts::Facts;
use super::storage::availability::read_risk_without;
use super::text::format_names;
use crate::regions::metadata_loss::{MANAGED_REGION, is_stretched};

/// A copy that has been pending for longer than this is late, even if its bucket sets no limit on
/// the replication lag.
const LAG_LIMIT_MS: u64 = 15 * 60 * 1000;

pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    let mut findings = Vec::new();
    for region in facts.regions() {
        if facts.is_offline(region) {
            findings.push(offline(facts, region));
        } else {
            findings.extend(declared_down(facts, region));
            findings.extend(without_drives(facts, region));
            findings.extend(backlog(facts, region));
        }
    }
    findings.extend(lost_versions(facts));
    findings.extend(database_in_one_region(facts));
    findings
}

/// Reports a region that runs processes but has no drives yet. A cluster without any drives has its
/// own finding.
fn without_drives(facts: &Facts, region: &Region) -> Option<Finding> {
    if facts.drives.is_empty() || RegionState::of(region, &facts.drives) != RegionState::Empty {
        return None;
    }
    let processes = facts.process_statuses();
    let is_running = processes
        .iter()
        .any(|it| it.online && it.region == region.as_str());
    let finding = Finding::new(
        Warning,
        Code::RegionEmpty,
        format!("region {region} is running, but has no drives"),
        "No object is copied to it, so it does not protect against the loss of another region.",
        format!(
            "Apply the cluster file on a machine in {region}, or add its storage nodes there. If you are removing \
                 the region, stop its gateways and workers."
        ),
    );
    is_running.then(|| finding.about(Subject::region(region)))
}

/// Reports a database whose servers are all in one region. Only the configuration is checked,
/// because an offline server has its own finding.
fn database_in_one_region(facts: &Facts) -> Option<Finding> {
    let (servers, first) = (facts.database_statuses(), facts.drives.first()?);
    if is_stretched(&servers) || facts.drives.iter().all(|it| it.region == first.region) {
        return None;
    }
    let region = servers.first()?.region.as_ref();
    // A managed database service has one address, so its standbys in other regions can't be seen.
    // Report this only as information, because the operator could never clear a warning.
    let is_store_region = |site: &str| facts.regions().iter().any(|it| it.as_str() == site);
    if let Some(site) =
        region.filter(|it| it.as_str() == MANAGED_REGION && !is_store_region(MANAGED_REGION))
    {
        return Some(Finding::new(
            Info,
            Code::DatabaseInOneRegion,
            format!(
                "`[metadata] servers` places the database in {site}, which is no region of this store"
            ),
            "Holdfast assumes that the database survives the loss of any region, and can't check that.",
            "Test the database's own failover. If it depends on a region of this store, list it with that region.",
        ));
    }
    let cause = match region {
        Some(region) => {
            format!("all database servers in `[metadata] servers` are in region {region}")
        }
        None => {
            "one region may hold the whole database: `[metadata] servers` is not set".to_owned()
        }
    };
    let finding = Finding::new(
        Warning,
        Code::DatabaseInOneRegion,
        cause,
        "The loss of that region would stop all regions until the metadata is recovered, and lose the latest writes.",
        "If cluster init has added the region, run the remaining commands that it printed, including those with \
         `--finish`. Otherwise run a synchronous PostgreSQL standby in another region, and list all servers in `[metadata] servers` on \
         every gateway and worker. List a managed service that fails over between regions as one server with \
         `region = \"global\"`. `holdfast admin region plan REGION` shows what could be recovered now.",
    );
    Some(finding.about(region.map(Subject::region).unwrap_or_default()))
}

fn offline(facts: &Facts, region: &Region) -> Finding {
    let nodes = facts.nodes_in(region).into_iter();
    let nodes: Vec<String> = nodes.map(|node| node.name.clone()).collect();
    let mut cause = format!(
        "region {region} is offline: none of its storage nodes responds ({})",
        format_names(&nodes)
    );
    let others = other_offline_parts(facts, region);
    if !others.is_empty() {
        cause.push_str(&format!("; also offline there: {}", format_names(&others)));
    }
    let restore = "Start its storage nodes, or restore the network to them.";
    let down_ms = facts.declared_down_ms(region);
    let is_local_region = *region == facts.region;
    let mut risk = match is_local_region {
        true => {
            "Writes in this region fail. Objects without a copy in another region can't be read."
                .to_owned()
        }
        false => read_risk_without(facts, region),
    };
    let lags = lags(facts, region);
    if !lags.is_empty() {
        risk.push_str(&format!(
            " Not copied to {region} yet: {}.",
            describe_backlog(&lags)
        ));
    }
    for reason in &facts.writability.waiting_for_regions {
        risk.push_str(&format!(" Blocked: {reason}."));
    }
    let next_step = match down_ms {
        _ if is_local_region => restore.to_owned(),
        Some(_) => format!("{restore} Then run `holdfast admin region up {region}`."),
        None => format!(
            "{restore} `holdfast admin region plan {region}` counts the objects that only it has. \
             `holdfast admin region down {region} --continue BUCKET --stop-all` lets a blocked bucket accept writes \
             without a copy there."
        ),
    };
    if let Some(since_ms) = down_ms {
        cause.push_str(&format!(
            "; it was declared down {} ago",
            facts.age(since_ms)
        ));
    }
    // An operator who declared the region down already knows of the outage.
    let severity = if down_ms.is_some() && !is_local_region {
        Warning
    } else {
        Critical
    };
    Finding::new(severity, Code::RegionOffline, cause, risk, next_step).about(Subject {
        nodes,
        ..Subject::region(region)
    })
}

/// Lists the offline processes and database servers of a region.
fn other_offline_parts(facts: &Facts, region: &Region) -> Vec<String> {
    let processes = facts.process_statuses().into_iter();
    let processes = processes.filter(|it| !it.online && it.region == region.as_str());
    let processes = processes.map(|it| format!("{} at {}", it.roles.join(" and "), it.address));
    let servers = facts.database_statuses().into_iter().filter(|it| {
        it.role == DatabaseRole::Offline && it.region.as_deref() == Some(region.as_str())
    });
    let servers = servers.map(|it| format!("database server {}", it.name));
    servers.chain(processes).collect()
}

fn declared_down(facts: &Facts, region: &Region) -> Option<Finding> {
    let age = facts.age(facts.declared_down_ms(region)?);
    let finding = Finding::new(
        Warning,
        Code::RegionDeclaredDown,
        format!("region {region} was declared down {age} ago, but is not offline"),
        "Buckets that continue without it acknowledge writes before it has a copy.",
        format!("When it is stable again, run `holdfast admin region up {region}`."),
    );
    Some(finding.about(Subject::region(region)))
}

fn backlog(facts: &Facts, region: &Region) -> Option<Finding> {
    let lags = lags(facts, region);
    let counted_ms = facts.background.as_ref()?.lags.as_of_ms;
    let is_late = |lag: &&&Lag| {
        let waited_ms = lag.oldest_ms.map_or(0, |it| counted_ms.saturating_sub(it));
        lag.overdue_since_ms.is_some() || waited_ms > LAG_LIMIT_MS
    };
    let late: Vec<&str> = lags.iter().filter(is_late).map(|it| &*it.bucket).collect();
    let risk = "These objects would be lost with the regions that have them now.";
    let finding = if !late.is_empty() {
        let oldest_ms = lags.iter().filter_map(|lag| lag.oldest_ms).min();
        let waited = oldest_ms.map(|it| format!(" and {}", facts.age(it)));
        let cause = format!(
            "replication to region {region} is behind by {}{}; late buckets: {}",
            describe_backlog(&lags),
            waited.unwrap_or_default(),
            format_names(&late)
        );
        let next_step = format!(
            "`holdfast admin replication status` shows the backlog. `holdfast admin worker list` in \
             {region} shows what delays the worker `copy`."
        );
        Finding::new(Warning, Code::ReplicationBehind, cause, risk, next_step)
    } else {
        let backfill_blobs: u64 = lags.iter().map(|lag| lag.older).sum();
        if backfill_blobs == 0 {
            return None;
        }
        Finding::new(
            Info,
            Code::ReplicationBackfill,
            format!(
                "existing objects are being copied to region {region}: {}{} left",
                about(&lags),
                count(backfill_blobs, "blob")
            ),
            risk,
            "Wait. `holdfast admin replication status` shows the progress.",
        )
    };
    Some(finding.about(Subject::region(region)))
}

fn lost_versions(facts: &Facts) -> Option<Finding> {
    let lost = facts.records.as_ref().ok()?.lost_versions;
    let at_least = if lost < MAX_LOST_COUNTED {
        ""
    } else {
        "at least "
    };
    (lost > 0).then(|| {
        Finding::new(
            Warning,
            Code::VersionsLost,
            format!("{at_least}{lost} object versions were lost with a region"),
            "These versions can't be read.",
            "`holdfast admin replication lost` lists them. Upload them again, or bring back earlier \
             versions with `holdfast admin replication restore`.",
        )
    })
}

fn lags<'a>(facts: &'a Facts, region: &Region) -> Vec<&'a Lag> {
    let all = facts.background.iter().flat_map(|it| &it.lags.owed);
    all.filter(|lag| lag.region == *region && lag.blobs > 0)
        .collect()
}

fn about(lags: &[&Lag]) -> &'static str {
    match lags.iter().any(|lag| lag.is_estimate) {
        true => "about ",
        false => "",
    }
}

fn describe_backlog(lags: &[&Lag]) -> String {
    let blobs = count(lags.iter().map(|lag| lag.blobs).sum(), "blob");
    format!(
        "{}{blobs} ({})",
        about(lags),
        bytes(lags.iter().map(|lag| lag.bytes).sum())
    )
}
