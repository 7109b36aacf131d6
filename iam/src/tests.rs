//! Tests the service against an embedded metadata store.

mod entities;
mod escalation;

use std::sync::Arc;

use holdfast_metadata::model::AccessKey;
use holdfast_metadata::{Metadata, MetadataConfig};
use holdfast_types::{Clock, ManualClock, Region};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{
    AuditNotes, Connection, Holder, Iam, IamError, NewKey, NewPolicy, ROOT_KEY_DESCRIPTION, Session,
};

/// 2026-01-01T00:00:00Z.
const NOW_MS: u64 = 1_767_225_600_000;
const ROOT: (&str, &str) = ("ROOTKEY", "root-secret-key");
const ADMINISTRATOR: &str = "arn:aws:iam::aws:policy/AdministratorAccess";
const READ_ONLY: &str = "arn:aws:iam::aws:policy/AmazonS3ReadOnlyAccess";

struct Store {
    iam: Iam,
    metadata: Metadata,
    _folder: TempDir,
}

impl Store {
    async fn open() -> Self {
        let folder = TempDir::new().unwrap();
        let clock: Arc<dyn Clock> = Arc::new(ManualClock::new(NOW_MS));
        let config =
            MetadataConfig::new(format!("sqlite:{}", folder.path().join("m.db").display()));
        let region = Region::parse("us-east-1").unwrap();
        let metadata = Metadata::open(&config, region, Arc::clone(&clock))
            .await
            .unwrap();
        let root = AccessKey::root(
            ROOT.0.to_owned(),
            ROOT.1.to_owned(),
            ROOT_KEY_DESCRIPTION.to_owned(),
            5,
        );
        metadata.create_key(root).await.unwrap();
        Self {
            iam: Iam::new(metadata.clone(), clock),
            metadata,
            _folder: folder,
        }
    }

    /// Returns a session with the key's current permissions.
    async fn session(&self, access_key: &str) -> Session {
        self.session_over(access_key, connection()).await
    }

    async fn session_over(&self, access_key: &str, connection: Connection) -> Session {
        let context = self
            .metadata
            .request_context(Some(access_key), None)
            .await
            .unwrap();
        self.iam
            .session(Arc::clone(&context.caller.unwrap().identity), connection)
    }

    async fn root(&self) -> Session {
        self.session(ROOT.0).await
    }

    /// Creates a user with the inline policy `own`, and returns the id of its key.
    async fn user(&self, name: &str, statements: &[Value]) -> String {
        let root = self.root().await;
        root.create_user(name, None, &[]).await.unwrap();
        if !statements.is_empty() {
            root.put_inline_policy(Holder::User(name), "own", &policy(statements))
                .await
                .unwrap();
        }
        root.create_access_key(Some(name), &NewKey::default())
            .await
            .unwrap()
            .access_key
    }

    /// Creates a managed policy and returns its ARN.
    async fn managed(&self, name: &str, statements: &[Value]) -> String {
        let document = policy(statements);
        let new = NewPolicy {
            name,
            document: &document,
            ..NewPolicy::default()
        };
        self.root()
            .await
            .create_policy(new)
            .await
            .unwrap()
            .policy
            .arn
    }
}

#[derive(Debug)]
struct NoAudit;

impl AuditNotes for NoAudit {
    fn detail(&self, _: String) {}
    fn decision(&self, _: &holdfast_identity::Decision<'_>) {}
    fn refusal(&self, _: &str, _: &str, _: String) {}
    fn web_identity(&self, _: &str, _: &str) {}
}

fn connection() -> Connection {
    Connection {
        source: None,
        unknown_client: None,
        is_secure: false,
        user_agent: None,
        referer: None,
        trail: Arc::new(NoAudit),
    }
}

fn allow(action: &str, resource: &str) -> Value {
    json!({"Effect": "Allow", "Action": action, "Resource": resource})
}

fn deny(action: &str, resource: &str) -> Value {
    json!({"Effect": "Deny", "Action": action, "Resource": resource})
}

fn policy(statements: &[Value]) -> String {
    json!({"Version": "2012-10-17", "Statement": statements}).to_string()
}

fn tag(key: &str, value: &str) -> [(String, String); 1] {
    [(key.to_owned(), value.to_owned())]
}

/// Returns the error code, or `ok`.
fn code<T>(result: Result<T, IamError>) -> &'static str {
    result.map_or_else(|error| error.code(), |_| "ok")
}
