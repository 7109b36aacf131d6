//! Plans changes to a bucket's published prefixes and bucket policy. One request changes both.
//!
//! To *publish* a prefix is to let anonymous clients read its objects. A *note* is the server's
//! record of the value that `apply` last set, such as `bucket/films/policy`. It lets `apply` detect
//! manual changes.

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::iam::bucket_access::{BucketAccessRequest, BucketAccessView};

use super::{Cluster, Notes, Plan, PlanOptions, Setting, Stage, digest};
use crate::apply::file::{BucketEntry, ClusterFile};

const NONE: &str = "none";

/// Plans the access settings. It must run after the buckets are planned, because it skips a bucket
/// that has a problem or will not be created.
pub(super) fn plan(file: &ClusterFile, cluster: &Cluster, options: PlanOptions, plan: &mut Plan) {
    for entry in &file.bucket {
        let (name, new) = (entry.name(), BucketAccessView::default());
        let what = format!("bucket {name}");
        // Skip a bucket with a problem, because it may belong to another account.
        if plan.has_problem(&what) {
            continue;
        }
        let is_not_created = plan.left.iter().any(|it| it.what == what);
        let now = match cluster.access.get(name) {
            Some(now) => now,
            None if is_not_created => continue,
            None => &new,
        };
        let settings = settings(entry, now);
        let (mut request, mut description) = (BucketAccessRequest::default(), Vec::new());
        for setting in plan.changing(&what, &settings, cluster, options) {
            description.push(format!("{} = {}", setting.name(), setting.wanted()));
            if setting.name() == "public" {
                request.unpublish_all = true;
                request.publish = entry.public.iter().flatten().cloned().collect();
            } else {
                request.policy.clone_from(&entry.access_policy);
            }
        }
        if !description.is_empty() {
            let description = format!("set the access to {what}: {}", description.join(", "));
            let request = api::ChangeBucketAccess::new(name).with(&request);
            plan.add_change(Stage::BucketAccess, description, request);
        }
    }
}

pub(super) fn note(file: &ClusterFile, cluster: &Cluster, notes: &mut Notes) {
    for entry in &file.bucket {
        let found = cluster.access.get(entry.name());
        for setting in found.into_iter().flat_map(|now| settings(entry, now)) {
            setting.note(cluster, notes);
        }
    }
}

fn settings(entry: &BucketEntry, now: &BucketAccessView) -> Vec<Setting> {
    let setting = |name: &str, now: String, wanted: String, default_value: &str| Setting {
        note: format!("bucket/{}/{name}", entry.name()),
        now,
        wanted: Some(wanted),
        default_value: Some(default_value.to_owned()),
    };
    let public = entry.public.as_ref().map(|wanted| {
        let blocked = if now.blocked { " but blocked" } else { "" };
        let wanted: Vec<String> = wanted.iter().cloned().collect();
        setting(
            "public",
            prefixes(&now.published) + blocked,
            prefixes(&wanted),
            "false",
        )
    });
    let policy = entry.access_policy.as_deref().map(|wanted| {
        setting(
            "access_policy",
            document(now.policy.as_deref()),
            document(Some(wanted)),
            NONE,
        )
    });
    public.into_iter().chain(policy).collect()
}

/// Formats the published prefixes in the file's syntax.
fn prefixes(published: &[String]) -> String {
    match published {
        [] => "false".to_owned(),
        [only] if only.is_empty() => "true".to_owned(),
        _ => format!("{published:?}"),
    }
}

fn document(text: Option<&str>) -> String {
    let text = text.filter(|it| !it.is_empty());
    text.map_or_else(
        || NONE.to_owned(),
        |text| format!("document {}", digest(text)),
    )
}
