//! The part of the policy checker that warns about resource patterns that match no possible ARN,
//! and about actions that apply to none of their statement's resources.
//!
//! A *form* is a kind of resource, such as a bucket, an object or a KMS key. It is represented by
//! the example ARN that a warning suggests.

use super::{Checker, Impact, matched_actions, names};
use crate::arn;
use crate::policy::{ActionTarget, Pattern};

const BUCKET: &str = "arn:aws:s3:::BUCKET";
const OBJECT: &str = "arn:aws:s3:::BUCKET/*";
const BUCKET_OR_OBJECT: &str = "arn:aws:s3:::BUCKET*";
const ANY_S3: &str = "arn:aws:s3:::*";
const KEY: &str = "arn:aws:kms:REGION:ACCOUNT:key/NAME";
const ENTITY: &str = "arn:aws:iam::ACCOUNT:KIND/NAME";
const STORE: &str = "*";
const ENTITY_KINDS: [&str; 7] = [
    "user/",
    "group/",
    "role/",
    "policy/",
    "oidc-provider/",
    "mfa/",
    "root",
];

impl Checker<'_> {
    pub(super) fn check_resources(&mut self) {
        let (resources, warnings_before) = (&self.statement.resources, self.warnings.len());
        let element = if resources.is_negated {
            "NotResource"
        } else {
            "Resource"
        };
        if self.actions.is_empty() {
            return;
        }
        for resource in &resources.patterns {
            self.check_variables(element, resource, resources.is_negated);
            if let Some(reason) = self.mistake_in(resource) {
                let text = resource.text();
                let impact =
                    match names::belongs_to_aws_only_service(text.trim_start_matches("arn:aws:")) {
                        true => Impact::Harmless,
                        false => self.unmatched_impact(resources.is_negated),
                    };
                self.warn(element, impact, &format!("`{text}` {reason}"));
            } else if let Some(owner) = owner(resource) {
                self.check_exists(element, &owner, resources.is_negated);
            }
        }
        if self.warnings.len() == warnings_before
            && !resources.is_negated
            && !self.statement.actions.is_negated
        {
            self.check_actions_fit_resources();
        }
    }

    /// Returns why the pattern can't match the intended resources, with a correction.
    fn mistake_in(&self, resource: &Pattern) -> Option<String> {
        let text = resource.text();
        if text.ends_with(char::is_whitespace) {
            return Some(
                "matches only names that end with white space; remove the space".to_owned(),
            );
        }
        let has_text = |part: &str| part.contains(|it| it != '*');
        let region = self.store.region.as_deref().unwrap_or("*");
        let reason = match text.splitn(6, ':').collect::<Vec<_>>()[..] {
            [_, _, "s3", region, account, _] if has_text(region) || has_text(account) => {
                format!("an S3 ARN has no region or account; write `{OBJECT}`")
            }
            [_, "aws", "s3", _, _, path] => self.mistake_in_path(path)?.to_owned(),
            [_, _, "kms", ..] if !is_key_arn(text, region) => {
                format!("write `arn:aws:kms:{region}:ACCOUNT:key/NAME`")
            }
            [_, _, "iam", "", _, name] if !is_entity(name) => {
                format!(
                    "an IAM entity begins with one of `{}`",
                    ENTITY_KINDS.join("`, `")
                )
            }
            _ if forms_of(resource).next().is_none() => {
                "name a bucket, an object, a KMS key or an IAM entity in the partition `aws`"
                    .to_owned()
            }
            _ => return None,
        };
        Some(format!("matches nothing: {reason}"))
    }

    fn mistake_in_path(&self, path: &str) -> Option<&'static str> {
        let bucket = path.split(['/', '*', '$']).next().unwrap_or_default();
        let is_valid = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || ".-?".contains(c);
        // For `holdfast:ReplicateTo`, the first part can be the name of a link (another S3 service)
        // instead of a bucket.
        if !bucket.chars().all(is_valid) && self.actions != ["holdfast:ReplicateTo"] {
            Some("a bucket's name has only lower-case letters, digits, `.` and `-`")
        } else if path.is_empty() || path.starts_with('/') {
            Some("add the bucket's name")
        } else if bucket.ends_with("-s3alias") {
            Some("name the bucket instead of its alias")
        } else {
            (&path[bucket.len()..] == "/")
                .then_some("add `*` for the objects, or remove `/` for the bucket")
        }
    }

    /// Warns about each action whose form of resource the statement does not list.
    fn check_actions_fit_resources(&mut self) {
        let mut forms: Vec<_> = self
            .statement
            .resources
            .patterns
            .iter()
            .flat_map(forms_of)
            .collect();
        forms.sort_unstable();
        forms.dedup();
        for action in &self.statement.actions.patterns {
            let fits =
                matched_actions(action, &self.actions).any(|it| forms.contains(&form_for(it)));
            let first = matched_actions(action, &self.actions).next();
            if let Some(form) = first.filter(|_| !fits).map(form_for) {
                let cause = format!(
                    "`{}` applies to none of the resources; add one such as `{form}`",
                    action.text()
                );
                self.warn("Action", self.unmatched_impact(false), &cause);
            }
        }
    }
}

/// Returns the root ARN of the account in a resource's ARN.
pub(super) fn owner(resource: &Pattern) -> Option<String> {
    arn::account_of(resource.text()).map(arn::root)
}

fn is_entity(name: &str) -> bool {
    let start = name.split(['*', '?', '$']).next().unwrap_or_default();
    ENTITY_KINDS
        .iter()
        .any(|kind| start.starts_with(kind) || kind.starts_with(start))
}

fn is_key_arn(text: &str, region: &str) -> bool {
    let expected = ["arn", "aws", "kms", region, "*", "key/*"].map(Pattern::glob);
    let mut parts = text.splitn(6, ':').map(Pattern::glob).zip(expected);
    text.contains("${") || parts.all(|(given, expected)| expected.may_overlap(&given))
}

/// Returns the resource forms that a pattern can match.
pub(super) fn forms_of(resource: &Pattern) -> impl Iterator<Item = &'static str> {
    let overlaps = |glob| Pattern::glob(glob).may_overlap(resource);
    let is_for_all = resource.matches_text(STORE);
    let forms = [
        (BUCKET, overlaps(ANY_S3) && !resource.has_char('/')),
        (OBJECT, overlaps("arn:aws:s3:::*/*")),
        (ANY_S3, resource.matches_text(ANY_S3)),
        (KEY, overlaps("arn:aws:kms:*")),
        (ENTITY, overlaps("arn:aws:iam::*")),
        (STORE, is_for_all),
        (BUCKET_OR_OBJECT, overlaps(ANY_S3)),
    ];
    forms
        .into_iter()
        .filter_map(|(form, fits)| fits.then_some(form))
}

/// Returns the form of the resources that an action applies to.
pub(super) fn form_for(action: &str) -> &'static str {
    match action.split_once(':').unwrap_or_default() {
        ("admin", _) => STORE,
        ("kms", _) => KEY,
        ("iam" | "sts", _) => ENTITY,
        (_, "ListAllMyBuckets") => ANY_S3,
        _ => match ActionTarget::of(action) {
            Some(ActionTarget::Bucket) => BUCKET,
            Some(ActionTarget::Object) => OBJECT,
            None => BUCKET_OR_OBJECT,
        },
    }
}
