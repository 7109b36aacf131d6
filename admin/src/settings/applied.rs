//! Stores the values that `holdfast admin apply` last applied. The command uses this record to
//! detect later manual changes and leave them in place. The server only stores the record and never
//! acts on it.

use holdfast_admin_api::api;
use holdfast_admin_api::settings::applied::{AppliedChange, AppliedView};

use crate::catalog::Catalog;
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, handlers};

handlers!(Catalog: show, change);

const SETTING: &str = "applied";
/// Maximum size of the record, which is one value in the metadata. A thousand nodes and ten
/// thousand buckets fit.
const MAX_BYTES: usize = 1 << 20;

async fn show(catalog: &Catalog, _: &Call<api::GetApplied>) -> Reply<AppliedView> {
    catalog.applied().await
}

async fn change(catalog: &Catalog, call: &Call<api::ChangeApplied>) -> Reply<AppliedView> {
    let change: AppliedChange = call.body()?;
    let mut record = catalog.applied().await?;
    for (name, value) in change.applied {
        match value {
            Some(value) => drop(record.applied.insert(name, value)),
            None => drop(record.applied.remove(&name)),
        }
    }
    let text = serde_json::to_string(&record.applied)
        .map_err(|error| AdminError::internal(error.to_string()))?;
    if text.len() > MAX_BYTES {
        return Err(AdminError::invalid(format!(
            "the record of applied settings would exceed {MAX_BYTES} bytes: manage fewer items with cluster files"
        )));
    }
    catalog.metadata.put_setting(SETTING, &text).await?;
    Ok(record)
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
