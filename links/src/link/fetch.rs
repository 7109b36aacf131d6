//! Resolves a replication conflict in favor of the destination: downloads its object and stores it
//! by an ordinary conditional write to the local bucket.
//!
//! "Here" is this store, and "there" is the destination of the replication. A *receipt* records
//! that a version is at the destination. The new version gets one, so that it is not sent back.

use std::ops::Range;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_metadata::links::Receipt;
use holdfast_metadata::model::{Encryption, Version};
use holdfast_s3::op::MAX_SINGLE_BODY_LEN;
use holdfast_s3_client::{Body, Request, xml::texts};
use http::Method;

use super::observe::RemoteObject;
use super::send::{complete, conditional, encrypted_like};
use super::visit::{Reconciler, Visit};
use crate::remote::{Result, TransferError, even_parts};

impl Reconciler<'_> {
    /// Makes the destination's object `there` the current local one, or deletes the local key for
    /// `None`. That write queues the key for replication again.
    pub(super) async fn fetch_current(&mut self, there: Option<&RemoteObject>) -> Result<()> {
        let (visit, ours) = (
            self.visit,
            self.versions.last().filter(|it| !it.is_delete_marker),
        );
        let written = match there {
            Some(there) => visit.write_local(there, ours).await,
            None => visit.delete_local(ours).await,
        };
        let written = written.map_err(|error| {
            TransferError::Refused(format!(
                "the chosen state could not be written here: {error}"
            ))
        })?;
        if visit.to.origin.is_some() {
            return Ok(());
        }
        let (versions, _) = visit
            .metadata()
            .queued_key_state(visit.to.route.bucket, visit.queued)
            .await?;
        let id = written.id.as_deref().unwrap_or("null");
        let new = versions
            .iter()
            .find(|it| it.version_id.0 == id && it.etag == written.etag);
        let receipt = there.map(|it| it.receipt.clone());
        let waived = Receipt {
            is_waived: true,
            ..Receipt::skipped()
        };
        let unsent = self
            .selected_versions()
            .into_iter()
            .rev()
            .take_while(|it| self.receipt_for(it).is_none());
        let mut changes: Vec<_> = unsent.map(|it| (it.uid, Some(waived.clone()))).collect();
        changes.push((Receipt::SEEN, receipt.clone()));
        changes.extend(new.map(|it| (it.uid, Some(receipt.unwrap_or_default()))));
        self.save(changes).await?;
        // `self.versions` was read before the write and lacks the new version. Drop its receipt
        // from memory, or the clean-up would take it for that of a deleted version and remove it.
        self.receipts
            .retain(|uid, _| new.is_none_or(|it| it.uid != *uid));
        Ok(())
    }
}

impl Visit<'_> {
    pub(super) fn local_request(&self, method: Method) -> Request {
        let local_store = self.to.engine.local_remote(self.bucket.bucket.owner);
        local_store
            .client
            .request(method, self.to.name.as_str(), self.key)
    }

    /// Downloads the destination's object. Fails with `Changed` if it has been replaced.
    pub(super) async fn download(
        &self,
        there: &RemoteObject,
        range: Option<&Range<u64>>,
    ) -> Result<Body> {
        let range = range.map(|it| {
            (
                "range".to_owned(),
                format!("bytes={}-{}", it.start, it.end - 1),
            )
        });
        let response = self
            .request(Method::GET, there.receipt.id.as_deref())
            .headers(range)
            .send()
            .await?;
        if Self::receipt_of(&response).etag != there.receipt.etag {
            return Err(TransferError::Changed);
        }
        Ok(self.to.remote.throttle(response.body))
    }

    async fn delete_local(&self, ours: Option<&Version>) -> Result<Receipt> {
        let request = conditional(self.local_request(Method::DELETE), ours.map(|it| &*it.etag));
        Ok(Self::receipt_of(&request.send().await?))
    }

    async fn write_local(&self, there: &RemoteObject, ours: Option<&Version>) -> Result<Receipt> {
        if let Some(lock) = &there.description.unknown_lock {
            return Err(TransferError::Refused(format!(
                "Holdfast can't keep its object lock ({lock}). Copy it with a client, or choose `both`"
            )));
        }
        let conditional_request =
            |method| conditional(self.local_request(method), ours.map(|it| &*it.etag));
        let mut headers =
            self.object_headers(&there.description.stored(), there.receipt.lock, None);
        headers.extend(self.local_encryption(there, ours).await?);
        if there.size <= MAX_SINGLE_BODY_LEN {
            let md5 = hex::decode(&there.receipt.etag)
                .ok()
                .filter(|it| it.len() == 16 && there.description.has_md5_etag());
            headers.extend(md5.map(|it| ("content-md5".to_owned(), STANDARD.encode(it))));
            let body = self.download(there, None).await?;
            return Ok(Self::receipt_of(
                &conditional_request(Method::PUT)
                    .headers(headers)
                    .send_body(there.size, body)
                    .await?,
            ));
        }
        let begun = self
            .local_request(Method::POST)
            .query("uploads", "")
            .headers(headers)
            .send()
            .await?;
        let upload = texts(
            &begun.text().await?,
            "InitiateMultipartUploadResult",
            "UploadId",
        )?
        .concat();
        let copy = async {
            let mut parts = Vec::new();
            for (number, range) in (1_u32..).zip(even_parts(there.size)) {
                let body = self.download(there, Some(&range)).await?;
                let request = self
                    .local_request(Method::PUT)
                    .query("partNumber", &number.to_string())
                    .query("uploadId", &upload);
                parts.push(Self::receipt_of(
                    &request.send_body(range.end - range.start, body).await?,
                ));
            }
            complete(
                conditional_request(Method::POST).query("uploadId", &upload),
                &parts,
            )
            .await
        };
        let completed = copy.await;
        if completed.is_err() {
            self.local_request(Method::DELETE)
                .query("uploadId", &upload)
                .send()
                .await?;
        }
        completed
    }

    /// Returns the encryption headers for the local write. It prefers the KMS key of the replaced
    /// object, then the bucket's default, then SSE-S3.
    async fn local_encryption(
        &self,
        there: &RemoteObject,
        ours: Option<&Version>,
    ) -> Result<Vec<(String, String)>> {
        let encryption = ours.and_then(|it| it.attributes.encryption.as_ref());
        if matches!(encryption, Some(Encryption::Kms(_))) {
            return Ok(encrypted_like(encryption));
        }
        let local_store = self.to.engine.local_remote(self.bucket.bucket.owner);
        let has_default = match local_store
            .client
            .request(Method::GET, self.to.name.as_str(), "")
            .query("encryption", "")
            .send()
            .await
        {
            Err(error) if error.status() == Some(404) => false,
            response => response?.text().await?.contains(">aws:kms"),
        };
        if there.description.has_kms_key
            && !has_default
            && !self.may_drop_kms(&there.receipt.tags).await?
            && !self.to.is_minio().await?
        {
            return Err(TransferError::Refused(
                "it has SSE-KMS there, and here it could be read without kms:Decrypt. Give this bucket a default KMS key, or \
                 accept SSE-S3 by enabling SseKmsEncryptedObjects in the rule"
                    .to_owned(),
            ));
        }
        let needs_header = !has_default && (encryption.is_some() || there.description.is_encrypted);
        Ok(if needs_header {
            encrypted_like(None)
        } else {
            Vec::new()
        })
    }
}
