//! Generates `docs/openapi.json` from the endpoints, and checks that the file is current.

mod compatibility;

use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Map, Value, json};

use crate::api;
use crate::endpoint::Endpoint;
use crate::error::ErrorView;

const FILE: &str = "../../docs/openapi.json";

#[test]
fn the_openapi_file_is_current() {
    let document = document();
    if std::env::var("HOLDFAST_UPDATE").is_ok_and(|value| value == "1") {
        std::fs::write(FILE, format!("{document:#}\n")).unwrap();
    }
    let stored = std::fs::read(FILE).unwrap_or_default();
    assert!(
        serde_json::from_slice::<Value>(&stored).is_ok_and(|stored| stored == document),
        "docs/openapi.json is out of date: run `HOLDFAST_UPDATE=1 cargo test -p holdfast-admin-api is_current`"
    );
}

#[test]
fn each_operation_has_its_own_name_and_declares_its_placeholders() {
    let mut actions = std::collections::BTreeSet::new();
    for route in api::routes() {
        assert!(actions.insert(route.action), "{} twice", route.action);
        let operation = (route.describe)(&mut SchemaGenerator::default());
        let parameters = operation["parameters"].as_array().unwrap().iter();
        let declared = parameters.filter(|it| it["in"] == "path").count();
        assert_eq!(declared, route.path.matches('{').count(), "{}", route.path);
    }
}

fn document() -> Value {
    let settings = SchemaSettings::draft2020_12()
        .with(|settings| settings.definitions_path = "/components/schemas".into());
    let mut schemas = settings.into_generator();
    let mut paths = json!({});
    for route in api::routes() {
        paths[route.path][route.method.as_str().to_lowercase()] = (route.describe)(&mut schemas);
    }
    let error = content::<ErrorView>(&mut schemas);
    let mut document = json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Holdfast admin API",
            "version": "1",
            "description": "Generated from the endpoints in admin/src. See admin-api.md.",
        },
        "servers": [{"url": "http://127.0.0.1:9001"}],
        "security": [{"sigv4": []}],
        "paths": paths,
        "components": {
            "schemas": schemas.take_definitions(true),
            "responses": {"Error": {"description": "A refusal or a failure.", "content": error}},
            "securitySchemes": {"sigv4": {
                "type": "apiKey",
                "in": "header",
                "name": "Authorization",
                "description": "AWS Signature Version 4 for the service `holdfast-admin`.",
            }},
        },
    });
    document.sort_all_objects();
    document
}

/// Builds the OpenAPI operation object of an endpoint.
pub(crate) fn operation<E: Endpoint<Request: JsonSchema, Response: JsonSchema>>(
    schemas: &mut SchemaGenerator,
) -> Value {
    let status = E::OPTIONS.status;
    let mut operation = json!({
        "operationId": E::ACTION.trim_start_matches("admin:"),
        "description": E::DESCRIPTION.trim(),
        "x-holdfast-action": E::ACTION,
        "x-holdfast-needs-all-rights": E::OPTIONS.needs_all_rights,
        "parameters": parameters::<E>(),
        "responses": {"default": {"$ref": "#/components/responses/Error"}},
    });
    operation["responses"][status.as_str()] = json!({
        "description": status.canonical_reason(),
        "content": content::<E::Response>(schemas),
    });
    if E::Request::schema_id() != <()>::schema_id() {
        let content = content::<E::Request>(schemas);
        operation["requestBody"] = json!({"required": true, "content": content});
    }
    operation
}

fn parameters<E: Endpoint>() -> Vec<Value> {
    let all = std::cell::RefCell::new(Vec::new());
    let add = |name: &str, place: &str| {
        let required = place == "path";
        let parameter =
            json!({"name": name, "in": place, "required": required, "schema": {"type": "string"}});
        all.borrow_mut().push(parameter);
    };
    let segment = |name: &str| {
        let placeholder = format!("{{{name}}}");
        assert!(E::PATH.contains(&placeholder), "{}: {name}", E::PATH);
        add(name, "path");
        String::new()
    };
    E::parse(&segment, &|_| None);
    E::QUERY.iter().for_each(|name| add(name, "query"));
    all.into_inner()
}

/// A `String` is sent as plain text, and everything else as JSON.
fn content<T: JsonSchema>(schemas: &mut SchemaGenerator) -> Map<String, Value> {
    let media_type = match T::schema_id() == String::schema_id() {
        true => "text/plain",
        false => "application/json",
    };
    let schema = json!({"schema": schemas.subschema_for::<T>()});
    Map::from_iter([(media_type.to_owned(), schema)])
}
