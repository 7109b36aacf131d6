//! The client for the [spool](holdfast_types::spool), which caches other regions' blocks on the
//! storage nodes of this process's region.
//!
//! Rendezvous hashing assigns each chunk to a node, so all processes agree as long as they see the
//! same nodes. A node that is unresponsive, failing or of an older release is skipped for a while,
//! and its chunks are read from their source.
//!
//! A *chunk* is a fixed-size range of a blob. A reader that finds a block missing gets a *claim* on
//! it: it reads the block from the source and uploads it, while other readers wait. Claims expire
//! unless they are renewed.

use std::collections::{BTreeMap, HashSet};
use std::pin::pin;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use holdfast_digest::Crc64;
use holdfast_macros::boxed;
use holdfast_types::memory::scaled;
use holdfast_types::spool::{CHUNK_BYTES, Claim, Extent, Spool, Spooled, Wait};
use holdfast_types::{BlobId, DriveState, Region};
use http::Method;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::Shared;
use super::batch::Batch;
use super::link::Link;
use super::request_body::OutgoingBody;
use crate::frame::{FrameError, Frames, checksum};
use crate::message::PROTOCOL;
use crate::spool::{
    CACHED, CLAIM_TIMEOUT, CLAIMED, Lookup, MAX_LOOKUP_WAIT, NO_CLAIM, Renewal, block_number, mix,
};

const RENEW_EVERY: Duration = Duration::from_millis(250);
const _: () = assert!(4 * RENEW_EVERY.as_millis() <= CLAIM_TIMEOUT.as_millis());

/// How long a node may go without sending anything to this process before it counts as failed. A
/// lookup that waits for another reader's claim gets `MAX_LOOKUP_WAIT` in addition.
const MAX_SILENCE: Duration = Duration::from_secs(2);

/// Timeout for one request to a node that keeps delivering. Many readers of one chunk share that
/// node's bandwidth.
const DEADLINE: Duration = Duration::from_secs(15);

/// How long a node is skipped after a failure.
const COOLDOWN: Duration = Duration::from_secs(10);

/// Bytes of blocks that this process may hold for upload to the spool, outside the memory budget.
/// Blocks beyond this are not spooled.
static UPLOAD_BYTES: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(scaled(64 << 20)));

/// The client of all spools in a region.
pub(super) struct RemoteSpool {
    shared: Arc<Shared>,
    pub(super) region: Region,
    nodes: Mutex<BTreeMap<String, Arc<SpoolNode>>>,
}

struct SpoolNode {
    link: Arc<Link>,
    state: Mutex<NodeState>,
}

#[derive(Default)]
struct NodeState {
    /// The ids of the claims that this process holds on the node.
    held: HashSet<u64>,
    /// The contents of the next renewal message. Its list of held claims is filled in when it is
    /// sent.
    next_renewal: Renewal,
    is_renewing: bool,
    delivered_at: Option<Instant>,
    failed_at: Option<Instant>,
}

impl RemoteSpool {
    pub(super) fn new(shared: Arc<Shared>, region: Region) -> Self {
        Self {
            shared,
            region,
            nodes: Mutex::default(),
        }
    }

    /// Changes the next renewal for each node that has a chunk of a blob.
    fn tell_nodes(&self, blob: BlobId, len: u64, change: impl Fn(&mut Renewal)) {
        let nodes = (0..len.div_ceil(CHUNK_BYTES)).filter_map(|chunk| self.node_of(blob, chunk));
        let nodes = BTreeMap::from_iter(nodes.map(|it| (it.link.name().to_owned(), it)));
        for node in nodes.values() {
            node.update_state(|state| change(&mut state.next_renewal));
        }
    }

    fn node_of(&self, blob: BlobId, chunk: u64) -> Option<Arc<SpoolNode>> {
        let states = Arc::clone(&self.shared.drive_states.read());
        let (drives, key) = (states.drives_in(&self.region), block_number(blob, chunk));
        let online = drives.iter().filter(|it| it.state == DriveState::Online);
        let drive = online.max_by_key(|drive| {
            let mut name = Crc64::default();
            name.update(drive.node.as_bytes());
            mix(name.finalize() ^ mix(key))
        })?;
        let (link, mut nodes) = (&states.routes.get(&drive.id)?.link, self.nodes.lock());
        if nodes
            .get(link.name())
            .is_none_or(|it| !Arc::ptr_eq(&it.link, link))
        {
            let node = SpoolNode {
                link: Arc::clone(link),
                state: Mutex::default(),
            };
            nodes.insert(link.name().to_owned(), Arc::new(node));
        }
        let node = nodes.get(link.name())?;
        let is_usable = node
            .state
            .lock()
            .failed_at
            .is_none_or(|at| at.elapsed() >= COOLDOWN);
        is_usable.then(|| Arc::clone(node))
    }
}

#[boxed]
impl Spool for RemoteSpool {
    async fn look_up(
        &self,
        blob: BlobId,
        blocks: &[Extent],
        wait: Wait,
    ) -> Option<(Vec<Spooled>, Box<dyn Claim>)> {
        let node = self.node_of(blob, blocks.first()?.chunk())?;
        let mut claim = RemoteClaim {
            node,
            blob,
            id: rand::random(),
            is_held: true,
        };
        let lookup = Lookup {
            claim: claim.id,
            blocks: blocks.to_vec(),
            wait,
        };
        let silence = match wait {
            Wait::ForFirst => MAX_SILENCE + MAX_LOOKUP_WAIT,
            Wait::No => MAX_SILENCE,
        };
        let request = claim.node.look_up(blob, &lookup);
        let found = claim.node.with_failure_detection(silence, request).await?;
        claim.is_held = found.contains(&Spooled::Claimed);
        if claim.is_held {
            claim
                .node
                .update_state(|state| state.held.extend([claim.id]));
        }
        Some((found, Box::new(claim)))
    }

    async fn store(&self, blob: BlobId, blocks: Vec<(Extent, Bytes)>) -> Option<()> {
        let node = self.node_of(blob, blocks.first()?.0.chunk())?;
        let upload = node.upload(blob, NO_CLAIM, blocks);
        node.with_failure_detection(2 * MAX_SILENCE, upload).await
    }

    fn discard(&self, blob: BlobId, len: u64) {
        self.tell_nodes(blob, len, |renewal| renewal.damaged.push(blob));
    }

    fn release(&self, blob: BlobId, len: u64) {
        self.tell_nodes(blob, len, |renewal| renewal.released.push(blob));
    }
}

impl SpoolNode {
    /// Runs a request. If it fails, or the node sends this process nothing for `silence`, the node
    /// is skipped for `COOLDOWN`. A node that is only busy is waited for, up to `DEADLINE`.
    /// Skipping it would make each of its readers fetch the same blocks from the other region.
    async fn with_failure_detection<T>(
        &self,
        silence: Duration,
        request: impl Future<Output = Option<T>>,
    ) -> Option<T> {
        let (began, mut request) = (Instant::now(), pin!(request));
        let mut deadline = began + silence;
        let result = loop {
            if let Ok(result) = timeout_at(deadline, &mut request).await {
                break result;
            }
            let delivered_at = self.state.lock().delivered_at.unwrap_or(began);
            deadline = (delivered_at + silence).min(began + DEADLINE);
            if deadline <= Instant::now() {
                break None;
            }
        };
        match result {
            Some(_) => self.note_delivery(),
            None => self.fail(),
        }
        result
    }

    fn note_delivery(&self) {
        self.state.lock().delivered_at = Some(Instant::now());
    }

    async fn look_up(self: &Arc<Self>, blob: BlobId, lookup: &Lookup) -> Option<Vec<Spooled>> {
        let (path, body) = (
            path_of(blob),
            OutgoingBody::Buffered(serde_json::to_vec(lookup).ok()?.into()),
        );
        let response = self
            .link
            .send_without_timeout(Method::POST, &path, |_| {}, body)
            .await
            .ok()?;
        let (mut frames, mut found) = (Frames::new(response.into_body()), Vec::new());
        for (state, extent) in frames
            .take(lookup.blocks.len())
            .await
            .ok()?
            .into_iter()
            .zip(&lookup.blocks)
        {
            found.push(match state {
                CACHED => match frames.block(block_number(blob, extent.offset), extent.len as usize).await {
                    Ok(block) => Spooled::Here(block),
                    Err(error) => {
                        if matches!(error, FrameError::Corrupted(_)) {
                            tracing::warn!(node = self.link.name(), %blob, "a block in the spool is damaged: reading its source");
                            self.update_state(|state| state.next_renewal.damaged.push(blob));
                        }
                        return None;
                    }
                },
                CLAIMED => Spooled::Claimed,
                _ => Spooled::Pending,
            });
            self.note_delivery();
        }
        Some(found)
    }

    async fn upload(&self, blob: BlobId, claim: u64, blocks: Vec<(Extent, Bytes)>) -> Option<()> {
        let lookup = Lookup {
            claim,
            blocks: blocks.iter().map(|it| it.0).collect(),
            wait: Wait::No,
        };
        let (lookup, mut batch) = (serde_json::to_vec(&lookup).ok()?, Batch::default());
        batch.push(
            [&(lookup.len() as u32).to_le_bytes()[..], &lookup]
                .concat()
                .into(),
        );
        for (extent, block) in blocks {
            batch.push(checksum(block_number(blob, extent.offset), &block));
            batch.push(block);
        }
        let ((sender, batches), len) = (mpsc::channel(1), batch.remaining() as u64);
        sender.try_send(batch).ok()?;
        let path = path_of(blob);
        let stored = self.link.send_without_timeout(
            Method::PUT,
            &path,
            |_| {},
            OutgoingBody::streamed(batches, len),
        );
        stored.await.ok().map(drop)
    }

    fn fail(&self) {
        tracing::debug!(
            node = self.link.name(),
            "the spool failed: reading far blocks from their source"
        );
        self.state.lock().failed_at = Some(Instant::now());
    }

    /// Changes the state, and starts the task that sends renewals to the node if it is not running.
    fn update_state(self: &Arc<Self>, change: impl FnOnce(&mut NodeState)) {
        let mut state = self.state.lock();
        change(&mut state);
        // There is no runtime while the process ends.
        if !state.is_renewing
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            state.is_renewing = true;
            runtime.spawn(Arc::clone(self).keep_renewing());
        }
    }

    async fn keep_renewing(self: Arc<Self>) {
        loop {
            sleep(RENEW_EVERY).await;
            let Some(renewal) = self.next_renewal() else {
                return;
            };
            let _ignored = timeout(MAX_SILENCE, self.link.post_json::<()>("spool", &renewal)).await;
        }
    }

    fn next_renewal(&self) -> Option<Renewal> {
        let mut state = self.state.lock();
        let held = state.held.iter().copied().collect();
        let renewal = Renewal {
            held,
            ..std::mem::take(&mut state.next_renewal)
        };
        let lens = [
            renewal.held.len(),
            renewal.ended.len(),
            renewal.released.len(),
            renewal.damaged.len(),
        ];
        state.is_renewing = lens != [0; 4];
        state.is_renewing.then_some(renewal)
    }
}

fn path_of(blob: BlobId) -> String {
    format!("/v{PROTOCOL}/spool/{blob}")
}

struct RemoteClaim {
    node: Arc<SpoolNode>,
    blob: BlobId,
    id: u64,
    /// Whether the node may have granted the claim and not yet been told of its end.
    is_held: bool,
}

impl Claim for RemoteClaim {
    fn store(mut self: Box<Self>, blocks: Vec<(Extent, Bytes)>) {
        let Ok(memory) = UPLOAD_BYTES.try_acquire_many(blocks.iter().map(|it| it.0.len).sum())
        else {
            return;
        };
        tokio::spawn(async move {
            let _until_done = memory;
            let upload = self.node.upload(self.blob, self.id, blocks);
            let stored = self
                .node
                .with_failure_detection(2 * MAX_SILENCE, upload)
                .await;
            self.is_held &= stored.is_none();
            drop(self);
        });
    }
}

impl Drop for RemoteClaim {
    fn drop(&mut self) {
        self.node.state.lock().held.remove(&self.id);
        if self.is_held {
            self.node
                .update_state(|state| state.next_renewal.ended.push(self.id));
        }
    }
}
