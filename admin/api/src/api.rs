//! Every [`Endpoint`](crate::endpoint::Endpoint) of the admin API, by name.

use crate::route::Route;

macro_rules! topics {
    ($($($module:ident)::+,)+) => {
        $(pub use crate::$($module)::+::endpoints::*;)+

        /// The routes of each topic.
        pub const TOPICS: &[&[Route]] = &[$(crate::$($module)::+::ROUTES,)+];
    };
}

topics![
    account_limits,
    alerts,
    applied,
    audit,
    backups,
    bandwidth,
    buckets,
    clock,
    drives,
    gateway_settings,
    https,
    iam::bucket_access,
    iam::changes,
    iam::entities,
    iam::explain,
    iam::sessions,
    keys,
    links::differences,
    links::imports,
    links::registry,
    links::routes,
    master_keys,
    nodes,
    policies,
    probes,
    quotas,
    rate_limits,
    read_modes,
    reencodes,
    regions,
    regions::outage,
    regions::safe_points,
    retention,
    snapshots::changes,
    snapshots::forks,
    snapshots::history,
    snapshots::named,
    snapshots::restores,
    space,
    status,
    topology,
    traffic,
    verification,
    webhooks,
    webhooks::dead_letters,
    workers,
];

/// The schema of an object whose type belongs to another crate. `docs/admin-api.md` describes its fields.
#[cfg(test)]
pub(crate) type JsonObject = serde_json::Map<String, serde_json::Value>;

/// Returns the routes of all topics.
pub fn routes() -> impl Iterator<Item = &'static Route> {
    TOPICS.iter().copied().flatten()
}
