//! `holdfast admin replication limit`: limits how fast one region copies from another.

use clap::{ArgGroup, Args};
use comfy_table::Cell;
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::regions::bandwidth::{BandwidthLimitsView, SetBandwidthLimit};
use holdfast_admin_api::units::bytes;

use crate::Admin;
use crate::text::show::{headed, number};
use crate::text::units;

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("change").args(["bytes_per_second", "none"]).requires("from")))]
pub struct LimitArgs {
    /// The source region.
    #[arg(long, value_name = "REGION", requires_all = ["to", "change"])]
    from: Option<String>,
    /// The destination region.
    #[arg(long, value_name = "REGION", requires = "from")]
    to: Option<String>,
    /// The maximum average rate, such as `50MiB`.
    #[arg(long, value_name = "BYTES", value_parser = rate)]
    bytes_per_second: Option<u64>,
    /// Only at this time of each day, in UTC, such as `08:00-18:00` [default: all day].
    #[arg(long, value_name = "START-END", requires = "from")]
    during: Option<String>,
    /// Remove the limit for these regions and this time window.
    #[arg(long)]
    none: bool,
}

impl Admin {
    pub(super) async fn limit_bandwidth(&self, args: LimitArgs) -> anyhow::Result<()> {
        let Some((from, to)) = args.from.zip(args.to) else {
            return self.show(api::ListBandwidthLimits, limits).await;
        };
        let during = args.during;
        let request = match args.bytes_per_second {
            Some(bytes_per_second) => {
                let limit = SetBandwidthLimit {
                    bytes_per_second,
                    during,
                };
                api::SetBandwidthLimit::new(from, to).with(&limit)
            }
            None => api::RemoveBandwidthLimit::new(from, to)
                .during(during)
                .request(),
        };
        self.show(request, limits).await
    }
}

/// Parses a rate such as `50MiB` or `50 MiB/s`.
pub(crate) fn rate(text: &str) -> Result<u64, String> {
    Ok(units::size(text.trim().trim_end_matches("/s"))?)
}

fn limits(view: &BandwidthLimitsView) -> String {
    if view.limits.is_empty() {
        return "copies between regions have no bandwidth limits\n".to_owned();
    }
    let mut table = headed(&["FROM", "TO", "DURING (UTC)", "LIMIT", ""]);
    for limit in &view.limits {
        table.add_row([
            Cell::new(&limit.from),
            Cell::new(&limit.to),
            Cell::new(&limit.during),
            number(format!("{}/s", bytes(limit.bytes_per_second))),
            Cell::new(if limit.in_force { "in force" } else { "" }),
        ]);
    }
    format!("{table}\n")
}
