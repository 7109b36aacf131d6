//! Chooses the region to read from when several regions hold a blob.

use std::time::Duration;

use holdfast_types::{BlobLocation, Region};

use crate::blobs::Blobs;
use crate::health::Use;

impl Blobs {
    /// Returns the number of regions that have drives.
    pub fn region_count(&self) -> usize {
        self.shared.store.region_count()
    }

    /// Returns the number of currently readable drives in all regions.
    pub fn drives_in_reach(&self) -> usize {
        let drives = self.shared.store.known_drives();
        drives.iter().filter(|it| it.state.readable()).count()
    }

    /// Returns the measured round-trip time to a region, or `Duration::MAX` if there is no
    /// measurement.
    pub fn round_trip(&self, region: &Region) -> Duration {
        self.shared
            .store
            .round_trip(region)
            .unwrap_or(Duration::MAX)
    }

    /// Sorts a blob's locations by the measured round-trip time to their regions. Locations whose
    /// drives recently failed reads come after the others, and unreachable locations come last.
    pub fn sort_nearest_first(&self, places: &mut [BlobLocation]) {
        places.sort_by_cached_key(|place| {
            (
                !self.is_in_reach(place),
                self.is_failing(place),
                self.round_trip(&place.placement.region),
            )
        });
    }

    fn is_failing(&self, place: &BlobLocation) -> bool {
        let drives = place.placement.drives.iter().flatten();
        let healthy = drives.filter(|drive| !self.shared.health.suspect(**drive, Use::Read));
        healthy.count() < usize::from(place.placement.layout.k())
    }
}
