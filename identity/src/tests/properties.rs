//! Property tests that check random policies against every request in a small, fixed set.

use proptest::collection::vec;
use proptest::prelude::{Just, ProptestConfig, Strategy, any};
use proptest::sample::{Index, select};
use proptest::{prop_assert, prop_assert_eq, prop_oneof, proptest};
use serde_json::{Value, json};

use super::{alice, allow, deny, document, limited, other_account, policy, root, user, with};
use crate::policy::Pattern;
use crate::{
    AccessPolicy, Account, BucketAccess, CannedAcl, ConditionValues, Identity, ObjectAccess,
    ObjectOwnership, PolicyKind, Principal, PublicAccessBlock, Query, arn, covers_change, evaluate,
};

const ACTIONS: [&str; 3] = ["s3:GetObject", "s3:GetObjectAcl", "s3:PutObject"];
const NAMES: [&str; 6] = ["b", "b/a", "b/ab", "b/alice/a", "b/bob/a", "c/a"];

fn statement() -> impl Strategy<Value = Value> {
    let actions = select(&["*", "s3:*", "s3:Get*", "s3:*Object", "s3:GetObject"][..]);
    let names = [
        "*",
        "b*",
        "b/*",
        "b/?",
        "*a",
        "b/alice/*",
        "b/${aws:username}/*",
        "b/${s3:prefix}",
    ];
    let everything = Just("*".to_owned());
    let resources = prop_oneof![1 => everything, 3 => select(names.to_vec()).prop_map(arn::bucket)];
    let conditions = select(vec![
        json!({}),
        json!({}),
        json!({}),
        json!({"NumericLessThan": {"s3:prefix": 5}}),
        json!({"StringEquals": {"aws:username": "bob"}}),
        json!({"StringNotEquals": {"s3:prefix": "${aws:username}"}}),
    ]);
    let rarely = || proptest::bool::weighted(0.25);
    let parts = (
        rarely(),
        rarely(),
        vec(actions, 1..3),
        rarely(),
        vec(resources, 1..3),
        conditions,
    );
    parts.prop_map(
        |(denies, not_action, actions, not_resource, resources, condition)| {
            json!({
                "Effect": if denies { "Deny" } else { "Allow" },
                (if not_action { "NotAction" } else { "Action" }): actions,
                (if not_resource { "NotResource" } else { "Resource" }): resources,
                "Condition": condition,
            })
        },
    )
}

pub(super) fn statements() -> impl Strategy<Value = Vec<Value>> {
    vec(statement(), 1..4)
}

/// Returns a bucket whose ACLs grant everyone full access.
pub(super) fn open_bucket(statements: Vec<Value>) -> BucketAccess {
    let for_all = statements
        .into_iter()
        .map(|it| with(it, "Principal", json!("*")));
    let owner = Account::first();
    BucketAccess {
        bases: Vec::new(),
        holds_audit_log: false,
        policy: Some(policy(&for_all.collect(), PolicyKind::Bucket)),
        acl: CannedAcl::PublicReadWrite.acl(&owner, &owner),
        ownership: ObjectOwnership::ObjectWriter,
        block: PublicAccessBlock::NONE,
        owner,
    }
}

/// Returns, for each request in the fixed set, whether it is allowed.
pub(super) fn rights(identity: Identity, bucket: &BucketAccess) -> Vec<bool> {
    let principal = Principal::Signed(identity.into());
    let object = ObjectAccess {
        owner: bucket.owner.clone(),
        acl: bucket.acl.clone(),
    };
    let mut rights = Vec::new();
    for prefixes in [&[][..], &["1"], &["a"], &["alice"], &["1", "a"]] {
        let values: ConditionValues = prefixes
            .iter()
            .map(|it| ("s3:prefix".into(), (*it).into()))
            .collect();
        for resource in NAMES.map(arn::bucket) {
            rights.extend(ACTIONS.map(|action| {
                let query = Query {
                    principal: &principal,
                    action,
                    resource: &resource,
                    bucket: Some(bucket),
                    object: Some(&object),
                    conditions: &values,
                };
                evaluate(&query).is_allowed()
            }));
        }
    }
    rights
}

pub(super) fn is_subset(inner: &[bool], outer: &[bool]) -> bool {
    inner.iter().zip(outer).all(|(inner, outer)| inner <= outer)
}

/// A reference implementation of wildcard matching, which takes exponential time.
fn matches_slowly(pattern: &[char], text: &[char]) -> bool {
    match (pattern, text) {
        ([], _) => text.is_empty(),
        (['*', rest @ ..], _) => (0..=text.len()).any(|at| matches_slowly(rest, &text[at..])),
        ([p, rest @ ..], [t, tail @ ..]) => (*p == '?' || p == t) && matches_slowly(rest, tail),
        _ => false,
    }
}

fn text_of(alphabet: &'static [char]) -> impl Strategy<Value = Vec<char>> {
    vec(select(alphabet), 0..6)
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn nothing_overrides_a_deny(own in statements(), shared in statements(), it in statement()) {
        let it = with(it, "Effect", json!("Deny"));
        let alone = json!([allow("*", "*"), it]);
        let bound = rights(alice(&alone), &BucketAccess::private(Account::first()));
        let plus = |all: &[Value]| [all, std::slice::from_ref(&it)].concat();
        let (plain, denying) = (open_bucket(shared.clone()), open_bucket(plus(&shared)));
        for (identity, bucket) in [
            (alice(&plus(&own).into()), &plain),
            (alice(&own.clone().into()), &denying),
            (user(other_account(), "alice", &own.clone().into()), &denying),
            (limited(alice(&own.into()), &alone), &plain),
        ] {
            prop_assert!(is_subset(&rights(identity, bucket), &bound));
        }
        let closed = open_bucket([shared, vec![deny("*", "*")]].concat());
        prop_assert!(!rights(root(), &closed).contains(&true));
    }

    #[test]
    fn a_limited_key_exceeds_neither_its_user_nor_its_limit(
        own in statements(), limit in statements(), shared in statements()
    ) {
        let (holder, limit) = (alice(&own.into()), Value::from(limit));
        let private = BucketAccess::private(Account::first());
        for bucket in [&open_bucket(shared), &private] {
            let key = rights(limited(holder.clone(), &limit), bucket);
            prop_assert!(is_subset(&key, &rights(holder.clone(), bucket)));
            prop_assert!(is_subset(&key, &rights(alice(&limit), &private)));
        }
    }

    #[test]
    fn a_covered_change_adds_only_rights_of_the_granter(
        own in statements(),
        limit in proptest::option::weighted(0.2, statements()),
        other in statements(),
        picks in vec(any::<Index>(), 5),
    ) {
        // Including the granter's own statements makes it likely that a change is covered.
        let pool = [own.clone(), other, vec![allow("*", "*")]].concat();
        let picked: Vec<_> = picks.iter().map(|pick| pick.get(&pool).clone()).collect();
        let bob = |all: &[Value]| user(Account::first(), "bob", &all.into());
        let (old, new) = (bob(&picked[..3]), bob(&picked[1..]));
        let mut granter = alice(&own.into());
        if let Some(limit) = limit {
            granter = limited(granter, &limit.into());
        }
        let documents = [&old, &new].map(|it| Some(&*it.policies[0].document));
        if covers_change(&granter, documents[0], documents[1]).is_ok() {
            let bucket = BucketAccess::private(Account::first());
            let [granter, old, new] = [granter, old, new].map(|it| rights(it, &bucket));
            prop_assert!((0..new.len()).all(|at| !new[at] || old[at] || granter[at]));
        }
    }

    #[test]
    fn patterns_agree_with_the_definition(
        a in text_of(&['a', 'ä', '*', '?']), b in text_of(&['a', 'ä', '*', '?']), text in text_of(&['a', 'ä'])
    ) {
        let [first, second] = [&a, &b].map(|it| Pattern::glob(&String::from_iter(it)));
        let (in_first, in_second) = (matches_slowly(&a, &text), matches_slowly(&b, &text));
        prop_assert_eq!(first.matches_text(&String::from_iter(&text)), in_first);
        prop_assert!(first.may_overlap(&second) || !(in_first && in_second));
        prop_assert!(!first.includes(&second, &crate::NoConditions) || in_first || !in_second);
    }

    #[test]
    fn mutated_documents_cause_no_panic(
        all in statements(),
        edits in vec((any::<Index>(), 0..4_usize, select(&["", "\"", "${", "}", "[", ":", ",", "*", "ä", "\\u0000", "1e999", "null"][..])), 1..3),
    ) {
        let for_all: Value = all.iter().map(|it| with(it.clone(), "Principal", json!({"AWS": "arn:aws:iam::100000000001:user/alice"}))).collect();
        for (statements, kind) in [(all.into(), PolicyKind::Identity), (for_all, PolicyKind::Bucket)] {
            let mut text: Vec<char> = document(&statements).chars().collect();
            for (at, removed, inserted) in &edits {
                let at = at.index(text.len());
                text.splice(at..text.len().min(at + removed), inserted.chars());
            }
            if let Ok(parsed) = AccessPolicy::parse(&String::from_iter(text), kind) {
                let bucket = BucketAccess { policy: Some(parsed.into()), ..BucketAccess::private(Account::first()) };
                rights(alice(&Value::Null), &bucket);
            }
        }
    }
}
