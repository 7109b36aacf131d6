//! Lists and reads the *source* of an import: the bucket at another S3 service, or in the drive
//! folders of a stopped MinIO (its *volume*), that is being copied here.
//!
//! The quirks of MinIO, AWS and SeaweedFS are handled here, so that the rest of the import sees
//! plain [`Version`]s. A *pass* is one walk over the listing of the source. The *switch* is the
//! moment from which, according to the operator, no client writes to the source.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use holdfast_gateway::ops::transfer;
use holdfast_metadata::imports::{Import, ImportPhase, SourceInfo};
use holdfast_metadata::model::{Attributes, BucketId, Version, VersionId, VersionLock};
use holdfast_metadata::objects::foreign::VersionLocation;
use holdfast_model::timestamp::Timestamp;
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::name::BucketName;
use holdfast_s3::op::{ByteStream, MAX_SINGLE_BODY_LEN, MIN_PART_LEN};
use holdfast_s3_client::{
    Body, Client, Error, ListRequest, Listed, Marker, Page, Request, Response,
};
use http::Method;

use super::cache::CacheAccess;
use super::identity::RollbackEvidence;
use crate::Engine;
use crate::remote::{
    CONCURRENT_PARTS, Description, Remote, Result, Transfer, TransferError, is_ambiguous, volume,
};

pub(super) const PAGE_LEN: usize = 1000;

/// The source bucket of an import. Its versions are represented as a [`Version`] with the nil uid.
#[derive(Clone)]
pub(crate) struct Source {
    pub(super) remote: Arc<Remote>,
    pub(super) client: Client,
    /// The bucket's name here.
    pub(super) name: BucketName,
    pub(super) remote_name: String,
    pub(super) facts: SourceInfo,
    /// Whether the import's last pass is running. No later pass would copy a key that a client
    /// reads now, so the read copies it.
    pub(super) is_finishing: bool,
    /// Whether to verify the received bytes against an ETag that looks like an MD5.
    pub(super) checks_etags: bool,
    pub(super) history: Arc<tokio::sync::OnceCell<RollbackEvidence>>,
    pub(super) bucket: BucketId,
    pub(super) is_versioned: bool,
    /// Whether the source's listings are not sorted by key.
    pub(super) is_unsorted: bool,
    /// Whether every key has been copied at least once.
    pub(super) was_copied: bool,
    /// When the import began, by the source's clock.
    pub(super) began_ms: u64,
    /// The latest modification time that a complete pass has listed.
    pub(super) newest_listed_ms: Option<u64>,
    /// Whether the bandwidth limit applies. False for clients' requests.
    pub(super) is_throttled: bool,
    /// Counts the bytes of objects as they arrive.
    pub(super) received: Option<Arc<AtomicU64>>,
    /// Set if the bucket is a cache.
    pub(super) cache: Option<CacheAccess>,
}

impl Engine {
    /// Opens the source of a bucket's import or cache. Fails with `Changed` if that has ended, or if
    /// clients no longer need the source.
    pub(crate) async fn source(&self, bucket: BucketId) -> Result<Source> {
        let Some(import) = self.metadata.imports(Some(bucket)).await?.pop() else {
            let record = self.metadata.caches(Some(bucket)).await?.pop();
            let record = record.ok_or(TransferError::Changed)?;
            return self.cache_source(bucket, &record.name, &record.cache).await;
        };
        match self.is_volume_fully_copied(&import).await? {
            true => Err(TransferError::Changed),
            false => self.source_of(&import).await,
        }
    }

    /// Whether the bucket was fully copied from MinIO's volume, and MinIO has not run since.
    /// MinIO's files may have been deleted by now.
    async fn is_volume_fully_copied(&self, import: &Import) -> Result<bool> {
        let facts = &import.job.source;
        let (Some(known), Some(link), true) = (&facts.volume, &import.link, facts.is_switched)
        else {
            return Ok(false);
        };
        match self.remote(link).await.map(|it| it.volume.clone()) {
            Err(TransferError::Refused(_)) => Ok(true),
            Ok(Some(volume)) => Ok(!volume.recent_activity().await?.is_after(&known.activity)),
            other => other.map(|_| false),
        }
    }

    pub(crate) async fn source_of(&self, import: &Import) -> Result<Source> {
        let remote = self
            .remote(import.link.as_ref().ok_or(TransferError::Changed)?)
            .await?;
        let mut facts = import.job.source.clone();
        if let Some(known) = &mut facts.volume {
            let (job, now_ms) = (&import.job, self.metadata.now_ms());
            // Releases up to 0.22 did not record that MinIO ran again, but the dates of its objects
            // show it.
            let since_start = job.source_began_ms + 1..now_ms;
            let written_ms = job.newest_listed_ms.filter(|it| since_start.contains(it));
            known.returned_ms = known.returned_ms.max(written_ms);
            if let Some(volume) = &remote.volume {
                let activity = volume.recent_activity().await?;
                if activity.is_after(&known.activity) {
                    (known.activity, known.returned_ms) = (activity.stamp, Some(now_ms));
                    facts.forget_switch();
                }
            }
        }
        let name = BucketName::parse(&import.name)?;
        let source = Source::new(self, remote, name, import.source_bucket(), facts).await?;
        Ok(Source {
            is_finishing: import.job.phase == ImportPhase::Finishing,
            bucket: import.bucket,
            is_versioned: import.job.is_versioned,
            is_unsorted: import.job.is_unsorted,
            was_copied: import.job.was_copied,
            began_ms: import.job.source_began_ms,
            newest_listed_ms: import.job.newest_listed_ms,
            ..source
        })
    }
}

impl Source {
    /// Returns an unversioned source that belongs to no bucket yet.
    pub(super) async fn new(
        engine: &Engine,
        remote: Arc<Remote>,
        name: BucketName,
        remote_name: &str,
        facts: SourceInfo,
    ) -> Result<Self> {
        Ok(Self {
            client: engine.import_client(&remote.client).await?,
            remote,
            name,
            remote_name: remote_name.to_owned(),
            facts,
            is_finishing: false,
            checks_etags: true,
            history: Arc::default(),
            bucket: BucketId(0),
            is_versioned: false,
            is_unsorted: false,
            was_copied: false,
            began_ms: 0,
            newest_listed_ms: None,
            is_throttled: false,
            received: None,
            cache: None,
        })
    }

    /// Returns this source for a pass, whose requests are subject to admission control, the
    /// bandwidth limit and the source's throttling.
    pub(super) fn in_background(self) -> Self {
        Self {
            client: self.client.in_background(),
            is_throttled: true,
            ..self
        }
    }

    async fn admit(&self, len: u64) -> Transfer {
        let counted = if self.is_throttled { len } else { 0 };
        self.remote.limiter.admit_download(counted).await
    }

    pub(super) fn request(&self, method: Method, key: &str) -> Request {
        self.client.request(method, &self.remote_name, key)
    }

    pub(super) async fn is_minio(&self) -> Result<bool> {
        self.remote.is_minio(&self.client, &self.remote_name).await
    }

    /// Whether the source was MinIO or its volume when the import began. Sends no request.
    pub(super) const fn was_minio(&self) -> bool {
        self.facts.hides_keys || self.facts.volume.is_some()
    }

    /// Returns whether the version's bytes are checked against its ETag. See
    /// [`Self::checks_etags`]. If MinIO ran with `--no-compat`, the ETag of an upload or a part is
    /// a random UUID. So on MinIO's volume, ETags that look like a UUID and all multipart ETags are
    /// not checked. The checksums of MinIO's blocks protect those objects.
    pub(super) fn checks_etag_of(&self, version: &Version) -> bool {
        let is_uuid = matches!(
            version.etag.as_bytes().get(12..17),
            Some([b'4', .., b'8' | b'9' | b'a' | b'b'])
        );
        self.checks_etags && !(self.remote.volume.is_some() && (version.parts.is_some() || is_uuid))
    }

    /// A listing of all versions.
    pub(super) fn list_all_request(&self) -> ListRequest<'_> {
        ListRequest {
            bucket: &self.remote_name,
            versions: self.is_versioned,
            prefix: "",
            delimiter: None,
            limit: PAGE_LEN,
        }
    }

    pub(super) async fn list(&self, list: ListRequest<'_>, from: &Marker) -> Result<Page> {
        if let Some(volume) = &self.remote.volume {
            return volume.list(list, from).await;
        }
        // SeaweedFS would list `a/b` as `a//b`.
        let mut folders = list.prefix.split('/').rev().skip(1);
        if self.is_unsorted && folders.any(|it| matches!(it, "" | "." | "..")) {
            return Ok(Page::default());
        }
        match self.client.list(list, from).await {
            // MinIO refuses names that it can't store, such as `a//b`.
            Err(error) if !list.prefix.is_empty() && is_invalid_name(&error) => Ok(Page::default()),
            page => {
                // A store may interpret the prefix as a path, and list keys outside it that the
                // client has no right to see.
                let mut page = self.complete_page(list, from, page?).boxed().await?;
                page.keys.retain(|key, _| key.starts_with(list.prefix));
                page.prefixes.retain(|it| it.starts_with(list.prefix));
                Ok(page)
            }
        }
    }

    /// Fails if the bucket can't be listed.
    pub(super) async fn probe(&self) -> Result<()> {
        let first = ListRequest {
            limit: 2,
            ..self.list_all_request()
        };
        self.list(first, &Marker::default()).await.map(drop)
    }

    pub(super) fn version(&self, key: &str, listed: Listed) -> Version {
        let count = listed
            .etag
            .rsplit_once('-')
            .and_then(|(_, count)| count.parse().ok());
        let class = Description::known_class(listed.class.as_deref());
        Version {
            is_current: listed.is_latest,
            is_delete_marker: listed.is_marker,
            size: listed.size,
            etag: listed.etag,
            last_modified_ms: listed.last_modified_ms,
            parts: count.filter(|count| (1..=10_000).contains(count)),
            attributes: Attributes {
                storage_class: transfer::stored_class(class.as_ref()),
                ..Attributes::default()
            },
            ..Version::at_source(self.bucket, key, VersionId(listed.version_id))
        }
    }

    pub(super) fn versions(&self, key: &str, listed: Vec<Listed>) -> Vec<Version> {
        listed.into_iter().map(|it| self.version(key, it)).collect()
    }

    /// All versions of a key, the newest first.
    pub(super) async fn versions_of(&self, key: &str) -> Result<Vec<Version>> {
        if let Some(found) = &self.remote.volume {
            let summaries = found.summaries(&self.remote_name, key).await?;
            return Ok(self.versions(key, volume::listed(summaries, self.is_versioned)));
        }
        let mut list = ListRequest {
            prefix: key,
            delimiter: self.is_unsorted.then_some("/"),
            limit: 20,
            ..self.list_all_request()
        };
        let (mut versions, mut from) = (Vec::new(), Marker::default());
        loop {
            let mut page = self.list(list, &from).await?;
            versions.extend(page.keys.remove(key).unwrap_or_default());
            match page.next {
                Some(next) if page.keys.is_empty() || self.is_unsorted && versions.is_empty() => {
                    (from, list.limit) = (next, PAGE_LEN)
                }
                _ => return Ok(self.versions(key, versions)),
            }
        }
    }

    /// Looks up the current version, or the version `id`, with its attributes.
    pub(super) async fn find(&self, key: &str, id: Option<&str>) -> Result<Option<Version>> {
        if !self.is_versioned && id.is_some_and(|id| id != "null") {
            return Ok(None);
        }
        if (is_ambiguous(key) || key.ends_with('/')) && self.versions_of(key).await?.is_empty() {
            return Ok(None);
        }
        let head = self
            .request(Method::HEAD, key)
            .optional_query("versionId", id.filter(|_| self.is_versioned));
        let response = match head.send().await {
            Ok(response) => response,
            Err(error)
                if error.status() == Some(404)
                    && !error.may_be_from_proxy()
                    && error.header("x-amz-delete-marker") != Some("true") =>
            {
                // Only MinIO says whether the key or the whole bucket is missing. With other
                // stores, check that the bucket exists.
                if error.header("x-minio-error-code") != Some("NoSuchKey") {
                    self.request(Method::HEAD, "").send().await?;
                }
                return Ok(None);
            }
            // The response to a HEAD has no body that would give the cause. It may be a delete
            // marker, a name or an id that the source can't have, SSE-C, or a proxy. A listing of
            // the key decides.
            Err(error) if matches!(error.status(), Some(400 | 404 | 405)) => {
                let mut versions = self.versions_of(key).await?.into_iter();
                return match versions.find(|it| id.is_none_or(|id| it.version_id.0 == id)) {
                    Some(found) if !found.is_delete_marker => Err(convert_read_error(error)),
                    None if self.is_versioned && self.facts.hides_keys => {
                        Ok(unlisted_marker(&error, id.is_none()).map(|it| self.version(key, it)))
                    }
                    marker => Ok(marker),
                };
            }
            Err(error) => return Err(error.into()),
        };
        let size = response.number("content-length");
        let size =
            size.ok_or_else(|| Error::Invalid("the response has no Content-Length".to_owned()))?;
        let version = self.described(key, id.is_none(), size, &response.headers);
        version.await.map(Some)
    }

    /// Looks up the current version with a GET of `range`, which may extend beyond its end. Returns
    /// the version and the bytes of the range. Returns `None` if only [`Self::find`]
    /// can decide, as for a missing or empty object.
    pub(super) async fn find_by_get(
        &self,
        key: &str,
        range: Range<u64>,
    ) -> Result<Option<(Version, ByteStream)>> {
        if is_ambiguous(key) || key.ends_with('/') {
            return Ok(None);
        }
        let header = format!("bytes={}-{}", range.start, range.end - 1);
        let response = match self
            .request(Method::GET, key)
            .header("range", header)
            .send()
            .await
        {
            Err(error) if !error.is_transient() => return Ok(None),
            response => response?,
        };
        let size = response.header("content-range");
        let size = size.and_then(|it| it.rsplit_once('/')?.1.parse::<u64>().ok());
        let found = content_range(&response).zip(size);
        let is_requested =
            |(sent, size): &(Range<u64>, u64)| *sent == (range.start..range.end.min(*size));
        let Some((sent, size)) = found.filter(is_requested) else {
            return Ok(None);
        };
        let Response { headers, body } = response;
        let version = self.described(key, true, size, &headers).await?;
        let transfer = self.admit(0).await;
        let bytes = self.with_exact_len(body, sent.end - sent.start, transfer);
        Ok(Some((version, bytes)))
    }

    /// Returns the version that the headers of a response describe.
    async fn described(
        &self,
        key: &str,
        is_latest: bool,
        size: u64,
        headers: &http::HeaderMap,
    ) -> Result<Version> {
        let header = |name: &str| headers.get(name).and_then(|it| it.to_str().ok());
        let date = header("last-modified").and_then(Timestamp::from_http_date);
        let listed = Listed {
            version_id: header("x-amz-version-id")
                .filter(|_| self.is_versioned)
                .unwrap_or("null")
                .to_owned(),
            is_latest,
            is_marker: false,
            size,
            etag: header("etag")
                .unwrap_or_default()
                .trim_matches('"')
                .to_owned(),
            last_modified_ms: date.map_or(0, Timestamp::as_ms),
            class: None,
        };
        let version = self.version(key, listed);
        let description = self.description(&version, headers).await?;
        let mut attributes = description.stored();
        let restore = header("x-amz-restore").map(str::to_owned);
        attributes.encryption = description
            .is_encrypted
            .then_some(holdfast_metadata::model::Encryption::ServerKey);
        Ok(Version {
            attributes,
            lock: VersionLock::Known(description.lock),
            location: VersionLocation::AtSource { restore },
            ..version
        })
    }

    fn version_request(&self, method: Method, version: &Version) -> Request {
        let id = self.is_versioned.then_some(version.version_id.0.as_str());
        self.request(method, &String::from_utf8_lossy(&version.key))
            .optional_query("versionId", id)
    }

    async fn description(
        &self,
        version: &Version,
        response: &http::HeaderMap,
    ) -> Result<Description> {
        let get = self.version_request(Method::GET, version);
        match Description::read(response, get.clone()).await {
            // MinIO counts an object's tags even for a caller who may not read them. The user of a
            // public dataset can't get that right.
            Err(TransferError::Remote(error))
                if self.remote.is_anonymous && error.status() == Some(403) =>
            {
                let mut untagged = response.clone();
                untagged.remove("x-amz-tagging-count");
                Description::read(&untagged, get).await
            }
            description => description,
        }
    }

    /// Sends a read of `version`. Fails with `Changed` if the response has another ETag.
    async fn send(version: &Version, request: Request) -> Result<Response> {
        let response = request.send().await.map_err(convert_read_error)?;
        match response.header("etag").map(|it| it.trim_matches('"')) {
            Some(etag) if etag != version.etag && version.size > 0 => Err(TransferError::Changed),
            _ => Ok(response),
        }
    }

    /// A HEAD or a GET of the whole version.
    pub(super) async fn open(
        &self,
        method: Method,
        version: &Version,
    ) -> Result<(Description, ByteStream)> {
        if method == Method::GET && self.cache.is_some() {
            let (description, _) = self.open_directly(Method::HEAD, version).await?;
            return Ok((description, self.read(version, 0..version.size).await?));
        }
        self.open_directly(method, version).await
    }

    async fn open_directly(
        &self,
        method: Method,
        version: &Version,
    ) -> Result<(Description, ByteStream)> {
        let transfer = self
            .admit(if method == Method::GET {
                version.size
            } else {
                0
            })
            .await;
        let request = self
            .version_request(method, version)
            .header("x-amz-checksum-mode", "ENABLED");
        let Response { headers, body } = Self::send(version, request).await?;
        Ok((
            self.description(version, &headers).await?,
            self.with_exact_len(body, version.size, transfer),
        ))
    }

    /// Refuses an object with SSE-KMS if no KMS key would protect it here, unless the operator has
    /// accepted that.
    pub(super) async fn check_kms_key(&self, engine: &Engine) -> Result<()> {
        // When the operator resolves an object that was left out with `--keep there`,
        // `checks_etags` is false. That turns this check off too.
        if self.facts.may_drop_kms() || !self.checks_etags {
            return Ok(());
        }
        let (owner, context) = engine.gateway.as_owner(&self.name, self.bucket).await?;
        if owner.has_default_key(&context.bucket)? {
            return Ok(());
        }
        Err(TransferError::Local(S3Error::message(
            ErrorCode::InvalidObjectState,
            "The object has SSE-KMS at the source of the import, and here it could be read without kms:Decrypt. Give the \
             bucket a default KMS key and run `import sync`, or accept SSE-S3 with `import resolve --keep there`.",
        )))
    }

    pub(crate) async fn read(&self, version: &Version, range: Range<u64>) -> Result<ByteStream> {
        match self.cache {
            Some(_) => self.read_shared(version, range).boxed().await,
            None => Ok(self.read_with_kms(version, range).await?.0),
        }
    }

    /// Returns the bytes of a range, and whether the object has SSE-KMS at the source.
    pub(super) async fn read_with_kms(
        &self,
        version: &Version,
        range: Range<u64>,
    ) -> Result<(ByteStream, bool)> {
        if range.is_empty() {
            return Ok((stream::empty().boxed(), false));
        }
        let transfer = self.admit(range.end - range.start).await;
        let is_whole = range == (0..version.size);
        let header = (!is_whole).then(|| {
            (
                "range".to_owned(),
                format!("bytes={}-{}", range.start, range.end - 1),
            )
        });
        let response = Self::send(
            version,
            self.version_request(Method::GET, version).headers(header),
        )
        .await?;
        if !is_whole && content_range(&response).as_ref() != Some(&range) {
            return Err(Error::Invalid(
                "the response has another range than the request".to_owned(),
            )
            .into());
        }
        let has_kms_key = Description::indicates_kms(&response.headers);
        let bytes = self.with_exact_len(response.body, range.end - range.start, transfer);
        Ok((bytes, has_kms_key))
    }

    /// Wraps a body so that it ends with an error unless it has exactly `len` bytes.
    fn with_exact_len(&self, body: Body, len: u64, transfer: Transfer) -> ByteStream {
        let download_error = |cause: &dyn std::fmt::Display| {
            S3Error::message(
                ErrorCode::IncompleteBody,
                format!("The download from the source of the import failed: {cause}."),
            )
        };
        let body = if self.is_throttled {
            self.remote.throttle(body)
        } else {
            body
        };
        let (received, cache, bucket) = (self.received.clone(), self.cache.clone(), self.bucket);
        let body = body.inspect_ok(move |piece| {
            if let Some(cache) = &cache {
                cache.count_fetched(bucket, piece.len());
            }
            if let Some(received) = &received {
                received.fetch_add(piece.len() as u64, Ordering::Relaxed);
            }
        });
        stream::try_unfold(
            (body, len, transfer),
            move |(mut body, left, transfer)| async move {
                let piece = body
                    .try_next()
                    .await
                    .inspect_err(|error| transfer.record_failure(error));
                match piece.map_err(|error| download_error(&error))? {
                    Some(piece) if piece.len() as u64 <= left => {
                        let left = left - piece.len() as u64;
                        transfer.record_bytes(piece.len());
                        if left == 0 {
                            transfer.record_success();
                        }
                        Ok(Some((piece, (body, left, transfer))))
                    }
                    None if left == 0 => Ok(None),
                    _ => Err(download_error(&"its length is not the listed one")),
                }
            },
        )
        .boxed()
    }

    /// Sends a HEAD for one part. Returns `None` if the source does not serve this part.
    async fn head_part(&self, version: &Version, number: u32) -> Result<Option<Response>> {
        match self
            .version_request(Method::HEAD, version)
            .query("partNumber", &number.to_string())
            .send()
            .await
        {
            Err(error) if matches!(error.status(), Some(400 | 416 | 501)) => Ok(None),
            response => Ok(Some(response.map_err(convert_read_error)?)),
        }
    }

    /// Returns the byte range of one part.
    pub(crate) async fn part(&self, version: &Version, number: u32) -> Result<Option<Range<u64>>> {
        match self
            .head_part(version, number)
            .await?
            .map(|it| content_range(&it))
        {
            Some(None) => Ok(self
                .parts(version)
                .await?
                .into_iter()
                .nth(number as usize - 1)),
            known => Ok(known.flatten()),
        }
    }

    /// Returns the byte range of each part. Empty if the version has no parts, or the source does
    /// not report valid ones.
    pub(crate) async fn parts(&self, version: &Version) -> Result<Vec<Range<u64>>> {
        let count = version.parts.unwrap_or(0);
        let heads = stream::iter(1..=count).map(|number| self.head_part(version, number));
        let mut heads = heads.buffered(CONCURRENT_PARTS).boxed();
        let (mut parts, mut end) = (Vec::new(), 0);
        while let Some(head) = heads.try_next().await? {
            let min_len = if parts.len() + 1 == count as usize {
                0
            } else {
                MIN_PART_LEN
            };
            let len = head.and_then(|it| it.number("content-length"));
            let Some(len) = len.filter(|len| {
                (min_len..=MAX_SINGLE_BODY_LEN.min(version.size - end)).contains(len)
            }) else {
                return Ok(Vec::new());
            };
            parts.push(end..end + len);
            end += len;
        }
        Ok(if end == version.size {
            parts
        } else {
            Vec::new()
        })
    }
}

/// Builds the entry of a delete marker from a HEAD error. MinIO sends no date for a marker, so the
/// response's date is used.
fn unlisted_marker(head: &Error, is_latest: bool) -> Option<Listed> {
    head.header("x-amz-delete-marker")
        .filter(|it| *it == "true")?;
    Some(Listed {
        version_id: head.header("x-amz-version-id")?.to_owned(),
        is_latest,
        is_marker: true,
        size: 0,
        etag: String::new(),
        last_modified_ms: Timestamp::from_http_date(head.header("date")?)?.as_ms(),
        class: None,
    })
}

fn content_range(response: &Response) -> Option<Range<u64>> {
    let (range, _) = response
        .header("content-range")?
        .strip_prefix("bytes ")?
        .split_once('/')?;
    let (first, last) = range.split_once('-')?;
    Some(first.parse().ok()?..last.parse::<u64>().ok()?.checked_add(1)?).filter(|it| !it.is_empty())
}

fn is_invalid_name(error: &Error) -> bool {
    [
        "XMinioInvalidObjectName",
        "XMinioInvalidResourceName",
        "KeyTooLongError",
    ]
    .contains(&error.code())
}

fn needs_customer_key(error: &Error) -> bool {
    let text = error.to_string().to_ascii_lowercase();
    !text.contains("kms")
        && ["server side encryption", "customer", "sse-c"]
            .iter()
            .any(|it| text.contains(it))
}

fn message_of(error: Error) -> String {
    match error {
        Error::Status { message, .. } => message,
        other => other.to_string(),
    }
}

/// Converts the error from reading a version that the source has listed.
fn convert_read_error(error: Error) -> TransferError {
    match error.status() {
        // The range was within the object, so a 416 means that a shorter one has replaced it.
        Some(404 | 416) => TransferError::Changed,
        Some(_) if error.code() == volume::UNSUPPORTED => TransferError::Local(S3Error::message(
            ErrorCode::InvalidObjectState,
            format!(
                "It can't be read from MinIO's files: {}.",
                message_of(error)
            ),
        )),
        Some(_) if error.code() == volume::DAMAGED => TransferError::Refused(message_of(error)),
        Some(403) if error.code() == "InvalidObjectState" => {
            TransferError::Local(S3Error::message(
                ErrorCode::InvalidObjectState,
                "The object is archived at this bucket's source, another store. Restore it there.",
            ))
        }
        Some(400) if needs_customer_key(&error) => TransferError::Refused(format!(
            "it is encrypted with a customer's key (SSE-C): copy it with a client that has the key ({error})"
        )),
        _ => error.into(),
    }
}
