//! The API for grants. A *grant* lets an account name a webhook, or one remote bucket of a link, in
//! the rules of its buckets.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;

endpoints! {
    /// Grants accounts a webhook, or withdraws such grants.
    ChangeWebhookGrants(webhook): POST "/admin/v1/webhooks/{webhook}/grants",
        GrantChange => GrantsView, all_rights();
    /// Grants accounts remote buckets of a link, or withdraws such grants.
    ChangeLinkGrants(name): POST "/admin/v1/links/{name}/grants",
        GrantChange => GrantsView, all_rights();
}

/// An account that may name a webhook, or one remote bucket of a link, in its buckets' rules.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GrantView {
    /// The account's name. A request may give its id instead.
    pub account: String,
    /// The bucket at the link. A webhook's grant has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remote_bucket: Option<String>,
}

impl fmt::Display for GrantView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.remote_bucket {
            Some(bucket) => write!(f, "{bucket} to account {}", self.account),
            None => write!(f, "to account {}", self.account),
        }
    }
}

/// A change of the grants of one webhook or link. It is made completely or not at all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct GrantChange {
    /// The grants to withdraw. One that a rule uses is refused.
    pub withdraw: Vec<GrantView>,
    /// The grants to add afterwards.
    pub add: Vec<GrantView>,
}

/// All grants of one webhook or link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GrantsView {
    /// By remote bucket and account.
    pub grants: Vec<GrantView>,
}
