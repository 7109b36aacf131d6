//! Fuzzes the access control parsers: policies, IAM forms, ACLs and website configurations.

use holdfast_gateway::iam_api::Form;
use holdfast_identity::{
    AccessPolicy, Account, BucketAccess, ConditionValues, GrantedPolicy, Identity, PolicyKind,
    Principal, PublicAccessBlock, Query, User, covers, covers_removal, evaluate,
};
use holdfast_s3::op::{AclRequest, MAX_GRANTS, RequestedGrantee};
use holdfast_s3::parse::grantees;
use holdfast_s3::xml::acl::access_control_policy;
use holdfast_s3::xml::website::{website_configuration, website_document};

use super::fuzz;

const POLICIES: [&str; 3] = [
    r#"{"Version":"2012-10-17","Statement":[{"Sid":"a","Effect":"Allow","Action":["s3:Get*","s3:ListBucket"],
        "Resource":["arn:aws:s3:::films","arn:aws:s3:::films/${aws:username}/*"],
        "Condition":{"StringLikeIfExists":{"s3:prefix":["a?/*","${aws:PrincipalTag/team, 'none'}"]},
        "NumericLessThan":{"s3:max-keys":10},"DateGreaterThan":{"aws:CurrentTime":"2020-01-01T00:00:00Z"}}},
        {"Effect":"Deny","NotAction":"s3:*Object","NotResource":"*","Condition":{"Null":{"aws:Referer":"true"}}}]}"#,
    r#"{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::films/*",
        "Condition":{"IpAddress":{"aws:SourceIp":["192.0.2.0/24","2001:db8::/32"]}}}}"#,
    r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Principal":{"AWS":["100000000001","*"]},
        "Action":"*","Resource":"arn:aws:s3:::*"},{"Effect":"Deny",
        "NotPrincipal":{"AWS":"arn:aws:iam::100000000001:user/ann"},"Action":"s3:*","Resource":"arn:aws:s3:::films/*",
        "Condition":{"Bool":{"aws:SecureTransport":true},"ArnLike":{"aws:PrincipalArn":"arn:aws:iam::*:user/*"},
        "ForAllValues:StringEquals":{"s3:RequestObjectTagKeys":["a"]}}}]}"#,
];
const POLICY_WORDS: [&str; 16] = [
    "{",
    "}",
    "[",
    "]",
    ":",
    "*",
    "?",
    "*a*a*a",
    "${",
    "${*}",
    "${aws:userid}",
    "\\u0000",
    "Not",
    "IfExists",
    "ForAnyValue:",
    "\"Effect\":\"Deny\",",
];
const XML_WORDS: [&str; 10] = [
    "<",
    "</",
    "/>",
    "<![CDATA[",
    "]]>",
    "&amp;",
    "&#13;",
    "&#0;",
    "<ID>a</ID>",
    "<Protocol>https</Protocol>",
];

fn seeds(texts: &[&str]) -> Vec<Vec<u8>> {
    texts.iter().map(|text| text.as_bytes().to_vec()).collect()
}

/// Every policy that parses can be evaluated. No policy lets an anonymous client through a public
/// access block unless it has a condition that excludes the public.
#[test]
fn policy_documents() {
    let conditions = ConditionValues::default()
        .with("aws:SourceIp", "198.51.100.7")
        .with("aws:CurrentTime", "2026-11-20T08:00:00Z")
        .with("s3:max-keys", "5");
    let resource = format!("arn:aws:s3:::films/ann/{}", "a".repeat(200));
    let allows = |principal: &Principal, bucket: &BucketAccess| {
        let decision = evaluate(&Query {
            principal,
            action: "s3:GetObject",
            resource: &resource,
            bucket: Some(bucket),
            object: None,
            conditions: &conditions,
        });
        assert!(!decision.to_string().is_empty());
        decision.is_allowed()
    };
    fuzz("policies", &seeds(&POLICIES), &POLICY_WORDS, |input| {
        let text = String::from_utf8_lossy(input);
        let mut bucket = BucketAccess::private(Account::first());
        if let Ok(policy) = AccessPolicy::parse(&text, PolicyKind::Identity) {
            let _ = policy.warnings(&Default::default());
            let user = user_with(policy.clone());
            let _ = (covers(&user, &policy), covers_removal(&user, &policy));
            allows(&Principal::Signed(user.into()), &bucket);
            return true;
        }
        let Ok(policy) = AccessPolicy::parse(&text, PolicyKind::Bucket) else {
            return false;
        };
        let _ = policy.warnings(&Default::default());
        let _ = policy.check_bucket("films");
        let has_conditions = policy.condition_keys().next().is_some();
        bucket.policy = Some(policy.into());
        assert!(!allows(&Principal::Anonymous, &bucket) || has_conditions);
        bucket.block = PublicAccessBlock::NONE;
        allows(&Principal::Anonymous, &bucket);
        true
    });
}

fn user_with(policy: AccessPolicy) -> Identity {
    Identity {
        user: Some(User {
            kind: holdfast_identity::UserKind::Iam,
            id: "AIDAFUZZ".to_owned(),
            name: "ann".to_owned(),
            path: "/".to_owned(),
            tags: Vec::new(),
        }),
        policies: vec![GrantedPolicy {
            source: "the fuzzed policy".to_owned(),
            document: policy.into(),
        }],
        ..Identity::root(Account::first(), "K")
    }
}

/// A parameter is never accepted twice, so the query can't override the body or the reverse.
#[test]
fn iam_forms() {
    let forms = seeds(&[
        "Action=PutUserPolicy&Version=2010-05-08&UserName=ann&PolicyDocument=%7B%22a%22%3A+1%7D",
        "Action=TagUser&Tags.member.1.Key=%C3%A9&Tags.member.1.Value=&MaxItems=10",
    ]);
    fuzz(
        "IAM forms",
        &forms,
        &["&", "&Action=", ".member.", "%C3", "%FF"],
        |input| {
            let accepted = Form::parse("", input).is_ok();
            if accepted
                && input.iter().any(|byte| *byte != b'&')
                && let Ok(query) = str::from_utf8(input)
            {
                assert!(Form::parse(query, b"").is_ok());
                assert!(Form::parse(query, input).is_err());
            }
            accepted
        },
    );
}

/// Documents and grant headers never yield an unnamed grantee or too many grants.
#[test]
fn acls() {
    let acls = seeds(&[
        "<AccessControlPolicy><Owner><ID>1f</ID><DisplayName>a</DisplayName></Owner><AccessControlList>\
         <Grant><Grantee xmlns:xsi=\"u\" xsi:type=\"CanonicalUser\"><ID>1f</ID></Grantee>\
         <Permission>FULL_CONTROL</Permission></Grant><Grant><Grantee><URI>http://acs.amazonaws.com/groups/global/AllUsers\
         </URI></Grantee><Permission>READ</Permission></Grant></AccessControlList></AccessControlPolicy>",
        "id=\"1f2e\", uri=http://acs.amazonaws.com/groups/global/AllUsers,emailAddress=a@example.com",
    ]);
    let assert_named = |grantee: &RequestedGrantee| {
        let (RequestedGrantee::Id(name)
        | RequestedGrantee::Uri(name)
        | RequestedGrantee::EmailAddress(name)) = grantee;
        assert!(!name.is_empty());
    };
    fuzz("ACLs", &acls, &XML_WORDS, |input| {
        let of_header = str::from_utf8(input).ok().and_then(grantees);
        of_header.iter().flatten().for_each(assert_named);
        let Ok(update) = access_control_policy(input) else {
            return of_header.is_some();
        };
        let AclRequest::Grants(grants) = update.acl else {
            panic!("a document yields grants");
        };
        assert!(grants.len() <= MAX_GRANTS);
        grants
            .iter()
            .map(|grant| &grant.grantee)
            .for_each(assert_named);
        true
    });
}

/// An accepted configuration is the same after it is stored, and after it is read back and put again.
#[test]
fn website_configurations() {
    let documents = seeds(&[
        "<WebsiteConfiguration><RedirectAllRequestsTo><HostName>example.com</HostName>\
         <Protocol>https</Protocol></RedirectAllRequestsTo></WebsiteConfiguration>",
        "<WebsiteConfiguration><IndexDocument><Suffix>index.html</Suffix></IndexDocument>\
         <ErrorDocument><Key>errors/404.html</Key></ErrorDocument><RoutingRules><RoutingRule><Condition>\
         <KeyPrefixEquals>docs/</KeyPrefixEquals><HttpErrorCodeReturnedEquals>404</HttpErrorCodeReturnedEquals>\
         </Condition><Redirect><HostName>example.com</HostName><ReplaceKeyPrefixWith>old/</ReplaceKeyPrefixWith>\
         <HttpRedirectCode>302</HttpRedirectCode></Redirect></RoutingRule></RoutingRules></WebsiteConfiguration>",
    ]);
    fuzz("websites", &documents, &XML_WORDS, |input| {
        let Ok(parsed) = website_configuration(input) else {
            return false;
        };
        let stored = serde_json::to_string(&parsed).unwrap();
        assert_eq!(serde_json::from_str(&stored).ok(), Some(parsed.clone()));
        let again = website_configuration(website_document(&parsed).as_bytes());
        assert_eq!(again.unwrap(), parsed);
        true
    });
}
