//! Everything that is needed to authenticate and authorize one request, read from one snapshot of
//! the metadata.
//!
//! This *context* is the caller with its policies, and the bucket with its settings. Gateways cache
//! it under a [`Generation`].

pub(crate) mod cache;
pub(crate) mod parsed;
pub(crate) mod query;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_identity::{BucketAccess, Identity, ObjectOwnership, PublicAccessBlock};
use holdfast_sealing::SessionSalt;
use uuid::Uuid;

use super::access::backup_objects::DEFAULT_KEY_PREFIX;
use crate::error::{MetadataError, Result};
use crate::imports::caches::Cache;
use crate::model::{Bucket, Policy};
use crate::sql::Row;

/// A random token that is replaced by every change that could alter a [`Context`].
///
/// Database triggers replace it, so changes made by older releases replace it too. Tokens have no
/// order: only equality means anything.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Generation(Uuid);

/// An SQL expression for the current generation. [`Generation::read`] reads it.
macro_rules! generation_column {
    () => {
        "(SELECT value FROM meta WHERE name = 'context_generation')"
    };
}
pub(crate) use generation_column;

/// A statement that returns the current generation as its only value.
pub(crate) const GENERATION_SQL: &str = concat!("SELECT ", generation_column!());

impl Generation {
    /// The value of [`generation_column!`] in `column`.
    pub(crate) fn read(row: &Row, column: usize) -> Result<Self> {
        Uuid::try_parse(row.str(column)?)
            .map(Self)
            .map_err(|error| MetadataError::Corrupt(format!("meta.context_generation: {error}")))
    }
}

/// The result of [`crate::Metadata::request_context`].
#[derive(Debug, Clone)]
pub struct Context {
    /// Identifies the state of the metadata that the other fields were read from.
    pub generation: Generation,
    /// `None` if no key was given, or if it is unknown, disabled or expired.
    pub caller: Option<Arc<Caller>>,
    /// Whether `caller` is `None` because the key has expired.
    pub key_has_expired: bool,
    /// `None` if no bucket was given, or if it does not exist.
    pub bucket: Option<Arc<BucketContext>>,
}

impl Context {
    /// Removes the caller if its key has expired. Expiry does not change the generation, so every
    /// context that leaves this crate passes through here.
    pub(crate) fn without_expired(mut self, now_ms: u64) -> Self {
        let expired = self
            .caller
            .take_if(|caller| caller.expires_ms.is_some_and(|at_ms| at_ms <= now_ms));
        self.key_has_expired |= expired.is_some();
        self
    }
}

/// A valid access key and its rights.
#[derive(Clone)]
pub struct Caller {
    /// The key's secret. Use [`Caller::signing_secret`].
    pub secret: CallerSecret,
    /// When the key expires.
    pub expires_ms: Option<u64>,
    /// The identity that signs with the key.
    pub identity: Arc<Identity>,
}

/// A key's secret, or the salt that it is derived from.
#[derive(Clone)]
pub enum CallerSecret {
    /// The secret of a permanent key.
    Permanent(String),
    /// The salt from which, together with its token, a session's secret is derived.
    Session(SessionSalt),
}

impl Caller {
    /// Returns the secret that requests with this session token are signed with. Returns `None` if
    /// the token does not match the key: a session needs its own token, and a permanent key must
    /// have none.
    pub fn signing_secret(&self, token: Option<&str>) -> Option<String> {
        match (&self.secret, token) {
            (CallerSecret::Permanent(secret), None) => Some(secret.clone()),
            (CallerSecret::Session(salt), Some(token)) => salt.secret(token),
            _ => None,
        }
    }
}

impl std::fmt::Debug for Caller {
    /// Never shows the secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Caller")
            .field("identity", &self.identity)
            .finish_non_exhaustive()
    }
}

/// A bucket and the settings that requests to it need.
#[derive(Debug, Clone)]
pub struct BucketContext {
    /// The bucket.
    pub bucket: Bucket,
    /// The storage policy that its new objects follow; `None` if that row is missing.
    pub storage_policy: Option<Policy>,
    /// Whether the account that owns it has a quota.
    pub account_has_quota: bool,
    /// The access settings that are in force.
    pub access: BucketAccess,
    /// The bucket policy, byte for byte.
    pub policy_text: Option<String>,
    /// What GetBucketOwnershipControls reports; `None` after they were deleted.
    pub ownership_controls: Option<ObjectOwnership>,
    /// What GetPublicAccessBlock reports; `None` after it was deleted.
    pub public_access_block: Option<PublicAccessBlock>,
    /// The bucket's tags.
    pub tags: BTreeMap<String, String>,
    /// The setting `cors`, as the gateway stored it.
    pub cors: Option<String>,
    /// The website configuration, as the gateway stored it.
    pub website: Option<String>,
    /// Set if the bucket is a cache.
    pub cache: Option<Cache>,
    /// Whether a metadata backup was ever written to the bucket.
    pub holds_backups: bool,
    /// The keys of backups that were given a name. Use [`BucketContext::is_backup`].
    pub backup_keys: BTreeSet<Vec<u8>>,
}

impl BucketContext {
    /// Whether the object with this key may be a metadata backup, which holds the secrets of all
    /// access keys.
    pub fn is_backup(&self, key: &[u8]) -> bool {
        self.holds_backups
            && (key.starts_with(DEFAULT_KEY_PREFIX.as_bytes()) || self.backup_keys.contains(key))
    }
}
