//! A bucket's event notification rules, each with events, a key filter and a target.
//!
//! Rules are validated when they are stored, as at AWS, so that at most one rule matches any event
//! and key. The store checks that the targets exist.

use holdfast_model::notification::decode_filter;
use serde::{Deserialize, Serialize};

use crate::error::S3Error;
use crate::name::BucketName;

/// The type of target that a rule names in AWS's XML. In Holdfast, every target is a webhook.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TargetKind {
    /// An SQS queue.
    Queue,
    /// An SNS topic.
    Topic,
    /// A Lambda function.
    Function,
}

impl TargetKind {
    /// All kinds, in the order of AWS's documents.
    pub const ALL: [Self; 3] = [Self::Topic, Self::Queue, Self::Function];

    /// Returns the service field of the target's ARN.
    pub const fn service(self) -> &'static str {
        match self {
            Self::Queue => "sqs",
            Self::Topic => "sns",
            Self::Function => "lambda",
        }
    }

    /// Returns AWS's name for this kind of target.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Queue => "queue",
            Self::Topic => "topic",
            Self::Function => "cloud function",
        }
    }

    /// The inverse of [`Self::service`].
    pub fn of_service(service: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.service() == service)
    }
}

/// A parsed target ARN, which names a webhook and a region.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TargetArn {
    /// The ARN as the client wrote it.
    pub text: String,
    /// The region, or empty for this store's region.
    pub region: String,
    /// The webhook's name.
    pub webhook: String,
}

impl TargetArn {
    /// Maximum length of an ARN.
    const MAX_LEN: usize = 2048;

    /// Returns the name of the webhook that stands for MinIO's target with this id and type. MinIO's
    /// ids are unique only within a type.
    pub fn minio_webhook(id: &str, target_type: &str) -> String {
        match target_type {
            "webhook" => id.to_owned(),
            _ => format!("{id}.{target_type}"),
        }
    }

    /// Parses `arn:holdfast:SERVICE:REGION:NAME:webhook`, also with `minio` in place of `holdfast`.
    /// MinIO's form may also end in `kafka` or `nats`.
    /// For tools that allow only AWS's forms, it also accepts `arn:aws:sqs:REGION:ACCOUNT:NAME`,
    /// `arn:aws:sns:REGION:ACCOUNT:NAME` and `arn:aws:lambda:REGION:ACCOUNT:function:NAME`.
    pub fn parse(text: &str, kind: TargetKind) -> Option<Self> {
        let fields: Vec<&str> = text.split(':').collect();
        let of_broker;
        let (service, region, webhook) = match fields.as_slice() {
            [
                "arn",
                "minio",
                service,
                region,
                id,
                broker @ ("kafka" | "nats"),
            ] => {
                of_broker = Self::minio_webhook(id, broker);
                (*service, *region, of_broker.as_str())
            }
            [
                "arn",
                "holdfast" | "minio",
                service,
                region,
                name,
                "webhook",
            ] => (*service, *region, *name),
            ["arn", "aws", "lambda", region, account, "function", name] if is_account(account) => {
                ("lambda", *region, *name)
            }
            [
                "arn",
                "aws",
                service @ ("sqs" | "sns"),
                region,
                account,
                name,
            ] if is_account(account) => (*service, *region, *name),
            _ => return None,
        };
        let is_valid =
            text.len() <= Self::MAX_LEN && service == kind.service() && !webhook.is_empty();
        is_valid.then(|| Self {
            text: text.to_owned(),
            region: region.to_owned(),
            webhook: webhook.to_owned(),
        })
    }
}

fn is_account(text: &str) -> bool {
    text.len() == 12 && text.bytes().all(|b| b.is_ascii_digit())
}

/// One notification rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NotificationRule {
    /// The rule's id. The store generates one if the client gives none.
    pub id: Option<String>,
    /// The type of target that the rule names in XML.
    pub kind: TargetKind,
    /// The target's ARN as the client wrote it.
    pub arn: String,
    /// One or more names from [`EVENTS`], or wildcards for them.
    pub events: Vec<String>,
    /// The prefix that keys must have. URL-encoded, as the client wrote it.
    pub prefix: Option<String>,
    /// The suffix that keys must have.
    pub suffix: Option<String>,
    /// Whether the client named the filters `Prefix` and `Suffix`, in AWS's capitalization.
    /// Responses repeat the client's spelling, because MinIO's clients expect lower case.
    pub is_capitalized: bool,
}

/// A bucket's rules, from 0 to [`NotificationConfiguration::MAX_RULES`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NotificationConfiguration {
    rules: Vec<NotificationRule>,
}

impl NotificationConfiguration {
    /// Maximum number of rules, as at AWS.
    pub const MAX_RULES: usize = 100;
    /// Maximum length of a rule's id in characters.
    pub const MAX_ID_CHARS: usize = 255;
    /// Maximum length of a prefix or suffix in bytes, the same as for a key.
    pub const MAX_FILTER_LEN: usize = 1024;

    /// Validates the rules.
    ///
    /// # Errors
    /// `MalformedXML` for a rule without events. `InvalidArgument` for too many rules, an unknown
    /// event, ids that are too long or not unique, filters that are too long, and two rules that
    /// could send the same event to one webhook.
    pub fn new(rules: Vec<NotificationRule>) -> Result<Self, S3Error> {
        if rules.len() > Self::MAX_RULES {
            return Err(invalid(
                "The number of notification configurations must not exceed 100.",
            ));
        }
        for (at, rule) in rules.iter().enumerate() {
            rule.check()?;
            let has_same_id = |other: &NotificationRule| other.id.is_some() && other.id == rule.id;
            if rules[..at].iter().any(has_same_id) {
                return Err(invalid(
                    "Same ID used for multiple configurations. IDs must be unique",
                ));
            }
            if rules[..at].iter().any(|other| other.overlaps(rule)) {
                return Err(invalid(
                    "Configuration is ambiguously defined. Cannot have overlapping suffixes in two \
                     rules if the prefixes are overlapping for the same event type.",
                ));
            }
        }
        Ok(Self { rules })
    }

    /// Wraps rules that were validated when they were stored. Rules stored by releases before 0.5.0
    /// may overlap, because those releases did not decode filters.
    pub const fn from_stored(rules: Vec<NotificationRule>) -> Self {
        Self { rules }
    }

    /// Returns the rules, in order.
    pub fn rules(&self) -> &[NotificationRule] {
        &self.rules
    }
}

impl NotificationRule {
    fn check(&self) -> Result<(), S3Error> {
        if self.events.is_empty() {
            let problem = "must have an Event in each of its rules";
            return Err(S3Error::malformed_element(
                "NotificationConfiguration",
                problem,
            ));
        }
        for event in &self.events {
            if covered_events(event).next().is_none() {
                return Err(S3Error::invalid_argument(
                    format!("A specified event is not supported for notifications: {event:.100}"),
                    "Event",
                    event,
                ));
            }
        }
        let id_chars = self.id.as_deref().unwrap_or_default().chars().count();
        if id_chars > NotificationConfiguration::MAX_ID_CHARS {
            return Err(invalid("The ID of a rule is longer than 255 characters."));
        }
        for filter in [&self.prefix, &self.suffix].into_iter().flatten() {
            if filter.len() > NotificationConfiguration::MAX_FILTER_LEN {
                return Err(invalid(
                    "The length of the filter rule's value exceeds the maximum of 1024 bytes.",
                ));
            }
        }
        Ok(())
    }

    /// Returns whether both rules could send one event to the same webhook. AWS refuses this for
    /// different targets too, but MinIO's users rely on it.
    fn overlaps(&self, other: &Self) -> bool {
        let webhook = |rule: &Self| TargetArn::parse(&rule.arn, rule.kind).map(|it| it.webhook);
        let text =
            |filter: &'_ Option<String>| decode_filter(filter.as_deref().unwrap_or_default());
        let (prefix, other_prefix) = (text(&self.prefix), text(&other.prefix));
        let (suffix, other_suffix) = (text(&self.suffix), text(&other.suffix));
        let prefixes = prefix.starts_with(&other_prefix) || other_prefix.starts_with(&prefix);
        let suffixes = suffix.ends_with(&other_suffix) || other_suffix.ends_with(&suffix);
        let shares_an_event = || {
            self.events
                .iter()
                .flat_map(|event| covered_events(event))
                .any(|one| {
                    other
                        .events
                        .iter()
                        .any(|event| covered_events(event).any(|two| one == two))
                })
        };
        prefixes && suffixes && shares_an_event() && webhook(self) == webhook(other)
    }
}

fn invalid(message: &'static str) -> S3Error {
    S3Error::message(crate::error::ErrorCode::InvalidArgument, message)
}

/// Returns the events that a name in a rule covers: the event itself, or all events that match a
/// wildcard.
fn covered_events(name: &str) -> impl Iterator<Item = &'static str> {
    let exact = EVENTS.iter().copied().filter(move |event| *event == name);
    // Accept `s3:ObjectCreated:*`, but not `s3:*` or `s3:Obj*`.
    let group = name
        .strip_suffix('*')
        .filter(|group| group.matches(':').count() == 2 && group.ends_with(':'));
    let group = group.map(str::to_owned);
    exact.chain(
        EVENTS
            .iter()
            .copied()
            .filter(move |event| group.as_ref().is_some_and(|group| event.starts_with(group))),
    )
}

/// Returns whether Holdfast never sends this event or group of events.
pub fn is_never_sent(name: &str) -> bool {
    let sent = [
        "s3:ObjectCreated:",
        "s3:ObjectRemoved:",
        "s3:ObjectTagging:",
        "s3:Lifecycle",
    ];
    !sent.iter().any(|group| name.starts_with(group))
}

/// AWS's event names, and MinIO's for reads, which `mc event add` requests by default. Those of
/// unsupported features are accepted but never sent.
pub const EVENTS: [&str; 25] = [
    "s3:ObjectCreated:Put",
    "s3:ObjectCreated:Post",
    "s3:ObjectCreated:Copy",
    "s3:ObjectCreated:CompleteMultipartUpload",
    "s3:ObjectRemoved:Delete",
    "s3:ObjectRemoved:DeleteMarkerCreated",
    "s3:ObjectTagging:Put",
    "s3:ObjectTagging:Delete",
    "s3:LifecycleExpiration:Delete",
    "s3:LifecycleExpiration:DeleteMarkerCreated",
    "s3:LifecycleTransition",
    "s3:IntelligentTiering",
    "s3:ObjectAcl:Put",
    "s3:ObjectRestore:Post",
    "s3:ObjectRestore:Completed",
    "s3:ObjectRestore:Delete",
    "s3:ReducedRedundancyLostObject",
    "s3:Replication:OperationFailedReplication",
    "s3:Replication:OperationMissedThreshold",
    "s3:Replication:OperationNotTracked",
    "s3:Replication:OperationReplicatedAfterThreshold",
    "s3:ObjectAnnotation:Put",
    "s3:ObjectAnnotation:Delete",
    "s3:ObjectAccessed:Get",
    "s3:ObjectAccessed:Head",
];

/// PutBucketNotificationConfiguration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutBucketNotificationConfigurationInput {
    /// The bucket.
    pub bucket: BucketName,
    /// The rules that replace the bucket's current rules.
    pub configuration: NotificationConfiguration,
    /// Whether to skip the test message to each target.
    pub skip_destination_validation: bool,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorCode;

    fn rule(events: &[&str], prefix: &str, suffix: &str) -> NotificationRule {
        let filter = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        NotificationRule {
            id: None,
            kind: TargetKind::Queue,
            arn: "arn:holdfast:sqs::hook:webhook".to_owned(),
            events: events.iter().map(|event| (*event).to_owned()).collect(),
            prefix: filter(prefix),
            suffix: filter(suffix),
            is_capitalized: false,
        }
    }

    #[test]
    fn an_arn_names_a_webhook() {
        use TargetKind::{Function, Queue, Topic};
        for (text, kind, expected) in [
            ("arn:holdfast:sqs::hook:webhook", Queue, Some(("", "hook"))),
            (
                "arn:holdfast:sqs:eu-1:hook:webhook",
                Queue,
                Some(("eu-1", "hook")),
            ),
            ("arn:minio:sqs::1:webhook", Queue, Some(("", "1"))),
            ("arn:minio:sqs::_:nats", Queue, Some(("", "_.nats"))),
            ("arn:holdfast:sns::hook:webhook", Topic, Some(("", "hook"))),
            (
                "arn:holdfast:lambda::hook:webhook",
                Function,
                Some(("", "hook")),
            ),
            (
                "arn:aws:sqs:us-east-1:123456789012:hook",
                Queue,
                Some(("us-east-1", "hook")),
            ),
            (
                "arn:aws:sns:us-east-1:123456789012:hook",
                Topic,
                Some(("us-east-1", "hook")),
            ),
            (
                "arn:aws:lambda:us-east-1:123456789012:function:hook",
                Function,
                Some(("us-east-1", "hook")),
            ),
            ("arn:holdfast:sqs::hook:webhook", Topic, None),
            ("arn:holdfast:sns::hook:webhook", Queue, None),
            ("arn:holdfast:sqs:::webhook", Queue, None),
            ("arn:holdfast:sqs::hook:kafka", Queue, None),
            ("arn:aws:sqs:us-east-1:1:hook", Queue, None),
            ("arn:aws:sqs:us-east-1:123456789012:", Queue, None),
            ("arn:aws:lambda:us-east-1:123456789012:hook", Function, None),
            ("hook", Queue, None),
            ("", Queue, None),
            ("arn:holdfast:sqs::a:b:webhook", Queue, None),
        ] {
            let found = TargetArn::parse(text, kind);
            let found = found
                .as_ref()
                .map(|arn| (arn.region.as_str(), arn.webhook.as_str()));
            assert_eq!(found, expected, "{text}");
        }
    }

    #[test]
    fn wildcards_stand_for_the_events_of_their_group() {
        for (name, count) in [
            ("s3:ObjectCreated:*", 4),
            ("s3:ObjectRemoved:*", 2),
            ("s3:ObjectTagging:*", 2),
            ("s3:LifecycleExpiration:*", 2),
            ("s3:ObjectRestore:*", 3),
            ("s3:Replication:*", 4),
            ("s3:ObjectCreated:Put", 1),
            ("s3:LifecycleTransition", 1),
            ("s3:*", 0),
            ("*", 0),
            ("s3:Object*", 0),
            ("s3:ObjectCreated:P*", 0),
            ("s3:ObjectCreated:", 0),
            ("s3:ObjectCreated", 0),
            ("ObjectCreated:Put", 0),
            ("s3:objectcreated:*", 0),
            ("s3:TestEvent", 0),
            ("s3:ObjectAccessed:*", 2),
            ("", 0),
        ] {
            assert_eq!(covered_events(name).count(), count, "{name}");
        }
    }

    #[test]
    fn overlapping_rules_are_rejected() {
        let both = |one: &NotificationRule, other: &NotificationRule| {
            let taken = NotificationConfiguration::new(vec![one.clone(), other.clone()]);
            assert_eq!(
                taken.is_ok(),
                NotificationConfiguration::new(vec![other.clone(), one.clone()]).is_ok()
            );
            taken.map(drop).map_err(|error| error.code())
        };
        let overlap = Err(ErrorCode::InvalidArgument);
        let (put, all) = (["s3:ObjectCreated:Put"], ["s3:ObjectCreated:*"]);
        let to = |arn: &str| NotificationRule {
            arn: arn.to_owned(),
            ..rule(&put, "", "")
        };
        for (one, other, expected) in [
            (rule(&put, "", ""), rule(&put, "", ""), overlap),
            (
                rule(&put, "", ""),
                to("arn:minio:sqs::hook:webhook"),
                overlap,
            ),
            (rule(&put, "", ""), to("arn:minio:sqs::hook:nats"), Ok(())),
            (rule(&put, "", ""), rule(&all, "", ""), overlap),
            (rule(&put, "a", ""), rule(&all, "ab", ""), overlap),
            (rule(&put, "a", ""), rule(&all, "b", ""), Ok(())),
            (rule(&put, "a=", ""), rule(&all, "a%3D1", ""), overlap),
            (rule(&put, "a+b", ""), rule(&all, "a%2Bb", ""), Ok(())),
            (rule(&put, "", ".jpg"), rule(&all, "", ".png"), Ok(())),
            (rule(&put, "", ".jpg"), rule(&all, "", "g"), overlap),
            (rule(&put, "a", ".jpg"), rule(&all, "a", ".png"), Ok(())),
            (rule(&put, "a", ".jpg"), rule(&all, "b", ".jpg"), Ok(())),
            (rule(&put, "a", ""), rule(&all, "", ".jpg"), overlap),
            (
                rule(&put, "", ""),
                rule(&["s3:ObjectCreated:Copy"], "", ""),
                Ok(()),
            ),
            (
                rule(&all, "", ""),
                rule(&["s3:ObjectRemoved:*"], "", ""),
                Ok(()),
            ),
        ] {
            assert_eq!(both(&one, &other), expected, "{one:?} {other:?}");
        }
    }

    #[test]
    fn invalid_rules_are_rejected() {
        let of = |change: &dyn Fn(&mut NotificationRule)| {
            let mut rule = rule(&["s3:ObjectCreated:*"], "", "");
            change(&mut rule);
            NotificationConfiguration::new(vec![rule])
                .map(drop)
                .map_err(|error| error.code())
        };
        assert_eq!(of(&|_| {}), Ok(()));
        let invalid = Err(ErrorCode::InvalidArgument);
        let long = |len| Some("x".repeat(len));
        assert_eq!(
            of(&|rule| rule.events.clear()),
            Err(ErrorCode::MalformedXML)
        );
        assert_eq!(of(&|rule| rule.events.push("s3:Nothing".into())), invalid);
        assert_eq!(of(&|rule| rule.id = long(255)), Ok(()));
        assert_eq!(of(&|rule| rule.id = long(256)), invalid);
        assert_eq!(of(&|rule| rule.prefix = long(1024)), Ok(()));
        assert_eq!(of(&|rule| rule.prefix = long(1025)), invalid);
        assert_eq!(of(&|rule| rule.suffix = long(1025)), invalid);
        let many = |count: usize| {
            let rules = (0..count).map(|n| rule(&["s3:ObjectCreated:*"], &format!("{n:03}"), ""));
            NotificationConfiguration::new(rules.collect()).is_ok()
        };
        assert!(many(0) && many(100) && !many(101));
        let mut twins = vec![
            rule(&["s3:ObjectCreated:*"], "a", ""),
            rule(&["s3:ObjectCreated:*"], "b", ""),
        ];
        assert!(NotificationConfiguration::new(twins.clone()).is_ok());
        for twin in &mut twins {
            twin.id = Some("same".to_owned());
        }
        assert!(NotificationConfiguration::new(twins).is_err());
    }
}
