//! Authorizes IAM calls, and prevents privilege escalation.
//!
//! The `authorize*` methods evaluate the caller's policies for one action. The `check_may_*`
//! methods reject a change that would grant a permission that the caller lacks. Removing a Deny
//! counts as granting what it denied. All are methods of [`Session`], which is one authenticated
//! request.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use holdfast_identity::{
    AccessPolicy, ConditionValues, Decision, Identity, NotCovered, PolicyError, PolicyErrorKind,
    PolicyKind, User, UserKind, arn, builtin, covers, covers_change, covers_identity,
    covers_removal, evaluate_identity,
};
use holdfast_metadata::identity::{IamRole, IamUser};
use holdfast_metadata::model::AccessKey;
use holdfast_model::timestamp::Timestamp;
use holdfast_net::server::UnknownClient;

use super::error::{IamError, Result};
use super::sessions::HOUR_SECONDS;
use super::{AssumeRole, Entity, Iam, Session};
use crate::policies::bucket_grants::Subject;

/// Receives the facts about one call for the audit log.
pub trait AuditNotes: std::fmt::Debug + Send + Sync {
    /// Records a description of the call's change or result. It must not contain a secret.
    fn detail(&self, text: String);
    /// Records the result of a policy evaluation.
    fn decision(&self, decision: &Decision<'_>);
    /// Records a denial by a rule other than a policy.
    fn refusal(&self, action: &str, resource: &str, reason: String);
    /// Records the provider and subject of the call's verified token.
    fn web_identity(&self, provider: &str, subject: &str);
}

/// How a call arrived, for the condition keys of policies.
#[derive(Debug, Clone)]
pub struct Connection {
    /// `aws:SourceIp`, if it is known.
    pub source: Option<IpAddr>,
    /// Set if the address is unknown because of a proxy.
    pub unknown_client: Option<UnknownClient>,
    /// `aws:SecureTransport`.
    pub is_secure: bool,
    /// `aws:UserAgent`.
    pub user_agent: Option<String>,
    /// `aws:Referer`.
    pub referer: Option<String>,
    /// Receives the decisions for the audit log.
    pub trail: Arc<dyn AuditNotes>,
}

impl Connection {
    /// Returns the condition keys of a call. `call_keys` has additional keys that are specific to the
    /// call. An additional key without a value is left out.
    pub(super) fn conditions(
        &self,
        iam: &Iam,
        call_keys: &[(&str, Option<&str>)],
    ) -> ConditionValues {
        let now = Timestamp::from_ms(iam.clock.now_ms());
        let values = [
            ("aws:SourceIp", self.source.map(|it| it.to_string())),
            ("aws:SecureTransport", Some(self.is_secure.to_string())),
            ("aws:UserAgent", self.user_agent.clone()),
            ("aws:Referer", self.referer.clone()),
            (
                "aws:RequestedRegion",
                iam.region.as_ref().map(ToString::to_string),
            ),
            ("aws:CurrentTime", Some(now.iso8601())),
            ("aws:EpochTime", Some(now.as_seconds().to_string())),
        ];
        let call_keys = call_keys
            .iter()
            .map(|(key, value)| (*key, value.map(str::to_owned)));
        let known: ConditionValues = (values.into_iter().chain(call_keys))
            .filter_map(|(key, value)| Some((key.to_owned(), value?)))
            .collect();
        match self.source {
            Some(_) => known,
            None => known.with_unknown("aws:SourceIp"),
        }
    }

    /// Returns the condition keys of a call that assumes `role`.
    pub(super) fn role_conditions(
        &self,
        iam: &Iam,
        role: &IamRole,
        requested: &AssumeRole<'_>,
        call_keys: &[(&str, Option<&str>)],
    ) -> ConditionValues {
        let seconds = requested
            .duration_seconds
            .unwrap_or(HOUR_SECONDS.min(role.max_session_seconds));
        let call_conditions = self
            .conditions(iam, call_keys)
            .with("sts:DurationSeconds", seconds.to_string());
        with_resource_tags(call_conditions, Some(&role.tags))
    }

    /// Records a decision, and returns whether it allows the call.
    pub(super) fn record_decision(&self, decision: &Decision<'_>) -> bool {
        self.trail.decision(decision);
        if !decision.is_allowed() {
            let reason = decision.with_address_note(decision.to_string(), self.unknown_client);
            tracing::Span::current().record("reason", tracing::field::display(reason));
        }
        decision.is_allowed()
    }

    /// Returns the `AccessDenied` error for a decision.
    pub(super) fn denied(&self, decision: &Decision<'_>, message: String) -> IamError {
        IamError::AccessDenied(decision.with_address_note(message, self.unknown_client))
    }
}

fn with_resource_tags(
    conditions: ConditionValues,
    tags: Option<&BTreeMap<String, String>>,
) -> ConditionValues {
    tags.into_iter()
        .flatten()
        .fold(conditions, |all, (name, value)| {
            all.with(&format!("aws:ResourceTag/{name}"), value)
                .with(&format!("iam:ResourceTag/{name}"), value)
        })
}

impl Session {
    /// Refuses the call unless the caller is allowed `action` on `resource`.
    pub fn authorize(&self, action: &str, resource: &str) -> Result<()> {
        self.authorize_tagged(action, resource, None, None)
    }

    pub(super) fn authorize_on(&self, action: &str, entity: &impl Entity) -> Result<()> {
        self.authorize_tagged(action, &entity.arn(), entity.tags(), None)
    }

    /// Authorizes an action on a tagged resource. A caller that acts in an account other than its
    /// own always passes, because `in_account` has already required full permissions for that.
    pub(super) fn authorize_tagged(
        &self,
        action: &str,
        resource: &str,
        tags: Option<&BTreeMap<String, String>>,
        policy_arn: Option<&str>,
    ) -> Result<()> {
        if self.is_in_other_account() {
            return Ok(());
        }
        let conditions = self
            .connection
            .conditions(&self.iam, &[("iam:PolicyARN", policy_arn)]);
        let mut conditions = with_resource_tags(conditions, tags);
        for (name, value) in &self.request_tags {
            conditions = conditions.with("aws:TagKeys", name);
            if let Some(value) = value {
                conditions = conditions.with(&format!("aws:RequestTag/{name}"), value);
            }
        }
        let decision = evaluate_identity(&self.caller, action, resource, &conditions);
        if self.connection.record_decision(&decision) {
            return Ok(());
        }
        Err(self.connection.denied(&decision, decision.client_message()))
    }

    /// Authorizes a call that needs no Allow. Only an explicit Deny rejects it.
    pub(super) fn check_not_denied(&self, action: &str) -> Result<()> {
        let conditions = self.connection.conditions(&self.iam, &[]);
        let decision = evaluate_identity(&self.caller, action, "*", &conditions);
        match decision.is_explicit_deny() && !self.connection.record_decision(&decision) {
            true => Err(self.connection.denied(&decision, decision.client_message())),
            false => Ok(()),
        }
    }

    pub(super) fn authorize_admin_action(&self, action: &str) -> Result<()> {
        self.authorize(action, "*")
    }

    /// Authorizes a call that gives full control of another account.
    pub(super) fn authorize_administrator(&self, action: &str) -> Result<()> {
        self.authorize_admin_action(action)?;
        if self.has_full_permissions() {
            return Ok(());
        }
        Err(IamError::AccessDenied(format!(
            "{action} gives control of another account. Use a root key of the first account, or a user with \
             AdministratorAccess and no Deny."
        )))
    }

    pub(super) fn is_in_other_account(&self) -> bool {
        self.account != self.caller.account.id
    }

    pub(super) fn has_full_permissions(&self) -> bool {
        let everything = builtin::find("AdministratorAccess");
        everything.is_some_and(|it| covers(&self.caller, &it.document).is_ok())
    }

    /// Checks that the caller may attach the policy: it must have all permissions that the policy
    /// allows.
    pub(super) fn check_may_add(&self, document: &str) -> Result<()> {
        Ok(covers(&self.caller, &stored_policy(document))?)
    }

    /// Checks that the caller may remove the policy: it must have all permissions that the policy
    /// denies.
    pub(super) fn check_may_remove(&self, document: &str) -> Result<()> {
        Ok(covers_removal(&self.caller, &stored_policy(document))?)
    }

    pub(super) fn check_may_replace(&self, old: &str, new: &str) -> Result<()> {
        Ok(covers_change(
            &self.caller,
            Some(&stored_policy(old)),
            Some(&stored_policy(new)),
        )?)
    }

    /// Checks that the caller has every permission that `key` would have.
    pub(super) async fn check_may_hold(
        &self,
        key: &AccessKey,
        owner: Option<&IamUser>,
    ) -> Result<()> {
        if self.is_in_other_account() || self.caller.is_unlimited_root() {
            return Ok(());
        }
        let Some(user) = owner else {
            let mut root = Identity::root(self.caller.account.clone(), "");
            root.key_limit = key.limit();
            return Ok(covers_identity(&self.caller, &root)?);
        };
        let target = self.metadata().user_identity(&user.id).await?;
        let mut target = target.ok_or_else(|| IamError::not_found("user", &user.name))?;
        target.key_limit = key.limit();
        self.check_may_act_as(&target).await
    }

    /// Checks that the caller has every permission of a user or role, including those that resource
    /// policies grant to it by name.
    pub(super) async fn check_may_act_as(&self, target: &Identity) -> Result<()> {
        if self.is_in_other_account() {
            return Ok(());
        }
        covers_identity(&self.caller, target)?;
        if self.caller.user_id() == target.user_id() || self.has_full_permissions() {
            return Ok(());
        }
        let caller = &self.caller;
        let mut subject = Subject {
            gained: vec![target.principal_arn(), target.user_id()],
            lost: vec![caller.arn(), caller.principal_arn(), caller.user_id()],
            keys: [
                "aws:username",
                "aws:userid",
                "aws:principalarn",
                "aws:principaltag/",
            ]
            .map(str::to_owned)
            .into(),
        };
        if let Some(role) = target.user.as_ref().filter(|it| it.kind != UserKind::Iam) {
            subject
                .keys
                .push(arn::assumed_role(self.account, &role.name, "").to_lowercase());
        }
        if caller.session.is_some() || target.is_assumed() {
            subject.keys.extend(
                [
                    "aws:principaltype",
                    "aws:tokenissuetime",
                    "aws:multifactorauthpresent",
                    "aws:federatedprovider",
                ]
                .map(str::to_owned),
            );
        }
        if let Some(claims) = caller.claims() {
            // The caller has the claims of an OpenID Connect token, and the target has none. By
            // acting as the target, the caller would escape a bucket policy's Deny that tests those
            // claims.
            let issuer = claims.provider.to_lowercase();
            let keys = vec![
                "jwt:".to_owned(),
                format!("{issuer}:"),
                format!("{issuer}/:"),
            ];
            self.check_bucket_policies(&Subject {
                gained: Vec::new(),
                lost: Vec::new(),
                keys,
            })
            .await?;
        }
        self.check_resource_policies(&subject).await
    }

    /// Authorizes a change of the name, path or tags of a user or role. Policies can refer to these
    /// values, so the change can alter what they allow or deny. The caller must therefore have
    /// every permission that such a policy allows or denies, whatever the values are.
    pub(super) async fn check_may_relabel(&self, old: User, new: User) -> Result<()> {
        let arn = |user: &User| {
            let user = Some(user.clone());
            let mut identity = Identity {
                user,
                ..Identity::root(self.caller.account.clone(), "")
            };
            identity.account.id = self.account;
            identity.principal_arn()
        };
        let (old_arn, new_arn) = (arn(&old), arn(&new));
        let mut keys = changed_keys(&old, &new);
        keys.extend((old_arn != new_arn).then(|| "aws:principalarn".to_owned()));
        if keys.is_empty() || self.has_full_permissions() {
            return Ok(());
        }
        let mut documents = self.documents_with_groups(&old.id).await?;
        let access_keys = self.metadata().keys_of(self.account, Some(&old.id)).await?;
        documents.extend(access_keys.into_iter().filter_map(|key| key.policy));
        for document in documents {
            let policy = stored_policy(&document);
            if policy
                .condition_keys()
                .any(|key| keys.contains(&key.to_lowercase()))
            {
                covers(&self.caller, &policy)?;
                covers_removal(&self.caller, &policy)?;
            }
        }
        let if_arn_changed =
            |arn: &String| Vec::from_iter((old_arn != new_arn).then(|| arn.clone()));
        self.check_resource_policies(&Subject {
            gained: if_arn_changed(&new_arn),
            lost: if_arn_changed(&old_arn),
            keys,
        })
        .await
    }
}

impl From<NotCovered> for IamError {
    fn from(lacking: NotCovered) -> Self {
        Self::AccessDenied(format!("Access denied: {lacking}."))
    }
}

/// Checks a document that a client sent.
pub(super) fn check_syntax(document: &str) -> Result<()> {
    check_syntax_as(document, PolicyKind::Identity)
}

pub(super) fn check_syntax_as(document: &str, kind: PolicyKind) -> Result<()> {
    AccessPolicy::parse(document, kind)
        .map(drop)
        .map_err(to_iam_error)
}

/// Rejects a valid document that has a Deny statement which can never match, unless the document
/// that it replaces has the same statement.
pub(super) fn check_denies(document: &str, replaced: Option<&str>, kind: PolicyKind) -> Result<()> {
    let replaced = replaced.map(|it| AccessPolicy::parse_stored(it, kind));
    let policy = AccessPolicy::parse_stored(document, kind);
    policy
        .check_denies_can_match(replaced.as_ref())
        .map_err(to_iam_error)
}

fn to_iam_error(error: PolicyError) -> IamError {
    match error.kind {
        PolicyErrorKind::Malformed => IamError::MalformedPolicyDocument(error.to_string()),
        PolicyErrorKind::TooLarge => IamError::LimitExceeded(error.to_string()),
    }
}

/// Parses a stored document as request evaluation does: an unreadable one denies everything.
fn stored_policy(document: &str) -> AccessPolicy {
    AccessPolicy::parse_stored(document, PolicyKind::Identity)
}

/// Returns the lower-case condition keys for the name and tags that differ between two states of a
/// user or role.
fn changed_keys(old: &User, new: &User) -> Vec<String> {
    let tags = old.tags.iter().chain(&new.tags);
    let tags = tags.filter(|tag| !old.tags.contains(tag) || !new.tags.contains(tag));
    let mut keys: Vec<_> = tags
        .map(|(key, _)| format!("aws:principaltag/{}", key.to_lowercase()))
        .collect();
    keys.extend((old.name != new.name).then(|| "aws:username".to_owned()));
    keys
}
