//! Reads an object back and compares its hashes with the stored ones: the checksum, and the ETag if
//! that is an MD5 or the MD5 of the parts' MD5s.

use std::ops::Range;

use futures::StreamExt as _;
use holdfast_digest::Hasher;
use holdfast_erasure::{Blobs, GetError};
use holdfast_metadata::model::{Attributes, Encryption, ObjectPart, StoredChecksum, Version};
use holdfast_metadata::repair::audit::VersionAudit;
use holdfast_metadata::{Metadata, MetadataError};
use md5::{Digest as _, Md5};
use uuid::Uuid;

/// The result of hashing an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum HashOutcome {
    /// All comparable hashes match.
    Match {
        /// Number of bytes read.
        bytes: u64,
    },
    /// At least one hash does not match.
    Other(Vec<String>),
    /// The object's data can't be read.
    Unreadable(String),
    /// The object has no stored hash to compare with, or is already listed as lost.
    NoHash,
    /// The data is encrypted with a key that the verification does not have.
    Encrypted,
}

/// The version to read.
pub(crate) struct Content {
    uid: Uuid,
    size: u64,
    etag: String,
    is_multipart: bool,
}

impl Content {
    pub(crate) fn of_audit(version: &VersionAudit) -> Self {
        Self {
            uid: version.uid,
            size: version.size,
            etag: version.etag.clone(),
            is_multipart: version.parts.is_some(),
        }
    }

    pub(crate) fn of_version(version: &Version) -> Self {
        Self {
            uid: version.uid,
            size: version.size,
            etag: version.etag.clone(),
            is_multipart: version.parts.is_some(),
        }
    }
}

/// Reads objects.
pub(crate) struct Reader<'r> {
    pub(crate) metadata: &'r Metadata,
    pub(crate) blobs: &'r Blobs,
}

/// The reason why reading an object stopped.
pub(crate) enum ReadError {
    /// A metadata query failed.
    Metadata(MetadataError),
    /// The data could not be read.
    Bytes(String),
    /// The data is encrypted.
    EncryptedData,
}

impl From<MetadataError> for ReadError {
    fn from(error: MetadataError) -> Self {
        Self::Metadata(error)
    }
}

impl From<GetError> for ReadError {
    fn from(error: GetError) -> Self {
        Self::Bytes(error.to_string())
    }
}

impl Reader<'_> {
    /// Reads and hashes a version's data, if it has a stored hash to compare with.
    pub(crate) async fn hash(
        &self,
        version: &Content,
        attributes: &Attributes,
    ) -> Result<HashOutcome, MetadataError> {
        let stored_hashes = StoredHashes::of(version, attributes);
        if !stored_hashes.has_any() {
            return Ok(HashOutcome::NoHash);
        }
        match self.compare(version, &stored_hashes).await {
            Ok(problems) if problems.is_empty() => Ok(HashOutcome::Match {
                bytes: version.size,
            }),
            Ok(problems) => Ok(HashOutcome::Other(problems)),
            // Corrupt rows are a finding about this version, not a failure of the verification.
            Err(ReadError::Metadata(MetadataError::Corrupt(reason))) => {
                Ok(HashOutcome::Unreadable(reason))
            }
            // The version was lost with a region that an operator gave up, and is already listed as
            // lost.
            Err(ReadError::Metadata(MetadataError::Lost)) => Ok(HashOutcome::NoHash),
            Err(ReadError::Metadata(error)) => Err(error),
            Err(ReadError::Bytes(reason)) => Ok(HashOutcome::Unreadable(reason)),
            Err(ReadError::EncryptedData) => Ok(HashOutcome::Encrypted),
        }
    }

    async fn compare(
        &self,
        version: &Content,
        stored_hashes: &StoredHashes<'_>,
    ) -> Result<Vec<String>, ReadError> {
        let mut problems = Vec::new();
        let mut whole = Hashes::new(
            stored_hashes.whole_md5.is_some(),
            stored_hashes.whole_checksum,
        );
        let mut part_hashes = PartHashes::new(stored_hashes);
        if version.is_multipart {
            let mut after = 0;
            loop {
                let page = self
                    .metadata
                    .object_parts(version.uid, after, PARTS)
                    .await?;
                let Some(last) = page.last() else { break };
                after = last.part_number;
                for part in &page {
                    self.read_part(version, part, &mut whole, &mut part_hashes, &mut problems)
                        .await?;
                }
            }
        } else {
            let mut no_part_hashes = Hashes::default();
            self.read(version, 0..version.size, &mut whole, &mut no_part_hashes)
                .await?;
        }
        let whole = whole.finish();
        compare_md5(
            "its bytes",
            stored_hashes.whole_md5,
            whole.md5.as_deref(),
            &mut problems,
        );
        if let Some(stored) = stored_hashes.whole_checksum {
            compare_checksum(
                "its bytes",
                stored,
                whole.checksum.as_deref(),
                &mut problems,
            );
        }
        part_hashes.compare(stored_hashes, &mut problems);
        Ok(problems)
    }

    async fn read_part(
        &self,
        version: &Content,
        part: &ObjectPart,
        whole: &mut Hashes,
        part_hashes: &mut PartHashes,
        problems: &mut Vec<String>,
    ) -> Result<(), ReadError> {
        let stored = part.checksum.as_ref().filter(|stored| !stored.composite);
        let mut hashes = Hashes::new(part_hashes.md5.is_some(), stored);
        let range = part.start..part.start + part.size;
        self.read(version, range, whole, &mut hashes).await?;
        let digests = hashes.finish();
        if let Some(stored) = stored {
            let subject = format!("part {}", part.part_number);
            compare_checksum(&subject, stored, digests.checksum.as_deref(), problems);
        }
        part_hashes.add(&digests);
        Ok(())
    }

    /// Reads a range of the version and feeds it to both `whole` and `part`.
    async fn read(
        &self,
        version: &Content,
        range: Range<u64>,
        whole: &mut Hashes,
        part: &mut Hashes,
    ) -> Result<(), ReadError> {
        let mut at = range.start;
        while at < range.end {
            // Query one window at a time, because an object of many small slices has many rows.
            let window = at..range.end.min(at + WINDOW);
            for slice in self.metadata.slices(version.uid, window.clone()).await? {
                if slice.seal.is_some() {
                    return Err(ReadError::EncryptedData);
                }
                let from = window.start.max(slice.start);
                let to = window.end.min(slice.start + slice.len);
                if from != at || to <= from {
                    return Err(ReadError::Bytes(format!("no slice covers byte {at}")));
                }
                let skip = slice.blob_offset + (from - slice.start);
                let mut stream = self.blobs.get(slice.blob, skip..skip + (to - from));
                while let Some(bytes) = stream.next().await {
                    let bytes = bytes?;
                    whole.update(&bytes);
                    part.update(&bytes);
                    at += bytes.len() as u64;
                }
            }
            if at != window.end {
                return Err(ReadError::Bytes(format!("no slice covers byte {at}")));
            }
        }
        Ok(())
    }
}

/// The stored hashes that can be compared.
struct StoredHashes<'v> {
    /// The ETag, if it is the MD5 of the data.
    whole_md5: Option<&'v str>,
    /// The checksum, if it covers the entire data.
    whole_checksum: Option<&'v StoredChecksum>,
    /// The ETag, if it is the MD5 of the parts' MD5s.
    parts_md5: Option<&'v str>,
    /// The checksum, if it is computed from the parts' checksums.
    parts_checksum: Option<&'v StoredChecksum>,
}

impl<'v> StoredHashes<'v> {
    fn of(version: &'v Content, attributes: &'v Attributes) -> Self {
        // The ETag of an object encrypted with a customer key can be checked only with that key.
        // Test the attributes here, because an empty object has no blob whose read would show that
        // it is encrypted.
        let encryption = attributes.encryption.as_ref();
        let has_customer_key = matches!(encryption, Some(Encryption::CustomerKey { .. }));
        let is_md5 = |text: &str| {
            !has_customer_key
                && !attributes.has_foreign_etag
                && text.len() == 32
                && text.bytes().all(|b| b.is_ascii_hexdigit())
        };
        let etag = version.etag.as_str();
        let is_multipart_etag = etag
            .rsplit_once('-')
            .is_some_and(|(hex, count)| is_md5(hex) && count.parse::<u32>().is_ok());
        let checksum = attributes.checksum.as_ref();
        Self {
            whole_md5: is_md5(etag).then_some(etag),
            whole_checksum: checksum.filter(|stored| !stored.composite),
            parts_md5: (is_multipart_etag && version.is_multipart).then_some(etag),
            parts_checksum: checksum.filter(|stored| stored.composite && version.is_multipart),
        }
    }

    const fn has_any(&self) -> bool {
        self.whole_md5.is_some()
            || self.whole_checksum.is_some()
            || self.parts_md5.is_some()
            || self.parts_checksum.is_some()
    }
}

/// The hashes over the parts' hashes.
struct PartHashes {
    count: u64,
    md5: Option<Md5>,
    checksum: Option<Hasher>,
    /// Whether any part lacked its own checksum.
    is_partial: bool,
}

impl PartHashes {
    fn new(stored_hashes: &StoredHashes<'_>) -> Self {
        Self {
            count: 0,
            md5: stored_hashes.parts_md5.map(|_| Md5::new()),
            checksum: stored_hashes
                .parts_checksum
                .and_then(|stored| Hasher::by_name(&stored.algorithm)),
            is_partial: false,
        }
    }

    fn add(&mut self, part: &Digests) {
        self.count += 1;
        if let (Some(part_hashes), Some(md5)) = (&mut self.md5, &part.md5) {
            part_hashes.update(md5);
        }
        match (&mut self.checksum, &part.checksum) {
            (Some(part_hashes), Some(checksum)) => part_hashes.update(checksum),
            (Some(_), None) => self.is_partial = true,
            _ => {}
        }
    }

    fn compare(self, stored_hashes: &StoredHashes<'_>, problems: &mut Vec<String>) {
        if let (Some(stored), Some(md5)) = (stored_hashes.parts_md5, self.md5) {
            let found = format!("{}-{}", hex::encode(md5.finalize()), self.count);
            if found != stored {
                problems.push(format!("its parts have ETag {found}, not {stored}"));
            }
        }
        if let (Some(stored), Some(sum)) = (stored_hashes.parts_checksum, self.checksum)
            && !self.is_partial
        {
            let digest = sum.finish();
            let expected = stored.value.split('-').next().unwrap_or_default();
            if base64(&digest) != expected {
                problems.push(format!(
                    "its parts' checksums have {} {}, not {expected}",
                    stored.algorithm,
                    base64(&digest)
                ));
            }
        }
    }
}

/// Running hashes over one range of bytes.
#[derive(Default)]
struct Hashes {
    md5: Option<Md5>,
    checksum: Option<Hasher>,
}

/// The finished digests of one range of bytes.
struct Digests {
    md5: Option<Vec<u8>>,
    checksum: Option<Vec<u8>>,
}

impl Hashes {
    fn new(md5: bool, checksum: Option<&StoredChecksum>) -> Self {
        Self {
            md5: md5.then(Md5::new),
            checksum: checksum.and_then(|stored| Hasher::by_name(&stored.algorithm)),
        }
    }

    fn update(&mut self, bytes: &[u8]) {
        if let Some(md5) = &mut self.md5 {
            md5.update(bytes);
        }
        if let Some(checksum) = &mut self.checksum {
            checksum.update(bytes);
        }
    }

    fn finish(self) -> Digests {
        Digests {
            md5: self.md5.map(|md5| md5.finalize().to_vec()),
            checksum: self.checksum.map(Hasher::finish),
        }
    }
}

fn compare_md5(
    subject: &str,
    stored: Option<&str>,
    found: Option<&[u8]>,
    problems: &mut Vec<String>,
) {
    if let (Some(stored), Some(found)) = (stored, found)
        && !hex::encode(found).eq_ignore_ascii_case(stored)
    {
        let found = hex::encode(found);
        problems.push(format!("{subject} have MD5 {found}, not {stored}"));
    }
}

fn compare_checksum(
    subject: &str,
    stored: &StoredChecksum,
    found: Option<&[u8]>,
    problems: &mut Vec<String>,
) {
    if let Some(found) = found
        && base64(found) != stored.value
    {
        problems.push(format!(
            "{subject} have {} {}, not {}",
            stored.algorithm,
            base64(found),
            stored.value
        ));
    }
}

pub(crate) fn base64(bytes: &[u8]) -> String {
    use base64::Engine as _;
    base64::engine::general_purpose::STANDARD.encode(bytes)
}

/// Bytes of an object whose slices are fetched in one query.
const WINDOW: u64 = 256 << 20;
/// Parts per query.
const PARTS: usize = 1000;
