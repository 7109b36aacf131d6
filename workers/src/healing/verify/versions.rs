//! Checks that the rows of an object version are consistent with each other.
//!
//! A *slice* is the version's reference to a byte range of a blob. A key's *head* row has the
//! sequence number of its last change.

use holdfast_metadata::model::{Bypass, VersionLock};
use holdfast_metadata::repair::audit::VersionAudit;
use holdfast_model::verification::Invariant;

/// Returns all problems in a version's rows, which come from one snapshot.
pub(super) fn find_problems(version: &VersionAudit, now_ms: u64) -> Vec<(Invariant, String)> {
    let mut problems = Vec::new();
    check_key(version, &mut problems);
    check_data(version, &mut problems);
    check_lock(version, now_ms, &mut problems);
    if version.is_altered {
        let message = "its row is damaged, so reads fail. Delete nothing, and follow \"A row that does not agree with \
                    its checksum\" in docs/backup-and-restore.md";
        add_row_problem(&mut problems, message);
    }
    if !version.is_logged {
        let sequence = version.at.sequence;
        let message =
            format!("the change log has no record of its creation at sequence {sequence}");
        problems.push((Invariant::I12, message));
    }
    problems
}

/// Returns whether the version is locked against deletion now, without a bypass.
pub(super) fn is_locked(version: &VersionAudit, now_ms: u64) -> bool {
    version.lock.is_locked(now_ms, Bypass::No)
}

/// Checks that the lock is readable, and that a locked version has all its data.
fn check_lock(version: &VersionAudit, now_ms: u64, problems: &mut Vec<(Invariant, String)>) {
    if version.lock == VersionLock::Unreadable {
        add_row_problem(
            problems,
            "its object lock can't be read, so it is treated as locked permanently",
        );
    }
    let has_bytes = version.slices.fills(version.size) && version.bad_slices == 0;
    if is_locked(version, now_ms) && !version.is_marker && !has_bytes {
        let message = "it is locked, and some of its data is missing".to_owned();
        problems.push((Invariant::I17, message));
    }
}

fn add_row_problem(problems: &mut Vec<(Invariant, String)>, message: impl Into<String>) {
    problems.push((Invariant::Rows, message.into()));
}

/// Checks the version's position among the versions of its key.
fn check_key(version: &VersionAudit, problems: &mut Vec<(Invariant, String)>) {
    let sequence = version.at.sequence;
    match &version.bucket {
        None => add_row_problem(problems, "its bucket does not exist"),
        Some((_, versioning)) if versioning == "unversioned" => {
            if version.version_id != "null" || version.has_newer {
                add_row_problem(
                    problems,
                    "it is noncurrent or has a version id, but its bucket never had versioning",
                );
            }
        }
        Some(_) => {}
    }
    match version.head {
        None => add_row_problem(problems, "its key has no head row"),
        Some((last_sequence, last_modified_ms)) => {
            if sequence > last_sequence {
                add_row_problem(
                    problems,
                    format!(
                        "its sequence {sequence} is above its key's last sequence, {last_sequence}"
                    ),
                );
            }
            if version.last_modified_ms > last_modified_ms {
                add_row_problem(problems, "it is newer than its key's Last-Modified");
            }
        }
    }
    match (version.is_current, version.has_newer) {
        (true, true) => add_row_problem(
            problems,
            "it is marked as current but is not its key's newest version",
        ),
        (false, false) => add_row_problem(
            problems,
            "it is its key's newest version but is not marked as current",
        ),
        _ => {}
    }
    if version
        .older_modified_ms
        .is_some_and(|older_ms| older_ms > version.last_modified_ms)
    {
        add_row_problem(
            problems,
            "the previous version has a later modification time",
        );
    }
}

/// Checks the version's slices and parts.
fn check_data(version: &VersionAudit, problems: &mut Vec<(Invariant, String)>) {
    if version.is_marker {
        if version.size > 0 || version.slices.count > 0 || version.object_parts.count > 0 {
            add_row_problem(problems, "it is a delete marker but has data");
        }
        return;
    }
    if !version.slices.fills(version.size) {
        add_row_problem(
            problems,
            format!(
                "it has {} bytes, but its {} slices have {} bytes and {} gaps",
                version.size, version.slices.count, version.slices.bytes, version.slices.gaps
            ),
        );
    }
    if version.bad_slices > 0 {
        problems.push((
            Invariant::I6,
            format!(
                "{} of its slices refer to blobs that are not live or are too short",
                version.bad_slices
            ),
        ));
    }
    match version.parts {
        None if version.object_parts.count > 0 => {
            add_row_problem(problems, "it was a single-part upload but has parts");
        }
        None => {}
        Some(parts)
            if version.object_parts.count != parts || !version.object_parts.fills(version.size) =>
        {
            add_row_problem(
                problems,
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
