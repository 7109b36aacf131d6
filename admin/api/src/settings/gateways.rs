//! The API for the settings that all gateways share.

use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;

endpoints! {
    /// Shows the settings that all gateways share.
    GetGatewaySettings: GET "/admin/v1/gateway-settings",
        () => GatewaySettingsView;
    /// Changes the settings that all gateways share.
    SetGatewaySettings: PUT "/admin/v1/gateway-settings",
        GatewaySettingsView => GatewaySettingsView;
}

/// Gateways follow a change within five seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct GatewaySettingsView {
    /// Whether gateways behave as with `--minio-compat`.
    pub minio_compat: bool,
}
