//! Takes over the *volume* (the on-disk store) of a stopped MinIO when `holdfast server` starts.
//!
//! Before S3 is served, the users are created and an *import* is started for each bucket: its
//! objects are served from MinIO's files at once, and copied in the background. An import reads
//! through a *link*, the record of a source's address and key. If MinIO has run again since an
//! earlier start, the imports are brought up to date.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use holdfast_admin::{Admin, Api, KeyPair};
use holdfast_admin_api::DEFAULT_REGION;
use holdfast_admin_api::findings::{Code, Finding, Severity};
use holdfast_admin_api::links::registry::DEFAULT_PARALLEL;
use holdfast_admin_api::units::count;
use holdfast_admin_cli::client::endpoint::Endpoint;
use holdfast_admin_cli::client::{Connection, Credentials};
use holdfast_links::{
    ImportOptions, ImportStep, NO_KMS_KEY, OWN_VOLUME_LINK as LINK, TAKEOVER_SETTING as SETTING,
    refused_setting,
};
use holdfast_metadata::imports::Import;
use holdfast_metadata::links::LinkSettings;
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_minio::{StaticKey, Volume};
use holdfast_net::server::{Proxies, Transport};
use holdfast_s3::name::BucketName;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use crate::admin::root_credentials;
use crate::start::process;

/// Settings that may be skipped. Without them, a bucket still keeps its objects and grants no
/// additional access.
const DISPENSABLE_SETTINGS: [&str; 3] = ["lifecycle", "policy", "tagging"];
const LINES_IN_FINDING: usize = 10;

/// The buckets and users that were imported when the server started earlier. None is imported
/// twice, because it may since have been deleted here on purpose.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct State {
    /// The id of MinIO's volume.
    deployment: String,
    /// Each imported bucket, with the differences to report to the operator.
    buckets: BTreeMap<String, Vec<String>>,
    /// A stamp of MinIO's last activity when its users were imported, to detect that it has run
    /// since. See [`holdfast_links::users_activity`].
    users_activity: Option<String>,
    users_notes: Vec<String>,
    /// A digest of the rights that each key had in MinIO at the time of the import.
    key_rights: BTreeMap<String, String>,
}

/// Returns the id of the volume that was imported when the server started earlier, and its buckets.
pub(super) async fn already_imported(
    metadata: &Metadata,
) -> anyhow::Result<(Option<String>, Vec<String>)> {
    let Some(text) = metadata.setting(SETTING).await? else {
        return Ok((None, Vec::new()));
    };
    let state: State = serde_json::from_str(&text)?;
    Ok((Some(state.deployment), state.buckets.into_keys().collect()))
}

pub(super) struct Takeover {
    pub(super) volume: Volume,
    pub(super) kms_key: Option<StaticKey>,
    /// MinIO's root user, whose name is not stored in the volume.
    pub(super) root_user: Option<String>,
}

impl Takeover {
    /// The folders, as the address of a link.
    pub(super) fn address(&self) -> anyhow::Result<String> {
        let mut paths = Vec::new();
        for folder in self.volume.folders() {
            let path = std::path::absolute(folder)?
                .to_string_lossy()
                .trim_end_matches('/')
                .to_owned();
            ensure!(
                !path.contains([',', '{', '\u{fffd}']),
                "can't import from {path}, whose name has a comma, a brace or invalid text: name a symbolic link to it instead"
            );
            paths.push(path);
        }
        Ok(paths.join(","))
    }

    /// Runs the takeover. Returns a finding if something was left out.
    pub(super) async fn run(
        &self,
        admin: &Arc<Admin>,
        root: &KeyPair,
        data: &Path,
    ) -> anyhow::Result<Option<Finding>> {
        let metadata = &admin.metadata;
        let stored = metadata.setting(SETTING).await?;
        let state = stored
            .as_deref()
            .map(serde_json::from_str::<State>)
            .transpose()?;
        let mut state = state
            .filter(|it| it.deployment == self.volume.id())
            .unwrap_or_default();
        self.volume.id().clone_into(&mut state.deployment);
        self.store_link(admin).await?;
        let imports = metadata.imports(None).await?;
        let activity = self.volume.activity();
        let minio_has_run = state
            .users_activity
            .as_ref()
            .is_some_and(|it| activity.is_after(it));
        for name in self.volume.buckets()? {
            let import = imports
                .iter()
                .find(|it| it.name == name && it.link.as_deref() == Some(LINK));
            if let Some(import) = import {
                self.catch_up(admin, import).await?;
            }
            if let Some(notes) = state.buckets.get_mut(&name) {
                if minio_has_run && import.is_none() {
                    *notes = vec!["MinIO has run since its import ended, and its changes there are not served".to_owned()];
                }
                continue;
            }
            let notes = match import {
                Some(_) => Vec::new(),
                None => self.start_import(admin, &name, data).await?,
            };
            state.buckets.insert(name, notes);
            metadata
                .put_setting(SETTING, &serde_json::to_string(&state)?)
                .await?;
        }
        if state.users_activity.is_none() || minio_has_run {
            state.users_notes = self
                .import_users(admin, root, minio_has_run, &mut state.key_rights)
                .await
                .context("can't import MinIO's users")?;
            state.users_activity = Some(activity.stamp);
            metadata
                .put_setting(SETTING, &serde_json::to_string(&state)?)
                .await?;
        }
        Ok(finding(&state))
    }

    /// Stores the link to the volume. Writes only if the link has changed, so that the server can
    /// start on a full disk.
    async fn store_link(&self, admin: &Admin) -> anyhow::Result<()> {
        let secret = self
            .kms_key
            .as_ref()
            .map_or(NO_KMS_KEY.to_owned(), StaticKey::secret_text);
        let (url, existing_link) = (
            self.address()?,
            admin.metadata.links(Some(LINK)).await?.pop(),
        );
        if existing_link.as_ref().is_some_and(|it| {
            it.settings.url == url && admin.metadata.link_secret(it).as_ref() == Some(&secret)
        }) {
            return Ok(());
        }
        let settings = LinkSettings {
            url,
            access_key: "-".to_owned(),
            ..existing_link.map_or_else(
                || LinkSettings {
                    region: DEFAULT_REGION.to_owned(),
                    parallel: DEFAULT_PARALLEL,
                    ..LinkSettings::default()
                },
                |it| it.settings,
            )
        };
        Ok(admin.metadata.put_link(LINK, settings, secret).await?)
    }

    /// Starts another pass of the bucket's import if MinIO has run again, or if the last pass ran
    /// out of space.
    async fn catch_up(&self, admin: &Admin, import: &Import) -> anyhow::Result<()> {
        let Some(volume_info) = &import.job.source.volume else {
            return Ok(());
        };
        if !self.volume.activity().is_after(&volume_info.activity)
            && (volume_info.missing_bytes == 0 || import.job.phase.is_running())
        {
            return Ok(());
        }
        // Reads are served from MinIO's files, so they return its new objects at once. MinIO's new
        // bucket policy must therefore apply at once too.
        let refreshed = admin.links.refresh_settings(import).await;
        refreshed
            .with_context(|| format!("can't take over the settings of bucket {}", import.name))?;
        let sync = ImportStep::Sync {
            deep: false,
            delete: true,
            allow_empty: false,
            switched: true,
        };
        if let Some(planned) = admin.links.plan_import_step(import.clone(), sync).await? {
            match admin.metadata.begin_import_phase(&planned).await {
                Ok(()) | Err(MetadataError::SourceChanged) => {}
                Err(error) => {
                    tracing::warn!(%error, bucket = import.name, "can't order another copy from MinIO's volume")
                }
            }
        }
        Ok(())
    }

    /// Starts the import of a bucket. Returns notes on how the imported bucket differs from
    /// MinIO's.
    async fn start_import(
        &self,
        admin: &Admin,
        name: &str,
        data: &Path,
    ) -> anyhow::Result<Vec<String>> {
        let bucket = BucketName::parse(name).map_err(|_| {
            anyhow::anyhow!(
                "MinIO's bucket {name} has a name that S3 reserves: rename its folder on each drive"
            )
        })?;
        let (mut skipped, mut notes) = (BTreeSet::new(), Vec::new());
        loop {
            let options = ImportOptions {
                bucket: bucket.clone(),
                source_bucket: bucket.clone(),
                skipped_settings: skipped.iter().map(|it: &&str| (*it).to_owned()).collect(),
                mirrors_back: false,
            };
            let error = match admin.links.start_import(LINK.to_owned(), options).await {
                Ok(import_notes) => return Ok([notes, import_notes].concat()),
                Err(error) => error,
            };
            match refused_setting(&error).filter(|it| DISPENSABLE_SETTINGS.contains(it)) {
                Some(setting) if skipped.insert(setting) => {
                    let text = error.to_string();
                    notes.push(
                        text.split(": to go without it")
                            .next()
                            .unwrap_or_default()
                            .to_owned(),
                    );
                }
                _ if admin.metadata.bucket(name).await.is_err() => {
                    bail!(
                        "can't take over MinIO's bucket {name}: {error}. MinIO's files are unchanged: {}",
                        holdfast_minio::ONLINE_IMPORT
                    )
                }
                _ if !self.volume.has_keys(name)? => return Ok(Vec::new()),
                _ => bail!(
                    "MinIO's bucket {name} can't be served beside the one of the store in {data}: {error}. Neither was changed. To \
                     serve MinIO's data, move {data} and each folder _holdfast-drive elsewhere. To serve only that store, run `holdfast serve --data {data}`",
                    data = data.display()
                ),
            }
        }
    }

    /// Imports MinIO's users. After MinIO has run again, this only disables the keys that MinIO
    /// changed, because a second import would restore the keys that were deleted here.
    async fn import_users(
        &self,
        admin: &Arc<Admin>,
        root: &KeyPair,
        minio_has_run: bool,
        key_rights: &mut BTreeMap<String, String>,
    ) -> anyhow::Result<Vec<String>> {
        let listener = tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let connection = LoopbackListener {
            url: format!("http://{}", listener.local_addr()?),
            root: root.clone(),
        };
        let (stop, api) = (
            CancellationToken::new(),
            Arc::new(Api::new(Arc::clone(admin))),
        );
        let plain = Transport {
            tls: None,
            proxies: Proxies::default(),
        };
        let import = async {
            let _stops_the_listener = stop.drop_guard_ref();
            let client = holdfast_admin_cli::Admin::new(&connection)?;
            let root_user = self.root_user.as_deref();
            client
                .import_identities(&self.volume, root_user, minio_has_run, key_rights)
                .await
        };
        let served =
            holdfast_admin::serve_admin(listener, plain, api, process::limits(), stop.clone());
        let (mut notes, changes) = tokio::join!(import, served).0?;
        if minio_has_run && changes > 0 {
            notes.push(format!("MinIO has users or keys that this store lacks, and `holdfast admin import iam {}` adds them", self.address()?));
        }
        Ok(notes)
    }
}

fn finding(state: &State) -> Option<Finding> {
    let bucket_notes = state
        .buckets
        .iter()
        .flat_map(|(name, notes)| notes.iter().map(move |it| format!("bucket {name}: {it}")));
    let mut lines: Vec<_> = bucket_notes
        .chain(state.users_notes.iter().cloned())
        .collect();
    for line in &lines {
        tracing::warn!("not as in MinIO: {line}");
    }
    let omitted_lines = lines.len().saturating_sub(LINES_IN_FINDING);
    lines.truncate(LINES_IN_FINDING);
    lines.extend((omitted_lines > 0).then(|| {
        format!(
            "the log has {}",
            count(omitted_lines as u64, "more difference")
        )
    }));
    (!lines.is_empty()).then(|| {
        Finding::new(
            Severity::Warning,
            Code::MinioSettingIgnored,
            lines.join("; "),
            "These parts of MinIO's volume have another effect here, or none.",
            "Set them up here, as migrate.md describes. This finding ends at the first start after the release of the volume.",
        )
    })
}

/// A temporary admin listener on loopback for importing users, because the importer is a client of
/// the admin API. The real admin listener can't be used: it must not answer health checks before S3
/// is served.
struct LoopbackListener {
    url: String,
    root: KeyPair,
}

impl Connection for LoopbackListener {
    fn endpoint(&self, _: Option<&Path>) -> anyhow::Result<Endpoint> {
        Endpoint::parse(&self.url, None, &[])
    }

    fn credentials(&self) -> anyhow::Result<Credentials> {
        let source = "the root key".to_owned();
        Ok(root_credentials(self.root.clone(), source))
    }

    fn region(&self) -> Option<String> {
        None
    }

    fn wants_json(&self) -> bool {
        false
    }
}
