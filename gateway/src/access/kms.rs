//! Authorizes the use of KMS keys. Only the caller's own policies can allow it.

use std::borrow::Cow;
use std::collections::BTreeMap;

use holdfast_identity::{Conditions, Identity, Lookup, Query, arn, evaluate};
use holdfast_s3::error::S3Error;

use super::check::{Check, denial};
use crate::request::Request;

const CONTEXT_KEY_PREFIX: &str = "kms:encryptioncontext:";
/// The name of the entry that the server adds to every encryption context. Policies never see a
/// client's entry of this name.
const OBJECT_ARN: &str = "aws:s3:arn";

/// The operation that a key is needed for.
#[derive(Debug, Clone, Copy)]
pub(crate) enum KeyUse {
    Encrypt,
    Decrypt,
}

/// Requires permission to use the key `arn` with this encryption context, for the object with the
/// ARN `object`.
pub(crate) fn authorize_key_use(
    request: &Request,
    usage: KeyUse,
    arn: &str,
    context: &BTreeMap<String, String>,
    object: Option<&str>,
) -> Result<(), S3Error> {
    let conditions = KeyConditions {
        request: Check::new(request, None, None, None),
        context,
        key_arn: arn,
        object,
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
        false => Err(denial(request, &decision)),
    }
}

/// Returns whether the caller's permission to use a key can depend on the object's name.
pub(crate) fn has_key_rights_by_object(caller: &Identity) -> bool {
    let mut keys = caller
        .own_policies()
        .flat_map(|(_, it)| it.condition_keys());
    keys.any(|key| key.strip_prefix(CONTEXT_KEY_PREFIX) == Some(OBJECT_ARN))
}

/// The condition keys of a KMS request, as AWS's S3 would send it to AWS's KMS.
struct KeyConditions<'a> {
    key_arn: &'a str,
    object: Option<&'a str>,
    request: Check<'a>,
    context: &'a BTreeMap<String, String>,
}

impl Conditions for KeyConditions<'_> {
    fn get(&self, key: &str) -> Lookup<'_> {
        let constant = |value: &'static str| Some(value).into();
        match key {
            "kms:encryptioncontextkeys" => {
                let names = self.context.keys().map(String::as_str).chain([OBJECT_ARN]);
                Lookup::Many(names.map(Cow::from).collect())
            }
            "kms:calleraccount" => self
                .request
                .request
                .identity()
                .map(|it| it.account.id.to_string())
                .into(),
            "kms:viaservice" => self
                .key_arn
                .split(':')
                .nth(3)
                .map(|region| format!("s3.{region}.amazonaws.com"))
                .into(),
            "kms:requestalias" | "kms:resourcealiases" => self
                .key_arn
                .rsplit_once('/')
                .map(|(_, name)| format!("alias/{name}"))
                .into(),
            "kms:encryptionalgorithm" | "kms:keyspec" | "kms:customermasterkeyspec" => {
                constant("SYMMETRIC_DEFAULT")
            }
            "kms:keyusage" | "kms:customermasterkeyusage" => constant("ENCRYPT_DECRYPT"),
            "kms:multiregion" => constant("false"),
            "aws:viaawsservice" => constant("true"),
            "aws:calledvia" | "aws:calledviafirst" | "aws:calledvialast" => {
                constant("s3.amazonaws.com")
            }
            _ => match key.strip_prefix(CONTEXT_KEY_PREFIX) {
                Some(OBJECT_ARN) => self
                    .object
                    .map_or(Lookup::Unknown, |it| self.object_arn(it)),
                Some(name) => self.context_value(name),
                None => self.request.get(key),
            },
        }
    }
}

impl KeyConditions<'_> {
    /// Returns the object's ARN. A fork is a writable clone of another bucket, its base. For an
    /// object in a fork, a Deny also matches the ARNs that the object has in the base buckets.
    fn object_arn<'o>(&self, object: &'o str) -> Lookup<'o> {
        let request = self.request.request;
        let (name, key) = object
            .trim_start_matches(arn::S3_PREFIX)
            .split_once('/')
            .unwrap_or_default();
        let mut loaded = request.bucket.iter().chain(&request.source_bucket);
        match loaded.find(|it| it.bucket.name == name && !it.access.bases.is_empty()) {
            Some(fork) => Lookup::Ambiguous {
                exact: Some(object.into()),
                others: fork
                    .access
                    .bases
                    .iter()
                    .map(|it| arn::object(&it.name, key).into())
                    .collect(),
            },
            None => Some(object).into(),
        }
    }

    fn context_value(&self, name: &str) -> Lookup<'_> {
        let mut named = self
            .context
            .iter()
            .filter(|(entry_name, _)| entry_name.eq_ignore_ascii_case(name));
        match (named.next(), named.next()) {
            (first, None) => first.map(|(_, value)| value.as_str()).into(),
            // Names that differ only in case could satisfy an Allow and evade a Deny at the same
            // time.
            _ => Lookup::Unknown,
        }
    }
}
