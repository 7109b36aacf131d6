//! Text with the wildcards `*` and `?` and with policy variables.
//!
//! Wildcards are recognized when the policy is parsed, before variables have values. The value of
//! a variable is therefore always literal text. Matching takes O(pattern × text) steps.

use std::borrow::Cow;

use super::Truth;
use crate::conditions::{Conditions, Lookup, normalize};
use crate::limits::VARIABLE_VALUE_BYTES;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Token {
    Char(char),
    /// `?`
    One,
    /// `*`
    Any,
    /// An index into `Pattern::variables`.
    Variable(u16),
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Variable {
    key: String,
    default: Option<String>,
}

/// The features of the language that are active in a text.
#[derive(Debug, Clone, Copy)]
pub(super) struct Syntax {
    pub(super) wildcards: bool,
    pub(super) variables: bool,
}

/// Why a variable has no value.
#[derive(Debug, Clone, Copy)]
pub(super) enum Unresolved {
    Absent,
    Unknown,
    NeedsObject,
}

impl Unresolved {
    /// Returns the result of a comparison with this variable. An absent variable matches nothing.
    /// Under a negation, "matches nothing" would make an Allow apply to everything, so there the
    /// result is unknown.
    pub(super) const fn truth(self, is_negated: bool) -> Truth {
        match self {
            Self::Absent if !is_negated => Truth::No,
            Self::Absent | Self::Unknown => Truth::Unknown,
            Self::NeedsObject => Truth::NeedsObject,
        }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Pattern {
    text: String,
    tokens: Vec<Token>,
    variables: Vec<Variable>,
    /// The leading ASCII characters of `tokens`. Comparing them as bytes decides most matches.
    head: String,
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.tokens == other.tokens && self.variables == other.variables
    }
}

impl Eq for Pattern {}

/// Whether an entry of a statement's `Action`, such as `s3:Get*`, matches an action.
pub fn action_matches(pattern: &str, action: &str) -> bool {
    Pattern::action(pattern).matches_action(action)
}

impl Pattern {
    /// Creates a pattern with wildcards and without variables.
    pub(crate) fn glob(text: &str) -> Self {
        let tokens: Vec<Token> = text.chars().map(wildcard_or_char).collect();
        Self {
            text: text.to_owned(),
            head: head_of(&tokens),
            tokens,
            variables: Vec::new(),
        }
    }

    /// Creates a pattern for [`Self::matches_action`].
    pub(super) fn action(text: &str) -> Self {
        Self {
            text: text.to_owned(),
            ..Self::glob(&text.to_ascii_lowercase())
        }
    }

    pub(super) fn parse(text: &str, syntax: Syntax) -> Result<Self, String> {
        let mut pattern = Self {
            text: text.to_owned(),
            ..Self::glob("")
        };
        let mut rest = text;
        while let Some(next) = rest.chars().next() {
            if let Some(inside) = rest.strip_prefix("${").filter(|_| syntax.variables) {
                let (name, after) = inside
                    .split_once('}')
                    .ok_or_else(|| format!("the variable in `{text}` has no closing `}}`"))?;
                pattern.push_variable(name)?;
                rest = after;
            } else {
                pattern.tokens.push(if syntax.wildcards {
                    wildcard_or_char(next)
                } else {
                    Token::Char(next)
                });
                rest = &rest[next.len_utf8()..];
            }
        }
        pattern.head = head_of(&pattern.tokens);
        Ok(pattern)
    }

    fn push_variable(&mut self, inside: &str) -> Result<(), String> {
        if let "*" | "?" | "$" = inside {
            self.tokens.extend(inside.chars().map(Token::Char));
            return Ok(());
        }
        let invalid = || {
            format!(
                "`${{{inside}}}` is not a variable; write `${{aws:username}}` or \
                 `${{aws:username, 'default'}}`"
            )
        };
        let (key, default) = match inside.split_once(',') {
            None => (inside, None),
            Some((key, quoted)) => {
                let default = quoted.trim().strip_prefix('\'');
                let default = default.and_then(|it| it.strip_suffix('\''));
                (key, Some(default.ok_or_else(invalid)?.to_owned()))
            }
        };
        if !key.contains(':') || key.contains(['$', '{']) {
            return Err(invalid());
        }
        let index = u16::try_from(self.variables.len()).map_err(|_| invalid())?;
        let key = normalize(key.trim());
        self.variables.push(Variable { key, default });
        self.tokens.push(Token::Variable(index));
        Ok(())
    }

    /// Returns the pattern as it was written.
    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// Returns the condition keys of the pattern's variables.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &str> {
        self.variables.iter().map(|variable| variable.key.as_str())
    }

    /// Whether the pattern matches exactly one text.
    pub(super) fn is_fixed(&self) -> bool {
        self.tokens.iter().all(|it| matches!(it, Token::Char(_)))
    }

    /// Whether every text that it matches has this character.
    pub(super) fn has_char(&self, c: char) -> bool {
        self.tokens.contains(&Token::Char(c))
    }

    /// Matches `text` against a pattern that has no variables.
    pub(crate) fn matches_text(&self, text: &str) -> bool {
        self.matches_as(&self.tokens, text)
    }

    /// Matches `text` against `resolved`, the result of [`Self::resolve`].
    pub(super) fn matches_as(&self, resolved: &[Token], text: &str) -> bool {
        text.strip_prefix(&self.head)
            .is_some_and(|rest| matches(&resolved[self.head.len()..], rest.chars()))
    }

    /// Whether all texts that begin with `prefix` match, or none. The result is unknown if only
    /// some may match.
    pub(super) fn matches_all(resolved: &[Token], prefix: &str) -> Truth {
        let from_tokens = |tokens| Self {
            tokens,
            ..Self::glob("")
        };
        let pattern = from_tokens(resolved.to_vec());
        let prefix_pattern = from_tokens(
            prefix
                .chars()
                .map(Token::Char)
                .chain([Token::Any])
                .collect(),
        );
        if pattern.includes(&prefix_pattern, &crate::NoConditions) {
            Truth::Yes
        } else if pattern.may_overlap(&prefix_pattern) {
            Truth::Unknown
        } else {
            Truth::No
        }
    }

    pub(super) fn matches_action(&self, action: &str) -> bool {
        action
            .split_at_checked(self.head.len())
            .is_some_and(|(head, rest)| {
                let rest = rest.chars().map(|c| c.to_ascii_lowercase());
                head.eq_ignore_ascii_case(&self.head) && matches(&self.tokens[head.len()..], rest)
            })
    }

    /// Replaces each variable with the characters of its value.
    pub(super) fn resolve(&self, values: &dyn Conditions) -> Result<Cow<'_, [Token]>, Unresolved> {
        if self.variables.is_empty() {
            return Ok(Cow::Borrowed(&self.tokens));
        }
        let mut tokens = Vec::with_capacity(self.tokens.len());
        for &token in &self.tokens {
            let Token::Variable(index) = token else {
                tokens.push(token);
                continue;
            };
            let variable = &self.variables[usize::from(index)];
            let value = match values.get(&variable.key) {
                Lookup::One(value) | Lookup::KmsKey { id: value, .. }
                    if value.len() <= VARIABLE_VALUE_BYTES =>
                {
                    value
                }
                Lookup::Absent => variable.default.as_ref().ok_or(Unresolved::Absent)?.into(),
                Lookup::NeedsObject => return Err(Unresolved::NeedsObject),
                _ => return Err(Unresolved::Unknown),
            };
            tokens.extend(value.chars().map(Token::Char));
        }
        Ok(Cow::Owned(tokens))
    }

    /// Whether this pattern, with `values` for its variables, certainly matches every text that
    /// `inner` can match.
    pub(crate) fn includes(&self, inner: &Self, values: &dyn Conditions) -> bool {
        let accepts = |outer, inner| match outer {
            Token::One => matches!(inner, Token::One | Token::Char(_)),
            _ => outer == inner,
        };
        self.resolve(values)
            .is_ok_and(|outer| match_items(&outer, inner.tokens.iter().copied(), accepts))
    }

    /// Returns false only if no text matches both patterns, whatever their variables are.
    pub(crate) fn may_overlap(&self, other: &Self) -> bool {
        let matches_any_text = |token: &Token| matches!(token, Token::Any | Token::Variable(_));
        // `row[j]`: some text leads to the current position of `self` and to position j of `other`.
        let mut row = vec![false; other.tokens.len() + 1];
        row[0] = true;
        for own_token in self.tokens.iter().map(Some).chain([None]) {
            let mut next = vec![false; row.len()];
            for j in 0..row.len() {
                let other_token = other.tokens.get(j);
                if !row[j] {
                    continue;
                }
                if own_token.is_some_and(matches_any_text)
                    || other_token.is_some_and(matches_any_text)
                {
                    next[j] = true;
                    if other_token.is_some() {
                        row[j + 1] = true;
                    }
                } else if let (Some(&a), Some(&b)) = (own_token, other_token) {
                    next[j + 1] |= a == b || a == Token::One || b == Token::One;
                }
            }
            if own_token.is_some() {
                row = next;
            }
        }
        row[other.tokens.len()]
    }
}

pub(super) fn lower_case(tokens: &[Token]) -> Vec<Token> {
    let mut lowered = Vec::new();
    for token in tokens {
        match token {
            Token::Char(c) => lowered.extend(c.to_lowercase().map(Token::Char)),
            other => lowered.push(*other),
        }
    }
    lowered
}

fn head_of(tokens: &[Token]) -> String {
    let ascii = |token: &Token| match token {
        Token::Char(c) if c.is_ascii() => Some(*c),
        _ => None,
    };
    tokens.iter().map_while(ascii).collect()
}

const fn wildcard_or_char(c: char) -> Token {
    match c {
        '*' => Token::Any,
        '?' => Token::One,
        _ => Token::Char(c),
    }
}

pub(super) fn matches(tokens: &[Token], text: impl Iterator<Item = char> + Clone) -> bool {
    match_items(tokens, text, |token, c| {
        token == Token::One || token == Token::Char(c)
    })
}

/// Matches items against tokens. Backtracks only to the last `*`, which bounds the work and needs
/// no allocation.
fn match_items<T>(
    tokens: &[Token],
    mut items: impl Iterator<Item = T> + Clone,
    accepts: impl Fn(Token, T) -> bool,
) -> bool {
    let mut at = 0;
    let mut last_star = None;
    loop {
        let token = tokens.get(at).copied();
        at += 1;
        if token == Some(Token::Any) {
            if at == tokens.len() {
                return true;
            }
            last_star = Some((at, items.clone()));
            continue;
        }
        let Some(item) = items.next() else {
            return token.is_none();
        };
        if !token.is_some_and(|token| accepts(token, item)) {
            let Some((after_star, rest)) = &mut last_star else {
                return false;
            };
            rest.next();
            (at, items) = (*after_star, rest.clone());
        }
    }
}
