//! Plans changes to links. A *link* is another S3 service, registered with its address and a key.
//!
//! A *note* is the server's record of the value that `apply` last set, such as
//! `bucket/films/policy`. It lets `apply` detect manual changes.

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::links::registry::{LinkFields, LinkView};

use super::{Cluster, Difference, Notes, Plan, PlanOptions, Setting, Stage, digest};
use crate::apply::file::{ClusterFile, LinkEntry};

pub(super) fn plan(file: &ClusterFile, cluster: &Cluster, options: PlanOptions, plan: &mut Plan) {
    for entry in &file.link {
        let (name, fields) = (entry.name(), entry.fields());
        let what = format!("link {name}");
        let Some(link) = find(cluster, name) else {
            if !options.override_manual && was_applied(cluster, name) {
                plan.keep_manual_change(what, "it was removed by hand");
            } else if fields.secret_key.is_none() {
                // This is no error: an exported file has no secrets, and applying it to another
                // store must succeed.
                plan.leave_unchanged(what, "a new link needs `secret_file`");
            } else if fields.access_key.is_none() {
                plan.add_problem(what, "a new link needs `access_key`");
            } else {
                let request = api::AddLink::new(name).with(&fields);
                let url = fields.url.as_deref().unwrap_or_default();
                plan.add_change(Stage::Link, format!("add {what}"), request)
                    .add_differences([Difference::of_values("url", "none", url)]);
            }
            continue;
        };
        let settings = settings(entry, link);
        let changing = plan.changing(&what, &settings, cluster, options);
        let mut names: Vec<_> = changing.iter().map(|it| it.name()).collect();
        if cluster.outdated_secrets.contains(&link.name) {
            names.push("secret");
        }
        if names.contains(&"access_key") && fields.secret_key.is_none() {
            plan.leave_unchanged(what, "another `access_key` needs its `secret_file`");
        } else if !names.is_empty() {
            let description = format!("update {what}: {}", names.join(", "));
            let request = api::UpdateLink::new(name).with(&select_fields(fields, &names));
            plan.add_change(Stage::Link, description, request)
                .add_differences(changing.iter().map(|it| it.difference()));
        }
    }
    if options.prune {
        prune(file, cluster, options, plan);
    }
}

fn prune(file: &ClusterFile, cluster: &Cluster, options: PlanOptions, plan: &mut Plan) {
    for name in cluster.links.iter().flatten().map(|it| it.name.as_str()) {
        if file.link.iter().any(|it| it.name() == name) {
            continue;
        }
        if options.override_manual || was_applied(cluster, name) {
            let request = api::RemoveLink::new(name).request();
            plan.add_change(Stage::Prune, format!("remove link {name}"), request);
        } else {
            plan.keep_manual_change(format!("link {name}"), "it was added by hand");
        }
    }
}

pub(super) fn note(file: &ClusterFile, cluster: &Cluster, notes: &mut Notes) {
    for entry in &file.link {
        if let Some(link) = find(cluster, entry.name()) {
            for setting in settings(entry, link) {
                setting.note(cluster, notes);
            }
        }
    }
}

pub(super) fn find<'c>(cluster: &'c Cluster, name: &str) -> Option<&'c LinkView> {
    cluster.links.iter().flatten().find(|it| it.name == name)
}

fn was_applied(cluster: &Cluster, name: &str) -> bool {
    cluster.was_applied(&format!("link/{name}/url"))
}

fn settings(entry: &LinkEntry, link: &LinkView) -> Vec<Setting> {
    fn texts<T: ToString>(now: &T, wanted: Option<T>) -> (String, Option<String>) {
        (now.to_string(), wanted.map(|it| it.to_string()))
    }
    let style = |is_virtual: bool| if is_virtual { "virtual" } else { "path" };
    let ca = |pem: &str| digest(&pem.split_whitespace().collect::<String>());
    let (wanted, pem) = (entry.fields(), link.ca_pem.as_deref().unwrap_or_default());
    let values = [
        ("url", texts(&link.url, wanted.url)),
        ("region", texts(&link.region, wanted.region)),
        ("access_key", texts(&link.access_key, wanted.access_key)),
        (
            "addressing",
            texts(
                &style(link.virtual_hosted),
                wanted.virtual_hosted.map(style),
            ),
        ),
        ("ca", texts(&ca(pem), wanted.ca_pem.as_deref().map(ca))),
        (
            "allow_private",
            texts(&link.allow_private, wanted.allow_private),
        ),
        (
            "allow_loopback",
            texts(&link.allow_loopback, wanted.allow_loopback),
        ),
        (
            "limit",
            texts(&link.bytes_per_second.unwrap_or(0), wanted.bytes_per_second),
        ),
        ("parallel", texts(&link.parallel, wanted.parallel)),
    ];
    let setting = |(name, (now, wanted))| Setting {
        note: format!("link/{}/{name}", link.name),
        now,
        wanted,
        default_value: None,
        words: None,
    };
    values.into_iter().map(setting).collect()
}

/// Keeps only the fields listed in `names`. The access key also brings its secret and session
/// token.
pub(in crate::apply) fn select_fields(fields: LinkFields, names: &[&str]) -> LinkFields {
    let has = |name| names.contains(&name);
    LinkFields {
        url: fields.url.filter(|_| has("url")),
        region: fields.region.filter(|_| has("region")),
        access_key: fields.access_key.filter(|_| has("access_key")),
        secret_key: fields
            .secret_key
            .filter(|_| has("secret") || has("access_key")),
        session_token: fields
            .session_token
            .filter(|_| has("secret") || has("access_key")),
        virtual_hosted: fields.virtual_hosted.filter(|_| has("addressing")),
        ca_pem: fields.ca_pem.filter(|_| has("ca")),
        allow_private: fields.allow_private.filter(|_| has("allow_private")),
        allow_loopback: fields.allow_loopback.filter(|_| has("allow_loopback")),
        bytes_per_second: fields.bytes_per_second.filter(|_| has("limit")),
        parallel: fields.parallel.filter(|_| has("parallel")),
    }
}
