//! Polls the `minio_compat` setting that all gateways share, so that no request has to read it.
//!
//! `holdfast admin apply` stores it in the metadata. A process that sets `minio_compat` itself
//! ignores it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdfast_admin::settings::gateways::minio_compat;
use holdfast_metadata::{Metadata, MetadataError};

use crate::start::S3Settings;

const PERIOD: Duration = Duration::from_secs(5);

pub(super) struct SharedCompat {
    pub(super) is_on: Arc<AtomicBool>,
    metadata: Metadata,
    /// The checks that the setting relaxes, as text for the log. `None` if this process sets
    /// `minio_compat` itself.
    relaxed_checks: Option<String>,
}

impl SharedCompat {
    pub(super) fn new(metadata: Metadata, settings: &S3Settings) -> Self {
        let compatible = settings.with_shared_compat.as_ref();
        Self {
            is_on: Arc::default(),
            metadata,
            relaxed_checks: compatible.map(|it| it.relaxed_for_minio().join(" ")),
        }
    }

    pub(super) async fn read(&self) -> Result<(), MetadataError> {
        let Some(relaxed_checks) = &self.relaxed_checks else {
            return Ok(());
        };
        let is_on = minio_compat(&self.metadata).await?;
        match (self.is_on.swap(is_on, Ordering::Relaxed), is_on) {
            (false, true) => tracing::info!("MinIO compatibility is on: {relaxed_checks}"),
            (true, false) => tracing::info!("MinIO compatibility is off"),
            _ => {}
        }
        Ok(())
    }

    pub(super) async fn run(self) {
        loop {
            tokio::time::sleep(PERIOD).await;
            if let Err(error) = self.read().await {
                tracing::debug!(%error, "can't read minio_compat: keeping the previous value");
            }
        }
    }
}
