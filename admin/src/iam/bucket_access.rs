//! Handlers that publish prefixes of a bucket, and replace its bucket policy. To *publish* a prefix
//! is to let anonymous clients read its objects. It takes one statement in the bucket policy, which
//! [`Parts`] keeps apart from the rest.
//!
//! The policy and the public access block change in one transaction, and only if neither has
//! changed since they were read. Of the block's four flags, only the two that concern policies are
//! touched.

use std::sync::Arc;

use holdfast_admin_api::api;
use holdfast_admin_api::iam::bucket_access::{BucketAccessRequest, BucketAccessView};
use holdfast_identity::{
    AccessPolicy, CHANGE_AUDIT_LOG, Conditions, Grantee, Identity, Lookup, PolicyKind, Principal,
    PublicAccessBlock, Query, arn, evaluate,
};
use holdfast_metadata::MetadataError;
use holdfast_metadata::identity::{BucketAccessChange, BucketContext};
use holdfast_s3::name::BucketName;
use http::StatusCode;

use super::published::Parts;
use crate::catalog::Catalog;
use crate::http::access::Caller;
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, handlers};

handlers!(Catalog: show, change);

/// Maximum number of attempts. Each failed attempt means that another change of the same bucket
/// committed.
const MAX_ATTEMPTS: usize = 8;

async fn show(catalog: &Catalog, call: &Call<api::GetBucketAccess>) -> Reply<BucketAccessView> {
    let bucket = context(catalog, &call.params.bucket).await?;
    authorize(catalog, call.caller()?, &bucket, "s3:GetBucketPolicy").await?;
    let parts = stored_policy(&bucket)?;
    Ok(BucketAccessView {
        policy: parts.rest.as_ref().map(ToString::to_string),
        ..view(&bucket, &parts, bucket.access.block)
    })
}

async fn change(
    catalog: &Catalog,
    call: &Call<api::ChangeBucketAccess>,
) -> Reply<BucketAccessView> {
    let (name, request, caller) = (call.params.bucket.as_str(), call.body()?, call.caller()?);
    for _ in 0..MAX_ATTEMPTS {
        let bucket = context(catalog, name).await?;
        authorize(catalog, caller, &bucket, "s3:PutBucketPolicy").await?;
        let old = stored_policy(&bucket)?;
        let new = edited_policy(&bucket, &old, &request)?;
        let block = public_access_block_after(&bucket, &old, &new, &request)?;
        let mut result = view(&bucket, &new, block);
        if let Some(text) = request.policy.as_deref().filter(|it| !it.is_empty()) {
            result.warnings = check(catalog, caller, &bucket, text).await?;
        }
        if new == old && block == bucket.access.block {
            return Ok(result);
        }
        if block != bucket.access.block {
            authorize(catalog, caller, &bucket, "s3:PutBucketPublicAccessBlock").await?;
        }
        let text = new.join(name)?;
        if text.is_none() {
            authorize(catalog, caller, &bucket, "s3:DeleteBucketPolicy").await?;
        }
        let steps = steps(&bucket, text, block, new.rest == old.rest);
        match catalog
            .metadata
            .change_bucket_access(bucket.bucket.id, steps)
            .await
        {
            Ok(()) => {
                let (caller, published) = (&caller.identity.access_key_id, &result.published);
                tracing::info!(bucket = name, caller, ?published, "changed a bucket policy");
                return Ok(result);
            }
            Err(MetadataError::IamConflict) => {}
            Err(MetadataError::Refused(cause)) => {
                return Err(AdminError::invalid(cause.to_string()));
            }
            Err(error) => return Err(error.into()),
        }
    }
    Err(AdminError::conflict(format!(
        "the policy of bucket {name} was changed concurrently; repeat the request"
    )))
}

/// Applies the further checks of PutBucketPolicy to a policy that is known to parse, and returns
/// its warnings.
async fn check(
    catalog: &Catalog,
    caller: &Caller,
    bucket: &BucketContext,
    text: &str,
) -> Reply<Vec<String>> {
    let policy = AccessPolicy::parse_stored(text, PolicyKind::Bucket);
    let facts = catalog
        .policy_checker(caller, bucket.access.owner.id)
        .facts(&policy)
        .await?;
    let checked = policy.check_new_denies(bucket.access.policy.as_deref(), &facts);
    checked.map_err(|error| {
        AdminError::new(
            StatusCode::BAD_REQUEST,
            "MalformedPolicy",
            error.to_string(),
        )
    })?;
    Ok(policy
        .warnings(&facts)
        .iter()
        .map(ToString::to_string)
        .collect())
}

/// Returns the policy that results from applying `request` to `old`.
fn edited_policy(
    bucket: &BucketContext,
    old: &Parts,
    request: &BucketAccessRequest,
) -> Reply<Parts> {
    let name = &bucket.bucket.name;
    if bucket.holds_backups && !request.publish.is_empty() {
        return Err(AdminError::invalid(format!(
            "bucket {name} is used for metadata backups, so it can't be published; use another bucket"
        )));
    }
    let mut new = old.clone();
    match request.policy.as_deref() {
        None => {}
        Some("") => new.rest = None,
        Some(text) => {
            let given = Parts::split(name, text)?;
            if !given.prefixes.is_empty() {
                return Err(AdminError::invalid(
                    "the policy has the statement HoldfastPublish; remove it, and publish its prefixes instead",
                ));
            }
            (new.rest, new.has_invisible_chars) = (given.rest, given.has_invisible_chars);
        }
    }
    for prefix in &request.unpublish {
        if !new.prefixes.remove(prefix) {
            return Err(AdminError::not_found(format!(
                "the prefix {prefix:?} of bucket {name} was not published as such; the published prefixes are {:?}",
                Vec::from_iter(&old.prefixes)
            )));
        }
    }
    if request.unpublish_all {
        new.prefixes.clear();
    }
    new.prefixes.extend(request.publish.iter().cloned());
    Ok(new)
}

/// Returns the public access block after the change. Publishing lifts the block on public policies.
/// Unpublishing the last prefix restores it, unless another statement is public.
fn public_access_block_after(
    bucket: &BucketContext,
    old: &Parts,
    new: &Parts,
    request: &BucketAccessRequest,
) -> Reply<PublicAccessBlock> {
    let block = bucket.access.block;
    let with_policy_block = |is_on| PublicAccessBlock {
        block_public_policy: is_on,
        restrict_public_buckets: is_on,
        ..block
    };
    if request.publish.is_empty() {
        let removes_last_prefix = !old.prefixes.is_empty() && new.prefixes.is_empty();
        return Ok(if removes_last_prefix && !new.is_rest_public() {
            with_policy_block(true)
        } else {
            block
        });
    }
    let is_rest_blocked =
        block.restrict_public_buckets || (block.block_public_policy && new.rest != old.rest);
    if is_rest_blocked && new.is_rest_public() {
        return Err(AdminError::invalid(format!(
            "the policy of bucket {} has other public statements, which publishing would put into effect; remove \
             them, or lift the public access block yourself",
            bucket.bucket.name
        )));
    }
    Ok(with_policy_block(false))
}

/// Returns the steps of the transaction that stores the policy `text` and the public access
/// `block`. They are ordered so that the block does not refuse the policy. `keeps_rest` says that
/// only published prefixes change.
fn steps(
    bucket: &BucketContext,
    text: Option<String>,
    block: PublicAccessBlock,
    keeps_rest: bool,
) -> BucketAccessChange {
    let old = bucket.access.block;
    // Lift the block on public policies while only the prefixes change. Otherwise it would refuse
    // to unpublish a prefix, because the policy's other public statements stay.
    let interim = PublicAccessBlock {
        block_public_policy: block.block_public_policy && !keeps_rest,
        ..block
    };
    let policy = bucket.policy_text.clone();
    let mut steps = vec![BucketAccessChange::Expect { policy, block: old }];
    steps.extend((interim != old).then_some(BucketAccessChange::Block(Some(interim))));
    steps.push(BucketAccessChange::Policy(text));
    steps.extend((block != interim).then_some(BucketAccessChange::Block(Some(block))));
    BucketAccessChange::All(steps)
}

fn view(bucket: &BucketContext, parts: &Parts, block: PublicAccessBlock) -> BucketAccessView {
    let access = &bucket.access;
    let has_acls = access.ownership != holdfast_identity::ObjectOwnership::BucketOwnerEnforced;
    let public_object_acls = has_acls && !block.ignore_public_acls;
    let grants = access.acl.grants.iter().filter_map(|grant| {
        let grantee = match &grant.grantee {
            Grantee::AllUsers if public_object_acls => "everyone".to_owned(),
            Grantee::AuthenticatedUsers if public_object_acls => "every account".to_owned(),
            Grantee::Account(it) if has_acls && it.id != access.owner.id => {
                format!("account {}", it.id)
            }
            _ => return None,
        };
        Some(format!("{} for {grantee}", grant.permission))
    });
    BucketAccessView {
        acl_grants: grants.collect(),
        published: parts.prefixes.iter().cloned().collect(),
        blocked: block.restrict_public_buckets && !parts.prefixes.is_empty(),
        may_be_denied: parts.may_be_denied(&bucket.bucket.name),
        otherwise_public: (parts.is_rest_public() && !block.restrict_public_buckets)
            || (public_object_acls && access.acl.is_public()),
        public_object_acls,
        policy: None,
        warnings: Vec::new(),
    }
}

fn stored_policy(bucket: &BucketContext) -> Reply<Parts> {
    let split = |text| Parts::split(&bucket.bucket.name, text);
    bucket
        .policy_text
        .as_deref()
        .map_or_else(|| Ok(Parts::default()), split)
}

pub(crate) async fn context(catalog: &Catalog, name: &str) -> Reply<Arc<BucketContext>> {
    let missing = || AdminError::not_found(format!("there is no bucket {name}"));
    BucketName::parse(name).map_err(|_| missing())?;
    let context = catalog.metadata.request_context(None, Some(name)).await?;
    context.bucket.ok_or_else(missing)
}

/// Requires the right to change the audit log, if the bucket holds it.
pub(crate) async fn guard_audit_log(catalog: &Catalog, caller: &Caller, name: &str) -> Reply<()> {
    if caller.identity.is_cluster_root() || BucketName::parse(name).is_err() {
        return Ok(());
    }
    let context = catalog.metadata.request_context(None, Some(name)).await?;
    match context.bucket.filter(|it| it.access.holds_audit_log) {
        Some(bucket) => authorize(catalog, caller, &bucket, CHANGE_AUDIT_LOG).await,
        None => Ok(()),
    }
}

/// Returns the identity with which the caller acts on a bucket. In another account an administrator
/// acts as that account's root.
pub(crate) async fn acting_identity(
    catalog: &Catalog,
    caller: &Caller,
    bucket: &BucketContext,
) -> Reply<Arc<Identity>> {
    let owner = &bucket.access.owner;
    if owner.id == caller.identity.account.id {
        return Ok(Arc::clone(&caller.identity));
    }
    catalog
        .iam_session(caller, Some(&owner.id.to_string()))
        .await?;
    Ok(Arc::new(Identity::root(owner.clone(), "")))
}

/// The condition keys of a caller's request on a bucket.
struct BucketConditions<'a>(&'a Caller, &'a BucketContext);

impl Conditions for BucketConditions<'_> {
    fn get(&self, key: &str) -> Lookup<'_> {
        Lookup::bucket_tag(&self.1.tags, key).unwrap_or_else(|| self.0.get(key))
    }
}

/// Authorizes `action` on a bucket as for an S3 request of the [`acting_identity`].
pub(crate) async fn authorize(
    catalog: &Catalog,
    caller: &Caller,
    bucket: &BucketContext,
    action: &str,
) -> Reply<()> {
    let name = &bucket.bucket.name;
    if bucket.holds_backups && !caller.identity.is_cluster_root() {
        return Err(AdminError::denied(format!(
            "bucket {name} is used for metadata backups; use a root key of the first account"
        )));
    }
    let identity = acting_identity(catalog, caller, bucket).await?;
    let (principal, resource) = (Principal::Signed(identity), arn::bucket(name));
    let conditions = BucketConditions(caller, bucket);
    let query = Query {
        principal: &principal,
        action,
        resource: &resource,
        bucket: Some(&bucket.access),
        object: None,
        conditions: &conditions,
    };
    let decision = evaluate(&query);
    if decision.is_allowed() {
        return Ok(());
    }
    let message = decision.with_address_note(decision.client_message(), caller.unknown_client());
    Err(AdminError::denied(message))
}
