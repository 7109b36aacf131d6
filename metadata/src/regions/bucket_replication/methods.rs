//! Replication rules of buckets, and regions that are declared down.
//!
//! While an operator has declared a region down, a bucket can *waive* it: its writes then do not
//! wait for that region.

use holdfast_macros::boxed;
use holdfast_types::Region;

use crate::buckets::settings::SetBucketSetting;
use crate::error::{MetadataError, Result};
use crate::handle::{Metadata, run_command, run_query};
use crate::model::BucketId;
use crate::regions::bucket_replication::{SetReplicationRules, set_outage};
use crate::regions::destinations::ReplicationRule;
use crate::regions::{Outage, RegionState};
use crate::snapshots::copies::is_any_pending_in;

/// The bucket setting that keeps the rules as their client wrote them.
const DOCUMENT: &str = "replication";

/// All of these methods fail with `Unavailable` or `Database` if the database cannot be queried.
impl Metadata {
    /// Replaces a bucket's replication rules, and the document that they were read from.
    ///
    /// # Errors
    /// `NoSuchBucket`.
    #[boxed]
    pub async fn set_replication_rules(
        &self,
        bucket: &str,
        rules: Vec<ReplicationRule>,
        routes: Vec<crate::links::RoutePlan>,
        document: Option<String>,
    ) -> Result<()> {
        let document = SetBucketSetting {
            bucket: bucket.to_owned(),
            name: DOCUMENT.to_owned(),
            value: document,
        };
        self.run(SetReplicationRules {
            document,
            rules,
            routes,
        })
        .await
    }

    /// The document that a bucket's replication rules were read from.
    #[boxed]
    pub async fn replication_document(&self, bucket: BucketId) -> Result<Option<String>> {
        self.bucket_setting(bucket, DOCUMENT).await
    }

    /// Whether any policy, replication rule or unfinished snapshot copy sends objects to this
    /// handle's region.
    #[boxed]
    pub async fn is_destination(&self) -> Result<bool> {
        if self
            .policies()
            .await?
            .iter()
            .any(|it| it.names(self.region()))
        {
            return Ok(true);
        }
        let buckets = self.buckets_with_replication().await?;
        Ok(buckets.iter().any(|it| it.replication.names(self.region()))
            || run_query!(self.reader, is_any_pending_in(self.region()))?)
    }

    /// Declares a region down, so that buckets can be set to accept writes without it.
    #[boxed]
    pub async fn region_down(&self, region: &Region) -> Result<()> {
        self.set_region_state(region, RegionState::Down).await
    }

    /// Sets how a bucket's writes behave while a region is down.
    ///
    /// # Errors
    /// `NoSuchBucket`; `SourceChanged` if the region is up.
    #[boxed]
    pub async fn set_outage(&self, bucket: &str, region: &Region, outage: Outage) -> Result<()> {
        let (bucket, region) = (bucket.to_owned(), region.clone());
        let is_waived = !matches!(outage, Outage::Stop);
        run_command!(self, set_outage(bucket, region, outage))?;
        if is_waived {
            // Gateways cache bucket settings. Wait until those caches have expired, because a PUT
            // with the old settings would still wait for the region, and fail.
            self.wait_for_cached_contexts().await;
        }
        Ok(())
    }

    /// Declares a region up, so that the writes of all buckets wait for it again.
    ///
    /// # Errors
    /// After `SourceChanged` the region is still down, and the call may be repeated.
    #[boxed]
    pub async fn region_up(&self, region: &Region) -> Result<()> {
        for bucket in self.buckets_with_replication().await? {
            if bucket.replication.waived.contains(region) {
                match self.set_outage(&bucket.name, region, Outage::Stop).await {
                    Ok(()) | Err(MetadataError::NoSuchBucket) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        self.set_region_state(region, RegionState::Up).await
    }
}
