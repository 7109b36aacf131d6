//! Chooses the region to read from when several regions hold a blob.

use std::time::Duration;

use holdfast_types::{BlobLocation, Region};

use crate::blobs::Blobs;
use crate::health::Access;

impl Blobs {
    /// Returns the number of regions that have drives.
    pub fn region_count(&self) -> usize {
        self.shared.store.region_count()
    }

    /// Returns the number of currently readable drives in all regions.
    pub fn reachable_drive_count(&self) -> usize {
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
    pub fn sort_nearest_first(&self, locations: &mut [BlobLocation]) {
        locations.sort_by_cached_key(|location| {
            (
                !self.is_reachable(location),
                self.is_failing(location),
                self.round_trip(&location.placement.region),
            )
        });
    }

    fn is_failing(&self, location: &BlobLocation) -> bool {
        let drives = location.placement.drives.iter().flatten();
        let healthy = drives.filter(|drive| !self.shared.health.is_suspect(**drive, Access::Read));
        healthy.count() < usize::from(location.placement.layout.k())
    }
}
