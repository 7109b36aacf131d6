//! Chooses the layout and drive class of a blob. Jobs, layout checks and region copies all use this
//! module, so they never undo each other's work. A blob's *owners* are the objects that share it. A
//! *layout check* is a queued review of one blob's layout, and a *scheme* is a layout together with
//! a pool of drives.
//!
//! - **The layout must survive as many losses as any owner requires**, because any client that may
//!   read an object can add an owner by copying it.
//! - Among such layouts, that of the owner with the hottest (most frequently accessed) storage
//!   class is chosen (`holdfast_metadata::storage_class`). If several owners are equally hot, a job
//!   follows the first that it encounters, and a layout check accepts the layout of any of them.
//! - If no hottest owner's layout has enough redundancy, the blob keeps its layout if that
//!   suffices. Otherwise it gets the layout of the owner that requires the most.
//! - Clients can trigger layout checks, so in a bucket with history or object lock only a job
//!   lowers a blob's redundancy.
//! - A move protects against the widest failure domain that any owner names, and waits if its
//!   layout can't provide that.
//! - The drive class comes from the owner whose layout is chosen. A blob on another class is moved
//!   even if its layout is correct.
//! - A blob with more than 100 owners is re-encoded only for an owner of class `STANDARD`, and
//!   never loses parity.

use std::collections::BTreeMap;

use holdfast_metadata::model::Policy;
use holdfast_metadata::objects::protection::protects;
use holdfast_metadata::placement::reencode::{BlobOwner, BlobOwners, VisitedBlob};
use holdfast_metadata::storage_class;
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::{BlobId, BlobLocation, Drive, Layout, Pool, Region, Scheme};

/// Returns the scheme that a policy prescribes for a blob of this key and length in a region.
pub(crate) fn scheme_of(policy: &Policy, key: &[u8], region: &Region, len: u64) -> Scheme {
    policy.clone().for_key(key).scheme_in(region, len)
}

/// Returns whether a blob has the layout of `scheme` and is stored in its pool.
fn matches_scheme(blob: &BlobLocation, scheme: &Scheme, drives: &[Drive]) -> bool {
    blob.placement.layout == scheme.layout && Pool::of(&blob.placement, drives) == scheme.pool
}

/// Formats a layout and pool, such as `4+2` or `4+2 on hdd`.
pub(super) fn describe(layout: Layout, pool: &Pool) -> String {
    match pool.class.is_default() {
        true => layout.to_string(),
        false => format!("{layout} on {}", pool.class),
    }
}

/// All policies.
#[derive(Debug, Default)]
pub(crate) struct Policies(Vec<Policy>);

impl Policies {
    pub(crate) const fn new(policies: Vec<Policy>) -> Self {
        Self(policies)
    }

    pub(super) async fn read(metadata: &Metadata) -> Result<Self, MetadataError> {
        Ok(Self(metadata.policies().await?))
    }

    pub(crate) fn named(&self, name: &str) -> Option<&Policy> {
        self.0.iter().find(|policy| policy.name == name)
    }

    /// Returns the policy of the storage class, or the bucket's policy if the class has none.
    fn storing_policy(&self, class: Option<&str>, bucket_policy: &str) -> Option<&Policy> {
        let of_class = class.and_then(|class| self.named(&storage_class::policy_name(class)));
        of_class.or_else(|| self.named(bucket_policy))
    }

    /// Returns whether the policy of an owner's storage class or bucket includes `region`.
    pub(crate) fn replicates_to(&self, owner: &BlobOwner, region: &Region) -> bool {
        let storing = self.storing_policy(owner.storage_class.as_deref(), &owner.bucket_policy);
        let mut policies = storing.into_iter().chain(self.named(&owner.bucket_policy));
        policies.any(|policy| policy.names(region))
    }

    /// Returns the scheme that each known owner requires, or `None` if an owner's policy is
    /// missing.
    fn requirements(
        &self,
        region: &Region,
        len: u64,
        owners: &BlobOwners,
    ) -> Option<OwnerRequirements> {
        let requirement = |owner: &BlobOwner| {
            let class = owner.storage_class.as_deref();
            let policy = self.storing_policy(class, &owner.bucket_policy)?;
            Some(OwnerRequirement {
                target: scheme_of(policy, &owner.key, region, len),
                is_hottest: owners.is_hottest(class),
            })
        };
        let all: Vec<OwnerRequirement> = owners
            .known
            .iter()
            .map(requirement)
            .collect::<Option<_>>()?;
        let parity = all.iter().map(|it| it.target.layout.m()).max().unwrap_or(0);
        Some(OwnerRequirements { all, parity })
    }

    /// Returns the scheme for a blob's first copy in a region, or `None` if the owners don't
    /// determine one.
    pub(crate) fn scheme_for_new_copy(
        &self,
        region: &Region,
        len: u64,
        owners: &BlobOwners,
    ) -> Option<Scheme> {
        self.requirements(region, len, owners)?.best()
    }

    /// Returns the scheme that gives a blob the protection that `owner` needs, without lowering its
    /// parity. Returns `None` if the blob already has that protection.
    pub(super) fn scheme_to_protect(
        &self,
        blob: &BlobLocation,
        owner: &BlobOwner,
        drives: &[Drive],
    ) -> Option<Scheme> {
        let policy = self.storing_policy(owner.storage_class.as_deref(), &owner.bucket_policy)?;
        let current = &blob.placement;
        let mut needed = scheme_of(policy, &owner.key, &current.region, blob.len);
        if protects(current, &needed, drives) {
            return None;
        }
        if current.layout.m() > needed.layout.m() {
            (needed.layout, needed.quorum) = (current.layout, None);
        }
        Some(needed)
    }

    /// Returns the scheme to which a layout check moves a blob, or `None` if no move is needed.
    pub(super) fn scheme_for_owners(
        &self,
        blob: &BlobLocation,
        owners: &BlobOwners,
        drives: &[Drive],
    ) -> Option<Scheme> {
        let current = blob.placement.layout;
        let requirements = self.requirements(&blob.placement.region, blob.len, owners)?;
        let is_strong_enough = current.m() >= requirements.parity;
        let wanted: Vec<&Scheme> = requirements.of_hottest().collect();
        let matches_a_hottest_owner = wanted.iter().any(|it| matches_scheme(blob, it, drives));
        if is_strong_enough && (wanted.is_empty() || matches_a_hottest_owner) {
            return None;
        }
        // Keep at least the current redundancy if some owners are unknown and may need it, or if an
        // owner's bucket has history or object lock.
        let may_weaken = !owners.is_truncated && !owners.is_protected;
        requirements
            .best()
            .map(|target| requirements.protecting_all(target))
            .filter(|target| may_weaken || target.layout.m() >= current.m())
    }
}

/// The scheme that one owner requires for a blob.
struct OwnerRequirement {
    target: Scheme,
    is_hottest: bool,
}

/// The requirements of all known owners, oldest owner first.
struct OwnerRequirements {
    all: Vec<OwnerRequirement>,
    /// The highest number of losses that any owner needs the blob to survive.
    parity: u8,
}

impl OwnerRequirements {
    /// Returns the hottest owners' schemes that have enough redundancy for all owners.
    fn of_hottest(&self) -> impl Iterator<Item = &Scheme> {
        let hottest = self.all.iter().filter(|requirement| requirement.is_hottest);
        hottest
            .map(|requirement| &requirement.target)
            .filter(|target| target.layout.m() == self.parity)
    }

    /// Returns the first scheme with enough redundancy for all owners, preferring a hottest
    /// owner's.
    fn best(&self) -> Option<Scheme> {
        let all = self.all.iter();
        let strong = all.filter(|requirement| requirement.target.layout.m() == self.parity);
        strong
            .min_by_key(|requirement| !requirement.is_hottest)
            .map(|requirement| requirement.target.clone())
    }

    /// Raises the failure domain that `target` must survive to the widest that any owner requires.
    fn protecting_all(&self, target: Scheme) -> Scheme {
        let domains = self
            .all
            .iter()
            .map(|requirement| requirement.target.protect);
        let protect = domains.fold(target.protect, Ord::max);
        Scheme { protect, ..target }
    }
}

/// A job's target schemes for one page of blobs.
pub(super) struct JobTargets {
    policies: Policies,
    bucket_policy: String,
    job: u64,
    drives: Vec<Drive>,
    /// The owners of each blob that may have to move, because its layout does not suit the object
    /// through which the job found it.
    owners: BTreeMap<BlobId, BlobOwners>,
}

impl JobTargets {
    pub(super) async fn read(
        metadata: &Metadata,
        drives: Vec<Drive>,
        bucket_policy: String,
        job: u64,
        page: &[VisitedBlob],
    ) -> Result<Self, MetadataError> {
        let mut targets = Self {
            policies: Policies::read(metadata).await?,
            bucket_policy,
            job,
            drives,
            owners: BTreeMap::new(),
        };
        let candidates: Vec<BlobId> = page
            .iter()
            .filter(|visited| targets.of(visited).is_some())
            .map(|visited| visited.blob.blob)
            .collect();
        let owners = metadata.blob_owners(&candidates).await?;
        targets.owners = candidates.into_iter().zip(owners).collect();
        Ok(targets)
    }

    /// Returns the blob's target scheme. Returns `None` if the blob already has that layout and
    /// class, this job has already moved it, or it suits an owner that is hotter or needs more
    /// redundancy.
    pub(super) fn of(&self, visited: &VisitedBlob) -> Option<Scheme> {
        let (blob, class) = (&visited.blob, visited.storage_class.as_deref());
        let (region, current) = (&blob.placement.region, blob.placement.layout);
        let policy = self.policies.storing_policy(class, &self.bucket_policy)?;
        let target = scheme_of(policy, &visited.key, region, blob.len);
        if visited.made_by == self.job || matches_scheme(blob, &target, &self.drives) {
            return None;
        }
        let Some(owners) = self.owners.get(&blob.blob) else {
            return Some(target);
        };
        let requirements = self.policies.requirements(region, blob.len, owners)?;
        // If the list of owners is incomplete, an unlisted owner may need the blob's current
        // redundancy.
        let parity = match owners.is_truncated {
            true => requirements.parity.max(current.m()),
            false => requirements.parity,
        };
        if owners.is_hottest(class) && target.layout.m() >= parity {
            return Some(requirements.protecting_all(target));
        }
        let stronger = requirements
            .best()
            .filter(|_| current.m() < requirements.parity)?;
        Some(requirements.protecting_all(stronger))
    }

    /// Describes a blob's move for the job's plan, such as `4+2 on nvme -> 8+3 on hdd`.
    pub(super) fn change_of(&self, visited: &VisitedBlob) -> Option<String> {
        let (target, current) = (self.of(visited)?, &visited.blob.placement);
        let from = describe(current.layout, &Pool::of(current, &self.drives));
        Some(format!(
            "{from} -> {}",
            describe(target.layout, &target.pool)
        ))
    }
}
