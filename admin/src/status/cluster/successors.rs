//! Decides whether a dead gateway or worker has a successor, in which case the status does not
//! report it as offline. Its heartbeat row stays in the metadata for a day in either case.
//!
//! A successor is a process with the dead one's admin address or data folder. It can also be a
//! *newcomer*: a process that first joined the cluster after the other died, like a pod with an
//! empty volume. Each newcomer replaces only one dead process. An existing process that merely
//! restarts is not a newcomer.

use std::cmp::Reverse;

use holdfast_metadata::cluster::{FolderReport, ProcessHeartbeat};

use super::HEARTBEAT_LIMIT_MS;

/// Processes whose first starts are this close were deployed together. Neither replaces the other,
/// even if one dies before its next heartbeat.
const STARTED_TOGETHER_MS: u64 = 10_000;

/// Returns the rows that have no successor.
pub(crate) fn without_replaced(rows: &[ProcessHeartbeat]) -> Vec<&ProcessHeartbeat> {
    let mut remaining = Vec::from_iter(rows);
    remaining.retain(|old| {
        !rows
            .iter()
            .any(|new| replaces(new, old) || is_restart(new, old))
    });
    let has_taken_an_address = |new: &ProcessHeartbeat| {
        rows.iter()
            .any(|old| replaces(new, old) && !have_same_folder(new, old))
    };
    let mut newcomers = remaining.clone();
    newcomers.retain(|it| !has_taken_an_address(it));
    newcomers.sort_by_key(|it| Reverse(first_start_ms_ago(it)));
    // Each newcomer takes the place of the last process that died before it.
    remaining.sort_by_key(|it| it.seen_ms_ago);
    for new in newcomers {
        if let Some(at) = remaining.iter().position(|old| is_substitute_for(new, old)) {
            remaining.remove(at);
        }
    }
    remaining
}

/// Returns whether `new` replaces `old`, judging by the address: two processes can't listen on the
/// same address at the same time.
pub(super) fn replaces(new: &ProcessHeartbeat, old: &ProcessHeartbeat) -> bool {
    // The name is `process PID on HOST`.
    let host = |it: &ProcessHeartbeat| it.process.name.rsplit(' ').next().map(str::to_owned);
    let address = &old.process.admin_address;
    let is_loopback = address.contains("//127.") || address.contains("//[::1]");
    new.seen_ms_ago < old.seen_ms_ago
        && new.process.role == old.process.role
        && new.process.admin_address == *address
        && (!is_loopback || host(new) == host(old))
}

/// Returns whether `new` is a restart of `old`, judging by the id of their data folders. Cloned
/// machines have the same id, so `new` must also have started after `old` died.
fn is_restart(new: &ProcessHeartbeat, old: &ProcessHeartbeat) -> bool {
    let start_ms_ago = folder(new).map(|it| it.held_ms.saturating_add(new.seen_ms_ago));
    have_same_folder(new, old) && started_after(new, start_ms_ago, old)
}

/// Returns whether `new` first joined the cluster after `old` died, and was not deployed together
/// with it.
fn is_substitute_for(new: &ProcessHeartbeat, old: &ProcessHeartbeat) -> bool {
    let began_ms_ago = first_start_ms_ago(new);
    let starts = began_ms_ago.zip(first_start_ms_ago(old));
    started_after(new, began_ms_ago, old)
        && starts.is_none_or(|(new, old)| new.abs_diff(old) > STARTED_TOGETHER_MS)
}

/// Returns whether `old` is dead, and `new` has the same role and region and began after the last
/// heartbeat of `old`.
fn started_after(
    new: &ProcessHeartbeat,
    began_ms_ago: Option<u64>,
    old: &ProcessHeartbeat,
) -> bool {
    old.seen_ms_ago > HEARTBEAT_LIMIT_MS
        && began_ms_ago.is_some_and(|it| it < old.seen_ms_ago)
        && new.process.role == old.process.role
        && new.process.region == old.process.region
}

fn first_start_ms_ago(row: &ProcessHeartbeat) -> Option<u64> {
    folder(row).map(|it| it.age_ms.saturating_add(row.seen_ms_ago))
}

fn have_same_folder(a: &ProcessHeartbeat, b: &ProcessHeartbeat) -> bool {
    folder(a).zip(folder(b)).is_some_and(|(a, b)| a.id == b.id)
}

const fn folder(row: &ProcessHeartbeat) -> Option<&FolderReport> {
    row.process.storage.data_folder.as_ref()
}
