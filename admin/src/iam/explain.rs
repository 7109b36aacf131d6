//! Explains why an S3 request would be allowed or denied.

use std::sync::Arc;

use holdfast_admin_api::api;
use holdfast_admin_api::iam::explain::{ExplainRequest, ExplanationStep, ExplanationView};
use holdfast_gateway::access::{self, Question};
use holdfast_iam::{IamError, PageRequest, PolicyChecker, Session, SessionSelector};
use holdfast_identity::{Identity, Principal};
use holdfast_s3::name::BucketName;

use crate::catalog::Catalog;
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, handlers};

handlers!(Catalog: explain);

async fn explain(catalog: &Catalog, call: &Call<api::ExplainAccess>) -> Reply<ExplanationView> {
    let request: ExplainRequest = call.body()?;
    let account = call.params.account.as_deref();
    let session = catalog.iam_session(call.caller()?, account).await?;
    let principal = principal(catalog, &session, &request.principal).await?;
    let name = principal
        .identity()
        .map_or_else(|| "anonymous".to_owned(), Identity::arn);
    let question = Question {
        principal: principal.clone(),
        region: catalog.facts.first_region.as_str(),
        is_like_minio: catalog.operations.is_like_minio()
            || crate::settings::gateways::minio_compat(&catalog.metadata).await?,
        action: &request.action,
        bucket: request.bucket.as_deref(),
        key: request.key.as_deref(),
        version_id: request.version_id.as_deref(),
        conditions: &request.conditions,
    };
    let found = access::explain(&catalog.metadata, question).await?;
    let mut warnings =
        policy_warnings(catalog, &session, &principal, request.bucket.as_deref()).await?;
    warnings.extend(found.history_warning);
    let steps = found.steps.into_iter().map(|step| ExplanationStep {
        action: step.action,
        resource: step.resource,
        allowed: step.allowed,
        reason: step.reason,
    });
    Ok(ExplanationView {
        principal: name,
        allowed: found.allowed,
        steps: steps.collect(),
        warnings,
    })
}

/// Returns the warnings about the principal's policies, and about the bucket's policy if the caller
/// has access to the bucket's account.
async fn policy_warnings(
    catalog: &Catalog,
    session: &Session,
    principal: &Principal,
    bucket: Option<&str>,
) -> Reply<Vec<String>> {
    let name = bucket.and_then(|it| BucketName::parse_addressed(it).ok());
    let context = catalog
        .metadata
        .request_context(None, name.as_ref().map(BucketName::as_str))
        .await?;
    let mut policies = Vec::new();
    if let Some(identity) = principal.identity() {
        policies.extend(identity.own_policies().map(|it| (identity.account.id, it)));
    }
    if let Some(access) = context.bucket.as_ref().map(|it| &it.access)
        && let Some(policy) = access.policy.as_deref()
        && (access.owner.id == session.account()
            || session
                .in_account(&access.owner.id.to_string())
                .await
                .is_ok())
    {
        policies.push((access.owner.id, ("the bucket policy", policy)));
    }
    let mut warnings = Vec::new();
    for (account, (source, policy)) in policies {
        let checker = PolicyChecker {
            account,
            ..session.policy_checker()
        };
        let facts = checker.facts(policy).await?;
        warnings.extend(
            policy
                .warnings(&facts)
                .iter()
                .map(|it| format!("{source}: {it}")),
        );
    }
    Ok(warnings)
}

async fn principal(catalog: &Catalog, session: &Session, text: &str) -> Reply<Principal> {
    if text == "anonymous" {
        return Ok(Principal::Anonymous);
    }
    let (kind, name) = text
        .split_once(':')
        .map_or((None, text), |(kind, name)| (Some(kind), name));
    let kind_allows = |wanted: &str| kind.is_none_or(|kind| kind == wanted);
    let mut found = None;
    if kind_allows("user")
        && let Some(user) = optional(session.get_user(name).await)?
    {
        found = catalog
            .metadata
            .user_identity(&user.id)
            .await?
            .map(Arc::new);
    }
    if found.is_none() && kind_allows("key") {
        found = key_identity(catalog, session, name).await?;
    }
    if found.is_none()
        && kind_allows("account")
        && let Some(it) = optional(session.get_account(name).await)?
    {
        found = Some(Arc::new(Identity::root(it.account(), "")));
    }
    if found.is_none() && kind_allows("role") {
        found = match session.role_identity(name).await {
            // The name had no `role:` prefix, so it may just be mistyped. A caller who may not read
            // roles should then get "not found" instead of "access denied".
            Err(IamError::AccessDenied(_)) if kind.is_none() => None,
            role => optional(role)?,
        };
    }
    let found = found.ok_or_else(|| {
        AdminError::not_found(format!(
            "`{text}` is not a user or role of account {}, an access key or an account; for a user of another account, \
             name that account",
            session.account()
        ))
    })?;
    session.in_account(&found.account.id.to_string()).await?;
    Ok(Principal::Signed(found))
}

async fn key_identity(
    catalog: &Catalog,
    session: &Session,
    id: &str,
) -> Reply<Option<Arc<Identity>>> {
    // Text that can't be a key's id, such as a NUL, must not reach the database.
    if id.contains(char::is_control) {
        return Ok(None);
    }
    let Some(key) = catalog.metadata.key(id).await? else {
        return session_identity(catalog, session, id).await;
    };
    let in_account = session.in_account(&key.account.to_string()).await?;
    in_account.access_key_last_used(id).await?;
    match catalog
        .metadata
        .request_context(Some(id), None)
        .await?
        .caller
    {
        Some(caller) => Ok(Some(Arc::clone(&caller.identity))),
        None => Err(AdminError::invalid(format!(
            "access key {id} {}, so every request with it is refused",
            if key.disabled {
                "is disabled"
            } else {
                "has expired"
            }
        ))),
    }
}

async fn session_identity(
    catalog: &Catalog,
    iam: &Session,
    id: &str,
) -> Reply<Option<Arc<Identity>>> {
    let Some(caller) = catalog
        .metadata
        .request_context(Some(id), None)
        .await?
        .caller
    else {
        return Ok(None);
    };
    let selector = SessionSelector {
        access_key: Some(id),
        ..SessionSelector::default()
    };
    let in_account = iam
        .in_account(&caller.identity.account.id.to_string())
        .await?;
    in_account
        .list_sessions(selector, &PageRequest::default())
        .await?;
    Ok(Some(Arc::clone(&caller.identity)))
}

fn optional<T>(result: Result<T, IamError>) -> Reply<Option<T>> {
    match result {
        Ok(found) => Ok(Some(found)),
        Err(IamError::NoSuchEntity(_) | IamError::Validation(_)) => Ok(None),
        Err(error) => Err(error.into()),
    }
}
