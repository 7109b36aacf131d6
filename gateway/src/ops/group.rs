//! Creates, reads, commits and aborts *atomic groups*: sets of writes to one bucket that become
//! visible together.
//!
//! A group's writes use the normal write path, but are *staged* (stored without being visible)
//! instead of published. The bucket or the request may require that other regions have the data
//! before a write is acknowledged (the *commit mode*). The group's commit then waits for those
//! regions first.

use std::collections::HashMap;

use holdfast_metadata::MetadataError;
use holdfast_metadata::model::{Bucket, CommitMode, OpId};
use holdfast_metadata::objects::groups::{CommitGroup, GroupState, GroupWrite};
use holdfast_metadata::regions::destinations::Candidate;
use holdfast_metadata::regions::{CommitRequirement, StoredBytes};
use holdfast_s3::error::S3Error;
use holdfast_s3::name::BucketName;
use holdfast_s3::op::{CreateGroupInput, GroupEntry, GroupId, GroupInput, GroupOutput};
use holdfast_types::Region;

use super::error::Target;
use super::{Handler, convert};
use crate::access;

impl Handler {
    pub(super) async fn create_group(
        &self,
        input: CreateGroupInput,
    ) -> Result<GroupOutput, S3Error> {
        let opened = self.metadata.open_group(input.bucket.as_str()).await;
        let id = opened.map_err(|e| Target::bucket(&input.bucket).error(e))?;
        self.request.trail.group(GroupId(id));
        output(GroupId(id), GroupState::Open, Vec::new())
    }

    pub(super) async fn get_group(&self, input: &GroupInput) -> Result<GroupOutput, S3Error> {
        let bucket = self.bucket(&input.bucket).await?;
        let group = self.metadata.group(&bucket.name, input.id.0).await;
        let group = group.map_err(|e| Target::bucket(&input.bucket).error(e))?;
        Ok(GroupOutput {
            durable_in: group.durable_in.iter().map(Region::to_string).collect(),
            ..output(input.id, group.state, group.writes)?
        })
    }

    pub(super) async fn commit_group(&self, input: GroupInput) -> Result<GroupOutput, S3Error> {
        let target = Target::bucket(&input.bucket);
        let bucket = self.bucket(&input.bucket).await?;
        let group = self.metadata.group(&bucket.name, input.id.0).await;
        let group = group.map_err(|e| target.error(e))?;
        if group.state == GroupState::Open {
            let context = self.bucket_context(&input.bucket).await?;
            for write in &group.writes {
                access::authorize_staged(&self.request, &context, write)?;
                Self::check_stored_acl(&context, &write.attributes)?;
            }
        }
        let mut awaited = None;
        if group.state == GroupState::Open || self.commit != CommitMode::Async {
            let mut requirements = self
                .commit_requirements(&input.bucket, &bucket, &group.writes)
                .await?;
            if !requirements.is_empty() || self.commit != CommitMode::Async {
                awaited = Some(group.writes.iter().map(|write| write.uid).collect());
            }
            requirements.retain(|requirement| !requirement.is_met_by(&group.durable_in));
            self.await_requirements(requirements, &bucket, target)
                .await?;
        }
        let commit = CommitGroup {
            op: OpId::generate(),
            bucket: bucket.name,
            group: input.id.0,
            awaited,
            origin: self.origin.clone(),
        };
        let writes = self.metadata.commit_group(commit).await;
        output(
            input.id,
            GroupState::Committed,
            writes.map_err(|e| target.error(e))?,
        )
    }

    pub(super) async fn abort_group(&self, input: GroupInput) -> Result<(), S3Error> {
        let bucket = self.bucket(&input.bucket).await?;
        let aborted = self.metadata.abort_group(bucket.id, input.id.0).await;
        aborted.map_err(|e| Target::bucket(&input.bucket).error(e))
    }

    /// Fails if the request names a group that is not open. Called before the body is read.
    pub(super) async fn check_group(&self, bucket: &Bucket) -> Result<(), MetadataError> {
        match self.mode.group() {
            Some(group)
                if self.metadata.group_state(&bucket.name, group).await? != GroupState::Open =>
            {
                Err(MetadataError::NoSuchGroup)
            }
            _ => Ok(()),
        }
    }

    /// Returns the copies in other regions that the commit mode requires. Each write met its
    /// requirement when it was staged, but the current storage policy or this request may require
    /// more.
    async fn commit_requirements(
        &self,
        name: &BucketName,
        bucket: &Bucket,
        writes: &[GroupWrite],
    ) -> Result<Vec<CommitRequirement>, S3Error> {
        let (mut policies, mut requirements) = (HashMap::new(), Vec::new());
        for write in writes.iter().filter(|write| write.size > 0) {
            let class = &write.attributes.storage_class;
            if !policies.contains_key(class) {
                let parsed = convert::storage_class(class.as_deref())?;
                policies.insert(class, self.policy(name, bucket, Some(&parsed)).await?);
            }
            let object = Candidate::new(&write.key, &write.attributes, write.size);
            let plan = self.plan(policies[class].clone(), bucket, &object)?;
            requirements
                .extend(plan.requirement(StoredBytes::Version(write.uid), self.metadata.region()));
        }
        Ok(requirements)
    }
}

fn output(id: GroupId, state: GroupState, writes: Vec<GroupWrite>) -> Result<GroupOutput, S3Error> {
    let entry = |write: GroupWrite| {
        Ok(GroupEntry {
            version_id: convert::maybe_version_id(write.version_id.as_ref())?,
            object: (!write.is_delete()).then(|| (convert::etag(&write.etag), write.size)),
            key: convert::object_key(write.key)?,
        })
    };
    Ok(GroupOutput {
        id,
        is_committed: state == GroupState::Committed,
        writes: writes
            .into_iter()
            .map(entry)
            .collect::<Result<_, S3Error>>()?,
        durable_in: Vec::new(),
    })
}
