//! `snapshot diff` and `history changes`. Both print each page as it arrives, so their memory is bounded.
//!
//! A *point* is a snapshot's name, or a time within the history window. The *change feed* is a
//! bucket's log of written and deleted keys. An entry's `protections` are the tags, encryption or
//! ACL that the object has gained since the older point.

use std::time::Duration;

use clap::Args;
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::snapshots::changes::{ChangeView, DiffEntryView, Difference};
use holdfast_admin_api::units::bytes;
use serde_json::json;

use super::text::{JsonPages, printable, time};
use crate::text::progress::{Position, Progress};
use crate::{Admin, out, out_while_read};

#[derive(Debug, Args)]
pub struct DiffArgs {
    /// The bucket.
    bucket: String,
    /// A snapshot, or a time in the history window such as 2026-12-26T09:15:00Z.
    from: String,
    /// Another snapshot or time [default: the present].
    to: Option<String>,
    /// Only keys that begin with this.
    #[arg(long)]
    prefix: Option<String>,
}

#[derive(Debug, Args)]
pub struct ChangesArgs {
    /// The bucket. It needs a change feed: `history set BUCKET --feed 1d`.
    bucket: String,
    /// The cursor that an earlier run printed [default: the oldest change in the feed].
    #[arg(long, value_name = "CURSOR")]
    after: Option<String>,
    /// Keep waiting for new changes. With --json, print one page on each line.
    #[arg(long)]
    follow: bool,
}

/// Number of keys with each kind of difference.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Totals {
    pub(super) added: u64,
    pub(super) changed: u64,
    pub(super) removed: u64,
    /// Number of changed keys that have `protections`.
    pub(super) protected: u64,
}

/// Selects how [`Admin::scan_diff`] prints each key.
#[derive(Clone, Copy)]
pub(super) enum Listing {
    Nothing,
    Json,
    Lines(fn(&DiffEntryView) -> String),
}

impl Admin {
    pub(super) async fn diff(&self, args: &DiffArgs) -> anyhow::Result<()> {
        let diff = api::ListDifferences::new(&args.bucket)
            .from(Some(&args.from))
            .to(args.to.as_ref())
            .prefix(args.prefix.as_ref());
        if self.json {
            return self
                .scan_diff(diff, |_| true, Listing::Json)
                .await
                .map(drop);
        }
        let Totals {
            added,
            changed,
            removed,
            ..
        } = self
            .scan_diff(diff, |_| true, Listing::Lines(diff_line))
            .await?;
        out(&format!(
            "{added} added, {changed} changed, {removed} removed\n"
        ))
    }

    /// Reads all pages of a diff, and counts and prints the entries that are `wanted`.
    pub(super) async fn scan_diff(
        &self,
        mut diff: api::ListDifferences,
        wanted: impl Fn(&DiffEntryView) -> bool,
        listing: Listing,
    ) -> anyhow::Result<Totals> {
        let (mut totals, mut json) = (Totals::default(), JsonPages::new("entries"));
        let progress = Progress::start(self.json, "comparing");
        loop {
            let mut page = self.fetch(diff.request()).await?;
            page.entries.retain(&wanted);
            for entry in &page.entries {
                totals.protected += u64::from(!entry.protections.is_empty());
                match entry.change {
                    Difference::Added => totals.added += 1,
                    Difference::Changed => totals.changed += 1,
                    Difference::Removed => totals.removed += 1,
                }
            }
            let found = totals.added + totals.changed + totals.removed;
            progress.set(Position::new("comparing", found, 0));
            let text = match listing {
                Listing::Nothing => String::new(),
                Listing::Json => json.page(&page.entries)?,
                Listing::Lines(line) => page.entries.iter().map(line).collect(),
            };
            if !text.is_empty() {
                progress.stop();
            }
            if !out_while_read(&text)? || page.next.is_none() {
                break;
            }
            diff.after = page.next;
        }
        if matches!(listing, Listing::Json) {
            out(&json.end(&json!({"next": null})))?;
        }
        Ok(totals)
    }

    pub(super) async fn changes(&self, args: ChangesArgs) -> anyhow::Result<()> {
        let mut list = api::ListChanges::new(&args.bucket).after(args.after);
        let mut page = self.fetch(list.request()).await?;
        let mut json = JsonPages::new("changes");
        loop {
            let lines = || page.changes.iter().map(change_line).collect::<String>();
            let text = match (self.json, args.follow) {
                _ if page.changes.is_empty() => String::new(),
                (true, true) => format!("{}\n", serde_json::to_string(&page)?),
                (true, false) => json.page(&page.changes)?,
                (false, true) => lines() + &cursor_line(&page.next),
                (false, false) => lines(),
            };
            if !out_while_read(&text)? {
                return Ok(());
            }
            match (page.has_more, args.follow) {
                (true, _) => {}
                (false, true) => tokio::time::sleep(FOLLOW_EVERY).await,
                (false, false) => break,
            }
            list.after = Some(page.next);
            page = self.poll_view(|| list.request()).await?;
        }
        out(&match self.json {
            true => json.end(&json!({"next": page.next, "has_more": false})),
            false => cursor_line(&page.next),
        })
    }
}

fn diff_line(entry: &DiffEntryView) -> String {
    let change = match entry.change {
        Difference::Added => "added",
        Difference::Changed => "changed",
        Difference::Removed => "removed",
    };
    let size = entry.to.as_ref().or(entry.from.as_ref()).map(|it| it.size);
    key_line(change, size.unwrap_or(0), &entry.key)
}

/// Formats the line for one key. The key comes last, because it may contain spaces.
pub(super) fn key_line(what: &str, size: u64, key: &str) -> String {
    format!("{what:7}  {:>8}  {}\n", bytes(size), printable(key))
}

fn change_line(change: &ChangeView) -> String {
    let kind = format!("{:?}", change.kind).to_lowercase();
    let line = key_line(&kind, change.size, &change.key);
    format!("{}  {line}", time(change.at_ms))
}

fn cursor_line(cursor: &str) -> String {
    format!("continue with --after {cursor}\n")
}

const FOLLOW_EVERY: Duration = Duration::from_secs(1);
