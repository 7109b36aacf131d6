//! The handler that changes accounts, users, groups, roles, providers, policies and keys. All
//! changes share one route, and the request's body names the change.

use holdfast_admin_api::api;
use holdfast_admin_api::iam::changes::{HolderName, IamChangedView, IamRequest, ImportedKey};
use holdfast_admin_api::links::registry::SecretComparisonView;
use holdfast_iam::ldap::UnknownNames;
use holdfast_iam::{
    Activation, Holder, IamError, KeyPair, KeyStatus, NewKey, NewPolicy, NewRole, Session,
};
use holdfast_identity::limits::POLICY_VERSIONS;
use holdfast_metadata::model::AccessKey;

use super::roles::put_provider;
use super::single_page;
use crate::catalog::Catalog;
use crate::http::route::{Call, Reply, handlers};
use crate::iam::roles::role_update;

handlers!(Catalog: change, compare_bind_password);

fn holder_of(holder: &HolderName) -> Holder<'_> {
    match holder {
        HolderName::User(name) => Holder::User(name),
        HolderName::Group(name) => Holder::Group(name),
        HolderName::Role(name) => Holder::Role(name),
    }
}

async fn change(catalog: &Catalog, call: &Call<api::ChangeIam>) -> Reply<IamChangedView> {
    let request: IamRequest = call.body()?;
    let account = call.params.account.as_deref();
    let mut session = catalog.iam_session(call.caller()?, account).await?;
    let mut warnings = Vec::new();
    let mut key = apply_change(&session, &request, &mut warnings).await?;
    if let IamRequest::CreateAccount {
        name, without_key, ..
    } = &request
    {
        session = session.in_account(name).await?;
        if let Some(unwanted) = key.take_if(|_| *without_key) {
            session
                .delete_access_key(None, &unwanted.access_key)
                .await?;
        }
    }
    if let Some(key) = key.as_ref().filter(|key| !key.account.is_first()) {
        // The key's requests count as its account's, so only this line leads back to the administrator.
        let by = &call.identity()?.access_key_id;
        tracing::info!(access_key = %key.access_key, account = %key.account, %by, "created an access key in another account");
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

async fn compare_bind_password(
    catalog: &Catalog,
    call: &Call<api::CompareBindPassword>,
) -> Reply<SecretComparisonView> {
    let (request, account) = (call.body()?, call.params.account.as_deref());
    let session = catalog.iam_session(call.caller()?, account).await?;
    let is_equal = session.has_bind_password(&request.bind_password).await?;
    Ok(SecretComparisonView { is_equal })
}

/// Applies the change, and returns the access key that it created, if any.
async fn apply_change(
    iam: &Session,
    request: &IamRequest,
    warnings: &mut Vec<String>,
) -> Reply<Option<AccessKey>> {
    use IamRequest as R;
    match request {
        R::CreateAccount { name, id, .. } => {
            return Ok(Some(iam.create_account(name, id.as_deref()).await?.1));
        }
        R::RenameAccount { name, new_name } => iam.rename_account(name, new_name).await?,
        R::DeleteAccount { name } => iam.delete_account(name).await?,
        R::CreateUser { name } => drop(iam.create_user(name, None, &[]).await?),
        R::DeleteUser { name } => iam.remove_user(name).await?,
        R::CreateGroup { name } => drop(iam.create_group(name, None).await?),
        R::DeleteGroup { name } => iam.delete_group(name).await?,
        R::AddMember { group, user } => iam.add_user_to_group(group, user).await?,
        R::RemoveMember { group, user } => iam.remove_user_from_group(group, user).await?,
        R::CreateRole { name, settings } => {
            let new = NewRole {
                name,
                settings: role_update(settings),
                ..NewRole::default()
            };
            iam.create_role(new).await?;
        }
        R::UpdateRole { name, settings } => {
            drop(iam.update_role(name, role_update(settings)).await?)
        }
        R::DeleteRole { name } => iam.remove_role(name).await?,
        R::PutOidcProvider { settings } => warnings.extend(put_provider(iam, settings).await?),
        R::DeleteOidcProvider { name } => iam.delete_provider(name).await?,
        R::PutLdap {
            settings,
            bind_password,
        } => {
            let put = iam.put_directory(settings, bind_password.clone(), UnknownNames::Refuse);
            warnings.extend(put.await?);
        }
        R::DeleteLdap => iam.delete_directory().await?,
        R::CreatePolicy { name, document } | R::ImportPolicy { name, document } => {
            let new = NewPolicy {
                name,
                document,
                is_imported: matches!(request, R::ImportPolicy { .. }),
                ..NewPolicy::default()
            };
            iam.create_policy(new).await?;
        }
        R::UpdatePolicy { policy, document } => update_policy(iam, policy, document).await?,
        R::DeletePolicy { policy } => delete_policy(iam, policy).await?,
        R::Attach { holder, policy } => {
            let arn = iam.resolve_policy(policy).await?;
            iam.attach_policy(holder_of(holder), &arn).await?;
        }
        R::Detach { holder, policy } => {
            let arn = iam.resolve_policy(policy).await?;
            iam.detach_policy(holder_of(holder), &arn).await?;
        }
        R::PutInline {
            holder,
            name,
            document,
        } => {
            iam.put_inline_policy(holder_of(holder), name, document)
                .await?;
        }
        R::DeleteInline { holder, name } => {
            iam.delete_inline_policy(holder_of(holder), name).await?
        }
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

/// Stores a new default version, then deletes old versions so that the next update stays within the
/// limit on versions. In this order, an update that is refused deletes nothing.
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

/// Deletes all versions except the default version and the newest `keep` others.
async fn delete_old_versions(iam: &Session, arn: &str, keep: usize) -> Reply<()> {
    let mut versions = iam.list_policy_versions(arn, &single_page()).await?.items;
    versions.retain(|it| !it.is_default);
    for old in versions.iter().skip(keep) {
        iam.delete_policy_version(arn, old.version.number).await?;
    }
    Ok(())
}
