//! Signing in and out.
//!
//! The browser holds a random token in a cookie that scripts can't read. The database holds only
//! the token's hash, so a copy of the database can't be used to sign in. Each request reloads the
//! access key, so a session ends when its key becomes invalid.
//!
//! A user who signs in through an OpenID Connect provider or a directory gets temporary
//! credentials. Their session token is derived from the cookie, so it is not stored either.

use axum::body::Body;
use holdfast_admin::{AllowedActions, allowed_actions};
use holdfast_iam::oidc::AuthorizationCode;
use holdfast_metadata::identity::SessionFilter;
use holdfast_metadata::identity::console::{
    ConsoleRecord, RecordKind, SESSION_SECONDS, SIGN_IN_LINK_MINUTES,
};
use holdfast_metadata::{Metadata, MetadataError};
use http::header::{COOKIE, HOST, ORIGIN, SET_COOKIE};
use http::{HeaderValue, Response, StatusCode};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

use crate::error::{ConsoleError, Reply, json};
use crate::request::{ApiRequest, read_json};
use crate::user::User;
use crate::{Console, PATH};

pub(crate) struct Session {
    record: ConsoleRecord,
    pub(crate) user: User,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum SignIn {
    Key {
        access_key: String,
        secret_key: String,
    },
    Link {
        token: String,
    },
    Directory {
        name: String,
        password: String,
    },
    Provider {
        provider: String,
        #[serde(flatten)]
        code: AuthorizationCode,
    },
}

#[derive(Serialize)]
struct SessionView<'a> {
    arn: String,
    user: Option<&'a str>,
    account: &'a str,
    access_key: &'a str,
    /// Whether the key is temporary and ends with this session.
    is_temporary: bool,
    now_ms: u64,
    #[serde(flatten)]
    allowed: AllowedActions,
    region: &'a str,
    s3_url: String,
    is_s3_url_configured: bool,
    version: &'static str,
}

/// Creates a single-use link that signs in with `access_key`, and returns its path. The token is in
/// the URL fragment, which no log or proxy sees.
///
/// # Errors
/// If the link can't be stored in the metadata.
pub async fn sign_in_path(metadata: &Metadata, access_key: &str) -> Result<String, MetadataError> {
    let token = new_token();
    let record = ConsoleRecord {
        kind: RecordKind::SignInLink,
        id: hash(&[&token]),
        owner: access_key.to_owned(),
        expires_ms: metadata.now_ms() + SIGN_IN_LINK_MINUTES * 60_000,
        detail: String::new(),
    };
    metadata.add_console_record(record).await?;
    Ok(format!("{PATH}#/sign-in?token={token}"))
}

impl Console {
    pub(crate) async fn session(&self, request: &ApiRequest) -> Reply<Session> {
        let token = self.token_of(request).ok_or_else(session_ended)?;
        let record = self
            .metadata()
            .console_record(RecordKind::Session, &hash(&[token]))
            .await?;
        let record = record.ok_or_else(session_ended)?;
        let user = self
            .user(&record.owner, Some(&seed(token)), request.client)
            .await?;
        let user = user
            .filter(|user| record.detail == secret_binding(token, user))
            .ok_or_else(session_ended)?;
        // Another tab may have signed in with another key since this page was loaded.
        if request
            .header("x-holdfast-key")
            .is_some_and(|page_key| page_key != hex::encode(user.access_key()))
        {
            return Err(session_ended());
        }
        tracing::Span::current().record("access_key", user.access_key());
        request.trail().identity(&user.key.identity);
        Ok(Session { record, user })
    }

    /// Stores a record, such as a share link, on behalf of `session`. Fails if the session is
    /// revoked meanwhile.
    ///
    /// The record is added first, and then the session's own row is rewritten. A revocation deletes
    /// sessions before other records. So either that rewrite fails and the record is removed here,
    /// or the revocation finds the new record.
    pub(crate) async fn add_record(&self, session: &Session, record: &ConsoleRecord) -> Reply<()> {
        let (metadata, session_record) = (self.metadata(), &session.record);
        metadata.add_console_record(record.clone()).await?;
        if !metadata
            .update_console_record(session_record, session_record.detail.clone())
            .await?
        {
            metadata.remove_console_record(record).await?;
            return Err(session_ended());
        }
        Ok(())
    }

    pub(crate) async fn sign_in(&self, request: &ApiRequest, body: Body) -> Reply {
        self.refuse_shared_origin(request)?;
        let sign_in: SignIn = read_json(body).await?;
        let name = match &sign_in {
            SignIn::Key { access_key, .. } => access_key.trim(),
            SignIn::Link { .. } | SignIn::Directory { .. } | SignIn::Provider { .. } => "",
        };
        request.trail().claimed_key(name.to_owned());
        let token = new_token();
        // The IAM service counts the failures of a directory's people, together with those in STS.
        let attempt = match sign_in {
            SignIn::Directory { .. } => None,
            _ => Some(self.sign_ins.begin(request.client.address.ip(), name)?),
        };
        let user = match &sign_in {
            SignIn::Key { secret_key, .. } => {
                self.user_with_secret(name, secret_key, request).await
            }
            SignIn::Link { token } => self.user_of_link(token, request).await,
            SignIn::Directory { name, password } => {
                self.user_of_directory((name, password), &seed(&token), request)
                    .await
            }
            SignIn::Provider { provider, code } => {
                self.user_of_provider((provider, code), &seed(&token), request)
                    .await
            }
        };
        if let Some(attempt) = attempt
            && !user
                .as_ref()
                .is_err_and(|it| it.status == StatusCode::UNAUTHORIZED)
        {
            self.sign_ins.refund(&attempt);
        }
        let user = user?;
        request.trail().identity(&user.key.identity);
        let record = ConsoleRecord {
            kind: RecordKind::Session,
            id: hash(&[&token]),
            owner: user.access_key().to_owned(),
            expires_ms: self.metadata().now_ms() + u64::from(SESSION_SECONDS) * 1000,
            detail: secret_binding(&token, &user),
        };
        self.metadata().add_console_record(record.clone()).await?;
        tracing::info!(access_key = user.access_key(), client = %user.client.address.ip(), "signed in to the console");
        // The `Origin` header reveals HTTPS even behind an untrusted proxy.
        let is_secure = request
            .header(ORIGIN)
            .is_some_and(|it| it.starts_with("https://"));
        let attributes = format!(
            "Max-Age={SESSION_SECONDS}{}",
            if is_secure { "; Secure" } else { "" }
        );
        self.with_cookie(
            self.describe(&Session { record, user }, request),
            &token,
            &attributes,
        )
    }

    /// Ends the session. Temporary credentials are revoked too, but not the personal keys and the
    /// link signer that they created.
    pub(crate) async fn sign_out(&self, session: &Session) -> Reply {
        let identity = &session.user.key.identity;
        if identity.session.is_some() {
            let filter = SessionFilter {
                account: identity.account.id,
                access_key: Some(identity.access_key_id.clone()),
                role_id: None,
                subject: None,
            };
            self.metadata().revoke_sessions(filter).await?;
        }
        self.metadata()
            .remove_console_record(&session.record)
            .await?;
        self.with_cookie(json(&()), "", "Max-Age=0")
    }

    pub(crate) fn describe(&self, session: &Session, request: &ApiRequest) -> Response<Body> {
        let (user, now_ms) = (&session.user, self.metadata().now_ms());
        let (identity, client) = (&user.key.identity, user.client);
        json(&SessionView {
            arn: identity.arn(),
            user: identity.user.as_ref().map(|it| it.name.as_str()),
            account: &identity.account.name,
            access_key: user.access_key(),
            is_temporary: user.token.is_some(),
            now_ms,
            allowed: allowed_actions(identity, client.origin(), now_ms, &self.parts.region),
            region: &self.parts.region,
            s3_url: self.s3_origin(request),
            is_s3_url_configured: self.parts.public_url.is_some(),
            version: env!("CARGO_PKG_VERSION"),
        })
    }

    async fn user_with_secret(
        &self,
        access_key: &str,
        secret: &str,
        request: &ApiRequest,
    ) -> Reply<User> {
        // Pasted secrets often end with whitespace.
        let given = [hash(&[secret]), hash(&[secret.trim()])];
        let has_secret = |user: &User| {
            let expected = hash(&[&user.secret]);
            given
                .iter()
                .any(|it| it.as_bytes().ct_eq(expected.as_bytes()).into())
        };
        let user = self
            .user(access_key, None, request.client)
            .await?
            .filter(has_secret);
        user.ok_or_else(|| {
            ConsoleError::signed_out(
                "The access key or the secret key is wrong, or the key is disabled or has expired.",
            )
        })
    }

    async fn user_of_link(&self, token: &str, request: &ApiRequest) -> Reply<User> {
        let metadata = self.metadata();
        let user = match metadata
            .console_record(RecordKind::SignInLink, &hash(&[token]))
            .await?
        {
            Some(link) if metadata.remove_console_record(&link).await? => {
                self.user(&link.owner, None, request.client).await?
            }
            _ => None,
        };
        user.ok_or_else(|| {
            ConsoleError::signed_out(
                "This link was already used or has expired. Sign in with an access key.",
            )
        })
    }

    /// Refuses sign-in if the console and S3 share an origin, because an uploaded page could then
    /// act as the user who opens it.
    fn refuse_shared_origin(&self, request: &ApiRequest) -> Reply<()> {
        let s3 = self.s3_origin(request);
        let is_shared = match request.header(ORIGIN) {
            Some(origin) => origin.eq_ignore_ascii_case(&s3),
            None => request
                .header(HOST)
                .is_some_and(|host| s3.ends_with(&format!("://{host}"))),
        };
        match is_shared {
            false => Ok(()),
            true => Err(ConsoleError::invalid(format!(
                "The console and S3 are both served from {s3}, so uploaded pages could take over a session. Give the \
                 console a host name or a port of its own, or correct gateway.public_url."
            ))),
        }
    }

    fn cookie_name(&self) -> String {
        format!("holdfast-{}", &hash(&[&self.parts.cluster])[..8])
    }

    fn token_of<'r>(&self, request: &'r ApiRequest) -> Option<&'r str> {
        let prefix = format!("{}=", self.cookie_name());
        let lines = request.head.headers.get_all(COOKIE).iter();
        // Other applications on the host may set cookies that are not ASCII.
        let cookies = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        let mut cookies = cookies.filter_map(|it| std::str::from_utf8(it).ok());
        cookies.find_map(|it| it.trim().strip_prefix(&prefix))
    }

    /// Sets the session cookie. It has no `Path`, so it applies to the directory of `api/session`,
    /// whatever prefix a proxy adds.
    fn with_cookie(&self, mut response: Response<Body>, token: &str, attributes: &str) -> Reply {
        let cookie = format!(
            "{}={token}; HttpOnly; SameSite=Strict; {attributes}",
            self.cookie_name()
        );
        let cookie = HeaderValue::try_from(cookie).map_err(ConsoleError::internal)?;
        response.headers_mut().insert(SET_COOKIE, cookie);
        Ok(response)
    }
}

pub(crate) fn session_ended() -> ConsoleError {
    ConsoleError::signed_out("Your session has ended. Sign in again.")
}

fn new_token() -> String {
    hex::encode(rand::random::<[u8; 32]>())
}

/// Derives the random part of the temporary credentials' session token from the cookie. Share links
/// contain that token, so it must not reveal the cookie.
fn seed(token: &str) -> String {
    hash(&["session token", token])
}

/// Returns a hash that is stored with a session, and binds it to the key's secret. A key can be
/// recreated with the same id and a different secret, which must end its sessions.
fn secret_binding(token: &str, user: &User) -> String {
    hash(&[token, &user.secret])
}

pub(crate) fn hash(parts: &[&str]) -> String {
    hex::encode(Sha256::digest(parts.join("\n")))
}
