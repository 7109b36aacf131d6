//! Reads the state of a key at the destination of a replication, compares it with a local version,
//! and checks whether a version may be sent.
//!
//! A [`Visit`] is the work on one key, and "there" is the destination. A [`Receipt`] is an object's
//! id, ETag, tags and lock there, either as observed now or as recorded when it was sent.

use bytes::{Buf, Bytes};
use futures::TryStreamExt;
use holdfast_metadata::links::Receipt;
use holdfast_metadata::model::{Encryption, Version, Versioning};
use holdfast_model::timestamp::Timestamp;
use holdfast_s3::header::REPLICATION_STATUS;
use holdfast_s3_client::{ListRequest, Listed, Marker, Request, xml};
use http::Method;

use super::report::digest;
use super::send::LOSES_KMS_KEY;
use super::visit::Visit;
use crate::remote::{Description, Result, TransferError, is_ambiguous};

/// An object at the destination.
pub(super) struct RemoteObject {
    /// The object's identity, with its actual tags and lock.
    pub(super) receipt: Receipt,
    pub(super) size: u64,
    pub(super) description: Description,
    pub(super) replication_status: String,
}

/// The response to a HEAD.
#[derive(Default)]
pub(super) struct HeadResult {
    pub(super) object: Option<RemoteObject>,
    /// Whether the version is a delete marker. Not every store reports this.
    pub(super) is_marker: bool,
}

impl RemoteObject {
    /// Returns whether the receipt describes the same write as this object, even if the tags or the
    /// lock have changed since.
    pub(super) fn matches_receipt(&self, other: &Receipt) -> bool {
        let own = &self.receipt;
        let is_rewritten = other.modified_seconds.is_some()
            && own.modified_seconds > other.modified_seconds
            || other.metadata_digest.is_some() && own.metadata_digest != other.metadata_digest;
        !other.is_skipped
            && own.id == other.id
            && own.etag == other.etag
            && (own.id.is_some() || !is_rewritten)
    }

    /// Returns a receipt with this object's identity (id, ETag, date and metadata digest), and with
    /// the tags and lock of `known`. If the object has other tags or another lock, they will count
    /// as changed at the destination.
    pub(super) fn adopted(&self, known: Option<&Receipt>) -> Receipt {
        let Receipt {
            id,
            etag,
            modified_seconds,
            metadata_digest,
            ..
        } = self.receipt.clone();
        Receipt {
            id,
            etag,
            modified_seconds,
            metadata_digest,
            ..known.cloned().unwrap_or_default()
        }
    }

    pub(super) fn modified_ms(&self) -> u64 {
        self.receipt
            .modified_seconds
            .map_or(u64::MAX, |it| it * 1000)
    }
}

impl Visit<'_> {
    pub(super) fn request(&self, method: Method, id: Option<&str>) -> Request {
        self.to
            .request(method, self.key)
            .optional_query("versionId", id)
    }

    /// Looks up the current object, or the version `id`.
    pub(super) async fn observe(&self, id: Option<&str>) -> Result<HeadResult> {
        if self.may_alias_another_key() {
            return Ok(HeadResult::default());
        }
        let response = match self.request(Method::HEAD, id).send().await {
            // The id may come from the link's previous address, and be invalid at this destination.
            Err(error)
                if matches!(
                    (error.status(), id),
                    (Some(404 | 405), _) | (Some(400), Some(_))
                ) =>
            {
                if error.may_be_from_proxy() {
                    self.to.probe().await?;
                }
                let is_marker = error.status() == Some(405)
                    || error.header("x-amz-delete-marker") == Some("true");
                return Ok(HeadResult {
                    object: None,
                    is_marker,
                });
            }
            response => response?,
        };
        let mut receipt = Self::receipt_of(&response);
        receipt.id = id.map(str::to_owned).or(receipt.id);
        let modified = response
            .header("last-modified")
            .and_then(Timestamp::from_http_date);
        receipt.modified_seconds = modified.map(|it| it.as_ms() / 1000);
        let size = response.number("content-length").unwrap_or_default();
        let replication_status = response
            .header(REPLICATION_STATUS.as_str())
            .unwrap_or_default()
            .to_owned();
        let description = Description::read(
            &response.headers,
            self.request(Method::GET, receipt.id.as_deref()),
        )
        .await?;
        let attributes = description.stored();
        let headers = Description::metadata_headers(&attributes);
        receipt.metadata_digest = receipt
            .id
            .is_none()
            .then(|| digest(&serde_json::json!(headers).to_string()));
        (receipt.tags, receipt.lock) = (attributes.tags, description.lock);
        Ok(HeadResult {
            object: Some(RemoteObject {
                receipt,
                size,
                description,
                replication_status,
            }),
            is_marker: false,
        })
    }

    /// Fetches the tags of an object that is expected to have some, because not every store reports
    /// the number of tags in its response to a HEAD.
    pub(super) async fn complete_tags(&self, found: &mut Receipt) -> Result<()> {
        if found.tags.is_empty() {
            match self
                .request(Method::GET, found.id.as_deref())
                .query("tagging", "")
                .send()
                .await
            {
                Err(error) if matches!(error.status(), Some(400 | 405 | 501)) => {}
                response => found.tags.extend(xml::tags(&response?.text().await?)?),
            }
        }
        Ok(())
    }

    /// Returns the key's entries in the destination's listing, the newest first. Returns no entries
    /// if this store's access key may not list them.
    pub(super) async fn listed(&self, versions: bool) -> Result<Vec<Listed>> {
        let bucket = &self.to.route.plan.destination.bucket;
        let mut list = ListRequest {
            bucket,
            versions,
            prefix: self.key,
            delimiter: None,
            limit: 20,
        };
        let (mut listed, mut from) = (Vec::new(), Marker::default());
        loop {
            let mut page = match self.to.client.list(list, &from).await {
                Err(error) if matches!(error.status(), Some(400 | 403 | 501)) => {
                    return Ok(Vec::new());
                }
                page => page?,
            };
            listed.extend(page.keys.remove(self.key).unwrap_or_default());
            match page.next {
                Some(next) if page.keys.is_empty() => (from, list.limit) = (next, 1000),
                _ => return Ok(listed),
            }
        }
    }

    /// Whether the destination's current object was written at or before `at_ms`.
    pub(super) async fn predates(&self, there: &RemoteObject, at_ms: u64) -> Result<bool> {
        if there.modified_ms() / 1000 != at_ms / 1000 {
            return Ok(there.modified_ms() < at_ms);
        }
        // Only a listing has milliseconds.
        let listed = self.listed(false).await?;
        Ok(listed
            .first()
            .is_some_and(|it| it.last_modified_ms <= at_ms))
    }

    /// Whether the object has the version's bytes and metadata. Tags and locks are not compared.
    pub(super) async fn is_same(&self, version: &Version, there: &RemoteObject) -> Result<bool> {
        let (ours, theirs) = (&version.attributes, &there.description);
        let lacks_encryption =
            ours.encryption.is_some() && !theirs.is_encrypted && !version.is_imported();
        if version.is_delete_marker
            || version.size != there.size
            || lacks_encryption
            || !theirs.has_metadata(ours)
        {
            return Ok(false);
        }
        if version.etag == there.receipt.etag {
            return Ok(true);
        }
        // With parts or encryption, the same bytes can have different ETags.
        let is_undecided = theirs.is_encrypted
            || ours.has_foreign_etag
            || version.parts.is_some()
            || there.receipt.etag.contains('-');
        if !is_undecided || has_customer_key(version) {
            return Ok(false);
        }
        match self.has_same_bytes(version, there).await {
            Err(error) if error.is_permanent() => Ok(false),
            compared => compared,
        }
    }

    /// Compares the bytes of both objects, and stops reading at the first difference.
    async fn has_same_bytes(&self, version: &Version, there: &RemoteObject) -> Result<bool> {
        let mut theirs = self.download(there, None).await?;
        let ours = self
            .owner
            .read(&self.to.name, version, 0..version.size)
            .await?;
        let (mut ours, mut left) = (ours.ok_or(TransferError::Changed)?, Bytes::new());
        while let Some(mut piece) = ours.try_next().await? {
            while !piece.is_empty() {
                if left.is_empty() {
                    left = theirs.try_next().await?.ok_or(TransferError::Changed)?;
                }
                let len = left.len().min(piece.len());
                if left[..len] != piece[..len] {
                    return Ok(false);
                }
                left.advance(len);
                piece.advance(len);
            }
        }
        Ok(true)
    }

    /// Refuses an object that must not be sent. `is_new` means that the destination has no object
    /// with this key.
    pub(super) async fn check_sendable(&self, version: &Version, is_new: bool) -> Result<()> {
        let reason = if self.bucket.is_backup(&version.key) {
            "it is a metadata backup, which holds secrets and is not replicated"
        } else if has_customer_key(version) {
            "it is encrypted with a customer's key (SSE-C), which the server does not have"
        } else if self.loses_kms_key(version).await? {
            LOSES_KMS_KEY
        } else if self.may_alias_another_key() {
            "the destination may take it for another key: it has a backslash, or an empty, `.` or `..` segment"
        } else if is_new && (self.to.route.plan.is_mirror() || self.to.is_minio().await?) {
            return self.check_hides_no_folder().await;
        } else {
            return Ok(());
        };
        Err(TransferError::Refused(reason.to_owned()))
    }

    pub(super) fn may_alias_another_key(&self) -> bool {
        !self.to.has_literal_keys && is_ambiguous(self.key)
    }

    /// Refuses a key that would hide a folder: MinIO no longer lists `a/b` once it has an object
    /// `a`.
    async fn check_hides_no_folder(&self) -> Result<()> {
        if self.to.has_literal_keys || self.may_alias_another_key() || self.key.ends_with('/') {
            return Ok(());
        }
        let (bucket, prefix) = (&self.bucket.bucket, &format!("{}/", self.key));
        let folder_listing = ListRequest {
            bucket: &self.to.route.plan.destination.bucket,
            // During an import, old versions and delete markers below the prefix count too, because
            // the import must still be able to list them.
            versions: bucket.mode.is_importing() && bucket.versioning != Versioning::Unversioned,
            prefix,
            delimiter: None,
            limit: 2,
        };
        let page = self
            .to
            .client
            .list(folder_listing, &Marker::default())
            .await?;
        if page.keys.keys().any(|key| key.starts_with(prefix)) {
            return Err(TransferError::Refused(
                "it would hide the other store's folder of the same name: rename the object here"
                    .to_owned(),
            ));
        }
        Ok(())
    }
}

const fn has_customer_key(version: &Version) -> bool {
    matches!(
        version.attributes.encryption,
        Some(Encryption::CustomerKey { .. })
    )
}
