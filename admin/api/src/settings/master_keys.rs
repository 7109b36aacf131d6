//! The API for master keys.
//!
//! A *master key* encrypts the data keys of objects and the secrets of access keys. A *blob* is the
//! stored bytes of one PUT or part.

use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;
use crate::endpoint::route::DeletedView;

endpoints! {
    /// Lists the master keys, without their secrets.
    ListMasterKeys: GET "/admin/v1/master-keys",
        () => MasterKeysView, all_rights();
    /// Creates a master key and uses it from now on. Refused in a cluster.
    RotateMasterKey: POST "/admin/v1/master-keys",
        () => MasterKeyView, created(), all_rights();
    /// Retires an unused master key, or with `lost=accept` a lost one.
    RetireMasterKey(id; lost): DELETE "/admin/v1/master-keys/{id}",
        () => DeletedView, all_rights();
    /// Encrypts the secrets of access keys, and lists the master keys.
    EncryptSecrets: POST "/admin/v1/encrypt-secrets",
        () => MasterKeysView, all_rights();
}

/// All master keys, newest first; missing keys come last.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MasterKeysView {
    /// See [`MasterKeyView`].
    pub keys: Vec<MasterKeyView>,
}

/// A master key, without the key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MasterKeyView {
    /// Its id.
    pub id: String,
    /// `newest`: it wraps new data keys. `opens`: it only unwraps. `waiting`: it wraps as soon as
    /// all gateways and workers have it. `retired`: it is no longer used. `missing`: this process
    /// lacks it, although it may wrap data keys.
    pub state: String,
    /// When it was created, if known.
    pub made_ms: Option<u64>,
    /// How many blobs' keys it wraps.
    pub blobs: u64,
    /// Whether `blobs` is only a lower bound.
    pub or_more: bool,
    /// How many secrets of access keys it encrypts.
    pub secrets: u64,
    /// Whether objects of a restore point may need it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub kept_for_restore_point: bool,
    /// The gateways and workers of a cluster that do not have it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lacked_by: Vec<String>,
}
