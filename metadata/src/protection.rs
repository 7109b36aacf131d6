//! An acknowledged write has the protection of its own bucket and class, also if it shares stored bytes.
//!
//! [`protects`] decides whether stored bytes suffice. If they don't, a copy writes its own. A rename can't, so it queues
//! the blobs for the worker `re-encode` and waits. A restore or a fork queues them too, as does a scan of the copies that
//! earlier releases made; those blobs are *underprotected* meanwhile, and the status says so.

use std::collections::HashMap;

use async_trait::async_trait;
use holdfast_types::{BlobId, Drive, FailureDomain, Placement, Region, Scheme};
use serde::{Deserialize, Serialize};

use crate::commands::{Apply, json};
use crate::error::{MetadataError, Result};
use crate::model::{Bucket, Policy, Version};
use crate::queries::{access, slices};
use crate::reencode::{BlobOwner, Cursor};
use crate::regions::tables::copies::Policies;
use crate::sql::{Reads, Tx, values};
use crate::tables::layout_checks;

/// The setting that the schema's migration gives a store of an earlier release.
const SCAN: &str = "protection-scan";

/// Whether a placement survives all losses that a write by `scheme` does. Missing fragments are left to repair.
#[must_use]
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

/// A placement that does not [protect](protects) an owner.
#[derive(Debug, Clone)]
pub struct WeakBlob {
    /// The blob.
    pub blob: BlobId,
    /// The placement's region.
    pub region: Region,
    /// The owner.
    pub owner: BlobOwner,
}

/// Queues blobs for a stronger layout.
#[derive(Debug, Clone)]
pub struct Strengthen {
    /// The blobs.
    pub blobs: Vec<WeakBlob>,
    /// False if the owners' writes wait for the result.
    pub are_owners_stored: bool,
}

#[async_trait]
impl Apply for Strengthen {
    type Outcome = ();
    const MAY_CHANGE_SETTINGS: bool = false;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        for blobs in self.blobs.chunks(100) {
            let owners = blobs.iter().map(|it| json(&it.owner));
            let owners = owners.collect::<Result<Vec<_>>>()?;
            let checks = Vec::from_iter(blobs.iter().zip(&owners).map(|(weak, owner)| {
                layout_checks::for_owner(&weak.blob, &weak.region, owner, self.are_owners_stored)
            }));
            tx.fetch_in_turn(&checks).await?;
        }
        Ok(())
    }
}

/// Queues the blobs of a version that `bucket` takes from a past state, if they have less parity than its policy requires by now.
pub(crate) async fn strengthen_past(
    tx: &mut Tx<'_>,
    bucket: &Bucket,
    version: &Version,
) -> Result<()> {
    let mut reads = Reads::new();
    let policies = reads.add(Policies::all_in_any_case());
    let placed = reads.add(slices::in_all_regions(&version.uid, &(0..version.size)));
    let mut rows = tx.fetch_batch(&reads).await?;
    let policies = Policies::read(Some(rows.take(policies)))?;
    let Some(policy) = policies.storing(bucket, &version.attributes) else {
        return Ok(());
    };
    let (policy, mut blobs) = (policy.clone().for_key(&version.key), Vec::new());
    for row in rows.take(placed) {
        let (blob, len, placement) = slices::read_in_region(&row)?;
        let region = placement.region;
        if placement.layout.m() < policy.scheme_in(&region, len).layout.m() {
            let owner = BlobOwner::new(bucket, &version.key, &version.attributes);
            blobs.push(WeakBlob {
                blob,
                region,
                owner,
            });
        }
    }
    let are_owners_stored = true;
    let command = Strengthen {
        blobs,
        are_owners_stored,
    };
    command.apply(tx).await
}

/// A region's progress in the scan for underprotected blobs.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Scan {
    /// It has not begun.
    #[default]
    Due,
    /// It is in the bucket of this name, or past it if there is no cursor.
    At(String, Option<Cursor>),
    /// It has ended, or the store needs none.
    Done,
}

pub(crate) fn scan_setting(region: &Region) -> String {
    format!("{SCAN}/{region}")
}

pub(crate) async fn scan(tx: &mut Tx<'_>, region: &Region) -> Result<Scan> {
    if access::setting(tx, SCAN).await?.is_none() {
        return Ok(Scan::Done);
    }
    let Some(saved) = access::setting(tx, &scan_setting(region)).await? else {
        return Ok(Scan::Due);
    };
    serde_json::from_str(&saved).map_err(|error| MetadataError::Corrupt(error.to_string()))
}

/// What is known about a region's underprotected blobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Underprotected {
    /// Those that are queued, up to [`Self::MAX_COUNTED`]. A blob counts once for each such owner.
    pub blobs: u64,
    /// While the scan is not done, a blob with less parity than this may be another one. 0 afterwards.
    pub unchecked_below_parity: u8,
}

impl Underprotected {
    /// The scan pauses at this count.
    pub const MAX_COUNTED: u64 = 10_000;
}

pub(crate) async fn underprotected(tx: &mut Tx<'_>, region: &Region) -> Result<Underprotected> {
    let mut found = Underprotected::default();
    // In this order, because the scan queues its last blobs before it ends.
    if scan(tx, region).await? != Scan::Done {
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
