//! Sign-in through an OpenID Connect provider or a directory.

use axum::body::Body;
use holdfast_gateway::iam_api::connection_of;
use holdfast_iam::ldap::PasswordSignIn;
use holdfast_iam::oidc::{AuthorizationCode, OidcError};
use holdfast_iam::{IamError, TemporaryCredentials};
use holdfast_metadata::identity::console::SESSION_SECONDS;
use serde::Deserialize;

use crate::Console;
use crate::error::{ConsoleError, Reply, json};
use crate::request::{ApiRequest, read_json};
use crate::user::User;

#[derive(Deserialize)]
struct Start {
    provider: String,
    redirect_uri: String,
}

impl Console {
    /// Returns the provider names for the sign-in page.
    pub(crate) async fn providers(&self, request: &ApiRequest) -> Reply {
        let id = request.parameter("id");
        let names = self.parts.iam.console_providers(id.as_deref()).await?;
        Ok(json(&names))
    }

    pub(crate) async fn begin_sign_in(&self, body: Body) -> Reply {
        let Start {
            provider,
            redirect_uri,
        } = read_json(body).await?;
        Ok(json(
            &self
                .parts
                .iam
                .begin_sign_in(&provider, &redirect_uri)
                .await?,
        ))
    }

    /// Creates temporary credentials whose session token is made from `seed`.
    pub(crate) async fn user_of_provider(
        &self,
        (provider, code): (&str, &AuthorizationCode),
        seed: &str,
        request: &ApiRequest,
    ) -> Reply<User> {
        let connection = connection_of(&request.head);
        let issued = self
            .parts
            .iam
            .finish_sign_in(provider, code, (seed, SESSION_SECONDS), &connection)
            .await?;
        self.user_of_session(&issued, seed, request).await
    }

    /// Like [`Self::user_of_provider`], for a name and a password.
    pub(crate) async fn user_of_directory(
        &self,
        (name, password): (&str, &str),
        seed: &str,
        request: &ApiRequest,
    ) -> Reply<User> {
        let sign_in = PasswordSignIn {
            name,
            password,
            duration_seconds: Some(SESSION_SECONDS),
            policy: None,
            random: Some(seed),
        };
        let (iam, connection) = (&self.parts.iam, connection_of(&request.head));
        let issued = iam.sign_in_with_password(sign_in, &connection).await?;
        self.user_of_session(&issued, seed, request).await
    }

    async fn user_of_session(
        &self,
        issued: &TemporaryCredentials,
        seed: &str,
        request: &ApiRequest,
    ) -> Reply<User> {
        let user = self
            .user(&issued.session.access_key, Some(seed), request.client)
            .await?;
        user.ok_or_else(|| ConsoleError::signed_out("Your session was revoked. Sign in again."))
    }
}

impl From<IamError> for ConsoleError {
    fn from(error: IamError) -> Self {
        if let Some(message) = error.public_message() {
            tracing::warn!("can't sign in through a provider: {error}");
            return Self::new(error.status(), error.code(), message);
        }
        match error {
            IamError::Metadata(error) => error.into(),
            IamError::WebIdentity(OidcError::Invalid(_) | OidcError::Expired)
            | IamError::WrongPassword => Self::signed_out(error.to_string()),
            _ => Self::new(error.status(), error.code(), error.to_string()),
        }
    }
}
