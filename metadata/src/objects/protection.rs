//! Ensures that an acknowledged write has the redundancy of its own bucket and storage class, even
//! if it shares blobs with another object.
//!
//! [`protects`] decides whether an existing blob is redundant enough. If not, CopyObject writes a
//! new blob. A rename never writes bytes, so it queues the blobs for the `re-encode` worker and
//! waits. Restores and forks (writable clones of a bucket) also queue such blobs. So does a
//! one-time scan for copies that earlier releases made without this check. Until these blobs are
//! re-encoded, the status reports them as *underprotected*.
//!
//! A blob's *owner* is an object that refers to it. A *placement* records which drives hold a
//! blob's fragments in one region.

mod methods;

use std::collections::HashMap;

use holdfast_macros::boxed;
use holdfast_metadata_macros::query;
use holdfast_types::{BlobId, Drive, FailureDomain, Placement, Region, Scheme};
use serde::{Deserialize, Serialize};

use crate::cluster::settings;
use crate::engine::apply::{Apply, json};
use crate::error::{MetadataError, Result};
use crate::model::{Bucket, Policy, Version};
use crate::objects::lookup::slices;
use crate::placement::reencode::{BlobOwner, Cursor, layout_checks};
use crate::regions::copying::table::Policies;
use crate::sql::{Reads, Tx, values};

/// The setting that requests the scan. A schema migration sets it in a store that an earlier
/// release created.
const SCAN: &str = "protection-scan";

/// Whether a placement survives every failure that a write with `scheme` would survive. Missing
/// fragments are left to repair.
pub fn protects(placement: &Placement, scheme: &Scheme, drives: &[Drive]) -> bool {
    let parity = placement.layout.m();
    if parity < scheme.layout.m() {
        return false;
    }
    if scheme.protect == FailureDomain::Drive {
        return true;
    }
    let mut fragments = HashMap::<_, u8>::new();
    let is_holder = |drive: &&Drive| placement.drives.contains(&Some(drive.id));
    for drive in drives.iter().filter(is_holder) {
        let node = (scheme.protect == FailureDomain::Node).then_some(&drive.node);
        *fragments.entry((&drive.zone, node)).or_default() += 1;
    }
    fragments.values().all(|count| *count <= parity)
}

/// A blob whose placement in one region has less redundancy than an owner requires (see
/// [`protects`]).
#[derive(Debug, Clone)]
pub struct UnderprotectedBlob {
    /// The blob.
    pub blob: BlobId,
    /// The placement's region.
    pub region: Region,
    /// The owner.
    pub owner: BlobOwner,
}

/// Queues blobs for a stronger layout.
#[derive(Debug, Clone)]
pub struct QueueUnderprotected {
    /// The blobs.
    pub blobs: Vec<UnderprotectedBlob>,
    /// False if the owners' writes are not committed yet and wait for the re-encoding.
    pub are_owners_stored: bool,
}

#[boxed]
impl Apply for QueueUnderprotected {
    type Outcome = ();
    const MAY_CHANGE_SETTINGS: bool = false;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        for blobs in self.blobs.chunks(100) {
            let owners = blobs.iter().map(|it| json(&it.owner));
            let owners = owners.collect::<Result<Vec<_>>>()?;
            let checks = Vec::from_iter(blobs.iter().zip(&owners).map(|(weak, owner)| {
                layout_checks::for_owner(&weak.blob, &weak.region, owner, self.are_owners_stored)
            }));
            tx.run_sequentially(&checks).await?;
        }
        Ok(())
    }
}

/// Queues the blobs of a version that a restore or fork brings from a snapshot into `bucket`, if
/// they have less parity than the current policy requires.
pub(crate) async fn queue_restored_if_underprotected(
    tx: &mut Tx<'_>,
    bucket: &Bucket,
    version: &Version,
) -> Result<()> {
    let mut reads = Reads::new();
    let policies = reads.add(Policies::all_even_without_regions());
    let placed = reads.add(slices::in_all_regions(&version.uid, &(0..version.size)));
    let mut rows = tx.fetch_batch(&reads).await?;
    let policies = Policies::read(Some(rows.take(policies)))?;
    let Some(policy) = policies.storage_policy(bucket, &version.attributes) else {
        return Ok(());
    };
    let (policy, mut blobs) = (policy.clone().for_key(&version.key), Vec::new());
    for row in rows.take(placed) {
        let (blob, len, placement) = slices::read_in_region(&row)?;
        let region = placement.region;
        if placement.layout.m() < policy.scheme_in(&region, len).layout.m() {
            let owner = BlobOwner::new(bucket, &version.key, &version.attributes);
            blobs.push(UnderprotectedBlob {
                blob,
                region,
                owner,
            });
        }
    }
    let are_owners_stored = true;
    let command = QueueUnderprotected {
        blobs,
        are_owners_stored,
    };
    command.apply(tx).await
}

/// A region's progress in the scan for underprotected blobs.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Scan {
    /// The scan has not started.
    #[default]
    Due,
    /// The scan is in the named bucket, or has finished that bucket if there is no cursor.
    At(String, Option<Cursor>),
    /// The scan has finished, or the store needs none.
    Done,
}

pub(crate) fn scan_setting(region: &Region) -> String {
    format!("{SCAN}/{region}")
}

/// This region's progress in the scan for underprotected blobs.
#[query]
pub async fn protection_scan(tx: &mut Tx<'_>) -> Result<Scan> {
    if settings::queries::setting(tx, SCAN).await?.is_none() {
        return Ok(Scan::Done);
    }
    let name = scan_setting(&tx.region);
    let Some(saved) = settings::queries::setting(tx, &name).await? else {
        return Ok(Scan::Due);
    };
    serde_json::from_str(&saved).map_err(|error| MetadataError::Corrupt(error.to_string()))
}

/// A summary of a region's underprotected blobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Underprotected {
    /// Number of queued blobs, capped at [`Self::MAX_COUNTED`]. A blob counts once per
    /// underprotected owner.
    pub blobs: u64,
    /// Until the scan finishes, any blob with less parity than this may also be underprotected. 0
    /// afterwards.
    pub unchecked_below_parity: u8,
}

impl Underprotected {
    /// The scan pauses while this many blobs are queued.
    pub const MAX_COUNTED: u64 = 10_000;
}

/// This region's underprotected blobs.
#[query]
pub async fn underprotected(tx: &mut Tx<'_>) -> Result<Underprotected> {
    let region = &tx.region.clone();
    let mut found = Underprotected::default();
    // Check the scan before counting, because the scan queues its last blobs before it finishes.
    if protection_scan(tx).await? != Scan::Done {
        for row in tx.fetch("SELECT detail FROM policies", values![]).await? {
            for scheme in row.json::<Policy>(0)?.schemes_in(region) {
                found.unchecked_below_parity = found.unchecked_below_parity.max(scheme.layout.m());
            }
        }
    }
    found.blobs =
        layout_checks::count_underprotected(tx, region, Underprotected::MAX_COUNTED).await?;
    Ok(found)
}
