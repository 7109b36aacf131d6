//! Deliberately broken steps, to prove that the tests would notice.
//!
//! A test suite that cannot catch a missing fsync proves nothing. The places that matter ask
//! [`active`] whether they are to be skipped; `tests/run full` names one in `HOLDFAST_MUTANT`, and
//! expects a test to fail. Release builds compile the question away. In a dev build the binary calls
//! [`disable`] first, so it can share its libraries with the test programs.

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
    /// A group is committed and answered before the drives have it in their journal.
    AckBeforeJournal,
    /// A block is returned without comparing its checksum.
    SkipChecksum,
    /// A fragment or drive is used without comparing its identity.
    SkipIdentity,
    /// A range of an encrypted object is sent as it lies on the drives.
    SkipDecrypt,
    /// Parity is computed wrongly.
    WrongParity,
    /// A write is acknowledged when just enough fragments to read it are durable.
    AckAtK,
    /// A sync that failed is tried again, and believed.
    RetryFsync,
    /// A drive that does not answer is waited for, however long it takes.
    TrustHanging,
    /// A write replaces a null version without asking whether object lock holds it.
    SkipObjectLock,
    /// A file comes to its place by being copied there, as over two file systems.
    RenameAcross,
    /// A commit that did not happen, as far as can be found out, is answered as done.
    UnknownIsDone,
    /// A COMMIT of PostgreSQL is believed whatever warning came with it.
    TrustCommit,
    /// A write that is sent with its COMMIT does not check how many rows it changed.
    TrustAssumedCounts,
    /// What a PostgreSQL server shows after a crash is believed before any standby has it.
    SkipBarrier,
    /// Reads go on at a former leader of PostgreSQL, which does not know that another server leads.
    StaleLease,
    /// A listing is read from whichever PostgreSQL server an address leads to, such as a replica.
    ListFromReplica,
    /// A write takes effect before its condition is asked.
    EffectBefore412,
    /// An upload that was completed can be completed again.
    CompleteTwice,
    /// What no placement wanted when the page was read is deleted at once.
    DeleteByAbsence,
    /// An unknown blob's fragments are noted, and its id can still be published.
    SkipCondemn,
    /// A stray is deleted before its time: what a repair or a re-encode is just writing.
    IgnoreIntents,
    /// A repair takes in what a sweep of strays is just deleting.
    IgnoreDoom,
    /// A stray is deleted that may be the only copy of an owed fragment.
    IgnoreOwed,
    /// Things are destroyed while a restored metadata was not compared with the drives.
    IgnoreEpoch,
    /// A node serves a process whose database is in an older or foreign epoch.
    AdmitAnyEpoch,
    /// A restored database takes the drives while another one is marking them.
    ClaimDrivesInUse,
    /// A mark that the database has not issued is overlooked.
    IgnoreDatabaseRollback,
    /// A drive with an older mark than it acknowledged is marked like any other.
    IgnoreDriveRollback,
    /// A stray is deleted without comparing its drive's mark with the database.
    DeleteBeforeMarkCheck,
    /// Things are destroyed that a backup knows of.
    IgnoreBackups,
    /// A blob is swept before its grace is over.
    SweepEarly,
    /// A blob is swept that something refers to.
    SweepReferenced,
    /// A repair settles a fragment that was not written.
    SettleUnwritten,
    /// A rotten fragment is deleted before `k` others were read through.
    ReplaceUnread,
    /// A re-encode deletes the old generation before the new one is current.
    RemoveBeforeSwitch,
    /// A placement names a drive that was removed, and nothing is owed.
    RemovedUnowed,
    /// A webhook's place in the log is saved before the events are delivered.
    CursorFirst,
    /// The change log is read by its numbers, whoever has not ended yet.
    SequenceCursor,
    /// Lifecycle acts a day before its time.
    ExpireEarly,
    /// The journal's terms follow on those of the drives that a start sees, and on no others.
    ForgetTerms,
    /// Records that can't be read are taken for records that never were.
    IgnoreUnread,
    /// A clock that jumped is trusted.
    TrustAnyClock,
    /// A version is served without comparing its row with the row's checksum.
    SkipRowCheck,
    /// A replaced version leaves a region's backlog without passing its age on, which moves the watermark.
    ForgetBacklogAge,
    /// A cut is confirmed without waiting for the writers that may have read an older one.
    CutWithoutWait,
    /// Each key of a group or a rename reads the newest cut by itself, so that a cut can have some of them.
    CutForEachKey,
    /// A version's bytes are released although a cut needs them.
    FreeSnapshotBytes,
    /// A snapshot counts as complete in a region once its blobs are queued.
    SnapshotCompleteWhenQueued,
    /// An import brings back a version that a client has deleted.
    ImportDeleted,
    /// A key leaves a link's queue although it changed while it was sent.
    LinkDropsChange,
    /// A link that has fallen behind the change log compares nothing.
    LinkIgnoresGap,
    /// A replica always becomes the current version.
    LastArrivalWins,
    /// A link or a mirror replaces an object that it has never seen.
    LinkReplacesUnseen,
    /// An import stores bytes without comparing them with their ETag.
    ImportIgnoresBytes,
    /// A segment leaves out the transactions that were running during the previous one.
    JournalSkipsRunning,
    /// The journal's queue waits only for the region that is furthest ahead.
    JournalTrimsUnread,
    /// A recovery applies the changes of a row in the order of their transaction ids.
    JournalIgnoresNumbers,
    /// A recovery silently ends at a gap in the journal.
    JournalIgnoresGap,
    /// Bytes are deleted before the journal has the change that freed them.
    SweepBeforeJournal,
}

impl Mutant {
    /// Its name in `HOLDFAST_MUTANT`.
    #[must_use]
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
#[must_use]
#[inline(always)]
pub fn active(mutant: Mutant) -> bool {
    cfg!(debug_assertions) && is_chosen(mutant)
}

fn is_chosen(mutant: Mutant) -> bool {
    let chosen = CHOSEN.get_or_init(|| std::env::var("HOLDFAST_MUTANT").ok());
    chosen.as_deref() == Some(mutant.name())
}
