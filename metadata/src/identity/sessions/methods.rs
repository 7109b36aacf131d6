//! Temporary credentials. Each method can also fail with `Unavailable`, `Database` or `Corrupt`.

use async_recursion::async_recursion as boxed;
use holdfast_identity::Identity;
use holdfast_sealing::SessionSalt;

use crate::error::Result;
use crate::handle::{MAX_ROWS, Metadata, command, query};
use crate::identity::context::query;
use crate::identity::sessions::{self, CreateSession, revoke_sessions};
use crate::identity::{SessionFilter, SessionRecord};

impl Metadata {
    /// Stores a session. Returns false, without a change, if its source already has too many
    /// sessions.
    ///
    /// # Errors
    /// `NotFound` if the key or session that it was obtained with has been revoked.
    #[boxed]
    pub async fn create_session(&self, session: SessionRecord, salt: SessionSalt) -> Result<bool> {
        // The session's key may have no row yet, and would count as revoked.
        if self.inner.secrets.replaced_roots.read().is_some() {
            let reason = "the store is read-only".to_owned();
            return Err(crate::MetadataError::Unavailable(reason));
        }
        self.run(CreateSession(session, salt)).await
    }

    /// The session with this access key, even if it has expired.
    ///
    /// # Errors
    /// See the module.
    #[boxed]
    pub async fn session(&self, access_key: &str) -> Result<Option<SessionRecord>> {
        query!(self.reader(Lookup), sessions::one(access_key))
    }

    /// A page of the selected sessions that have not expired, by access key.
    ///
    /// # Errors
    /// See the module.
    #[boxed]
    pub async fn sessions(
        &self,
        filter: &SessionFilter,
        after: &str,
        limit: usize,
    ) -> Result<Vec<SessionRecord>> {
        query!(
            self.reader,
            sessions::page(filter, after, limit.min(MAX_ROWS))
        )
    }

    /// Ends the selected sessions and those that were obtained with them, and returns their number.
    ///
    /// # Errors
    /// See the module.
    #[boxed]
    pub async fn revoke_sessions(&self, filter: SessionFilter) -> Result<u64> {
        command!(self, revoke_sessions(filter))
    }

    /// The rights of the role with this id, as a session without session policies would have them.
    ///
    /// # Errors
    /// See the module.
    #[boxed]
    pub async fn role_identity(&self, role_id: &str) -> Result<Option<Identity>> {
        let parsed = &self.inner.parsed_policies;
        query!(self.reader(Lookup), query::role_identity(role_id, parsed))
    }
}
