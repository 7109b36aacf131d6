//! One test in a `Condition` block: an operator, a key and values.
//!
//! This file handles absent keys, negation, `…IfExists` and the set prefixes. The comparison of a
//! single value is in `operator.rs`.

use std::borrow::Cow;

use ipnet::IpNet;

use super::json::Json;
use super::operator::{Operand, Operator};
use super::{Pattern, PolicyError, Truth};
use crate::conditions::{ANONYMOUS, Conditions, Lookup, is_principal_key, normalize};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Condition {
    /// The operator and the key as they were written.
    label: String,
    key: String,
    test: Test,
    operands: Vec<Operand>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Test {
    set: Option<SetPrefix>,
    operator: Operator,
    is_negated: bool,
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

    /// Without a prefix, a negated operator requires that no value of the request matches.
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

    pub(super) fn holds(&self, context: &dyn Conditions) -> Truth {
        match context.get(&self.key) {
            Lookup::Absent => self.holds_for(&[], context),
            Lookup::One(value) => self.holds_for(&[value], context),
            Lookup::Many(values) => self.holds_for(&values, context),
            Lookup::NeedsObject => Truth::NeedsObject,
            Lookup::Unknown => Truth::Unknown,
        }
    }

    fn holds_for(&self, values: &[Cow<'_, str>], context: &dyn Conditions) -> Truth {
        let test = self.test;
        if test.operator == Operator::Null {
            let expected = Operand::Bool(values.is_empty());
            return self.operands.contains(&expected).into();
        }
        if values.is_empty() {
            return test.holds_if_absent().into();
        }
        let each = values.iter().map(|value| {
            let listed = Truth::any(self.operands.iter().map(|operand| {
                let compared = test.operator.compare(value, operand, context);
                compared.map_or_else(|unresolved| unresolved.truth(test.is_negated), Truth::from)
            }));
            if test.is_negated { !listed } else { listed }
        });
        match test.set() {
            SetPrefix::ForAllValues => Truth::all(each),
            SetPrefix::ForAnyValue => Truth::any(each),
        }
    }

    /// Whether it makes an Allow for the principal `*` non-public.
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

    /// The patterns of which a value must match one. `None` if the condition can hold without such a value.
    pub(super) fn required_patterns(&self) -> Option<Vec<&Pattern>> {
        let patterns = self.operands.iter().map(|operand| match operand {
            Operand::Text(pattern) => Some(pattern),
            _ => None,
        });
        let is_required = !self.test.is_negated && !self.test.holds_if_absent();
        patterns.collect::<Option<_>>().filter(|_| is_required)
    }

    /// Whether it requires a value that no anonymous request has.
    pub(super) fn excludes_anonymous(&self) -> bool {
        self.key != "aws:sourceip" && self.excludes_the_public()
    }

    /// The networks to which it restricts requests, if all of them are narrow.
    pub(super) fn narrow_networks(&self) -> impl Iterator<Item = IpNet> {
        let restricts = self.excludes_the_public();
        self.operands.iter().filter_map(move |it| match it {
            Operand::Network(network) if restricts => Some(*network),
            _ => None,
        })
    }

    /// Whether its result can differ between two principals that send the same request.
    pub(crate) fn depends_on_principal(&self) -> bool {
        is_principal_key(&self.key) || self.variables().any(is_principal_key)
    }

    pub(super) fn label(&self) -> &str {
        &self.label
    }

    pub(super) fn key(&self) -> &str {
        &self.key
    }

    pub(super) fn variables(&self) -> impl Iterator<Item = &str> {
        let patterns = self.operands.iter().filter_map(|operand| match operand {
            Operand::Text(pattern) => Some(pattern),
            _ => None,
        });
        patterns.flat_map(Pattern::keys)
    }
}
