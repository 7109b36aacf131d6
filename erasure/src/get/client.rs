//! The state that the gets of one download share, so that its read-ahead continues from one part into the next.
//!
//! A *get* reads one blob, so a download of a multipart object is a series of gets. The caller
//! *announces* the later ones in advance. A *run* is a group of consecutive stripes that are read
//! together, and a *flow* is the download's share of a link to far drives.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use holdfast_types::BlobLocation;
use parking_lot::Mutex;

use super::open::OpenGet;
use super::read_ahead::PendingRuns;
use super::speed::Speed;
use crate::blobs::Blobs;
use crate::get::congestion::Flow;

#[derive(Default)]
pub(crate) struct Client {
    pub(super) speed: Arc<Speed>,
    flow: Mutex<Option<Arc<Flow>>>,
    /// The gets that follow the current one.
    announced: Mutex<VecDeque<OpenGet>>,
    pub(super) read_ahead_bytes: AtomicU64,
    /// Bytes per fragment that the download's prefetch windows have covered.
    pub(super) prefetched_bytes: Arc<AtomicU64>,
}

impl Blobs {
    /// Announces a later [`Blobs::get_continued`] of this download. Its read-ahead starts once that of the
    /// earlier gets has reached their end. Errors are reported by the later call. Has no effect
    /// without [`Blobs::for_download`].
    pub fn announce(&self, location: BlobLocation, range: Range<u64>) {
        if let Some(client) = &self.client
            && let Ok(open) = OpenGet::announced(self, client, location, range)
        {
            client.announced.lock().push_back(open);
        }
    }

    /// Stops the read-ahead of the announced gets of this blob, which will be read from elsewhere.
    pub fn withdraw(&self, location: &BlobLocation) {
        if let Some(client) = &self.client {
            let mut announced = client.announced.lock();
            announced.retain(|it| it.location().blob != location.blob);
        }
    }

    /// Returns this download's current read-ahead in bytes. Gets that begin beyond it need not be
    /// announced yet.
    pub fn read_ahead_bytes(&self) -> u64 {
        let client = self.client.as_ref();
        client.map_or(0, |it| it.read_ahead_bytes.load(Ordering::Relaxed))
    }
}

impl Client {
    /// Replaces `flow` with the flow of the earlier gets, if they used the same route.
    pub(super) fn continue_flow(&self, flow: &mut Arc<Flow>) {
        let mut previous = self.flow.lock();
        match &*previous {
            Some(previous) if Arc::ptr_eq(&previous.route, &flow.route) => {
                *flow = Arc::clone(previous)
            }
            _ => *previous = Some(Arc::clone(flow)),
        }
    }

    /// Takes the announced get of this range, and drops those announced before it. Returns `None`
    /// if there is none, or if the blob has moved since.
    pub(super) fn take_announced(
        &self,
        location: &BlobLocation,
        range: &Range<u64>,
    ) -> Option<OpenGet> {
        let mut announced = self.announced.lock();
        let is_same = |it: &OpenGet| it.location().blob == location.blob && it.rest == *range;
        let index = announced.iter().position(is_same)?;
        let open = announced.drain(..=index).next_back();
        open.filter(|it| it.location() == location)
    }

    /// Starts runs for the announced gets, in order, until the read-ahead limit is reached. `ahead`
    /// is the read-ahead that the current get already has.
    pub(super) fn read_ahead(&self, ahead: PendingRuns) {
        let mut announced = self.announced.lock();
        let _beyond_the_last = announced
            .iter_mut()
            .try_fold(ahead, |ahead, it| it.prefetch(ahead));
    }
}
