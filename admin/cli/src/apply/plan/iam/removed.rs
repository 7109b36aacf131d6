//! Handles IAM entities that an earlier run applied and that are no longer in the file. Each run
//! reports them.
//!
//! `--prune` deletes the entities that have credentials. It deletes no group or policy, because
//! their Deny statements may still apply to other users. It deletes no account, because an account
//! may own buckets.
//!
//! Several files can describe one store. A file therefore prunes only the entities that it has
//! applied, and needs `--yes` for an entity that another file has applied too.
//!
//! A *note* is an entry in the server's record of what `apply` has set. An entity's note is named
//! `iam/ACCOUNT/KIND/NAME`, and holds the entity's id.

use std::collections::BTreeSet;
use std::path::Path;

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::iam::changes::IamRequest;

use super::{Cluster, ClusterFile, Notes, Plan, PlanOptions, Stage, describe, note_name};

/// Returns whether `--prune` can delete the entity that `note` refers to.
pub(super) fn is_prunable(note: &str) -> bool {
    matches!(
        note.split('/').nth(2),
        Some("user" | "role" | "oidc-provider" | "ldap")
    )
}

/// Returns the name of the note that lists the last two files to apply an entity, one path per
/// line.
fn file_note(note: &str) -> String {
    format!("{note}/file")
}

/// Returns the paths of the files that applied an entity, the latest first.
fn origins<'a>(cluster: &'a Cluster, note: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let paths = cluster.applied.get(&file_note(note));
    paths.into_iter().flat_map(|it| it.lines())
}

pub(super) fn note_file(file: &ClusterFile, cluster: &Cluster, note: &str, notes: &mut Notes) {
    let other = origins(cluster, note).find(|it| *it != file.path);
    let paths = Vec::from_iter([file.path.as_str()].into_iter().chain(other));
    notes.insert(file_note(note), paths.join("\n"));
}

pub(super) fn plan(file: &ClusterFile, cluster: &Cluster, options: PlanOptions, plan: &mut Plan) {
    // Compare by id, because the file can name one account in several ways.
    let named = file.iam_names();
    let named = named.filter_map(|(kind, account, name)| {
        cluster.entity(&note_name(kind, account, name.get_ref()))
    });
    let mut seen: BTreeSet<&str> = named.map(|it| it.id.as_str()).collect();
    for (note, applied_id) in &cluster.applied {
        let ["iam", account, kind, _] = note.split('/').collect::<Vec<_>>()[..] else {
            continue;
        };
        let what = describe(note);
        if cluster.iam.is_none() {
            let reason = "it is no longer in the file, and whether it still exists could not be read; apply the file with a key that may list it";
            plan.leave_unchanged(what, reason);
            continue;
        }
        let Some(entity) = cluster.entity(note).filter(|it| seen.insert(&it.id)) else {
            continue;
        };
        let name = entity.name.clone();
        let request = match kind {
            "user" => IamRequest::DeleteUser { name },
            "role" => IamRequest::DeleteRole { name },
            "oidc-provider" => IamRequest::DeleteOidcProvider { name },
            "ldap" => IamRequest::DeleteLdap,
            _ => {
                let reason =
                    format!("{KEEPS_RIGHTS}; delete it with `holdfast admin iam {kind} delete`");
                plan.leave_unchanged(what, reason);
                continue;
            }
        };
        let is_same_entity = |it: &&String| cluster.entity(it).is_some_and(|it| it.id == entity.id);
        let notes = cluster.applied.keys().filter(is_same_entity);
        let mut origins = Vec::from_iter(notes.flat_map(|it| origins(cluster, it)));
        origins.dedup();
        let has_same_name = |it| Path::new(it).file_name() == Path::new(&file.path).file_name();
        let other = origins.iter().find(|it| **it != file.path);
        if let Some(other) = other.filter(|_| !origins.iter().any(has_same_name)) {
            let reason = format!(
                "it was applied from {other}, and keeps its rights; prune it with that file, or delete it with `holdfast admin iam {kind} delete`"
            );
            plan.leave_unchanged(what, reason);
            continue;
        }
        // The entity was also applied from another path, or has been recreated with another id. The
        // other path may be this same file before it was moved, so `--yes` can override this. Notes
        // written by releases up to 0.23.0 have neither an id nor a path, and count as another
        // origin too.
        let has_other_origin = *applied_id != entity.id || origins != [file.path.as_str()];
        // If the file has no entity of this kind left, the file itself may have been replaced by an
        // unrelated one.
        let is_last_of_kind = file.iam_names().all(|it| it.0 != kind);
        let needs_yes = has_other_origin || is_last_of_kind;
        if !options.prune || (needs_yes && !options.override_manual) {
            let yes = if needs_yes { " --yes" } else { "" };
            let other_file_clause =
                other.map_or_else(String::new, |it| format!(", and {it} has applied it"));
            plan.leave_unchanged(
                what,
                format!("{KEEPS_RIGHTS}{other_file_clause}; delete it with --prune{yes}"),
            );
            continue;
        }
        let account = Some(account).filter(|it| !it.is_empty());
        let in_account = account.map(|it| format!(" in account {it}"));
        let description = format!("{request}{}", in_account.unwrap_or_default());
        let call = api::ChangeIam::new().account(account).with(&request);
        plan.add_change(Stage::Prune, description, call);
    }
}

const KEEPS_RIGHTS: &str = "it is no longer in the file, but keeps its rights";
