//! `holdfast admin space`: what uses the space, and how to free it.

use clap::Args;
use comfy_table::Cell;
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::storage::space::{Bound, SpaceReportView, SpaceUseView};
use holdfast_admin_api::units::bytes;

use crate::Admin;
use crate::text::show::{headed, number};

#[derive(Debug, Args)]
pub struct SpaceArgs {
    /// Read all rows of versioned buckets and of garbage, instead of the first 100,000. This can take minutes.
    #[arg(long)]
    count_all: bool,
}

impl Admin {
    pub(crate) async fn space(&self, args: &SpaceArgs) -> anyhow::Result<()> {
        let request = api::GetSpace::new().count_all(args.count_all.then_some(""));
        self.show(request.request(), |it| report(it, args)).await
    }
}

fn report(view: &SpaceReportView, args: &SpaceArgs) -> String {
    let mut text = table(&view.uses) + "\nSizes of objects are without parity and replicas.\n";
    let is_partial = |it: &SpaceUseView| it.bound.is_some_and(|it| it != Bound::NotCounted);
    if !args.count_all && view.uses.iter().any(is_partial) {
        text += "Not all rows were counted: --count-all reads more.\n";
    }
    for (region, space) in &view.drives {
        let used = bytes(space.capacity_bytes.saturating_sub(space.free_bytes));
        let capacity = bytes(space.capacity_bytes);
        text += &format!("The drives' file systems in {region} use {used} of {capacity}.\n");
    }
    let in_use = |it: &&SpaceUseView| it.bytes > 0 || it.bound.is_some();
    for it in view.uses.iter().filter(in_use) {
        text += &format!("\n{}:\n  {}\n", it.title, it.to_free);
    }
    text
}

fn table(uses: &[SpaceUseView]) -> String {
    let mut table = headed(&["KIND", "SIZE", "MOST IN"]);
    for it in uses {
        let size = match it.bound {
            Some(Bound::AtLeast) => format!("at least {}", bytes(it.bytes)),
            Some(Bound::AtMost) => format!("at most {}", bytes(it.bytes)),
            Some(Bound::NotCounted) => "not counted".to_owned(),
            None => bytes(it.bytes),
        };
        let largest = it.largest.as_ref();
        let largest = largest.map(|it| format!("{} ({})", it.name, bytes(it.bytes)));
        table.add_row([
            Cell::new(&it.title),
            number(size),
            Cell::new(largest.as_deref().unwrap_or("-")),
        ]);
    }
    format!("{}\n", table.trim_fmt())
}
