//! Which region to read a blob from, where several have it.

use std::time::Duration;

use holdfast_types::BlobLocation;

use crate::blobs::Blobs;
use crate::health::Use;

impl Blobs {
    /// In how many regions there are drives.
    #[must_use]
    pub fn region_count(&self) -> usize {
        self.shared.store.region_count()
    }

    /// How many drives can be read now, in all regions.
    #[must_use]
    pub fn drives_in_reach(&self) -> usize {
        let drives = self.shared.store.known_drives();
        drives.iter().filter(|it| it.state.readable()).count()
    }

    /// Sorts the places of a blob by the measured round trip to their regions. Those whose drives have just failed reads
    /// come after the others, and those that are out of reach last.
    pub fn sort_nearest_first(&self, places: &mut [BlobLocation]) {
        places.sort_by_cached_key(|place| {
            let round_trip = self.shared.store.round_trip(&place.placement.region);
            (
                !self.is_in_reach(place),
                self.is_failing(place),
                round_trip.unwrap_or(Duration::MAX),
            )
        });
    }

    fn is_failing(&self, place: &BlobLocation) -> bool {
        let drives = place.placement.drives.iter().flatten();
        let healthy = drives.filter(|drive| !self.shared.health.suspect(**drive, Use::Read));
        healthy.count() < usize::from(place.placement.layout.k())
    }
}
