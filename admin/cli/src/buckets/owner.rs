//! `holdfast admin bucket move`: previews a bucket's move to another account, and moves it.

use std::fmt::Write as _;

use anyhow::ensure;
use clap::Args;
use holdfast_admin_api::api;
use holdfast_admin_api::buckets::owner::{BucketMove, BucketMoveView};
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::units::{bytes, count};

use crate::Admin;
use crate::buckets::quota::limits;
use crate::snapshots::text::printable;
use crate::text::progress::Progress;

#[derive(Debug, Args)]
pub struct BucketMoveArgs {
    /// The bucket.
    #[arg(value_name = "NAME")]
    name: String,
    /// The new owner, by name or id.
    #[arg(long, value_name = "ACCOUNT")]
    to: String,
    /// Move it. Without this, the command only shows what would happen.
    #[arg(long)]
    yes: bool,
}

impl Admin {
    pub(super) async fn move_bucket(&self, args: BucketMoveArgs) -> anyhow::Result<()> {
        let body = BucketMove {
            account: args.to,
            dry_run: !args.yes,
        };
        let request = api::MoveBucket::new(args.name).with(&body);
        let progress = Progress::start(self.json, "checking the objects");
        let view = self.fetch::<BucketMoveView>(request).await;
        progress.stop();
        let view = view?;
        self.print_value(&view, describe)?;
        ensure!(
            view.obstacles.is_empty(),
            "nothing was changed, and the move would be refused now"
        );
        ensure!(view.moved, "nothing was changed: add --yes to move it");
        Ok(())
    }
}

fn describe(view: &BucketMoveView) -> String {
    let size = |objects: u64, len: u64| format!("{}, {}", count(objects, "object"), bytes(len));
    let mut text = format!(
        "bucket {}: {}\n",
        view.bucket,
        size(view.counted.count, view.counted.bytes)
    );
    for (side, account) in [("from", &view.from), ("to", &view.to)] {
        let _ = writeln!(
            text,
            "{side} account {} ({}): {}; quota: {}",
            account.name,
            account.id,
            size(account.counted_objects, account.counted_bytes),
            limits(&account.quota)
        );
    }
    text += "bucket policy:\n";
    for line in view.policy.as_deref().unwrap_or("none").lines() {
        let _ = writeln!(text, "  {}", printable(&line.replace('\t', "  ")));
    }
    for (heading, lines) in [("effects", &view.effects), ("obstacles", &view.obstacles)] {
        if !lines.is_empty() {
            let _ = writeln!(text, "{heading}:\n  {}", lines.join("\n  "));
        }
    }
    if view.moved {
        let _ = writeln!(text, "moved to account {}", view.to.name);
    }
    text
}
