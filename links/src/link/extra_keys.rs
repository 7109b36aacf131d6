//! Finds the objects that only the destination of a replication has. They were written directly to
//! the destination, or lost here when the metadata was restored from a backup.
//!
//! As part of the periodic comparison, the destination's listing is added to the queue of keys to
//! check. Such an object is reported, and never deleted.

use holdfast_s3_client::{ListRequest, Marker, Page};

use super::current::ConflictCause;
use super::route::OpenRoute;
use super::visit::Reconciler;
use crate::remote::Result;

impl OpenRoute {
    /// Lists the destination's next page, and queues the keys that this store does not know.
    /// Returns false once the listing is complete.
    pub(super) async fn queue_extra_keys(&self) -> Result<bool> {
        let (metadata, plan) = (&self.engine.metadata, &self.route.plan);
        let Some(cursor) = metadata.destination_cursor(self.route.id).await? else {
            return Ok(false);
        };
        let (key, token) = serde_json::from_slice(&cursor).unwrap_or_default();
        let prefix = match &plan.rules[..] {
            [only] => only.prefix.as_str(),
            _ => "",
        };
        let list = ListRequest {
            bucket: &plan.destination.bucket,
            versions: false,
            prefix,
            delimiter: None,
            limit: 500,
        };
        let bucket = self.engine.gateway.existing_bucket(&self.name).await?;
        let listed = match bucket.bucket.mode.is_importing() {
            // The import will copy these keys.
            true => Ok(Page::default()),
            false => self.client.list(list, &Marker { key, token }).await,
        };
        let mut page = match listed {
            // The token may have expired.
            Err(error) if error.status() == Some(400) && !cursor.is_empty() => {
                metadata
                    .queue_extra_keys(self.route.id, cursor, Vec::new(), Some(Vec::new()))
                    .await?;
                return Err(error.into());
            }
            page => page?,
        };
        page.keys.retain(|key, _| plan.covers(key.as_bytes()));
        let next = page.next.map(|it| {
            serde_json::json!([it.key, it.token])
                .to_string()
                .into_bytes()
        });
        metadata
            .queue_extra_keys(self.route.id, cursor, page.keys.into_keys().collect(), next)
            .await?;
        Ok(true)
    }
}

impl Reconciler<'_> {
    /// Returns whether no replication rule selects the key's current version, or the key has none.
    /// Returns false for a replica from another store, because that store's rules apply to it.
    pub(super) fn sends_no_current(&self) -> bool {
        self.versions
            .last()
            .is_none_or(|it| it.replica_origin().is_none() && self.rule_for(it).is_none())
    }

    /// Reports an object that someone else wrote at the destination, for a key whose current
    /// version no rule selects.
    pub(super) async fn check_extra_key(&mut self) -> Result<()> {
        let (visit, head) = (self.visit, self.observe_current().await?);
        // Ignore two kinds of objects at a Holdfast: a `REPLICA`, whose original was deleted here,
        // and a `PENDING` write, which that store is about to replicate to this one.
        let Some(object) = head.object.as_ref().filter(|it| {
            self.matching_receipt(it).is_none()
                && !matches!(&*it.replication_status, "REPLICA" | "PENDING")
        }) else {
            return Ok(());
        };
        if let Some(ours) = self.versions.iter().rfind(|it| !it.is_delete_marker)
            && visit.is_same(ours, object).await?
        {
            return Ok(());
        }
        self.resolve_conflict(ConflictCause::OnlyThere, None, &head)
            .await
            .map(drop)
    }
}
