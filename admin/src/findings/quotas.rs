//! Findings about quotas that are full or nearly full.

use holdfast_admin_api::findings::Severity::Warning;
use holdfast_admin_api::findings::{Code, Finding};
use holdfast_admin_api::units::bytes;
use holdfast_metadata::usage::QuotaLevel;
use holdfast_types::shell_word;

use super::facts::Facts;

/// The alert rule `QuotaNearlyFull` has the same threshold.
const NEARLY_FULL_PERCENT: u128 = 90;
/// Maximum number of findings. The fullest quotas are reported.
const MAX_FINDINGS: usize = 10;

pub(super) fn findings(facts: &Facts) -> impl Iterator<Item = Finding> {
    let levels = facts.background.iter().flat_map(|it| &it.quotas);
    let nearly_full = levels.filter(|it| it.percent() >= NEARLY_FULL_PERCENT);
    nearly_full.take(MAX_FINDINGS).map(|it| match it.unit {
        "history" => history_finding(it),
        _ => finding(it),
    })
}

fn history_finding(level: &QuotaLevel) -> Finding {
    let (owner_kind, name, percent) = (&level.of, &level.name, level.percent());
    let (used, limit) = (bytes(level.used), bytes(level.limit));
    let bucket = match owner_kind.as_str() {
        "bucket" => name.as_str(),
        _ => "BUCKET",
    };
    Finding::new(
        Warning,
        Code::QuotaLow,
        format!(
            "the history of {owner_kind} {name} uses {percent} % of its quota: {used} of {limit}"
        ),
        "While history exceeds the quota, uploads are refused with QuotaExceeded.",
        format!(
            "Have its users delete snapshots or shorten the window, or give the history a size limit of its own: \
             `holdfast admin history set {bucket} --max-size SIZE`."
        ),
    )
}

fn finding(level: &QuotaLevel) -> Finding {
    let QuotaLevel {
        of: owner_kind,
        name,
        unit,
        ..
    } = level;
    let amount = match *unit {
        "bytes" => format!("{} of {}", bytes(level.used), bytes(level.limit)),
        _ => format!("{} of {} objects", level.used, level.limit),
    };
    let risk = match level.used < level.limit {
        true => "Uploads that don't fit are refused with QuotaExceeded.",
        false => "Uploads are refused with QuotaExceeded.",
    };
    let (percent, quoted_name) = (level.percent(), shell_word(name));
    let command = match owner_kind.as_str() {
        "bucket" => format!("`holdfast admin bucket quota {quoted_name} --{unit} LIMIT`"),
        _ => format!("`holdfast admin iam account quota {quoted_name} --{unit} LIMIT`"),
    };
    Finding::new(
        Warning,
        Code::QuotaLow,
        format!("{owner_kind} {name} uses {percent} % of its quota: {amount}"),
        risk,
        format!(
            "Have its users free space, or raise the quota: {command}. If the quota has a second limit, give that \
             again too."
        ),
    )
}
