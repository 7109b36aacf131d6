//! Where the metadata is, and what its operator decides about it.

use serde::{Deserialize, Serialize};

use crate::command::GARBAGE_GRACE;
use crate::lifecycle::LifecycleDay;
use crate::samples::SampleRule;
use crate::servers::DatabaseServer;

/// How PostgreSQL replaces a leader that has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Failover {
    /// A standby is promoted, so every commit must wait for one.
    Standbys,
    /// Another server starts on the same storage, which has every commit.
    SharedStorage,
    /// It is not replaced, so requests do not wait for a new leader.
    None,
}

impl Failover {
    /// The one of [`crate::Metadata::database_warnings`] that is critical. A new store is refused with it.
    pub const ASYNCHRONOUS: &str = "PostgreSQL has standbys, but none is synchronous: promoting one loses acknowledged \
         writes. Set synchronous_standby_names, and [metadata] failover = \"standbys\". If no standby is ever promoted, \
         set failover to \"none\" or \"shared-storage\"";
}

/// Where the metadata is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MetadataConfig {
    /// `sqlite:PATH` (made if absent) or `postgres://...`.
    pub url: String,
    /// Connections to PostgreSQL; ignored by SQLite.
    #[serde(default = "MetadataConfig::default_postgres_connections")]
    pub postgres_connections: u32,
    /// By default [`Failover::Standbys`] if the URL names several hosts, and otherwise unknown.
    #[serde(default)]
    pub failover: Option<Failover>,
    /// How long removed bytes stay on their drives at least. Shorter than [`GARBAGE_GRACE`] is for
    /// tests: a slow reader may lose what it reads.
    #[serde(default = "MetadataConfig::default_garbage_grace_seconds")]
    pub garbage_grace_seconds: u64,
    /// How long a day is to lifecycle rules, where it is not a day. For tests, and for those who
    /// try rules out: objects go early.
    #[serde(default)]
    pub lifecycle_day_seconds: Option<u64>,
    /// Which writes are read again.
    #[serde(default)]
    pub samples: SampleRule,
    /// Room that is kept beside the embedded database, so that deletes go on when its disk is full.
    #[serde(default)]
    pub reserve_bytes: u64,
    /// Whether several regions may share it. A store whose drives are one process's is spared the work.
    #[serde(default)]
    pub in_regions: bool,
    /// In which region each PostgreSQL server is. Without it all reads are strong.
    #[serde(default)]
    pub servers: Vec<DatabaseServer>,
    /// Whether this process connects to its region's server for reads that need not be strong.
    #[serde(default)]
    pub local_reads: bool,
}

impl MetadataConfig {
    /// The metadata at `url`, all else as by default.
    #[must_use]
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

    /// 32: as many commits under way as group well in PostgreSQL's log.
    #[must_use]
    pub const fn default_postgres_connections() -> u32 {
        32
    }
}
