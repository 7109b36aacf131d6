//! The reference for authorization: the access settings of one bucket, and who may do what with it.
//!
//! It follows "How Amazon S3 authorizes a request" in the S3 User Guide and shares no code with
//! `holdfast_identity`. Policies are small structures here, so nothing is parsed.

use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Account {
    /// Owns the bucket.
    Host,
    /// The cluster's first account, which has no special rights in the bucket.
    Guest,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Caller {
    Anonymous,
    Root(Account),
    User(Account, &'static str),
}

impl Caller {
    pub(crate) const fn account(self) -> Option<Account> {
        match self {
            Self::Anonymous => None,
            Self::Root(account) | Self::User(account, _) => Some(account),
        }
    }
}

/// The principal of a statement or the grantee of a grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Party {
    Everyone,
    /// Any authenticated caller. In ACLs only.
    Signed,
    Account(Account),
    /// In policies only.
    User(Caller),
}

impl Party {
    fn includes(self, caller: Caller) -> bool {
        match self {
            Self::Everyone => true,
            Self::Signed => caller != Caller::Anonymous,
            Self::Account(account) => caller.account() == Some(account),
            Self::User(user) => caller == user,
        }
    }

    pub(crate) const fn is_public(self) -> bool {
        matches!(self, Self::Everyone | Self::Signed)
    }
}

/// A statement about the bucket and some of its keys.
#[derive(Debug, Clone)]
pub(crate) struct Statement {
    pub(crate) allows: bool,
    /// In a user's policy, that user.
    pub(crate) principal: Party,
    /// Patterns without `s3:`. All patterns have at most one `*`.
    pub(crate) actions: Vec<&'static str>,
    pub(crate) keys: &'static str,
    /// Whether it applies only with the known referer, or only without it.
    pub(crate) with_referer: Option<bool>,
}

impl Statement {
    fn applies(&self, access: &Access) -> bool {
        self.principal.includes(access.caller)
            && self.actions.iter().any(|it| matches(it, access.action))
            && access.key.is_none_or(|key| matches(self.keys, key))
            && self.with_referer.is_none_or(|it| it == access.has_referer)
    }
}

fn matches(pattern: &str, text: &str) -> bool {
    match pattern.split_once('*') {
        Some((start, end)) => text.strip_prefix(start).is_some_and(|it| it.ends_with(end)),
        None => pattern == text,
    }
}

/// Grantees and permissions, in AWS's spelling.
pub(crate) type Acl = BTreeSet<(Party, &'static str)>;

pub(crate) fn private(owner: Account) -> Acl {
    Acl::from([(Party::Account(owner), "FULL_CONTROL")])
}

#[derive(Debug, Clone)]
pub(crate) struct Object {
    pub(crate) owner: Account,
    pub(crate) acl: Acl,
    pub(crate) body: Vec<u8>,
}

/// One action of a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Access {
    pub(crate) caller: Caller,
    pub(crate) action: &'static str,
    pub(crate) key: Option<&'static str>,
    pub(crate) has_referer: bool,
    /// Whether the request creates the object.
    pub(crate) is_upload: bool,
}

pub(crate) const ENFORCED: &str = "BucketOwnerEnforced";
pub(crate) const SWITCHES: [&str; 4] = [
    "BlockPublicAcls",
    "IgnorePublicAcls",
    "BlockPublicPolicy",
    "RestrictPublicBuckets",
];

/// Everything that decides a request.
#[derive(Debug)]
pub(crate) struct Rights {
    /// `None` if the ownership controls were deleted, which acts as `ObjectWriter`.
    pub(crate) ownership: Option<&'static str>,
    /// The enabled settings of the public access block.
    pub(crate) block: BTreeSet<&'static str>,
    pub(crate) bucket_policy: Vec<Statement>,
    pub(crate) user_policies: BTreeMap<Caller, Vec<Statement>>,
    pub(crate) bucket_acl: Acl,
    pub(crate) objects: BTreeMap<&'static str, Object>,
}

impl Rights {
    /// A new bucket.
    pub(crate) fn new() -> Self {
        Self {
            ownership: Some(ENFORCED),
            block: SWITCHES.into(),
            bucket_policy: Vec::new(),
            user_policies: BTreeMap::new(),
            bucket_acl: private(Account::Host),
            objects: BTreeMap::new(),
        }
    }

    pub(crate) fn has_acls(&self) -> bool {
        self.ownership != Some(ENFORCED)
    }

    /// Returns the effective owner and grants of an object, or of the bucket if `key` is `None`.
    pub(crate) fn in_force(&self, key: Option<&str>) -> (Account, Acl) {
        let (owner, mut acl) = match key.map(|key| self.objects.get(key)) {
            None if self.has_acls() => (Account::Host, self.bucket_acl.clone()),
            Some(Some(object)) if self.has_acls() => (object.owner, object.acl.clone()),
            _ => (Account::Host, private(Account::Host)),
        };
        if self.block.contains("IgnorePublicAcls") {
            acl.retain(|(grantee, _)| !grantee.is_public());
        }
        (owner, acl)
    }

    pub(crate) fn allows(&self, access: &Access) -> bool {
        let caller = access.caller;
        if access.action.ends_with("BucketPolicy") {
            if caller == Caller::Root(Account::Host) {
                return true;
            }
            if caller.account() != Some(Account::Host) {
                return false;
            }
        }
        let own = self.user_policies.get(&caller).into_iter().flatten();
        let own: Vec<_> = own.filter(|it| it.applies(access)).collect();
        let of_bucket = self.bucket_policy.iter();
        let of_bucket: Vec<_> = of_bucket.filter(|it| it.applies(access)).collect();
        if own.iter().chain(&of_bucket).any(|it| !it.allows) {
            return false;
        }

        let (key, permission) = match access.action {
            "PutObjectAcl" if access.is_upload => (None, "WRITE"),
            "GetObject" => (access.key, "READ"),
            "GetObjectAcl" => (access.key, "READ_ACP"),
            "PutObjectAcl" => (access.key, "WRITE_ACP"),
            "ListBucket" => (None, "READ"),
            "PutObject" | "DeleteObject" => (None, "WRITE"),
            "GetBucketAcl" => (None, "READ_ACP"),
            "PutBucketAcl" => (None, "WRITE_ACP"),
            _ => (None, ""),
        };
        let (owner, acl) = self.in_force(key);
        // The parties that include the caller and to which the owner gives this right.
        let mut granted: Vec<Party> = acl
            .into_iter()
            .filter(|(_, has)| !permission.is_empty() && [permission, "FULL_CONTROL"].contains(has))
            .map(|(grantee, _)| grantee)
            .filter(|grantee| grantee.includes(caller))
            .collect();
        let is_restricted = self.block.contains("RestrictPublicBuckets")
            && is_public(&self.bucket_policy)
            && caller.account() != Some(Account::Host);
        if owner == Account::Host && !is_restricted {
            granted.extend(of_bucket.iter().map(|it| it.principal));
        }

        let by_own_account = matches!(caller, Caller::Root(_)) || !own.is_empty();
        match caller.account() {
            None => !granted.is_empty(),
            // A grant to an account reaches its users only through their own policies.
            Some(account) if account == owner => {
                by_own_account || granted.iter().any(|it| *it != Party::Account(account))
            }
            Some(_) => by_own_account && !granted.is_empty(),
        }
    }
}

pub(crate) fn is_public(policy: &[Statement]) -> bool {
    policy
        .iter()
        .any(|it| it.allows && it.principal.is_public())
}
