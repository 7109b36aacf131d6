//! Converts a row of the change log to an event record in AWS's format.
//!
//! As at AWS, only events of writes and deletes have a `sequencer`. It consists of the bucket's id
//! and the change's sequence number for its key, in fixed-width hexadecimal. So a key's later event
//! has the greater string, even if the bucket was deleted and recreated in between.
//!
//! AWS's parsers require `x-amz-id-2`, which the log does not hold. That field has the event's id.

use holdfast_metadata::events::{
    DeadLetter, EventFormat, NotificationRule, Notifications, TestMessage, decode_filter,
};
use holdfast_metadata::model::{Attributes, Change, ChangeEvent, ChangeKind};
use holdfast_model::timestamp::Timestamp;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::target::Message;
use super::{CommonEventFields, minio};

/// Returns the S3 name of an event, or `None` if S3 has no such event.
pub(super) const fn name(event: ChangeEvent) -> Option<&'static str> {
    match event {
        ChangeEvent::Put => Some("s3:ObjectCreated:Put"),
        ChangeEvent::Post => Some("s3:ObjectCreated:Post"),
        ChangeEvent::Copy => Some("s3:ObjectCreated:Copy"),
        ChangeEvent::Complete => Some("s3:ObjectCreated:CompleteMultipartUpload"),
        ChangeEvent::Delete => Some("s3:ObjectRemoved:Delete"),
        ChangeEvent::Marker => Some("s3:ObjectRemoved:DeleteMarkerCreated"),
        ChangeEvent::ExpireDelete => Some("s3:LifecycleExpiration:Delete"),
        ChangeEvent::ExpireMarker => Some("s3:LifecycleExpiration:DeleteMarkerCreated"),
        ChangeEvent::Transition => Some("s3:LifecycleTransition"),
        ChangeEvent::PutTags => Some("s3:ObjectTagging:Put"),
        ChangeEvent::DeleteTags => Some("s3:ObjectTagging:Delete"),
        ChangeEvent::PutRetention | ChangeEvent::PutLegalHold => None,
    }
}

/// Returns the rule that sends a change to this webhook. The S3 API refuses overlapping rules for
/// one webhook, so at most one matches AWS's name of the event. In MinIO's format, MinIO's name
/// matches too.
pub(super) fn rule_for<'n>(
    notifications: &'n Notifications,
    webhook: u64,
    change: &Change,
    format: EventFormat,
) -> Option<&'n NotificationRule> {
    let minio_name = minio::name(change.event).filter(|_| format == EventFormat::Minio);
    let names = [name(change.event), minio_name];
    notifications.rules.iter().find(|rule| {
        let mut names = names.iter().flatten();
        rule.webhook_number == webhook && names.any(|it| rule_matches(rule, it, &change.key))
    })
}

/// Returns whether a rule matches. A filter matches in its URL-decoded form, as at AWS, and also
/// literally, as it did before 0.5.0.
fn rule_matches(rule: &NotificationRule, name: &str, key: &[u8]) -> bool {
    let prefix = rule.prefix.as_deref().unwrap_or_default();
    let suffix = rule.suffix.as_deref().unwrap_or_default();
    (key.starts_with(prefix.as_bytes()) || key.starts_with(&decode_filter(prefix)))
        && (key.ends_with(suffix.as_bytes()) || key.ends_with(&decode_filter(suffix)))
        && rule.events.iter().any(|pattern| covers(pattern, name))
}

/// `s3:ObjectCreated:*` covers `s3:ObjectCreated:Put`.
fn covers(pattern: &str, name: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(group) => group.ends_with(':') && name.starts_with(group),
        None => pattern == name,
    }
}

/// The values of a record that both formats have.
pub(super) struct RecordFields<'a> {
    pub(super) change: &'a Change,
    pub(super) bucket: &'a str,
    pub(super) region: &'a str,
    pub(super) owner_id: &'a str,
    pub(super) id: String,
    rule_id: &'a str,
}

impl<'a> RecordFields<'a> {
    pub(super) fn new(
        common_fields: &'a CommonEventFields,
        change: &'a Change,
        bucket: &'a str,
        rule: &'a NotificationRule,
    ) -> Self {
        Self {
            change,
            bucket,
            region: common_fields.region.as_str(),
            owner_id: rule.owner_id.as_ref().unwrap_or(&common_fields.owner_id),
            id: event_id(change, &rule.id),
            rule_id: &rule.id,
        }
    }

    /// Builds the message. Only MinIO's format has a place for the version's `attributes`.
    pub(super) fn message(self, format: EventFormat, attributes: Option<&Attributes>) -> Message {
        Message {
            body: match format {
                EventFormat::Aws => body(&self),
                EventFormat::Minio => minio::body(&self, attributes),
            },
            key: message_key(self.bucket, &self.change.key),
            id: self.id,
        }
    }
}

/// Derives an event's id. A restore can reuse a key's sequence numbers, so the time and the request
/// count too. The position in the log does not, because a move of the database renumbers it.
/// The rule counts, because a stream with the subjects of two webhooks would drop the second event.
fn event_id(change: &Change, rule_id: &str) -> String {
    let (name, request) = (name(change.event), change.request_id.as_deref());
    let (name, request) = (name.unwrap_or_default(), request.unwrap_or_default());
    let (sequencer, version) = (sequencer(change), &change.version_id.0);
    let text = format!(
        "{sequencer} {} {name} {request} {version} {rule_id} ",
        change.at_ms
    );
    id_of(&[text.as_bytes(), &change.key].concat())
}

fn id_of(bytes: &[u8]) -> String {
    hex::encode(&Sha256::digest(bytes)[..16])
}

fn message_key(bucket: &str, key: &[u8]) -> String {
    format!("{bucket}/{}", String::from_utf8_lossy(key))
}

/// Rebuilds the message of a dead letter. Those of release 0.23.0 have no id in their body.
pub(super) fn letter_message(letter: &DeadLetter) -> Message {
    let body: Value = serde_json::from_str(&letter.body).unwrap_or_default();
    let id = body["Records"][0]["responseElements"]["x-amz-id-2"].as_str();
    Message {
        id: id.map_or_else(|| id_of(letter.body.as_bytes()), str::to_owned),
        key: message_key(&letter.bucket_name, &letter.key),
        body: letter.body.clone(),
    }
}

/// Builds the JSON body in AWS's format.
fn body(fields: &RecordFields<'_>) -> String {
    let (change, bucket) = (fields.change, fields.bucket);
    let name = name(change.event).unwrap_or_default();
    // If no request caused the change, AWS gives its own name as the principal and the source
    // address.
    let principal = change.principal.as_deref().unwrap_or(SERVICE);
    let source_address = change.source_address.as_deref().unwrap_or(SERVICE);
    let request_id = change.request_id.as_deref().unwrap_or(&fields.id[..16]);
    let mut body = json!({
        "Records": [{
            "eventVersion": version(change.event),
            "eventSource": "aws:s3",
            "awsRegion": fields.region,
            "eventTime": Timestamp::from_ms(change.at_ms).iso8601_exact(),
            "eventName": name.strip_prefix("s3:").unwrap_or(name),
            "userIdentity": { "principalId": principal },
            "requestParameters": { "sourceIPAddress": source_address },
            "responseElements": { "x-amz-request-id": request_id, "x-amz-id-2": fields.id },
            "s3": {
                "s3SchemaVersion": "1.0",
                "configurationId": fields.rule_id,
                "bucket": {
                    "name": bucket,
                    "ownerIdentity": { "principalId": fields.owner_id },
                    "arn": format!("arn:aws:s3:::{bucket}"),
                },
                "object": object(change),
            },
        }],
    });
    if let Some(class) = &change.storage_class {
        body["Records"][0]["lifecycleEventData"] =
            json!({ "transitionEventData": { "destinationStorageClass": class } });
    }
    body.to_string()
}

/// Returns AWS's `eventVersion`, which is higher for the event types that AWS added later.
const fn version(event: ChangeEvent) -> &'static str {
    match event {
        ChangeEvent::PutTags
        | ChangeEvent::DeleteTags
        | ChangeEvent::ExpireDelete
        | ChangeEvent::ExpireMarker
        | ChangeEvent::Transition => "2.3",
        _ => WRITE_EVENT_VERSION,
    }
}

/// The version of records about writes and deletes.
const WRITE_EVENT_VERSION: &str = "2.1";

pub(super) fn sequencer(change: &Change) -> String {
    format!("{:016X}{:016X}", change.bucket.0, change.sequence)
}

fn object(change: &Change) -> Value {
    let mut object = json!({ "key": encode_key(&change.key, KEY_ESCAPES) });
    if version(change.event) == WRITE_EVENT_VERSION {
        object["sequencer"] = sequencer(change).into();
    }
    match change.kind {
        ChangeKind::Put | ChangeKind::Update => {
            object["size"] = change.size.into();
            object["eTag"] = change.etag.clone().into();
        }
        ChangeKind::Marker => object["eTag"] = EMPTY_MD5.into(),
        ChangeKind::Delete => {}
    }
    if !change.version_id.is_null() {
        object["versionId"] = change.version_id.0.clone().into();
    }
    object
}

/// Builds AWS's test event, which is posted when a bucket begins to send events.
pub(super) fn test_message(message: &TestMessage, format: EventFormat) -> Message {
    let body = json!({
        "Service": "Amazon S3",
        "Event": "s3:TestEvent",
        "Time": Timestamp::from_ms(message.at_ms).iso8601_exact(),
        "Bucket": message.bucket_name,
        "RequestId": message.request_id,
        "HostId": "holdfast",
    })
    .to_string();
    Message {
        id: id_of(body.as_bytes()),
        key: message.bucket_name.clone(),
        body: match format {
            EventFormat::Aws => body,
            EventFormat::Minio => minio::TEST_BODY.to_owned(),
        },
    }
}

/// Encodes a key like a form value: a space becomes `+`.
pub(super) fn encode_key(key: &[u8], escapes: &'static AsciiSet) -> String {
    percent_encode(key, escapes).to_string().replace("%20", "+")
}

/// Slashes stay, as at AWS.
const KEY_ESCAPES: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'*')
    .remove(b'/');

/// The ETag that AWS reports for a delete marker.
const EMPTY_MD5: &str = "d41d8cd98f00b204e9800998ecf8427e";

/// The principal and source address, in AWS's records, of a change that no request caused.
const SERVICE: &str = "s3.amazonaws.com";

#[cfg(test)]
mod tests {
    use holdfast_metadata::model::{BucketId, ChangeCursor, VersionId};
    use holdfast_types::Region;

    use super::*;

    fn body(
        common_fields: &CommonEventFields,
        change: &Change,
        bucket: &str,
        rule: &NotificationRule,
    ) -> String {
        super::body(&RecordFields::new(common_fields, change, bucket, rule))
    }

    #[test]
    fn an_id_survives_renumbering_and_differs_after_a_restore() {
        let first = change(ChangeEvent::Put, "k");
        let id = |edit: fn(&mut Change)| {
            let mut other = first.clone();
            edit(&mut other);
            event_id(&other, "mine")
        };
        assert_eq!(id(|it| it.cursor.number = 9), event_id(&first, "mine"));
        let others = [
            event_id(&first, "another"),
            id(|it| it.at_ms += 1),
            id(|it| it.sequence += 1),
            id(|it| it.key.push(b'2')),
            id(|it| it.bucket = BucketId(4)),
        ];
        assert!(!others.contains(&event_id(&first, "mine")));
    }

    fn change(event: ChangeEvent, key: &str) -> Change {
        Change {
            cursor: ChangeCursor::default(),
            bucket: BucketId(3),
            key: key.as_bytes().to_vec(),
            sequence: 26,
            kind: event.kind(),
            event,
            version_id: VersionId::null(),
            size: 1024,
            etag: "d41d8cd98f00b204e9800998ecf8427e".to_owned(),
            storage_class: None,
            principal: Some("AKIA".to_owned()),
            source_address: Some("2001:db8::7".to_owned()),
            request_id: Some("00C0FFEE00C0FFEE".to_owned()),
            at_ms: 1_767_225_600_123,
            notification: 1,
        }
    }

    fn rule(events: &[&str], prefix: Option<&str>, suffix: Option<&str>) -> NotificationRule {
        NotificationRule {
            id: "mine".to_owned(),
            webhook: "hook".to_owned(),
            webhook_number: 7,
            kind: "sqs".to_owned(),
            arn: String::new(),
            events: events.iter().map(|event| (*event).to_owned()).collect(),
            prefix: prefix.map(str::to_owned),
            suffix: suffix.map(str::to_owned),
            is_capitalized: false,
            author: None,
            owner_id: None,
            has_author_rights: false,
        }
    }

    #[test]
    fn a_record_matches_the_aws_format() {
        let common_fields = CommonEventFields {
            region: Region::parse("eu-1").unwrap(),
            owner_id: "owner".to_owned(),
        };
        let mut put = change(ChangeEvent::Put, "films/red flower+é~.jpg");
        put.version_id = VersionId("0123".to_owned());
        let body = body(
            &common_fields,
            &put,
            "b",
            &rule(&["s3:ObjectCreated:*"], None, None),
        );
        let found: Value = serde_json::from_str(&body).unwrap();
        assert_eq!(
            found,
            json!({"Records": [{
                "eventVersion": "2.1",
                "eventSource": "aws:s3",
                "awsRegion": "eu-1",
                "eventTime": "2026-01-01T00:00:00.123Z",
                "eventName": "ObjectCreated:Put",
                "userIdentity": {"principalId": "AKIA"},
                "requestParameters": {"sourceIPAddress": "2001:db8::7"},
                "responseElements": {"x-amz-request-id": "00C0FFEE00C0FFEE", "x-amz-id-2": event_id(&put, "mine")},
                "s3": {
                    "s3SchemaVersion": "1.0",
                    "configurationId": "mine",
                    "bucket": {
                        "name": "b",
                        "ownerIdentity": {"principalId": "owner"},
                        "arn": "arn:aws:s3:::b",
                    },
                    "object": {
                        "key": "films/red+flower%2B%C3%A9%7E.jpg",
                        "size": 1024,
                        "eTag": "d41d8cd98f00b204e9800998ecf8427e",
                        "versionId": "0123",
                        "sequencer": "0000000000000003000000000000001A",
                    },
                },
            }]})
        );
    }

    #[test]
    fn changes_without_a_request_have_the_service_principal() {
        let common_fields = CommonEventFields {
            region: Region::parse("eu-1").unwrap(),
            owner_id: "owner".to_owned(),
        };
        let expired = Change {
            principal: None,
            source_address: None,
            request_id: None,
            ..change(ChangeEvent::ExpireDelete, "k")
        };
        let rule = rule(&["s3:LifecycleExpiration:*"], None, None);
        let found: Value =
            serde_json::from_str(&body(&common_fields, &expired, "b", &rule)).unwrap();
        let record = &found["Records"][0];
        assert_eq!(record["eventName"], "LifecycleExpiration:Delete");
        assert_eq!(record["eventVersion"], "2.3");
        assert_eq!(
            record["userIdentity"],
            json!({"principalId": "s3.amazonaws.com"})
        );
        assert_eq!(
            record["requestParameters"],
            json!({"sourceIPAddress": "s3.amazonaws.com"})
        );
        let id = event_id(&expired, "mine");
        assert_eq!(
            record["responseElements"],
            json!({"x-amz-request-id": &id[..16], "x-amz-id-2": id})
        );
    }

    #[test]
    fn a_transition_names_its_storage_class() {
        let common_fields = CommonEventFields {
            region: Region::parse("eu-1").unwrap(),
            owner_id: "owner".to_owned(),
        };
        let transition = Change {
            storage_class: Some("GLACIER".to_owned()),
            ..change(ChangeEvent::Transition, "k")
        };
        let rule = rule(&["s3:LifecycleTransition"], None, None);
        let found: Value =
            serde_json::from_str(&body(&common_fields, &transition, "b", &rule)).unwrap();
        let record = &found["Records"][0];
        assert_eq!(record["eventName"], "LifecycleTransition");
        assert_eq!(record["eventVersion"], "2.3");
        assert_eq!(record["s3"]["object"]["size"], 1024);
        assert_eq!(
            record["lifecycleEventData"],
            json!({"transitionEventData": {"destinationStorageClass": "GLACIER"}})
        );
    }

    #[test]
    fn each_event_type_has_the_same_object_fields_as_at_aws() {
        for (event, expected) in [
            (ChangeEvent::Delete, &["key", "sequencer"][..]),
            (ChangeEvent::Marker, &["eTag", "key", "sequencer"]),
            (ChangeEvent::ExpireDelete, &["key"]),
            (ChangeEvent::ExpireMarker, &["eTag", "key"]),
            (ChangeEvent::PutTags, &["eTag", "key", "size"]),
            (ChangeEvent::DeleteTags, &["eTag", "key", "size"]),
            (ChangeEvent::Put, &["eTag", "key", "sequencer", "size"]),
        ] {
            let shown = object(&change(event, "k"));
            let fields: Vec<&String> = shown.as_object().unwrap().keys().collect();
            assert_eq!(fields, expected, "{event:?}");
        }
    }

    #[test]
    fn rules_match_by_event_prefix_and_suffix() {
        let put = "s3:ObjectCreated:Put";
        for (rule, name, key, expected) in [
            (rule(&[put], None, None), put, "k", true),
            (rule(&["s3:ObjectCreated:*"], None, None), put, "k", true),
            (rule(&["s3:ObjectRemoved:*"], None, None), put, "k", false),
            (
                rule(&["s3:ObjectCreated:Copy", put], None, None),
                put,
                "k",
                true,
            ),
            (rule(&[put], Some("a/"), None), put, "a/k", true),
            (rule(&[put], Some("a/"), None), put, "b/a/k", false),
            (rule(&[put], None, Some(".jpg")), put, "k.jpg", true),
            (rule(&[put], None, Some(".jpg")), put, "k.jpg2", false),
            (rule(&[put], Some("ab"), Some("bc")), put, "abc", true),
            (rule(&[put], Some("abc"), Some("abcd")), put, "abc", false),
            (rule(&[put], Some(""), Some("")), put, "", true),
            (rule(&[put], Some("day%3D7/"), None), put, "day=7/a", true),
            (rule(&[put], Some("day=7/"), None), put, "day=7/a", true),
            (rule(&[put], None, Some("a+%C3%A9")), put, "ka é", true),
            (rule(&[put], Some("a%2Bb"), None), put, "a b", false),
            (rule(&[put], Some("c++/"), Some("9%")), put, "c++/9%", true),
        ] {
            assert_eq!(
                rule_matches(&rule, name, key.as_bytes()),
                expected,
                "{rule:?} {key}"
            );
        }
    }

    #[test]
    fn a_rule_is_for_its_webhook_only() {
        let notifications = Notifications {
            bucket_name: "b".to_owned(),
            rules: vec![rule(&["s3:ObjectCreated:*"], None, None)],
        };
        let put = change(ChangeEvent::Put, "k");
        assert!(rule_for(&notifications, 7, &put, EventFormat::Aws).is_some());
        assert!(rule_for(&notifications, 8, &put, EventFormat::Aws).is_none());
        let hold = change(ChangeEvent::PutLegalHold, "k");
        assert!(rule_for(&notifications, 7, &hold, EventFormat::Aws).is_none());
        let tags = change(ChangeEvent::PutTags, "k");
        assert!(rule_for(&notifications, 7, &tags, EventFormat::Aws).is_none());
        assert!(rule_for(&notifications, 7, &tags, EventFormat::Minio).is_some());
    }
}
