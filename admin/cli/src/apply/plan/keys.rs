//! Plans changes to the access keys of users. Keys are added after the buckets are configured, so
//! that no client writes to a bucket before its settings apply.
//!
//! A *note* is the server's record of the value that `apply` last set, such as
//! `bucket/films/policy`. It lets `apply` detect manual changes.

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::iam::changes::{IamRequest, ImportedKey};

use super::iam::{ABSENT, Item, PRESENT, compare, note_name};
use super::{Cluster, Effect, Notes, Plan, PlanOptions, Setting, Stage};
use crate::apply::file::{ClusterFile, HolderEntry, KeyEntry};

/// IAM's limit on access keys per user.
const MAX_KEYS: usize = 2;

/// Plans the keys to add and delete. It runs after the users and buckets are planned.
pub(super) fn plan(file: &ClusterFile, cluster: &Cluster, options: PlanOptions, plan: &mut Plan) {
    for user in file.user.iter().filter(|it| it.keys.is_some()) {
        let what = format!("keys of user {}", user.name.get_ref());
        let note = user_note_name(user);
        if cluster.entity(&note).is_none() && cluster.was_applied(&note) && !options.override_manual
        {
            continue;
        }
        for key in user.keys.iter().flatten() {
            let id = &key.pair.access_key;
            if cluster.keys_with_other_secrets.contains(id) {
                let reason = format!(
                    "key {id} has another secret than its file, and a secret can't be changed: give the new secret a new access key"
                );
                plan.add_problem(what.clone(), reason);
            }
            if cluster.unusable_keys.contains(id) {
                plan.leave_unchanged(what.clone(), format!("key {id} is disabled or has expired"));
            }
        }
        let (mut added, mut removed) = (Vec::new(), Vec::new());
        for (setting, request) in settings(user, cluster) {
            match request.filter(|_| !setting.matches_file()) {
                None => {}
                Some(request) if !setting.may_change(cluster, options) => {
                    let reason = format!("they were changed by hand, and the file would {request}");
                    plan.keep_manual_change(what.clone(), &reason);
                }
                Some(request) if setting.wanted() == ABSENT => removed.push((setting, request)),
                Some(request) => added.push((setting, request)),
            }
        }
        // Keep the user's last old key until the user has one of the file's keys, so that the user
        // is never without a key. Only the next step is planned here, because `apply` plans again
        // after each step.
        let has_wanted_key = added.len() < user.keys.as_ref().map_or(0, Vec::len);
        let free_slots = MAX_KEYS.saturating_sub(cluster.keys.get(&note).map_or(0, |it| it.len()));
        let (stage, requests) = if added.is_empty() || (has_wanted_key && !removed.is_empty()) {
            (Stage::Revoke, removed)
        } else if free_slots == 0 && !removed.is_empty() {
            removed.truncate(1);
            (Stage::Key, removed)
        } else {
            added.truncate(free_slots.max(1));
            (Stage::Key, added)
        };
        for (setting, request) in requests {
            // A key's id may contain a slash, so it is not the last part of the note name.
            let access_key = setting.note[key_prefix(&note).len()..].to_owned();
            let call = api::ChangeIam::new().account(user.account.as_ref());
            plan.add_change(stage, request.to_string(), call.with(&request))
                .with_effect(Effect::Key {
                    user: note.clone(),
                    access_key,
                });
        }
    }
}

pub(super) fn note(file: &ClusterFile, cluster: &Cluster, notes: &mut Notes) {
    let listed = |it: &&HolderEntry| cluster.keys.contains_key(&user_note_name(it));
    for user in file.user.iter().filter(listed) {
        for (setting, _) in settings(user, cluster) {
            setting.note(cluster, notes);
        }
    }
}

pub(in crate::apply) fn user_note_name(user: &HolderEntry) -> String {
    note_name("user", user.account.as_deref(), user.name.get_ref())
}

fn key_prefix(user_note: &str) -> String {
    format!("{user_note}/key/")
}

fn settings(user: &HolderEntry, cluster: &Cluster) -> Vec<(Setting, Option<IamRequest>)> {
    let note = user_note_name(user);
    let import = |entry: &KeyEntry| -> (String, Item) {
        let key = ImportedKey {
            access_key: entry.pair.access_key.clone(),
            secret_key: entry.pair.secret_key.clone(),
            description: "from the cluster file".to_owned(),
            expires_ms: None,
            document: None,
            disabled: false,
        };
        let (id, user) = (key.access_key.clone(), user.name.get_ref().clone());
        (
            id,
            (PRESENT.to_owned(), IamRequest::ImportKey { user, key }),
        )
    };
    let delete = |id: &String| {
        let access_key = id.clone();
        (
            id.clone(),
            (PRESENT.to_owned(), IamRequest::DeleteKey { access_key }),
        )
    };
    let found = cluster.keys.get(&note).into_iter().flatten().map(delete);
    let wanted = user.keys.iter().flatten().map(import);
    compare(
        &key_prefix(&note),
        found.collect(),
        wanted.collect(),
        cluster,
    )
}
