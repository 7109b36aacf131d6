//! The handle's methods for replication to other buckets. See [`crate::links`].
//!
//! A *route* replicates one bucket to one other bucket, and a *link* is a registered S3 service at
//! which that bucket may be. A *receipt* records the state of a version that the destination has
//! acknowledged. A *mirror* is the route that sends an importing bucket's changes back to the
//! import's source. A key that keeps failing is *set aside* and retried rarely.

use std::sync::Arc;

use holdfast_macros::boxed;

use crate::error::Result;
use crate::handle::{Metadata, run_command, run_query};
use crate::links::queue;
use crate::links::registry::{self, put_link};
use crate::links::routes;
use crate::links::{Link, LinkSettings};
use crate::model::Version;
use crate::regions::copying;

/// Links.
impl Metadata {
    /// Decrypts a link's secret. Returns `None` if this process lacks the master key.
    pub fn link_secret(&self, link: &Link) -> Option<String> {
        registry::open_secret(&self.inner.secrets, link)
    }

    /// Adds or replaces a link.
    #[boxed]
    pub async fn put_link(&self, name: &str, settings: LinkSettings, secret: String) -> Result<()> {
        let secrets = Arc::clone(&self.inner.secrets);
        run_command!(self, put_link(name, settings, secret, secrets))
    }

    /// Whether some of the version's bytes were lost when a region was given up.
    #[boxed]
    pub async fn is_lost(&self, version: &Version) -> Result<bool> {
        run_query!(self.reader(Lookup), copying::table::has_lost(&version.uid))
    }

    /// Reads the next rows of the change log, and queues their keys for replication. Returns
    /// whether more may follow.
    #[boxed]
    pub async fn enqueue_route_changes(&self) -> Result<bool> {
        Ok(run_query!(self.reader, queue::has_changes())? && self.enqueue_next_changes().await?)
    }

    /// Deletes some rows of removed routes and old conflicts. Returns whether more may follow.
    #[boxed]
    pub async fn prune_routes(&self) -> Result<bool> {
        Ok(run_query!(self.reader, routes::needs_pruning())?
            && self.prune_route_rows().await.map(|()| true)?)
    }
}
