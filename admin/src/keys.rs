//! Access keys: listed without their secrets, made or imported, removed.

mod pair;

use std::collections::HashMap;

use holdfast_gateway::s3::name::BucketName;
use holdfast_gateway::s3::permission::KeyPolicy;
use holdfast_metadata::MetadataError;
use holdfast_metadata::model::{AccessKey, RateLimit, RateLimited};
use serde::{Deserialize, Serialize};

use crate::Admin;
use crate::error::AdminError;
use crate::rate_limits::{RateLimitNow, RateLimitView};
use crate::route::{Answered, Asked, Route, created, deleted, ok, routes};

pub use self::pair::{KeyPair, KeyRuleBroken, ROOT_KEY_DESCRIPTION};

pub(crate) const ROUTES: &[Route] = routes![
    GET "/admin/v1/keys" => list,
    POST "/admin/v1/keys" => create,
    DELETE "/admin/v1/keys/{key}" => delete,
];

/// `GET /admin/v1/keys`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeysView {
    /// All keys.
    pub keys: Vec<KeyView>,
}

/// An access key. Secrets are shown once, when they are made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyView {
    /// Its public half.
    pub access_key: String,
    /// What it is for.
    pub description: String,
    /// When it was made, in milliseconds since 1970.
    pub created_ms: u64,
    /// Whether requests signed with it are refused.
    pub disabled: bool,
    /// Whether it is the root key, which comes from the environment or the data folder.
    pub root: bool,
    /// What it may do of S3, as a policy document; without one it may do everything, and use the
    /// admin API.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<serde_json::Value>,
    /// The same in a few words.
    #[serde(default)]
    pub may: String,
    /// How much is let through in a second.
    #[serde(default)]
    pub rate_limit: RateLimitView,
    /// Requests that this limit has refused since the server started or the limit was set.
    #[serde(default)]
    pub rate_refused: u64,
}

impl KeyView {
    pub(crate) fn new(key: AccessKey, rate: RateLimitNow, root_access_key: &str) -> Self {
        let policy = key.policy.as_deref();
        let may = match policy.map(serde_json::from_str::<KeyPolicy>) {
            None => "all".to_owned(),
            Some(Ok(policy)) => policy.to_string(),
            Some(Err(_)) => "nothing: its policy can't be read".to_owned(),
        };
        Self {
            may,
            policy: policy.and_then(|text| serde_json::from_str(text).ok()),
            rate_limit: rate.limit.into(),
            rate_refused: rate.refused,
            root: is_root(&key, root_access_key),
            access_key: key.access_key,
            description: key.description,
            created_ms: key.created_ms,
            disabled: key.disabled,
        }
    }
}

/// The body of `POST /admin/v1/keys`: both halves to import a pair, none to have one made.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct CreateKey {
    /// The public half.
    pub access_key: Option<String>,
    /// The secret half.
    pub secret_key: Option<String>,
    /// What it is for.
    pub description: String,
    /// Whether it is for S3 alone, and not for the admin API; so is each key with one of the limits
    /// below.
    #[serde(skip_serializing_if = "is_default")]
    pub s3_only: bool,
    /// Whether it may only read.
    #[serde(skip_serializing_if = "is_default")]
    pub read_only: bool,
    /// The buckets that it is for; without any, all are.
    #[serde(skip_serializing_if = "is_default")]
    pub buckets: Vec<String>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The answer to `POST /admin/v1/keys`: the only one that holds a secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewKeyView {
    /// The public half.
    pub access_key: String,
    /// The secret half.
    pub secret_key: String,
}

async fn list(admin: &Admin, _: &Asked) -> Answered {
    let keys = admin.metadata.keys().await?;
    let limits = admin.metadata.all_rate_limits().await?;
    let limits: HashMap<&str, RateLimit> = limits
        .iter()
        .filter(|limit| limit.of == RateLimited::Key)
        .map(|limit| (limit.name.as_str(), limit.limit))
        .collect();
    let view = |key: AccessKey| {
        let name = key.access_key.as_str();
        let limit = limits.get(name).copied().unwrap_or_default();
        let limit = admin.rate_limit_now(RateLimited::Key, name, limit);
        KeyView::new(key, limit, &admin.facts.root_access_key)
    };
    ok(&KeysView {
        keys: keys.into_iter().map(view).collect(),
    })
}

async fn create(admin: &Admin, asked: &Asked) -> Answered {
    let asked: CreateKey = asked.body()?;
    let pair = match (asked.access_key, asked.secret_key) {
        (None, None) => KeyPair::generate(),
        (Some(access_key), Some(secret_key)) => KeyPair::import(access_key, secret_key)?,
        _ => {
            return Err(AdminError::invalid(
                "give both access_key and secret_key to import a pair, or none to have one made",
            ));
        }
    };
    pair::check_description(&asked.description)?;
    let policy = policy_of(asked.s3_only, asked.read_only, &asked.buckets)?;
    if let Some(policy) = &policy {
        refuse_readers_of_backups(admin, policy).await?;
    }
    let policy =
        policy.map(|policy| serde_json::to_string(&policy).expect("a policy is plain data"));
    let row = AccessKey {
        access_key: pair.access_key.clone(),
        secret_key: pair.secret_key.clone(),
        description: asked.description,
        created_ms: admin.clock.now_ms(),
        disabled: false,
        policy,
    };
    match admin.metadata.create_key(row).await {
        Ok(()) => {
            tracing::info!(access_key = pair.access_key, "an access key was made");
            created(&NewKeyView {
                access_key: pair.access_key,
                secret_key: pair.secret_key,
            })
        }
        Err(MetadataError::Exists(_)) => Err(AdminError::exists(format!(
            "there is an access key {} already",
            pair.access_key
        ))),
        Err(error) => Err(error.into()),
    }
}

/// Refuses a key with limits that could read all others out of a backup of the metadata.
async fn refuse_readers_of_backups(admin: &Admin, policy: &KeyPolicy) -> Result<(), AdminError> {
    for backup in admin.metadata.backups().await? {
        let object = backup.place.strip_prefix("s3://").unwrap_or_default();
        let bucket = object.split('/').next().unwrap_or_default();
        if !bucket.is_empty() && policy.reads(bucket) {
            return Err(AdminError::exists(format!(
                "the bucket {bucket} has a backup of the metadata, and in it the secrets of all \
                 keys: limit the key to other buckets with --bucket, or delete {} and then say \
                 `holdfast admin metadata backups forget {}`",
                backup.place,
                backup.id.simple()
            )));
        }
    }
    Ok(())
}

async fn delete(admin: &Admin, asked: &Asked) -> Answered {
    let access_key = asked.at("key");
    let key = admin.metadata.key(access_key).await?;
    if key.is_some_and(|key| is_root(&key, &admin.facts.root_access_key)) {
        return Err(AdminError::exists(
            "this is the root key, which would come back at the next start: change it with \
             HOLDFAST_ACCESS_KEY and HOLDFAST_SECRET_KEY",
        ));
    }
    admin.metadata.delete_key(access_key).await?;
    tracing::info!(access_key, "an access key was removed");
    deleted(access_key)
}

/// Whether it is the root key of this process, or the one that another process of the cluster has set since.
fn is_root(key: &AccessKey, root_access_key: &str) -> bool {
    key.access_key == root_access_key || key.description == ROOT_KEY_DESCRIPTION
}

/// What a key gets that is to have limits; without any it has no policy and may do everything.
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
            .map_err(|_| AdminError::invalid(format!("`{name}` can't be a bucket's name")))
    };
    let buckets = buckets.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
    Ok(Some(KeyPolicy::new(read_only, &buckets)))
}
