//! The faults that can be injected into an in-memory drive.

use std::time::Duration;

/// A fault that lasts until the store is healed. A drive may have several.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemoryFault {
    /// Creating a fragment fails.
    Create,
    /// Writing block `n` or any later block fails.
    Write(u64),
    /// Commits fail.
    Commit,
    /// Reads fail, including those of headers.
    Read,
    /// Deletes fail.
    Delete,
    /// Creating a fragment hangs.
    HangCreate,
    /// Writing block `n` or any later block hangs.
    HangWrite(u64),
    /// Commits hang.
    HangCommit,
    /// Reads hang.
    HangRead,
    /// Each read is delayed by this long.
    SlowRead(Duration),
    /// Each block write is delayed by this long.
    SlowWrite(Duration),
    /// Each commit is delayed by this long.
    SlowCommit(Duration),
    /// Each commit takes effect but returns an I/O error.
    LostReply,
    /// Each commit takes effect but returns `Exists`, as if the request had been sent twice.
    Twice,
    /// Every block that is read fails its checksum.
    Rot,
}

/// A kind of call to a drive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Call {
    Create,
    /// A write of the block with this number.
    Write(u64),
    Commit,
    Read,
    Stat,
    Delete,
}

/// The effect of a fault on a call, before the call starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    Fails,
    Hangs,
    Waits(Duration),
}

impl MemoryFault {
    pub(super) fn effect(self, call: Call) -> Option<Effect> {
        match (self, call) {
            (Self::Create, Call::Create)
            | (Self::Commit, Call::Commit)
            | (Self::Read, Call::Read | Call::Stat)
            | (Self::Delete, Call::Delete) => Some(Effect::Fails),
            (Self::Write(from), Call::Write(at)) if at >= from => Some(Effect::Fails),
            (Self::HangCreate, Call::Create)
            | (Self::HangCommit, Call::Commit)
            | (Self::HangRead, Call::Read) => Some(Effect::Hangs),
            (Self::HangWrite(from), Call::Write(at)) if at >= from => Some(Effect::Hangs),
            (Self::SlowWrite(delay), Call::Write(_))
            | (Self::SlowCommit(delay), Call::Commit)
            | (Self::SlowRead(delay), Call::Read) => Some(Effect::Waits(delay)),
            _ => None,
        }
    }
}
