//! The personal keys of a person who has signed in to the console, and the session that signs their
//! share links. Both have the groups, claims and tags of the sign-in, and work only for S3.

use holdfast_macros::boxed;
use holdfast_metadata::identity::{
    OidcProvider, Personal, SessionFilter, SessionRecord, SessionRights,
};

use super::{NewSession, Parent};
use crate::error::{IamError, Result};
use crate::{Session, TemporaryCredentials, check_description};

/// The personal keys of the caller.
#[derive(Debug, Clone)]
pub struct PersonalKeys {
    /// The valid keys, including those of earlier sign-ins.
    pub keys: Vec<SessionRecord>,
    /// The latest expiry of a new key. `None` if the provider allows no keys.
    pub latest_expiry_ms: Option<u64>,
}

impl Session {
    /// Lists the caller's personal keys.
    #[boxed]
    pub async fn personal_keys(&self) -> Result<PersonalKeys> {
        let (sign_in, latest_expiry_ms) = self.sign_in().await?;
        let keys = self.metadata().personal_sessions(&sign_in.source, None);
        Ok(PersonalKeys {
            keys: keys.await?,
            latest_expiry_ms,
        })
    }

    /// Creates a personal key that lasts `seconds`, or as long as the provider allows if that is
    /// less. Needs no Allow, because the key can do nothing that the caller can't.
    #[boxed]
    pub async fn create_personal_key(
        &self,
        description: String,
        seconds: Option<u32>,
    ) -> Result<TemporaryCredentials> {
        check_description(&description)?;
        if seconds == Some(0) {
            return Err(IamError::Validation(
                "A key lasts at least a second.".to_owned(),
            ));
        }
        let (sign_in, latest_expiry_ms) = self.sign_in().await?;
        let Some(latest_ms) = latest_expiry_ms else {
            return Err(IamError::InvalidInput(
                "Personal keys are turned off for your provider. Ask an administrator to raise its key lifetime."
                    .to_owned(),
            ));
        };
        self.iam.check_upgraded("Personal keys").await?;
        let lifetime = (seconds.unwrap_or(u32::MAX), latest_ms);
        self.issue_personal(sign_in, Some(description), lifetime, None)
            .await
    }

    /// Revokes one of the caller's personal keys.
    #[boxed]
    pub async fn revoke_personal_key(&self, access_key: &str) -> Result<()> {
        let keys = self.personal_keys().await?.keys;
        if !keys.iter().any(|it| it.access_key == access_key) {
            let name = format!("{access_key:.128}");
            return Err(IamError::not_found("personal key", &name));
        }
        let filter = SessionFilter {
            account: self.account,
            access_key: Some(access_key.to_owned()),
            role_id: None,
            subject: None,
        };
        self.metadata().revoke_sessions(filter).await?;
        let detail = format!("personal key {access_key}");
        self.connection.trail.detail(detail);
        Ok(())
    }

    /// Returns the access key of the session that signs the share links of the caller's sign-in,
    /// and creates it if necessary. Its token is derived from `random`, which must not be
    /// guessable. Returns `None` if the provider allows no keys or an older release may still run.
    #[boxed]
    pub async fn link_session(&self, random: &str) -> Result<Option<String>> {
        let (sign_in, latest_expiry_ms) = self.sign_in().await?;
        let is_upgraded = self.metadata().is_upgraded().await?;
        let Some(latest_ms) = latest_expiry_ms.filter(|_| is_upgraded) else {
            return Ok(None);
        };
        let existing = self
            .metadata()
            .personal_sessions(&sign_in.source, Some(sign_in.access_key.as_str()))
            .await?;
        // A token contains its session's first expiry, so that of a shortened session can't be
        // derived again.
        let token = holdfast_identity::session_token(latest_ms, random);
        for SessionRecord { access_key, .. } in existing {
            let context = self.metadata().request_context(Some(&access_key), None);
            if let Some(caller) = context.await?.caller
                && caller.expires_ms == Some(latest_ms)
                && caller.signing_secret(Some(&token)).is_some()
            {
                return Ok(Some(access_key));
            }
        }
        let issued = self.issue_personal(sign_in, None, (u32::MAX, latest_ms), Some(random));
        Ok(Some(issued.await?.session.access_key))
    }

    /// Returns the caller's sign-in, and the latest expiry of its personal sessions if the provider
    /// allows any.
    async fn sign_in(&self) -> Result<(SessionRecord, Option<u64>)> {
        let session = self.own_session().await?.filter(|it| {
            it.personal.is_none() && matches!(it.rights, SessionRights::Groups { policy: None, .. })
        });
        let (Some(session), Some(person)) = (session, &self.caller.user) else {
            return Err(IamError::InvalidInput(
                "Personal keys are for people who sign in through a provider. You signed in with an access key."
                    .to_owned(),
            ));
        };
        // The user id of a signed-in person is that of the provider.
        let provider = self.metadata().iam_by_id::<OidcProvider>(&person.id);
        let lifetime_ms = provider
            .await?
            .ok_or_else(IamError::revoked)?
            .key_lifetime_ms();
        let latest_ms = (lifetime_ms > 0).then(|| signed_in_ms(&session) + lifetime_ms);
        Ok((session, latest_ms))
    }

    async fn issue_personal(
        &self,
        sign_in: SessionRecord,
        description: Option<String>,
        (seconds, latest_ms): (u32, u64),
        random: Option<&str>,
    ) -> Result<TemporaryCredentials> {
        if latest_ms <= self.now_ms() {
            return Err(IamError::InvalidInput(
                "Your sign-in is older than the lifetime of keys and links. Sign out and sign in again."
                    .to_owned(),
            ));
        }
        let parent = Parent {
            personal: Some(Personal {
                signed_in_ms: signed_in_ms(&sign_in),
                sign_in: sign_in.access_key,
                description,
            }),
            source: sign_in.source,
            session: None,
            expires_ms: Some(latest_ms),
        };
        let new = NewSession {
            account: sign_in.account,
            arn: sign_in.arn,
            rights: sign_in.rights,
            attributes: sign_in.attributes,
            seconds,
        };
        self.iam
            .issue((new, parent), random, &self.connection)
            .await
    }
}

/// Rounds down to a whole second, which is the resolution of a session's expiry.
const fn signed_in_ms(sign_in: &SessionRecord) -> u64 {
    sign_in.created_ms / 1000 * 1000
}
