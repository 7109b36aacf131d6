//! Steps on the objects and ACLs of the shared bucket, by any caller.

use super::rights::Account::{Guest, Host};
use super::rights::{Access, Account, Acl, Caller, Object, Party, private};
use super::sharing::{DENIED, SHARED, on_bucket};
use crate::outcome::Refusals;
use crate::run::Run;
use crate::support::client::Call;
use crate::support::xml::Element;

pub(super) const KEYS: [&str; 4] = ["a/1", "a/2", "b/1", "c"];
const OWNER_CONTROLS: &str = "bucket-owner-full-control";
const ACLS_DISABLED: (u16, &str) = (400, "AccessControlListNotSupported");

/// An ACL that a request header specifies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Requested {
    Canned(&'static str),
    Grant(Account, &'static str),
}

impl Requested {
    fn acl(self, owner: Account) -> Acl {
        let added: &[(Party, &str)] = match self {
            // A grant header replaces the owner's grant.
            Self::Grant(grantee, permission) => {
                return Acl::from([(Party::Account(grantee), permission)]);
            }
            Self::Canned("public-read") => &[(Party::Everyone, "READ")],
            Self::Canned("public-read-write") => {
                &[(Party::Everyone, "READ"), (Party::Everyone, "WRITE")]
            }
            Self::Canned("authenticated-read") => &[(Party::Signed, "READ")],
            Self::Canned(OWNER_CONTROLS) => &[(Party::Account(Host), "FULL_CONTROL")],
            Self::Canned(_) => &[],
        };
        private(owner)
            .into_iter()
            .chain(added.iter().copied())
            .collect()
    }
}

impl Run {
    pub(crate) fn shared_request(&mut self) {
        let key = *self.random.pick(&KEYS);
        let exists = self.shared().rights.objects.contains_key(key);
        match self.random.below(20) {
            0..5 => self.write_shared(key, None),
            5 if exists && key != "c" => self.write_shared("c", Some(key)),
            6 => self.delete_shared(key),
            7 | 8 => self.list_shared(),
            9 | 10 if exists => self.change_acl(Some(key)),
            11 | 12 => self.compare_acl(exists.then_some(key)),
            13 => self.compare_bucket_policy(),
            _ => self.get_shared(key),
        }
    }

    /// Reads every key and ACL, if there is a shared bucket.
    pub(crate) fn compare_shared(&mut self) {
        let Some(sharing) = &self.sharing else {
            return;
        };
        for key in sharing.rights.objects.clone().into_keys() {
            self.get_shared(key);
            self.compare_acl(Some(key));
        }
        self.compare_acl(None);
        self.compare_bucket_policy();
    }

    fn get_shared(&mut self, key: &'static str) {
        let read = self.some_access("GetObject", Some(key), 0);
        let call = Call::object("GET", SHARED, key);
        let rights = &self.shared().rights;
        if let Some(object) = rights.objects.get(key).cloned() {
            if let Some(response) = self.attempt(&[read], call, Refusals::default()) {
                assert_eq!(response.body, object.body);
            }
            return;
        }
        let list = Access {
            action: "ListBucket",
            key: None,
            ..read
        };
        let mut refusals = Refusals::default();
        refusals.add(if rights.allows(&list) {
            (404, "NoSuchKey")
        } else {
            DENIED
        });
        if !rights.allows(&read) {
            // AWS does not document which error a caller gets who may list but not read.
            refusals.or(DENIED);
        }
        if let Some(response) = self.send_as(&read, call) {
            refusals.done(&response);
        }
    }

    /// A PUT, or a copy of `source`.
    fn write_shared(&mut self, key: &'static str, source: Option<&'static str>) {
        let write = Access {
            is_upload: true,
            ..self.some_access("PutObject", Some(key), 20)
        };
        let percent = if self.shared().rights.has_acls() {
            60
        } else {
            20
        };
        let requested = self
            .random
            .percent(percent)
            .then(|| self.some_acl(Some(key)));
        let mut needs = vec![write];
        let mut call = self.with_acl(Call::object("PUT", SHARED, key), requested);
        let mut body = self.random.bytes(16);
        let rights = &self.shared().rights;
        if let Some(source) = source {
            call = call.header("x-amz-copy-source", &format!("/{SHARED}/{source}"));
            body.clone_from(&rights.objects[source].body);
            needs.push(Access {
                action: "GetObject",
                key: Some(source),
                is_upload: false,
                ..write
            });
        } else {
            call = call.body(&body);
        }
        let is_plain = matches!(
            requested,
            None | Some(Requested::Canned("private" | OWNER_CONTROLS))
        );
        if !is_plain {
            needs.push(Access {
                action: "PutObjectAcl",
                ..write
            });
        }

        // An anonymous upload belongs to the bucket's owner.
        let writer = write.caller.account().unwrap_or(Host);
        let hands_over = requested == Some(Requested::Canned(OWNER_CONTROLS));
        let is_preferred = hands_over && rights.ownership == Some("BucketOwnerPreferred");
        let owner = if is_preferred || !rights.has_acls() {
            Host
        } else {
            writer
        };
        let requested_acl = |owner| requested.map_or_else(|| private(owner), |it| it.acl(owner));
        let acl = requested_acl(owner);
        // Without ACLs, a request may only ask for full control for the bucket's owner.
        let is_accepted =
            requested.is_none() || hands_over || requested_acl(writer) == private(Host);
        let refusals = self.refusals_of_acl(&acl, is_accepted);
        if self.attempt(&needs, call, refusals).is_some() {
            let objects = &mut self.shared_mut().rights.objects;
            objects.insert(key, Object { owner, acl, body });
        }
    }

    fn delete_shared(&mut self, key: &'static str) {
        let access = self.some_access("DeleteObject", Some(key), 0);
        let call = Call::object("DELETE", SHARED, key);
        if self.attempt(&[access], call, Refusals::default()).is_some() {
            self.shared_mut().rights.objects.remove(key);
        }
    }

    fn list_shared(&mut self) {
        let access = self.some_access("ListBucket", None, 0);
        let Some(response) = self.attempt(&[access], on_bucket("GET"), Refusals::default()) else {
            return;
        };
        let page = Element::parse(&response.body);
        let found: Vec<_> = page
            .all("Contents")
            .map(|entry| (entry.text_of("Key"), self.owner_in(entry)))
            .collect();
        let rights = &self.shared().rights;
        let keys = rights.objects.keys();
        let expected: Vec<_> = keys
            .map(|key| (*key, rights.in_force(Some(key)).0))
            .collect();
        assert_eq!(found, expected);
    }

    /// Replaces the ACL of an existing object, or of the bucket.
    pub(crate) fn change_acl(&mut self, key: Option<&'static str>) {
        let action = key.map_or("PutBucketAcl", |_| "PutObjectAcl");
        let mut access = self.some_access(action, key, 0);
        let (owner, _) = self.shared().rights.in_force(key);
        if self.random.percent(60) {
            access.caller = Caller::Root(owner);
        }
        let requested = self.some_acl(key);
        let call = self.with_acl(acl_call("PUT", key), Some(requested));
        let acl = requested.acl(owner);
        let is_accepted = requested == Requested::Grant(Host, "FULL_CONTROL");
        let refusals = self.refusals_of_acl(&acl, is_accepted);
        if self.attempt(&[access], call, refusals).is_some() {
            let rights = &mut self.shared_mut().rights;
            match key {
                Some(key) => {
                    let object = rights.objects.get_mut(key).expect("it exists");
                    (object.owner, object.acl) = (owner, acl);
                }
                None => rights.bucket_acl = acl,
            }
        }
    }

    fn compare_acl(&mut self, key: Option<&'static str>) {
        let access = self.some_access(key.map_or("GetBucketAcl", |_| "GetObjectAcl"), key, 30);
        let call = acl_call("GET", key);
        let Some(response) = self.attempt(&[access], call, Refusals::default()) else {
            return;
        };
        let document = Element::parse(&response.body);
        let list = document.child("AccessControlList").into_iter();
        let grants = list.flat_map(|list| list.all("Grant")).map(|grant| {
            let grantee = grant.child("Grantee").expect("a grant has a grantee");
            let party = match grantee.get("URI").and_then(|uri| uri.rsplit('/').next()) {
                Some("AllUsers") => Party::Everyone,
                Some("AuthenticatedUsers") => Party::Signed,
                _ => Party::Account(self.account_of(grantee)),
            };
            (party, grant.text_of("Permission"))
        });
        let found = (self.owner_in(&document), grants.collect());
        assert_eq!(found, self.shared().rights.in_force(key));
    }

    fn some_acl(&mut self, key: Option<&str>) -> Requested {
        if self.random.percent(40) {
            let grantee = if key.is_some() && self.random.percent(50) {
                Host
            } else {
                Guest
            };
            let permissions = ["READ", "READ_ACP", "WRITE_ACP", "FULL_CONTROL"];
            return Requested::Grant(grantee, self.random.pick::<&str>(&permissions));
        }
        let special = key.map_or("public-read-write", |_| OWNER_CONTROLS);
        let canned = [
            "private",
            "public-read",
            "authenticated-read",
            special,
            special,
        ];
        Requested::Canned(self.random.pick::<&str>(&canned))
    }

    fn with_acl(&self, call: Call, requested: Option<Requested>) -> Call {
        match requested {
            None => call,
            Some(Requested::Canned(name)) => call.header("x-amz-acl", name),
            Some(Requested::Grant(grantee, permission)) => {
                let name = format!(
                    "x-amz-grant-{}",
                    permission.to_lowercase().replace('_', "-")
                );
                call.header(
                    &name,
                    &format!("id={}", self.shared().canonical_ids[&grantee]),
                )
            }
        }
    }

    fn refusals_of_acl(&self, acl: &Acl, is_accepted_without_acls: bool) -> Refusals {
        let rights = &self.shared().rights;
        let mut refusals = Refusals::default();
        refusals.add_if(
            !rights.has_acls() && !is_accepted_without_acls,
            ACLS_DISABLED,
        );
        let is_public = acl.iter().any(|(grantee, _)| grantee.is_public());
        refusals.add_if(
            is_public && rights.block.contains("BlockPublicAcls"),
            DENIED,
        );
        refusals
    }

    fn owner_in(&self, parent: &Element) -> Account {
        self.account_of(parent.child("Owner").expect("the owner is named"))
    }

    fn account_of(&self, element: &Element) -> Account {
        let mut known = self.shared().canonical_ids.iter();
        let found = known.find(|(_, id)| *id == element.text_of("ID"));
        *found.expect("it is one of the two accounts").0
    }
}

fn acl_call(method: &str, key: Option<&str>) -> Call {
    let call = key.map_or_else(
        || on_bucket(method),
        |key| Call::object(method, SHARED, key),
    );
    call.flag("acl")
}
