//! The settings that all gateways share.

use holdfast_admin_api::api;
use holdfast_admin_api::settings::gateways::GatewaySettingsView;
use holdfast_metadata::{Metadata, MetadataError};

use crate::catalog::Catalog;
use crate::http::route::{Call, Reply, handlers};

handlers!(Catalog: show, set);

const MINIO_COMPAT: &str = "minio_compat";

/// Returns whether MinIO compatibility is on for the whole store.
///
/// # Errors
/// The errors of [`Metadata::setting`].
pub async fn minio_compat(metadata: &Metadata) -> Result<bool, MetadataError> {
    Ok(metadata.setting(MINIO_COMPAT).await?.as_deref() == Some("true"))
}

async fn show(catalog: &Catalog, _: &Call<api::GetGatewaySettings>) -> Reply<GatewaySettingsView> {
    let minio_compat = minio_compat(&catalog.metadata).await?;
    Ok(GatewaySettingsView { minio_compat })
}

async fn set(
    catalog: &Catalog,
    call: &Call<api::SetGatewaySettings>,
) -> Reply<GatewaySettingsView> {
    let settings: GatewaySettingsView = call.body()?;
    let value = settings.minio_compat.to_string();
    catalog.metadata.put_setting(MINIO_COMPAT, &value).await?;
    Ok(settings)
}
