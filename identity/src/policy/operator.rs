//! Condition operators: the comparison of one value of a request with one value of a policy.

use std::cmp::Ordering;
use std::net::IpAddr;

use ipnet::IpNet;
use time::OffsetDateTime;
use time::format_description::well_known::{Iso8601, Rfc3339};

use super::Pattern;
use super::pattern::{Syntax, Token, Unresolved, matches};
use crate::Conditions;

/// An operator without its negation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operator {
    StringEquals,
    StringEqualsIgnoreCase,
    StringLike,
    /// `ArnEquals` and `ArnLike`, which behave alike.
    Arn,
    Numeric(Relation),
    Date(Relation),
    Bool,
    /// Compares the base64 text.
    Binary,
    IpAddress,
    Null,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Relation {
    Equal,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

/// A value in a policy, parsed for its operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Operand {
    Text(Pattern),
    /// A number in billionths, or a date in nanoseconds since the epoch.
    Nanos(i128),
    Bool(bool),
    Network(IpNet),
}

impl Operator {
    /// Returns the operator and whether it is negated.
    pub(super) fn parse(name: &str) -> Option<(Self, bool)> {
        let operator = match name {
            "StringEquals" | "StringNotEquals" => Self::StringEquals,
            "StringEqualsIgnoreCase" | "StringNotEqualsIgnoreCase" => Self::StringEqualsIgnoreCase,
            "StringLike" | "StringNotLike" => Self::StringLike,
            "ArnEquals" | "ArnLike" | "ArnNotEquals" | "ArnNotLike" => Self::Arn,
            "IpAddress" | "NotIpAddress" => Self::IpAddress,
            "Bool" => Self::Bool,
            "BinaryEquals" => Self::Binary,
            "Null" => Self::Null,
            _ => match name.strip_prefix("Numeric") {
                Some(relation) => Self::Numeric(Relation::parse(relation)?),
                None => Self::Date(Relation::parse(name.strip_prefix("Date")?)?),
            },
        };
        Some((operator, name.contains("Not")))
    }

    pub(super) fn operand(self, text: &str, variables: bool) -> Result<Operand, String> {
        let (operand, expected) = match self {
            Self::Numeric(_) => (parse_decimal(text).map(Operand::Nanos), "a decimal number"),
            Self::Date(_) => (
                parse_date(text).map(Operand::Nanos),
                "a date such as 2030-01-31T12:00:00Z",
            ),
            Self::Bool | Self::Null => (parse_bool(text).map(Operand::Bool), "true or false"),
            Self::IpAddress => (
                network(text).map(Operand::Network),
                "an IP address or a network such as 192.0.2.0/24",
            ),
            _ => {
                let syntax = Syntax {
                    wildcards: matches!(self, Self::StringLike | Self::Arn),
                    variables,
                };
                return Pattern::parse(text, syntax).map(Operand::Text);
            }
        };
        operand.ok_or_else(|| format!("expected {expected}, found `{text}`"))
    }

    /// Fails if the request's value does not have the operator's type, or a variable has no value.
    pub(super) fn compare(
        self,
        value: &str,
        operand: &Operand,
        context: &dyn Conditions,
    ) -> Result<bool, Unresolved> {
        let result = match (self, operand) {
            (_, Operand::Text(pattern)) => Some(self.matches(&pattern.resolve(context)?, value)),
            (Self::Numeric(relation), Operand::Nanos(bound)) => {
                parse_decimal(value).map(|value| relation.holds(value.cmp(bound)))
            }
            (Self::Date(relation), Operand::Nanos(bound)) => {
                parse_date(value).map(|value| relation.holds(value.cmp(bound)))
            }
            (_, Operand::Nanos(_)) => None,
            (_, Operand::Bool(expected)) => parse_bool(value).map(|value| value == *expected),
            // A dual-stack listener reports IPv4 clients as ::ffff:a.b.c.d.
            (_, Operand::Network(network)) => (value.parse::<IpAddr>().ok())
                .map(|it| network.contains(&it.to_canonical()) || network.contains(&it)),
        };
        result.ok_or(Unresolved::Unknown)
    }

    pub(super) fn matches(self, tokens: &[Token], value: &str) -> bool {
        match self {
            Self::StringEqualsIgnoreCase => {
                let expected = tokens.iter().filter_map(|token| match token {
                    Token::Char(c) => Some(c.to_lowercase()),
                    _ => None,
                });
                (expected.flatten()).eq(value.chars().flat_map(char::to_lowercase))
            }
            // Wildcards do not cross the colons between the parts of an ARN, except in the last
            // part of the pattern.
            Self::Arn => {
                let parts = || tokens.splitn(6, |token| *token == Token::Char(':'));
                let mut values = value.splitn(parts().count(), ':');
                parts().all(|part| values.next().is_some_and(|it| matches(part, it.chars())))
            }
            _ => matches(tokens, value.chars()),
        }
    }
}

impl Relation {
    fn parse(name: &str) -> Option<Self> {
        Some(match name {
            "Equals" | "NotEquals" => Self::Equal,
            "LessThan" => Self::Less,
            "LessThanEquals" => Self::LessOrEqual,
            "GreaterThan" => Self::Greater,
            "GreaterThanEquals" => Self::GreaterOrEqual,
            _ => return None,
        })
    }

    const fn holds(self, ordering: Ordering) -> bool {
        match self {
            Self::Equal => ordering.is_eq(),
            Self::Less => ordering.is_lt(),
            Self::LessOrEqual => ordering.is_le(),
            Self::Greater => ordering.is_gt(),
            Self::GreaterOrEqual => ordering.is_ge(),
        }
    }
}

impl Operand {
    /// AWS regards ranges wider than /8 (IPv4) or /32 (IPv6) as public, except private ones.
    pub(super) fn is_narrow_network(&self) -> bool {
        match self {
            Self::Network(IpNet::V4(network)) => network.prefix_len() >= 8,
            Self::Network(IpNet::V6(network)) => {
                let is_private = network.prefix_len() >= 7 && network.addr().is_unique_local();
                // A range around ::ffff:0:0/96 contains IPv4 clients, so the IPv4 rule applies.
                let has_ipv4 = network.network().segments()[..5] == [0; 5];
                is_private || network.prefix_len() >= if has_ipv4 { 96 + 8 } else { 32 }
            }
            _ => false,
        }
    }
}

/// Parses a decimal number into billionths. Floating point would round large integers.
fn parse_decimal(text: &str) -> Option<i128> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let has_digits = whole.ends_with(|c: char| c.is_ascii_digit());
    let is_valid = has_digits && fraction.len() <= 9;
    is_valid.then(|| format!("{whole}{fraction:0<9}").parse().ok())?
}

/// Parses seconds since the epoch, or an ISO 8601 date with or without a time. The default zone
/// is UTC. As in the W3C profile of ISO 8601, four digits are a year.
fn parse_date(text: &str) -> Option<i128> {
    if let Some(nanos) = parse_decimal(text).filter(|_| text.len() != 4) {
        return Some(nanos);
    }
    let parse_with_suffix =
        |end: &&str| OffsetDateTime::parse(&format!("{text}{end}"), &Rfc3339).ok();
    let suffixes = ["", "Z", "T00:00:00Z", "-01T00:00:00Z", "-01-01T00:00:00Z"];
    (suffixes.iter().find_map(parse_with_suffix))
        .or_else(|| OffsetDateTime::parse(text, &Iso8601::DEFAULT).ok())
        .map(OffsetDateTime::unix_timestamp_nanos)
}

fn parse_bool(text: &str) -> Option<bool> {
    let is_true = text.eq_ignore_ascii_case("true");
    (is_true || text.eq_ignore_ascii_case("false")).then_some(is_true)
}

fn network(text: &str) -> Option<IpNet> {
    let single = || text.parse::<IpAddr>().ok().map(IpNet::from);
    text.parse().ok().or_else(single)
}
