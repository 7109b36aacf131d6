//! The current rights of the user, role or person that saved a replication or notification rule.
//!
//! A rule does not replicate or announce the object keys that a Deny policy hides from its author.
//! Deleting the author must not expose those keys. But the IAM API requires all of an author's
//! policies to be removed before the deletion, so the Denies are gone by then. Each removal of a
//! policy therefore first saves the author's Deny policies in the buckets of its rules, in the
//! setting `former_author:ID`. The saved policies apply while the author has no policy, and after
//! it is deleted. The Denies of signed-in people are saved under the id of their provider.
//!
//! A person who has lost rights in a directory is denied everything, so their rules send nothing.

pub(crate) mod reader;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_identity::{
    AccessPolicy, Conditions, GrantedPolicy, Identity, Lookup, PolicyKind, Principal, Query, arn,
    evaluate,
};
use serde::{Deserialize, Serialize};

use super::context::parsed::ParsedPolicies;
use super::reads::{self, AccountBy};
use super::{BucketContext, IamEntity as _, IamRole, IamUser, OidcProvider, directory};
use crate::buckets;
use crate::engine::apply::json;
use crate::error::{MetadataError, Result};
use crate::identity::context::query;
use crate::links::{Person, RuleAuthor};
use crate::model::BucketId;
use crate::sql::{Tx, values};

/// The principal whose Deny statements restrict a rule.
#[derive(Debug, Clone)]
pub struct Author(pub Principal);

impl From<Identity> for Author {
    fn from(identity: Identity) -> Self {
        Self(Principal::Signed(Arc::new(identity)))
    }
}

/// One key that a rule is about to copy or announce.
#[derive(Debug, Clone, Copy)]
pub struct AuthoredKey<'a> {
    /// The rule's author.
    pub author: &'a Author,
    /// The key.
    pub key: &'a str,
    /// The tags of the version that is read, if they are known.
    pub tags: Option<&'a BTreeMap<String, String>>,
}

impl AuthoredKey<'_> {
    /// Returns the reason not to copy or announce the key, if the author is denied the action from
    /// every address and at every time.
    pub fn denial(
        &self,
        action: &str,
        resource: &str,
        bucket: Option<&BucketContext>,
    ) -> Option<String> {
        let conditions = KnownConditions {
            of: self,
            action,
            bucket,
        };
        let decision = evaluate(&Query {
            principal: &self.author.0,
            action,
            resource,
            bucket: bucket.map(|it| &it.access),
            object: None,
            conditions: &conditions,
        });
        decision.is_certain_deny().then(|| {
            format!(
                "held back, because the rule's author {} is denied {action}: {}",
                self.author.0,
                decision.explanation()
            )
        })
    }

    /// [`Self::denial`] for listing the key. `bucket` is `None` if the bucket `name` has been
    /// deleted.
    pub fn listing_denial(&self, name: &str, bucket: Option<&BucketContext>) -> Option<String> {
        self.denial(LIST_BUCKET, &arn::bucket(name), bucket)
    }
}

const LIST_BUCKET: &str = "s3:ListBucket";

/// Supplies the policy condition keys whose values would be the same in any request of the author.
/// Others, such as the client's address, are left undecided.
struct KnownConditions<'a> {
    of: &'a AuthoredKey<'a>,
    action: &'a str,
    bucket: Option<&'a BucketContext>,
}

impl Conditions for KnownConditions<'_> {
    fn get(&self, key: &str) -> Lookup<'_> {
        let tags = self.of.tags.filter(|_| self.action.starts_with("s3:Get"));
        if let Some((tags, name)) = tags.zip(key.strip_prefix("s3:existingobjecttag/")) {
            return Lookup::tag(tags, name);
        }
        match key {
            "s3:prefix" if self.action == LIST_BUCKET => Some(self.of.key).into(),
            // A Deny may exempt server-side copies with this condition key. The exemption applies
            // only to a rule that the account's root saved, as in the check when the rule is saved.
            "holdfast:servercopy" => {
                let is_root = self.of.author.0.identity().is_some_and(Identity::is_root);
                Some(is_root.to_string()).into()
            }
            _ => (self.bucket)
                .and_then(|it| Lookup::bucket_tag(&it.tags, key))
                .unwrap_or(Lookup::NeedsObject),
        }
    }
}

#[derive(Serialize, Deserialize)]
struct FormerAuthor {
    /// The author's IAM record.
    detail: String,
    /// The names and documents of the author's current and removed policies that had a Deny.
    policies: Vec<(String, String)>,
    /// For a provider: each group with the ARN of each policy that it has or had.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    groups: BTreeSet<(String, String)>,
}

/// The prefix of the names of the settings that store former authors.
pub(crate) const FORMER_AUTHOR: &str = "former_author:";

fn setting(id: &str) -> String {
    format!("{FORMER_AUTHOR}{id}")
}

/// The extent of a removal from a user, role or group.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Removal {
    /// Some of its policies.
    Policies,
    /// The user or role is deleted.
    Principal,
}

/// Saves the Deny policies of the user, role or provider with the id `holder`, or of the members of
/// that group, if they are the author of a rule.
pub(super) async fn save_denies(tx: &mut Tx<'_>, holder: &str, removal: Removal) -> Result<()> {
    let sql = "WITH authors AS (SELECT entity_id AS id FROM iam_entities WHERE entity_id = $1 \
               UNION ALL SELECT user_id FROM iam_members WHERE group_id = $1), \
               saved AS (SELECT bucket_id, plan AS rules FROM link_routes \
               UNION ALL SELECT bucket_id, rules FROM notifications) \
               SELECT DISTINCT id, bucket_id FROM authors JOIN saved ON rules LIKE '%\"' || id || '\"%' \
               ORDER BY id, bucket_id";
    for row in tx.fetch(sql, values![holder]).await? {
        save_denies_in_bucket(tx, &row.text(0)?, BucketId(row.signed(1)?), removal).await?;
    }
    Ok(())
}

/// Stores the Deny policies of the author `id` in one bucket's settings.
async fn save_denies_in_bucket(
    tx: &mut Tx<'_>,
    id: &str,
    bucket: BucketId,
    removal: Removal,
) -> Result<()> {
    let sql = "WITH holders AS (SELECT entity_id AS id FROM iam_entities WHERE entity_id = $1 \
               UNION ALL SELECT group_id FROM iam_members WHERE user_id = $1) \
               SELECT name, document FROM iam_inline_policies WHERE holder_id IN (SELECT id FROM holders) \
               UNION ALL SELECT policy_arn, document FROM iam_attachments JOIN iam_entities ON arn = policy_arn \
               JOIN iam_policy_versions ON policy_id = entity_id AND version = default_version \
               WHERE holder_id IN (SELECT id FROM holders)";
    let mut policies = Vec::new();
    for row in tx.fetch(sql, values![id]).await? {
        if AccessPolicy::parse_stored(row.str(1)?, PolicyKind::Identity).has_deny() {
            policies.push((row.text(0)?, row.text(1)?));
        }
    }
    let mut groups = BTreeSet::new();
    // Keep the Denies that were saved earlier, with one exception. If the author is deleted while
    // it has policies, those earlier Denies were not in force, and the deletion must not revive
    // them.
    if (removal == Removal::Policies || !has_policy(tx, id).await?)
        && let Some(earlier) = former_author(tx, bucket, id).await?
    {
        policies.extend(earlier.policies);
        groups = earlier.groups;
    }
    policies.sort();
    policies.dedup();
    let sql = "SELECT detail, kind FROM iam_entities WHERE entity_id = $1";
    let Some(row) = tx.fetch_one(sql, values![id]).await? else {
        return Ok(());
    };
    let mut detail = row.text(0)?;
    if row.str(1)? == OidcProvider::KIND {
        let mut provider: OidcProvider = row.json(0)?;
        // A copy of the bind password would outlive the directory and the master key's rotation.
        provider.directory = None;
        detail = json(&provider)?;
        for (group, arns) in provider.settings.groups {
            groups.extend(arns.into_iter().map(|it| (group.clone(), it)));
        }
    }
    let former_author = json(&FormerAuthor {
        detail,
        policies,
        groups,
    })?;
    let sql = "INSERT INTO bucket_settings (bucket_id, name, value) SELECT bucket_id, $2, $3 FROM buckets \
               WHERE bucket_id = $1 ON CONFLICT (bucket_id, name) DO UPDATE SET value = excluded.value";
    tx.execute(sql, values![bucket.0, &setting(id), &former_author])
        .await
        .map(drop)
}

async fn has_policy(tx: &mut Tx<'_>, id: &str) -> Result<bool> {
    let sql = "WITH holders AS (SELECT entity_id AS id FROM iam_entities WHERE entity_id = $1 \
               UNION ALL SELECT group_id FROM iam_members WHERE user_id = $1) \
               SELECT 1 FROM iam_inline_policies WHERE holder_id IN (SELECT id FROM holders) \
               UNION ALL SELECT 1 FROM iam_attachments WHERE holder_id IN (SELECT id FROM holders) LIMIT 1";
    tx.exists(sql, values![id]).await
}

async fn former_author(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    id: &str,
) -> Result<Option<FormerAuthor>> {
    let stored = buckets::queries::bucket_setting(tx, bucket, &setting(id)).await?;
    let parsed = stored.map(|it| serde_json::from_str(&it)).transpose();
    parsed.map_err(|error| corrupt(id, &error))
}

fn corrupt(id: &str, error: &serde_json::Error) -> MetadataError {
    MetadataError::Corrupt(format!("the former author {id}: {error}"))
}

/// Returns the rights of a rule's author. Returns `None` if the account itself saved the rule, or
/// if an older release deleted the author without saving its Denies. Without a `bucket`, no former
/// policies apply.
pub(crate) async fn identity(
    tx: &mut Tx<'_>,
    bucket: Option<BucketId>,
    author: &RuleAuthor,
    parsed: &ParsedPolicies,
) -> Result<Option<Identity>> {
    let changed = match author {
        RuleAuthor::Person(person) => directory::changed_author(tx, person).await?,
        _ => None,
    };
    let Some(directory::ChangedAuthor { saved, groups }) = changed else {
        return stored_identity(tx, bucket, author, parsed).await;
    };
    if let Some(groups) = groups {
        let author = RuleAuthor::Person(Box::new(Person { groups, ..saved }));
        return stored_identity(tx, bucket, &author, parsed).await;
    }
    let mut identity = stored_identity(tx, bucket, author, parsed).await?;
    if let Some(identity) = &mut identity {
        let source =
            "the rule that a person who has lost rights in the directory sends nothing".to_owned();
        let document = parsed.get(DENY_ALL, PolicyKind::Identity, &source);
        identity.policies.push(GrantedPolicy { source, document });
    }
    Ok(identity)
}

const DENY_ALL: &str =
    r#"{"Version": "2012-10-17", "Statement": {"Effect": "Deny", "Action": "*", "Resource": "*"}}"#;

async fn stored_identity(
    tx: &mut Tx<'_>,
    bucket: Option<BucketId>,
    author: &RuleAuthor,
    parsed: &ParsedPolicies,
) -> Result<Option<Identity>> {
    let (id, current) = match author {
        RuleAuthor::Account => return Ok(None),
        RuleAuthor::User(id) => (id, query::user_identity(tx, id, parsed).await?),
        RuleAuthor::Role(id) => (id, query::role_identity(tx, id, parsed).await?),
        RuleAuthor::Person(person) => (
            &person.provider_id,
            query::person_identity(tx, person, parsed).await?,
        ),
    };
    if current.as_ref().is_some_and(|it| !it.policies.is_empty()) {
        return Ok(current);
    }
    let Some(bucket) = bucket else {
        return Ok(current);
    };
    let Some(FormerAuthor {
        detail,
        mut policies,
        groups,
    }) = former_author(tx, bucket, id).await?
    else {
        return Ok(current);
    };
    let record = match author {
        RuleAuthor::Role(_) => {
            serde_json::from_str(&detail).map(|it: IamRole| (it.account, it.user("*")))
        }
        RuleAuthor::Person(person) => {
            policies.retain(|(name, _)| {
                groups
                    .iter()
                    .any(|(group, policy)| policy == name && person.groups.contains(group))
            });
            let subject = &person.subject;
            serde_json::from_str(&detail)
                .map(|it: OidcProvider| (it.account, it.user(subject, subject)))
        }
        _ => serde_json::from_str(&detail).map(|it: IamUser| (it.account, it.user())),
    };
    let (account, user) = record.map_err(|error| corrupt(id, &error))?;
    let policies = policies.iter().map(|(name, text)| GrantedPolicy {
        source: format!("the former policy {name} of {}", user.name),
        document: parsed.get(text, PolicyKind::Identity, name),
    });
    let policies = policies.collect();
    if let Some(current) = current {
        return Ok(Some(Identity {
            policies,
            ..current
        }));
    }
    let account = reads::account_by(tx, AccountBy::Id(account)).await?;
    Ok(account.map(|it| Identity {
        policies,
        user: Some(user),
        ..Identity::root(it.account(), "")
    }))
}
