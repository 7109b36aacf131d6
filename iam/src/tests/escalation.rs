//! Tests each way in which a caller with `iam:*` could grant a permission that it lacks.

use holdfast_metadata::identity::BucketAccessChange;
use holdfast_metadata::model::Policy;
use holdfast_types::{FailureDomain, SizeRule};
use serde_json::{Value, json};

use super::{ADMINISTRATOR, NOW_MS, Store, allow, code, deny, policy, tag};
use crate::{Activation, Holder, KeyStatus, NewKey, Session};

const FILMS: &str = "arn:aws:s3:::films/*";
const PAYROLL: &str = "arn:aws:s3:::payroll/*";
const DENIED: &str = "AccessDenied";

/// Returns a user that may make every IAM call, but may use S3 only on the bucket `films`.
async fn lead(store: &Store) -> Session {
    let key = store
        .user("lead", &[allow("iam:*", "*"), allow("s3:*", FILMS)])
        .await;
    store.session(&key).await
}

fn read(resource: &str) -> Value {
    allow("s3:GetObject", resource)
}

fn narrowed(statements: &[Value]) -> NewKey {
    NewKey {
        policy: Some(policy(statements)),
        ..NewKey::default()
    }
}

#[tokio::test]
async fn policies_versions_and_groups_add_only_rights_of_the_caller() {
    let store = Store::open().await;
    let (root, lead, me) = (store.root().await, lead(&store).await, Holder::User("lead"));
    let (films, payroll) = (policy(&[read(FILMS)]), policy(&[read(PAYROLL)]));
    lead.put_inline_policy(me, "p", &films).await.unwrap();
    assert_eq!(
        code(lead.put_inline_policy(me, "p", &payroll).await),
        DENIED
    );
    assert_eq!(
        code(lead.put_inline_policy(me, "q", &payroll).await),
        DENIED
    );
    assert_eq!(code(lead.attach_policy(me, ADMINISTRATOR).await), DENIED);

    let arn = store.managed("shared", &[read(FILMS)]).await;
    lead.attach_policy(me, &arn).await.unwrap();
    assert_eq!(
        code(
            lead.create_policy_version(&arn, &payroll, Activation::SetAsDefault)
                .await
        ),
        DENIED
    );
    lead.create_policy_version(&arn, &payroll, Activation::KeepDefault)
        .await
        .unwrap();
    assert_eq!(code(lead.set_default_policy_version(&arn, 2).await), DENIED);
    lead.detach_policy(me, &arn).await.unwrap();
    lead.set_default_policy_version(&arn, 2).await.unwrap();
    assert_eq!(code(lead.attach_policy(me, &arn).await), DENIED);

    root.create_group("office", None).await.unwrap();
    root.attach_policy(Holder::Group("office"), &arn)
        .await
        .unwrap();
    assert_eq!(code(lead.add_user_to_group("office", "lead").await), DENIED);
}

#[tokio::test]
async fn a_deny_is_removed_only_by_a_caller_that_has_what_it_denies() {
    let store = Store::open().await;
    let (root, lead, bob) = (store.root().await, lead(&store).await, Holder::User("bob"));
    let guard = [deny("s3:*", PAYROLL)];
    store.user("bob", &guard).await;
    let arn = store.managed("guard", &guard).await;
    root.attach_policy(bob, &arn).await.unwrap();
    root.create_group("guarded", None).await.unwrap();
    root.attach_policy(Holder::Group("guarded"), &arn)
        .await
        .unwrap();
    lead.add_user_to_group("guarded", "bob").await.unwrap();

    let harmless = policy(&[read(FILMS)]);
    assert_eq!(code(lead.delete_inline_policy(bob, "own").await), DENIED);
    assert_eq!(
        code(lead.put_inline_policy(bob, "OWN", &harmless).await),
        DENIED
    );
    assert_eq!(code(lead.detach_policy(bob, &arn).await), DENIED);
    assert_eq!(
        code(lead.remove_user_from_group("guarded", "bob").await),
        DENIED
    );
    assert_eq!(
        code(
            lead.create_policy_version(&arn, &harmless, Activation::SetAsDefault)
                .await
        ),
        DENIED
    );

    let extended = policy(&[
        deny("s3:*", PAYROLL),
        read(FILMS),
        deny("s3:DeleteObject", FILMS),
    ]);
    lead.put_inline_policy(bob, "own", &extended).await.unwrap();
    lead.put_inline_policy(bob, "own", &policy(&guard))
        .await
        .unwrap();
}

#[tokio::test]
async fn names_and_tags_that_policies_use_need_the_rights_for_any_value() {
    let store = Store::open().await;
    let statements = [
        allow("iam:*", "*"),
        read("arn:aws:s3:::home/${aws:username}/*"),
        read("arn:aws:s3:::teams/${aws:PrincipalTag/Team}/*"),
    ];
    let ann = store.session(&store.user("ann", &statements).await).await;
    assert_eq!(
        code(ann.update_user("ann", Some("boss"), None).await),
        DENIED
    );
    assert_eq!(
        code(ann.tag_user("ann", &tag("team", "board")).await),
        DENIED
    );
    ann.tag_user("ann", &tag("colour", "green")).await.unwrap();
    ann.update_user("ann", None, Some("/staff/")).await.unwrap();
    store
        .root()
        .await
        .tag_user("ann", &tag("Team", "a"))
        .await
        .unwrap();
    assert_eq!(
        code(ann.untag_user("ann", &["TEAM".to_owned()]).await),
        DENIED
    );
}

#[tokio::test]
async fn keys_for_others_are_created_and_reactivated_only_within_the_callers_rights() {
    let store = Store::open().await;
    let lead = lead(&store).await;
    let clerk_key = store.user("clerk", &[read(PAYROLL), read(FILMS)]).await;
    store.user("viewer", &[read(FILMS)]).await;
    lead.create_access_key(Some("viewer"), &NewKey::default())
        .await
        .unwrap();
    lead.create_access_key(Some("clerk"), &narrowed(&[read(FILMS)]))
        .await
        .unwrap();
    assert_eq!(
        code(
            lead.create_access_key(Some("clerk"), &NewKey::default())
                .await
        ),
        DENIED
    );
    assert_eq!(
        code(
            lead.create_access_key(Some("clerk"), &narrowed(&[read("*")]))
                .await
        ),
        DENIED
    );
    lead.update_access_key(Some("clerk"), &clerk_key, KeyStatus::Inactive)
        .await
        .unwrap();
    assert_eq!(
        code(
            lead.update_access_key(Some("clerk"), &clerk_key, KeyStatus::Active)
                .await
        ),
        DENIED
    );
    store
        .root()
        .await
        .update_access_key(Some("clerk"), &clerk_key, KeyStatus::Active)
        .await
        .unwrap();
}

#[tokio::test]
async fn a_key_neither_exceeds_nor_outlives_its_maker() {
    let store = Store::open().await;
    let permanent = store.user("ann", &[allow("*", "*")]).await;
    let ann = store.session(&permanent).await;
    let limit = NewKey {
        expires_ms: Some(NOW_MS + 60_000),
        ..narrowed(&[allow("iam:*", "*"), read(FILMS)])
    };
    let maker = store
        .session(
            &ann.create_access_key(None, &limit)
                .await
                .unwrap()
                .access_key,
        )
        .await;

    let child = maker
        .create_access_key(None, &NewKey::default())
        .await
        .unwrap();
    assert_eq!(
        (&child.policy, child.expires_ms),
        (&limit.policy, limit.expires_ms)
    );
    maker
        .create_access_key(None, &narrowed(&[read(FILMS)]))
        .await
        .unwrap();
    assert_eq!(
        code(
            maker
                .create_access_key(None, &narrowed(&[read(PAYROLL)]))
                .await
        ),
        DENIED
    );
    let expiring = |at| NewKey {
        expires_ms: Some(at),
        ..NewKey::default()
    };
    assert_eq!(
        code(
            maker
                .create_access_key(None, &expiring(NOW_MS + 60_001))
                .await
        ),
        DENIED
    );
    assert_eq!(
        code(maker.create_access_key(None, &expiring(NOW_MS)).await),
        "InvalidInput"
    );
    assert_eq!(
        code(
            maker
                .attach_policy(Holder::User("ann"), ADMINISTRATOR)
                .await
        ),
        DENIED
    );
    maker
        .update_access_key(None, &permanent, KeyStatus::Inactive)
        .await
        .unwrap();
    assert_eq!(
        code(
            maker
                .update_access_key(None, &permanent, KeyStatus::Active)
                .await
        ),
        DENIED
    );
}

#[tokio::test]
async fn a_user_that_a_bucket_policy_names_cannot_be_impersonated() {
    let store = Store::open().await;
    let lead = lead(&store).await;
    let storage = Policy::new(
        "default".to_owned(),
        SizeRule::new("4+2".parse().unwrap()),
        FailureDomain::Drive,
    );
    store.metadata.create_policy(storage).await.unwrap();
    let bucket = store
        .metadata
        .create_bucket("payroll", "default", None)
        .await
        .unwrap();
    let set_policy = |mut statement: Value, user: &str| {
        statement["Principal"] = json!({"AWS": format!("arn:aws:iam::100000000001:user/{user}")});
        store.metadata.change_bucket_access(
            bucket.id,
            BucketAccessChange::Policy(Some(policy(&[statement]))),
        )
    };

    set_policy(read(PAYROLL), "clerk").await.unwrap();
    assert_eq!(
        code(lead.update_user("lead", Some("Clerk"), None).await),
        DENIED
    );
    for (name, expected) in [("clerk", DENIED), ("clerk2", "ok")] {
        lead.create_user(name, None, &[]).await.unwrap();
        assert_eq!(
            code(lead.create_access_key(Some(name), &NewKey::default()).await),
            expected
        );
    }

    set_policy(deny("s3:*", PAYROLL), "lead").await.unwrap();
    assert_eq!(
        code(lead.update_user("lead", Some("other"), None).await),
        DENIED
    );
}

#[tokio::test]
async fn a_root_keys_policy_is_no_released_limit_whatever_its_shape() {
    let store = Store::open().await;
    let root = store.root().await;
    let new = narrowed(&[json!({"Effect": "Allow", "Action": ["*"], "Resource": ["*"]})]);
    let id = root.create_access_key(None, &new).await.unwrap().access_key;
    for status in [KeyStatus::Inactive, KeyStatus::Active] {
        root.update_access_key(None, &id, status).await.unwrap();
    }
    let stored = store.metadata.key(&id).await.unwrap().unwrap();
    assert_eq!(stored.policy, new.policy);
    let session = store.session(&id).await;
    session.create_user("ann", None, &[]).await.unwrap();
}
