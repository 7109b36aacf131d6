//! Plans changes to accounts, users, groups, roles, providers and IAM policies. `removed` handles
//! the entities that are no longer in the file.
//!
//! Each membership, attachment and inline policy is a separate setting, because each is changed by
//! a separate request. A run that is interrupted between two requests is then not mistaken for a
//! manual change.
//!
//! A *holder* is a user, group or role: an entity that holds policies. A *note* is the server's
//! record of the value that `apply` last set, such as `bucket/films/policy`. It lets `apply` detect
//! manual changes.

mod differences;
mod ldap;
mod removed;
mod roles;

use std::collections::BTreeMap;

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::iam::changes::{HolderName, IamRequest};
use holdfast_admin_api::iam::entities::EntityView;
use holdfast_identity::arn::provider_name;
use holdfast_identity::builtin;

pub(in crate::apply) use self::ldap::directory_note;
use super::{Cluster, Effect, Notes, Plan, PlanOptions, Setting, Stage, change, digest};
use crate::apply::file::{ClusterFile, HolderEntry};

pub(super) const PRESENT: &str = "present";
pub(super) const ABSENT: &str = "absent";

/// Returns the name of an entity's note, which is also its key in [`Cluster::iam`]. Without
/// `account`, the entity is in the built-in first account, and that part of the name is empty.
pub(in crate::apply) fn note_name(kind: &str, account: Option<&str>, name: &str) -> String {
    // Only the name of a provider can contain slashes.
    let name = provider_name(name).replace('/', "|");
    format!("iam/{}/{kind}/{name}", account.unwrap_or_default()).to_lowercase()
}

/// Returns the entity's part of a note name, without the suffix that names a setting.
pub(super) fn entity_of(note: &str) -> &str {
    note.match_indices('/')
        .nth(3)
        .map_or(note, |(end, _)| &note[..end])
}

pub(super) fn is_named(file: &ClusterFile, note: &str) -> bool {
    let mut names = file.iam_names();
    names.any(|(kind, account, name)| note_name(kind, account, name.get_ref()) == entity_of(note))
}

/// An IAM entity as the file describes it.
struct DesiredEntity {
    note: String,
    account: Option<String>,
    create: IamRequest,
    /// The entity's settings, each with the request that applies the file's value.
    settings: Vec<(Setting, Option<IamRequest>)>,
}

pub(super) fn plan(file: &ClusterFile, cluster: &Cluster, options: PlanOptions, plan: &mut Plan) {
    for entry in wanted(file, cluster) {
        let in_account = entry
            .account
            .as_ref()
            .map(|it| format!(" in account {it}"))
            .unwrap_or_default();
        let planned = |stage, request: &IamRequest| {
            let call = api::ChangeIam::new()
                .account(entry.account.as_ref())
                .with(request);
            let mut change = change(stage, format!("{request}{in_account}"), call);
            change.add_differences(differences::of(request, cluster.entity(&entry.note)));
            if cluster.outdated_passwords.contains(&entry.note) {
                change.add_differences([differences::bind_password()]);
            }
            change
        };
        let what = describe(&entry.note);
        if cluster.entity(&entry.note).is_none() {
            if cluster.was_applied(&entry.note) && !options.override_manual {
                plan.keep_manual_change(what, "it was deleted by hand");
                continue;
            }
            // This is no error: an exported file has no secrets, and applying it to another store
            // must succeed.
            if let IamRequest::PutLdap {
                settings,
                bind_password: None,
            } = &entry.create
                && settings.bind_dn.is_some()
            {
                plan.leave_unchanged(what, "a new directory needs `bind_password_file`");
                continue;
            }
            let create = plan
                .changes
                .push_mut(planned(Stage::Identity, &entry.create));
            if let IamRequest::CreateAccount { name, .. } = &entry.create {
                create.with_effect(Effect::Account(name.clone())).stage = Stage::Account;
            }
        }
        for (setting, request) in &entry.settings {
            let Some(request) = request.as_ref().filter(|_| !setting.matches_file()) else {
                continue;
            };
            if setting.may_change(cluster, options) {
                // Removals come last, so that there is no gap when one Deny replaces another.
                let stage = if setting.wanted() == ABSENT {
                    Stage::Revoke
                } else {
                    Stage::Grant
                };
                plan.changes.push(planned(stage, request));
            } else {
                let reason = format!("it was changed by hand, and the file would {request}");
                plan.keep_manual_change(what.clone(), &reason);
            }
        }
    }
    removed::plan(file, cluster, options, plan);
}

/// Cancels all changes if an account's id in the file is not its id in the store. The file's
/// policies would then grant rights to another account than their author meant.
pub(super) fn check_account_ids(file: &ClusterFile, cluster: &Cluster, plan: &mut Plan) {
    let entities = cluster.iam.iter().flatten();
    let accounts = entities.filter(|it| it.0.starts_with("iam//account/"));
    for (_, account) in accounts {
        for (entry, id) in file.account.iter().filter_map(|it| Some((it, it.id()?))) {
            let name = entry.name.get_ref();
            if (account.id == id) != account.name.eq_ignore_ascii_case(name) {
                let reason = format!(
                    "the file gives it the id {id}, but account {} has the id {}, and an id can't be \
                     changed. Nothing is applied until you correct `id` and the policies that name it",
                    account.name, account.id
                );
                plan.add_problem(format!("account {name}"), reason);
                plan.changes.clear();
            }
        }
    }
}

pub(super) fn note(file: &ClusterFile, cluster: &Cluster, notes: &mut Notes) {
    for entry in wanted(file, cluster) {
        if let Some(entity) = cluster.entity(&entry.note) {
            if removed::is_prunable(&entry.note) {
                removed::note_file(file, cluster, &entry.note, notes);
            }
            notes.insert(entry.note, entity.id.clone());
            for (setting, _) in entry.settings {
                setting.note(cluster, notes);
            }
        }
    }
}

fn describe(note: &str) -> String {
    let text = match note.split('/').collect::<Vec<_>>()[..] {
        [_, "", kind, name] => format!("IAM {kind} {name}"),
        [_, account, kind, name] => format!("IAM {kind} {name} in account {account}"),
        _ => note.to_owned(),
    };
    text.replace('|', "/")
}

fn wanted(file: &ClusterFile, cluster: &Cluster) -> Vec<DesiredEntity> {
    let mut all = Vec::new();
    for entry in &file.account {
        let name = entry.name.get_ref().clone();
        all.push(DesiredEntity {
            note: note_name("account", None, &name),
            account: None,
            create: IamRequest::CreateAccount {
                name,
                id: entry.id(),
                without_key: true,
            },
            settings: Vec::new(),
        });
    }
    for entry in &file.iam_policy {
        let (name, account) = (entry.name.get_ref().clone(), entry.account.as_deref());
        let (note, document) = (note_name("policy", account, &name), entry.document.clone());
        let stored = cluster.entity(&note).and_then(|it| it.document.as_deref());
        let setting = stored.map(|stored| {
            let setting = Setting {
                note: format!("{note}/document"),
                now: digest(stored),
                wanted: Some(digest(&document)),
                default_value: None,
                words: None,
            };
            let (policy, document) = (name.clone(), document.clone());
            (setting, Some(IamRequest::UpdatePolicy { policy, document }))
        });
        let create = IamRequest::CreatePolicy { name, document };
        all.push(DesiredEntity {
            note,
            account: entry.account.clone(),
            create,
            settings: setting.into_iter().collect(),
        });
    }
    all.extend(
        file.group
            .iter()
            .map(|it| holder(it, HolderName::Group, cluster)),
    );
    all.extend(
        file.user
            .iter()
            .map(|it| holder(it, HolderName::User, cluster)),
    );
    all.extend(
        file.oidc_provider
            .iter()
            .map(|it| roles::provider(it, cluster)),
    );
    all.extend(file.ldap.iter().map(|it| ldap::directory(it, cluster)));
    all.extend(file.role.iter().map(|it| roles::role(it, cluster)));
    all
}

/// An item of a list, such as one of a user's policies: the value to compare, and a request. For an
/// item in the file, the request adds it. For an item in the cluster, the request removes it.
pub(super) type Item = (String, IamRequest);

fn holder(entry: &HolderEntry, kind: fn(String) -> HolderName, cluster: &Cluster) -> DesiredEntity {
    let (name, account) = (entry.name.get_ref(), entry.account.as_deref());
    let holder = || kind(name.clone());
    let (note, create) = match holder() {
        HolderName::User(name) => (
            note_name("user", account, &name),
            IamRequest::CreateUser { name },
        ),
        HolderName::Group(name) => (
            note_name("group", account, &name),
            IamRequest::CreateGroup { name },
        ),
        HolderName::Role(name) => (
            note_name("role", account, &name),
            IamRequest::CreateRole {
                name,
                settings: Default::default(),
            },
        ),
    };
    let new = EntityView::default();
    let now = cluster.entity(&note).unwrap_or(&new);
    let present = |key: String, request| (key, (PRESENT.to_owned(), request));
    let mut settings = Vec::new();
    if let Some(groups) = &entry.groups {
        let add = |it: &String| IamRequest::AddMember {
            group: it.clone(),
            user: name.clone(),
        };
        let remove = |it: &String| IamRequest::RemoveMember {
            group: it.clone(),
            user: name.clone(),
        };
        let wanted = groups.iter().map(|it| present(it.to_lowercase(), add(it)));
        let found = now
            .groups
            .iter()
            .map(|it| present(it.to_lowercase(), remove(it)));
        settings.extend(compare(
            &format!("{note}/group/"),
            found.collect(),
            wanted.collect(),
            cluster,
        ));
    }
    if let Some(policies) = &entry.policies {
        let attach = |it: &String| IamRequest::Attach {
            holder: holder(),
            policy: builtin::find(it).map_or(it, |found| &found.arn).clone(),
        };
        let detach = |it: &String| IamRequest::Detach {
            holder: holder(),
            policy: it.clone(),
        };
        let wanted = policies
            .iter()
            .map(|it| present(policy_key(it), attach(it)));
        let found = now
            .policies
            .iter()
            .map(|it| present(policy_key(it), detach(it)));
        settings.extend(compare(
            &format!("{note}/policy/"),
            found.collect(),
            wanted.collect(),
            cluster,
        ));
    }
    if let Some(inline) = &entry.inline {
        let wanted = inline.iter().map(|(name, document)| {
            let put = IamRequest::PutInline {
                holder: holder(),
                name: name.clone(),
                document: document.clone(),
            };
            (name.to_lowercase(), (digest(document), put))
        });
        let found = now.inline.iter().map(|(name, document)| {
            let delete = IamRequest::DeleteInline {
                holder: holder(),
                name: name.clone(),
            };
            (name.to_lowercase(), (digest(document), delete))
        });
        settings.extend(compare(
            &format!("{note}/inline/"),
            found.collect(),
            wanted.collect(),
            cluster,
        ));
    }
    DesiredEntity {
        note,
        account: entry.account.clone(),
        create,
        settings,
    }
}

/// Normalizes the different ways to name a policy.
fn policy_key(policy: &str) -> String {
    match builtin::find(policy) {
        Some(found) => format!("aws:{}", found.name),
        None => policy.rsplit('/').next().unwrap_or(policy).to_lowercase(),
    }
}

/// Turns a list into settings: one for each item that is in the cluster (`found`), in the file
/// (`wanted`), or has a note that begins with `prefix`.
pub(super) fn compare(
    prefix: &str,
    mut found: BTreeMap<String, Item>,
    mut wanted: BTreeMap<String, Item>,
    cluster: &Cluster,
) -> Vec<(Setting, Option<IamRequest>)> {
    let notes_from_prefix = cluster.applied.range(prefix.to_owned()..);
    let recorded_keys =
        notes_from_prefix.map_while(|(note, _)| note.strip_prefix(prefix).map(str::to_owned));
    let mut keys: Vec<String> = found
        .keys()
        .chain(wanted.keys())
        .cloned()
        .chain(recorded_keys)
        .collect();
    keys.sort();
    keys.dedup();
    let setting = |key: String| {
        let ((now, remove), (wanted, add)) =
            (found.remove(&key).unzip(), wanted.remove(&key).unzip());
        let setting = Setting {
            note: format!("{prefix}{key}"),
            now: now.unwrap_or_else(|| ABSENT.to_owned()),
            wanted: Some(wanted.unwrap_or_else(|| ABSENT.to_owned())),
            default_value: Some(ABSENT.to_owned()),
            words: None,
        };
        (setting, add.or(remove))
    };
    keys.into_iter().map(setting).collect()
}
