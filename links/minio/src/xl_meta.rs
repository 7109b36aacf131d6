//! Parses `xl.meta`, which has one drive's versions of a key, and the shards of the small ones.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use rmpv::ValueRef;
use uuid::Uuid;

use crate::damaged;
use crate::msgpack::{self, Fields};

pub(crate) const FILE: &str = "xl.meta";
const INTERNAL_PREFIX: &str = "x-minio-internal-";
/// Enough for the versions of most keys, without their inline shards.
const FIRST_READ_LEN: u64 = 4096;
const MAX_FILE_LEN: u64 = 256 << 20;
const MAX_BLOCK_LEN: usize = 16 << 20;
const MAX_SHARDS: usize = 32;
/// Far above S3's 5 TiB, and low enough that no sum of lengths overflows.
const MAX_PART_LEN: u64 = 1 << 46;
const MAX_PARTS: usize = 10_000;

/// A version or a delete marker, as one drive records it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    /// Nil for the null version.
    pub(crate) id: Uuid,
    pub(crate) modified_ns: u64,
    /// `None` for a delete marker.
    pub(crate) layout: Option<Layout>,
    /// This drive's shard, from 0.
    pub(crate) shard: usize,
    /// `MetaUsr`, by lower-case name.
    pub(crate) user: BTreeMap<String, Vec<u8>>,
    /// `MetaSys`, by lower-case name without `x-minio-internal-`.
    pub(crate) system: BTreeMap<String, Vec<u8>>,
}

/// How the stored bytes of a version are split.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Layout {
    pub(crate) data_folder: Uuid,
    pub(crate) data_shards: usize,
    pub(crate) parity_shards: usize,
    pub(crate) block_len: usize,
    pub(crate) parts: Vec<Part>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Part {
    pub(crate) number: u32,
    /// The length after compression and encryption.
    pub(crate) stored_len: u64,
    /// The length that the client sent, if that is recorded.
    pub(crate) actual_len: Option<u64>,
}

/// A parsed file.
pub(crate) struct XlMeta<'a> {
    pub(crate) records: Vec<Record>,
    inline: &'a [u8],
}

impl Record {
    pub(crate) fn version_id(&self) -> String {
        match self.id.is_nil() {
            true => "null".to_owned(),
            false => self.id.to_string(),
        }
    }

    /// Whether the two come from one write. Their tags and locks may differ.
    pub(crate) fn is_same_write(&self, other: &Self) -> bool {
        (self.id, self.modified_ns, &self.layout) == (other.id, other.modified_ns, &other.layout)
    }

    /// Returns whether MinIO counts the version as deleted. A free version only tracks tiered bytes
    /// that MinIO has yet to delete. A purge status marks a replicated delete.
    fn is_deleted(&self) -> bool {
        self.system.contains_key("free-version")
            || self
                .system
                .get("purgestatus")
                .is_some_and(|it| !it.is_empty())
    }
}

/// Reads the versions in a key's folder. The file is read in growing steps until they can be
/// parsed, so that most of the inline shards after them are never read.
pub(crate) fn read_records(folder: &Path) -> io::Result<Vec<Record>> {
    let (mut file, mut bytes) = (File::open(folder.join(FILE))?, Vec::new());
    bytes.reserve(FIRST_READ_LEN as usize);
    let mut len = FIRST_READ_LEN;
    loop {
        let read = file.by_ref().take(len).read_to_end(&mut bytes)?;
        match parse(&bytes) {
            Err(_) if read as u64 == len && (bytes.len() as u64) < MAX_FILE_LEN => {
                len = 3 * bytes.len() as u64;
            }
            parsed => return parsed.map(|it| it.records),
        }
    }
}

pub(crate) fn read_file(folder: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let file = File::open(folder.join(FILE))?;
    file.take(MAX_FILE_LEN).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Leaves out the versions that MinIO counts as deleted.
pub(crate) fn parse(bytes: &[u8]) -> io::Result<XlMeta<'_>> {
    let mut parsed = parse_checked(bytes).ok_or_else(|| damaged("xl.meta"))?;
    parsed.records.retain(|it| !it.is_deleted());
    Ok(parsed)
}

fn parse_checked(bytes: &[u8]) -> Option<XlMeta<'_>> {
    let (version, mut rest) = bytes.strip_prefix(b"XL2 ")?.split_first_chunk::<4>()?;
    let minor = match *version {
        [b'1', b' ', b' ', b' '] => 0,
        [1, 0, minor @ 1..=3, 0] => minor,
        _ => return None,
    };
    let first = msgpack::read(&mut rest)?;
    if minor >= 2 {
        let checksum = twox_hash::XxHash64::oneshot(0, first.bytes()?) & u64::from(u32::MAX);
        (msgpack::read(&mut rest)?.as_u64()? == checksum).then_some(())?;
    }
    let unindexed = |map: &ValueRef<'_>| {
        let versions = map.field("Versions").as_array()?;
        versions.iter().map(record).collect::<Option<_>>()
    };
    let records = match minor {
        0 => unindexed(&first)?,
        1 | 2 => unindexed(&msgpack::read(&mut first.bytes()?)?)?,
        _ => parse_indexed(first.bytes()?)?,
    };
    Some(XlMeta {
        records,
        inline: rest,
    })
}

/// Parses the newest format, in which each version has a header and a body. The header is skipped,
/// because the body repeats all that is needed from it.
fn parse_indexed(mut bytes: &[u8]) -> Option<Vec<Record>> {
    let mut next = || msgpack::read(&mut bytes);
    let (_header_version, body_version, count) = (next()?, next()?.count()?, next()?.count()?);
    (body_version <= 3).then_some(())?;
    let mut records = Vec::new();
    for _ in 0..count {
        let (_header, body) = (next()?, next()?);
        records.push(record(&msgpack::read(&mut body.bytes()?)?)?);
    }
    Some(records)
}

fn record(body: &ValueRef<'_>) -> Option<Record> {
    let (fields, layout) = match body.field("Type").count()? {
        1 => (body.field("V2Obj"), Some(layout(body.field("V2Obj"))?)),
        2 => (body.field("DelObj"), None),
        _ => return None,
    };
    let shard = match &layout {
        Some(layout) => {
            let shard = fields.field("EcIndex").count()?.checked_sub(1)?;
            (shard < layout.data_shards + layout.parity_shards).then_some(shard)?
        }
        None => 0,
    };
    let map = |name| {
        let entries = fields.field(name).entries().iter();
        let entry = |(name, value): &(ValueRef<'_>, ValueRef<'_>)| {
            let name = String::from_utf8_lossy(name.bytes()?).to_ascii_lowercase();
            let name = name
                .strip_prefix(INTERNAL_PREFIX)
                .unwrap_or(&name)
                .to_owned();
            Some((name, value.bytes().unwrap_or_default().to_vec()))
        };
        entries.map(entry).collect::<Option<_>>()
    };
    Some(Record {
        id: uuid(fields.field("ID"))?,
        modified_ns: fields.field("MTime").signed()?.max(0).cast_unsigned(),
        layout,
        shard,
        user: map("MetaUsr")?,
        system: map("MetaSys")?,
    })
}

fn layout(object: &ValueRef<'_>) -> Option<Layout> {
    let len = |list, index| {
        let item: &ValueRef<'_> = object.field(list).items().get(index)?;
        item.as_u64().filter(|it| *it <= MAX_PART_LEN)
    };
    let numbers = object.field("PartNums").items().iter().enumerate();
    let parts = numbers.map(|(index, number)| {
        Some(Part {
            number: number.count()?.try_into().ok()?,
            stored_len: len("PartSizes", index)?,
            actual_len: len("PartASizes", index),
        })
    });
    let layout = Layout {
        data_folder: uuid(object.field("DDir"))?,
        data_shards: object.field("EcM").count()?,
        parity_shards: object.field("EcN").count()?,
        block_len: object.field("EcBSize").count()?,
        parts: parts.collect::<Option<_>>()?,
    };
    let is_valid = (1..=MAX_SHARDS).contains(&layout.data_shards)
        && layout.parity_shards <= MAX_SHARDS
        && (1..=MAX_BLOCK_LEN).contains(&layout.block_len)
        && layout.parts.len() <= MAX_PARTS;
    is_valid.then_some(layout)
}

fn uuid(value: &ValueRef<'_>) -> Option<Uuid> {
    Uuid::from_slice(value.bytes()?).ok()
}

impl XlMeta<'_> {
    /// The content of the version's only part file, if it is stored here.
    pub(crate) fn inline_shard(&self, record: &Record) -> Option<Vec<u8>> {
        let map = msgpack::read(&mut self.inline.strip_prefix(&[1])?)?;
        let names = [
            record.version_id(),
            record.layout.as_ref()?.data_folder.to_string(),
        ];
        let shard = names.iter().find_map(|name| map.field(name).bytes());
        shard.map(<[u8]>::to_vec)
    }
}
