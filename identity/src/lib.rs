//! Principals, access policies and their evaluation. This crate does no I/O.
//!
//! The policy language and the evaluation rules are those of AWS IAM and S3. A caller loads an
//! [`Identity`] and a [`BucketAccess`], and calls [`evaluate`] once for each pair of action and
//! resource. The [`Decision`] names the deciding statement or the missing permission.
//!
//! Evaluation fails closed: a Deny that can't be evaluated applies, and an Allow that can't be
//! evaluated does not. Authentication, storage and the list of actions that an operation needs are
//! left to the callers.

mod account;
mod acl;
pub mod arn;
mod bucket;
pub mod builtin;
mod claims;
mod conditions;
mod covers;
mod decision;
mod evaluate;
mod former_names;
mod key_limit;
pub mod limits;
pub mod minio_habits;
pub mod minio_policy;
mod policy;
mod principal;
mod session_token;
#[cfg(test)]
mod tests;

pub use account::{Account, AccountId, FIRST_CANONICAL_ID, FIRST_NAME, User, UserKind};
pub use acl::{Acl, CannedAcl, Grant, Grantee, Permission};
pub use bucket::{BaseBucket, BucketAccess, ObjectAccess, ObjectOwnership, PublicAccessBlock};
pub use claims::TokenClaims;
pub use conditions::{ConditionValues, Conditions, Lookup, NoConditions, UnknownConditions};
pub use covers::{NotCovered, covers, covers_change, covers_identity, covers_removal};
pub use decision::{Decision, Outcome};
pub use evaluate::{
    CHANGE_AUDIT_LOG, Query, TrustedRole, evaluate, evaluate_assume_role, evaluate_identity,
    evaluate_new_object, evaluate_prefix, evaluate_web_identity, is_change,
};
pub use former_names::without_grants_to;
pub use key_limit::{KeyLimit, KeyPolicy};
pub use policy::{
    AccessPolicy, Impact, PolicyError, PolicyErrorKind, PolicyKind, PolicyWarning, StoreFacts,
    action_matches, escape_invisible, policy_json,
};
pub use principal::{GrantedPolicy, Identity, Principal, SessionFacts, SessionOrigin};
pub use session_token::{session_token, token_expiry_seconds};
