//! The properties of a request that authorization depends on.
//!
//! They are not validated yet. A value that the operation's parser will reject may be interpreted
//! in any way, because such a request never runs.
//!
//! The request's document is its XML body. It is read only after the request line and the headers
//! have been authorized.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_identity::{CannedAcl, ConditionValues, Grantee};
use holdfast_net::server::{Scheme, TlsVersion, UnknownClient};
use holdfast_s3::error::S3Error;
use holdfast_s3::head::Headers;
use holdfast_s3::header;
use holdfast_s3::op::{LegalHold, Operation, OperationKind, Retention, TagSet, Tagged};
use holdfast_s3::post::Form;
use holdfast_s3::query::Query;
use holdfast_s3::sigv4::AmzDate;
use holdfast_s3::xml::tags::tagging;
use http::header::{IF_MATCH, IF_NONE_MATCH};
use http::request::Parts;
use http::{HeaderMap, HeaderName};

use super::stored::Inherited;
use crate::pipeline::ViaLink;

/// A placeholder for a header that is not UTF-8 or has several values. It equals no valid value.
pub(super) const UNREADABLE: &str = "\u{fffd}";

const GRANTS: [HeaderName; 5] = [
    header::GRANT_READ,
    header::GRANT_WRITE,
    header::GRANT_READ_ACP,
    header::GRANT_WRITE_ACP,
    header::GRANT_FULL_CONTROL,
];

/// The unvalidated properties of a request that policies can test.
#[derive(Clone)]
pub(crate) struct Facts {
    operation: OperationKind,
    headers: Headers,
    pub(super) query: Query,
    pub(crate) is_secure: bool,
    pub(super) tls_version: Option<TlsVersion>,
    /// Set if the client's address is unknown, because the request's address is that of a proxy.
    pub(crate) unknown_client: Option<UnknownClient>,
    /// The store's region as clients name it, or `None` if it is unknown.
    pub(crate) region: Option<Arc<str>>,
    /// Whether the key `/a` means `a`.
    pub(crate) drops_leading_slashes: bool,
    /// Whether the permissions that MinIO grants implicitly need no Allow.
    pub(crate) is_like_minio: bool,
    /// Whether the server itself sends the request, for an import or a replication rule.
    pub(crate) is_server_copy: bool,
    /// The size that a new multipart upload will have. Only an upload link knows it.
    pub(crate) announced_len: Option<u64>,
    /// The tags that the request gives to an object or a new bucket.
    pub(super) tags: BTreeMap<String, String>,
    /// Set if the write reuses the attributes of a stored object or upload, as a rename does.
    /// `tags` then holds the stored tags.
    pub(super) inherited: Option<Inherited>,
    /// The `If-Match` that applies to the object key being checked.
    pub(super) if_match: Option<String>,
    /// The `x-amz-date` of a form with a version 4 signature, in seconds. The form's signed policy
    /// covers this field.
    pub(super) form_signed_secs: Option<u64>,
    /// `None` until the request is parsed.
    pub(super) document: Option<Document>,
    /// Values that take precedence over the usual lookup of their condition keys. They come from an
    /// administrator's question in `explain`, from the request that started a restore, from a
    /// form's signature, or from a share link.
    pub(super) condition_overrides: ConditionValues,
}

/// The values of a request's document that conditions can refer to.
#[derive(Clone, Default)]
pub(super) struct Document {
    pub(super) retention: Option<Retention>,
    pub(super) legal_hold: Option<LegalHold>,
    pub(super) location: Option<String>,
}

impl Facts {
    pub(crate) fn of(
        operation: OperationKind,
        head: &Parts,
        headers: Headers,
        query: Query,
    ) -> Self {
        let mut facts = Self::new(operation, headers, query);
        facts.is_secure = head.extensions.get() == Some(&Scheme::Https);
        facts.tls_version = head.extensions.get().copied();
        facts.unknown_client = head.extensions.get().copied();
        if let Some(link) = head.extensions.get::<ViaLink>() {
            facts.announced_len = link.file_len;
            // A policy that restricts presigned URLs must restrict these links too.
            facts.condition_overrides = ConditionValues::default()
                .with("s3:authType", "REST-QUERY-STRING")
                .with("s3:signatureversion", "AWS4-HMAC-SHA256")
                .with("s3:signatureAge", link.age_ms.to_string());
        }
        facts
    }

    pub(super) fn new(operation: OperationKind, headers: Headers, query: Query) -> Self {
        let mut facts = Self {
            operation,
            headers,
            query,
            is_secure: false,
            tls_version: None,
            unknown_client: None,
            region: None,
            drops_leading_slashes: false,
            is_like_minio: false,
            is_server_copy: false,
            announced_len: None,
            tags: BTreeMap::new(),
            inherited: None,
            if_match: None,
            form_signed_secs: None,
            document: None,
            condition_overrides: ConditionValues::default(),
        };
        facts.tags = facts.tags_of_header();
        facts.if_match = match operation {
            // Each listed key has its own condition.
            OperationKind::DeleteObjects => None,
            _ => facts.header(IF_MATCH).map(str::to_owned),
        };
        facts
    }

    /// Returns the facts of a request without headers or parameters.
    pub(crate) fn bare(operation: OperationKind) -> Self {
        Self::new(
            operation,
            Headers::unchecked(HeaderMap::new()),
            Query::default(),
        )
    }

    /// Returns the facts of a form upload. Its fields serve as headers, except for a few headers
    /// that come from the request itself.
    pub(crate) fn of_form(head: &Parts, form: &Form) -> Result<Self, S3Error> {
        let mut fields = form.headers()?;
        for name in [
            http::header::REFERER,
            http::header::USER_AGENT,
            header::COMMIT,
        ] {
            for value in head.headers.get_all(&name) {
                fields.append(&name, value.clone());
            }
        }
        let headers = Headers::unchecked(fields);
        let mut facts = Self::of(OperationKind::PostObject, head, headers, Query::default());
        if let Some(document) = form.get("tagging") {
            facts.set_tags(&tagging(document.as_bytes(), Tagged::Object).unwrap_or_default());
        }
        let version = match form.get("x-amz-signature") {
            Some(_) => Some("AWS4-HMAC-SHA256"),
            None => form.get("signature").map(|_| "AWS"),
        };
        let signed = form.get("x-amz-signature").and(form.get("x-amz-date"));
        facts.form_signed_secs = signed.and_then(AmzDate::parse).map(|it| it.unix_secs());
        if let Some(version) = version {
            facts.condition_overrides = ConditionValues::default()
                .with("s3:authType", "POST")
                .with("s3:signatureversion", version);
        }
        Ok(facts)
    }

    pub(crate) const fn operation(&self) -> OperationKind {
        self.operation
    }

    pub(crate) const fn headers(&self) -> &Headers {
        &self.headers
    }

    /// Adds the values of the parsed operation's document.
    pub(crate) fn add_document(&mut self, operation: &Operation) {
        let mut document = Document::default();
        match operation {
            Operation::PutObjectTagging(input) => self.set_tags(&input.tags),
            Operation::PutObjectRetention(input) => document.retention = input.retention,
            Operation::PutObjectLegalHold(input) => document.legal_hold = Some(input.hold),
            Operation::CreateBucket(input) => {
                self.set_tags(&input.tags);
                document.location.clone_from(&input.location_constraint);
            }
            _ => {}
        }
        self.document = Some(document);
    }

    /// Returns a header's value. An empty value counts as absent, as it does for the operations.
    pub(crate) fn header(&self, name: HeaderName) -> Option<&str> {
        let value = self.headers.get(&name).unwrap_or(Some(UNREADABLE));
        value.filter(|value| !value.is_empty())
    }

    pub(crate) fn parameter(&self, name: &str) -> Option<&str> {
        self.query.get(name).unwrap_or(Some(UNREADABLE))
    }

    pub(crate) fn version_id(&self) -> Option<&str> {
        self.parameter("versionId")
    }

    /// Returns whether the request's headers describe a new object.
    pub(super) const fn creates_object(&self) -> bool {
        matches!(
            self.operation,
            OperationKind::PutObject
                | OperationKind::PostObject
                | OperationKind::CopyObject
                | OperationKind::CreateMultipartUpload
        )
    }

    /// Returns whether the headers request an ACL that grants access to anyone but the owners.
    pub(super) fn grants_to_others(&self) -> bool {
        let canned = self.header(header::ACL);
        canned.is_some_and(|acl| !["private", "bucket-owner-full-control"].contains(&acl))
            || GRANTS
                .iter()
                .any(|name| !matches!(self.headers.get(name), Ok(None)))
    }

    /// Returns whether the headers request an ACL that grants access to everyone or to all
    /// authenticated callers.
    pub(super) fn grants_to_public(&self) -> bool {
        let canned = self.header(header::ACL).and_then(CannedAcl::parse);
        let groups = [Grantee::AllUsers, Grantee::AuthenticatedUsers];
        let mut grants = GRANTS.into_iter().filter_map(|name| self.header(name));
        canned.is_some_and(CannedAcl::is_public)
            || grants.any(|text| {
                groups
                    .iter()
                    .filter_map(Grantee::uri)
                    .any(|uri| text.contains(uri))
            })
    }

    /// Returns whether a condition compares an ETag, so that its outcome reveals information about
    /// the object's content.
    pub(super) fn compares_etag(&self) -> bool {
        let conditions = [self.if_match.as_deref(), self.header(IF_NONE_MATCH)];
        conditions.into_iter().flatten().any(|it| it.trim() != "*")
    }

    /// Returns whether the request asks for a new bucket with ACLs enabled.
    pub(super) fn enables_acls(&self) -> bool {
        let ownership = self.header(header::OBJECT_OWNERSHIP);
        ownership.is_some_and(|it| it != "BucketOwnerEnforced")
    }

    /// Returns whether the request overrides response headers.
    pub(super) fn overrides_response(&self) -> bool {
        let mut names = self.query.iter().map(|(name, _)| name);
        names.any(|name| name.starts_with("response-"))
    }

    fn set_tags(&mut self, tags: &TagSet) {
        let owned = |(key, value): (&str, &str)| (key.to_owned(), value.to_owned());
        self.tags = tags.iter().map(owned).collect();
    }

    fn tags_of_header(&self) -> BTreeMap<String, String> {
        let applies = match self.operation {
            OperationKind::CopyObject => self.header(header::TAGGING_DIRECTIVE) == Some("REPLACE"),
            _ => self.creates_object(),
        };
        let text = applies.then(|| self.header(header::TAGGING)).flatten();
        let Some(Ok(pairs)) = text.map(Query::parse) else {
            return BTreeMap::new();
        };
        let named = pairs.iter().filter(|(key, _)| !key.is_empty());
        named
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .collect()
    }
}

impl std::fmt::Debug for Facts {
    /// Omits headers and parameters, which can contain keys and signatures.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Facts")
            .field("operation", &self.operation)
            .finish_non_exhaustive()
    }
}
