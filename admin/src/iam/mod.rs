//! Accounts, users, groups, roles, policies, keys and sessions, access to buckets, and explanations of decisions.
//!
//! The IAM service of the gateway validates and authorizes every call, as it does for the AWS IAM API. A caller
//! therefore needs the route's `admin:` action and the `iam:` actions of the calls that the route makes.

pub(crate) mod account_limits;
pub(crate) mod bucket_access;
pub(crate) mod changes;
pub(crate) mod directory_check;
pub(crate) mod entities;
pub(crate) mod explain;
pub(crate) mod keys;
mod published;
pub(crate) mod roles;
pub(crate) mod sessions;

use std::sync::Arc;

use holdfast_iam::{Connection, Iam, IamError, Page, PageRequest, PolicyChecker, Session};
use holdfast_identity::AccountId;

use crate::catalog::Catalog;
use crate::http::access::Caller;
use crate::http::error::AdminError;
use crate::http::route::Reply;

impl Catalog {
    /// Returns the checker for the policies of `account`.
    fn policy_checker<'a>(&'a self, caller: &'a Caller, account: AccountId) -> PolicyChecker<'a> {
        PolicyChecker {
            metadata: &self.metadata,
            region: Some(self.facts.first_region.as_str()),
            account,
            reader: Some(&caller.identity),
        }
    }

    /// Returns the caller's IAM session in `account`, which is a name or an id. The default is the
    /// caller's own account.
    pub(crate) async fn iam_session(
        &self,
        caller: &Caller,
        account: Option<&str>,
    ) -> Reply<Session> {
        // Refuse a caller whose address and transport are unknown. The IAM service would assume
        // plain HTTP, and could evaluate policy conditions wrongly.
        let origin = match caller.origin {
            None if !caller.identity.is_cluster_root() => {
                return Err(AdminError::denied(
                    "the address of the client is unknown, so policies can't be evaluated; use a root key",
                ));
            }
            origin => origin,
        };
        let connection = Connection {
            source: origin.and_then(|origin| origin.client()),
            unknown_client: caller.unknown_client(),
            is_secure: origin.is_some_and(|origin| origin.is_tls),
            user_agent: None,
            referer: None,
            trail: Arc::new(caller.trail.clone()),
        };
        let session = Iam::new(self.metadata.clone(), Arc::clone(&self.clock))
            .with_issuers(Arc::clone(&self.issuers))
            .with_region(self.facts.first_region.clone())
            .with_root_key(&self.facts.root_access_key)
            .session(Arc::clone(&caller.identity), connection);
        match account {
            Some(account) => Ok(session.in_account(account).await?),
            None => Ok(session),
        }
    }
}

/// Returns the page request for a list that IAM's limits keep within one page.
fn single_page() -> PageRequest {
    PageRequest {
        max_items: Some(1000),
        ..PageRequest::default()
    }
}

fn map_page<T>(page: Page<T>, name: impl Fn(T) -> String) -> Page<String> {
    Page {
        items: page.items.into_iter().map(name).collect(),
        marker: page.marker,
    }
}

impl From<IamError> for AdminError {
    fn from(error: IamError) -> Self {
        match error {
            IamError::Metadata(error) => error.into(),
            other => Self::new(other.status(), other.code(), other.to_string()),
        }
    }
}
