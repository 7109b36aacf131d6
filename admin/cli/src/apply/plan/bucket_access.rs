//! Plans changes to a bucket's published prefixes and bucket policy. One request changes both.
//!
//! To *publish* a prefix is to let anonymous clients read its objects. A *note* is the server's
//! record of the value that `apply` last set, such as `bucket/films/policy`. It lets `apply` detect
//! manual changes.

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::iam::bucket_access::{BucketAccessRequest, BucketAccessView};

use super::{Cluster, Difference, Notes, Plan, PlanOptions, Setting, Stage, digest};
use crate::apply::file::{BucketEntry, ClusterFile};
use crate::buckets::words;

const NONE: &str = "none";

/// Plans the access settings. It must run after the buckets are planned: see [`Plan::existing`].
pub(super) fn plan(file: &ClusterFile, cluster: &Cluster, options: PlanOptions, plan: &mut Plan) {
    for (entry, now) in plan.existing(file, &cluster.access) {
        let (what, settings) = (format!("bucket {}", entry.name()), settings(entry, now));
        let changing = plan.changing(&what, &settings, cluster, options);
        let mut request = BucketAccessRequest::default();
        for setting in &changing {
            if setting.name() == "public" {
                request.unpublish_all = true;
                request.publish = entry.public.iter().flatten().cloned().collect();
            } else {
                request.policy.clone_from(&entry.access_policy);
            }
        }
        if !changing.is_empty() {
            let request = api::ChangeBucketAccess::new(entry.name()).with(&request);
            plan.add_change(
                Stage::BucketAccess,
                format!("set the access to {what}"),
                request,
            )
            .add_differences(changing.iter().map(|it| it.difference()));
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
    let note = |name: &str| format!("bucket/{}/{name}", entry.name());
    let public = entry.public.as_ref().map(|wanted| {
        let blocked = if now.blocked { " but blocked" } else { "" };
        let wanted: Vec<String> = wanted.iter().cloned().collect();
        let before = words::published(&now.published, now.blocked);
        Setting {
            note: note("public"),
            now: prefixes(&now.published) + blocked,
            wanted: Some(prefixes(&wanted)),
            default_value: Some(prefixes(&[])),
            words: Some(Difference::new(
                "public",
                before,
                words::published(&wanted, false),
            )),
        }
    });
    let policy = entry.access_policy.as_deref().map(|wanted| {
        let (before, after) = (
            words::policy(now.policy.as_deref()),
            words::policy(Some(wanted)),
        );
        Setting {
            note: note("access_policy"),
            now: document(now.policy.as_deref()),
            wanted: Some(document(Some(wanted))),
            default_value: Some(NONE.to_owned()),
            words: Some(Difference::new("access_policy", before, after)),
        }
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
