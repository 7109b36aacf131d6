//! Iterates over the placement index, and updates it. See [`crate::placement::index`].
//!
//! A *placement set* is the blobs that have the same layout, drives and missing fragments. The
//! placement index counts and lists the members of each set. Changed blobs wait in a queue until an
//! update moves them to their new sets. A *walk* is a paged iteration over sets, or over their
//! members. A *debt* is the record of a missing fragment. A set's *rank* is the priority that the
//! caller gave it in a walk over members.

use std::collections::HashMap;

use holdfast_macros::boxed;
use holdfast_types::{BlobId, BlobLocation, Generation, Layout, Region};

use crate::error::{MetadataError, Result};
use crate::handle::{Metadata, run_query};
use crate::placement::drive_numbers::{DriveNumbers, PackedPlacement, UnknownNumber};
use crate::placement::index::current::{self, CurrentPlacement, Placed};
use crate::placement::index::read::{self, SetRow};
use crate::placement::index::{MemberWalk, Members, PlacementSet, SetFilter, SetWalk, Stage};
use crate::placement::placements::numbers;
use crate::repair::{BlobWithDebts, FragmentDebt};

/// Rows that one query of a walk reads.
const PAGE: usize = 2000;
/// If the queue has more entries than this, a walk scans the placements instead of keeping all
/// queued ids in memory.
const MAX_QUEUE_LEN: i64 = 1_000_000;
/// Number of blobs in one update. A batch keeps SQLite's writer busy for about ten milliseconds.
const UPDATE_BATCH_SQLITE: usize = 500;
const UPDATE_BATCH_POSTGRES: usize = 4000;
/// Number of sets that are interleaved in a walk over members.
const SETS_AT_ONCE: usize = 16;

/// The sort key of a blob in a page of members. The first field numbers the ranks that occur in the
/// page, and the second is the blob's index in its set. Sorting by this key interleaves the sets
/// that have the same rank.
type MemberOrder = (usize, usize);

/// The placement index.
impl Metadata {
    /// Indexes the next batch of blobs that have changed or predate the index. Returns whether more
    /// are waiting. Any process may call this at any time.
    #[boxed]
    pub async fn update_placement_index(&self) -> Result<bool> {
        let state = self.index_state().await?;
        if state.queue.is_none() && state.backfill_after.is_none() {
            return Ok(false);
        }
        let limit = match self.is_embedded() {
            true => UPDATE_BATCH_SQLITE,
            false => UPDATE_BATCH_POSTGRES,
        };
        let floor = self.queue_floors().changed_blobs;
        self.index_blobs(limit, floor).await
    }

    /// Reports the progress of the *backfill*, which indexes the blobs that are older than the
    /// index. Returns the last blob that it has added, or `None` once it is complete. Until then,
    /// walks read all placements.
    #[boxed]
    pub async fn placement_index_built_up_to(&self) -> Result<Option<BlobId>> {
        Ok(self.index_state().await?.backfill_after)
    }

    /// Returns the next sets of a walk. The result may be empty even though the walk is not [at its
    /// end](SetWalk::is_at_end).
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`. The walk can continue afterwards.
    #[boxed]
    pub async fn next_sets(&self, walk: &mut SetWalk) -> Result<Vec<PlacementSet>> {
        loop {
            let previous_stage = walk.stage;
            walk.stage = match previous_stage {
                Stage::Start => self.start(walk).await?,
                Stage::Queue { after, last } => self.read_queue(walk, after, last).await?,
                Stage::Sets { after } => self.read_sets(walk, after).await?,
                Stage::Scan { after } => self.scan(walk, after).await?,
                Stage::Check => {
                    walk.is_exact = self.index_state().await?.updates == walk.updates;
                    Stage::End
                }
                Stage::End => Stage::End,
            };
            // If the walk is still in the same stage, it has just read a full page or has ended.
            // Return the sets collected so far.
            if std::mem::discriminant(&previous_stage) == std::mem::discriminant(&walk.stage) {
                return Ok(std::mem::take(&mut walk.ready));
            }
        }
    }

    async fn index_state(&self) -> Result<read::IndexState> {
        let floors = self.queue_floors();
        run_query!(self.reader, read::state(floors))
    }

    fn region_of(&self, walk: &SetWalk) -> Region {
        walk.region.as_ref().unwrap_or(&self.inner.region).clone()
    }

    /// Chooses a walk's first stage. It scans the placements if the index is incomplete or far
    /// behind.
    async fn start(&self, walk: &mut SetWalk) -> Result<Stage> {
        let state = self.index_state().await?;
        walk.updates = state.updates;
        Ok(match state.queue {
            _ if state.backfill_after.is_some() => Stage::Scan { after: None },
            Some((first, last)) if last - first > MAX_QUEUE_LEN => Stage::Scan { after: None },
            Some((first, last)) => Stage::Queue {
                after: first - 1,
                last,
            },
            None => Stage::Sets { after: (-1, 0) },
        })
    }

    /// Reads a page of the queue. The queue is read before the sets, so a blob that is indexed in
    /// between is seen twice instead of being missed.
    async fn read_queue(&self, walk: &mut SetWalk, after: i64, last: i64) -> Result<Stage> {
        let queued = run_query!(self.reader, read::queued(after, last, PAGE))?;
        let mut blobs: Vec<BlobId> = queued.iter().filter_map(|it| it.1).collect();
        blobs.retain(|blob| !walk.queued.contains(blob));
        blobs.sort_unstable();
        blobs.dedup();
        let memberships = run_query!(self.reader, read::memberships(&blobs))?;
        self.add_individually(walk, &blobs).await?;
        for (set, bytes) in memberships {
            let stale = walk.stale.entry(set).or_default();
            *stale = (stale.0 + 1, stale.1 + bytes);
        }
        walk.queued.extend(blobs);
        Ok(match queued.last() {
            Some(&(after, _)) if queued.len() == PAGE => Stage::Queue { after, last },
            _ => Stage::Sets { after: (-1, 0) },
        })
    }

    /// Reads a page of placements directly, bypassing the index.
    async fn scan(&self, walk: &mut SetWalk, after: Option<BlobId>) -> Result<Stage> {
        let (region, only_damaged) = (&self.region_of(walk), walk.filter == SetFilter::Damaged);
        let blobs = run_query!(self.reader, read::scan(region, only_damaged, after, PAGE))?;
        self.add_individually(walk, &blobs).await?;
        let after = blobs.last().copied();
        Ok(match blobs.len() {
            PAGE => Stage::Scan { after },
            _ => Stage::End,
        })
    }

    /// Adds each blob to the walk as a set of its own.
    async fn add_individually(&self, walk: &mut SetWalk, blobs: &[BlobId]) -> Result<()> {
        let (placed, unreadable) = self.read_placed(&self.region_of(walk), blobs).await?;
        walk.unreadable += unreadable;
        let sets = placed.into_iter().map(PlacementSet::of_one);
        walk.ready
            .extend(sets.filter(|set| walk.filter.admits(set)));
        Ok(())
    }

    /// Reads a page of sets from the index, and subtracts the blobs that the walk has already read
    /// from the queue.
    async fn read_sets(&self, walk: &mut SetWalk, after: (i64, i64)) -> Result<Stage> {
        let region = &self.region_of(walk);
        let rows = self.set_rows(region, &walk.filter, after).await?;
        self.reload_numbers_if_unknown(rows.iter().map(|row| &row.drives).collect())
            .await?;
        walk.set_pages += 1;
        let next = match rows.last() {
            Some(last) if rows.len() == PAGE => Stage::Sets {
                after: last.position,
            },
            _ if walk.set_pages > 1 || !walk.queued.is_empty() => Stage::Check,
            _ => Stage::End,
        };
        for mut row in rows {
            // Subtract only if the set is unchanged since the walk began. Otherwise an update of
            // the index may have subtracted the queued blobs already.
            if let Some((blobs, bytes)) = walk.stale.get(&row.position.1)
                && row.changed_in <= walk.updates
            {
                row.blobs = row.blobs.saturating_sub(*blobs);
                row.bytes = row.bytes.saturating_sub(*bytes);
            }
            if row.blobs == 0 {
                continue;
            }
            match self.unpack_set(region, &row) {
                Some(set) if walk.filter.admits(&set) => walk.ready.push(set),
                Some(_) => {}
                None => walk.unreadable += row.blobs,
            }
        }
        Ok(next)
    }

    async fn set_rows(
        &self,
        region: &Region,
        filter: &SetFilter,
        after: (i64, i64),
    ) -> Result<Vec<SetRow>> {
        let drive_numbers = &self.inner.drives;
        match filter {
            SetFilter::All => run_query!(self.reader, read::all_sets(region, after.1, PAGE)),
            SetFilter::Damaged => run_query!(self.reader, read::damaged_sets(region, after, PAGE)),
            SetFilter::OnDrives(drives) => {
                if drives
                    .iter()
                    .any(|drive| drive_numbers.number(*drive).is_none())
                {
                    self.reload_drive_numbers().await?;
                }
                let drives: Vec<u32> = drives
                    .iter()
                    .filter_map(|it| drive_numbers.number(*it))
                    .collect();
                run_query!(
                    self.reader,
                    read::sets_on_drives(region, &drives, after.1, PAGE)
                )
            }
        }
    }

    fn unpack_set(&self, region: &Region, row: &SetRow) -> Option<PlacementSet> {
        let layout: Layout = row.layout.parse().ok()?;
        let packed = PackedPlacement {
            region: region.clone(),
            generation: Generation(0),
            layout,
            drives: row.drives.clone(),
        };
        let id = row.position.1;
        let sample = BlobLocation {
            blob: BlobId::from_bytes(i128::from(id).to_be_bytes()),
            len: row.bytes.div_ceil(row.blobs) * u64::from(layout.k()),
            placement: self.inner.drives.unpack(&packed).ok()?,
        };
        packed.has_valid_len().then_some(PlacementSet {
            sample,
            damaged: row.damaged,
            blobs: row.blobs,
            bytes: row.bytes,
            oldest_ms: row.oldest_ms,
            members: Members::Indexed(id),
        })
    }

    /// Reloads the drive numbers if a packed placement has an unknown number, which may belong to a
    /// new drive.
    async fn reload_numbers_if_unknown(&self, packed: Vec<&Vec<u8>>) -> Result<()> {
        let is_unknown = |drives: &&Vec<u8>| {
            numbers(drives).any(|(_, number)| self.inner.drives.drive(number).is_err())
        };
        if packed.iter().any(is_unknown) {
            self.reload_drive_numbers().await?;
        }
        Ok(())
    }

    /// Returns this region's placements of the live blobs among `blobs`, with their debts, ordered
    /// by blob id. Placements that can't be read are left out.
    #[boxed]
    pub async fn placed_blobs(&self, blobs: &[BlobId]) -> Result<Vec<BlobWithDebts>> {
        Ok(self.read_placed(&self.inner.region, blobs).await?.0)
    }

    /// Like `placed_blobs`, for all regions.
    ///
    /// # Errors
    /// `Corrupt` if one of the placements can't be read.
    #[boxed]
    pub async fn placed_everywhere(&self, blobs: &[BlobId]) -> Result<Vec<BlobWithDebts>> {
        let found = run_query!(self.reader, current::of_blobs(blobs))?;
        match self.unpack_current(found).await? {
            (placed, 0) => Ok(placed),
            _ => Err(MetadataError::Corrupt(
                "a placement can't be read: `holdfast admin verify` names its object".to_owned(),
            )),
        }
    }

    /// Returns the placements of `blobs` in `region`, and the number of unreadable ones.
    async fn read_placed(
        &self,
        region: &Region,
        blobs: &[BlobId],
    ) -> Result<(Vec<BlobWithDebts>, u64)> {
        let mut found = run_query!(self.reader, current::of_blobs(blobs))?;
        found.retain(|it| it.region == region.as_str());
        self.unpack_current(found).await
    }

    async fn unpack_current(
        &self,
        mut found: Vec<CurrentPlacement>,
    ) -> Result<(Vec<BlobWithDebts>, u64)> {
        found.sort_by_key(|it| it.blob);
        let readable: Vec<(BlobId, &Placed)> = found
            .iter()
            .filter_map(|it| Some((it.blob, it.placed.as_ref()?)))
            .collect();
        self.reload_numbers_if_unknown(readable.iter().map(|it| &it.1.placement.drives).collect())
            .await?;
        let drive_numbers = &self.inner.drives;
        let placed: Vec<BlobWithDebts> = readable
            .into_iter()
            .filter_map(|(blob, placed)| unpack_placed(drive_numbers, blob, placed).ok())
            .collect();
        let unreadable = found.len() - placed.len();
        Ok((placed, unreadable as u64))
    }

    /// Returns about `limit` more members of the walk's sets, in their current state. The result
    /// may be empty even though the walk is not [empty](MemberWalk::is_empty). A blob that changes
    /// meanwhile may be returned twice or not at all.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`. Some members are then skipped.
    #[boxed]
    pub async fn next_members(
        &self,
        walk: &mut MemberWalk,
        limit: usize,
    ) -> Result<Vec<BlobWithDebts>> {
        let Some(first) = walk.sets.front() else {
            return Ok(Vec::new());
        };
        let region = first.set.sample.placement.region.clone();
        // Each set contributes at least this many members at a time. Sets that are no larger are
        // read together in one query.
        let min_members_per_set = (limit / SETS_AT_ONCE).max(1);
        let (mut page, mut small_sets) = (Vec::new(), Vec::new());
        let mut member_orders: HashMap<BlobId, MemberOrder> = HashMap::new();
        let (mut taken, mut rank_index, mut last_rank) = (0, 0, None);
        while taken < limit
            && let Some(mut chosen) = walk.sets.pop_front()
        {
            rank_index += usize::from(last_rank.replace(chosen.rank) != Some(chosen.rank));
            match chosen.set.members {
                Members::Sample(owed) => {
                    let blob = chosen.set.sample;
                    page.push(((rank_index, 0), BlobWithDebts { blob, owed }));
                    taken += 1;
                }
                Members::Indexed(id) if chosen.set.blobs <= min_members_per_set as u64 => {
                    taken += chosen.set.blobs as usize;
                    small_sets.push((id, rank_index, chosen));
                }
                Members::Indexed(id) => {
                    let same_rank_sets = walk.sets.iter().take(SETS_AT_ONCE - 1);
                    let same_rank_sets = same_rank_sets
                        .take_while(|it| it.rank == chosen.rank)
                        .count();
                    let member_limit = (limit / (same_rank_sets + 1)).max(1);
                    let blobs =
                        run_query!(self.reader, read::members(id, chosen.after, member_limit))?;
                    taken += blobs.len().max(1);
                    member_orders.extend(
                        blobs
                            .iter()
                            .enumerate()
                            .map(|(at, it)| (*it, (rank_index, at))),
                    );
                    if blobs.len() == member_limit {
                        chosen.after = blobs.last().copied();
                        walk.sets.insert(same_rank_sets, chosen);
                    }
                }
            }
        }
        if !small_sets.is_empty() {
            let ids: Vec<i64> = small_sets.iter().map(|it| it.0).collect();
            let max_rows = 2 * (limit + min_members_per_set);
            let members = run_query!(self.reader, read::members_of_several(&ids, max_rows))?;
            if members.len() == max_rows {
                // The result hit the row limit, so one of these sets has grown since it was
                // counted. Put the sets back, marked as large, so that each is paged separately.
                for (_, _, mut chosen) in small_sets.into_iter().rev() {
                    chosen.set.blobs = u64::MAX;
                    walk.sets.push_front(chosen);
                }
            } else {
                let mut next: HashMap<i64, MemberOrder> =
                    small_sets.iter().map(|it| (it.0, (it.1, 0))).collect();
                for (set, blob) in members {
                    let member_order = next.entry(set).or_default();
                    member_orders.insert(blob, *member_order);
                    member_order.1 += 1;
                }
            }
        }
        let blobs: Vec<BlobId> = member_orders.keys().copied().collect();
        for placed in self.read_placed(&region, &blobs).await?.0 {
            let member_order = member_orders.get(&placed.blob.blob).copied();
            page.push((member_order.unwrap_or_default(), placed));
        }
        page.sort_by_key(|(member_order, _)| *member_order);
        Ok(page.into_iter().map(|(_, placed)| placed).collect())
    }
}

fn unpack_placed(
    drive_numbers: &DriveNumbers,
    blob: BlobId,
    placed: &Placed,
) -> Result<BlobWithDebts, UnknownNumber> {
    let debts = placed.debts.iter().map(|(debt, intended)| FragmentDebt {
        // This is only a hint about where the fragment may be.
        intended_drive_id: drive_numbers.drive(*intended).ok().flatten(),
        ..*debt
    });
    Ok(BlobWithDebts {
        blob: BlobLocation {
            blob,
            len: placed.len,
            placement: drive_numbers.unpack(&placed.placement)?,
        },
        owed: debts.collect(),
    })
}
