//! Runs the policy checker, which warns about parts of a policy that can never match. This module
//! loads the facts that it needs about the store: the region, the OpenID Connect providers and the
//! principals that exist.

use holdfast_identity::{
    AccessPolicy, AccountId, Identity, PolicyKind, PolicyWarning, StoreFacts, UnknownConditions,
    arn, evaluate_identity,
};
use holdfast_macros::boxed;
use holdfast_metadata::identity::{IamRole, IamUser, OidcProvider};
use holdfast_metadata::storage_class::AWS_CLASSES;
use holdfast_metadata::{Metadata, MetadataError};

use crate::Entity as _;
use crate::limits::PROVIDERS_PER_ACCOUNT;

/// Checks the policies of one account.
#[derive(Debug, Clone, Copy)]
pub struct PolicyChecker<'a> {
    /// The metadata, for looking up providers and principals.
    pub metadata: &'a Metadata,
    /// The region that clients sign for.
    pub region: Option<&'a str>,
    /// The account that owns the policies.
    pub account: AccountId,
    /// The caller who receives the warnings. They reveal only principals that this caller may list.
    pub reader: Option<&'a Identity>,
}

impl PolicyChecker<'_> {
    /// Loads the facts that are needed to check `policy`.
    ///
    /// # Errors
    /// If the metadata fails.
    #[boxed]
    pub async fn facts(&self, policy: &AccessPolicy) -> Result<StoreFacts, MetadataError> {
        let mut facts = StoreFacts {
            region: self.region.map(str::to_owned),
            ..StoreFacts::default()
        };
        if policy.may_name_provider() {
            let all = self.metadata.iam_list::<OidcProvider>(
                self.account,
                "",
                None,
                PROVIDERS_PER_ACCOUNT,
            );
            facts.providers = Some(all.await?.into_iter().map(|it| it.name).collect());
        }
        if policy
            .condition_keys()
            .any(|it| it == "s3:x-amz-storage-class")
        {
            let storage_policy_names = self
                .metadata
                .policies()
                .await?
                .into_iter()
                .map(|it| it.name);
            let aws_classes = AWS_CLASSES.into_iter().chain(["STANDARD"]);
            facts.storage_classes = Some(
                aws_classes
                    .map(str::to_owned)
                    .chain(storage_policy_names)
                    .collect(),
            );
        }
        for named in policy.named_principals() {
            if let Some(account) = arn::account_of(&named).filter(|_| self.may_reveal(&named)) {
                let found = self.principal(account, &named).await?;
                facts.principals.insert(named, found);
            }
        }
        Ok(facts)
    }

    /// Returns the warnings for a saved document. If the metadata fails, only the text is checked.
    #[boxed]
    pub async fn saved(&self, document: &str, kind: PolicyKind) -> Vec<String> {
        let policy = AccessPolicy::parse_stored(document, kind);
        let facts = self.facts(&policy).await.unwrap_or_default();
        policy
            .warnings(&facts)
            .iter()
            .map(PolicyWarning::to_string)
            .collect()
    }

    fn may_reveal(&self, arn: &str) -> bool {
        let action = if arn.contains(":role/") {
            "iam:ListRoles"
        } else {
            "iam:ListUsers"
        };
        self.reader.is_some_and(|reader| {
            reader.is_cluster_root()
                || evaluate_identity(reader, action, arn, &UnknownConditions).is_allowed()
        })
    }

    /// Looks up the account, user or role by the name in `named`, and returns its actual ARN.
    async fn principal(
        &self,
        account: AccountId,
        named: &str,
    ) -> Result<Option<String>, MetadataError> {
        let metadata = self.metadata;
        Ok(match named.rsplit_once('/') {
            None => metadata.account(account).await?.map(|it| arn::root(it.id)),
            Some((_, name)) if named.contains(":role/") => metadata
                .iam_by_name::<IamRole>(account, name)
                .await?
                .map(|it| it.arn()),
            Some((_, name)) => metadata
                .iam_by_name::<IamUser>(account, name)
                .await?
                .map(|it| it.arn()),
        })
    }
}
