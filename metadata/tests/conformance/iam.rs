//! Accounts, users, groups, policies and keys, and the identities that requests get from them.

use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_identity::{Account, AccountId, Identity, KeyLimit, builtin};
use holdfast_metadata::MetadataError;
use holdfast_metadata::identity::{
    AccountRecord, IamChange, IamGroup, IamUser, InlinePolicy, ManagedPolicy, PolicyVersion,
};
use holdfast_metadata::model::AccessKey;

use super::invariants;
use super::world::{START_MS, World};

super::on_both! {
    a_key_has_the_policies_of_its_user_and_groups,
    a_change_is_refused_whole,
    only_root_keys_of_the_first_account_are_root_keys,
    records_are_found_and_listed_without_regard_to_case,
}

const READ: &str = r#"{"Statement":{"Effect":"Allow","Action":"s3:GetObject","Resource":"*"}}"#;
const DENY: &str = r#"{"Statement":{"Effect":"Deny","Action":"s3:*","Resource":"*"}}"#;
const ARN: &str = "arn:aws:iam::100000000001:policy/p";

pub(crate) fn second_account() -> AccountRecord {
    AccountRecord {
        id: AccountId::parse("200000000002").unwrap(),
        canonical_id: "ab".repeat(32),
        name: "Second".to_owned(),
        created_ms: 1,
    }
}

pub(crate) async fn change(world: &World, changes: Vec<IamChange>) -> Result<(), MetadataError> {
    let version = world.metadata.iam_version().await.unwrap();
    world.metadata.change_iam(version, changes).await
}

fn user(id: &str, name: &str) -> IamUser {
    IamUser {
        id: id.to_owned(),
        account: AccountId::FIRST,
        name: name.to_owned(),
        path: "/".to_owned(),
        created_ms: 1,
        tags: BTreeMap::from([("team".to_owned(), "film".to_owned())]),
    }
}

fn policy(default_version: u32) -> IamChange {
    IamChange::PutPolicy(ManagedPolicy {
        id: "P".to_owned(),
        account: AccountId::FIRST,
        name: "p".to_owned(),
        path: "/".to_owned(),
        arn: ARN.to_owned(),
        description: String::new(),
        default_version,
        last_version: default_version,
        created_ms: 1,
        updated_ms: 1,
        tags: BTreeMap::new(),
    })
}

fn version(number: u32, document: &str) -> IamChange {
    IamChange::PutPolicyVersion {
        policy_id: "P".to_owned(),
        version: PolicyVersion {
            number,
            document: document.to_owned(),
            created_ms: 1,
        },
    }
}

fn attach(holder: &str, arn: &str) -> IamChange {
    IamChange::Attach {
        holder_id: holder.to_owned(),
        policy_arn: arn.to_owned(),
    }
}

fn inline(holder: &str, document: &str) -> IamChange {
    IamChange::PutInlinePolicy {
        holder_id: holder.to_owned(),
        policy: InlinePolicy {
            name: "own".to_owned(),
            document: document.to_owned(),
        },
    }
}

fn key_of(id: &str, user: &str) -> AccessKey {
    AccessKey {
        user: Some(user.to_owned()),
        ..AccessKey::root(id, "secret", "root", 1)
    }
}

async fn identity(world: &World, key: &str) -> Option<Arc<Identity>> {
    let context = world
        .metadata
        .request_context(Some(key), None)
        .await
        .unwrap();
    context.caller.map(|caller| Arc::clone(&caller.identity))
}

async fn a_key_has_the_policies_of_its_user_and_groups(world: World) {
    let metadata = &world.metadata;
    let group = IamGroup {
        id: "G".to_owned(),
        account: AccountId::FIRST,
        name: "staff".to_owned(),
        path: "/".to_owned(),
        created_ms: 1,
    };
    let read_only = &builtin::find("read-only").unwrap().arn;
    let changes = vec![
        IamChange::PutUser(user("U", "ann")),
        IamChange::PutGroup(group.clone()),
        IamChange::AddMember {
            group_id: "G".to_owned(),
            user_id: "U".to_owned(),
        },
        policy(1),
        version(1, READ),
        attach("U", ARN),
        attach("G", ARN),
        attach("G", read_only),
        inline("U", READ),
        inline("G", "unreadable"),
        IamChange::CreateKey(key_of("K", "U")),
    ];
    change(&world, changes).await.unwrap();
    let ann = identity(&world, "K").await.unwrap();
    assert_eq!(ann.arn(), "arn:aws:iam::100000000001:user/ann");
    let found: Vec<_> = ann
        .policies
        .iter()
        .map(|it| (it.source.as_str(), it.document.has_deny()))
        .collect();
    let expected = [
        (ARN, false),
        (read_only.as_str(), false),
        ("inline policy own of group staff", true),
        ("inline policy own of user ann", false),
    ];
    assert_eq!(found, expected);
    let explained = metadata.user_identity("U").await.unwrap().unwrap();
    assert_eq!(explained.policies, ann.policies);
    assert!(
        Arc::ptr_eq(&explained.policies[0].document, &ann.policies[0].document),
        "parsed once"
    );
    assert_eq!(
        metadata.groups_of_user("U").await.unwrap(),
        std::slice::from_ref(&group)
    );
    assert_eq!(
        metadata.group_members("G", None, 9).await.unwrap(),
        [user("U", "ann")]
    );
    let holders = metadata.policy_holders::<IamGroup>(AccountId::FIRST, ARN, None, 9);
    assert_eq!(holders.await.unwrap(), [group]);
    assert_eq!(
        metadata
            .attachment_count(AccountId::FIRST, ARN)
            .await
            .unwrap(),
        2
    );
    assert_eq!(metadata.attached_policies("U").await.unwrap(), [ARN]);
    assert_eq!(
        metadata.inline_policies("U").await.unwrap()[0].document,
        READ
    );

    change(&world, vec![version(2, DENY), policy(2)])
        .await
        .unwrap();
    assert!(
        identity(&world, "K").await.unwrap().policies[0]
            .document
            .has_deny()
    );
    assert_eq!(metadata.policy_versions("P").await.unwrap().len(), 2);

    let deletions = vec![
        IamChange::DeleteGroup("G".to_owned()),
        IamChange::DeletePolicy("P".to_owned()),
    ];
    change(&world, deletions).await.unwrap();
    assert_eq!(identity(&world, "K").await.unwrap().policies.len(), 1);
    change(&world, vec![IamChange::DeleteUser("U".to_owned())])
        .await
        .unwrap();
    assert_eq!(identity(&world, "K").await, None);
    invariants::check(&world).await;
}

async fn a_change_is_refused_whole(world: World) {
    let metadata = &world.metadata;
    let stale = metadata.iam_version().await.unwrap();
    metadata
        .create_key(AccessKey::root("R", "s", "", 1))
        .await
        .unwrap();
    let ann = IamChange::PutUser(user("U", "ann"));
    let refused = metadata.change_iam(stale, vec![ann.clone()]).await;
    assert_matches!(refused, Err(MetadataError::IamConflict));

    let second = second_account();
    let foreign = AccessKey {
        account: second.id,
        ..key_of("K", "U")
    };
    for (last, message) in [
        (
            IamChange::PutUser(user("V", "ANN")),
            "the user already exists",
        ),
        (policy(1), "no such default policy version"),
        (attach("U", ARN), "no such policy"),
        (attach("U", "read-only"), "no such policy"),
        (inline("X", READ), "no such user or group"),
        (IamChange::CreateKey(foreign), "no such user"),
        (
            IamChange::DeleteAccount(AccountId::FIRST),
            "the first account can't be deleted or renamed",
        ),
        (
            IamChange::PutAccount(AccountRecord {
                name: "HOLDFAST".to_owned(),
                ..second.clone()
            }),
            "the account already exists",
        ),
    ] {
        let changes = vec![IamChange::PutAccount(second.clone()), ann.clone(), last];
        assert_eq!(
            change(&world, changes).await.unwrap_err().to_string(),
            message
        );
    }
    assert_eq!(
        metadata
            .iam_count::<IamUser>(AccountId::FIRST)
            .await
            .unwrap(),
        0
    );
    assert_eq!(metadata.account(second.id).await.unwrap(), None);
}

async fn only_root_keys_of_the_first_account_are_root_keys(world: World) {
    let (metadata, second) = (&world.metadata, second_account());
    let root = |id: &str| AccessKey::root(id, "secret", "root", 1);
    let keys = [
        AccessKey {
            expires_ms: Some(START_MS + 1000),
            ..root("EXPIRING")
        },
        AccessKey {
            account: second.id,
            ..root("OTHER")
        },
        AccessKey {
            policy: Some(READ.to_owned()),
            ..key_of("USER", "U")
        },
    ];
    let mut changes = vec![
        IamChange::PutAccount(second.clone()),
        IamChange::PutUser(user("U", "ann")),
    ];
    changes.extend(keys.clone().map(IamChange::CreateKey));
    change(&world, changes).await.unwrap();
    assert_eq!(metadata.keys().await.unwrap(), keys);
    assert!(!keys.iter().any(AccessKey::is_unlimited_root));
    invariants::check(&world).await;

    let set = metadata.set_root_key(root("ROOT"), false);
    assert!(set.await.unwrap());
    assert_eq!(
        metadata.keys().await.unwrap().len(),
        4,
        "the description retires no other key"
    );
    assert_eq!(
        metadata
            .keys_of(AccountId::FIRST, None)
            .await
            .unwrap()
            .len(),
        2
    );
    assert!(identity(&world, "ROOT").await.unwrap().is_cluster_root());
    assert_eq!(
        identity(&world, "OTHER").await.unwrap().account,
        second.account()
    );
    let limit = identity(&world, "USER").await.unwrap().key_limit.clone();
    assert_matches!(limit, Some(KeyLimit::Policy(_)));

    assert!(identity(&world, "EXPIRING").await.is_some());
    world.clock.advance_ms(1000);
    assert_eq!(identity(&world, "EXPIRING").await, None);
    let context = metadata.request_context(Some("EXPIRING"), None).await;
    assert!(context.unwrap().key_has_expired);

    let limited = AccessKey {
        policy: Some(READ.to_owned()),
        ..root("LIMITED")
    };
    metadata.create_key(limited).await.unwrap();
    for key in ["ROOT", "LIMITED", "USER"] {
        let before = identity(&world, key).await;
        for disabled in [true, false] {
            let access_key = key.to_owned();
            change(
                &world,
                vec![IamChange::SetKeyDisabled {
                    access_key,
                    disabled,
                }],
            )
            .await
            .unwrap();
            assert_eq!(
                identity(&world, key).await,
                before.clone().filter(|_| !disabled)
            );
        }
    }
    change(&world, vec![IamChange::DeleteAccount(second.id)])
        .await
        .unwrap();
    assert_eq!(identity(&world, "OTHER").await, None);
    invariants::check(&world).await;
}

async fn records_are_found_and_listed_without_regard_to_case(world: World) {
    let (metadata, first, second) = (&world.metadata, AccountId::FIRST, second_account());
    let users = [
        user("1", "ann"),
        user("2", "Bob"),
        IamUser {
            path: "/ops/".to_owned(),
            ..user("3", "cy")
        },
    ];
    let mut changes = users.clone().map(IamChange::PutUser).to_vec();
    changes.push(IamChange::PutAccount(second.clone()));
    changes.push(IamChange::PutUser(IamUser {
        account: second.id,
        ..user("4", "ann")
    }));
    change(&world, changes).await.unwrap();

    let list = |path, after, limit| metadata.iam_list::<IamUser>(first, path, after, limit);
    assert_eq!(list("/", None, 2).await.unwrap(), users[..2]);
    assert_eq!(list("", Some("BOB"), 2).await.unwrap(), users[2..]);
    assert_eq!(list("/ops", None, 9).await.unwrap(), users[2..]);
    assert_eq!(
        metadata.iam_by_name(first, "bOB").await.unwrap(),
        Some(users[1].clone())
    );
    assert_eq!(
        metadata
            .iam_by_name::<IamUser>(first, "b\0b")
            .await
            .unwrap(),
        None
    );
    assert_eq!(metadata.iam_by_id::<IamGroup>("1").await.unwrap(), None);

    let accounts = metadata.accounts(None, 9).await.unwrap();
    assert_eq!(accounts[0].account(), Account::first());
    assert_eq!(
        metadata.account_by_name("SECOND").await.unwrap().as_ref(),
        Some(&second)
    );
    let by_id = metadata.account_by_canonical_id(&second.canonical_id).await;
    assert_eq!(by_id.unwrap(), Some(second));
}
