//! A bucket's replication rules. A destination is either the same bucket in another region, or
//! another bucket.

use std::collections::BTreeMap;

use holdfast_model::route::RoutePlan;

use crate::name::BucketName;

/// PutBucketReplication.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutBucketReplicationInput {
    /// The bucket.
    pub bucket: BucketName,
    /// The enabled rules that name a region, highest priority first.
    pub rules: Vec<ReplicationRule>,
    /// The rules that name another bucket, including disabled ones. Each route holds the rules for
    /// one destination bucket.
    pub routes: Vec<RoutePlan>,
    /// The whole configuration.
    pub document: ReplicationDocument,
}

/// A validated configuration as XML. It includes elements that have no effect in Holdfast, because
/// tools such as Terraform compare what they read with what they wrote.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicationDocument(pub String);

/// An enabled rule that replicates to a region.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicationRule {
    /// The destination region, which is not yet known to exist.
    pub region: String,
    /// The prefix that keys must have.
    pub prefix: String,
    /// The tags that objects must all have.
    pub tags: BTreeMap<String, String>,
    /// The minutes of `ReplicationTime`, if it is enabled.
    pub minutes: Option<u32>,
    /// Whether objects from before the rule are copied too.
    pub existing_objects: bool,
}
