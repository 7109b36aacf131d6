//! SSE-KMS: selects an object's KMS key, authorizes its use, and fetches the object key from the
//! key service.
//!
//! The *object key* is stored with the version, wrapped by the KMS key. It in turn wraps the keys
//! that encrypt the data.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_metadata::model::{KmsEncryption, Version};
use holdfast_s3::error::S3Error;
use holdfast_s3::header;
use holdfast_s3::op::{AppliedEncryption, KmsRequest};
use holdfast_sealing::CustomerKey;

use super::ChosenEncryption;
use crate::access::{KeyUse, authorize_key_use, has_key_rights_by_object};
use crate::kms::{Kms, KmsError, KmsKeyName};
use crate::ops::Handler;
use crate::ops::error::{Target, unavailable};

/// How long `holdfast admin status` reports a failure. A later success does not clear it, because
/// other keys or key versions may still fail.
const FAILURE_REPORT_TTL: Duration = Duration::from_secs(300);

impl Handler {
    /// Returns the key service, and the id and name of the key that `key_id` or the server's
    /// default selects.
    pub(super) fn kms_key(
        &self,
        key_id: Option<&str>,
    ) -> Result<(&Arc<Kms>, String, KmsKeyName), S3Error> {
        let kms = self.kms.as_ref().ok_or_else(|| {
            S3Error::not_implemented(
                "aws:kms needs a key service, and this server has none in [kms]",
            )
        })?;
        let is_alias = key_id.is_some_and(KmsKeyName::is_default_alias);
        let key_id = key_id.filter(|_| !is_alias).or(kms.default_key()).ok_or_else(|| {
            let message = if is_alias {
                "alias/aws/s3 selects the server's default key, and it has none. Set kms.default_key, or name a key."
            } else {
                "aws:kms needs a key id, because neither the bucket nor the server has a default key."
            };
            S3Error::invalid_argument(message, header::KMS_KEY_ID.as_str(), "")
        })?;
        Ok((kms, key_id.to_owned(), key_name(key_id)?))
    }

    /// Returns the SSE-KMS encryption for a new object or upload.
    pub(super) async fn new_kms_encryption(
        &self,
        requested: KmsRequest,
        object: &Target<'_>,
    ) -> Result<ChosenEncryption, S3Error> {
        let (kms, key_id, name) = self.kms_key(requested.key_id.as_deref())?;
        self.authorize_key(KeyUse::Encrypt, &name, &requested.context, object)?;
        let key = kms
            .object_key(&name, None)
            .await
            .map_err(|error| match error {
                KmsError::NoSuchKey(_) => {
                    let message = format!("The key service has no key named {name}.");
                    S3Error::invalid_argument(message, header::KMS_KEY_ID.as_str(), &key_id)
                }
                // The operator chose the server's default key. So a denial for that key is not the
                // client's error: it gets a 503, and is reported in the status.
                KmsError::Denied(_) if kms.default_key().and_then(KmsKeyName::of_id).as_ref() != Some(&name) => {
                    let message = format!("The key service has no key named {name} that this server may use. Check the name.");
                    S3Error::invalid_argument(message, header::KMS_KEY_ID.as_str(), &key_id).because(error)
                }
                KmsError::Rejected(_) => {
                    let message = format!("The key service can't make data keys with key {name}. Use a symmetric key without derivation.");
                    S3Error::invalid_argument(message, header::KMS_KEY_ID.as_str(), &key_id).because(error)
                }
                other => self.key_failed(&name, other),
            })?;
        let plain = key.plain.for_context(&context_json(&requested.context));
        let stored = KmsEncryption {
            key_id,
            key_name: name.to_string(),
            context: requested.context,
            wrapped: key.wrapped.clone(),
        };
        Ok(ChosenEncryption::Kms(Box::new(stored), plain))
    }

    /// Returns the key that wraps the data keys of an existing object or upload.
    pub(super) async fn stored_kms_key(
        &self,
        stored: &KmsEncryption,
        usage: KeyUse,
        object: &Target<'_>,
    ) -> Result<CustomerKey, S3Error> {
        let name = key_name(&stored.key_name)?;
        self.authorize_key(usage, &name, &stored.context, object)?;
        let Some(kms) = &self.kms else {
            self.metrics
                .kms_requests
                .with_label_values(&["error"])
                .inc();
            return Err(self.key_failed(
                &name,
                KmsError::Unavailable("this process has no [kms] in its configuration".to_owned()),
            ));
        };
        let key = kms.object_key(&name, Some(&stored.wrapped)).await;
        let key = key.map_err(|error| self.key_failed(&name, error))?;
        Ok(key.plain.for_context(&context_json(&stored.context)))
    }

    /// Authorizes the KMS key for both names of a rename. A rename uses no key, but must not bypass
    /// a policy condition on the object's ARN.
    pub(crate) fn authorize_renamed_key(
        &self,
        stored: &KmsEncryption,
        from: &Target<'_>,
        to: &Target<'_>,
    ) -> Result<(), S3Error> {
        if self
            .request
            .identity()
            .is_some_and(has_key_rights_by_object)
        {
            let name = key_name(&stored.key_name)?;
            self.authorize_key(KeyUse::Decrypt, &name, &stored.context, from)?;
            self.authorize_key(KeyUse::Encrypt, &name, &stored.context, to)?;
        }
        Ok(())
    }

    /// Authorizes a read of an object whose data is still in the S3 service that the bucket is
    /// being imported from. The caller needs permission for the KMS key that the object will get on
    /// import.
    pub(super) fn authorize_default_key(
        &self,
        version: &Version,
        object: &Target<'_>,
    ) -> Result<(), S3Error> {
        let loaded = self
            .request
            .bucket
            .iter()
            .chain(&self.request.source_bucket);
        for context in loaded.filter(|it| it.bucket.id == version.bucket) {
            if let Some(name) = self.default_kms_key(&context.bucket)? {
                self.authorize_key(KeyUse::Decrypt, &name, &BTreeMap::new(), object)?;
            }
        }
        Ok(())
    }

    /// Rejects a part whose headers specify SSE-KMS, unless its upload uses SSE-KMS with the same
    /// key.
    pub(super) fn check_repeated_kms(&self, upload: Option<&KmsEncryption>) -> Result<(), S3Error> {
        let headers = self.request.facts.headers();
        if headers.get(&header::ENCRYPTION)? != Some("aws:kms") {
            return Ok(());
        }
        let requested_key = headers
            .get(&header::KMS_KEY_ID)?
            .map(|id| match KmsKeyName::is_default_alias(id) {
                true => self.kms_key(Some(id)).map(|(_, _, name)| name),
                false => key_name(id),
            })
            .transpose()?;
        match upload {
            Some(upload) if requested_key.is_none_or(|it| it.as_str() == upload.key_name) => Ok(()),
            _ => Err(S3Error::invalid_request(
                "The provided encryption parameters did not match the ones used originally.",
            )),
        }
    }

    fn key_failed(&self, name: &KmsKeyName, error: KmsError) -> S3Error {
        self.kms_failure
            .record(format!("key {name}: {error}"), FAILURE_REPORT_TTL);
        failure(name, error)
    }

    fn authorize_key(
        &self,
        usage: KeyUse,
        name: &KmsKeyName,
        context: &BTreeMap<String, String>,
        object: &Target<'_>,
    ) -> Result<(), S3Error> {
        authorize_key_use(
            &self.request,
            usage,
            &name.arn(self.region.as_str()),
            context,
            object.object_arn().as_deref(),
        )
    }
}

/// Converts stored SSE-KMS settings to the form that a response reports.
pub(crate) fn shown(stored: &KmsEncryption) -> AppliedEncryption {
    AppliedEncryption::Kms {
        key_id: stored.key_id.clone(),
        context: (!stored.context.is_empty())
            .then(|| STANDARD.encode(context_json(&stored.context))),
    }
}

/// Serializes an encryption context as compact JSON with sorted names. Keys are derived from these
/// bytes, so the format must never change.
pub fn context_json(context: &BTreeMap<String, String>) -> Vec<u8> {
    serde_json::to_vec(context).expect("a map of texts is JSON")
}

fn key_name(key_id: &str) -> Result<KmsKeyName, S3Error> {
    KmsKeyName::of_id(key_id).ok_or_else(|| {
        let message = format!(
            "The key id is not valid. Give a key's name or ARN; {}.",
            KmsKeyName::RULE
        );
        S3Error::invalid_argument(message, header::KMS_KEY_ID.as_str(), key_id)
    })
}

/// Converts a key service error to a 503. This includes a missing key: an operator can restore it,
/// and another gateway may have it.
fn failure(name: &KmsKeyName, error: KmsError) -> S3Error {
    let message = match error {
        KmsError::Unavailable(_) | KmsError::Denied(_) => {
            format!("The key service is unavailable for key {name}. Please retry later.")
        }
        KmsError::NoSuchKey(_) | KmsError::Rejected(_) => format!(
            "The key service no longer accepts key {name} in the version that this object needs. Ask the operator to restore it."
        ),
    };
    unavailable(message).because(error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn context_json_format_is_stable() {
        let context = BTreeMap::from([
            ("b".into(), "\"\n\u{1}é/".into()),
            ("a".into(), String::new()),
        ]);
        assert_eq!(
            context_json(&context),
            r#"{"a":"","b":"\"\n\u0001é/"}"#.as_bytes()
        );
    }
}
