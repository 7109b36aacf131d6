//! Storage policies, which decide how new objects are stored according to their bucket or storage
//! class, key and size.
//!
//! A policy has one default layout, with an exception for small blobs. Up to [`Policy::MAX_RULES`]
//! rules override it for certain keys and sizes, and the first matching rule applies. Sizes refer
//! to a blob, which is a whole PUT or one part of a multipart upload. A write uses the policy as it
//! was when the write read it. Existing data is unchanged until a re-encode converts it.

use std::fmt;
use std::str::FromStr;

use holdfast_types::{DriveClass, FailureDomain, Layout, Pool, Region, Scheme, SizeRule};
use serde::{Deserialize, Serialize};

use crate::regions::{DemandRule, ObjectFilter};

/// A storage policy for new objects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// The policy's name, which is also usable as a storage class and a LocationConstraint.
    pub name: String,
    /// The default layout, and the exception for small blobs.
    pub rule: SizeRule,
    /// The drive class for the policy's blobs, unless a rule or a region specifies another.
    #[serde(default, skip_serializing_if = "DriveClass::is_default")]
    pub class: DriveClass,
    /// The failure domain whose loss an acknowledged write must survive.
    pub protect: FailureDomain,
    /// A counter that increases with each change.
    pub generation: u64,
    /// Overrides for certain keys and sizes. The first rule that matches a blob applies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rules: Vec<PolicyRule>,
    /// Number of fragments that must be durable before a write in the policy's default layout is
    /// acknowledged. `None` means `k + ceil(m / 2)`, which all other layouts always use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quorum: Option<u8>,
    /// Regions that get a copy of the data, wherever it was written.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub regions: Vec<PolicyRegion>,
    /// How many of those regions must have the data before a write is acknowledged.
    #[serde(default, skip_serializing_if = "CommitMode::is_async")]
    pub commit: CommitMode,
    /// Only objects that match one of these filters are copied to the regions. If empty, all
    /// objects are.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub filters: Vec<ObjectFilter>,
    /// The recovery point objective: how soon after its write an object should be in the regions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub objective_seconds: Option<u64>,
    /// Regions that get copies of the objects that are often read there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub on_demand: Vec<DemandRule>,
}

/// How many other regions must have the data before a write is acknowledged. Ordered from weakest
/// to strongest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CommitMode {
    /// None. The other regions get the data afterwards.
    #[default]
    Async,
    /// This many of the policy's regions.
    SemiSync(u8),
    /// All of the policy's regions.
    Sync,
}

impl CommitMode {
    // `serde` passes the value by reference.
    #[allow(clippy::trivially_copy_pass_by_ref)]
    fn is_async(&self) -> bool {
        *self == Self::Async
    }
}

impl fmt::Display for CommitMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Async => f.write_str("async"),
            Self::SemiSync(regions) => write!(f, "semi-sync:{regions}"),
            Self::Sync => f.write_str("sync"),
        }
    }
}

impl FromStr for CommitMode {
    type Err = PolicyError;

    fn from_str(text: &str) -> Result<Self, PolicyError> {
        match (text, text.strip_prefix("semi-sync:")) {
            ("async", _) => Ok(Self::Async),
            ("sync", _) => Ok(Self::Sync),
            (_, Some(regions)) => regions
                .parse()
                .map(Self::SemiSync)
                .map_err(|_| PolicyError::Commit),
            _ => Err(PolicyError::Commit),
        }
    }
}

/// A region that gets copies of a policy's objects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyRegion {
    /// The region.
    pub region: Region,
    /// The layout in this region, if it differs from the policy's. Small objects are still stored
    /// as full copies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub layout: Option<Layout>,
    /// The drive class of all blobs in this region, overriding those of the policy and its rules.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class: Option<DriveClass>,
}

/// A rule that stores some blobs in another layout or on another drive class.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PolicyRule {
    /// Matches keys with this prefix. An empty prefix matches all keys.
    #[serde(default)]
    pub prefix: String,
    /// Matches blobs of at least this many bytes.
    #[serde(default)]
    pub at_least_bytes: u64,
    /// Matches blobs of fewer bytes than this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub below_bytes: Option<u64>,
    /// The layout of matching blobs. The policy's threshold for small blobs still applies: with an
    /// erasure layout, they are stored as `copies(m + 1)`.
    pub layout: Layout,
    /// The drive class of matching blobs, if it differs from the policy's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class: Option<DriveClass>,
}

/// The outcome of deleting a policy: whether anything still uses it, which prevents the deletion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PolicyUse {
    /// The policy was unused, and has been deleted.
    None,
    /// Buckets use the policy. The value names one of them.
    Bucket(String),
    /// Open uploads have the policy as their storage class.
    Upload,
}

/// Why a policy is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PolicyError {
    /// The name is invalid.
    #[error(
        "a policy name has 1 to 32 characters from a-z, 0-9 and `-`, begins with a letter, and \
         is not `standard`"
    )]
    Name,
    /// The write quorum is too low to be safe, or too high to be met.
    #[error("the write quorum of {layout} must be {least} to {most}, not {found}")]
    Quorum {
        /// The policy's layout.
        layout: Layout,
        /// The minimum: one more than is needed to read the blob, if the layout has parity.
        least: u8,
        /// The maximum: all fragments.
        most: u8,
        /// The requested quorum.
        found: u8,
    },
    /// There are too many rules or filters. Each write has to scan them.
    #[error(
        "a policy can have at most {} rules and as many filters",
        Policy::MAX_RULES
    )]
    TooManyRules,
    /// A prefix is longer than any key.
    #[error("a rule's prefix has at most {} bytes", Policy::MAX_PREFIX_LEN)]
    Prefix,
    /// A size range is empty.
    #[error("a rule for sizes from {at_least} to below {below} matches no object")]
    NoSize {
        /// The lower bound.
        at_least: u64,
        /// The upper bound.
        below: u64,
    },
    /// The threshold for small blobs is too high.
    #[error(
        "the small-object threshold can be at most {} bytes: use a rule with sizes instead",
        Policy::MAX_SMALL_BYTES
    )]
    Small,
    /// The commit mode is unknown, or no write could satisfy it.
    #[error(
        "the commit mode must be `async`, `sync` or `semi-sync:N`. The last two need region \
         copies (--region-copy), and N must be less than the number of those regions"
    )]
    Commit,
    /// Filters or an objective are set, but there are no regions to copy to.
    #[error("replication filters and an objective need regions to copy to (--region-copy)")]
    NoRegions,
    /// A rule for copies on demand could never make a copy.
    #[error(
        "copies on demand need 1 to {} reads, or `never`, and a budget of more than 0 bytes",
        DemandRule::MAX_READS
    )]
    OnDemand,
    /// A region is listed twice.
    #[error("region {0} is named twice")]
    RegionTwice(Region),
    /// The number of copies of small blobs is zero or too high.
    #[error(
        "the number of copies of small objects must be 1 to {}",
        Layout::MAX_COPIES
    )]
    SmallCopies,
}

impl Policy {
    /// Maximum number of rules.
    pub const MAX_RULES: usize = 32;
    /// Maximum length of a name, in bytes.
    pub const MAX_NAME_LEN: usize = 32;
    /// Maximum length of a rule's prefix in bytes, which equals the maximum key length.
    pub const MAX_PREFIX_LEN: usize = 1024;
    /// Maximum threshold for small blobs, because each copy is held in memory as one block.
    pub const MAX_SMALL_BYTES: u64 = 4 << 20;

    /// Creates a policy with one layout and no rules or regions.
    pub const fn new(name: String, rule: SizeRule, protect: FailureDomain) -> Self {
        Self {
            name,
            rule,
            class: DriveClass::DEFAULT,
            protect,
            generation: 1,
            rules: Vec::new(),
            quorum: None,
            regions: Vec::new(),
            commit: CommitMode::Async,
            filters: Vec::new(),
            objective_seconds: None,
            on_demand: Vec::new(),
        }
    }

    /// Validates a policy that an operator supplied.
    ///
    /// # Errors
    /// The first problem found. Layouts are validated when they are parsed.
    pub fn check(&self) -> Result<(), PolicyError> {
        let name = self.name.as_bytes();
        let plain = |b: &u8| b.is_ascii_lowercase() || b.is_ascii_digit() || *b == b'-';
        if !name.first().is_some_and(u8::is_ascii_lowercase)
            || name.len() > Self::MAX_NAME_LEN
            || !name.iter().all(plain)
            || self.name == "standard"
        {
            return Err(PolicyError::Name);
        }
        if let Some(found) = self.quorum {
            check_quorum(self.rule.layout, found)?;
        }
        if self.rules.len().max(self.filters.len()) > Self::MAX_RULES {
            return Err(PolicyError::TooManyRules);
        }
        if self.rule.copies_up_to_bytes > Self::MAX_SMALL_BYTES {
            return Err(PolicyError::Small);
        }
        if let Some(copies) = self.rule.small_copies
            && !(1..=Layout::MAX_COPIES).contains(&copies)
        {
            return Err(PolicyError::SmallCopies);
        }
        for (at, named) in self.regions.iter().enumerate() {
            if self.regions[..at]
                .iter()
                .any(|it| it.region == named.region)
            {
                return Err(PolicyError::RegionTwice(named.region.clone()));
            }
        }
        for (at, rule) in self.on_demand.iter().enumerate() {
            if rule.reads > DemandRule::MAX_READS || rule.budget_bytes == 0 {
                return Err(PolicyError::OnDemand);
            }
            if self.on_demand[..at]
                .iter()
                .any(|it| it.region == rule.region)
            {
                return Err(PolicyError::RegionTwice(rule.region.clone()));
            }
        }
        match self.commit {
            CommitMode::SemiSync(regions)
                if !(1..self.regions.len()).contains(&usize::from(regions)) =>
            {
                return Err(PolicyError::Commit);
            }
            CommitMode::Sync if self.regions.is_empty() => return Err(PolicyError::Commit),
            _ => {}
        }
        if self.regions.is_empty() && (!self.filters.is_empty() || self.objective_seconds.is_some())
        {
            return Err(PolicyError::NoRegions);
        }
        for filter in &self.filters {
            check_selection(&filter.prefix, filter.at_least_bytes, filter.below_bytes)?;
        }
        let mut rules = self.rules.iter();
        rules.try_for_each(|rule| {
            check_selection(&rule.prefix, rule.at_least_bytes, rule.below_bytes)
        })
    }

    /// Removes the rules whose prefix does not match `key`.
    #[must_use]
    pub fn for_key(mut self, key: &[u8]) -> Self {
        self.rules
            .retain(|rule| key.starts_with(rule.prefix.as_bytes()));
        self
    }

    /// Whether the same rules apply to both keys.
    pub fn has_same_rules_for(&self, key: &[u8], other: &[u8]) -> bool {
        let mut prefixes = self.rules.iter().map(|rule| rule.prefix.as_bytes());
        prefixes.all(|prefix| key.starts_with(prefix) == other.starts_with(prefix))
    }

    /// Whether the policy copies objects to this region.
    pub fn names(&self, region: &Region) -> bool {
        self.regions.iter().any(|named| named.region == *region)
    }

    /// Returns the regions that get full copies, then those that get copies on demand. A region may
    /// appear in both.
    pub fn copy_regions(&self) -> impl Iterator<Item = &Region> {
        let full = self.regions.iter().map(|named| &named.region);
        full.chain(self.on_demand.iter().map(|rule| &rule.region))
    }

    /// Returns the rule for copies on demand in a region.
    pub fn demand_in(&self, region: &Region) -> Option<&DemandRule> {
        self.on_demand.iter().find(|rule| rule.region == *region)
    }

    /// Whether the policy specifies a drive class anywhere.
    pub fn has_drive_class(&self) -> bool {
        !self.class.is_default()
            || self.rules.iter().any(|rule| rule.class.is_some())
            || self.regions.iter().any(|named| named.class.is_some())
    }

    /// Returns the scheme (layout, drives and write quorum) for a blob of `len` bytes in a region.
    /// All rules are assumed to match the key, so call [`Policy::for_key`] first.
    pub fn scheme_in(&self, region: &Region, len: u64) -> Scheme {
        let fits = |rule: &&PolicyRule| {
            len >= rule.at_least_bytes && rule.below_bytes.is_none_or(|below| len < below)
        };
        self.scheme_by(self.rules.iter().find(fits), region, len)
    }

    /// Returns the distinct schemes that blobs may have in a region. The first is that of large
    /// blobs that match no rule.
    pub fn schemes_in(&self, region: &Region) -> Vec<Scheme> {
        let mut all = Vec::new();
        for rule in std::iter::once(None).chain(self.rules.iter().map(Some)) {
            for scheme in self.schemes_by(rule, region) {
                if !all.contains(&scheme) {
                    all.push(scheme);
                }
            }
        }
        all
    }

    /// Returns the schemes for the large and the small blobs of a rule, or of no rule. The two may
    /// be equal.
    pub fn schemes_by(&self, rule: Option<&PolicyRule>, region: &Region) -> [Scheme; 2] {
        let shortest = rule.map_or(0, |rule| rule.at_least_bytes).max(1);
        [u64::MAX, shortest].map(|len| self.scheme_by(rule, region, len))
    }

    fn scheme_by(&self, rule: Option<&PolicyRule>, region: &Region, len: u64) -> Scheme {
        let region_entry = self.regions.iter().find(|it| it.region == *region);
        let layout_override = region_entry
            .and_then(|it| it.layout)
            .or(rule.map(|it| it.layout));
        let sizes = layout_override.map_or(self.rule, |layout| SizeRule {
            layout,
            small_copies: None,
            ..self.rule
        });
        let layout = sizes.layout_for(len);
        let class = region_entry.and_then(|it| it.class.as_ref());
        let class = class.or(rule.and_then(|it| it.class.as_ref()));
        Scheme {
            pool: Pool {
                region: region.clone(),
                class: class.unwrap_or(&self.class).clone(),
            },
            layout,
            protect: self.protect,
            quorum: self.quorum.filter(|_| layout == self.rule.layout),
        }
    }
}

/// Rejects a prefix or size range that no object can match.
const fn check_selection(
    prefix: &str,
    at_least: u64,
    below: Option<u64>,
) -> Result<(), PolicyError> {
    if prefix.len() > Policy::MAX_PREFIX_LEN {
        return Err(PolicyError::Prefix);
    }
    match below {
        Some(below) if below <= at_least => Err(PolicyError::NoSize { at_least, below }),
        _ => Ok(()),
    }
}

/// Validates a write quorum. Below `k + 1`, a single failure could destroy an acknowledged write.
fn check_quorum(layout: Layout, found: u8) -> Result<(), PolicyError> {
    let min = layout.k() + u8::from(layout.m() > 0);
    let max = layout.width();
    if (min..=max).contains(&found) {
        Ok(())
    } else {
        Err(PolicyError::Quorum {
            layout,
            least: min,
            most: max,
            found,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn layout(text: &str) -> Layout {
        text.parse().unwrap()
    }

    fn here() -> Region {
        Region::parse("here").unwrap()
    }

    fn policy(text: &str) -> Policy {
        let rule = SizeRule::new(layout(text));
        Policy::new("video".to_owned(), rule, FailureDomain::Drive)
    }

    fn rule(
        prefix: &str,
        at_least_bytes: u64,
        below_bytes: Option<u64>,
        layout_text: &str,
    ) -> PolicyRule {
        PolicyRule {
            prefix: prefix.to_owned(),
            at_least_bytes,
            below_bytes,
            layout: layout(layout_text),
            class: None,
        }
    }

    #[test]
    fn the_first_rule_that_fits_key_and_size_decides() {
        let mut policy = policy("4+2");
        policy.rules = vec![
            rule("logs/", 0, Some(1 << 20), "copies:2"),
            rule("logs/", 0, None, "8+3"),
            rule("", 1 << 30, None, "16+4"),
        ];
        let layout_for = |key: &str, len: u64| {
            let policy = policy.clone().for_key(key.as_bytes());
            policy.scheme_in(&here(), len).layout.to_string()
        };
        assert_eq!(layout_for("logs/a", 500), "copies:2");
        assert_eq!(layout_for("logs/a", 1 << 20), "8+3");
        assert_eq!(layout_for("logs/a", 1 << 31), "8+3");
        assert_eq!(layout_for("log", 1 << 20), "4+2");
        assert_eq!(layout_for("log", 500), "copies:3");
        assert_eq!(layout_for("log", 1 << 30), "16+4");
    }

    #[test]
    fn a_rule_for_an_erasure_layout_keeps_small_blobs_as_copies_too() {
        let mut policy = policy("4+2");
        policy.rule.small_copies = Some(5);
        policy.rules = vec![rule("logs/", 0, None, "8+3")];
        assert_eq!(
            policy.clone().for_key(b"x").scheme_in(&here(), 9).layout,
            layout("copies:5")
        );
        assert_eq!(
            policy
                .clone()
                .for_key(b"logs/")
                .scheme_in(&here(), 9)
                .layout,
            layout("copies:4")
        );
        let all: Vec<_> = policy
            .schemes_in(&here())
            .iter()
            .map(|it| it.layout.to_string())
            .collect();
        assert_eq!(all, ["4+2", "copies:5", "8+3", "copies:4"]);
    }

    #[test]
    fn drive_class_precedence_is_region_then_rule_then_policy() {
        let mut policy = policy("4+2");
        assert!(!policy.has_drive_class());
        policy.class = "hdd".parse().unwrap();
        policy.rules = vec![
            rule("", 0, Some(1 << 20), "4+2"),
            rule("", 1 << 30, None, "8+3"),
        ];
        policy.rules[0].class = "nvme".parse().ok();
        let west = Region::parse("west").unwrap();
        policy.regions = vec![PolicyRegion {
            region: west.clone(),
            layout: Some(layout("2+1")),
            class: Some(DriveClass::DEFAULT),
        }];
        let text = |it: &Scheme| format!("{} {}", it.layout, it.pool.class);
        let all = |region: &Region| -> Vec<String> {
            policy.schemes_in(region).iter().map(text).collect()
        };
        assert_eq!(text(&policy.scheme_in(&here(), 9)), "copies:3 nvme");
        assert_eq!(text(&policy.scheme_in(&here(), 1 << 20)), "4+2 hdd");
        assert_eq!(text(&policy.scheme_in(&west, 9)), "copies:2 default");
        assert_eq!(all(&west), ["2+1 default", "copies:2 default"]);
        assert_eq!(
            all(&here()),
            [
                "4+2 hdd",
                "copies:3 hdd",
                "4+2 nvme",
                "copies:3 nvme",
                "8+3 hdd"
            ]
        );
    }

    #[test]
    fn invalid_policies_are_rejected() {
        assert_eq!(policy("4+2").check(), Ok(()));
        for name in ["", "Video", "4k", "a b", "standard", "a_b", &"a".repeat(33)] {
            let mut policy = policy("4+2");
            policy.name = name.to_owned();
            assert_eq!(policy.check(), Err(PolicyError::Name), "{name}");
        }
        for (text, quorum, good) in [
            ("4+2", 4, false),
            ("4+2", 5, true),
            ("4+2", 6, true),
            ("4+2", 7, false),
            ("4+0", 4, true),
            ("copies:3", 1, false),
            ("copies:3", 2, true),
            ("copies:1", 1, true),
            ("copies:1", 2, false),
        ] {
            let mut policy = policy(text);
            policy.quorum = Some(quorum);
            assert_eq!(policy.check().is_ok(), good, "{text} {quorum}");
        }
        let mut policy = policy("4+2");
        policy.rules = vec![rule("", 9, Some(9), "4+2")];
        assert_matches!(policy.check(), Err(PolicyError::NoSize { .. }));
        policy.rules = vec![rule(&"x".repeat(1025), 0, None, "4+2")];
        assert_eq!(policy.check(), Err(PolicyError::Prefix));
        policy.rules = vec![rule("", 0, None, "4+2"); 33];
        assert_eq!(policy.check(), Err(PolicyError::TooManyRules));
    }

    #[test]
    fn the_quorum_applies_only_to_the_default_layout() {
        let mut policy = policy("4+2");
        policy.quorum = Some(6);
        assert_eq!(policy.scheme_in(&here(), 1 << 20).quorum, Some(6));
        assert_eq!(policy.scheme_in(&here(), 1).quorum, None);
    }

    #[test]
    fn old_rows_parse_with_defaults_and_new_rows_round_trip() {
        let old = r#"{"name":"default","rule":{"layout":{"copies":{"n":3}},
            "copies_up_to_bytes":65536},"protect":"drive","generation":1}"#;
        let read: Policy = serde_json::from_str(old).unwrap();
        assert_eq!((read.rules.len(), read.quorum), (0, None));
        let mut policy = policy("8+3/65536");
        policy.rules = vec![rule("a", 1, Some(2), "copies:1")];
        policy.quorum = Some(11);
        policy.rule.small_copies = Some(2);
        let text = serde_json::to_string(&policy).unwrap();
        assert_eq!(serde_json::from_str::<Policy>(&text).unwrap(), policy);
    }

    #[test]
    fn a_storage_class_is_a_policys_name_in_capitals() {
        for (class, name) in [("VIDEO", "video"), ("video", "video"), ("COLD_1", "cold-1")] {
            assert_eq!(crate::storage_class::policy_name(class), name);
        }
    }
}
