//! The writes to a destination. Each body has a `Content-MD5`, so the destination verifies what it stores.

use std::ops::Range;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use holdfast_gateway::ops::transfer::{self, context_json, replica_header, shown_lock};
use holdfast_gateway::s3::header;
use holdfast_gateway::s3::op::ObjectLock;
use holdfast_gateway::s3::xml::{self, XmlWriter};
use holdfast_metadata::links::Receipt;
use holdfast_metadata::model::{Encryption, LockState, RetentionMode, Version, VersionLock};
use holdfast_s3_client::{Error, Request, Response, encode, xml::texts};
use http::Method;
use md5::{Digest, Md5};

use super::visit::Visit;
use crate::remote::{Description, PARTS_AT_ONCE, Result, TransferError, even_parts, retrying};

/// A larger object is sent in parts even if it was written whole, so that a broken connection repeats only one.
const MAX_WHOLE_LEN: u64 = 256 << 20;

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

    pub(super) fn with_state_of(version: &Version, receipt: Receipt) -> Receipt {
        Receipt {
            tags: version.attributes.tags.clone(),
            lock: known_lock(version),
            is_uncertain: false,
            ..receipt
        }
    }

    /// The request that creates `version` at the destination.
    fn publish(&self, method: Method, version: Option<&Version>) -> Request {
        let replica = version.zip(self.to.origin.as_deref());
        self.request(method, None)
            .headers(replica.map(|(version, origin)| {
                replica_header(version, version.replica_origin().unwrap_or(origin))
            }))
    }

    pub(super) async fn delete(&self, marker: Option<&Version>) -> Result<Receipt> {
        Ok(Self::receipt_of(
            &self.publish(Method::DELETE, marker).send().await?,
        ))
    }

    pub(super) async fn put(&self, version: &Version, class: Option<&str>) -> Result<Receipt> {
        let mut headers = self.object_headers(version, class);
        headers.extend(self.encryption_headers(version).await?);
        let parts = match version.parts {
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
            None if version.size > MAX_WHOLE_LEN => even_parts(version.size),
            None => {
                let request = self.publish(Method::PUT, Some(version)).headers(headers);
                return Ok(Self::with_state_of(
                    version,
                    self.send_bytes(request, version, 0..version.size).await?,
                ));
            }
        };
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
            let _left_to_its_expiry = self
                .request(Method::DELETE, None)
                .query("uploadId", &upload)
                .send()
                .await;
        }
        Ok(Self::with_state_of(version, completed?))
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
        let sent: Vec<Receipt> = sent.buffered(PARTS_AT_ONCE).boxed().try_collect().await?;
        let document = XmlWriter::document("CompleteMultipartUpload", |xml| {
            for (number, part) in (1_u32..).zip(&sent) {
                xml.element("Part", |xml| {
                    xml.leaf("PartNumber", &number.to_string());
                    xml.leaf("ETag", &format!("\"{}\"", part.etag));
                });
            }
        });
        let response = send_document(
            self.publish(Method::POST, Some(version))
                .query("uploadId", upload),
            document,
        )
        .await?;
        let receipt = Self::receipt_of(&response);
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
        let body = self
            .to
            .remote
            .throttle(read().await?)
            .map_err(|error| Error::connection(&error))
            .boxed();
        let request = request.header("content-md5", STANDARD.encode(md5));
        Ok(Self::receipt_of(
            &request.send_body(range.end - range.start, body).await?,
        ))
    }

    /// Without a retention that has expired, which a destination would refuse.
    fn lock_of(&self, version: &Version) -> ObjectLock {
        let mut lock = shown_lock(&version.lock);
        lock.retention
            .take_if(|it| it.until <= self.to.engine.now());
        lock
    }

    /// The destination's default KMS key comes first, then within this store the version's own, then SSE-S3.
    async fn encryption_headers(&self, version: &Version) -> Result<Vec<(String, String)>> {
        let method = |name: &str| (header::ENCRYPTION.to_string(), name.to_owned());
        Ok(match &version.attributes.encryption {
            None => Vec::new(),
            Some(_) if self.to.has_default_kms().await? => Vec::new(),
            Some(Encryption::Kms(kms)) if self.to.route.plan.destination.link.is_none() => {
                let mut headers = vec![
                    method("aws:kms"),
                    (header::KMS_KEY_ID.to_string(), kms.key_id.clone()),
                ];
                if !kms.context.is_empty() {
                    headers.push((
                        header::ENCRYPTION_CONTEXT.to_string(),
                        STANDARD.encode(context_json(&kms.context)),
                    ));
                }
                headers
            }
            Some(_) => vec![method("AES256")],
        })
    }

    fn object_headers(&self, version: &Version, class: Option<&str>) -> Vec<(String, String)> {
        let (attributes, lock) = (&version.attributes, self.lock_of(version));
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

    /// Unlike versions, tags and legal holds carry no time by which the destination could keep the newer ones.
    async fn check_update_after_restore(&self, version: &Version, receipt: &Receipt) -> Result<()> {
        let is_same_store = self.to.route.plan.destination.link.is_none();
        if is_same_store || self.to.engine.metadata.reconcile_pending().await?.is_none() {
            return Ok(());
        }
        let there = self.adopt(version, receipt.id.as_deref()).await?;
        if there.is_none_or(|it| {
            it.tags == version.attributes.tags
                && it.lock.legal_hold == known_lock(version).legal_hold
        }) {
            return Ok(());
        }
        Err(TransferError::Refused(
            "this store's metadata was restored, so the destination may have newer tags or a newer legal hold. Set the \
             right ones here, run `holdfast admin metadata reconcile` and confirm it, then run `holdfast admin link retry BUCKET`".to_owned(),
        ))
    }

    /// Sends the tags and the lock where they differ from the receipt's. A retention is never made weaker.
    pub(super) async fn update(&self, version: &Version, mut receipt: Receipt) -> Result<Receipt> {
        let (stored, lock) = (known_lock(version), self.lock_of(version));
        let put = |name| {
            self.request(Method::PUT, receipt.id.as_deref())
                .query(name, "")
        };
        if receipt.is_skipped {
            return Ok(receipt);
        }
        let sends_tags = receipt.is_uncertain || receipt.tags != version.attributes.tags;
        let hold = lock
            .legal_hold
            .filter(|_| receipt.is_uncertain || stored.legal_hold != receipt.lock.legal_hold);
        if sends_tags || hold.is_some() {
            self.check_update_after_restore(version, &receipt)
                .boxed()
                .await?;
        }
        // If the response is lost and a client undoes the change, the old receipt would look up to date.
        if (sends_tags || hold.is_some()) && version.replica_origin().is_none() {
            self.store(
                version.uid,
                Some(Receipt {
                    is_uncertain: true,
                    ..receipt.clone()
                }),
            )
            .await?;
        }
        if sends_tags {
            send_document(
                put("tagging"),
                xml::tags::tagging_document(&transfer::tags(&version.attributes)?),
            )
            .await?;
        }
        if let Some(hold) = hold {
            send_document(
                put("legal-hold"),
                xml::object_lock::legal_hold_document(hold),
            )
            .await?;
        }
        let there = receipt.kept_retention.or(receipt.lock.retention);
        let is_stronger = match (stored.retention, there) {
            (Some(new), Some(old)) => {
                new != old
                    && new.until_ms >= old.until_ms
                    && (new.mode == old.mode || new.mode == RetentionMode::Compliance)
            }
            _ => true,
        };
        if let Some(retention) = lock.retention.filter(|_| is_stronger) {
            send_document(
                put("retention"),
                xml::object_lock::retention_document(&retention),
            )
            .await?;
        }
        receipt.kept_retention = there
            .filter(|_| !is_stronger || lock.retention.is_none())
            .filter(|it| Some(*it) != stored.retention);
        Ok(Self::with_state_of(version, receipt))
    }
}

async fn send_document(request: Request, document: String) -> Result<Response> {
    let request = request.header("content-md5", STANDARD.encode(Md5::digest(&document)));
    Ok(request
        .send_body(
            document.len() as u64,
            stream::iter([Ok(document.into())]).boxed(),
        )
        .await?)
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
