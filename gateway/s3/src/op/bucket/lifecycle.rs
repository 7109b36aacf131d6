//! A bucket's lifecycle rules, and the response headers that report their effect.
//!
//! A configuration is validated as a whole when it is stored, with AWS's error messages. The task
//! that applies the rules therefore never meets an ambiguous rule.

use std::collections::BTreeSet;

use holdfast_model::storage_class;
use holdfast_model::timestamp::Timestamp;
use serde::{Deserialize, Serialize};

use crate::error::{ErrorCode, S3Error};
use crate::name::BucketName;

/// All lifecycle rules of a bucket, and the default minimum object size for their transitions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LifecycleConfiguration {
    rules: Vec<LifecycleRule>,
    /// The value of `x-amz-transition-default-minimum-object-size`.
    #[serde(default)]
    pub transition_minimum: TransitionMinimum,
}

/// One lifecycle rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LifecycleRule {
    /// The rule's id, which is unique within the bucket.
    pub id: String,
    /// Whether the rule is enabled.
    pub status: LifecycleStatus,
    /// The objects that the rule applies to.
    pub scope: LifecycleScope,
    /// The expiration of current versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expiration: Option<LifecycleExpiration>,
    /// Whether the client sent `ExpiredObjectDeleteMarker=false`. That has no effect, but it must
    /// be returned, because Terraform polls until it reads back what it wrote.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_marker_false: bool,
    /// The expiration of noncurrent versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub noncurrent: Option<NoncurrentVersionExpiration>,
    /// Number of days after which an incomplete multipart upload is aborted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub abort_days: Option<u32>,
    /// When current and noncurrent versions get another storage class.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub transitions: Vec<LifecycleTransition>,
}

/// A Transition or a NoncurrentVersionTransition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LifecycleTransition {
    /// The class, as the client spelled it.
    pub storage_class: String,
    /// Which versions transition, and when.
    pub time: TransitionTime,
}

/// When a transition is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TransitionTime {
    /// For current versions, this many days after they were written.
    Days(u32),
    /// For current versions, from this midnight on, in milliseconds since 1970.
    Date(u64),
    /// For noncurrent versions.
    Noncurrent {
        /// Days after they became noncurrent.
        days: u32,
        /// Number of the newest noncurrent versions that keep their class regardless of age.
        newer: Option<u32>,
    },
}

impl LifecycleTransition {
    /// Returns the name of the XML element.
    pub const fn element(&self) -> &'static str {
        match self.time {
            TransitionTime::Days(_) | TransitionTime::Date(_) => "Transition",
            TransitionTime::Noncurrent { .. } => "NoncurrentVersionTransition",
        }
    }
}

/// Whether a rule is enabled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LifecycleStatus {
    /// The rule is applied.
    Enabled,
    /// The rule is stored but not applied.
    Disabled,
}

/// The objects that a rule applies to, in the form that the client used.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LifecycleScope {
    /// A Prefix without a Filter element.
    Prefix(String),
    /// An empty Filter.
    All,
    /// A Filter of one condition.
    One(LifecycleFilter),
    /// A Filter with And.
    And(LifecycleFilter),
}

/// The conditions of a filter.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LifecycleFilter {
    /// The prefix that the key must have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// The tags that the object must have, as keys and values.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<(String, String)>,
    /// The object must be larger than this many bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub larger_than: Option<u64>,
    /// The object must be smaller than this many bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub smaller_than: Option<u64>,
}

impl LifecycleFilter {
    /// Returns the number of conditions.
    pub fn conditions(&self) -> usize {
        usize::from(self.prefix.is_some())
            + self.tags.len()
            + usize::from(self.larger_than.is_some())
            + usize::from(self.smaller_than.is_some())
    }
}

/// When current versions expire.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LifecycleExpiration {
    /// This many days after they were written.
    Days(u32),
    /// From this midnight on, in milliseconds since 1970.
    Date(u64),
    /// Only delete markers without other versions are removed.
    ExpiredObjectDeleteMarker,
}

/// When noncurrent versions are removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoncurrentVersionExpiration {
    /// Number of days after they became noncurrent.
    pub days: u32,
    /// Number of the newest noncurrent versions that are kept regardless of age.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub newer: Option<u32>,
}

/// Which small objects are exempt from transitions, unless the rule has its own size filter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TransitionMinimum {
    /// Objects below 128 KiB are exempt.
    #[default]
    AllStorageClasses128K,
    /// Objects below 128 KiB are exempt, except from transitions to `GLACIER` and `DEEP_ARCHIVE`.
    VariesByStorageClass,
}

impl TransitionMinimum {
    /// Parses the header's value.
    ///
    /// # Errors
    /// `InvalidArgument`.
    pub fn parse(text: &str) -> Result<Self, S3Error> {
        [Self::AllStorageClasses128K, Self::VariesByStorageClass]
            .into_iter()
            .find(|one| one.as_str() == text)
            .ok_or_else(|| {
                let header = "x-amz-transition-default-minimum-object-size";
                let message = format!("{header} is not valid");
                S3Error::invalid_argument(message, header, text)
            })
    }

    /// Returns the header's value.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::AllStorageClasses128K => "all_storage_classes_128K",
            Self::VariesByStorageClass => "varies_by_storage_class",
        }
    }
}

impl LifecycleConfiguration {
    /// Maximum number of rules per bucket.
    pub const MAX_RULES: usize = 1000;
    /// Maximum length of an id in characters.
    pub const MAX_ID_CHARS: usize = 255;
    /// Maximum length of a prefix in bytes.
    pub const MAX_PREFIX_LEN: usize = 1024;
    /// Maximum number of noncurrent versions that a rule can keep.
    pub const MAX_NEWER: u32 = 100;

    /// Validates the rules, and assigns an id to each rule that has none.
    ///
    /// # Errors
    /// `MalformedXML` if there are no rules. `InvalidArgument` for invalid or duplicate ids.
    /// `InvalidRequest` for conflicting settings.
    pub fn new(
        mut rules: Vec<LifecycleRule>,
        transition_minimum: TransitionMinimum,
    ) -> Result<Self, S3Error> {
        if rules.is_empty() {
            let path = "LifecycleConfiguration/Rule";
            return Err(S3Error::malformed_element(path, "is missing"));
        }
        if rules.len() > Self::MAX_RULES {
            return Err(S3Error::invalid_request(
                "The number of lifecycle rules must not exceed the allowed limit of 1000 rules.",
            ));
        }
        let mut ids = BTreeSet::new();
        for (rule, number) in rules.iter().zip(1..) {
            check(rule).map_err(|error| with_rule_number(error, number))?;
            if !rule.id.is_empty() && !ids.insert(rule.id.clone()) {
                let message = "Rule ID must be unique. Found same ID for more than one rule";
                return Err(S3Error::invalid_argument(message, "ID", &rule.id));
            }
        }
        let mut numbers = 1_u32..;
        for rule in rules.iter_mut().filter(|rule| rule.id.is_empty()) {
            let mut names = numbers.by_ref().map(|number| format!("rule-{number}"));
            rule.id = names
                .find(|name| !ids.contains(name))
                .ok_or_else(|| S3Error::new(ErrorCode::InternalError))?;
        }
        Ok(Self {
            rules,
            transition_minimum,
        })
    }

    /// Sets the status of all rules to `Disabled`.
    pub fn disable(&mut self) {
        for rule in &mut self.rules {
            rule.status = LifecycleStatus::Disabled;
        }
    }

    /// Returns the rules in the order in which the client sent them.
    pub fn rules(&self) -> &[LifecycleRule] {
        &self.rules
    }
}

impl LifecycleRule {
    /// Returns the rule's conditions, whichever form the client used.
    pub fn filter(&self) -> LifecycleFilter {
        match &self.scope {
            LifecycleScope::Prefix(prefix) => LifecycleFilter {
                prefix: Some(prefix.clone()),
                ..LifecycleFilter::default()
            },
            LifecycleScope::All => LifecycleFilter::default(),
            LifecycleScope::One(filter) | LifecycleScope::And(filter) => filter.clone(),
        }
    }
}

fn check(rule: &LifecycleRule) -> Result<(), S3Error> {
    if rule.id.chars().count() > LifecycleConfiguration::MAX_ID_CHARS {
        let message = "ID length should not exceed allowed limit of 255";
        return Err(S3Error::invalid_argument(message, "ID", &rule.id));
    }
    let filter = rule.filter();
    check_filter(&filter)?;
    let marker = rule.expiration == Some(LifecycleExpiration::ExpiredObjectDeleteMarker);
    for (action, is_present) in [
        ("AbortIncompleteMultipartUpload", rule.abort_days.is_some()),
        ("ExpiredObjectDeleteMarker", marker),
    ] {
        let conflict_with = |what: &str| {
            Err(S3Error::invalid_request(format!(
                "{action} cannot be specified with {what}."
            )))
        };
        if is_present && !filter.tags.is_empty() {
            return conflict_with("Tags");
        }
        if is_present && (filter.larger_than.is_some() || filter.smaller_than.is_some()) {
            return conflict_with("Object Size");
        }
    }
    let expires = rule.expiration.is_some() || rule.has_marker_false || rule.noncurrent.is_some();
    if !expires && rule.abort_days.is_none() && rule.transitions.is_empty() {
        return Err(S3Error::invalid_request(
            "At least one action needs to be specified in a rule.",
        ));
    }
    check_transitions(rule)
}

/// Adds the rule's number, because AWS's `InvalidRequest` messages do not say which of up to 1,000
/// rules is wrong.
fn with_rule_number(error: S3Error, number: usize) -> S3Error {
    match error.code() {
        ErrorCode::InvalidRequest => S3Error::invalid_request(format!(
            "{} See LifecycleConfiguration/Rule[{number}].",
            error.text()
        )),
        _ => error,
    }
}

fn check_transitions(rule: &LifecycleRule) -> Result<(), S3Error> {
    let mut classes = BTreeSet::new();
    for transition in &rule.transitions {
        let (element, class) = (transition.element(), &transition.storage_class);
        if !classes.insert((element, storage_class::policy_name(class))) {
            return Err(S3Error::invalid_request(format!(
                "'StorageClass' must be different for '{element}' actions in same 'Rule'."
            )));
        }
        let expires_first = match (transition.time, rule.expiration, rule.noncurrent) {
            (TransitionTime::Days(days), Some(LifecycleExpiration::Days(end)), _) => end <= days,
            (TransitionTime::Date(ms), Some(LifecycleExpiration::Date(end)), _) => end <= ms,
            // The versions that an expiration keeps can still transition.
            (TransitionTime::Noncurrent { days, .. }, _, Some(end)) => {
                end.days <= days && end.newer.is_none()
            }
            _ => false,
        };
        if expires_first {
            return Err(S3Error::invalid_request(format!(
                "The expiration must be later than the '{element}' to {class}."
            )));
        }
    }
    Ok(())
}

fn check_filter(filter: &LifecycleFilter) -> Result<(), S3Error> {
    let prefix_len = filter.prefix.as_ref().map_or(0, String::len);
    if prefix_len > LifecycleConfiguration::MAX_PREFIX_LEN {
        let message = "The maximum size of a prefix is 1024.";
        return Err(S3Error::invalid_request(message));
    }
    let mut keys = BTreeSet::new();
    if filter.tags.iter().any(|(key, _)| !keys.insert(key)) {
        let message = "Duplicate Tag Keys are not allowed.";
        return Err(S3Error::invalid_request(message));
    }
    if let (Some(larger_than), Some(smaller_than)) = (filter.larger_than, filter.smaller_than)
        && larger_than >= smaller_than
    {
        return Err(S3Error::invalid_request(
            "'ObjectSizeLessThan' has to be a value greater than 'ObjectSizeGreaterThan'.",
        ));
    }
    Ok(())
}

/// PutBucketLifecycleConfiguration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutBucketLifecycleInput {
    /// The bucket.
    pub bucket: BucketName,
    /// The rules that replace the bucket's current rules.
    pub configuration: LifecycleConfiguration,
}

/// The rule that will act on an object or an upload, and when. Used for response headers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LifecycleNotice {
    /// The earliest time of the action.
    pub at: Timestamp,
    /// The rule's id.
    pub rule_id: String,
}

impl LifecycleNotice {
    /// Returns the value of `x-amz-expiration`. The id is URL-encoded so that it can't end the
    /// quoted string.
    pub fn expiration(&self) -> String {
        format!(
            "expiry-date=\"{}\", rule-id=\"{}\"",
            self.at.http_date(),
            self.encoded_id()
        )
    }

    /// Returns the rule's id, URL-encoded for use in a header.
    pub fn encoded_id(&self) -> String {
        crate::encode::encode_name(&self.rule_id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(id: &str) -> LifecycleRule {
        LifecycleRule {
            id: id.to_owned(),
            status: LifecycleStatus::Enabled,
            scope: LifecycleScope::All,
            expiration: Some(LifecycleExpiration::Days(1)),
            has_marker_false: false,
            noncurrent: None,
            abort_days: None,
            transitions: Vec::new(),
        }
    }

    fn of(rules: Vec<LifecycleRule>) -> Result<LifecycleConfiguration, S3Error> {
        LifecycleConfiguration::new(rules, TransitionMinimum::default())
    }

    #[test]
    fn rules_without_an_id_get_an_unused_one() {
        let all = of(vec![
            rule(""),
            rule("rule-1"),
            rule("rule-3"),
            rule(""),
            rule(""),
        ])
        .unwrap();
        let ids: Vec<&str> = all.rules().iter().map(|rule| rule.id.as_str()).collect();
        assert_eq!(ids, ["rule-2", "rule-1", "rule-3", "rule-4", "rule-5"]);
    }

    #[test]
    fn limits_match_aws() {
        let numbered = |count: u32| (0..count).map(|n| rule(&n.to_string())).collect();
        assert!(of(numbered(1000)).is_ok());
        assert_eq!(
            of(numbered(1001)).unwrap_err().code(),
            ErrorCode::InvalidRequest
        );
        assert_eq!(of(vec![]).unwrap_err().code(), ErrorCode::MalformedXML);
        assert!(of(vec![rule(&"é".repeat(255))]).is_ok());
        let long = of(vec![rule(&"x".repeat(256))]).unwrap_err();
        assert_eq!(long.code(), ErrorCode::InvalidArgument);
        let twice = of(vec![rule("a"), rule("b"), rule("a")]).unwrap_err();
        assert_eq!(twice.code(), ErrorCode::InvalidArgument);
        let with_prefix = |len: usize| LifecycleRule {
            scope: LifecycleScope::Prefix("x".repeat(len)),
            ..rule("a")
        };
        assert!(of(vec![with_prefix(1024)]).is_ok());
        assert_eq!(
            of(vec![with_prefix(1025)]).unwrap_err().code(),
            ErrorCode::InvalidRequest
        );
    }

    #[test]
    fn expiration_header_encodes_the_rule_id() {
        let notice = LifecycleNotice {
            at: Timestamp::from_ms(1_355_788_800_000),
            rule_id: "a \"b\", é".to_owned(),
        };
        assert_eq!(
            notice.expiration(),
            "expiry-date=\"Tue, 18 Dec 2012 00:00:00 GMT\", \
             rule-id=\"a%20%22b%22%2C%20%C3%A9\""
        );
    }
}
