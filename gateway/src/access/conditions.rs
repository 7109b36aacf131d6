//! Supplies the values of the condition keys of IAM policies, such as `aws:SourceIp`. A value is
//! looked up only when a relevant statement uses it. In this file, `key` is always a condition key
//! in lower case.
//!
//! A condition key has a value only for operations that act on its header or parameter. Otherwise a
//! client could satisfy a condition with a header that has no effect.
//!
//! Two results say that the value is not available:
//!
//! - `Lookup::Unknown`: a Deny that tests the value applies, and an Allow that tests it does not.
//! - `Lookup::NeedsObject`: the condition is left undecided, so the request passes if some value
//!   would allow it. This is used when another check decides: a later one on the stored object, or
//!   an earlier one on the request that chose the value.
//!
//! [`Facts`] are the request's unvalidated headers and parameters. The request's document is its
//! XML body. A staged write belongs to an atomic group, and becomes visible only when that group is
//! committed.

use std::borrow::Cow;
use std::collections::BTreeMap;

use holdfast_identity::{Conditions, Lookup};
use holdfast_model::timestamp::Timestamp;
use holdfast_s3::encode::decode_path;
use holdfast_s3::header;
use holdfast_s3::name::BucketName;
use holdfast_s3::op::OperationKind as Op;
use holdfast_s3::sigv4::AmzDate;
use http::HeaderName;
use http::header::{AUTHORIZATION, IF_NONE_MATCH, REFERER, USER_AGENT};

use super::check::{Check, VersionLookup};
use super::facts::{Document, Facts, UNREADABLE};
use super::needs::{Scope, has_history_path};
use crate::kms::KmsKeyName;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

impl Conditions for Check<'_> {
    fn get(&self, key: &str) -> Lookup<'_> {
        match self.raw_value(key) {
            Lookup::One(id) if key == "s3:x-amz-server-side-encryption-aws-kms-key-id" => {
                match KmsKeyName::of_id(&id).zip(self.facts().region.as_ref()) {
                    Some((name, region)) => Lookup::KmsKey {
                        id,
                        arn: name.arn(region),
                    },
                    // The request names the default KMS key by its alias, and this code does not
                    // know which KMS key that is. Report the value as unknown, so that the alias
                    // can't evade a Deny on that KMS key.
                    None if KmsKeyName::is_default_alias(&id) => Lookup::Unknown,
                    None => Lookup::One(id),
                }
            }
            value => value,
        }
    }
}

impl Check<'_> {
    fn raw_value(&self, key: &str) -> Lookup<'_> {
        if let (Some(prefix), "s3:prefix") = (self.prefix, key) {
            return Some(prefix).into();
        }
        match self.facts().condition_overrides.get(key) {
            Lookup::Absent => {}
            overridden => return overridden,
        }
        if let Some(tag) = key.strip_prefix("s3:existingobjecttag/") {
            return self.existing_tag(tag);
        }
        if let Some(tag) = self.bucket.and_then(|it| Lookup::bucket_tag(&it.tags, key)) {
            return tag;
        }
        if let Some(value) = self.staged_write_value(key) {
            return value;
        }
        if is_new_object_key(key) {
            return self.new_object_value(key);
        }
        self.request_value(key)
    }

    const fn facts(&self) -> &Facts {
        &self.request.facts
    }

    fn header(&self, name: HeaderName) -> Lookup<'_> {
        text_value(self.facts().header(name))
    }

    /// Returns the value of the header that a condition key such as `s3:x-amz-acl` is named after.
    fn header_for_key(&self, key: &str) -> Lookup<'_> {
        let name = key.strip_prefix("s3:").and_then(|name| name.parse().ok());
        name.map_or(Lookup::Absent, |name| self.header(name))
    }

    fn request_value(&self, key: &str) -> Lookup<'_> {
        let (request, facts) = (self.request, self.facts());
        let operation = facts.operation();
        let is_listing = matches!(
            operation,
            Op::ListObjects | Op::ListObjectsV2 | Op::ListObjectVersions | Op::ListMultipartUploads
        );
        let is_copy = matches!(operation, Op::CopyObject | Op::UploadPartCopy);
        let is_write_or_delete = self.scope.get() == Scope::Key;
        let creates_bucket = operation == Op::CreateBucket;
        match key {
            "aws:sourceip" if facts.unknown_client.is_some() => Lookup::Unknown,
            "aws:sourceip" => {
                let text = || request.client.to_canonical().to_string();
                Lookup::One(self.source_ip.get_or_init(text).into())
            }
            "aws:securetransport" => bool_value(facts.is_secure),
            "s3:tlsversion" => facts.tls_version.map(|it| it.0).into(),
            "aws:requestedregion" => facts
                .region
                .as_deref()
                .map_or(Lookup::Unknown, |it| Some(it).into()),
            _ if creates_bucket && (key == "aws:tagkeys" || key.starts_with("aws:requesttag/")) => {
                self.document_value(|_| request_tags(&facts.tags, key))
            }
            "aws:currenttime" => Some(request.received.iso8601()).into(),
            "aws:epochtime" => Some(request.received.as_seconds().to_string()).into(),
            "aws:referer" => self.header(REFERER),
            "aws:useragent" => self.header(USER_AGENT),
            "s3:prefix" | "s3:delimiter" | "s3:max-keys" if is_listing => {
                text_value(facts.parameter(&key["s3:".len()..]))
            }
            "s3:prefix" if matches!(operation, Op::CreatePin | Op::ListPins | Op::DeletePin) => {
                text_value(facts.parameter("prefix"))
            }
            "s3:prefix" if has_history_path(operation) => text_value(facts.parameter("path")),
            "s3:delimiter" if operation == Op::ListHistory => {
                text_value(facts.parameter("delimiter"))
            }
            // The change feed and the folder usage cover the whole bucket. `Unknown` ensures that
            // an Allow which is limited to some prefixes does not apply.
            "s3:prefix" | "s3:delimiter" if operation == Op::ListChanges => Lookup::Unknown,
            "s3:prefix" | "s3:delimiter" if operation == Op::GetFolderUsage => Lookup::Unknown,
            "holdfast:servercopy" | "aws:viaawsservice" => bool_value(facts.is_server_copy),
            "s3:versionid" => text_value(self.version_id),
            // For a write, `If-Match: *` and `If-None-Match: "x"` don't prevent a blind overwrite.
            // Treat them as absent, so that they don't satisfy a policy that requires conditional
            // writes.
            "s3:if-match" => {
                let deletes = matches!(operation, Op::DeleteObject | Op::DeleteObjects);
                let value = facts.if_match.as_deref();
                text_value(value.filter(|it| !is_write_or_delete || deletes || it.trim() != "*"))
            }
            "s3:if-none-match" => {
                let value = facts.header(IF_NONE_MATCH);
                text_value(value.filter(|it| !is_write_or_delete || it.trim() == "*"))
            }
            "s3:objectcreationoperation" => bool_value(matches!(
                operation,
                Op::PutObject
                    | Op::PostObject
                    | Op::CopyObject
                    | Op::RenameObject
                    | Op::CompleteMultipartUpload
                    | Op::StartRestore
            )),
            "s3:x-amz-copy-source" if is_copy => self.copy_source(),
            "s3:x-amz-metadata-directive" if is_copy => self.header_for_key(key),
            "s3:x-amz-object-ownership" if creates_bucket => self.header_for_key(key),
            "s3:locationconstraint" if creates_bucket => {
                self.document_value(|document| document.location.as_deref().into())
            }
            "s3:x-amz-content-sha256" => self.header_for_key(key),
            "s3:authtype" => self.signature().map(|(auth_type, _)| auth_type).into(),
            "s3:signatureversion" => self.signature().map(|(_, version)| version).into(),
            "s3:signatureage" => self.signature_age(),
            "holdfast:commitmode" => self.holdfast_header(header::COMMIT),
            "holdfast:readmode" => self.holdfast_header(HeaderName::from_static("x-holdfast-read")),
            "holdfast:ingroup" => bool_value(facts.header(header::GROUP).is_some()),
            _ => Lookup::Absent,
        }
    }

    /// Returns the value of a condition key while CommitGroup is authorized for one staged write.
    /// Returns `None` in other checks, and for condition keys that don't describe the write.
    ///
    /// The write's headers were checked when it was staged, and are not stored. Their condition
    /// keys are therefore left undecided (`NeedsObject`), and the commit passes if at least one
    /// value would be allowed.
    fn staged_write_value(&self, key: &str) -> Option<Lookup<'static>> {
        if self.facts().operation() != Op::CommitGroup || self.scope.get() != Scope::Key {
            return None;
        }
        match key {
            "holdfast:ingroup" => Some(bool_value(true)),
            "s3:if-match"
            | "s3:if-none-match"
            | "s3:objectcreationoperation"
            | "holdfast:commitmode" => Some(Lookup::NeedsObject),
            _ => (key.starts_with("s3:x-amz-") || is_new_object_key(key))
                .then_some(Lookup::NeedsObject),
        }
    }

    fn new_object_value(&self, key: &str) -> Lookup<'_> {
        let facts = self.facts();
        let is_acl = key == "s3:x-amz-acl" || key.starts_with("s3:x-amz-grant-");
        let is_tag = key.starts_with("s3:requestobjecttag");
        let is_customer_key = key == "s3:x-amz-server-side-encryption-customer-algorithm";
        if let Some(stored_attributes) = &facts.inherited {
            match &stored_attributes.acl {
                Some(acl) if is_acl => return acl.get(key),
                _ if is_tag => return request_tags(&facts.tags, key),
                _ if matches!(facts.operation(), Op::RenameObject | Op::StartRestore) => {
                    return stored_attributes.headers.get(key);
                }
                _ => {}
            }
        }
        match facts.operation() {
            _ if facts.creates_object() && is_tag => request_tags(&facts.tags, key),
            _ if facts.creates_object() => self.creation_header_value(key),
            // CreateMultipartUpload was authorized with these values, and later requests can't
            // change them. So leave the values undecided for the later requests. If another caller
            // created the upload, `authorize_inherited` checks its tags and ACL.
            Op::UploadPart | Op::UploadPartCopy | Op::CompleteMultipartUpload
                if self.scope.get() == Scope::Key =>
            {
                Lookup::NeedsObject
            }
            // Leave the values undecided, because a restore checks each of its objects later.
            Op::StartRestore | Op::CancelRestore if self.scope.get() == Scope::Key => {
                Lookup::NeedsObject
            }
            Op::CreateBucket | Op::PutBucketAcl | Op::PutObjectAcl if is_acl => {
                self.header_for_key(key)
            }
            Op::PutObjectTagging if is_tag => {
                self.document_value(|_| request_tags(&facts.tags, key))
            }
            Op::PutObjectRetention | Op::PutObjectLegalHold
                if key.starts_with("s3:object-lock-") =>
            {
                self.document_value(|document| self.lock_document_value(document, key))
            }
            _ if is_customer_key => self.header_for_key(key),
            _ => Lookup::Absent,
        }
    }

    fn creation_header_value(&self, key: &str) -> Lookup<'_> {
        let until = || self.facts().header(header::OBJECT_LOCK_RETAIN_UNTIL_DATE);
        match key {
            "s3:object-lock-mode" => self.header(header::OBJECT_LOCK_MODE),
            "s3:object-lock-legal-hold" => self.header(header::OBJECT_LOCK_LEGAL_HOLD),
            "s3:object-lock-retain-until-date" | "s3:object-lock-remaining-retention-days" => {
                match until().map(Timestamp::from_iso8601) {
                    None => Lookup::Absent,
                    Some(None) => Lookup::Unknown,
                    Some(Some(until)) => self.retention_date_value(until, key),
                }
            }
            _ => self.header_for_key(key),
        }
    }

    fn lock_document_value(&self, document: &Document, key: &str) -> Lookup<'static> {
        match (key, document.retention) {
            ("s3:object-lock-legal-hold", _) => document.legal_hold.map(|it| it.as_str()).into(),
            (_, None) => Lookup::Absent,
            ("s3:object-lock-mode", Some(retention)) => Some(retention.mode.as_str()).into(),
            (_, Some(retention)) => self.retention_date_value(retention.until, key),
        }
    }

    fn retention_date_value(&self, until: Timestamp, key: &str) -> Lookup<'static> {
        let left_ms = until.as_ms().saturating_sub(self.request.received.as_ms());
        match key {
            "s3:object-lock-retain-until-date" => Some(until.iso8601()).into(),
            "s3:object-lock-remaining-retention-days" => {
                Some(left_ms.div_ceil(DAY_MS).to_string()).into()
            }
            _ => Lookup::Absent,
        }
    }

    fn document_value<'s>(&'s self, read: impl FnOnce(&'s Document) -> Lookup<'s>) -> Lookup<'s> {
        let Some(document) = &self.facts().document else {
            self.needed_unread_document.set(true);
            return Lookup::Unknown;
        };
        read(document)
    }

    /// Returns a tag of the stored version. As at AWS, a condition on a write or a delete can't
    /// test the existing object's tags.
    fn existing_tag(&self, tag: &str) -> Lookup<'_> {
        match (self.scope.get(), self.stored) {
            (Scope::Version, VersionLookup::Unread) => Lookup::NeedsObject,
            (Scope::Version, VersionLookup::Version(version)) => {
                Lookup::tag(&version.attributes.tags, tag)
            }
            _ => Lookup::Absent,
        }
    }

    /// Returns the copy source as `BUCKET/KEY`, decoded as the operation decodes it, so that no
    /// other spelling evades a Deny.
    fn copy_source(&self) -> Lookup<'_> {
        match self.facts().header(header::COPY_SOURCE) {
            None => Lookup::Absent,
            Some(UNREADABLE) => Lookup::Unknown,
            Some(text) => {
                let path = text.strip_prefix('/').unwrap_or(text);
                let path = path
                    .rsplit_once("?versionId=")
                    .map_or(path, |(path, _)| path);
                let decoded = decode_path(&path.replace('+', " "));
                decoded.map_or(Lookup::Unknown, |mut path| {
                    if self.facts().drops_leading_slashes
                        && let Some((bucket, key)) = path.split_once('/')
                    {
                        path = format!("{bucket}/{}", key.trim_start_matches('/'));
                    }
                    Lookup::One(without_alias(path).into())
                })
            }
        }
    }

    /// Returns the signature's location and version, by AWS's names.
    fn signature(&self) -> Option<(&'static str, &'static str)> {
        self.request.identity()?;
        let (auth_type, is_version_4) = match self.facts().header(AUTHORIZATION) {
            Some(value) => ("REST-HEADER", value.starts_with("AWS4-")),
            None => (
                "REST-QUERY-STRING",
                self.facts().query.has("X-Amz-Algorithm"),
            ),
        };
        Some((
            auth_type,
            if is_version_4 {
                "AWS4-HMAC-SHA256"
            } else {
                "AWS"
            },
        ))
    }

    /// Returns the milliseconds since a URL or form was signed. Version 2 has no trustworthy
    /// signing time.
    fn signature_age(&self) -> Lookup<'_> {
        let age = |signed_secs: u64| -> Lookup<'static> {
            let now_ms = self.request.received.as_ms();
            Some(now_ms.saturating_sub(signed_secs * 1000).to_string()).into()
        };
        match self.signature() {
            None | Some(("REST-HEADER", _)) => Lookup::Absent,
            _ if self.facts().operation() == Op::PostObject => {
                self.facts().form_signed_secs.map_or(Lookup::Unknown, age)
            }
            Some((_, "AWS")) => Lookup::Unknown,
            Some(_) => {
                let signed = self
                    .facts()
                    .parameter("X-Amz-Date")
                    .and_then(AmzDate::parse);
                signed.map_or(Lookup::Unknown, |signed| age(signed.unix_secs()))
            }
        }
    }

    /// Returns one of Holdfast's own headers in lower case, because their values are
    /// case-insensitive.
    fn holdfast_header(&self, name: HeaderName) -> Lookup<'_> {
        match self.header(name) {
            Lookup::One(value) => Lookup::One(value.to_ascii_lowercase().into()),
            other => other,
        }
    }
}

/// Returns whether a condition key refers to an attribute that an object gets when it is created.
fn is_new_object_key(key: &str) -> bool {
    const PREFIXES: [&str; 7] = [
        "s3:requestobjecttag",
        "s3:object-lock-",
        "s3:x-amz-acl",
        "s3:x-amz-grant-",
        "s3:x-amz-server-side-encryption",
        "s3:x-amz-storage-class",
        "s3:x-amz-website-redirect-location",
    ];
    PREFIXES.iter().any(|prefix| key.starts_with(prefix))
}

fn request_tags<'t>(tags: &'t BTreeMap<String, String>, key: &str) -> Lookup<'t> {
    match key.split_once('/') {
        Some(("s3:requestobjecttag" | "aws:requesttag", tag)) => Lookup::tag(tags, tag),
        None if matches!(key, "s3:requestobjecttagkeys" | "aws:tagkeys") => {
            Lookup::Many(tags.keys().map(Cow::from).collect())
        }
        _ => Lookup::Absent,
    }
}

fn text_value(value: Option<&str>) -> Lookup<'_> {
    match value {
        Some(UNREADABLE) => Lookup::Unknown,
        value => value.into(),
    }
}

fn bool_value(value: bool) -> Lookup<'static> {
    Some(if value { "true" } else { "false" }).into()
}

/// Returns `BUCKET/KEY` with the real bucket name in place of the alias of a past state, such as
/// `films--v1-s3alias`. The alias then can't evade a condition on a copy's source.
fn without_alias(path: String) -> String {
    let (name, key) = path.split_once('/').unwrap_or_default();
    match BucketName::parse_addressed(name) {
        Ok(bucket) if bucket.point().is_some() => format!("{}/{key}", bucket.as_str()),
        _ => path,
    }
}
