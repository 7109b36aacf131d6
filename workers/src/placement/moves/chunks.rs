//! Keeps the blobs of a *placement set* (the blobs that lie on the same drives) together when they
//! move.
//!
//! The placement index has a row for each set, and is useful only while there are far fewer sets
//! than blobs. If each blob got a random target, every repair would split one set into hundreds. So
//! one choice of targets applies to a *chunk*: consecutive blobs on the same drives, up to a total
//! size.

use std::collections::HashMap;

use holdfast_types::{BlobLocation, Drive, DriveId, FragmentIndex};

/// Which fragments go to which drives.
pub(crate) type Targets = Vec<(FragmentIndex, DriveId)>;

/// A cluster with at most this many drives can form only a few thousand sets, so each blob may move
/// independently.
const FEW_DRIVES: usize = 16;
/// A chunk may fill at most this fraction (1/64) of the free space of its fullest target drive.
const CHUNKS_PER_TARGET: u64 = 64;
/// Maximum number of chunks that are remembered. Forgetting one only splits a set that is being
/// moved.
const MAX_CHUNKS: usize = 20_000;

/// Whether blobs must move in chunks among these drives.
pub(crate) const fn is_large_cluster(drives: &[Drive]) -> bool {
    drives.len() > FEW_DRIVES
}

/// How many bytes of fragments may go to each of `targets` before others are chosen.
pub(crate) fn chunk_bytes(drives: &[Drive], targets: &Targets) -> u64 {
    let is_target = |drive: &&Drive| targets.iter().any(|target| target.1 == drive.id);
    let min_free_bytes = drives
        .iter()
        .filter(is_target)
        .map(|it| it.free_bytes)
        .min();
    match min_free_bytes {
        Some(free_bytes) if is_large_cluster(drives) => free_bytes / CHUNKS_PER_TARGET,
        _ => 0,
    }
}

/// The chunks that are being moved.
#[derive(Debug, Default)]
pub(crate) struct Chunks(HashMap<Key, Chunk>);

/// Identifies the blobs that can share a chunk: their drives, sorted, each with whether the caller
/// has *marked* its fragment as one that must move.
type Key = Vec<(Option<DriveId>, bool)>;

#[derive(Debug)]
struct Chunk {
    /// The position in the key of each fragment that moves, and its target.
    moves: Vec<(usize, DriveId)>,
    bytes_left: u64,
}

impl Chunks {
    /// Returns a blob's targets. These are the targets of its chunk if the blob still fits.
    /// Otherwise `choose` returns new targets and the size of the new chunk. `marked` lists the
    /// fragments that must move. Blobs share a chunk only if their marked fragments are on the same
    /// drives.
    pub(crate) fn targets(
        &mut self,
        location: &BlobLocation,
        marked: &[FragmentIndex],
        choose: impl FnOnce() -> (Targets, u64),
    ) -> Targets {
        let bytes = location.placement.layout.fragment_len(location.len);
        let (key, indices) = chunk_key(location, marked);
        if let Some(chunk) = self.0.get_mut(&key).filter(|it| it.bytes_left >= bytes) {
            chunk.bytes_left -= bytes;
            return chunk
                .moves
                .iter()
                .map(|&(at, to)| (indices[at], to))
                .collect();
        }
        let (targets, chunk_bytes) = choose();
        self.begin(
            location,
            marked,
            &targets,
            chunk_bytes.saturating_sub(bytes),
        );
        targets
    }

    /// Begins a chunk: further blobs on the same drives as `location` also go to `targets`, until
    /// their fragments add up to `bytes`.
    pub(crate) fn begin(
        &mut self,
        location: &BlobLocation,
        marked: &[FragmentIndex],
        targets: &Targets,
        bytes: u64,
    ) {
        let (key, indices) = chunk_key(location, marked);
        if bytes == 0 {
            self.0.remove(&key);
            return;
        }
        if self.0.len() >= MAX_CHUNKS {
            self.0.retain(|_, chunk| chunk.bytes_left > 0);
            if self.0.len() >= MAX_CHUNKS / 2 {
                self.0.clear();
            }
        }
        let position = |index: FragmentIndex| indices.iter().position(|it| *it == index);
        let moves = targets
            .iter()
            .filter_map(|&(index, to)| Some((position(index)?, to)));
        let chunk = Chunk {
            moves: moves.collect(),
            bytes_left: bytes,
        };
        self.0.insert(key, chunk);
    }

    /// Ends the chunks that go to one of these drives.
    pub(crate) fn avoid(&mut self, drives: &[DriveId]) {
        if !drives.is_empty() {
            let targets_avoided_drive =
                |chunk: &Chunk| chunk.moves.iter().any(|it| drives.contains(&it.1));
            self.0.retain(|_, chunk| !targets_avoided_drive(chunk));
        }
    }
}

/// Returns a placement's [`Key`], and the index of the fragment at each position of that key.
fn chunk_key(location: &BlobLocation, marked: &[FragmentIndex]) -> (Key, Vec<FragmentIndex>) {
    let indices = (0..=u8::MAX).map(FragmentIndex);
    let drives = location.placement.drives.iter().zip(indices);
    let mut all: Vec<_> = drives
        .map(|(drive, index)| ((*drive, marked.contains(&index)), index))
        .collect();
    all.sort_unstable();
    all.into_iter().unzip()
}

#[cfg(test)]
mod tests {
    use holdfast_types::{BlobId, Generation, Placement, Region};

    use super::*;

    fn location(drives: [DriveId; 3]) -> BlobLocation {
        BlobLocation {
            blob: BlobId::generate(),
            len: 100,
            placement: Placement {
                region: Region::parse("here").unwrap(),
                generation: Generation(0),
                layout: "copies:3".parse().unwrap(),
                drives: drives.map(Some).to_vec(),
            },
        }
    }

    #[test]
    fn blobs_on_the_same_drives_move_alike_until_the_chunk_is_full() {
        let [a, b, c, x, y] = [(); 5].map(|()| DriveId::generate());
        let mut chunks = Chunks::default();
        let mut targets = |drives: [DriveId; 3], new: DriveId| {
            let index = FragmentIndex(drives.iter().position(|it| *it == b).unwrap() as u8);
            let got = chunks.targets(&location(drives), &[], || (vec![(index, new)], 300));
            assert_eq!(got[0].0, index, "the fragment on the same drive moves");
            got[0].1
        };
        assert_eq!(targets([a, b, c], x), x);
        assert_eq!(targets([b, c, a], y), x);
        assert_eq!(targets([c, a, b], y), x);
        assert_eq!(targets([a, b, c], y), y, "300 bytes are used up");
        assert_eq!(targets([a, b, y], x), x, "another set");
        chunks.avoid(&[y]);
        let fresh = chunks.targets(&location([a, b, c]), &[], || (Vec::new(), 0));
        assert_eq!(fresh, []);
    }
}
