//! Temporary credentials.

use holdfast_identity::Identity;
use holdfast_macros::boxed;
use holdfast_sealing::SessionSalt;

use crate::error::Result;
use crate::handle::{Metadata, run_query};
use crate::identity::SessionRecord;
use crate::identity::context::query;
use crate::identity::sessions::CreateSession;

impl Metadata {
    /// Stores a session. Returns false, without a change, if its source already has too many
    /// sessions.
    ///
    /// # Errors
    /// `NotFound` if the key or session that it was obtained with has been revoked.
    #[boxed]
    pub async fn create_session(&self, session: SessionRecord, salt: SessionSalt) -> Result<bool> {
        // The root key was replaced only in memory, because the store is read-only. The new key has
        // no row yet, so the command would wrongly report it as revoked.
        if self.inner.secrets.replaced_roots.read().is_some() {
            let reason = "the store is read-only".to_owned();
            return Err(crate::MetadataError::Unavailable(reason));
        }
        self.run(CreateSession(session, salt)).await
    }

    /// The rights of the role with this id, as a session without session policies would have them.
    #[boxed]
    pub async fn role_identity(&self, role_id: &str) -> Result<Option<Identity>> {
        let parsed = &self.inner.parsed_policies;
        run_query!(self.reader(Lookup), query::role_identity(role_id, parsed))
    }
}
