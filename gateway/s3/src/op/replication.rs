//! Replication rules of a bucket. A destination is the bucket itself in a region, or another bucket.

use std::collections::BTreeMap;

use holdfast_model::route::RoutePlan;

use crate::name::BucketName;

/// PutBucketReplication.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutBucketReplicationInput {
    /// The bucket.
    pub bucket: BucketName,
    /// The enabled rules that name a region, the highest priority first.
    pub rules: Vec<ReplicationRule>,
    /// Those that name another bucket, by destination.
    pub routes: Vec<RoutePlan>,
    /// The whole configuration.
    pub document: ReplicationDocument,
}

/// A checked configuration as XML. It keeps the elements that change nothing here, because tools such as Terraform
/// compare what they read with what they wrote.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicationDocument(pub String);

/// What an enabled rule asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicationRule {
    /// The region that gets the bytes; it may not exist.
    pub region: String,
    /// Keys that begin with this.
    pub prefix: String,
    /// Objects that have all these tags.
    pub tags: BTreeMap<String, String>,
    /// `ReplicationTime`, where it is enabled.
    pub minutes: Option<u32>,
    /// Whether objects from before the rule are copied too.
    pub existing_objects: bool,
}
