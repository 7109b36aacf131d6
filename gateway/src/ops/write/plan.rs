//! The plan of a write: how its data is stored, and which regions must have it before the response.
//!
//! That second part is the *commit mode*. A storage class chooses the erasure layout, and may add
//! regions or a stronger commit mode to those of the bucket's policy. The request may strengthen
//! the commit mode too. An operator may let a bucket continue without a region that is down, but
//! that never weakens the request's own requirement.

use std::ops::RangeInclusive;

use holdfast_metadata::model::{Bucket, CommitMode, Policy, Upload};
use holdfast_metadata::regions::destinations::{Candidate, Destination, destinations};
use holdfast_metadata::regions::{CommitRequirement, StoredBytes};
use holdfast_metadata::storage_class::{self, is_aws_class};
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::header;
use holdfast_s3::name::BucketName;
use holdfast_s3::op::StorageClass;
use holdfast_types::Region;

use crate::ops::error::{Target, corrupt};
use crate::ops::{Handler, convert};

/// The storage policy, regions and commit mode of one write.
#[derive(Debug)]
pub(crate) struct WritePlan {
    /// The storage policy, reduced to the rules that match the object's key.
    pub(crate) policy: Policy,
    /// The regions that may count towards the commit mode.
    commit_regions: Vec<Destination>,
    commit: CommitMode,
}

/// The storage policies that apply to a write.
#[derive(Debug, Clone)]
pub(crate) struct WritePolicies {
    bucket_policy: Policy,
    /// The storage class's policy, if it differs from the bucket's.
    class_policy: Option<Policy>,
}

impl Handler {
    /// Returns the policies for new data in a bucket. Fails if the bucket's data may not be stored
    /// in this region.
    pub(crate) async fn policy(
        &self,
        name: &BucketName,
        bucket: &Bucket,
        class: Option<&StorageClass>,
    ) -> Result<WritePolicies, S3Error> {
        self.check_region(bucket)?;
        let stored = self.bucket_context(name).await?.storage_policy.clone();
        let bucket_policy = stored.ok_or_else(|| corrupt(NoPolicy(bucket.policy.clone())))?;
        let mut class_policy = None;
        if let Some(class) = class.filter(|class| !class.is_standard()) {
            let policy_name = storage_class::policy_name(class.as_str());
            if policy_name != bucket_policy.name {
                class_policy = self.policy_named(name, &policy_name).await?;
                if class_policy.is_none() && !is_aws_class(class.as_str()) {
                    return Err(StorageClass::invalid(class.as_str()));
                }
            }
        }
        Ok(WritePolicies {
            bucket_policy,
            class_policy,
        })
    }

    /// Like `policy`, for an existing object. Uses the bucket's policy if the policy of the
    /// object's class was deleted.
    pub(crate) async fn stored_policies(
        &self,
        name: &BucketName,
        bucket: &Bucket,
        class: &StorageClass,
    ) -> Result<WritePolicies, S3Error> {
        match self.policy(name, bucket, Some(class)).await {
            Err(error) if error.code() == ErrorCode::InvalidStorageClass => {
                self.policy(name, bucket, None).await
            }
            found => found,
        }
    }

    pub(crate) async fn policy_named(
        &self,
        bucket: &BucketName,
        policy: &str,
    ) -> Result<Option<Policy>, S3Error> {
        let found = self.metadata.policy(policy).await;
        found.map_err(|error| Target::bucket(bucket).error(error))
    }

    /// Plans the write of an object under the [policies](Handler::policy) of its bucket and storage
    /// class. `self.commit` is the commit mode that the request asks for.
    pub(crate) fn plan(
        &self,
        WritePolicies {
            bucket_policy,
            class_policy,
        }: WritePolicies,
        bucket: &Bucket,
        object: &Candidate<'_>,
    ) -> Result<WritePlan, S3Error> {
        let here = self.metadata.region();
        let count_others = |all_destinations: &[Destination]| {
            all_destinations
                .iter()
                .filter(|to| to.region != *here)
                .count()
        };
        let all_destinations =
            destinations(class_policy.iter().chain([&bucket_policy]), bucket, object);
        let min_commit_mode = bucket_policy.commit.max(self.commit);
        let policy = class_policy.unwrap_or(bucket_policy);
        let other_region_count = count_others(&all_destinations);
        let requested_copies = match self.commit {
            CommitMode::Async => 0,
            CommitMode::SemiSync(regions) => usize::from(regions),
            CommitMode::Sync => other_region_count.max(1),
        };
        if other_region_count < requested_copies {
            return Err(S3Error::invalid_argument(
                format!(
                    "Under the policy {} and the bucket's replication rules, this object is \
                     copied to {other_region_count} other regions.",
                    policy.name
                ),
                header::COMMIT.as_str(),
                &self.commit.to_string(),
            ));
        }
        let mut not_waived = all_destinations.clone();
        not_waived.retain(|to| !bucket.replication.waived.contains(&to.region));
        Ok(WritePlan {
            commit_regions: if count_others(&not_waived) >= requested_copies {
                not_waived
            } else {
                all_destinations
            },
            commit: policy.commit.max(min_commit_mode),
            policy: policy.for_key(object.key),
        })
    }

    /// Plans a write to an upload whose final size will be within `sizes`.
    pub(crate) async fn plan_upload(
        &self,
        name: &BucketName,
        (bucket, upload): (&Bucket, &Upload),
        sizes: RangeInclusive<u64>,
    ) -> Result<WritePlan, S3Error> {
        let class = convert::storage_class(upload.attributes.storage_class.as_deref())?;
        let policy = self.policy(name, bucket, Some(&class)).await?;
        let object = Candidate {
            sizes,
            ..Candidate::new(&upload.key, &upload.attributes, 0)
        };
        self.plan(policy, bucket, &object)
    }
}

impl WritePlan {
    /// For new data that is written in the local region `here`, returns the other regions that may
    /// count towards the commit mode, and how many of them must have a copy.
    pub(crate) fn awaited_regions(&self, here: &Region) -> (Vec<Region>, usize) {
        let others: Vec<Region> = self.regions().filter(|it| it != here).collect();
        let min_copies = match self.commit {
            CommitMode::Async => 0,
            CommitMode::SemiSync(regions) => usize::from(regions).min(others.len()),
            CommitMode::Sync => others.len(),
        };
        (others, min_copies)
    }

    /// Returns the copies that must exist before a write of already stored data, such as a copy or
    /// rename, is acknowledged. The data may be missing in the local region `here`, so the count is
    /// of all regions, not only the other ones. Returns `None` if there is nothing to wait for.
    pub(crate) fn requirement(
        &self,
        bytes: StoredBytes,
        here: &Region,
    ) -> Option<CommitRequirement> {
        let mut regions: Vec<Region> = self.regions().collect();
        let min_copies = match self.commit {
            CommitMode::Async => 0,
            CommitMode::SemiSync(others) => (usize::from(others) + 1).min(regions.len()),
            CommitMode::Sync => regions.len(),
        };
        // `SemiSync(n)` needs n + 1 copies, in any regions. If there are that many
        // `commit_regions`, a copy in `here` counts too, even if `here` is not one of them. With
        // fewer, each of them needs a copy.
        let any_region_counts =
            matches!(self.commit, CommitMode::SemiSync(others) if usize::from(others) < min_copies);
        if any_region_counts && !regions.contains(here) {
            regions.push(here.clone());
        }
        (min_copies > 0).then(|| CommitRequirement {
            bytes,
            unlisted_parts: Vec::new(),
            regions,
            least: min_copies,
            policy: self.policy.name.clone(),
            destinations: self.commit_regions.clone(),
        })
    }

    fn regions(&self) -> impl Iterator<Item = Region> {
        self.commit_regions.iter().map(|to| to.region.clone())
    }
}

/// Error for a bucket whose storage policy does not exist.
#[derive(Debug, thiserror::Error)]
#[error("the bucket's policy `{0}` does not exist")]
struct NoPolicy(String);
