//! Identifiers of blobs, drives and fragments. A *placement* records which drives hold a blob's
//! fragments in one region, and its *generation* rises when they are re-encoded.
//!
//! A fragment is identified by (blob, region, placement generation, index) everywhere: in its file
//! name, its header, every call and every garbage row. So a late operation on an old fragment can't
//! delete a new one, and fragments of different generations are never mixed.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The error for a string that is not a valid id.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{text}` is not a valid {what}")]
pub struct InvalidId {
    /// The expected kind of id.
    pub what: &'static str,
    /// The rejected string.
    pub text: String,
}

macro_rules! uuid_id {
    ($(#[$doc:meta])* $name:ident, $what:literal, $new:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(Uuid);

        impl $name {
            /// Generates a new unique id.
            pub fn generate() -> Self {
                Self(Uuid::$new())
            }

            /// The id with these 16 bytes.
            pub const fn from_bytes(bytes: [u8; 16]) -> Self {
                Self(Uuid::from_bytes(bytes))
            }

            /// Returns the 16 bytes of the id. They are big-endian, so they sort like the id.
            pub const fn as_bytes(&self) -> &[u8; 16] {
                self.0.as_bytes()
            }
        }

        impl TryFrom<&[u8]> for $name {
            type Error = InvalidId;

            fn try_from(bytes: &[u8]) -> Result<Self, InvalidId> {
                Uuid::from_slice(bytes).map(Self).map_err(|_| InvalidId {
                    what: $what,
                    text: format!("{} bytes", bytes.len()),
                })
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.as_simple().fmt(f)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }

        impl FromStr for $name {
            type Err = InvalidId;

            fn from_str(text: &str) -> Result<Self, InvalidId> {
                Uuid::try_parse(text)
                    .map(Self)
                    .map_err(|_| InvalidId { what: $what, text: text.to_owned() })
            }
        }
    };
}

uuid_id!(
    /// One immutable run of bytes: a PUT body or one part. Time-ordered (UUID version 7).
    BlobId,
    "blob id",
    now_v7
);
impl BlobId {
    /// Returns a lower bound for the ids that are generated at or after `at_ms` (milliseconds since
    /// 1970).
    pub const fn lower_bound_at(at_ms: u64) -> Self {
        Self::from_bytes(((at_ms as u128) << 80).to_be_bytes())
    }

    /// Returns when the id was generated, in milliseconds since 1970 by the generating process's
    /// clock. Returns `None` if the id is not time-ordered.
    pub fn made_ms(&self) -> Option<u64> {
        let bytes = self.as_bytes();
        let is_time_ordered = bytes[6] >> 4 == 7;
        is_time_ordered.then(|| {
            bytes[..6]
                .iter()
                .fold(0, |ms, byte| (ms << 8) | u64::from(*byte))
        })
    }
}

uuid_id!(
    /// Identifies a drive (a folder on its own file system) permanently, wherever it is mounted.
    DriveId,
    "drive id",
    new_v4
);
uuid_id!(
    /// Identifies one Holdfast installation across all of its regions.
    ClusterId,
    "cluster id",
    new_v4
);

/// A region's name: 1 to 32 characters of `a-z`, `0-9` and `-`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Region(Arc<str>);

impl Region {
    /// The longest name, in bytes.
    pub const MAX_LEN: usize = 32;

    /// Parses a region's name.
    ///
    /// # Errors
    /// If it is empty, too long, or contains an invalid character.
    pub fn parse(text: &str) -> Result<Self, InvalidId> {
        let has_valid_len = !text.is_empty() && text.len() <= Self::MAX_LEN;
        let has_valid_characters = text
            .bytes()
            .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-');
        if has_valid_len && has_valid_characters {
            Ok(Self(text.into()))
        } else {
            Err(InvalidId {
                what: "region name",
                text: text.to_owned(),
            })
        }
    }

    /// The name.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Region {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl TryFrom<String> for Region {
    type Error = InvalidId;

    fn try_from(text: String) -> Result<Self, InvalidId> {
        Self::parse(&text)
    }
}

impl From<Region> for String {
    fn from(region: Region) -> Self {
        region.0.as_ref().to_owned()
    }
}

/// The generation of a placement. It rises when all of the blob's fragments are replaced at once,
/// as in a re-encode.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Generation(pub u32);

/// Which fragment of a blob: `0..k` hold data, `k..k + m` hold parity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct FragmentIndex(pub u8);

/// The full identity of a fragment.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FragmentId {
    /// The blob it is a part of.
    pub blob: BlobId,
    /// The region whose placement it belongs to.
    pub region: Region,
    /// That placement's generation.
    pub generation: Generation,
    /// Its index among the blob's fragments.
    pub index: FragmentIndex,
}

impl fmt::Display for FragmentId {
    /// `<blob>.<region>.<generation>.<index>`, which is also the name of its file.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}.{}.{}.{}",
            self.blob, self.region, self.generation.0, self.index.0
        )
    }
}

impl FromStr for FragmentId {
    type Err = InvalidId;

    fn from_str(text: &str) -> Result<Self, InvalidId> {
        let invalid = || InvalidId {
            what: "fragment id",
            text: text.to_owned(),
        };
        let mut fields = text.split('.');
        let mut field = || fields.next().ok_or_else(invalid);
        let id = Self {
            blob: field()?.parse()?,
            region: Region::parse(field()?)?,
            generation: Generation(field()?.parse().map_err(|_| invalid())?),
            index: FragmentIndex(field()?.parse().map_err(|_| invalid())?),
        };
        // Accept only the canonical form. `007`, `+7` or upper case would give a fragment a second
        // name.
        if id.to_string() == text {
            Ok(id)
        } else {
            Err(invalid())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fragment_id_parses_only_in_its_canonical_form() {
        let id = FragmentId {
            blob: BlobId::generate(),
            region: Region::parse("us-east-1").unwrap(),
            generation: Generation(7),
            index: FragmentIndex(3),
        };
        let text = id.to_string();
        assert_eq!(text.parse::<FragmentId>().unwrap(), id);
        assert!(text.to_uppercase().parse::<FragmentId>().is_err());
        assert!(format!("{text}.1").parse::<FragmentId>().is_err());
        assert!(text.replace(".7.", ".07.").parse::<FragmentId>().is_err());
        assert!(text.replace(".7.", ".+7.").parse::<FragmentId>().is_err());
    }

    #[test]
    fn blob_ids_are_ordered_by_time() {
        let earlier = BlobId::generate();
        std::thread::sleep(std::time::Duration::from_millis(2));
        assert!(earlier < BlobId::generate());
    }

    #[test]
    fn a_blob_id_contains_its_creation_time() {
        let before = std::time::SystemTime::now()
            .duration_since(std::time::UNIX_EPOCH)
            .unwrap()
            .as_millis() as u64;
        let made = BlobId::generate().made_ms().unwrap();
        assert!((before..before + 10_000).contains(&made), "{made}");
        assert!(BlobId::lower_bound_at(before) < BlobId::generate());
        assert!(BlobId::lower_bound_at(before + 10_000) > BlobId::generate());
        assert_eq!(BlobId::from_bytes([0xFF; 16]).made_ms(), None);
    }

    #[test]
    fn invalid_region_names_are_rejected() {
        for good in ["a", "us-east-1", &"x".repeat(32)] {
            assert_eq!(Region::parse(good).unwrap().as_str(), good);
        }
        for bad in ["", "A", "a.b", "a/b", "ü", &"x".repeat(33)] {
            assert!(Region::parse(bad).is_err(), "{bad}");
        }
    }
}
