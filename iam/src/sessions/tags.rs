//! The tags of a new session, which come from the parameters of AssumeRole, from a token, or from
//! the parent session.

use std::borrow::Cow;
use std::collections::BTreeMap;

use holdfast_identity::{AccountId, Conditions, Lookup, TokenClaims};
use holdfast_metadata::identity::SessionAttributes;
use serde_json::Value;

use crate::error::{IamError, Result};
use crate::limits::TAGS_PER_ENTITY;
use crate::names::TagCase;
use crate::oidc::{OidcError, TAGS_CLAIM};

/// The additional action that creating a session with tags requires.
pub(super) const TAG_SESSION: &str = "sts:TagSession";

/// Flat forms of the tag claims, for providers that can't nest claims.
const FLAT_TAG_PREFIX: &str = "https://aws.amazon.com/tags/principal_tags/";
const FLAT_TRANSITIVE_CLAIM: &str = "https://aws.amazon.com/tags/transitive_tag_keys";

/// Returns the claims and transitive tags of `parent`, with `tags` added.
pub(crate) fn inherit(
    mut parent: SessionAttributes,
    tags: &[(String, String)],
    transitive: &[String],
) -> Result<SessionAttributes> {
    let is_same = |one: &str, other: &str| one.to_lowercase() == other.to_lowercase();
    parent
        .tags
        .retain(|name, _| parent.transitive_tags.contains(name));
    if parent.tags.len() + tags.len() > TAGS_PER_ENTITY {
        return Err(IamError::Validation(format!(
            "A session has at most {TAGS_PER_ENTITY} tags, including inherited ones."
        )));
    }
    for (name, value) in TagCase::Ignored.edit(&BTreeMap::new(), tags, &[])? {
        if parent.transitive_tags.iter().any(|it| is_same(it, &name)) {
            return Err(IamError::Validation(format!(
                "The tag {name} is inherited from the calling session and can't be replaced. Leave it out."
            )));
        }
        parent.tags.insert(name, value);
    }
    for wanted in transitive {
        let Some(name) = parent.tags.keys().find(|it| is_same(it, wanted)) else {
            return Err(IamError::Validation(format!(
                "The transitive tag key {wanted:.140} is not among the session's tags."
            )));
        };
        if !parent.transitive_tags.contains(name) {
            parent.transitive_tags.push(name.clone());
        }
    }
    Ok(parent)
}

/// Returns the claims and tags of a token. A token with unreadable tags is rejected, because a Deny
/// could depend on them.
pub(super) fn from_token(claims: TokenClaims) -> Result<SessionAttributes> {
    let invalid = |cause: &str| {
        OidcError::Invalid(format!(
            "The token's claim {TAGS_CLAIM} can't be used. {cause}"
        ))
    };
    let (tags, transitive) = read_tags(&claims).ok_or_else(|| {
        invalid("Its principal_tags must have one text for each tag, and its transitive_tag_keys must be texts.")
    })?;
    let attributes = SessionAttributes {
        claims: Some(claims),
        ..SessionAttributes::default()
    };
    Ok(inherit(attributes, &tags, &transitive).map_err(|error| invalid(&error.to_string()))?)
}

type Tags = Vec<(String, String)>;

fn read_tags(claims: &TokenClaims) -> Option<(Tags, Vec<String>)> {
    if claims.unknown.iter().any(|it| it.starts_with(TAGS_CLAIM)) {
        return None;
    }
    let flat = claims
        .known
        .iter()
        .filter_map(|(name, value)| Some((name.strip_prefix(FLAT_TAG_PREFIX)?, value)));
    let mut tags: Vec<_> = flat.collect();
    let mut transitive = items(claims.known.get(FLAT_TRANSITIVE_CLAIM)).to_vec();
    for nested in items(claims.known.get(TAGS_CLAIM)) {
        let nested = nested.as_object()?;
        for members in items(nested.get("principal_tags")) {
            tags.extend(
                members
                    .as_object()?
                    .iter()
                    .map(|(name, value)| (name.as_str(), value)),
            );
        }
        transitive.extend_from_slice(items(nested.get("transitive_tag_keys")));
    }
    let tags = tags
        .into_iter()
        .map(|(name, value)| match items(Some(value)) {
            [Value::String(text)] => Some((name.to_owned(), text.clone())),
            _ => None,
        });
    let transitive = transitive.iter().map(|it| it.as_str().map(str::to_owned));
    Some((
        tags.collect::<Option<_>>()?,
        transitive.collect::<Option<_>>()?,
    ))
}

/// Returns a claim's values. Providers write a single value with or without an enclosing list.
fn items(value: Option<&Value>) -> &[Value] {
    match value {
        None | Some(Value::Null) => &[],
        Some(Value::Array(items)) => items,
        Some(single) => std::slice::from_ref(single),
    }
}

/// The condition keys of a request for a session with these attributes.
pub(crate) struct SessionConditions<'a> {
    /// The role's account.
    pub(crate) account: AccountId,
    pub(super) attributes: &'a SessionAttributes,
    pub(crate) request: &'a dyn Conditions,
}

impl Conditions for SessionConditions<'_> {
    fn get(&self, key: &str) -> Lookup<'_> {
        let SessionAttributes {
            claims,
            tags,
            transitive_tags,
        } = self.attributes;
        if let Some(name) = key.strip_prefix("aws:requesttag/") {
            let tag = tags.iter().find(|it| it.0.eq_ignore_ascii_case(name));
            return tag.map(|it| it.1.as_str()).into();
        }
        match key {
            "aws:tagkeys" => Lookup::Many(tags.keys().map(Cow::from).collect()),
            "sts:transitivetagkeys" => {
                Lookup::Many(transitive_tags.iter().map(Cow::from).collect())
            }
            _ => (claims
                .as_ref()
                .and_then(|it| it.condition(key, self.account)))
            .unwrap_or_else(|| self.request.get(key)),
        }
    }
}
