//! Makes a key's current object at the source of an import the same as here.
//!
//! Some clients may still write to the source. An object there that this store does not know, and that is newer than the
//! change here, is left alone and reported.

use futures::FutureExt;
use holdfast_gateway::s3::time::Timestamp;
use holdfast_metadata::foreign::Provenance;
use holdfast_metadata::links::{MirroredKey, Receipt};
use holdfast_metadata::model::{Version, Versioning};
use holdfast_s3_client::Response;
use uuid::Uuid;

use super::visit::{Receipts, Visit};
use crate::remote::{Result, TransferError};

/// A receipt of this uid exists while a write may have reached the source without a receipt of its own.
const IN_FLIGHT: Uuid = Uuid::max();

/// The source's current object.
struct SourceObject {
    receipt: Receipt,
    /// To about a second, and corrected if the source's clock is ahead.
    written_ms: u64,
}

impl SourceObject {
    /// Whether `replication restore` has set the key back to another object, and no client has written it since.
    fn may_be_only_copy(&self, current: Option<&Version>, receipts: &Receipts) -> bool {
        match current {
            Some(current) => {
                current.etag != self.receipt.etag
                    && receipts.get(&current.uid).is_some_and(|it| it.is_skipped)
            }
            // The restored object may have been renamed, or have expired.
            None => receipts.values().any(|it| it.is_skipped),
        }
    }
}

impl Visit<'_> {
    /// Reads `versions` and `receipts` again if it may have imported some.
    pub(super) async fn mirror(
        &self,
        versions: &mut Vec<Version>,
        receipts: &mut Receipts,
    ) -> Result<()> {
        let bucket = &self.bucket.bucket;
        if versions.last().is_some_and(|it| !it.is_delete_marker) {
            self.check_hides_no_folder().await?;
        }
        if bucket.history.is_importing {
            self.to.engine.detach_key(bucket, self.key).boxed().await?;
            (*versions, *receipts) = self.read_state().await?;
        }
        let there = match self.may_hit_another_key() {
            true => None,
            false => self.head(None).await?.map(|it| self.source_object(&it)),
        };
        if there
            .as_ref()
            .is_some_and(|it| it.may_be_only_copy(versions.last(), receipts))
        {
            return Err(TransferError::Refused(MirroredKey::RESTORED.to_owned()));
        }
        if let Some(there) = &there
            && self
                .is_later_direct_write(there, versions, receipts)
                .await?
        {
            return Err(TransferError::Refused(MirroredKey::CONFLICT.to_owned()));
        }
        let Some(object) = versions.last().filter(|it| !it.is_delete_marker) else {
            if there.is_some() {
                self.delete(None).await?;
            }
            return Ok(());
        };
        // Without version ids, another write with the same bytes may have replaced it.
        let is_current = |sent: &&Receipt| {
            there
                .as_ref()
                .map(|it| &it.receipt)
                .is_some_and(|it| it.id == sent.id && it.etag == sent.etag)
                && !receipts.contains_key(&IN_FLIGHT)
                && receipts.values().filter(|it| it.id == sent.id).count() == 1
        };
        let sent = receipts.get(&object.uid).filter(is_current).cloned();
        let receipt = match sent {
            Some(receipt) => receipt,
            None => {
                self.store(IN_FLIGHT, Some(Receipt::default())).await?;
                receipts.insert(IN_FLIGHT, Receipt::default());
                self.deliver(object, None, &Receipts::new()).await?
            }
        };
        self.store(object.uid, Some(self.update(object, receipt).await?))
            .await
    }

    async fn is_later_direct_write(
        &self,
        there: &SourceObject,
        versions: &[Version],
        receipts: &Receipts,
    ) -> Result<bool> {
        let etag = there.receipt.etag.as_str();
        if receipts.contains_key(&IN_FLIGHT)
            || receipts.values().any(|it| it.etag == etag)
            || versions.iter().any(|it| it.etag == etag)
        {
            return Ok(false);
        }
        let (bucket, metadata) = (&self.bucket.bucket, &self.to.engine.metadata);
        let changed_ms = match versions.last() {
            // The source had this object, and only its tags or its lock were changed here.
            Some(current)
                if receipts.contains_key(&current.uid)
                    || current.is_imported()
                        && current.version_id.is_null()
                        && (there.receipt.id.is_none()
                            || bucket.versioning == Versioning::Unversioned) =>
            {
                return Ok(true);
            }
            Some(current)
                if !current.is_imported()
                    && current.attributes.provenance != Some(Provenance::Lifecycle) =>
            {
                current.last_modified_ms
            }
            // A lifecycle rule here decides nothing about an object that only the source has.
            _ if receipts.contains_key(&Receipt::LIFECYCLE) => return Ok(true),
            _ => metadata.last_change_ms(bucket.id, self.queued).await?,
        };
        Ok(there.written_ms > changed_ms)
    }

    fn source_object(&self, response: &Response) -> SourceObject {
        let ms_of = |name| {
            response
                .header(name)
                .and_then(Timestamp::from_http_date)
                .map_or(0, Timestamp::as_ms)
        };
        let ahead_ms = ms_of("date").saturating_sub(self.to.engine.metadata.now_ms());
        SourceObject {
            receipt: Self::receipt_of(response),
            written_ms: ms_of("last-modified").saturating_sub(ahead_ms),
        }
    }
}
