//! The status warnings about the secrets of access keys.

use holdfast_metadata::identity::{PlainReason, SecretsReport};

/// Maximum number of unusable keys that are named. The others are only counted.
const MAX_NAMED: usize = 5;

/// Returns one line for each problem.
pub(crate) fn warnings(report: &SecretsReport) -> Vec<String> {
    let named = report.unreadable.iter().take(MAX_NAMED);
    let mut lines: Vec<String> = named.map(ToString::to_string).collect();
    let unnamed_count = report.unreadable.len() - lines.len();
    if unnamed_count > 0 {
        lines.push(format!("{unnamed_count} more access keys can't be used"));
    }
    lines.extend(report.plain.map(|(count, reason)| plain(count, reason)));
    lines
}

pub(super) fn plain(count: u64, reason: PlainReason) -> String {
    let advice = match reason {
        PlainReason::MasterKeyNotShared => {
            "not all gateways and workers have the master key. `holdfast admin master-key list` \
             shows which lack it"
        }
        PlainReason::MasterKeyWasNotShared => {
            "a gateway or worker has run without the master key. Give the key to all of them, \
             stopped ones included, then run `holdfast admin master-key encrypt-secrets`"
        }
        PlainReason::NoGateway => {
            "no gateway runs, and one that starts may lack the master key. Start a gateway that has it"
        }
    };
    format!("the secrets of {count} access keys are not encrypted, because {advice}")
}
