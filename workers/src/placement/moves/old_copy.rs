//! Finds a blob's bytes among its *strays* (old fragments that await deletion), for a repair that
//! has too few intact fragments.
//!
//! An old copy stays while its replacement awaits repair (`repair/replacements.rs`). Each re-encode
//! gives a blob a new *generation*. The metadata no longer has the layout of an old generation, so
//! that comes from the fragments' headers.

use std::collections::BTreeMap;

use holdfast_erasure::FragmentCheck;
use holdfast_metadata::MetadataError;
use holdfast_metadata::repair::Stray;
use holdfast_types::{BlobLocation, DriveId, FragmentIndex, Placement};

use super::Run;

impl Run<'_> {
    /// Finds at least `k` intact fragments of one generation of the blob, some or all of them
    /// strays.
    pub(super) async fn old_copy(
        &self,
        current: &BlobLocation,
    ) -> Result<Option<BlobLocation>, MetadataError> {
        let mut copies = BTreeMap::new();
        for Stray { drive, fragment } in self.metadata.strays_of(current.blob).await? {
            let Ok(header) = self.store.stat(drive, &fragment).await else {
                continue;
            };
            let key = (fragment.region.clone(), fragment.generation);
            let copy = copies.entry(key).or_insert(BlobLocation {
                blob: current.blob,
                len: current.len,
                placement: Placement {
                    region: fragment.region,
                    generation: fragment.generation,
                    layout: header.layout,
                    drives: vec![None; usize::from(header.layout.width())],
                },
            });
            self.add_if_intact(copy, fragment.index, drive).await;
        }
        let placement = &current.placement;
        if let Some(copy) = copies.get_mut(&(placement.region.clone(), placement.generation)) {
            for (drive, fragment) in current.fragments() {
                self.add_if_intact(copy, fragment.index, drive).await;
            }
        }
        Ok(copies.into_values().find(is_decodable))
    }

    async fn add_if_intact(&self, copy: &mut BlobLocation, index: FragmentIndex, drive: DriveId) {
        let at = usize::from(index.0);
        if copy.placement.drives.get(at) == Some(&None)
            && self.blobs.check_fragment(copy, index, drive).await == FragmentCheck::Valid
        {
            copy.placement.drives[at] = Some(drive);
        }
    }
}

fn is_decodable(copy: &BlobLocation) -> bool {
    copy.fragments().count() >= usize::from(copy.placement.layout.k())
}
