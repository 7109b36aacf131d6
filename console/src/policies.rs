//! Validates a policy while it is being edited, with the parser that will read it when it is saved.

use axum::body::Body;
use holdfast_identity::{AccessPolicy, PolicyKind};
use serde::{Deserialize, Serialize};

use crate::error::{Reply, json};
use crate::request::read_json;

#[derive(Deserialize)]
struct Draft {
    document: String,
    /// Set for a bucket policy.
    bucket: Option<String>,
    /// Set for the trust policy of a role.
    #[serde(default)]
    is_trust: bool,
}

#[derive(Serialize)]
struct CheckView {
    /// The first mistake, with its place.
    mistake: Option<String>,
    is_public: bool,
}

pub(crate) async fn check(body: Body) -> Reply {
    let Draft {
        document,
        bucket,
        is_trust,
    } = read_json(body).await?;
    let parsed = match bucket {
        Some(bucket) => AccessPolicy::parse(&document, PolicyKind::Bucket)
            .and_then(|policy| policy.check_bucket(&bucket).map(|()| policy)),
        None if is_trust => AccessPolicy::parse(&document, PolicyKind::Trust),
        None => AccessPolicy::parse(&document, PolicyKind::Identity),
    };
    Ok(json(&CheckView {
        is_public: parsed.as_ref().is_ok_and(AccessPolicy::is_public),
        mistake: parsed.err().map(|it| it.to_string()),
    }))
}
