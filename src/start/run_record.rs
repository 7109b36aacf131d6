//! Counts how often a server has started after a crash. A file in the data folder exists from the
//! server's start to its clean stop, so finding it at startup reveals a crash.
//!
//! The file lists the times of the recent unclean restarts, in milliseconds. It is not synced: a
//! power cut may miscount by one.

use std::path::{Path, PathBuf};
use std::{fs, thread};

use holdfast_types::{Clock as _, SystemClock};

const RESTART_WINDOW_MS: u64 = 3_600_000;

/// Dropping it records a clean stop, except during a panic.
#[derive(Debug)]
pub(crate) struct RunRecord {
    path: PathBuf,
    /// Number of unclean restarts in the last hour since the last clean stop, including this start.
    pub(crate) unclean_restarts: u64,
}

impl RunRecord {
    /// Records the start. The caller must have locked the data folder. A write error is only
    /// logged, so that a full disk does not prevent the start.
    pub(crate) fn begin(data: &Path) -> Self {
        let (path, now_ms) = (data.join("running"), SystemClock.now_ms());
        let mut restarts = Vec::new();
        if let Ok(earlier) = fs::read(&path) {
            tracing::warn!("the previous process in this data folder did not stop cleanly");
            let earlier = String::from_utf8_lossy(&earlier);
            let times = earlier.lines().filter_map(|it| it.parse::<u64>().ok());
            restarts.extend(times.filter(|it| it.abs_diff(now_ms) < RESTART_WINDOW_MS));
            restarts.push(now_ms);
        }
        let lines = Vec::from_iter(restarts.iter().map(u64::to_string));
        if let Err(error) = fs::write(&path, lines.join("\n")) {
            tracing::warn!(
                "can't write {}, so crashes are not counted: {error}",
                path.display()
            );
        }
        Self {
            path,
            unclean_restarts: restarts.len() as u64,
        }
    }
}

impl Drop for RunRecord {
    fn drop(&mut self) {
        if !thread::panicking()
            && let Err(error) = fs::remove_file(&self.path)
        {
            tracing::debug!("can't remove {}: {error}", self.path.display());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crashes_count_for_an_hour_or_until_a_clean_stop() {
        let data = tempfile::tempdir().unwrap();
        let crash = || std::mem::ManuallyDrop::new(RunRecord::begin(data.path())).unclean_restarts;
        assert_eq!([crash(), crash(), crash()], [0, 1, 2]);
        drop(RunRecord::begin(data.path()));
        assert_eq!(crash(), 0);
        let now_ms = SystemClock.now_ms();
        let earlier = format!("{}\ntorn\n{now_ms}", now_ms - 2 * RESTART_WINDOW_MS);
        fs::write(data.path().join("running"), earlier).unwrap();
        assert_eq!(crash(), 2);
    }
}
