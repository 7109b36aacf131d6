//! `holdfast admin snapshot`, `history` and `fork`: the past states of a bucket.
//!
//! A command that destroys data shows its effect and changes nothing, unless it is given `--yes`.
//!
//! *History* is the past states that a bucket keeps: its snapshots, and a window in which every
//! second can be read. A *point* is a snapshot's name, or a time within the history window. A
//! *fork* is a writable bucket that starts as a past state of another bucket, its *base*.

mod changes;
pub(crate) mod files;
pub(crate) mod forks;
pub(crate) mod history;
mod named;
mod restore;
mod schedule;
pub(super) mod settings;
pub(crate) mod text;

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::{ApiRequest, Endpoint as _};
use serde::de::DeserializeOwned;

use self::changes::DiffArgs;
use self::named::{CopyArgs, CreateArgs, DeleteArgs, LockArgs};
use self::restore::RestoreArgs;
use self::schedule::ScheduleArgs;
use super::Admin;
use super::client::ApiResponse;
use crate::text::progress::REDRAW_EVERY;
use crate::text::units;

#[derive(Debug, Subcommand)]
pub enum SnapshotCommand {
    /// Take a snapshot of a bucket, or of several at one consistent point.
    Create(CreateArgs),
    /// List a bucket's snapshots, the newest first, and its automatic ones: the history window, safe points and fallbacks.
    List {
        /// The bucket.
        bucket: String,
    },
    /// Show a snapshot, its lock and its copies in regions.
    Show {
        /// The bucket.
        bucket: String,
        /// The snapshot.
        name: String,
    },
    /// Protect a snapshot from deletion. No key can shorten a lock, not even the root key.
    Lock(LockArgs),
    /// Copy all bytes of a snapshot to other regions.
    Copy(CopyArgs),
    /// Delete snapshots. Without --yes, only show the space that this would free.
    Delete(DeleteArgs),
    /// List the keys that differ between two points, or between a point and the present.
    Diff(DiffArgs),
    /// Put a bucket or a prefix back to a point. A restore can be undone.
    Restore(RestoreArgs),
    /// Add, change or remove a schedule, which takes snapshots and deletes the oldest.
    Schedule(ScheduleArgs),
}

impl Admin {
    pub(super) async fn snapshot(&self, command: SnapshotCommand) -> anyhow::Result<()> {
        match command {
            SnapshotCommand::Create(args) => self.create_snapshot(args).await,
            SnapshotCommand::List { bucket } => self.list_snapshots(&bucket).await,
            SnapshotCommand::Show { bucket, name } => {
                let request = api::GetSnapshot::new(bucket, name).request();
                self.show(request, named::describe).await
            }
            SnapshotCommand::Lock(args) => self.lock_snapshot(args).await,
            SnapshotCommand::Copy(args) => self.copy_snapshot(args).await,
            SnapshotCommand::Delete(args) => self.delete_snapshots(args).await,
            SnapshotCommand::Diff(args) => self.diff(&args).await,
            SnapshotCommand::Restore(args) => self.restore_snapshot(args).await,
            SnapshotCommand::Schedule(args) => self.schedule(&args).await,
        }
    }

    /// Sends a read-only request, and retries it during a restart or a failover.
    pub(super) async fn poll<V: DeserializeOwned>(
        &self,
        request: impl Fn() -> ApiRequest<V>,
    ) -> anyhow::Result<ApiResponse<V>> {
        let started = Instant::now();
        loop {
            let response = self.client.send(request()).await;
            let has_failed = response.as_ref().map_or(true, ApiResponse::is_unavailable);
            if !has_failed || started.elapsed() > OUTAGE_TIMEOUT {
                return response;
            }
            tokio::time::sleep(REDRAW_EVERY).await;
        }
    }

    /// Like [`Self::poll`], and parses the response.
    pub(super) async fn poll_view<V: DeserializeOwned>(
        &self,
        request: impl Fn() -> ApiRequest<V>,
    ) -> anyhow::Result<V> {
        self.poll(request).await?.error_for_status()?.json()
    }
}

/// Flattened into a command whose `--region` names a destination. An argument with the id of the global `--region`
/// replaces it. If the destination had that id, clap would fill it from `HOLDFAST_REGION` and sign requests for it.
#[derive(Debug, Args)]
pub(super) struct SigningRegion {
    #[arg(id = "region", long = "signing-region", hide = true)]
    _region: Option<String>,
}

/// The value of a numeric setting, or `None` for `off`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct OrOff(pub(super) Option<u64>);

impl OrOff {
    pub(super) fn seconds(text: &str) -> Result<Self, String> {
        Self::parse(text, seconds)
    }

    fn size(text: &str) -> Result<Self, String> {
        Self::parse(text, |text| Ok(units::size(text)?))
    }

    pub(super) fn is_off(text: &str) -> bool {
        text.trim().eq_ignore_ascii_case("off")
    }

    fn parse(text: &str, value: fn(&str) -> Result<u64, String>) -> Result<Self, String> {
        if Self::is_off(text) {
            return Ok(Self(None));
        }
        match value(text) {
            Ok(value) => Ok(Self(Some(value))),
            Err(error) => Err(format!("{error}; or write `off`")),
        }
    }

    /// Returns the flag's value, or `current` if the flag is absent.
    pub(super) fn or_keep(flag: Option<Self>, current: Option<u64>) -> Option<u64> {
        flag.map_or(current, |it| it.0)
    }
}

/// Parses a duration, which must have a unit. Otherwise `--window 7` would keep seven seconds of
/// history where seven days were meant.
pub(super) fn seconds(text: &str) -> Result<u64, String> {
    match text.trim().parse::<u64>() {
        Ok(number) => Err(format!("give a unit, such as {number}d or {number}s")),
        Err(_) => Ok(units::seconds(text)?),
    }
}

/// How long a command that follows background work waits for a server that is unreachable.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(60);

/// The pause between two requests for the progress of background work.
const POLL_EVERY: Duration = Duration::from_millis(200);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_requires_a_unit_or_off() {
        assert_eq!(OrOff::seconds("7d"), Ok(OrOff(Some(604_800))));
        assert_eq!(OrOff::seconds("off"), Ok(OrOff(None)));
        assert!(OrOff::seconds("7").is_err());
    }
}
