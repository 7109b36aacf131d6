//! Finds stored replication rules, notification rules and forks that may bypass a Deny statement,
//! for `holdfast admin status`.
//!
//! A rule is authorized when it is saved, so a Deny that is added later does not stop it by itself.
//! A rule's author is the user, role or account that saved it. The author is unknown for rules from
//! older releases. A route is the set of a bucket's replication rules for one destination.
//!
//! A fork is a writable clone of another bucket, its base. Forks from older releases did not
//! inherit the base's Deny statements.
//!
//! This module only reports. The module `held_back` stops the replication of keys that the author
//! is definitely denied.

use std::net::IpAddr;
use std::sync::Arc;

use holdfast_identity::{AccessPolicy, AccountId, Conditions, Identity, Lookup, PolicyKind, arn};
use holdfast_macros::boxed;
use holdfast_metadata::events::NotificationRule;
use holdfast_metadata::identity::{Author, BucketContext, PolicyLocation};
use holdfast_metadata::links::{Route, RuleAuthor};
use holdfast_metadata::model::BucketId;
use holdfast_metadata::{Metadata, MetadataError};
use tokio::sync::OnceCell;

use super::events::Listing;
use super::needs::LIST_BUCKET;
use super::rules::{RouteRights, as_destination};

type Result<T> = std::result::Result<T, MetadataError>;

const FORKS_PER_READ: usize = 500;

/// The rules and forks that may bypass a Deny. Each string is a message that names one rule or
/// fork, and the first Deny that it may bypass.
#[derive(Debug, Clone, Default)]
pub struct BypassedDenies {
    /// Replication rules that need a permission that their author is now denied. If the author is
    /// unknown, any Deny in the account counts.
    pub rules: Vec<String>,
    /// Notification rules whose events name keys that their author is denied permission to list.
    pub notifications: Vec<String>,
    /// Forks created by older releases whose base bucket has a Deny on reading.
    pub forks: Vec<String>,
}

/// Finds all rules and forks that may bypass a Deny. All policies are read only if one of the rules
/// or forks was stored by an older release.
///
/// # Errors
/// If the metadata can't be read.
#[boxed]
pub async fn passed_denies(metadata: Metadata) -> Result<BypassedDenies> {
    let scan = Scan {
        metadata,
        policies: OnceCell::new(),
    };
    let mut bypassed = BypassedDenies::default();
    for route in scan.metadata.routes(None).await? {
        if let Some(deny) = scan.route(&route).await? {
            let (bucket, destination) = (&route.name, &route.plan.destination);
            bypassed.rules.push(format!(
                "replication of bucket {bucket} to {destination} {deny}"
            ));
        }
    }
    for it in scan.metadata.all_notifications().await? {
        for rule in &it.rules {
            if let Some(deny) = scan.notification(&it.bucket_name, rule).await? {
                let (bucket, webhook) = (&it.bucket_name, &rule.webhook);
                bypassed.notifications.push(format!(
                    "bucket {bucket} sends keys to webhook {webhook} for {deny}"
                ));
            }
        }
    }
    let mut after = String::new();
    loop {
        let forks = scan.metadata.forks(&after, FORKS_PER_READ).await?;
        for fork in forks.iter().filter(|it| it.denies.is_none()) {
            if let Some(base) = &fork.base {
                bypassed.forks.extend(scan.fork(&fork.bucket, base).await?);
            }
        }
        match forks.get(FORKS_PER_READ - 1) {
            Some(last) => after.clone_from(&last.bucket),
            None => return Ok(bypassed),
        }
    }
}

/// Describes the first Deny that a fork created by an older release bypasses.
///
/// # Errors
/// If the metadata can't be read.
#[boxed]
pub async fn deny_passed_by_fork(metadata: Metadata, name: &str) -> Result<Option<String>> {
    let fork = metadata.fork(name).await?.filter(|it| it.denies.is_none());
    let Some(base) = fork.and_then(|it| it.base) else {
        return Ok(None);
    };
    let scan = Scan {
        metadata,
        policies: OnceCell::new(),
    };
    scan.fork(name, &base).await
}

struct Scan {
    metadata: Metadata,
    /// The policies that have a Deny, each with its account and name. They belong to users, groups,
    /// roles or access keys.
    policies: OnceCell<Vec<(AccountId, String, AccessPolicy)>>,
}

impl Scan {
    async fn route(&self, route: &Route) -> Result<Option<String>> {
        let plan = &route.plan;
        if plan.is_mirror() || plan.is_disabled() {
            return Ok(None);
        }
        let Some(source) = self.bucket(&route.name).await? else {
            return Ok(None);
        };
        let author = self.author(route.bucket, plan.author.as_ref()).await?;
        let is_saved_by_root = plan.author == Some(RuleAuthor::Account);
        // If root saved the rule, skip the destination. A Deny on the destination makes each write
        // fail, so it is not bypassed. `holdfast admin status` reports those failures separately.
        let destination = match plan.destination.link {
            None if !is_saved_by_root => self.bucket(&plan.destination.bucket).await?,
            _ => None,
        };
        let destination = destination.as_deref().map(as_destination);
        let rights = RouteRights {
            plan,
            source: &source,
            destination: destination.as_ref(),
            kms_region: None,
            destination_key: None,
        };
        if author.is_none() && !is_saved_by_root {
            return self.route_of_unknown_author(&rights).await;
        }
        let connection = AnyConnection {
            is_server_copy: author.is_none(),
            address: plan.author_address,
        };
        let root = || Identity::root(source.access.owner.clone(), "").into();
        let Author(author) = author.unwrap_or_else(root);
        Ok(rights.actions().find_map(|rule_action| {
            rule_action.decide(&author, &connection, |it| {
                it.is_explicit_deny().then(|| {
                    format!(
                        "needs {} for {author}, but {}",
                        rule_action.action,
                        it.explanation()
                    )
                })
            })
        }))
    }

    async fn route_of_unknown_author(&self, rights: &RouteRights<'_>) -> Result<Option<String>> {
        let account_policies = self.policies_of(rights.source.bucket.owner).await?;
        let connection = AnyConnection {
            is_server_copy: true,
            address: None,
        };
        Ok(rights.actions().find_map(|rule_action| {
            let bucket_deny = rule_action.bucket.and_then(bucket_policy);
            bucket_deny.iter().chain(&account_policies).find_map(|(name, policy)| {
                let denies = policy.possible_denies(
                    rule_action.action,
                    &rule_action.resource,
                    &rule_action.conditions(&connection),
                );
                Some(format!(
                    "performs {} for an unknown author, whom Statement[{}] of {name} may deny that",
                    rule_action.action,
                    denies.first()?
                ))
            })
        }))
    }

    async fn author(
        &self,
        bucket: BucketId,
        author: Option<&RuleAuthor>,
    ) -> Result<Option<Author>> {
        match author {
            Some(author) => self.metadata.rule_author(bucket, author).await,
            None => Ok(None),
        }
    }

    async fn notification(&self, name: &str, rule: &NotificationRule) -> Result<Option<String>> {
        let Some(bucket) = self.bucket(name).await? else {
            return Ok(None);
        };
        let author = self.author(bucket.bucket.id, rule.author.as_ref()).await?;
        let mut policies = Vec::new();
        if author.is_none() && rule.author != Some(RuleAuthor::Account) {
            policies = self.policies_of(bucket.bucket.owner).await?;
            policies.extend(bucket_policy(&bucket));
        }
        let connection = AnyConnection {
            is_server_copy: author.is_none(),
            address: None,
        };
        let listing = Listing {
            connection: &connection,
            bucket: &bucket,
            rule,
        };
        if let Some(Author(author)) = author {
            return Ok(listing.decide(&author, |it| {
                it.is_explicit_deny()
                    .then(|| format!("{author}, but {}", it.explanation()))
            }));
        }
        Ok(policies.iter().find_map(|(source, policy)| {
            let denies = policy.possible_denies(LIST_BUCKET, &arn::bucket(name), &listing);
            Some(format!(
                "an unknown author, whom Statement[{}] of {source} may deny {LIST_BUCKET}",
                denies.first()?
            ))
        }))
    }

    async fn fork(&self, fork: &str, base: &str) -> Result<Option<String>> {
        let Some(context) = self.bucket(base).await? else {
            return Ok(None);
        };
        let account_policies = self.policies_of(context.bucket.owner).await?;
        let connection = AnyConnection {
            is_server_copy: false,
            address: None,
        };
        let denies = |policy: &AccessPolicy, bucket: &str| {
            let reads = [
                ("s3:GetObject", arn::object(bucket, "*")),
                ("s3:GetObjectVersion", arn::object(bucket, "*")),
                ("s3:ListBucket", arn::bucket(bucket)),
            ];
            reads
                .map(|(action, resource)| policy.possible_denies(action, &resource, &connection))
                .concat()
        };
        let bucket_deny = bucket_policy(&context)
            .and_then(|(name, policy)| Some((name, *denies(policy, base).first()?)));
        let found = bucket_deny.or_else(|| {
            account_policies.into_iter().find_map(|(name, policy)| {
                let in_fork = denies(policy, fork);
                Some((
                    name,
                    denies(policy, base)
                        .into_iter()
                        .find(|it| !in_fork.contains(it))?,
                ))
            })
        });
        Ok(found.map(|(name, index)| {
            format!(
                "Statement[{index}] of {name} denies reading bucket {base}, but not its fork {fork}"
            )
        }))
    }

    async fn bucket(&self, name: &str) -> Result<Option<Arc<BucketContext>>> {
        Ok(self
            .metadata
            .request_context(None, Some(name))
            .await?
            .bucket)
    }

    async fn policies_of(&self, account: AccountId) -> Result<Vec<(String, &AccessPolicy)>> {
        let all = self
            .policies
            .get_or_try_init(|| self.read_policies())
            .await?;
        let account_policies = all.iter().filter(|it| it.0 == account);
        Ok(account_policies
            .map(|(_, name, policy)| (name.clone(), policy))
            .collect())
    }

    async fn read_policies(&self) -> Result<Vec<(AccountId, String, AccessPolicy)>> {
        let mut all = Vec::new();
        for (source, kind) in [
            (PolicyLocation::Managed, "policy"),
            (PolicyLocation::Inline, "inline policy"),
            (PolicyLocation::Key, "the limit of key"),
        ] {
            let mut after = Some(String::new());
            while let Some(cursor) = after.take() {
                for stored in self.metadata.stored_policies(source, &cursor).await? {
                    let policy = AccessPolicy::parse_stored(&stored.text, PolicyKind::Identity);
                    all.extend(policy.has_deny().then_some((
                        stored.account,
                        format!("{kind} {}", stored.name),
                        policy,
                    )));
                    after = Some(stored.cursor);
                }
            }
        }
        Ok(all)
    }
}

fn bucket_policy(bucket: &BucketContext) -> Option<(String, &AccessPolicy)> {
    let policy = bucket.access.policy.as_deref()?;
    Some((
        format!("the policy of bucket {}", bucket.bucket.name),
        policy,
    ))
}

/// The known condition keys of the connection over which a rule was saved. All other keys are left
/// undecided, which `Lookup::NeedsObject` expresses.
struct AnyConnection {
    is_server_copy: bool,
    address: Option<IpAddr>,
}

impl Conditions for AnyConnection {
    fn get(&self, key: &str) -> Lookup<'_> {
        match key {
            "holdfast:servercopy" | "aws:viaawsservice" => {
                Some(self.is_server_copy.to_string()).into()
            }
            "aws:securetransport" if self.is_server_copy => Some("true").into(),
            "aws:sourceip" if self.address.is_some() => {
                self.address.map(|it| it.to_string()).into()
            }
            _ => Lookup::NeedsObject,
        }
    }
}
