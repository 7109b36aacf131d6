//! Which layout a blob should have. Jobs and layout checks both decide here, so neither undoes the other's work.
//!
//! Only a blob's hottest owners count (`holdfast_metadata::storage_class`). If several are equally hot and disagree, a
//! job follows the one that it meets first, and a layout check accepts the layout of any of them.
//!
//! A storage class never moves a blob to a layout that survives fewer losses than another owner's policy: any client
//! that may read an object can become a hotter owner by copying it.

use std::collections::BTreeMap;

use holdfast_metadata::model::Policy;
use holdfast_metadata::reencode::{BlobOwner, BlobOwners, MetBlob};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::{BlobId, BlobLocation, Layout};

/// How a blob is to be stored.
pub(super) struct Target {
    pub(super) layout: Layout,
    pub(super) policy: Policy,
}

/// All policies, by name.
pub(super) struct Policies(BTreeMap<String, Policy>);

impl Policies {
    pub(super) async fn read(metadata: &Metadata) -> Result<Self, MetadataError> {
        let policies = metadata.policies().await?.into_iter();
        Ok(Self(policies.map(|it| (it.name.clone(), it)).collect()))
    }

    /// By the policy of the class or, if the class names none, by the bucket's.
    fn target(
        &self,
        blob: &BlobLocation,
        key: &[u8],
        class: Option<&str>,
        bucket_policy: &str,
    ) -> Option<Target> {
        let policy = class
            .and_then(|class| self.0.get(&Policy::name_of_class(class)))
            .or_else(|| self.0.get(bucket_policy))?;
        let policy = policy.clone().for_key(key);
        let layout = policy.layout_in(&blob.placement.region, blob.len);
        Some(Target { layout, policy })
    }

    /// Where a layout check moves a blob; `None` if it stays.
    pub(super) fn of_owners(&self, blob: &BlobLocation, owners: &BlobOwners) -> Option<Target> {
        let is_hottest = |owner: &&BlobOwner| owners.is_hottest(owner.storage_class.as_deref());
        let mut first = None;
        for owner in owners.known.iter().filter(is_hottest) {
            let class = owner.storage_class.as_deref();
            let target = self.target(blob, &owner.key, class, &owner.bucket_policy)?;
            if target.layout == blob.placement.layout {
                return None;
            }
            first.get_or_insert(target);
        }
        first.filter(|target| !self.weakens_an_owner(blob, target.layout, owners))
    }

    /// Whether `layout` survives fewer losses than the blob does now, and than one of its owners should.
    fn weakens_an_owner(&self, blob: &BlobLocation, layout: Layout, owners: &BlobOwners) -> bool {
        let needs_more = |owner: &BlobOwner| {
            let class = owner.storage_class.as_deref();
            let own = self.target(blob, &owner.key, class, &owner.bucket_policy);
            own.is_none_or(|own| own.layout.m() > layout.m())
        };
        layout.m() < blob.placement.layout.m()
            && (owners.is_truncated || owners.known.iter().any(needs_more))
    }
}

/// Where a job moves the blobs of one page.
pub(super) struct JobTargets {
    policies: Policies,
    bucket_policy: String,
    job: u64,
    /// Of the blobs that were met through an owner with a class and have another layout than it wants.
    owners: BTreeMap<BlobId, BlobOwners>,
}

impl JobTargets {
    pub(super) async fn read(
        metadata: &Metadata,
        bucket_policy: String,
        job: u64,
        page: &[MetBlob],
    ) -> Result<Self, MetadataError> {
        let mut targets = Self {
            policies: Policies::read(metadata).await?,
            bucket_policy,
            job,
            owners: BTreeMap::new(),
        };
        let contested: Vec<BlobId> = page
            .iter()
            .filter(|met| met.storage_class.is_some() && targets.of(met).is_some())
            .map(|met| met.blob.blob)
            .collect();
        let owners = metadata.blob_owners(&contested).await?;
        targets.owners = contested.into_iter().zip(owners).collect();
        Ok(targets)
    }

    /// `None` if the blob has that layout already, this job has moved it, or an owner shares it that is hotter or needs
    /// more redundancy.
    pub(super) fn of(&self, met: &MetBlob) -> Option<Target> {
        let class = met.storage_class.as_deref();
        let owners = self.owners.get(&met.blob.blob);
        if met.made_by == self.job || owners.is_some_and(|owners| !owners.is_hottest(class)) {
            return None;
        }
        let (blob, policies) = (&met.blob, &self.policies);
        let target = policies.target(blob, &met.key, class, &self.bucket_policy)?;
        let weakens = |owners| policies.weakens_an_owner(blob, target.layout, owners);
        let stays = target.layout == blob.placement.layout || owners.is_some_and(weakens);
        (!stays).then_some(target)
    }
}
