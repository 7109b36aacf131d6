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
/// Maximum number of attempts to change the record. An attempt fails only if another run has changed
/// the record since it was read.
const MAX_ATTEMPTS: usize = 100;

async fn show(catalog: &Catalog, _: &Call<api::GetApplied>) -> Reply<AppliedView> {
    parse(catalog.metadata.setting(SETTING).await?.as_deref())
}

async fn change(catalog: &Catalog, call: &Call<api::ChangeApplied>) -> Reply<AppliedView> {
    let change: AppliedChange = call.body()?;
    for _ in 0..MAX_ATTEMPTS {
        let stored = catalog.metadata.setting(SETTING).await?;
        let mut record = parse(stored.as_deref())?;
        for (name, value) in change.applied.clone() {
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
        let expected = stored.unwrap_or_default();
        if catalog
            .metadata
            .swap_setting(SETTING, &expected, &text)
            .await?
        {
            return Ok(record);
        }
    }
    Err(AdminError::unavailable(
        "other runs of `apply` keep changing the record of applied settings: run this one again",
    ))
}

fn parse(stored: Option<&str>) -> Reply<AppliedView> {
    let applied = serde_json::from_str(stored.unwrap_or("{}")).map_err(|error| {
        AdminError::internal(format!(
            "can't read the record of applied settings: {error}"
        ))
    })?;
    Ok(AppliedView { applied })
}
