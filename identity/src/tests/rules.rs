//! Tests evaluation across accounts, with ACLs, ownership, the public access block and key limits.

use serde_json::{Value, json};

use super::{alice, allow, deny, limited, other_account, policy, root, user, with};
use crate::{
    AccessPolicy, Account, Acl, BucketAccess, CannedAcl, Conditions, Identity, KeyLimit, KeyPolicy,
    Lookup, NoConditions, ObjectAccess, ObjectOwnership, Outcome, PolicyKind, Principal,
    PublicAccessBlock, Query, evaluate, evaluate_identity, evaluate_new_object,
};

const OBJECT: &str = "arn:aws:s3:::b/k";

fn signed(identity: Identity) -> Principal {
    Principal::Signed(identity.into())
}

fn open_bucket() -> BucketAccess {
    BucketAccess {
        ownership: ObjectOwnership::ObjectWriter,
        block: PublicAccessBlock::NONE,
        ..BucketAccess::private(Account::first())
    }
}

fn with_policy(statements: &Value) -> BucketAccess {
    BucketAccess {
        policy: Some(policy(statements, PolicyKind::Bucket)),
        ownership: ObjectOwnership::BucketOwnerEnforced,
        ..open_bucket()
    }
}

fn to(principal: &str, statement: Value) -> Value {
    with(statement, "Principal", json!({"AWS": principal}))
}

fn query<'a>(principal: &'a Principal, action: &'a str, bucket: &'a BucketAccess) -> Query<'a> {
    Query {
        principal,
        action,
        resource: OBJECT,
        bucket: Some(bucket),
        object: None,
        conditions: &NoConditions,
    }
}

/// Returns the names of the senders that are allowed. `alice+` and `bob+` have a policy that allows
/// everything. `alice` belongs to the account of `root`, and `bob` to that of `other`.
fn allowed(action: &str, bucket: &BucketAccess, object: Option<&ObjectAccess>) -> String {
    let all = allow("*", "*");
    let senders = [
        ("root", signed(root())),
        ("alice", signed(alice(&Value::Null))),
        ("alice+", signed(alice(&all))),
        ("other", signed(Identity::root(other_account(), "key"))),
        ("bob", signed(user(other_account(), "bob", &Value::Null))),
        ("bob+", signed(user(other_account(), "bob", &all))),
        ("anonymous", Principal::Anonymous),
    ];
    let allowed = senders.iter().filter(|(_, sender)| {
        evaluate(&Query {
            object,
            ..query(sender, action, bucket)
        })
        .is_allowed()
    });
    allowed.map(|it| it.0).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_bucket_policy_lets_in_whom_it_names() {
    let (get, refuse) = (|| allow("s3:GetObject", "*"), || deny("*", "*"));
    let alice = "arn:aws:iam::100000000001:user/alice";
    for (statements, expected) in [
        (to("*", allow("s3:PutObject", "*")), "root alice+"),
        (to("*", get()), "root alice alice+ other bob+ anonymous"),
        (to("100000000001", get()), "root alice+"),
        (to(alice, get()), "root alice alice+"),
        (
            to("arn:aws:iam::000000000222:root", get()),
            "root alice+ other bob+",
        ),
        (
            with(get(), "Principal", json!({"CanonicalUser": "c222"})),
            "root alice+ other bob+",
        ),
        (
            to("arn:aws:iam::000000000222:user/bob", get()),
            "root alice+ bob+",
        ),
        (
            to("arn:aws:iam::000000000222:user/alice", get()),
            "root alice+",
        ),
        (to("*", refuse()), ""),
        (
            json!([to("*", get()), to("100000000001", refuse())]),
            "other bob+ anonymous",
        ),
        (
            json!([
                to("*", get()),
                with(refuse(), "NotPrincipal", json!({"AWS": alice}))
            ]),
            "alice alice+",
        ),
    ] {
        assert_eq!(
            allowed("s3:GetObject", &with_policy(&statements), None),
            expected,
            "{statements}"
        );
    }
}

#[test]
fn only_the_owner_manages_the_bucket_policy_and_its_root_cannot_be_locked_out() {
    let mut bucket = with_policy(&to("*", allow("*", "*")));
    assert_eq!(
        allowed("s3:PutBucketPolicy", &bucket, None),
        "root alice alice+"
    );
    bucket.policy = Some(AccessPolicy::parse_stored("{", PolicyKind::Bucket).into());
    assert_eq!(allowed("s3:DeleteBucketPolicy", &bucket, None), "root");
    assert_eq!(allowed("s3:GetObject", &bucket, None), "");
}

#[test]
fn a_restricted_public_bucket_admits_no_other_account() {
    let named = to("000000000222", allow("*", "*"));
    let public = json!([named, to("*", allow("s3:ListBucket", "*"))]);
    for (statements, expected) in [(named, "root alice+ other bob+"), (public, "root alice+")] {
        let mut bucket = with_policy(&statements);
        bucket.block.restrict_public_buckets = true;
        assert_eq!(allowed("s3:GetObject", &bucket, None), expected);
        assert!(!bucket.is_public());
    }
}

#[test]
fn object_acls_count_unless_they_are_ignored_or_switched_off() {
    use CannedAcl::{AuthenticatedRead, BucketOwnerRead, Private, PublicRead};
    let (first, other, open) = (Account::first(), other_account(), open_bucket());
    let (mut ignoring, mut by_policy) = (open_bucket(), with_policy(&to("*", allow("*", "*"))));
    ignoring.block.ignore_public_acls = true;
    by_policy.ownership = ObjectOwnership::ObjectWriter;
    let enforced = with_policy(&to("*", allow("s3:ListBucket", "*")));
    for (bucket, owner, canned, action, expected) in [
        (&open, &first, Private, "s3:GetObject", "root alice+"),
        (
            &open,
            &first,
            PublicRead,
            "s3:GetObject",
            "root alice alice+ other bob+ anonymous",
        ),
        (&open, &first, PublicRead, "s3:GetObjectAcl", "root alice+"),
        (
            &open,
            &first,
            AuthenticatedRead,
            "s3:GetObject",
            "root alice alice+ other bob+",
        ),
        (&ignoring, &first, PublicRead, "s3:GetObject", "root alice+"),
        (&enforced, &other, PublicRead, "s3:GetObject", "root alice+"),
        (&by_policy, &other, Private, "s3:GetObject", "other bob+"),
        (&open, &other, Private, "s3:DeleteObject", "root alice+"),
        (
            &open,
            &other,
            BucketOwnerRead,
            "s3:GetObject",
            "root alice+ other bob+",
        ),
        (
            &open,
            &other,
            BucketOwnerRead,
            "s3:GetObjectAcl",
            "other bob+",
        ),
    ] {
        let object = ObjectAccess {
            owner: owner.clone(),
            acl: canned.acl(owner, &first),
        };
        assert_eq!(
            allowed(action, bucket, Some(&object)),
            expected,
            "{canned} {action}"
        );
        let stored = serde_json::to_string(&object).unwrap();
        assert_eq!(
            serde_json::from_str::<ObjectAccess>(&stored).unwrap(),
            object
        );
    }
}

#[test]
fn write_on_a_bucket_includes_the_acl_of_a_new_object_only() {
    let (mut bucket, first) = (open_bucket(), Account::first());
    bucket.acl = CannedAcl::PublicReadWrite.acl(&first, &first);
    let set_acl = query(&Principal::Anonymous, "s3:PutObjectAcl", &bucket);
    assert!(evaluate_new_object(&set_acl).is_allowed());
    assert_eq!(evaluate(&set_acl).outcome, Outcome::DependsOnObject);
    let object = ObjectAccess::private(first);
    assert_eq!(
        allowed("s3:PutObjectAcl", &bucket, Some(&object)),
        "root alice+"
    );
    assert_eq!(
        allowed("s3:DeleteObjectVersion", &bucket, None),
        "root alice+"
    );
    bucket.acl = Acl { grants: vec![] };
    assert_eq!(allowed("s3:PutBucketAcl", &bucket, None), "root alice+");
}

#[test]
fn tags_that_are_not_read_yet_leave_the_decision_open() {
    struct Unread;
    impl Conditions for Unread {
        fn get(&self, _key: &str) -> Lookup<'_> {
            Lookup::NeedsObject
        }
    }
    let condition = json!({"StringEquals": {"s3:ExistingObjectTag/a": "b"}});
    let bucket = |it| with_policy(&to("*", with(it, "Condition", condition.clone())));
    for (statement, sender, expected) in [
        (
            allow("*", "*"),
            Principal::Anonymous,
            Outcome::DependsOnObject,
        ),
        (allow("*", "*"), signed(root()), Outcome::Allowed),
        (deny("*", "*"), Principal::Anonymous, Outcome::Denied),
        (deny("*", "*"), signed(root()), Outcome::DependsOnObject),
    ] {
        let bucket = bucket(statement);
        let query = Query {
            conditions: &Unread,
            ..query(&sender, "s3:GetObject", &bucket)
        };
        assert_eq!(evaluate(&query).outcome, expected);
    }
}

#[test]
fn admin_is_for_the_first_account_and_iam_for_the_own_account() {
    let other = Identity::root(other_account(), "key");
    for (identity, action, resource, expected) in [
        (&root(), "admin:ListKeys", "*", true),
        (
            &alice(&allow("admin:List*", "*")),
            "admin:ListKeys",
            "*",
            true,
        ),
        (&alice(&allow("s3:*", "*")), "admin:ListKeys", "*", false),
        (&other, "Admin:ListKeys", "*", false),
        (
            &other,
            "iam:GetUser",
            "arn:aws:iam::000000000222:user/a",
            true,
        ),
        (
            &other,
            "iam:GetUser",
            "arn:aws:iam::100000000001:user/a",
            false,
        ),
        (
            &other,
            "iam:GetPolicy",
            "arn:aws:iam::aws:policy/IAMFullAccess",
            true,
        ),
    ] {
        let decision = evaluate_identity(identity, action, resource, &NoConditions);
        assert_eq!(decision.is_allowed(), expected, "{decision}");
    }
}

#[test]
fn a_released_key_keeps_its_format_its_message_and_its_limits() {
    let stored = r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":["s3:Get*","s3:List*"],"Resource":["arn:aws:s3:::b","arn:aws:s3:::b/*"]}]}"#;
    let reads = KeyPolicy::new(true, &["b"]);
    assert_eq!(serde_json::to_string(&reads).unwrap(), stored);
    assert!(
        reads.reads("b") && !reads.reads("bb") && reads.allows_some_objects("s3:GetObject", "b")
    );
    let everything = KeyPolicy::new(false, &[""; 0]);
    assert_eq!(everything.to_string(), "S3");

    let key = |text: &str| {
        signed(Identity {
            key_limit: Some(KeyLimit::from_root_key_policy(text)),
            ..root()
        })
    };
    let bucket = with_policy(&to("*", allow("*", "*")));
    assert_eq!(
        evaluate(&query(&key(stored), "s3:PutObject", &bucket)).client_message(),
        "This access key is not allowed to perform s3:PutObject on arn:aws:s3:::b/k. What it may \
         use: reads: b."
    );
    let wide = key(&serde_json::to_string(&everything).unwrap());
    assert!(evaluate(&query(&wide, "s3:PutObject", &bucket)).is_allowed());
    for action in [
        "s3:PutBucketPolicy",
        "s3:DeleteBucketPolicy",
        "s3:PutBucketWebsite",
        "iam:ListUsers",
        "admin:ListKeys",
    ] {
        assert!(
            !evaluate(&query(&wide, action, &bucket)).is_allowed(),
            "{action}"
        );
    }
    assert!(!evaluate(&query(&key("{"), "s3:GetObject", &bucket)).is_allowed());
}

#[test]
fn a_decision_names_the_statement_or_the_missing_right() {
    let tls = json!({"Bool": {"aws:SecureTransport": true}});
    let mut bucket = with_policy(&to("*", allow("*", "*")));
    bucket.block = PublicAccessBlock::ALL;
    let private = BucketAccess::private(Account::first());
    let denied = json!([allow("*", "*"), with(deny("*", "*"), "Sid", json!("No"))]);
    for (sender, bucket, expected) in [
        (
            signed(alice(&allow("*", "*"))),
            &private,
            "allowed: Statement[0] of policy p allows it",
        ),
        (
            signed(alice(&denied)),
            &private,
            "denied: Statement[1] (Sid \"No\") of policy p denies it",
        ),
        (
            signed(alice(&with(allow("*", "*"), "Condition", tls))),
            &private,
            "condition Bool aws:SecureTransport is not met",
        ),
        (
            signed(limited(root(), &allow("s3:Put*", "*"))),
            &bucket,
            "the key's limit does not allow it",
        ),
        (
            Principal::Anonymous,
            &private,
            "an Allow in the bucket policy",
        ),
        (Principal::Anonymous, &bucket, "RestrictPublicBuckets is on"),
    ] {
        let text = evaluate(&query(&sender, "s3:GetObject", bucket)).to_string();
        assert!(text.contains(expected), "{text}");
    }
}
