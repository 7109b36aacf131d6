//! The identifiers in a request: bucket, key, version, upload and part number.
//!
//! Each is validated once, when the request is parsed. A key is any UTF-8 of 1 to 1024 bytes. It is
//! never interpreted as a path, so `../`, a leading slash, `//`, control characters and emoji have
//! no special meaning. Bucket names follow AWS's rules for general purpose buckets, including
//! reserved prefixes and suffixes, so that any bucket created here could also be created at AWS.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use holdfast_model::bucket_name::{ALIAS_SUFFIX, is_bucket_name};
use holdfast_model::history::point::Point;

use super::error::{ErrorCode, S3Error};

/// A bucket name: 3 to 63 characters from `a-z`, `0-9`, `.` and `-`, by AWS's rules.
///
/// In a request, it can also select a past state of the bucket (a snapshot or a point in time). It
/// then compares unequal to the plain name, but [`Self::as_str`] still returns the name of the real
/// bucket. `Display` writes it as the client did.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BucketName {
    name: Arc<str>,
    past: Option<Arc<Past>>,
}

/// A past state, and whether the request selected it by an alias or by a header.
#[derive(PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Past {
    Alias(Point),
    Header(Point),
}

impl BucketName {
    /// Parses a bucket name.
    ///
    /// # Errors
    /// `InvalidBucketName`, with the name, if it violates a rule.
    pub fn parse(text: &str) -> Result<Self, S3Error> {
        if is_bucket_name(text) {
            Ok(Self {
                name: text.into(),
                past: None,
            })
        } else {
            Err(S3Error::new(ErrorCode::InvalidBucketName).with("BucketName", text))
        }
    }

    /// Parses a bucket name, or the alias of a past state such as `films--v1-s3alias`.
    ///
    /// # Errors
    /// `InvalidBucketName`.
    pub fn parse_addressed(text: &str) -> Result<Self, S3Error> {
        let alias = text.strip_suffix(ALIAS_SUFFIX);
        let Some((name, point)) = alias.and_then(|it| it.rsplit_once("--")) else {
            return Self::parse(text);
        };
        // `Point::parse` also accepts spaces and RFC 3339, which can't occur in a bucket name.
        let point = Point::parse_fixed(point)
            .ok()
            .filter(|it| it.to_string().eq_ignore_ascii_case(point));
        match point {
            Some(point) if is_bucket_name(name) => Ok(Self {
                name: name.into(),
                past: Some(Arc::new(Past::Alias(point))),
            }),
            _ => {
                let message = "The alias is not valid. Write it like BUCKET--SNAPSHOT-s3alias or \
                               BUCKET--20261226t091500z-s3alias.";
                Err(S3Error::message(ErrorCode::InvalidBucketName, message)
                    .with("BucketName", text))
            }
        }
    }

    /// Selects the past state that `x-holdfast-as-of` requests.
    pub(crate) fn set_as_of(&mut self, point: Point) {
        self.past = Some(Arc::new(Past::Header(point)));
    }

    /// Returns the selected past state, or `None` for the current state.
    pub fn point(&self) -> Option<&Point> {
        let (Past::Alias(point) | Past::Header(point)) = self.past.as_deref()?;
        Some(point)
    }

    /// Returns the name of the real bucket.
    pub fn as_str(&self) -> &str {
        &self.name
    }

    /// Returns the name of the real bucket as bytes.
    pub fn as_bytes(&self) -> &[u8] {
        self.name.as_bytes()
    }

    /// Returns the name as the request gave it, which may be an alias.
    pub fn addressed(&self) -> Cow<'_, str> {
        match self.past.as_deref() {
            Some(Past::Alias(point)) => point.alias(&self.name).into(),
            Some(Past::Header(_)) | None => self.as_str().into(),
        }
    }
}

impl fmt::Display for BucketName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.addressed())
    }
}

impl fmt::Debug for BucketName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.name)?;
        self.point()
            .map_or(Ok(()), |point| write!(f, " at {point}"))
    }
}

/// An object key: 1 to 1024 bytes of UTF-8, without any further structure.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectKey(Arc<str>);

impl ObjectKey {
    /// Maximum length of a key, in bytes of UTF-8.
    pub const MAX_LEN: usize = 1024;

    /// Validates a key that is already URL-decoded.
    ///
    /// # Errors
    /// `KeyTooLongError` beyond [`Self::MAX_LEN`] bytes, `InvalidArgument` if it is empty.
    pub fn parse(text: &str) -> Result<Self, S3Error> {
        if text.is_empty() {
            return Err(S3Error::invalid_argument(
                "Object key must not be empty",
                "Key",
                "",
            ));
        }
        if text.len() > Self::MAX_LEN {
            return Err(S3Error::new(ErrorCode::KeyTooLongError)
                .with("Size", text.len().to_string())
                .with("MaxSizeAllowed", Self::MAX_LEN.to_string()));
        }
        Ok(Self(text.into()))
    }

    /// Returns the key as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Removes leading slashes. A key of only slashes is left unchanged, because an empty key would
    /// address the bucket.
    pub fn drop_leading_slashes(&mut self) {
        let rest = self.0.trim_start_matches('/');
        if (1..self.0.len()).contains(&rest.len()) {
            self.0 = rest.into();
        }
    }

    /// Returns the key's bytes, by which listings are sorted.
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

/// A version id in its protocol form: `null`, or a string that the store issued.
///
/// Parsing checks only its length and characters. The store rejects an id that names no version.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct VersionId(Arc<str>);

impl VersionId {
    /// The id of a version written while its bucket was not versioned.
    pub const NULL: &'static str = "null";
    /// Maximum accepted length in bytes, the same as at AWS.
    pub const MAX_LEN: usize = 1024;

    /// Parses a version id.
    ///
    /// # Errors
    /// `InvalidArgument` if it is empty, too long, or not printable ASCII.
    pub fn parse(text: &str) -> Result<Self, S3Error> {
        if text.is_empty() {
            let message = "Version id cannot be the empty string";
            return Err(S3Error::invalid_argument(message, "versionId", text));
        }
        if text.len() > Self::MAX_LEN || !text.bytes().all(|b| b.is_ascii_graphic()) {
            return Err(Self::invalid(text));
        }
        Ok(Self(text.into()))
    }

    /// Returns the error for an id that the store can't have issued.
    pub fn invalid(text: &str) -> S3Error {
        S3Error::invalid_argument("Invalid version id specified", "versionId", text)
    }

    /// Returns the id of the null version.
    pub fn null() -> Self {
        Self(Self::NULL.into())
    }

    /// Returns whether this is the id of the null version.
    pub fn is_null(&self) -> bool {
        &*self.0 == Self::NULL
    }

    /// Returns the id as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// The id of a multipart upload, which is opaque to the protocol layer.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UploadId(Arc<str>);

impl UploadId {
    /// Maximum accepted length in bytes.
    pub const MAX_LEN: usize = 1024;

    /// Parses an upload id.
    ///
    /// # Errors
    /// `NoSuchUpload` if it is empty, too long or not printable ASCII, because no upload has such
    /// an id.
    pub fn parse(text: &str) -> Result<Self, S3Error> {
        let plain = text.bytes().all(|b| b.is_ascii_graphic());
        if text.is_empty() || text.len() > Self::MAX_LEN || !plain {
            return Err(S3Error::new(ErrorCode::NoSuchUpload).with("UploadId", text));
        }
        Ok(Self(text.into()))
    }

    /// Returns the id as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

macro_rules! show {
    ($($name:ident)*) => {
        $(
            impl fmt::Display for $name {
                fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                    f.write_str(&self.0)
                }
            }

            impl fmt::Debug for $name {
                fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                    write!(f, "{:?}", &self.0)
                }
            }
        )*
    };
}

show!(ObjectKey VersionId UploadId);

/// A part number, from 1 to 10,000.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartNumber(u16);

impl PartNumber {
    /// The highest part number, which is also the maximum number of parts in an upload.
    pub const MAX: u16 = 10_000;

    /// Returns the part number, or `None` if `number` is out of range.
    pub const fn new(number: u32) -> Option<Self> {
        if number >= 1 && number <= Self::MAX as u32 {
            Some(Self(number as u16))
        } else {
            None
        }
    }

    /// Parses the value of `partNumber`.
    ///
    /// # Errors
    /// `InvalidArgument` unless it is a number from 1 to 10,000.
    pub fn parse(text: &str) -> Result<Self, S3Error> {
        text.parse::<u32>().ok().and_then(Self::new).ok_or_else(|| {
            let message = "Part number must be an integer between 1 and 10000, inclusive";
            S3Error::invalid_argument(message, "partNumber", text)
        })
    }

    /// Returns the number.
    pub const fn get(self) -> u16 {
        self.0
    }
}

impl fmt::Display for PartNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Returns a warning if a key prefix looks like a mistake, such as a wildcard or a URL. Keys may
/// contain any text, so the prefix is neither refused nor changed.
pub fn prefix_warning(prefix: &str) -> Option<String> {
    let mistake = if prefix.contains('*') {
        format!("the * in {prefix:?} is no wildcard, and matches only a * in a key")
    } else if prefix.contains("://") || prefix.starts_with("arn:") {
        format!("{prefix:?} names a bucket, but a prefix is only the beginning of a key")
    } else if prefix.starts_with('/') || prefix.starts_with("./") {
        format!("{prefix:?} begins like a path, but most keys have no slash in front")
    } else {
        return None;
    };
    Some(format!(
        "{mistake}. A prefix such as \"a/\" covers all keys that begin with it"
    ))
}

#[cfg(test)]
mod tests;
