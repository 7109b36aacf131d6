//! Configuration of the metadata database.

pub(crate) mod postgres_url;

use serde::{Deserialize, Serialize};

use crate::buckets::lifecycle::LifecycleDay;
use crate::command::GARBAGE_GRACE;
use crate::engine::servers::DatabaseServer;
use crate::repair::samples::SampleRule;

/// How PostgreSQL replaces a leader that has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Failover {
    /// A standby is promoted, so every commit must wait for one.
    Standbys,
    /// Another server starts on the same storage, which has every commit.
    SharedStorage,
    /// The leader is not replaced, so requests do not wait for a new one.
    None,
}

impl Failover {
    /// The only critical warning among [`crate::Metadata::database_warnings`]. It also prevents the
    /// creation of a new store.
    pub const ASYNCHRONOUS: &str = "PostgreSQL has standbys, but none is synchronous: promoting one loses acknowledged \
         writes. Set synchronous_standby_names, and [metadata] failover = \"standbys\". If no standby is ever promoted, \
         set failover to \"none\" or \"shared-storage\"";
}

/// The location and options of the metadata database.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MetadataConfig {
    /// `sqlite:PATH` (created if absent) or `postgres://...`.
    pub url: String,
    /// Connections to PostgreSQL; ignored by SQLite.
    #[serde(default = "MetadataConfig::default_postgres_connections")]
    pub postgres_connections: u32,
    /// By default [`Failover::Standbys`] if the URL names several hosts, and otherwise unknown.
    #[serde(default)]
    pub failover: Option<Failover>,
    /// Minimum time for which deleted bytes stay on their drives. Values below [`GARBAGE_GRACE`]
    /// are for tests, because a slow reader may lose the data it is reading.
    #[serde(default = "MetadataConfig::default_garbage_grace_seconds")]
    pub garbage_grace_seconds: u64,
    /// Overrides the length of a day in lifecycle rules, so that objects expire early. Intended for
    /// tests and for trying out rules.
    #[serde(default)]
    pub lifecycle_day_seconds: Option<u64>,
    /// Which writes are read back as a check.
    #[serde(default)]
    pub samples: SampleRule,
    /// Disk space reserved next to the embedded database, so that deletes still work when its disk
    /// is full.
    #[serde(default)]
    pub reserve_bytes: u64,
    /// Whether several regions may share the database. A store whose drives all belong to one
    /// process skips the extra work.
    #[serde(default)]
    pub in_regions: bool,
    /// The region of each PostgreSQL server. If empty, all reads go to the leader.
    #[serde(default)]
    pub servers: Vec<DatabaseServer>,
    /// Whether this process connects to its region's PostgreSQL server, usually a standby, for
    /// reads that accept slightly stale data.
    #[serde(default)]
    pub local_reads: bool,
}

impl MetadataConfig {
    /// Returns the default configuration for the database at `url`.
    pub fn new(url: impl Into<String>) -> Self {
        Self {
            url: url.into(),
            postgres_connections: Self::default_postgres_connections(),
            failover: None,
            garbage_grace_seconds: Self::default_garbage_grace_seconds(),
            lifecycle_day_seconds: None,
            samples: SampleRule::default(),
            reserve_bytes: 0,
            in_regions: false,
            servers: Vec::new(),
            local_reads: false,
        }
    }

    pub(crate) fn lifecycle_day(&self) -> LifecycleDay {
        self.lifecycle_day_seconds
            .map_or(LifecycleDay::REAL, LifecycleDay::of_seconds)
    }

    const fn default_garbage_grace_seconds() -> u64 {
        GARBAGE_GRACE.as_secs()
    }

    /// Returns 32, a number of concurrent commits that suits PostgreSQL's group commit.
    pub const fn default_postgres_connections() -> u32 {
        32
    }
}
