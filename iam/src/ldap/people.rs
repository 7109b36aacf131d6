//! Finds people and groups on a directory's server, and verifies passwords.

use std::collections::BTreeMap;

use holdfast_metadata::identity::DirectoryPerson;
use ldap3::Scope;
use uuid::Uuid;

use super::entry::{Entry, fill, id_filter, name_tests};
use super::server::{ANY_ENTRY, INVALID_DN, NO_SUCH_OBJECT, REFERRAL, SUCCESS, Server};
use super::{DirectoryError, Result};

const ACTIVE_DIRECTORY_PEOPLE: &str =
    "(&(objectCategory=person)(objectClass=user)(|(sAMAccountName=%s)(userPrincipalName=%s)))";
const PEOPLE: &str = "(uid=%s)";
const ACTIVE_DIRECTORY_MEMBERSHIPS: &str = "(&(objectClass=group)(member=%d))";
const MEMBERSHIPS: &str = "(|(member=%d)(uniqueMember=%d)(memberUid=%s))";
const GROUPS_BY_NAME: &str = "(&(cn=%s)(|(objectClass=group)(objectClass=groupOfNames)\
                              (objectClass=groupOfUniqueNames)(objectClass=posixGroup)))";

/// Maximum number of a person's groups, including nested ones. Each session stores them.
const MAX_GROUPS: usize = 1000;

/// The result codes with which servers refuse a person's bind: constraint violation, no such object,
/// inappropriate authentication, invalid credentials, insufficient access, and unwilling to perform.
const REFUSALS: [u32; 6] = [19, NO_SUCH_OBJECT, 48, 49, 50, 53];

/// The kind of an entry that has policies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Group,
    Person,
}

impl Server {
    /// Returns the person with this name and password. Returns `None` if the name is unknown or
    /// ambiguous, the person is disabled, `may_try` refuses their id, or the password is wrong.
    pub(super) async fn authenticate(
        &self,
        name: &str,
        password: &str,
        now_ms: u64,
        may_try: impl FnOnce(&str) -> bool,
    ) -> Result<Option<DirectoryPerson>> {
        // A server takes a bind with an empty password for an anonymous one, and accepts it.
        if password.is_empty() {
            return Ok(None);
        }
        let filter = fill(self.user_filter(), name, "");
        let found = self.enabled_entry(&filter, now_ms).await?;
        let Some(entry) = found.filter(|it| it.id().is_some_and(|id| may_try(&id))) else {
            // Bind anyway, so that the refusal takes as many round trips as a wrong password.
            let (nobody, base) = (Uuid::new_v4().to_string(), &self.settings.bases[0]);
            self.bind(&format!("cn={nobody},{base}"), &nobody).await?;
            return Ok(None);
        };
        let result = self.bind(&entry.dn, password).await?;
        if REFUSALS.contains(&result.rc) {
            return Ok(None);
        }
        if result.rc != SUCCESS {
            return Err(self.failure(format!("it can't verify passwords: {result}")));
        }
        self.bind_for_searches().await?;
        self.with_groups(entry).await.map(Some)
    }

    /// Returns the person with this id, unless they are deleted, disabled, or no longer match the
    /// bases and the user filter.
    pub(super) async fn person(&self, id: &str, now_ms: u64) -> Result<Option<DirectoryPerson>> {
        let filter = self.with_id(id, &self.everybody());
        match self.enabled_entry(&filter, now_ms).await? {
            Some(entry) => self.with_groups(entry).await.map(Some),
            None => Ok(None),
        }
    }

    /// Checks that the user filter matches somebody, and that disabled accounts can be recognized.
    pub(super) async fn check_user_filter(&self) -> Result<()> {
        let entry = self.any_entry(&self.everybody()).await?;
        match self.hides_state(&entry) {
            true => Err(self.failure(
                "the bind account can't read userAccountControl, which shows who is disabled. Allow that",
            )),
            false => Ok(()),
        }
    }

    /// Returns the ids of the groups or people that have this name or DN, within their bases.
    pub(super) async fn ids_of(&self, kind: Kind, name: &str) -> Result<Vec<String>> {
        let (bases, by_name, any) = match kind {
            Kind::Group => (self.group_bases(), GROUPS_BY_NAME, ANY_ENTRY.to_owned()),
            Kind::Person => (
                &self.settings.bases[..],
                self.user_filter(),
                self.everybody(),
            ),
        };
        let mut filter = fill(by_name, name, "");
        if name.contains('=') {
            let (entries, result) = self.search(name, Scope::Base, ANY_ENTRY, 1).await?;
            if ![NO_SUCH_OBJECT, INVALID_DN, REFERRAL].contains(&result.rc) {
                self.check_search(name, &result)?;
            }
            if let Some(entry) = entries.first() {
                filter = self.with_id(&self.id_of(entry)?, &any);
            }
        }
        let entries = self.search_all(bases, &filter).await?;
        entries.iter().map(|it| self.id_of(it)).collect()
    }

    async fn enabled_entry(&self, filter: &str, now_ms: u64) -> Result<Option<Entry>> {
        let mut entries = self.search_all(&self.settings.bases, filter).await?;
        Ok(entries
            .pop()
            .filter(|it| entries.is_empty() && !it.is_disabled(now_ms) && !self.hides_state(it)))
    }

    fn hides_state(&self, entry: &Entry) -> bool {
        self.is_active_directory && entry.number("userAccountControl").is_none()
    }

    /// Reads a person's groups. With the default filter, each further search finds the groups of the
    /// previous level. An operator's filter is applied once, as in MinIO.
    async fn with_groups(&self, entry: Entry) -> Result<DirectoryPerson> {
        let (name, is_nested) = (
            entry.name(self.user_filter()),
            self.settings.group_filter.is_none(),
        );
        let mut tests = vec![fill(self.group_filter(), &name, &entry.dn)];
        tests.extend(entry.primary_group_filter().filter(|_| is_nested));
        let mut groups = BTreeMap::new();
        while !tests.is_empty() {
            let filter = format!("(|{})", std::mem::take(&mut tests).concat());
            for group in self.search_all(self.group_bases(), &filter).await? {
                let is_new = groups
                    .insert(self.id_of(&group)?, group.dn.clone())
                    .is_none();
                if is_new && is_nested {
                    tests.push(fill(self.group_filter(), &group.dn, &group.dn));
                }
            }
            if groups.len() > MAX_GROUPS {
                let cause = format!("the limit is {MAX_GROUPS} groups");
                return Err(DirectoryError::TooManyEntries(cause));
            }
        }
        Ok(DirectoryPerson {
            id: self.id_of(&entry)?,
            name,
            dn: entry.dn,
            groups,
        })
    }

    pub(super) fn name_attributes(&self) -> Vec<String> {
        let tests = name_tests(self.user_filter());
        tests.map(|it| it.0.to_owned()).collect()
    }

    fn with_id(&self, id: &str, filter: &str) -> String {
        format!("(&{}{filter})", id_filter(id, self.is_active_directory))
    }

    fn everybody(&self) -> String {
        self.user_filter().replace("%s", "*")
    }

    fn user_filter(&self) -> &str {
        match &self.settings.user_filter {
            Some(filter) => filter,
            None if self.is_active_directory => ACTIVE_DIRECTORY_PEOPLE,
            None => PEOPLE,
        }
    }

    fn group_filter(&self) -> &str {
        match &self.settings.group_filter {
            Some(filter) => filter,
            None if self.is_active_directory => ACTIVE_DIRECTORY_MEMBERSHIPS,
            None => MEMBERSHIPS,
        }
    }

    fn group_bases(&self) -> &[String] {
        match self.settings.group_bases.is_empty() {
            true => &self.settings.bases,
            false => &self.settings.group_bases,
        }
    }
}
