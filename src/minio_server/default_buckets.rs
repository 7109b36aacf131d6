//! An entry of `MINIO_DEFAULT_BUCKETS`, a variable of Bitnami's image: `NAME`, or `NAME:ACCESS` with the words of
//! `mc anonymous set`.

use anyhow::bail;
use holdfast_identity::arn;
use serde_json::json;

/// The bucket's name, and its policy unless it is private.
pub(super) fn parse(entry: &str) -> anyhow::Result<(&str, Option<String>)> {
    let (name, access) = entry.split_once(':').unwrap_or((entry, ""));
    let rights: &[Rights] = match access {
        "" | "none" | "private" => return Ok((name, None)),
        "download" => &[DOWNLOAD],
        "upload" => &[UPLOAD],
        "public" => &[DOWNLOAD, UPLOAD],
        _ => bail!(
            "MINIO_DEFAULT_BUCKETS has `{entry}`: after the colon, write none, download, upload or public"
        ),
    };
    let allow = |actions: Vec<&str>, resource: String| json!({"Effect": "Allow", "Principal": {"AWS": ["*"]}, "Action": actions, "Resource": [resource]});
    let on_bucket = rights
        .iter()
        .map(|it| it.on_bucket)
        .chain(["s3:GetBucketLocation"]);
    let on_objects = rights.iter().flat_map(|it| it.on_objects).copied();
    let statements = [
        allow(on_bucket.collect(), arn::bucket(name)),
        allow(on_objects.collect(), arn::object(name, "*")),
    ];
    let policy = json!({"Version": "2012-10-17", "Statement": statements});
    Ok((name, Some(policy.to_string())))
}

struct Rights {
    on_bucket: &'static str,
    on_objects: &'static [&'static str],
}

const DOWNLOAD: Rights = Rights {
    on_bucket: "s3:ListBucket",
    on_objects: &["s3:GetObject"],
};
const UPLOAD: Rights = Rights {
    on_bucket: "s3:ListBucketMultipartUploads",
    on_objects: &[
        "s3:AbortMultipartUpload",
        "s3:DeleteObject",
        "s3:ListMultipartUploadParts",
        "s3:PutObject",
    ],
};
