//! The claims of a verified token, and the condition keys that they become.

use std::borrow::Cow;

use holdfast_identity::{Conditions, Lookup};
use serde::Deserialize;
use serde_json::{Map, Value};

use super::OidcError;

/// As at AWS.
const MAX_TOKEN_LEN: usize = 20_000;
/// By OpenID Connect Core, section 2.
const MAX_SUBJECT_LEN: usize = 255;

/// The claims of a token whose signature, issuer, audience and time were checked.
#[derive(Debug, Clone)]
pub struct Claims {
    /// The claim `sub`.
    pub subject: String,
    all: Map<String, Value>,
}

impl Claims {
    pub(super) fn new(mut all: Map<String, Value>) -> Result<Self, OidcError> {
        let is_valid =
            |it: &&str| (1..=MAX_SUBJECT_LEN).contains(&it.len()) && !it.contains(char::is_control);
        let Some(subject) = all
            .get("sub")
            .and_then(Value::as_str)
            .filter(is_valid)
            .map(str::to_owned)
        else {
            let message =
                "The token's claim sub must have 1 to 255 bytes and no control characters.";
            return Err(OidcError::Invalid(message.to_owned()));
        };
        // Many providers let users enter any address.
        if all
            .get("email_verified")
            .is_none_or(|it| *it != true && *it != "true")
        {
            all.remove("email");
        }
        Ok(Self { subject, all })
    }

    /// The values of a claim that is a text, a number, a boolean or a list of those. A name such as
    /// `realm_access.roles` that is no claim itself is a path.
    #[must_use]
    pub fn values(&self, name: &str) -> Vec<Cow<'_, str>> {
        // Only this spelling of `email` was checked against `email_verified`.
        let found = if name == "email" {
            self.all.get(name)
        } else {
            find(&self.all, name)
        };
        let items = match found {
            Some(Value::Array(items)) => items.as_slice(),
            Some(single) => std::slice::from_ref(single),
            None => &[],
        };
        let texts = items.iter().filter_map(|item| match item {
            Value::String(text) => Some(Cow::from(text)),
            Value::Number(_) | Value::Bool(_) => Some(item.to_string().into()),
            _ => None,
        });
        texts.collect()
    }
}

/// Names may contain dots themselves. Case is ignored, because condition keys are put in lower case.
fn find<'v>(object: &'v Map<String, Value>, path: &str) -> Option<&'v Value> {
    let below = |(name, value): (&String, &'v Value)| {
        let (_, rest) = path
            .split_at_checked(name.len())
            .filter(|it| it.0.eq_ignore_ascii_case(name))?;
        match rest {
            "" => Some(value),
            _ => find(value.as_object()?, rest.strip_prefix('.')?),
        }
    };
    object.get(path).or_else(|| object.iter().find_map(below))
}

/// The issuer that a token names, before anything is verified.
pub(crate) fn claimed_issuer(token: &str) -> Result<String, OidcError> {
    #[derive(Deserialize)]
    struct Issued {
        iss: String,
    }
    let claims = (token.len() <= MAX_TOKEN_LEN)
        .then(|| jsonwebtoken::dangerous::insecure_decode_claims(token).ok());
    claims.flatten().map(|it: Issued| it.iss).ok_or_else(|| {
        OidcError::Invalid(
            "The token is not a JSON Web Token of at most 20,000 bytes with the claim iss."
                .to_owned(),
        )
    })
}

/// The keys `PROVIDER:CLAIM`, and the request's own.
pub(crate) struct ClaimConditions<'a> {
    pub(crate) provider: &'a str,
    pub(crate) claims: &'a Claims,
    pub(crate) request: &'a dyn Conditions,
}

impl Conditions for ClaimConditions<'_> {
    fn get(&self, key: &str) -> Lookup<'_> {
        let parts = key.split_at_checked(self.provider.len());
        let own = parts.filter(|(provider, _)| provider.eq_ignore_ascii_case(self.provider));
        let Some(claim) = own.and_then(|(_, rest)| rest.strip_prefix(':')) else {
            return self.request.get(key);
        };
        let mut values = self.claims.values(claim);
        match values.len() {
            1 => Lookup::One(values.remove(0)),
            _ => Lookup::Many(values),
        }
    }
}
