//! The part of `cluster init`'s report about several sites, and about database servers that join or
//! leave.
//!
//! A *site* is a region, or the location of the witness: a machine that runs only the database. A
//! *takeover* is a failover that the operator must order.

use super::machine::{Machine, WITNESS};
use super::plan::Plan;
use super::report::table;

/// Whether the database has only two servers, so that neither can continue without a manual
/// takeover.
pub(super) fn needs_takeover(plan: &Plan) -> bool {
    plan.database_machines().len() == 2
}

pub(super) fn failures(plan: &Plan) -> String {
    let (reads, writes) = match needs_takeover(plan) {
        true => ("need a takeover", "need a takeover"),
        false => ("copied objects", "continue"),
    };
    let regions = plan.regions().into_iter();
    let mut rows: Vec<_> = regions
        .map(|it| {
            [
                it.as_str(),
                reads,
                writes,
                "objects not yet copied are lost",
            ]
        })
        .collect();
    if plan.machines.iter().any(Machine::is_witness) {
        rows.push([WITNESS, "continue", "continue", "nothing is lost"]);
    }
    let header = [
        "IF THIS SITE FAILS",
        "READS ELSEWHERE",
        "WRITES ELSEWHERE",
        "IF IT NEVER RETURNS",
    ];
    let rows = rows.into_iter().map(|it| it.map(str::to_owned).to_vec());
    format!("{}{}", table(&header, rows), database_note(plan))
}

fn database_note(plan: &Plan) -> String {
    let leader = plan.leader_region();
    match plan.database_machines()[..] {
        [] => String::new(),
        [one, other] => format!(
            "\nWarning: two sites can't tell a dead site from a broken link. If {} or {} fails, writes stop in both,\n\
             and a takeover needs your decision: `sudo holdfast-database take-over`. For automatic failover, add a\n\
             small machine at a third site as NAME=IP,witness. The database's leader starts in {leader}.",
            one.name, other.name
        ),
        _ => format!(
            "\nThe database's leader starts in {leader}. When the leader's site fails, requests wait about 25 seconds."
        ),
    }
}

pub(super) fn server_changes(plan: &Plan, saved: &Plan) -> Option<String> {
    let names = |plan: &Plan| {
        let names = plan
            .database_machines()
            .into_iter()
            .map(|it| it.name.as_str());
        names.collect::<Vec<_>>().join(", ")
    };
    (plan.server_changes.revision != saved.server_changes.revision).then(|| {
        format!(
            "The database moves from {} to {}. The tables hold once all commands below have run.",
            names(saved),
            names(plan)
        )
    })
}

/// The servers that this run takes out of the database.
pub(super) fn leaving<'a>(plan: &Plan, saved: &'a Plan) -> Vec<&'a Machine> {
    let planned = plan.database_machines();
    let old = saved.database_machines().into_iter();
    old.filter(|old| planned.iter().all(|it| it.name != old.name))
        .collect()
}
