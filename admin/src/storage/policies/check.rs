//! `policy check`: describes in plain words which failures a policy survives on the existing
//! drives.
//!
//! The placement code ([`holdfast_erasure::forecast::what_if`]) determines which failures lose data or block
//! writes. The probability of a loss comes from a model ([`holdfast_erasure::forecast::durability`]). The
//! model is printed with its inputs, because the number is meaningless without them.
//!
//! A [`Scheme`] is one layout of the policy together with the drives that it is placed on. *Rot* is
//! silent corruption, which the *scrub* finds by reading every block periodically.

use std::collections::BTreeMap;

use holdfast_admin_api::api;
use holdfast_admin_api::regions::outage::MetadataLossView;
use holdfast_admin_api::storage::policies::check::{
    DurabilityInputsView, FailureView, LayoutCheckView, PolicyCheckView,
};
use holdfast_erasure::forecast::durability::{
    DurabilityInputs, HOURS_PER_YEAR, RepairInputs, nines, repair_writers,
};
use holdfast_erasure::forecast::what_if::{Outcome, Unit, WhatIf, Writes};
use holdfast_metadata::model::Policy;
use holdfast_types::{Drive, DriveState, FailureDomain, Layout, Scheme};

use crate::http::error::AdminError;
use crate::http::route::{Call, Reply};
use crate::regions::metadata_loss::MetadataCopies;
use crate::state::Admin;

/// The operator's overrides of the model's assumptions.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
struct CheckInputs {
    afr: Option<f64>,
    repair_hours: Option<f64>,
    scrub_days: Option<f64>,
    rot_per_year: Option<f64>,
    zone_loss_years: Option<f64>,
    zone_rebuild_days: Option<f64>,
}

/// The assumed annual failure rate of a drive. It is twice what large fleets see (Backblaze: 1.57 %
/// in 2024), because a small fleet can have a bad batch.
const AFR: f64 = 0.03;
/// The assumed share of fragments that rot per year: one in a thousand.
const ROT_PER_YEAR: f64 = 0.001;
/// The default scrub period.
const SCRUB_DAYS: f64 = 14.0;
/// Time until an offline drive counts as lost: the default of `drive_gone_seconds`.
const DETECT_HOURS: f64 = 600.0 / 3600.0;
/// The rate at which one hard disk supplies data for a rebuild, at the default pace and while it
/// serves clients: half of what `tests/perf/hard_disks.py` measures.
const HELPER_BYTES_PER_SECOND: f64 = 30e6;
/// Rebuild rate of one worker with 10 Gbit/s, at the default pace.
const NETWORK_BYTES_PER_SECOND: f64 = 625e6;
const ZONE_LOSS_YEARS: f64 = 1000.0;
const ZONE_REBUILD_DAYS: f64 = 14.0;
const DAYS_PER_YEAR: f64 = 365.25;

/// Checks a policy. Query parameters such as `?afr=0.05` override the assumptions.
pub(super) async fn check(
    admin: &Admin,
    call: &Call<api::CheckStoragePolicy>,
) -> Reply<PolicyCheckView> {
    let inputs = inputs(&call.params)?;
    let policy = admin.policy(&call.params.policy).await?;
    let metadata = metadata_losses(admin).await?;
    Ok(admin.check_policy(&policy, &inputs, metadata).await)
}

pub(super) async fn metadata_losses(admin: &Admin) -> Reply<Vec<MetadataLossView>> {
    let (copies, regions) = (MetadataCopies::read(admin).await?, admin.regions().await?);
    let mut metadata = vec![copies.local_loss()];
    if regions.len() > 1 {
        metadata.extend(regions.iter().map(|it| copies.region_loss(it)));
    }
    Ok(metadata)
}

fn inputs(query: &api::CheckStoragePolicy) -> Result<CheckInputs, AdminError> {
    let number = |name: &str, text: &Option<String>, min: f64, max: f64| match text {
        None => Ok(None),
        Some(text) => match text.parse::<f64>() {
            Ok(number) if (min..=max).contains(&number) => Ok(Some(number)),
            _ => Err(AdminError::invalid(format!(
                "{name} is a number from {min} to {max}"
            ))),
        },
    };
    Ok(CheckInputs {
        afr: number("afr", &query.afr, 0.0001, 0.9999)?,
        repair_hours: number("repair_hours", &query.repair_hours, 0.001, 100_000.0)?,
        scrub_days: number("scrub_days", &query.scrub_days, 0.001, 100_000.0)?,
        rot_per_year: number("rot_per_year", &query.rot_per_year, 0.0, 1.0)?,
        zone_loss_years: number("zone_loss_years", &query.zone_loss_years, 1.0, 1e9)?,
        zone_rebuild_days: number(
            "zone_rebuild_days",
            &query.zone_rebuild_days,
            0.001,
            100_000.0,
        )?,
    })
}

impl Admin {
    async fn check_policy(
        &self,
        policy: &Policy,
        overrides: &CheckInputs,
        metadata: Vec<MetadataLossView>,
    ) -> PolicyCheckView {
        let mut drives = self.reload_drives().await;
        let schemes = policy.schemes_in(&self.facts.region);
        let measured = self.maintenance_control.repair().bytes_per_second;
        let assumed = |scheme: &Scheme| {
            let pool = drives.iter().filter(|drive| scheme.pool.admits(drive));
            let pool = Vec::from_iter(pool.cloned());
            Assumptions::new(&pool, scheme.layout, overrides, measured)
        };
        let check = |scheme: &Scheme| {
            let what_if = WhatIf::new(&drives, scheme);
            check_layout(&what_if, used_for(policy, scheme), &assumed(scheme))
        };
        let layouts = schemes.iter().map(check).collect();
        let inputs = assumed(&schemes[0]).view();
        drives.retain(|drive| schemes.iter().any(|scheme| scheme.pool.admits(drive)));
        let online = |drive: &&Drive| drive.state == DriveState::Online;
        PolicyCheckView {
            metadata,
            policy: policy.name.clone(),
            promise: self.promise(&policy.name).await,
            generation: policy.generation,
            drives_online: drives.iter().filter(online).count(),
            drives: drives.len(),
            layouts,
            inputs,
            model: MODEL.iter().map(|line| (*line).to_owned()).collect(),
        }
    }
}

/// The inputs of the durability model for this store.
struct Assumptions {
    afr: f64,
    rot_per_year: f64,
    scrub_days: f64,
    repair: RepairTime,
    zones: Option<ZoneAssumptions>,
}

enum RepairTime {
    Given {
        hours: f64,
    },
    Measured {
        hours: f64,
        bytes_per_second: f64,
        drive_bytes: f64,
    },
    Estimated(RepairInputs),
}

#[derive(Clone, Copy)]
struct ZoneAssumptions {
    count: u32,
    loss_years: f64,
    rebuild_days: f64,
}

impl Assumptions {
    fn new(
        drives: &[Drive],
        layout: Layout,
        overrides: &CheckInputs,
        measured_bytes_per_second: u64,
    ) -> Self {
        let largest = drives.iter().map(|drive| drive.capacity_bytes).max();
        let drive_bytes = largest.unwrap_or(0) as f64;
        let online = Vec::from_iter(drives.iter().filter(|it| it.state == DriveState::Online));
        let repair = match (overrides.repair_hours, measured_bytes_per_second) {
            (Some(hours), _) => RepairTime::Given { hours },
            (None, 1..) => RepairTime::Measured {
                hours: DETECT_HOURS + drive_bytes / measured_bytes_per_second as f64 / 3600.0,
                bytes_per_second: measured_bytes_per_second as f64,
                drive_bytes,
            },
            (None, 0) => RepairTime::Estimated(RepairInputs {
                detect_hours: DETECT_HOURS,
                drive_bytes,
                helpers: online.len().saturating_sub(1).max(1) as f64,
                writers: repair_writers(&online, layout.width()) as f64,
                helper_bytes_per_second: HELPER_BYTES_PER_SECOND,
                network_bytes_per_second: NETWORK_BYTES_PER_SECOND,
            }),
        };
        let mut zones: Vec<&str> = drives.iter().map(|drive| drive.zone.as_str()).collect();
        zones.sort_unstable();
        zones.dedup();
        Self {
            afr: overrides.afr.unwrap_or(AFR),
            rot_per_year: overrides.rot_per_year.unwrap_or(ROT_PER_YEAR),
            scrub_days: overrides.scrub_days.unwrap_or(SCRUB_DAYS),
            repair,
            zones: (zones.len() > 1).then(|| ZoneAssumptions {
                count: u32::try_from(zones.len()).unwrap_or(u32::MAX),
                loss_years: overrides.zone_loss_years.unwrap_or(ZONE_LOSS_YEARS),
                rebuild_days: overrides.zone_rebuild_days.unwrap_or(ZONE_REBUILD_DAYS),
            }),
        }
    }

    fn repair_hours(&self, layout: Layout) -> f64 {
        match &self.repair {
            RepairTime::Given { hours } | RepairTime::Measured { hours, .. } => *hours,
            RepairTime::Estimated(inputs) => inputs.hours(layout.k()),
        }
    }

    fn of(&self, layout: Layout) -> DurabilityInputs {
        DurabilityInputs {
            k: layout.k(),
            m: layout.m(),
            failures_per_year: DurabilityInputs::rate_of_afr(self.afr),
            rot_per_year: self.rot_per_year,
            repair_years: self.repair_hours(layout) / HOURS_PER_YEAR,
            scrub_years: self.scrub_days / DAYS_PER_YEAR,
        }
    }

    fn view(&self) -> DurabilityInputsView {
        let repair = match &self.repair {
            RepairTime::Given { hours } => format!("{hours} hours, as given"),
            RepairTime::Measured {
                bytes_per_second,
                drive_bytes,
                ..
            } => format!(
                "a full drive of {:.1} GB at the {:.1} MB/s that the repair was measured at, and \
                 ten minutes to notice",
                drive_bytes / 1e9,
                bytes_per_second / 1e6
            ),
            RepairTime::Estimated(inputs) => format!(
                "a full drive of {:.1} GB, rebuilt from {} others onto {} at {} MB/s for each drive, \
                 as hard disks are beside clients, and ten minutes to notice",
                inputs.drive_bytes / 1e9,
                inputs.helpers,
                inputs.writers,
                inputs.helper_bytes_per_second / 1e6
            ),
        };
        DurabilityInputsView {
            afr: self.afr,
            rot_per_year: self.rot_per_year,
            scrub_days: self.scrub_days,
            repair,
            zone_loss_years: self.zones.map(|zones| zones.loss_years),
            zone_rebuild_days: self.zones.map(|zones| zones.rebuild_days),
        }
    }
}

fn check_layout(
    what_if: &WhatIf<'_>,
    used_for: String,
    assumptions: &Assumptions,
) -> LayoutCheckView {
    let layout = what_if.layout;
    let inputs = assumptions.of(layout);
    let losses = inputs.losses_per_year();
    let with_zones = assumptions.zones.map(|zones| {
        let per_year = 1.0 / zones.loss_years;
        let rebuild = zones.rebuild_days / DAYS_PER_YEAR;
        losses + inputs.zone_losses_per_year(zones.count, per_year, rebuild)
    });
    let mut failures = vec![current_state_view(&what_if.now())];
    failures.extend(failure_lines(&what_if.failures()));
    LayoutCheckView {
        layout: layout.to_string(),
        drive_class: what_if.pool.class.clone(),
        used_for,
        overhead: f64::from(layout.width()) / f64::from(layout.k()),
        write_quorum: layout.k() + what_if.spares_at_acknowledgement(),
        width: layout.width(),
        failures,
        repair_hours: assumptions.repair_hours(layout),
        losses_per_year: losses,
        nines: nines(losses),
        nines_by_chain: nines(inputs.losses_per_year_by_chain()),
        nines_with_zone_losses: with_zones.map(nines),
    }
}

/// Describes the objects that a scheme is used for.
pub(super) fn used_for(policy: &Policy, scheme: &Scheme) -> String {
    let region = &scheme.pool.region;
    let mut uses = Vec::new();
    let [large, small] = policy.schemes_by(None, region);
    if *scheme == large {
        uses.push("objects that match no rule".to_owned());
    } else if *scheme == small {
        let below = policy.rule.copies_up_to_bytes + 1;
        uses.push(format!("objects below {below} bytes"));
    }
    for rule in &policy.rules {
        let mut for_rule = match rule.prefix.as_str() {
            "" => "objects".to_owned(),
            prefix => format!("objects whose keys begin with `{prefix}`"),
        };
        if rule.at_least_bytes > 0 {
            for_rule += &format!(" from {} bytes", rule.at_least_bytes);
        }
        if let Some(below) = rule.below_bytes {
            for_rule += &format!(" below {below} bytes");
        }
        let [large, small] = policy.schemes_by(Some(rule), region);
        if *scheme == large {
            uses.push(for_rule);
        } else if *scheme == small {
            uses.push(format!("the small ones of {for_rule}"));
        }
    }
    uses.join("; ")
}

fn current_state_view(now: &Outcome) -> FailureView {
    let reads = if now.loses {
        format!(
            "; up to {} fragments of an object are on offline drives: SUCH OBJECTS CAN'T BE \
             READ",
            now.fragments
        )
    } else {
        String::new()
    };
    let words = match now.writes {
        Writes::Whole => "currently: writes store all fragments",
        Writes::NeedsRepair => {
            "currently: writes are accepted with fragments missing, because there are \
             too few drives for all"
        }
        Writes::Blocked => "currently: WRITES ARE REFUSED, there are too few drives",
    };
    FailureView {
        what: "nothing".to_owned(),
        fragments: now.fragments,
        loses: now.loses,
        writes: writes_text(now.writes).to_owned(),
        words: format!("{words}{reads}"),
    }
}

/// Groups the outcomes into lines. A kind of failure gets one line if all its cases have the same
/// effect, and otherwise one line per effect.
fn failure_lines(outcomes: &[Outcome]) -> Vec<FailureView> {
    let mut kinds: BTreeMap<(usize, Vec<FailureDomain>), Vec<&Outcome>> = BTreeMap::new();
    for outcome in outcomes {
        let mut kind: Vec<_> = outcome.failed.iter().map(|unit| unit.kind).collect();
        kind.sort_unstable();
        kinds.entry((kind.len(), kind)).or_default().push(outcome);
    }
    let mut lines = Vec::new();
    for ((_, kind), outcomes) in kinds {
        let mut effects: BTreeMap<(bool, Writes), Vec<&Outcome>> = BTreeMap::new();
        for outcome in outcomes {
            effects
                .entry((outcome.loses, outcome.writes))
                .or_default()
                .push(outcome);
        }
        let is_mixed = effects.len() > 1;
        for ((loses, writes), same_effect) in effects {
            let what = if is_mixed {
                describe_some_cases(&kind, &same_effect)
            } else {
                describe_any_case(&kind).to_owned()
            };
            let fragments = same_effect.iter().map(|outcome| outcome.fragments).max();
            let fragments = fragments.unwrap_or(0);
            lines.push(FailureView {
                words: describe_failure(&what, fragments, loses, writes),
                what,
                fragments,
                loses,
                writes: writes_text(writes).to_owned(),
            });
        }
    }
    lines
}

fn describe_any_case(kind: &[FailureDomain]) -> &'static str {
    use FailureDomain::{Drive, Node, Zone};
    match kind {
        [Drive] => "any one drive",
        [Node] => "any one node",
        [Zone] => "any one zone",
        [Drive, Drive] => "any two drives",
        [Drive, Node] => "any node and any drive of another",
        [Drive, Zone] => "any zone and any drive of another",
        [Node, Node] => "any two nodes",
        [Node, Zone] => "any zone and any node of another",
        [Zone, Zone] => "any two zones",
        _ => "nothing",
    }
}

/// Maximum number of names in a line. The rest are counted as "others".
const MAX_NAMED: usize = 3;

fn describe_some_cases(kind: &[FailureDomain], same_effect: &[&Outcome]) -> String {
    let name = |outcome: &&Outcome| {
        let names: Vec<_> = outcome.failed.iter().map(Unit::to_string).collect();
        names.join(" with ")
    };
    let mut names: Vec<_> = same_effect.iter().take(MAX_NAMED).map(name).collect();
    if same_effect.len() > MAX_NAMED {
        names.push(format!("{} others", same_effect.len() - MAX_NAMED));
    }
    format!("some of {} ({})", describe_any_case(kind), names.join(", "))
}

fn describe_failure(what: &str, fragments: usize, loses: bool, writes: Writes) -> String {
    let reads = if loses {
        format!(
            "takes up to {fragments} fragments of an object: such objects can't be read during the outage, and \
             are LOST if it never comes back"
        )
    } else {
        "loses nothing, and reads continue".to_owned()
    };
    let writes = match writes {
        Writes::Whole => "writes continue",
        Writes::NeedsRepair => "writes continue, and repair adds the missing fragments later",
        Writes::Blocked => "writes are refused until it is back or replaced",
    };
    format!("{what}: {reads}; {writes}")
}

const fn writes_text(writes: Writes) -> &'static str {
    match writes {
        Writes::Whole => "whole",
        Writes::NeedsRepair => "owing",
        Writes::Blocked => "blocked",
    }
}

const MODEL: [&str; 6] = [
    "losses of a given object a year = n * C(n-1, m) * (L + R) * q^m, with n = k + m fragments, \
     L = -ln(1 - AFR) drive failures a year, R = fragments that rot a year, \
     q = L*T + R*(S/2 + T), T = repair time and S = scrub period in years; nines = -log10 of it",
    "the chain is the exact answer of the same model (fragments are lost at (n-i)*(L+R) and come back at \
     i/T'), of which the formula is the first term",
    "it assumes full drives and independent failures, but drives that share a batch, a controller or a power \
     supply can fail together",
    "it ignores software defects, operator errors and disasters, which lose more data than failed \
     drives do: enable versioning, and keep a copy elsewhere",
    "zones: + Z*z*P(more than m - ceil(n/Z) further fragments go during the rebuild) + \
     Z*(Z-1)*z^2*Tz, with z losses of a zone a year; the rates are assumptions",
    "a write is acknowledged when its write quorum is durable: until repair adds the other fragments, seconds \
     to minutes later, it survives the loss of quorum - k fragments, not m",
];

#[cfg(test)]
mod tests;
