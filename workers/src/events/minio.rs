//! Converts a row of the change log to an event record in MinIO's format.
//!
//! Fields that the log does not hold are empty, and present for receivers that require them.

use std::collections::BTreeMap;

use holdfast_metadata::model::{Attributes, Change, ChangeEvent, ChangeKind};
use holdfast_model::timestamp::Timestamp;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC};
use serde_json::{Value, json};

use super::event::{self, RecordFields};

/// Returns MinIO's name of an event. It counts a change of tags as a write, and an expiry as a delete.
pub(super) const fn name(event: ChangeEvent) -> Option<&'static str> {
    match event {
        ChangeEvent::PutTags => Some("s3:ObjectCreated:PutTagging"),
        ChangeEvent::DeleteTags => Some("s3:ObjectCreated:DeleteTagging"),
        ChangeEvent::ExpireDelete => event::name(ChangeEvent::Delete),
        ChangeEvent::ExpireMarker => event::name(ChangeEvent::Marker),
        ChangeEvent::Transition => Some("s3:ObjectTransition:Complete"),
        _ => event::name(event),
    }
}

/// Builds the JSON body for a change. `attributes` are the version's, if the event may have them.
pub(super) fn body(fields: &RecordFields<'_>, attributes: Option<&Attributes>) -> String {
    let (change, bucket) = (fields.change, fields.bucket);
    let name = name(change.event).unwrap_or_default();
    let principal = change.principal.as_deref().unwrap_or_default();
    let address = change.source_address.as_deref().unwrap_or_default();
    let mut body = json!({
        "EventName": name,
        "Key": format!("{bucket}/{}", String::from_utf8_lossy(&change.key)),
        "Records": [{
            "eventVersion": "2.0",
            "eventSource": "minio:s3",
            "awsRegion": fields.region,
            "eventTime": Timestamp::from_ms(change.at_ms).iso8601_exact(),
            "eventName": name,
            "userIdentity": { "principalId": principal },
            "requestParameters": {
                "principalId": principal,
                "region": fields.region,
                "sourceIPAddress": address,
            },
            "responseElements": {
                "x-amz-id-2": fields.id,
                "x-amz-request-id": change.request_id.as_deref().unwrap_or_default(),
                "x-minio-deployment-id": "",
                "x-minio-origin-endpoint": "",
            },
            "s3": {
                "s3SchemaVersion": "1.0",
                "configurationId": "Config",
                "bucket": {
                    "name": bucket,
                    "ownerIdentity": { "principalId": fields.owner_id },
                    "arn": format!("arn:aws:s3:::{bucket}"),
                },
            },
            "source": { "host": address, "port": "", "userAgent": "" },
        }],
    });
    body["Records"][0]["s3"]["object"] = object(change, attributes);
    body.to_string()
}

/// The body of `webhook test`. MinIO has no test event, and its receivers expect these fields.
pub(super) const TEST_BODY: &str = r#"{"EventName":"s3:TestEvent","Key":"","Records":[]}"#;

/// Returns whether the record of this change describes a version's content.
pub(super) const fn has_content(change: &Change) -> bool {
    matches!(change.kind, ChangeKind::Put | ChangeKind::Update)
}

fn object(change: &Change, attributes: Option<&Attributes>) -> Value {
    let mut object = json!({
        "key": event::encode_key(&change.key, KEY_ESCAPES),
        "sequencer": event::sequencer(change),
    });
    if has_content(change) {
        object["eTag"] = change.etag.clone().into();
        if change.size > 0 {
            object["size"] = change.size.into();
        }
    }
    if let Some(attributes) = attributes {
        let user = attributes.user.iter();
        let mut all = BTreeMap::from_iter(user.map(|(name, it)| (user_header(name), it.clone())));
        all.extend(attributes.headers.clone());
        let content_type = all.entry("content-type".to_owned());
        object["contentType"] = content_type
            .or_insert(DEFAULT_TYPE.to_owned())
            .clone()
            .into();
        object["userMetadata"] = json!(all);
    }
    if !change.version_id.is_null() {
        object["versionId"] = change.version_id.0.clone().into();
    }
    object
}

/// Spells the name of user metadata as Go does: `my-colour` becomes `X-Amz-Meta-My-Colour`.
fn user_header(name: &str) -> String {
    let mut header = "X-Amz-Meta-".to_owned();
    for letter in name.chars() {
        header.push(match header.ends_with('-') {
            true => letter.to_ascii_uppercase(),
            false => letter,
        });
    }
    header
}

const DEFAULT_TYPE: &str = "binary/octet-stream";

/// Unlike AWS, MinIO also escapes slashes.
const KEY_ESCAPES: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');
