//! The secrets of access keys under master keys.

use std::assert_matches;

use holdfast_metadata::cluster::{ClusterProcess, ProcessRole};
use holdfast_metadata::identity::{IamChange, PlainReason, SecretFault};
use holdfast_metadata::model::AccessKey;
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_sealing::{Keyring, MasterKey};
use uuid::Uuid;

use super::iam::change;
use super::notifications::webhook;
use super::world::World;

super::on_both! {
    plain_secrets_are_encrypted_and_follow_the_master_key,
    the_root_key_needs_no_master_key,
    the_secrets_of_webhooks_are_encrypted_after_the_upgrade,
    a_stopped_process_without_the_master_key_keeps_secrets_plain,
}

const READ_ONLY: &str = r#"{"read_only":true}"#;

fn key(id: &str, description: &str) -> AccessKey {
    AccessKey::root(id, format!("secret of {id}"), description, 1)
}

/// Creates a master key and makes it the wrapping key.
pub(crate) async fn rotate(metadata: &Metadata, keyring: &Keyring) -> String {
    let master = MasterKey::random(0);
    let id = master.id().to_string();
    metadata
        .register_master_keys(vec![id.clone()])
        .await
        .unwrap();
    keyring.add(master);
    keyring.set_wrapping_key(Some(id.clone()));
    id
}

async fn secret(metadata: &Metadata, id: &str) -> Result<Option<String>, MetadataError> {
    let context = metadata.request_context(Some(id), None).await?;
    Ok(context
        .caller
        .and_then(|caller| caller.signing_secret(None)))
}

async fn plain_secrets_are_encrypted_and_follow_the_master_key(world: World) {
    let (metadata, keyring) = (&world.metadata, Keyring::shared([]));
    metadata.use_keyring(keyring.clone());
    let limited = AccessKey {
        policy: Some(READ_ONLY.to_owned()),
        ..key("LIMITED", "")
    };
    let disabled = AccessKey {
        disabled: true,
        ..key("OFF", "")
    };
    let before = [limited, disabled, key("PLAIN", "")];
    for key in before.clone() {
        metadata.create_key(key).await.unwrap();
    }
    // There is no master key yet.
    assert_eq!(metadata.reseal_secrets().await.unwrap(), 0);
    assert_eq!(metadata.keys().await.unwrap(), before);
    let report = metadata.secrets_report().await.unwrap();
    assert_eq!(report.plain, Some((3, PlainReason::MasterKeyNotShared)));

    let old = rotate(metadata, &keyring).await;
    assert_eq!(metadata.reseal_secrets().await.unwrap(), 3);
    let after = before.map(|key| AccessKey {
        secret_key: String::new(),
        ..key
    });
    assert_eq!(metadata.keys().await.unwrap(), after, "rights are kept");
    assert_eq!(secret(metadata, "OFF").await.unwrap(), None);
    let enable = IamChange::SetKeyDisabled {
        access_key: "OFF".to_owned(),
        disabled: false,
    };
    change(&world, vec![enable]).await.unwrap();
    metadata.create_key(key("NEW", "")).await.unwrap();
    assert_eq!(metadata.key("NEW").await.unwrap().unwrap().secret_key, "");

    let new = rotate(metadata, &keyring).await;
    assert!(!metadata.retire_master_key(&old).await.unwrap());
    assert_eq!(metadata.reseal_secrets().await.unwrap(), 4);
    assert_eq!(metadata.reseal_secrets().await.unwrap(), 0);
    assert!(metadata.retire_master_key(&old).await.unwrap());
    assert!(keyring.remove(&old.parse().unwrap()));
    for id in ["LIMITED", "OFF", "PLAIN", "NEW"] {
        let expected = Some(format!("secret of {id}"));
        assert_eq!(secret(metadata, id).await.unwrap(), expected);
    }

    // A process that lacks the master key neither reads a secret nor stores one in the clear.
    keyring.set_wrapping_key(None);
    assert!(keyring.remove(&new.parse().unwrap()));
    let error = metadata.key_secret("NEW").await.unwrap_err();
    assert!(error.to_string().contains(&new), "{error}");
    assert_eq!(metadata.secrets_report().await.unwrap().unreadable.len(), 4);
    let refused = metadata.create_key(key("LATE", "")).await;
    assert_matches!(
        refused,
        Err(MetadataError::Secret(SecretFault::NoMasterKey(_)))
    );
}

async fn the_secrets_of_webhooks_are_encrypted_after_the_upgrade(world: World) {
    let (metadata, keyring) = (&world.metadata, Keyring::shared([]));
    metadata.use_keyring(keyring.clone());
    let first = async || metadata.webhooks().await.unwrap().remove(0);
    let old = rotate(metadata, &keyring).await;
    let mut broker = webhook("zeta");
    broker.detail.url = "nats://broker.example/events".to_owned();

    // Release 0.23.0 may still run. It reads only tokens in the clear, and knows no brokers.
    metadata.create_webhook(webhook("hook")).await.unwrap();
    assert_eq!(metadata.reseal_secrets().await.unwrap(), 0);
    let refused = metadata.create_webhook(broker.clone()).await;
    assert_matches!(refused, Err(MetadataError::Conflict(_)));

    assert!(metadata.finish_upgrade().await.unwrap());
    metadata.create_webhook(broker).await.unwrap();
    assert_eq!(metadata.reseal_secrets().await.unwrap(), 1);
    let new = rotate(metadata, &keyring).await;
    assert!(!metadata.retire_master_key(&old).await.unwrap());
    assert_eq!(metadata.reseal_secrets().await.unwrap(), 2);
    assert!(metadata.retire_master_key(&old).await.unwrap());
    assert!(keyring.remove(&old.parse().unwrap()));

    let mut moved = first().await;
    (moved.detail.url, moved.secrets) = ("https://other.example/".to_owned(), None);
    metadata.update_webhook(moved.clone()).await.unwrap();
    assert_eq!(first().await.secrets, webhook("hook").secrets);

    // Without its master key a secret can't be read, and a new one replaces it.
    rotate(metadata, &keyring).await;
    assert!(keyring.remove(&new.parse().unwrap()));
    assert_eq!(first().await.secrets, None);
    for secrets in [webhook("hook").secrets, Some(Default::default())] {
        moved.secrets = secrets;
        metadata.update_webhook(moved.clone()).await.unwrap();
        assert_eq!(first().await, moved);
    }
}

async fn the_root_key_needs_no_master_key(world: World) {
    let (metadata, keyring) = (&world.metadata, Keyring::shared([]));
    let root = key("ROOT", "root");
    metadata.use_keyring(keyring.clone());
    metadata.use_root_key(root.clone());
    let lost = rotate(metadata, &keyring).await;
    metadata.enable_secret_encryption().await.unwrap();
    assert!(metadata.set_root_key(root.clone(), false).await.unwrap());
    metadata.create_key(key("OTHER", "")).await.unwrap();
    keyring.set_wrapping_key(None);
    assert!(keyring.remove(&lost.parse().unwrap()));
    let own = Some(root.secret_key.clone());
    assert_eq!(secret(metadata, "ROOT").await.unwrap(), own);
    assert!(secret(metadata, "OTHER").await.is_err());

    // Another process changes the secret. This one must not accept the former secret, nor bring it back.
    let next = AccessKey::root("ROOT", "the next secret", "root", 2);
    assert!(metadata.set_root_key(next, false).await.unwrap());
    let refused = secret(metadata, "ROOT").await;
    assert_matches!(
        refused,
        Err(MetadataError::Secret(SecretFault::RootNotShared(_)))
    );
    assert!(!metadata.set_root_key(root.clone(), false).await.unwrap());

    assert!(metadata.set_root_key(root, true).await.unwrap());
    let new = rotate(metadata, &keyring).await;
    assert_eq!(metadata.reseal_secrets().await.unwrap(), 1);
    let uses = metadata.master_keys().await.unwrap();
    assert!(uses.iter().any(|it| it.key == new && it.secrets == 1));
    assert_eq!(secret(metadata, "ROOT").await.unwrap(), own);
}

pub(crate) fn process(number: u128, role: ProcessRole, keys: &[&str]) -> ClusterProcess {
    ClusterProcess {
        id: Uuid::from_u128(number),
        role,
        name: format!("p{number}"),
        version: "0.6.0".to_owned(),
        admin_address: String::new(),
        accepts_peer_tls: false,
        region: None,
        reaches: Vec::new(),
        storage: Default::default(),
        audit_failure: None,
        kms_failure: None,
        provider_failures: Vec::new(),
        slow_database: None,
        service: Default::default(),
        https: None,
        master_keys: Some(keys.iter().map(|&key| key.to_owned()).collect()),
    }
}

async fn a_stopped_process_without_the_master_key_keeps_secrets_plain(world: World) {
    let (metadata, keyring) = (&world.metadata, Keyring::shared([]));
    metadata.use_keyring(keyring.clone());
    let master = rotate(metadata, &keyring).await;
    metadata.enable_secret_encryption().await.unwrap();
    let stays_plain = async |reason| {
        assert_eq!(metadata.reseal_secrets().await.unwrap(), 0);
        let report = metadata.secrets_report().await.unwrap();
        assert_eq!(report.plain, Some((1, reason)));
    };
    let worker = process(1, ProcessRole::Worker, &[&master]);
    metadata.announce(worker).await.unwrap();
    let root = key("ROOT", "root");
    metadata.use_root_key(root.clone());
    metadata.set_root_key(root, false).await.unwrap();
    metadata.create_key(key("KEY", "")).await.unwrap();
    stays_plain(PlainReason::NoGateway).await;

    let with_key = process(2, ProcessRole::Gateway, &[&master]);
    let without = process(3, ProcessRole::Gateway, &[]);
    metadata.announce(with_key).await.unwrap();
    metadata.announce(without.clone()).await.unwrap();
    metadata.enable_secret_encryption().await.unwrap();
    stays_plain(PlainReason::MasterKeyNotShared).await;
    metadata.leave(without.id).await.unwrap();
    stays_plain(PlainReason::MasterKeyWasNotShared).await;

    metadata.enable_secret_encryption().await.unwrap();
    assert_eq!(metadata.reseal_secrets().await.unwrap(), 1);
}
