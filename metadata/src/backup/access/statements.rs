//! Intersects the statements of access policies, as JSON.
//!
//! The result is conservative: it never matches a request that one of the two statements does not match, and it is
//! empty where that can't be shown from the text.

use serde_json::{Map, Value, json};

/// The statements of a document, as they were written.
pub(super) fn of(document: &str) -> Vec<Value> {
    let json = serde_json::from_str::<Value>(document.trim_start_matches('\u{feff}'));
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

/// The Denies of `old` and of `denies`, and what both `old` and `grants` allow. Equal to `old` if that loses nothing.
pub(super) fn narrowed(old: &[Value], grants: &[Value], denies: &[Value]) -> Vec<Value> {
    let mut result = Vec::new();
    for statement in old {
        if is_deny(statement) || is_covered(statement, grants) {
            result.push(statement.clone());
        } else {
            result.extend(grants.iter().filter_map(|it| common(statement, it)));
        }
    }
    for deny in denies.iter().filter(|it| is_deny(it)) {
        if !is_covered(deny, &result) {
            result.push(normalized(deny).into());
        }
    }
    result
}

/// Whether one of `others` has the same effect, and matches all that `statement` does.
pub(super) fn is_covered(statement: &Value, others: &[Value]) -> bool {
    let whole = Some(Value::Object(normalized(statement)));
    others.iter().any(|it| common(statement, it) == whole)
}

/// Without its `Sid`, and with a sorted list wherever a list is allowed.
pub(super) fn normalized(statement: &Value) -> Map<String, Value> {
    let mut fields = statement.as_object().cloned().unwrap_or_default();
    fields.remove("Sid");
    for (name, value) in &mut fields {
        let is_everybody = name.ends_with("Principal") && *value == "*";
        if name != "Effect" && !is_everybody {
            *value = listed(value);
        }
    }
    fields
}

fn listed(value: &Value) -> Value {
    match value {
        Value::Object(fields) => fields.iter().map(|it| (it.0, listed(it.1))).collect(),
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

/// A statement that matches only requests which both match.
fn common(a: &Value, b: &Value) -> Option<Value> {
    let (mut result, mut other) = (normalized(a), normalized(b));
    for name in ["Action", "Resource", "Principal"] {
        let negated = format!("Not{name}");
        let is_all = |it: &Map<String, Value>| it.get(name).is_some_and(is_everything);
        // A statement can't have both forms.
        match (result.contains_key(&negated), other.contains_key(&negated)) {
            (true, false) if is_all(&other) => drop(other.remove(name)),
            (false, true) if is_all(&result) => drop(result.remove(name)),
            (true, false) | (false, true) => return None,
            _ => {}
        }
    }
    merge(&mut result, other, |name, a, b| match name {
        "Effect" => None,
        "Action" | "Resource" => common_patterns(a, b),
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

/// Adds the fields of `other`. `both` combines two different values of one field.
fn merge(
    fields: &mut Map<String, Value>,
    other: Map<String, Value>,
    both: impl Fn(&str, &Value, &Value) -> Option<Value>,
) -> Option<()> {
    for (name, value) in other {
        let merged = match fields.get(&name) {
            Some(own) if *own != value => both(&name, own, &value)?,
            _ => value,
        };
        fields.insert(name, merged);
    }
    Some(())
}

fn common_patterns(a: &Value, b: &Value) -> Option<Value> {
    let is_within = |inner: &Value, outer: &[Value]| {
        let has_prefix = |it: &Value| {
            let prefix = it.as_str().and_then(|it| it.strip_suffix('*'));
            (inner.as_str().zip(prefix)).is_some_and(|(inner, prefix)| inner.starts_with(prefix))
        };
        outer.iter().any(|it| it == inner || has_prefix(it))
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

/// All conditions must hold. One holds if any of its values matches, or with a negated operator if none does.
fn common_conditions(a: &Value, b: &Value) -> Option<Value> {
    let mut operators = a.as_object()?.clone();
    merge(&mut operators, b.as_object()?.clone(), |operator, a, b| {
        let mut keys = a.as_object()?.clone();
        merge(
            &mut keys,
            b.as_object()?.clone(),
            |_, a, b| match operator.contains("Not") {
                true => Some(sorted([items(a), items(b)].concat())),
                false => in_both(a, b),
            },
        )?;
        Some(keys.into())
    })?;
    Some(operators.into())
}

/// `None` if the lists share no item.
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
