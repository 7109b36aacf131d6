//! One request: who sent it, its bucket, and what policies may ask about it.
//!
//! The pipeline builds it from one read of the metadata and authorizes it. Operations take the bucket
//! from here, so they act on the state that was authorized.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use holdfast_identity::{Account, Identity, Principal, arn};
use holdfast_metadata::identity::BucketContext;
use holdfast_metadata::write_order::RequestTimer;
use holdfast_model::timestamp::Timestamp;
use holdfast_net::server::ClientKey;
use holdfast_s3::name::BucketName;
use holdfast_s3::op::{GroupId, OperationKind};
use holdfast_s3::own_headers::CommitWish;
use holdfast_types::caller::Caller;

use crate::access::{Facts, action_of};
use crate::audit::Trail;
use crate::rate::Meters;
use crate::s3::pipeline::{Arrival, OtherWrite};

/// See the module.
#[derive(Debug, Clone)]
pub struct Request {
    /// Its id in the response and in the log.
    pub id: Arc<str>,
    /// Who sent it.
    pub principal: Principal,
    /// The bucket that it names, if that exists.
    pub bucket: Option<Arc<BucketContext>>,
    /// The bucket of a copy's source, if it is another one and exists.
    pub source_bucket: Option<Arc<BucketContext>>,
    /// The client's address, or that of a proxy which is not trusted to name the client.
    pub client: IpAddr,
    /// When its head was read.
    pub received: Timestamp,
    /// Which other regions must have a write before it is acknowledged.
    pub commit: CommitWish,
    /// The atomic group in which its write is staged.
    pub group: Option<GroupId>,
    pub(crate) facts: Facts,
    pub(crate) trail: Trail,
    /// The rate limits that a provisionally admitted request is charged to once an object allows it.
    pub(crate) meters: Meters,
    /// The server sent it to itself, so its buckets were not loaded in advance.
    pub(crate) is_internal: bool,
    /// Set for a PutObject of unknown length.
    pub(crate) arrival: Option<Arrival>,
    pub(crate) other_write: Option<OtherWrite>,
    /// Set for a client's write.
    pub(crate) timer: Option<RequestTimer>,
    pub(crate) written_by: Option<WrittenBy>,
}

/// An extension of the console's DeleteObject: it fails with 412 if the object is newer. HTTP's dates have only seconds.
#[derive(Debug, Clone, Copy)]
pub struct WrittenBy(pub Timestamp);

impl Request {
    /// A request of the server itself, with the rights of the first account's root key. `name` stands
    /// for the access key in the change log.
    #[must_use]
    pub fn internal(id: &str, name: &str, received: Timestamp) -> Self {
        Self {
            id: id.into(),
            principal: Principal::Signed(Arc::new(Identity::root(Account::first(), name))),
            bucket: None,
            source_bucket: None,
            client: Ipv4Addr::LOCALHOST.into(),
            received,
            commit: CommitWish::Policy,
            group: None,
            facts: Facts::bare(OperationKind::GetObject),
            trail: Trail::default(),
            meters: Meters::default(),
            is_internal: true,
            arrival: None,
            other_write: None,
            timer: None,
            written_by: None,
        }
    }

    /// `None` for an anonymous request.
    #[must_use]
    pub fn identity(&self) -> Option<&Identity> {
        self.principal.identity()
    }

    /// With whom it shares its turns.
    pub(crate) fn caller(&self) -> Caller {
        match self.identity() {
            Some(identity) => Caller::named(&identity.access_key_id),
            None => Caller::named(ClientKey::of(self.client).number()),
        }
    }

    /// Whether it is signed with a limited key from `holdfast admin key create`.
    pub(crate) fn is_released_limited_key(&self) -> bool {
        self.identity().and_then(Identity::released_limit).is_some()
    }

    /// Whether the key may learn of a bucket of its account. Only a released limit hides buckets.
    pub(crate) fn is_within_key_limit(&self, bucket: &str) -> bool {
        let limit = self.identity().and_then(Identity::released_limit);
        limit
            .is_none_or(|it| it.allows(action_of(OperationKind::ListObjects), &arn::bucket(bucket)))
    }

    /// Counts it against its rate limits, unless that has been done.
    pub(crate) fn charge(&self) {
        self.meters.confirm(tokio::time::Instant::now());
    }

    /// The loaded bucket of this name.
    pub(crate) fn bucket_named(&self, name: &BucketName) -> Option<&Arc<BucketContext>> {
        let mut loaded = self.bucket.iter().chain(&self.source_bucket);
        loaded.find(|it| it.bucket.name == name.as_str())
    }
}
