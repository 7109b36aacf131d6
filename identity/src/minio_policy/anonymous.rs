//! The conditions of a bucket policy, which MinIO evaluates only for requests without a signature.

use serde_json::Value;

use crate::action_matches;

/// Condition keys that an unsigned request can lack here, and the values that MinIO uses in that
/// case.
const MINIO_DEFAULT_VALUES: [(&str, &str); 4] = [
    ("aws:Referer", ""),
    ("aws:UserAgent", ""),
    ("aws:username", ""),
    ("s3:authType", "Anonymous"),
];

/// Returns the items of a list. A policy may give a single value in place of a list.
pub(super) fn items(value: &Value) -> &[Value] {
    let list = value.as_array().map(Vec::as_slice);
    list.unwrap_or(std::slice::from_ref(value))
}

/// Iterates over the operator, key and values of each test in a condition block.
fn tests(condition: &Value) -> impl Iterator<Item = (&str, &str, &[Value])> {
    let operators = condition.as_object().into_iter().flatten();
    operators.flat_map(|(operator, keys)| {
        let keys = keys.as_object().into_iter().flatten();
        keys.map(move |(key, values)| (operator.as_str(), key.as_str(), items(values)))
    })
}

/// Whether the condition has the same result with and without a signature. `mc anonymous` writes no other conditions.
pub(super) fn tests_only_prefix(condition: &Value) -> bool {
    tests(condition).all(|(_, key, _)| key == "s3:prefix")
}

/// Adds a condition that the request is unsigned.
pub(super) fn require_anonymous(condition: &mut Option<Value>) {
    let condition = condition.get_or_insert_default();
    let is_map = |it: &Value| it.is_object() || it.is_null();
    // The parser rejects conditions of any other shape.
    if is_map(condition) && is_map(&condition["StringEquals"]) {
        condition["StringEquals"]["aws:PrincipalType"] = "Anonymous".into();
    }
}

/// Whether [`require_anonymous`] has added its test.
pub(super) fn requires_anonymous(condition: &Value) -> bool {
    condition["StringEquals"]["aws:PrincipalType"] == "Anonymous"
}

/// Finds a condition key that makes a test behave differently in Holdfast than in MinIO. When a
/// request lacks the key, MinIO substitutes a value (see [`MINIO_DEFAULT_VALUES`]) and Holdfast does not.
/// Returns the key if the test's result is then `holdfast_result` in Holdfast, and the opposite in
/// MinIO.
pub(super) fn key_that_differs(condition: &Value, holdfast_result: bool) -> Option<&'static str> {
    tests(condition).find_map(|(operator, key, values)| {
        let (key, value) = MINIO_DEFAULT_VALUES
            .into_iter()
            .find(|it| it.0.eq_ignore_ascii_case(key))?;
        let any_value = |is_wanted: &dyn Fn(&str) -> bool| {
            let text = |it: &Value| it.as_str().map_or_else(|| it.to_string(), str::to_owned);
            values.iter().any(|it| is_wanted(&text(it)))
        };
        let is_negated = operator.contains("Not");
        let matches_in_minio = match operator.contains("Like") {
            true => any_value(&|it| action_matches(it, value)),
            false => any_value(&|it| it.eq_ignore_ascii_case(value)),
        };
        let result_without_key = match operator {
            "Null" => any_value(&|it| it == "true"),
            _ if operator.starts_with("ForAllValues:") || operator.ends_with("IfExists") => true,
            _ if operator.starts_with("ForAnyValue:") => false,
            _ => is_negated,
        };
        let differs = operator == "Null" || (matches_in_minio != is_negated) != result_without_key;
        (differs && result_without_key == holdfast_result).then_some(key)
    })
}
