//! The first use of a feature that older releases would mishandle locks them out of the metadata.

use crate::cluster::SeenProcess;
use crate::error::{MetadataError, Result};
use crate::queries::cluster;
use crate::schema::{
    OLDEST_WITH_BASE_DENIES, OLDEST_WITH_BUFFERED_WRITES, OLDEST_WITH_HISTORY,
    OLDEST_WITH_IDENTITY, OLDEST_WITH_SAFE_POINTS, at_least,
};
use crate::sql::{Tx, values};

/// How long an older process that neither reports nor has stopped cleanly holds up access control and history. It may
/// only hang, and would ignore a Deny or a snapshot when it continues.
const SILENT_COUNTS_MS: u64 = 3_600_000;

pub(crate) const CURRENT: &str = "SELECT value FROM meta WHERE name = 'oldest_binary'";

/// The oldest release that may open the metadata.
pub(crate) async fn current(tx: &mut Tx<'_>) -> Result<String> {
    let row = tx.fetch_one(CURRENT, values![]).await?;
    Ok(row.map(|row| row.text(0)).transpose()?.unwrap_or_default())
}

/// The oldest release that may open the metadata. It decides which features are on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OldestRelease(pub String);

impl OldestRelease {
    /// Whether all features are on that no ordinary request may turn on: safe points, pins and buffered far writes.
    #[must_use]
    pub fn is_upgrade_finished(&self) -> bool {
        at_least(&self.0, FINISHED)
    }

    /// Whether safe points and pins are on. An upgrade that was finished with 0.19 to 0.21 has turned on only these.
    #[must_use]
    pub fn has_safe_points(&self) -> bool {
        at_least(&self.0, OLDEST_WITH_SAFE_POINTS)
    }
}

/// The release that [`finish_upgrade`] requires.
const FINISHED: &str = OLDEST_WITH_BUFFERED_WRITES;

pub(crate) async fn oldest_release(tx: &mut Tx<'_>) -> Result<OldestRelease> {
    current(tx).await.map(OldestRelease)
}

/// Turns on safe points and pins, and lets far gateways buffer writes.
pub(crate) async fn finish_upgrade(tx: &mut Tx<'_>) -> Result<()> {
    require(tx, FINISHED).await
}

/// Keeps binaries older than `release` from starting. `OlderProcess` while one still runs.
pub(crate) async fn require(tx: &mut Tx<'_>, release: &'static str) -> Result<()> {
    let oldest = current(tx).await?;
    if at_least(&oldest, release) {
        return Ok(());
    }
    for seen in cluster::processes(tx).await? {
        let counts = seen.may_serve()
            || ([
                OLDEST_WITH_IDENTITY,
                OLDEST_WITH_HISTORY,
                OLDEST_WITH_BASE_DENIES,
                OLDEST_WITH_BUFFERED_WRITES,
            ]
            .contains(&release)
                && seen.seen_ms_ago < SILENT_COUNTS_MS);
        if counts && !at_least(&seen.process.version, release) {
            return Err(MetadataError::OlderProcess {
                needs: release,
                detail: describe(&seen),
            });
        }
    }
    let raised = tx
        .execute(
            "UPDATE meta SET value = $1 WHERE name = 'oldest_binary' AND value IN ($1, $2)",
            values![release, &oldest],
        )
        .await?;
    match raised {
        0 => Err(MetadataError::SourceChanged),
        _ => Ok(()),
    }
}

fn describe(seen: &SeenProcess) -> String {
    let (name, version) = (&seen.process.name, &seen.process.version);
    if seen.may_serve() {
        return format!("Release {version} still runs as {name}");
    }
    let minutes = SILENT_COUNTS_MS
        .saturating_sub(seen.seen_ms_ago)
        .div_ceil(60_000);
    format!(
        "Release {version} ran as {name}, which is silent but did not stop cleanly and may serve \
         again. Make sure that it has ended, then wait {minutes} min or remove its record as \
         docs/upgrading.md describes"
    )
}
