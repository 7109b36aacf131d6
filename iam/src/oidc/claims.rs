//! Decides which claims of a verified token and of the userinfo endpoint are trusted.

use holdfast_identity::TokenClaims;
use holdfast_metadata::identity::OidcProvider;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::OidcError;

/// Maximum token length, as on AWS.
const MAX_TOKEN_LEN: usize = 20_000;
/// Maximum subject length, from OpenID Connect Core, section 2.
const MAX_SUBJECT_LEN: usize = 255;
/// Maximum nesting of a claim, far below the depth at which a stored session could no longer be
/// parsed.
const MAX_DEPTH: usize = 16;
/// Claims that are trusted only if `NAME_verified` confirms them, because many providers let users
/// enter any value. A client can also withhold them by its choice of scopes.
const USER_EDITABLE_CLAIMS: [&str; 2] = ["email", "phone_number"];
const GROUPS: &str = "groups";
/// The claim for session tags: an object with `principal_tags` and `transitive_tag_keys`.
pub(crate) const TAGS_CLAIM: &str = "https://aws.amazon.com/tags";

/// A token whose signature, issuer, audience and time were checked.
#[derive(Debug, Clone)]
pub struct Claims {
    /// The claim `sub`.
    pub subject: String,
    /// The accepted audience that the token was issued for.
    pub audience: String,
    /// All the token's claims.
    pub all: TokenClaims,
}

impl Claims {
    /// Checks the subject and the audience.
    pub(super) fn new(
        provider: &OidcProvider,
        payload: Map<String, Value>,
        audiences: &[String],
    ) -> Result<Self, OidcError> {
        let is_valid =
            |it: &&str| (1..=MAX_SUBJECT_LEN).contains(&it.len()) && !it.contains(char::is_control);
        let subject = payload.get("sub").and_then(Value::as_str).filter(is_valid);
        let Some(subject) = subject.map(str::to_owned) else {
            let message =
                "The token's claim sub must have 1 to 255 bytes and no control characters.";
            return Err(OidcError::Invalid(message.to_owned()));
        };
        let listed = match payload.get("aud") {
            Some(Value::Array(items)) => items.clone(),
            single => Vec::from_iter(single.cloned()),
        };
        let audience = accepted_audience(
            &listed,
            payload.get("azp").and_then(Value::as_str),
            audiences,
        )?;
        let mut all = split_trusted(provider, payload);
        // As on AWS, `oaud` is the token's original `aud`, and `aud` includes the client that the
        // token was accepted for.
        let client = Some(Value::from(audience)).filter(|it| !listed.contains(it));
        all.known.insert(
            "aud".to_owned(),
            listed.iter().cloned().chain(client).collect(),
        );
        all.known.insert("oaud".to_owned(), listed.into());
        Ok(Self {
            subject,
            audience: audience.to_owned(),
            all,
        })
    }

    /// Adds the claims of a userinfo response that the token lacks.
    pub(super) fn add_userinfo(
        &mut self,
        provider: &OidcProvider,
        mut response: Map<String, Value>,
    ) {
        // Take session tags only from the token. The client could suppress tags from the userinfo
        // endpoint, by sending an invalid access token.
        response.retain(|name, _| !name.starts_with(TAGS_CLAIM));
        let (token_claims, userinfo_claims) = (&mut self.all, split_trusted(provider, response));
        for (name, value) in userinfo_claims.known {
            token_claims.known.entry(name).or_insert(value);
        }
        token_claims.unknown.extend(userinfo_claims.unknown);
        token_claims
            .unknown
            .retain(|name| !token_claims.known.contains_key(name));
    }
}

/// Returns the name of the claim that lists a person's groups.
pub(crate) fn groups_claim(provider: &OidcProvider) -> &str {
    provider.settings.groups_claim.as_deref().unwrap_or(GROUPS)
}

/// Returns the accepted audience that matches the token's `aud` or `azp`. Keycloak names the client
/// only in `azp`. Kubernetes lists several audiences without `azp`.
fn accepted_audience<'a>(
    listed: &[Value],
    authorized_party: Option<&str>,
    accepted: &'a [String],
) -> Result<&'a str, OidcError> {
    let azp_match = accepted
        .iter()
        .find(|it| authorized_party == Some(it.as_str()));
    let aud_match = accepted.iter().find(|it| {
        listed
            .iter()
            .any(|audience| audience.as_str() == Some(it.as_str()))
    });
    if !listed.iter().all(Value::is_string) {
        return Err(OidcError::Invalid(
            "The token's claim aud has the wrong type.".to_owned(),
        ));
    }
    if let (Some(authorized_party), None, 2..) = (authorized_party, azp_match, listed.len()) {
        return Err(OidcError::Invalid(format!(
            "The token has several audiences, and was issued to the client `{authorized_party:.255}` (claim azp). To accept it, add \
             that client to the provider's audiences."
        )));
    }
    aud_match.or(azp_match).map(String::as_str).ok_or_else(|| {
        OidcError::Invalid("The token's audience is not among those of the provider.".to_owned())
    })
}

/// Splits a token's claims into the trusted ones (`known`) and the names of those whose value is
/// unknown: unverified, too deeply nested, or not included in the token.
fn split_trusted(provider: &OidcProvider, mut known: Map<String, Value>) -> TokenClaims {
    let is_true = |value: Option<&Value>| value.is_some_and(|it| *it == true || *it == "true");
    // Claims that must be fetched elsewhere (OpenID Connect Core, 5.6.2). Their sources can hold access tokens.
    known.remove("_claim_sources");
    let distributed_claims = known.get("_claim_names").and_then(Value::as_object);
    let mut unknown: Vec<String> = distributed_claims
        .into_iter()
        .flat_map(Map::keys)
        .cloned()
        .collect();
    // Entra ID sends this in place of a long list of groups.
    if is_true(known.get("hasgroups")) {
        unknown.push(GROUPS.to_owned());
    }
    for name in USER_EDITABLE_CLAIMS {
        if known.contains_key(name) && is_true(known.get(&format!("{name}_verified"))) {
            known.retain(|claim, _| claim == name || !claim.eq_ignore_ascii_case(name));
        } else {
            unknown.push(name.to_owned());
        }
    }
    let too_deep = known.iter().filter(|(_, value)| depth(value) > MAX_DEPTH);
    unknown.extend(too_deep.map(|(name, _)| name.clone()));
    for name in &unknown {
        known.remove(name);
    }
    TokenClaims {
        account: provider.account,
        provider: provider.name.clone(),
        known,
        unknown,
        is_partial: false,
    }
}

fn depth(value: &Value) -> usize {
    let deepest = match value {
        Value::Array(items) => items.iter().map(depth).max(),
        Value::Object(members) => members.values().map(depth).max(),
        _ => None,
    };
    deepest.map_or(0, |it| it + 1)
}

/// Returns the issuer that a token names, without verifying anything.
pub(crate) fn claimed_issuer(token: &str) -> Result<String, OidcError> {
    #[derive(Deserialize)]
    struct IssuerClaim {
        iss: String,
    }
    let claims = (token.len() <= MAX_TOKEN_LEN)
        .then(|| jsonwebtoken::dangerous::insecure_decode_claims(token).ok());
    claims
        .flatten()
        .map(|it: IssuerClaim| it.iss)
        .ok_or_else(|| {
            OidcError::Invalid(
                "The token is not a JSON Web Token of at most 20,000 bytes with the claim iss."
                    .to_owned(),
            )
        })
}
