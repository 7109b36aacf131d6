//! Finds statements that can match no request, here or on AWS.
//!
//! The decision depends only on the text. A missing user, provider or bucket does not count,
//! because it may be created later. Neither does a feature that only AWS has, because the policy
//! may be used there too.

use super::conditions::has_issuer;
use super::names::{self, Key, UNUSED_ACTIONS, USED_ACTIONS};
use super::resources::{form_for, forms_of};
use super::{Checker, WEB_IDENTITY, malformed, matched_actions};
use crate::NoConditions;
use crate::minio_habits::has_refused_action;
use crate::policy::condition::Condition;
use crate::policy::principals::Entry;
use crate::policy::{Effect, Pattern, Truth};

/// The services whose condition keys are all listed.
const LISTED_SERVICES: [&str; 6] = ["aws:", "holdfast:", "iam:", "kms:", "s3:", "sts:"];

/// The condition keys whose list of possible values is complete for AWS too.
const CLOSED_KEYS: [&str; 5] = [
    "s3:object-lock-legal-hold",
    "s3:object-lock-mode",
    "s3:x-amz-acl",
    "s3:x-amz-metadata-directive",
    "s3:x-amz-object-ownership",
];

/// AWS's S3 resources whose ARNs have a region and an account.
const REGIONAL_RESOURCES: [&str; 4] = ["access*", "async-request/*", "job/*", "storage-lens*"];

impl Checker<'_> {
    /// Returns the element that prevents the statement from ever matching.
    pub(super) fn impossible_element(&self) -> Option<&'static str> {
        let statement = self.statement;
        let (actions, resources) = (&statement.actions, &statement.resources);
        // Holdfast knows nothing about the resources and condition keys of an action that it does
        // not use, so it can't rule out a statement that has one.
        let has_other_actions =
            actions.is_negated || actions.patterns.iter().any(has_unused_action);
        let mut possible_actions = self.actions.clone();
        let matches_no_action =
            |possible_actions: &[&str]| possible_actions.is_empty() && !has_other_actions;
        if matches_no_action(&possible_actions) {
            return Some("Action");
        }
        let matches_no_caller = |entry: &Entry| {
            let is_provider = matches!(entry, Entry::Provider(..));
            let is_iam_principal = matches!(
                entry,
                Entry::Account(_) | Entry::User(..) | Entry::Role(..) | Entry::Session(_)
            );
            (!is_provider && malformed(entry).is_some())
                || (is_iam_principal && !has_other_actions && possible_actions == [WEB_IDENTITY])
        };
        if (statement.principals.iter())
            .any(|it| !it.is_negated && it.entries.iter().all(matches_no_caller))
        {
            return Some("Principal");
        }
        if !resources.is_negated {
            let possible = Vec::from_iter(
                resources
                    .patterns
                    .iter()
                    .filter(|it| !matches_no_resource(it)),
            );
            let forms = Vec::from_iter(possible.iter().copied().flat_map(forms_of));
            // A resource of no known form exists only on AWS, such as an access point or a resource
            // in another partition.
            if possible.iter().all(|it| forms_of(it).next().is_some()) {
                possible_actions.retain(|it| forms.contains(&form_for(it)));
            }
            if possible.is_empty() || matches_no_action(&possible_actions) {
                return Some("Resource");
            }
        }
        for condition in &statement.conditions {
            if condition.holds(&NoConditions, Effect::Allow) == Truth::Yes {
                continue;
            }
            let key = Key::find(condition.written_key());
            // Whether the key occurs only with its listed actions. That is not assumed for `aws:`
            // and `iam:` keys, which AWS provides for more actions than Holdfast does.
            let is_action_specific = |it: &&Key| {
                !it.actions.is_empty()
                    && !["aws:", "iam:"].iter().any(|all| it.name.starts_with(all))
            };
            if let Some(key) = key.filter(is_action_specific) {
                possible_actions.retain(|it| key.applies_to(it));
            }
            if matches_no_action(&possible_actions) || never_holds(condition, key) {
                return Some("Condition");
            }
        }
        None
    }
}

fn has_unused_action(action: &Pattern) -> bool {
    let text = action.text();
    matched_actions(action, &UNUSED_ACTIONS).next().is_some()
        || (matched_actions(action, &USED_ACTIONS).next().is_none()
            && (names::belongs_to_aws_only_service(text) || has_refused_action(text)))
}

fn matches_no_resource(resource: &Pattern) -> bool {
    let has_text = |part: &str| part.contains(|it| it != '*');
    match resource.text().splitn(6, ':').collect::<Vec<_>>()[..] {
        _ if resource.text().ends_with(' ') => true,
        [_, _, "s3", region, account, path] if has_text(region) || has_text(account) => {
            let path = Pattern::glob(path);
            !REGIONAL_RESOURCES
                .iter()
                .any(|it| Pattern::glob(it).may_overlap(&path))
        }
        [_, _, "s3", "", "", path] => {
            let (bucket, key) = path.split_once('/').unwrap_or((path, "*"));
            bucket.is_empty() || (key.is_empty() && !bucket.contains(['*', '$']))
        }
        _ => false,
    }
}

/// Whether a condition that requires its key to be present can never be true.
fn never_holds(condition: &Condition, key: Option<&Key>) -> bool {
    let Some(key) = key else {
        let name = condition.key();
        return LISTED_SERVICES.iter().any(|it| name.starts_with(it)) && !has_issuer(name);
    };
    let Some(patterns) = condition.required_patterns() else {
        return false;
    };
    let operator = condition.test.operator;
    let is_unlisted = |value: &&str| {
        let mut operands = condition.operands.iter();
        operands.all(|it| matches!(operator.compare(value, it, &NoConditions), Ok(false)))
    };
    match key.name {
        "aws:SourceIp" => patterns.iter().all(|it| it.has_char('/')),
        name => CLOSED_KEYS.contains(&name) && key.values.iter().all(is_unlisted),
    }
}
