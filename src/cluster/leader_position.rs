//! The file `leader-position` in the data folder: a recent position in the write-ahead log of
//! PostgreSQL's leader. It is stored in the text form of a [`SessionToken`].
//!
//! A gateway that starts while the database has no leader can serve reads from a standby, but only
//! from one that has replayed this position. Otherwise it could use a standby whose replication
//! broke long ago, and accept access keys that have since been deleted.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use holdfast_metadata::{LogPosition, Metadata, SessionToken};
use holdfast_runtime::durable;

const FILE: &str = "leader-position";
const SAVE_EVERY: Duration = Duration::from_secs(10);
const FIRST_SAVE_AFTER: Duration = Duration::from_secs(1);

pub(super) fn read(data: &Path) -> Option<LogPosition> {
    let text = fs::read_to_string(data.join(FILE)).ok()?;
    text.parse::<SessionToken>().ok()?.position
}

/// Saves the position periodically until dropped. Writes nothing if the region has no database
/// server.
pub(super) async fn save_periodically(metadata: Metadata, data: PathBuf) {
    let mut saved = None;
    loop {
        tokio::time::sleep(saved.map_or(FIRST_SAVE_AFTER, |_| SAVE_EVERY)).await;
        let Some(position) = metadata.position_to_save().filter(|it| saved != Some(*it)) else {
            continue;
        };
        let path = data.join(FILE);
        let _ = tokio::task::spawn_blocking(move || save(&path, position)).await;
        saved = Some(position);
    }
}

/// Saves the position. On failure the file is removed, because an outdated position would admit an
/// outdated standby.
fn save(path: &Path, position: LogPosition) {
    let token = SessionToken::NEW.advanced_to(Some(position));
    if let Err(error) = durable::replace(path, format!("{token}\n").as_bytes(), 0o644) {
        let _ = fs::remove_file(path);
        tracing::warn!(
            "can't write {}, so after a restart without a leader this gateway serves no local reads: {error}",
            path.display()
        );
    }
}
