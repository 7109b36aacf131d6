//! Authorization: checks that the caller of an admin request is allowed the route's action.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::route::Route;
use holdfast_gateway::audit::Trail;
use holdfast_identity::{Conditions, Identity, Lookup, arn, builtin, covers, evaluate_identity};
use holdfast_net::server::UnknownClient;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::http::error::AdminError;
use crate::http::open::UnsignedAccess;
use crate::http::origin::Origin;

/// Admin actions apply to the whole store.
const RESOURCE: &str = "*";

/// The signer of a request, and the values of the request's condition keys.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) identity: Arc<Identity>,
    /// The client's address and transport, or `None` if unknown. If it is `None`, a Deny with a
    /// condition on either applies, and an Allow with such a condition does not.
    pub(crate) origin: Option<Origin>,
    pub(crate) now_ms: u64,
    /// The region that clients know the store by.
    pub(crate) region: String,
    /// Collects the access decisions for the audit log.
    pub(crate) trail: Trail,
}

impl Caller {
    pub(crate) fn unknown_client(&self) -> Option<UnknownClient> {
        self.origin?.unknown_client()
    }
}

impl Conditions for Caller {
    fn get(&self, key: &str) -> Lookup<'_> {
        let value = match key {
            "aws:sourceip" => self
                .origin
                .and_then(Origin::client)
                .map(|it| it.to_string()),
            "aws:securetransport" => self.origin.map(|origin| origin.is_tls.to_string()),
            "aws:requestedregion" => Some(self.region.clone()),
            "aws:currenttime" | "aws:epochtime" => Some((self.now_ms / 1000).to_string()),
            _ => return Lookup::Absent,
        };
        value.map_or(Lookup::Unknown, |value| Lookup::One(value.into()))
    }
}

/// Authorizes a request before its handler runs.
pub(crate) fn authorize(route: &Route, request: &VerifiedRequest) -> Result<(), AdminError> {
    let caller = match (&request.caller, request.unsigned_access) {
        (Some(caller), _) => caller,
        (None, UnsignedAccess::Full | UnsignedAccess::Summary) => return Ok(()),
        (None, UnsignedAccess::Signed) => {
            return Err(AdminError::denied("the request is not signed"));
        }
    };
    authorize_caller(route, caller)
}

/// The actions that the console offers to a user. The server decides again for each request.
#[derive(Debug, Serialize)]
pub struct AllowedActions {
    /// The actions of the routes that the user may call.
    admin_actions: Vec<&'static str>,
    /// Whether the user may read the usage of their own account through S3.
    may_read_usage: bool,
}

impl AllowedActions {
    /// Returns whether the user may call the routes of an `admin:` action.
    pub fn allows(&self, action: &'static str) -> bool {
        self.admin_actions.contains(&action)
    }
}

/// Returns what `identity` may do from `origin`.
pub fn allowed_actions(
    identity: &Arc<Identity>,
    origin: Origin,
    now_ms: u64,
    region: &str,
) -> AllowedActions {
    let caller = Caller {
        identity: Arc::clone(identity),
        origin: Some(origin),
        now_ms,
        region: region.to_owned(),
        trail: Trail::default(),
    };
    let allowed = api::routes()
        .filter(|route| !is_for_s3_only(identity) && authorize_caller(route, &caller).is_ok());
    let all_buckets = arn::bucket("*");
    let usage = evaluate_identity(identity, "holdfast:ReadUsage", &all_buckets, &caller);
    AllowedActions {
        admin_actions: allowed.map(|route| route.action).collect(),
        may_read_usage: usage.is_allowed(),
    }
}

/// Returns whether `identity` is a root key that was restricted by a policy of its own (a *limit*).
/// Such a key has no admin actions, whatever that policy allows.
pub(crate) const fn is_for_s3_only(identity: &Identity) -> bool {
    identity.user.is_none() && identity.key_limit.is_some()
}

fn authorize_caller(route: &Route, caller: &Caller) -> Result<(), AdminError> {
    let (identity, action) = (&*caller.identity, route.action);
    let denied = |reason: &str| AdminError::denied(format!("{}: {reason}", identity.arn()));
    let refuse = |reason: String| {
        let error = denied(&reason);
        caller.trail.refusal(action, RESOURCE, reason);
        error
    };
    if !identity.account.id.is_first() {
        return Err(refuse(format!(
            "{action} is only for the first account; use a key of that account"
        )));
    }
    let decision = evaluate_identity(identity, action, RESOURCE, caller);
    caller.trail.decision(&decision);
    if !decision.is_allowed() {
        let reason = decision.with_address_note(decision.to_string(), caller.unknown_client());
        return Err(denied(&reason));
    }
    if route.options.needs_all_rights && !has_all_rights(identity) {
        return Err(refuse(format!(
            "{action} could be used to gain any right or to lock others out, so it needs all rights; \
             use the root key, or a user with AdministratorAccess and no Deny"
        )));
    }
    Ok(())
}

pub(crate) fn has_all_rights(identity: &Identity) -> bool {
    let everything = builtin::find("AdministratorAccess");
    everything.is_some_and(|everything| covers(identity, &everything.document).is_ok())
}

/// The body and the caller of a request, as verified before routing.
#[derive(Clone)]
pub(crate) struct VerifiedRequest {
    pub(crate) body: Bytes,
    pub(crate) unsigned_access: UnsignedAccess,
    /// `None` only for a probe that needs no signature.
    pub(crate) caller: Option<Caller>,
}

impl VerifiedRequest {
    /// Parses the body as JSON.
    pub(crate) fn json<T: DeserializeOwned>(&self) -> Result<T, AdminError> {
        serde_json::from_slice(&self.body)
            .map_err(|error| AdminError::invalid(format!("the body can't be read: {error}")))
    }
}
