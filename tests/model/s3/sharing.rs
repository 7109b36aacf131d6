//! Steps on a bucket that two accounts, their users and anonymous clients share: its callers, and
//! changes of policies, ownership and the public access block.
//!
//! [`Rights`] decides every request. The bucket is separate from the others, in which the root may
//! do everything. Its objects are tiny, so these steps are cheaper than the average step.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::rights::Account::{Guest, Host};
use super::rights::{
    Access, Account, Caller, ENFORCED, Party, Rights, SWITCHES, Statement, is_public,
};
use crate::outcome::Refusals;
use crate::run::Run;
use crate::support::client::{Call, Client};
use crate::support::http::Response;
use crate::support::iam::policy_document;
use crate::support::xml::Element;

/// The bucket's name.
pub(crate) const SHARED: &str = "shared";
pub(crate) const DENIED: (u16, &str) = (403, "AccessDenied");

const REFERER: &str = "a-known-page";
const USERS: [Caller; 3] = [
    Caller::User(Host, "ann"),
    Caller::User(Host, "bob"),
    Caller::User(Guest, "cat"),
];
const ACTIONS: [&str; 10] = [
    "*",
    "*",
    "Get*",
    "Put*",
    "*Object",
    "*Acl",
    "GetObject",
    "PutObject",
    "DeleteObject",
    "ListBucket",
];

/// The reference for the bucket, and the keys and names that the server generated.
pub(crate) struct Sharing {
    pub(crate) rights: Rights,
    pub(crate) canonical_ids: BTreeMap<Account, String>,
    pub(super) clients: BTreeMap<Caller, Client>,
    arns: BTreeMap<Party, String>,
    /// The text of the bucket's policy.
    policy_text: Option<String>,
}

impl Run {
    /// Two changes of rights, then requests of several callers.
    pub(crate) fn share(&mut self) {
        if self.sharing.is_none() {
            self.sharing = Some(self.begin_sharing());
        }
        for _ in 0..2 {
            match self.random.below(10) {
                0..3 => self.change_bucket_policy(),
                3..5 => self.change_user_policy(),
                5 => self.change_ownership(),
                6 | 7 => self.change_block(),
                _ => self.change_acl(None),
            }
        }
        for _ in 0..6 {
            self.shared_request();
        }
    }

    fn begin_sharing(&self) -> Sharing {
        let host = self.server.create_account("host");
        host.create_bucket(SHARED);
        let roots = BTreeMap::from([(Host, host), (Guest, self.client.clone())]);
        let mut sharing = Sharing {
            rights: Rights::new(),
            canonical_ids: BTreeMap::new(),
            clients: BTreeMap::from([(Caller::Anonymous, self.client.anonymous())]),
            arns: BTreeMap::from([(Party::Everyone, "*".to_owned())]),
            policy_text: None,
        };
        for caller in USERS {
            let (account, name) = account_and_name(caller);
            let user = roots[&account].create_user(name);
            sharing
                .arns
                .insert(Party::Account(account), user.account_arn());
            sharing.arns.insert(Party::User(caller), user.arn);
            sharing.clients.insert(caller, user.client);
        }
        for (account, root) in roots {
            sharing.canonical_ids.insert(account, root.canonical_id());
            sharing.clients.insert(Caller::Root(account), root);
        }
        sharing
    }

    pub(crate) fn delete_shared_bucket(&mut self) {
        let Some(sharing) = self.sharing.take() else {
            return;
        };
        let owner = &sharing.clients[&Caller::Root(Host)];
        owner.expect(204, &on_bucket("DELETE").flag("policy"));
        for key in sharing.rights.objects.keys() {
            owner.expect(204, &Call::object("DELETE", SHARED, key));
        }
        owner.expect(204, &on_bucket("DELETE"));
    }

    pub(crate) const fn shared(&self) -> &Sharing {
        self.sharing.as_ref().expect("sharing has begun")
    }

    pub(crate) const fn shared_mut(&mut self) -> &mut Sharing {
        self.sharing.as_mut().expect("sharing has begun")
    }

    /// An action by any caller, or by the owner's root in `percent_by_owner` of the cases.
    pub(crate) fn some_access(
        &mut self,
        action: &'static str,
        key: Option<&'static str>,
        percent_by_owner: u64,
    ) -> Access {
        let callers: Vec<Caller> = self.shared().clients.keys().copied().collect();
        let caller = match self.random.percent(percent_by_owner) {
            true => Caller::Root(Host),
            false => *self.random.pick(&callers),
        };
        Access {
            caller,
            action,
            key,
            has_referer: self.random.percent(50),
            is_upload: false,
        }
    }

    /// Sends a request as the caller of `access`. Returns `None` if it failed because of a drive
    /// fault.
    pub(crate) fn send_as(&mut self, access: &Access, call: Call) -> Option<Response> {
        let call = match access.has_referer {
            true => call.header("referer", REFERER),
            false => call,
        };
        self.note(format!("as {:?}:", access.caller));
        let client = self.shared().clients[&access.caller].clone();
        let response = self.call_as(&client, &call);
        self.unless_excused(response)
    }

    /// Sends a request that needs all of `needs`, and returns the response if it succeeded.
    /// `refusals` count only for a request that is allowed, since rights are checked first.
    pub(crate) fn attempt(
        &mut self,
        needs: &[Access],
        call: Call,
        mut refusals: Refusals,
    ) -> Option<Response> {
        if !needs.iter().all(|need| self.shared().rights.allows(need)) {
            refusals = Refusals::default();
            refusals.add(DENIED);
        }
        let response = self.send_as(&needs[0], call)?;
        refusals.done(&response).then_some(response)
    }

    fn some_statements(&mut self, principals: &[Party]) -> Vec<Statement> {
        let count = self.random.below(4);
        let statement = |_| Statement {
            allows: self.random.percent(80),
            principal: *self.random.pick(principals),
            actions: vec![*self.random.pick(&ACTIONS), *self.random.pick(&ACTIONS)],
            keys: self.random.pick::<&str>(&["*", "*", "a/*", "*/1", "c"]),
            with_referer: *self.random.pick(&[None, None, Some(true), Some(false)]),
        };
        (0..count).map(statement).collect()
    }

    fn change_bucket_policy(&mut self) {
        let mut principals: Vec<Party> = self.shared().arns.keys().copied().collect();
        principals.extend([Party::Everyone, Party::Account(Guest)]);
        let statements = self.some_statements(&principals);
        let with_principal = |statement: &Statement| {
            let mut value = statement_json(statement);
            value["Principal"] = json!({"AWS": self.shared().arns[&statement.principal]});
            value
        };
        let values: Vec<Value> = statements.iter().map(with_principal).collect();
        let text = (!values.is_empty()).then(|| policy_document(&values));
        let mut refusals = Refusals::default();
        let is_blocked = self.shared().rights.block.contains("BlockPublicPolicy");
        refusals.add_if(is_blocked && is_public(&statements), DENIED);
        let action = if text.is_some() {
            "PutBucketPolicy"
        } else {
            "DeleteBucketPolicy"
        };
        if self.change_setting(action, "policy", text.as_deref(), refusals) {
            self.shared_mut().rights.bucket_policy = statements;
            self.shared_mut().policy_text = text;
        }
    }

    pub(super) fn change_user_policy(&mut self) {
        let user = *self.random.pick(&USERS);
        let statements = self.some_statements(&[Party::User(user)]);
        let values: Vec<Value> = statements.iter().map(statement_json).collect();
        let (account, name) = account_and_name(user);
        self.note(format!("policy of {name}: {statements:?}"));
        let sharing = self.shared_mut();
        let root = &sharing.clients[&Caller::Root(account)];
        let old = sharing.rights.user_policies.insert(user, statements);
        if !values.is_empty() {
            root.put_user_policy(name, &values);
        } else if old.is_some_and(|old| !old.is_empty()) {
            root.delete_user_policy(name);
        }
    }

    fn change_ownership(&mut self) {
        let all = [
            Some(ENFORCED),
            Some("BucketOwnerPreferred"),
            Some("ObjectWriter"),
            None,
        ];
        let ownership = *self.random.pick(&all);
        let document = ownership.map(|it| {
            format!("<OwnershipControls><Rule><ObjectOwnership>{it}</ObjectOwnership></Rule></OwnershipControls>")
        });
        let mut grantees = self.shared().rights.bucket_acl.iter();
        let grants_to_others = grantees.any(|(grantee, _)| *grantee != Party::Account(Host));
        let mut refusals = Refusals::default();
        let conflicts = ownership == Some(ENFORCED) && grants_to_others;
        refusals.add_if(conflicts, (400, "InvalidBucketAclWithObjectOwnership"));
        let action = "PutBucketOwnershipControls";
        if self.change_setting(action, "ownershipControls", document.as_deref(), refusals) {
            self.shared_mut().rights.ownership = ownership;
        }
    }

    fn change_block(&mut self) {
        let on: Vec<&str> = SWITCHES
            .into_iter()
            .filter(|_| self.random.percent(20))
            .collect();
        let switches = SWITCHES.map(|name| format!("<{name}>{}</{name}>", on.contains(&name)));
        let root = "PublicAccessBlockConfiguration";
        let document = (!on.is_empty()).then(|| format!("<{root}>{}</{root}>", switches.concat()));
        let (action, word) = ("PutBucketPublicAccessBlock", "publicAccessBlock");
        if self.change_setting(action, word, document.as_deref(), Refusals::default()) {
            self.shared_mut().rights.block = on.into_iter().collect();
        }
    }

    /// Puts a document, or deletes the setting if there is none. Returns whether that succeeded.
    fn change_setting(
        &mut self,
        action: &'static str,
        word: &str,
        document: Option<&str>,
        refusals: Refusals,
    ) -> bool {
        let access = self.some_access(action, None, 80);
        self.note(document.unwrap_or("no document"));
        let call = match document {
            Some(document) => on_bucket("PUT").body(document.as_bytes()),
            None => on_bucket("DELETE"),
        };
        self.attempt(&[access], call.flag(word), refusals).is_some()
    }

    /// Reads the bucket's policy back, or its status.
    pub(crate) fn compare_bucket_policy(&mut self) {
        let both = [
            ("GetBucketPolicy", "policy"),
            ("GetBucketPolicyStatus", "policyStatus"),
        ];
        let (action, word) = *self.random.pick(&both);
        let access = self.some_access(action, None, 50);
        let mut refusals = Refusals::default();
        let is_absent = self.shared().policy_text.is_none();
        refusals.add_if(is_absent, (404, "NoSuchBucketPolicy"));
        let Some(response) = self.attempt(&[access], on_bucket("GET").flag(word), refusals) else {
            return;
        };
        let sharing = self.shared();
        if word == "policy" {
            assert_eq!(String::from_utf8(response.body).ok(), sharing.policy_text);
        } else {
            let expected = is_public(&sharing.rights.bucket_policy).to_string();
            assert_eq!(Element::parse(&response.body).text_of("IsPublic"), expected);
        }
    }
}

pub(crate) fn on_bucket(method: &str) -> Call {
    Call::new(method, &format!("/{SHARED}"))
}

fn account_and_name(user: Caller) -> (Account, &'static str) {
    match user {
        Caller::User(account, name) => (account, name),
        other => panic!("{other:?} is not a user"),
    }
}

/// A statement without its principal.
fn statement_json(statement: &Statement) -> Value {
    let bucket = format!("arn:aws:s3:::{SHARED}");
    let actions: Vec<String> = statement
        .actions
        .iter()
        .map(|it| format!("s3:{it}"))
        .collect();
    let mut value = json!({
        "Effect": if statement.allows { "Allow" } else { "Deny" },
        "Action": actions,
        "Resource": [format!("{bucket}/{}", statement.keys), bucket],
    });
    if let Some(with_referer) = statement.with_referer {
        let operator = if with_referer {
            "StringEquals"
        } else {
            "StringNotEquals"
        };
        value["Condition"] = json!({operator: {"aws:Referer": REFERER}});
    }
    value
}
