//! Fixtures for the tests of this crate.

mod checking;
mod covering;
mod language;
mod properties;
mod rules;
mod sessions;

use std::sync::Arc;

use serde_json::{Value, json};

use crate::{
    AccessPolicy, Account, AccountId, GrantedPolicy, Identity, KeyLimit, PolicyKind, User, UserKind,
};

fn other_account() -> Account {
    Account {
        id: AccountId::new(222).unwrap(),
        canonical_id: "c222".to_owned(),
        name: "other".to_owned(),
    }
}

fn document(statements: &Value) -> String {
    json!({"Version": "2012-10-17", "Statement": statements}).to_string()
}

fn policy(statements: &Value, kind: PolicyKind) -> Arc<AccessPolicy> {
    Arc::new(AccessPolicy::parse(&document(statements), kind).unwrap())
}

fn allow(action: &str, resource: &str) -> Value {
    json!({"Effect": "Allow", "Action": action, "Resource": resource})
}

fn deny(action: &str, resource: &str) -> Value {
    with(allow(action, resource), "Effect", json!("Deny"))
}

fn with(mut statement: Value, element: &str, value: Value) -> Value {
    statement[element] = value;
    statement
}

/// Creates a user with these statements. `Value::Null` gives a user without policies.
fn user(account: Account, name: &str, statements: &Value) -> Identity {
    let granted = (!statements.is_null()).then(|| GrantedPolicy {
        source: "policy p".to_owned(),
        document: policy(statements, PolicyKind::Identity),
    });
    Identity {
        user: Some(User {
            kind: UserKind::Iam,
            id: format!("AID{name}"),
            name: name.to_owned(),
            path: "/".to_owned(),
            tags: vec![("Team".to_owned(), "red".to_owned())],
        }),
        policies: granted.into_iter().collect(),
        ..Identity::root(account, "key")
    }
}

fn alice(statements: &Value) -> Identity {
    user(Account::first(), "alice", statements)
}

fn root() -> Identity {
    Identity::root(Account::first(), "key")
}

fn limited(identity: Identity, statements: &Value) -> Identity {
    Identity {
        key_limit: Some(KeyLimit::Policy(policy(statements, PolicyKind::Identity))),
        ..identity
    }
}
