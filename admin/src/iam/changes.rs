//! Changes accounts, users, groups, roles, providers, policies and keys: one route whose body names the change.

use std::fmt;

use holdfast_iam::{
    Activation, Holder, IamError, KeyPair, KeyStatus, NewKey, NewPolicy, NewRole, Session,
};
use holdfast_identity::PolicyKind;
use holdfast_identity::limits::POLICY_VERSIONS;
use holdfast_metadata::identity::OidcSettings;
use holdfast_metadata::model::AccessKey;
use serde::{Deserialize, Serialize};

use super::roles::{RoleSettings, put_provider};
use super::whole_list;
use crate::endpoint::endpoints;
use crate::route::{Call, Reply};
use crate::{Catalog, api};

endpoints! {
    on Catalog;
    /// Makes one change to accounts, users, groups, roles, providers, policies or keys.
    ChangeIam(; account): POST "/admin/v1/iam/changes",
        IamRequest => IamChangedView, change;
}

/// A user, a group or a role, by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum HolderName {
    /// A user.
    User(String),
    /// A group.
    Group(String),
    /// A role.
    Role(String),
}

impl HolderName {
    fn holder(&self) -> Holder<'_> {
        match self {
            Self::User(name) => Holder::User(name),
            Self::Group(name) => Holder::Group(name),
            Self::Role(name) => Holder::Role(name),
        }
    }
}

impl fmt::Display for HolderName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User(name) => write!(f, "user {name}"),
            Self::Group(name) => write!(f, "group {name}"),
            Self::Role(name) => write!(f, "role {name}"),
        }
    }
}

/// One change. A `policy` is a name, an ARN or the short name of a built-in policy. A `document` is JSON as text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(tag = "change", rename_all = "kebab-case", deny_unknown_fields)]
#[allow(missing_docs, reason = "each field is described with its variant")]
pub enum IamRequest {
    /// Creates an account, with a root key unless `without_key` is set.
    CreateAccount {
        name: String,
        #[serde(default)]
        without_key: bool,
    },
    /// Renames an account.
    RenameAccount { name: String, new_name: String },
    /// Deletes an account that has only root keys left.
    DeleteAccount { name: String },
    /// Creates a user without rights.
    CreateUser { name: String },
    /// Deletes a user that has no keys, groups or policies.
    DeleteUser { name: String },
    /// Creates a group.
    CreateGroup { name: String },
    /// Deletes a group that has no members or policies.
    DeleteGroup { name: String },
    /// Adds a user to a group.
    AddMember { group: String, user: String },
    /// Removes a user from a group.
    RemoveMember { group: String, user: String },
    /// Creates a role without rights.
    CreateRole {
        name: String,
        #[serde(default)]
        settings: RoleSettings,
    },
    /// Changes the given settings of a role. Its sessions stay.
    UpdateRole {
        name: String,
        settings: RoleSettings,
    },
    /// Deletes a role that has no policies, and ends its sessions.
    DeleteRole { name: String },
    /// Creates the OpenID Connect provider of an issuer, or replaces its settings. `docs/roles.md` lists them.
    PutOidcProvider {
        #[cfg_attr(test, schemars(with = "crate::api::JsonObject"))]
        settings: Box<OidcSettings>,
    },
    /// Deletes a provider by its issuer or name, and ends the sessions that were obtained with its tokens.
    DeleteOidcProvider { name: String },
    /// Creates a managed policy.
    CreatePolicy { name: String, document: String },
    /// Puts a new version in force, and deletes the oldest one if the policy then has the maximum number.
    UpdatePolicy { policy: String, document: String },
    /// Deletes a policy that is not attached, with all its versions.
    DeletePolicy { policy: String },
    /// Attaches a policy.
    Attach { holder: HolderName, policy: String },
    /// Detaches a policy.
    Detach { holder: HolderName, policy: String },
    /// Creates or replaces an inline policy.
    PutInline {
        holder: HolderName,
        name: String,
        document: String,
    },
    /// Deletes an inline policy.
    DeleteInline { holder: HolderName, name: String },
    /// Creates a key of `user`, or else of the caller or the account. `document` is an upper bound on its rights.
    CreateKey {
        user: Option<String>,
        #[serde(default)]
        description: String,
        expires_ms: Option<u64>,
        document: Option<String>,
    },
    /// Gives a user a key from another store.
    ImportKey { user: String, key: ImportedKey },
    /// Makes requests with a key fail until it is enabled.
    DisableKey { access_key: String },
    /// Accepts a disabled key again.
    EnableKey { access_key: String },
    /// Deletes a key.
    DeleteKey { access_key: String },
}

/// A key whose secret its applications already have.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ImportedKey {
    /// Its id.
    pub access_key: String,
    /// Its secret.
    pub secret_key: String,
    /// Its purpose.
    #[serde(default)]
    pub description: String,
    /// When it expires, in milliseconds since 1970.
    pub expires_ms: Option<u64>,
    /// An upper bound on its rights.
    pub document: Option<String>,
    /// Whether it starts disabled.
    #[serde(default)]
    pub disabled: bool,
}

impl fmt::Debug for ImportedKey {
    /// Never shows the secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.access_key)
    }
}

impl IamRequest {
    /// The policy that it stores.
    fn policy(&self) -> Option<(&str, PolicyKind)> {
        let document = match self {
            Self::CreateRole { settings, .. } | Self::UpdateRole { settings, .. } => {
                return Some((settings.trust.as_deref()?, PolicyKind::Trust));
            }
            Self::CreatePolicy { document, .. }
            | Self::UpdatePolicy { document, .. }
            | Self::PutInline { document, .. } => document,
            Self::CreateKey { document, .. } => document.as_ref()?,
            Self::ImportKey { key, .. } => key.document.as_ref()?,
            _ => return None,
        };
        Some((document, PolicyKind::Identity))
    }
}

/// The change as an instruction, such as `create user ann`.
impl fmt::Display for IamRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CreateAccount { name, .. } => write!(f, "create account {name}"),
            Self::RenameAccount { name, new_name } => {
                write!(f, "rename account {name} to {new_name}")
            }
            Self::DeleteAccount { name } => write!(f, "delete account {name}"),
            Self::CreateUser { name } => write!(f, "create user {name}"),
            Self::DeleteUser { name } => write!(f, "delete user {name}"),
            Self::CreateGroup { name } => write!(f, "create group {name}"),
            Self::DeleteGroup { name } => write!(f, "delete group {name}"),
            Self::AddMember { group, user } => write!(f, "add user {user} to group {group}"),
            Self::RemoveMember { group, user } => {
                write!(f, "remove user {user} from group {group}")
            }
            Self::CreateRole { name, .. } => write!(f, "create role {name}"),
            Self::UpdateRole { name, settings } => {
                let given = [
                    ("trust policy", settings.trust.is_some()),
                    ("description", settings.description.is_some()),
                    ("longest session", settings.max_session_seconds.is_some()),
                ];
                let names: Vec<&str> = given.iter().filter(|it| it.1).map(|it| it.0).collect();
                write!(f, "set the {} of role {name}", names.join(" and "))
            }
            Self::DeleteRole { name } => write!(f, "delete role {name}"),
            Self::PutOidcProvider { settings } => {
                write!(f, "set OpenID Connect provider {}", settings.issuer)
            }
            Self::DeleteOidcProvider { name } => write!(f, "delete OpenID Connect provider {name}"),
            Self::CreatePolicy { name, .. } => write!(f, "create IAM policy {name}"),
            Self::UpdatePolicy { policy, .. } => write!(f, "update IAM policy {policy}"),
            Self::DeletePolicy { policy } => write!(f, "delete IAM policy {policy}"),
            Self::Attach { holder, policy } => write!(f, "attach policy {policy} to {holder}"),
            Self::Detach { holder, policy } => write!(f, "detach policy {policy} from {holder}"),
            Self::PutInline { holder, name, .. } => {
                write!(f, "put inline policy {name} of {holder}")
            }
            Self::DeleteInline { holder, name } => {
                write!(f, "delete inline policy {name} of {holder}")
            }
            Self::CreateKey { .. } => write!(f, "create an access key"),
            Self::ImportKey { user, key } => {
                write!(f, "import access key {} of user {user}", key.access_key)
            }
            Self::DisableKey { access_key } => write!(f, "disable access key {access_key}"),
            Self::EnableKey { access_key } => write!(f, "enable access key {access_key}"),
            Self::DeleteKey { access_key } => write!(f, "delete access key {access_key}"),
        }
    }
}

/// The result of a change. It is the only response that has the secret of a new key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct IamChangedView {
    /// The change, as a message for an operator.
    pub done: String,
    /// The id of the account that the change was made in, or of the new account.
    pub account: String,
    /// The id of a new key.
    pub access_key: Option<String>,
    /// The secret of a new key.
    pub secret_key: Option<String>,
    /// When a new key expires, in milliseconds since 1970.
    pub expires_ms: Option<u64>,
    /// Why the change may not have its intended effect.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

async fn change(catalog: &Catalog, call: &Call<api::ChangeIam>) -> Reply<IamChangedView> {
    let request: IamRequest = call.body()?;
    let account = call.params.account.as_deref();
    let mut session = catalog.iam_session(call.caller()?, account).await?;
    let mut warnings = Vec::new();
    let mut key = make(&session, &request, &mut warnings).await?;
    if let IamRequest::CreateAccount { name, without_key } = &request {
        session = session.in_account(name).await?;
        if let Some(unwanted) = key.take_if(|_| *without_key) {
            session
                .delete_access_key(None, &unwanted.access_key)
                .await?;
        }
    }
    let created = key
        .as_ref()
        .map(|key| format!(" ({})", key.access_key))
        .unwrap_or_default();
    call.caller()?.trail.detail(format!(
        "{request}{created} in account {}",
        session.account()
    ));
    let expires_ms = key.as_ref().and_then(|key| key.expires_ms);
    let (access_key, secret_key) = key.map(|key| (key.access_key, key.secret_key)).unzip();
    if let Some((document, kind)) = request.policy() {
        warnings = session.policy_checker().saved(document, kind).await;
    }
    Ok(IamChangedView {
        warnings,
        done: request.to_string(),
        account: session.account().to_string(),
        access_key,
        secret_key,
        expires_ms,
    })
}

/// Returns the key that the change created, if any.
async fn make(
    iam: &Session,
    request: &IamRequest,
    warnings: &mut Vec<String>,
) -> Reply<Option<AccessKey>> {
    use IamRequest as R;
    match request {
        R::CreateAccount { name, .. } => return Ok(Some(iam.create_account(name).await?.1)),
        R::RenameAccount { name, new_name } => iam.rename_account(name, new_name).await?,
        R::DeleteAccount { name } => iam.delete_account(name).await?,
        R::CreateUser { name } => drop(iam.create_user(name, None, &[]).await?),
        R::DeleteUser { name } => iam.delete_user(name).await?,
        R::CreateGroup { name } => drop(iam.create_group(name, None).await?),
        R::DeleteGroup { name } => iam.delete_group(name).await?,
        R::AddMember { group, user } => iam.add_user_to_group(group, user).await?,
        R::RemoveMember { group, user } => iam.remove_user_from_group(group, user).await?,
        R::CreateRole { name, settings } => {
            let new = NewRole {
                name,
                settings: settings.update(),
                ..NewRole::default()
            };
            iam.create_role(new).await?;
        }
        R::UpdateRole { name, settings } => drop(iam.update_role(name, settings.update()).await?),
        R::DeleteRole { name } => iam.delete_role(name).await?,
        R::PutOidcProvider { settings } => warnings.extend(put_provider(iam, settings).await?),
        R::DeleteOidcProvider { name } => iam.delete_provider(name).await?,
        R::CreatePolicy { name, document } => {
            let new = NewPolicy {
                name,
                document,
                ..NewPolicy::default()
            };
            iam.create_policy(new).await?;
        }
        R::UpdatePolicy { policy, document } => update_policy(iam, policy, document).await?,
        R::DeletePolicy { policy } => delete_policy(iam, policy).await?,
        R::Attach { holder, policy } => {
            let arn = iam.resolve_policy(policy).await?;
            iam.attach_policy(holder.holder(), &arn).await?;
        }
        R::Detach { holder, policy } => {
            let arn = iam.resolve_policy(policy).await?;
            iam.detach_policy(holder.holder(), &arn).await?;
        }
        R::PutInline {
            holder,
            name,
            document,
        } => {
            iam.put_inline_policy(holder.holder(), name, document)
                .await?;
        }
        R::DeleteInline { holder, name } => iam.delete_inline_policy(holder.holder(), name).await?,
        R::CreateKey {
            user,
            description,
            expires_ms,
            document,
        } => {
            let new = NewKey {
                description: description.clone(),
                expires_ms: *expires_ms,
                policy: document.clone(),
                ..NewKey::default()
            };
            return Ok(Some(iam.create_access_key(user.as_deref(), &new).await?));
        }
        R::ImportKey { user, key } => import_key(iam, user, key.clone()).await?,
        R::DisableKey { access_key } => set_status(iam, access_key, KeyStatus::Inactive).await?,
        R::EnableKey { access_key } => set_status(iam, access_key, KeyStatus::Active).await?,
        R::DeleteKey { access_key } => {
            let (key, _) = iam.access_key_last_used(access_key).await?;
            iam.delete_access_key(key.user_name.as_deref(), access_key)
                .await?;
        }
    }
    Ok(None)
}

async fn import_key(iam: &Session, user: &str, key: ImportedKey) -> Result<(), IamError> {
    let new = NewKey {
        pair: Some(KeyPair::migrated(key.access_key, key.secret_key)?),
        description: key.description,
        expires_ms: key.expires_ms,
        policy: key.document,
        disabled: key.disabled,
    };
    iam.create_access_key(Some(user), &new).await.map(drop)
}

async fn set_status(iam: &Session, access_key: &str, status: KeyStatus) -> Reply<()> {
    let (key, _) = iam.access_key_last_used(access_key).await?;
    let user = key.user_name.as_deref();
    Ok(iam.update_access_key(user, access_key, status).await?)
}

/// Makes room for the next update after this one, so that a refused update deletes nothing.
async fn update_policy(iam: &Session, policy: &str, document: &str) -> Reply<()> {
    let arn = iam.resolve_policy(policy).await?;
    iam.create_policy_version(&arn, document, Activation::SetAsDefault)
        .await?;
    if let Err(error) = delete_old_versions(iam, &arn, POLICY_VERSIONS - 2).await {
        tracing::info!(arn, "kept the old versions of a policy: {}", error.message);
    }
    Ok(())
}

async fn delete_policy(iam: &Session, policy: &str) -> Reply<()> {
    let arn = iam.resolve_policy(policy).await?;
    let first_try = iam.delete_policy(&arn).await;
    let is_conflict = matches!(first_try, Err(IamError::DeleteConflict(_)));
    if !is_conflict || iam.get_policy(&arn).await?.attachments > 0 {
        return Ok(first_try?);
    }
    delete_old_versions(iam, &arn, 0).await?;
    Ok(iam.delete_policy(&arn).await?)
}

/// Keeps the version in force and the newest `keep` others.
async fn delete_old_versions(iam: &Session, arn: &str, keep: usize) -> Reply<()> {
    let mut versions = iam.list_policy_versions(arn, &whole_list()).await?.items;
    versions.retain(|it| !it.is_default);
    for old in versions.iter().skip(keep) {
        iam.delete_policy_version(arn, old.version.number).await?;
    }
    Ok(())
}
