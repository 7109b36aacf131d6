//! Uploads and deletes objects at the destination of a replication. Each body has a `Content-MD5`,
//! so the destination verifies what it stores.
//!
//! A [`Visit`] is the work on one key. Each write returns a [`Receipt`]: the id, ETag, tags and
//! lock with which the version arrived.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_gateway::ops::transfer::{context_json, replica_header, shown_lock};
use holdfast_metadata::links::Receipt;
use holdfast_metadata::model::{Attributes, Encryption, LockState, Version, VersionLock};
use holdfast_s3::header;
use holdfast_s3::xml::XmlWriter;
use holdfast_s3_client::{Error, Request, Response, encode, xml::texts};
use http::Method;
use md5::{Digest, Md5};

use super::visit::{Visit, Write};
use crate::remote::{
    CONCURRENT_PARTS, Description, Result, TransferError, encoded_words, even_parts, retrying,
};

/// A larger object is sent in parts even if it was written by one PUT, so that a broken connection
/// repeats only one part.
const MAX_SINGLE_PUT_LEN: u64 = 256 << 20;
/// The pauses before a failed completion is repeated. They are long, because the alternative is to send all parts again.
const COMPLETION_RETRY_MS: [u64; 8] = [50, 200, 1000, 2000, 4000, 8000, 15_000, 30_000];

impl Visit<'_> {
    pub(super) fn receipt_of(response: &Response) -> Receipt {
        Receipt {
            id: response
                .header("x-amz-version-id")
                .filter(|id| *id != "null")
                .map(str::to_owned),
            etag: response
                .header("etag")
                .unwrap_or_default()
                .trim_matches('"')
                .to_owned(),
            ..Receipt::default()
        }
    }

    pub(super) fn with_tags_and_lock_of(version: &Version, receipt: Receipt) -> Receipt {
        Receipt {
            tags: version.attributes.tags.clone(),
            lock: known_lock(version),
            is_uncertain: false,
            attempted: None,
            kept_retention: None,
            ..receipt
        }
    }

    /// The request that creates `version` at the destination.
    fn create_request(&self, method: Method, version: Option<&Version>) -> Request {
        let request = self.request(method, None);
        match self.write {
            Write::Replica => request.headers(version.zip(self.to.origin.as_deref()).map(
                |(version, origin)| {
                    replica_header(version, version.replica_origin().unwrap_or(origin))
                },
            )),
            Write::Over(etag) => conditional(request, etag),
            Write::Unconditional => request,
        }
    }

    pub(super) async fn delete(&self, marker: Option<&Version>) -> Result<Receipt> {
        Ok(Self::receipt_of(
            &self.create_request(Method::DELETE, marker).send().await?,
        ))
    }

    /// Uploads a version, adapting to a destination that lacks tags or needs parts of equal size.
    /// The receipt has the tags that were stored.
    pub(super) async fn put(&self, version: &Version, class: Option<&str>) -> Result<Receipt> {
        let (limitations, mut sent) = (&self.to.remote.limitations, version.clone());
        // One retry for each of the two limitations.
        let mut retries = 0..2;
        loop {
            if limitations.lacks_tags() {
                sent.attributes.tags.clear();
            }
            let error = match self.put_once(&sent, class).await {
                Ok(receipt) => return Ok(receipt),
                Err(error) => error,
            };
            let is_limitation = limitations.learn(&error)
                || !sent.attributes.tags.is_empty() && self.is_caused_by_tags(&error).await;
            if !is_limitation || retries.next().is_none() {
                return Err(error);
            }
        }
    }

    /// Checks with a separate request whether an upload failed because tags are unsupported. A 501
    /// may name no header, and an early refusal of a large body may arrive as a broken connection.
    async fn is_caused_by_tags(&self, error: &TransferError) -> bool {
        matches!(error, TransferError::Remote(it) if it.status() == Some(501) || matches!(it, Error::Connection(_)))
            && self
                .request(Method::GET, None)
                .query("tagging", "")
                .send()
                .await
                .is_err_and(|it| self.to.remote.limitations.learn_from_tagging(&it.into()))
    }

    async fn put_once(&self, version: &Version, class: Option<&str>) -> Result<Receipt> {
        let attributes = self.encode_metadata(version.attributes.clone()).await?;
        let mut headers = self.object_headers(&attributes, known_lock(version), class);
        headers.extend(self.encryption_headers(version).await?);
        let mut parts: Vec<_> = match version.parts {
            Some(count) => {
                let parts = self
                    .to
                    .engine
                    .metadata
                    .object_parts(version.uid, 0, count as usize)
                    .await?;
                if parts.len() != count as usize {
                    return Err(TransferError::Changed);
                }
                parts
                    .iter()
                    .map(|it| it.start..it.start + it.size)
                    .collect()
            }
            None if version.size > MAX_SINGLE_PUT_LEN => even_parts(version.size),
            None => {
                let request = self
                    .create_request(Method::PUT, Some(version))
                    .headers(headers);
                return Ok(Self::with_tags_and_lock_of(
                    version,
                    self.send_bytes(request, version, 0..version.size).await?,
                ));
            }
        };
        if self.to.remote.limitations.refuses(&parts) {
            parts = even_parts(version.size);
        }
        let begun = self
            .request(Method::POST, None)
            .query("uploads", "")
            .headers(headers)
            .send()
            .await?;
        let upload = texts(
            &begun.text().await?,
            "InitiateMultipartUploadResult",
            "UploadId",
        )?
        .pop();
        let upload = upload
            .filter(|id| !id.is_empty())
            .ok_or_else(|| Error::Invalid("the response has no UploadId".to_owned()))?;
        let completed = self.put_parts(version, &upload, parts).await;
        if completed.is_err() {
            let _abort_is_best_effort = self
                .request(Method::DELETE, None)
                .query("uploadId", &upload)
                .send()
                .await;
        }
        Ok(Self::with_tags_and_lock_of(version, completed?))
    }

    async fn put_parts(
        &self,
        version: &Version,
        upload: &str,
        parts: Vec<Range<u64>>,
    ) -> Result<Receipt> {
        let sent = stream::iter((1_u32..).zip(parts)).map(|(number, range)| {
            retrying(TransferError::is_transient, move |_| {
                let request = self
                    .request(Method::PUT, None)
                    .query("partNumber", &number.to_string())
                    .query("uploadId", upload);
                self.send_bytes(request, version, range.clone())
            })
        });
        let sent: Vec<Receipt> = sent
            .buffered(CONCURRENT_PARTS)
            .boxed()
            .try_collect()
            .await?;
        let request = self.create_request(Method::POST, Some(version));
        self.complete_with_retries(request.query("uploadId", upload), &sent)
            .await
    }

    /// Completes a multipart upload with retries. An upload can be completed only once, so a retry
    /// adds no version.
    async fn complete_with_retries(&self, request: Request, parts: &[Receipt]) -> Result<Receipt> {
        for ms in COMPLETION_RETRY_MS {
            let error = match complete(request.clone(), parts).await {
                Err(error) if should_retry(&error) => error,
                result => return result,
            };
            let pause = tokio::time::sleep(Duration::from_millis(ms));
            if self.to.stopping.run_until_cancelled(pause).await.is_none() {
                return Err(error);
            }
        }
        complete(request, parts).await
    }

    /// Encodes non-ASCII user metadata by RFC 2047, as S3 requires. That is skipped for Holdfast
    /// and MinIO, which store UTF-8 unchanged.
    async fn encode_metadata(&self, mut attributes: Attributes) -> Result<Attributes> {
        let is_ascii = attributes.user.values().all(|it| it.is_ascii());
        if !(is_ascii || self.to.is_holdfast || self.to.is_minio().await?) {
            for value in attributes.user.values_mut() {
                *value = encoded_words::encode(value);
            }
        }
        Ok(attributes)
    }

    async fn send_bytes(
        &self,
        request: Request,
        version: &Version,
        range: Range<u64>,
    ) -> Result<Receipt> {
        let read = || async {
            let opened = self.owner.read(&self.to.name, version, range.clone());
            opened.await?.ok_or(TransferError::Changed)
        };
        let md5 = match known_md5(version).filter(|_| range == (0..version.size)) {
            Some(md5) => md5,
            None => {
                let (mut bytes, mut md5) = (read().await?, Md5::new());
                while let Some(piece) = bytes.try_next().await? {
                    md5.update(&piece);
                }
                md5.finalize().to_vec()
            }
        };
        let len = range.end - range.start;
        let transfer = Arc::new(self.to.remote.limiter.admit_upload(len).await);
        // The connection may keep the body after the request has failed.
        let meter = Arc::downgrade(&transfer);
        let body = self
            .to
            .remote
            .throttle(read().await?)
            .inspect_ok(move |piece| {
                if let Some(transfer) = meter.upgrade() {
                    transfer.record_bytes(piece.len());
                }
            })
            .map_err(|error| Error::connection(&error))
            .boxed();
        let request = request.header("content-md5", STANDARD.encode(md5));
        let result = request.send_body(len, body).await;
        match &result {
            Ok(_) => transfer.record_success(),
            Err(error) if error.is_transient() => transfer.record_failure(error),
            Err(_) => {}
        }
        Ok(Self::receipt_of(&result?))
    }

    /// Whether the version has SSE-KMS and would get only SSE-S3 at the destination, without the operator's consent.
    pub(super) async fn loses_kms_key(&self, version: &Version) -> Result<bool> {
        Ok(
            matches!(version.attributes.encryption, Some(Encryption::Kms(_)))
                && self.to.route.plan.destination.link.is_some()
                && !self.may_drop_kms(&version.attributes.tags).await?
                && !self.to.has_default_kms().await?,
        )
    }

    /// Whether the operator accepts SSE-S3 instead of SSE-KMS for an object with these tags, in either direction.
    pub(super) async fn may_drop_kms(&self, tags: &BTreeMap<String, String>) -> Result<bool> {
        let route = &self.to.route;
        if !route.plan.is_mirror() {
            let mut rules = route.plan.rules_matching(self.key.as_bytes(), tags);
            return Ok(rules.any(|it| it.may_drop_kms));
        }
        let imports = self.to.engine.metadata.imports(Some(route.bucket)).await?;
        Ok(imports.iter().any(|it| it.job.source.may_drop_kms()))
    }

    async fn encryption_headers(&self, version: &Version) -> Result<Vec<(String, String)>> {
        // Prefer the destination's default KMS key, then the version's own key if the destination
        // is in this store, then SSE-S3.
        Ok(match &version.attributes.encryption {
            None => Vec::new(),
            Some(_) if self.to.has_default_kms().await? => Vec::new(),
            own if self.to.route.plan.destination.link.is_none() => encrypted_like(own.as_ref()),
            Some(_) => encrypted_like(None),
        })
    }

    pub(super) fn object_headers(
        &self,
        attributes: &Attributes,
        lock: LockState,
        class: Option<&str>,
    ) -> Vec<(String, String)> {
        let mut lock = shown_lock(&VersionLock::Known(lock));
        // A store refuses a retention that has expired.
        lock.retention
            .take_if(|it| it.until <= self.to.engine.now());
        let tags: Vec<_> = attributes
            .tags
            .iter()
            .map(|(key, value)| format!("{}={}", encode(key), encode(value)))
            .collect();
        let optional = [
            ("x-amz-tagging", (!tags.is_empty()).then(|| tags.join("&"))),
            ("x-amz-storage-class", class.map(str::to_owned)),
            (
                "x-amz-object-lock-mode",
                lock.retention.map(|it| it.mode.as_str().to_owned()),
            ),
            (
                "x-amz-object-lock-retain-until-date",
                lock.retention.map(|it| it.until.iso8601_exact()),
            ),
            (
                "x-amz-object-lock-legal-hold",
                lock.legal_hold.map(|it| it.as_str().to_owned()),
            ),
        ];
        let mut headers = Description::metadata_headers(attributes);
        headers.extend(
            optional
                .into_iter()
                .filter_map(|(name, value)| Some((name.to_owned(), value?))),
        );
        headers
    }
}

pub(super) const LOSES_KMS_KEY: &str = "it has SSE-KMS, and at the destination it could be read without kms:Decrypt. Give that \
    bucket a default KMS key which the link's key may see, or accept SSE-S3 by enabling SseKmsEncryptedObjects in the rule";

/// Returns the encryption headers for the KMS key of `encryption`, or for SSE-S3 if there is no KMS key.
pub(super) fn encrypted_like(encryption: Option<&Encryption>) -> Vec<(String, String)> {
    let method = |name: &str| (header::ENCRYPTION.to_string(), name.to_owned());
    let Some(Encryption::Kms(kms)) = encryption else {
        return vec![method("AES256")];
    };
    let mut headers = vec![
        method("aws:kms"),
        (header::KMS_KEY_ID.to_string(), kms.key_id.clone()),
    ];
    let context = (!kms.context.is_empty()).then(|| STANDARD.encode(context_json(&kms.context)));
    headers.extend(context.map(|it| (header::ENCRYPTION_CONTEXT.to_string(), it)));
    headers
}

/// Makes a write conditional: it succeeds only if the current object has this ETag, or, for `None`,
/// only if there is no current object.
pub(super) fn conditional(request: Request, etag: Option<&str>) -> Request {
    match etag {
        Some(etag) => request.header("if-match", format!("\"{etag}\"")),
        None => request.header("if-none-match", "*"),
    }
}

/// Sends `request` as the CompleteMultipartUpload of these parts.
pub(super) async fn complete(request: Request, parts: &[Receipt]) -> Result<Receipt> {
    let document = XmlWriter::document("CompleteMultipartUpload", |xml| {
        for (number, part) in (1_u32..).zip(parts) {
            xml.element("Part", |xml| {
                xml.leaf("PartNumber", &number.to_string());
                xml.leaf("ETag", &format!("\"{}\"", part.etag));
            });
        }
    });
    let response = send_document(request, document).await?;
    let receipt = Visit::receipt_of(&response);
    let etag = texts(
        &response.text().await?,
        "CompleteMultipartUploadResult",
        "ETag",
    )?
    .concat();
    Ok(Receipt {
        etag: etag.trim_matches('"').to_owned(),
        ..receipt
    })
}

/// Returns whether to repeat a failed CompleteMultipartUpload. An invalid response counts, because
/// a completion that fails after its status 200 may end without an error document.
fn should_retry(error: &TransferError) -> bool {
    error.is_transient() || matches!(error, TransferError::Remote(Error::Invalid(_)))
}

pub(super) async fn send_document(request: Request, document: String) -> Result<Response> {
    let request = request.header("content-md5", STANDARD.encode(Md5::digest(&document)));
    Ok(request.send_document(document.into()).await?)
}

fn known_md5(version: &Version) -> Option<Vec<u8>> {
    let attributes = &version.attributes;
    let is_md5 = !attributes.has_foreign_etag
        && matches!(attributes.encryption, None | Some(Encryption::ServerKey));
    hex::decode(&version.etag)
        .ok()
        .filter(|md5| is_md5 && md5.len() == 16)
}

fn known_lock(version: &Version) -> LockState {
    match version.lock {
        VersionLock::Known(lock) => lock,
        VersionLock::Unreadable => LockState::default(),
    }
}
