//! The names of actions and condition keys in Holdfast and on AWS, read from embedded lists. The
//! policy checker uses them to find unknown names and to suggest the nearest spelling.
//!
//! *Used* actions are those that some request to Holdfast needs. *Unused* actions exist only on
//! AWS.

use std::sync::LazyLock;

use crate::policy::Pattern;

pub(super) static USED_ACTIONS: LazyLock<Vec<&str>> = LazyLock::new(|| words_under_heading("used"));
pub(super) static UNUSED_ACTIONS: LazyLock<Vec<&str>> =
    LazyLock::new(|| words_under_heading("unused"));
static OTHER_SERVICES: LazyLock<Vec<&str>> = LazyLock::new(|| words_under_heading("services"));
static KEYS: LazyLock<Vec<Key>> =
    LazyLock::new(|| entries(include_str!("keys.txt")).map(Key::parse).collect());

/// A condition key.
pub(super) struct Key {
    pub(super) name: &'static str,
    /// The actions whose requests can have the key.
    pub(super) actions: Vec<Pattern>,
    /// The possible values. Empty if any value is possible.
    pub(super) values: Vec<&'static str>,
}

impl Key {
    fn parse((heading, entry): (&str, &'static str)) -> Self {
        let (name, values) = entry.split_once('=').unwrap_or((entry, ""));
        Self {
            name,
            actions: heading.split_whitespace().map(Pattern::action).collect(),
            values: values.split_terminator(',').collect(),
        }
    }

    pub(super) fn find(text: &str) -> Option<&'static Self> {
        KEYS.iter().find(|key| {
            text.split_at_checked(key.name.len())
                .is_some_and(|(start, rest)| {
                    start.eq_ignore_ascii_case(key.name) && rest.is_empty() != key.takes_suffix()
                })
        })
    }

    fn takes_suffix(&self) -> bool {
        self.name.ends_with(['/', ':'])
    }

    pub(super) fn applies_to(&self, action: &str) -> bool {
        self.actions.iter().any(|it| it.matches_action(action))
    }
}

/// Whether an action or key belongs to a service that only AWS has.
pub(super) fn belongs_to_aws_only_service(name: &str) -> bool {
    let service = name.split(':').next().unwrap_or_default();
    OTHER_SERVICES
        .iter()
        .any(|it| it.eq_ignore_ascii_case(service))
}

/// S3 operations that are often mistaken for actions, with the differently named action that each
/// requires.
const OPERATIONS: [(&str, &str); 10] = [
    ("s3:ListObjects", "s3:ListBucket"),
    ("s3:ListObjectsV2", "s3:ListBucket"),
    ("s3:HeadBucket", "s3:ListBucket"),
    ("s3:ListObjectVersions", "s3:ListBucketVersions"),
    ("s3:ListBuckets", "s3:ListAllMyBuckets"),
    ("s3:HeadObject", "s3:GetObject"),
    ("s3:CopyObject", "s3:PutObject"),
    ("s3:UploadPart", "s3:PutObject"),
    ("s3:CreateMultipartUpload", "s3:PutObject"),
    ("s3:CompleteMultipartUpload", "s3:PutObject"),
];

pub(super) fn nearest_action(text: &str) -> Option<&'static str> {
    let operation = OPERATIONS.iter().find(|it| it.0.eq_ignore_ascii_case(text));
    let all = USED_ACTIONS.iter().chain(&*UNUSED_ACTIONS).copied();
    operation.map(|it| it.1).or_else(|| nearest(text, all))
}

pub(super) fn nearest_key(text: &str) -> Option<String> {
    let (start, tag) = text.split_once('/').unwrap_or((text, "NAME"));
    let name = nearest(start, KEYS.iter().map(|it| it.name))?;
    Some([name, if name.ends_with(['/', ':']) { tag } else { "" }].concat())
}

/// Returns the most similar name, if at most a third of it differs.
fn nearest(text: &str, names: impl Iterator<Item = &'static str>) -> Option<&'static str> {
    let text = text.to_ascii_lowercase();
    let is_near = |distance: usize, name: &str| distance <= name.len() / 3;
    names
        .filter(|name| is_near(name.len().abs_diff(text.len()), name))
        .map(|name| {
            (
                strsim::osa_distance(&text, &name.to_ascii_lowercase()),
                name,
            )
        })
        .filter(|(distance, name)| is_near(*distance, name))
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, name)| name)
}

fn words_under_heading(heading: &str) -> Vec<&'static str> {
    let all = entries(include_str!("actions.txt"));
    all.filter(|it| it.0 == heading).map(|it| it.1).collect()
}

/// Iterates over the words of a list, each paired with its `[heading]`.
fn entries(list: &str) -> impl Iterator<Item = (&str, &str)> {
    let sections = list.split("\n[").filter_map(|it| it.split_once(']'));
    sections.flat_map(|(heading, body)| {
        let lines = body.lines().filter(|line| !line.starts_with('#'));
        lines
            .flat_map(str::split_whitespace)
            .map(move |word| (heading, word))
    })
}
