//! `holdfast admin policy`, and `holdfast admin bucket reencode`.
//!
//! A storage policy sets the *layout* of a bucket's objects (`K+M` erasure coding, or a number of
//! full copies) and their copies in other regions. A *re-encode* converts existing objects to the
//! current policy. A *blob* is the stored bytes of one PUT or part.

pub(crate) mod copies;
pub(crate) mod on_demand;

use std::fmt::Write as _;
use std::time::Duration;

use anyhow::bail;
use clap::{Args, Subcommand, ValueEnum};
use comfy_table::Cell;
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::endpoint::route::DeletedView;
use holdfast_admin_api::storage::policies::check::PolicyCheckView;
use holdfast_admin_api::storage::policies::{
    DemandRuleView, PoliciesView, PolicyChange, PolicyRegionView, PolicyView, RuleView,
};
use holdfast_admin_api::storage::reencodes::{ReencodeView, ReencodesView, StartReencode};
use holdfast_admin_api::units::{bytes, duration};
use holdfast_model::reencode::{JobState, Stage};
use holdfast_model::regions::ObjectFilter;
use holdfast_types::{DriveClass, FailureDomain};

use crate::text::progress::{Position, Progress};
use crate::text::show::{headed, number, on_class};
use crate::text::units::object_size;
use crate::{Admin, out};

#[derive(Debug, Subcommand)]
pub enum PolicyCommand {
    /// Create a policy.
    Create(PolicyCreateArgs),
    /// List the policies.
    List,
    /// Show a policy with its rules.
    Show(PolicyNameArgs),
    /// Change the given settings of a policy. To convert existing objects, run `admin bucket reencode`.
    Update(PolicyUpdateArgs),
    /// Delete a policy that no bucket uses.
    Delete(PolicyNameArgs),
    /// Show which failures a policy survives on the current drives, its space overhead and its durability.
    Check(PolicyCheckArgs),
}

#[derive(Debug, Args)]
pub struct PolicyNameArgs {
    /// The policy.
    #[arg(value_name = "NAME")]
    name: String,
}

#[derive(Debug, Args)]
pub struct PolicyCreateArgs {
    /// Its name: 1 to 32 of a-z, 0-9 and `-`. In capitals, it is also an S3 storage class.
    #[arg(value_name = "NAME")]
    name: String,
    #[command(flatten)]
    settings: PolicySettings,
}

#[derive(Debug, Args)]
pub struct PolicyUpdateArgs {
    /// The policy.
    #[arg(value_name = "NAME")]
    name: String,
    #[command(flatten)]
    settings: PolicySettings,
    /// Remove all rules.
    #[arg(long, conflicts_with = "rule")]
    no_rules: bool,
    /// Stop copying to other regions. Existing copies stay.
    #[arg(long, conflicts_with = "region_copy")]
    no_region_copies: bool,
    /// Remove all copy filters, so that every object is copied.
    #[arg(long, conflicts_with = "copy_filter")]
    no_copy_filters: bool,
    /// Stop making copies on demand for the regional cache, and drop the existing ones.
    #[arg(long, conflicts_with = "copy_on_demand")]
    no_copies_on_demand: bool,
}

/// What a policy says.
#[derive(Debug, Args)]
struct PolicySettings {
    /// Split objects into K data and M parity fragments.
    #[arg(long, value_name = "K+M", conflicts_with = "copies")]
    erasure: Option<String>,
    /// Store N complete copies.
    #[arg(long, value_name = "N")]
    copies: Option<u8>,
    /// The size of one block of a stripe: a multiple of 4 KiB, up to 4 MiB [default: 128 KiB].
    #[arg(long, value_name = "BYTES", requires = "erasure", value_parser = object_size)]
    block_len: Option<u64>,
    /// How many fragments must be durable before a write is acknowledged: at least K+1
    /// [default: K + half of M, rounded up]. 0 restores the default.
    #[arg(long, value_name = "N")]
    quorum: Option<u8>,
    /// Store objects below this size as complete copies; 0 turns this off [default: up to 64 KiB].
    #[arg(long, value_name = "BYTES", value_parser = object_size)]
    small_objects_below: Option<u64>,
    /// The number of copies of small objects [default: M + 1]. 0 restores the default.
    #[arg(long, value_name = "N")]
    small_copies: Option<u8>,
    /// Every acknowledged write must survive the loss of one drive, node or zone [default: drive].
    #[arg(long, value_name = "DOMAIN")]
    protect: Option<Protect>,
    /// Store objects only on drives of this class [default: `default`].
    #[arg(long, value_name = "CLASS")]
    drive_class: Option<DriveClass>,
    /// Use another layout or drive class for some keys or sizes, such as `below=1MiB,copies=3,drive-class=nvme` or
    /// `prefix=logs/,from=1GiB,erasure=16+4`. The first matching rule applies. Repeatable.
    #[arg(long, value_name = "RULE", value_parser = rule)]
    rule: Vec<RuleView>,
    /// Copy objects to this region: `west`, or `west=K+M` for another layout there. Add `@CLASS` for another
    /// drive class there. Repeat it for each region.
    #[arg(long, value_name = "REGION[=LAYOUT][@CLASS]", value_parser = copies::region_copy)]
    region_copy: Vec<PolicyRegionView>,
    /// Which of these regions must have an object before its write is acknowledged: `async` (none, as by
    /// default), `semi-sync:N` or `sync` (all).
    #[arg(long, value_name = "MODE")]
    commit: Option<String>,
    /// Copy only the objects that meet all conditions of a filter, such as `prefix=raw/,from=1MiB`,
    /// `tag=keep=yes`, `below=1GiB` or `class=STANDARD`. Repeatable.
    #[arg(long, value_name = "FILTER", value_parser = copies::filter)]
    copy_filter: Vec<ObjectFilter>,
    /// The recovery point objective: how soon after its write an object should be in these regions, such as
    /// `30s` or `15m`. `none` removes it.
    #[arg(long, value_name = "TIME", value_parser = copies::objective)]
    objective: Option<u64>,
    /// Give a region its own copy of each object that is often read there, within a budget:
    /// `region=west,reads=3,budget=500GiB`. Repeat it for each region.
    #[arg(long, value_name = "RULE", value_parser = on_demand::rule)]
    copy_on_demand: Vec<DemandRuleView>,
    /// Accept the policy even if there are too few drives for it.
    #[arg(long)]
    force: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Protect {
    Drive,
    Node,
    Zone,
}

#[derive(Debug, Args)]
pub struct PolicyCheckArgs {
    /// The policy [default: all policies].
    #[arg(value_name = "NAME")]
    name: Option<String>,
    /// The fraction of drives that fail in a year [default: 0.03].
    #[arg(long, value_name = "RATE")]
    afr: Option<f64>,
    /// Hours to rebuild a lost drive [default: estimated from drive size and repair speed].
    #[arg(long, value_name = "HOURS")]
    repair_hours: Option<f64>,
    /// Days between two scrubs of a fragment [default: 14].
    #[arg(long, value_name = "DAYS")]
    scrub_days: Option<f64>,
    /// The fraction of fragments that are silently corrupted in a year [default: 0.001].
    #[arg(long, value_name = "RATE")]
    rot_per_year: Option<f64>,
    /// Years between two losses of one zone [default: 1000].
    #[arg(long, value_name = "YEARS")]
    zone_loss_years: Option<f64>,
    /// Days to rebuild a lost zone [default: 14].
    #[arg(long, value_name = "DAYS")]
    zone_rebuild_days: Option<f64>,
}

#[derive(Debug, Args)]
pub struct ReencodeArgs {
    /// The bucket. Without an action, a re-encode starts. `status` alone shows the re-encodes of all buckets.
    #[arg(value_name = "NAME")]
    first: String,
    /// An action for a started re-encode. It can also come before the bucket's name.
    #[arg(value_name = "status|pause|resume|cancel")]
    second: Option<String>,
    /// Only objects whose keys begin with this.
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,
    /// Only count the objects that would be converted.
    #[arg(long)]
    dry_run: bool,
    /// Show progress until the re-encode ends.
    #[arg(long, conflicts_with = "json")]
    watch: bool,
}

/// Prints a warning if the prefix is unlikely to match.
fn checked_prefix(prefix: &str) -> String {
    if let Some(warning) = holdfast_admin_api::prefix_warning(prefix) {
        eprintln!("warning: {warning}");
    }
    prefix.to_owned()
}

/// Parses a rule in its command-line syntax.
fn rule(text: &str) -> Result<RuleView, String> {
    let mut rule = RuleView {
        prefix: String::new(),
        at_least_bytes: 0,
        below_bytes: None,
        layout: String::new(),
        drive_class: None,
    };
    let mut block_len = None;
    for part in text.split(',') {
        let (name, value) = part
            .split_once('=')
            .ok_or_else(|| format!("`{part}` has no `=`"))?;
        match name {
            "prefix" => rule.prefix = checked_prefix(value),
            "from" => rule.at_least_bytes = object_size(value)?,
            "below" => rule.below_bytes = Some(object_size(value)?),
            "erasure" => rule.layout = value.to_owned(),
            "copies" => rule.layout = format!("copies:{value}"),
            "drive-class" => rule.drive_class = Some(copies::drive_class(value)?),
            "block-len" => block_len = Some(object_size(value)?),
            _ => {
                return Err(format!(
                    "unknown field `{name}`: use prefix, from, below, erasure, copies, block-len or drive-class"
                ));
            }
        }
    }
    if rule.layout.is_empty() {
        return Err("a rule needs erasure=K+M or copies=N".to_owned());
    }
    if let Some(block_len) = block_len {
        rule.layout = format!("{}/{block_len}", rule.layout);
    }
    match rule.layout.parse::<holdfast_types::Layout>() {
        Ok(_) => Ok(rule),
        Err(error) => Err(error.to_string()),
    }
}

impl PolicySettings {
    fn change(self) -> PolicyChange {
        let layout = match (self.erasure, self.copies, self.block_len) {
            (Some(layout), _, None) => Some(layout),
            (Some(layout), _, Some(block_len)) => Some(format!("{layout}/{block_len}")),
            (None, Some(copies), _) => Some(format!("copies:{copies}")),
            (None, None, _) => None,
        };
        PolicyChange {
            name: None,
            layout,
            small_below_bytes: self.small_objects_below,
            small_copies: self.small_copies,
            quorum: self.quorum,
            protect: self.protect.map(|protect| match protect {
                Protect::Drive => FailureDomain::Drive,
                Protect::Node => FailureDomain::Node,
                Protect::Zone => FailureDomain::Zone,
            }),
            drive_class: self.drive_class,
            rules: (!self.rule.is_empty()).then_some(self.rule),
            regions: (!self.region_copy.is_empty()).then_some(self.region_copy),
            commit: self.commit,
            filters: (!self.copy_filter.is_empty()).then_some(self.copy_filter),
            objective_seconds: self.objective,
            on_demand: (!self.copy_on_demand.is_empty()).then_some(self.copy_on_demand),
            force: self.force,
        }
    }
}

impl Admin {
    pub(crate) async fn policy(&self, command: PolicyCommand) -> anyhow::Result<()> {
        match command {
            PolicyCommand::List => self.show(api::ListStoragePolicies, policies).await,
            PolicyCommand::Show(args) => {
                self.show(api::GetStoragePolicy::new(args.name), policy)
                    .await
            }
            PolicyCommand::Create(args) => {
                let change = PolicyChange {
                    name: Some(args.name),
                    ..args.settings.change()
                };
                if change.layout.is_none() {
                    bail!("a policy needs a layout: give --erasure K+M or --copies N");
                }
                self.show(api::CreateStoragePolicy.with(&change), policy)
                    .await
            }
            PolicyCommand::Update(args) => {
                let mut change = args.settings.change();
                if args.no_rules {
                    change.rules = Some(Vec::new());
                }
                if args.no_copies_on_demand {
                    change.on_demand = Some(Vec::new());
                }
                if args.no_copy_filters {
                    change.filters = Some(Vec::new());
                }
                if args.no_region_copies {
                    change.regions = Some(Vec::new());
                }
                let request = api::UpdateStoragePolicy::new(args.name).with(&change);
                self.show(request, policy).await
            }
            PolicyCommand::Delete(args) => {
                let request = api::DeleteStoragePolicy::new(args.name);
                let describe = |it: &DeletedView| format!("deleted policy {}\n", it.deleted);
                self.show(request, describe).await
            }
            PolicyCommand::Check(args) => self.check_policies(&args).await,
        }
    }

    async fn check_policies(&self, args: &PolicyCheckArgs) -> anyhow::Result<()> {
        let names = match &args.name {
            Some(name) => vec![name.clone()],
            None => {
                let all = self.fetch(api::ListStoragePolicies).await?;
                all.policies.into_iter().map(|policy| policy.name).collect()
            }
        };
        for name in names {
            let checked = api::CheckStoragePolicy::new(name)
                .afr(args.afr)
                .repair_hours(args.repair_hours)
                .scrub_days(args.scrub_days)
                .rot_per_year(args.rot_per_year)
                .zone_loss_years(args.zone_loss_years)
                .zone_rebuild_days(args.zone_rebuild_days);
            self.show(checked.request(), check).await?;
        }
        Ok(())
    }

    pub(crate) async fn reencode(&self, args: ReencodeArgs) -> anyhow::Result<()> {
        let bucket = match reencode_action(&args)? {
            ReencodeAction::StatusOfAll => return self.show(api::ListReencodes, reencodes).await,
            ReencodeAction::Control("status", bucket) if !args.watch => {
                return self.show(api::GetReencode::new(bucket), reencode).await;
            }
            ReencodeAction::Control("status", bucket) => bucket,
            ReencodeAction::Control(verb, bucket) => {
                let request = match verb {
                    "pause" => api::PauseReencode::new(bucket).request(),
                    "resume" => api::ResumeReencode::new(bucket).request(),
                    "cancel" => api::CancelReencode::new(bucket).request(),
                    other => bail!("`{other}` is not a command for a re-encode"),
                };
                return self.show(request, reencode).await;
            }
            ReencodeAction::Start(bucket) => {
                let start = StartReencode {
                    prefix: args.prefix.clone().unwrap_or_default(),
                    dry_run: args.dry_run,
                };
                let request = api::StartReencode::new(bucket).with(&start);
                let response = self.client.call(request).await?;
                // Watch a dry run even without `--watch` (except with `--json`), because its result
                // is ready only when the counting ends.
                if !args.watch && (self.json || !args.dry_run) {
                    return self.print(&response, reencode);
                }
                bucket
            }
        };
        self.watch_reencode(bucket).await
    }

    async fn watch_reencode(&self, bucket: &str) -> anyhow::Result<()> {
        let progress = Progress::start(self.json, "re-encoding");
        loop {
            let view = self.fetch(api::GetReencode::new(bucket)).await?;
            if view.state != JobState::Running {
                progress.stop();
                return out(&reencode(&view));
            }
            progress.set(reencode_position(&view));
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
}

fn policies(view: &PoliciesView) -> String {
    let mut table = headed(&[
        "POLICY",
        "LAYOUT",
        "SMALL OBJECTS",
        "PROTECTS",
        "RULES",
        "REGIONS",
        "COMMIT",
        "GENERATION",
    ]);
    for policy in &view.policies {
        let regions: Vec<String> = policy
            .regions
            .iter()
            .map(copies::region_copy_text)
            .collect();
        let (regions, commit) = match regions.is_empty() {
            true => ("-".to_owned(), "-"),
            false => (regions.join(", "), policy.commit.as_str()),
        };
        table.add_row([
            Cell::new(&policy.name),
            Cell::new(on_class(&policy.layout, &policy.drive_class)),
            Cell::new(small_objects_text(policy)),
            Cell::new(format!("{:?}", policy.protect).to_lowercase()),
            number(policy.rules.len().to_string()),
            Cell::new(regions),
            Cell::new(commit),
            number(policy.generation.to_string()),
        ]);
    }
    format!("{table}\n")
}

fn small_objects_text(policy: &PolicyView) -> String {
    match policy.copies_up_to_bytes {
        0 => "same layout".to_owned(),
        up_to => format!("{} up to {}", policy.small_layout, bytes(up_to)),
    }
}

fn policy(policy: &PolicyView) -> String {
    let mut text = format!(
        "policy {} (generation {}): {}",
        policy.name,
        policy.generation,
        on_class(&policy.layout, &policy.drive_class)
    );
    if let Some(quorum) = policy.quorum {
        let _ = write!(text, ", acknowledged with {quorum} fragments");
    }
    let protect = format!("{:?}", policy.protect).to_lowercase();
    let _ = match policy.layout.parse::<holdfast_types::Layout>() {
        Ok(layout) if layout.m() == 0 => writeln!(text, "; it has no redundancy"),
        _ => writeln!(text, "; each write survives the loss of one {protect}"),
    };
    let _ = writeln!(text, "  small objects: {}", small_objects_text(policy));
    for rule in &policy.rules {
        let which = copies::describe_filter(&ObjectFilter {
            prefix: rule.prefix.clone(),
            at_least_bytes: rule.at_least_bytes,
            below_bytes: rule.below_bytes,
            ..ObjectFilter::default()
        });
        let class = rule.drive_class.as_ref();
        let class = class.map_or_else(String::new, |class| format!(" on {class}"));
        let _ = writeln!(text, "  rule: {which}: {}{class}", rule.layout);
    }
    text + &copies::describe(policy)
}

fn check(view: &PolicyCheckView) -> String {
    let metadata = crate::regions::describe_metadata(&view.metadata);
    let mut text = format!(
        "{metadata}policy {} (generation {}), on {} drives, of which {} accept writes\n",
        view.policy, view.generation, view.drives, view.drives_online
    );
    text += &crate::text::show::promise(view.promise.as_ref());
    for layout in &view.layouts {
        let stored = on_class(&layout.layout, &layout.drive_class);
        let _ = writeln!(text, "\n{stored}, for {}", layout.used_for);
        let _ = writeln!(
            text,
            "  space: {:.2} times the object size; a write is acknowledged with {} of {} \
             fragments durable",
            layout.overhead, layout.write_quorum, layout.width
        );
        for failure in &layout.failures {
            let mark = if failure.loses || failure.writes == "blocked" {
                "!"
            } else {
                " "
            };
            let _ = writeln!(text, "  {mark} {}", failure.words);
        }
        let _ = writeln!(
            text,
            "  durability: {:.1} nines a year by the formula, {:.1} by the exact chain (repair in \
             {:.1} hours)",
            layout.nines, layout.nines_by_chain, layout.repair_hours
        );
        if let Some(nines) = layout.nines_with_zone_losses {
            let _ = writeln!(text, "  with losses of whole zones: {nines:.1} nines");
        }
    }
    let inputs = &view.inputs;
    let _ = writeln!(
        text,
        "\ninputs: AFR {}, rot {} a fragment and year, scrub every {} days\n        repair: {}",
        inputs.afr, inputs.rot_per_year, inputs.scrub_days, inputs.repair
    );
    if let (Some(years), Some(days)) = (inputs.zone_loss_years, inputs.zone_rebuild_days) {
        let _ = writeln!(
            text,
            "        a zone is lost every {years} years and rebuilt in {days} days"
        );
    }
    for line in &view.model {
        let _ = writeln!(text, "model: {line}");
    }
    text
}

/// The action that the arguments of `bucket reencode` request.
#[derive(Debug, PartialEq, Eq)]
enum ReencodeAction<'a> {
    StatusOfAll,
    Start(&'a str),
    /// One of [`CONTROL_VERBS`], and the bucket.
    Control(&'a str, &'a str),
}

const CONTROL_VERBS: [&str; 4] = ["status", "pause", "resume", "cancel"];

fn reencode_action(args: &ReencodeArgs) -> anyhow::Result<ReencodeAction<'_>> {
    let is_verb = |word: &str| CONTROL_VERBS.contains(&word);
    let action = match (args.first.as_str(), args.second.as_deref()) {
        ("status", None) => ReencodeAction::StatusOfAll,
        (verb, None) if is_verb(verb) => {
            bail!("name the bucket: admin bucket reencode NAME {verb}")
        }
        (bucket, None) => return Ok(ReencodeAction::Start(bucket)),
        // A first argument that names an action is taken as the action, even if a bucket has that
        // name.
        (verb, Some(bucket)) if is_verb(verb) => ReencodeAction::Control(verb, bucket),
        (bucket, Some(verb)) if is_verb(verb) => ReencodeAction::Control(verb, bucket),
        (bucket, Some(other)) => bail!(
            "unknown action `{other}`: run admin bucket reencode \
             {bucket} [status|pause|resume|cancel]"
        ),
    };
    if args.dry_run || args.prefix.is_some() {
        bail!(
            "--prefix and --dry-run apply only when starting a re-encode: admin bucket reencode NAME"
        );
    }
    Ok(action)
}

fn reencodes(view: &ReencodesView) -> String {
    let mut table = headed(&["BUCKET", "STATE", "DONE", "OF", "MOVED", "FAILED", "LEFT"]);
    for job in &view.reencodes {
        table.add_row([
            Cell::new(&job.bucket),
            Cell::new(state(job)),
            number(bytes(job.done.bytes)),
            number(bytes(job.planned_in_all.bytes)),
            number(job.moved.count.to_string()),
            number(job.failed.count.to_string()),
            number(job.eta_seconds.map_or("".to_owned(), duration)),
        ]);
    }
    format!("{table}\n")
}

fn state(view: &ReencodeView) -> String {
    let state = match (view.state, view.stage) {
        (JobState::Running, Stage::Counting) => "counting",
        (JobState::Running, Stage::Moving) => "moving",
        (state, _) => state.as_str(),
    };
    let kind = if view.dry_run { " (dry run)" } else { "" };
    format!("{state}{kind}")
}

fn reencode_position(view: &ReencodeView) -> Position {
    let mut position = match view.stage {
        Stage::Counting => Position::new("counting blobs", view.met.count, 0),
        Stage::Moving => Position::bytes("re-encoding", view.done.bytes, view.planned_in_all.bytes),
    };
    if !view.waiting_for.is_empty() {
        position.note = format!("waiting: {}", view.waiting_for);
    } else if view.failed.count > 0 {
        position.note = format!("{} blobs failed", view.failed.count);
    }
    position
}

fn reencode(view: &ReencodeView) -> String {
    let mut text = format!("re-encode of bucket {}: {}\n", view.bucket, state(view));
    if !view.prefix.is_empty() {
        let _ = writeln!(text, "  keys that begin with `{}`", view.prefix);
    }
    for (change, amount) in &view.planned {
        let _ = writeln!(
            text,
            "  {change}: {} blobs, {}",
            amount.count,
            bytes(amount.bytes)
        );
    }
    if view.planned.is_empty() && view.stage == Stage::Moving {
        let _ = writeln!(text, "  all objects already match the policy");
    }
    if view.dry_run && view.state == JobState::Done && view.planned.is_empty() {
        let _ = writeln!(text, "  there is nothing to move");
    }
    if view.stage == Stage::Moving {
        let _ = writeln!(
            text,
            "  {} of {} done: {} blobs moved, {} failed",
            bytes(view.done.bytes),
            bytes(view.planned_in_all.bytes),
            view.moved.count,
            view.failed.count
        );
    }
    if view.bytes_per_second > 0 {
        let _ = write!(text, "  {}/s", bytes(view.bytes_per_second));
        if let Some(left) = view.eta_seconds.filter(|_| view.state == JobState::Running) {
            let _ = write!(text, ", {} left", duration(left));
        }
        text.push('\n');
    }
    if !view.unfinished_in.is_empty() {
        let _ = writeln!(text, "  not finished in {}", view.unfinished_in.join(", "));
    }
    if !view.waiting_for.is_empty() {
        let _ = writeln!(text, "  ! waiting: {}", view.waiting_for);
    }
    for error in &view.errors {
        let _ = writeln!(
            text,
            "  ! {} (blob {}): {}",
            error.key, error.blob, error.reason
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_are_parsed_and_validated() {
        let read =
            rule("prefix=logs/,from=1KiB,below=1MiB,erasure=8+3,block-len=64KiB,drive-class=hdd")
                .unwrap();
        assert_eq!(
            read,
            RuleView {
                prefix: "logs/".to_owned(),
                at_least_bytes: 1024,
                below_bytes: Some(1 << 20),
                layout: "8+3/65536".to_owned(),
                drive_class: Some("hdd".parse().unwrap()),
            }
        );
        assert_eq!(rule("copies=3").unwrap().layout, "copies:3");
        for bad in [
            "",
            "prefix=a",
            "erasure=4",
            "copies=99",
            "erasure=4+2,color=blue",
            "below=much,copies=2",
            "copies=2,block-len=64KiB",
        ] {
            assert!(rule(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn reencode_accepts_bucket_and_action_in_either_order() {
        let args = |first: &str, second: Option<&str>| ReencodeArgs {
            first: first.to_owned(),
            second: second.map(str::to_owned),
            prefix: None,
            dry_run: false,
            watch: false,
        };
        for (first, second, expected) in [
            ("films", None, ReencodeAction::Start("films")),
            ("status", None, ReencodeAction::StatusOfAll),
            (
                "films",
                Some("status"),
                ReencodeAction::Control("status", "films"),
            ),
            (
                "status",
                Some("films"),
                ReencodeAction::Control("status", "films"),
            ),
            (
                "films",
                Some("pause"),
                ReencodeAction::Control("pause", "films"),
            ),
            (
                "resume",
                Some("films"),
                ReencodeAction::Control("resume", "films"),
            ),
            (
                "films",
                Some("cancel"),
                ReencodeAction::Control("cancel", "films"),
            ),
            (
                "pause",
                Some("status"),
                ReencodeAction::Control("pause", "status"),
            ),
        ] {
            let args = args(first, second);
            assert_eq!(
                reencode_action(&args).unwrap(),
                expected,
                "{first} {second:?}"
            );
        }
        let refused = |first, second| {
            reencode_action(&args(first, second))
                .unwrap_err()
                .to_string()
        };
        assert_eq!(
            refused("pause", None),
            "name the bucket: admin bucket reencode NAME pause"
        );
        assert!(
            refused("films", Some("stop"))
                .ends_with("run admin bucket reencode films [status|pause|resume|cancel]")
        );
        let dry = ReencodeArgs {
            dry_run: true,
            ..args("films", Some("pause"))
        };
        assert!(reencode_action(&dry).is_err(), "it would pause in earnest");
        let dry = ReencodeArgs {
            dry_run: true,
            ..args("films", None)
        };
        assert_eq!(
            reencode_action(&dry).unwrap(),
            ReencodeAction::Start("films")
        );
    }
}
