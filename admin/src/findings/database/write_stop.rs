//! Detects states of PostgreSQL's leader that stop writes. The status and `/readyz?writes` report
//! them without waiting for requests to fail.

use std::time::Duration;

use holdfast_admin_api::status::probes::Readiness;
use holdfast_metadata::{DatabaseProbe, Metadata};

use super::access::blocks_requests;
use super::age::STOP_AGE;
use crate::status::sampled::Sampled;

/// Timeout of a probe. A hung server makes each probe take this long, and the pause between probes
/// is a multiple of that time.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a caller waits for a probe: half of the second that Kubernetes gives a health check.
const PROBE_WAIT: Duration = Duration::from_millis(500);
/// Maximum age of a usable sample. It is longer than the pause between probes.
const MAX_AGE: Duration = Duration::from_secs(30);

pub(crate) fn write_stop(probe: &DatabaseProbe) -> Option<&'static str> {
    let (_, vitals) = probe.vitals()?;
    let locked = vitals.lock.as_ref().and_then(|it| it.table.as_deref());
    if locked.is_some_and(blocks_requests) {
        Some("a session has locked a table in PostgreSQL")
    } else {
        (vitals.oldest.age >= STOP_AGE).then_some("PostgreSQL has run out of transaction ids")
    }
}

/// Returns the reason why writes are stopped, from the probe that is cached in `sample`. Any client
/// may query readiness, so without the cache, clients could cause any number of database
/// connections.
pub(crate) async fn sampled_write_stop(
    sample: &Sampled<Option<&'static str>>,
    metadata: &Metadata,
) -> Option<&'static str> {
    let metadata = metadata.clone();
    let query = async move {
        let probe = metadata.probe_database(PROBE_TIMEOUT).await;
        Ok::<_, !>(probe.as_ref().and_then(write_stop))
    };
    let stop = sample.get(PROBE_WAIT, query).await;
    stop.filter(|_| sample.age() < Some(MAX_AGE))
}

pub(crate) fn with_write_stop(mut readiness: Readiness, stop: Option<&str>) -> Readiness {
    if let Some(stop) = stop {
        readiness.writes = false;
        let reason = format!("metadata: writes wait or fail, because {stop}");
        readiness.reasons.push(reason);
    }
    readiness
}
