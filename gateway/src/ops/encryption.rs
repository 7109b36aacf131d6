//! How what is written is encrypted, and which key a read needs.
//!
//! What a write follows is chosen once, before its body is read: the request's own words, else its
//! bucket's. A version keeps which kind it is; each blob keeps its own data key, wrapped.
//! So copies that change nothing share the blobs with their keys, and a new master key changes no
//! version.

use futures::FutureExt;
use holdfast_metadata::model::{
    Attributes, Bucket, Encryption as StoredEncryption, KmsEncryption, OpId, Seal, Upload, Version,
};
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::op::{
    AppliedEncryption, BucketEncryption, BucketInput, ETag, KmsRequest, PutBucketEncryptionInput,
    WriteEncryption,
};
use holdfast_sealing::{CustomerKey, DataKey, KeyVerifier, NoKey, NoWrappingKey, UnknownMasterKey};
use holdfast_types::BlobId;

use super::error::{Target, corrupt, unavailable};
use super::{Handler, kms};
use crate::access::KeyUse;
use crate::kms::KmsKeyName;

/// How the bytes of one write are encrypted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Chosen {
    /// Not at all.
    Plain,
    /// By a data key that a master key wraps.
    Server,
    /// By a data key that the customer's key wraps.
    Customer(CustomerKey),
    /// By a data key that this key from the key service wraps.
    Kms(Box<KmsEncryption>, CustomerKey),
}

impl Chosen {
    /// As a version keeps it.
    pub(super) fn stored(&self) -> Option<StoredEncryption> {
        match self {
            Self::Plain => None,
            Self::Server => Some(StoredEncryption::ServerKey),
            Self::Kms(stored, _) => Some(StoredEncryption::Kms(stored.clone())),
            Self::Customer(key) => {
                let KeyVerifier { salt, code } = key.verifier();
                Some(StoredEncryption::CustomerKey { salt, code })
            }
        }
    }

    /// As an answer shows it.
    pub(super) fn shown(&self) -> Option<AppliedEncryption> {
        match self {
            Self::Plain => None,
            Self::Server => Some(AppliedEncryption::ServerKey),
            Self::Kms(stored, _) => Some(kms::shown(stored)),
            Self::Customer(key) => Some(AppliedEncryption::by_customer(key)),
        }
    }

    /// The tag of what was written: its MD5, but where only the customer may know that.
    pub(super) fn etag(&self, write: OpId, md5: &[u8; 16]) -> ETag {
        match self {
            Self::Plain | Self::Server | Self::Kms(..) => ETag::from_md5(md5),
            Self::Customer(key) => ETag::from_md5(&key.etag(write.0.as_bytes(), md5)),
        }
    }

    /// The encryption of copied bytes: those of an encrypted `source` get at least SSE-S3.
    pub(super) const fn for_copy_of(&self, source: Option<&StoredEncryption>) -> &Self {
        match (self, source) {
            (Self::Plain, Some(_)) => &Self::Server,
            _ => self,
        }
    }

    /// Whether bytes that are kept as `stored` says are already as they shall be.
    pub(super) const fn is_as(&self, stored: Option<&StoredEncryption>) -> bool {
        matches!(
            (self, stored),
            (Self::Plain, None) | (Self::Server, Some(StoredEncryption::ServerKey))
        )
    }

    /// A new data key, if there shall be one.
    pub(super) fn data_key(&self) -> Option<DataKey> {
        match self {
            Self::Plain => None,
            Self::Server | Self::Customer(_) | Self::Kms(..) => Some(DataKey::random()),
        }
    }
}

impl Handler {
    /// What a write to a bucket follows.
    ///
    /// # Errors
    /// `AccessDenied` where the bucket refuses customers' keys; those of the key service.
    pub(super) async fn encryption_of_write(
        &self,
        bucket: &Bucket,
        asked: &WriteEncryption,
        object: &Target<'_>,
    ) -> Result<Chosen, S3Error> {
        let says = bucket_encryption(bucket)?;
        let of_bucket = says.as_ref().and_then(|it| it.kms.as_ref());
        let by_kms = |mut asked: KmsRequest| {
            asked.key_id = asked.key_id.or_else(|| of_bucket?.key_id.clone());
            Box::pin(self.new_kms_encryption(asked, object))
        };
        match asked {
            WriteEncryption::Kms(asked) => by_kms(asked.clone()).await,
            // An import: whatever the source used, the bucket's key decides who can read the object.
            WriteEncryption::BucketDefault | WriteEncryption::ServerKey
                if of_bucket.is_some()
                    && self.request.is_internal
                    && self.request.facts.is_server_copy =>
            {
                by_kms(KmsRequest::default()).await
            }
            // Backups and the audit log use a master key: recovery and requests must not depend on the key service.
            WriteEncryption::BucketDefault if of_bucket.is_some() && !self.request.is_internal => {
                by_kms(KmsRequest::default()).await
            }
            WriteEncryption::ServerKey => Ok(Chosen::Server),
            WriteEncryption::CustomerKey(_)
                if says
                    .as_ref()
                    .is_some_and(BucketEncryption::blocks_customer_keys) =>
            {
                Err(S3Error::message(
                    ErrorCode::AccessDenied,
                    "Server-side encryption with customer-provided keys is blocked for this \
                     bucket.",
                ))
            }
            WriteEncryption::CustomerKey(key) => Ok(Chosen::Customer(key.clone())),
            WriteEncryption::BucketDefault if says.as_ref().is_some_and(|says| says.by_default) => {
                Ok(Chosen::Server)
            }
            WriteEncryption::BucketDefault
                if self.compatibility.encrypts_all
                    && (!self.request.is_internal || self.request.facts.is_server_copy) =>
            {
                Ok(Chosen::Server)
            }
            WriteEncryption::BucketDefault => Ok(Chosen::Plain),
        }
    }

    /// The KMS key that a bucket's new objects get by default.
    pub(super) fn default_kms_key(&self, bucket: &Bucket) -> Result<Option<KmsKeyName>, S3Error> {
        let default = bucket_encryption(bucket)?.and_then(|it| it.kms);
        default
            .map(|it| Ok(self.kms_key(it.key_id.as_deref())?.2))
            .transpose()
    }

    /// What a part of an upload follows: as the upload was begun, with the same key.
    ///
    /// # Errors
    /// `InvalidRequest` for another key than the upload's, for none, and for one that it has no use
    /// for.
    pub(super) async fn encryption_of_part(
        &self,
        upload: &Upload,
        key: Option<&CustomerKey>,
        object: &Target<'_>,
    ) -> Result<Chosen, S3Error> {
        self.check_repeated_kms(kms_of(&upload.attributes))?;
        match (&upload.attributes.encryption, key) {
            (Some(StoredEncryption::Kms(stored)), None) => {
                let key = self
                    .stored_kms_key(stored, KeyUse::Encrypt, object)
                    .boxed()
                    .await?;
                Ok(Chosen::Kms(stored.clone(), key))
            }
            (None, None) => Ok(Chosen::Plain),
            (Some(StoredEncryption::ServerKey), None) => Ok(Chosen::Server),
            (None, Some(_)) => Err(S3Error::invalid_request(
                "The multipart upload initiate did not request encryption. Please resend the \
                 request without sending encryption parameters.",
            )),
            (Some(StoredEncryption::CustomerKey { salt, code }), Some(key)) => {
                if key.is_of(&verifier(salt, code)) {
                    Ok(Chosen::Customer(key.clone()))
                } else {
                    Err(S3Error::invalid_request(
                        "The provided encryption parameters did not match the ones used originally.",
                    ))
                }
            }
            (Some(StoredEncryption::CustomerKey { .. }), None)
            | (Some(StoredEncryption::ServerKey | StoredEncryption::Kms(_)), Some(_)) => {
                Err(S3Error::invalid_request(
                    "The multipart upload initiate requested encryption. Subsequent part requests must \
                 include the appropriate encryption parameters.",
                ))
            }
        }
    }

    /// A new data key under the KMS key and the context of an existing object.
    pub(super) async fn with_same_kms_key(
        &self,
        stored: &KmsEncryption,
        object: &Target<'_>,
    ) -> Result<Chosen, S3Error> {
        let (key_id, context) = (Some(stored.key_id.clone()), stored.context.clone());
        self.new_kms_encryption(KmsRequest { key_id, context }, object)
            .boxed()
            .await
    }

    /// The key that a read of a version's content needs, other than a master key. `given` has been checked.
    pub(super) async fn key_of_read(
        &self,
        version: &Version,
        given: Option<&CustomerKey>,
        object: &Target<'_>,
    ) -> Result<Option<CustomerKey>, S3Error> {
        if version.is_at_source() {
            self.authorize_default_key(version, object)?;
        }
        match kms_of(&version.attributes) {
            Some(stored) => self
                .stored_kms_key(stored, KeyUse::Decrypt, object)
                .boxed()
                .await
                .map(Some),
            None => Ok(given.cloned()),
        }
    }

    /// Refuses what no master key can be used for now, before its body is read.
    pub(super) fn check_wrapping(&self, chosen: &Chosen) -> Result<(), S3Error> {
        match chosen {
            Chosen::Server => self
                .keyring
                .wrapping_objects()
                .map(drop)
                .map_err(no_wrapping_key),
            Chosen::Plain | Chosen::Customer(_) | Chosen::Kms(..) => Ok(()),
        }
    }

    /// Wraps the data key of a blob that is about to be published.
    pub(super) fn seal(
        &self,
        chosen: &Chosen,
        blob: BlobId,
        key: &DataKey,
        content_len: u64,
    ) -> Result<Option<Seal>, S3Error> {
        let (master_key, wrapped_key) = match chosen {
            Chosen::Plain => return Ok(None),
            Chosen::Server => {
                let wrapped = self.keyring.wrap(blob.as_bytes(), key);
                let (id, wrapped) = wrapped.map_err(no_wrapping_key)?;
                (Some(id.as_str().to_owned()), wrapped)
            }
            Chosen::Customer(by) | Chosen::Kms(_, by) => (None, by.wrap(blob.as_bytes(), key)),
        };
        Ok(Some(Seal {
            master_key,
            wrapped_key,
            content_len,
        }))
    }

    /// The data key of a blob that is read.
    pub(super) fn unseal(
        &self,
        blob: BlobId,
        seal: &Seal,
        customer: Option<&CustomerKey>,
    ) -> Result<DataKey, Unopened> {
        let (id, wrapped) = (blob.as_bytes(), &seal.wrapped_key);
        let opened = match (&seal.master_key, customer) {
            (Some(master), _) => self.keyring.unwrap(master, id, wrapped)?,
            (None, Some(key)) => key.unwrap(id, wrapped),
            (None, None) => Err(NoKey),
        };
        opened.map_err(|NoKey| Unopened::Row(blob))
    }

    pub(super) async fn put_bucket_encryption(
        &self,
        input: PutBucketEncryptionInput,
    ) -> Result<(), S3Error> {
        if let Some(default) = &input.encryption.kms {
            self.kms_key(default.key_id.as_deref())?;
        }
        if input.encryption.kms.is_none()
            && input.encryption.by_default
            && let Err(error @ NoWrappingKey::Reserved(_)) = self.keyring.wrapping_objects()
        {
            return Err(no_wrapping_key(error));
        }
        let value = serde_json::to_string(&input.encryption).map_err(corrupt)?;
        let name = &input.bucket;
        let set = self
            .metadata
            .set_default_encryption(name.as_str(), Some(value))
            .await;
        set.map_err(|e| Target::bucket(name).error(e))
    }

    pub(super) async fn delete_bucket_encryption(&self, input: BucketInput) -> Result<(), S3Error> {
        let name = &input.bucket;
        let set = self
            .metadata
            .set_default_encryption(name.as_str(), None)
            .await;
        set.map_err(|e| Target::bucket(name).error(e))
    }

    pub(super) async fn get_bucket_encryption(
        &self,
        input: &BucketInput,
    ) -> Result<BucketEncryption, S3Error> {
        let bucket = self.bucket(&input.bucket).await?;
        bucket_encryption(&bucket)?.ok_or_else(|| {
            S3Error::new(ErrorCode::ServerSideEncryptionConfigurationNotFoundError)
                .with("BucketName", input.bucket.as_str())
        })
    }
}

fn no_wrapping_key(error: NoWrappingKey) -> S3Error {
    let refusal = match error {
        // MinIO's code for a server without a KMS key.
        NoWrappingKey::Reserved(_) => S3Error::message(
            ErrorCode::NotImplemented,
            "This store has too few disks to split its master key, so a stolen disk would reveal encrypted objects. \
             To use SSE-S3, start it with MINIO_KMS_SECRET_KEY or HOLDFAST_MASTER_KEYS.",
        ),
        // Another gateway may have the key, so the client retries.
        NoWrappingKey::Missing(_) | NoWrappingKey::Undecided => {
            unavailable("No master key can encrypt this object at the moment. Please retry.")
        }
    };
    refusal.because(error)
}

/// Why a blob's key could not be had.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unopened {
    /// A master key is missing: an operator must bring it back.
    #[error(transparent)]
    MasterKey(#[from] UnknownMasterKey),
    /// The row is not what was written.
    #[error("can't unwrap the data key of blob {0}")]
    Row(BlobId),
}

fn bucket_encryption(bucket: &Bucket) -> Result<Option<BucketEncryption>, S3Error> {
    let stored = bucket.encryption.as_deref();
    stored
        .map(|text| serde_json::from_str(text).map_err(corrupt))
        .transpose()
}

pub(super) fn kms_of(attributes: &Attributes) -> Option<&KmsEncryption> {
    match &attributes.encryption {
        Some(StoredEncryption::Kms(stored)) => Some(stored),
        _ => None,
    }
}

fn verifier(salt: &str, code: &str) -> KeyVerifier {
    KeyVerifier {
        salt: salt.to_owned(),
        code: code.to_owned(),
    }
}

/// Whether a request may see a version, and what it is told of its encryption.
///
/// # Errors
/// `InvalidRequest` without the key that it needs, and with one that it does not; `AccessDenied`
/// with another key.
pub(super) fn check_key(
    version: &Attributes,
    given: Option<&CustomerKey>,
) -> Result<Option<AppliedEncryption>, S3Error> {
    match (&version.encryption, given) {
        (None, None) => Ok(None),
        (Some(StoredEncryption::ServerKey), None) => Ok(Some(AppliedEncryption::ServerKey)),
        (Some(StoredEncryption::Kms(stored)), None) => Ok(Some(kms::shown(stored))),
        (Some(StoredEncryption::CustomerKey { salt, code }), Some(key)) => {
            if key.is_of(&verifier(salt, code)) {
                Ok(Some(AppliedEncryption::by_customer(key)))
            } else {
                Err(S3Error::message(
                    ErrorCode::AccessDenied,
                    "Requests specifying Server Side Encryption with Customer provided keys must \
                     provide the correct secret key.",
                ))
            }
        }
        (Some(StoredEncryption::CustomerKey { .. }), None) => Err(S3Error::invalid_request(
            "The object was stored using a form of Server Side Encryption. The correct parameters \
             must be provided to retrieve the object.",
        )),
        (None | Some(StoredEncryption::ServerKey | StoredEncryption::Kms(_)), Some(_)) => {
            Err(S3Error::invalid_request(
                "The encryption parameters are not applicable to this object.",
            ))
        }
    }
}
