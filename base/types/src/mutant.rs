//! Deliberate bugs (mutants) that prove that the tests would notice them.
//!
//! A test suite that cannot catch a missing fsync proves nothing. Critical steps call [`active`] to
//! check whether they should misbehave. `tests/run full` names one mutant in `HOLDFAST_MUTANT` and
//! expects a test to fail. Release builds compile the check away. In a dev build the binary calls
//! [`disable`] first, so it can share its libraries with the test programs.
//!
//! Terms: the *sweep* deletes garbage, and the *inventory* compares the drives with the metadata. A
//! *stray* is a fragment that is recorded for deletion. A *condemned* blob id can no longer be
//! committed. *Marks* and *epochs* are counters that reveal a rollback of a drive or the database.
//! The *journal* is the continuous backup of the metadata on the drives. A *cut* is the consistent
//! state of a bucket behind a snapshot. A *link* replicates to another S3 service.

use std::sync::OnceLock;

/// A step that can be broken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mutant {
    /// A fragment file or segment is not synced before it is acknowledged.
    NoFileFsync,
    /// A fragment's folder is not synced after the rename.
    NoFolderFsync,
    /// A fragment is acknowledged before it is synced.
    AckBeforeFsync,
    /// A request is answered before its metadata commit.
    AckBeforeCommit,
    /// A group commit is acknowledged before the drives have it in their journal.
    AckBeforeJournal,
    /// A block is returned without comparing its checksum.
    SkipChecksum,
    /// A fragment or drive is used without comparing its identity.
    SkipIdentity,
    /// A range of an encrypted object is sent without decryption.
    SkipDecrypt,
    /// Parity is computed wrongly.
    WrongParity,
    /// A write is acknowledged when just enough fragments to read it are durable.
    AckAtK,
    /// A failed sync is retried, and the retry's result is trusted.
    RetryFsync,
    /// Calls to an unresponsive drive never time out.
    TrustHanging,
    /// A write replaces a null version without checking its object lock.
    SkipObjectLock,
    /// A file is copied into place instead of renamed, as between two file systems.
    RenameAcross,
    /// A commit is reported as successful although no evidence of it can be found.
    UnknownIsDone,
    /// A PostgreSQL COMMIT is trusted even if it came with a warning.
    TrustCommit,
    /// A write that is sent with its COMMIT does not check how many rows it changed.
    TrustAssumedCounts,
    /// After a crash, a PostgreSQL server's data is trusted before any standby has replicated it.
    SkipBarrier,
    /// Reads continue on a former PostgreSQL leader that does not know it was replaced.
    StaleLease,
    /// A listing is read from whichever PostgreSQL server an address leads to, such as a replica.
    ListFromReplica,
    /// A write takes effect before its condition is checked.
    EffectBefore412,
    /// An upload that was completed can be completed again.
    CompleteTwice,
    /// The inventory deletes a fragment at once if no placement referenced it when the page was
    /// read.
    DeleteByAbsence,
    /// An unknown blob's fragments are recorded without condemning its id, so it can still be
    /// committed.
    SkipCondemn,
    /// A stray is deleted before it is due, while a repair or a re-encode is still writing it.
    IgnoreIntents,
    /// A repair commits a fragment that the sweep of strays is deleting.
    IgnoreDoom,
    /// A stray is deleted although it may be the only copy of a fragment that awaits repair (is
    /// *owed*).
    IgnoreOwed,
    /// Data is deleted before restored metadata has been reconciled with the drives.
    IgnoreEpoch,
    /// A node serves a process whose database is in an older or foreign epoch.
    AdmitAnyEpoch,
    /// A restored database takes over the drives while another database is still writing its marks
    /// to them.
    ClaimDrivesInUse,
    /// A drive's mark is ahead of the database, which shows that the database was rolled back, but
    /// this is ignored.
    IgnoreDatabaseRollback,
    /// A drive's mark is older than one that it acknowledged, which shows that the drive was rolled
    /// back, but this is ignored.
    IgnoreDriveRollback,
    /// A stray is deleted without comparing its drive's mark with the database.
    DeleteBeforeMarkCheck,
    /// Data is deleted although a backup references it.
    IgnoreBackups,
    /// A blob is swept before its grace period ends.
    SweepEarly,
    /// A blob is swept although it is still referenced.
    SweepReferenced,
    /// A repair records a fragment as rebuilt although its write failed.
    SettleUnwritten,
    /// A corrupt fragment is deleted before `k` others have been fully verified.
    ReplaceUnread,
    /// A re-encode deletes the old generation before the new one is current.
    RemoveBeforeSwitch,
    /// A placement names a removed drive, and no repair is recorded as pending.
    RemovedUnowed,
    /// A webhook's cursor in the change log is saved before the events are delivered.
    CursorFirst,
    /// The change log is read by sequence number, without regard to transactions that are still
    /// running.
    SequenceCursor,
    /// Lifecycle rules act a day early.
    ExpireEarly,
    /// The journal chooses the number of a new term (a period with one set of journal drives) only
    /// from the terms on the drives that are online at startup.
    ForgetTerms,
    /// Unreadable journal records are treated as if they had never existed.
    IgnoreUnread,
    /// A clock that jumped is trusted.
    TrustAnyClock,
    /// A version is served without comparing its row with the row's checksum.
    SkipRowCheck,
    /// When a version that awaits copying to a region is overwritten, the new version does not
    /// inherit its age in the backlog. The region then counts as complete up to too late a time.
    ForgetBacklogAge,
    /// A cut is confirmed without waiting for running writes that may not have seen it yet.
    CutWithoutWait,
    /// Each key of an atomic group or a rename looks up the newest cut separately, so that a
    /// snapshot can contain only some of the keys.
    CutForEachKey,
    /// A version's bytes are released although a cut needs them.
    FreeSnapshotBytes,
    /// A snapshot counts as complete in a region once its blobs are queued.
    SnapshotCompleteWhenQueued,
    /// An import brings back a version that a client has deleted.
    ImportDeleted,
    /// A key leaves a link's queue although it changed while it was sent.
    LinkDropsChange,
    /// A link whose unread entries were removed from the change log does not compare the buckets to
    /// find the missed changes.
    LinkIgnoresGap,
    /// A replica always becomes the current version.
    LastArrivalWins,
    /// A link or a mirror replaces an object that it has never seen.
    LinkReplacesUnseen,
    /// An import stores bytes without comparing them with their ETag.
    ImportIgnoresBytes,
    /// A journal segment omits the transactions that were still running when the previous segment
    /// was written.
    JournalSkipsRunning,
    /// Changes leave the journal's queue once one region has journaled them, although other regions
    /// have not.
    JournalTrimsUnread,
    /// A recovery applies the changes of a row in the order of their transaction ids.
    JournalIgnoresNumbers,
    /// A recovery silently ends at a gap in the journal.
    JournalIgnoresGap,
    /// Bytes are deleted before the journal has the change that freed them.
    SweepBeforeJournal,
}

impl Mutant {
    /// Returns the mutant's name in `HOLDFAST_MUTANT`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::NoFileFsync => "no-file-fsync",
            Self::NoFolderFsync => "no-folder-fsync",
            Self::AckBeforeFsync => "ack-before-fsync",
            Self::AckBeforeCommit => "ack-before-commit",
            Self::AckBeforeJournal => "ack-before-journal",
            Self::SkipChecksum => "skip-checksum",
            Self::SkipIdentity => "skip-identity",
            Self::WrongParity => "wrong-parity",
            Self::AckAtK => "ack-at-k",
            Self::RetryFsync => "retry-fsync",
            Self::TrustHanging => "trust-hanging",
            Self::SkipObjectLock => "skip-object-lock",
            Self::SkipDecrypt => "skip-decrypt",
            Self::RenameAcross => "rename-across",
            Self::UnknownIsDone => "unknown-is-done",
            Self::TrustCommit => "trust-commit",
            Self::TrustAssumedCounts => "trust-assumed-counts",
            Self::SkipBarrier => "skip-barrier",
            Self::StaleLease => "stale-lease",
            Self::ListFromReplica => "list-from-replica",
            Self::EffectBefore412 => "effect-before-412",
            Self::CompleteTwice => "complete-twice",
            Self::DeleteByAbsence => "delete-by-absence",
            Self::SkipCondemn => "skip-condemn",
            Self::IgnoreIntents => "ignore-intents",
            Self::IgnoreDoom => "ignore-doom",
            Self::IgnoreOwed => "ignore-owed",
            Self::IgnoreEpoch => "ignore-epoch",
            Self::AdmitAnyEpoch => "admit-any-epoch",
            Self::ClaimDrivesInUse => "claim-drives-in-use",
            Self::IgnoreDatabaseRollback => "ignore-database-rollback",
            Self::IgnoreDriveRollback => "ignore-drive-rollback",
            Self::DeleteBeforeMarkCheck => "delete-before-mark-check",
            Self::IgnoreBackups => "ignore-backups",
            Self::SweepEarly => "sweep-early",
            Self::SweepReferenced => "sweep-referenced",
            Self::SettleUnwritten => "settle-unwritten",
            Self::ReplaceUnread => "replace-unread",
            Self::RemoveBeforeSwitch => "remove-before-switch",
            Self::RemovedUnowed => "removed-unowed",
            Self::CursorFirst => "cursor-first",
            Self::SequenceCursor => "sequence-cursor",
            Self::ExpireEarly => "expire-early",
            Self::ForgetTerms => "forget-terms",
            Self::IgnoreUnread => "ignore-unread",
            Self::TrustAnyClock => "trust-any-clock",
            Self::SkipRowCheck => "skip-row-check",
            Self::ForgetBacklogAge => "forget-backlog-age",
            Self::CutWithoutWait => "cut-without-wait",
            Self::CutForEachKey => "cut-for-each-key",
            Self::FreeSnapshotBytes => "free-snapshot-bytes",
            Self::SnapshotCompleteWhenQueued => "snapshot-complete-when-queued",
            Self::ImportDeleted => "import-deleted",
            Self::LinkDropsChange => "link-drops-change",
            Self::LinkIgnoresGap => "link-ignores-gap",
            Self::LastArrivalWins => "last-arrival-wins",
            Self::LinkReplacesUnseen => "link-replaces-unseen",
            Self::ImportIgnoresBytes => "import-ignores-bytes",
            Self::JournalSkipsRunning => "journal-skips-running",
            Self::JournalTrimsUnread => "journal-trims-unread",
            Self::JournalIgnoresNumbers => "journal-ignores-numbers",
            Self::JournalIgnoresGap => "journal-ignores-gap",
            Self::SweepBeforeJournal => "sweep-before-journal",
        }
    }
}

/// The name of this process's mutant.
static CHOSEN: OnceLock<Option<String>> = OnceLock::new();

/// Makes this process ignore `HOLDFAST_MUTANT`. It must precede every call of [`active`].
pub fn disable() {
    CHOSEN.set(None).expect("no step has run yet");
}

/// Whether `mutant` is switched on.
#[inline(always)]
pub fn active(mutant: Mutant) -> bool {
    cfg!(debug_assertions) && is_chosen(mutant)
}

fn is_chosen(mutant: Mutant) -> bool {
    let chosen = CHOSEN.get_or_init(|| std::env::var("HOLDFAST_MUTANT").ok());
    chosen.as_deref() == Some(mutant.name())
}
