//! Rejects deletes that arrive too late. A drive's *fence* is the lowest lease generation whose
//! deletes it still accepts.
//!
//! The workers that move fragments share one lease, whose generation rises each time it is acquired
//! (`workers/src/placement/moves.rs`). A frozen holder could wake up and delete a fragment that its
//! successor has just written. The workers' writes and deletes therefore carry the generation. A
//! drive records the highest generation under which anything was written to it, and rejects deletes
//! with a lower one. Only one holder at a time moves fragments, so one small file per drive is
//! enough, and no fragment needs a field for the generation.
//!
//! A request can also be delayed: a network that recovers may deliver a request that its sender has
//! long since abandoned and retried. Each delete therefore carries an expiry time and its send
//! time, both on the node's own clock. If the fragment was written after the send time, the delete
//! was meant for an earlier fragment with the same id, and is rejected. The send time is accurate
//! to one round trip, and no worker can delete a fragment and write it back within that time.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::io;
use std::sync::Arc;

use holdfast_storage_node::{FileStoreFolder, LocalStore};
use holdfast_types::{DriveId, FileStore, FragmentId};
use http::Method;
use http::request::Parts;
use parking_lot::Mutex;
use tokio::sync::{OwnedRwLockReadGuard, RwLock};
use tokio::time::Instant;

use crate::message::{DELETE_TTL, EXPIRES_AT, Failure, GENERATION, SENT};

/// The fences of a node's drives, and the node's clock.
pub(crate) struct Fences {
    /// Distinguishes this start of the node from others.
    session: u64,
    began: Instant,
    drives: Mutex<BTreeMap<DriveId, Fence>>,
    written: Mutex<RecentWrites>,
}

/// The fragments that were recently written under a lease, and when each write began. Only such
/// writes (moves and repairs) can reuse the id of a deleted fragment. An upload uses new ids, so no
/// earlier delete can name its fragments.
#[derive(Default)]
struct RecentWrites {
    at_ms: HashMap<(DriveId, FragmentId), u64>,
    /// The same entries, oldest first.
    order: VecDeque<(u64, (DriveId, FragmentId))>,
}

impl RecentWrites {
    fn record(&mut self, fragment: (DriveId, FragmentId), now_ms: u64) {
        // A delete that is older than this is rejected as expired anyway.
        let retention_ms = 2 * DELETE_TTL.as_millis() as u64;
        while let Some((at_ms, oldest)) = self.order.pop_front_if(|it| it.0 + retention_ms < now_ms)
        {
            if self.at_ms.get(&oldest) == Some(&at_ms) {
                self.at_ms.remove(&oldest);
            }
        }
        self.at_ms.insert(fragment.clone(), now_ms);
        self.order.push_back((now_ms, fragment));
    }
}

/// The highest generation under which a drive was written, once it has been loaded from the drive.
/// A running delete holds the read lock.
type Fence = Arc<RwLock<Option<u64>>>;

/// The guard of an admitted delete. No write under a newer lease starts until it is dropped.
pub(super) type DeleteGuard = OwnedRwLockReadGuard<Option<u64>>;

impl Fences {
    pub(super) fn new(session: u64) -> Self {
        Self {
            session,
            began: Instant::now(),
            drives: Mutex::default(),
            written: Mutex::default(),
        }
    }

    /// Returns the session id and the milliseconds since the node started.
    pub(super) fn clock(&self) -> (u64, u64) {
        let uptime_ms = self.began.elapsed().as_millis();
        (self.session, uptime_ms.try_into().unwrap_or(u64::MAX))
    }

    /// Returns the highest generation known for any drive. Never waits for a disk.
    pub(super) fn highest(&self) -> u64 {
        let drives = self.drives.lock();
        let known = drives.values().filter_map(|it| *it.try_read().ok()?);
        known.max().unwrap_or_default()
    }

    /// Returns a drive's fence, loading it from the drive on first use.
    pub(super) async fn load(&self, file_store: Arc<dyn FileStore>) -> Result<Fence, Failure> {
        let fence = {
            let mut drives = self.drives.lock();
            Arc::clone(drives.entry(file_store.drive()).or_default())
        };
        if fence.read().await.is_none() {
            let mut highest = fence.write().await;
            if highest.is_none() {
                let names = tokio::task::spawn_blocking(move || file_store.list());
                let names = names.await.map_err(failed)?.map_err(failed)?;
                let highest_saved = names.iter().filter_map(|name| generation_of(name)).max();
                *highest = Some(highest_saved.unwrap_or_default());
            }
        }
        Ok(fence)
    }

    /// Admits a write or a delete, or returns the reason for rejecting it.
    pub(super) async fn admit(
        &self,
        store: &Arc<LocalStore>,
        drive: DriveId,
        fragment: Option<&FragmentId>,
        head: &Parts,
    ) -> Result<Option<DeleteGuard>, Failure> {
        if head.method == Method::DELETE {
            self.reject_expired(head)?;
        }
        let Some(generation) = parse_number(head, GENERATION)? else {
            return Ok(None);
        };
        let mut file_stores = store.file_stores(FileStoreFolder::Fence).into_iter();
        let Some(file_store) = file_stores.find(|file_store| file_store.drive() == drive) else {
            // The drive is unavailable. The store reports the reason.
            return Ok(None);
        };
        let fence = self.load(Arc::clone(&file_store)).await?;
        match head.method {
            Method::DELETE => {
                let highest = fence.read_owned().await;
                // Check under the lock, so that a new write waits until this delete has ended.
                self.reject_stale_delete(drive, fragment, head)?;
                if let Some(highest) = *highest
                    && generation < highest
                {
                    return Err(Failure::invalid(format!(
                        "the lease of generation {generation} has ended: generation {highest} \
                         has written to this node"
                    )));
                }
                Ok(Some(highest))
            }
            Method::PUT => {
                // Wait for running deletes. They belong to an older lease or target an earlier
                // fragment.
                let mut highest = fence.write().await;
                if *highest < Some(generation) {
                    let saved = tokio::task::spawn_blocking(move || {
                        save_generation(&*file_store, generation)
                    });
                    saved.await.map_err(failed)?.map_err(failed)?;
                    *highest = Some(generation);
                }
                if let Some(fragment) = fragment {
                    let mut written = self.written.lock();
                    written.record((drive, fragment.clone()), self.clock().1);
                }
                Ok(None)
            }
            _ => Ok(None),
        }
    }

    fn reject_expired(&self, head: &Parts) -> Result<(), Failure> {
        match parse_node_time(head, EXPIRES_AT)? {
            Some((session, until_ms)) if session != self.session || self.clock().1 > until_ms => {
                Err(Failure::invalid("the request arrived after its deadline"))
            }
            _ => Ok(()),
        }
    }

    /// Rejects a delete that was sent before the fragment that it would remove was written.
    fn reject_stale_delete(
        &self,
        drive: DriveId,
        fragment: Option<&FragmentId>,
        head: &Parts,
    ) -> Result<(), Failure> {
        let (Some(fragment), Some((_, sent_ms))) = (fragment, parse_node_time(head, SENT)?) else {
            return Ok(());
        };
        let written = self.written.lock();
        match written.at_ms.get(&(drive, fragment.clone())) {
            Some(&written_ms) if sent_ms < written_ms => Err(Failure::invalid(
                "the request is stale: the fragment has been written since",
            )),
            _ => Ok(()),
        }
    }
}

/// Parses a time on a node's clock from a header: the session id and the milliseconds since its
/// start.
fn parse_node_time(head: &Parts, name: &str) -> Result<Option<(u64, u64)>, Failure> {
    let Some(value) = head.headers.get(name) else {
        return Ok(None);
    };
    let text = value.to_str().ok().and_then(|text| text.split_once('/'));
    let moment = text.and_then(|(session, ms)| Some((session.parse().ok()?, ms.parse().ok()?)));
    match moment {
        Some(moment) => Ok(Some(moment)),
        None => Err(Failure::invalid(format!("the header {name} is invalid"))),
    }
}

/// Durably records that a drive was written under `generation`, in the name of an empty file.
fn save_generation(file_store: &dyn FileStore, generation: u64) -> io::Result<()> {
    match file_store.create()?.publish(&name_of(generation)) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    for name in file_store.list()? {
        if generation_of(&name).is_some_and(|older| older < generation) {
            file_store.remove(&name)?;
        }
    }
    Ok(())
}

fn name_of(generation: u64) -> String {
    format!("generation-{generation:016x}")
}

fn generation_of(name: &str) -> Option<u64> {
    u64::from_str_radix(name.strip_prefix("generation-")?, 16).ok()
}

fn parse_number(head: &Parts, name: &str) -> Result<Option<u64>, Failure> {
    let Some(value) = head.headers.get(name) else {
        return Ok(None);
    };
    let number = value.to_str().ok().and_then(|text| text.parse().ok());
    match number {
        Some(number) => Ok(Some(number)),
        None => Err(Failure::invalid(format!(
            "the header {name} is not a number"
        ))),
    }
}

pub(super) fn failed(error: impl ToString) -> Failure {
    Failure::Io {
        message: error.to_string(),
        os: None,
    }
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_delete_that_comes_late_or_was_for_an_earlier_start_is_refused() {
        let fences = Fences::new(7);
        let refused = |until: &str| {
            let request = Request::delete("/").header(EXPIRES_AT, until).body(());
            fences
                .reject_expired(&request.unwrap().into_parts().0)
                .is_err()
        };
        tokio::time::advance(std::time::Duration::from_secs(10)).await;
        assert!(!refused("7/10000"));
        assert!(refused("7/9999"), "it was given up a millisecond ago");
        assert!(refused("8/10000"), "the node has restarted since");
        assert!(refused("10000") && refused("7/") && refused("-7/10000"));
    }
}
