//! Checks that the rows of an object version are consistent with each other.
//!
//! A *slice* is the version's reference to a byte range of a blob. A key's *head* row has the
//! sequence number of its last change.

use holdfast_metadata::model::{Bypass, VersionLock};
use holdfast_metadata::repair::audit::VersionAudit;
use holdfast_model::verification::Invariant;

/// Returns all problems in a version's rows, which come from one snapshot.
pub(super) fn judge(version: &VersionAudit, now_ms: u64) -> Vec<(Invariant, String)> {
    let mut wrong = Vec::new();
    key(version, &mut wrong);
    bytes(version, &mut wrong);
    lock(version, now_ms, &mut wrong);
    if version.is_altered {
        let what = "its row is damaged, so reads fail. Delete nothing, and follow \"A row that does not agree with \
                    its checksum\" in docs/backup-and-restore.md";
        rows(&mut wrong, what);
    }
    if !version.is_logged {
        let sequence = version.at.sequence;
        let what = format!("the change log has no record of its creation at sequence {sequence}");
        wrong.push((Invariant::I12, what));
    }
    wrong
}

/// Returns whether the version is locked against deletion now, without a bypass.
pub(super) fn is_locked(version: &VersionAudit, now_ms: u64) -> bool {
    version.lock.is_locked(now_ms, Bypass::No)
}

/// Checks that the lock is readable, and that a locked version has all its data.
fn lock(version: &VersionAudit, now_ms: u64, wrong: &mut Vec<(Invariant, String)>) {
    if version.lock == VersionLock::Unreadable {
        rows(
            wrong,
            "its object lock can't be read, so it is treated as locked permanently",
        );
    }
    let has_bytes = version.slices.fills(version.size) && version.bad_slices == 0;
    if is_locked(version, now_ms) && !version.is_marker && !has_bytes {
        let what = "it is locked, and some of its data is missing".to_owned();
        wrong.push((Invariant::I17, what));
    }
}

fn rows(wrong: &mut Vec<(Invariant, String)>, what: impl Into<String>) {
    wrong.push((Invariant::Rows, what.into()));
}

/// Checks the version's position among the versions of its key.
fn key(version: &VersionAudit, wrong: &mut Vec<(Invariant, String)>) {
    let sequence = version.at.sequence;
    match &version.bucket {
        None => rows(wrong, "its bucket does not exist"),
        Some((_, versioning)) if versioning == "unversioned" => {
            if version.version_id != "null" || version.has_newer {
                rows(
                    wrong,
                    "it is noncurrent or has a version id, but its bucket never had versioning",
                );
            }
        }
        Some(_) => {}
    }
    match version.head {
        None => rows(wrong, "its key has no head row"),
        Some((last_sequence, last_modified_ms)) => {
            if sequence > last_sequence {
                rows(
                    wrong,
                    format!(
                        "its sequence {sequence} is above its key's last sequence, {last_sequence}"
                    ),
                );
            }
            if version.last_modified_ms > last_modified_ms {
                rows(wrong, "it is newer than its key's Last-Modified");
            }
        }
    }
    match (version.is_current, version.has_newer) {
        (true, true) => rows(
            wrong,
            "it is marked as current but is not its key's newest version",
        ),
        (false, false) => rows(
            wrong,
            "it is its key's newest version but is not marked as current",
        ),
        _ => {}
    }
    if version
        .older_modified_ms
        .is_some_and(|older_ms| older_ms > version.last_modified_ms)
    {
        rows(wrong, "the previous version has a later modification time");
    }
}

/// Checks the version's slices and parts.
fn bytes(version: &VersionAudit, wrong: &mut Vec<(Invariant, String)>) {
    if version.is_marker {
        if version.size > 0 || version.slices.count > 0 || version.object_parts.count > 0 {
            rows(wrong, "it is a delete marker but has data");
        }
        return;
    }
    if !version.slices.fills(version.size) {
        rows(
            wrong,
            format!(
                "it has {} bytes, but its {} slices have {} bytes and {} gaps",
                version.size, version.slices.count, version.slices.bytes, version.slices.gaps
            ),
        );
    }
    if version.bad_slices > 0 {
        wrong.push((
            Invariant::I6,
            format!(
                "{} of its slices refer to blobs that are not live or are too short",
                version.bad_slices
            ),
        ));
    }
    match version.parts {
        None if version.object_parts.count > 0 => {
            rows(wrong, "it was a single-part upload but has parts");
        }
        None => {}
        Some(parts)
            if version.object_parts.count != parts || !version.object_parts.fills(version.size) =>
        {
            rows(
                wrong,
                format!(
                    "it was completed from {parts} parts with {} bytes, but has {} parts with {} \
                     bytes and {} gaps",
                    version.size,
                    version.object_parts.count,
                    version.object_parts.bytes,
                    version.object_parts.gaps
                ),
            );
        }
        Some(_) => {}
    }
}
