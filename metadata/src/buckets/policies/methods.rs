//! Creates, changes and deletes storage policies, and assigns them to buckets.

use async_recursion::async_recursion as boxed;

use crate::buckets::policies::commands::{
    SetBucketPolicy, UpdatePolicy, create_policy, delete_policy,
};
use crate::error::Result;
use crate::handle::{Metadata, command};
use crate::model::{Policy, PolicyUse};

/// Policies.
impl Metadata {
    /// Creates a policy.
    ///
    /// # Errors
    /// `Exists`; `Unavailable`, `Database`.
    #[boxed]
    pub async fn create_policy(&self, policy: Policy) -> Result<()> {
        command!(self, create_policy(policy))
    }

    /// Changes a policy: `policy.generation` is one more than that of the policy that was read.
    ///
    /// # Errors
    /// `NotFound`; `SourceChanged` if it was changed since; `Unavailable`, `Database`.
    #[boxed]
    pub async fn update_policy(&self, policy: Policy) -> Result<()> {
        self.run(UpdatePolicy(policy)).await
    }

    /// Deletes a policy, or returns the use that prevents its deletion.
    ///
    /// # Errors
    /// `NotFound`; `Unavailable`, `Database`.
    #[boxed]
    pub async fn delete_policy(&self, name: &str) -> Result<PolicyUse> {
        command!(self, delete_policy(name))
    }

    /// Assigns a policy to a bucket. The policy applies to new objects.
    ///
    /// # Errors
    /// `NoSuchBucket`; `NotFound` if there is no such policy; `Unavailable`, `Database`.
    #[boxed]
    pub async fn set_bucket_policy(&self, bucket: &str, policy: &str) -> Result<()> {
        self.run(SetBucketPolicy {
            bucket: bucket.to_owned(),
            policy: policy.to_owned(),
        })
        .await
    }
}
