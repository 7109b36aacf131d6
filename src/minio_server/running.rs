//! What `holdfast server` does once the store is open, beyond the work of `serve`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use holdfast_admin::{Admin, KeyPair};
use holdfast_admin_api::findings::{Finding, Severity};
use holdfast_metadata::Metadata;
use holdfast_runtime::durable;
use tokio_util::task::AbortOnDropHandle;

use super::folders::{Folders, bucket_for};
use super::takeover::Takeover;
use super::variables::Variables;
use crate::start::{Settings, buckets};

/// The file in the data folder that keeps the settings of MinIO's volume beyond its release.
pub(super) const STORED_SETTINGS: &str = "minio.env";
/// Scripts use a bucket right after they have created its folder.
const SCAN_EVERY: Duration = Duration::from_millis(200);

pub(crate) struct MinioServer {
    pub(super) folders: Folders,
    pub(super) takeover: Option<Takeover>,
    /// Those of MinIO's volume.
    pub(super) stored_settings: Option<Variables>,
    pub(super) findings: Vec<Finding>,
    /// The subfolders at the start.
    pub(super) subfolders: BTreeSet<std::path::PathBuf>,
}

impl MinioServer {
    /// Must end before S3 is served. Returns lines for the banner.
    pub(crate) async fn start(
        &mut self,
        admin: &Arc<Admin>,
        root: &KeyPair,
    ) -> anyhow::Result<Vec<String>> {
        let (data, mut lines) = (&self.folders.data, Vec::new());
        if let Some(settings) = &self.stored_settings {
            let file = data.join(STORED_SETTINGS);
            let text = format!(
                "# Settings from MinIO's volume. Variables of the same names override them.\n{}",
                settings.text()
            );
            if std::fs::read_to_string(&file).ok().as_ref() != Some(&text) {
                durable::replace(&file, text.as_bytes(), 0o600)
                    .with_context(|| format!("can't write {}", file.display()))?;
            }
        }
        for finding in self
            .findings
            .iter()
            .filter(|it| it.severity > Severity::Info)
        {
            tracing::warn!("{}. {} {}", finding.cause, finding.risk, finding.next_step);
        }
        if let Some(takeover) = self.takeover.take() {
            self.findings.extend(takeover.run(admin, root, data).await?);
            lines = vec![
                format!(
                    "Its buckets in {} are served, and copied in the background.",
                    takeover.address()?
                ),
                "Its files stay unchanged, so MinIO would not see new writes. Keep it stopped."
                    .to_owned(),
                "`holdfast admin import release --all` frees their space.".to_owned(),
            ];
        }
        let _set_only_here = admin
            .findings
            .of_start
            .set(std::mem::take(&mut self.findings));
        Ok(lines)
    }

    /// Creates a bucket for each empty folder that appears, until the handle is dropped.
    pub(crate) fn watch_folders(
        self,
        metadata: Metadata,
        mut settings: Settings,
    ) -> AbortOnDropHandle<()> {
        let (folders, mut known) = (Arc::new(self.folders), self.subfolders);
        AbortOnDropHandle::new(tokio::spawn(async move {
            loop {
                tokio::time::sleep(SCAN_EVERY).await;
                let folders = Arc::clone(&folders);
                let scan = tokio::task::spawn_blocking(move || {
                    let now = BTreeSet::from_iter(folders.subfolders());
                    let new = now
                        .difference(&known)
                        .filter_map(|it| bucket_for(it))
                        .collect();
                    (new, now)
                });
                let Ok(found) = scan.await else { return };
                (settings.buckets, known) = found;
                buckets::create_missing(&metadata, &settings).await;
            }
        }))
    }
}
