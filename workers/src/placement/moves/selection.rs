//! Pages through the blobs that a worker wants to repair or move. The worker chooses among
//! *placement sets* (groups of blobs on the same drives), and only the members of the chosen sets
//! are read.

use holdfast_metadata::placement::index::{MemberWalk, PlacementSet, SetFilter, SetWalk};
use holdfast_metadata::repair::BlobWithDebts;
use holdfast_metadata::{Metadata, MetadataError};

/// Number of blobs per page.
const PAGE: usize = 512;

/// One pass over the sets, and over the members of the chosen ones.
#[derive(Debug)]
pub(crate) struct Selection {
    pub(crate) sets: SetWalk,
    members: MemberWalk,
}

impl Selection {
    pub(crate) fn new(filter: SetFilter) -> Self {
        Self {
            sets: SetWalk::new(filter),
            members: MemberWalk::default(),
        }
    }

    pub(crate) fn is_at_end(&self) -> bool {
        self.members.is_empty() && self.sets.is_at_end()
    }

    /// Returns the next blobs. The list may be empty before the end. `choose` returns a set's rank,
    /// or `None` to skip the set. Within a page of sets the lowest rank comes first, then the set
    /// whose pending repair is oldest.
    pub(crate) async fn next(
        &mut self,
        metadata: &Metadata,
        mut choose: impl FnMut(&PlacementSet) -> Option<i16> + Send,
    ) -> Result<Vec<BlobWithDebts>, MetadataError> {
        if self.members.is_empty() {
            let sets = metadata.next_sets(&mut self.sets).await?;
            let rank = |set: PlacementSet| Some((choose(&set)?, set));
            let mut chosen: Vec<(i16, PlacementSet)> = sets.into_iter().filter_map(rank).collect();
            chosen.sort_by_key(|(rank, set)| (*rank, set.oldest_ms));
            for (rank, set) in chosen {
                self.members.push(set, rank);
            }
        }
        metadata.next_members(&mut self.members, PAGE).await
    }
}
