//! Server-side encryption settings in requests and responses.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_sealing::CustomerKey;
use md5::{Digest, Md5};
use serde::{Deserialize, Serialize};

use crate::name::BucketName;

/// The encryption requested for a new object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum WriteEncryption {
    /// The request specifies none, so the bucket's default applies.
    #[default]
    BucketDefault,
    /// `AES256`: encrypted with keys that the store manages (SSE-S3).
    ServerKey,
    /// Encrypted with this key, which the client must send again for every read (SSE-C).
    CustomerKey(CustomerKey),
    /// `aws:kms`: encrypted with a key from the key management service (SSE-KMS).
    Kms(KmsRequest),
}

/// The parameters of SSE-KMS.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KmsRequest {
    /// The key id as the client wrote it. `None` for the default key.
    pub key_id: Option<String>,
    /// The encryption context.
    pub context: BTreeMap<String, String>,
}

impl WriteEncryption {
    /// Returns the customer's key, if there is one.
    pub const fn customer_key(&self) -> Option<&CustomerKey> {
        match self {
            Self::CustomerKey(key) => Some(key),
            Self::BucketDefault | Self::ServerKey | Self::Kms(_) => None,
        }
    }
}

/// An object's encryption, as reported in responses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AppliedEncryption {
    /// Encrypted with keys that the store manages (SSE-S3).
    ServerKey,
    /// Encrypted with the key in the request (SSE-C).
    CustomerKey {
        /// The key's MD5 in Base64, as the client sent it with the key.
        key_md5: String,
    },
    /// Encrypted with a key from the key management service (SSE-KMS).
    Kms {
        /// The key id, as the request or the bucket's default named it.
        key_id: String,
        /// The encryption context as Base64 of JSON, if there is one.
        context: Option<String>,
    },
}

impl AppliedEncryption {
    /// Describes encryption with this customer key.
    pub fn by_customer(key: &CustomerKey) -> Self {
        Self::CustomerKey {
            key_md5: STANDARD.encode(Md5::digest(key.bytes())),
        }
    }
}

/// A bucket's encryption configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketEncryption {
    /// Whether objects are encrypted on the server if their request specifies no encryption.
    pub by_default: bool,
    /// Set if that default is `aws:kms`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kms: Option<KmsDefault>,
    /// `BucketKeyEnabled`. It is stored and returned but has no effect, because objects always
    /// share keys from the key management service.
    pub bucket_key: bool,
    /// `BlockedEncryptionTypes` as given, or `None` if the element was absent.
    pub blocked: Option<BlockedEncryption>,
}

/// A bucket's SSE-KMS default.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KmsDefault {
    /// `KMSMasterKeyID`. `None` for the server's default key.
    pub key_id: Option<String>,
}

/// The kind of encryption that a bucket refuses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum BlockedEncryption {
    /// `NONE`: no kind is refused.
    Nothing,
    /// `SSE-C`: writes with a customer's key.
    CustomerKeys,
}

impl BucketEncryption {
    /// Returns whether writes with a customer's key are refused.
    pub fn blocks_customer_keys(&self) -> bool {
        self.blocked == Some(BlockedEncryption::CustomerKeys)
    }
}

/// PutBucketEncryption.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutBucketEncryptionInput {
    /// The bucket.
    pub bucket: BucketName,
    /// The new configuration.
    pub encryption: BucketEncryption,
}
