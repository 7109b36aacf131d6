//! Accounts, users, groups, access policies, and the context that authorizes a request.
//!
//! The metadata stores IAM records and keeps their references intact. Names, documents, limits and
//! the caller's rights are validated by the IAM service: it reads [`crate::Metadata::iam_version`],
//! validates, and then calls [`crate::Metadata::change_iam`], which fails if any record has changed
//! in between.

pub(crate) mod access;
mod change;
pub mod console;
pub(crate) mod context;
pub(crate) mod directory;
mod former_names;
mod methods;
mod records;

pub(crate) mod keys;
pub(crate) mod reads;
pub(crate) mod rule_authors;
pub(crate) mod secrets;
pub(crate) mod sessions;
pub(crate) mod stored_policies;
pub(crate) mod writes;

pub use access::{AccessRefusal, BucketAccessChange, Initiator, NewBucketAccess, SetObjectAcl};
pub use change::{IamChange, IamVersion};
pub use console::credentials::ConsoleCredential;
pub(crate) use context::GENERATION_SQL;
pub use context::{BucketContext, Caller, CallerSecret, Context, Generation};
pub use directory::{ChangedAuthor, Directory, DirectoryPerson};
pub use records::{
    AccountRecord, IamEntity, IamGroup, IamRole, IamUser, InlinePolicy, InstanceProfile,
    KEY_USE_INTERVAL, KeyUse, ManagedPolicy, OidcProvider, OidcSettings, PolicyVersion,
};
pub use rule_authors::{Author, AuthoredKey};
pub use secrets::{PlainReason, SecretFault, SecretsReport};
pub use sessions::personal::{MAX_PERSONAL_KEYS, Personal};
pub use sessions::{
    MAX_SESSIONS_PER_SOURCE, SESSION_KEY_PREFIX, SessionAttributes, SessionFilter, SessionRecord,
    SessionRights, SessionSource,
};
pub use stored_policies::{PolicyLocation, StoredPolicy};

/// The bucket setting that marks a bucket of the audit log.
pub const AUDIT_LOG_SETTING: &str = "audit_log";
