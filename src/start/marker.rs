//! `DATA/store`: what a data folder says of its store, left by the first start that was finished.
//!
//! ```text
//! cluster 0123456789abcdef0123456789abcdef
//! metadata postgresql                        (absent where it is embedded)
//! ```

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use holdfast_runtime::durable;
use holdfast_types::ClusterId;

/// The file, whether it is there or not.
pub(crate) struct Marker(PathBuf);

/// What it says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MarkedStore {
    /// `None` if that can't be read.
    pub(crate) cluster: Option<ClusterId>,
    /// Whether the metadata is in PostgreSQL.
    pub(crate) in_postgres: bool,
}

const IN_POSTGRES: &str = "metadata postgresql";

impl Marker {
    /// That of a data folder.
    pub(crate) fn of(root: &Path) -> Self {
        Self(root.join("store"))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    /// `None` where no store was ever finished.
    pub(crate) fn read(&self) -> io::Result<Option<MarkedStore>> {
        let text = match fs::read(&self.0) {
            Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let cluster = text.lines().find_map(|line| line.strip_prefix("cluster "));
        Ok(Some(MarkedStore {
            cluster: cluster.and_then(|id| id.trim().parse().ok()),
            in_postgres: text.lines().any(|line| line.trim() == IN_POSTGRES),
        }))
    }

    /// Says that the store of `cluster` is finished, whole or not at all.
    pub(crate) fn write(&self, cluster: ClusterId, in_postgres: bool) -> io::Result<()> {
        let says = Some(MarkedStore {
            cluster: Some(cluster),
            in_postgres,
        });
        if self.read()? == says {
            return Ok(());
        }
        let mut text = format!("cluster {cluster}\n");
        if in_postgres {
            text = format!("{text}{IN_POSTGRES}\n");
        }
        durable::replace(&self.0, text.as_bytes(), 0o666)
    }
}
