//! MinIO's users, groups, policies and service accounts, in the form of `mc admin cluster iam export`.
//!
//! If one entry is unreadable, the whole export fails, because that entry may hold a Deny.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde_json::{Map, Value, json};

use crate::listing::ListQuery;
use crate::{Error, Result, SYSTEM_FOLDER, Volume};

/// MinIO's built-in policies, which are not stored in files, and their S3 actions.
const BUILT_IN: [(&str, &[&str]); 4] = [
    ("consoleAdmin", &["s3:*"]),
    ("readonly", &["s3:GetBucketLocation", "s3:GetObject"]),
    ("readwrite", &["s3:*"]),
    ("writeonly", &["s3:PutObject"]),
];
/// A service account with one of these claims belongs to an identity of LDAP or OpenID Connect.
const EXTERNAL_CLAIMS: [&str; 4] = ["ldapUser", "policy", "roleArn", "sub"];

type Entries = Map<String, Value>;

impl Volume {
    /// The files of an export, such as `users.json`, by name. Temporary keys are left out.
    pub fn identities(&self) -> Result<BTreeMap<&'static str, Value>> {
        let unchanged = |it| Some(it);
        let mut policies = self.entries("policies/", "/policy.json", |mut it| {
            Some(it.get_mut("Policy").map(Value::take).unwrap_or(it))
        })?;
        for (name, actions) in BUILT_IN {
            let allow =
                json!({"Effect": "Allow", "Action": actions, "Resource": ["arn:aws:s3:::*"]});
            policies
                .entry(name)
                .or_insert(json!({"Version": "2012-10-17", "Statement": [allow]}));
        }
        let files = [
            ("policies.json", policies),
            (
                "users.json",
                self.entries("users/", "/identity.json", user)?,
            ),
            (
                "svcaccts.json",
                self.entries("service-accounts/", "/identity.json", service_account)?,
            ),
            (
                "groups.json",
                self.entries("groups/", "/members.json", unchanged)?,
            ),
            (
                "user_mappings.json",
                self.entries("policydb/users/", ".json", unchanged)?,
            ),
            (
                "group_mappings.json",
                self.entries("policydb/groups/", ".json", unchanged)?,
            ),
            (
                "stsuser_mappings.json",
                self.entries("policydb/sts-users/", ".json", unchanged)?,
            ),
        ];
        Ok(files
            .into_iter()
            .map(|(name, it)| (name, it.into()))
            .collect())
    }

    /// Reads the files below `config/iam/` whose paths are `folder`, a name and `suffix`. Returns
    /// their converted contents by name.
    fn entries(
        &self,
        folder: &str,
        suffix: &str,
        convert: impl Fn(Value) -> Option<Value>,
    ) -> Result<Entries> {
        let prefix = format!("config/iam/{folder}");
        let all = ListQuery {
            bucket: SYSTEM_FOLDER,
            prefix: &prefix,
            delimiter: None,
            after: "",
            has_versions: false,
            limit: usize::MAX,
        };
        let mut entries = Entries::new();
        for (path, _) in self.list_unchecked(all)?.keys {
            if let Some(name) = path[prefix.len()..].strip_suffix(suffix)
                && let Some(json) = self.config_file(&path)?
            {
                let unknown = || {
                    Error::Volume(format!(
                        "MinIO's {SYSTEM_FOLDER}/{path} has an unknown format"
                    ))
                };
                entries.insert(name.to_owned(), convert(json).ok_or_else(unknown)?);
            }
        }
        Ok(entries)
    }
}

fn user(identity: Value) -> Option<Value> {
    let key = &identity["credentials"];
    let is_disabled = matches!(key["status"].as_str(), Some("off" | "disabled"));
    Some(
        json!({"secretKey": key["secretKey"].as_str()?, "status": if is_disabled { "off" } else { "on" }}),
    )
}

/// Converts a service account. Its session policy is a claim in its token.
fn service_account(identity: Value) -> Option<Value> {
    let key = identity["credentials"].clone();
    let claims = URL_SAFE_NO_PAD.decode(key["sessionToken"].as_str()?.split('.').nth(1)?);
    let claims: Value = serde_json::from_slice(&claims.ok()?).ok()?;
    let mut account = user(identity)?;
    if claims["sa-policy"] != "inherited-policy" {
        let policy = STANDARD.decode(claims["sessionPolicy"].as_str()?).ok()?;
        account["sessionPolicy"] = serde_json::from_slice(&policy).ok()?;
    }
    let parent = key["parentUser"].as_str()?;
    account["parent"] = match EXTERNAL_CLAIMS.iter().any(|it| claims.get(it).is_some()) {
        true => format!("{parent} (external)").into(),
        false => parent.into(),
    };
    for field in ["name", "description", "expiration"] {
        account[field] = key[field].clone();
    }
    Some(account)
}
