//! Tests names, limits, conflicts, pagination and authorization.

use serde_json::json;

use super::{ADMINISTRATOR, READ_ONLY, ROOT, Store, allow, code, policy, tag};
use crate::{Activation, Connection, Holder, KeyStatus, NewKey, PageRequest, PolicyScope};

#[tokio::test]
async fn a_user_is_deleted_only_after_everything_that_it_holds() {
    let store = Store::open().await;
    let key = store.user("ann", &[allow("s3:GetObject", "*")]).await;
    let (root, ann) = (store.root().await, Holder::User("ann"));
    assert_eq!(
        code(root.create_user("ANN", None, &[]).await),
        "EntityAlreadyExists"
    );
    assert_eq!(
        code(root.create_user("a/b", None, &[]).await),
        "ValidationError"
    );
    assert_eq!(
        code(root.create_user("b", Some("/x"), &[]).await),
        "ValidationError"
    );
    assert_eq!(
        code(root.put_inline_policy(ann, "p", "{").await),
        "MalformedPolicyDocument"
    );
    root.create_group("staff", None).await.unwrap();
    root.add_user_to_group("staff", "ann").await.unwrap();
    root.attach_policy(ann, READ_ONLY).await.unwrap();
    root.tag_user("ann", &tag("Team", "a")).await.unwrap();
    root.tag_user("ann", &tag("team", "b")).await.unwrap();
    assert_eq!(
        root.get_user("Ann").await.unwrap().tags,
        tag("team", "b").into()
    );

    assert_eq!(code(root.delete_group("staff").await), "DeleteConflict");
    assert_eq!(code(root.delete_user("ann").await), "DeleteConflict");
    root.delete_access_key(Some("ann"), &key).await.unwrap();
    assert_eq!(code(root.delete_user("ann").await), "DeleteConflict");
    root.remove_user_from_group("staff", "ann").await.unwrap();
    assert_eq!(code(root.delete_user("ann").await), "DeleteConflict");
    root.detach_policy(ann, READ_ONLY).await.unwrap();
    assert_eq!(code(root.delete_user("ann").await), "DeleteConflict");
    root.delete_inline_policy(ann, "own").await.unwrap();
    root.delete_user("ann").await.unwrap();
    root.delete_group("staff").await.unwrap();
    assert_eq!(code(root.get_user("ann").await), "NoSuchEntity");
}

#[tokio::test]
async fn versions_are_limited_and_their_numbers_are_not_reused() {
    let store = Store::open().await;
    let arn = store.managed("p", &[allow("s3:GetObject", "*")]).await;
    let (root, text) = (store.root().await, policy(&[allow("s3:PutObject", "*")]));
    let add = || root.create_policy_version(&arn, &text, Activation::SetAsDefault);
    for _ in 2..=5 {
        add().await.unwrap();
    }
    assert_eq!(code(add().await), "LimitExceeded");
    assert_eq!(code(root.delete_policy(&arn).await), "DeleteConflict");
    assert_eq!(
        code(root.delete_policy_version(&arn, 5).await),
        "DeleteConflict"
    );
    root.set_default_policy_version(&arn, 1).await.unwrap();
    root.delete_policy_version(&arn, 5).await.unwrap();
    add().await.unwrap();
    let versions = root
        .list_policy_versions(&arn, &PageRequest::default())
        .await
        .unwrap();
    let listed: Vec<_> = versions
        .items
        .iter()
        .map(|it| (it.version.number, it.is_default))
        .collect();
    assert_eq!(
        listed,
        [(6, true), (4, false), (3, false), (2, false), (1, false)]
    );
    assert_eq!(code(root.delete_policy(READ_ONLY).await), "AccessDenied");
    assert_eq!(
        code(root.get_policy(&arn.replace("/p", "/P")).await),
        "NoSuchEntity"
    );
}

#[tokio::test]
async fn pages_continue_from_built_in_to_own_policies() {
    let store = Store::open().await;
    for name in ["b", "AdministratorAccess", "C"] {
        store.managed(name, &[allow("s3:GetObject", "*")]).await;
    }
    let root = store.root().await;
    let mut page = PageRequest {
        max_items: Some(2),
        ..PageRequest::default()
    };
    let mut names = Vec::new();
    loop {
        let found = root.list_policies(PolicyScope::All, &page).await.unwrap();
        names.extend(found.items.into_iter().map(|it| it.policy.name));
        page.marker = found.marker;
        if page.marker.is_none() {
            break;
        }
    }
    let built_in = holdfast_identity::builtin::all().iter().map(|it| it.name);
    assert_eq!(
        names,
        built_in
            .chain(["AdministratorAccess", "b", "C"])
            .collect::<Vec<_>>()
    );
}

#[tokio::test]
async fn concurrent_calls_keep_the_key_limit_and_the_root_key_is_protected() {
    let store = Store::open().await;
    store.user("ann", &[]).await;
    let (root, new) = (store.root().await, NewKey::default());
    let results =
        futures::future::join_all((0..6).map(|_| root.create_access_key(Some("ann"), &new))).await;
    let mut codes: Vec<_> = results.into_iter().map(code).collect();
    codes.sort_unstable();
    assert_eq!(codes, [&["LimitExceeded"; 5][..], &["ok"]].concat());
    assert_eq!(
        code(root.delete_access_key(None, ROOT.0).await),
        "UnmodifiableEntity"
    );
    assert_eq!(
        code(
            root.update_access_key(None, ROOT.0, KeyStatus::Inactive)
                .await
        ),
        "UnmodifiableEntity"
    );
    assert_eq!(
        code(root.delete_access_key(Some("ann"), ROOT.0).await),
        "NoSuchEntity"
    );
}

#[tokio::test]
async fn calls_are_authorized_by_resource_and_conditions() {
    let store = Store::open().await;
    let mut attach = allow("iam:AttachUserPolicy", "arn:aws:iam::*:user/team/*");
    attach["Condition"] = json!({
        "ArnEquals": {"iam:PolicyARN": READ_ONLY},
        "IpAddress": {"aws:SourceIp": "192.0.2.0/24"},
        "Bool": {"aws:SecureTransport": "true"},
        "DateLessThan": {"aws:CurrentTime": "2027-01-01T00:00:00Z"},
    });
    let key = store.user("lead", &[attach, allow("s3:*", "*")]).await;
    store
        .root()
        .await
        .create_user("bob", Some("/team/"), &[])
        .await
        .unwrap();
    let write_only = "arn:aws:iam::aws:policy/AmazonS3WriteOnlyAccess";
    for (source, is_secure, user, arn, expected) in [
        ("192.0.2.7", true, "bob", READ_ONLY, "ok"),
        ("192.0.3.7", true, "bob", READ_ONLY, "AccessDenied"),
        ("192.0.2.7", false, "bob", READ_ONLY, "AccessDenied"),
        ("192.0.2.7", true, "bob", write_only, "AccessDenied"),
        ("192.0.2.7", true, "lead", READ_ONLY, "AccessDenied"),
        ("192.0.2.7", true, "missing", READ_ONLY, "AccessDenied"),
    ] {
        let connection = Connection {
            source: source.parse().ok(),
            is_secure,
            ..super::connection()
        };
        let lead = store.session_over(&key, connection).await;
        let result = lead.attach_policy(Holder::User(user), arn).await;
        assert_eq!(code(result), expected, "{source} {is_secure} {user} {arn}");
    }
}

#[tokio::test]
async fn only_administrators_of_the_first_account_enter_other_accounts() {
    let store = Store::open().await;
    let root = store.root().await;
    let (account, key) = root.create_account("films", None).await.unwrap();
    assert_eq!(
        code(root.create_account("Films", None).await),
        "EntityAlreadyExists"
    );
    for (id, expected) in [
        (account.id.to_string().as_str(), "EntityAlreadyExists"),
        ("100000000001", "EntityAlreadyExists"),
        ("12345", "ValidationError"),
    ] {
        assert_eq!(code(root.create_account("lab", Some(id)).await), expected);
    }
    let films = store.session(&key.access_key).await;
    assert_eq!(films.account(), account.id);
    films.create_user("ann", None, &[]).await.unwrap();
    assert_eq!(code(root.get_user("ann").await), "NoSuchEntity");
    assert_eq!(
        code(films.create_account("more", None).await),
        "AccessDenied"
    );
    assert_eq!(code(films.in_account("holdfast").await), "AccessDenied");
    assert_eq!(
        code(films.delete_access_key(None, ROOT.0).await),
        "NoSuchEntity"
    );
    assert_eq!(
        code(films.access_key_last_used(ROOT.0).await),
        "NoSuchEntity"
    );

    let operator = store.user("operator", &[allow("admin:*", "*")]).await;
    let limited = store.session(&operator).await;
    assert_eq!(
        code(limited.create_account("more", None).await),
        "AccessDenied"
    );
    assert_eq!(code(limited.in_account("films").await), "AccessDenied");
    root.attach_policy(Holder::User("operator"), ADMINISTRATOR)
        .await
        .unwrap();
    let administrator = store.session(&operator).await;
    assert_eq!(
        code(administrator.delete_account("films").await),
        "DeleteConflict"
    );
    administrator
        .in_account("films")
        .await
        .unwrap()
        .delete_user("ann")
        .await
        .unwrap();
    administrator.delete_account("films").await.unwrap();
    assert_eq!(store.metadata.key(&key.access_key).await.unwrap(), None);
    assert_eq!(
        code(root.delete_account("holdfast").await),
        "UnmodifiableEntity"
    );
}
