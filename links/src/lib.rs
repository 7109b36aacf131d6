//! Imports and caches of other stores, and replication to other buckets. A *link* is the stored address and
//! key of another S3 service. A *route* is a bucket and one destination bucket to which it is
//! replicated.
//!
//! [`Engine::run_import`] and [`Engine::run_route`] each do one piece of work and return; the
//! [`workers`] decide when. Objects here are read and written through the gateway, in the name of
//! their bucket's owner.

mod import;
mod link;
mod remote;
pub mod workers;

use std::sync::Arc;

use holdfast_gateway::ops::Gateway;
use holdfast_metadata::Metadata;
use holdfast_model::timestamp::Timestamp;
use holdfast_s3_client::{Client, Transport};
use holdfast_types::spool::Spool;

use self::import::Caches;
pub use self::import::{
    CacheOptions, ImportOptions, ImportPreview, ImportStep, LateWrites, OWN_VOLUME_LINK,
    ReleaseForecast, ReleaseOutlook, Room, RoomGauge, SpaceForecast, TAKEOVER_SETTING, VolumeEnd,
    refused_setting, set_aside_bucket, users_activity,
};
use self::remote::Remotes;
pub use self::remote::{NO_KMS_KEY, Remote, TransferError, is_volume};

/// The imports and links of one process. Cheap to clone.
#[derive(Clone)]
pub struct Engine {
    gateway: Gateway,
    metadata: Metadata,
    remotes: Remotes,
}

impl Engine {
    /// Creates an engine that connects to other stores at the addresses of their links.
    pub fn new(gateway: Gateway) -> Self {
        Self::attach(gateway, None, None)
    }

    /// Like `new`. The readers of a cache share the blocks of its source through `spool`.
    pub fn with_spool(gateway: Gateway, spool: Arc<dyn Spool>) -> Self {
        Self::attach(gateway, None, Some(spool))
    }

    /// Creates an engine that sends the requests of all links through `transport`, so that the
    /// other store can be in this process.
    pub fn with_transport(gateway: Gateway, transport: impl Transport + 'static) -> Self {
        Self::attach(gateway, Some(Client::new(transport)), None)
    }

    fn attach(gateway: Gateway, client: Option<Client>, spool: Option<Arc<dyn Spool>>) -> Self {
        let remotes = Remotes::new(client, Caches::new(gateway.metadata().clone(), spool));
        remotes.engine(&gateway.with_import_source(Arc::new(remotes.clone())))
    }

    /// Returns the gateway, which has been extended to serve buckets that are being imported.
    pub const fn gateway(&self) -> &Gateway {
        &self.gateway
    }

    fn now(&self) -> Timestamp {
        Timestamp::from_ms(self.metadata.now_ms())
    }
}

impl Remotes {
    fn engine(&self, gateway: &Gateway) -> Engine {
        Engine {
            gateway: gateway.clone(),
            metadata: gateway.metadata().clone(),
            remotes: self.clone(),
        }
    }
}
