//! Intersects the statements of access policies, as JSON. A restore uses this to allow only the
//! requests that both the backup's policy and the later policy allow.
//!
//! The result is conservative. It matches only requests that both statements match, and is empty if
//! the text does not prove an overlap.

use std::net::IpAddr;

use holdfast_identity::policy_json;
use serde_json::{Map, Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// Returns the statements of a document, as they were written.
pub(super) fn statements_of(document: &str) -> Vec<Value> {
    let json = serde_json::from_str::<Value>(policy_json(document));
    match json.unwrap_or_default().get("Statement") {
        Some(Value::Array(all)) => all.clone(),
        single => Vec::from_iter(single.cloned()),
    }
}

pub(super) fn document(statements: &[Value]) -> String {
    json!({"Version": "2012-10-17", "Statement": statements}).to_string()
}

pub(super) fn is_deny(statement: &Value) -> bool {
    statement["Effect"] == "Deny"
}

/// Returns the Denies of `old` and `denies`, and the Allows that `old` and `grants` have in common.
/// The result equals `old` if nothing is restricted.
pub(super) fn narrowed(old: &[Value], grants: &[Value], denies: &[Value]) -> Vec<Value> {
    let mut result = Vec::new();
    for statement in old {
        if is_deny(statement) || is_covered(statement, grants) {
            result.push(statement.clone());
        } else {
            result.extend(grants.iter().filter_map(|it| intersect(statement, it)));
        }
    }
    for deny in denies.iter().filter(|it| is_deny(it)) {
        if !is_covered(deny, &result) {
            result.push(normalized(deny).into());
        }
    }
    result
}

/// Whether one of `others` has the same effect, and matches every request that `statement` matches.
pub(super) fn is_covered(statement: &Value, others: &[Value]) -> bool {
    let unchanged = Some(Value::Object(normalized(statement)));
    others
        .iter()
        .any(|it| intersect(statement, it) == unchanged)
}

/// Returns the statement without its `Sid`, and with a sorted list wherever a list is allowed.
pub(super) fn normalized(statement: &Value) -> Map<String, Value> {
    let mut fields = statement.as_object().cloned().unwrap_or_default();
    fields.remove("Sid");
    for (name, value) in &mut fields {
        let is_everybody = name.ends_with("Principal") && *value == "*";
        if name != "Effect" && !is_everybody {
            *value = as_sorted_lists(value);
        }
    }
    fields
}

fn as_sorted_lists(value: &Value) -> Value {
    match value {
        Value::Object(fields) => fields
            .iter()
            .map(|it| (it.0, as_sorted_lists(it.1)))
            .collect(),
        Value::Array(items) => sorted(items.clone()),
        single => json!([single]),
    }
}

fn sorted(mut items: Vec<Value>) -> Value {
    items.sort_by_key(Value::to_string);
    items.dedup();
    items.into()
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Returns a statement that matches only requests which both statements match.
fn intersect(a: &Value, b: &Value) -> Option<Value> {
    let (mut result, mut other) = (normalized(a), normalized(b));
    for name in ["Action", "Resource", "Principal"] {
        let negated = format!("Not{name}");
        let is_all = |it: &Map<String, Value>| it.get(name).is_some_and(is_everything);
        // A statement can't have both a field and its negated form, such as `Action` and
        // `NotAction`.
        match (result.contains_key(&negated), other.contains_key(&negated)) {
            (true, false) if is_all(&other) => drop(other.remove(name)),
            (false, true) if is_all(&result) => drop(result.remove(name)),
            (true, false) | (false, true) => return None,
            _ => {}
        }
    }
    merge(&mut result, other, |name, a, b| match name {
        "Effect" => None,
        "Action" | "Resource" => common_items(a, b, is_within_pattern),
        "Principal" => common_principals(a, b),
        "Condition" => common_conditions(a, b),
        "NotAction" | "NotResource" => Some(sorted([items(a), items(b)].concat())),
        _ => None,
    })?;
    Some(result.into())
}

fn is_everything(value: &Value) -> bool {
    *value == "*" || *value == json!(["*"])
}

/// Adds the fields of `other`. `combine` combines two different values of one field.
fn merge(
    fields: &mut Map<String, Value>,
    other: Map<String, Value>,
    combine: impl Fn(&str, &Value, &Value) -> Option<Value>,
) -> Option<()> {
    for (name, value) in other {
        let merged = match fields.get(&name) {
            Some(own) if *own != value => combine(&name, own, &value)?,
            _ => value,
        };
        fields.insert(name, merged);
    }
    Some(())
}

/// Returns the items of either list that are contained in an item of the other.
fn common_items(a: &Value, b: &Value, is_part: impl Fn(&str, &str) -> bool) -> Option<Value> {
    let is_within = |inner: &Value, outer: &[Value]| {
        let contains =
            |it: &Value| (inner.as_str().zip(it.as_str())).is_some_and(|it| is_part(it.0, it.1));
        outer.iter().any(|it| it == inner || contains(it))
    };
    let (a, b) = (items(a), items(b));
    let mut result = Vec::from_iter(a.iter().filter(|it| is_within(it, b)).cloned());
    for pattern in b {
        if is_within(pattern, a) && !is_within(pattern, &result) {
            result.push(pattern.clone());
        }
    }
    (!result.is_empty()).then(|| sorted(result))
}

/// Whether the pattern `outer` matches everything that `inner` matches. A `*` in `outer` matches
/// any part of `inner`. Policy variables (`${...}`) have unknown values, so a variable in `inner`
/// is accepted only if `outer` is a plain prefix pattern or shares the prefix with the variable.
fn is_within_pattern(inner: &str, outer: &str) -> bool {
    let mut parts = outer.split('*');
    let (rest, last) = (
        parts.next().and_then(|it| inner.strip_prefix(it)),
        parts.next_back(),
    );
    let Some((rest, last)) = rest.zip(last).filter(|_| !outer.contains("${*")) else {
        return false;
    };
    let is_prefix = outer.len() == inner.len() - rest.len() + 1;
    let rest = rest
        .strip_suffix(last)
        .filter(|_| is_prefix || !rest.contains("${"));
    rest.and_then(|rest| parts.try_fold(rest, |rest, it| Some(rest.split_once(it)?.1)))
        .is_some()
}

/// Whether a condition that is true with the value `inner` is always true with `outer`.
fn is_within_value(operator: &str, inner: &str, outer: &str) -> Option<bool> {
    let date = |it| OffsetDateTime::parse(it, &Rfc3339).ok();
    let name = operator.rsplit(':').next()?.trim_end_matches("IfExists");
    Some(match name.trim_end_matches("Equals") {
        "StringLike" => is_within_pattern(inner, outer),
        "DateLessThan" => date(inner)? <= date(outer)?,
        "DateGreaterThan" => date(inner)? >= date(outer)?,
        "IpAddress" => address_bits(inner)?.starts_with(&address_bits(outer)?),
        _ => false,
    })
}

/// Returns a network's address family and prefix bits as text.
fn address_bits(network: &str) -> Option<String> {
    let (address, length) = network
        .split_once('/')
        .map_or((network, None), |it| (it.0, Some(it.1)));
    let (family, bits) = match address.parse().ok()? {
        IpAddr::V4(it) => (4, format!("{:032b}", it.to_bits())),
        IpAddr::V6(it) => (6, format!("{:0128b}", it.to_bits())),
    };
    let length = length.map_or(Ok(bits.len()), str::parse).ok()?;
    Some(format!("{family}:{}", bits.get(..length)?))
}

fn common_principals(a: &Value, b: &Value) -> Option<Value> {
    let is_everybody = |it: &Value| *it == "*" || *it == json!({"AWS": ["*"]});
    if is_everybody(a) || is_everybody(b) {
        return Some(if is_everybody(b) { a } else { b }.clone());
    }
    let kinds = a.as_object()?.iter();
    let kinds = kinds.filter_map(|(kind, names)| Some((kind.clone(), in_both(names, &b[kind])?)));
    let kinds = Map::from_iter(kinds);
    (!kinds.is_empty()).then(|| kinds.into())
}

/// Intersects two condition blocks. All conditions must be true. A condition is true if any of its
/// values matches, or with a negated operator if none does.
fn common_conditions(a: &Value, b: &Value) -> Option<Value> {
    let mut operators = a.as_object()?.clone();
    merge(&mut operators, b.as_object()?.clone(), |operator, a, b| {
        let mut keys = a.as_object()?.clone();
        merge(
            &mut keys,
            b.as_object()?.clone(),
            |_, a, b| match operator.contains("Not") {
                true => Some(sorted([items(a), items(b)].concat())),
                false => common_items(a, b, |a, b| is_within_value(operator, a, b) == Some(true)),
            },
        )?;
        Some(keys.into())
    })?;
    Some(operators.into())
}

/// Returns the items that both lists have, or `None` if there are none.
pub(super) fn in_both(a: &Value, b: &Value) -> Option<Value> {
    let shared = Vec::from_iter(items(a).iter().filter(|it| items(b).contains(it)).cloned());
    (!shared.is_empty()).then(|| shared.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allow(mut fields: Value) -> Value {
        fields["Effect"] = "Allow".into();
        fields
    }

    #[test]
    fn a_statement_keeps_only_what_the_later_one_allows_too() {
        let ip = |operator: &str, values: Value| json!({"Condition": {operator: {"aws:SourceIp": values}}});
        for (old, new, expected) in [
            (
                json!({"Action": "s3:*", "Resource": ["a/*", "b/*"]}),
                json!({"Action": ["s3:Get*", "iam:*"], "Resource": ["a/x/*", "c/*"]}),
                Some(json!({"Action": ["s3:Get*"], "Resource": ["a/x/*"]})),
            ),
            (
                json!({"Action": "s3:Get*"}),
                json!({"Action": "s3:Put*"}),
                None,
            ),
            (
                json!({"Action": "*"}),
                json!({"NotAction": "iam:*"}),
                Some(json!({"NotAction": ["iam:*"]})),
            ),
            (
                json!({"Action": "s3:*"}),
                json!({"NotAction": "s3:Put*"}),
                None,
            ),
            (
                json!({"NotAction": "a"}),
                json!({"NotAction": "b"}),
                Some(json!({"NotAction": ["a", "b"]})),
            ),
            (
                json!({"Principal": "*"}),
                json!({"Principal": {"AWS": "ann"}}),
                Some(json!({"Principal": {"AWS": ["ann"]}})),
            ),
            (
                json!({"Principal": {"AWS": "bob"}}),
                json!({"Principal": {"AWS": "ann"}}),
                None,
            ),
            (
                json!({}),
                ip("IpAddress", json!("a")),
                Some(ip("IpAddress", json!(["a"]))),
            ),
            (
                ip("IpAddress", json!("a")),
                ip("IpAddress", json!("b")),
                None,
            ),
            (
                ip("NotIpAddress", json!("a")),
                ip("NotIpAddress", json!("b")),
                Some(ip("NotIpAddress", json!(["a", "b"]))),
            ),
        ] {
            let (old, new) = ([allow(old)], [allow(new)]);
            assert_eq!(
                narrowed(&old, &new, &new),
                Vec::from_iter(expected.map(allow))
            );
        }
    }

    #[test]
    fn conditions_intersect_to_the_narrower_pattern_network_or_date() {
        for (operator, narrow, wide, is_within) in [
            ("IpAddress", "10.1.0.0/16", "10.0.0.0/8", true),
            ("IpAddressIfExists", "10.1.2.3", "10.1.2.0/24", true),
            ("IpAddress", "10.1.0.0/16", "11.0.0.0/8", false),
            ("IpAddress", "10.1.0.0/16", "::/0", false),
            (
                "DateLessThan",
                "2027-01-01T01:00:00+02:00",
                "2027-01-01T00:00:00Z",
                true,
            ),
            (
                "DateGreaterThanEquals",
                "2028-01-01T00:00:00Z",
                "2027-01-01T00:00:00Z",
                true,
            ),
            ("StringLike", "logs/2027/*.gz", "*/2027/*", true),
            ("StringLike", "home/${aws:username}/*", "home/*", true),
            ("StringLike", "home/${aws:username}", "*user*", false),
            ("StringLike", "a*", "*a", false),
            ("StringLike", "aba", "ab*ba", false),
            ("StringEquals", "ab", "a*", false),
        ] {
            let with = |value| [allow(json!({"Condition": {operator: {"key": [value]}}}))];
            let expected = Vec::from_iter(with(narrow).into_iter().filter(|_| is_within));
            for (old, new) in [(narrow, wide), (wide, narrow)] {
                assert_eq!(
                    narrowed(&with(old), &with(new), &[]),
                    expected,
                    "{old} {new}"
                );
            }
        }
    }

    #[test]
    fn a_wider_policy_changes_nothing_and_the_denies_of_both_stay() {
        let deny = |action: &str| json!({"Effect": "Deny", "Action": [action]});
        let old = [
            allow(json!({"Sid": "A", "Action": "s3:GetObject"})),
            deny("a"),
        ];
        let wider = [allow(json!({"Action": ["s3:*"]}))];
        assert_eq!(narrowed(&old, &wider, &wider), old);
        assert_eq!(
            narrowed(&old, &[], &[deny("b"), deny("a")]),
            [deny("a"), deny("b")]
        );
    }
}
