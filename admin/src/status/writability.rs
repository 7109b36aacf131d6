//! Checks whether the storage policies in use can be written in this region now. This is the part
//! of readiness that depends on the drives. A policy's *commit mode* says which other regions must
//! have an object before its write is acknowledged.
//!
//! A readiness probe must get a response while the database hangs, and any client may send one. At
//! most one read of the policies therefore runs at a time, and a probe that does not get the result
//! in time uses the previous result.

use std::cmp::min_by_key;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use holdfast_admin_api::DEFAULT_POLICY;
use holdfast_erasure::forecast::what_if::Writes;
use holdfast_metadata::model::{Bucket, CommitMode, Policy};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::{Drive, FailureDomain, Layout, Region, SizeRule};
use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;

use crate::storage::placement::{can_write, shortfall};

/// A cache of the most recently read storage policies.
#[derive(Debug)]
pub struct PolicyCache {
    known: Arc<Mutex<Arc<KnownPolicies>>>,
    reading: Arc<tokio::sync::Mutex<()>>,
    _refreshing: AbortOnDropHandle<()>,
}

#[derive(Debug, Default)]
struct KnownPolicies {
    all: Vec<Policy>,
    /// How buckets use the policies. Computing this reads all buckets, so it is done only while a
    /// policy other than the default can't be written, or a policy waits for a region that can't
    /// accept writes.
    uses: BTreeSet<PolicyUse>,
}

/// A group of buckets that use one policy in the same way.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct PolicyUse {
    policy: String,
    /// The other regions that a write may have to wait for, depending on the commit mode.
    awaited_regions: Vec<Region>,
    /// Whether filters or replication rules give some objects other regions.
    varies_by_object: bool,
}

/// Whether the storage policies can be written, according to the code that places fragments on
/// drives.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Writability {
    /// The default policy's layout for large objects in this region.
    pub(crate) layout: Layout,
    /// `layout` or the layout that the store was created with, whichever needs fewer drives for a
    /// read.
    pub(crate) read_layout: Layout,
    /// Whether writes work here. The default policy and every policy that a bucket uses must fit on
    /// this region's drives. It is also false if every bucket waits for a region that can't accept
    /// writes.
    pub(crate) is_writable: bool,
    /// One reason for each policy that can't be written here, used or not, and for each policy that
    /// waits for a region that can't accept writes.
    pub(crate) reasons: Vec<String>,
    /// The subset of `reasons` about policies that wait for a region.
    pub(crate) waiting_for_regions: Vec<String>,
}

impl PolicyCache {
    /// Creates the cache and starts to refresh it in the background, because the database may
    /// already be down when the first probe arrives.
    pub fn start(metadata: Metadata) -> Self {
        let known = Arc::<Mutex<Arc<KnownPolicies>>>::default();
        let shared = Arc::clone(&known);
        let task = tokio::spawn(async move {
            while !metadata.is_embedded() {
                let before = Arc::clone(&shared.lock());
                if metadata.healthy().is_ok()
                    && let Ok(all) = metadata.policies().await
                {
                    let (mut known, uses) = (shared.lock(), before.uses.clone());
                    // A probe may have read newer policies meanwhile.
                    if Arc::ptr_eq(&known, &before) {
                        *known = Arc::new(KnownPolicies { all, uses });
                    }
                }
                tokio::time::sleep(REFRESH_INTERVAL).await;
            }
        });
        Self {
            known,
            reading: Arc::default(),
            _refreshing: AbortOnDropHandle::new(task),
        }
    }

    /// Checks whether the policies can be written. `layout` is used as the default policy's layout
    /// until the policies have been read. `drives` are the drives of all regions.
    pub(crate) async fn writability(
        &self,
        metadata: &Metadata,
        layout: Layout,
        drives: &[Drive],
    ) -> Writability {
        if metadata.healthy().is_ok()
            && let Ok(only_reader) = Arc::clone(&self.reading).try_lock_owned()
        {
            let (known, metadata) = (Arc::clone(&self.known), metadata.clone());
            let drives = drives.to_vec();
            let reading = tokio::spawn(async move {
                match KnownPolicies::read(&metadata, &drives).await {
                    Ok(read) => *known.lock() = Arc::new(read),
                    Err(error) => tracing::debug!("keeping the previous policies: {error}"),
                }
                drop(only_reader);
            });
            let _in_time = tokio::time::timeout(READ_TIMEOUT, reading).await;
        }
        let known = Arc::clone(&self.known.lock());
        known.writability(metadata.region(), layout, drives)
    }
}

impl KnownPolicies {
    async fn read(metadata: &Metadata, drives: &[Drive]) -> Result<Self, MetadataError> {
        let all = metadata.policies().await?;
        let (here, mut uses) = (metadata.region(), BTreeSet::new());
        let has_problem = |policy: &Policy| {
            let mut others = policy.regions.iter().filter(|it| it.region != *here);
            (policy.name != DEFAULT_POLICY && !can_write(policy, here, drives))
                || (policy.commit != CommitMode::Async
                    && others.any(|it| !can_write(policy, &it.region, drives)))
        };
        if all.iter().any(has_problem) {
            let mut page = metadata.buckets("", None, PAGE).await?;
            while let Some(last) = page.last().map(|it| it.name.clone()) {
                let admitted = page.iter().filter(|it| it.admits(here));
                uses.extend(admitted.filter_map(|it| PolicyUse::of(it, &all, here)));
                page = metadata.buckets("", Some(&last), PAGE).await?;
            }
        }
        Ok(Self { all, uses })
    }

    fn writability(&self, region: &Region, layout: Layout, drives: &[Drive]) -> Writability {
        let rule = SizeRule::new(layout);
        let assumed = Policy::new(DEFAULT_POLICY.to_owned(), rule, FailureDomain::Drive);
        let default = self.all.iter().find(|it| it.name == DEFAULT_POLICY);
        let current = default.map_or(layout, |it| it.scheme_in(region, u64::MAX).layout);
        let mut writability = Writability {
            layout: current,
            read_layout: min_by_key(current, layout, |it| it.k()),
            is_writable: true,
            reasons: Vec::new(),
            waiting_for_regions: Vec::new(),
        };
        for policy in self
            .all
            .iter()
            .chain(self.all.is_empty().then_some(&assumed))
        {
            if let Some(cause) = shortfall(policy, region, drives, Writes::NeedsRepair) {
                let name = &policy.name;
                let is_used = self.uses.iter().any(|it| it.policy == *name);
                writability.is_writable &= name != DEFAULT_POLICY && !is_used;
                writability.reasons.push(format!("policy {name}: {cause}"));
            }
        }
        // An unavailable region makes this gateway unready only if it stops the writes of all
        // buckets. A load balancer must keep a gateway that can still write to some.
        let mut are_all_stopped = !self.uses.is_empty();
        for used in &self.uses {
            let reason = used.stopped_by_regions(&self.all, drives);
            are_all_stopped &= reason.is_some() && !used.varies_by_object;
            let reason = reason.filter(|it| !writability.reasons.contains(it));
            writability.waiting_for_regions.extend(reason.clone());
            writability.reasons.extend(reason);
        }
        writability.is_writable &= !are_all_stopped;
        writability
    }
}

impl PolicyUse {
    fn of(bucket: &Bucket, policies: &[Policy], here: &Region) -> Option<Self> {
        let policy = policies.iter().find(|it| it.name == bucket.policy)?;
        let is_awaited = |region: &Region| {
            region != here && bucket.admits(region) && !bucket.replication.waived.contains(region)
        };
        let regions = policy.regions.iter().map(|it| it.region.clone());
        Some(Self {
            policy: policy.name.clone(),
            awaited_regions: regions.filter(is_awaited).collect(),
            varies_by_object: !policy.filters.is_empty() || !bucket.replication.rules.is_empty(),
        })
    }

    /// Returns the reason why these buckets' writes fail, if too few of the regions that they wait
    /// for can accept them.
    fn stopped_by_regions(&self, policies: &[Policy], drives: &[Drive]) -> Option<String> {
        let policy = policies.iter().find(|it| it.name == self.policy)?;
        let tolerated_failures = match policy.commit {
            CommitMode::Async => return None,
            CommitMode::SemiSync(min) => self.awaited_regions.len().saturating_sub(min.into()),
            CommitMode::Sync => 0,
        };
        let unwritable_regions = self
            .awaited_regions
            .iter()
            .filter(|it| !can_write(policy, it, drives));
        let unwritable_regions: Vec<&str> = unwritable_regions.map(Region::as_str).collect();
        (unwritable_regions.len() > tolerated_failures).then(|| {
            format!(
                "policy {}: {} writes fail because {} can't store their copies; bring the region \
                 back, or see `holdfast admin region down`",
                policy.name,
                policy.commit,
                unwritable_regions.join(", ")
            )
        })
    }
}

#[cfg(test)]
impl Writability {
    /// Returns the writability of a store with only the default policy.
    pub(crate) fn of_layout(layout: Layout, drives: &[Drive]) -> Self {
        Self::of_changed_layout(layout, layout, drives)
    }

    /// Like `of_layout`, for a store that was created with the layout `first`.
    pub(crate) fn of_changed_layout(first: Layout, current: Layout, drives: &[Drive]) -> Self {
        let rule = SizeRule::new(current);
        let default = Policy::new(DEFAULT_POLICY.to_owned(), rule, FailureDomain::Drive);
        let known = KnownPolicies {
            all: vec![default],
            uses: BTreeSet::new(),
        };
        known.writability(&drives[0].region, first, drives)
    }
}

/// Timeout for reading the policies: half of the second that Kubernetes gives a probe.
const READ_TIMEOUT: Duration = Duration::from_millis(500);

/// Interval of the background refresh. It equals that of the heartbeat, to keep an idle cluster
/// quiet.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// Number of buckets per query.
const PAGE: usize = 1000;
