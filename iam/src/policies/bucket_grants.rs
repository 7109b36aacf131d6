//! Finds the statements of bucket policies and trust policies that treat one user differently from
//! another.
//!
//! A caller could use such a statement to gain an Allow or to escape a Deny: by creating a key for
//! another user, or by changing a name or a tag. The search compares text, so it may find more
//! statements than apply, but never fewer. It reads the policy of each bucket and role of the
//! account, and is skipped for callers with full permissions.

use holdfast_identity::{AccessPolicy, PolicyKind, arn, covers, policy_json};
use holdfast_metadata::identity::IamRole;
use serde_json::{Value, json};

use crate::error::{IamError, Result};
use crate::{Session, limits};

const BUCKETS_PER_READ: usize = 500;

/// How a change alters the ARNs, ids and condition keys by which policies identify a principal.
#[derive(Debug)]
pub(crate) struct Subject {
    /// ARNs and ids that name the principal after the change.
    pub(crate) gained: Vec<String>,
    /// ARNs and ids that no longer name the principal.
    pub(crate) lost: Vec<String>,
    /// Condition keys or prefixes of keys, in lower case, whose values change.
    pub(crate) keys: Vec<String>,
}

impl Subject {
    fn has_key_in(&self, json: &str) -> bool {
        self.keys.iter().any(|key| json.contains(key.as_str()))
    }
}

/// Whether lower-case JSON contains one of `names` as a string, ignoring the path in ARNs.
fn mentions_any(json: &str, names: &[String]) -> bool {
    names.iter().any(|it| {
        json.contains(&Value::from(it.to_lowercase()).to_string())
            || json.split('"').any(|text| arn::is_same_entity(text, it))
    })
}

impl Session {
    /// Rejects a change that escapes a Deny, or gains an Allow beyond the caller's own permissions.
    pub(crate) async fn check_resource_policies(&self, subject: &Subject) -> Result<()> {
        self.check_bucket_policies(subject).await?;
        self.check_trust_policies(subject).await
    }

    /// Rejects a change that affects any trust policy. Comparing the caller's permissions with the
    /// role's would not be enough, because a role can assume further roles.
    async fn check_trust_policies(&self, subject: &Subject) -> Result<()> {
        let roles =
            self.metadata()
                .iam_list::<IamRole>(self.account, "/", None, limits::ROLES_PER_ACCOUNT);
        for role in roles.await? {
            let document = serde_json::from_str::<Value>(policy_json(&role.trust));
            let is_affected = document.map_or(true, |document| {
                let text = document.to_string().to_lowercase();
                subject.has_key_in(&text)
                    || mentions_any(&text, &subject.gained)
                    || (text.contains("\"deny\"") && mentions_any(&text, &subject.lost))
            });
            if is_affected {
                return Err(IamError::AccessDenied(format!(
                    "Through the trust policy of role {}, this change could give rights that the caller lacks. Ask an \
                     administrator of the account to make it.",
                    role.name
                )));
            }
        }
        Ok(())
    }

    pub(crate) async fn check_bucket_policies(&self, subject: &Subject) -> Result<()> {
        let mut after: Option<String> = None;
        loop {
            let buckets = self
                .metadata()
                .buckets_of(self.account, "", after.as_deref(), BUCKETS_PER_READ)
                .await?;
            for bucket in &buckets {
                let context = self
                    .metadata()
                    .request_context(None, Some(&bucket.name))
                    .await?;
                let policy = context
                    .bucket
                    .as_ref()
                    .and_then(|it| it.policy_text.as_deref());
                if policy.is_some_and(|text| !self.stays_within_rights(text, subject)) {
                    return Err(IamError::AccessDenied(format!(
                        "Through the policy of bucket {}, this change could give rights that the caller lacks. Ask \
                         an administrator of the account to make it.",
                        bucket.name
                    )));
                }
            }
            match buckets.last() {
                Some(last) if buckets.len() == BUCKETS_PER_READ => after = Some(last.name.clone()),
                _ => return Ok(()),
            }
        }
    }

    fn stays_within_rights(&self, policy_text: &str, subject: &Subject) -> bool {
        let Ok(document) = serde_json::from_str::<Value>(policy_json(policy_text)) else {
            return false;
        };
        let statements = match document.get("Statement") {
            Some(Value::Array(statements)) => statements.as_slice(),
            Some(statement) => std::slice::from_ref(statement),
            None => return false,
        };
        statements.iter().all(|statement| {
            let text = statement.to_string().to_lowercase();
            let mentions = |identifiers: &[String]| mentions_any(&text, identifiers);
            let uses_keys = subject.has_key_in(&text);
            match statement["Effect"].as_str() {
                Some("Allow") => {
                    !(uses_keys || mentions(&subject.gained))
                        || self.covers_grant(&document, statement)
                }
                _ if statement.get("NotPrincipal").is_some() => {
                    !(uses_keys || mentions(&subject.gained))
                }
                Some("Deny") => !(uses_keys || mentions(&subject.lost)),
                _ => false,
            }
        })
    }

    /// Whether the caller has the permissions that one statement of a bucket policy grants.
    fn covers_grant(&self, document: &Value, statement: &Value) -> bool {
        let mut statement = statement.clone();
        if let Some(fields) = statement.as_object_mut() {
            fields.remove("Principal");
        }
        let mut grant = json!({ "Statement": [statement] });
        if let Some(version) = document.get("Version") {
            grant["Version"] = version.clone();
        }
        let grant = AccessPolicy::parse(&grant.to_string(), PolicyKind::Identity);
        grant.is_ok_and(|grant| covers(&self.caller, &grant).is_ok())
    }
}
