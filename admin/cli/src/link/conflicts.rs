//! The commands `conflicts` and `resolve` of `holdfast admin link` and `holdfast admin import`.
//!
//! A *conflict*, which the API calls a *difference*, is a key or setting that differs between this
//! store (*here*) and the other store (*there*), and waits for the operator's choice. An object is
//! *left out* if the other store can't take it. A *mirror* is the route that sends an imported
//! bucket's changes back to its source.

use anyhow::ensure;
use clap::{ArgGroup, Args, ValueEnum};
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::links::differences::{
    DifferencesView, LinkDifferenceView, Resolution, ResolvedView,
};
use holdfast_admin_api::links::routes::{ConflictsView, RouteView};
use holdfast_admin_api::units::count;
use holdfast_model::links::{Choice, DifferenceKind};
use serde::Serialize;

use crate::Admin;
use crate::snapshots::text::printable;
use crate::text::dates;
use crate::text::show::headed;

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("subject").required(true)))]
pub struct ResolveArgs {
    /// The bucket in this store.
    bucket: String,
    /// One key.
    #[arg(long, group = "subject", allow_hyphen_values = true)]
    key: Option<String>,
    /// One bucket setting of an import, such as `lifecycle`.
    #[arg(long, group = "subject", value_name = "NAME")]
    setting: Option<String>,
    /// All conflicts that are not accepted.
    #[arg(long, group = "subject")]
    all: bool,
    /// The state to keep. Without versioning, the other one is lost.
    #[arg(long, value_name = "SIDE")]
    keep: Keep,
    /// Only conflicts with this destination.
    #[arg(long, value_name = "LINK/BUCKET")]
    destination: Option<String>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Keep {
    /// This store's.
    Here,
    /// The other store's.
    There,
    /// Accept the conflict until either side changes. Lifecycle rules can then expire left-out versions.
    Both,
}

/// Selects the conflicts of a bucket that a command applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    All,
    /// Only the conflicts with the source of the bucket's import, including the mirror.
    Import,
}

#[derive(Serialize)]
struct Listing {
    differences: Vec<LinkDifferenceView>,
    #[serde(flatten)]
    replicas: ConflictsView,
}

impl Admin {
    pub(super) async fn list_conflicts(&self, bucket: &str) -> anyhow::Result<()> {
        let list = |after| api::ListConflicts::new(bucket).after(after).request();
        let conflicts = self.all_pages(list, |it| (it.conflicts, it.next)).await?;
        let replicas = ConflictsView {
            conflicts,
            next: None,
        };
        let (mut differences, mut after) = (Vec::new(), None::<String>);
        loop {
            let request = api::ListLinkDifferences::new(bucket).after(after);
            let Some(page) = self.fetch_if_allowed(request).await? else {
                eprintln!(
                    "warning: conflicts are not shown: that needs the right admin:ListLinkDifferences"
                );
                return self.print_value(&replicas, replica_table);
            };
            differences.extend(page.differences);
            after = page.next;
            if after.is_none() {
                return self.print_value(
                    &Listing {
                        differences,
                        replicas,
                    },
                    |it| difference_table(&it.differences) + &replica_table(&it.replicas),
                );
            }
        }
    }

    pub(crate) async fn list_import_conflicts(&self, bucket: &str) -> anyhow::Result<()> {
        let route = api::ListLinkDifferences::new(bucket).only_import(Some(""));
        let list = |after| route.clone().after(after).request();
        let all = DifferencesView {
            differences: self.all_pages(list, |it| (it.differences, it.next)).await?,
            next: None,
        };
        self.print_value(&all, |it| difference_table(&it.differences))
    }

    /// Returns whether the source may have data that this store lacks. Objects that the mirror left
    /// out don't count, because this store has them.
    pub(crate) async fn has_mirror_conflict(&self, mirror: &RouteView) -> anyhow::Result<bool> {
        let predicate = |it: &LinkDifferenceView| {
            it.destination.as_ref() == Some(&mirror.destination)
                && it.kind != DifferenceKind::LeftOut
        };
        Ok(mirror.differences > 0
            && self.has_open_difference(&mirror.bucket, predicate).await? != Some(false))
    }

    /// Returns whether an imported object conflicts with the source, which may have lost the
    /// object.
    pub(crate) async fn has_import_conflict(&self, bucket: &str) -> anyhow::Result<bool> {
        let predicate = |it: &LinkDifferenceView| {
            it.destination.is_none() && it.key.is_some() && it.kind == DifferenceKind::Conflict
        };
        Ok(self.has_open_difference(bucket, predicate).await? == Some(true))
    }

    /// Returns whether an unresolved conflict satisfies `predicate`, or `None` if the access key may
    /// not list conflicts.
    async fn has_open_difference(
        &self,
        bucket: &str,
        predicate: impl Fn(&LinkDifferenceView) -> bool,
    ) -> anyhow::Result<Option<bool>> {
        let mut after = None::<String>;
        loop {
            let request = api::ListLinkDifferences::new(bucket).after(after);
            let Some(page) = self.fetch_if_allowed(request).await? else {
                return Ok(None);
            };
            let is_found = page
                .differences
                .iter()
                .any(|it| predicate(it) && it.keep != Some(Choice::Both));
            if is_found || page.next.is_none() {
                return Ok(Some(is_found));
            }
            after = page.next;
        }
    }

    pub(crate) async fn resolve(&self, args: ResolveArgs, scope: Scope) -> anyhow::Result<()> {
        let bucket = args.bucket;
        let (keep, action) = match args.keep {
            Keep::Here => (Choice::Here, "chose this store's side of"),
            Keep::There => (Choice::There, "chose the other store's side of"),
            Keep::Both => (Choice::Both, "accepted"),
        };
        let mut request = Resolution {
            keep,
            key: args.key,
            setting: args.setting,
            all: args.all,
            destination: args.destination,
            only_import: scope == Scope::Import,
            after: None,
        };
        let mut total = ResolvedView::default();
        loop {
            let page = self
                .fetch(api::ResolveDifferences::new(&bucket).with(&request))
                .await?;
            total.chosen += page.chosen;
            total.skipped += page.skipped;
            request.after = page.next;
            if request.after.is_none() {
                break;
            }
        }
        let topic = match scope {
            Scope::All => "link",
            Scope::Import => "import",
        };
        self.print_value(&total, |it| {
            format!(
                "{action} {}: `holdfast admin {topic} conflicts {bucket}` shows what remains\n",
                count(it.chosen, "conflict")
            )
        })?;
        ensure!(
            total.skipped == 0,
            "skipped {}. Choose again for a key that changed meanwhile. For a left-out object, fix the cause or accept it with --keep both. \
             For an object that is only there, keep `there` or `both`",
            count(total.skipped, "conflict")
        );
        Ok(())
    }
}

fn difference_table(differences: &[LinkDifferenceView]) -> String {
    if differences.is_empty() {
        return "no conflict with another store is recorded\n".to_owned();
    }
    let mut table = headed(&["FOUND", "OTHER SIDE", "KEY OR SETTING", "STATE", "REASON"]);
    for it in differences {
        let state = match (it.keep, it.kind) {
            (Some(Choice::Both), _) => "accepted",
            (Some(Choice::Here), _) => "keeping here",
            (Some(Choice::There), _) => "keeping there",
            (None, DifferenceKind::Conflict) => "conflict",
            (None, DifferenceKind::Mismatch) => "differs",
            (None, DifferenceKind::OnlyThere) => "only there",
            (None, DifferenceKind::LeftOut) => "left out",
        };
        let subject = match &it.setting {
            Some(name) => format!("setting {name}"),
            None => printable(it.key.as_deref().unwrap_or_default()),
        };
        table.add_row([
            &dates::minute(it.at_ms),
            it.destination.as_deref().unwrap_or("import source"),
            &subject,
            state,
            &printable(&it.reason),
        ]);
    }
    format!("{}\n", table.trim_fmt())
}

fn replica_table(view: &ConflictsView) -> String {
    if view.conflicts.is_empty() {
        return "no replica has lost against a write to this store\n".to_owned();
    }
    let mut table = headed(&["ARRIVED", "KEY", "LOSER", "WINNER"]);
    for it in &view.conflicts {
        table.add_row([
            &dates::minute(it.at_ms),
            &printable(&it.key),
            &it.loser,
            &it.winner,
        ]);
    }
    format!("{}\n", table.trim_fmt())
}
