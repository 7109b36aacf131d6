//! Reads a *run* of consecutive stripes, and returns the wanted blocks in order despite drive
//! failures.
//!
//! Each wanted block is requested from its own drive, with consecutive blocks of a fragment in one
//! *call*. The exception is when rebuilding it causes less traffic between zones: see
//! `run/sources.rs`.
//!
//! A block that is missing, corrupt, late or on a *suspect* drive (one that recently failed) is
//! rebuilt from any `k` other blocks of its stripe, which are requested only then. A late read is
//! hedged, not cancelled, and the first result wins. Before a read fails for lack of blocks, all
//! blocks are requested again: see `run/retry.rs`.
//!
//! Memory: at most `k + m` blocks for each stripe of the run.

mod far;
mod recover;
mod retry;
pub(crate) mod sources;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use holdfast_types::{DriveId, ReadBlocks, StoreError};
use tokio::time::{Instant, sleep_until, timeout};

use crate::failure::Damage;
use crate::get::reading::{ReadState, Unavailable, WantedBlock};
use crate::health::Access;
use crate::location::BlobLocationExt as _;
use crate::put::quorum::FragmentSet;

pub(crate) use retry::ResponseBegun;
pub(crate) use sources::sources;

/// A drive that has not responded within this time has failed, even if there is no alternative.
pub(crate) const READ_DEADLINE: Duration = Duration::from_secs(30);

/// The state of one block of the run.
#[derive(Debug, Clone)]
enum BlockState {
    NotRequested,
    Requested,
    /// Requested, but overdue, so other blocks are requested as well.
    Late,
    Received(Bytes),
    Failed(FailureCause),
}

/// The reason why a block could not be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FailureCause {
    /// The block is missing or corrupt on its drive.
    Lost,
    /// The drive could not be read, but may be back soon.
    Offline,
    /// The drive did not respond within [`READ_DEADLINE`].
    TimedOut,
}

/// A pending call to a drive.
struct Call {
    fragment: usize,
    drive: DriveId,
    stripes: Range<usize>,
    /// When the call becomes late. For a far drive, this is `None` until the call's task reports it
    /// as late.
    late_at: Option<Instant>,
}

/// The error is `None` if the call exceeded [`READ_DEADLINE`].
type CallResult = Result<ReadBlocks, Option<StoreError>>;

struct Response {
    call: usize,
    took: Duration,
    result: CallResult,
}

enum Event {
    Response(Response),
    /// The call with this number is late. The future yields its eventual response.
    Late(usize, BoxFuture<'static, Event>),
    /// The call with this number was not sent.
    Withdrawn(usize),
}

/// The state of one run.
pub(crate) struct Run {
    reading: Arc<ReadState>,
    first: u64,
    /// Indexed by stripe within the run, then by fragment.
    blocks_by_stripe: Vec<Vec<BlockState>>,
    wanted: VecDeque<WantedBlock>,
    begun: ResponseBegun,
    calls: Vec<Option<Call>>,
    responses: FuturesUnordered<BoxFuture<'static, Event>>,
}

impl Run {
    /// Begins to read the `wanted` blocks of `stripes`.
    pub(crate) fn start(
        reading: Arc<ReadState>,
        stripes: Range<u64>,
        wanted: impl IntoIterator<Item = WantedBlock>,
        begun: ResponseBegun,
    ) -> Self {
        let width = usize::from(reading.location.placement.layout.width());
        let initial_states: Vec<BlockState> = (0..width)
            .map(|index| match reading.drive(index) {
                Some(_) => BlockState::NotRequested,
                None => BlockState::Failed(FailureCause::Lost),
            })
            .collect();
        let mut run = Self {
            first: stripes.start,
            blocks_by_stripe: stripes.map(|_| initial_states.clone()).collect(),
            wanted: wanted.into_iter().collect(),
            begun,
            calls: Vec::new(),
            responses: FuturesUnordered::new(),
            reading,
        };
        run.request_wanted();
        run
    }

    /// Returns the next wanted block, or `None` after the last block or an error.
    pub(crate) async fn next(&mut self) -> Option<Result<(WantedBlock, Bytes), Unavailable>> {
        let wanted = *self.wanted.front()?;
        let at = self.row(wanted.stripe);
        let mut retries = 0;
        loop {
            if let BlockState::Received(block) = &self.blocks_by_stripe[at][wanted.fragment] {
                let block = block.clone();
                self.wanted.pop_front();
                self.begun = ResponseBegun::Yes;
                return Some(Ok((wanted, block)));
            }
            match self.recover_blocks().await {
                Ok(())
                    if matches!(
                        self.blocks_by_stripe[at][wanted.fragment],
                        BlockState::Received(_)
                    ) => {}
                Ok(()) => self.wait().await,
                Err(_) if self.retry(wanted, retries).await => retries += 1,
                Err(unavailable) => {
                    self.wanted.clear();
                    return Some(Err(unavailable));
                }
            }
        }
    }

    fn row(&self, stripe: u64) -> usize {
        usize::try_from(stripe - self.first).expect("a run has few stripes")
    }

    /// Requests the wanted blocks, or nearer blocks to rebuild them from. Skips suspect drives.
    fn request_wanted(&mut self) {
        let mut by_row: BTreeMap<usize, FragmentSet> = BTreeMap::new();
        for wanted in &self.wanted {
            let row = by_row.entry(self.row(wanted.stripe)).or_default();
            row.insert(wanted.fragment);
        }
        let near = self.reading.near;
        let candidates = match near.is_empty() {
            true => by_row
                .values()
                .fold(FragmentSet::default(), |all, row| all.union(*row)),
            false => (0..self.reading.location.placement.drives.len()).collect(),
        };
        let health = &self.reading.shared.health;
        let is_healthy = |&fragment: &usize| {
            let drive = self.reading.drive(fragment);
            drive.is_some_and(|drive| !health.is_suspect(drive, Access::Read))
        };
        let healthy: FragmentSet = candidates.iter().filter(is_healthy).collect();
        let mut by_fragment: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for (row, wanted) in by_row {
            for fragment in sources(wanted, healthy, near, self.k()).iter() {
                by_fragment.entry(fragment).or_default().push(row);
            }
        }
        for (fragment, rows) in by_fragment {
            self.request(fragment, &rows);
        }
    }

    /// Requests a fragment's blocks that were not requested yet, consecutive ones in one call. If
    /// another run has found the fragment missing, marks them as lost without a call.
    fn request(&mut self, fragment: usize, rows: &[usize]) {
        let drive = self.reading.drive(fragment);
        let mut current_range: Option<Range<usize>> = None;
        for &row in rows {
            if !matches!(
                self.blocks_by_stripe[row][fragment],
                BlockState::NotRequested
            ) {
                continue;
            }
            let Some(drive) = drive else {
                self.blocks_by_stripe[row][fragment] = BlockState::Failed(FailureCause::Lost);
                continue;
            };
            self.blocks_by_stripe[row][fragment] = BlockState::Requested;
            current_range = Some(match current_range {
                Some(range) if range.end == row => range.start..row + 1,
                Some(range) => {
                    self.call(fragment, drive, range);
                    row..row + 1
                }
                None => row..row + 1,
            });
        }
        if let (Some(range), Some(drive)) = (current_range, drive) {
            self.call(fragment, drive, range);
        }
    }

    fn call(&mut self, fragment: usize, drive: DriveId, stripes: Range<usize>) {
        self.reading.shared.counters.reads.add(1);
        let reading = &self.reading;
        let (started, hedge_after) = (Instant::now(), reading.hedge_after(fragment));
        let store = Arc::clone(&reading.shared.store);
        let header = reading.location.header(fragment);
        let first = self.first + stripes.start as u64;
        let count = stripes.len() as u64;
        // A call to a far drive waits for space in the congestion window. Skip that for an offline
        // node, whose call would only keep the space from other calls.
        let far = reading.far_of(fragment);
        let admit = far
            .filter(|_| store.round_trip_to(drive).is_some())
            .map(|far| {
                let lens = (first..first + count).map(|it| u64::from(header.block_len(it)));
                far.flow.admit(Arc::clone(&store), drive, lens.sum())
            });
        let (call, is_read_once) = (self.calls.len(), reading.is_read_once);
        self.calls.push(Some(Call {
            fragment,
            drive,
            stripes,
            late_at: admit.is_none().then(|| started + hedge_after),
        }));
        let read = async move {
            let read = match is_read_once {
                true => store.read_once(drive, &header, first, count),
                false => store.read(drive, &header, first, count),
            };
            match timeout(READ_DEADLINE, read).await {
                Ok(result) => result.map_err(Some),
                Err(_) => Err(None),
            }
        };
        self.responses.push(match admit {
            Some(admit) => {
                let shared = Arc::clone(&reading.shared);
                let has_stalled = move || shared.health.last_late_read(drive) > Some(started);
                far::start(call, admit, has_stalled, read, hedge_after)
            }
            None => Box::pin(read.map(move |result| {
                let took = started.elapsed();
                Event::Response(Response { call, took, result })
            })),
        });
    }

    /// Waits until a response arrives or a call becomes late. Call this only after [`Run::recover_blocks`]
    /// has ensured that a response is pending.
    async fn wait(&mut self) {
        let is_awaited = |state: &BlockState| matches!(state, BlockState::Requested);
        let next_late = self
            .calls
            .iter()
            .flatten()
            .filter(|call| is_awaited(&self.blocks_by_stripe[call.stripes.start][call.fragment]))
            .filter_map(|call| call.late_at)
            .min();
        tokio::select! {
            biased;
            Some(response) = self.responses.next() => self.take(response),
            () = sleep_until(next_late.unwrap_or_else(Instant::now)), if next_late.is_some() => {
                self.mark_late(Instant::now());
            }
        }
    }

    fn mark_late(&mut self, now: Instant) {
        for call in self
            .calls
            .iter()
            .flatten()
            .filter(|call| call.late_at.is_some_and(|it| it <= now))
        {
            let mut is_newly_late = false;
            for row in call.stripes.clone() {
                let state = &mut self.blocks_by_stripe[row][call.fragment];
                if matches!(state, BlockState::Requested) {
                    *state = BlockState::Late;
                    is_newly_late = true;
                }
            }
            if is_newly_late {
                self.reading.shared.counters.reads_late.add(1);
                self.reading.shared.health.late(call.drive, Access::Read);
            }
        }
    }

    fn take(&mut self, event: Event) {
        match event {
            Event::Response(response) => self.handle_response(response),
            Event::Late(call, response) => {
                let now = Instant::now();
                let call = self.calls[call].as_mut();
                call.expect("its answer follows").late_at = Some(now);
                self.responses.push(response);
                self.mark_late(now);
            }
            Event::Withdrawn(call) => {
                let call = self.calls[call].take().expect("a call ends once");
                self.set(&call, |_| BlockState::NotRequested);
            }
        }
    }

    fn handle_response(&mut self, response: Response) {
        let call = self.calls[response.call]
            .take()
            .expect("a call is answered once");
        match response.result {
            Ok(read) => {
                self.reading.call_took(call.fragment, response.took);
                if call.late_at.is_none_or(|it| Instant::now() < it) {
                    self.reading
                        .shared
                        .health
                        .succeeded(call.drive, Access::Read);
                }
                self.handle_blocks(&call, read.blocks);
            }
            Err(error) => {
                self.reading.shared.counters.reads_failed.add(1);
                let cause = self.handle_error(&call, error);
                self.set(&call, |_| BlockState::Failed(cause));
            }
        }
    }

    fn handle_blocks(&mut self, call: &Call, blocks: Vec<Option<Bytes>>) {
        let header = self.reading.location.header(call.fragment);
        let mut blocks = blocks.into_iter();
        let mut corrupt = 0_usize;
        let first = self.first;
        self.set(call, |row| {
            let expected = header.block_len(first + row as u64) as usize;
            match blocks.next().flatten() {
                Some(block) if block.len() == expected => BlockState::Received(block),
                _ => {
                    corrupt += 1;
                    BlockState::Failed(FailureCause::Lost)
                }
            }
        });
        if corrupt > 0 {
            self.reading.shared.counters.blocks_rotten.add(corrupt);
            let reason = format!("{corrupt} blocks do not match their checksums");
            self.reading.failed(call.fragment, reason);
            self.reading
                .damaged(call.fragment, call.drive, Damage::Corrupt);
        }
    }

    fn handle_error(&self, call: &Call, error: Option<StoreError>) -> FailureCause {
        let Call {
            fragment, drive, ..
        } = *call;
        let reading = &self.reading;
        let reason = match &error {
            Some(error) => error.to_string(),
            None => format!(
                "drive {drive} did not respond within {} s",
                READ_DEADLINE.as_secs()
            ),
        };
        reading.failed(fragment, reason);
        match error {
            Some(StoreError::NotFound { .. }) => {
                reading.mark_missing(fragment);
                reading.damaged(fragment, drive, Damage::Missing);
                FailureCause::Lost
            }
            Some(StoreError::Corrupt { .. }) => {
                reading.mark_missing(fragment);
                reading.damaged(fragment, drive, Damage::Corrupt);
                FailureCause::Lost
            }
            Some(StoreError::Unavailable { .. } | StoreError::Io { .. }) => {
                reading.shared.health.failed(drive, Access::Read);
                FailureCause::Offline
            }
            None => {
                reading.shared.health.failed(drive, Access::Read);
                FailureCause::TimedOut
            }
            Some(error @ (StoreError::Exists { .. } | StoreError::Contract(_))) => {
                tracing::error!(%error, "a read was rejected as invalid");
                FailureCause::Lost
            }
        }
    }

    /// Sets the state of each block that a call requested, except for blocks that are already
    /// received.
    fn set(&mut self, call: &Call, mut new_state: impl FnMut(usize) -> BlockState) {
        for row in call.stripes.clone() {
            let new = new_state(row);
            let state = &mut self.blocks_by_stripe[row][call.fragment];
            if !matches!(state, BlockState::Received(_)) {
                *state = new;
            }
        }
    }

    fn k(&self) -> usize {
        usize::from(self.reading.location.placement.layout.k())
    }

    fn count(&self, row: usize, predicate: impl Fn(&BlockState) -> bool) -> usize {
        self.blocks_by_stripe[row]
            .iter()
            .filter(|state| predicate(state))
            .count()
    }
}
