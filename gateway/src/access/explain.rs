//! Explains whether a principal may perform an action, using the same checks as a real request.
//!
//! The admin API calls this module for an administrator. A past state is a bucket as of a snapshot
//! or an earlier time, which clients address by an alias of the bucket's name.

use holdfast_identity::{Outcome, Principal};
use holdfast_macros::boxed;
use holdfast_metadata::identity::BucketContext;
use holdfast_metadata::model::{Detail, Version, VersionId, VersionSelector};
use holdfast_metadata::snapshots::Point;
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_model::timestamp::Timestamp;
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::head::Headers;
use holdfast_s3::name::BucketName;
use holdfast_s3::op::OperationKind;
use holdfast_s3::query::Query;
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderName, HeaderValue};

use super::check::{Check, VersionLookup};
use super::needs::{self, Need, Scope};
use super::{Facts, Object, authorize_missing, released_keys, uses_acls};
use crate::audit::AuditDecision;
use crate::ops::metadata_failure;
use crate::request::Request;

/// A hypothetical request to explain. Unless `conditions` say otherwise, it comes from 127.0.0.1
/// without TLS and has a version 4 signature in its header.
#[derive(Debug, Clone)]
pub struct Question<'a> {
    /// The sender.
    pub principal: Principal,
    /// The region that clients sign for.
    pub region: &'a str,
    /// Whether the gateways are compatible with MinIO.
    pub is_like_minio: bool,
    /// An S3 action such as `s3:ListBucket` or an operation such as `HeadObject`, in any letter case.
    pub action: &'a str,
    /// The bucket, or the alias of a past state.
    pub bucket: Option<&'a str>,
    /// The object's key.
    pub key: Option<&'a str>,
    /// The object's version.
    pub version_id: Option<&'a str>,
    /// Condition keys and the values to assume for them.
    pub conditions: &'a [(String, String)],
}

/// The answer to a [`Question`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Explanation {
    /// Whether all steps are allowed.
    pub allowed: bool,
    /// One step for each action that the request needs.
    pub steps: Vec<AuditDecision>,
    /// Set if the object in a past state lacks the tags, encryption or ACL that protect it now.
    pub history_warning: Option<String>,
}

/// Evaluates a request without running it.
///
/// It uses the object's current ACL and tags. A nonexistent object is treated as private and
/// untagged, and an operation on it also needs `s3:ListBucket`.
///
/// # Errors
/// `InvalidArgument` for an unknown action or a resource that does not fit it, `NoSuchBucket`, and
/// metadata errors.
#[boxed]
pub async fn explain<'a>(
    metadata: &'a Metadata,
    question: Question<'a>,
) -> Result<Explanation, S3Error> {
    let (kind, single_action) = resolve(&question).ok_or_else(|| {
        let message = "There is no such S3 action or operation. Give a name such as GetObject or s3:ListBucket.";
        S3Error::invalid_argument(message, "action", question.action)
    })?;
    let scope = single_action.unwrap_or(needs::main(kind, None)).scope;
    let (name, key) = resource(&question, scope)?;
    let mut request = Request::internal("explain", "", Timestamp::from_ms(metadata.now_ms()));
    request.principal = question.principal.clone();
    request.facts = facts(kind, &question);
    let parsed = name
        .filter(|_| scope != Scope::NewBucket)
        .map(BucketName::parse_addressed)
        .transpose()?;
    if let Some(parsed) = &parsed {
        kind.check_alias(parsed)?;
        let context = metadata.request_context(None, Some(parsed.as_str())).await;
        let found = context.map_err(metadata_failure)?.bucket;
        request.bucket = Some(found.ok_or_else(|| S3Error::no_such_bucket(parsed))?);
    }
    let name = parsed.as_ref().map(BucketName::as_str).or(name);
    let point = parsed.as_ref().and_then(BucketName::point);
    let version = match (&request.bucket, key) {
        (Some(bucket), Some(key)) => {
            version(metadata, (bucket, point), key, question.version_id).await?
        }
        _ => None,
    };
    let mut check = Check::new(&request, name, key, question.version_id);
    check.bucket = request.bucket.as_deref();
    if scope == Scope::Version {
        check = check.with_stored_version(
            version
                .as_ref()
                .map_or(VersionLookup::Missing, VersionLookup::Version),
        );
    }
    let mut needed_actions: Vec<Need> = match single_action {
        Some(need) => vec![need],
        None => needs::all(kind, question.version_id, &request.facts).collect(),
    };
    if point.is_some() && needed_actions[0].action != needs::READ_HISTORY {
        needed_actions.push(needed_actions[0].on_past_state());
    }
    let mut steps: Vec<AuditDecision> = needed_actions
        .into_iter()
        .map(|need| step(&check, need))
        .collect();
    if let (Some(bucket), Some(key), VersionLookup::Missing, None) =
        (check.bucket, key, check.stored, single_action)
        && steps.iter().all(|step| step.allowed)
    {
        let version_id = question.version_id;
        steps.extend(missing_object(
            &request,
            Object {
                bucket,
                point,
                key,
                version_id,
            },
        ));
    }
    let history_warning = match request.bucket.as_ref().zip(key) {
        Some((found, key)) if scope == Scope::Version => {
            let warning = super::past::warning(metadata, (&found.bucket, point), key);
            warning.await.map_err(metadata_failure)?
        }
        _ => None,
    };
    Ok(Explanation {
        history_warning,
        allowed: steps.iter().all(|step| step.allowed),
        steps,
    })
}

/// Resolves `question.action` to an operation. If it names an IAM action and not an operation, also
/// returns that action.
fn resolve(question: &Question<'_>) -> Option<(OperationKind, Option<Need>)> {
    let name = question.action;
    if [needs::READ_HISTORY, "ReadHistory"]
        .iter()
        .any(|it| it.eq_ignore_ascii_case(name))
    {
        let kind = match question.key {
            Some(_) => OperationKind::GetObject,
            None => OperationKind::ListObjects,
        };
        return Some((kind, Some(needs::main(kind, None).on_past_state())));
    }
    let mut kinds = OperationKind::ALL.iter().copied();
    match kinds.find(|kind| kind.name().eq_ignore_ascii_case(name)) {
        Some(OperationKind::DeleteObjects) => Some((OperationKind::DeleteObject, None)),
        Some(OperationKind::GetObjects) => Some((OperationKind::GetObject, None)),
        Some(kind) => Some((kind, None)),
        None => {
            let found = ["", "s3:", "holdfast:"]
                .iter()
                .find_map(|service| needs::of_action(&format!("{service}{name}")));
            found.map(|(kind, need)| (kind, Some(need)))
        }
    }
}

/// Returns the bucket and key that an action of this scope applies to.
fn resource<'q>(
    question: &Question<'q>,
    scope: Scope,
) -> Result<(Option<&'q str>, Option<&'q str>), S3Error> {
    let missing_argument =
        |message: &'static str| S3Error::invalid_argument(message, "action", question.action);
    match (scope, question.bucket, question.key) {
        (Scope::Account, ..) => Ok((None, None)),
        (_, None, _) => Err(missing_argument(
            "This action needs a bucket: give s3://BUCKET.",
        )),
        (Scope::Bucket | Scope::NewBucket, bucket, _) => Ok((bucket, None)),
        (_, _, None) => Err(missing_argument(
            "This action needs an object: give s3://BUCKET/KEY.",
        )),
        (_, bucket, key) => Ok((bucket, key)),
    }
}

/// Builds the `Facts` (headers and parameters) of the hypothetical request. Condition keys such as
/// `s3:x-amz-acl` also become headers, because headers can require further actions. For a listing,
/// `question.key` is used as the prefix.
fn facts(kind: OperationKind, question: &Question<'_>) -> Facts {
    let mut headers = HeaderMap::new();
    for (key, value) in question.conditions {
        let key = key.to_ascii_lowercase();
        let name = key.strip_prefix("s3:").map(str::parse::<HeaderName>);
        if let (Some(Ok(name)), Ok(value)) = (name, HeaderValue::from_bytes(value.as_bytes())) {
            headers.insert(name, value);
        }
    }
    headers.insert(AUTHORIZATION, HeaderValue::from_static("AWS4-HMAC-SHA256"));
    let mut facts = Facts::new(kind, Headers::unchecked(headers), Query::default());
    for (key, value) in question.conditions {
        if let Some((name, tag)) = key.split_once('/')
            && name.eq_ignore_ascii_case("s3:RequestObjectTag")
        {
            facts.tags.insert(tag.to_owned(), value.clone());
        }
    }
    facts.region = Some(question.region.into());
    facts.is_like_minio = question.is_like_minio;
    facts.document = Some(Default::default());
    facts.condition_overrides = question.conditions.iter().cloned().collect();
    let is_given = |(key, _): &(String, String)| key.eq_ignore_ascii_case("s3:prefix");
    if let Some(prefix) = question.key
        && needs::action_of(kind).starts_with(needs::LIST_BUCKET)
        && !question.conditions.iter().any(is_given)
    {
        facts.condition_overrides = facts.condition_overrides.with("s3:prefix", prefix);
    }
    facts
}

async fn version(
    metadata: &Metadata,
    (context, point): (&BucketContext, Option<&Point>),
    key: &str,
    version_id: Option<&str>,
) -> Result<Option<Version>, S3Error> {
    let exact = |id: &str| VersionSelector::Exact(VersionId(id.to_owned()));
    let selector = version_id.map_or(VersionSelector::Current, exact);
    let (bucket, key) = (&context.bucket, key.as_bytes());
    let found = if point.is_some() || bucket.mode.is_fork() {
        match metadata
            .find_at(bucket, point, key, None, Detail::Plain)
            .await
        {
            Ok(found) if version_id.is_some_and(|id| id != found.version.version_id.0) => {
                return Ok(None);
            }
            found => found.map(|it| it.version),
        }
    } else {
        metadata.version(bucket.id, key, &selector).await
    };
    match found {
        Ok(version) => Ok(Some(version).filter(|it| !it.is_delete_marker)),
        Err(MetadataError::NoSuchKey | MetadataError::NoSuchVersion) => Ok(None),
        Err(MetadataError::History(error)) => {
            Err(S3Error::message(ErrorCode::NoSuchBucket, error.to_string()))
        }
        Err(error) => Err(metadata_failure(error)),
    }
}

/// Returns the denied step that makes the response for a missing object 403 instead of 404, if any.
fn missing_object(request: &Request, object: Object<'_>) -> Option<AuditDecision> {
    authorize_missing(request, object).err()?;
    let need = Need {
        action: needs::LIST_BUCKET,
        scope: Scope::Bucket,
    };
    let listing = Check::listing(request, object);
    let mut step = match step(&listing, need) {
        listed if listed.allowed && object.point.is_some() => step(&listing, need.on_past_state()),
        refused => refused,
    };
    step.reason = format!(
        "the object does not exist, which is reported only to a caller who may list it: {}",
        step.reason
    );
    Some(step)
}

/// Returns why the bucket's settings refuse the ACL in the request's headers, if they do.
fn refused_acl(check: &Check<'_>, need: Need) -> Option<&'static str> {
    let (facts, bucket) = (&check.request.facts, check.bucket?);
    let sets_acl = facts.creates_object()
        || matches!(
            facts.operation(),
            OperationKind::PutObjectAcl | OperationKind::PutBucketAcl
        );
    if !sets_acl || need.action != needs::main(facts.operation(), check.version_id).action {
        None
    } else if !uses_acls(bucket) {
        (facts.grants_to_others() && !(facts.is_like_minio && facts.creates_object()))
            .then_some("the bucket has ACLs disabled (BucketOwnerEnforced)")
    } else {
        (bucket.access.block.block_public_acls && facts.grants_to_public()).then_some(
            "the ACL is public, and BlockPublicAcls is on in the bucket's public access block",
        )
    }
}

fn step(check: &Check<'_>, need: Need) -> AuditDecision {
    let (outcome, reason) = check.decide(need, check.resource(), |it| {
        match !it.is_allowed() && check.is_implied(need, &it) {
            true => (
                Outcome::Allowed,
                "as at MinIO, this request needs no Allow of it".to_owned(),
            ),
            false => (it.outcome, it.explanation()),
        }
    });
    let (allowed, reason) = if need == needs::main(OperationKind::ListBuckets, None)
        && check.request.is_legacy_limited_key()
    {
        (
            true,
            "a limited key can list the buckets that are within its limit".to_owned(),
        )
    } else if !check.passes(outcome) {
        (false, reason)
    } else if let Some(reason_for_refusal) = check.backup_refusal(need.action, need.scope) {
        (false, reason_for_refusal.to_owned())
    } else if let Err(refused) = released_keys::check_head(check.request) {
        (false, refused.text().to_owned())
    } else if let Some(refused) = refused_acl(check, need) {
        (false, refused.to_owned())
    } else if outcome == Outcome::DependsOnObject {
        (
            true,
            "it is allowed for an upload whose creation was allowed".to_owned(),
        )
    } else {
        (true, reason)
    };
    AuditDecision {
        action: need.action.to_owned(),
        resource: check.resource().to_owned(),
        allowed,
        reason,
    }
}
