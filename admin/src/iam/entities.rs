//! Shows accounts, users, groups, roles, providers, policies and keys.

use holdfast_admin_api::api;
use holdfast_admin_api::iam::entities::{
    EntitiesView, EntityKind, EntityView, IamKeyView, IamKeysView,
};
use holdfast_admin_api::iam::roles::RoleSettings;
use holdfast_iam::{Entity as _, Holder, KeyStatus, Page, PageRequest, PolicyScope, Session};
use holdfast_identity::arn;
use holdfast_model::ldap::DIRECTORY_NAME;

use super::{map_page, single_page};
use crate::catalog::Catalog;
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, handlers};

handlers!(Catalog: list, show, keys);

fn parse_kind(text: &str) -> Reply<EntityKind> {
    let mut kinds = [
        EntityKind::Account,
        EntityKind::User,
        EntityKind::Group,
        EntityKind::Policy,
        EntityKind::Role,
        EntityKind::OidcProvider,
        EntityKind::Ldap,
    ]
    .into_iter();
    kinds.find(|kind| kind.to_string() == text).ok_or_else(|| {
        AdminError::not_found(format!(
            "`{text}` is not a kind of entity; use account, user, group, policy, role, oidc-provider or ldap"
        ))
    })
}

async fn list(catalog: &Catalog, call: &Call<api::ListIamEntities>) -> Reply<EntitiesView> {
    let kind = parse_kind(&call.params.kind)?;
    let account = call.params.account.as_deref();
    let session = catalog.iam_session(call.caller()?, account).await?;
    let page = PageRequest {
        marker: call.params.after.clone(),
        ..PageRequest::default()
    };
    let names = match kind {
        EntityKind::Account => map_page(session.list_accounts(&page).await?, |it| it.name),
        EntityKind::User => map_page(session.list_users(&page).await?, |it| it.name),
        EntityKind::Group => map_page(session.list_groups(&page).await?, |it| it.name),
        EntityKind::Role => map_page(session.list_roles(&page).await?, |it| it.name),
        EntityKind::OidcProvider => map_page(session.list_providers(&page).await?, |it| it.name),
        EntityKind::Ldap => Page {
            items: Vec::from_iter(
                (session.has_directory().await?).then(|| DIRECTORY_NAME.to_owned()),
            ),
            marker: None,
        },
        EntityKind::Policy => {
            let policies = session.list_policies(PolicyScope::All, &page).await?;
            map_page(policies, |it| it.policy.arn)
        }
    };
    let mut entities = Vec::with_capacity(names.items.len());
    for name in &names.items {
        match entity(&session, kind, name).await {
            Ok(entity) => entities.push(entity),
            // The entity was deleted after the page was read.
            Err(error) if error.status == http::StatusCode::NOT_FOUND => {}
            Err(error) => return Err(error),
        }
    }
    let next = names.marker;
    Ok(EntitiesView { entities, next })
}

async fn show(catalog: &Catalog, call: &Call<api::GetIamEntity>) -> Reply<EntityView> {
    let kind = parse_kind(&call.params.kind)?;
    let account = call.params.account.as_deref();
    let session = catalog.iam_session(call.caller()?, account).await?;
    entity(&session, kind, &call.params.name).await
}

async fn entity(session: &Session, kind: EntityKind, name: &str) -> Reply<EntityView> {
    let view = |arn, name, id, created_ms| EntityView {
        name,
        id,
        arn,
        created_ms,
        ..EntityView::default()
    };
    match kind {
        EntityKind::Account => {
            let it = session.get_account(name).await?;
            Ok(view(
                arn::root(it.id),
                it.name,
                it.id.to_string(),
                it.created_ms,
            ))
        }
        EntityKind::User => {
            let it = session.get_user(name).await?;
            let mut user = view(it.arn(), it.name, it.id, it.created_ms);
            let groups = session.list_groups_for_user(name, &single_page()).await?;
            user.groups = map_page(groups, |group| group.name).items;
            with_policies(session, Holder::User(name), user).await
        }
        EntityKind::Group => {
            let (mut page, mut members) = (single_page(), Vec::new());
            let it = loop {
                let (group, users) = session.get_group(name, &page).await?;
                members.extend(users.items.into_iter().map(|user| user.name));
                page.marker = users.marker;
                if page.marker.is_none() {
                    break group;
                }
            };
            let mut group = view(it.arn(), it.name, it.id, it.created_ms);
            group.members = members;
            with_policies(session, Holder::Group(name), group).await
        }
        EntityKind::Role => {
            let it = session.get_role(name).await?;
            let mut role = view(it.arn(), it.name, it.id, it.created_ms);
            role.role = Some(RoleSettings {
                trust: Some(it.trust),
                description: Some(it.description),
                max_session_seconds: Some(it.max_session_seconds),
            });
            with_policies(session, Holder::Role(name), role).await
        }
        EntityKind::OidcProvider => {
            let it = session.get_provider(name).await?;
            let mut provider = view(it.arn(), it.name, it.id, it.created_ms);
            provider.provider = Some(it.settings);
            Ok(provider)
        }
        EntityKind::Ldap => {
            let found = session
                .directory()
                .await?
                .filter(|_| name == DIRECTORY_NAME);
            let it = found.ok_or_else(|| {
                AdminError::not_found(
                    "the account has no such directory: see `holdfast admin iam ldap set --help`",
                )
            })?;
            let mut directory = view(it.arn(), name.to_owned(), it.id.clone(), it.created_ms);
            directory.directory = it.ldap_settings();
            Ok(directory)
        }
        EntityKind::Policy => {
            let arn = session.resolve_policy(name).await?;
            let info = session.get_policy(&arn).await?;
            let it = info.policy;
            let current = session.get_policy_version(&arn, it.default_version).await?;
            Ok(EntityView {
                document: Some(current.version.document),
                attachments: info.attachments,
                ..view(arn, it.name, it.id, it.created_ms)
            })
        }
    }
}

async fn with_policies(
    session: &Session,
    holder: Holder<'_>,
    mut view: EntityView,
) -> Reply<EntityView> {
    let page = single_page();
    view.policies = session.list_attached_policies(holder, &page).await?.items;
    for name in session.list_inline_policies(holder, &page).await?.items {
        let policy = session.get_inline_policy(holder, &name).await?;
        view.inline.insert(name, policy.document);
    }
    Ok(view)
}

async fn keys(catalog: &Catalog, call: &Call<api::ListIamKeys>) -> Reply<IamKeysView> {
    let (account, user) = (call.params.account.as_deref(), call.params.user.as_deref());
    let session = catalog.iam_session(call.caller()?, account).await?;
    let now_ms = catalog.clock.now_ms();
    let (mut page, mut keys) = (single_page(), Vec::new());
    loop {
        let found = session.list_access_keys(user, &page).await?;
        for key in found.items {
            let (_, used) = session.access_key_last_used(&key.access_key).await?;
            let state = match key.status {
                _ if key.expires_ms.is_some_and(|at| at <= now_ms) => "expired",
                KeyStatus::Active => "enabled",
                KeyStatus::Inactive => "disabled",
            };
            keys.push(IamKeyView {
                access_key: key.access_key,
                description: key.description,
                state: state.to_owned(),
                created_ms: key.created_ms,
                expires_ms: key.expires_ms,
                last_used_ms: used.map(|used| used.used_ms),
                policy: key.policy,
            });
        }
        page.marker = found.marker;
        if page.marker.is_none() {
            return Ok(IamKeysView { keys });
        }
    }
}
