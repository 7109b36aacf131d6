//! Tests parsing, operators, variables and the definition of a public policy.

use serde_json::{Value, json};

use super::{alice, allow, deny, document, policy, with};
use crate::policy::Pattern;
use crate::{
    AccessPolicy, ConditionValues, PolicyErrorKind, PolicyKind, builtin, evaluate_identity, limits,
};

fn is_allowed(statements: &Value, resource: &str, values: &ConditionValues) -> bool {
    evaluate_identity(&alice(statements), "s3:GetObject", resource, values).is_allowed()
}

/// Whether an Allow and a Deny with this condition apply.
fn applies(condition: &Value, values: &ConditionValues) -> (bool, bool) {
    let conditional = |statement| with(statement, "Condition", condition.clone());
    let denying = json!([allow("*", "*"), conditional(deny("*", "*"))]);
    (
        is_allowed(&conditional(allow("*", "*")), "*", values),
        !is_allowed(&denying, "*", values),
    )
}

#[test]
fn operators_compare_as_at_aws() {
    // Operator | values of the policy | values of the request | result
    let table = "
        StringEquals | a b | b | yes
        StringEquals | a* | ab | no
        StringEquals | a | A | no
        StringEquals | a | | no
        StringEqualsIfExists | a | | yes
        StringEqualsIfExists | a | b | no
        StringNotEquals | a b | b | no
        StringNotEquals | a b | c | yes
        StringNotEquals | a | | yes
        StringEqualsIgnoreCase | Äb | äB | yes
        StringNotEqualsIgnoreCase | a | A | no
        StringLike | a?c* | aäcd | yes
        StringLike | a${*} | ab | no
        StringLike | a${*}${?}${$} | a*?$ | yes
        StringNotLike | a* | ba | yes
        StringLike | ${aws:username}/* | alice/a | yes
        StringEquals | ${AWS:PrincipalTag/team} | red | yes
        StringEquals | ${aws:PrincipalTag/x,'none'} | none | yes
        StringEquals | ${aws:PrincipalTag/x} | a | no
        StringNotEquals | ${aws:PrincipalTag/x} | a | unknown
        NumericEquals | 10 | 10.0 | yes
        NumericEquals | 9007199254740993 | 9007199254740992 | no
        NumericNotEquals | 10 | 11 | yes
        NumericLessThan | 10 | 10 | no
        NumericLessThanEquals | 10 | 10 | yes
        NumericGreaterThan | -0.5 | -0.25 | yes
        NumericGreaterThanEquals | 1.2 | 1.1 | no
        NumericLessThan | 10 | ten | unknown
        DateEquals | 1970-01-02 | 86400 | yes
        DateNotEquals | 2030-01-01T01:00:00+01:00 | 2030-01-01T00:00:00Z | no
        DateLessThan | 2030 | 2029-12-31T23:59:59Z | yes
        DateGreaterThan | 2030-01-01T10:30Z | 2030-01-01T10:30:01Z | yes
        DateGreaterThanEquals | 2030-02 | soon | unknown
        Bool | true | True | yes
        Bool | false | | no
        BoolIfExists | false | | yes
        BinaryEquals | YQ== | YQ== | yes
        IpAddress | 192.0.2.7/24 | 192.0.2.9 | yes
        IpAddress | 192.0.2.7 | ::ffff:192.0.2.7 | yes
        IpAddress | 2001:db8::/32 | 192.0.2.7 | no
        NotIpAddress | 192.0.2.0/24 2001:db8::/32 | 2001:db8::1 | no
        NotIpAddress | 192.0.2.0/24 | nowhere | unknown
        ArnLike | arn:aws:iam::*:user/a* | arn:aws:iam::1:user/a:b | yes
        ArnEquals | arn:aws:iam::*:user/a | arn:aws:iam::1:2:user/a | no
        ArnNotLike | arn:aws:s3:::a | arn:aws:s3:::b | yes
        Null | true | | yes
        Null | true | a | no
        Null | false | a | yes
        ForAllValues:StringEquals | a b | a b | yes
        ForAllValues:StringEquals | a b | a c | no
        ForAllValues:StringEquals | a | | yes
        ForAllValues:StringNotEquals | a | a c | no
        ForAnyValue:StringEquals | a | c a | yes
        ForAnyValue:StringNotEquals | a | a c | yes
        ForAnyValue:StringNotEquals | a | | no
        ForAnyValue:StringLikeIfExists | a | | yes";
    for row in table.trim().lines() {
        let cells: Vec<Vec<_>> = (row.split('|'))
            .map(|cell| cell.split_whitespace().collect())
            .collect();
        let values = cells[2].iter().map(|it| ("s3:Key".into(), (*it).into()));
        let expected = (cells[3] == ["yes"], cells[3] != ["no"]);
        let condition = json!({cells[0][0]: {"S3:KEY": cells[1]}});
        assert_eq!(applies(&condition, &values.collect()), expected, "{row}");
    }
}

#[test]
fn all_conditions_must_hold_and_a_request_cannot_supply_principal_keys() {
    let values = (ConditionValues::default().with("s3:max-keys", "5")).with("aws:username", "bob");
    for (name, expected) in [("alice", true), ("bob", false)] {
        let condition =
            json!({"NumericLessThan": {"s3:max-keys": 6}, "StringEquals": {"aws:username": name}});
        assert_eq!(applies(&condition, &values), (expected, expected));
    }
}

#[test]
fn the_value_of_a_variable_is_never_a_wildcard() {
    let statement = allow("*", "arn:aws:s3:::b/${aws:Referer}/x");
    let values = ConditionValues::default().with("aws:referer", "*");
    assert!(!is_allowed(&statement, "arn:aws:s3:::b/a/x", &values));
    assert!(is_allowed(&statement, "arn:aws:s3:::b/*/x", &values));
}

#[test]
fn policies_as_people_write_them_are_accepted() {
    let text = "\u{feff}{\"Statement\": {\"Sid\": \"\", \"Effect\": \"Allow\", \"Action\": \
                \"S3:getobject\", \"Resource\": \"*\", \"Condition\": {}}}";
    let mut identity = alice(&allow("iam:*", "*"));
    identity.policies[0].document = AccessPolicy::parse(text, PolicyKind::Identity)
        .unwrap()
        .into();
    assert!(evaluate_identity(&identity, "s3:GetObject", "*", &crate::NoConditions).is_allowed());
    for it in builtin::all() {
        assert_eq!(builtin::find(&it.arn).unwrap().name, it.name);
    }
    assert_eq!(builtin::find("admin").unwrap().name, "AdministratorAccess");
}

#[test]
fn a_mistake_is_reported_with_its_place_and_cause() {
    // Element | value | start of the error, after `Statement[0]`
    let table = r#"
        Effect | "allow" | .Effect: unknown effect `allow`
        Actions | "*" | : unknown element `Actions`
        NotAction | "*" | : both `Action` and `NotAction`
        Action | ["s3:Get*", "GetObject"] | .Action[1]: `GetObject` is not an action
        Action | "iam:*" | .Action: `iam:*` does not apply to buckets
        Action | [] | .Action: the list is empty
        Resource | "films/*" | .Resource: `films/*` is not an ARN
        Resource | null | .Resource: expected a string
        Resource | "arn:aws:s3:::b/${aws:username" | .Resource: the variable in
        Principal | "alice" | .Principal: expected "*"
        Principal | {"AWS": "arn:aws:iam::*:root"} | .Principal.AWS: `arn:aws:iam::*:root` has a wildcard
        Condition | {"StringEqual": {}} | .Condition: unknown operator `StringEqual`
        Condition | {"Bool": {}} | .Condition.Bool: the operator has no condition key
        Condition | {"IpAddress": {"aws:SourceIp": "10.0.0.0/33"}} | .Condition.IpAddress.aws:SourceIp: expected an IP"#;
    let error = |text: &str, kind| AccessPolicy::parse(text, kind).unwrap_err().to_string();
    let valid = with(allow("*", "*"), "Principal", json!("*"));
    for row in table.trim().lines() {
        let cells: Vec<_> = row.split('|').map(str::trim).collect();
        let statement = with(valid.clone(), cells[0], cells[1].parse().unwrap());
        let error = error(&document(&statement), PolicyKind::Bucket);
        assert!(
            error.starts_with(&format!("Statement[0]{}", cells[2])),
            "{error}"
        );
    }
    let text = document(&valid);
    for (text, expected) in [
        ("{\n  x".to_owned(), "line 2, column 3: invalid JSON"),
        ("[".repeat(10_000), "recursion limit"),
        (document(&json!([])), "`Statement` is missing or empty"),
        (document(&allow("*", "*")), "`Principal` is missing"),
        (text.replace("Principal", "NotPrincipal"), "only with Deny"),
        (text.replace("2012", "2013"), "Version: unknown version"),
        (
            text.replace("\"Effect\"", "\"Effect\":\"Deny\",\"Effect\""),
            "appears twice",
        ),
    ] {
        assert!(
            error(&text, PolicyKind::Bucket).contains(expected),
            "{expected}"
        );
    }
    assert!(error(&text, PolicyKind::Identity).contains("only a bucket policy"));
}

#[test]
fn sizes_are_limited() {
    let text = document(&with(allow("*", "*"), "Principal", json!("*")));
    let padded = text.clone() + &" ".repeat(limits::BUCKET_POLICY_BYTES - text.len());
    assert!(AccessPolicy::parse(&padded, PolicyKind::Bucket).is_ok());
    let of = |key: String| document(&allow("*", &crate::arn::object("b", &key)));
    for (text, kind) in [
        (padded + " ", PolicyKind::Bucket),
        (
            of("a".repeat(limits::IDENTITY_POLICY_CHARS)),
            PolicyKind::Identity,
        ),
        (
            of("${a:b}".repeat(limits::POLICY_VARIABLES + 1)),
            PolicyKind::Identity,
        ),
    ] {
        let error = AccessPolicy::parse(&text, kind).unwrap_err();
        assert_eq!(error.kind, PolicyErrorKind::TooLarge);
    }
    assert!(!Pattern::glob(&format!("{}c", "*a".repeat(500))).matches_text(&"a".repeat(20_000)));
}

#[test]
fn a_bucket_policy_must_be_about_its_bucket() {
    for (name, fits) in [
        ("films", true),
        ("films/a/*", true),
        ("*", true),
        ("film", false),
        ("films2/*", false),
    ] {
        let statement = with(
            allow("*", &crate::arn::bucket(name)),
            "Principal",
            json!("*"),
        );
        let checked = policy(&statement, PolicyKind::Bucket).check_bucket("films");
        assert_eq!(checked.is_ok(), fits, "{name}");
    }
}

#[test]
fn only_fixed_values_make_a_policy_for_everyone_non_public() {
    let table = "
        IpAddress aws:SourceIp 10.0.0.0/8 private
        IpAddress aws:SourceIp 0.0.0.0/1 public
        IpAddress aws:SourceIp 2001:db8::/32 private
        IpAddress aws:SourceIp ::ffff:0:0/96 public
        NotIpAddress aws:SourceIp 10.0.0.0/8 public
        StringEquals aws:PrincipalAccount 000000000222 private
        StringEquals aws:PrincipalAccount anonymous public
        StringEqualsIfExists aws:SourceVpc vpc-1 public
        ForAllValues:StringEquals aws:SourceVpc vpc-1 public
        StringLike aws:SourceVpc vpc-* public
        StringEquals aws:userid ${aws:userid} public
        StringEquals aws:Referer secret public";
    let everyone = with(allow("*", "*"), "Principal", json!({"AWS": "*"}));
    let is_public = |statement: &Value| policy(statement, PolicyKind::Bucket).is_public();
    for row in table.trim().lines() {
        let cells: Vec<_> = row.split_whitespace().collect();
        let statement = with(
            everyone.clone(),
            "Condition",
            json!({cells[0]: {cells[1]: cells[2]}}),
        );
        assert_eq!(is_public(&statement), cells[3] == "public", "{row}");
    }
    assert!(is_public(&everyone));
    assert!(!is_public(&with(everyone.clone(), "Effect", json!("Deny"))));
    assert!(!is_public(&with(
        everyone,
        "Principal",
        json!({"AWS": "000000000222"})
    )));
}

#[test]
fn networks_are_conditionally_public_until_they_add_up() {
    for (count, is_public) in [(2, false), (256, true)] {
        let networks: Vec<_> = (0..count).map(|it| format!("{it}.0.0.0/8")).collect();
        let mut statement = with(allow("*", "*"), "Principal", json!("*"));
        statement["Condition"] = json!({"IpAddress": {"aws:SourceIp": networks}});
        let mut bucket = crate::BucketAccess::private(crate::Account::first());
        assert!(!bucket.is_conditionally_public());
        bucket.policy = Some(policy(&statement, PolicyKind::Bucket));
        assert_eq!(bucket.has_public_policy(), is_public);
        assert_eq!(bucket.is_conditionally_public(), !is_public);
    }
}

#[test]
fn an_action_must_apply_to_a_resource_of_its_statement() {
    for (action, resource, is_valid) in [
        ("s3:DeleteObject", "films", false),
        ("s3:AbortMultipartUpload", "films", false),
        ("s3:ListBucketMultipartUploads", "films/*", false),
        ("s3:DeleteObject", "films*", true),
        ("s3:DeleteObject*", "films", true),
        ("s3:GetBucketObjectLockConfiguration", "films", true),
        ("s3:ObjectOwnerOverrideToBucketOwner", "films/*", true),
    ] {
        let statement = allow(action, &crate::arn::bucket(resource));
        let statement = with(statement, "Principal", json!("*"));
        let checked = policy(&statement, PolicyKind::Bucket).check_bucket("films");
        assert_eq!(checked.is_ok(), is_valid, "{action} on {resource}");
    }
}
