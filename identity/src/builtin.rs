//! The managed policies that every account can attach and no account can change.

use std::sync::{Arc, LazyLock};

use crate::arn::BUILTIN_PREFIX;
use crate::{AccessPolicy, PolicyKind};

/// A built-in policy.
#[derive(Debug)]
pub struct Builtin {
    /// The policy's name in the IAM API.
    pub name: &'static str,
    /// An alias for the command line and the cluster file.
    pub short_name: Option<&'static str>,
    /// The `PolicyId` in the IAM API.
    pub id: &'static str,
    /// A one-sentence description.
    pub description: &'static str,
    /// `arn:aws:iam::aws:policy/NAME`
    pub arn: String,
    /// The document as JSON.
    pub text: &'static str,
    /// The parsed document.
    pub document: Arc<AccessPolicy>,
}

/// Returns all built-in policies, sorted by name.
pub fn all() -> &'static [Builtin] {
    &*ALL
}

/// Finds a built-in policy by its ARN, name or short name.
pub fn find(name: &str) -> Option<&'static Builtin> {
    let mut all = all().iter();
    all.find(|it| it.arn == name || it.name == name || it.short_name == Some(name))
}

macro_rules! allow {
    ($actions:literal) => {
        concat!(
            r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":"#,
            $actions,
            r#","Resource":"*"}]}"#
        )
    };
}

static ALL: LazyLock<[Builtin; 5]> = LazyLock::new(|| {
    let builtin = |name, short_name, id, description, text| Builtin {
        name,
        short_name,
        id,
        description,
        arn: format!("{BUILTIN_PREFIX}{name}"),
        text,
        document: Arc::new(
            AccessPolicy::parse(text, PolicyKind::Identity).expect("built-in policies are valid"),
        ),
    };
    [
        builtin(
            "AdministratorAccess",
            Some("admin"),
            "ANPAHOLDFASTADMIN0001",
            "Allows all of S3 and IAM and, in the first account, the admin API.",
            allow!(r#""*""#),
        ),
        builtin(
            "AmazonS3FullAccess",
            Some("read-write"),
            "ANPAHOLDFASTS3FULL001",
            "Allows all S3 actions, including changes to bucket policies.",
            allow!(r#""s3:*""#),
        ),
        builtin(
            "AmazonS3ReadOnlyAccess",
            Some("read-only"),
            "ANPAHOLDFASTS3READ001",
            "Allows reading and listing buckets and objects.",
            allow!(r#"["s3:Get*","s3:List*"]"#),
        ),
        builtin(
            "AmazonS3WriteOnlyAccess",
            Some("write-only"),
            "ANPAHOLDFASTS3WRITE01",
            "Allows uploads, but not reading, listing or deleting objects.",
            allow!(
                r#"["s3:PutObject","s3:AbortMultipartUpload","s3:ListMultipartUploadParts","s3:GetBucketLocation"]"#
            ),
        ),
        builtin(
            "IAMFullAccess",
            None,
            "ANPAHOLDFASTIAMFULL01",
            "Allows managing users, groups, keys and policies within the caller's own rights.",
            allow!(r#""iam:*""#),
        ),
    ]
});
