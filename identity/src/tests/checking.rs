//! Tests that the policy checker reports each kind of mistake, and accepts the corrected statement.

use serde_json::{Value, json};

use super::{alice, allow, deny, policy, with};
use crate::Impact::{Harmless, Invalid, Unprotected};
use crate::{AccessPolicy, Impact, PolicyKind, PolicyWarning, StoreFacts, covers};

fn warnings(statement: &Value) -> Vec<PolicyWarning> {
    let kind = statement
        .get("Principal")
        .map_or(PolicyKind::Identity, |_| PolicyKind::Bucket);
    policy(statement, kind).warnings(&StoreFacts {
        region: Some("home".to_owned()),
        providers: Some(vec!["id.example/a".to_owned(), "dex".to_owned()]),
        ..StoreFacts::default()
    })
}

/// Checks table rows, each with a wrong text, the corrected text, the impact and a substring of the
/// warning.
fn check(statement: impl Fn(&str) -> Value, rows: &[(&str, &str, Impact, &str)]) {
    for (wrong, right, impact, part) in rows {
        let found = warnings(&statement(wrong));
        assert!(
            matches!(&found[..], [it] if it.impact == *impact && it.cause.contains(part)),
            "{wrong}: {found:?}"
        );
        assert_eq!(warnings(&statement(right)), [], "{right}");
    }
}

#[test]
#[rustfmt::skip]
fn actions() {
    check(|it| deny(it, "*"), &[
        ("s3:DeleteObjects", "S3:deleteobject", Invalid, "mean `s3:DeleteObject`"),
        ("s3:ListObjects", "s3:List*", Invalid, "mean `s3:ListBucket`"),
        ("s3:Delte*", "*", Invalid, "not an action"),
        ("aim:CreateUser", "iam:CreateUser", Invalid, "mean `iam:CreateUser`"),
        ("kms:Encrypt", "kms:GenerateDataKey*", Unprotected, "kms:GenerateDataKey"),
        ("s3:ForceDeleteBuckets", "s3:ForceDeleteBucket", Invalid, "not an action"),
        ("sts:GetFederationToken", "sts:GetSessionToken", Harmless, "no request"),
        ("s3:GetObjectTorrent", "s3:ReplicateDelete", Harmless, "no request"),
        ("ec2:RunInstances", "admin:*", Harmless, "no request"),
    ]);
    check(|it| allow(it, "*"), &[("s3:GetObjekt", "s3:GetObject", Harmless, "mean")]);
    check(|it| json!({"Effect": "Allow", "NotAction": it, "Resource": "*"}), &[("s3:GetObjekt", "ec2:*", Unprotected, "mean")]);
    check(|it| deny(it, "arn:aws:s3:::films/*"), &[
        ("s3:ListBucket", "s3:*", Unprotected, "none of the resources"),
        ("kms:Decrypt", "holdfast:ReadHistory", Unprotected, "none of the resources"),
    ]);
}

#[test]
#[rustfmt::skip]
fn resources() {
    check(|it| deny("s3:GetObject", &format!("arn:{it}")), &[
        ("aws:s3:::Films/*", "aws:s3:::films/A b:c", Unprotected, "lower-case"),
        ("aws:s3:::films/* ", "aws:s3:::f*A", Unprotected, "white space"),
        ("aws:s3:home:100000000001:films/*", "*:s3:*:*:films/*", Unprotected, "no region"),
        ("aws-cn:s3:::films/*", "aws:s3:*", Unprotected, "partition"),
        ("aws:s3:::films", "aws:s3:::films*", Unprotected, "none of the resources"),
        ("aws:s3:::films/", "aws:s3:::films/a/", Unprotected, "add `*`"),
        ("aws:s3:::${aws:usrname}/*", "aws:s3:::${aws:PrincipalTag/Team}/*", Invalid, "mean `aws:username`"),
    ]);
    check(|it| deny("kms:*", &format!("arn:aws:kms:{it}")), &[("away:*:key/*", "away:111122223333:alias/a", Unprotected, "kms:home")]);
    check(|it| allow("kms:*", &format!("arn:aws:kms:{it}")), &[("home:*:alias/a", "*", Harmless, "key/NAME")]);
    let text = json!({"Statement": deny("s3:*", "arn:aws:s3:::films/${aws:username}")}).to_string();
    let found = AccessPolicy::parse(&text, PolicyKind::Identity).unwrap().warnings(&StoreFacts::default());
    assert!(found[0].cause.contains("2012-10-17"), "{found:?}");
}

#[test]
#[rustfmt::skip]
fn conditions() {
    let statement = |text: &str| {
        let words: Vec<_> = text.split(' ').collect();
        with(deny("s3:PutObject", "*"), "Condition", json!({words[0]: {words[1]: words[2]}}))
    };
    check(statement, &[
        ("Bool aws:SecureTransprot false", "Bool AWS:securetransport false", Invalid, "mean `aws:SecureTransport`"),
        ("Null asw:SourceIp false", "Null dex:sub false", Invalid, "mean `aws:SourceIp`"),
        ("Null s3:RequestObjectTags/A false", "Null jwt:any false", Invalid, "mean `s3:RequestObjectTag/A`"),
        ("Null id.example/b:sub false", "Null https://id.example/a/:sub false", Unprotected, "no provider"),
        ("StringEquals aws:SourceVpc v", "StringEquals aws:ResourceTag/a v", Unprotected, "never"),
        ("StringNotEquals aws:SourceVpc v", "StringNotEquals aws:username v", Harmless, "always"),
        ("StringEquals s3:ExistingObjectTag/a v", "StringEquals s3:RequestObjectTag/a v", Unprotected, "s3:PutObject"),
        ("StringEquals aws:RequestedRegion away", "StringLike aws:RequestedRegion h*", Unprotected, "`home`"),
        ("StringEquals s3:x-amz-acl public", "StringLike s3:x-amz-acl public*", Unprotected, "public-read"),
        ("StringEquals aws:SourceIp 10.0.0.0/8", "IpAddress aws:SourceIp 10.0.0.0/8", Unprotected, "IpAddress"),
        ("StringEquals aws:username a*", "StringEquals s3:if-none-match *", Unprotected, "StringLike"),
        ("ArnLike aws:PrincipalArn arn:aws:sts::*:assumed-role/a/*", "ArnLike aws:PrincipalArn arn:aws:iam::*:role/a", Unprotected, "role"),
    ]);
}

#[test]
#[rustfmt::skip]
fn principals() {
    let statement = |it: &str| with(deny("s3:*", "*"), "Principal", json!({"AWS": format!("arn:aws:{}", it.replace('#', "100000000001"))}));
    check(statement, &[
        ("iam::#:users/ann", "iam::#:user/eng/ann", Invalid, "can't be"),
        ("iam::#:user/ann ", "iam::#:root", Invalid, "can't be"),
        ("iam:home:#:role/a", "iam::#:role/a", Invalid, "can't be"),
        ("iam:::user/ann", "sts::#:federated-user/id.example/a|b", Invalid, "can't be"),
        ("sts::#:assumed-role/a", "sts::#:assumed-role/a/b", Invalid, "can't be"),
    ]);
}

#[test]
#[rustfmt::skip]
fn only_a_deny_that_can_match_nowhere_is_refused() {
    let on = |action: &str, resource: &str| deny(action, &format!("arn:aws:s3:{resource}"));
    let when = |action: &str, operator: &str, key: &str, value: &str| with(deny(action, "*"), "Condition", json!({operator: {key: value}}));
    let on_both = |one: &str, other: &str| with(deny("s3:DeleteObject", "*"), "Resource", json!([one, other]));
    let tag = "s3:ExistingObjectTag/keep";
    for (wrong, right, part) in [
        (deny("s3:DeleteObjects", "*"), deny("s3:GetObjectTorrent", "*"), "mean `s3:DeleteObject`"),
        (deny("aim:*", "*"), deny("ec2:RunInstances", "*"), "not an action"),
        (on("s3:*", "::films/* "), on("s3:*", "::films/a b"), "white space"),
        (on("s3:*", "::films/"), on("s3:*", "::films/a/"), "add `*`"),
        (on("s3:GetObject", "home:100000000001:films/*"), on("s3:GetObject", "home:100000000001:accesspoint/a/object/*"), "no region"),
        (on("s3:DeleteObject", "::films"), deny("s3:DeleteObject", "arn:aws-cn:s3:::films/*"), "none of the resources"),
        (on_both("arn:aws:s3:::films", "arn:aws:s3:::films/* "), on_both("arn:aws:s3:::a/*", "arn:aws:s3:::films/* "), "white space"),
        (when("s3:DeleteObject", "StringEquals", tag, "yes"), when("s3:DeleteObject*", "StringEquals", tag, "yes"), "does not have"),
        (when("s3:PutObject", "Null", tag, "false"), when("s3:PutObject", "StringNotEquals", tag, "no"), "does not have"),
        (when("*", "Bool", "aws:SecureTransprot", "false"), when("*", "StringEquals", "aws:SourceVpc", "v"), "mean `aws:SecureTransport`"),
        (when("*", "Null", "s3:prefx", "false"), when("*", "Null", "later:sub", "false"), "mean `s3:prefix`"),
        (when("*", "StringEquals", "s3:x-amz-acl", "public"), when("*", "StringEquals", "s3:x-amz-server-side-encryption", "aws:kms:dsse"), "can only be"),
        (when("*", "StringLike", "aws:SourceIp", "10.0.0.0/8"), when("*", "StringLike", "aws:SourceIp", "10.*"), "IpAddress"),
    ] {
        let [wrong, right] = [wrong, right].map(|it| policy(&it, PolicyKind::Identity));
        let error = wrong.check_denies_can_match(Some(&right)).unwrap_err();
        assert!(error.cause.contains(part), "{part}: {error}");
        assert_eq!(wrong.check_denies_can_match(Some(&wrong)), Ok(()), "{part}");
        assert_eq!(right.check_denies_can_match(None), Ok(()), "{part}");
    }
}

#[test]
fn an_invisible_character_in_a_deny_needs_an_escape() {
    let check = |text: &str| {
        AccessPolicy::parse(text, PolicyKind::Identity)
            .unwrap()
            .check_denies_can_match(None)
    };
    let resource = "arn:aws:s3:::films/a\u{a0}b\u{200b}";
    let text = json!({"Statement": [allow("s3:*", resource), deny("s3:*", resource)]}).to_string();
    let error = check(&format!("\u{feff}{text}")).unwrap_err().to_string();
    assert!(
        error.starts_with(r"Statement[1]: `arn:aws:s3:::films/a\u00a0b\u200b`"),
        "{error}"
    );
    assert_eq!(check(&crate::escape_invisible(&text)), Ok(()));
    let named = with(deny("s3:*", "*"), "Sid", json!("a\u{a0}b"));
    assert_eq!(check(&json!({"Statement": named}).to_string()), Ok(()));
}

#[test]
fn a_key_that_is_denied_by_its_alias_cannot_be_granted() {
    let granter = alice(&json!([
        allow("*", "*"),
        deny("kms:*", "arn:aws:kms:away:111122223333:alias/a")
    ]));
    for (name, is_covered) in [("a", false), ("b", true)] {
        let grant = allow(
            "kms:Decrypt",
            &format!("arn:aws:kms:home:100000000001:key/{name}"),
        );
        assert_eq!(
            covers(&granter, &policy(&grant, PolicyKind::Identity)).is_ok(),
            is_covered
        );
    }
}
