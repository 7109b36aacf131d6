//! Replica writes, which carry the identity of another bucket's version in the header
//! `x-amz-holdfast-replica`.
//!
//! The value is `VERSION_ID LAST_MODIFIED_MS ORIGIN ETAG`, without the ETag for a delete marker.
//! The header's name begins with `x-amz-` so that it has to be signed.
//!
//! A replication rule in this or another Holdfast store sends the header, so that the replica keeps
//! the version id, time and ETag. A *route* is the set of a bucket's rules for one destination
//! bucket.

use std::sync::Arc;

use futures::FutureExt;
use holdfast_metadata::MetadataError;
use holdfast_metadata::command::Published;
use holdfast_metadata::model::{Bucket, ChangeCause, Version, VersionId};
use holdfast_metadata::objects::foreign::{Arrival, Foreign, ForeignWrite};
use holdfast_metadata::regions::Replication;
use holdfast_s3::error::S3Error;
use holdfast_s3::header::REPLICA;
use holdfast_s3::op::{OperationKind, ReplicationStatus};

use crate::ops::error::metadata_failure;
use crate::ops::handler::WriteMode;
use crate::ops::{Handler, convert};

const MAX_FIELD_LEN: usize = 128;

/// Returns the version id for a version's replica in a Holdfast store. An id in Holdfast's own
/// format is kept. The id `null` and the ids of imported versions are replaced by one in that
/// format.
pub fn replica_id(version: &Version) -> String {
    match &version.version_id.0 {
        id if convert::is_own_version_id(id) => id.clone(),
        _ => version.uid.simple().to_string(),
    }
}

/// Returns the header that makes a write a replica of `version`.
pub fn replica_header(version: &Version, origin: &str) -> (String, String) {
    let value = format!(
        "{} {} {origin} {}",
        replica_id(version),
        version.last_modified_ms,
        version.etag
    );
    (REPLICA.to_string(), value.trim_end().to_owned())
}

fn parse(text: &str, is_marker: bool) -> Option<Foreign> {
    let is_valid_field = |field: &str| {
        field.len() <= MAX_FIELD_LEN && field.bytes().all(|b| b.is_ascii_graphic() && b != b'"')
    };
    let fields: Vec<_> = text.split_ascii_whitespace().collect();
    let (id, ms, origin, etag) = match (&fields[..], is_marker) {
        (&[id, ms, origin], true) => (id, ms, origin, ""),
        (&[id, ms, origin, etag], false) => (id, ms, origin, etag),
        _ => return None,
    };
    (convert::is_own_version_id(id) && is_valid_field(origin) && is_valid_field(etag)).then_some(
        Foreign {
            version_id: VersionId(id.to_owned()),
            last_modified_ms: ms.parse().ok()?,
            etag: etag.to_owned(),
            arrival: Arrival::Replica {
                origin: origin.to_owned(),
            },
        },
    )
}

impl Handler {
    /// Makes the write create a replica, if the request has the header.
    pub(crate) fn with_replica(mut self) -> Result<Self, S3Error> {
        use OperationKind::{CompleteMultipartUpload, DeleteObject, PutObject};
        let facts = &self.request.facts;
        let Some(text) = facts.header(REPLICA) else {
            return Ok(self);
        };
        let is_plain_write = matches!(
            facts.operation(),
            PutObject | CompleteMultipartUpload | DeleteObject
        ) && facts.version_id().is_none()
            && facts
                .header(http::header::IF_MATCH)
                .or(facts.header(http::header::IF_NONE_MATCH))
                .is_none()
            && self.mode.group().is_none();
        let replica = parse(text, facts.operation() == DeleteObject).filter(|_| is_plain_write).ok_or_else(|| {
            let message = "The header is not valid, or the request is not an unconditional write of a new version.";
            S3Error::invalid_argument(message, REPLICA.as_str(), text)
        })?;
        self.mode = WriteMode::Foreign(Arc::new(replica));
        self.origin.cause = ChangeCause::Replication;
        Ok(self)
    }

    /// Commits a replica or an imported version. Fails with `PreconditionFailed` if the version
    /// already exists, or if an import must read the key again.
    pub(crate) async fn insert_foreign(
        &self,
        foreign: &Foreign,
        write: ForeignWrite,
    ) -> Result<Published, MetadataError> {
        match self.metadata.insert_foreign(foreign.clone(), write).await {
            Err(MetadataError::SourceChanged) if self.is_import() => {
                Err(MetadataError::PreconditionFailed {
                    condition: "import",
                })
            }
            result => result,
        }
    }

    /// Whether this handler writes for an import.
    pub(crate) fn is_import(&self) -> bool {
        matches!(&self.mode, WriteMode::Foreign(it) if matches!(it.arrival, Arrival::Import(_)))
    }

    /// Returns the version's worst replication state over all other regions and the bucket's
    /// routes.
    pub(crate) async fn replication_status(
        &self,
        bucket: &Bucket,
        version: &Version,
        region_state: Option<Replication>,
    ) -> Result<Option<ReplicationStatus>, S3Error> {
        let mut route_states = Vec::new();
        if bucket.mode.has_routes && !version.is_at_source() {
            route_states = self
                .metadata
                .route_states_of(version)
                .boxed()
                .await
                .map_err(metadata_failure)?;
        }
        // Report a replica whose data is lost as failed, even if the store has only one region
        // left. The store that sent the replica detects the loss by this status.
        if version.replica_origin().is_some()
            && self.request.facts.operation() == OperationKind::HeadObject
            && self
                .metadata
                .is_lost(version)
                .boxed()
                .await
                .map_err(metadata_failure)?
        {
            return Ok(Some(ReplicationStatus::Failed));
        }
        let has = |state| region_state == Some(state) || route_states.contains(&state);
        Ok(if has(Replication::Failed) {
            Some(ReplicationStatus::Failed)
        } else if has(Replication::Pending) {
            Some(ReplicationStatus::Pending)
        } else if version.replica_origin().is_some() {
            Some(ReplicationStatus::Replica)
        } else {
            has(Replication::Completed).then_some(ReplicationStatus::Completed)
        })
    }
}
