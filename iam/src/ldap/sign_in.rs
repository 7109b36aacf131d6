//! Exchanges a person's name and password for a session, for the console and for STS.

use std::collections::HashMap;
use std::net::Ipv6Addr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_identity::{AccountId, Identity};
use holdfast_macros::boxed;
use holdfast_metadata::identity::{
    DirectoryPerson, OidcProvider, SessionAttributes, SessionRights,
};
use holdfast_model::oidc::MAX_KEY_LIFETIME_SECONDS;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::{DirectoryError, PROVIDER_NAME};
use crate::error::{IamError, Result};
use crate::providers::PROVIDER_ID_PREFIX;
use crate::sessions::{HOUR_SECONDS, NewSession, Parent, duration, inline_policy};
use crate::{Connection, Iam, SignInLimit, TemporaryCredentials};

/// Maximum number of sign-ins that a process runs at once against one directory. A running sign-in
/// counts as a failure, so this must stay below the limit of failures for one name.
const CONCURRENT_SIGN_INS: usize = 6;
const MAX_QUEUE_TIME: Duration = Duration::from_secs(20);
/// Maximum length of a name and of a password.
const MAX_TEXT_BYTES: usize = 1024;
/// A session may last this long even if the key lifetime is shorter, as one of the console does.
const SIGN_IN_SECONDS: u32 = 12 * HOUR_SECONDS;

/// The parameters of a sign-in.
#[derive(Clone, Copy)]
pub struct PasswordSignIn<'a> {
    /// The person's name. For the directory of an account other than the first, `ID/NAME`.
    pub name: &'a str,
    /// The person's password.
    pub password: &'a str,
    /// The session's duration. Defaults to an hour.
    pub duration_seconds: Option<u32>,
    /// A session policy.
    pub policy: Option<&'a str>,
    /// Unguessable text from which the session token is derived, instead of random bytes.
    pub random: Option<&'a str>,
}

/// The limits on a process's sign-ins.
#[derive(Default)]
pub(crate) struct SignIns {
    failures: SignInLimit,
    /// Each account has its own slots, so that a slow directory delays no other.
    slots: Mutex<HashMap<AccountId, Arc<Semaphore>>>,
}

impl SignIns {
    fn slots_of(&self, account: AccountId) -> Arc<Semaphore> {
        let new = || Arc::new(Semaphore::new(CONCURRENT_SIGN_INS));
        Arc::clone(self.slots.lock().entry(account).or_insert_with(new))
    }
}

impl Connection {
    /// Refuses a password that has crossed a network without TLS, so that no client relies on that.
    pub(super) fn check_is_private(&self) -> Result<()> {
        if self.is_secure
            || self
                .source
                .is_some_and(|it| it.to_canonical().is_loopback())
        {
            return Ok(());
        }
        Err(IamError::AccessDenied(
            "A directory's password is accepted only over HTTPS, or from the server's own machine. Use an https:// address. \
             If a proxy provides HTTPS, it must be in gateway.trusted_proxies."
                .to_owned(),
        ))
    }
}

impl Iam {
    /// Creates a session with the policies of the person's groups.
    ///
    /// # Errors
    /// `WrongPassword`, `TooManyAttempts`, `Directory` during an outage, and `AccessDenied` for a
    /// person without policies.
    #[boxed]
    pub async fn sign_in_with_password<'a>(
        &'a self,
        request: PasswordSignIn<'a>,
        connection: &Connection,
    ) -> Result<TemporaryCredentials> {
        connection.check_is_private()?;
        let seconds = duration(
            request.duration_seconds,
            HOUR_SECONDS,
            MAX_KEY_LIFETIME_SECONDS,
        )?;
        let policy = request.policy.map(inline_policy).transpose()?;
        let (provider, name) = self.directory_of(request.name.trim()).await?;
        let person = self
            .verify_password(&provider, name, request.password, connection)
            .await?;
        connection.trail.web_identity(&provider.name, &person.id);
        if !person.has_policies(&provider) {
            return Err(IamError::AccessDenied(
                "None of your groups has rights here. Ask an administrator.".to_owned(),
            ));
        }
        let account = self.metadata.account(provider.account).await?;
        let account = account.ok_or_else(IamError::revoked)?.account();
        let name = format!("{:.64}", person.name);
        let identity = Identity {
            user: Some(provider.user(&person.id, &name)),
            ..Identity::root(account, "")
        };
        let key_lifetime = provider.settings.key_lifetime_seconds.unwrap_or(0);
        let new = NewSession {
            account: provider.account,
            arn: identity.arn(),
            rights: SessionRights::Groups {
                name,
                groups: person.group_ids(),
                policy,
            },
            attributes: SessionAttributes {
                claims: Some(person.claims(&provider)),
                ..SessionAttributes::default()
            },
            seconds: seconds.min(key_lifetime.max(SIGN_IN_SECONDS)),
        };
        let parent = Parent::of_subject(&provider, &person.id);
        self.issue((new, parent), request.random, connection).await
    }

    /// Returns the directory that a name belongs to, and the name without the directory's id.
    async fn directory_of<'n>(&self, name: &'n str) -> Result<(OidcProvider, &'n str)> {
        let qualified = name.split_once('/');
        let (found, name) = match qualified.filter(|it| it.0.starts_with(PROVIDER_ID_PREFIX)) {
            Some((id, name)) => (self.metadata.iam_by_id::<OidcProvider>(id).await?, name),
            None => {
                let found =
                    (self.metadata).iam_by_name::<OidcProvider>(AccountId::FIRST, PROVIDER_NAME);
                (found.await?, name)
            }
        };
        let missing = || {
            IamError::InvalidInput(
                "No directory is connected for this sign-in. Ask an administrator.".to_owned(),
            )
        };
        let provider = found.filter(|it| it.directory.is_some());
        Ok((provider.ok_or_else(missing)?, name))
    }

    async fn verify_password(
        &self,
        provider: &OidcProvider,
        name: &str,
        password: &str,
        connection: &Connection,
    ) -> Result<DirectoryPerson> {
        if name.is_empty() || name.len().max(password.len()) > MAX_TEXT_BYTES {
            return Err(IamError::WrongPassword);
        }
        let slots = self.sign_ins.slots_of(provider.account);
        let Ok(_slot) = tokio::time::timeout(MAX_QUEUE_TIME, slots.acquire()).await else {
            return Err(DirectoryError("too many sign-ins are waiting".to_owned()).into());
        };
        let (failures, address) = (
            &self.sign_ins.failures,
            connection.source.unwrap_or(Ipv6Addr::UNSPECIFIED.into()),
        );
        let attempt =
            failures.begin(address, &format!("{} {}", provider.id, name.to_lowercase()))?;
        let verified = match super::open(provider, &self.metadata).await {
            Ok(server) => {
                let person = server.authenticate(name, password, self.clock.now_ms());
                server.run(person).await
            }
            Err(error) => Err(error),
        };
        if !matches!(verified, Ok(None)) {
            failures.refund(&attempt);
        }
        verified
            .inspect_err(|error| self.issuers.record_failure(provider, error))?
            .ok_or(IamError::WrongPassword)
    }
}
