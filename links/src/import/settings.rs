//! Reads the settings (versioning, policy, lifecycle and so on) of a bucket at another S3 service,
//! the *source*, and gives them to the bucket here at the start of its import.
//!
//! Each setting is a document, as in the S3 API. A setting that can't be imported is an *obstacle*,
//! which keeps the import from starting. Lesser differences become *notes* for the operator.

pub(crate) mod follow;
mod foreign_tags;
mod setting;

use holdfast_identity::limits::BUCKET_POLICY_BYTES;
use holdfast_identity::{PolicyKind, minio_habits, minio_policy};
use holdfast_metadata::imports::{SeenSetting, SeenSettings, SourceInfo};
use holdfast_metadata::model::BucketId;
use holdfast_s3_client::xml;
use http::Method;

use super::source::Source;
use crate::Engine;
use crate::remote::{ABSENT_KEY, Result, TransferError};
use setting::{SETTINGS, Setting};

/// Settings that refer to resources of the other store and are not imported. Each entry is the
/// subresource, a string that shows that it is in use, and the note for the operator.
const NOT_IMPORTED: [(&str, &str, &str); 3] = [
    (
        "notification",
        "<Event>",
        "event notifications are not imported: create a webhook, and configure them again",
    ),
    (
        "replication",
        "<Rule>",
        "replication rules are not imported: configure them again after the import",
    ),
    (
        "acl",
        "<URI>",
        "the bucket's ACL grants access to a group, and ACLs are not imported: use a bucket policy",
    ),
];

#[derive(Default)]
pub(super) struct Settings {
    documents: Vec<(Setting, Option<String>)>,
    /// Differences that the operator should know.
    pub(super) notes: Vec<String>,
    /// Settings that can't be imported.
    pub(super) obstacles: Vec<String>,
}

fn obstacle(name: &str, error: &TransferError) -> String {
    format!(
        "the setting {name} can't be imported ({error}): to go without it, add --skip-setting {name}"
    )
}

/// Extracts from `error` the name of a setting that Holdfast can't accept, and that therefore kept
/// an import from starting.
pub fn refused_setting(error: &TransferError) -> Option<&'static str> {
    let text = error.to_string();
    let mut names = SETTINGS.into_iter().map(|it| it.name);
    names.find(|name| text.contains(&format!("the setting {name} can't be imported")))
}

impl Source {
    /// Reads a setting's document. Returns `None` if the bucket or the store does not have the
    /// setting.
    async fn setting(&self, name: &str, marker: &str) -> Result<Option<String>> {
        match self.request(Method::GET, "").query(name, "").send().await {
            Err(error)
                if matches!(error.status(), Some(404 | 405 | 501))
                    && error.code() != "NoSuchBucket" =>
            {
                // A proxy's 404 during an outage must not delete the setting here.
                if error.may_be_from_proxy() {
                    self.probe().await?;
                }
                Ok(None)
            }
            // A store may ignore a subresource that it does not know.
            response => Ok(Some(response?.text().await?)
                .filter(|it| it.contains(marker) && !it.contains("<ListBucketResult"))),
        }
    }

    /// Whether the bucket has, or had, versioning.
    pub(super) async fn read_versioning(&self) -> Result<bool> {
        let Some(document) = self.setting("versioning", "<Status>").await? else {
            return Ok(false);
        };
        let status = xml::texts(&document, "VersioningConfiguration", "Status")?;
        Ok(status
            .iter()
            .any(|it| ["Enabled", "Suspended"].contains(&it.as_str())))
    }

    /// Returns whether the access key for the source is denied an object subresource, such as
    /// `retention`. Without that permission, stores omit the related headers from responses and
    /// report no error.
    async fn is_denied(&self, subresource: &str) -> Result<bool> {
        match self
            .request(Method::GET, ABSENT_KEY)
            .query(subresource, "")
            .send()
            .await
        {
            Err(error) if error.is_transient() => Err(error.into()),
            result => Ok(result.is_err_and(|it| it.status() == Some(403))),
        }
    }

    pub(super) fn imported_settings(&self) -> Vec<Setting> {
        let is_skipped = |name| {
            self.facts.skipped_settings.iter().any(|it| it == name)
                || name == "versioning" && !self.is_versioned
        };
        SETTINGS
            .into_iter()
            .filter(|it| !is_skipped(it.name))
            .collect()
    }

    /// Returns the source's document. In a policy, the bucket's name at the source is replaced by
    /// its local name.
    async fn source_document(&self, setting: Setting) -> Result<Option<String>> {
        let Some(mut document) = self.setting(setting.name, setting.marker).await? else {
            return Ok(None);
        };
        if setting.name == "policy" {
            for end in ['"', '/', '*'] {
                let [source_arn, local_arn] = [&self.remote_name, self.name.as_str()]
                    .map(|name| format!("arn:aws:s3:::{name}{end}"));
                document = document.replace(&source_arn, &local_arn);
            }
        }
        Ok(Some(document))
    }

    /// Whether `recorded` is the source's present policy, as releases up to 0.22 rewrote it.
    pub(super) async fn is_older_rewrite(
        &self,
        setting: Setting,
        recorded: Option<&str>,
    ) -> Result<bool> {
        if setting.name != "policy" || recorded.is_none() || !self.is_minio().await? {
            return Ok(false);
        }
        let original = self.source_document(setting).await?;
        let rewrite =
            original.and_then(|it| minio_policy::rewrite_of_0_22(&serde_json::from_str(&it).ok()?));
        Ok(setting.canonical_form(self, rewrite.as_deref())
            == setting.canonical_form(self, recorded))
    }

    /// Returns the source's document, rewritten so that it has the same meaning here. Adds a note
    /// to `notes` for each part that is left out.
    pub(super) async fn document(
        &self,
        setting: Setting,
        notes: &mut Vec<String>,
    ) -> Result<Option<String>> {
        let Some(mut document) = self.source_document(setting).await? else {
            return Ok(None);
        };
        if setting.name == "policy" && self.is_minio().await? {
            let translate = || {
                minio_policy::translate(
                    &serde_json::from_str(&document)?,
                    PolicyKind::Bucket,
                    BUCKET_POLICY_BYTES,
                )
            };
            match translate()
                .map_err(|error| TransferError::Refused(error.to_string()))?
                .document
            {
                Some(rewritten) => document = rewritten,
                None => return Ok(None),
            }
        }
        if setting.name == "lifecycle" {
            document = minio_habits::translate_lifecycle(&document);
        }
        if setting.name == "object-lock"
            && (self.is_denied("retention").await? || self.is_denied("legal-hold").await?)
        {
            return Err(TransferError::Refused("the key needs s3:GetObjectRetention and s3:GetObjectLegalHold, or objects would lose their locks".to_owned()));
        }
        // Remove elements that MinIO and AWS add. The rest of the document means the same without
        // them.
        for element in [
            "ExcludedPrefixes",
            "ExcludeFolders",
            "MfaDelete",
            "ExpiryUpdatedAt",
        ] {
            while let Some((before, rest)) = document.split_once(&format!("<{element}>"))
                && let Some((_, after)) = rest.split_once(&format!("</{element}>"))
            {
                document = format!("{before}{after}");
            }
        }
        foreign_tags::leave_out(setting.name, document, notes)
    }

    /// Returns whether the local bucket has a setting that conflicts with the source's document
    /// `source_document`. That is so if the import would replace a setting that the user chose, or would keep
    /// a lifecycle configuration or policy that the source lacks.
    async fn conflicts_with_local(
        &self,
        engine: &Engine,
        bucket: BucketId,
        setting: Setting,
        source_document: Option<&str>,
    ) -> Result<bool> {
        let local_document = engine
            .local_setting(
                &Self {
                    bucket,
                    ..self.clone()
                },
                setting,
            )
            .await?;
        let has_default = [
            "versioning",
            "object-lock",
            "encryption",
            "publicAccessBlock",
        ]
        .contains(&setting.name);
        let is_chosen = local_document
            .as_ref()
            .is_some_and(|it| !has_default || it.contains("<DefaultRetention>"));
        Ok(is_chosen
            && (source_document.is_some() || setting.is_risky())
            && setting.canonical_form(self, local_document.as_deref())
                != setting.canonical_form(self, source_document))
    }

    async fn needs_kms_key(&self, engine: &Engine, existing: Option<BucketId>) -> Result<bool> {
        if self.facts.may_drop_kms() || self.remote.volume.is_some() || self.is_minio().await? {
            return Ok(false);
        }
        let Some(bucket) = existing else {
            return Ok(true);
        };
        let (owner, context) = engine.gateway.as_owner(&self.name, bucket).await?;
        Ok(!owner.has_default_key(&context.bucket)?)
    }

    /// Reads and checks all of the source's settings. `existing` is the local bucket, if there is
    /// one.
    pub(super) async fn read_settings(
        &self,
        engine: &Engine,
        existing: Option<BucketId>,
    ) -> Result<Settings> {
        let names = Vec::from_iter(SETTINGS.iter().map(|it| it.name).chain([SourceInfo::KMS]));
        let skipped = &self.facts.skipped_settings;
        if let Some(unknown) = skipped.iter().find(|it| !names.contains(&it.as_str())) {
            return Err(TransferError::Refused(format!(
                "there is no setting {unknown}: use {}",
                names.join(", ")
            )));
        }
        let mut settings = Settings::default();
        let only_source_behaves_like_minio =
            !engine.gateway.is_like_minio() && self.is_minio().await?;
        for setting in self.imported_settings() {
            let name = setting.name;
            let document = self.document(setting, &mut settings.notes).await;
            let checked = document.and_then(|document| {
                document
                    .as_ref()
                    .map(|it| setting.parse(self, it))
                    .transpose()
                    .map(|_| document)
            });
            let document = match checked {
                Ok(document) => document,
                Err(TransferError::Remote(error)) if error.is_transient() => {
                    return Err(error.into());
                }
                Err(error) => {
                    settings.obstacles.push(obstacle(name, &error));
                    continue;
                }
            };
            if let Some(bucket) = existing
                && self
                    .conflicts_with_local(engine, bucket, setting, document.as_deref())
                    .await?
            {
                settings.obstacles.push(format!(
                    "the bucket here has the setting {name}, which differs from the source's: delete it here, or keep it with --skip-setting {name}"
                ));
            }
            if name == "encryption"
                && document.as_ref().is_some_and(|it| it.contains("aws:kms"))
                && self.needs_kms_key(engine, existing).await?
            {
                settings.obstacles.push(
                    "the bucket has SSE-KMS at the source, and here its objects could be read without kms:Decrypt: create it \
                     here with a default KMS key, or accept SSE-S3 with --skip-setting kms"
                        .to_owned(),
                );
            }
            let note = match (name, &document) {
                ("cors", None) if only_source_behaves_like_minio => Some(
                    "MinIO lets web pages of every origin send requests: if browsers use this bucket, give it a CORS rule",
                ),
                ("encryption", Some(it)) if it.contains("aws:kms") => Some(
                    "the default encryption is SSE-S3 instead of SSE-KMS, unless the bucket here has its own KMS key",
                ),
                ("policy", Some(it)) if minio_policy::denies_users(it) => Some(
                    "the bucket policy has a Deny: here it applies to users too, as at AWS, and in MinIO only to anonymous requests",
                ),
                _ => None,
            };
            settings.notes.extend(note.map(str::to_owned));
            settings.documents.push((setting, document));
        }
        if only_source_behaves_like_minio {
            settings.notes.push("MinIO reads the key /a as a: if an application's keys begin with a slash, run Holdfast with --drop-leading-slashes".to_owned());
        }
        if self.is_denied("tagging").await? {
            settings.notes.push(
                "the key lacks s3:GetObjectTagging, so the tags of objects can't be imported"
                    .to_owned(),
            );
        }
        if self.is_unsorted {
            settings.notes.push("until the copy has ended, listings of more than 10,000 entries get 503: SeaweedFS does not sort its own".to_owned());
        }
        for (name, marker, note) in NOT_IMPORTED {
            if let Ok(Some(_)) = self.setting(name, marker).await {
                settings.notes.push(note.to_owned());
            }
        }
        Ok(settings)
    }
}

impl Engine {
    /// Applies the settings. Returns the notes for the operator, and the record of both sides'
    /// documents.
    pub(super) async fn store_settings(
        &self,
        source: &Source,
        mut settings: Settings,
    ) -> Result<(Vec<String>, SeenSettings)> {
        let mut seen = SeenSettings::new();
        for (setting, there) in settings.documents {
            let mut here = self.local_setting(source, setting).await?;
            if there.is_some() && !setting.has_local_kms_key(here.as_deref()) {
                let stored = self.force_setting(source, setting, there.as_deref()).await;
                if stored.map_err(|error| TransferError::Refused(obstacle(setting.name, &error)))? {
                    settings.notes.push(
                        "the bucket policy allows public access, as at the source".to_owned(),
                    );
                }
                here = self.local_setting(source, setting).await?;
            } else if ["tagging", "cors", "website"].contains(&setting.name) {
                // A setting that only this store has counts as a local change.
                here = None;
            }
            seen.insert(
                setting.name.to_owned(),
                SeenSetting {
                    there,
                    here,
                    earlier: Vec::new(),
                },
            );
        }
        Ok((settings.notes, seen))
    }
}
