//! Brings one key up to date at a route's destination.
//!
//! A request may have succeeded although its receipt was never stored. A Holdfast refuses a version id that it has.
//! At any other store the current object is read first, and adopted if it is the version that would be sent.

use std::collections::HashMap;
use std::sync::Arc;

use futures::FutureExt;
use holdfast_gateway::ops::transfer::{Owner, replica_id};
use holdfast_gateway::s3::header::REPLICATION_STATUS;
use holdfast_metadata::identity::BucketContext;
use holdfast_metadata::links::{LinkRule, QueuedKey, Receipt};
use holdfast_metadata::model::{Encryption, Version, Versioning};
use holdfast_s3_client::{ListRequest, Marker, Request, Response};
use http::Method;
use uuid::Uuid;

use super::route::OpenRoute;
use crate::remote::{Description, Result, TransferError, is_ambiguous};

/// Sending a smaller replica twice costs less than a HEAD before each.
const LOOK_FIRST_FROM: u64 = 1 << 20;

pub(super) type Receipts = HashMap<Uuid, Receipt>;

pub(super) struct Visit<'a> {
    pub(super) to: &'a OpenRoute,
    pub(super) owner: Owner,
    pub(super) bucket: Arc<BucketContext>,
    pub(super) queued: &'a QueuedKey,
    pub(super) key: &'a str,
}

impl Visit<'_> {
    pub(super) async fn run(&self) -> Result<()> {
        let (mut versions, mut receipts) = self.read_state().await?;
        if self.to.route.plan.is_mirror() {
            // Without a client's change, a key that is missing here may only not have arrived.
            if !self.queued.is_changed && versions.last().is_none_or(Version::is_imported) {
                return Ok(());
            }
            self.mirror(&mut versions, &mut receipts).boxed().await?;
        } else {
            self.replicate(&versions, &mut receipts).await?;
        }
        for version in &versions {
            receipts.remove(&version.uid);
        }
        for deleted in receipts.into_keys() {
            self.store(deleted, None).await?;
        }
        Ok(())
    }

    pub(super) async fn read_state(&self) -> Result<(Vec<Version>, Receipts)> {
        let metadata = &self.to.engine.metadata;
        Ok(metadata
            .queued_key_state(self.bucket.bucket.id, self.queued)
            .await?)
    }

    /// Sends the versions that have no receipt, the oldest first.
    async fn replicate(&self, versions: &[Version], receipts: &mut Receipts) -> Result<()> {
        let plan = &self.to.route.plan;
        let is_ordered_there = self.to.origin.is_some();
        // A site that was restored can have a version with older tags or an older lock than its receipt says.
        let is_rebuild = is_ordered_there && self.queued.sends_replicas;
        let last_sent = newest_sent(versions, receipts);
        self.forget_lost(versions, receipts).await?;
        let (newest_there, mut refusal) = (newest_sent(versions, receipts), None);
        for (index, version) in versions.iter().enumerate() {
            let Some(rule) = plan.rule_for(version) else {
                if is_rebuild
                    && version.replica_origin().is_some()
                    && let Some(rule) = plan.matching(version).next()
                {
                    match self.send(version, rule, receipts).boxed().await {
                        Err(error) if error.is_permanent() => {
                            refusal = Some(of_version(version, &error))
                        }
                        sent => drop(sent?),
                    }
                }
                continue;
            };
            let can_be_sent = is_ordered_there || Some(index) >= newest_there;
            let stored = receipts.get(&version.uid).cloned();
            let is_valid = stored.as_ref().is_some_and(|it| !it.is_skipped);
            let receipt = match stored.clone().filter(|_| is_valid && !is_rebuild) {
                // Without an id, only the newest can be addressed.
                Some(receipt) if receipt.id.is_some() || Some(index) == last_sent => {
                    self.update(version, receipt).await
                }
                Some(replaced) => Ok(Self::with_state_of(version, replaced)),
                None if can_be_sent => self.send(version, rule, receipts).boxed().await,
                None => Ok(Receipt {
                    is_skipped: true,
                    ..Receipt::default()
                }),
            };
            match receipt {
                Ok(receipt) if Some(&receipt) == stored.as_ref() && !is_rebuild => {}
                Ok(receipt) => {
                    self.store(version.uid, Some(receipt.clone())).await?;
                    receipts.insert(version.uid, receipt);
                }
                // A version that can never be sent, or only lacks an update, does not hold up the newer ones.
                Err(error) if is_valid || error.is_permanent() => {
                    refusal = Some(of_version(version, &error))
                }
                Err(error) => return Err(of_version(version, &error)),
            }
        }
        refusal.map_or(Ok(()), Err)
    }

    async fn send(
        &self,
        version: &Version,
        rule: &LinkRule,
        receipts: &Receipts,
    ) -> Result<Receipt> {
        if receipts.is_empty() && !version.is_delete_marker && self.to.is_minio().await? {
            self.check_hides_no_folder().await?;
        }
        let receipt = self
            .deliver(version, rule.class.as_deref(), receipts)
            .await?;
        self.update(version, receipt).await
    }

    /// Whether the destination's current object is a second copy of an older version: a write that arrived late.
    async fn is_overtaken(&self, newest: &Receipt, receipts: &Receipts) -> Result<bool> {
        if !self.queued.is_compared
            || self.to.origin.is_some()
            || receipts.len() < 2
            || self.may_hit_another_key()
        {
            return Ok(false);
        }
        let current = self.head(None).await?.as_ref().map(Self::receipt_of);
        Ok(current.is_some_and(|current| {
            current.etag != newest.etag
                && receipts.values().any(|it| it.etag == current.etag)
                && receipts
                    .values()
                    .all(|it| it.id.is_none() || it.id != current.id)
        }))
    }

    /// Removes the receipts of versions that the destination turns out to lack.
    async fn forget_lost(&self, versions: &[Version], receipts: &mut Receipts) -> Result<()> {
        let newest = newest_sent(versions, receipts).map(|index| versions[index].uid);
        let sent: Vec<_> = versions
            .iter()
            .filter(|it| receipts.contains_key(&it.uid))
            .collect();
        // A destination without versions may still show one that was deleted here.
        let has_deleted = sent.len() < receipts.len();
        let (mut lost, mut has_object) = (Vec::new(), false);
        for version in &sent {
            let receipt = &receipts[&version.uid];
            let is_checked = match receipt.id {
                Some(_) => self.queued.is_compared,
                None => Some(version.uid) == newest && (self.queued.is_compared || has_deleted),
            };
            if is_checked && !self.is_there(version, receipt).await?
                || Some(version.uid) == newest && self.is_overtaken(receipt, receipts).await?
            {
                lost.push(*version);
            } else {
                has_object |= !version.is_delete_marker && !receipt.is_skipped;
            }
        }
        // If all its objects are gone, the key's whole history can be sent in order.
        for version in if has_object || lost.is_empty() {
            lost
        } else {
            sent
        } {
            receipts.remove(&version.uid);
            self.store(version.uid, None).await?;
        }
        Ok(())
    }

    pub(super) async fn store(&self, uid: Uuid, receipt: Option<Receipt>) -> Result<()> {
        Ok(self
            .to
            .engine
            .metadata
            .set_receipt(self.queued, uid, receipt)
            .await?)
    }

    pub(super) fn request(&self, method: Method, id: Option<&str>) -> Request {
        self.to
            .request(method, self.key)
            .optional_query("versionId", id)
    }

    /// `None` if there is no such object.
    pub(super) async fn head(&self, id: Option<&str>) -> Result<Option<Response>> {
        match self.request(Method::HEAD, id).send().await {
            // An id can be that of the link's previous address, which this store finds invalid.
            Err(error)
                if matches!(
                    (error.status(), id),
                    (Some(404 | 405), _) | (Some(400), Some(_))
                ) =>
            {
                if error.may_be_from_proxy() {
                    self.to.probe().await?;
                }
                Ok(None)
            }
            response => Ok(Some(response?)),
        }
    }

    async fn is_there(&self, version: &Version, receipt: &Receipt) -> Result<bool> {
        if version.is_delete_marker {
            // A Holdfast ignores a marker that it has. Elsewhere, another delete could hide someone else's write.
            return Ok(self.to.origin.is_none());
        }
        Ok(self.head(receipt.id.as_deref()).await?.is_some_and(|it| {
            it.number("content-length") == Some(version.size)
                && Self::receipt_of(&it).etag == receipt.etag
                && !self.has_lost_data(&it)
        }))
    }

    /// A Holdfast does not send a replica on, so it is `FAILED` there only if it was lost with a region.
    fn has_lost_data(&self, replica: &Response) -> bool {
        self.to.origin.is_some() && replica.header(REPLICATION_STATUS.as_str()) == Some("FAILED")
    }

    pub(super) async fn deliver(
        &self,
        version: &Version,
        class: Option<&str>,
        receipts: &Receipts,
    ) -> Result<Receipt> {
        if self.bucket.is_backup(&version.key) {
            return Err(TransferError::Refused(
                "it is a metadata backup, which holds secrets and is not replicated".to_owned(),
            ));
        }
        if matches!(
            version.attributes.encryption,
            Some(Encryption::CustomerKey { .. })
        ) {
            return Err(TransferError::Refused(
                "it is encrypted with a customer's key (SSE-C), which the server does not have"
                    .to_owned(),
            ));
        }
        if self.to.origin.is_some() {
            return self.deliver_replica(version, class).await;
        }
        if version.is_delete_marker {
            return self.delete_current().await;
        }
        if self.may_hit_another_key() {
            return Err(TransferError::Refused("the destination may take it for another key: it has a backslash, or an empty, `.` or `..` segment".to_owned()));
        }
        match self.adopt(version, None).await? {
            Some(found) if found.id.is_none() || receipts.values().all(|it| it.id != found.id) => {
                Ok(found)
            }
            _ => self.put(version, class).boxed().await,
        }
    }

    async fn deliver_replica(&self, version: &Version, class: Option<&str>) -> Result<Receipt> {
        let id = replica_id(version);
        if (version.size >= LOOK_FIRST_FROM
            || self.queued.sends_replicas && !version.is_delete_marker)
            && let Some(found) = self.adopt(version, Some(&id)).await?
        {
            return Ok(found);
        }
        let sent = match version.is_delete_marker {
            true => self.delete(Some(version)).await,
            false => self.put(version, class).boxed().await,
        };
        match sent {
            Ok(receipt) => Ok(Receipt {
                etag: version.etag.clone(),
                ..receipt
            }),
            Err(TransferError::Remote(error)) if error.status() == Some(412) => {
                match version.is_delete_marker {
                    true => Ok(Receipt {
                        id: Some(id),
                        ..Receipt::default()
                    }),
                    false => {
                        // Its origin has it under the id `null` or an imported id, by which it can't be addressed.
                        let original = version.replica_origin().map(|_| Receipt {
                            is_skipped: true,
                            ..Receipt::default()
                        });
                        self.adopt(version, Some(&id))
                            .await?
                            .or(original)
                            .ok_or(error.into())
                    }
                }
            }
            failed => failed,
        }
    }

    pub(super) fn may_hit_another_key(&self) -> bool {
        !self.to.has_literal_keys && is_ambiguous(self.key)
    }

    /// MinIO no longer lists `a/b` once it has an object `a`.
    pub(super) async fn check_hides_no_folder(&self) -> Result<()> {
        if self.to.has_literal_keys || self.may_hit_another_key() || self.key.ends_with('/') {
            return Ok(());
        }
        let (bucket, prefix) = (&self.bucket.bucket, &format!("{}/", self.key));
        let below = ListRequest {
            bucket: &self.to.route.plan.destination.bucket,
            // The import also needs the versions of deleted keys.
            versions: bucket.history.is_importing && bucket.versioning != Versioning::Unversioned,
            prefix,
            delimiter: None,
            limit: 2,
        };
        let page = self.to.client.list(below, &Marker::default()).await?;
        if page.keys.keys().any(|key| key.starts_with(prefix)) {
            return Err(TransferError::Refused(
                "it would hide the other store's folder of the same name: rename the object here"
                    .to_owned(),
            ));
        }
        Ok(())
    }

    /// Adds no second delete marker.
    async fn delete_current(&self) -> Result<Receipt> {
        if self.may_hit_another_key() {
            // No version of it was sent.
            return Ok(Receipt::default());
        }
        match self.head(None).await? {
            Some(_) => self.delete(None).await,
            None => Ok(Receipt::default()),
        }
    }

    /// A receipt for the destination's current object, or for its version `id`, if that is the same as `version`.
    pub(super) async fn adopt(
        &self,
        version: &Version,
        id: Option<&str>,
    ) -> Result<Option<Receipt>> {
        let Some(response) = self.head(id).await? else {
            return Ok(None);
        };
        let receipt = Self::receipt_of(&response);
        if receipt.etag != version.etag || response.number("content-length") != Some(version.size) {
            return Ok(None);
        }
        if version.replica_origin().is_none() && self.has_lost_data(&response) {
            return Err(TransferError::Refused("the destination has lost its data: delete that version there, so that it can be sent again".to_owned()));
        }
        let found = Description::read(
            &response.headers,
            self.request(Method::GET, receipt.id.as_deref()),
        )
        .await?;
        let is_same = id.is_some()
            || found.has_metadata(&version.attributes)
                && found.is_encrypted >= version.attributes.encryption.is_some();
        let receipt = Receipt {
            tags: found.stored().tags,
            lock: found.lock,
            ..receipt
        };
        // A replica's tags and lock must not replace newer ones that its origin has yet to send.
        if version.replica_origin().is_some()
            && matches!(
                response.header(REPLICATION_STATUS.as_str()),
                Some("PENDING" | "FAILED")
            )
            && !receipt.is_up_to_date(version)
        {
            return Err(TransferError::Refused(
                "its tags or object lock differ at the destination, which has not finished replicating it, so either \
                 may be newer: set the right ones at both sites, then compare again".to_owned(),
            ));
        }
        Ok(is_same.then_some(receipt))
    }
}

fn of_version(version: &Version, error: &TransferError) -> TransferError {
    TransferError::Refused(format!("version {}: {error}", version.version_id.0))
}

fn newest_sent(versions: &[Version], receipts: &Receipts) -> Option<usize> {
    versions
        .iter()
        .rposition(|it| receipts.get(&it.uid).is_some_and(|it| !it.is_skipped))
}
