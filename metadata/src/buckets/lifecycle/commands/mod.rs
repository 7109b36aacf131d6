//! Lifecycle commands: change the rules, compute due times, and process the versions and uploads
//! that are due.
//!
//! The queue is an indexed column: each version and upload has the time at which it must be
//! examined next. The cost of a pass is therefore proportional to the number of due rows. A writer
//! sets the due time of its version in the same transaction, under the key's lock. A *walk* (a
//! paged scan of the bucket) sets the due times of rows that are older than the rules.
//!
//! A due time may be too early, but never too late. [`apply_rules`] decides from the current
//! version and the current rules, under the same locks as a request. It sets a new due time if no
//! action is due yet.

pub(crate) mod apply_rules;
pub(crate) mod rules;
pub(crate) mod walk;
