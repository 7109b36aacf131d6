//! Plans changes to the settings of roles and OpenID Connect providers.
//!
//! A *note* is the server's record of the value that `apply` last set, such as
//! `bucket/films/policy`. It lets `apply` detect manual changes.

use holdfast_admin_api::iam::changes::{HolderName, IamRequest};
use holdfast_admin_api::iam::roles::RoleSettings;
use holdfast_model::oidc::OidcSettings;

use super::{Cluster, DesiredEntity, Setting, digest, holder, note_name, policy_key};
use crate::apply::file::{ProviderEntry, RoleEntry};

pub(super) fn role(entry: &RoleEntry, cluster: &Cluster) -> DesiredEntity {
    let (name, settings) = (entry.name.get_ref(), entry.settings());
    let mut role = holder(&entry.holder(), HolderName::Role, cluster);
    if let Some(stored) = cluster.entity(&role.note).and_then(|it| it.role.clone()) {
        for ((key, now, _), (_, wanted, settings)) in
            parts(stored).into_iter().zip(parts(settings.clone()))
        {
            let setting = Setting {
                note: format!("{}/{key}", role.note),
                now: now.unwrap_or_default(),
                wanted,
                default_value: None,
                words: None,
            };
            role.settings.push((
                setting,
                Some(IamRequest::UpdateRole {
                    name: name.clone(),
                    settings,
                }),
            ));
        }
    }
    role.create = IamRequest::CreateRole {
        name: name.clone(),
        settings,
    };
    role
}

/// Splits a role's settings. Each part has its name, the value to compare and the update that sets
/// only that part.
fn parts(all: RoleSettings) -> [(&'static str, Option<String>, RoleSettings); 3] {
    let (
        none,
        RoleSettings {
            trust,
            description,
            max_session_seconds,
        },
    ) = (RoleSettings::default, all);
    [
        (
            "trust",
            trust.as_deref().map(digest),
            RoleSettings { trust, ..none() },
        ),
        (
            "description",
            description.as_deref().map(digest),
            RoleSettings {
                description,
                ..none()
            },
        ),
        (
            "max_session",
            max_session_seconds.map(|it| it.to_string()),
            RoleSettings {
                max_session_seconds,
                ..none()
            },
        ),
    ]
}

pub(super) fn provider(entry: &ProviderEntry, cluster: &Cluster) -> DesiredEntity {
    let note = note_name(
        "oidc-provider",
        entry.account.as_deref(),
        entry.issuer.get_ref(),
    );
    let put = IamRequest::PutOidcProvider {
        settings: Box::new(entry.settings()),
    };
    let stored = cluster.entity(&note).and_then(|it| it.provider.clone());
    let setting = stored.map(|stored| Setting {
        note: format!("{note}/settings"),
        now: provider_digest(stored),
        wanted: Some(provider_digest(entry.settings())),
        default_value: None,
        words: None,
    });
    DesiredEntity {
        note,
        account: entry.account.clone(),
        settings: setting
            .into_iter()
            .map(|it| (it, Some(put.clone())))
            .collect(),
        create: put,
    }
}

fn provider_digest(settings: OidcSettings) -> String {
    digest(&comparable_provider(settings).to_string())
}

/// Returns a provider's settings in a form that does not depend on how the groups' policies are
/// named, or on line endings.
pub(super) fn comparable_provider(mut settings: OidcSettings) -> serde_json::Value {
    for policies in settings.groups.values_mut() {
        *policies = policies.iter().map(|it| policy_key(it)).collect();
        policies.sort();
    }
    settings.ca = settings.ca.map(|it| it.split_whitespace().collect());
    serde_json::json!(settings)
}
