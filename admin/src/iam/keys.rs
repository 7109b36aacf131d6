//! Handlers that list, create, import and delete access keys. Lists never include the secrets.

use std::collections::HashMap;

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::route::DeletedView;
use holdfast_admin_api::iam::keys::{CreateKey, KeyView, KeysView, NewKeyView};
use holdfast_iam::check_description;
pub use holdfast_iam::{KeyPair, ROOT_KEY_DESCRIPTION};
use holdfast_identity::KeyPolicy;
use holdfast_metadata::MetadataError;
use holdfast_metadata::identity::IamUser;
use holdfast_metadata::model::{AccessKey, RateLimit, RateLimited};
use holdfast_s3::name::BucketName;

use crate::buckets::rate_limits::rate_limit_view;
use crate::catalog::Catalog;
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, deleted, handlers};

handlers!(Catalog: list, create, delete);

impl Catalog {
    pub(crate) async fn key_view(&self, key: AccessKey, limit: RateLimit) -> Reply<KeyView> {
        let rate_refused = self.rate_refused(RateLimited::Key, &key.access_key);
        let user = match &key.user {
            // The id is shown if the user was deleted after the key was read.
            Some(id) => {
                let user = self.metadata.iam_by_id::<IamUser>(id).await?;
                Some(user.map_or_else(|| id.clone(), |user| user.name))
            }
            None => None,
        };
        let policy = key.policy.as_deref();
        Ok(KeyView {
            may: summary_of_rights(&key),
            policy: policy.and_then(|text| serde_json::from_str(text).ok()),
            rate_limit: rate_limit_view(limit),
            rate_refused,
            root: is_root(&key, &self.facts.root_access_key),
            account: key.account.to_string(),
            user,
            expires_ms: key.expires_ms,
            access_key: key.access_key,
            description: key.description,
            created_ms: key.created_ms,
            disabled: key.disabled,
        })
    }
}

fn summary_of_rights(key: &AccessKey) -> String {
    match (key.limit(), &key.user) {
        (Some(limit), _) => limit.to_string(),
        (None, Some(_)) => "as its user".to_owned(),
        (None, None) if key.account.is_first() => "all".to_owned(),
        (None, None) => "all of its account".to_owned(),
    }
}

async fn list(catalog: &Catalog, _: &Call<api::ListKeys>) -> Reply<KeysView> {
    let keys = catalog.metadata.keys().await?;
    let limits = catalog.metadata.all_rate_limits().await?;
    let limits: HashMap<&str, RateLimit> = limits
        .iter()
        .filter(|limit| limit.of == RateLimited::Key)
        .map(|limit| (limit.name.as_str(), limit.limit))
        .collect();
    let mut views = Vec::with_capacity(keys.len());
    for key in keys {
        let limit = limits.get(key.access_key.as_str()).copied();
        views.push(catalog.key_view(key, limit.unwrap_or_default()).await?);
    }
    Ok(KeysView { keys: views })
}

async fn create(catalog: &Catalog, call: &Call<api::CreateKey>) -> Reply<NewKeyView> {
    let request: CreateKey = call.body()?;
    let pair = match (request.access_key, request.secret_key) {
        (None, None) => KeyPair::generate(),
        (Some(access_key), Some(secret_key)) => KeyPair::import(access_key, secret_key)?,
        _ => {
            return Err(AdminError::invalid(
                "give both access_key and secret_key to import a key pair, or neither to \
                 generate one",
            ));
        }
    };
    check_description(&request.description)?;
    let policy = policy_of(request.s3_only, request.read_only, &request.buckets)?;
    if let Some(policy) = &policy {
        refuse_backup_readers(catalog, policy).await?;
    }
    let policy =
        policy.map(|policy| serde_json::to_string(&policy).expect("a policy is plain data"));
    let creator = &call.identity()?.access_key_id;
    let bounds = catalog
        .iam_session(call.caller()?, None)
        .await?
        .key_bounds()
        .await?;
    let row = AccessKey {
        policy,
        expires_ms: bounds.expires_ms,
        ..AccessKey::root(
            &pair.access_key,
            &pair.secret_key,
            request.description,
            catalog.clock.now_ms(),
        )
    };
    match catalog.metadata.create_key(row).await {
        Ok(()) => {
            tracing::info!(access_key = pair.access_key, by = %creator, "created an access key");
            call.caller()?
                .trail
                .detail(format!("created access key {}", pair.access_key));
            Ok(NewKeyView {
                access_key: pair.access_key,
                secret_key: pair.secret_key,
            })
        }
        Err(MetadataError::Exists(_)) => Err(AdminError::conflict(format!(
            "access key {} already exists",
            pair.access_key
        ))),
        Err(error) => Err(error.into()),
    }
}

/// Refuses a new key whose policy would let it read a metadata backup, which contains the secrets
/// of all keys.
async fn refuse_backup_readers(catalog: &Catalog, policy: &KeyPolicy) -> Result<(), AdminError> {
    for backup in catalog.metadata.backups().await? {
        let object = backup.place.strip_prefix("s3://").unwrap_or_default();
        let bucket = object.split('/').next().unwrap_or_default();
        if !bucket.is_empty() && policy.reads(bucket) {
            return Err(AdminError::conflict(format!(
                "the bucket {bucket} holds a backup of the metadata, which contains the secrets \
                 of all keys: limit the key to other buckets with --bucket, or delete {} and \
                 then run `holdfast admin metadata backups forget {}`",
                backup.place,
                backup.id.simple()
            )));
        }
    }
    Ok(())
}

async fn delete(catalog: &Catalog, call: &Call<api::DeleteKey>) -> Reply<DeletedView> {
    let access_key = call.params.key.as_str();
    let key = catalog.metadata.key(access_key).await?;
    if key.is_some_and(|key| is_root(&key, &catalog.facts.root_access_key)) {
        return Err(AdminError::conflict(
            "this is the root key, which is recreated at every start: change it with \
             HOLDFAST_ACCESS_KEY and HOLDFAST_SECRET_KEY",
        ));
    }
    catalog.metadata.delete_key(access_key).await?;
    tracing::info!(access_key, "an access key was removed");
    deleted(access_key)
}

/// Returns whether `key` is this process's root key, or a root key that another process of the
/// cluster has set since.
fn is_root(key: &AccessKey, root_access_key: &str) -> bool {
    key.has_root_owner()
        && (key.access_key == root_access_key || key.description == ROOT_KEY_DESCRIPTION)
}

/// Builds the policy of a limited key. A key without limits has no policy and may do everything.
fn policy_of(
    s3_only: bool,
    read_only: bool,
    buckets: &[String],
) -> Result<Option<KeyPolicy>, AdminError> {
    if !s3_only && !read_only && buckets.is_empty() {
        return Ok(None);
    }
    let parse = |name: &String| {
        BucketName::parse(name)
            .map_err(|_| AdminError::invalid(format!("`{name}` is not a valid bucket name")))
    };
    let buckets = buckets.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
    let names: Vec<&str> = buckets.iter().map(BucketName::as_str).collect();
    Ok(Some(KeyPolicy::new(read_only, &names)))
}
