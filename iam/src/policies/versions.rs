//! Versions of managed policies. Changing the default version changes the permissions of every
//! user, group and role that has the policy.

use holdfast_identity::PolicyKind;
use holdfast_macros::boxed;
use holdfast_metadata::identity::{IamChange, ManagedPolicy, PolicyVersion};

use super::{built_in_document, check_document};
use crate::error::{IamError, Result};
use crate::{Page, PageRequest, Session, limits, rights};

/// Whether a new version takes effect at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Activation {
    /// The new version becomes the default.
    SetAsDefault,
    /// The new version is only stored.
    KeepDefault,
}

/// A version of a policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionInfo {
    /// The version's number, document and date.
    pub version: PolicyVersion,
    /// Whether this is the default version, which is the one in effect.
    pub is_default: bool,
}

impl VersionInfo {
    const fn new(policy: &ManagedPolicy, version: PolicyVersion) -> Self {
        Self {
            is_default: version.number == policy.default_version,
            version,
        }
    }
}

impl Session {
    /// Adds a version. Numbers are never reused.
    #[boxed]
    pub async fn create_policy_version(
        &self,
        arn: &str,
        document: &str,
        activation: Activation,
    ) -> Result<VersionInfo> {
        const ACTION: &str = "iam:CreatePolicyVersion";
        self.change(ACTION, arn, || async {
            let mut policy = self.find_own_policy(ACTION, arn).await?;
            check_document(document)?;
            let versions = self.versions(&policy).await?;
            let current = versions
                .iter()
                .find(|it| it.number == policy.default_version);
            let current = current.map(|it| it.document.as_str());
            rights::check_denies(document, current, PolicyKind::Identity)?;
            limits::check(
                "VersionsPerPolicy",
                versions.len() + 1,
                limits::POLICY_VERSIONS,
            )?;
            let version = PolicyVersion {
                number: policy.last_version.saturating_add(1),
                document: document.to_owned(),
                created_ms: self.now_ms(),
            };
            if activation == Activation::SetAsDefault {
                self.make_default(&mut policy, &version).await?;
            }
            policy.last_version = version.number;
            policy.updated_ms = version.created_ms;
            let info = VersionInfo::new(&policy, version.clone());
            let policy_id = policy.id.clone();
            Ok((
                info,
                vec![
                    IamChange::PutPolicyVersion { policy_id, version },
                    IamChange::PutPolicy(policy),
                ],
            ))
        })
        .await
    }

    /// Returns a version with its document.
    #[boxed]
    pub async fn get_policy_version(&self, arn: &str, number: u32) -> Result<VersionInfo> {
        let policy = self.find_policy("iam:GetPolicyVersion", arn).await?;
        Ok(VersionInfo::new(
            &policy,
            self.version(&policy, number).await?,
        ))
    }

    /// Lists the versions, newest first. Their documents are left empty, because reading those
    /// requires `iam:GetPolicyVersion`.
    #[boxed]
    pub async fn list_policy_versions(
        &self,
        arn: &str,
        page: &PageRequest,
    ) -> Result<Page<VersionInfo>> {
        let policy = self.find_policy("iam:ListPolicyVersions", arn).await?;
        let info = |version| {
            VersionInfo::new(
                &policy,
                PolicyVersion {
                    document: String::new(),
                    ..version
                },
            )
        };
        let versions: Vec<_> = self
            .versions(&policy)
            .await?
            .into_iter()
            .map(info)
            .collect();
        page.select(versions, |it| {
            format!("{:010}", u32::MAX - it.version.number)
        })
    }

    /// Makes a stored version the default.
    #[boxed]
    pub async fn set_default_policy_version(&self, arn: &str, number: u32) -> Result<()> {
        const ACTION: &str = "iam:SetDefaultPolicyVersion";
        self.change(ACTION, arn, || async {
            let mut policy = self.find_own_policy(ACTION, arn).await?;
            let version = self.version(&policy, number).await?;
            self.make_default(&mut policy, &version).await?;
            Ok(((), vec![IamChange::PutPolicy(policy)]))
        })
        .await
    }

    /// Deletes a version other than the default one.
    #[boxed]
    pub async fn delete_policy_version(&self, arn: &str, number: u32) -> Result<()> {
        const ACTION: &str = "iam:DeletePolicyVersion";
        self.change(ACTION, arn, || async {
            let policy = self.find_own_policy(ACTION, arn).await?;
            self.version(&policy, number).await?;
            if number == policy.default_version {
                return Err(IamError::DeleteConflict(
                    "Cannot delete the default version of a policy. Set another default version first.".to_owned(),
                ));
            }
            Ok(((), vec![IamChange::DeletePolicyVersion { policy_id: policy.id, number }]))
        })
        .await
    }

    /// Returns the document of a policy's default version.
    pub(crate) async fn default_document(&self, arn: &str) -> Result<String> {
        let policy = self.policy(arn).await?;
        Ok(self
            .version(&policy, policy.default_version)
            .await?
            .document)
    }

    /// Makes `new` the default version. If the policy is attached, the caller must have the
    /// permissions that the change grants. An unattached policy grants nothing, so that check is
    /// left to the call that attaches it.
    async fn make_default(&self, policy: &mut ManagedPolicy, new: &PolicyVersion) -> Result<()> {
        if self
            .metadata()
            .attachment_count(self.account, &policy.arn)
            .await?
            > 0
        {
            let old = self.version(policy, policy.default_version).await?;
            self.check_may_replace(&old.document, &new.document)?;
        }
        policy.default_version = new.number;
        Ok(())
    }

    async fn version(&self, policy: &ManagedPolicy, number: u32) -> Result<PolicyVersion> {
        let versions = self.versions(policy).await?;
        versions
            .into_iter()
            .find(|it| it.number == number)
            .ok_or_else(|| {
                IamError::NoSuchEntity(format!(
                    "Policy {} version v{number} does not exist.",
                    policy.arn
                ))
            })
    }

    async fn versions(&self, policy: &ManagedPolicy) -> Result<Vec<PolicyVersion>> {
        match built_in_document(&policy.arn) {
            Some(document) => Ok(vec![PolicyVersion {
                number: 1,
                document: document.to_owned(),
                created_ms: 0,
            }]),
            None => Ok(self.metadata().policy_versions(&policy.id).await?),
        }
    }
}
