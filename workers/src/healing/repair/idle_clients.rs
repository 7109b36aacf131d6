//! Detects whether clients are idle. By default, the repair pauses between steps to leave drive
//! capacity for clients. It skips those pauses while clients are idle or an object has no
//! redundancy left.

use std::time::{Duration, Instant};

use holdfast_metadata::MetadataError;
use holdfast_metadata::cluster::GatewayReads;

use crate::placement::moves::Mover;

const CHECK_EVERY: Duration = Duration::from_secs(2);
/// A gateway that has not reported for this long counts as offline and puts no load on the drives.
const OFFLINE_AFTER_MS: u64 = 60_000;

/// Whether the store's clients were idle at the last check.
#[derive(Debug, Default)]
pub(super) struct ClientActivity {
    checked: Option<Instant>,
    are_idle: bool,
}

impl ClientActivity {
    pub(super) const fn are_idle(&self) -> bool {
        self.are_idle
    }

    /// Checks the load of this process and the reports of all gateways, at most once per interval.
    pub(super) async fn check(&mut self, mover: &Mover) -> Result<(), MetadataError> {
        if self.checked.is_some_and(|at| at.elapsed() < CHECK_EVERY) {
            return Ok(());
        }
        self.checked = Some(Instant::now());
        let is_idle = |gateway: &GatewayReads| {
            gateway.seen_ms_ago > OFFLINE_AFTER_MS
                || gateway.report.as_ref().is_some_and(|it| it.is_idle)
        };
        self.are_idle =
            mover.blobs.is_idle() && mover.metadata.gateway_reads().await?.iter().all(is_idle);
        Ok(())
    }
}
