//! Chooses how many drives hold SQLite's journal, the copy of the metadata on the drives. It must
//! survive as many drive losses as any storage policy or stored object does.
//!
//! A command that changes the drives or the policies calls [`resize_after_change`], which never
//! reduces the number of copies. After a policy is weakened, stored objects may still have the
//! stronger layout. So only [`follow`] reduces the number, once the census (the background count of
//! all blobs) finds no blob with the stronger layout.

use std::sync::Arc;
use std::time::Duration;

use holdfast_admin_api::DEFAULT_POLICY;
use holdfast_macros::boxed;
use holdfast_metadata::cluster::drives::DriveDuty;
use holdfast_metadata::recovery::journal::JournalSize;
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::Clock;
use holdfast_workers::Risk;
use tokio::sync::watch;

/// How long a command waits for the resize. It is less than the clients' timeout.
const COMMAND_WAIT: Duration = Duration::from_secs(20);
/// Interval of the periodic check, which catches up after a command that failed halfway.
const INTERVAL: Duration = Duration::from_secs(5);
/// Delay before the journal shrinks, so that uploads that began under the stronger policy can
/// commit and be counted. If one commits even later, the journal grows again.
const SHRINK_DELAY_MS: u64 = 60_000;

/// Returns the journal size that the policies require, with the draining and removed drives that it
/// must avoid.
///
/// # Errors
/// The metadata could not be read.
#[boxed]
pub async fn required(metadata: &Metadata) -> Result<JournalSize, MetadataError> {
    let (policies, region) = (metadata.policies().await?, metadata.region());
    let default = policies.iter().find(|it| it.name == DEFAULT_POLICY);
    let default = default.ok_or(MetadataError::NotFound("default policy"))?;
    let mut size = JournalSize::of(default.schemes_in(region)[0].layout);
    for scheme in policies.iter().flat_map(|it| it.schemes_in(region)) {
        size.may_lose = size.may_lose.max(scheme.layout.m().into());
    }
    let records = metadata.drive_records().await?;
    let with_duty = |duty| records.iter().filter(move |it| it.duty == duty);
    size.draining = with_duty(DriveDuty::Draining).map(|it| it.id).collect();
    size.removed = with_duty(DriveDuty::Removed).map(|it| it.id).collect();
    Ok(size)
}

/// Applies a committed change of drives or policies to the journal. Waits for the resize, but a
/// large database may take longer than the wait.
pub(crate) async fn resize_after_change(metadata: &Metadata) {
    resize(metadata, COMMAND_WAIT).await;
}

/// Makes the journal check its drives now.
pub(crate) async fn check_drives(metadata: &Metadata) {
    resize(metadata, Duration::ZERO).await;
}

async fn resize(metadata: &Metadata, limit: Duration) {
    if let Some((mut size, current_tolerance)) = read_sizes(metadata).await {
        size.may_lose = size.may_lose.max(current_tolerance);
        metadata.resize_journal(size, limit).await;
    }
}

/// Keeps the journal's size up to date for as long as the `census` runs.
#[boxed]
pub async fn follow(
    metadata: Metadata,
    mut census: watch::Receiver<Option<Risk>>,
    clock: Arc<dyn Clock>,
) {
    let mut too_large_since_ms = None;
    loop {
        if let Some((mut size, current_tolerance)) = read_sizes(&metadata).await {
            let (max_stored_parity, counted_ms) = (census.borrow_and_update().as_ref())
                .map_or((0, 0), |it| (it.max_parity, it.as_of_ms));
            size.may_lose = size.may_lose.max(max_stored_parity.into());
            if size.may_lose >= current_tolerance {
                too_large_since_ms = None;
            } else if counted_ms
                < *too_large_since_ms.get_or_insert(clock.now_ms()) + SHRINK_DELAY_MS
            {
                size.may_lose = current_tolerance;
            }
            metadata.resize_journal(size, Duration::ZERO).await;
        }
        if let Ok(Err(_)) = tokio::time::timeout(INTERVAL, census.changed()).await {
            return;
        }
    }
}

/// Returns the required size, and the number of drive losses that the journal is currently sized
/// for. Returns `None` with PostgreSQL.
async fn read_sizes(metadata: &Metadata) -> Option<(JournalSize, usize)> {
    let may_lose = metadata.journal_status()?.may_lose;
    let size = required(metadata).await;
    let size =
        size.inspect_err(|error| tracing::debug!("can't size the metadata journal: {error}"));
    Some((size.ok()?, may_lose))
}
