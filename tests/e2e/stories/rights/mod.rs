//! The permissions that each S3 operation needs.
//!
//! [`table`] lists requests with their actions, taken from AWS's documentation and not from the
//! gateway. [`trial`] sends each of them as every kind of caller under every kind of policy.
//! [`cases`] tests the decisions that depend on more than actions. [`copies`] tests the operations
//! in which the server copies or lists objects for a caller. All share one server.

mod cases;
mod copies;
pub(super) mod table;
pub(super) mod trial;

use std::collections::BTreeSet;

use holdfast_s3::route::OPERATIONS;
use serde_json::{Value, json};

use crate::support::client::{Call, Client};
use crate::support::iam::{User, policy_document};
use crate::support::server::Server;

/// A server and the callers of two accounts.
pub(crate) struct Stage {
    pub(super) server: Server,
    /// The root of the account that owns the buckets.
    root: Client,
    /// The user whose policy changes.
    ann: User,
    /// Temporary credentials of that user.
    ann_session: Client,
    /// The ARN of a role that allows everything.
    wide_role: String,
    /// A session whose policy allows everything, of a role without a policy.
    idle_session: Client,
    /// A user of the same account without a policy.
    bob: User,
    /// The root of another account.
    guest: Client,
    guest_canonical_id: String,
    /// A user of the other account whose own policy allows everything.
    guest_admin: User,
    /// A user of the other account without a policy.
    guest_idle: User,
    anonymous: Client,
}

#[test]
fn every_operation_needs_exactly_its_actions() {
    let stage = Stage::on(Server::start("rights"));
    let mut failures = Vec::new();
    for (number, row) in table::rows().iter().enumerate() {
        failures.extend(trial::run(&stage, row, format!("row-{number}")));
    }
    failures.extend(copies::run(&stage));
    failures.extend(cases::run(&stage));
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn every_operation_has_a_row() {
    let built = OPERATIONS.iter().filter(|entry| entry.built.is_some());
    let built: BTreeSet<&str> = built.map(|entry| entry.name).collect();
    let listed: BTreeSet<&str> = table::rows().iter().map(|row| row.operation).collect();
    let different: Vec<_> = built.symmetric_difference(&listed).collect();
    assert!(
        different.is_empty(),
        "rights/table.rs and the routing table differ in {different:?}: add or remove their rows"
    );
}

impl Stage {
    pub(super) fn on(server: Server) -> Self {
        let (root, guest) = (server.client(), server.create_account("guest"));
        let guest_admin = guest.create_user("admin");
        guest.put_user_policy("admin", &allow_both_services());
        let ann = root.create_user("ann");
        Self {
            ann_session: ann.client.session("GetSessionToken", &[]),
            ann,
            wide_role: root.create_role("wide", &allow_both_services()),
            idle_session: root.assume_role(&root.create_role("idle", &[]), &allow_both_services()),
            bob: root.create_user("bob"),
            guest_canonical_id: guest.canonical_id(),
            guest_admin,
            guest_idle: guest.create_user("idle"),
            anonymous: root.anonymous(),
            server,
            root,
            guest,
        }
    }

    /// Creates a bucket without a public access block.
    fn create_open_bucket(&self, bucket: &str, headers: &[(&str, &str)]) {
        let path = format!("/{bucket}");
        let mut create = Call::new("PUT", &path);
        for (name, value) in headers {
            create = create.header(name, value);
        }
        self.root.expect(200, &create);
        let unblock = Call::new("DELETE", &path).flag("publicAccessBlock");
        self.root.expect(204, &unblock);
    }

    /// Replaces a bucket's policy, or deletes it if there are no statements.
    fn set_bucket_policy(&self, bucket: &str, statements: &[Value]) {
        let call = |method| Call::new(method, &format!("/{bucket}")).flag("policy");
        let call = match statements {
            [] => call("DELETE"),
            _ => call("PUT").body(policy_document(statements).as_bytes()),
        };
        self.root.expect(204, &call);
    }
}

fn allow(action: &str, resource: &str) -> Value {
    json!({"Effect": "Allow", "Action": action, "Resource": resource})
}

fn allow_both_services() -> Vec<Value> {
    vec![allow("s3:*", "*"), allow("holdfast:*", "*")]
}

fn deny(action: &str, resource: &str) -> Value {
    json!({"Effect": "Deny", "Action": action, "Resource": resource})
}

/// The statement with one more element.
fn with(mut statement: Value, name: &str, value: Value) -> Value {
    statement[name] = value;
    statement
}
