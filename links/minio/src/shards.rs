//! The stored bytes of one part, from the shards on the drives.
//!
//! A part is cut into blocks, and each block into data shards. A drive's file has, for each block, the HighwayHash-256
//! of its shard and then the shard. Parity is read only for a block whose data shard is missing or damaged.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use highway::{HighwayHash, HighwayHasher, Key};
use reed_solomon_erasure::galois_8::ReedSolomon;

use crate::object::Pieces;
use crate::xl_meta::{self, Part, Record};

const HASH_LEN: usize = 32;
/// The fixed key of MinIO's checksums.
const HASH_KEY: [u64; 4] = [
    0x4be7_34fa_8e23_8acd_u64.swap_bytes(),
    0x263e_83e6_bb96_8552_u64.swap_bytes(),
    0x040f_935d_a39f_4414_u64.swap_bytes(),
    0x97e0_9d13_22de_36a0_u64.swap_bytes(),
];

enum ShardFile {
    Unopened(PathBuf),
    Inline(Vec<u8>),
    Open(File),
    Missing,
}

pub(crate) struct PartBlocks {
    record: Record,
    part: Part,
    /// The file of each shard.
    files: Vec<ShardFile>,
    data_shards: usize,
    block_len: usize,
    /// The offset in the part of the next byte to return.
    offset: u64,
}

pub(crate) fn checksum(shard: &[u8]) -> Vec<u8> {
    let words = HighwayHasher::new(Key(HASH_KEY)).hash256(shard);
    words.iter().flat_map(|it| it.to_le_bytes()).collect()
}

impl PartBlocks {
    /// `holders` has, for each drive with the version, the key's folder and the index of that
    /// drive's shard.
    pub(crate) fn new(
        record: &Record,
        holders: &[(PathBuf, usize)],
        part: Part,
        offset: u64,
    ) -> Self {
        let layout = record
            .layout
            .as_ref()
            .expect("a delete marker has no parts");
        let width = layout.data_shards + layout.parity_shards;
        let file_of = |shard| match holders.iter().find(|it| it.1 == shard) {
            Some((folder, _)) => ShardFile::Unopened(folder.clone()),
            None => ShardFile::Missing,
        };
        Self {
            record: record.clone(),
            part,
            files: (0..width).map(file_of).collect(),
            data_shards: layout.data_shards,
            block_len: layout.block_len,
            offset,
        }
    }

    fn open(&self, folder: &std::path::Path) -> Option<ShardFile> {
        let data_folder = self.record.layout.as_ref()?.data_folder;
        if let Ok(file) =
            File::open(folder.join(format!("{data_folder}/part.{}", self.part.number)))
        {
            return Some(ShardFile::Open(file));
        }
        let bytes = xl_meta::read_file(folder).ok()?;
        let meta = xl_meta::parse(&bytes).ok()?;
        // The null version may have been replaced since the lookup.
        let record = meta
            .records
            .iter()
            .find(|it| it.is_same_write(&self.record))?;
        meta.inline_shard(record).map(ShardFile::Inline)
    }

    /// Reads one shard of a block. Returns `None` if the shard is missing or fails its checksum.
    fn shard(&mut self, index: usize, block: u64, len: usize) -> Option<Vec<u8>> {
        if let ShardFile::Unopened(folder) = &self.files[index] {
            self.files[index] = self.open(folder).unwrap_or(ShardFile::Missing);
        }
        let full_len = HASH_LEN + self.block_len.div_ceil(self.data_shards);
        let start = block.checked_mul(full_len as u64)?;
        let mut bytes = match &self.files[index] {
            ShardFile::Inline(bytes) => {
                bytes.get(start as usize..)?.get(..HASH_LEN + len)?.to_vec()
            }
            ShardFile::Open(file) => {
                let mut bytes = vec![0; HASH_LEN + len];
                file.read_exact_at(&mut bytes, start).ok()?;
                bytes
            }
            ShardFile::Unopened(_) | ShardFile::Missing => return None,
        };
        let is_intact = checksum(&bytes[HASH_LEN..]) == bytes[..HASH_LEN];
        bytes.drain(..HASH_LEN);
        is_intact.then_some(bytes)
    }

    fn block(&mut self, block: u64, len: usize) -> io::Result<Vec<u8>> {
        let (needed, shard_len) = (self.data_shards, len.div_ceil(self.data_shards));
        let (mut shards, mut found) = (vec![None; self.files.len()], 0);
        for (index, slot) in shards.iter_mut().enumerate() {
            if found < needed {
                *slot = self.shard(index, block, shard_len);
                found += usize::from(slot.is_some());
            }
        }
        if found < needed {
            return Err(io::Error::other(format!(
                "block {block} of part {} has {found} intact shards on MinIO's drives, and needs {needed}",
                self.part.number
            )));
        }
        if shards[..needed].contains(&None) {
            let codec =
                ReedSolomon::new(needed, shards.len() - needed).map_err(reed_solomon_error)?;
            codec
                .reconstruct_data(&mut shards)
                .map_err(reed_solomon_error)?;
        }
        let mut data = shards.into_iter().take(needed).flatten();
        let mut bytes: Vec<u8> = data.next().unwrap_or_default();
        data.for_each(|shard| bytes.extend_from_slice(&shard));
        bytes.truncate(len);
        Ok(bytes)
    }
}

impl Pieces for PartBlocks {
    fn next_piece(&mut self) -> io::Result<Option<Vec<u8>>> {
        if self.offset >= self.part.stored_len {
            return Ok(None);
        }
        let block_len = self.block_len as u64;
        let (block, skipped) = (self.offset / block_len, self.offset % block_len);
        let len = block_len.min(self.part.stored_len - block * block_len);
        let mut bytes = self.block(block, len as usize)?;
        bytes.drain(..skipped as usize);
        self.offset += bytes.len() as u64;
        Ok(Some(bytes))
    }
}

fn reed_solomon_error(error: reed_solomon_erasure::Error) -> io::Error {
    io::Error::other(error.to_string())
}
