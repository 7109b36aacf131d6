//! Computes whether this process can serve reads and writes, and why not, for load balancers and
//! operators.

use holdfast_admin_api::status::probes::Readiness;
use holdfast_metadata::cluster::AuditFailure;
use holdfast_metadata::recovery::journal::{JournalState, JournalStatus};
use holdfast_metadata::recovery::restore_points::Hold;
use holdfast_types::{Drive, DriveState};

use crate::status::writability::Writability;

/// Adds a failure of the audit log. A process whose strict audit log fails refuses all requests.
pub(crate) fn with_audit(mut readiness: Readiness, failure: Option<AuditFailure>) -> Readiness {
    if let Some(AuditFailure { cause, is_strict }) = failure {
        readiness.reads &= !is_strict;
        readiness.writes &= !is_strict;
        readiness
            .reasons
            .push(format!("the audit log can't be written: {cause}"));
    }
    readiness
}

/// Adds the effect of a *hold*: a state in which the metadata refuses writes or all requests,
/// because it may lack recent changes. A hold because of an empty database is skipped: such a
/// database lists no drives, so the process is not ready anyway.
pub(crate) fn with_hold(mut readiness: Readiness, hold: Option<Hold>) -> Readiness {
    if let Some(hold @ (Hold::Outdated | Hold::Promoted)) = hold {
        readiness.writes = false;
        readiness.reads &= hold == Hold::Outdated;
        let refused = match hold {
            Hold::Outdated => "writes",
            _ => "requests",
        };
        readiness
            .reasons
            .push(format!("{refused} are refused: {}", hold.reason()));
    }
    readiness
}

/// Computes readiness from the metadata's health and the drives' states, for objects of the default
/// layout.
///
/// A layout has `k` data and `m` parity fragments. Reads need `k` readable drives, because with
/// fewer no object of this layout can be read. If this region has too few, the drives of other
/// regions (`elsewhere`) count, because they have copies. With more than `m` drives offline, some
/// objects can't be read. That is listed in `reasons`, but the process stays ready, because all
/// other objects can be read.
///
/// Writes need drives on which the policies in use can be placed, free space for the metadata, and
/// a metadata journal on enough drives to commit. A full disk does not stop reads. Commits continue
/// while a drive of the journal is being replaced, so that too is only listed in `reasons`.
///
/// A process in a cluster that lacks master keys is not ready, because it can't read objects that
/// the other processes can.
pub(crate) fn readiness(
    metadata: Result<(), String>,
    metadata_writes: Result<(), String>,
    missing_keys: Vec<String>,
    journal: Option<&JournalStatus>,
    writability: Writability,
    drives: &[Drive],
    elsewhere: &[Drive],
) -> Readiness {
    let count = |drives: &[Drive]| drives.iter().filter(|drive| drive.state.readable()).count();
    let readable = count(drives);
    let offline = drives.len() - readable;
    let k = usize::from(writability.read_layout.k());
    let m = usize::from(writability.layout.m());
    let healthy = metadata.is_ok() && journal.is_none_or(|journal| !journal.is_outdated);
    let reads_from_copies = readable < k && count(elsewhere) >= k;
    let reads = healthy && (readable >= k || reads_from_copies) && missing_keys.is_empty();
    let journal_can_commit = journal.is_none_or(|journal| journal.state != JournalState::Stopped);
    let writes = reads && writability.is_writable && journal_can_commit && metadata_writes.is_ok();

    let mut reasons: Vec<String> = drives
        .iter()
        .filter(|drive| drive.state != DriveState::Online)
        .map(|drive| {
            format!(
                "drive {} ({}) is {}: {}",
                drive.id, drive.path, drive.state, drive.reason
            )
        })
        .collect();
    if let Err(reason) = metadata {
        reasons.push(format!("metadata: {reason}"));
    } else if let Err(reason) = metadata_writes {
        reasons.push(format!("metadata: writes are refused: {reason}"));
    }
    reasons.extend(missing_keys);
    if reads_from_copies {
        reasons.push(format!(
            "only {readable} drives of this region are readable, so objects are read from their \
             copies in other regions"
        ));
    } else if readable < k {
        reasons.push(format!(
            "reads need {k} drives online, but only {readable} are"
        ));
    } else if offline > m {
        reasons.push(format!(
            "{offline} drives are offline: objects that have fragments on more than {m} of them can't \
             be read"
        ));
    }
    reasons.extend(writability.reasons);
    if let Some(journal) = journal.filter(|journal| journal.state != JournalState::Whole) {
        let prefix = if journal_can_commit {
            ""
        } else {
            "writes are refused: "
        };
        reasons.push(format!("{prefix}{}", journal.reason));
    }
    Readiness {
        reads,
        writes,
        reasons,
    }
}

#[cfg(test)]
mod tests {
    use holdfast_metadata::recovery::journal::Position;
    use holdfast_types::{DriveClass, DriveId, Layout, Region};

    use super::*;

    fn drives(states: &[DriveState]) -> Vec<Drive> {
        states
            .iter()
            .enumerate()
            .map(|(at, state)| Drive {
                id: DriveId::from_bytes([at as u8; 16]),
                region: Region::parse("us-east-1").unwrap(),
                zone: "local".to_owned(),
                node: "local".to_owned(),
                class: DriveClass::DEFAULT,
                state: *state,
                reason: if *state == DriveState::Online {
                    ""
                } else {
                    "pulled"
                }
                .to_owned(),
                path: format!("drives/{at:02}"),
                capacity_bytes: 1 << 30,
                free_bytes: 1 << 30,
                reserve_bytes: 0,
            })
            .collect()
    }

    /// Computes readiness for a store whose only policy has this layout.
    fn readiness(
        metadata: Result<(), String>,
        writes: Result<(), String>,
        keys: Vec<String>,
        journal: Option<&JournalStatus>,
        layout: Layout,
        drives: &[Drive],
        elsewhere: &[Drive],
    ) -> Readiness {
        let writability = Writability::of_layout(layout, drives);
        super::readiness(
            metadata,
            writes,
            keys,
            journal,
            writability,
            drives,
            elsewhere,
        )
    }

    fn evaluated(
        metadata: Result<(), String>,
        offline: usize,
        offline_state: DriveState,
    ) -> Readiness {
        let mut states = vec![DriveState::Online; 6];
        states[..offline].fill(offline_state);
        readiness(
            metadata,
            Ok(()),
            vec![],
            None,
            "4+2".parse().unwrap(),
            &drives(&states),
            &[],
        )
    }

    #[test]
    fn a_stopped_journal_stops_writes_and_a_degraded_one_does_not() {
        let with = |state, reason: &str| {
            let journal = JournalStatus {
                state,
                reason: reason.to_owned(),
                is_outdated: false,
                holders: vec![],
                holders_wanted: 3,
                may_lose: 2,
                missing: Vec::new(),
                indispensable: Vec::new(),
                term: 2,
                position: Position {
                    epoch: 1,
                    group: 7,
                    mark: uuid::Uuid::nil(),
                },
                record_bytes: 0,
                image_bytes: 0,
                image_ms: None,
                not_whole_since_ms: None,
            };
            let drives = drives(&[DriveState::Online; 6]);
            readiness(
                Ok(()),
                Ok(()),
                vec![],
                Some(&journal),
                "4+2".parse().unwrap(),
                &drives,
                &[],
            )
        };
        let whole = with(JournalState::Whole, "");
        assert!(whole.reads && whole.writes && whole.reasons.is_empty());
        let degraded = with(JournalState::Degraded, "on 2 drives");
        assert!(degraded.reads && degraded.writes);
        assert_eq!(degraded.reasons, ["on 2 drives"]);
        let stopped = with(JournalState::Stopped, "on 1 drive");
        assert!(stopped.reads && !stopped.writes);
        assert_eq!(stopped.reasons, ["writes are refused: on 1 drive"]);
    }

    #[test]
    fn all_drives_online_is_ready_without_reasons() {
        let all = evaluated(Ok(()), 0, DriveState::Missing);
        assert_eq!(
            all,
            Readiness {
                reads: true,
                writes: true,
                reasons: vec![]
            }
        );
    }

    #[test]
    fn reads_need_the_drives_of_the_narrower_of_the_first_and_the_current_layout() {
        let three = drives(&[DriveState::Online; 3]);
        let served = |first: &str, current: &str| {
            let (first, current) = (first.parse().unwrap(), current.parse().unwrap());
            let writability = Writability::of_changed_layout(first, current, &three);
            assert_eq!(writability.layout, current);
            let evaluated =
                super::readiness(Ok(()), Ok(()), vec![], None, writability, &three, &[]);
            (evaluated.reads, evaluated.writes)
        };
        assert_eq!(served("4+2", "copies:3"), (true, true));
        assert_eq!(served("2+1", "4+2"), (true, false));
    }

    #[test]
    fn one_offline_drive_is_ready_and_listed() {
        let one = evaluated(Ok(()), 1, DriveState::Missing);
        assert!(one.reads && one.writes);
        assert_eq!(
            one.reasons,
            ["drive 00000000000000000000000000000000 (drives/00) is missing: pulled"]
        );
    }

    #[test]
    fn two_offline_drives_allow_reads_but_not_writes() {
        let two = evaluated(Ok(()), 2, DriveState::Faulty);
        assert!(two.reads && !two.writes);
        assert_eq!(two.reasons.len(), 3);
        assert_eq!(
            two.reasons[2],
            "policy default: writes need 5 drives online, but only 4 are"
        );
    }

    #[test]
    fn read_only_drives_count_for_reads() {
        let full = evaluated(Ok(()), 6, DriveState::ReadOnly);
        assert!(full.reads && !full.writes);
    }

    #[test]
    fn three_offline_drives_are_not_ready() {
        let three = evaluated(Ok(()), 3, DriveState::Missing);
        assert!(!three.reads && !three.writes);
        assert!(
            three
                .reasons
                .contains(&"reads need 4 drives online, but only 3 are".to_owned())
        );
    }

    #[test]
    fn more_than_m_offline_drives_in_a_large_pool_are_only_a_warning() {
        let mut states = vec![DriveState::Online; 12];
        states[..3].fill(DriveState::Missing);
        let evaluated = readiness(
            Ok(()),
            Ok(()),
            vec![],
            None,
            "4+2".parse().unwrap(),
            &drives(&states),
            &[],
        );
        assert!(evaluated.reads && evaluated.writes);
        assert!(
            evaluated
                .reasons
                .iter()
                .any(|reason| reason.contains("on more than 2 of them can't be read"))
        );
    }

    #[test]
    fn a_full_metadata_disk_stops_only_writes() {
        let full = readiness(
            Ok(()),
            Err("no room: /m is full".to_owned()),
            vec![],
            None,
            "4+2".parse().unwrap(),
            &drives(&[DriveState::Online; 6]),
            &[],
        );
        assert!(full.reads && !full.writes);
        assert_eq!(
            full.reasons,
            ["metadata: writes are refused: no room: /m is full"]
        );
    }

    #[test]
    fn a_missing_master_key_is_not_ready_and_named() {
        let missing = vec!["master key 7a is in use".to_owned()];
        let drives = drives(&[DriveState::Online; 6]);
        let layout = "4+2".parse().unwrap();
        let evaluated = readiness(Ok(()), Ok(()), missing.clone(), None, layout, &drives, &[]);
        assert!(!evaluated.reads && !evaluated.writes);
        assert_eq!(evaluated.reasons, missing);
    }

    #[test]
    fn without_metadata_nothing_is_served() {
        let offline = evaluated(Err("the file is gone".to_owned()), 0, DriveState::Missing);
        let reasons = vec!["metadata: the file is gone".to_owned()];
        assert_eq!(
            offline,
            Readiness {
                reads: false,
                writes: false,
                reasons
            }
        );
    }

    #[test]
    fn a_region_with_no_online_drives_reads_from_other_regions() {
        let layout = "4+2".parse().unwrap();
        let (offline, remote_drives) = (
            drives(&[DriveState::Missing; 6]),
            drives(&[DriveState::Online; 6]),
        );
        let evaluated = readiness(
            Ok(()),
            Ok(()),
            vec![],
            None,
            layout,
            &offline,
            &remote_drives,
        );
        assert_eq!((evaluated.reads, evaluated.writes), (true, false));
        let last = evaluated.reasons.iter().rev().nth(1).unwrap();
        assert!(last.contains("other regions"), "{evaluated:?}");
        let evaluated = readiness(
            Ok(()),
            Ok(()),
            vec![],
            None,
            layout,
            &offline,
            &remote_drives[..3],
        );
        assert!(!evaluated.reads);
    }
}
