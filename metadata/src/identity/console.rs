//! Short-lived records of the web console. Each belongs to an access key and expires.
//!
//! Backups and the journal leave them out. A restore therefore ends all sessions and share links,
//! instead of reviving those that were revoked.

pub(crate) mod credentials;
mod methods;
pub mod shares;
mod table;

/// How long a sign-in lasts, unless its key expires first.
pub const SESSION_SECONDS: u32 = 12 * 3600;

/// How long a sign-in link can be used.
pub const SIGN_IN_LINK_MINUTES: u64 = 15;

/// The kind of a [`ConsoleRecord`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordKind {
    /// A signed-in browser.
    Session,
    /// A link that starts one session.
    SignInLink,
    /// A share link that has not been revoked.
    Share,
    /// A file that was begun through an upload link, which is its owner.
    SharedFile,
    /// The deletion of a folder.
    Job,
}

impl RecordKind {
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Session => "session",
            Self::SignInLink => "sign-in-link",
            Self::Share => "share",
            Self::SharedFile => "shared-file",
            Self::Job => "job",
        }
    }
}

/// One record. Once it has expired, no query returns it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsoleRecord {
    /// Its kind.
    pub kind: RecordKind,
    /// Unique within its kind.
    pub id: String,
    /// The access key that it belongs to. See [`shares`] for the owners of links.
    pub owner: String,
    /// When it expires, in milliseconds since 1970.
    pub expires_ms: u64,
    /// The console's own data. For a share link, this is the JSON of a `Share`.
    pub detail: String,
}
