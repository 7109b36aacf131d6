//! The bucket policies that `mc anonymous set` writes for `none`, `download`, `upload` and
//! `public`. Bitnami's `MINIO_DEFAULT_BUCKETS` uses the same names.

use anyhow::bail;
use holdfast_identity::arn;
use serde_json::{Value, json};

/// Returns the policy that gives everyone `access` to a bucket, or `None` for a private bucket.
pub fn bucket_policy(name: &str, access: &str) -> anyhow::Result<Option<String>> {
    let statements = statements(name, "", access)?;
    Ok((!statements.is_empty()).then(|| document(&statements)))
}

pub(super) fn document(statements: &[Value]) -> String {
    json!({"Version": "2012-10-17", "Statement": statements}).to_string()
}

/// Returns the statements that give everyone `access` to the keys that begin with `prefix`.
pub(super) fn statements(name: &str, prefix: &str, access: &str) -> anyhow::Result<Vec<Value>> {
    let rights: &[Rights] = match access {
        "" | "none" | "private" => return Ok(Vec::new()),
        "download" => &[DOWNLOAD],
        "upload" => &[UPLOAD],
        "public" => &[DOWNLOAD, UPLOAD],
        _ => bail!("write none, download, upload or public"),
    };
    let allow = |actions: Vec<&str>, resource: String| json!({"Effect": "Allow", "Principal": {"AWS": ["*"]}, "Action": actions, "Resource": [resource]});
    let on_bucket = rights
        .iter()
        .map(|it| it.on_bucket)
        .chain(["s3:GetBucketLocation"]);
    let on_objects = rights.iter().flat_map(|it| it.on_objects).copied();
    let mut on_bucket = allow(on_bucket.collect(), arn::bucket(name));
    if !prefix.is_empty() {
        on_bucket["Condition"] = json!({"StringEquals": {"s3:prefix": [prefix]}});
        on_bucket["Action"] = rights
            .iter()
            .map(|it| it.on_bucket)
            .filter(|it| *it == DOWNLOAD.on_bucket)
            .collect();
    }
    let on_objects = allow(
        on_objects.collect(),
        arn::object(name, &format!("{prefix}*")),
    );
    Ok([on_bucket, on_objects]
        .into_iter()
        .filter(|it| it["Action"] != json!([]))
        .collect())
}

/// Splits public statements so that each has one resource and one prefix. MinIO's `mc` merges the
/// statements of several prefixes.
pub(super) fn split(statements: Vec<Value>) -> Vec<Value> {
    let split_at = |statements: Vec<Value>, path: &str| {
        let mut all = Vec::new();
        for mut statement in statements {
            match statement.pointer(path).and_then(Value::as_array).cloned() {
                Some(values) if values.len() > 1 && is_public(&statement) => {
                    statement.as_object_mut().map(|it| it.remove("Sid"));
                    for value in values {
                        *statement.pointer_mut(path).expect("it was just found") = json!([value]);
                        all.push(statement.clone());
                    }
                }
                _ => all.push(statement),
            }
        }
        all
    };
    split_at(
        split_at(statements, "/Resource"),
        "/Condition/StringEquals/s3:prefix",
    )
}

fn has_only_value(list: &Value, text: &str) -> bool {
    *list == text || *list == json!([text])
}

fn is_public(statement: &Value) -> bool {
    statement["Effect"] == "Allow"
        && (statement["Principal"] == "*" || has_only_value(&statement["Principal"]["AWS"], "*"))
}

/// Returns whether [`statements`] or MinIO's `mc` could have written `statement` for `prefix`.
pub(super) fn is_for(statement: &Value, name: &str, prefix: &str) -> bool {
    let (resource, condition) = (&statement["Resource"], &statement["Condition"]);
    let is_listing = match prefix {
        "" => condition.is_null(),
        _ => has_only_value(&condition["StringEquals"]["s3:prefix"], prefix),
    };
    is_public(statement)
        && (has_only_value(resource, &arn::object(name, &format!("{prefix}*")))
            || is_listing && has_only_value(resource, &arn::bucket(name)))
}

/// The S3 actions that one kind of public access allows on the bucket and on its objects.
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
