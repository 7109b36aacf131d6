//! The context of one request: its caller, its bucket, and the facts that policy conditions can
//! test.
//!
//! The pipeline builds it from one read of the metadata and authorizes it. Operations take the
//! bucket from here, so they act on the state that was authorized.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use holdfast_identity::{Account, Identity, Principal, arn};
use holdfast_metadata::identity::BucketContext;
use holdfast_metadata::objects::write_order::RequestTimer;
use holdfast_model::timestamp::Timestamp;
use holdfast_net::server::ClientKey;
use holdfast_net::server::UnknownClient;
use holdfast_s3::header::own::RequestedCommitMode;
use holdfast_s3::name::BucketName;
use holdfast_s3::op::{GroupId, OperationKind};
use holdfast_types::caller::Caller;

use crate::access::{Facts, action_of};
use crate::audit::Trail;
use crate::pipeline::{Arrival, OtherWrite};
use crate::rate::Meters;
use crate::usage::Usage;

/// An authenticated or anonymous request, with the buckets that it names.
#[derive(Debug, Clone)]
pub struct Request {
    /// The request id, as shown in the response and the log.
    pub id: Arc<str>,
    /// The caller.
    pub principal: Principal,
    /// The bucket that the request names, if it exists.
    pub bucket: Option<Arc<BucketContext>>,
    /// The bucket of a copy's source, if it exists and differs from `bucket`.
    pub source_bucket: Option<Arc<BucketContext>>,
    /// The client's address, or that of a proxy which is not trusted to name the client.
    pub client: IpAddr,
    /// When the request head was read.
    pub received: Timestamp,
    /// Which other regions must have a write before it is acknowledged.
    pub commit: RequestedCommitMode,
    /// The atomic group (a set of writes that become visible together) to which the write belongs.
    pub group: Option<GroupId>,
    pub(crate) facts: Facts,
    pub(crate) trail: Trail,
    /// The rate limits of a provisionally admitted request. They are charged once access to an
    /// object is granted.
    pub(crate) meters: Meters,
    /// The usage statistics, in which the request records the top-level folders that it reads.
    pub(crate) usage: Option<Usage>,
    /// Whether the server itself made the request. Its buckets are then not loaded in advance.
    pub(crate) is_internal: bool,
    /// For a PutObject of unknown length, its position in the order of writes to its key.
    pub(crate) arrival: Option<Arrival>,
    pub(crate) other_write: Option<OtherWrite>,
    /// For a client's write, measures how long it has waited for the store.
    pub(crate) timer: Option<RequestTimer>,
    pub(crate) written_by: Option<WrittenBy>,
}

/// A request extension for the console's DeleteObject. The delete fails with 412 if the object is
/// newer than this time. A conditional header can't be used, because HTTP dates have only whole
/// seconds.
#[derive(Debug, Clone, Copy)]
pub struct WrittenBy(pub Timestamp);

impl Request {
    /// Creates an internal request with the permissions of a root key of the first account, which
    /// is the operator's. The change log records `name` as the access key.
    pub fn internal(id: &str, name: &str, received: Timestamp) -> Self {
        Self {
            id: id.into(),
            principal: Principal::Signed(Arc::new(Identity::root(Account::first(), name))),
            bucket: None,
            source_bucket: None,
            client: Ipv4Addr::LOCALHOST.into(),
            received,
            commit: RequestedCommitMode::Policy,
            group: None,
            facts: Facts::bare(OperationKind::GetObject),
            trail: Trail::default(),
            meters: Meters::default(),
            usage: None,
            is_internal: true,
            arrival: None,
            other_write: None,
            timer: None,
            written_by: None,
        }
    }

    /// Sets the connection that policy conditions see, for an internal request on behalf of a client.
    pub fn set_connection(
        &mut self,
        sender: IpAddr,
        proxy: Option<UnknownClient>,
        is_secure: bool,
        region: &str,
    ) {
        (self.client, self.facts.unknown_client) = (sender, proxy);
        self.facts.is_secure = is_secure;
        self.facts.region = Some(Arc::from(region));
    }

    /// Returns the caller's identity, or `None` for an anonymous request.
    pub fn identity(&self) -> Option<&Identity> {
        self.principal.identity()
    }

    /// Returns the key for fair queueing: the access key, or the client address if the request is
    /// anonymous.
    pub(crate) fn caller(&self) -> Caller {
        match self.identity() {
            Some(identity) => Caller::named(&identity.access_key_id),
            None => Caller::named(ClientKey::of(self.client).number()),
        }
    }

    /// Whether the request is signed with a key from `holdfast admin key create` that is limited by
    /// a policy.
    pub(crate) fn is_legacy_limited_key(&self) -> bool {
        self.identity()
            .and_then(Identity::legacy_key_policy)
            .is_some()
    }

    /// Whether the access key may see a bucket of its account. Only a limited key from
    /// `holdfast admin key create` has buckets hidden from it.
    pub(crate) fn is_within_key_limit(&self, bucket: &str) -> bool {
        let limit = self.identity().and_then(Identity::legacy_key_policy);
        limit
            .is_none_or(|it| it.allows(action_of(OperationKind::ListObjects), &arn::bucket(bucket)))
    }

    /// Charges the request to its rate limits, at most once.
    pub(crate) fn charge(&self) {
        self.meters.confirm(tokio::time::Instant::now());
    }

    /// Returns the loaded bucket with this name.
    pub(crate) fn bucket_named(&self, name: &BucketName) -> Option<&Arc<BucketContext>> {
        let mut loaded = self.bucket.iter().chain(&self.source_bucket);
        loaded.find(|it| it.bucket.name == name.as_str())
    }
}
