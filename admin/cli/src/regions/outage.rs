//! `holdfast admin region down`: for each bucket, the operator chooses whether writes continue
//! without the region or stop to honour the commit mode.
//!
//! A bucket's *commit mode* says how many other regions must have an object before its write is
//! acknowledged: none (`async`), N (`semi-sync:N`) or all (`sync`). A [`PromiseView`] is that mode
//! and the choice for one bucket.

use std::collections::BTreeMap;
use std::io::{IsTerminal as _, stdin};

use anyhow::bail;
use clap::Args;
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::regions::outage::{OutageView, PromiseView, RegionDown};
use holdfast_model::regions::Outage;

use crate::Admin;
use crate::text::show::headed;

#[derive(Debug, Args)]
pub struct DownArgs {
    /// The region.
    #[arg(value_name = "NAME")]
    name: String,
    /// Acknowledge this bucket's writes without the region, and copy them there later. Repeatable.
    #[arg(long = "continue", value_name = "BUCKET")]
    go_on: Vec<String>,
    /// Keep this bucket's commit mode: its writes fail while the region is unavailable. Repeatable.
    #[arg(long, value_name = "BUCKET")]
    stop: Vec<String>,
    /// Apply --continue to all other buckets.
    #[arg(long, conflicts_with = "stop_all")]
    continue_all: bool,
    /// Apply --stop to all other buckets.
    #[arg(long)]
    stop_all: bool,
}

impl Admin {
    /// Fetches the effects of an outage of `region`.
    pub(super) async fn outage(&self, region: &str) -> anyhow::Result<OutageView> {
        self.fetch(api::GetRegionOutage::new(region)).await
    }

    pub(super) async fn region_down(&self, args: DownArgs) -> anyhow::Result<()> {
        let outage = self.outage(&args.name).await?;
        let mut buckets = args.choices(&outage)?;
        if buckets.is_empty() {
            buckets = prompt_choices(&args.name, &outage)?;
        }
        let request = api::DeclareRegionDown::new(&args.name).with(&RegionDown { buckets });
        let answer = self.client.call(request).await?;
        self.print(&answer, |outage| {
            format!(
                "region {0} is declared down until `holdfast admin region up {0}`\n{1}",
                args.name,
                describe(outage)
            )
        })
    }
}

impl DownArgs {
    /// Returns the choice for each bucket that the flags cover.
    fn choices(&self, outage: &OutageView) -> anyhow::Result<BTreeMap<String, Outage>> {
        if let Some(both) = self.go_on.iter().find(|it| self.stop.contains(it)) {
            bail!("bucket {both} is given with both --continue and --stop");
        }
        let mut choices = BTreeMap::new();
        if self.continue_all || self.stop_all {
            let default_choice = if self.continue_all {
                Outage::Continue
            } else {
                Outage::Stop
            };
            choices.extend(
                outage
                    .buckets
                    .iter()
                    .map(|it| (it.bucket.clone(), default_choice)),
            );
        }
        choices.extend(self.go_on.iter().map(|it| (it.clone(), Outage::Continue)));
        choices.extend(self.stop.iter().map(|it| (it.clone(), Outage::Stop)));
        Ok(choices)
    }
}

/// Prompts the operator for each bucket whose own policy makes writes wait for the region.
fn prompt_choices(region: &str, outage: &OutageView) -> anyhow::Result<BTreeMap<String, Outage>> {
    let mut choices = BTreeMap::new();
    for PromiseView { bucket, commit, .. } in &outage.buckets {
        let Some(commit) = commit else { continue };
        if !stdin().is_terminal() {
            bail!(
                "nothing was changed: choose with --continue BUCKET, --stop BUCKET, --continue-all or \
                 --stop-all\n{}",
                describe(outage)
            );
        }
        eprint!(
            "Bucket {bucket} has commit mode {commit}. Acknowledge its writes without region {region}? [y/N] "
        );
        let mut answer = String::new();
        if stdin().read_line(&mut answer)? == 0 {
            bail!("nothing was changed");
        }
        let choice = match answer.trim().to_lowercase().as_str() {
            "y" | "yes" => Outage::Continue,
            _ => Outage::Stop,
        };
        choices.insert(bucket.clone(), choice);
    }
    Ok(choices)
}

/// Describes how the other regions would take over, for `region plan`.
pub(super) fn describe_takeover(outage: &OutageView) -> String {
    const FAILOVER: &str =
        "writes and strong reads wait for its failover (with Patroni: its `ttl` and about 5 s)";
    let database = match outage.has_database_leader {
        Some(false) => "the database's leader is elsewhere, so no failover is needed".to_owned(),
        Some(true) => format!("the database's leader is there, so {FAILOVER}"),
        None => format!("if the database's leader is there, {FAILOVER}"),
    };
    format!(
        "takeover: {database}; other workers take over its background work within {} s\n{}",
        outage.lease_seconds,
        describe(outage)
    )
}

/// Describes what happens to each bucket's writes while the region is down.
fn describe(outage: &OutageView) -> String {
    // True for a bucket whose own policy does not wait for the region. A write to it waits only if
    // the request names a storage class whose policy does.
    let waits_only_by_storage_class =
        |it: &PromiseView| it.commit.is_none() && it.writes == Outage::Stop;
    let mut table = headed(&["BUCKET", "COMMIT", "WRITES WHILE THE REGION IS DOWN"]);
    for promise in outage
        .buckets
        .iter()
        .filter(|it| !waits_only_by_storage_class(it))
    {
        let commit = promise.commit.as_deref().unwrap_or("by storage class");
        let writes = match (promise.writes, commit.strip_prefix("semi-sync:")) {
            (Outage::Continue, _) => "continue, and are copied later".to_owned(),
            (Outage::Stop, None) => "stop".to_owned(),
            (Outage::Stop, Some(count)) => {
                format!("stop, unless {count} of the other regions can store a copy")
            }
        };
        table.add_row([promise.bucket.as_str(), commit, writes.as_str()]);
    }
    let summary = match outage.buckets.iter().all(waits_only_by_storage_class) {
        true => "writes to all buckets continue".to_owned(),
        false => format!("{table}\nwrites to all other buckets continue"),
    };
    match outage.buckets.iter().any(waits_only_by_storage_class) {
        true => summary + ", except requests whose storage class requires a copy in the region\n",
        false => summary + "\n",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_buckets_whose_own_policy_waits_are_listed_as_stopping() {
        let describe = |buckets: &[(&str, Option<&str>)]| {
            let promise = |(bucket, commit): &(&str, Option<&str>)| PromiseView {
                bucket: (*bucket).to_owned(),
                commit: commit.map(str::to_owned),
                writes: Outage::Stop,
            };
            describe(&OutageView {
                metadata: None,
                down_since_ms: None,
                buckets: buckets.iter().map(promise).collect(),
                has_database_leader: None,
                lease_seconds: 10,
            })
        };
        let only_async = describe(&[("notes", None)]);
        assert!(only_async.starts_with("writes to all buckets continue, except"));
        assert!(!only_async.contains("stop"), "{only_async}");
        let mixed = describe(&[
            ("notes", None),
            ("films", Some("sync")),
            ("logs", Some("semi-sync:1")),
        ]);
        let stopped: Vec<&str> = mixed.lines().filter(|it| it.contains("stop")).collect();
        assert!(
            stopped[0].contains("films") && stopped[1].contains("unless 1"),
            "{mixed}"
        );
        assert!(!mixed.contains("notes"), "{mixed}");
    }
}
