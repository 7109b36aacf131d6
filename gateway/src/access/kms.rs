//! The right to use a key of the key service. Only the caller's own policies can allow it.

use std::borrow::Cow;
use std::collections::BTreeMap;

use holdfast_identity::{Conditions, Lookup, Query, evaluate};

use super::check::{Check, refusal};
use crate::request::Request;
use crate::s3::error::S3Error;

/// The operation that a key is needed for.
#[derive(Debug, Clone, Copy)]
pub(crate) enum KeyUse {
    Encrypt,
    Decrypt,
}

/// Requires the right to use the key `arn` with this encryption context.
pub(crate) fn authorize_key_use(
    request: &Request,
    usage: KeyUse,
    arn: &str,
    context: &BTreeMap<String, String>,
) -> Result<(), S3Error> {
    let conditions = KeyConditions {
        request: Check::new(request, None, None, None),
        context,
    };
    let decision = evaluate(&Query {
        principal: &request.principal,
        action: match usage {
            KeyUse::Encrypt => "kms:GenerateDataKey",
            KeyUse::Decrypt => "kms:Decrypt",
        },
        resource: arn,
        bucket: None,
        object: None,
        conditions: &conditions,
    });
    request.trail.decision(&decision);
    match decision.is_allowed() {
        true => Ok(()),
        false => Err(refusal(decision.client_message(), decision.to_string())),
    }
}

struct KeyConditions<'a> {
    request: Check<'a>,
    context: &'a BTreeMap<String, String>,
}

impl Conditions for KeyConditions<'_> {
    fn get(&self, key: &str) -> Lookup<'_> {
        if key == "kms:encryptioncontextkeys" {
            return Lookup::Many(self.context.keys().map(Cow::from).collect());
        }
        let Some(name) = key.strip_prefix("kms:encryptioncontext:") else {
            return self.request.get(key);
        };
        let mut named = self
            .context
            .iter()
            .filter(|(own, _)| own.eq_ignore_ascii_case(name));
        match (named.next(), named.next()) {
            (first, None) => first.map(|(_, value)| value.as_str()).into(),
            // Names that differ only in case could meet an Allow and evade a Deny at once.
            _ => Lookup::Unknown,
        }
    }
}
