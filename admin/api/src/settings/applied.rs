//! The API for the record of applied cluster files.
//!
//! `holdfast admin apply` saves the value that it last set for each setting, under a name such as
//! `bucket/films/policy`. The next run compares with it to detect manual changes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;

endpoints! {
    /// Shows what `holdfast admin apply` last set.
    GetApplied: GET "/admin/v1/applied",
        () => AppliedView;
    /// Records what `holdfast admin apply` has set.
    ChangeApplied: PATCH "/admin/v1/applied",
        AppliedChange => AppliedView;
}

/// `GET /admin/v1/applied`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AppliedView {
    /// The applied values by setting, such as `bucket/films/policy`.
    pub applied: BTreeMap<String, String>,
}

/// The body of `PATCH /admin/v1/applied`: other entries are not changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct AppliedChange {
    /// The new values; `null` removes an entry.
    pub applied: BTreeMap<String, Option<String>>,
}
