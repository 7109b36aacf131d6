//! The queries that processes repeat every second. Each is one statement.

use std::collections::BTreeSet;

use async_recursion::async_recursion as boxed;

use super::{Metadata, Result};
use crate::membership::{self, Membership};
use crate::queues::{self, Queue};

/// Polls.
impl Metadata {
    /// The queues in which this region's workers may find work.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn pending_queues(&self) -> Result<BTreeSet<Queue>> {
        query!(self.reader, queues::pending(&self.inner.region))
    }

    /// Brings `members` up to date.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`; `members` are then unchanged.
    #[boxed]
    pub async fn refresh_membership(&self, members: &mut Membership) -> Result<()> {
        let known = &*members;
        let newer = query!(self.reader, membership::read(known))?;
        members.update(newer);
        Ok(())
    }
}
