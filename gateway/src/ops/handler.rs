//! The gateway bound to one request. Every operation is a method of [`Handler`].

use std::ops::Deref;
use std::sync::Arc;

use holdfast_erasure::Sharer;
use holdfast_metadata::identity::BucketContext;
use holdfast_metadata::model::{Bucket, ChangeCause, CommitMode, Origin};
use holdfast_metadata::objects::foreign::Foreign;
use holdfast_net::server::ClientKey;
use holdfast_s3::error::S3Error;
use holdfast_s3::header::own::RequestedCommitMode;
use holdfast_s3::name::BucketName;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::Gateway;
use crate::request::Request;

/// The gateway and the state of one request. Cheap to clone.
#[derive(Clone)]
pub(super) struct Handler {
    /// The gateway. Its data buffers count against this client's share of the memory budget.
    gateway: Gateway,
    pub(super) request: Arc<Request>,
    /// The author and cause of this request's writes, for the change log. Empty for reads.
    pub(super) origin: Origin,
    /// The commit mode that the request asks for: how many other regions must have a write before
    /// it is acknowledged. The storage policy may require more.
    pub(super) commit: CommitMode,
    pub(super) mode: WriteMode,
}

/// How a request's writes are committed.
#[derive(Clone)]
pub(super) enum WriteMode {
    /// Published at once, as a new version.
    Direct,
    /// Staged (stored, but not yet visible) until this atomic group of writes is committed.
    Staged(Uuid),
    /// Published by an import or by replication, with the version id, time and ETag that the
    /// version has in another store.
    Foreign(Arc<Foreign>),
}

impl WriteMode {
    pub(super) const fn group(&self) -> Option<Uuid> {
        match self {
            Self::Staged(group) => Some(*group),
            Self::Direct | Self::Foreign(_) => None,
        }
    }
}

impl Handler {
    pub(super) fn for_read(gateway: &Gateway, request: &Arc<Request>) -> Self {
        let mut gateway = gateway.clone();
        let client = ClientKey::of(request.client);
        let sharer = Sharer::of_client(request.caller(), client.number());
        gateway.blobs = gateway.blobs.on_behalf_of(sharer);
        Self {
            gateway,
            request: Arc::clone(request),
            origin: Origin::default(),
            commit: match request.commit {
                RequestedCommitMode::Policy => CommitMode::Async,
                RequestedCommitMode::AtLeast(regions) => CommitMode::SemiSync(regions),
                RequestedCommitMode::All => CommitMode::Sync,
            },
            mode: request
                .group
                .map_or(WriteMode::Direct, |id| WriteMode::Staged(id.0)),
        }
    }

    pub(super) fn for_write(gateway: &Gateway, request: &Arc<Request>, cause: ChangeCause) -> Self {
        let mut handler = Self::for_read(gateway, request);
        if let Some(authorized) = &request.bucket {
            // Bind the metadata handle to the bucket's id and owner. During a long upload, it may be
            // deleted and another account may reuse its name, or it may move to another account.
            let pinned = gateway.metadata.for_bucket(authorized.bucket.id);
            handler.gateway.metadata = pinned.for_owner(authorized.bucket.owner);
        }
        let principal = request
            .identity()
            .map_or("anonymous", |it| &it.access_key_id);
        let has_history = (request.bucket.as_ref()).is_some_and(|it| it.bucket.mode.has_history());
        let is_server_copy = request.facts.is_server_copy;
        handler.origin = Origin {
            cause: if is_server_copy && cause == ChangeCause::Request {
                ChangeCause::Replication
            } else {
                cause
            },
            author: (has_history && !is_server_copy).then(|| Origin::author_of(request.identity())),
            principal: Some(principal.to_owned()),
            source_address: Some(request.client.to_canonical().to_string()),
            request_id: Some(request.id.as_ref().to_owned()),
        };
        handler
    }

    /// Makes the metadata refuse further commits of this request once `disconnected` is cancelled.
    /// The metadata also refuses a commit if this request has stalled and a later request has
    /// changed the key meanwhile.
    pub(super) fn abandon_when(&mut self, disconnected: CancellationToken) {
        self.gateway.metadata = self.metadata.for_request(
            self.request.caller(),
            disconnected,
            self.request.timer.clone(),
        );
    }

    /// Returns a clone whose blob reads count as one download.
    pub(super) fn for_download(&self) -> Self {
        let mut handler = self.clone();
        handler.gateway.blobs = self.blobs.for_download();
        handler
    }

    /// Returns the bucket for which the request was authorized. Only an internal request, for which
    /// no bucket was loaded, queries the database here.
    pub(super) async fn bucket_context(
        &self,
        name: &BucketName,
    ) -> Result<Arc<BucketContext>, S3Error> {
        let found = match self.request.bucket_named(name) {
            Some(loaded) => Some(Arc::clone(loaded)),
            None if self.request.is_internal => self.load_context(None, Some(name)).await?.bucket,
            None => None,
        };
        found.ok_or_else(|| S3Error::no_such_bucket(name))
    }

    /// Returns the bucket row from [`Self::bucket_context`].
    pub(super) async fn bucket(&self, name: &BucketName) -> Result<Bucket, S3Error> {
        Ok(self.bucket_context(name).await?.bucket.clone())
    }
}

impl Deref for Handler {
    type Target = Gateway;

    fn deref(&self) -> &Gateway {
        &self.gateway
    }
}
