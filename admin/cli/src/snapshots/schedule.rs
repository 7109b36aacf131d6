//! `snapshot schedule`. A bucket has at most one schedule for each interval, so `--every` selects it.

use anyhow::{Context, bail};
use clap::Args;
use holdfast_admin_api::snapshots::history::{HistorySettingsView, ScheduleView};

use super::settings::{exact, find};
use super::{OrOff, SigningRegion, seconds};
use crate::Admin;

#[derive(Debug, Args)]
pub struct ScheduleArgs {
    /// The bucket.
    bucket: String,
    /// The interval, such as 1h. An existing schedule with this interval keeps the settings that
    /// you do not give.
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    every: u64,
    /// How many of its snapshots stay, 1 to 1,000. So do locked ones, and for each region the
    /// newest complete one.
    #[arg(long, value_name = "N")]
    keep: Option<u32>,
    /// Lock each new snapshot for this long. No key can shorten a lock.
    #[arg(long, value_name = "DURATION|off", value_parser = OrOff::seconds)]
    lock: Option<OrOff>,
    /// Copy each new snapshot to this region. May be given several times.
    #[arg(long = "region", value_name = "REGION")]
    regions: Vec<String>,
    /// Stop copying new snapshots to regions.
    #[arg(long, conflicts_with = "regions")]
    no_regions: bool,
    /// Remove the schedule. Its snapshots stay until you delete them.
    #[arg(long, conflicts_with_all = ["keep", "lock", "regions", "no_regions"])]
    remove: bool,
    /// Confirm a change that deletes snapshots.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    _signing: SigningRegion,
}

impl Admin {
    pub(super) async fn schedule(&self, args: &ScheduleArgs) -> anyhow::Result<()> {
        self.change_history(&args.bucket, args.yes, |settings| args.change(settings))
            .await
    }
}

impl ScheduleArgs {
    fn change(&self, settings: &mut HistorySettingsView) -> anyhow::Result<()> {
        let old = find(settings, self.every).cloned();
        settings
            .schedules
            .retain(|it| it.every_seconds != self.every);
        let missing = format!(
            "bucket {} has no schedule every {}",
            self.bucket,
            exact(self.every)
        );
        if self.remove && old.is_none() {
            bail!(
                "{missing}: see `holdfast admin history show {}`",
                self.bucket
            );
        }
        if self.remove {
            return Ok(());
        }
        let keep = self.keep.or(old.as_ref().map(|it| it.keep));
        settings.schedules.push(ScheduleView {
            every_seconds: self.every,
            keep: keep.with_context(|| format!("{missing}: give --keep to add one"))?,
            lock_seconds: OrOff::or_keep(self.lock, old.as_ref().and_then(|it| it.lock_seconds)),
            regions: match old {
                Some(old) if self.regions.is_empty() && !self.no_regions => old.regions,
                _ => self.regions.clone(),
            },
        });
        Ok(())
    }
}
