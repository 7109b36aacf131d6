//! Credentials that outlast a sign-in through a provider: the person's keys for S3 clients, and the
//! session that signs their share links.

use std::sync::Arc;

use axum::body::Body;
use holdfast_gateway::audit::Trail;
use holdfast_gateway::iam_api::connection_of;
use holdfast_iam::Connection;
use holdfast_metadata::identity::SessionRecord;
use serde::{Deserialize, Serialize};

use crate::Console;
use crate::error::{Reply, json};
use crate::request::{ApiRequest, read_json};
use crate::session::{Session, hash, session_ended};
use crate::user::User;

#[derive(Deserialize)]
struct NewKey {
    #[serde(default)]
    description: String,
    /// By default, as long as the provider allows.
    seconds: Option<u32>,
}

#[derive(Serialize)]
struct KeyView {
    access_key: String,
    description: Option<String>,
    created_ms: u64,
    expires_ms: u64,
}

#[derive(Serialize)]
struct CreatedView {
    #[serde(flatten)]
    key: KeyView,
    secret_key: String,
    session_token: String,
}

#[derive(Serialize)]
struct KeysView {
    keys: Vec<KeyView>,
    latest_expiry_ms: Option<u64>,
}

impl From<SessionRecord> for KeyView {
    fn from(record: SessionRecord) -> Self {
        Self {
            access_key: record.access_key,
            description: record.personal.and_then(|it| it.description),
            created_ms: record.created_ms,
            expires_ms: record.expires_ms,
        }
    }
}

impl Console {
    pub(crate) async fn personal_keys(&self, user: &User, request: &ApiRequest) -> Reply {
        let iam = self.iam_as(user, connection_of(&request.head));
        let found = iam.personal_keys().await?;
        Ok(json(&KeysView {
            keys: found.keys.into_iter().map(KeyView::from).collect(),
            latest_expiry_ms: found.latest_expiry_ms,
        }))
    }

    pub(crate) async fn create_personal_key(
        &self,
        user: &User,
        request: &ApiRequest,
        body: Body,
    ) -> Reply {
        let new: NewKey = read_json(body).await?;
        let iam = self.iam_as(user, connection_of(&request.head));
        let issued = iam
            .create_personal_key(new.description, new.seconds)
            .await?;
        Ok(json(&CreatedView {
            key: issued.session.into(),
            secret_key: issued.secret_key,
            session_token: issued.token,
        }))
    }

    pub(crate) async fn revoke_personal_key(&self, user: &User, request: &ApiRequest) -> Reply {
        let access_key = request.parameter("id").unwrap_or_default();
        let iam = self.iam_as(user, connection_of(&request.head));
        iam.revoke_personal_key(&access_key).await?;
        Ok(json(&()))
    }

    /// Returns the user that signs the session's share links. For a permanent key that is the key.
    /// A signed-in person gets one long session for all links of this sign-in. If the provider
    /// allows no keys, or during an upgrade, the sign-in itself signs them.
    pub(crate) async fn link_signer(&self, session: &Session) -> Reply<User> {
        let user = &session.user;
        if user.token.is_none() {
            return Ok(user.clone());
        }
        let seed = signer_seed(user);
        // No policy is evaluated, and the audit log records the link instead.
        let connection = Connection {
            source: None,
            unknown_client: None,
            is_secure: false,
            user_agent: None,
            referer: None,
            trail: Arc::new(Trail::default()),
        };
        let iam = self.iam_as(user, connection);
        let Some(access_key) = iam.link_session(&seed).await? else {
            return Ok(user.clone());
        };
        let signer = self.user(&access_key, Some(&seed), user.client).await?;
        signer.ok_or_else(session_ended)
    }

    /// Returns the user that signed a link with `key`, if that is `user` or this sign-in's signer.
    pub(crate) async fn known_signer(&self, user: &User, key: Option<&str>) -> Reply<Option<User>> {
        let Some(key) = key.filter(|it| *it != user.access_key()) else {
            return Ok(Some(user.clone()));
        };
        let seed = signer_seed(user);
        let signer = self.user(key, Some(&seed), user.client).await?;
        // A permanent key loads with any seed.
        Ok(signer.filter(|it| it.token.is_some()))
    }

    fn iam_as(&self, user: &User, connection: Connection) -> holdfast_iam::Session {
        let identity = Arc::clone(&user.key.identity);
        self.parts.iam.session(identity, connection)
    }
}

/// A link reveals the signer's token, which must not reveal the sign-in's secret.
fn signer_seed(user: &User) -> String {
    hash(&["share links", &user.secret])
}
