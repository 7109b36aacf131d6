//! The names that a request carries: bucket, key, version, upload and part number.
//!
//! Each is parsed once, at the edge, and needs no check after that. A key is any UTF-8 of 1 to 1024
//! bytes: it is never a path, so `../`, a leading slash, `//`, control characters and emoji are
//! bytes like all others. Bucket names follow AWS's rules for general purpose buckets, reserved
//! prefixes and suffixes included, so that a bucket made here can be made there.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use holdfast_model::bucket_name::{ALIAS_SUFFIX, is_bucket_name};
use holdfast_model::point::Point;

use super::error::{ErrorCode, S3Error};

/// A bucket's name: 3 to 63 of `a-z`, `0-9`, `.` and `-`, by AWS's rules.
///
/// In a request it can also name a past state of the bucket. It then differs from the plain name, and
/// [`Self::as_str`] is still the name of the real bucket. `Display` writes it as the client did.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BucketName {
    name: Arc<str>,
    past: Option<Arc<Past>>,
}

/// A past state, by how the request named it.
#[derive(PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Past {
    Alias(Point),
    Header(Point),
}

impl BucketName {
    /// Reads a bucket's name.
    ///
    /// # Errors
    /// `InvalidBucketName`, with the name, if it breaks a rule.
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

    /// Reads a bucket's name, or the alias of a past state such as `films--v1-s3alias`.
    ///
    /// # Errors
    /// `InvalidBucketName`.
    pub fn parse_addressed(text: &str) -> Result<Self, S3Error> {
        let alias = text.strip_suffix(ALIAS_SUFFIX);
        let Some((name, point)) = alias.and_then(|it| it.rsplit_once("--")) else {
            return Self::parse(text);
        };
        // `Point::parse` also accepts spaces and RFC 3339, which no bucket name has.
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

    /// Makes it name the state that `x-holdfast-as-of` asks for.
    pub(crate) fn set_as_of(&mut self, point: Point) {
        self.past = Some(Arc::new(Past::Header(point)));
    }

    /// The past state that it names; `None` for the present.
    #[must_use]
    pub fn point(&self) -> Option<&Point> {
        let (Past::Alias(point) | Past::Header(point)) = self.past.as_deref()?;
        Some(point)
    }

    /// The name of the real bucket.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.name
    }

    /// The bytes of that name.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        self.name.as_bytes()
    }

    /// The name as the request gave it: the alias, if it used one.
    #[must_use]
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

/// An object's key: UTF-8 of 1 to 1024 bytes, and nothing but bytes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectKey(Arc<str>);

impl ObjectKey {
    /// The longest key, in bytes of UTF-8.
    pub const MAX_LEN: usize = 1024;

    /// Takes a key that is already decoded.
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

    /// The key.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// A key that has only slashes stays as it is, because an empty one would name the bucket.
    pub fn drop_leading_slashes(&mut self) {
        let rest = self.0.trim_start_matches('/');
        if (1..self.0.len()).contains(&rest.len()) {
            self.0 = rest.into();
        }
    }

    /// The key's bytes: their order is the order of listings.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

/// A version's id as it is written at the edge: `null`, or a text that the store gave out.
///
/// The edge only bounds it: a text that names no version is the store's to refuse.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct VersionId(Arc<str>);

impl VersionId {
    /// The id of a version written while its bucket was not versioned.
    pub const NULL: &'static str = "null";
    /// The longest id that is looked at, in bytes. AWS's own are at most 1024.
    pub const MAX_LEN: usize = 1024;

    /// Takes a version's id.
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

    /// What a store answers for an id that it never gave out.
    #[must_use]
    pub fn invalid(text: &str) -> S3Error {
        S3Error::invalid_argument("Invalid version id specified", "versionId", text)
    }

    /// The null version's id.
    #[must_use]
    pub fn null() -> Self {
        Self(Self::NULL.into())
    }

    /// Whether it names the null version.
    #[must_use]
    pub fn is_null(&self) -> bool {
        &*self.0 == Self::NULL
    }

    /// The id.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// A multipart upload's id, opaque at the edge.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UploadId(Arc<str>);

impl UploadId {
    /// The longest id that is looked at, in bytes.
    pub const MAX_LEN: usize = 1024;

    /// Takes an upload's id.
    ///
    /// # Errors
    /// `NoSuchUpload` if it is empty, too long or not printable ASCII: no upload has such an id.
    pub fn parse(text: &str) -> Result<Self, S3Error> {
        let plain = text.bytes().all(|b| b.is_ascii_graphic());
        if text.is_empty() || text.len() > Self::MAX_LEN || !plain {
            return Err(S3Error::new(ErrorCode::NoSuchUpload).with("UploadId", text));
        }
        Ok(Self(text.into()))
    }

    /// The id.
    #[must_use]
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

/// A part's number: 1 to 10,000.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartNumber(u16);

impl PartNumber {
    /// The highest number, which also bounds how many parts an upload has.
    pub const MAX: u16 = 10_000;

    /// A part's number, if it is one.
    #[must_use]
    pub const fn new(number: u32) -> Option<Self> {
        if number >= 1 && number <= Self::MAX as u32 {
            Some(Self(number as u16))
        } else {
            None
        }
    }

    /// Reads the number from `partNumber=`.
    ///
    /// # Errors
    /// `InvalidArgument` if it is no number from 1 to 10,000.
    pub fn parse(text: &str) -> Result<Self, S3Error> {
        text.parse::<u32>().ok().and_then(Self::new).ok_or_else(|| {
            let message = "Part number must be an integer between 1 and 10000, inclusive";
            S3Error::invalid_argument(message, "partNumber", text)
        })
    }

    /// The number.
    #[must_use]
    pub const fn get(self) -> u16 {
        self.0
    }
}

impl fmt::Display for PartNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests;
