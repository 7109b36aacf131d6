//! Presents a version in MinIO's files as a client of MinIO would see it, and reads its bytes.
//!
//! A read is a chain of [`Pieces`] streams: the erasure-coded blocks of a part, then decryption and
//! decompression if the version needs them.

use std::io;
use std::ops::Range;

use crate::decrypt::{self, Decrypted, Kind, PACKAGE_LEN, PACKAGE_OVERHEAD, Secret, StaticKey};
use crate::msgpack::read_varint;
use crate::s2::Decompressed;
use crate::shards::PartBlocks;
use crate::votes::{self, QuorumVersion};
use crate::xl_meta::{Part, Record};
use crate::{Error, ONLINE_IMPORT, Result, SYSTEM_FOLDER, Volume, damaged};

/// Maximum size of a settings file, which is read into memory.
const MAX_SYSTEM_FILE_LEN: u64 = 64 << 20;
const CONTENT_HEADERS: [&str; 7] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
    "x-amz-storage-class",
];
/// For each checksum algorithm: MinIO's flag bit, the S3 header, and the digest's length.
const CHECKSUMS: [(u64, &str, usize); 5] = [
    (2, "x-amz-checksum-sha256", 32),
    (4, "x-amz-checksum-sha1", 20),
    (8, "x-amz-checksum-crc32", 4),
    (16, "x-amz-checksum-crc32c", 4),
    (256, "x-amz-checksum-crc64nvme", 8),
];
const CHECKSUM_OF_PARTS: u64 = 64;

/// A version's entry in a listing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Summary {
    /// A UUID, or `null`.
    pub version_id: String,
    /// Milliseconds since 1970.
    pub modified_ms: u64,
    /// Whether it is a delete marker.
    pub is_marker: bool,
    /// The size in bytes, as a client sees it.
    pub size: u64,
    /// The ETag, without quotes.
    pub etag: String,
    /// Its storage class, if it was given one.
    pub class: Option<String>,
}

/// A version or a delete marker.
pub struct Object {
    /// See [`Summary`].
    pub summary: Summary,
    /// The size of each part.
    pub part_sizes: Vec<u64>,
    /// If the version's bytes can't be read: the reason, with advice for the operator.
    pub obstacle: Option<String>,
    stored: QuorumVersion,
    key: Option<Secret>,
}

/// A source of bytes. A piece may be empty.
pub(crate) trait Pieces: Send {
    fn next_piece(&mut self) -> io::Result<Option<Vec<u8>>>;
}

/// Regroups a stream of pieces into chunks of requested lengths.
pub(crate) struct Buffered {
    input: Box<dyn Pieces>,
    piece: Vec<u8>,
    consumed: usize,
}

impl Buffered {
    pub(crate) fn new(input: Box<dyn Pieces>) -> Self {
        Self {
            input,
            piece: Vec::new(),
            consumed: 0,
        }
    }

    /// Takes the next `len` bytes, or returns `None` at the end. An end within those bytes is an
    /// error.
    pub(crate) fn take(&mut self, len: usize) -> io::Result<Option<Vec<u8>>> {
        let mut bytes = Vec::new();
        while bytes.len() < len {
            if self.consumed == self.piece.len() {
                match self.input.next_piece()? {
                    Some(piece) => (self.piece, self.consumed) = (piece, 0),
                    None if bytes.is_empty() => return Ok(None),
                    None => return Err(damaged("the end of a part")),
                }
            }
            let end = self.piece.len().min(self.consumed + len - bytes.len());
            bytes.extend_from_slice(&self.piece[self.consumed..end]);
            self.consumed = end;
        }
        Ok(Some(bytes))
    }
}

fn text(bytes: Option<&Vec<u8>>) -> Option<String> {
    bytes.map(|it| String::from_utf8_lossy(it).into_owned())
}

fn parts(record: &Record) -> &[Part] {
    record.layout.as_ref().map_or(&[], |it| &it.parts)
}

fn is_compressed(record: &Record) -> bool {
    record.system.contains_key("compression")
}

/// `None` if a compressed part lacks its size.
fn part_sizes(record: &Record) -> Option<Vec<u64>> {
    let size = |part: &Part| match parts(record).len() {
        1 if is_compressed(record) => text(record.system.get("actual-size"))?.parse().ok(),
        _ if is_compressed(record) => part.actual_len,
        _ if decrypt::is_encrypted(record) => {
            let packages = part.stored_len.div_ceil(PACKAGE_LEN + PACKAGE_OVERHEAD);
            part.stored_len.checked_sub(packages * PACKAGE_OVERHEAD)
        }
        _ => Some(part.stored_len),
    };
    parts(record).iter().map(size).collect()
}

/// Returns the ETag that clients see. An encrypted object's ETag is stored encrypted. With SSE-S3
/// clients see the decrypted MD5, and otherwise the last 16 bytes of the ciphertext.
fn etag(record: &Record, key: Option<(Secret, Kind)>) -> String {
    let stored = text(record.user.get("etag")).unwrap_or_default();
    let Some(sealed) = hex::decode(&stored).ok().filter(|it| it.len() > 16) else {
        return stored;
    };
    let opened = key
        .filter(|it| it.1 == Kind::S3)
        .and_then(|(key, _)| key.derive(&[b"SSE-etag"]).open_short(&sealed));
    hex::encode(opened.as_deref().unwrap_or(&sealed[sealed.len() - 16..]))
}

impl Object {
    pub(crate) fn new(
        stored: QuorumVersion,
        kms_key: Option<&StaticKey>,
        path: (&str, &str),
    ) -> Self {
        let record = &stored.record;
        let key = decrypt::is_encrypted(record).then(|| decrypt::object_key(kms_key, record, path));
        let (key, mut obstacle) = match key.transpose() {
            Ok(key) => (key, None),
            Err(reason) => (None, Some(reason)),
        };
        let part_sizes = part_sizes(record).unwrap_or_else(|| {
            obstacle = Some(format!("its size is not recorded: {ONLINE_IMPORT}"));
            Vec::new()
        });
        if record
            .system
            .get("transition-status")
            .is_some_and(|it| it == b"complete")
        {
            obstacle = Some(format!(
                "MinIO has moved its bytes to a tier: {ONLINE_IMPORT}"
            ));
        }
        Self {
            summary: Summary {
                version_id: record.version_id(),
                modified_ms: record.modified_ns / 1_000_000,
                is_marker: record.layout.is_none(),
                size: part_sizes.iter().sum(),
                etag: etag(record, key),
                class: text(record.user.get("x-amz-storage-class")),
            },
            part_sizes,
            obstacle,
            key: key.map(|it| it.0),
            stored,
        }
    }

    /// Its content headers, user metadata and object lock, by lower-case name.
    pub fn headers(&self) -> impl Iterator<Item = (&str, &[u8])> {
        let stored = self.stored.record.user.iter();
        let visible = stored.filter(|(name, value)| {
            name.starts_with("x-amz-meta-") && !name.starts_with("x-amz-meta-x-amz-unencrypted-")
                || !value.is_empty()
                    && (name.starts_with("x-amz-object-lock-")
                        || CONTENT_HEADERS.contains(&name.as_str()))
        });
        visible.map(|(name, value)| (name.as_str(), &value[..]))
    }

    /// The tags, encoded like a URL's query string.
    pub fn tags(&self) -> &[u8] {
        self.stored
            .record
            .user
            .get("x-amz-tagging")
            .map_or(&[], |it| it)
    }

    /// Whether MinIO stored it encrypted.
    pub fn is_encrypted(&self) -> bool {
        decrypt::is_encrypted(&self.stored.record)
    }

    /// Returns the header name and digest of the checksum that the uploader sent, unless it is a
    /// checksum of the parts' checksums.
    pub fn checksum(&self) -> Option<(&'static str, Vec<u8>)> {
        let stored = self.stored.record.system.get("crc")?;
        let plain = match self.is_encrypted() {
            true => self.key?.derive(&[b"object-checksum"]).open_short(stored)?,
            false => stored.clone(),
        };
        let mut digest = &plain[..];
        let flags = read_varint(&mut digest).filter(|it| it & CHECKSUM_OF_PARTS == 0)?;
        let (_, header, len) = CHECKSUMS.into_iter().find(|it| flags & it.0 != 0)?;
        Some((header, digest.get(..len)?.to_vec()))
    }

    /// The plaintext of a part from `offset` on. A compressed part is read from its start.
    fn open_part(&self, part: Part, offset: u64) -> Box<dyn Pieces> {
        let QuorumVersion { record, holders } = &self.stored;
        let from = if is_compressed(record) { 0 } else { offset };
        let stored: Box<dyn Pieces> = match self.key {
            None => Box::new(PartBlocks::new(record, holders, part, from)),
            Some(key) => {
                let index = from / PACKAGE_LEN;
                let start = index * (PACKAGE_LEN + PACKAGE_OVERHEAD);
                Box::new(Decrypted {
                    input: Buffered::new(Box::new(PartBlocks::new(record, holders, part, start))),
                    key: match record.system.contains_key("encrypted-multipart") {
                        true => key.derive(&[&part.number.to_le_bytes()]),
                        false => key,
                    },
                    index: index as u32,
                    skip: (from % PACKAGE_LEN) as usize,
                })
            }
        };
        match is_compressed(record) {
            true => Box::new(Decompressed::new(Buffered::new(stored), offset)),
            false => stored,
        }
    }

    /// The bytes of a range, in pieces of up to a few MiB. An error is the last item.
    pub fn read(self, mut range: Range<u64>) -> impl Iterator<Item = io::Result<Vec<u8>>> + Send {
        let (mut part_reader, mut next_part, mut part_end) = (None::<Box<dyn Pieces>>, 0, 0);
        std::iter::from_fn(move || {
            let mut next_piece = || {
                if let Some(obstacle) = &self.obstacle {
                    return Err(io::Error::other(obstacle.clone()));
                }
                while part_end <= range.start {
                    let size = self
                        .part_sizes
                        .get(next_part)
                        .ok_or_else(|| damaged("the list of parts"))?;
                    let (part, offset) = (
                        parts(&self.stored.record)[next_part],
                        range.start - part_end,
                    );
                    part_reader = (offset < *size).then(|| self.open_part(part, offset));
                    (next_part, part_end) = (next_part + 1, part_end + size);
                }
                let piece = part_reader
                    .as_mut()
                    .map_or(Ok(None), |it| it.next_piece())?;
                let mut piece = piece.ok_or_else(|| damaged("the end of a part"))?;
                piece.truncate(
                    (part_end.min(range.end) - range.start)
                        .try_into()
                        .unwrap_or(usize::MAX),
                );
                Ok(piece)
            };
            let piece = (range.start < range.end).then(&mut next_piece)?;
            range.start = piece
                .as_ref()
                .map_or(range.end, |it| range.start + it.len() as u64);
            Some(piece)
        })
    }
}

impl Volume {
    /// The versions of a key, the newest first.
    pub fn versions(&self, bucket: &str, key: &str) -> Result<Vec<Object>> {
        let sets = self.mounted_sets()?;
        crate::bucket::check_exists(&sets, bucket)?;
        Ok(self.objects(votes::decide(&sets, bucket, key)?, (bucket, key)))
    }

    pub(crate) fn objects(&self, decision: votes::Decision, path: (&str, &str)) -> Vec<Object> {
        let versions = decision.versions.into_iter();
        versions
            .map(|it| Object::new(it, self.kms_key.as_ref(), path))
            .collect()
    }

    /// Reads an object in MinIO's system folder. Any failure is reported as an error of the whole
    /// volume.
    pub(crate) fn system_file(&self, path: &str) -> Result<Option<Vec<u8>>> {
        let unreadable = |cause: &dyn std::fmt::Display| {
            Error::Volume(format!(
                "can't read MinIO's {SYSTEM_FOLDER}/{path}: {cause}"
            ))
        };
        let decision = votes::decide(&self.mounted_sets()?, self.system, path);
        let objects = self.objects(
            decision.map_err(|it| unreadable(&it))?,
            (SYSTEM_FOLDER, path),
        );
        let Some(object) = objects
            .into_iter()
            .next()
            .filter(|it| !it.summary.is_marker)
        else {
            return Ok(None);
        };
        let size = object.summary.size;
        if size > MAX_SYSTEM_FILE_LEN {
            return Err(unreadable(&"it is larger than 64 MiB"));
        }
        let pieces: io::Result<Vec<_>> = object.read(0..size).collect();
        Ok(Some(pieces.map_err(|it| unreadable(&it))?.concat()))
    }
}
