//! RenameObject: evaluates the conditions here, then has the metadata move the object if neither
//! key has changed since.
//!
//! No data is read, so an object of any size or encryption can be renamed. The new key may match a
//! rule that copies data to another region. If the commit mode (which regions must have the data
//! before a write is acknowledged) requires that copy, the rename waits for it. If the new key
//! needs more redundancy, the rename waits until the object has been re-encoded.

use holdfast_metadata::command::{ClientToken, ExpectedObject, RenameObject};
use holdfast_metadata::model::{Bucket, Detail, OpId};
use holdfast_metadata::placement::reencode::BlobOwner;
use holdfast_metadata::regions::StoredBytes;
use holdfast_metadata::regions::destinations::Candidate;
use holdfast_metadata::{MetadataError, may_have_committed};
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::op::{ETagCondition, ReadConditions, RenameObjectInput, Verdict};
use sha2::{Digest, Sha256};
use uuid::Uuid;

use crate::access::{self, Object};
use crate::ops::encryption::kms_of;
use crate::ops::error::Target;
use crate::ops::get::version::{FoundObject, MAX_LOOKUPS, kept_changing};
use crate::ops::{Handler, convert};
use crate::pipeline::Arrival;

impl Handler {
    pub(crate) async fn rename_object(&self, input: RenameObjectInput) -> Result<(), S3Error> {
        let target = Target::object(&input.bucket, &input.key, None);
        let token = client_token(&self.bucket(&input.bucket).await?, &input);
        for _ in 0..MAX_LOOKUPS {
            let rename = match (self.prepare_rename(&input, token).await, &token) {
                (Ok(rename), _) => rename,
                // A retry of a successful rename finds no source, or fails its conditions.
                (Err(refusal), Some(token)) => {
                    let was_renamed = self.metadata.was_renamed(token).await;
                    let was_renamed = was_renamed.map_err(|error| target.error(error))?;
                    return if was_renamed { Ok(()) } else { Err(refusal) };
                }
                (Err(refusal), None) => return Err(refusal),
            };
            let stream_position = self.position_among_streams(&rename.bucket, &rename.key);
            match Arrival::commit_unstreamed(
                stream_position,
                self.metadata.rename_object(rename),
                may_have_committed,
            )
            .await
            {
                Err(MetadataError::SourceChanged) => {}
                done => return done.map_err(|error| target.error(error)),
            }
        }
        Err(kept_changing())
    }

    async fn prepare_rename(
        &self,
        input: &RenameObjectInput,
        token: Option<ClientToken>,
    ) -> Result<RenameObject, S3Error> {
        let found = self
            .find_to_share(&input.bucket, &input.source, None)
            .await?;
        let context = self.bucket_context(&input.bucket).await?;
        let source = Object::named(&input.bucket, &context, &input.source, None);
        access::authorize_renamed(&self.request, (source, &found.version), input.key.as_str())?;
        let target = Target::object(&input.bucket, &input.key, None);
        if let Some(stored) = kms_of(&found.version.attributes) {
            self.authorize_renamed_key(
                stored,
                &Target::object(&input.bucket, &input.source, None),
                &target,
            )?;
        }
        Self::check_stored_acl(&context, &found.version.attributes)?;
        check(&input.source_conditions, &found, "x-amz-rename-source-")?;
        let destination = self.check_destination(input, &context.bucket).await?;
        let FoundObject {
            bucket, version, ..
        } = &found;
        self.check_movable(&input.bucket, bucket, version).await?;
        let class = convert::storage_class(version.attributes.storage_class.as_deref())?;
        let policies = self.stored_policies(&input.bucket, bucket, &class).await?;
        let object = Candidate::new(input.key.as_bytes(), &version.attributes, version.size);
        let plan = self.plan(policies, bucket, &object)?;
        let owner = BlobOwner::new(bucket, input.key.as_bytes(), &version.attributes);
        self.await_protection(&plan, &found, owner, target).await?;
        self.await_regions(&plan, bucket, StoredBytes::Version(version.uid), target)
            .await?;
        Ok(RenameObject {
            op: OpId::generate(),
            bucket: bucket.name.clone(),
            source_key: version.key.clone(),
            source: version.uid,
            key: input.key.as_bytes().to_vec(),
            destination,
            token,
            origin: self.origin.clone(),
        })
    }

    async fn check_destination(
        &self,
        input: &RenameObjectInput,
        bucket: &Bucket,
    ) -> Result<ExpectedObject, S3Error> {
        let conditions = &input.conditions;
        if *conditions == ReadConditions::default() {
            return Ok(ExpectedObject::Any);
        }
        // The destination needs no further authorization. Its conditions were authorized with the
        // request's headers, like those of a PUT.
        match self
            .look_up(
                (&input.bucket, bucket),
                &input.key,
                None,
                None,
                Detail::Plain,
            )
            .await
        {
            Ok(found) => {
                check(conditions, &found, "")?;
                Ok(ExpectedObject::Version(found.version.uid))
            }
            Err(error) if error.code() != ErrorCode::NoSuchKey => Err(error),
            // Unlike a PUT, don't return `NoSuchKey`, which would suggest that the source is
            // missing.
            Err(_) if conditions.if_match.is_some() => {
                Err(S3Error::precondition_failed("If-Match"))
            }
            Err(_) if conditions.if_modified_since.is_some() => {
                Err(S3Error::precondition_failed("If-Modified-Since"))
            }
            Err(_) => Ok(ExpectedObject::Absent),
        }
    }
}

/// Evaluates the conditions. `prefix` is the prefix of their header names, for the error.
fn check(conditions: &ReadConditions, found: &FoundObject, prefix: &str) -> Result<(), S3Error> {
    let (etag, last_modified) = found.validators();
    match conditions.check(&etag, last_modified) {
        Verdict::Proceed => Ok(()),
        Verdict::NotModified { condition } | Verdict::Failed { condition } => Err(
            S3Error::precondition_failed(&format!("{prefix}{condition}")),
        ),
    }
}

/// Hashes the idempotency token and the request. The digests are stored, so their input must not
/// change in later releases.
fn client_token(bucket: &Bucket, input: &RenameObjectInput) -> Option<ClientToken> {
    let mut fields = vec![bucket.id.0.to_string(), input.client_token.clone()?];
    let token = digest(&fields);
    fields.extend([&input.source, &input.key].map(|key| key.as_str().to_owned()));
    for conditions in [&input.source_conditions, &input.conditions] {
        for tags in [&conditions.if_match, &conditions.if_none_match] {
            fields.push(match tags {
                None => String::new(),
                Some(ETagCondition::Any) => "*".to_owned(),
                Some(ETagCondition::OneOf(tags)) => tags.iter().map(|tag| tag.quoted()).collect(),
            });
        }
        for date in [conditions.if_modified_since, conditions.if_unmodified_since] {
            fields.push(
                date.map(|date| date.as_ms().to_string())
                    .unwrap_or_default(),
            );
        }
    }
    let request = digest(&fields);
    Some(ClientToken { token, request })
}

fn digest(fields: &[String]) -> OpId {
    let mut hasher = Sha256::new();
    for field in fields {
        hasher.update((field.len() as u64).to_be_bytes());
        hasher.update(field);
    }
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&hasher.finalize()[..16]);
    OpId(Uuid::from_bytes(bytes))
}
