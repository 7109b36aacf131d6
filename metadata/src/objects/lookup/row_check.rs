//! A checksum over a version's row, so that a bit flip in the database causes an error instead of a
//! wrong response. SQLite has no checksums, and `integrity_check` does not verify contents.
//!
//! The checksum covers the columns that determine what a client receives. It is stored as the last
//! member of the JSON in `attributes`: `{...,"row_check":"<16 hex digits>"}`. It therefore needs no
//! column, and older binaries ignore it. Rows without a checksum are trusted. Mutable columns
//! (Object Lock, `is_current` and the lifecycle due time) are not covered.
//!
//! Code that writes `attributes` must use [`checksummed_json`], and must verify an existing row's checksum
//! first.

use holdfast_types::mutant::{self, Mutant};
use uuid::Uuid;

use crate::error::{MetadataError, Result};
use crate::model::{Attributes, BucketId, Version, VersionId};

/// The text that precedes the checksum's digits in the JSON.
const MEMBER: &str = "\"row_check\":\"";
/// Length of the member plus the closing brace of the JSON.
const TAIL_LEN: usize = MEMBER.len() + 16 + "\"}".len();
/// Size in bytes of the fixed-length columns and the three length prefixes.
const FIXED_LEN: usize = 16 + 5 * 8 + 1 + 3 * 8;

/// The columns that the checksum covers in addition to the attributes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Columns<'r> {
    pub(crate) uid: &'r Uuid,
    pub(crate) bucket: BucketId,
    pub(crate) key: &'r [u8],
    pub(crate) sequence: u64,
    pub(crate) version_id: &'r VersionId,
    pub(crate) is_marker: bool,
    pub(crate) size: u64,
    pub(crate) etag: &'r str,
    pub(crate) last_modified_ms: u64,
    pub(crate) parts: Option<u32>,
}

impl<'r> From<&'r Version> for Columns<'r> {
    fn from(version: &'r Version) -> Self {
        Self {
            uid: &version.uid,
            bucket: version.bucket,
            key: &version.key,
            sequence: version.sequence,
            version_id: &version.version_id,
            is_marker: version.is_delete_marker,
            size: version.size,
            etag: &version.etag,
            last_modified_ms: version.last_modified_ms,
            parts: version.parts,
        }
    }
}

impl Columns<'_> {
    /// Computes the checksum of a row whose attributes are `head` followed by `tail`.
    fn checksum(&self, head: &str, tail: &str) -> u64 {
        let number = |number: u64| number.to_le_bytes();
        // Variable-length fields are hashed with their lengths.
        let texts = [self.key, self.version_id.0.as_bytes(), self.etag.as_bytes()];
        let [key, version_id, etag] = texts;
        let lens = texts.map(|text| number(text.len() as u64));
        // Concatenate first, because each CRC call has a fixed cost equal to hashing a few hundred
        // bytes.
        let len = key.len() + version_id.len() + etag.len() + head.len() + tail.len();
        let mut row = Vec::with_capacity(FIXED_LEN + len);
        row.extend_from_slice(self.uid.as_bytes());
        row.extend_from_slice(&self.bucket.0.to_le_bytes());
        let parts = self.parts.map_or(u64::MAX, u64::from);
        let numbers = [self.sequence, self.size, self.last_modified_ms, parts];
        row.extend_from_slice(numbers.map(number).as_flattened());
        row.push(u8::from(self.is_marker));
        row.extend_from_slice(lens.as_flattened());
        for text in [key, version_id, etag, head.as_bytes(), tail.as_bytes()] {
            row.extend_from_slice(text);
        }
        crc_fast::crc64_nvme(&row)
    }

    /// Whether the row matches the checksum in `attributes`. A row without a checksum passes.
    pub(crate) fn matches_checksum(&self, attributes: &str) -> bool {
        if mutant::active(Mutant::SkipRowCheck) {
            return true;
        }
        let Some((head, digits)) = split(attributes) else {
            return true;
        };
        let sum = self.checksum(head, "}");
        let digit =
            |position: usize| b"0123456789abcdef"[(sum >> (60 - 4 * position)) as usize & 0xF];
        digits.as_bytes() == std::array::from_fn::<u8, 16, _>(digit)
    }
}

/// Splits `attributes` into the JSON before the checksum member (without a closing brace) and the
/// checksum's digits. Returns `None` if there is no such member.
fn split(attributes: &str) -> Option<(&str, &str)> {
    let (head, tail) = attributes.split_at_checked(attributes.len().checked_sub(TAIL_LEN)?)?;
    let digits = tail.strip_prefix(MEMBER)?.strip_suffix("\"}")?;
    Some((head.strip_suffix(',').unwrap_or(head), digits))
}

/// Serializes the attributes for storage, with the checksum of `row` appended.
pub(crate) fn checksummed_json(row: &Columns<'_>, attributes: &Attributes) -> Result<String> {
    let mut text = crate::engine::apply::json(attributes)?;
    let sum = row.checksum(&text, "");
    if text.pop() != Some('}') {
        return Err(MetadataError::Corrupt(
            "the attributes are not a JSON object".to_owned(),
        ));
    }
    let comma = if text.len() > 1 { "," } else { "" };
    Ok(format!("{text}{comma}{MEMBER}{sum:016x}\"}}"))
}

/// Builds the error for a row that fails its checksum.
pub(crate) fn checksum_error(row: &Columns<'_>) -> MetadataError {
    MetadataError::Corrupt(format!(
        "version {} of key `{}` in bucket number {} does not agree with its row's checksum, so \
         the database was altered or is corrupt. The object's data is unchanged; delete nothing. \
         See \"A row that does not agree with its checksum\" in docs/backup-and-restore.md",
        row.version_id.0,
        row.key.escape_ascii(),
        row.bucket.0,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version() -> Version {
        Version {
            uid: Uuid::from_u128(7),
            location: crate::objects::foreign::VersionLocation::Local,
            bucket: BucketId(3),
            key: b"films/\xFF".to_vec(),
            sequence: 5,
            version_id: VersionId::null(),
            is_current: true,
            is_delete_marker: false,
            size: 1_193_050,
            etag: "0123".to_owned(),
            last_modified_ms: 1_800_000_000_000,
            parts: None,
            attributes: Attributes::default(),
            lock: crate::model::VersionLock::default(),
        }
    }

    fn tagged(name: &str, value: &str) -> Attributes {
        Attributes {
            tags: [(name.to_owned(), value.to_owned())].into(),
            ..Attributes::default()
        }
    }

    #[test]
    fn an_unchanged_row_matches_its_checksum_and_still_parses() {
        let version = version();
        let row = Columns::from(&version);
        for attributes in [
            Attributes::default(),
            tagged("a", "b"),
            tagged("row_check", "0123456789abcdef"),
        ] {
            let text = checksummed_json(&row, &attributes).unwrap();
            assert!(row.matches_checksum(&text), "{text}");
            // Parse it like an older binary that does not know the member.
            assert_eq!(
                serde_json::from_str::<Attributes>(&text).unwrap(),
                attributes
            );
            let plain = serde_json::to_string(&attributes).unwrap();
            assert!(row.matches_checksum(&plain), "a row from before: {plain}");
        }
    }

    #[test]
    fn the_stored_format_is_stable() {
        let version = version();
        let text = checksummed_json(&Columns::from(&version), &tagged("a", "b")).unwrap();
        assert_eq!(text, r#"{"tags":{"a":"b"},"row_check":"b0bf7d9d1f811540"}"#);
    }

    #[test]
    fn bit_flips_are_detected_except_in_the_checksum_member_name() {
        let version = version();
        let row = Columns::from(&version);
        let text = checksummed_json(&row, &tagged("owner", "zoe")).unwrap();
        let name = text.len() - TAIL_LEN..text.len() - TAIL_LEN + MEMBER.len();
        for at in 0..text.len() {
            for bit in 0..8 {
                let mut bytes = text.clone().into_bytes();
                bytes[at] ^= 1 << bit;
                // The database client rejects invalid UTF-8.
                let Ok(flipped) = String::from_utf8(bytes) else {
                    continue;
                };
                let is_detected = !row.matches_checksum(&flipped)
                    || serde_json::from_str::<Attributes>(&flipped).is_err();
                assert!(is_detected || name.contains(&at), "{flipped}");
            }
        }
    }

    #[test]
    fn the_checksum_covers_every_immutable_column() {
        let right = version();
        let text = checksummed_json(&Columns::from(&right), &right.attributes).unwrap();
        let changes: [fn(&mut Version); 10] = [
            |row| row.uid = Uuid::from_u128(6),
            |row| row.bucket.0 = 2,
            |row| row.key[0] = b'F',
            |row| row.sequence = 4,
            |row| row.version_id.0 = "nulm".to_owned(),
            |row| row.is_delete_marker = true,
            |row| row.size = 144_474,
            |row| row.etag = "0122".to_owned(),
            |row| row.last_modified_ms += 1,
            |row| row.parts = Some(1),
        ];
        for (number, change) in changes.iter().enumerate() {
            let mut wrong = right.clone();
            change(&mut wrong);
            assert!(
                !Columns::from(&wrong).matches_checksum(&text),
                "change {number}"
            );
        }
        // Mutable columns do not affect the checksum.
        let mut other = right.clone();
        other.is_current = false;
        assert!(Columns::from(&other).matches_checksum(&text));
    }
}
