//! A bucket's default read mode.

use holdfast_metadata::ReadMode;
use serde::{Deserialize, Serialize};

use crate::Admin;
use crate::error::AdminError;
use crate::route::{Answered, Asked, Route, ok, routes};

pub(crate) const ROUTES: &[Route] = routes![
    GET "/admin/v1/buckets/{bucket}/read-mode" => show,
    PUT "/admin/v1/buckets/{bucket}/read-mode" => set,
];

/// The mode of the reads that don't ask for one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReadModeView {
    /// `strong`, `session`, `bounded=5s` or `local`.
    pub mode: String,
}

async fn show(admin: &Admin, asked: &Asked) -> Answered {
    let mode = admin.metadata.read_mode(asked.at("bucket")).await?;
    ok(&ReadModeView {
        mode: mode.to_string(),
    })
}

async fn set(admin: &Admin, asked: &Asked) -> Answered {
    let (bucket, ReadModeView { mode }) = (asked.at("bucket"), asked.body()?);
    let parsed = mode.parse::<ReadMode>();
    let mode = parsed.map_err(|error| AdminError::invalid(format!("`{mode}` is {error}")))?;
    admin.metadata.set_read_mode(bucket, mode).await?;
    tracing::info!(bucket, %mode, "a bucket's read mode was set");
    show(admin, asked).await
}
