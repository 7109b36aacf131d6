//! The settings of a source bucket. Each is read as a document, and stored by the operation that a client would use.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_gateway::s3::address::Target;
use holdfast_gateway::s3::error::{ErrorCode, S3Error};
use holdfast_gateway::s3::head::Headers;
use holdfast_gateway::s3::op::{BucketInput, Operation, OperationKind};
use holdfast_gateway::s3::parse;
use holdfast_gateway::s3::query::Query;
use holdfast_gateway::s3::route::Route;
use holdfast_identity::limits::BUCKET_POLICY_BYTES;
use holdfast_identity::{PolicyKind, minio_policy};
use holdfast_metadata::identity::BucketContext;
use holdfast_s3_client::xml;
use http::{HeaderMap, Method};
use md5::{Digest, Md5};

use super::source::Source;
use crate::Engine;
use crate::remote::{ABSENT_KEY, Result, TransferError};

/// The subresource, the operation that stores it, and a text without which its document is empty. In the order of use.
const SETTINGS: [(&str, OperationKind, &str); 9] = [
    ("versioning", OperationKind::PutBucketVersioning, "<Status>"),
    (
        "object-lock",
        OperationKind::PutObjectLockConfiguration,
        ">Enabled</ObjectLockEnabled>",
    ),
    ("encryption", OperationKind::PutBucketEncryption, "<Rule>"),
    ("tagging", OperationKind::PutBucketTagging, "<Tag>"),
    ("cors", OperationKind::PutBucketCors, "<CORSRule>"),
    (
        "lifecycle",
        OperationKind::PutBucketLifecycleConfiguration,
        "<Rule>",
    ),
    (
        "website",
        OperationKind::PutBucketWebsite,
        "</WebsiteConfiguration>",
    ),
    ("policy", OperationKind::PutBucketPolicy, "\"Effect\""),
    (
        "publicAccessBlock",
        OperationKind::PutPublicAccessBlock,
        "<BlockPublic",
    ),
];

/// Settings that name things of the other store: the subresource, a text that shows that it is in use, and the note.
const LEFT_BEHIND: [(&str, &str, &str); 3] = [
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
    operations: Vec<(&'static str, Operation)>,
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

/// Whether the bucket has this setting, and it could delete or publish imported objects. An earlier import may have left it.
fn has_risky_setting(bucket: &BucketContext, name: &str) -> bool {
    match name {
        "lifecycle" => bucket.bucket.lifecycle_generation != 0,
        "policy" => bucket.policy_text.is_some(),
        _ => false,
    }
}

impl Source {
    /// `None` if the bucket or the store does not have the setting.
    async fn setting(&self, name: &str, sign: &str) -> Result<Option<String>> {
        match self.request(Method::GET, "").query(name, "").send().await {
            Err(error)
                if matches!(error.status(), Some(404 | 405 | 501))
                    && error.code() != "NoSuchBucket" =>
            {
                Ok(None)
            }
            // A store may ignore a subresource that it does not know.
            response => Ok(Some(response?.text().await?)
                .filter(|it| it.contains(sign) && !it.contains("<ListBucketResult"))),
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

    /// Without the right to a subresource of objects, stores leave its headers out of a response and report no error.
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

    async fn operation(
        &self,
        name: &str,
        kind: OperationKind,
        sign: &str,
    ) -> Result<Option<Operation>> {
        let Some(mut document) = self.setting(name, sign).await? else {
            return Ok(None);
        };
        if kind == OperationKind::PutBucketPolicy && self.is_minio().await? {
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
        if kind == OperationKind::PutObjectLockConfiguration
            && (self.is_denied("retention").await? || self.is_denied("legal-hold").await?)
        {
            return Err(TransferError::Refused("the key needs s3:GetObjectRetention and s3:GetObjectLegalHold, or objects would lose their locks".to_owned()));
        }
        // MinIO's and AWS's additions, which leave the meaning of the rest unchanged.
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
        let mut headers = HeaderMap::new();
        headers.insert(
            "content-md5",
            STANDARD
                .encode(Md5::digest(&document))
                .parse()
                .map_err(S3Error::internal)?,
        );
        let route = Route {
            kind,
            target: Target::Bucket(self.name.clone()),
            query: Query::default(),
        };
        Ok(Some(parse::operation(
            &route,
            &Headers::unchecked(headers),
            document.as_bytes(),
        )?))
    }

    /// `existing` is the bucket here, if there is one.
    pub(super) async fn read_settings(
        &self,
        skipped: &[String],
        existing: Option<&BucketContext>,
    ) -> Result<Settings> {
        let names: Vec<&str> = SETTINGS.iter().map(|it| it.0).collect();
        if let Some(unknown) = skipped.iter().find(|it| !names.contains(&it.as_str())) {
            return Err(TransferError::Refused(format!(
                "there is no setting {unknown}: use {}",
                names.join(", ")
            )));
        }
        let mut settings = Settings::default();
        for (name, kind, sign) in SETTINGS {
            if skipped.iter().any(|it| it == name) || name == "versioning" && !self.is_versioned {
                continue;
            }
            match self.operation(name, kind, sign).await {
                Ok(Some(operation)) => settings.operations.push((name, operation)),
                Ok(None) if existing.is_some_and(|it| has_risky_setting(it, name)) => settings.obstacles.push(format!(
                    "the bucket here has the setting {name}, and the source does not: delete it here, or keep it with --skip-setting {name}"
                )),
                Ok(None) if name == "cors" && self.is_minio().await? => settings.notes.push(
                    "MinIO lets web pages of every origin send requests: if browsers use this bucket, give it a CORS rule".to_owned(),
                ),
                Ok(None) => {}
                Err(TransferError::Remote(error)) if error.is_transient() => {
                    return Err(error.into());
                }
                Err(error) => settings.obstacles.push(obstacle(name, &error)),
            }
        }
        for (_, operation) in &mut settings.operations {
            let note = match operation {
                Operation::PutBucketEncryption(put) => put
                    .encryption
                    .kms
                    .take()
                    .map(|_| "the default encryption is SSE-S3 instead of SSE-KMS"),
                Operation::PutBucketPolicy(put) if put.text.contains("\"Deny\"") => Some(
                    "the bucket policy has a Deny: here it applies to users too, as at AWS, and in MinIO only to anonymous requests",
                ),
                _ => None,
            };
            settings.notes.extend(note.map(str::to_owned));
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
        for (name, sign, note) in LEFT_BEHIND {
            if let Ok(Some(_)) = self.setting(name, sign).await {
                settings.notes.push(note.to_owned());
            }
        }
        Ok(settings)
    }
}

impl Engine {
    /// Returns the notes.
    pub(super) async fn store_settings(
        &self,
        source: &Source,
        mut settings: Settings,
    ) -> Result<Vec<String>> {
        for (name, operation) in settings.operations {
            let mut stored = self.store_setting(source, operation.clone()).await;
            if name == "policy"
                && stored
                    .as_ref()
                    .is_err_and(|it| it.code() == ErrorCode::AccessDenied)
            {
                let unblock = Operation::DeletePublicAccessBlock(BucketInput {
                    bucket: source.name.clone(),
                });
                self.store_setting(source, unblock).await?;
                settings
                    .notes
                    .push("the bucket policy allows public access, as at the source".to_owned());
                stored = self.store_setting(source, operation).await;
            }
            stored.map_err(|error| TransferError::Refused(obstacle(name, &error.into())))?;
        }
        Ok(settings.notes)
    }

    async fn store_setting(
        &self,
        source: &Source,
        operation: Operation,
    ) -> std::result::Result<(), S3Error> {
        let (owner, _) = self.gateway.as_owner(&source.name, source.bucket).await?;
        owner.run(operation).await.map(drop)
    }
}
