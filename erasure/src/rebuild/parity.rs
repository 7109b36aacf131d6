//! Verifies that a blob's parity matches its data.
//!
//! A block's checksum covers the bytes that were written, so it can't reveal parity that was
//! computed wrongly. Such parity would otherwise be noticed only when a rebuild needs it. For each
//! stripe and each parity block, this check rebuilds one data block from that parity block and the
//! other data blocks, and compares the result with the stored block. Decoding is a different
//! computation from encoding, so this also detects a codec that consistently encodes wrongly.

use bytes::Bytes;
use holdfast_macros::boxed;
use holdfast_types::{BlobLocation, FragmentIndex};

use crate::blobs::Blobs;
use crate::get::{memory_needed, run_stripes};
use crate::location::BlobLocationExt as _;
use crate::rebuild::check::FragmentCheck;

/// The result of a parity check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ParityCheck {
    /// All parity matches the data.
    Consistent,
    /// Some parity does not match the data.
    Wrong {
        /// The first stripe with a mismatch.
        stripe: u64,
        /// The parity fragments that mismatch in that stripe, in order.
        fragments: Vec<FragmentIndex>,
    },
    /// A fragment is missing, corrupt or unreachable. The parity can't be checked until it is
    /// repaired.
    Incomplete(String),
}

impl Blobs {
    /// Compares all of a blob's parity with its data. Reads all fragments, and rebuilds `m` blocks
    /// per stripe. Reserves the memory for one run (consecutive stripes that are read together)
    /// from the read budget.
    #[boxed]
    pub async fn check_parity(&self, location: &BlobLocation) -> ParityCheck {
        if let Err(malformed) = location.check() {
            return ParityCheck::Incomplete(malformed.to_string());
        }
        let layout = location.placement.layout;
        let (stripes, stripes_per_run) = (layout.stripes(location.len), run_stripes(layout));
        let run = 0..stripes.min(stripes_per_run);
        // Memory for the parity of a run in addition to its data.
        let memory_bytes = memory_needed(layout, location.len, &run) * u64::from(layout.width())
            / u64::from(layout.k());
        let _share = match self.shared.reads.acquire(memory_bytes, self.sharer).await {
            Ok(share) => share,
            Err(busy) => return ParityCheck::Incomplete(busy.to_string()),
        };
        let mut first = 0;
        while first < stripes {
            let count = stripes_per_run.min(stripes - first);
            let fragments = match self.read_stripes(location, first, count).await {
                Ok(fragments) => fragments,
                Err(reason) => return ParityCheck::Incomplete(reason),
            };
            for at in 0..count as usize {
                let blocks: Vec<Bytes> = fragments.iter().map(|run| run[at].clone()).collect();
                let wrong = self.wrong_parity(location, &blocks).await;
                if !wrong.is_empty() {
                    return ParityCheck::Wrong {
                        stripe: first + at as u64,
                        fragments: wrong,
                    };
                }
            }
            first += count;
        }
        ParityCheck::Consistent
    }

    /// Reads a run of blocks from every fragment.
    async fn read_stripes(
        &self,
        location: &BlobLocation,
        first: u64,
        count: u64,
    ) -> Result<Vec<Vec<Bytes>>, String> {
        let reads = location.placement.drives.iter().enumerate().map(
            async |(index, drive)| -> Result<Vec<Bytes>, String> {
                let drive = drive.ok_or_else(|| format!("fragment {index} was not written"))?;
                let header = location.header(index);
                match self.read_run(drive, &header, first..first + count).await {
                    Ok(blocks) => Ok(blocks),
                    Err(FragmentCheck::Valid | FragmentCheck::Missing) => {
                        Err(format!("fragment {index} is not on drive {drive}"))
                    }
                    Err(FragmentCheck::Corrupt(reason) | FragmentCheck::Unreadable(reason)) => {
                        Err(format!("fragment {index} on drive {drive}: {reason}"))
                    }
                }
            },
        );
        futures::future::try_join_all(reads).await
    }

    /// Returns the parity blocks of one stripe that do not match its data.
    async fn wrong_parity(&self, location: &BlobLocation, blocks: &[Bytes]) -> Vec<FragmentIndex> {
        let layout = location.placement.layout;
        let k = usize::from(layout.k());
        let mut wrong = Vec::new();
        for (parity, block) in blocks.iter().enumerate().skip(k) {
            let others = blocks.iter().cloned().enumerate().take(k).skip(1);
            let sources: Vec<(usize, Bytes)> = others.chain([(parity, block.clone())]).collect();
            let rebuilt = self.shared.coder.rebuild(layout, sources, vec![0]).await;
            if rebuilt.first() != blocks.first() {
                wrong.push(crate::location::fragment_index(parity));
            }
        }
        wrong
    }
}
