//! The work that `holdfast server` does in addition to `serve`, once the store is open.
//!
//! It imports MinIO's *volume* (the data that a stopped MinIO left in the folders), applies that
//! volume's settings, and creates a bucket for each new empty folder. A *legacy* store is one that
//! `serve` or a release up to 0.20 created. It ignores MinIO's newer variables, and each ignored
//! security setting is reported as a finding in `holdfast admin status`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use holdfast_admin::{Admin, KeyPair};
use holdfast_admin_api::findings::{Code, Finding, Severity};
use holdfast_metadata::Metadata;
use holdfast_minio::Volume;
use holdfast_net::server::TlsFiles;
use tokio_util::task::AbortOnDropHandle;

use super::event_targets::{self, EventTarget};
use super::folders::{DATA, Folders, bucket_for};
use super::stored_settings::StoredSettings;
use super::takeover::{self, Takeover};
use super::variables::{CERTS_DIR, DATA_DIR, Variables};
use super::{directory, stray_volume, wide_policies};
use crate::start::{Settings, buckets};

/// Short, because scripts use a bucket right after creating its folder.
const SCAN_EVERY: Duration = Duration::from_millis(200);

pub(crate) struct MinioServer {
    pub(super) folders: Folders,
    pub(super) takeover: Option<Takeover>,
    /// What remains of MinIO's volume after `import release` has deleted its objects: only its
    /// settings.
    pub(super) retired_volume: Option<Volume>,
    /// MinIO's variables from the environment and from its variables file.
    pub(super) variables: Variables,
    /// The event targets that those variables name.
    pub(super) event_targets: Vec<EventTarget>,
    /// The authorities that MinIO trusts for its LDAP directory.
    pub(super) directory_ca: Option<String>,
    /// The task that keeps trying to connect that directory.
    pub(super) directory_retries: Option<AbortOnDropHandle<()>>,
    /// MinIO's certificate, if a legacy store ignores it.
    pub(super) unused_certs: Option<TlsFiles>,
    /// The certificates in subfolders of MinIO's folder of certificates.
    pub(crate) extra_certs: Vec<TlsFiles>,
    /// The additional IP addresses that the listeners' host names resolve to: first for S3, then
    /// for the admin API.
    pub(crate) extra_addresses: [Vec<std::net::IpAddr>; 2],
    pub(super) findings: Vec<Finding>,
    /// The subfolders that existed at startup.
    pub(super) subfolders: BTreeSet<std::path::PathBuf>,
}

impl MinioServer {
    pub(crate) fn folders(&self) -> &[std::path::PathBuf] {
        &self.folders.given
    }

    /// Applies MinIO's security settings, from the environment and from the volume that the store
    /// has taken over. The volume's settings are kept in the metadata, because the volume may be
    /// gone by now.
    pub(crate) async fn apply_stored_settings(
        &mut self,
        metadata: &Metadata,
        settings: &mut Settings,
    ) -> anyhow::Result<()> {
        let (imported_volume_id, _) = takeover::already_imported(metadata).await?;
        let stored = StoredSettings::update(
            metadata,
            &self.folders.data,
            imported_volume_id.as_deref(),
            &self.volumes(),
        )
        .await?;
        if let (Some(takeover), Some(stored)) = (&self.takeover, &stored)
            && [Some(&stored.deployment), imported_volume_id.as_ref()]
                .iter()
                .flatten()
                .all(|it| *it != takeover.volume.id())
            && let Some(finding) = stray_volume::check(&takeover.volume, metadata).await?
        {
            self.findings.push(finding);
            self.takeover = None;
        }
        let volume_settings = stored.map(|it| it.variables).unwrap_or_default();
        let variables = self.variables.clone().overriding(volume_settings);
        if !self.folders.is_legacy {
            return variables.apply_security_settings(settings);
        }
        let missing = legacy_store_findings(&self.folders, variables, self.unused_certs.take());
        self.findings.extend(missing);
        Ok(())
    }

    fn volumes(&self) -> Vec<&Volume> {
        let present = self.takeover.iter().map(|it| &it.volume);
        present.chain(&self.retired_volume).collect()
    }

    /// Runs the takeover, which must finish before S3 is served. Returns lines for the banner.
    pub(crate) async fn start(
        &mut self,
        admin: &Arc<Admin>,
        root: &KeyPair,
    ) -> anyhow::Result<Vec<String>> {
        let (imported_volume_id, buckets) = takeover::already_imported(&admin.metadata).await?;
        let (mut lines, mut differences) = (Vec::new(), None);
        if let Some(takeover) = &self.takeover {
            differences = takeover.run(admin, root, &self.folders.data).await?;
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
        let volume = self
            .volumes()
            .into_iter()
            .find(|it| Some(it.id()) == imported_volume_id.as_deref());
        let suspect_policies = wide_policies::review(admin, &buckets, volume).await?;
        if !self.folders.is_legacy {
            let volume = self.takeover.as_ref().map(|it| &it.volume).or(volume);
            let started =
                directory::start(admin, &self.variables, self.directory_ca.clone(), volume);
            let retries = Box::pin(started).await?;
            self.directory_retries = retries;
        }
        self.findings
            .extend(wide_policies::finding(&admin.metadata, suspect_policies).await?);
        let targets = std::mem::take(&mut self.event_targets);
        self.findings
            .extend(event_targets::apply(admin, targets).await);
        for finding in self
            .findings
            .iter()
            .filter(|it| it.severity > Severity::Info)
        {
            tracing::warn!("{}. {} {}", finding.cause, finding.risk, finding.next_step);
        }
        self.findings.extend(differences);
        admin
            .findings
            .startup_findings
            .lock()
            .append(&mut self.findings);
        Ok(lines)
    }

    /// Creates a bucket for each empty folder that appears, until the handle is dropped.
    pub(crate) fn watch_folders(
        self,
        metadata: Metadata,
        mut settings: Settings,
    ) -> AbortOnDropHandle<()> {
        let (folders, mut known) = (Arc::new(self.folders), self.subfolders);
        let directory_retries = self.directory_retries;
        AbortOnDropHandle::new(tokio::spawn(async move {
            let _ends_with_this_task = directory_retries;
            loop {
                tokio::time::sleep(SCAN_EVERY).await;
                let folders = Arc::clone(&folders);
                let scan = tokio::task::spawn_blocking(move || {
                    let now = BTreeSet::from_iter(folders.subfolders_beside_drives());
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

fn legacy_store_findings(
    folders: &Folders,
    mut variables: Variables,
    unused_certs: Option<TlsFiles>,
) -> Vec<Finding> {
    variables.remove(&[CERTS_DIR, "MINIO_SCHEME"]);
    if variables
        .get(DATA_DIR)
        .is_some_and(|it| folders.given.contains(&it.into()))
    {
        variables.remove(&[DATA_DIR]);
    }
    let variables = variables.overriding(Variables::new(
        unused_certs.map(|it| (CERTS_DIR.to_owned(), it.cert.display().to_string())),
    ));
    let hidden_folders = Vec::from_iter(
        folders
            .hidden_folders()
            .iter()
            .map(|it| it.display().to_string()),
    )
    .join(", ");
    let next_step = match hidden_folders.is_empty() {
        true => "`holdfast serve` has created this store: use its settings, which configuration.md lists.".to_owned(),
        false => format!(
            "Stop the server, and replace the dot in the name of {hidden_folders} by an underscore, as in {DATA}. All of MinIO's \
             settings then apply: see migrate.md."
        ),
    };
    let mut findings = variables.ignored_security_findings(&next_step);
    if !hidden_folders.is_empty() {
        let risk = "A backup of DIR/* does not contain it.";
        findings.push(Finding::new(
            Severity::Info,
            Code::HiddenFolder,
            "the store is in a hidden folder",
            risk,
            next_step,
        ));
    }
    findings
}
