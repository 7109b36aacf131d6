//! Tests sessions, and who may assume a role.

use proptest::collection::vec;
use proptest::prelude::ProptestConfig;
use proptest::sample::select;
use proptest::{prop_assert, proptest};
use serde_json::{Value, json};

use super::properties::{is_subset, open_bucket, rights, statements};
use super::{alice, allow, document, limited, other_account, policy, user, with};
use crate::{
    AccessPolicy, Account, AccountId, BucketAccess, ConditionValues, Identity, KeyLimit,
    NoConditions, PolicyKind, SessionFacts, SessionOrigin, TrustedRole, UserKind, arn,
    evaluate_assume_role, evaluate_web_identity,
};

/// Returns a session of the role `job`, which has these statements.
fn session(statements: &Value, session_policies: &[Vec<Value>]) -> Identity {
    let mut identity = user(Account::first(), "job", statements);
    identity.user.as_mut().unwrap().kind = UserKind::Role {
        session_name: "run".to_owned(),
    };
    identity.session = Some(SessionFacts {
        origin: SessionOrigin::Key("key".to_owned()),
        issued_ms: 0,
        claims: None,
    });
    let parsed: Vec<_> = session_policies
        .iter()
        .map(|it| policy(&it.clone().into(), PolicyKind::Identity))
        .collect();
    let union = AccessPolicy::union(parsed.iter().map(|it| &**it));
    identity.key_limit = (!parsed.is_empty()).then(|| KeyLimit::Policy(union.into()));
    identity
}

fn principals() -> Vec<Value> {
    let first = AccountId::FIRST;
    let arns = [
        arn::root(first),
        arn::role(first, "/", "job"),
        arn::assumed_role(first, "job", "run"),
    ];
    arns.into_iter()
        .map(|it| json!({"AWS": it}))
        .chain([json!("*")])
        .collect()
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    /// A session can't be widened by a session policy, an ACL, or a bucket policy that names the
    /// role or the session.
    #[test]
    fn nothing_widens_a_session(
        role in statements(), limits in vec(statements(), 1..4), shared in statements(), named in select(principals())
    ) {
        let (role, private) = (Value::from(role), BucketAccess::private(Account::first()));
        let naming = shared.iter().map(|it| with(it.clone(), "Principal", named.clone()));
        let naming = BucketAccess { policy: Some(policy(&naming.collect(), PolicyKind::Bucket)), ..open_bucket(shared.clone()) };
        let of_limits = rights(session(&limits.concat().into(), &[]), &private);
        for bucket in [&naming, &private] {
            let narrowed = rights(session(&role, &limits), bucket);
            prop_assert!(is_subset(&narrowed, &rights(session(&role, &[]), bucket)));
            prop_assert!(is_subset(&narrowed, &of_limits));
        }
    }
}

fn trust(principal: &Value, action: &str, condition: &Value) -> Value {
    json!([{"Effect": "Allow", "Principal": principal, "Action": action, "Condition": condition}])
}

#[test]
fn assuming_a_role_needs_its_trust_and_unless_named_a_right() {
    let (first, assume) = (AccountId::FIRST, json!([allow("sts:AssumeRole", "*")]));
    let (role, stranger) = (arn::role(first, "/", "job"), |it| {
        user(other_account(), "alice", it)
    });
    let narrow_key = limited(alice(&assume), &json!([allow("s3:*", "*")]));
    for (trusted, caller, expected) in [
        (arn::root(first), alice(&assume), true),
        (arn::root(first), alice(&Value::Null), false),
        (arn::root(first), stranger(&assume), false),
        (arn::user(first, "/", "alice"), alice(&Value::Null), true),
        (arn::user(first, "/", "alice"), narrow_key, false),
        (arn::user(first, "/", "bob"), alice(&assume), false),
        (stranger(&assume).arn(), stranger(&assume), true),
        (stranger(&assume).arn(), stranger(&Value::Null), false),
    ] {
        let trust = policy(
            &trust(&json!({"AWS": trusted}), "sts:AssumeRole", &json!({})),
            PolicyKind::Trust,
        );
        let role = TrustedRole {
            account: first,
            arn: &role,
            trust: &trust,
        };
        let decision = evaluate_assume_role(&caller, "sts:AssumeRole", role, &NoConditions);
        assert_eq!(decision.is_allowed(), expected, "{trusted}: {decision}");
    }
}

fn web_trust(condition: &Value) -> Value {
    trust(
        &json!({"Federated": "id.example"}),
        "sts:AssumeRoleWithWebIdentity",
        condition,
    )
}

#[test]
fn a_trust_policy_must_name_subjects() {
    for condition in [
        json!({}),
        json!({"StringEquals": {"id.example:aud": "sts"}}),
        json!({"StringEquals": {"other.example:sub": "a"}}),
        json!({"StringNotEquals": {"id.example:sub": "a"}}),
        json!({"StringEqualsIfExists": {"id.example:email": "a@b"}}),
        json!({"ForAllValues:StringEquals": {"id.example:groups": "a"}}),
        json!({"StringLike": {"id.example:sub": ["a", "*"]}}),
        json!({"StringLike": {"id.example:sub": "repo:*"}}),
    ] {
        let error =
            AccessPolicy::parse(&document(&web_trust(&condition)), PolicyKind::Trust).unwrap_err();
        assert!(
            error.to_string().contains("name the subjects"),
            "{condition}: {error}"
        );
    }
}

#[test]
fn a_subject_must_have_the_whole_owner() {
    let like = |subjects: Value| json!({"StringLike": {"id.example:sub": subjects}});
    let with_id =
        json!({"StringLike": {"id.example:sub": "repo:acme*", "id.example:owner_id": "123"}});
    for (condition, is_open) in [
        (like(json!("repo:acme*/app*")), true),
        (like(json!(["repo:acme/app:*", "repo:acm?/app:*"])), true),
        (like(json!("project_path:acme*")), true),
        (like(json!("repo:acme/app*")), false),
        (like(json!("repo:acme@*/app@*:ref:*")), false),
        (like(json!("system:serviceaccount:team*")), false),
        (with_id, false),
    ] {
        let trust = policy(&web_trust(&condition), PolicyKind::Trust);
        let checked = trust.check_subject_claims(|_, claim| claim == "owner_id");
        let warnings = trust.warnings(&crate::StoreFacts::default());
        assert_eq!(
            (checked.is_err(), warnings.len()),
            (is_open, usize::from(is_open)),
            "{condition}"
        );
    }
}

#[test]
fn a_token_needs_the_trusted_provider_and_subject() {
    let trust = policy(
        &web_trust(&json!({"StringLike": {"id.example:sub": "repo:acme/*"}})),
        PolicyKind::Trust,
    );
    let role = TrustedRole {
        account: AccountId::FIRST,
        arn: "role",
        trust: &trust,
    };
    let is_allowed = |provider, subject: &str| {
        let claims =
            ConditionValues::from_iter([("id.example:sub".to_owned(), subject.to_owned())]);
        evaluate_web_identity(provider, "sts:AssumeRoleWithWebIdentity", role, &claims).is_allowed()
    };
    assert!(is_allowed("id.example", "repo:acme/app"));
    assert!(
        !is_allowed("id.example", "repo:evil/app") && !is_allowed("other.example", "repo:acme/app")
    );
}
