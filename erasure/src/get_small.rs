//! Many small blobs at once, with one call per drive.
//!
//! A call to a storage node costs far more CPU time than the 4 KiB that it fetches. This path tries one copy of each
//! blob, once. It neither retries nor reports damage: the caller reads what is missing with [`Blobs::get`], which does.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use futures::future::join_all;
use holdfast_types::{BlobLocation, DriveId, FragmentHeader, Layout, StoreError};
use tokio::time::timeout;

use crate::blobs::Blobs;
use crate::health::Use;
use crate::location::Located as _;
use crate::route::{Flow, Permit, is_far};

/// A call may take this long, plus [`TIMEOUT_PER_FRAGMENT`].
const TIMEOUT: Duration = Duration::from_secs(2);
/// A seek of a busy hard disk.
const TIMEOUT_PER_FRAGMENT: Duration = Duration::from_millis(20);

/// What one drive is asked for.
#[derive(Default)]
struct Call {
    /// The index of each fragment's blob in the request.
    places: Vec<usize>,
    headers: Vec<FragmentHeader>,
}

impl Blobs {
    /// Whether [`Blobs::get_small`] can read this blob: it is stored as copies of one block.
    #[must_use]
    pub fn is_small(location: &BlobLocation) -> bool {
        let layout = location.placement.layout;
        matches!(layout, Layout::Copies { .. })
            && location.check().is_ok()
            && layout.stripes(location.len) == 1
    }

    /// The verified bytes of each blob, in order. `None` for a blob that is not small or was not read at the first try.
    ///
    /// Memory: the sum of their lengths, outside the budget. The caller bounds it.
    #[boxed]
    pub async fn get_small(&self, locations: &[&BlobLocation]) -> Vec<Option<Bytes>> {
        let calls = self.plan_calls(locations);
        let reads = calls
            .iter()
            .map(|(drive, call)| self.read_small(*drive, call));
        let reads = join_all(reads).await;
        let mut blobs = vec![None; locations.len()];
        for (call, blocks) in calls.values().zip(reads) {
            for (place, block) in call.places.iter().zip(blocks) {
                self.shared
                    .counting
                    .bytes_got
                    .add(block.as_ref().map_or(0, Bytes::len));
                blobs[*place] = block;
            }
        }
        blobs
    }

    /// Prefers drives in this zone, then drives that are called anyway.
    fn plan_calls(&self, locations: &[&BlobLocation]) -> BTreeMap<DriveId, Call> {
        let mut calls = BTreeMap::<DriveId, Call>::new();
        let mut ranks = BTreeMap::new();
        for (place, location) in locations.iter().enumerate() {
            if !Self::is_small(location) {
                continue;
            }
            let copies = location.placement.drives.iter().enumerate();
            let copies = copies.filter_map(|(index, drive)| Some((index, (*drive)?)));
            let best = copies.min_by_key(|(_, drive)| {
                let rank = *ranks.entry(*drive).or_insert_with(|| {
                    let is_suspect = self.shared.health.suspect(*drive, Use::Read);
                    (is_suspect, !self.shared.store.is_near(*drive))
                });
                (rank, !calls.contains_key(drive))
            });
            if let Some((index, drive)) = best {
                let call = calls.entry(drive).or_default();
                call.places.push(place);
                call.headers.push(location.header(index));
            }
        }
        calls
    }

    /// Waits for the call's turn, if the drive is far away.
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

    /// Empty if the call failed.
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
                self.shared.health.failed(drive, Use::Read);
                Vec::new()
            }
        }
    }
}
