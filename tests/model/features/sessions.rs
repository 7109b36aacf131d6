//! Temporary credentials. One session sends a share of all requests. Another must be denied
//! everything except plain reads.

use serde_json::{Value, json};

use super::kms::KMS_KEY;
use crate::outcome::Refusals;
use crate::requests::{on_bucket, with_md5};
use crate::run::Run;
use crate::s3::sharing::DENIED;
use crate::s3::wishes::with_key;
use crate::support::client::{Call, Client, encode};

pub(crate) struct Sessions {
    role: String,
    pub(crate) unlimited: Client,
    /// Has no right to history or to KMS keys.
    reader: Client,
}

impl Sessions {
    pub(crate) fn with_new_role(root: &Client) -> Self {
        Self::assume(root, root.create_role("model", &allow(&["*"])))
    }

    fn assume(root: &Client, role: String) -> Self {
        Self {
            unlimited: root.assume_role(&role, &allow(&["s3:*", "kms:*", "holdfast:*"])),
            reader: root.assume_role(&role, &allow(&["s3:Get*", "s3:List*"])),
            role,
        }
    }
}

fn allow(actions: &[&str]) -> [Value; 1] {
    [json!({"Effect": "Allow", "Action": actions, "Resource": "*"})]
}

impl Run {
    pub(crate) fn session(&mut self) {
        let reader = self.sessions.as_ref().unwrap().reader.clone();
        match self.random.below(20) {
            0 => {
                let report = self.admin("POST", "iam/sessions/revoke", json!({"all": true}));
                assert_eq!(report["revoked"], 2);
                self.replace_ended_sessions();
            }
            1..10 => self.write_as_reader(&reader),
            _ => self.read_as_reader(&reader),
        }
    }

    pub(crate) fn replace_ended_sessions(&mut self) {
        if let Some(ended) = self.sessions.take() {
            let response = self.call_as(&ended.unlimited, &on_bucket("GET", "plain"));
            assert!(matches!(response.status, 400 | 403), "{}", response.shown());
            self.sessions = Some(Sessions::assume(&self.client, ended.role));
        }
    }

    fn write_as_reader(&mut self, reader: &Client) {
        let Some((bucket, key, ..)) = self.some_object() else {
            return;
        };
        let call = |method| Call::object(method, &bucket, &key);
        let source = format!("/{bucket}/{}", encode(&key, true));
        let call = match self.random.below(4) {
            0 => with_md5(call("PUT"), "refused"),
            1 => call("DELETE"),
            2 => call("DELETE").flag("tagging"),
            _ => Call::object("PUT", &bucket, "refused")
                .flag("renameObject")
                .header("x-amz-rename-source", &source),
        };
        let response = self.call_as(reader, &call);
        self.refused(&response, DENIED);
        self.refused.insert((bucket, key));
    }

    fn read_as_reader(&mut self, reader: &Client) {
        let view = self.some_view();
        let key = self.some_key(&view);
        let Some(version) = self.buckets[&view].current(&key).cloned() else {
            return;
        };
        let response = self.call_as(
            reader,
            &with_key(Call::object("GET", &view, &key), version.customer_key),
        );
        let mut refusals = Refusals::default();
        refusals.add_if(
            self.buckets[&view].is_snapshot() || version.headers.contains_key(KMS_KEY),
            DENIED,
        );
        if refusals.done(&response) {
            self.compare_body("GET", &response, &version.body);
        }
    }
}
