//! `[metadata]`: the metadata database.

use std::ffi::OsString;

use anyhow::anyhow;
use holdfast_metadata::{DatabaseServer, Failover, PostgresUrl};
use serde::{Deserialize, Deserializer};

/// The variable with the database URL. It overrides the configuration file, so that the URL's
/// password need not be in a world-readable file.
pub(crate) const METADATA_URL: &str = "HOLDFAST_METADATA_URL";

/// `[metadata]`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct MetadataConfig {
    /// A PostgreSQL database; `None` for the embedded one.
    #[serde(deserialize_with = "url")]
    pub(crate) url: Option<PostgresUrl>,
    /// The database servers and their regions.
    pub(crate) servers: Vec<DatabaseServer>,
    /// How a failed leader is replaced.
    pub(crate) failover: Option<Failover>,
    /// The size of this process's connection pool.
    #[serde(deserialize_with = "connections")]
    pub(crate) connections: u32,
}

impl Default for MetadataConfig {
    fn default() -> Self {
        Self {
            url: None,
            servers: Vec::new(),
            failover: None,
            connections: holdfast_metadata::MetadataConfig::default_postgres_connections(),
        }
    }
}

impl MetadataConfig {
    /// Warns about settings for PostgreSQL that have no effect because there is no URL.
    pub(crate) fn warn_if_embedded(&self) {
        let default = Self::default();
        for (name, is_set) in [
            ("failover", self.failover != default.failover),
            ("connections", self.connections != default.connections),
        ] {
            if is_set && self.url.is_none() {
                tracing::warn!(
                    "`holdfast serve` ignores metadata.{name}: it is for PostgreSQL, and neither \
                     metadata.url nor {METADATA_URL} is set"
                );
            }
        }
    }

    /// Overrides the file's URL with the value from the environment.
    pub(crate) fn with_environment(variable: Option<OsString>, file: Self) -> anyhow::Result<Self> {
        let Some(variable) = variable.filter(|variable| !variable.is_empty()) else {
            return Ok(file);
        };
        let url = variable.to_string_lossy().parse();
        let url = url.map_err(|error| anyhow!("{METADATA_URL}: {error}"))?;
        Ok(Self {
            url: Some(url),
            ..file
        })
    }
}

fn url<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<PostgresUrl>, D::Error> {
    let text = String::deserialize(deserializer)?;
    text.parse().map(Some).map_err(serde::de::Error::custom)
}

/// The minimum size of the pool. A backup or a verification holds a connection for a long time, and
/// background workers need others meanwhile to renew their leases.
const MIN_CONNECTIONS: u32 = 4;

fn connections<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u32, D::Error> {
    match u32::deserialize(deserializer)? {
        count @ MIN_CONNECTIONS.. => Ok(count),
        _ => Err(serde::de::Error::custom(format!(
            "connections must be at least {MIN_CONNECTIONS}"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn environment_overrides_the_file_and_errors_hide_the_password() {
        let url = |text: &str| text.parse::<PostgresUrl>().ok();
        let file = || MetadataConfig {
            url: url("postgres://file/h"),
            ..MetadataConfig::default()
        };
        let merged =
            MetadataConfig::with_environment(Some("postgres://env/h".into()), file()).unwrap();
        assert_eq!(merged.url, url("postgres://env/h"));
        assert_eq!(
            MetadataConfig::with_environment(Some("".into()), file()).unwrap(),
            file()
        );
        let refused =
            MetadataConfig::with_environment(Some("me:s3cret@db".into()), file()).unwrap_err();
        let refused = refused.to_string();
        assert!(
            refused.starts_with("HOLDFAST_METADATA_URL: not a PostgreSQL URL"),
            "{refused}"
        );
        assert!(!refused.contains("s3cret"));
    }
}
