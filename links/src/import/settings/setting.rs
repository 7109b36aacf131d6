//! One bucket setting that an import copies from another S3 service (the `Source`), as a document
//! that is read and stored by the operations that a client would use.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_s3::address::Target;
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::head::Headers;
use holdfast_s3::op::{BucketInput, Operation, OperationKind};
use holdfast_s3::parse;
use holdfast_s3::query::Query;
use holdfast_s3::route::Route;
use http::HeaderMap;
use http_body_util::BodyExt;
use md5::{Digest, Md5};
use serde_json::Value;

use crate::Engine;
use crate::import::source::Source;
use crate::remote::{Result, TransferError};

#[derive(Clone, Copy)]
pub(crate) struct Setting {
    /// The name of its S3 subresource.
    pub(crate) name: &'static str,
    /// A string that the document contains if the setting is in use.
    pub(super) marker: &'static str,
    get: OperationKind,
    put: OperationKind,
    delete: Option<OperationKind>,
}

/// The settings that are imported, in the order in which they are applied.
pub(super) const SETTINGS: [Setting; 9] = [
    Setting {
        name: "versioning",
        marker: "<Status>",
        get: OperationKind::GetBucketVersioning,
        put: OperationKind::PutBucketVersioning,
        delete: None,
    },
    Setting {
        name: "object-lock",
        marker: ">Enabled</ObjectLockEnabled>",
        get: OperationKind::GetObjectLockConfiguration,
        put: OperationKind::PutObjectLockConfiguration,
        delete: None,
    },
    Setting {
        name: "encryption",
        marker: "<Rule>",
        get: OperationKind::GetBucketEncryption,
        put: OperationKind::PutBucketEncryption,
        delete: Some(OperationKind::DeleteBucketEncryption),
    },
    Setting {
        name: "tagging",
        marker: "<Tag>",
        get: OperationKind::GetBucketTagging,
        put: OperationKind::PutBucketTagging,
        delete: Some(OperationKind::DeleteBucketTagging),
    },
    Setting {
        name: "cors",
        marker: "<CORSRule>",
        get: OperationKind::GetBucketCors,
        put: OperationKind::PutBucketCors,
        delete: Some(OperationKind::DeleteBucketCors),
    },
    Setting {
        name: "lifecycle",
        marker: "<Rule>",
        get: OperationKind::GetBucketLifecycleConfiguration,
        put: OperationKind::PutBucketLifecycleConfiguration,
        delete: Some(OperationKind::DeleteBucketLifecycle),
    },
    Setting {
        name: "website",
        marker: "</WebsiteConfiguration>",
        get: OperationKind::GetBucketWebsite,
        put: OperationKind::PutBucketWebsite,
        delete: Some(OperationKind::DeleteBucketWebsite),
    },
    Setting {
        name: "policy",
        marker: "\"Effect\"",
        get: OperationKind::GetBucketPolicy,
        put: OperationKind::PutBucketPolicy,
        delete: Some(OperationKind::DeleteBucketPolicy),
    },
    Setting {
        name: "publicAccessBlock",
        marker: "<BlockPublic",
        get: OperationKind::GetPublicAccessBlock,
        put: OperationKind::PutPublicAccessBlock,
        delete: Some(OperationKind::DeletePublicAccessBlock),
    },
];

impl Setting {
    /// Whether the setting can delete or publish objects.
    pub(super) fn is_risky(self) -> bool {
        ["lifecycle", "policy"].contains(&self.name)
    }

    /// Returns whether the local document `local_document` sets a default KMS key. That key is kept, because
    /// the source's keys can't be imported.
    pub(super) fn has_local_kms_key(self, local_document: Option<&str>) -> bool {
        self.name == "encryption" && local_document.is_some_and(|it| it.contains("aws:kms"))
    }

    /// Parses the document into the S3 operation that stores it.
    pub(crate) fn parse(self, source: &Source, document: &str) -> Result<Operation> {
        let mut operation = operation(source, self.put, document)?;
        if let Operation::PutBucketEncryption(put) = &mut operation {
            put.encryption.kms = None;
        }
        Ok(operation)
    }

    /// Returns a canonical form that is equal for equivalent documents, because MinIO reorders tags
    /// and the lists of a policy. The form may differ between releases.
    pub(super) fn canonical_form(self, source: &Source, document: Option<&str>) -> Option<String> {
        let document = document?;
        Some(
            match (serde_json::from_str(document), self.parse(source, document)) {
                (Ok(json), _) => sorted(json).to_string(),
                (_, Ok(operation)) => format!("{operation:?}"),
                _ => document.to_owned(),
            },
        )
    }
}

fn sorted(json: Value) -> Value {
    match json {
        Value::Array(items) => {
            let mut items: Vec<_> = items.into_iter().map(sorted).collect();
            items.sort_by_cached_key(Value::to_string);
            items.into()
        }
        Value::Object(mut members) => {
            members.sort_keys();
            members
                .into_iter()
                .map(|(name, value)| (name, sorted(value)))
                .collect()
        }
        other => other,
    }
}

fn operation(source: &Source, kind: OperationKind, document: &str) -> Result<Operation> {
    let mut headers = HeaderMap::new();
    headers.insert(
        "content-md5",
        STANDARD
            .encode(Md5::digest(document))
            .parse()
            .map_err(S3Error::internal)?,
    );
    let route = Route {
        kind,
        target: Target::Bucket(source.name.clone()),
        query: Query::default(),
    };
    Ok(parse::operation(
        &route,
        &Headers::unchecked(headers),
        document.as_bytes(),
    )?)
}

impl Engine {
    async fn run_on_bucket(&self, source: &Source, operation: Operation) -> Result<String> {
        let (owner, _) = self.gateway.as_owner(&source.name, source.bucket).await?;
        let body = owner.run(operation).await?.into_body().collect().await?;
        Ok(String::from_utf8_lossy(&body.to_bytes()).into_owned())
    }

    pub(super) async fn local_setting(
        &self,
        source: &Source,
        setting: Setting,
    ) -> Result<Option<String>> {
        match self
            .run_on_bucket(source, operation(source, setting.get, "")?)
            .await
        {
            Err(TransferError::Local(error)) if error.status() == 404 => Ok(None),
            document => Ok(Some(document?).filter(|it| it.contains(setting.marker))),
        }
    }

    /// Stores a setting. A `document` of `None` deletes it.
    pub(super) async fn store_setting(
        &self,
        source: &Source,
        setting: Setting,
        document: Option<&str>,
    ) -> Result<()> {
        let operation = match (document, setting.delete) {
            (Some(document), _) => setting.parse(source, document)?,
            (None, Some(delete)) => operation(source, delete, "")?,
            (None, None) => {
                return Err(TransferError::Refused(
                    "the source no longer has it, and it can't be removed".to_owned(),
                ));
            }
        };
        self.run_on_bucket(source, operation).await.map(drop)
    }

    /// Stores a setting, and removes the public access block if that refuses the policy. Returns
    /// whether it removed the block.
    pub(super) async fn force_setting(
        &self,
        source: &Source,
        setting: Setting,
        document: Option<&str>,
    ) -> Result<bool> {
        match self.store_setting(source, setting, document).await {
            Err(TransferError::Local(error))
                if setting.name == "policy" && error.code() == ErrorCode::AccessDenied =>
            {
                let unblock = Operation::DeletePublicAccessBlock(BucketInput {
                    bucket: source.name.clone(),
                });
                self.run_on_bucket(source, unblock).await?;
                self.store_setting(source, setting, document)
                    .await
                    .map(|()| true)
            }
            stored => stored.map(|()| false),
        }
    }
}
