//! Access settings of buckets and objects, and the generation of request contexts.

use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_identity::{
    Account, AccountId, Acl, BucketAccess, CannedAcl, ObjectAccess, ObjectOwnership,
    PublicAccessBlock,
};
use holdfast_metadata::MetadataError;
use holdfast_metadata::command::CreateBucket;
use holdfast_metadata::identity::{
    AccessRefusal, BucketAccessChange as Change, BucketContext, Generation, IamChange, Initiator,
    NewBucketAccess, SetObjectAcl,
};
use holdfast_metadata::model::{AccessKey, Bucket, VersionSelector, Versioning};

use super::iam::{change, second_account};
use super::world::{START_MS, World, complete_of, create_of};

super::on_both! {
    the_block_and_the_ownership_controls_guard_changes,
    settings_that_an_older_release_deleted_stay_in_force,
    a_bucket_belongs_to_its_account,
    an_acl_changes_nothing_else_of_a_version,
    only_changes_of_a_context_replace_the_generation,
    a_backup_stays_protected_after_it_is_forgotten,
}

const PUBLIC: &str = " {\"Statement\": {\"Effect\": \"Allow\", \"Principal\": \"*\",\r\n\
                      \"Action\": \"s3:GetObject\", \"Resource\": \"arn:aws:s3:::b/*\"}}\n";

fn public_acl() -> Acl {
    CannedAcl::PublicRead.acl(&Account::first(), &Account::first())
}

fn allow_acls() -> Change {
    Change::All(vec![
        Change::Block(None),
        Change::Ownership(Some(ObjectOwnership::ObjectWriter)),
    ])
}

async fn context(world: &World, bucket: &str) -> Arc<BucketContext> {
    let context = world.metadata.request_context(None, Some(bucket)).await;
    context.unwrap().bucket.unwrap()
}

async fn generation(world: &World) -> Generation {
    world
        .metadata
        .request_context(Some("K"), Some("b"))
        .await
        .unwrap()
        .generation
}

fn refusal<T: std::fmt::Debug>(result: Result<T, MetadataError>) -> AccessRefusal {
    match result {
        Err(MetadataError::Refused(refusal)) => refusal,
        other => panic!("{other:?}"),
    }
}

async fn the_block_and_the_ownership_controls_guard_changes(world: World) {
    let bucket = world.bucket("b").await;
    let set = |change| world.metadata.change_bucket_access(bucket.id, change);
    let publish = || Change::Policy(Some(PUBLIC.to_owned()));
    let new = context(&world, "b").await;
    assert_eq!(
        (&new.bucket, &new.access),
        (&bucket, &BucketAccess::private(Account::first()))
    );
    assert_eq!(new.storage_policy.as_ref().unwrap().name, "standard");

    assert_eq!(
        refusal(set(publish()).await),
        AccessRefusal::PublicPolicyBlocked
    );
    assert_eq!(
        refusal(set(Change::Acl(public_acl())).await),
        AccessRefusal::AclsDisabled
    );
    let both = Change::All(vec![Change::Ownership(None), Change::Acl(public_acl())]);
    assert_eq!(refusal(set(both).await), AccessRefusal::PublicAclBlocked);
    assert_eq!(context(&world, "b").await.access, new.access);

    let website = Change::Website(Some("site".to_owned()));
    let all = vec![allow_acls(), publish(), Change::Acl(public_acl()), website];
    set(Change::All(all)).await.unwrap();
    let open = context(&world, "b").await;
    assert_eq!(open.policy_text.as_deref(), Some(PUBLIC));
    assert_eq!(
        (open.public_access_block, open.access.block),
        (None, PublicAccessBlock::NONE)
    );
    assert_eq!(
        (&open.access.acl, open.website.as_deref()),
        (&public_acl(), Some("site"))
    );
    let expect = |policy: Option<&str>| Change::Expect {
        policy: policy.map(str::to_owned),
        block: PublicAccessBlock::NONE,
    };
    set(expect(Some(PUBLIC))).await.unwrap();
    assert_matches!(set(expect(None)).await, Err(MetadataError::IamConflict));
    let enforce = Change::Ownership(Some(ObjectOwnership::BucketOwnerEnforced));
    assert_eq!(refusal(set(enforce).await), AccessRefusal::AclGrantsOthers);

    world.metadata.delete_bucket("b").await.unwrap();
    world.bucket("b").await;
    assert_matches!(set(allow_acls()).await, Err(MetadataError::NoSuchBucket));
    assert_eq!(context(&world, "b").await.access, new.access);
}

async fn settings_that_an_older_release_deleted_stay_in_force(world: World) {
    world.bucket("b").await;
    for name in ["ownership_controls", "public_access_block"] {
        let deleted = Some("\"deleted\"".to_owned());
        world
            .metadata
            .set_bucket_setting("b", name, deleted)
            .await
            .unwrap();
    }
    let found = context(&world, "b").await;
    assert_eq!(
        (found.ownership_controls, found.public_access_block),
        (None, None)
    );
    assert_eq!(found.access, BucketAccess::private(Account::first()));
}

async fn create(world: &World, access: NewBucketAccess) -> Result<Bucket, MetadataError> {
    let create = CreateBucket {
        name: "theirs".to_owned(),
        policy: "standard".to_owned(),
        location: None,
        object_lock: false,
        settings: BTreeMap::new(),
        access,
    };
    world.metadata.make_bucket(create).await
}

async fn a_bucket_belongs_to_its_account(world: World) {
    let (metadata, second) = (&world.metadata, second_account());
    let ours = world.bucket("b").await;
    let access = NewBucketAccess {
        owner: second.id,
        ..NewBucketAccess::default()
    };
    assert_matches!(
        create(&world, access.clone()).await,
        Err(MetadataError::NotFound("account"))
    );
    change(&world, vec![IamChange::PutAccount(second.clone())])
        .await
        .unwrap();
    let public = NewBucketAccess {
        acl: Some(public_acl()),
        ..access.clone()
    };
    assert_eq!(
        refusal(create(&world, public).await),
        AccessRefusal::AclGrantsOthers
    );
    let theirs = create(&world, access).await.unwrap();

    assert_eq!(
        context(&world, "theirs").await.access,
        BucketAccess::private(second.account())
    );
    assert_eq!(metadata.buckets("", None, 9).await.unwrap().len(), 2);
    assert_eq!(
        metadata.buckets_of(second.id, "", None, 9).await.unwrap(),
        [theirs]
    );
    assert_eq!(
        metadata
            .buckets_of(AccountId::FIRST, "", None, 9)
            .await
            .unwrap(),
        [ours]
    );

    let delete = || change(&world, vec![IamChange::DeleteAccount(second.id)]);
    assert_eq!(refusal(delete().await), AccessRefusal::AccountHasBuckets);
    metadata.delete_bucket("theirs").await.unwrap();
    delete().await.unwrap();
}

async fn an_acl_changes_nothing_else_of_a_version(world: World) {
    let metadata = &world.metadata;
    let bucket = world.bucket("b").await;
    let mut create = create_of("b", "k");
    let initiator = Initiator {
        id: "arn".to_owned(),
        display_name: "ann".to_owned(),
    };
    create.attributes.initiator = Some(initiator);
    create.attributes.access = Some(ObjectAccess::private(Account::first()));
    let upload = metadata.create_upload(create).await.unwrap();
    let part = world.part("b", &upload, 1, 10).await;
    metadata
        .complete_upload(complete_of("b", &upload, &[&part]))
        .await
        .unwrap();
    let mut version = world.current(&bucket, "k").await.unwrap();
    assert_eq!(version.attributes.access, upload.attributes.access);
    assert_eq!(version.attributes.initiator, None);

    let set = SetObjectAcl {
        bucket: bucket.id,
        key: b"k".to_vec(),
        version: VersionSelector::Current,
        expected: Some(version.uid),
        access: ObjectAccess {
            owner: Account::first(),
            acl: public_acl(),
        },
    };
    assert_eq!(
        refusal(metadata.set_object_acl(set.clone()).await),
        AccessRefusal::AclsDisabled
    );
    metadata
        .change_bucket_access(bucket.id, allow_acls())
        .await
        .unwrap();
    world.clock.advance_ms(5000);
    metadata.set_object_acl(set.clone()).await.unwrap();
    version.attributes.access = Some(set.access.clone());
    assert_eq!(world.current(&bucket, "k").await.unwrap(), version);

    world.copy(&version, "b", "copy").await.unwrap();
    assert_eq!(
        world
            .current(&bucket, "copy")
            .await
            .unwrap()
            .attributes
            .access,
        None
    );
    world.put("b", "k", 10, "newer").await;
    assert_matches!(
        metadata.set_object_acl(set).await,
        Err(MetadataError::SourceChanged)
    );
}

async fn only_changes_of_a_context_replace_the_generation(world: World) {
    let metadata = &world.metadata;
    let mut seen = vec![generation(&world).await];
    let bucket = world.bucket("b").await;
    seen.push(generation(&world).await);
    metadata
        .create_key(AccessKey::root("K", "s", "", 1))
        .await
        .unwrap();
    seen.push(generation(&world).await);

    world.put("b", "k", 10, "e").await;
    let version = world.current(&bucket, "k").await.unwrap();
    world.copy(&version, "b", "copy").await.unwrap();
    world.delete("b", "k").await;
    let upload = world.upload("b", "k").await;
    let part = world.part("b", &upload, 1, 10).await;
    metadata
        .complete_upload(complete_of("b", &upload, &[&part]))
        .await
        .unwrap();
    metadata.record_key_use("K", "s3");
    let recorded = async {
        loop {
            if let Some(used) = metadata.key_use("K").await.unwrap() {
                return used;
            }
            tokio::task::yield_now().await;
        }
    };
    let used = tokio::time::timeout(Duration::from_secs(30), recorded)
        .await
        .unwrap();
    assert_eq!((used.used_ms, used.service.as_str()), (START_MS, "s3"));
    assert_eq!(seen.last(), Some(&generation(&world).await));

    metadata
        .set_versioning("b", Versioning::Enabled)
        .await
        .unwrap();
    seen.push(generation(&world).await);
    metadata
        .set_bucket_setting("b", "cors", Some("[]".to_owned()))
        .await
        .unwrap();
    seen.push(generation(&world).await);
    assert_eq!(context(&world, "b").await.cors.as_deref(), Some("[]"));
    metadata.delete_key("K").await.unwrap();
    seen.push(generation(&world).await);
    assert_eq!(metadata.key_use("K").await.unwrap(), None);
    assert!(seen.windows(2).all(|pair| pair[0] != pair[1]), "{seen:?}");
}

async fn a_backup_stays_protected_after_it_is_forgotten(world: World) {
    let metadata = &world.metadata;
    world.bucket("b").await;
    world.bucket("b2").await;
    let begun = metadata.begin_backup("s3://b/my/image", Duration::from_secs(60));
    let backup = begun.await.unwrap();
    assert!(context(&world, "b").await.is_backup(b"my/image"));
    metadata.finish_backup(backup.id, 10).await.unwrap();
    metadata.forget_backup(backup.id).await.unwrap();
    let found = context(&world, "b").await;
    assert!(found.is_backup(b"my/image") && found.is_backup(b"holdfast-metadata-1.image"));
    assert!(!found.is_backup(b"my/image2"));
    assert!(!context(&world, "b2").await.holds_backups);
}
