//! Describes a bucket's settings for `bucket show` and for the plans of `apply`, with the same
//! wording as the web console (`console/web/settings`).
//!
//! Each function returns one line for each rule. Prefixes and keys are quoted and escaped, so that
//! they can't pose as other lines.

use std::collections::BTreeMap;

use holdfast_admin_api::buckets::configuration::{
    BucketConfiguration, CorsRuleView, EncryptionView, EventRuleView, WebsiteView,
};
use holdfast_admin_api::buckets::retention::{LifecycleRuleView, LockMode, ObjectLockView};
use holdfast_admin_api::units::count;
use holdfast_identity::policy_json;
use serde_json::Value;

/// Returns the lines, or the line `none` if there are no lines.
pub(crate) fn or_none(lines: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut lines = Vec::from_iter(lines);
    if lines.is_empty() {
        lines.push("none".to_owned());
    }
    lines
}

pub(crate) fn on_off(is_on: bool) -> &'static str {
    if is_on { "on" } else { "off" }
}

pub(crate) fn object_lock(lock: Option<ObjectLockView>) -> Vec<String> {
    let Some(lock) = lock else {
        return vec!["off".to_owned()];
    };
    let years = lock.years.map(|it| count(it.into(), "year"));
    let period = lock.days.map(days).or(years).unwrap_or_default();
    let retention = match lock.mode {
        Some(LockMode::Governance) => format!("lock new versions for {period} in governance mode"),
        Some(LockMode::Compliance) => format!("lock new versions for {period} in compliance mode"),
        None => "no default retention".to_owned(),
    };
    vec![format!("on for good: {retention}")]
}

pub(crate) fn lifecycle(rules: &[LifecycleRuleView], has_other_rules: bool) -> Vec<String> {
    let others = has_other_rules.then(|| "rules that only S3 can show".to_owned());
    or_none(rules.iter().map(lifecycle_rule).chain(others))
}

fn lifecycle_rule(rule: &LifecycleRuleView) -> String {
    let after = |action: &str, age: u32| format!("{action} after {}", days(age));
    let except = rule
        .keep_noncurrent
        .map(|it| format!(", except the newest {it}"));
    let except = except.unwrap_or_default();
    let markers = "remove delete markers without versions";
    let deletions = [
        rule.expire_days.map(|it| after("delete", it)),
        rule.expire_markers.then(|| markers.to_owned()),
        rule.noncurrent_days
            .map(|it| after("destroy old versions", it) + &except),
        rule.abort_upload_days
            .map(|it| after("abort unfinished uploads", it)),
    ];
    let moves = rule.transition_days.iter();
    let moves = moves.map(|(class, age)| after(&format!("move to {class}"), *age));
    let actions = Vec::from_iter(deletions.into_iter().flatten().chain(moves));
    format!("for {}: {}", lifecycle_scope(rule), actions.join("; "))
}

/// Describes the objects that a rule selects.
pub(crate) fn lifecycle_scope(rule: &LifecycleRuleView) -> String {
    match rule.tags.is_empty() {
        true => objects(&rule.prefix),
        false => format!(
            "{} with the tags {}",
            objects(&rule.prefix),
            tags(&rule.tags).join(", ")
        ),
    }
}

pub(crate) fn published(prefixes: &[String], is_blocked: bool) -> Vec<String> {
    let line = |prefix: &String| format!("anyone can download {}", objects(prefix));
    let blocked = "the public access block keeps this from taking effect";
    or_none(
        prefixes
            .iter()
            .map(line)
            .chain(is_blocked.then(|| blocked.to_owned())),
    )
}

/// Describes each statement of an access policy, such as `Allow s3:GetObject on arn:aws:s3:::a/*`.
pub(crate) fn policy(document: Option<&str>) -> Vec<String> {
    const PARTS: [(&str, &str); 8] = [
        ("Effect", ""),
        ("Action", " "),
        ("NotAction", " all but "),
        ("Resource", " on "),
        ("NotResource", " on all but "),
        ("Principal", " for "),
        ("NotPrincipal", " for all but "),
        ("Condition", " if "),
    ];
    let json = policy_json(document.unwrap_or_default());
    let json: Value = serde_json::from_str(json).unwrap_or_default();
    let statement = |statement: &Value| {
        let part = |(key, lead): &(&str, &str)| {
            let texts = items(statement.get(key)?)
                .iter()
                .map(|it| match it.as_str() {
                    Some("*") if key.ends_with("Principal") => "everyone".to_owned(),
                    Some(text) => text.escape_debug().to_string(),
                    None => it.to_string(),
                });
            Some(format!("{lead}{}", Vec::from_iter(texts).join(", ")))
        };
        PARTS.iter().filter_map(part).collect()
    };
    or_none(
        json.get("Statement")
            .into_iter()
            .flat_map(items)
            .map(statement),
    )
}

/// Returns the items of a list. In a policy, a single value stands for a list of one.
pub(crate) fn items(value: &Value) -> &[Value] {
    value
        .as_array()
        .map_or(std::slice::from_ref(value), Vec::as_slice)
}

/// Describes each setting, together with its key.
pub(crate) fn configuration(all: &BucketConfiguration) -> [(&'static str, Vec<String>); 5] {
    [
        ("cors", or_none(all.cors.iter().flatten().map(cors_rule))),
        (
            "encryption",
            or_none(all.encryption.iter().flat_map(encryption)),
        ),
        ("tags", or_none(all.tags.iter().flat_map(tags))),
        (
            "events",
            or_none(all.events.iter().flatten().map(event_rule)),
        ),
        ("website", or_none(all.website.iter().flat_map(website))),
    ]
}

fn cors_rule(rule: &CorsRuleView) -> String {
    let (methods, origins) = (rule.methods.join(", "), rule.origins.join(", "));
    let mut line = format!("allow {methods} from {origins}");
    for (lead, headers) in [("send", &rule.headers), ("read", &rule.expose)] {
        if !headers.is_empty() {
            line += &format!("; {lead} the headers {}", headers.join(", "));
        }
    }
    line.extend(rule.max_age_seconds.map(|it| format!("; cache for {it} s")));
    line
}

fn encryption(view: &EncryptionView) -> Vec<String> {
    let key = view
        .kms_key
        .as_ref()
        .map(|it| format!(" and the key {it:?}"));
    let algorithm = view.algorithm.as_ref();
    let default =
        algorithm.map(|it| format!("encrypt new objects with {it}{}", key.unwrap_or_default()));
    let refusal = view
        .refuse_customer_keys
        .then(|| "refuse customers' keys (SSE-C)".to_owned());
    default.into_iter().chain(refusal).collect()
}

fn tags(tags: &BTreeMap<String, String>) -> Vec<String> {
    let tag = |(key, value): (&String, &String)| format!("{} = {value:?}", key.escape_debug());
    tags.iter().map(tag).collect()
}

fn event_rule(rule: &EventRuleView) -> String {
    let mut line = format!("send {} to {}", rule.on.join(", "), rule.webhook);
    for (name, filter) in [("prefix", &rule.prefix), ("suffix", &rule.suffix)] {
        if !filter.is_empty() {
            line += &format!(", {name} {filter:?}");
        }
    }
    line
}

fn website(view: &WebsiteView) -> Vec<String> {
    let lines = [
        view.index
            .as_ref()
            .map(|it| format!("serve {it:?} for folders")),
        view.error
            .as_ref()
            .map(|it| format!("serve {it:?} for errors")),
        view.has_redirects
            .then(|| "redirects that only S3 can show".to_owned()),
    ];
    lines.into_iter().flatten().collect()
}

fn objects(prefix: &str) -> String {
    match prefix {
        "" => "all objects".to_owned(),
        _ => format!("objects whose keys begin with {prefix:?}"),
    }
}

pub(crate) fn days(number: u32) -> String {
    count(number.into(), "day")
}

/// Formats lines in a column, with `label` before the first.
pub(crate) fn labelled(label: &str, lines: &[String]) -> String {
    let margin = format!("\n{}", " ".repeat(label.len()));
    format!("{label}{}\n", lines.join(&margin))
}
