use super::*;
use crate::error::ErrorCode;

/// A rule with every supported element that Terraform's `aws_s3_bucket_replication_configuration`
/// can send, in the alphabetical order of AWS's SDK for Go.
const FULL: &str = "<Rule><DeleteMarkerReplication><Status>Enabled</Status></DeleteMarkerReplication>\
    <Destination><Account>1</Account><Bucket>arn:aws:s3:::films@west</Bucket><Metrics><EventThreshold>\
    <Minutes>15</Minutes></EventThreshold><Status>Enabled</Status></Metrics><ReplicationTime>\
    <Status>Enabled</Status><Time><Minutes>5</Minutes></Time></ReplicationTime>\
    <StorageClass>STANDARD</StorageClass></Destination>\
    <ExistingObjectReplication><Status>Enabled</Status></ExistingObjectReplication>\
    <Filter><And><Prefix>a&amp;b/</Prefix><Tag><Key>k</Key><Value>v</Value></Tag></And></Filter>\
    <ID>rule-1</ID><Priority>2</Priority><SourceSelectionCriteria><ReplicaModifications>\
    <Status>Enabled</Status></ReplicaModifications></SourceSelectionCriteria><Status>Enabled</Status></Rule>";

const V1: &str = "<Rule>\r\n <Prefix/>\r\n <Status>Enabled</Status>\
    <Destination><Bucket> arn:aws:s3:north::films </Bucket></Destination></Rule>";

fn parse(rules: &str) -> Result<PutBucketReplicationInput, S3Error> {
    let body = format!(
        "\u{feff}<ReplicationConfiguration><Role>r</Role>{rules}</ReplicationConfiguration>"
    );
    configuration(BucketName::parse("films").unwrap(), body.as_bytes())
}

#[test]
fn enabled_rules_come_by_priority_and_all_are_kept() {
    let disabled = V1.replace("Enabled", "Disabled");
    let input = parse(&format!("{V1}{disabled}{FULL}")).unwrap();
    let full = ReplicationRule {
        region: "west".to_owned(),
        prefix: "a&b/".to_owned(),
        tags: [("k".to_owned(), "v".to_owned())].into(),
        minutes: Some(5),
        existing_objects: true,
    };
    let v1 = ReplicationRule {
        region: "north".to_owned(),
        prefix: String::new(),
        tags: BTreeMap::new(),
        minutes: None,
        existing_objects: false,
    };
    assert_eq!(input.rules, [full, v1]);
    let document = &input.document.0;
    assert!(document.contains("<ID>rule-3</ID>"), "{document}");
    assert!(
        document.contains(&FULL.replace("<ID>rule-1</ID>", "")["<Rule>".len()..]),
        "{document}"
    );
    assert_eq!(
        configuration(input.bucket.clone(), document.as_bytes()).unwrap(),
        input
    );
}

#[test]
fn rules_for_other_buckets_are_grouped_by_destination() {
    let to = |bucket: &str| V1.replace("north::films", &format!("::{bucket}"));
    let input = parse(&["backup", "far/films", "backup"].map(to).concat()).unwrap();
    let routes = input.routes.iter().map(|it| {
        (
            it.destination.link.as_deref(),
            &*it.destination.bucket,
            it.rules.len(),
        )
    });
    assert_eq!(
        Vec::from_iter(routes),
        [(None, "backup", 2), (Some("far"), "films", 1)]
    );
    assert_eq!(input.rules, []);
    for invalid in [
        "far/",
        "/films",
        "far/..",
        "far/a/b",
        "far/a?b",
        "backup@west",
    ] {
        assert_eq!(
            parse(&to(invalid)).unwrap_err().code(),
            ErrorCode::InvalidArgument,
            "{invalid}"
        );
    }
}

#[test]
fn what_would_not_be_done_is_refused() {
    for (from, to, code) in [
        // A destination in another bucket does not support ReplicaModifications.
        ("films@west", "backup", ErrorCode::NotImplemented),
        ("films@west", "films", ErrorCode::InvalidArgument),
        ("arn:aws:s3:::", "", ErrorCode::InvalidArgument),
        ("s3:::", "s3:north::", ErrorCode::InvalidArgument),
        ("STANDARD", "GLACIER", ErrorCode::NotImplemented),
        (
            "<Account>1</Account>",
            "<EncryptionConfiguration/>",
            ErrorCode::NotImplemented,
        ),
        (
            "<Account>1</Account>",
            "<Unknown/>",
            ErrorCode::MalformedXML,
        ),
        (">5<", ">0<", ErrorCode::InvalidArgument),
        (">2<", ">-1<", ErrorCode::InvalidArgument),
        ("Enabled", "off", ErrorCode::InvalidArgument),
        (
            "<DeleteMarkerReplication><Status>Enabled",
            "<DeleteMarkerReplication><Status>Disabled",
            ErrorCode::NotImplemented,
        ),
        (
            "<And>",
            "<And><ObjectSizeLessThan>9</ObjectSizeLessThan>",
            ErrorCode::MalformedXML,
        ),
        (
            "<And>",
            "<And><Tag><Key>k</Key><Value>w</Value></Tag>",
            ErrorCode::InvalidRequest,
        ),
        ("<Filter>", "<Prefix/><Filter>", ErrorCode::MalformedXML),
    ] {
        assert_eq!(
            parse(&FULL.replace(from, to)).unwrap_err().code(),
            code,
            "{to}"
        );
    }
    let code = |rules: &str| parse(rules).unwrap_err().code();
    assert_eq!(code(&FULL.repeat(2)), ErrorCode::InvalidArgument);
    assert_eq!(
        code(&FULL.replace("rule-1", "").repeat(2)),
        ErrorCode::InvalidRequest
    );
    assert_eq!(code(""), ErrorCode::InvalidRequest);
    assert_eq!(code(&V1.repeat(MAX_RULES + 1)), ErrorCode::InvalidRequest);
}
