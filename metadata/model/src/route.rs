//! Replication rules whose destination is another bucket. A route is a source bucket with one such
//! destination.
//!
//! A *mirror* is the route that sends an importing bucket's changes back to the import's source. A
//! *receipt* records the state of a version that the destination has acknowledged.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// A bucket that receives replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Destination {
    /// The link to the other store, or `None` for this store.
    pub link: Option<String>,
    /// The bucket's name in that store.
    pub bucket: String,
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.link {
            Some(link) => write!(f, "{link}/{}", self.bucket),
            None => f.write_str(&self.bucket),
        }
    }
}

/// A replication rule whose destination is another bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkRule {
    /// Matches keys with this prefix.
    pub prefix: String,
    /// Objects that have all these tags.
    pub tags: BTreeMap<String, String>,
    /// Delete markers created from this time on are replicated. With `None`, none are. As for
    /// `from_ms`, the time is assigned when the rule is stored.
    pub deletes_from_ms: Option<u64>,
    /// The storage class of replicas.
    pub class: Option<String>,
    /// The time objective, from `ReplicationTime`.
    pub objective_seconds: Option<u64>,
    /// Only versions written from this time on are replicated. With `None`, existing versions are
    /// too. In a new rule the value is a placeholder. When the rule is stored, it gets the start
    /// time of an earlier rule that covered its objects, or else the current time.
    pub from_ms: Option<u64>,
    /// Whether objects with SSE-KMS are skipped.
    pub skips_kms: bool,
    /// Whether objects with SSE-KMS are sent even if they get only SSE-S3 at the destination.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_drop_kms: bool,
    /// Whether the rule is disabled. It then sends nothing, but keeps its start time and the
    /// route's receipts.
    pub is_disabled: bool,
}

impl LinkRule {
    /// Whether the object's `tags` include a tag whose name equals one of the filter's, ignoring
    /// case, but whose value differs. An example is `TEAM=b` for the filter `team=a`. Access
    /// policies ignore the case of tag names, so a Deny statement could match that other value.
    pub fn is_contradicted_by(&self, tags: &BTreeMap<String, String>) -> bool {
        let folded = |name: &str| {
            name.chars()
                .flat_map(char::to_lowercase)
                .collect::<String>()
        };
        self.tags.iter().any(|(name, value)| {
            let mut others = tags.iter().filter(|it| it.1 != value);
            others.any(|it| folded(it.0) == folded(name))
        })
    }

    /// Whether its filter matches an object.
    pub fn selects(&self, key: &[u8], tags: &BTreeMap<String, String>) -> bool {
        key.starts_with(self.prefix.as_bytes())
            && self
                .tags
                .iter()
                .all(|(name, value)| tags.get(name) == Some(value))
    }
}

/// The caller whose permissions a replication or notification rule was checked against.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RuleAuthor {
    /// A root key of the account. Release 0.23.0 also recorded this for a signed-in person.
    Account,
    /// The user with this id.
    User(String),
    /// A session of the role with this id.
    Role(String),
    /// A person who signed in through a provider. Release 0.23.0 can't read this.
    Person(Box<Person>),
}

/// A person who signed in through an OpenID Connect provider or a directory, and saved a rule.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Person {
    /// The provider's id.
    pub provider_id: String,
    /// The claim `sub`.
    pub subject: String,
    /// The person's groups when they signed in.
    pub groups: Vec<String>,
}

/// A bucket's rules for one destination.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutePlan {
    /// The destination.
    pub destination: Destination,
    /// The rules, highest priority first. Empty for the mirror of an import.
    pub rules: Vec<LinkRule>,
    /// For a mirror: changes up to this sequence number are older than the import, and are not
    /// sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after_sequence: Option<u64>,
    /// The author of the rules. `None` for a mirror, and for rules that an older release saved
    /// without checking them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub author: Option<RuleAuthor>,
    /// The client address from which the author saved the rules.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub author_address: Option<IpAddr>,
}

impl RoutePlan {
    /// Whether the route is a mirror, which keeps the current objects of an import's source up to
    /// date.
    pub const fn is_mirror(&self) -> bool {
        self.rules.is_empty()
    }

    /// Whether all its rules are disabled.
    pub fn is_disabled(&self) -> bool {
        !self.is_mirror() && self.enabled_rules().next().is_none()
    }

    /// Whether this plan resubmits `stored` unchanged: it has the same destination, and its enabled
    /// rules equal the first enabled rules of `stored`, ignoring start times. `stored` may have
    /// further rules, because storing a plan can append rules that preserve earlier start times.
    pub fn repeats(&self, stored: &Self) -> bool {
        let without_start_times = |rule: &LinkRule| LinkRule {
            from_ms: rule.from_ms.and(Some(0)),
            deletes_from_ms: rule.deletes_from_ms.and(Some(0)),
            ..rule.clone()
        };
        let mut old = stored.enabled_rules().map(without_start_times);
        self.destination == stored.destination
            && self
                .enabled_rules()
                .all(|it| old.next() == Some(without_start_times(it)))
    }

    /// Returns the date of the oldest versions that any rule sends, or `None` if a rule sends all.
    pub fn earliest_ms(&self) -> Option<u64> {
        self.rules.iter().map(|it| it.from_ms).min().flatten()
    }

    /// Returns the enabled rules.
    pub fn enabled_rules(&self) -> impl Iterator<Item = &LinkRule> {
        self.rules.iter().filter(|it| !it.is_disabled)
    }

    /// Returns the enabled rules whose filters match an object.
    pub fn rules_matching<'p>(
        &'p self,
        key: &[u8],
        tags: &BTreeMap<String, String>,
    ) -> impl Iterator<Item = &'p LinkRule> {
        // A user's or role's permissions were checked only for the filter's tag values. Skip an
        // object that also has such a tag in another letter case with another value, because a Deny
        // on that value might forbid the author to read it.
        let has_iam_author = !matches!(self.author, None | Some(RuleAuthor::Account));
        self.enabled_rules().filter(move |it| {
            it.selects(key, tags) && !(has_iam_author && it.is_contradicted_by(tags))
        })
    }

    /// Whether the prefix of an enabled rule matches the key.
    pub fn covers(&self, key: &[u8]) -> bool {
        self.is_mirror()
            || self
                .enabled_rules()
                .any(|rule| key.starts_with(rule.prefix.as_bytes()))
    }
}
