//! Checks that the current admin API still has everything that a released OpenAPI document
//! describes.
//!
//! Schemas are compared by structure, so a type may be renamed. A new field must be optional in
//! responses too, because during an upgrade a new command line reads the responses of the previous
//! release.

use serde_json::{Value, json};

/// JSON pointers to the routes and fields that the changelog announces as removed.
const REMOVED: [&str; 4] = [
    "/paths/~1admin~1v1~1finish-upgrade",
    "/components/schemas/ReplicationView/properties/is_upgrade_unfinished",
    "/components/schemas/StatusView/properties/database_warnings",
    "/components/schemas/StatusView/properties/secret_warnings",
];

/// Response fields that the previous release documented as nullable, and always set.
const ALWAYS_SET: [&str; 11] = [
    "allow_loopback",
    "allow_private",
    "clock",
    "drive_count",
    "is_used",
    "nodes",
    "old_copies",
    "oldest_release",
    "paces",
    "state",
    "verdict",
];

fn released() -> Value {
    let file = "../../tests/released/openapi-ba11d88e.json";
    serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap()
}

/// Returns one line for each change that can break a client of `old`.
fn breaking_changes(old: &Value, new: &Value) -> Vec<String> {
    let documents = Documents { old, new };
    let mut changes = Vec::new();
    for (path, methods) in entries(&old["paths"]) {
        for (method, operation) in entries(methods) {
            let at = format!("{method} {path}");
            changes.extend(documents.operation(&at, operation, &new["paths"][path][method]));
        }
    }
    changes
}

/// The two OpenAPI documents, in which `$ref`s are resolved. Each method returns the breaking
/// changes of one part of the API. `at` is that part's location, for the messages.
struct Documents<'a> {
    old: &'a Value,
    new: &'a Value,
}

impl Documents<'_> {
    fn operation(&self, at: &str, old: &Value, new: &Value) -> Vec<String> {
        if new.is_null() {
            return vec![format!("{at} was removed")];
        }
        let mut changes = self.parameters(at, &old["parameters"], &new["parameters"]);
        // The action must not change, because stored IAM policies refer to it.
        for key in [
            "operationId",
            "x-holdfast-action",
            "x-holdfast-needs-all-rights",
        ] {
            if old[key] != new[key] {
                changes.push(format!("{at} {key} changed"));
            }
        }
        changes.extend(self.body(
            &format!("{at} request"),
            &old["requestBody"],
            &new["requestBody"],
        ));
        for (status, response) in entries(&old["responses"]) {
            changes.extend(self.body(
                &format!("{at} {status}"),
                response,
                &new["responses"][status],
            ));
        }
        changes
    }

    fn parameters(&self, at: &str, old: &Value, new: &Value) -> Vec<String> {
        let find = |list: &Value, wanted: &Value| {
            let found =
                items(list).find(|it| it["name"] == wanted["name"] && it["in"] == wanted["in"]);
            found.cloned().unwrap_or_default()
        };
        let mut changes = Vec::new();
        for parameter in items(old) {
            let at = format!("{at} {}", parameter["name"]);
            changes.extend(self.schema(&at, &parameter["schema"], &find(new, parameter)["schema"]));
        }
        for parameter in items(new).filter(|it| became_required(&find(old, it), it)) {
            changes.push(format!("{at} {} became required", parameter["name"]));
        }
        changes
    }

    fn body(&self, at: &str, old: &Value, new: &Value) -> Vec<String> {
        let (old, new) = (resolve(self.old, old), resolve(self.new, new));
        let mut changes = Vec::new();
        if became_required(old, new) {
            changes.push(format!("{at} became required"));
        }
        for (media_type, content) in entries(&old["content"]) {
            changes.extend(self.schema(
                at,
                &content["schema"],
                &new["content"][media_type]["schema"],
            ));
        }
        changes
    }

    /// Requires each variant of the old schema to match a variant of the new one. If none matches,
    /// reports the differences from the closest variant.
    fn schema(&self, at: &str, old: &Value, new: &Value) -> Vec<String> {
        let candidates = variants(self.new, new);
        let compare = |old: &Value| {
            let all = candidates.iter().map(|new| self.variant(at, old, new));
            all.min_by_key(Vec::len)
                .unwrap_or_else(|| vec![format!("{at} was removed")])
        };
        variants(self.old, old).iter().flat_map(compare).collect()
    }

    fn variant(&self, at: &str, old: &Value, new: &Value) -> Vec<String> {
        for key in ["type", "format", "const"] {
            if old[key] != new[key] {
                return vec![format!("{at} lost the {key} {}", old[key])];
            }
        }
        let mut changes = Vec::new();
        for name in items(&new["required"]) {
            if !items(&old["required"]).any(|it| it == name) && !is_always_sent(at, old, name) {
                changes.push(format!("{at} {name} became required"));
            }
        }
        for key in ["properties", "patternProperties"] {
            for (name, property) in entries(&old[key]) {
                let mut found = self.schema(&format!("{at}.{name}"), property, &new[key][name]);
                if is_response(at) && ALWAYS_SET.contains(&name.as_str()) {
                    found.retain(|it| *it != format!("{at}.{name} lost the type \"null\""));
                }
                changes.extend(found);
            }
        }
        for key in ["items", "additionalProperties"] {
            changes.extend(self.schema(&format!("{at}[]"), &old[key], &new[key]));
        }
        for (index, item) in items(&old["prefixItems"]).enumerate() {
            changes.extend(self.schema(
                &format!("{at}[{index}]"),
                item,
                &new["prefixItems"][index],
            ));
        }
        changes
    }
}

/// Splits a schema into alternatives that each have one type and at most one value.
fn variants(document: &Value, schema: &Value) -> Vec<Value> {
    let schema = resolve(document, schema);
    if let Some(list) = schema.get("oneOf").or_else(|| schema.get("anyOf")) {
        assert!(
            schema["properties"].is_null(),
            "can't compare a flattened enum: {schema}"
        );
        return items(list).flat_map(|it| variants(document, it)).collect();
    }
    for (list, single) in [("type", "type"), ("enum", "const")] {
        if schema[list].is_array() {
            let narrow = |value: &Value| {
                let mut variant = schema.clone();
                variant[list] = Value::Null;
                variant[single] = value.clone();
                variants(document, &variant)
            };
            return items(&schema[list]).flat_map(narrow).collect();
        }
    }
    match schema {
        Value::Null | Value::Bool(false) => Vec::new(),
        _ => vec![schema.clone()],
    }
}

fn resolve<'a>(document: &'a Value, value: &'a Value) -> &'a Value {
    match value["$ref"].as_str() {
        Some(target) => resolve(document, document.pointer(&target[1..]).unwrap()),
        None => value,
    }
}

fn is_response(at: &str) -> bool {
    at.contains(" 20")
}

/// Returns whether the old server always sent a response field. The schema shows a field's default
/// only in that case.
fn is_always_sent(at: &str, object: &Value, field: &Value) -> bool {
    let field = field.as_str().unwrap();
    is_response(at)
        && (object["properties"][field].get("default").is_some() || ALWAYS_SET.contains(&field))
}

fn became_required(old: &Value, new: &Value) -> bool {
    new["required"] == true && old["required"] != true
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

#[test]
fn nothing_released_is_removed_or_becomes_required() {
    let mut old = released();
    for pointer in REMOVED {
        edit(&mut old, pointer, Value::Null);
    }
    let codes = old["components"]["schemas"]["Code"]["enum"].as_array_mut();
    codes.unwrap().retain(|it| it != "upgrade-unfinished");
    let changes = breaking_changes(&old, &super::document());
    assert!(changes.is_empty(), "{changes:#?}");
}

/// Sets the value at a JSON pointer, or removes it if `value` is null.
fn edit(document: &mut Value, pointer: &str, value: Value) {
    let (parent, key) = pointer.rsplit_once('/').unwrap();
    let key = key.replace("~1", "/");
    match (document.pointer_mut(parent).unwrap(), value) {
        (Value::Array(array), Value::Null) => drop(array.remove(key.parse().unwrap())),
        (Value::Array(array), value) => array.insert(key.parse().unwrap(), value),
        (Value::Object(object), Value::Null) => drop(object.remove(&key).unwrap()),
        (parent, value) => parent[key] = value,
    }
}

fn assert_reported(pointer: &str, value: Value, expected: &str) {
    let old = released();
    let mut new = old.clone();
    edit(&mut new, pointer, value);
    let changes = breaking_changes(&old, &new);
    assert!(
        changes.iter().any(|it| it.ends_with(expected)),
        "{pointer}: {changes:#?}"
    );
}

const BUCKETS: &str = "/paths/~1admin~1v1~1buckets";
const SCHEMAS: &str = "/components/schemas";

#[test]
fn a_breaking_change_of_a_route_is_reported() {
    let required = json!({"name": "new", "in": "query", "required": true});
    for (pointer, value, expected) in [
        ("", Value::Null, "get /admin/v1/buckets was removed"),
        ("/post", Value::Null, "post /admin/v1/buckets was removed"),
        ("/post/requestBody", Value::Null, "request was removed"),
        ("/get/responses/200", Value::Null, "200 was removed"),
        ("/get/responses/default", Value::Null, "default was removed"),
        ("/get/parameters/0", Value::Null, "\"after\" was removed"),
        ("/get/parameters/0", required, "\"new\" became required"),
        (
            "/get/parameters/0/required",
            json!(true),
            "\"after\" became required",
        ),
        (
            "/get/requestBody",
            json!({"required": true}),
            "request became required",
        ),
        ("/get/x-holdfast-action", json!("admin:X"), "action changed"),
    ] {
        assert_reported(&format!("{BUCKETS}{pointer}"), value, expected);
    }
}

#[test]
fn a_breaking_change_of_a_schema_is_reported() {
    for (pointer, value, expected) in [
        (
            "QuotaView/properties/bytes",
            Value::Null,
            "200.buckets[].quota.bytes was removed",
        ),
        (
            "QuotaView/required",
            json!(["bytes"]),
            "request \"bytes\" became required",
        ),
        (
            "QuotaView/properties/bytes/type",
            json!("integer"),
            "lost the type \"null\"",
        ),
        (
            "QuotaView/properties/bytes/format",
            json!("uint32"),
            "lost the format \"uint64\"",
        ),
        (
            "OwedView/properties/blobs/type",
            json!("string"),
            "blobs lost the type \"integer\"",
        ),
        ("Code/enum/0", Value::Null, "const \"region-offline\""),
        ("Verdict/oneOf/0", Value::Null, "const \"healthy\""),
        ("IamRequest/oneOf/0", Value::Null, "\"create-account\""),
    ] {
        assert_reported(&format!("{SCHEMAS}/{pointer}"), value, expected);
    }
}

#[test]
fn optional_additions_and_renamed_types_are_compatible() {
    let old = released();
    let renamed = old.to_string().replace("QuotaView", "Limit");
    let mut new: Value = serde_json::from_str(&renamed).unwrap();
    for (parent, pointer, value) in [
        (BUCKETS, "delete", json!({})),
        (
            BUCKETS,
            "get/parameters/0",
            json!({"name": "new", "in": "query"}),
        ),
        (SCHEMAS, "Limit/properties/new", json!({"type": "string"})),
        (SCHEMAS, "Code/enum/0", json!("new")),
    ] {
        edit(&mut new, &format!("{parent}/{pointer}"), value);
    }
    assert_eq!(breaking_changes(&old, &new), Vec::<String>::new());
}
