//! Put, Get and DeleteBucketReplication: rules that send a bucket's bytes to more regions, or its objects to other buckets.
//!
//! The rules for one destination bucket form a *route*. That bucket is in this store or at a
//! *link*, another S3 service that the operator has registered. A route's *author* is the user,
//! role or account that saved it.

use std::sync::Arc;

use holdfast_metadata::identity::BucketContext;
use holdfast_metadata::links::{Destination, RoutePlan, RuleAuthor};
use holdfast_metadata::model::Versioning;
use holdfast_metadata::regions::destinations::{self, ObjectFilter};
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::name::BucketName;
use holdfast_s3::op::{
    BucketInput, PutBucketReplicationInput, ReplicationDocument, ReplicationRule,
};
use holdfast_types::Region;

use crate::access;
use crate::audit::Trail;
use crate::ops::Handler;
use crate::ops::error::Target;

impl Handler {
    pub(crate) async fn put_bucket_replication(
        &self,
        mut input: PutBucketReplicationInput,
    ) -> Result<(), S3Error> {
        let target = Target::bucket(&input.bucket);
        let bucket = self.bucket(&input.bucket).await?;
        for route in input.routes.iter_mut().filter(|it| !it.is_disabled()) {
            route.author = self.authorize_route(&input.bucket, route).await?;
            route.author_address = (route.author.is_some()
                && self.request.facts.unknown_client.is_none())
            .then(|| self.request.client.to_canonical());
        }
        let added_regions = self.metadata.regions().await.map_err(|e| target.error(e))?;
        let mut regions = vec![self.region.clone()];
        regions.extend(added_regions.into_iter().map(|region| region.name));
        regions.retain(|region| bucket.admits(region));
        let rules = input
            .rules
            .into_iter()
            .map(|rule| self.stored_rule(rule, &regions));
        let rules = rules.collect::<Result<_, _>>()?;
        let set = self.metadata.set_replication_rules(
            &bucket.name,
            rules,
            input.routes,
            Some(input.document.0),
        );
        set.await.map_err(|e| target.error(e))
    }

    pub(crate) async fn get_bucket_replication(
        &self,
        input: &BucketInput,
    ) -> Result<ReplicationDocument, S3Error> {
        let bucket = self.bucket(&input.bucket).await?;
        let stored = self.metadata.replication_document(bucket.id).await;
        let stored = stored.map_err(|e| Target::bucket(&input.bucket).error(e))?;
        stored.map(ReplicationDocument).ok_or_else(|| {
            S3Error::new(ErrorCode::ReplicationConfigurationNotFoundError)
                .with("BucketName", bucket.name)
        })
    }

    pub(crate) async fn delete_bucket_replication(
        &self,
        input: BucketInput,
    ) -> Result<(), S3Error> {
        let deleted = self.metadata.set_replication_rules(
            input.bucket.as_str(),
            Vec::new(),
            Vec::new(),
            None,
        );
        deleted
            .await
            .map_err(|e| Target::bucket(&input.bucket).error(e))
    }

    /// Authorizes a route and returns its author. Older releases stored no author. If such a route
    /// is resubmitted unchanged and exceeds the caller's permissions, it is accepted and stays
    /// without an author.
    async fn authorize_route(
        &self,
        name: &BucketName,
        plan: &RoutePlan,
    ) -> Result<Option<RuleAuthor>, S3Error> {
        let source = self.bucket_context(name).await?;
        let destination = self.check_route_to(&source, &plan.destination).await?;
        let key = destination
            .as_ref()
            .map(|it| self.default_kms_key(&it.bucket));
        let destination = destination.as_deref().map(access::as_destination);
        let region = self.region.as_str();
        let rights = access::RouteRights {
            plan,
            source: &source,
            destination: destination.as_ref(),
            kms_region: self.kms.as_ref().map(|_| region),
            destination_key: key.transpose()?.flatten().map(|it| it.arn(region)),
        };
        let stored = self.metadata.routes(Some(source.bucket.id)).await;
        let stored = stored.map_err(|e| Target::bucket(name).error(e))?;
        let author = access::author_of(&self.request, &self.metadata).await?;
        if stored
            .iter()
            .any(|it| it.plan.author.is_none() && plan.repeats(&it.plan))
        {
            // The request succeeds either way, so the audit log must not show a refusal.
            let checked = rights.authorize(&self.request, &Trail::default());
            return Ok(checked.is_ok().then_some(author));
        }
        rights.authorize(&self.request, &self.request.trail)?;
        Ok(Some(author))
    }

    /// Validates a route's destination, and returns the bucket if it is in this store.
    async fn check_route_to(
        &self,
        source: &BucketContext,
        destination: &Destination,
    ) -> Result<Option<Arc<BucketContext>>, S3Error> {
        access::authorize_destination(
            &self.request,
            source,
            &format!("arn:aws:s3:::{destination}"),
        )?;
        // The transaction that stores the route checks the account's grant.
        if destination.link.is_some() {
            return Ok(None);
        }
        let found = self
            .load_context(None, Some(&BucketName::parse(&destination.bucket)?))
            .await?
            .bucket;
        match found.filter(|it| {
            it.bucket.owner == source.bucket.owner && it.bucket.name == destination.bucket
        }) {
            // A bucket that is confined to some regions accepts writes only there, but the worker
            // that writes the replicas can be in any region.
            Some(found) if !found.bucket.regions.is_empty() => Err(S3Error::invalid_request(
                "Destination bucket must not be confined to regions.",
            )),
            Some(found) if found.bucket.versioning == Versioning::Enabled => Ok(Some(found)),
            Some(_) => Err(S3Error::invalid_request(
                "Destination bucket must have versioning enabled.",
            )),
            None => Err(S3Error::invalid_request(
                "Destination bucket must exist, and belong to the same account.",
            )),
        }
    }

    /// Converts a rule to its stored form. `regions` are the regions that may store the bucket's
    /// data.
    fn stored_rule(
        &self,
        rule: ReplicationRule,
        regions: &[Region],
    ) -> Result<destinations::ReplicationRule, S3Error> {
        let Some(region) = regions.iter().find(|it| it.as_str() == rule.region) else {
            let names: Vec<&str> = regions.iter().map(Region::as_str).collect();
            let message = format!(
                "The data of this bucket can be stored in these regions: {}.",
                names.join(", ")
            );
            return Err(S3Error::invalid_argument(message, "Region", &rule.region));
        };
        Ok(destinations::ReplicationRule {
            region: region.clone(),
            filter: ObjectFilter {
                prefix: rule.prefix,
                tags: rule.tags,
                ..ObjectFilter::default()
            },
            objective_seconds: rule.minutes.map(|minutes| u64::from(minutes) * 60),
            from_ms: (!rule.existing_objects).then(|| self.metadata.now_ms()),
        })
    }
}
