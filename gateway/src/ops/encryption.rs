//! Chooses the encryption of writes, and finds the key that a read needs.
//!
//! A write's encryption is chosen once, before its body is read: from the request's headers, or
//! else from the bucket's default. A version records the kind of encryption, and each blob stores
//! its own wrapped data key. Copies with unchanged encryption can therefore share blobs and their
//! keys, and a new master key changes no version.
//!
//! A *blob* is the stored body of one PUT or part. Its *seal* is its wrapped data key and the id of
//! the master key that wraps it.

pub(crate) mod kms;

use futures::FutureExt;
use holdfast_metadata::model::{
    Attributes, Bucket, Encryption as StoredEncryption, KmsEncryption, OpId, Seal, Upload, Version,
};
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::op::{
    AppliedEncryption, BucketEncryption, BucketInput, ETag, KmsRequest, PutBucketEncryptionInput,
    WriteEncryption,
};
use holdfast_sealing::{
    CustomerKey, DataKey, KeyVerifier, NoWrappingKey, UnknownMasterKey, UnwrapError,
};
use holdfast_types::BlobId;

use super::Handler;
use super::error::{Target, corrupt, unavailable};
use crate::access::KeyUse;
use crate::kms::KmsKeyName;

/// How the bytes of one write are encrypted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ChosenEncryption {
    /// No encryption.
    Plain,
    /// SSE-S3: a master key wraps the data key.
    Server,
    /// SSE-C: the customer's key wraps the data key.
    Customer(CustomerKey),
    /// SSE-KMS: this key from the key service wraps the data key.
    Kms(Box<KmsEncryption>, CustomerKey),
}

impl ChosenEncryption {
    /// Returns the form that is stored with a version.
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

    /// Returns the form that a response reports.
    pub(super) fn shown(&self) -> Option<AppliedEncryption> {
        match self {
            Self::Plain => None,
            Self::Server => Some(AppliedEncryption::ServerKey),
            Self::Kms(stored, _) => Some(kms::shown(stored)),
            Self::Customer(key) => Some(AppliedEncryption::by_customer(key)),
        }
    }

    /// Returns the ETag of the written data. It is the MD5, except with SSE-C, where the MD5 must
    /// stay secret.
    pub(super) fn etag(&self, write: OpId, md5: &[u8; 16]) -> ETag {
        match self {
            Self::Plain | Self::Server | Self::Kms(..) => ETag::from_md5(md5),
            Self::Customer(key) => ETag::from_md5(&key.etag(write.0.as_bytes(), md5)),
        }
    }

    /// Returns the encryption of a copy. A copy of an encrypted `source` gets at least SSE-S3.
    pub(super) const fn for_copy_of(&self, source: Option<&StoredEncryption>) -> &Self {
        match (self, source) {
            (Self::Plain, Some(_)) => &Self::Server,
            _ => self,
        }
    }

    /// Whether data with the encryption `stored` already matches this choice, and so can be shared.
    pub(super) const fn matches_stored(&self, stored: Option<&StoredEncryption>) -> bool {
        matches!(
            (self, stored),
            (Self::Plain, None) | (Self::Server, Some(StoredEncryption::ServerKey))
        )
    }

    /// Generates a data key, unless the write is unencrypted.
    pub(super) fn data_key(&self) -> Option<DataKey> {
        match self {
            Self::Plain => None,
            Self::Server | Self::Customer(_) | Self::Kms(..) => Some(DataKey::random()),
        }
    }
}

impl Handler {
    /// Chooses the encryption of a write to a bucket.
    ///
    /// # Errors
    /// `AccessDenied` if the bucket blocks SSE-C, and the errors of the key service.
    pub(super) async fn encryption_of_write(
        &self,
        bucket: &Bucket,
        requested: &WriteEncryption,
        object: &Target<'_>,
    ) -> Result<ChosenEncryption, S3Error> {
        let bucket_default = bucket_encryption(bucket)?;
        let bucket_kms = bucket_default.as_ref().and_then(|it| it.kms.as_ref());
        let kms_encryption = |mut requested: KmsRequest| {
            requested.key_id = requested.key_id.or_else(|| bucket_kms?.key_id.clone());
            Box::pin(self.new_kms_encryption(requested, object))
        };
        match requested {
            WriteEncryption::Kms(requested) => kms_encryption(requested.clone()).await,
            // An object that is imported from another S3 service gets the bucket's KMS key,
            // whatever encryption the source used, so that this key controls access to it.
            WriteEncryption::BucketDefault | WriteEncryption::ServerKey
                if bucket_kms.is_some()
                    && self.request.is_internal
                    && self.request.facts.is_server_copy =>
            {
                kms_encryption(KmsRequest::default()).await
            }
            // Internal writes (backups and the audit log) skip this arm and use a master key,
            // because recovery and requests must not depend on the key service.
            WriteEncryption::BucketDefault if bucket_kms.is_some() && !self.request.is_internal => {
                kms_encryption(KmsRequest::default()).await
            }
            WriteEncryption::ServerKey => Ok(ChosenEncryption::Server),
            WriteEncryption::CustomerKey(_)
                if bucket_default
                    .as_ref()
                    .is_some_and(BucketEncryption::blocks_customer_keys) =>
            {
                Err(S3Error::message(
                    ErrorCode::AccessDenied,
                    "Server-side encryption with customer-provided keys is blocked for this \
                     bucket.",
                ))
            }
            WriteEncryption::CustomerKey(key) => Ok(ChosenEncryption::Customer(key.clone())),
            WriteEncryption::BucketDefault
                if bucket_default
                    .as_ref()
                    .is_some_and(|bucket_default| bucket_default.by_default) =>
            {
                Ok(ChosenEncryption::Server)
            }
            WriteEncryption::BucketDefault
                if self.compatibility.encrypts_all
                    && (!self.request.is_internal || self.request.facts.is_server_copy) =>
            {
                Ok(ChosenEncryption::Server)
            }
            WriteEncryption::BucketDefault => Ok(ChosenEncryption::Plain),
        }
    }

    /// Returns the default KMS key for a bucket's new objects.
    pub(super) fn default_kms_key(&self, bucket: &Bucket) -> Result<Option<KmsKeyName>, S3Error> {
        let default = bucket_encryption(bucket)?.and_then(|it| it.kms);
        default
            .map(|it| Ok(self.kms_key(it.key_id.as_deref())?.2))
            .transpose()
    }

    /// Returns the encryption of a part, which uses the same kind and key as its upload.
    ///
    /// # Errors
    /// `InvalidRequest` if the SSE-C key is wrong or missing, or is sent for an upload without
    /// SSE-C.
    pub(super) async fn encryption_of_part(
        &self,
        upload: &Upload,
        key: Option<&CustomerKey>,
        object: &Target<'_>,
    ) -> Result<ChosenEncryption, S3Error> {
        self.check_repeated_kms(kms_of(&upload.attributes))?;
        match (&upload.attributes.encryption, key) {
            (Some(StoredEncryption::Kms(stored)), None) => {
                let key = self
                    .stored_kms_key(stored, KeyUse::Encrypt, object)
                    .boxed()
                    .await?;
                Ok(ChosenEncryption::Kms(stored.clone(), key))
            }
            (None, None) => Ok(ChosenEncryption::Plain),
            (Some(StoredEncryption::ServerKey), None) => Ok(ChosenEncryption::Server),
            (None, Some(_)) => Err(S3Error::invalid_request(
                "The multipart upload initiate did not request encryption. Please resend the \
                 request without sending encryption parameters.",
            )),
            (Some(StoredEncryption::CustomerKey { salt, code }), Some(key)) => {
                if key.matches_verifier(&verifier(salt, code)) {
                    Ok(ChosenEncryption::Customer(key.clone()))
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

    /// Returns an encryption with the KMS key and context of an existing object.
    pub(super) async fn with_same_kms_key(
        &self,
        stored: &KmsEncryption,
        object: &Target<'_>,
    ) -> Result<ChosenEncryption, S3Error> {
        let (key_id, context) = (Some(stored.key_id.clone()), stored.context.clone());
        self.new_kms_encryption(KmsRequest { key_id, context }, object)
            .boxed()
            .await
    }

    /// Returns the SSE-C or SSE-KMS key that is needed to read a version. `given` is the request's
    /// SSE-C key, which the caller must have validated.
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

    /// Fails an SSE-S3 write before its body is read if no master key is currently usable.
    pub(super) fn check_wrapping(&self, chosen: &ChosenEncryption) -> Result<(), S3Error> {
        match chosen {
            ChosenEncryption::Server => self
                .keyring
                .wrapping_key_for_objects()
                .map(drop)
                .map_err(no_wrapping_key),
            ChosenEncryption::Plain | ChosenEncryption::Customer(_) | ChosenEncryption::Kms(..) => {
                Ok(())
            }
        }
    }

    /// Wraps the data key of a blob that is about to be committed to the metadata.
    pub(super) fn seal(
        &self,
        chosen: &ChosenEncryption,
        blob: BlobId,
        key: &DataKey,
        content_len: u64,
    ) -> Result<Option<Seal>, S3Error> {
        let (master_key, wrapped_key) = match chosen {
            ChosenEncryption::Plain => return Ok(None),
            ChosenEncryption::Server => {
                let wrapped = self.keyring.wrap(blob.as_bytes(), key);
                let (id, wrapped) = wrapped.map_err(no_wrapping_key)?;
                (Some(id.as_str().to_owned()), wrapped)
            }
            ChosenEncryption::Customer(wrapping_key) | ChosenEncryption::Kms(_, wrapping_key) => {
                (None, wrapping_key.wrap(blob.as_bytes(), key))
            }
        };
        Ok(Some(Seal {
            master_key,
            wrapped_key,
            content_len,
        }))
    }

    /// Unwraps the data key of a blob for reading.
    pub(super) fn unseal(
        &self,
        blob: BlobId,
        seal: &Seal,
        customer: Option<&CustomerKey>,
    ) -> Result<DataKey, UnwrapKeyError> {
        let (id, wrapped) = (blob.as_bytes(), &seal.wrapped_key);
        let opened = match (&seal.master_key, customer) {
            (Some(master), _) => self.keyring.unwrap(master, id, wrapped)?,
            (None, Some(key)) => key.unwrap(id, wrapped),
            (None, None) => Err(UnwrapError),
        };
        opened.map_err(|UnwrapError| UnwrapKeyError::Row(blob))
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
            && let Err(error @ NoWrappingKey::Reserved(_)) = self.keyring.wrapping_key_for_objects()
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

/// Why a blob's data key could not be unwrapped.
#[derive(Debug, thiserror::Error)]
pub(super) enum UnwrapKeyError {
    /// A master key is missing. An operator must restore it.
    #[error(transparent)]
    MasterKey(#[from] UnknownMasterKey),
    /// The blob's metadata row is corrupt.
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

/// Checks a request's SSE-C key against a version, and returns the encryption to report.
///
/// # Errors
/// `InvalidRequest` if a required key is missing or an unneeded key is sent. `AccessDenied` if the
/// key is wrong.
pub(super) fn check_key(
    version: &Attributes,
    given: Option<&CustomerKey>,
) -> Result<Option<AppliedEncryption>, S3Error> {
    match (&version.encryption, given) {
        (None, None) => Ok(None),
        (Some(StoredEncryption::ServerKey), None) => Ok(Some(AppliedEncryption::ServerKey)),
        (Some(StoredEncryption::Kms(stored)), None) => Ok(Some(kms::shown(stored))),
        (Some(StoredEncryption::CustomerKey { salt, code }), Some(key)) => {
            if key.matches_verifier(&verifier(salt, code)) {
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
