//! An object of another store, as its response to a GET or HEAD describes it.

use holdfast_gateway::ops::transfer;
use holdfast_metadata::model::{Attributes, LockState};
use holdfast_metadata::storage_class::AWS_CLASSES;
use holdfast_s3::head::Headers;
use holdfast_s3::op::{
    Checksum, ChecksumAlgorithm, ContentHeaders, ObjectAttributes, StorageClass, TagSet, Tagged,
};
use holdfast_s3::{header, parse};
use holdfast_s3_client::{Request, xml};
use http::{HeaderMap, HeaderValue};

use super::Result;

pub(crate) struct Description {
    pub(crate) attributes: ObjectAttributes,
    /// Only one of AWS's: a tier or a policy of the other store means nothing here.
    pub(crate) class: Option<StorageClass>,
    pub(crate) lock: LockState,
    pub(crate) is_encrypted: bool,
    /// Of all its bytes.
    pub(crate) checksum: Option<Checksum>,
}

impl Description {
    /// `get` is a GET of the same version. It is sent for the tags, if there are any.
    pub(crate) async fn read(headers: &HeaderMap, get: Request) -> Result<Self> {
        let text = |name: &str| headers.get(name).and_then(|it| it.to_str().ok());
        let (mut attributes, lock) =
            parse::described_object(&Headers::unchecked(in_utf8(headers)))?;
        if text("x-amz-tagging-count").is_some_and(|count| count != "0") {
            let document = get.query("tagging", "").send().await?.text().await?;
            let mut tags = xml::tags(&document)?;
            // Reserved here, as at AWS.
            tags.retain(|(key, _)| !key.to_ascii_lowercase().starts_with("aws:"));
            attributes.tags = TagSet::new(tags, Tagged::Object)?;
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
            lock: transfer::stored_lock(lock),
            is_encrypted: headers.contains_key("x-amz-server-side-encryption"),
            checksum,
        })
    }

    pub(crate) fn known_class(name: Option<&str>) -> Option<StorageClass> {
        StorageClass::parse(name.filter(|it| AWS_CLASSES.contains(it))?).ok()
    }

    pub(crate) fn stored(&self) -> Attributes {
        transfer::stored_attributes(self.attributes.clone(), None, self.class.as_ref())
    }

    /// Whether the object has these content headers and this user metadata.
    pub(crate) fn has_metadata(&self, other: &Attributes) -> bool {
        Self::metadata_headers(&self.stored()) == Self::metadata_headers(other)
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

/// MinIO stores headers as they were sent. HTTP clients read those that are not UTF-8 as Latin-1.
fn in_utf8(headers: &HeaderMap) -> HeaderMap {
    let mut headers = headers.clone();
    for value in headers.values_mut() {
        if str::from_utf8(value.as_bytes()).is_err() {
            let text: String = value.as_bytes().iter().copied().map(char::from).collect();
            *value = HeaderValue::try_from(text)
                .expect("only bytes above 127 have changed, into such bytes");
        }
    }
    headers
}
