//! Every [`Endpoint`](crate::endpoint::Endpoint) of the admin API, by name.

use crate::endpoint::route::Route;

macro_rules! topics {
    ($($($module:ident)::+,)+) => {
        $(pub use crate::$($module)::+::endpoints::*;)+

        /// The routes of each topic.
        pub const TOPICS: &[&[Route]] = &[$(crate::$($module)::+::ROUTES,)+];
    };
}

topics![
    iam::account_limits,
    alerts,
    settings::applied,
    audit,
    maintenance::backups,
    regions::bandwidth,
    buckets,
    maintenance::clock,
    storage::drives,
    settings::gateways,
    grants,
    settings::https,
    iam::bucket_access,
    iam::changes,
    iam::entities,
    iam::explain,
    iam::sessions,
    iam::keys,
    links::caches,
    links::differences,
    links::imports,
    links::registry,
    links::routes,
    settings::master_keys,
    storage::nodes,
    storage::policies,
    status::probes,
    buckets::owner,
    buckets::quotas,
    buckets::rate_limits,
    buckets::read_modes,
    storage::reencodes,
    regions,
    regions::outage,
    regions::safe_points,
    buckets::retention,
    buckets::switches,
    snapshots::changes,
    snapshots::forks,
    snapshots::history,
    snapshots::named,
    snapshots::restores,
    storage::space,
    status,
    storage::topology,
    status::traffic,
    usage,
    maintenance::verification,
    webhooks,
    webhooks::dead_letters,
    maintenance::workers,
];

/// The schema of an object whose type belongs to another crate. `docs/admin-api.md` describes its fields.
#[cfg(test)]
pub(crate) type JsonObject = serde_json::Map<String, serde_json::Value>;

/// Returns the routes of all topics.
pub fn routes() -> impl Iterator<Item = &'static Route> {
    TOPICS.iter().copied().flatten()
}
