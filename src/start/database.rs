//! The location of a store's metadata: its data folder or PostgreSQL. The first start decides it,
//! and only `holdfast admin metadata move` and `restore --into` change it.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, anyhow, bail};
use holdfast_metadata::{Metadata, MetadataConfig, PostgresUrl};
use holdfast_types::{Region, SystemClock};

use super::data_folder::DataFolder;

/// The database that holds a store's metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Database {
    /// The embedded database, in this file.
    Embedded(PathBuf),
    /// A PostgreSQL server.
    Postgres(PostgresUrl),
}

impl Database {
    /// Returns the database of the store in `data`, which may not exist yet. Fails if an embedded
    /// store is given a URL, or a PostgreSQL store is given none. Otherwise an empty database would
    /// be created in place of the real one.
    pub(crate) fn resolve(data: &DataFolder, url: Option<PostgresUrl>) -> anyhow::Result<Self> {
        let marker = data.marker();
        let marked = marker
            .read()
            .with_context(|| format!("can't read {}", marker.path().display()))?;
        let root = data.root().display();
        match (marked.map(|store| store.in_postgres), url) {
            (Some(true), None) => bail!(
                "the metadata of the store in {root} is in PostgreSQL: give its URL in \
                 HOLDFAST_METADATA_URL or [metadata] url"
            ),
            (Some(true), Some(url)) => Ok(Self::Postgres(url)),
            (None, Some(url)) if !data.database().exists() => Ok(Self::Postgres(url)),
            (None | Some(false), Some(url)) => bail!(
                "the metadata of the store in {root} is in {}, and not in {url}: leave the URL \
                 out. To move the metadata there, run `holdfast admin metadata move --into URL`",
                data.database().display()
            ),
            (None | Some(false), None) => Ok(Self::Embedded(data.database())),
        }
    }

    /// Opens the database with default settings, for a command that works on a stopped store.
    pub(super) async fn open(&self, region: Region) -> anyhow::Result<Metadata> {
        let config = MetadataConfig::new(self.url());
        let opened = Metadata::open(&config, region, Arc::new(SystemClock)).await;
        opened.map_err(|error| anyhow!("{self}: {error}"))
    }

    /// Returns the database's URL, including the password.
    pub(crate) fn url(&self) -> String {
        match self {
            Self::Embedded(file) => format!("sqlite:{}", file.display()),
            Self::Postgres(url) => url.secret().to_owned(),
        }
    }
}

impl fmt::Display for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Embedded(file) => file.display().fmt(f),
            Self::Postgres(url) => url.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::ClusterId;

    use super::*;

    #[test]
    fn resolve_rejects_a_different_kind_of_database() {
        let folder = tempfile::tempdir().unwrap();
        let data = DataFolder::lock(folder.path()).unwrap();
        let url: PostgresUrl = "postgres://me:s3cret@db/h".parse().unwrap();
        let cluster = ClusterId::generate();
        let embedded = Database::Embedded(data.database());
        let postgres = Database::Postgres(url.clone());
        let refused = |url| Database::resolve(&data, url).unwrap_err().to_string();

        assert_eq!(Database::resolve(&data, None).unwrap(), embedded);
        assert_eq!(
            Database::resolve(&data, Some(url.clone())).unwrap(),
            postgres
        );

        // The marker format of earlier releases.
        std::fs::write(data.marker().path(), format!("cluster {cluster}\n")).unwrap();
        assert_eq!(Database::resolve(&data, None).unwrap(), embedded);
        let message = refused(Some(url.clone()));
        assert!(
            message.contains("is in") && message.contains("--into"),
            "{message}"
        );
        assert!(!message.contains("s3cret"), "{message}");

        data.marker().write(cluster, true).unwrap();
        assert!(refused(None).contains("HOLDFAST_METADATA_URL"));
        assert_eq!(
            Database::resolve(&data, Some(url.clone())).unwrap(),
            postgres
        );

        // Simulate a first start that was interrupted before it wrote its marker.
        std::fs::remove_file(data.marker().path()).unwrap();
        data.create_database_folder().unwrap();
        std::fs::write(data.database(), "").unwrap();
        assert!(refused(Some(url)).contains("holdfast.db"));
    }
}
