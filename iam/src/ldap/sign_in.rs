//! Exchanges a person's name and password for a session, for the console and for STS.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_identity::{AccountId, Identity};
use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_metadata::identity::{
    DirectoryPerson, OidcProvider, SessionAttributes, SessionRights,
};
use holdfast_model::oidc::MAX_KEY_LIFETIME_SECONDS;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::server::Server;
use super::{DirectoryError, PROVIDER_NAME};
use crate::error::{IamError, Result};
use crate::providers::PROVIDER_ID_PREFIX;
use crate::sessions::{HOUR_SECONDS, NewSession, Parent, duration, inline_policy};
use crate::{Connection, Iam, SignInLimit, TemporaryCredentials};

/// Maximum number of sign-ins that a process runs at once against one directory. A running sign-in
/// counts as a failure, so this must stay below the limit of failures for one name.
const CONCURRENT_SIGN_INS: usize = 6;
const MAX_QUEUE_TIME: Duration = Duration::from_secs(20);
/// For this long, sign-ins begin with the server that worked, so that few wait for one that hangs.
const SERVER_CHOICE_LIFETIME: Duration = Duration::from_secs(30);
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

/// The state of a process's sign-ins.
#[derive(Default)]
pub(crate) struct SignIns {
    /// Failures by the name as it was typed. Known and unknown names are treated alike.
    by_name: SignInLimit,
    /// Failures by the person's id, because a directory accepts many spellings of a name. This limit
    /// looks like a wrong password, or it would reveal which names exist.
    by_person: SignInLimit,
    /// Each account has its own queue, so that a slow directory delays no other.
    queues: Mutex<HashMap<AccountId, Arc<Queue>>>,
}

struct Queue {
    slots: Semaphore,
    /// The address of the server to try first, and when it was chosen.
    chosen: Mutex<Option<(String, Instant)>>,
}

impl Default for Queue {
    fn default() -> Self {
        Self {
            slots: Semaphore::new(CONCURRENT_SIGN_INS),
            chosen: Mutex::default(),
        }
    }
}

impl Queue {
    async fn open(&self, provider: &OidcProvider, metadata: &Metadata) -> super::Result<Server> {
        let chosen = self.chosen.lock().clone();
        let first = chosen
            .filter(|it| it.1.elapsed() < SERVER_CHOICE_LIFETIME)
            .map(|it| it.0);
        let server = super::open(provider, metadata, first.as_deref()).await?;
        if first.as_ref() != Some(&server.address) {
            *self.chosen.lock() = Some((server.address.clone(), Instant::now()));
        }
        Ok(server)
    }
}

impl Connection {
    /// Returns the client's address, or that of the untrusted proxy in front of it.
    fn peer(&self) -> IpAddr {
        let proxy = self.unknown_client.map(|it| it.proxy);
        (self.source.or(proxy)).unwrap_or(Ipv6Addr::UNSPECIFIED.into())
    }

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
        let SignIns {
            by_name,
            by_person,
            queues,
        } = &*self.sign_ins;
        let queue = Arc::clone(queues.lock().entry(provider.account).or_default());
        let Ok(_slot) = tokio::time::timeout(MAX_QUEUE_TIME, queue.slots.acquire()).await else {
            return Err(DirectoryError::Failed("too many sign-ins are waiting".to_owned()).into());
        };
        let address = connection.peer();
        let attempt =
            by_name.begin(address, &format!("{} {}", provider.id, name.to_lowercase()))?;
        let mut person_attempt = None;
        let may_try = |id: &str| {
            connection.trail.web_identity(&provider.name, id);
            person_attempt = by_person.begin(address, id).ok();
            person_attempt.is_some()
        };
        let verified = async {
            let server = queue.open(provider, &self.metadata).await?;
            let person = server.authenticate(name, password, self.clock.now_ms(), may_try);
            server.run(person).await
        };
        let verified = verified.await;
        if !matches!(verified, Ok(None)) {
            by_name.refund(&attempt);
            person_attempt.inspect(|it| by_person.refund(it));
        }
        if let Err(DirectoryError::TooManyEntries(cause)) = &verified {
            tracing::warn!("a person of the directory is in too many groups: {cause}");
            return Err(IamError::AccessDenied(
                "You are in too many groups. Ask an administrator to narrow the group base, or to raise the directory's size limit."
                    .to_owned(),
            ));
        }
        verified
            .inspect_err(|error| self.issuers.record_failure(provider, error))?
            .ok_or(IamError::WrongPassword)
    }
}
