//! The part of the policy checker that warns about conditions and variables whose key or value
//! occurs in no request that their statement applies to. Such a Deny protects nothing, and such an
//! Allow grants nothing.

use ipnet::IpNet;

use super::names::{self, Key};
use super::{Checker, Impact};
use crate::conditions::is_resource_tag;
use crate::policy::condition::Condition;
use crate::policy::operator::Operator;
use crate::policy::{Effect, Pattern, Truth, spellings};
use crate::{NoConditions, arn};

const ELEMENT: &str = "Condition";

impl Checker<'_> {
    pub(super) fn check_conditions(&mut self) {
        for condition in &self.statement.conditions {
            let holds_if_absent = condition.holds(&NoConditions, Effect::Allow) == Truth::Yes;
            if let Some(key) = self.check_key(ELEMENT, condition.written_key(), holds_if_absent) {
                self.check_presence(condition, key, holds_if_absent);
                self.check_values(condition, key);
            }
            for pattern in condition.patterns() {
                self.check_variables(ELEMENT, pattern, condition.test.is_negated);
            }
            for arn in principal_arns(condition) {
                self.check_exists(ELEMENT, arn, condition.test.is_negated);
            }
        }
    }

    pub(super) fn check_variables(&mut self, element: &str, pattern: &Pattern, is_negated: bool) {
        for key in pattern.keys() {
            self.check_key(element, key, is_negated);
        }
        let text = pattern.text();
        let mut variables = text.split("${").skip(1);
        if pattern.keys().next().is_none()
            && variables.any(|it| it.starts_with(char::is_alphabetic))
        {
            let cause = format!(
                "the variable in `{text}` is read as plain text; set `Version` to 2012-10-17"
            );
            self.warn(element, self.unmatched_impact(is_negated), &cause);
        }
    }

    /// Checks a condition key, and returns its definition if some requests have it.
    fn check_key(
        &mut self,
        element: &str,
        text: &str,
        holds_if_absent: bool,
    ) -> Option<&'static Key> {
        let (key, is_claim) = (Key::find(text), self.is_claim(text));
        let has_issuer = has_issuer(text);
        if key.is_some_and(|it| !it.actions.is_empty()) || is_claim.unwrap_or(has_issuer) {
            return key.or_else(|| Key::find("jwt:CLAIM"));
        }
        let mut impact = self.unmatched_impact(holds_if_absent);
        let cause = if key.is_some() || names::belongs_to_aws_only_service(text) {
            let result = if holds_if_absent { "always" } else { "never" };
            format!(
                "no request to Holdfast has `{text}`, so this {result} matches; use another key"
            )
        } else if has_issuer {
            format!(
                "`{text}` names no provider of the account; correct the issuer, or add the provider"
            )
        } else {
            impact = self.invalid_name_impact(holds_if_absent);
            let advice = self.suggest(|| names::nearest_key(text));
            format!("`{text}` is not a condition key here or at AWS; {advice}")
        };
        self.warn(element, impact, &cause);
        None
    }

    fn check_presence(&mut self, condition: &Condition, key: &Key, holds_if_absent: bool) {
        let (text, mut impact) = (
            condition.written_key(),
            self.unmatched_impact(holds_if_absent),
        );
        let is_named = |action: &&&str| {
            let mut written = self.statement.actions.patterns.iter();
            written.any(|it| it.text().eq_ignore_ascii_case(action))
        };
        let actions_without_key: Vec<&str> = self
            .actions
            .iter()
            .copied()
            .filter(|it| !key.applies_to(it))
            .collect();
        let action_to_report = match actions_without_key.len() == self.actions.len() {
            true => actions_without_key.first(),
            false => actions_without_key
                .iter()
                .find(is_named)
                .filter(|_| !holds_if_absent),
        };
        let result = if holds_if_absent { "always" } else { "never" };
        let cause = if let Some(action) = action_to_report {
            format!(
                "a request for `{action}` does not have `{text}`, so this {result} matches it; use another key"
            )
        } else if is_resource_tag(condition.key())
            && (holds_if_absent || self.statement.effect == Effect::Allow)
        {
            format!(
                "`{text}` can only make a Deny apply, so this {result} matches; name the resources instead"
            )
        } else if key.name == "s3:TlsVersion" {
            impact = Impact::Harmless;
            format!(
                "a request through a proxy that ends TLS does not have `{text}`; set the minimum there too"
            )
        } else {
            return;
        };
        self.warn(ELEMENT, impact, &cause);
    }

    fn unknown_class<'c>(&self, condition: &'c Condition) -> Option<&'c str> {
        let (classes, operator) = (
            self.store.storage_classes.as_ref()?,
            condition.test.operator,
        );
        let is_unknown = |pattern: &&Pattern| {
            pattern.resolve(&NoConditions).is_ok_and(|tokens| {
                !classes
                    .iter()
                    .any(|it| spellings::names_class(operator, &tokens, it))
            })
        };
        condition.patterns().find(is_unknown).map(Pattern::text)
    }

    fn check_values(&mut self, condition: &Condition, key: &Key) {
        let (operator, region) = (condition.test.operator, self.store.region.as_deref());
        let service = region.map(|it| format!("s3.{it}.amazonaws.com"));
        let values = match key.name {
            "aws:RequestedRegion" => Vec::from_iter(region),
            "kms:ViaService" => Vec::from_iter(service.as_deref()),
            _ => key.values.clone(),
        };
        let is_unlisted = |value: &&str| {
            let mut operands = condition.operands.iter();
            operands.all(|it| matches!(operator.compare(value, it, &NoConditions), Ok(false)))
        };
        let any_text = |test: &dyn Fn(&str) -> bool| condition.patterns().any(|it| test(it.text()));
        let is_not_arn =
            |text: &str| text.starts_with(char::is_alphanumeric) && !text.starts_with("arn:");
        let is_miscased =
            |value: &&str| is_unlisted(value) && any_text(&|it| it.eq_ignore_ascii_case(value));
        let reason = match key.name {
            _ if operator != Operator::Null
                && !values.is_empty()
                && (values.iter().all(is_unlisted) || values.iter().any(is_miscased)) =>
            {
                format!("can only be `{}`; correct the value", values.join("`, `"))
            }
            "aws:SourceIp" if any_text(&|it| it.parse::<IpNet>().is_ok()) => {
                "is compared with a network as text; use IpAddress or NotIpAddress".to_owned()
            }
            "aws:PrincipalArn"
                if any_text(&|it| {
                    is_not_arn(it) || it.contains(":assumed-role/") || it.contains(":group/")
                }) =>
            {
                "is the ARN of an account, user or role; name one of those".to_owned()
            }
            "s3:x-amz-copy-source"
                if any_text(&|it| it.starts_with('/') || it.starts_with("arn:")) =>
            {
                "has the form `BUCKET/KEY`; begin the value with the bucket's name".to_owned()
            }
            _ if any_text(&|it| it.trim() != it) => {
                "is compared with a value that begins or ends with white space; remove the space"
                    .to_owned()
            }
            _ if operator == Operator::StringEquals
                && any_text(&|it| it.ends_with('*'))
                && !key.name.starts_with("s3:if-") =>
            {
                "is compared with `*` as plain text; use StringLike or StringNotLike for a wildcard"
                    .to_owned()
            }
            "s3:x-amz-storage-class" => match self.unknown_class(condition) {
                Some(class) => {
                    format!("is never `{class}`; name a storage class or a storage policy")
                }
                None => return,
            },
            _ => return,
        };
        let cause = format!("`{}` {reason}", condition.written_key());
        self.warn(
            ELEMENT,
            self.unmatched_impact(condition.test.is_negated),
            &cause,
        );
    }
}

/// Whether a key begins with an issuer, which has a domain, a path, a scheme or a port.
pub(super) fn has_issuer(key: &str) -> bool {
    let (start, rest) = key.split_once(':').unwrap_or_default();
    start.contains(['.', '/']) || rest.starts_with(|c: char| c == '/' || c.is_ascii_digit())
}

/// Returns the wildcard-free IAM ARNs that a condition compares the principal with.
pub(super) fn principal_arns(condition: &Condition) -> impl Iterator<Item = &str> {
    let fixed = condition
        .patterns()
        .filter(|it| condition.key() == "aws:principalarn" && it.is_fixed());
    fixed
        .map(Pattern::text)
        .filter(|it| it.starts_with(arn::IAM_PREFIX))
}
