//! The drive folders of a stopped MinIO (its *volume*) as a [`Transport`] that answers reads as
//! that MinIO would.
//!
//! Listings don't pass through it: an import calls [`MinioVolume::list`].

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::{StreamExt, stream};
use holdfast_macros::boxed;
use holdfast_minio::{Activity, ListQuery, Object, StaticKey, Summary, Volume, folders_of};
use holdfast_model::timestamp::Timestamp;
use holdfast_s3_client::{Body, Error, ListRequest, Listed, Marker, Page, Transport};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode};
use parking_lot::Mutex;

use super::{Result, TransferError};

/// The secret of a link to a volume whose MinIO had no KMS key.
pub const NO_KMS_KEY: &str = "none";
/// The error code for a version whose bytes can't be read in place.
pub(crate) const UNSUPPORTED: &str = "XHoldfastUnsupported";
/// The error code for a key whose files are damaged.
pub(crate) const DAMAGED: &str = "XHoldfastDamaged";
const ACTIVITY_TTL: Duration = Duration::from_millis(500);

/// Whether the address of a link names the folders of a stopped MinIO.
pub fn is_volume(address: &str) -> bool {
    address.starts_with('/')
}

/// A handle to the volume of a stopped MinIO. Cheap to clone.
#[derive(Clone)]
pub(crate) struct MinioVolume {
    volume: Arc<Volume>,
    activity: Arc<Mutex<(Instant, Activity)>>,
}

impl From<holdfast_minio::Error> for TransferError {
    fn from(error: holdfast_minio::Error) -> Self {
        Self::Refused(error.to_string())
    }
}

impl MinioVolume {
    /// Opens the volume. Blocks on the disk.
    pub(super) fn open(address: &str, secret: &str) -> Result<Self> {
        let key = (secret != NO_KMS_KEY).then(|| StaticKey::parse(secret));
        let volume = Volume::open(&folders_of(address)?, key.transpose()?)?;
        Ok(Self {
            activity: Arc::new(Mutex::new((Instant::now(), volume.activity()))),
            volume: Arc::new(volume),
        })
    }

    /// Runs `call` on a thread that may block.
    pub(crate) async fn run_blocking<T: Send + 'static>(
        &self,
        call: impl FnOnce(&Volume) -> T + Send + 'static,
    ) -> Result<T> {
        let volume = Arc::clone(&self.volume);
        Ok(tokio::task::spawn_blocking(move || call(&volume)).await?)
    }

    /// Returns the signs of when MinIO last ran on the volume. They are cached for up to half a
    /// second.
    pub(crate) async fn recent_activity(&self) -> Result<Activity> {
        let (read_at, activity) = self.activity.lock().clone();
        match read_at.elapsed() < ACTIVITY_TTL {
            true => Ok(activity),
            false => self.activity().await,
        }
    }

    pub(crate) async fn activity(&self) -> Result<Activity> {
        let activity = self.run_blocking(Volume::activity).await?;
        *self.activity.lock() = (Instant::now(), activity.clone());
        Ok(activity)
    }

    pub(crate) async fn list(&self, list: ListRequest<'_>, from: &Marker) -> Result<Page> {
        let [bucket, prefix, after] = [list.bucket, list.prefix, &from.key].map(str::to_owned);
        let (delimiter, has_versions, limit) =
            (list.delimiter.map(str::to_owned), list.versions, list.limit);
        let page = self.run_blocking(move |volume| {
            volume.list(ListQuery {
                bucket: &bucket,
                prefix: &prefix,
                delimiter: delimiter.as_deref(),
                after: &after,
                has_versions,
                limit,
            })
        });
        let page = page.await?.map_err(to_client_error)?;
        let keys = page.keys.into_iter();
        Ok(Page {
            keys: keys
                .map(|(key, it)| (key, listed(it, has_versions)))
                .collect(),
            prefixes: page.prefixes,
            next: page.next.map(|key| Marker { key, token: None }),
        })
    }

    /// A key's entries in a listing of versions, the newest first.
    pub(crate) async fn summaries(&self, bucket: &str, key: &str) -> Result<Vec<Summary>> {
        let [bucket, key] = [bucket, key].map(str::to_owned);
        let found = self
            .run_blocking(move |it| it.summaries(&bucket, &key))
            .await?;
        Ok(found.map_err(to_client_error)?)
    }
}

/// Converts summaries to listing entries. Without `has_versions`, returns only the current object.
pub(crate) fn listed(newest_first: Vec<Summary>, has_versions: bool) -> Vec<Listed> {
    let all = newest_first.into_iter().enumerate();
    all.filter(|(index, it)| has_versions || *index == 0 && !it.is_marker)
        .map(|(index, it)| Listed {
            version_id: if has_versions {
                it.version_id
            } else {
                "null".to_owned()
            },
            is_latest: index == 0,
            is_marker: it.is_marker,
            size: it.size,
            etag: it.etag,
            last_modified_ms: it.modified_ms,
            class: it.class,
        })
        .collect()
}

#[boxed]
impl Transport for MinioVolume {
    async fn send(&self, request: Request<Body>) -> std::result::Result<Response<Body>, Error> {
        let (head, _) = request.into_parts();
        let response = self
            .run_blocking(move |volume| respond(volume, &head))
            .await;
        let (headers, body) = response.map_err(|error| Error::connection(&error))??;
        let mut response = Response::new(body);
        *response.headers_mut() = headers;
        Ok(response)
    }
}

type Reply = std::result::Result<(HeaderMap, Body), Error>;

fn status_error(status: StatusCode, code: &'static str, message: impl Into<String>) -> Error {
    let mut headers = HeaderMap::new();
    add_header(&mut headers, "x-amz-request-id", "0");
    add_header(&mut headers, "x-minio-error-code", code);
    Error::Status {
        status,
        code: code.to_owned(),
        message: message.into(),
        headers: Box::new(headers),
    }
}

fn to_client_error(error: holdfast_minio::Error) -> Error {
    let (status, code) = match &error {
        holdfast_minio::Error::NoSuchBucket(_) => (StatusCode::NOT_FOUND, "NoSuchBucket"),
        holdfast_minio::Error::Object(_) => (StatusCode::CONFLICT, DAMAGED),
        holdfast_minio::Error::Volume(_) => (StatusCode::INTERNAL_SERVER_ERROR, "InternalError"),
    };
    status_error(status, code, error.to_string())
}

/// Adds a header. One that HTTP can't carry is left out, as MinIO does.
fn add_header(headers: &mut HeaderMap, name: &str, value: impl AsRef<[u8]>) {
    if let (Ok(name), Ok(value)) = (
        HeaderName::try_from(name),
        HeaderValue::from_bytes(value.as_ref()),
    ) {
        headers.insert(name, value);
    }
}

fn document(text: String) -> Reply {
    Ok((HeaderMap::new(), stream::iter([Ok(text.into())]).boxed()))
}

fn parameter(head: &Parts, name: &str) -> Option<String> {
    let mut pairs = form_urlencoded::parse(head.uri.query()?.as_bytes());
    pairs.find(|it| it.0 == name).map(|it| it.1.into_owned())
}

fn respond(volume: &Volume, head: &Parts) -> Reply {
    if !head.method.is_safe() {
        let message = "MinIO's volume is read-only: only an import can use this link";
        return Err(status_error(StatusCode::FORBIDDEN, "AccessDenied", message));
    }
    let path = percent_encoding::percent_decode_str(&head.uri.path()[1..]).decode_utf8_lossy();
    match path.split_once('/') {
        Some((bucket, key)) => object(volume, head, bucket, key),
        None if path.is_empty() => buckets(volume, &parameter(head, "prefix").unwrap_or_default()),
        None => {
            let documents = volume.bucket(&path).map_err(to_client_error)?.documents;
            match documents
                .into_iter()
                .find(|it| parameter(head, it.0).is_some())
            {
                Some((_, text)) => document(text),
                None if head.method == Method::HEAD => document(String::new()),
                None => Err(status_error(
                    StatusCode::NOT_FOUND,
                    "NoSuchConfiguration",
                    "",
                )),
            }
        }
    }
}

fn buckets(volume: &Volume, prefix: &str) -> Reply {
    let mut entries = String::new();
    for name in volume
        .buckets()
        .map_err(to_client_error)?
        .iter()
        .filter(|it| it.starts_with(prefix))
    {
        let created =
            Timestamp::from_ms(volume.bucket(name).map_err(to_client_error)?.created_ms).iso8601();
        entries +=
            &format!("<Bucket><Name>{name}</Name><CreationDate>{created}</CreationDate></Bucket>");
    }
    document(format!(
        "<ListAllMyBucketsResult><Buckets>{entries}</Buckets></ListAllMyBucketsResult>"
    ))
}

fn object(volume: &Volume, head: &Parts, bucket: &str, key: &str) -> Reply {
    let (id, mut versions) = (
        parameter(head, "versionId"),
        volume
            .versions(bucket, key)
            .map_err(to_client_error)?
            .into_iter(),
    );
    let found = versions.find(|it| id.as_ref().is_none_or(|id| *id == it.summary.version_id));
    let object = found.ok_or_else(|| status_error(StatusCode::NOT_FOUND, "NoSuchKey", ""))?;
    if object.summary.is_marker {
        return Err(status_error(
            StatusCode::METHOD_NOT_ALLOWED,
            "MethodNotAllowed",
            "",
        ));
    }
    if parameter(head, "tagging").is_some() {
        return document(tagging(&object));
    }
    let size = object.summary.size;
    let range = requested_range(head, &object).filter(|it| it.start <= it.end && it.end <= size);
    let range =
        range.ok_or_else(|| status_error(StatusCode::RANGE_NOT_SATISFIABLE, "InvalidRange", ""))?;
    let mut headers = describe(&object);
    add_header(
        &mut headers,
        "content-length",
        (range.end - range.start).to_string(),
    );
    if !range.is_empty() {
        add_header(
            &mut headers,
            "content-range",
            format!("bytes {}-{}/{size}", range.start, range.end - 1),
        );
    }
    match &object.obstacle {
        _ if head.method == Method::HEAD => Ok((headers, stream::empty().boxed())),
        Some(obstacle) => Err(status_error(StatusCode::FORBIDDEN, UNSUPPORTED, obstacle)),
        None => Ok((headers, bytes(object, range)?)),
    }
}

/// Parses the forms of range that an import sends. Parts are counted from 1, without the gaps that
/// MinIO's numbers may have.
fn requested_range(head: &Parts, object: &Object) -> Option<Range<u64>> {
    if let Some(number) = parameter(head, "partNumber") {
        let (len, before) = object
            .part_sizes
            .get(..number.parse().ok()?)?
            .split_last()?;
        let start: u64 = before.iter().sum();
        return Some(start..start + len);
    }
    let Some(range) = head.headers.get(http::header::RANGE) else {
        return Some(0..object.summary.size);
    };
    let (first, last) = range
        .to_str()
        .ok()?
        .strip_prefix("bytes=")?
        .split_once('-')?;
    Some(first.parse().ok()?..last.parse::<u64>().ok()?.checked_add(1)?)
}

fn describe(object: &Object) -> HeaderMap {
    let (mut headers, summary) = (HeaderMap::new(), &object.summary);
    object
        .headers()
        .for_each(|(name, value)| add_header(&mut headers, name, value));
    add_header(&mut headers, "etag", format!("\"{}\"", summary.etag));
    add_header(
        &mut headers,
        "last-modified",
        Timestamp::from_ms(summary.modified_ms).http_date(),
    );
    add_header(&mut headers, "x-amz-version-id", &summary.version_id);
    add_header(
        &mut headers,
        "x-amz-tagging-count",
        form_urlencoded::parse(object.tags()).count().to_string(),
    );
    if object.is_encrypted() {
        add_header(&mut headers, "x-amz-server-side-encryption", "AES256");
    }
    if let Some((name, digest)) = object.checksum() {
        add_header(&mut headers, name, STANDARD.encode(digest));
    }
    headers
}

fn tagging(object: &Object) -> String {
    let escape = |text: &str| {
        // XML can't represent these characters.
        let is_illegal =
            |it: char| it < ' ' && !"\t\n\r".contains(it) || "\u{fffe}\u{ffff}".contains(it);
        text.replace(is_illegal, "\u{fffd}")
            .replace('&', "&amp;")
            .replace('<', "&lt;")
            .replace('>', "&gt;")
    };
    let mut tags = String::new();
    for (key, value) in form_urlencoded::parse(object.tags()) {
        tags += &format!(
            "<Tag><Key>{}</Key><Value>{}</Value></Tag>",
            escape(&key),
            escape(&value)
        );
    }
    format!("<Tagging><TagSet>{tags}</TagSet></Tagging>")
}

/// Returns the body for a range. The first piece is read immediately, so that most damage is
/// reported before the response begins.
fn bytes(object: Object, range: Range<u64>) -> std::result::Result<Body, Error> {
    let len = range.end - range.start;
    let mut pieces = object.read(range);
    let first = pieces.next().transpose();
    let first = first
        .map_err(|it| status_error(StatusCode::CONFLICT, DAMAGED, it.to_string()))?
        .unwrap_or_default();
    let left = len - first.len() as u64;
    let rest = stream::try_unfold((pieces, left), |(mut pieces, left)| async move {
        if left == 0 {
            return Ok(None);
        }
        let read = tokio::task::spawn_blocking(move || (pieces.next(), pieces)).await;
        let (piece, pieces) = read.map_err(|it| Error::connection(&it))?;
        let piece = piece.transpose().map_err(|it| Error::connection(&it))?;
        Ok(piece.map(|it| {
            let left = left - it.len() as u64;
            (Bytes::from(it), (pieces, left))
        }))
    });
    let all = stream::iter([Ok(Bytes::from(first))]).chain(rest);
    Ok(all
        .filter(|it| std::future::ready(!it.as_ref().is_ok_and(Bytes::is_empty)))
        .boxed())
}
