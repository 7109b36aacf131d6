//! An object's attributes: content headers, user metadata, storage class and owner.

use std::borrow::Cow;

use holdfast_identity::{Account, FIRST_CANONICAL_ID, FIRST_NAME};
use holdfast_model::storage_class::AWS_CLASSES;
use holdfast_model::timestamp::Timestamp;

use super::tags::TagSet;
use crate::error::{ErrorCode, S3Error};

/// The headers that are stored with an object and returned with it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ContentHeaders {
    /// Content-Type. If absent, responses use `binary/octet-stream`.
    pub content_type: Option<String>,
    /// Cache-Control.
    pub cache_control: Option<String>,
    /// Content-Disposition.
    pub content_disposition: Option<String>,
    /// Content-Encoding, without `aws-chunked`.
    pub content_encoding: Option<String>,
    /// Content-Language.
    pub content_language: Option<String>,
    /// Expires, as the client wrote it.
    pub expires: Option<String>,
    /// `x-amz-website-redirect-location`: where the website endpoint redirects requests for the object.
    pub website_redirect_location: Option<String>,
}

impl ContentHeaders {
    /// The Content-Type returned for an object that was stored without one.
    pub const DEFAULT_CONTENT_TYPE: &'static str = "binary/octet-stream";
}

/// User metadata: names (lower case, without `x-amz-meta-`) and values, sorted by name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UserMetadata(Vec<(String, String)>);

impl UserMetadata {
    /// Maximum total length of all names and values in bytes.
    pub const MAX_LEN: usize = 2048;

    /// Validates names and values. Values of the same name are joined with a comma, as at AWS.
    ///
    /// # Errors
    /// `MetadataTooLarge` beyond [`Self::MAX_LEN`] bytes.
    pub fn new(pairs: impl IntoIterator<Item = (String, String)>) -> Result<Self, S3Error> {
        let metadata = Self::unchecked(pairs);
        let len: usize = metadata
            .iter()
            .map(|(name, value)| name.len() + value.len())
            .sum();
        if len > Self::MAX_LEN {
            return Err(S3Error::new(ErrorCode::MetadataTooLarge)
                .with("Size", len.to_string())
                .with("MaxSizeAllowed", Self::MAX_LEN.to_string()));
        }
        Ok(metadata)
    }

    /// Creates the metadata of an existing object, from this or another S3 service. Skips the size
    /// limit, which applies only to uploads.
    pub fn unchecked(pairs: impl IntoIterator<Item = (String, String)>) -> Self {
        let mut joined: Vec<(String, String)> = Vec::new();
        for (name, value) in pairs {
            match joined.iter_mut().find(|(known, _)| *known == name) {
                Some((_, values)) => {
                    values.push(',');
                    values.push_str(&value);
                }
                None => joined.push((name, value)),
            }
        }
        joined.sort();
        Self(joined)
    }

    /// Iterates over the names and values.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (&**name, &**value))
    }

    /// Returns whether there is no metadata.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// The attributes that a client sets on an object, apart from its key and content.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObjectAttributes {
    /// The headers that are returned with the object.
    pub content: ContentHeaders,
    /// The user metadata.
    pub metadata: UserMetadata,
    /// The object's tags. Unlike the other attributes, they can be changed later.
    pub tags: TagSet,
}

/// A storage class as the client wrote it: one of AWS's classes, or the name of a storage policy,
/// which the store resolves.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct StorageClass(Cow<'static, str>);

impl StorageClass {
    /// The class that selects the bucket's storage policy.
    pub const STANDARD: &'static str = "STANDARD";
    /// Maximum accepted length of a name in bytes.
    pub const MAX_LEN: usize = 64;

    /// The reported expiry of a restored object: the start of 2100. Some clients require an expiry
    /// date, and a later one overflows the time types of others.
    pub const RESTORED_UNTIL: Timestamp = Timestamp::from_ms(4_102_444_800_000);

    /// Parses the name of a class.
    ///
    /// # Errors
    /// `InvalidStorageClass` if it is empty, too long, or not printable ASCII.
    pub fn parse(text: &str) -> Result<Self, S3Error> {
        let plain = text.bytes().all(|b| b.is_ascii_graphic());
        if text.is_empty() || text.len() > Self::MAX_LEN || !plain {
            return Err(Self::invalid(text));
        }
        Ok(Self(text.to_owned().into()))
    }

    /// Returns the error for a name that is neither a known class nor a storage policy.
    pub fn invalid(text: &str) -> S3Error {
        let message = format!(
            "The storage class you specified is not valid: use STANDARD, {} or the name of a policy.",
            AWS_CLASSES.join(", ")
        );
        S3Error::message(ErrorCode::InvalidStorageClass, message)
            .with("StorageClassRequested", text)
    }

    /// Returns the class `STANDARD`.
    pub const fn standard() -> Self {
        Self(Cow::Borrowed(Self::STANDARD))
    }

    /// Returns whether this is `STANDARD`.
    pub fn is_standard(&self) -> bool {
        self.0 == Self::STANDARD
    }

    /// Returns whether clients expect objects of this class to need a restore before a read. In
    /// Holdfast they never do, so they are reported as restored until [`Self::RESTORED_UNTIL`].
    pub fn is_archive(&self) -> bool {
        // Avoid allocating, because a listing calls this for each entry.
        let names = ["GLACIER", "DEEP_ARCHIVE", "DEEP-ARCHIVE"];
        names.iter().any(|name| name.eq_ignore_ascii_case(&self.0))
    }

    /// Returns the name of the class.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Default for StorageClass {
    fn default() -> Self {
        Self::standard()
    }
}

/// The owner of a bucket or an object, or the initiator of an upload. The default is the *first
/// account*, the one that every store has from its creation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Owner {
    /// An account's canonical id (64 hex digits), or the ARN of a user who began an upload.
    pub id: String,
    /// The display name.
    pub display_name: String,
}

/// The canonical id of the first account: SHA-256 of `holdfast`.
pub const OWNER_ID: &str = FIRST_CANONICAL_ID;
/// The first account's name.
pub const OWNER_DISPLAY_NAME: &str = FIRST_NAME;

impl From<&Account> for Owner {
    fn from(account: &Account) -> Self {
        Self {
            id: account.canonical_id.clone(),
            display_name: account.name.clone(),
        }
    }
}

impl Default for Owner {
    fn default() -> Self {
        Self {
            id: OWNER_ID.to_owned(),
            display_name: OWNER_DISPLAY_NAME.to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_is_bounded_and_joined() {
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let metadata = UserMetadata::new([pair("b", "1"), pair("a", "x"), pair("b", "2")]).unwrap();
        assert_eq!(
            metadata.iter().collect::<Vec<_>>(),
            [("a", "x"), ("b", "1,2")]
        );
        assert!(UserMetadata::new([pair("a", &"v".repeat(2047))]).is_ok());
        let error = UserMetadata::new([pair("a", &"v".repeat(2048))]).unwrap_err();
        assert_eq!(error.code(), ErrorCode::MetadataTooLarge);
        assert_eq!(error.extra("Size"), Some("2049"));
    }

    #[test]
    fn owner_id_is_the_sha256_of_holdfast() {
        use sha2::Digest;
        assert_eq!(hex::encode(sha2::Sha256::digest(b"holdfast")), OWNER_ID);
    }

    #[test]
    fn a_storage_class_is_a_plain_name() {
        assert!(StorageClass::parse("STANDARD").unwrap().is_standard());
        assert_eq!(
            StorageClass::parse("archive-8-3").unwrap().as_str(),
            "archive-8-3"
        );
        for bad in ["", "a b", "é", &"x".repeat(65)] {
            let error = StorageClass::parse(bad).unwrap_err();
            assert_eq!(error.code(), ErrorCode::InvalidStorageClass);
        }
    }
}
