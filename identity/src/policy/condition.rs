//! One test in a `Condition` block: an operator, a key and values.
//!
//! This file handles absent keys, negation, `…IfExists` and the set prefixes. The comparison of a
//! single value is in `operator.rs`.

use std::borrow::Cow;
use std::slice;

use ipnet::IpNet;

use super::json::Json;
use super::operator::{Operand, Operator};
use super::pattern::{Unresolved, lower_case};
use super::{Effect, Pattern, PolicyError, Truth, spellings};
use crate::arn;
use crate::conditions::{ANONYMOUS, Conditions, Lookup, depends_on_principal, normalize};

type ComparisonResult = Result<bool, Unresolved>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Condition {
    /// The operator and the key as they were written.
    label: String,
    key: String,
    pub(super) test: Test,
    pub(super) operands: Vec<Operand>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Test {
    set: Option<SetPrefix>,
    pub(super) operator: Operator,
    pub(super) is_negated: bool,
    if_exists: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SetPrefix {
    ForAllValues,
    ForAnyValue,
}

/// A policy that requires fixed values for one of these keys is not public.
const RESTRICTING_KEYS: [&str; 13] = [
    "aws:principalaccount",
    "aws:principalarn",
    "aws:principalorgid",
    "aws:principalorgpaths",
    "aws:sourceaccount",
    "aws:sourcearn",
    "aws:sourceorgid",
    "aws:sourceowner",
    "aws:sourcevpc",
    "aws:sourcevpce",
    "aws:userid",
    "s3:dataaccesspointaccount",
    "s3:dataaccesspointarn",
];

impl Test {
    fn parse(name: &str) -> Option<Self> {
        let (set, name) = match name.split_once(':') {
            Some(("ForAllValues", name)) => (Some(SetPrefix::ForAllValues), name),
            Some(("ForAnyValue", name)) => (Some(SetPrefix::ForAnyValue), name),
            Some(_) => return None,
            None => (None, name),
        };
        let base = name.strip_suffix("IfExists");
        let (operator, is_negated) = Operator::parse(base.unwrap_or(name))?;
        let if_exists = base.is_some();
        (operator != Operator::Null || !if_exists).then_some(Self {
            set,
            operator,
            is_negated,
            if_exists,
        })
    }

    /// Returns how multiple values are combined. Without a prefix, a negated operator requires that
    /// no value of the request matches.
    fn set(self) -> SetPrefix {
        self.set.unwrap_or(if self.is_negated {
            SetPrefix::ForAllValues
        } else {
            SetPrefix::ForAnyValue
        })
    }

    fn holds_if_absent(self) -> bool {
        self.if_exists || self.set() == SetPrefix::ForAllValues
    }
}

impl Condition {
    pub(super) fn parse_block(
        json: &Json,
        place: &str,
        variables: bool,
    ) -> Result<Vec<Self>, PolicyError> {
        let mut conditions = Vec::new();
        for (name, keys) in json.members(place)? {
            let test = Test::parse(name).ok_or_else(|| {
                let cause = format!(
                    "unknown operator `{name}`; use one such as StringEquals, NumericLessThan, \
                     DateGreaterThan, Bool, IpAddress, ArnLike or Null"
                );
                PolicyError::malformed(place, cause)
            })?;
            let place = format!("{place}.{name}");
            let keys = keys.members(&place)?;
            if keys.is_empty() {
                let cause = "the operator has no condition key; add one or remove the operator";
                return Err(PolicyError::malformed(&place, cause));
            }
            for (key, values) in keys {
                if !key.contains(':') || key.trim() != key {
                    let cause =
                        format!("`{key}` is not a condition key; use one such as `aws:SourceIp`");
                    return Err(PolicyError::malformed(&place, cause));
                }
                let operand = |text: &str| test.operator.operand(text, variables);
                conditions.push(Self {
                    label: format!("{name} {key}"),
                    key: normalize(key),
                    test,
                    operands: values.each_text(&format!("{place}.{key}"), operand)?,
                });
            }
        }
        Ok(conditions)
    }

    pub(super) fn holds(&self, context: &dyn Conditions, effect: Effect) -> Truth {
        let compare =
            |value: &str, operand: &Operand| self.compare(value, operand, context, effect);
        let holds_for = |values: &[Cow<'_, str>]| self.holds_for(values, &compare);
        match context.get(&self.key) {
            Lookup::Absent => holds_for(&[]),
            // Policies take the presence of this key as proof of a second factor, and no caller
            // here has one. So a test of its presence counts as unknown.
            Lookup::One(_)
                if self.test.operator == Operator::Null
                    && self.key == "aws:multifactorauthpresent" =>
            {
                Truth::Unknown
            }
            Lookup::One(value) => holds_for(&[value]),
            // The server adds the context key `aws:s3:arn` itself. Unless the condition lists that
            // key, test only the keys that the client chose.
            Lookup::Many(mut names) if self.key == "kms:encryptioncontextkeys" => {
                names.retain(|name| {
                    name != "aws:s3:arn" || self.patterns().any(|it| it.text() == name)
                });
                holds_for(&names)
            }
            Lookup::Many(values) => holds_for(&values),
            Lookup::StartsWith(start) if !start.is_empty() => self
                .holds_for(&[start], &|start, operand| {
                    self.compare_prefix(start, operand, context)
                }),
            Lookup::Ambiguous { exact, others } => {
                let others = others
                    .iter()
                    .filter(|_| effect == Effect::Deny)
                    .map(slice::from_ref);
                Truth::any(others.chain([exact.as_slice()]).map(holds_for))
            }
            Lookup::KmsKey { id, arn } => self.holds_for(&[id], &|id, operand| match operand {
                Operand::Text(pattern) => self.names_key(pattern, (id, &arn), context, effect),
                _ => compare(id, operand),
            }),
            Lookup::NeedsObject => Truth::NeedsObject,
            Lookup::StartsWith(_) | Lookup::Unknown => Truth::Unknown,
        }
    }

    /// Compares one value. In a Deny, a tag key, user name or storage class also matches in another
    /// letter case, and a principal's ARN also matches with another path.
    fn compare(
        &self,
        value: &str,
        operand: &Operand,
        context: &dyn Conditions,
        effect: Effect,
    ) -> ComparisonResult {
        let operator = self.test.operator;
        let is_match = operator.compare(value, operand, context)?;
        let (Operand::Text(pattern), Effect::Deny, false) = (operand, effect, self.test.is_negated)
        else {
            return Ok(is_match);
        };
        Ok(is_match
            || match self.key.as_str() {
                "aws:principalarn" => {
                    pattern.is_fixed() && arn::is_same_entity(pattern.text(), value)
                }
                "s3:x-amz-storage-class" => {
                    spellings::names_class(operator, &pattern.resolve(context)?, value)
                }
                "s3:requestobjecttagkeys"
                | "aws:username"
                | "aws:tagkeys"
                | "sts:transitivetagkeys"
                | "kms:encryptioncontextkeys" => operator.matches(
                    &lower_case(&pattern.resolve(context)?),
                    &value.to_lowercase(),
                ),
                _ => false,
            })
    }

    /// Compares all texts that begin with `start`. The result is unknown unless it is the same for
    /// all of them.
    fn compare_prefix(
        &self,
        start: &str,
        operand: &Operand,
        context: &dyn Conditions,
    ) -> ComparisonResult {
        let (Operand::Text(pattern), Operator::StringEquals | Operator::StringLike) =
            (operand, self.test.operator)
        else {
            return Err(Unresolved::Unknown);
        };
        match Pattern::matches_all(&pattern.resolve(context)?, start) {
            Truth::Yes => Ok(true),
            Truth::No => Ok(false),
            _ => Err(Unresolved::Unknown),
        }
    }

    /// Whether a pattern selects the KMS key that the request calls `id`.
    fn names_key(
        &self,
        pattern: &Pattern,
        (id, arn): (&str, &str),
        context: &dyn Conditions,
        effect: Effect,
    ) -> ComparisonResult {
        let (operator, tokens) = (self.test.operator, pattern.resolve(context)?);
        let (pattern_key_name, name) = (
            spellings::key_name(&tokens),
            arn.rsplit('/').next().unwrap_or(arn),
        );
        // Holdfast selects a KMS key by its name alone, and the client can choose the rest of the
        // id freely. So the id as written can trigger a restriction, but can't satisfy an Allow
        // that requires a certain name.
        let counts_as_written =
            pattern_key_name.is_none() || effect.restricts(self.test.is_negated);
        Ok(operator.matches(&tokens, arn)
            || pattern_key_name.is_some_and(|it| operator.matches(it, name))
            || (counts_as_written && operator.matches(&tokens, id)))
    }

    fn holds_for(
        &self,
        values: &[Cow<'_, str>],
        compare: &dyn Fn(&str, &Operand) -> ComparisonResult,
    ) -> Truth {
        let test = self.test;
        if test.operator == Operator::Null {
            let expected = Operand::Bool(values.is_empty());
            return self.operands.contains(&expected).into();
        }
        if values.is_empty() {
            return test.holds_if_absent().into();
        }
        let results = values.iter().map(|value| {
            let matches_any_operand = Truth::any(self.operands.iter().map(|operand| {
                let compared = compare(value, operand);
                compared.map_or_else(|unresolved| unresolved.truth(test.is_negated), Truth::from)
            }));
            if test.is_negated {
                !matches_any_operand
            } else {
                matches_any_operand
            }
        });
        match test.set() {
            SetPrefix::ForAllValues => Truth::all(results),
            SetPrefix::ForAnyValue => Truth::any(results),
        }
    }

    /// Whether the condition makes an Allow for the principal `*` non-public.
    pub(super) fn excludes_the_public(&self) -> bool {
        let restricts = |operand: &Operand| match operand {
            Operand::Network(_) => self.key == "aws:sourceip" && operand.is_narrow_network(),
            Operand::Text(pattern) => {
                RESTRICTING_KEYS.contains(&self.key.as_str())
                    && pattern.is_fixed()
                    && pattern.text().to_lowercase() != ANONYMOUS
            }
            _ => false,
        };
        !self.test.is_negated && !self.test.holds_if_absent() && self.operands.iter().all(restricts)
    }

    /// Returns the patterns of which the request's value must match one. Returns `None` if the
    /// condition can be true without a match.
    pub(super) fn required_patterns(&self) -> Option<Vec<&Pattern>> {
        let patterns = self.operands.iter().map(|operand| match operand {
            Operand::Text(pattern) => Some(pattern),
            _ => None,
        });
        let is_required = !self.test.is_negated && !self.test.holds_if_absent();
        patterns.collect::<Option<_>>().filter(|_| is_required)
    }

    /// Whether the condition requires a value that no anonymous request has.
    pub(super) fn excludes_anonymous(&self) -> bool {
        self.key != "aws:sourceip" && self.excludes_the_public()
    }

    /// Returns the networks to which the condition restricts requests, if all of them are narrow.
    pub(super) fn narrow_networks(&self) -> impl Iterator<Item = IpNet> {
        let restricts = self.excludes_the_public();
        self.operands.iter().filter_map(move |it| match it {
            Operand::Network(network) if restricts => Some(*network),
            _ => None,
        })
    }

    /// Whether its result can differ between two principals that send the same request.
    pub(crate) fn depends_on_principal(&self) -> bool {
        depends_on_principal(&self.key) || self.variables().any(depends_on_principal)
    }

    pub(super) fn label(&self) -> &str {
        &self.label
    }

    pub(super) fn key(&self) -> &str {
        &self.key
    }

    pub(super) fn written_key(&self) -> &str {
        self.label.split_once(' ').unwrap_or_default().1
    }

    pub(super) fn variables(&self) -> impl Iterator<Item = &str> {
        self.patterns().flat_map(Pattern::keys)
    }

    /// Returns the text operands.
    pub(super) fn patterns(&self) -> impl Iterator<Item = &Pattern> {
        self.operands.iter().filter_map(|operand| match operand {
            Operand::Text(pattern) => Some(pattern),
            _ => None,
        })
    }
}
