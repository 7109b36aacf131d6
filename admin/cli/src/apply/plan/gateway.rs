//! Plans changes to the settings that all gateways share.
//!
//! A *note* is the server's record of the value that `apply` last set, such as
//! `bucket/films/policy`. It lets `apply` detect manual changes.

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;

use super::{Cluster, Notes, Plan, PlanOptions, Setting, Stage};
use crate::apply::file::ClusterFile;

pub(super) fn plan(file: &ClusterFile, cluster: &Cluster, options: PlanOptions, plan: &mut Plan) {
    let (Some(wanted), Some(setting)) = (&file.gateway, setting(file, cluster)) else {
        return;
    };
    if plan.needs_change("gateways", &setting, cluster, options) {
        let description = "set minio_compat of all gateways".to_owned();
        let request = api::SetGatewaySettings.with(wanted);
        plan.add_change(Stage::Policy, description, request)
            .add_differences([setting.difference()]);
    }
}

pub(super) fn note(file: &ClusterFile, cluster: &Cluster, notes: &mut Notes) {
    if let Some(setting) = setting(file, cluster) {
        setting.note(cluster, notes);
    }
}

fn setting(file: &ClusterFile, cluster: &Cluster) -> Option<Setting> {
    Some(Setting {
        note: "gateway/minio_compat".to_owned(),
        now: cluster.gateway?.minio_compat.to_string(),
        wanted: Some(file.gateway?.minio_compat.to_string()),
        default_value: Some(false.to_string()),
        words: None,
    })
}
