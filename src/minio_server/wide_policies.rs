//! Corrects the bucket policies that release 0.22 imported with more rights than they granted in
//! MinIO.
//!
//! They are reviewed once, when a later release first starts. A policy is corrected if it is
//! exactly what release 0.22 made of MinIO's policy, so that no operator has edited it. Any other
//! policy that may have the fault is *suspect*, and is reported in `holdfast admin status` until it
//! is changed.

use std::collections::BTreeMap;

use holdfast_admin::Admin;
use holdfast_admin_api::findings::{Code, Finding, Severity};
use holdfast_identity::limits::BUCKET_POLICY_BYTES;
use holdfast_identity::{PolicyKind, minio_policy};
use holdfast_metadata::Metadata;
use holdfast_metadata::identity::{BucketAccessChange, PolicyLocation};
use holdfast_minio::Volume;
use serde_json::Value;

/// The setting that holds the suspect policies by bucket, as JSON.
const SETTING: &str = "minio_wide_policies";

type Policies = BTreeMap<String, String>;

/// Reviews the policies and returns those that remain suspect. `buckets` are those that earlier
/// starts imported from `volume`.
pub(super) async fn review(
    admin: &Admin,
    buckets: &[String],
    volume: Option<&Volume>,
) -> anyhow::Result<Policies> {
    let (metadata, mut suspect) = (&admin.metadata, Policies::new());
    if let Some(reviewed) = metadata.setting(SETTING).await? {
        return Ok(serde_json::from_str(&reviewed)?);
    }
    let mut is_complete = true;
    for (bucket, text) in bucket_policies(metadata).await? {
        if !buckets.contains(&bucket) {
            continue;
        }
        let minio_original = volume.and_then(|it| minio_original(it, &bucket));
        let (old_translation, new_translation) =
            minio_original.as_ref().map_or((None, None), |it| {
                let new_translation =
                    minio_policy::translate(it, PolicyKind::Bucket, BUCKET_POLICY_BYTES);
                (
                    minio_policy::rewrite_of_0_22(it),
                    new_translation.ok().and_then(|it| it.document),
                )
            });
        let is_old_translation = old_translation.as_ref() == Some(&text);
        match new_translation {
            Some(new_translation) if new_translation == text => {}
            Some(new_translation) if is_old_translation => {
                if let Err(error) = correct_policy(admin, &bucket, new_translation).await {
                    tracing::warn!(%error, bucket, "can't correct the bucket's policy; the next start tries again");
                    is_complete = false;
                    suspect.insert(bucket, text);
                }
            }
            _ if is_old_translation || minio_policy::may_be_widened(&text) => {
                suspect.insert(bucket, text);
            }
            _ => {}
        }
    }
    if is_complete {
        let text = serde_json::to_string(&suspect)?;
        let _repeated_after_a_failure = metadata.put_setting(SETTING, &text).await;
    }
    Ok(suspect)
}

async fn bucket_policies(metadata: &Metadata) -> anyhow::Result<Policies> {
    let (mut all, mut after) = (Policies::new(), String::new());
    loop {
        let page = metadata
            .stored_policies(PolicyLocation::Bucket, &after)
            .await?;
        let Some(last) = page.last() else {
            return Ok(all);
        };
        after.clone_from(&last.cursor);
        all.extend(page.into_iter().map(|it| (it.name, it.text)));
    }
}

fn minio_original(volume: &Volume, bucket: &str) -> Option<Value> {
    let settings = volume.recorded_bucket(bucket).ok()??;
    serde_json::from_str(settings.documents.get("policy")?).ok()
}

async fn correct_policy(admin: &Admin, bucket: &str, policy: String) -> anyhow::Result<()> {
    let id = admin.metadata.bucket(bucket).await?.id;
    let import = admin.metadata.imports(Some(id)).await?.pop();
    // If the bucket's import is still in progress, let it refresh its record of the bucket's
    // settings. Otherwise it would take the correction for a change by the operator.
    if let Some(import) = import.filter(|it| !it.job.phase.is_detached()) {
        let _repeated_by_its_next_pass = admin.links.refresh_settings(&import).await;
    }
    let change = BucketAccessChange::Policy(Some(policy));
    admin.metadata.change_bucket_access(id, change).await?;
    tracing::warn!(
        bucket,
        "corrected the bucket's policy, which could allow more than in MinIO"
    );
    Ok(())
}

/// Returns a finding that lists the suspect policies still in force.
pub(super) async fn finding(
    metadata: &Metadata,
    mut suspect: Policies,
) -> anyhow::Result<Option<Finding>> {
    if !suspect.is_empty() {
        let current_policies = bucket_policies(metadata).await?;
        suspect.retain(|bucket, text| current_policies.get(bucket) == Some(text));
    }
    let names = Vec::from_iter(suspect.into_keys()).join(", ");
    Ok((!names.is_empty()).then(|| {
        Finding::new(
            Severity::Warning,
            Code::MinioSettingIgnored,
            format!("the policies of these buckets may allow more than they did in MinIO: {names}"),
            "For example, release 0.22 added the bucket itself to statements about its objects. Anyone may be able to list its keys, \
             suspend versioning and set lifecycle rules.",
            "Read each policy, and remove the resource arn:aws:s3:::BUCKET where only objects are meant. If a policy is as \
             intended, store it again with another Sid. This finding ends at the next start.",
        )
    }))
}
