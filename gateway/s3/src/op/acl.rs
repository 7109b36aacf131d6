//! Access control lists in requests and responses.
//!
//! A request names an account by its canonical id. The store resolves the id, and applies the
//! bucket's ownership controls and public access block.

use holdfast_identity::{CannedAcl, Permission};

use super::attributes::Owner;
use crate::name::{BucketName, ObjectKey, VersionId};

/// Maximum number of grants in one ACL, as at AWS.
pub const MAX_GRANTS: usize = holdfast_identity::limits::ACL_GRANTS;

/// The ACL that a request asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AclRequest {
    /// `x-amz-acl`.
    Canned(CannedAcl),
    /// `x-amz-grant-*` headers or a document. The list is complete: the owner gets no implicit grant.
    Grants(Vec<RequestedGrant>),
}

impl AclRequest {
    /// Returns whether the ACL may grant access to anyone other than the writer and the bucket's
    /// owner.
    pub const fn grants_to_others(&self) -> bool {
        !matches!(
            self,
            Self::Canned(CannedAcl::Private | CannedAcl::BucketOwnerFullControl)
        )
    }
}

/// One grant of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestedGrant {
    /// Who gets the permission.
    pub grantee: RequestedGrantee,
    /// The permission.
    pub permission: Permission,
}

/// A grantee as a request names it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RequestedGrantee {
    /// The canonical id of an account, not yet known to exist.
    Id(String),
    /// The URI of a group, not yet known to exist.
    Uri(String),
    /// An e-mail address. Accounts have none, so the store refuses it.
    EmailAddress(String),
}

/// The new ACL of PutBucketAcl or PutObjectAcl.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AclUpdate {
    /// The ACL.
    pub acl: AclRequest,
    /// The canonical id in the document's `Owner`. It must be the current owner's.
    pub owner_id: Option<String>,
}

/// PutBucketAcl.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutBucketAclInput {
    /// The bucket.
    pub bucket: BucketName,
    /// The new ACL.
    pub update: AclUpdate,
}

/// GetObjectAcl.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectAclInput {
    /// The bucket.
    pub bucket: BucketName,
    /// The key.
    pub key: ObjectKey,
    /// The version, or `None` for the current one.
    pub version_id: Option<VersionId>,
}

/// PutObjectAcl.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutObjectAclInput {
    /// The version whose ACL is replaced.
    pub object: ObjectAclInput,
    /// The new ACL.
    pub update: AclUpdate,
}

/// The response of PutObjectAcl.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PutObjectAclOutput {
    /// The version that was changed, if the bucket is versioned.
    pub version_id: Option<VersionId>,
}

/// The response of GetBucketAcl and GetObjectAcl.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AccessControlPolicy {
    /// The owner of the bucket or object.
    pub owner: Owner,
    /// The grants: groups first, then accounts.
    pub grants: Vec<ListedGrant>,
    /// The object's version, if the bucket is versioned.
    pub version_id: Option<VersionId>,
}

/// One grant of a response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedGrant {
    /// Who has the permission.
    pub grantee: ListedGrantee,
    /// The permission.
    pub permission: Permission,
}

/// A grantee as a response shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ListedGrantee {
    /// A group, by its URI.
    Group(&'static str),
    /// An account.
    Account(Owner),
}
