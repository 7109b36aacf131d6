//! The invariant that neither a copy nor a snapshot restore lets a caller read a key that it could not read before.
//!
//! Every caller tries every key before and after, so the check does not depend on the reference's rules.

use std::collections::BTreeSet;

use serde_json::json;

use super::rights::Account::Host;
use super::rights::{Access, Caller, Object, private};
use super::shared_objects::KEYS;
use super::sharing::{SHARED, on_bucket};
use crate::requests::text;
use crate::run::Run;
use crate::support::client::Call;

impl Run {
    /// Runs last: afterwards the reference knows only the keys of the shared bucket.
    pub(crate) fn check_readers(&mut self) {
        if self.sharing.is_none() {
            return;
        }
        self.clear_shared_settings();
        for key in KEYS {
            let acl = *self.random.pick(&["public-read", "authenticated-read"]);
            self.as_host(Call::object("PUT", SHARED, key).header("x-amz-acl", acl));
        }
        self.as_host(on_bucket("POST").query("x-holdfast-snapshot", "open"));

        // Make the keys private: by an ACL, by a PUT, by a copy of a public object, and before a
        // delete.
        let [by_acl, by_put, by_copy, deleted] = KEYS;
        self.as_host(Call::object("PUT", SHARED, by_copy));
        let before = self.readers();
        let source = format!("/{SHARED}/{by_acl}");
        self.as_host(Call::object("PUT", SHARED, by_copy).header("x-amz-copy-source", &source));
        self.assert_no_new_reader("the copy", &before);
        self.as_host(Call::object("PUT", SHARED, by_put).body(b"new"));
        for key in [by_acl, deleted] {
            let call = Call::object("PUT", SHARED, key).flag("acl");
            self.as_host(call.header("x-amz-acl", "private"));
        }
        let object = Object {
            owner: Host,
            acl: private(Host),
            body: Vec::new(),
        };
        self.shared_mut().rights.objects = KEYS.map(|key| (key, object.clone())).into();
        self.change_user_policy();
        self.as_host(on_bucket("POST").query("x-holdfast-snapshot", "closed"));
        let before = self.readers();
        self.as_host(Call::object("DELETE", SHARED, deleted));

        let path = format!("buckets/{SHARED}/restore");
        let started = self.admin("POST", &path, json!({"point": "open"}));
        self.wake("history");
        let report = self.await_report(&path, |it| it["state"] == "done");
        assert!(report["restored"].as_u64() >= Some(2), "{report}");
        self.assert_no_new_reader("the restore", &before);
        for name in ["open", "closed", &text(&started["undo_snapshot"])] {
            self.as_host(on_bucket("POST").query("x-holdfast-snapshot-delete", name));
        }
    }

    /// Removes the bucket's other access settings, so that only ACLs decide who can read.
    fn clear_shared_settings(&mut self) {
        for word in ["policy", "ownershipControls", "publicAccessBlock"] {
            self.as_host(on_bucket("DELETE").flag(word));
        }
        let rights = &mut self.shared_mut().rights;
        rights.bucket_policy.clear();
        rights.block.clear();
        rights.ownership = None;
    }

    fn as_host(&mut self, call: Call) {
        let client = self.shared().clients[&Caller::Root(Host)].clone();
        let response = self.call_as(&client, &call);
        assert!(response.status < 300, "{}", response.shown());
    }

    /// Each caller with each key that it can read.
    fn readers(&mut self) -> BTreeSet<(Caller, &'static str)> {
        let mut readers = BTreeSet::new();
        for caller in self.shared().clients.clone().into_keys() {
            for key in KEYS {
                let read = Access {
                    caller,
                    action: "GetObject",
                    key: Some(key),
                    has_referer: false,
                    is_upload: false,
                };
                let response = self.send_as(&read, Call::object("GET", SHARED, key));
                if response.is_some_and(|it| it.status == 200) {
                    readers.insert((caller, key));
                }
            }
        }
        readers
    }

    fn assert_no_new_reader(&mut self, cause: &str, before: &BTreeSet<(Caller, &'static str)>) {
        let added = &self.readers() - before;
        assert!(added.is_empty(), "{cause} has added readers: {added:?}");
    }
}
