//! What `holdfast admin apply` brought about last: by this it knows a change that somebody made by hand
//! since then, and leaves it. The store only keeps it, and does not go by it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;
use crate::error::AdminError;
use crate::route::{Call, Reply};
use crate::{Catalog, api};

endpoints! {
    on Catalog;
    /// Shows what `holdfast admin apply` last set.
    GetApplied: GET "/admin/v1/applied",
        () => AppliedView, show;
    /// Records what `holdfast admin apply` has set.
    ChangeApplied: PATCH "/admin/v1/applied",
        AppliedChange => AppliedView, change;
}

const SETTING: &str = "applied";
/// A thousand nodes and ten thousand buckets are below. It is one value in the metadata.
const MAX_BYTES: usize = 1 << 20;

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

async fn show(catalog: &Catalog, _: &Call<api::GetApplied>) -> Reply<AppliedView> {
    catalog.applied().await
}

async fn change(catalog: &Catalog, call: &Call<api::ChangeApplied>) -> Reply<AppliedView> {
    let change: AppliedChange = call.body()?;
    let mut now = catalog.applied().await?;
    for (name, value) in change.applied {
        match value {
            Some(value) => drop(now.applied.insert(name, value)),
            None => drop(now.applied.remove(&name)),
        }
    }
    let text = serde_json::to_string(&now.applied)
        .map_err(|error| AdminError::internal(error.to_string()))?;
    if text.len() > MAX_BYTES {
        return Err(AdminError::invalid(format!(
            "the record of applied settings would exceed {MAX_BYTES} bytes: manage fewer items with cluster files"
        )));
    }
    catalog.metadata.put_setting(SETTING, &text).await?;
    Ok(now)
}

impl Catalog {
    async fn applied(&self) -> Result<AppliedView, AdminError> {
        let Some(text) = self.metadata.setting(SETTING).await? else {
            return Ok(AppliedView::default());
        };
        let applied = serde_json::from_str(&text);
        let applied = applied.map_err(|error| {
            AdminError::internal(format!(
                "can't read the record of applied settings: {error}"
            ))
        })?;
        Ok(AppliedView { applied })
    }
}
