//! An object of another store, as its response to a GET or HEAD describes it.

use holdfast_gateway::ops::transfer;
use holdfast_metadata::imports::SourceState;
use holdfast_metadata::model::{Attributes, LockState};
use holdfast_metadata::storage_class::AWS_CLASSES;
use holdfast_s3::head::Headers;
use holdfast_s3::op::{
    Checksum, ChecksumAlgorithm, ContentHeaders, ObjectAttributes, StorageClass, TagSet,
};
use holdfast_s3::{header, parse};
use holdfast_s3_client::{Request, is_from_aws, xml};
use http::{HeaderMap, HeaderValue};

use super::{Result, encoded_words};

const LOCK_PREFIX: &str = "x-amz-object-lock-";
const DAY_MS: u64 = 24 * 3600 * 1000;

pub(crate) struct Description {
    pub(crate) attributes: ObjectAttributes,
    /// The storage class, only if it is one of AWS's. A tier or a policy of the other store means
    /// nothing here.
    pub(crate) class: Option<StorageClass>,
    pub(crate) lock: LockState,
    /// The headers of the object's lock for which Holdfast has no equivalent, such as an event
    /// hold.
    pub(crate) unknown_lock: Option<String>,
    pub(crate) is_encrypted: bool,
    /// Encrypted with SSE-S3.
    pub(crate) has_server_key: bool,
    pub(crate) has_kms_key: bool,
    pub(crate) is_from_aws: bool,
    /// The checksum of the whole object.
    pub(crate) checksum: Option<Checksum>,
    /// The names of the reserved tags, which are left out of the attributes.
    pub(crate) reserved_tags: Vec<String>,
}

impl Description {
    /// Parses the headers of a response. `get` is a GET of the same version, which is sent to fetch
    /// the tags if there are any.
    pub(crate) async fn read(headers: &HeaderMap, get: Request) -> Result<Self> {
        let text = |name: &str| headers.get(name).and_then(|it| it.to_str().ok());
        let (mut known, unknown_lock) = (to_utf8(headers), unknown_lock(headers));
        // An event hold (a retention that starts with a later event) may have a mode and no date
        // yet. Drop the mode, which is invalid without a date.
        if unknown_lock.is_some() && !known.contains_key(header::OBJECT_LOCK_RETAIN_UNTIL_DATE) {
            known.remove(header::OBJECT_LOCK_MODE);
        }
        let (mut attributes, lock) = parse::described_object(&Headers::unchecked(known))?;
        let mut lock = transfer::stored_lock(lock);
        // The retention date may move with the clock. Without rounding, every response would look
        // like a change.
        if text("x-amz-object-lock-event-hold") == Some("ON")
            && let Some(retention) = &mut lock.retention
        {
            retention.until_ms -= retention.until_ms % DAY_MS;
        }
        let mut reserved_tags = Vec::new();
        if text("x-amz-tagging-count").is_some_and(|count| count != "0") {
            let document = get.query("tagging", "").send().await?.text().await?;
            let mut tags = xml::tags(&document)?;
            // The prefix `aws:` is reserved here, as at AWS.
            let reserved = tags.extract_if(.., |it| it.0.to_ascii_lowercase().starts_with("aws:"));
            reserved_tags.extend(reserved.map(|it| it.0));
            attributes.tags = TagSet::unchecked(tags);
        }
        let checksum = headers.keys().find_map(|name| {
            Checksum::parse(
                ChecksumAlgorithm::from_header(name.as_str())?,
                text(name.as_str())?,
            )
            .ok()
        });
        Ok(Self {
            attributes,
            class: Self::known_class(text(header::STORAGE_CLASS.as_str())),
            lock,
            is_encrypted: headers.contains_key("x-amz-server-side-encryption"),
            has_server_key: text("x-amz-server-side-encryption") == Some("AES256"),
            has_kms_key: Self::indicates_kms(headers),
            is_from_aws: is_from_aws(headers),
            unknown_lock,
            checksum,
            reserved_tags,
        })
    }

    /// Whether a response is about an object with SSE-KMS.
    pub(crate) fn indicates_kms(headers: &HeaderMap) -> bool {
        let method = headers.get(header::ENCRYPTION);
        method.is_some_and(|it| it.as_bytes().starts_with(b"aws:kms"))
    }

    /// Whether an ETag that looks like an MD5 is known to be computed from the plain bytes.
    pub(crate) const fn has_md5_etag(&self) -> bool {
        !self.is_encrypted || self.has_server_key && self.is_from_aws
    }

    pub(crate) fn known_class(name: Option<&str>) -> Option<StorageClass> {
        StorageClass::parse(name.filter(|it| AWS_CLASSES.contains(it))?).ok()
    }

    pub(crate) fn stored(&self) -> Attributes {
        transfer::stored_attributes(self.attributes.clone(), None, self.class.as_ref())
    }

    /// Returns the object's tags and lock with `etag`, as an import records them.
    pub(crate) fn to_source_state(&self, etag: &str) -> SourceState {
        SourceState {
            etag: etag.to_owned(),
            tags: self.stored().tags,
            lock: self.lock,
        }
    }

    /// Whether the object has these content headers and this user metadata, however that is encoded.
    pub(crate) fn has_metadata(&self, other: &Attributes) -> bool {
        let decoded = |mut attributes: Attributes| {
            for value in attributes.user.values_mut() {
                *value = encoded_words::decode(value);
            }
            Self::metadata_headers(&attributes)
        };
        decoded(self.stored()) == decoded(other.clone())
    }

    /// The headers that give an object these content headers and this user metadata.
    pub(crate) fn metadata_headers(attributes: &Attributes) -> Vec<(String, String)> {
        let mut content = attributes.headers.clone();
        content
            .entry("content-type".to_owned())
            .or_insert_with(|| ContentHeaders::DEFAULT_CONTENT_TYPE.to_owned());
        let user = attributes.user.iter().map(|(name, value)| {
            (
                format!("{}{name}", header::USER_METADATA_PREFIX),
                value.clone(),
            )
        });
        content.into_iter().chain(user).collect()
    }
}

fn unknown_lock(headers: &HeaderMap) -> Option<String> {
    let unknown = headers.iter().filter_map(|(name, value)| {
        let value = String::from_utf8_lossy(value.as_bytes());
        match (name.as_str().strip_prefix(LOCK_PREFIX)?, &*value) {
            // A released event hold leaves an ordinary retention.
            ("mode" | "retain-until-date" | "legal-hold", _) | ("event-hold", "OFF") => None,
            _ => Some(format!("{name}: {value}")),
        }
    });
    let mut unknown: Vec<_> = unknown.collect();
    unknown.sort();
    (!unknown.is_empty()).then(|| unknown.join(", "))
}

/// Converts headers that are not UTF-8 from Latin-1, as HTTP clients do. MinIO stores headers as
/// they were sent.
fn to_utf8(headers: &HeaderMap) -> HeaderMap {
    let mut headers = headers.clone();
    for value in headers.values_mut() {
        if str::from_utf8(value.as_bytes()).is_err() {
            let text: String = value.as_bytes().iter().copied().map(char::from).collect();
            *value = HeaderValue::from_bytes(text.as_bytes())
                .expect("only bytes above 127 have changed, into such bytes");
        }
    }
    headers
}
