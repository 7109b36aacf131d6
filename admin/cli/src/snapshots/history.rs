//! `holdfast admin history`: a bucket's window, size limit and change feed.
//!
//! *History* is the past states that a bucket keeps: its snapshots, and a window in which every
//! second can be read. The *change feed* is a log of the bucket's written and deleted keys.

use anyhow::bail;
use clap::{ArgGroup, Args, Subcommand};
use comfy_table::Cell;
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::snapshots::history::{HistoriesView, HistorySettingsView, HistoryView};
use holdfast_admin_api::units::bytes;

use super::changes::ChangesArgs;
use super::settings::{self, exact};
use super::text::{fields, time, versions};
use super::{OrOff, seconds};
use crate::Admin;
use crate::text::dates::now_ms;
use crate::text::show::{headed, number};

#[derive(Debug, Subcommand)]
pub enum HistoryCommand {
    /// Show a bucket's history and the space that it holds, or list the buckets that have history.
    Show {
        /// The bucket.
        bucket: Option<String>,
    },
    /// Change a bucket's history window, size limit or change feed. Other settings stay as they are.
    Set(SetArgs),
    /// Print a bucket's change feed. The changes of each key are in order.
    Changes(ChangesArgs),
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("setting").required(true).multiple(true))]
pub struct SetArgs {
    /// The bucket.
    bucket: String,
    /// Keep deleted and overwritten files for this long, such as 7d.
    #[arg(long, group = "setting", value_name = "DURATION|off", value_parser = OrOff::seconds)]
    window: Option<OrOff>,
    /// For this long from now, no key can shorten the window or delete the bucket.
    #[arg(long, group = "setting", value_name = "DURATION", value_parser = seconds)]
    lock_window: Option<u64>,
    /// Refuse new objects while history alone holds this much, such as 500GiB.
    #[arg(long, group = "setting", value_name = "SIZE|off", value_parser = OrOff::size)]
    max_size: Option<OrOff>,
    /// Keep a change feed for this period, 7d at most.
    #[arg(long, group = "setting", value_name = "DURATION|off", value_parser = OrOff::seconds)]
    feed: Option<OrOff>,
    /// Confirm a change that deletes history.
    #[arg(long)]
    yes: bool,
}

impl SetArgs {
    fn change(&self, settings: &mut HistorySettingsView) -> anyhow::Result<()> {
        settings.window_seconds = OrOff::or_keep(self.window, settings.window_seconds);
        settings.max_bytes = OrOff::or_keep(self.max_size, settings.max_bytes);
        settings.feed_seconds = OrOff::or_keep(self.feed, settings.feed_seconds);
        match (settings.window_seconds, self.lock_window) {
            (None, Some(_)) => bail!("there is no window to lock: give --window too"),
            // Turning the window off also clears its lock. The server refuses this change until the
            // lock has expired.
            (None, None) => settings.window_locked_until_ms = None,
            (Some(_), Some(seconds)) => {
                let until_ms = now_ms().saturating_add(seconds.saturating_mul(1000));
                settings.window_locked_until_ms = Some(until_ms);
            }
            (Some(_), None) => {}
        }
        Ok(())
    }
}

impl Admin {
    pub(crate) async fn history(&self, command: HistoryCommand) -> anyhow::Result<()> {
        match command {
            HistoryCommand::Show {
                bucket: Some(bucket),
            } => self.show(api::GetHistory::new(bucket), describe).await,
            HistoryCommand::Show { bucket: None } => {
                let all = HistoriesView {
                    histories: self.all_histories().await?,
                    next: None,
                };
                self.print_value(&all, |all| table(&all.histories))
            }
            HistoryCommand::Set(args) => {
                self.change_history(&args.bucket, args.yes, |settings| args.change(settings))
                    .await
            }
            HistoryCommand::Changes(args) => self.changes(args).await,
        }
    }

    /// Fetches all pages of histories as one list.
    pub(crate) async fn all_histories(&self) -> anyhow::Result<Vec<HistoryView>> {
        let list = |after| api::ListHistories::new().after(after).request();
        self.all_pages(list, |it| (it.histories, it.next)).await
    }

    /// Reads the settings, applies `change` and writes them. A change that destroys history must be confirmed.
    pub(super) async fn change_history(
        &self,
        bucket: &str,
        is_confirmed: bool,
        change: impl FnOnce(&mut HistorySettingsView) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let old = self.fetch(api::GetHistory::new(bucket)).await?.settings;
        let mut new = old.clone();
        change(&mut new)?;
        new.validate()?;
        if !is_confirmed {
            let snapshots = match new.schedules.len() > old.schedules.len() {
                true => self.all_snapshots(bucket).await?,
                false => Vec::new(),
            };
            let losses = settings::losses(&old, &new, &snapshots);
            if !losses.is_empty() {
                bail!(
                    "nothing was changed: with this change {}. Add --yes to confirm",
                    losses.join("; ")
                );
            }
        }
        self.show(settings::replace(bucket, &old, &new), describe)
            .await
    }
}

fn describe(history: &HistoryView) -> String {
    let settings = &history.settings;
    let mut window = or_off(settings.window_seconds, exact);
    if let Some(from_ms) = history.window_from_ms {
        window += &format!(", readable from {}", time(from_ms));
    }
    if let Some(until_ms) = settings.window_locked_until_ms.filter(|it| *it > now_ms()) {
        window += &format!(", locked until {}", time(until_ms));
    }
    let mut history_size = versions(history.kept);
    if history.is_pruning {
        history_size += " (being updated)";
    }
    let mut lines = vec![
        ("bucket", history.bucket.clone()),
        ("window", window),
        ("snapshots", history.snapshots.to_string()),
    ];
    lines.extend(
        settings
            .schedules
            .iter()
            .map(|it| ("schedule", settings::schedule(it))),
    );
    lines.extend([
        ("change feed", or_off(settings.feed_seconds, exact)),
        ("only in history", history_size),
        ("size limit", size_limit(history)),
    ]);
    fields(&lines)
}

fn table(histories: &[HistoryView]) -> String {
    if histories.is_empty() {
        return "no bucket has history\n".to_owned();
    }
    let mut table = headed(&[
        "BUCKET",
        "WINDOW",
        "SNAPSHOTS",
        "SCHEDULES",
        "FEED",
        "ONLY IN HISTORY",
        "SIZE LIMIT",
    ]);
    for history in histories {
        let settings = &history.settings;
        let intervals = settings.schedules.iter().map(|it| exact(it.every_seconds));
        let intervals = Vec::from_iter(intervals).join(", ");
        table.add_row([
            Cell::new(&history.bucket),
            Cell::new(or_off(settings.window_seconds, exact)),
            number(history.snapshots.to_string()),
            Cell::new(if intervals.is_empty() {
                "-"
            } else {
                &intervals
            }),
            Cell::new(or_off(settings.feed_seconds, exact)),
            number(bytes(history.kept.bytes)),
            Cell::new(size_limit(history)),
        ]);
    }
    format!("{}\n", table.trim_fmt())
}

fn size_limit(history: &HistoryView) -> String {
    match (history.settings.max_bytes.map(bytes), history.is_full) {
        (Some(limit), true) => format!("{limit}, reached: new objects are refused"),
        (Some(limit), false) => limit,
        (None, true) => {
            "the bucket's or account's byte quota, exceeded: new objects are refused until history shrinks or --max-size is set"
                .to_owned()
        }
        (None, false) => "the bucket's or account's byte quota, if any".to_owned(),
    }
}

fn or_off(value: Option<u64>, text: fn(u64) -> String) -> String {
    value.map_or_else(|| "off".to_owned(), text)
}
