//! Forecasts whether the free space suffices for a *release*, which imports the keys of a stopped
//! MinIO one by one and deletes MinIO's files of each. The two stores may share disks, and the
//! forecast must hold in whatever order the keys are moved.
//!
//! A release has two rounds. The first deletes MinIO's files of the keys that need no copy. After
//! that, the free space falls at most by the total *growth* of the other keys. A key's growth is
//! the size of its copy minus the size of MinIO's files for it. In addition, each key briefly needs
//! space for its whole copy, because its files are deleted only after the copy is made.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use holdfast_metadata::imports::{Import, KeyState, PassCursor, ReleaseSpace};
use holdfast_metadata::links::DifferenceKind;
use holdfast_metadata::model::{Policy, Version};
use holdfast_minio::{Footprint, Volume};
use holdfast_types::{Drive, Layout, Region, Scheme};

use super::pass::{missing_bytes, missing_versions};
use super::space::Space;
use crate::Engine;
use crate::import::pass::page::Page;
use crate::remote::{Result, TransferError};

/// A fragment's header, and half a page of padding.
const FRAGMENT_OVERHEAD: u64 = 2304;
/// The space for a version's metadata rows, and for their entries in the metadata journal.
const VERSION_OVERHEAD: u64 = 2048;
/// A margin for the database's log and the drives' indexes. The forecast adds one percent of the
/// size of the copies to it.
const MARGIN: u64 = 8 << 20;

/// The raw space (including parity) that a release needs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SpaceForecast {
    /// The size of the copies that the release still has to make.
    pub copy_bytes: u64,
    /// The free space that the release needs at its start.
    pub needed_bytes: u64,
    /// The part of `needed_bytes` that is not free.
    pub missing_bytes: u64,
}

/// The results of a walk over one bucket's metadata on both sides.
#[derive(Default)]
pub(crate) struct BucketSurvey {
    pub(crate) space: ReleaseSpace,
    /// Number of keys that survive the loss of fewer drives here than in MinIO.
    pub(super) weaker_keys: u64,
    /// The highest parity that MinIO has for any key counted in `weaker_keys`.
    pub(super) minio_parity: usize,
    /// A key was changed here, MinIO was started again after that, and the import has not compared
    /// the key since.
    pub(super) has_unchecked_change: bool,
}

/// For each of MinIO's folders, the drives of this store that share its disk.
struct SharedDisks(Vec<Vec<String>>);

impl SharedDisks {
    /// Finds the shared disks, with blocking I/O. A drive on another machine has no path here, and
    /// shares no disk.
    fn find(folders: &[PathBuf], drives: &[Drive]) -> Self {
        let device = |path: &Path| Some(path.metadata().ok()?.dev());
        let online = drives.iter().filter(|it| it.state.readable());
        let drives: Vec<_> = online
            .filter_map(|it| Some((device(it.path.as_ref())?, it.id.to_string())))
            .collect();
        let on_disk_of = |folder: &PathBuf| {
            let disk = device(folder);
            let sharing = drives.iter().filter(|it| Some(it.0) == disk);
            sharing.map(|it| it.1.clone()).collect()
        };
        Self(folders.iter().map(on_disk_of).collect())
    }

    /// Credits each drive with the key's files on its disk. Returns the space that deleting those
    /// files frees for this store.
    fn credit(&self, footprint: &Footprint, space: &mut ReleaseSpace) -> u64 {
        let mut freed = 0;
        for (drives, bytes) in self.0.iter().zip(&footprint.bytes) {
            freed += if drives.is_empty() { 0 } else { *bytes };
            for drive in drives {
                *space.freed_bytes.entry(drive.clone()).or_default() += bytes;
            }
        }
        freed
    }
}

fn raw_bytes(layout: Layout, bytes: u64) -> u64 {
    bytes.saturating_mul(layout.width().into()) / u64::from(layout.k())
}

/// The layout of a version's blobs, and the raw space of its copy.
fn layout_and_raw_size(policy: &Policy, region: &Region, version: &Version) -> (Layout, u64) {
    let parts = u64::from(version.parts.unwrap_or(1));
    let len = version.size.div_ceil(parts);
    let layout = policy.scheme_in(region, len).layout;
    let blob = (layout.fragment_len(len) + FRAGMENT_OVERHEAD) * u64::from(layout.width());
    let blobs = if len == 0 { 0 } else { blob * parts };
    (layout, blobs + VERSION_OVERHEAD)
}

impl Engine {
    async fn policy_of(&self, import: &Import) -> Result<Policy> {
        let bucket = self.metadata.bucket(&import.name).await?;
        let policy = self.metadata.policy(&bucket.policy).await?;
        policy.ok_or(TransferError::Changed)
    }

    /// Returns the lowest parity among the key's imported copies. The policy can't tell, because
    /// copies keep their layout when it changes.
    async fn stored_parity(&self, state: &KeyState) -> Result<Option<u8>> {
        let mut parities = Vec::new();
        for copy in (state.versions.iter()).filter(|it| it.is_imported() && it.size > 0) {
            let slices = self.metadata.slices(copy.uid, 0..copy.size).await?;
            parities.extend(slices.iter().map(|it| it.blob.placement.layout.m()));
        }
        Ok(parities.into_iter().min())
    }

    pub(super) async fn survey_bucket(&self, import: &Import) -> Result<BucketSurvey> {
        let (source, policy) = (self.source_of(import).await?, self.policy_of(import).await?);
        let volume = (source.remote.volume.as_ref()).ok_or(TransferError::Changed)?;
        let (region, drives) = (self.metadata.region(), self.gateway.blobs().drives());
        let disks = volume.run_blocking(move |it| SharedDisks::find(it.folders(), &drives));
        let (disks, main_layout) = (disks.await?, policy.schemes_in(region)[0].layout);
        let (mut survey, mut next) = (BucketSurvey::default(), Some(PassCursor::default()));
        while let Some(cursor) = next {
            let mut page = Page::join(&source, &self.metadata, &cursor).await?;
            survey.has_unchecked_change |= page.keys.iter().any(|(key, (_, state))| {
                source.has_unresolved_change(state) && !page.records.contains_key(key)
            });
            let is_listed_again = page.is_listed_again;
            (page.keys).retain(|_, (listed, _)| !listed.is_empty() && !is_listed_again);
            let (bucket, keys) = (
                source.remote_name.clone(),
                Vec::from_iter(page.keys.keys().cloned()),
            );
            let footprints = volume.run_blocking(move |volume: &Volume| {
                let each = keys.iter().map(|key| volume.footprint(&bucket, key));
                each.collect::<std::result::Result<Vec<_>, _>>()
            });
            let footprints = footprints.await??;
            for ((key, (listed, state)), footprint) in page.keys.iter().zip(footprints) {
                let record = page.records.get(key).map(|it| it.difference.kind);
                if record == Some(DifferenceKind::LeftOut) {
                    continue;
                }
                let policy = policy.clone().for_key(key.as_bytes());
                let missing = missing_versions(listed, state);
                let planned = missing.iter().filter(|it| it.size > 0);
                let planned = planned.map(|it| layout_and_raw_size(&policy, region, it).0.m());
                let parity = planned.chain(self.stored_parity(state).await?).min();
                if let Some((local_parity, minio_parity)) = parity.zip(footprint.parity)
                    && usize::from(local_parity) < minio_parity
                {
                    survey.weaker_keys += 1;
                    survey.minio_parity = survey.minio_parity.max(minio_parity);
                }
                let space = &mut survey.space;
                let freed = match record.is_none() && footprint.versions == listed.len() {
                    true => disks.credit(&footprint, space),
                    false => 0,
                };
                let copy = missing
                    .into_iter()
                    .map(|it| layout_and_raw_size(&policy, region, it).1)
                    .sum();
                let reserved = raw_bytes(main_layout, missing_bytes(listed, state));
                add_key(space, copy, reserved, freed);
            }
            next = page.next;
        }
        Ok(survey)
    }

    /// Records how much more raw space is needed to copy the keys that a pass has skipped.
    pub(crate) async fn record_missing_space(
        &self,
        import: &mut Import,
        space: &Space,
    ) -> Result<()> {
        let missing = match import.job.pass.tally.unfit_bytes {
            0 => 0,
            unfit => {
                let policy = self.policy_of(import).await?;
                let layout = policy.schemes_in(self.metadata.region())[0].layout;
                raw_bytes(layout, space.shortfall_for(unfit).await.max(1))
            }
        };
        if let Some(facts) = &mut import.job.source.volume {
            facts.missing_bytes = missing;
        }
        Ok(())
    }

    /// If some bucket of the volume does not fit, records the space that releasing this bucket
    /// would need and free. The status builds its forecast from these records.
    pub(crate) async fn record_release_space(&self, import: &mut Import) -> Result<()> {
        if import.job.source.volume.is_none() {
            return Ok(());
        }
        let may_not_fit = |other: &Import| {
            let facts = other.job.source.volume.as_ref();
            (other.link == import.link && other.bucket != import.bucket)
                && facts.is_some_and(|it| !it.has_fit || it.missing_bytes > 0)
        };
        let is_needed = import.job.pass.tally.unfit_bytes > 0
            || !import.job.pass.releases
                && self.metadata.imports(None).await?.iter().any(may_not_fit);
        let survey = match is_needed {
            true => self.survey_bucket(import).await.ok(),
            false => None,
        };
        if let Some(facts) = &mut import.job.source.volume {
            facts.release_space = survey.map(|it| it.space);
        }
        Ok(())
    }

    /// Forecasts the release of these buckets together, with the space that is free now.
    pub(super) async fn forecast_space(
        &self,
        buckets: &[(&Import, ReleaseSpace)],
    ) -> Result<SpaceForecast> {
        let (mut total, mut policies) = (ReleaseSpace::default(), Vec::new());
        let mut names = BTreeSet::new();
        for (import, space) in buckets {
            add_bucket(&mut total, space);
            let policy = self.policy_of(import).await?;
            if space.copy_bytes > 0 && names.insert(policy.name.clone()) {
                policies.push(policy);
            }
        }
        let (drives, mut worst) = (self.gateway.blobs().drives(), SpaceForecast::default());
        for policy in policies {
            let scheme = policy.schemes_in(self.metadata.region()).swap_remove(0);
            let space = Space::new(self, policy.name, true);
            let room = space.room().await;
            let [free, headroom] =
                [room.free_bytes, space.headroom(room)].map(|it| raw_bytes(scheme.layout, it));
            let forecast = forecast(&total, &scheme, &drives, free, headroom);
            if forecast.missing_bytes >= worst.missing_bytes {
                worst = forecast;
            }
        }
        Ok(worst)
    }
}

fn add_key(space: &mut ReleaseSpace, copy: u64, reserved: u64, freed: u64) {
    if copy == 0 {
        space.spare_bytes += freed;
        return;
    }
    let growth = copy.saturating_sub(freed);
    space.copy_bytes += copy;
    space.growth_bytes += growth;
    space.largest_bytes = space.largest_bytes.max(reserved.saturating_sub(growth));
}

fn add_bucket(total: &mut ReleaseSpace, bucket: &ReleaseSpace) {
    total.copy_bytes += bucket.copy_bytes;
    total.growth_bytes += bucket.growth_bytes;
    total.spare_bytes += bucket.spare_bytes;
    total.largest_bytes = total.largest_bytes.max(bucket.largest_bytes);
    for (drive, bytes) in &bucket.freed_bytes {
        *total.freed_bytes.entry(drive.clone()).or_default() += bytes;
    }
}

/// `free` is the raw bytes that the scheme can use now, and `headroom` the raw bytes that must stay
/// free for clients.
fn forecast(
    space: &ReleaseSpace,
    scheme: &Scheme,
    drives: &[Drive],
    free: u64,
    headroom: u64,
) -> SpaceForecast {
    let in_pool = || drives.iter().filter(|it| scheme.pool.admits(it));
    let below_reserve = in_pool().map(|it| it.reserve_bytes.saturating_sub(it.free_bytes));
    let below_reserve = below_reserve.max().filter(|_| free == 0).unwrap_or(0);
    let slack = headroom + MARGIN + space.copy_bytes / 100;
    let needed = (space.growth_bytes + space.largest_bytes + slack + below_reserve)
        .saturating_sub(space.spare_bytes);
    // Also check each drive separately. A drive takes at most one fragment of each object, so a
    // large disk can't make up for a small one.
    let share = (space.copy_bytes + slack).div_ceil(scheme.layout.width().into());
    let placeable_bytes = |drive: &Drive| {
        let freed = space.freed_bytes.get(&drive.id.to_string());
        share.min(drive.usable_bytes() + freed.copied().unwrap_or(0))
    };
    let unplaced = (space.copy_bytes + slack).saturating_sub(in_pool().map(placeable_bytes).sum());
    let missing = needed.saturating_sub(free).max(unplaced);
    SpaceForecast {
        copy_bytes: space.copy_bytes,
        needed_bytes: if missing > 0 { free + missing } else { needed },
        missing_bytes: missing,
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::{DriveClass, DriveId, DriveState, FailureDomain, Pool};

    use super::*;

    const MIB: u64 = 1 << 20;

    fn drive(number: u8, free_mib: u64) -> Drive {
        Drive {
            id: DriveId::from_bytes([number; 16]),
            region: Region::parse("here").unwrap(),
            zone: String::new(),
            node: String::new(),
            class: DriveClass::default(),
            state: DriveState::Online,
            reason: String::new(),
            path: String::new(),
            capacity_bytes: 0,
            free_bytes: free_mib * MIB,
            reserve_bytes: 0,
        }
    }

    /// Returns the missing MiB for two copies on two drives. Each key is given as the size of its
    /// copy and the space that it frees on each drive.
    fn missing_mib(free_mib: [u64; 2], keys: &[(u64, [u64; 2])]) -> u64 {
        let drives = [drive(1, free_mib[0]), drive(2, free_mib[1])];
        let disks = SharedDisks(drives.iter().map(|it| vec![it.id.to_string()]).collect());
        let mut space = ReleaseSpace::default();
        for (copy, freed) in keys {
            let footprint = Footprint {
                bytes: freed.map(|it| it * MIB).to_vec(),
                ..Footprint::default()
            };
            let freed = disks.credit(&footprint, &mut space);
            add_key(&mut space, copy * MIB, copy * MIB, freed);
        }
        let scheme = Scheme {
            pool: Pool::default_in(drives[0].region.clone()),
            layout: Layout::Copies { n: 2 },
            protect: FailureDomain::Drive,
            quorum: None,
        };
        let free = 2 * free_mib[0].min(free_mib[1]) * MIB;
        forecast(&space, &scheme, &drives, free, 0).missing_bytes / MIB
    }

    #[test]
    fn needed_space_is_growth_plus_largest_key_minus_already_copied_files() {
        let (same, compressed, copied) = ((20, [10, 10]), (20, [1, 1]), (0, [50, 50]));
        assert_eq!(missing_mib([15, 15], &[same; 5]), 0);
        assert_eq!(missing_mib([5, 5], &[same; 5]), 20 + 9 - 10);
        assert_eq!(missing_mib([5, 5], &[compressed; 5]), 90 + 2 + 9 - 10);
        let mut mixed = vec![compressed; 5];
        mixed.push(copied);
        assert_eq!(missing_mib([5, 5], &mixed), 0);
    }

    #[test]
    fn files_on_one_disk_free_no_space_on_another() {
        assert_eq!(missing_mib([1000, 20], &[(20, [20, 0]); 5]), 34);
    }
}
