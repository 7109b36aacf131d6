//! Reads and replaces the ACLs of buckets and objects, and chooses the ACL of new ones.
//!
//! The decisions are in [`rules`]; this file loads their inputs and stores their results. The
//! metadata validates a replacement ACL again under the bucket's lock.

mod rules;

use holdfast_identity::{
    Account, Acl, BucketAccess, Grant, Grantee, ObjectAccess, ObjectOwnership,
};
use holdfast_metadata::MetadataError;
use holdfast_metadata::identity::{
    BucketAccessChange, BucketContext, NewBucketAccess, SetObjectAcl,
};
use holdfast_metadata::model::{Attributes, VersionSelector};
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::name::BucketName;
use holdfast_s3::op::{
    AccessControlPolicy, AclRequest, AclUpdate, BucketInput, CreateBucketInput, ObjectAclInput,
    PutBucketAclInput, PutObjectAclInput, PutObjectAclOutput, RequestedGrantee,
};

use super::Handler;
use super::error::{Target, corrupt};
use super::get::version::{MAX_LOOKUPS, kept_changing};
use crate::access::uses_acls;

impl Handler {
    /// Returns the owner and ACL of an object that this request creates. `None` stands for a
    /// private object of the bucket's owner. Queries the metadata only for grants to other
    /// accounts.
    pub(super) async fn new_object_access(
        &self,
        bucket: &BucketContext,
        requested: Option<&AclRequest>,
    ) -> Result<Option<ObjectAccess>, S3Error> {
        let access = &bucket.access;
        let requested = requested.filter(|_| !self.compatibility.minio || uses_acls(bucket));
        let writer = self.request.identity().map(|identity| &identity.account);
        let Some(owner) = rules::new_object_owner(access, writer, requested)? else {
            return Ok(None);
        };
        let acl = match requested {
            Some(requested) => {
                let name = BucketName::parse(&bucket.bucket.name).map_err(corrupt)?;
                self.resolve_acl(&name, requested, owner, &access.owner)
                    .await?
            }
            None => Acl::private(owner),
        };
        rules::check_block(access, &acl)?;
        Ok(rules::stored_object_access(access, owner, acl))
    }

    /// Fails if an ACL that was chosen earlier is public and the bucket now blocks public ACLs.
    pub(super) fn check_stored_acl(
        bucket: &BucketContext,
        attributes: &Attributes,
    ) -> Result<(), S3Error> {
        match &attributes.access {
            Some(object) if uses_acls(bucket) => rules::check_block(&bucket.access, &object.acl),
            _ => Ok(()),
        }
    }

    /// Returns the owner and access settings of a bucket that this request creates.
    pub(super) async fn new_bucket_access(
        &self,
        input: &CreateBucketInput,
    ) -> Result<NewBucketAccess, S3Error> {
        let identity = self.request.identity();
        let owner = &identity
            .ok_or(S3Error::new(ErrorCode::AccessDenied))?
            .account;
        let is_like_minio = self.compatibility.minio;
        let has_acls = input.ownership.unwrap_or(self.new_bucket_ownership)
            != ObjectOwnership::BucketOwnerEnforced;
        let acl = match input.acl.as_ref().filter(|_| !is_like_minio || has_acls) {
            Some(acl) => self.resolve_acl(&input.bucket, acl, owner, owner).await?,
            None => Acl::private(owner),
        };
        let mut access =
            rules::new_bucket(owner.id, acl, input.ownership, self.new_bucket_ownership)?;
        access.block = access.block.filter(|_| !is_like_minio);
        Ok(access)
    }

    pub(super) async fn get_bucket_acl(
        &self,
        input: &BucketInput,
    ) -> Result<AccessControlPolicy, S3Error> {
        let access = &self.bucket_context(&input.bucket).await?.access;
        Ok(rules::effective_acl(access, &access.owner, &access.acl))
    }

    pub(super) async fn put_bucket_acl(&self, input: PutBucketAclInput) -> Result<(), S3Error> {
        let name = &input.bucket;
        let access = &self.bucket_context(name).await?.access;
        let acl = self
            .replacement_acl(name, access, &access.owner, &input.update)
            .await?;
        self.change_access(name, BucketAccessChange::Acl(acl)).await
    }

    pub(super) async fn get_object_acl(
        &self,
        input: &ObjectAclInput,
    ) -> Result<AccessControlPolicy, S3Error> {
        let found = self
            .find(&input.bucket, &input.key, input.version_id.as_ref())
            .await?;
        let access = &self.bucket_context(&input.bucket).await?.access;
        let acl = match &found.version.attributes.access {
            Some(object) => rules::effective_acl(access, &object.owner, &object.acl),
            None => rules::effective_acl(access, &access.owner, &Acl::private(&access.owner)),
        };
        Ok(AccessControlPolicy {
            version_id: found.shown_id()?,
            ..acl
        })
    }

    /// Sets the ACL of exactly the version that was authorized, never of a version that has
    /// replaced it since.
    pub(super) async fn put_object_acl(
        &self,
        input: PutObjectAclInput,
    ) -> Result<PutObjectAclOutput, S3Error> {
        let PutObjectAclInput { object, update } = input;
        let (name, version) = (&object.bucket, object.version_id.as_ref());
        let bucket = self.bucket_context(name).await?;
        for _ in 0..MAX_LOOKUPS {
            let found = self.find(name, &object.key, version).await?;
            let stored = found.version.attributes.access.as_ref();
            let has_acls = rules::acls_apply(&bucket.access);
            // While ACLs are disabled, a stored owner is ignored like the grants, and is cleared
            // with them.
            let owner = stored
                .filter(|_| has_acls)
                .map_or(&bucket.access.owner, |stored| &stored.owner);
            let acl = self
                .replacement_acl(name, &bucket.access, owner, &update)
                .await?;
            if !has_acls && stored.is_none() {
                let version_id = found.shown_id()?;
                return Ok(PutObjectAclOutput { version_id });
            }
            let command = SetObjectAcl {
                bucket: bucket.bucket.id,
                key: object.key.as_bytes().to_vec(),
                version: VersionSelector::Exact(found.version.version_id.clone()),
                expected: Some(found.version.uid),
                access: ObjectAccess {
                    owner: owner.clone(),
                    acl,
                },
            };
            match self.metadata.set_object_acl(command).await {
                Ok(()) => {
                    let version_id = found.shown_id()?;
                    return Ok(PutObjectAclOutput { version_id });
                }
                Err(MetadataError::NoSuchVersion | MetadataError::SourceChanged) => {}
                Err(error) => return Err(Target::object(name, &object.key, version).error(error)),
            }
        }
        Err(kept_changing())
    }

    /// Validates and returns the new ACL of a bucket or object that belongs to `owner`.
    async fn replacement_acl(
        &self,
        name: &BucketName,
        bucket: &BucketAccess,
        owner: &Account,
        update: &AclUpdate,
    ) -> Result<Acl, S3Error> {
        rules::check_update(bucket, owner, update, self.compatibility)?;
        let acl = self
            .resolve_acl(name, &update.acl, owner, &bucket.owner)
            .await?;
        rules::check_block(bucket, &acl)?;
        Ok(acl)
    }

    /// Expands a canned ACL, or looks up the grantees.
    async fn resolve_acl(
        &self,
        name: &BucketName,
        requested: &AclRequest,
        owner: &Account,
        bucket_owner: &Account,
    ) -> Result<Acl, S3Error> {
        let requested = match requested {
            AclRequest::Canned(canned) => return Ok(canned.acl(owner, bucket_owner)),
            AclRequest::Grants(grants) => grants,
        };
        let mut known = vec![owner.clone(), bucket_owner.clone()];
        let mut grants = Vec::with_capacity(requested.len());
        for grant in requested {
            grants.push(Grant {
                grantee: self.grantee(name, &grant.grantee, &mut known).await?,
                permission: grant.permission,
            });
        }
        Ok(Acl { grants })
    }

    /// Resolves a grantee. `known` caches accounts to avoid queries, and a newly found account is
    /// added to it.
    async fn grantee(
        &self,
        name: &BucketName,
        requested: &RequestedGrantee,
        known: &mut Vec<Account>,
    ) -> Result<Grantee, S3Error> {
        let id = match requested {
            RequestedGrantee::Id(id) => id,
            RequestedGrantee::Uri(uri) => {
                return Grantee::from_uri(uri).ok_or_else(|| {
                    S3Error::invalid_argument("Invalid group uri", "Group/URI", uri)
                });
            }
            RequestedGrantee::EmailAddress(address) => {
                let error = S3Error::new(ErrorCode::UnresolvableGrantByEmailAddress);
                return Err(error.with("EmailAddress", address));
            }
        };
        if let Some(account) = known.iter().find(|account| account.canonical_id == *id) {
            return Ok(Grantee::Account(account.clone()));
        }
        let unknown = || {
            let message = "Invalid id: no account has this canonical id.";
            S3Error::invalid_argument(message, "CanonicalUser/ID", id)
        };
        if !id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(unknown());
        }
        let found = self.metadata.account_by_canonical_id(id).await;
        let found = found.map_err(|error| Target::bucket(name).error(error))?;
        let account = found.ok_or_else(unknown)?.account();
        known.push(account.clone());
        Ok(Grantee::Account(account))
    }
}
