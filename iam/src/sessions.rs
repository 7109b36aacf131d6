//! Temporary credentials for callers that have a key, and the listing and revocation of all
//! sessions.
//!
//! A session never outlives the key or session that it was obtained with, unless it is
//! [`personal`]. Its role's permissions are loaded for each request. Its session policies are fixed
//! at creation, so they can never be widened.
//!
//! A session's *parent* is the key, token or session that it was obtained with. The type
//! [`Session`] is something else: one authenticated request to the IAM service.

mod personal;
mod tags;
mod web_identity;

use std::sync::Arc;

use holdfast_identity::{
    AccessPolicy, AccountId, Identity, PolicyKind, TrustedRole, arn, builtin, evaluate_assume_role,
};
use holdfast_identity::{policy_json, session_token};
use holdfast_macros::boxed;
use holdfast_metadata::MetadataError;
use holdfast_metadata::identity::{
    ConsoleCredential, IamRole, IamUser, MAX_PERSONAL_KEYS, MAX_SESSIONS_PER_SOURCE, ManagedPolicy,
    OidcProvider, Personal, SESSION_KEY_PREFIX, SessionAttributes, SessionFilter, SessionRecord,
    SessionRights, SessionSource,
};
use holdfast_sealing::SessionSalt;

use super::error::{IamError, Result};
use super::names::{self, Entity, MAX_USER_NAME_LEN};
use super::{Connection, Iam, Page, PageRequest, Session, limits, rights};
use crate::keys::pair::random_id;
pub use personal::PersonalKeys;
use tags::{SessionConditions, TAG_SESSION};

pub(super) const HOUR_SECONDS: u32 = 3600;
/// The default and maximum duration for GetSessionToken, as on AWS.
const SESSION_TOKEN_SECONDS: (u32, u32) = (12 * HOUR_SECONDS, 36 * HOUR_SECONDS);
/// The maximum duration for AssumeRole without a role, which equals that of a presigned URL.
const WEEK_SECONDS: u32 = 7 * 24 * HOUR_SECONDS;

/// The parameters that AssumeRole and AssumeRoleWithWebIdentity share.
#[derive(Debug, Clone, Default)]
pub struct AssumeRole<'a> {
    /// The role.
    pub role_arn: &'a str,
    /// The session name, which appears in the session's ARN.
    pub session_name: &'a str,
    /// The session's duration. Defaults to an hour.
    pub duration_seconds: Option<u32>,
    /// A session policy.
    pub policy: Option<&'a str>,
    /// Managed policies of the role's account to use as additional session policies.
    pub policy_arns: Vec<String>,
    /// Session tags, for AssumeRole only.
    pub tags: Vec<(String, String)>,
    /// The keys of the tags that chained sessions inherit.
    pub transitive_tag_keys: Vec<String>,
}

/// A new session with its secrets.
#[derive(Clone)]
pub struct TemporaryCredentials {
    /// The session.
    pub session: SessionRecord,
    /// The session's secret access key.
    pub secret_key: String,
    /// The session token.
    pub token: String,
}

impl std::fmt::Debug for TemporaryCredentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TemporaryCredentials")
            .field("session", &self.session)
            .finish_non_exhaustive()
    }
}

/// Selects the account's sessions that match all given fields.
#[derive(Debug, Clone, Copy, Default)]
pub struct SessionSelector<'a> {
    /// The access key of a session, or the permanent key that sessions were obtained with.
    pub access_key: Option<&'a str>,
    /// The name of the sessions' role.
    pub role: Option<&'a str>,
    /// The `sub` claim of the token that the sessions were obtained with.
    pub subject: Option<&'a str>,
}

/// An item of [`Session::list_sessions`].
#[derive(Debug, Clone)]
pub enum ListedSession {
    /// Temporary credentials.
    Temporary(Box<SessionRecord>),
    /// A sign-in to the console or a share link (a revocable presigned URL), and the ARN that it
    /// acts as.
    Console(ConsoleCredential, String),
}

/// A session before it has credentials.
pub(super) struct NewSession {
    pub(super) account: AccountId,
    pub(super) arn: String,
    pub(super) rights: SessionRights,
    pub(super) seconds: u32,
    pub(super) attributes: SessionAttributes,
}

/// The key, token or session that a new session is obtained with.
pub(super) struct Parent {
    pub(super) source: SessionSource,
    pub(super) session: Option<String>,
    pub(super) expires_ms: Option<u64>,
    pub(super) personal: Option<Personal>,
}

impl Parent {
    /// Returns the parent of a session that a person or job obtains through `provider`.
    pub(super) fn of_subject(provider: &OidcProvider, subject: &str) -> Self {
        Self {
            source: SessionSource::WebIdentity {
                provider_id: provider.id.clone(),
                provider: provider.name.clone(),
                subject: subject.to_owned(),
            },
            session: None,
            expires_ms: None,
            personal: None,
        }
    }
}

impl Iam {
    /// Returns the role with exactly this ARN, and its parsed trust policy.
    pub(super) async fn role_by_arn(&self, text: &str) -> Result<Option<(IamRole, AccessPolicy)>> {
        let role = self
            .metadata
            .iam_by_name::<IamRole>(account_of_role(text)?, names::name_in(text));
        let role = role.await?.filter(|it| it.arn().eq_ignore_ascii_case(text));
        Ok(role.map(|it| {
            let trust = AccessPolicy::parse_stored(&it.trust, PolicyKind::Trust);
            (it, trust)
        }))
    }

    /// Validates the parameters of a request for `role`, and returns the session to create. The
    /// caller has already checked the trust policy.
    pub(super) async fn role_session(
        &self,
        role: &IamRole,
        requested: &AssumeRole<'_>,
        attributes: SessionAttributes,
    ) -> Result<NewSession> {
        names::check_name("session", requested.session_name, MAX_USER_NAME_LEN)?;
        limits::check(
            "PolicyArnsPerSession",
            requested.policy_arns.len(),
            limits::ATTACHED_POLICIES,
        )?;
        let mut policies = Vec::from_iter(requested.policy.map(inline_policy).transpose()?);
        for arn in &requested.policy_arns {
            policies.push(compact(&self.session_policy(role.account, arn).await?));
        }
        Ok(NewSession {
            attributes,
            account: role.account,
            arn: arn::assumed_role(role.account, &role.name, requested.session_name),
            rights: SessionRights::Role {
                role_id: role.id.clone(),
                session_name: requested.session_name.to_owned(),
                policies,
            },
            seconds: duration(
                requested.duration_seconds,
                HOUR_SECONDS,
                role.max_session_seconds,
            )?,
        })
    }

    async fn session_policy(&self, account: AccountId, arn: &str) -> Result<String> {
        if let Some(found) = builtin::find(arn).filter(|it| it.arn == arn) {
            return Ok(found.text.to_owned());
        }
        let missing = || {
            IamError::MalformedPolicyDocument(format!(
                "The role's account has no policy {arn:.700}."
            ))
        };
        let policy = self
            .metadata
            .iam_by_name::<ManagedPolicy>(account, names::name_in(arn))
            .await?;
        let policy = policy.filter(|it| it.arn == arn).ok_or_else(missing)?;
        let mut versions = self.metadata.policy_versions(&policy.id).await?.into_iter();
        let default = versions.find(|it| it.number == policy.default_version);
        default.map(|it| it.document).ok_or_else(missing)
    }

    /// Stores a session. Its token is derived from `random`, or else from new random bytes.
    pub(super) async fn issue(
        &self,
        (new, parent): (NewSession, Parent),
        random: Option<&str>,
        connection: &Connection,
    ) -> Result<TemporaryCredentials> {
        let created_ms = self.clock.now_ms();
        let wanted_ms = (created_ms + u64::from(new.seconds) * 1000).next_multiple_of(1000);
        // Tokens and responses have a resolution of one second.
        let expires_ms = wanted_ms.min(parent.expires_ms.unwrap_or(u64::MAX)) / 1000 * 1000;
        let token = session_token(
            expires_ms,
            random.unwrap_or(&hex::encode(rand::random::<[u8; 32]>())),
        );
        let salt = SessionSalt::new(&token);
        let secret_key = salt
            .secret(&token)
            .expect("the salt was made for this token");
        let session = SessionRecord {
            access_key: random_id(SESSION_KEY_PREFIX, 16),
            account: new.account,
            arn: new.arn,
            rights: new.rights,
            source: parent.source,
            parent_session: parent.session,
            attributes: new.attributes,
            personal: parent.personal,
            created_ms,
            expires_ms,
        };
        let is_stored = match self.metadata.create_session(session.clone(), salt).await {
            Err(MetadataError::NotFound(_)) => return Err(IamError::revoked()),
            Err(MetadataError::IamConflict) => return Err(IamError::ConcurrentModification),
            other => other?,
        };
        if !is_stored && session.personal.is_some() {
            return Err(IamError::LimitExceeded(format!(
                "You have {MAX_PERSONAL_KEYS} personal keys. Revoke one that you no longer use."
            )));
        }
        if !is_stored {
            return Err(IamError::LimitExceeded(format!(
                "This key or subject has {MAX_SESSIONS_PER_SOURCE} sessions. Reuse credentials until they expire."
            )));
        }
        connection
            .trail
            .detail(format!("{} {}", session.access_key, session.arn));
        Ok(TemporaryCredentials {
            session,
            secret_key,
            token,
        })
    }
}

impl Session {
    /// Creates a role session. A missing role gives the same error as one that does not trust the
    /// caller.
    #[boxed]
    pub async fn assume_role<'a>(
        &'a self,
        requested: &AssumeRole<'a>,
        external_id: Option<&str>,
    ) -> Result<TemporaryCredentials> {
        const ACTION: &str = "sts:AssumeRole";
        let inherited = self
            .own_session()
            .await?
            .map(|it| it.attributes)
            .unwrap_or_default();
        let attributes = tags::inherit(inherited, &requested.tags, &requested.transitive_tag_keys)?;
        let refusal = |action: &str, advice: &str| {
            let (caller, role) = (self.caller.arn(), requested.role_arn);
            IamError::AccessDenied(format!(
                "User: {caller} is not authorized to perform: {action} on resource: {role:.700}{advice}"
            ))
        };
        let Some((role, trust)) = self.iam.role_by_arn(requested.role_arn).await? else {
            self.connection.trail.refusal(
                ACTION,
                requested.role_arn,
                "the role does not exist".to_owned(),
            );
            return Err(refusal(ACTION, ""));
        };
        let call_keys = [
            ("sts:ExternalId", external_id),
            ("sts:RoleSessionName", Some(requested.session_name)),
        ];
        let (conditions, arn) = (
            self.connection
                .role_conditions(&self.iam, &role, requested, &call_keys),
            role.arn(),
        );
        let trusted = TrustedRole {
            account: role.account,
            arn: &arn,
            trust: &trust,
        };
        let is_allowed = |action: &str| {
            let conditions = SessionConditions {
                account: role.account,
                attributes: &attributes,
                request: &conditions,
            };
            self.connection.record_decision(&evaluate_assume_role(
                &self.caller,
                action,
                trusted,
                &conditions,
            ))
        };
        if !is_allowed(ACTION) {
            return Err(refusal(ACTION, ""));
        }
        if !attributes.tags.is_empty() && !is_allowed(TAG_SESSION) {
            let advice = ". Name that action in the role's trust policy and allow it to the caller, or pass no session tags.";
            return Err(refusal(TAG_SESSION, advice));
        }
        let new = self.iam.role_session(&role, requested, attributes).await?;
        self.iam
            .issue((new, self.as_parent().await?), None, &self.connection)
            .await
    }

    /// Creates a session with the permissions of the caller's permanent key. Needs no Allow.
    #[boxed]
    pub async fn get_session_token(&self, seconds: Option<u32>) -> Result<TemporaryCredentials> {
        if self.caller.session.is_some() {
            return Err(IamError::AccessDenied(
                "Cannot call GetSessionToken with session credentials".to_owned(),
            ));
        }
        self.check_not_denied("sts:GetSessionToken")?;
        let seconds = duration(seconds, SESSION_TOKEN_SECONDS.0, SESSION_TOKEN_SECONDS.1)?;
        let new = NewSession {
            account: self.caller.account.id,
            arn: self.caller.arn(),
            rights: SessionRights::Key,
            attributes: SessionAttributes::default(),
            seconds: if self.caller.is_root() {
                seconds.min(HOUR_SECONDS)
            } else {
                seconds
            },
        };
        self.iam
            .issue((new, self.as_parent().await?), None, &self.connection)
            .await
    }

    /// Implements MinIO's AssumeRole: creates a session with the permissions of the caller's
    /// permanent key, limited by `policy`. Needs no Allow.
    #[boxed]
    pub async fn assume_own_rights(
        &self,
        seconds: Option<u32>,
        policy: Option<&str>,
    ) -> Result<TemporaryCredentials> {
        if self.caller.session.is_some() {
            return Err(IamError::AccessDenied(
                "AssumeRole without a role needs a permanent key.".to_owned(),
            ));
        }
        self.check_not_denied("sts:AssumeRole")?;
        if policy.is_some() && self.caller.key_limit.is_some() {
            return Err(IamError::Validation("This key has a policy of its own, so a session policy needs a role. Name one in RoleArn.".to_owned()));
        }
        let new = NewSession {
            account: self.caller.account.id,
            arn: self.caller.arn(),
            rights: policy
                .map(inline_policy)
                .transpose()?
                .map_or(SessionRights::Key, SessionRights::KeyWithin),
            attributes: SessionAttributes::default(),
            seconds: duration(seconds, HOUR_SECONDS, WEEK_SECONDS)?,
        };
        self.iam
            .issue((new, self.as_parent().await?), None, &self.connection)
            .await
    }

    /// Lists the unexpired sessions, ordered by access key, and then the console's sign-ins and
    /// share links.
    #[boxed]
    pub async fn list_sessions<'a>(
        &'a self,
        selector: SessionSelector<'a>,
        page: &PageRequest,
    ) -> Result<Page<ListedSession>> {
        let filter = self.session_filter("iam:ListSessions", selector).await?;
        let (after, limit) = (
            check_printable(page.after())?.unwrap_or_default(),
            page.fetch_limit()?,
        );
        let sessions = self.metadata().sessions(&filter, &after, limit).await?;
        let console_credentials = self
            .metadata()
            .console_credentials(&filter, &after, limit - sessions.len())
            .await?;
        let mut all: Vec<_> = sessions
            .into_iter()
            .map(|it| ListedSession::Temporary(Box::new(it)))
            .collect();
        for credential in console_credentials {
            let arn = match &credential.user_id {
                Some(id) => self
                    .metadata()
                    .iam_by_id::<IamUser>(id)
                    .await?
                    .map(|it| it.arn())
                    .unwrap_or_default(),
                None => arn::root(self.account),
            };
            all.push(ListedSession::Console(credential, arn));
        }
        page.build_page(all, |it| match it {
            ListedSession::Temporary(session) => session.access_key.clone(),
            ListedSession::Console(credential, _) => credential.name.clone(),
        })
    }

    /// Revokes sessions and the sessions obtained with them. Returns how many were revoked.
    #[boxed]
    pub async fn revoke_sessions<'a>(&'a self, selector: SessionSelector<'a>) -> Result<u64> {
        let filter = self.session_filter("iam:RevokeSessions", selector).await?;
        let count = self.metadata().revoke_sessions(filter).await?;
        let selectors = [selector.access_key, selector.role, selector.subject]
            .into_iter()
            .flatten();
        let selectors = selectors.collect::<Vec<_>>().join(", ");
        self.connection.trail.detail(format!(
            "revoked {count} sessions in account {}: {selectors}",
            self.account
        ));
        Ok(count)
    }

    /// Returns the caller's own session, if it uses temporary credentials.
    pub(super) async fn own_session(&self) -> Result<Option<SessionRecord>> {
        if self.caller.session.is_none() {
            return Ok(None);
        }
        let session = self.metadata().session(&self.caller.access_key_id).await?;
        session.ok_or_else(IamError::revoked).map(Some)
    }

    /// Returns a role's identity, for explaining an access decision.
    #[boxed]
    pub async fn role_identity(&self, name: &str) -> Result<Arc<Identity>> {
        let identity = self
            .metadata()
            .role_identity(&self.get_role(name).await?.id)
            .await?;
        identity
            .map(Arc::new)
            .ok_or_else(|| IamError::not_found("role", name))
    }

    async fn as_parent(&self) -> Result<Parent> {
        Ok(match self.own_session().await? {
            Some(session) => Parent {
                source: session.source,
                session: Some(session.access_key),
                expires_ms: Some(session.expires_ms),
                personal: None,
            },
            None => Parent {
                source: SessionSource::Key(self.caller.access_key_id.clone()),
                session: None,
                expires_ms: self.key_bounds().await?.expires_ms,
                personal: None,
            },
        })
    }

    async fn session_filter(
        &self,
        action: &str,
        selector: SessionSelector<'_>,
    ) -> Result<SessionFilter> {
        let role_id = match selector.role {
            Some(name) => Some(self.find::<IamRole>(action, name).await?.id),
            None => self.authorize(action, "*").map(|()| None)?,
        };
        Ok(SessionFilter {
            account: self.account,
            access_key: check_printable(selector.access_key)?,
            role_id,
            subject: check_printable(selector.subject)?,
        })
    }
}

pub(super) fn account_of_role(text: &str) -> Result<AccountId> {
    let account = arn::account_of(text).filter(|_| text.len() <= 2048 && text.contains(":role/"));
    account.ok_or_else(|| {
        IamError::Validation(
            "RoleArn must have the form arn:aws:iam::ACCOUNT:role/NAME.".to_owned(),
        )
    })
}

/// Validates a session duration. Unlike AWS, this accepts less than 15 minutes.
pub(super) fn duration(requested: Option<u32>, default: u32, max: u32) -> Result<u32> {
    let seconds = requested.unwrap_or(default);
    if (1..=max).contains(&seconds) {
        return Ok(seconds);
    }
    Err(IamError::Validation(format!(
        "DurationSeconds must be from 1 to {max}. For a role, that limit is its MaxSessionDuration."
    )))
}

/// Validates a session policy, and returns the text to store.
pub(super) fn inline_policy(policy: &str) -> Result<String> {
    limits::check(
        "SessionPolicySize",
        limits::policy_chars(policy),
        limits::KEY_LIMIT_CHARS,
    )?;
    rights::check_syntax(policy)?;
    rights::check_denies(policy, None, PolicyKind::Identity)?;
    Ok(compact(policy))
}

/// Strips the white space from a valid document, which may have up to 128 KiB of it.
fn compact(document: &str) -> String {
    let parsed = serde_json::from_str::<serde_json::Value>(policy_json(document));
    parsed.map_or_else(|_| document.to_owned(), |it| it.to_string())
}

/// Rejects control characters, because PostgreSQL does not accept NUL in text.
fn check_printable(text: Option<&str>) -> Result<Option<String>> {
    if text.is_some_and(|it| it.contains(char::is_control)) {
        return Err(IamError::Validation(
            "An access key or a subject has no control characters.".to_owned(),
        ));
    }
    Ok(text.map(str::to_owned))
}
