//! `DATA/store`: the marker file that identifies a data folder's store. It is written when the
//! first start finishes.
//!
//! ```text
//! cluster 0123456789abcdef0123456789abcdef
//! metadata postgresql                        (absent if the metadata is embedded)
//! ```

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use holdfast_runtime::durable;
use holdfast_types::ClusterId;

/// The path of the marker file, which may not exist.
pub(crate) struct Marker(PathBuf);

/// The contents of the marker file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MarkedStore {
    /// The cluster id, or `None` if it can't be parsed.
    pub(crate) cluster: Option<ClusterId>,
    /// Whether the metadata is in PostgreSQL.
    pub(crate) in_postgres: bool,
}

const IN_POSTGRES: &str = "metadata postgresql";

impl Marker {
    /// Returns the marker of a data folder.
    pub(crate) fn in_folder(root: &Path) -> Self {
        Self(root.join("store"))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    /// Reads the marker. Returns `None` if no first start has finished.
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

    /// Atomically records that the first start of `cluster` has finished.
    pub(crate) fn write(&self, cluster: ClusterId, in_postgres: bool) -> io::Result<()> {
        let expected = Some(MarkedStore {
            cluster: Some(cluster),
            in_postgres,
        });
        if self.read()? == expected {
            return Ok(());
        }
        let mut text = format!("cluster {cluster}\n");
        if in_postgres {
            text = format!("{text}{IN_POSTGRES}\n");
        }
        durable::replace(&self.0, text.as_bytes(), 0o666)
    }
}
