//! Formats accounts, users, groups, roles, providers, policies and keys as text.

use std::fmt::Write as _;

use holdfast_admin_api::iam::account_limits::AccountLimitsView;
use holdfast_admin_api::iam::changes::IamChangedView;
use holdfast_admin_api::iam::entities::{EntitiesView, EntityKind, EntityView, IamKeysView};
use holdfast_admin_api::units::duration;
use holdfast_identity::{arn, builtin};

use crate::buckets::{quota, rate_limit};
use crate::snapshots::text::printable;
use crate::text::dates::{day, minute};
use crate::text::show::headed;

pub(super) fn changed(view: &IamChangedView) -> String {
    let mut text = format!("{}: done\n", view.done);
    if let (Some(id), Some(secret)) = (&view.access_key, &view.secret_key) {
        let expires = view.expires_ms.map_or_else(|| "never".to_owned(), minute);
        let _ = write!(
            text,
            "account     {}\naccess key  {id}\nsecret key  {secret}\nexpires     {expires}\n\n\
             The secret is not shown again.\n",
            view.account
        );
    }
    text
}

pub(super) fn entities(kind: EntityKind, view: &EntitiesView) -> String {
    let mut table = headed(match kind {
        EntityKind::Account => &["ACCOUNT", "ID", "CREATED"],
        EntityKind::User => &["USER", "GROUPS", "POLICIES", "CREATED"],
        EntityKind::Group => &["GROUP", "MEMBERS", "POLICIES", "CREATED"],
        EntityKind::Policy => &["POLICY", "SHORT NAME", "ATTACHED", "CREATED"],
        EntityKind::Role => &["ROLE", "ARN", "POLICIES", "CREATED"],
        EntityKind::OidcProvider => &["PROVIDER", "AUDIENCES", "CONSOLE CLIENT", "CREATED"],
        EntityKind::Ldap => &["DIRECTORY", "ID", "CREATED"],
    });
    for it in &view.entities {
        let mut row = vec![it.name.clone()];
        match kind {
            EntityKind::Account | EntityKind::Ldap => row.push(it.id.clone()),
            EntityKind::User => row.extend([joined(&it.groups), policies(it)]),
            EntityKind::Group => row.extend([it.members.len().to_string(), policies(it)]),
            EntityKind::Role => row.extend([it.arn.clone(), policies(it)]),
            EntityKind::OidcProvider => {
                let settings = it.provider.clone().unwrap_or_default();
                row.extend([
                    joined(&settings.audiences),
                    joined(settings.console_client.as_slice()),
                ]);
            }
            EntityKind::Policy => {
                let short = builtin::find(&it.arn).and_then(|found| found.short_name);
                row.extend([short.unwrap_or("-").to_owned(), it.attachments.to_string()]);
            }
        }
        row.push(match it.created_ms {
            0 => "built in".to_owned(),
            created_ms => day(created_ms),
        });
        table.add_row(row);
    }
    format!("{table}\n")
}

/// Formats one entity. For a policy, prints only the document, so that it can be saved, edited and
/// uploaded again.
pub(super) fn entity(kind: EntityKind, it: &EntityView) -> String {
    if let Some(document) = &it.document {
        return format!("{}\n", document.trim_end());
    }
    let mut text = format!(
        "{kind} {}\nid        {}\narn       {}\n",
        it.name, it.id, it.arn
    );
    let _ = match kind {
        EntityKind::User => writeln!(
            text,
            "groups    {}\npolicies  {}",
            joined(&it.groups),
            policies(it)
        ),
        EntityKind::Group => writeln!(
            text,
            "members   {}\npolicies  {}",
            joined(&it.members),
            policies(it)
        ),
        EntityKind::Role => {
            let role = it.role.clone().unwrap_or_default();
            writeln!(
                text,
                "policies  {}\nsessions  up to {}\npurpose   {}\n\ntrust policy:\n{}",
                policies(it),
                duration(role.max_session_seconds.unwrap_or_default().into()),
                printable(&role.description.unwrap_or_default()),
                role.trust.unwrap_or_default().trim_end()
            )
        }
        EntityKind::OidcProvider | EntityKind::Ldap => {
            let has_console = it.directory.is_some()
                || (it.provider.as_ref()).is_some_and(|it| it.console_client.is_some());
            if has_console && arn::account_of(&it.arn).is_some_and(|it| !it.is_first()) {
                let _ = writeln!(text, "sign-in   /console/?provider={}", it.id);
            }
            let settings = match &it.directory {
                Some(directory) => serde_json::json!(directory),
                None => serde_json::json!(it.provider),
            };
            writeln!(text, "\n{settings:#}")
        }
        EntityKind::Account | EntityKind::Policy => Ok(()),
    };
    for (name, document) in &it.inline {
        let _ = writeln!(text, "\ninline policy {name}:\n{}", document.trim_end());
    }
    text
}

pub(super) fn limits(it: &AccountLimitsView) -> String {
    format!(
        "account {}\nstores      {}, {} objects\nquota       {}\nrate limit  {}\n",
        it.name,
        holdfast_admin_api::units::bytes(it.counted_bytes),
        it.counted_objects,
        quota::short(&it.quota),
        rate_limit::short(&it.rate_limit)
    )
}

pub(super) fn keys(view: &IamKeysView) -> String {
    let mut table = headed(&[
        "ACCESS KEY",
        "STATE",
        "LIMITED",
        "CREATED",
        "EXPIRES",
        "LAST USED",
        "DESCRIPTION",
    ]);
    let time = |ms: Option<u64>| ms.map_or_else(|| "-".to_owned(), minute);
    for key in &view.keys {
        table.add_row([
            key.access_key.clone(),
            key.state.clone(),
            if key.policy.is_some() { "yes" } else { "no" }.to_owned(),
            day(key.created_ms),
            time(key.expires_ms),
            time(key.last_used_ms),
            key.description.clone(),
        ]);
    }
    format!("{table}\n")
}

fn policies(holder: &EntityView) -> String {
    let attached = holder
        .policies
        .iter()
        .filter_map(|arn| arn.rsplit('/').next());
    let inline = holder.inline.keys().map(|name| format!("{name} (inline)"));
    joined(
        &attached
            .map(str::to_owned)
            .chain(inline)
            .collect::<Vec<_>>(),
    )
}

fn joined(names: &[String]) -> String {
    match names {
        [] => "-".to_owned(),
        names => names.join(", "),
    }
}
