//! Reads many small blobs with one call per drive.
//!
//! A call to a storage node costs far more CPU time than the 4 KiB that it fetches. This path makes
//! a single attempt on one copy of each blob. It neither retries nor reports damage. The caller
//! reads any missing blobs with [`Blobs::get`], which does both.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use holdfast_macros::boxed;
use holdfast_types::{BlobLocation, DriveId, FragmentHeader, Layout, StoreError};
use tokio::time::timeout;

use crate::blobs::Blobs;
use crate::get::congestion::{Flow, Permit, is_far};
use crate::health::Access;
use crate::location::BlobLocationExt as _;

/// Base timeout of a call. Each fragment adds [`TIMEOUT_PER_FRAGMENT`].
const TIMEOUT: Duration = Duration::from_secs(2);
/// The time of one seek on a busy hard disk.
const TIMEOUT_PER_FRAGMENT: Duration = Duration::from_millis(20);

/// The fragments to request from one drive.
#[derive(Default)]
struct Call {
    /// The index of each fragment's blob in the request.
    positions: Vec<usize>,
    headers: Vec<FragmentHeader>,
}

impl Blobs {
    /// Returns whether [`Blobs::get_small`] can read this blob, which requires it to be stored as
    /// copies of a single block.
    pub fn is_small(location: &BlobLocation) -> bool {
        let layout = location.placement.layout;
        matches!(layout, Layout::Copies { .. })
            && location.check().is_ok()
            && layout.stripes(location.len) == 1
    }

    /// Returns the verified bytes of each blob, in order. The entry is `None` if the blob is not
    /// small or the single attempt failed.
    ///
    /// Memory: the sum of the blobs' lengths, outside the budget. The caller must bound it.
    #[boxed]
    pub async fn get_small(&self, locations: &[&BlobLocation]) -> Vec<Option<Bytes>> {
        let calls = self.plan_calls(locations);
        let reads = calls
            .iter()
            .map(|(drive, call)| self.read_small(*drive, call));
        let reads = join_all(reads).await;
        let mut blobs = vec![None; locations.len()];
        for (call, blocks) in calls.values().zip(reads) {
            for (position, block) in call.positions.iter().zip(blocks) {
                self.shared
                    .counters
                    .bytes_got
                    .add(block.as_ref().map_or(0, Bytes::len));
                blobs[*position] = block;
            }
        }
        blobs
    }

    /// Chooses a drive for each blob. Prefers healthy drives, then drives in this zone, then drives
    /// that are called anyway.
    fn plan_calls(&self, locations: &[&BlobLocation]) -> BTreeMap<DriveId, Call> {
        let mut calls = BTreeMap::<DriveId, Call>::new();
        let mut ranks = BTreeMap::new();
        for (position, location) in locations.iter().enumerate() {
            if !Self::is_small(location) {
                continue;
            }
            let copies = location.placement.drives.iter().enumerate();
            let copies = copies.filter_map(|(index, drive)| Some((index, (*drive)?)));
            let best = copies.min_by_key(|(_, drive)| {
                let rank = *ranks.entry(*drive).or_insert_with(|| {
                    let is_suspect = self.shared.health.is_suspect(*drive, Access::Read);
                    (is_suspect, !self.shared.store.is_near(*drive))
                });
                (rank, !calls.contains_key(drive))
            });
            if let Some((index, drive)) = best {
                let call = calls.entry(drive).or_default();
                call.positions.push(position);
                call.headers.push(location.header(index));
            }
        }
        calls
    }

    /// If the drive is far, waits until its route admits the call.
    async fn admit_small(&self, drive: DriveId, call: &Call) -> Result<Option<Permit>, StoreError> {
        let (store, routes) = (&self.shared.store, &self.shared.routes);
        let round_trip = store.round_trip_to(drive);
        let Some(round_trip) = round_trip.filter(|it| is_far(&**store, it.shortest)) else {
            return Ok(None);
        };
        let route = routes.to(&call.headers[0].id.region, round_trip.shortest);
        route.observe(std::iter::once(round_trip));
        let bytes = call.headers.iter().map(FragmentHeader::len).sum();
        let admit = Flow::new(route).admit(Arc::clone(store), drive, bytes);
        admit.await.map(Some)
    }

    /// Performs one call. Returns an empty list if it fails.
    async fn read_small(&self, drive: DriveId, call: &Call) -> Vec<Option<Bytes>> {
        let Ok(permit) = self.admit_small(drive, call).await else {
            return Vec::new();
        };
        let limit = TIMEOUT + TIMEOUT_PER_FRAGMENT * call.headers.len() as u32;
        match timeout(limit, self.shared.store.read_many(drive, &call.headers)).await {
            Ok(Ok(blocks)) => {
                if let Some(permit) = permit {
                    permit.delivered();
                }
                blocks
            }
            Ok(Err(_)) | Err(_) => {
                self.shared.health.failed(drive, Access::Read);
                Vec::new()
            }
        }
    }
}
