//! Sends the request of one row as every kind of caller, under every kind of policy.
//!
//! The row's actions must be sufficient together, and each must be necessary on its own resource.

use serde_json::{Value, json};

use super::table::{Precondition, Row};
use super::{Stage, allow, allow_both_services, deny, with};
use crate::stories::operations::name_of;
use crate::support::client::{Call, Client};
use crate::support::digest::md5_base64;
use crate::support::http::Response;
use crate::support::xml::Element;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Decision {
    Allowed,
    Denied,
}
use Decision::{Allowed, Denied};

struct Trial<'a> {
    stage: &'a Stage,
    row: &'a Row,
    bucket: String,
    /// Actions and the ARNs of their resources.
    needs: Vec<(String, String)>,
    placeholders: Vec<(&'static str, String)>,
    bucket_policy: Vec<Value>,
    /// Whether a request may have changed the row's preconditions.
    is_stale: bool,
    snapshots_taken: u32,
    failures: Vec<String>,
}

/// Tests a row in a bucket of its own, and describes each wrong decision.
pub(super) fn run(stage: &Stage, row: &Row, bucket: String) -> Vec<String> {
    let mut trial = Trial::new(stage, row, bucket);
    trial.without_policies();
    trial.with_user_policies();
    trial.with_session_policies();
    if row.given != Precondition::Nothing {
        trial.with_bucket_policies();
    }
    trial.failures
}

/// Creates a row's preconditions in a new bucket. The returned closure sends its request as the
/// owner's root.
pub(crate) fn prepare<'a>(
    stage: &'a Stage,
    row: &'a Row,
    bucket: String,
) -> impl FnOnce() -> Response + 'a {
    let mut trial = Trial::new(stage, row, bucket);
    trial.prepare();
    move || trial.send(&stage.root)
}

impl<'a> Trial<'a> {
    fn new(stage: &'a Stage, row: &'a Row, bucket: String) -> Self {
        let action = |name: &str| match name.contains(':') {
            true => name.to_owned(),
            false => format!("s3:{name}"),
        };
        let need = |text: &str| match text.split_once('@') {
            Some((name, key)) => (action(name), format!("arn:aws:s3:::{bucket}/{key}")),
            None if matches!(row.operation, "ListBuckets" | "GetUsage") => {
                (action(text), "*".to_owned())
            }
            None => (action(text), format!("arn:aws:s3:::{bucket}")),
        };
        let trial = Self {
            stage,
            row,
            needs: row.needs.split(' ').map(need).collect(),
            bucket,
            placeholders: Vec::new(),
            bucket_policy: Vec::new(),
            is_stale: true,
            snapshots_taken: 0,
            failures: Vec::new(),
        };
        if row.given != Precondition::Nothing {
            trial.create_bucket();
        }
        trial
    }

    fn without_policies(&mut self) {
        let stage = self.stage;
        self.expect(Denied, &stage.ann.client, "a user without a policy");
        self.expect(Denied, &stage.ann_session, "that user's session");
        self.expect(
            Denied,
            &stage.idle_session,
            "a session of a role without a policy",
        );
        self.expect(Denied, &stage.anonymous, "anonymous");
        if self.row.given != Precondition::Nothing {
            self.expect(Denied, &stage.guest, "another account");
            self.expect(Denied, &stage.guest_admin.client, "its user with s3:*");
        }
        self.expect(Allowed, &stage.root, "the owner's root");
    }

    fn with_user_policies(&mut self) {
        let stage = self.stage;
        self.as_ann(Allowed, &self.each_need(allow), "exactly these actions");
        self.expect(Allowed, &stage.ann_session, "that user's session");
        self.expect(Denied, &stage.bob.client, "another user");
        for (action, resource) in self.needs.clone() {
            let all_else = [
                json!({"Effect": "Allow", "NotAction": action, "Resource": "*"}),
                json!({"Effect": "Allow", "Action": action, "NotResource": resource}),
            ];
            self.as_ann(Denied, &all_else, &format!("everything but {action}"));
            let denied = [allow_both_services(), vec![deny(&action, &resource)]].concat();
            self.as_ann(Denied, &denied, &format!("a Deny of {action}"));
        }
        for (decision, operator) in [(Allowed, "IpAddress"), (Denied, "NotIpAddress")] {
            let condition = json!({operator: {"aws:SourceIp": "127.0.0.0/8"}});
            let statements = self.each_need(|action, resource| {
                with(allow(action, resource), "Condition", condition.clone())
            });
            self.as_ann(decision, &statements, &format!("the condition {operator}"));
        }
        stage.root.delete_user_policy("ann");
    }

    fn with_session_policies(&mut self) {
        let stage = self.stage;
        let session = |statements: &[Value]| stage.root.assume_role(&stage.wide_role, statements);
        self.expect(
            Allowed,
            &session(&self.each_need(allow)),
            "a session policy with exactly these actions",
        );
        for (action, _) in self.needs.clone() {
            let all_else = json!({"Effect": "Allow", "NotAction": action, "Resource": "*"});
            self.expect(
                Denied,
                &session(&[all_else]),
                &format!("a session policy without {action}"),
            );
        }
    }

    fn with_bucket_policies(&mut self) {
        let stage = self.stage;
        // Only the owner's account can manage the policy, and its root can't be locked out of that.
        // No bucket policy can allow the deletion of a snapshot.
        let (named_user, outsider, denied_root) = match self.row.operation {
            name if name.ends_with("BucketPolicy") => (Allowed, Denied, Allowed),
            "DeleteSnapshot" => (Denied, Denied, Denied),
            _ => (Allowed, Allowed, Denied),
        };
        let named = json!({"AWS": [stage.ann.arn, stage.guest_admin.account_arn()]});
        self.set_bucket_policy(allow, &named);
        self.expect(Denied, &stage.bob.client, "a user who is not named");
        self.expect(Denied, &stage.anonymous, "anonymous, not named");
        let idle = &stage.guest_idle.client;
        self.expect(Denied, idle, "a named account's user without a policy");
        self.expect(named_user, &stage.ann.client, "a named user");
        self.expect(outsider, &stage.guest, "a named account");
        let admin = &stage.guest_admin.client;
        self.expect(outsider, admin, "a named account's user with s3:*");

        self.set_bucket_policy(allow, &json!("*"));
        // A restore has the rights of a key, which an anonymous request lacks.
        let needs_key = matches!(self.row.operation, "PreviewRestore" | "StartRestore");
        self.expect(
            if needs_key { Denied } else { outsider },
            &stage.anonymous,
            "anonymous, with everyone allowed",
        );
        let narrow = stage
            .root
            .assume_role(&stage.wide_role, &[allow("iam:GetUser", "*")]);
        self.expect(
            Denied,
            &narrow,
            "a session policy without these actions, with everyone allowed",
        );
        self.set_bucket_policy(deny, &json!("*"));
        self.expect(denied_root, &stage.root, "the root, with everyone denied");
    }

    fn each_need(&self, statement: impl Fn(&str, &str) -> Value) -> Vec<Value> {
        let needs = self.needs.iter();
        needs
            .map(|(action, resource)| statement(action, resource))
            .collect()
    }

    fn as_ann(&mut self, expected: Decision, statements: &[Value], case: &str) {
        let stage = self.stage;
        stage.root.put_user_policy("ann", statements);
        self.expect(expected, &stage.ann.client, &format!("a user with {case}"));
    }

    fn set_bucket_policy(&mut self, effect: fn(&str, &str) -> Value, principal: &Value) {
        // Prepare first, because the new policy may forbid it.
        self.prepare();
        self.bucket_policy = self.each_need(|action, resource| {
            with(effect(action, resource), "Principal", principal.clone())
        });
        self.stage
            .set_bucket_policy(&self.bucket, &self.bucket_policy);
    }

    fn expect(&mut self, expected: Decision, client: &Client, case: &str) {
        self.prepare();
        let (row, response) = (self.row, self.send(client));
        let found = self.decision(&response);
        self.is_stale = found != Some(Denied) && !matches!(&*self.call().method, "GET" | "HEAD");
        if found != Some(expected) {
            self.failures.push(format!(
                "{} ({}), {case}: expected {expected:?}, got {}",
                row.operation,
                row.needs,
                response.shown()
            ));
        }
    }

    fn send(&self, client: &Client) -> Response {
        let (row, call) = (self.row, self.call());
        assert_eq!(name_of(&call), row.operation, "{}", row.request);
        match row.operation {
            "PostObject" => client.post_form(&self.bucket, &call.headers, b"bytes"),
            _ => client.send(&call),
        }
    }

    /// Classifies a response. Returns `None` if it is neither the row's expected status nor a
    /// denial.
    fn decision(&self, response: &Response) -> Option<Decision> {
        let body = String::from_utf8_lossy(&response.body);
        let is_per_key = matches!(self.row.operation, "DeleteObjects" | "GetObjects");
        match response.status {
            403 if body.is_empty() || response.code() == "AccessDenied" => Some(Denied),
            200 if is_per_key && body.contains("AccessDenied") => Some(Denied),
            200 if body.contains("<Error>") || body.contains("__errors__") => None,
            status => (status == self.row.status).then_some(Allowed),
        }
    }

    fn call(&self) -> Call {
        let request = self.fill(self.row.request);
        let (method, target) = request.split_once(' ').unwrap_or((&request, ""));
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let mut call = match self.row.operation {
            "ListBuckets" | "GetUsage" => Call::new(method, "/"),
            _ => Call::new(method, &format!("/{}{path}", self.bucket)),
        };
        for parameter in query.split_terminator('&') {
            call = match parameter.split_once('=') {
                Some((name, value)) => call.query(name, value),
                None => call.flag(parameter),
            };
        }
        for (name, value) in &self.row.headers {
            call = call.header(name, &self.fill(value));
        }
        match self.row.body {
            "" => call,
            body => with_body(call, self.fill(body).as_bytes()),
        }
    }

    fn fill(&self, text: &str) -> String {
        let placeholders = self.placeholders.iter();
        placeholders.fold(text.to_owned(), |text, (name, value)| {
            text.replace(name, value)
        })
    }

    fn create_bucket(&self) {
        let mut headers = vec![("x-amz-bucket-object-lock-enabled", "true")];
        if self.row.has_acls {
            headers.push(("x-amz-object-ownership", "ObjectWriter"));
        }
        self.stage.create_open_bucket(&self.bucket, &headers);
        if matches!(self.row.given, Precondition::Restore { .. }) {
            // A restore then runs until it is cancelled.
            self.stage
                .server
                .admin_does(&["worker", "pause", "history"]);
        }
        if self.row.operation.starts_with("GetBucketPolicy") {
            let unused = deny("s3:GetObject", &format!("arn:aws:s3:::{}/x", self.bucket));
            let unused = with(unused, "Principal", json!("*"));
            self.stage.set_bucket_policy(&self.bucket, &[unused]);
        }
    }

    /// Creates the row's preconditions, unless they still hold.
    fn prepare(&mut self) {
        if !std::mem::take(&mut self.is_stale) {
            return;
        }
        let (root, path) = (&self.stage.root, format!("/{}", self.bucket));
        self.placeholders = vec![
            ("{bucket}", self.bucket.clone()),
            ("{guest}", self.stage.guest_canonical_id.clone()),
        ];
        match self.row.given {
            Precondition::Nothing => drop(root.send(&Call::new("DELETE", &path))),
            Precondition::Bucket => self.restore_bucket(),
            Precondition::Object(headers) => self.put_object(headers),
            Precondition::Upload => {
                self.put_object(&[]);
                self.begin_upload();
            }
            Precondition::Group => self.open_group(),
            Precondition::Snapshot => {
                self.put_object(&[]);
                self.take_snapshot();
            }
            Precondition::Restore { is_running } => {
                self.put_object(&[]);
                self.take_snapshot();
                let call = || Call::new("POST", &path).query("path", "old");
                drop(root.send(&call().flag("x-holdfast-restore-cancel")));
                if is_running {
                    root.expect(
                        200,
                        &call().query("x-holdfast-restore", &self.fill("{snapshot}")),
                    );
                }
            }
        }
    }

    /// Undoes the operations that change the rights of later requests.
    fn restore_bucket(&self) {
        let operation = self.row.operation;
        let head = Call::new("HEAD", &format!("/{}", self.bucket));
        if operation == "DeleteBucket" && self.stage.root.send(&head).status == 404 {
            self.create_bucket();
        }
        if matches!(
            operation,
            "DeleteBucket" | "DeleteBucketPolicy" | "PutBucketPolicy"
        ) {
            self.stage
                .set_bucket_policy(&self.bucket, &self.bucket_policy);
        }
    }

    fn put_object(&mut self, headers: &[(&str, &str)]) {
        let mut call = with_body(Call::object("PUT", &self.bucket, "old"), b"old bytes");
        for (name, value) in headers {
            call = call.header(name, value);
        }
        let response = self.stage.root.expect(200, &call);
        let version = response.header("x-amz-version-id").unwrap();
        self.placeholders.push(("{version}", version.to_owned()));
    }

    fn begin_upload(&mut self) {
        let root = &self.stage.root;
        let call = |method| Call::object(method, &self.bucket, "new");
        let begun = Element::parse(&root.expect(200, &call("POST").flag("uploads")).body);
        let id = begun.text_of("UploadId");
        let part = call("PUT").query("partNumber", "1").query("uploadId", id);
        let etag = root.expect(200, &part.body(b"part")).etag();
        self.placeholders
            .extend([("{upload}", id.to_owned()), ("{etag}", etag)]);
    }

    fn take_snapshot(&mut self) {
        self.snapshots_taken += 1;
        let [name, unused] = ["taken", "unused"].map(|it| format!("{it}-{}", self.snapshots_taken));
        let create = Call::new("POST", &format!("/{}", self.bucket));
        let create = create.query("x-holdfast-snapshot", &name);
        self.stage.root.expect(200, &create);
        self.placeholders
            .extend([("{snapshot}", name), ("{unused}", unused)]);
    }

    fn open_group(&mut self) {
        let root = &self.stage.root;
        let open = Call::new("POST", &format!("/{}", self.bucket)).flag("x-holdfast-group");
        let opened = Element::parse(&root.expect(200, &open).body);
        let id = opened.text_of("GroupId");
        let write = Call::object("PUT", &self.bucket, "staged").header("x-holdfast-group", id);
        root.expect(200, &write);
        self.placeholders.push(("{group}", id.to_owned()));
    }
}

fn with_body(call: Call, body: &[u8]) -> Call {
    call.header("content-md5", &md5_base64(body)).body(body)
}
