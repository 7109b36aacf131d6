//! Brings one key up to date at the destination of a replication, and records the differences that
//! remain. One such run is a *visit*.
//!
//! A *route* is a bucket and one destination bucket. A *mirror* is a route back to the source of an
//! import. A *receipt* records that a version has arrived, and with which id, ETag, tags and lock.
//! A version that can't be sent is *left out* and reported. The sending itself is in `in_order`,
//! `replicas` and `mirror`.

use std::collections::{HashMap, HashSet};

use futures::FutureExt;
use holdfast_gateway::access::PendingCopy;
use holdfast_gateway::ops::transfer::Owner;
use holdfast_metadata::Metadata;
use holdfast_metadata::identity::BucketContext;
use holdfast_metadata::links::{DifferenceKind, LinkRule, QueuedKey, Receipt, Subject};
use holdfast_metadata::model::Version;
use uuid::Uuid;

use super::report::Report;
use super::route::OpenRoute;
use crate::remote::{Result, TransferError};

/// The context of the requests for one key.
#[derive(Clone, Copy)]
pub(super) struct Visit<'a> {
    pub(super) to: &'a OpenRoute,
    pub(super) owner: &'a Owner,
    pub(super) bucket: &'a BucketContext,
    pub(super) queued: &'a QueuedKey,
    pub(super) key: &'a str,
    pub(super) write: Write<'a>,
}

/// How a version is created at the destination.
#[derive(Clone, Copy)]
pub(super) enum Write<'a> {
    /// As a replica with its id and date, at another Holdfast.
    Replica,
    /// As the current object. The write is conditional on the existing object having this ETag, or,
    /// for `None`, on there being no object.
    Over(Option<&'a str>),
    Unconditional,
}

/// The state of one visit: the key's local versions, their receipts, and the differences found so
/// far.
pub(super) struct Reconciler<'a> {
    pub(super) visit: Visit<'a>,
    /// The key's versions, the oldest first.
    pub(super) versions: &'a [Version],
    pub(super) receipts: HashMap<Uuid, Receipt>,
    pub(super) report: Report,
}

impl<'a> Visit<'a> {
    pub(super) const fn metadata(&self) -> &'a Metadata {
        &self.to.engine.metadata
    }

    /// Brings the key up to date. Returns the reason if a policy forbids sending the key, or if a
    /// difference remains that the operator has not accepted.
    pub(super) async fn run(self) -> Result<Option<String>> {
        let (metadata, route) = (self.metadata(), &self.to.route);
        let subject = Subject::Key(self.key.to_owned());
        let record = metadata.difference(route.pair(), &subject).await?;
        if route.plan.is_mirror() && !self.take_over_from_import().boxed().await? {
            return Ok(None);
        }
        let (versions, receipts) = metadata.queued_key_state(route.bucket, self.queued).await?;
        let mut reconciler = Reconciler {
            visit: self,
            versions: &versions,
            receipts,
            report: Report::new(record, self.queued.sends_replicas),
        };
        if let Some(reason) = reconciler.denial().await? {
            return Ok(Some(reason));
        }
        match (route.plan.is_mirror(), &self.to.origin) {
            (true, _) => reconciler.mirror().boxed().await?,
            (false, Some(_)) => reconciler.send_replicas().boxed().await?,
            (false, None) => reconciler.send_in_order().boxed().await?,
        }
        if !route.plan.is_mirror()
            && reconciler.sends_no_current()
            && !reconciler.report.has_conflict()
            && (self.queued.is_compared || reconciler.report.has_record())
        {
            reconciler.check_extra_key().boxed().await?;
        }
        // Store the report before removing receipts, because the receipts of deleted versions may
        // be the only sign of a difference.
        let reason = reconciler
            .report
            .store(metadata, route.pair(), subject)
            .await?;
        if reason.is_none() {
            reconciler.skip_accepted().await?;
        }
        if !reconciler.report.has_conflict() {
            reconciler.drop_deleted_receipts().await?;
        }
        Ok(reason)
    }
}

impl<'a> Reconciler<'a> {
    pub(super) fn rule_for(&self, version: &'a Version) -> Option<&'a LinkRule> {
        let to = self.visit.to;
        let was_forwarded = to.origin.is_none() && self.receipts.contains_key(&version.uid);
        if version.replica_origin().is_none() || !(self.report.sends_replicas || was_forwarded) {
            return version.link_rule(&to.route.plan);
        }
        let rule = version.matching_rules(&to.route.plan).next();
        rule.filter(|it| {
            !version.is_delete_marker || to.origin.is_some() || it.deletes_from_ms.is_some()
        })
    }

    /// The versions that the destination should have, the oldest first.
    pub(super) fn selected_versions(&self) -> Vec<&'a Version> {
        self.versions
            .iter()
            .filter(|it| self.rule_for(it).is_some())
            .collect()
    }

    /// Returns the reason if the key must not be sent, because a policy denies that to the user who
    /// wrote the replication rules.
    async fn denial(&self) -> Result<Option<String>> {
        let (visit, versions) = (self.visit, self.versions.iter());
        let copy = PendingCopy {
            plan: &visit.to.route.plan,
            source: visit.bucket,
            region: visit.to.engine.gateway.client_region(),
            key: visit.key,
            versions: versions
                .filter_map(|it| Some((it, self.rule_for(it)?)))
                .collect(),
        };
        Ok(copy.denial(visit.metadata()).await?)
    }

    pub(super) fn is_newest(&self, version: &Version) -> bool {
        self.versions.last().is_some_and(|it| it.uid == version.uid)
    }

    /// The receipt for a version that has arrived.
    pub(super) fn receipt_for(&self, version: &Version) -> Option<&Receipt> {
        self.receipts.get(&version.uid).filter(|it| !it.is_skipped)
    }

    /// The receipts for versions that no longer exist here.
    pub(super) fn receipts_of_deleted(&self) -> Vec<(Uuid, Receipt)> {
        let kept: HashSet<_> = self
            .versions
            .iter()
            .map(|it| it.uid)
            .chain([Receipt::SEEN, Receipt::READ, Receipt::IN_FLIGHT])
            .collect();
        let deleted = self.receipts.iter().filter(|it| !kept.contains(it.0));
        deleted
            .map(|(uid, receipt)| (*uid, receipt.clone()))
            .collect()
    }

    /// Gives a receipt to each left-out version that the operator has accepted. Lifecycle rules
    /// don't expire a version until it has a receipt.
    async fn skip_accepted(&mut self) -> Result<()> {
        let changes = self
            .report
            .expiring()
            .iter()
            .filter(|uid| !self.receipts.contains_key(uid))
            .map(|uid| (*uid, Some(Receipt::skipped())))
            .collect();
        self.save(changes).await
    }

    async fn drop_deleted_receipts(&mut self) -> Result<()> {
        let mut changes: Vec<_> = self
            .receipts_of_deleted()
            .into_iter()
            .map(|it| (it.0, None))
            .collect();
        changes.extend([(Receipt::READ, None), (Receipt::IN_FLIGHT, None)]);
        self.save(changes).await
    }

    /// Stores or removes receipts, in one transaction.
    pub(super) async fn save(&mut self, mut changes: Vec<(Uuid, Option<Receipt>)>) -> Result<()> {
        changes.retain(|(uid, receipt)| self.receipts.get(uid) != receipt.as_ref());
        if changes.is_empty() {
            return Ok(());
        }
        let (to, bucket) = (self.visit.to, &self.visit.bucket.bucket);
        if bucket.mode.is_importing()
            && let Some((_, Some(seen))) = changes.iter().find(|it| it.0 == Receipt::SEEN)
        {
            to.engine
                .record_mirrored(bucket.id, self.visit.key, seen)
                .boxed()
                .await?;
        }
        self.visit
            .metadata()
            .set_receipts(self.visit.queued, changes.clone())
            .await?;
        for (uid, receipt) in changes {
            match receipt {
                Some(receipt) => self.receipts.insert(uid, receipt),
                None => self.receipts.remove(&uid),
            };
        }
        Ok(())
    }

    /// Stores the receipt `IN_FLIGHT`, so that the next visit recognises the version if the
    /// response to its upload is lost.
    pub(super) async fn record_in_flight(&mut self, version: &Version) -> Result<()> {
        let receipt = Receipt {
            etag: version.etag.clone(),
            ..Receipt::default()
        };
        self.save(vec![(
            Receipt::IN_FLIGHT,
            Some(Visit::with_tags_and_lock_of(version, receipt)),
        )])
        .await
    }

    /// Turns a failure that no retry can fix into a difference, so that it does not hold up newer versions.
    pub(super) fn leave_out_if_refused(
        &mut self,
        version: &Version,
        result: Result<()>,
    ) -> Result<()> {
        match result {
            Err(error) if error.is_permanent() => {
                self.report_left_out(version, &error.to_string());
                Ok(())
            }
            other => other.map_err(|error| {
                TransferError::Refused(prefix_with_version_id(version, &error.to_string()))
            }),
        }
    }

    pub(super) fn report_left_out(&mut self, version: &Version, reason: &str) {
        let reason = prefix_with_version_id(version, reason);
        // Lifecycle rules don't wait for a mirror, so its versions need no receipt to expire. For a
        // mirror, a receipt with `is_skipped` instead marks a version that was restored after the
        // loss of a region.
        if self.visit.to.route.plan.is_mirror() {
            let uid = version.uid.to_string();
            self.report
                .add(DifferenceKind::LeftOut, reason, "left out", &uid);
        } else {
            self.report.add_expiring(reason, version.uid);
        }
    }
}

pub(super) fn prefix_with_version_id(version: &Version, reason: &str) -> String {
    match version.version_id.is_null() {
        true => reason.to_owned(),
        false => format!("version {}: {reason}", version.version_id.0),
    }
}
