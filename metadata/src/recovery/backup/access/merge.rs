//! Narrows the access in a backup to that of a newer state, and describes the access that could not
//! be checked.
//!
//! A restore uses this so that it undoes no later revocation. It works on four states of the IAM
//! and bucket rows:
//!
//! - `old` is the backup.
//! - `new` is a newer state. Its Denies and disabled keys are carried over.
//! - `grants` limits what stays allowed. It is normally the same as `new`. If `new` was rolled
//!   back, a permission that it lacks may only be lost, so the caller passes `old` as `grants`.
//! - `restored` begins as a copy of `old`, and is the result.

use std::collections::BTreeSet;

use holdfast_identity::{
    AccessPolicy, AccountId, Acl, ObjectOwnership, PolicyKind, PublicAccessBlock, builtin,
    without_grants_to,
};
use serde_json::{Value, json};

use super::state::{
    ATTACHMENTS, AccessState, BUCKETS, DOCUMENTS, ENTITIES, GRANTS, INLINE, KEYS, MEMBERS, Row,
    SETTINGS, text,
};
use super::statements::{self, in_both, is_covered, is_deny, narrowed, normalized};
use crate::buckets::mode::ROUTES;
use crate::identity::AUDIT_LOG_SETTING;
use crate::identity::access::bucket::{ACL, BLOCK, OWNERSHIP, POLICY, Settings, WEBSITE};
use crate::identity::access::object_acl::common_acl;
use crate::identity::access::object_tags::TagTests;
use crate::identity::rule_authors::FORMER_AUTHOR;
use crate::recovery::image::Cell;

/// Name of the inline policy that holds statements with no other place in the restored state.
const KEPT_POLICY: &str = "kept-by-restore";

/// Reduces `restored` to what both `old` and `grants` allow, and adds the Denies and disabled keys
/// of `new`. Adds a line to `kept_restrictions` for each change.
pub(super) fn narrow(
    restored: &mut AccessState,
    old: &AccessState,
    grants: &AccessState,
    new: &AccessState,
    kept_restrictions: &mut BTreeSet<String>,
) {
    let mut merge = Merge {
        restored,
        old,
        grants,
        new,
        kept_restrictions,
        has_tag_conditions: has_tag_conditions(old) || has_tag_conditions(new),
    };
    merge.narrow_access_keys();
    merge.narrow_entities();
    merge.narrow_relations();
    merge.narrow_identity_policies();
    merge.narrow_providers();
    merge.add_kept_policies();
    merge.narrow_account_grants();
    merge.narrow_buckets();
    merge.revoke_former_names();
}

struct Merge<'a> {
    restored: &'a mut AccessState,
    old: &'a AccessState,
    grants: &'a AccessState,
    new: &'a AccessState,
    kept_restrictions: &'a mut BTreeSet<String>,
    /// Whether a policy depends on the tags of users, roles or buckets.
    has_tag_conditions: bool,
}

impl Merge<'_> {
    fn report_change(&mut self, subject: &str, change: &str) {
        self.kept_restrictions.insert(format!("{subject} {change}"));
    }

    /// Removes the access keys that were deleted since the backup, and carries later restrictions
    /// over to the others.
    fn narrow_access_keys(&mut self) {
        let old = self.old;
        for (id, key) in old.rows(KEYS).iter().filter(|it| !it.1.is_root_key()) {
            // A key that was recreated with the same id has a different secret.
            let is_same = |it: &&Row| it.cell("created_ms") == key.cell("created_ms");
            let later = self.new.rows(KEYS).get(id).filter(is_same);
            let user = [key.cell("user_id")];
            let has_user =
                user == [Cell::Null] || self.grants.rows(ENTITIES).contains_key(&user[..]);
            if !has_user || self.grants.rows(KEYS).get(id).filter(is_same).is_none() {
                self.restored.rows_mut(KEYS).remove(id);
                self.report_change(&key_name(old, key), "stays deleted");
            } else if key.is_enabled_key() && later.is_some_and(|it| !it.is_enabled_key()) {
                let mut disabled = key.clone();
                disabled.set("status", "inactive");
                self.restored.rows_mut(KEYS).insert(id.clone(), disabled);
                self.report_change(&key_name(old, key), "stays disabled");
            }
        }
    }

    /// Removes the IAM entities that were deleted since the backup, and gives the others their
    /// later names.
    fn narrow_entities(&mut self) {
        let old = self.old;
        for (id, entity) in old.rows(ENTITIES) {
            let name = entity_name(old, &id[0]);
            let Some(later) = self.grants.rows(ENTITIES).get(id) else {
                self.restored.rows_mut(ENTITIES).remove(id);
                self.report_change(&name, "stays deleted");
                continue;
            };
            let (mut row, mut detail) = (entity.clone(), entity.json("detail"));
            // Later policies refer to the entity by these fields.
            for field in ["name", "path", "tags"] {
                let value = &later.json("detail")[field];
                if detail[field] != *value && (field != "tags" || self.has_tag_conditions) {
                    detail[field] = value.clone();
                    row.set("folded_name", later.text("folded_name"));
                    row.set("path", later.text("path"));
                    self.report_change(&name, &format!("keeps its later {field}"));
                }
            }
            if entity.text("kind") == "role" {
                let trust = |state: &AccessState| {
                    let detail = state.rows(ENTITIES).get(id).map(|it| it.json("detail"));
                    statements::statements_of(
                        detail.unwrap_or_default()["trust"].as_str().unwrap_or(""),
                    )
                };
                let subject = format!("the trust policy of {name}");
                if let Some(document) = self.document(&subject, PolicyKind::Trust, trust) {
                    let deny_all = json!({"Effect": "Deny", "Principal": "*", "Action": "sts:*"});
                    detail["trust"] = document
                        .unwrap_or_else(|| statements::document(&[deny_all]))
                        .into();
                }
            }
            if detail != entity.json("detail") {
                row.set("detail", detail.to_string());
                self.restored.rows_mut(ENTITIES).insert(id.clone(), row);
            }
        }
    }

    /// Removes the group memberships, policy attachments and inline policies that were removed
    /// since the backup, or whose user, group, role or policy was removed.
    fn narrow_relations(&mut self) {
        let old = self.old;
        for table in [MEMBERS, ATTACHMENTS, INLINE, DOCUMENTS] {
            for (key, row) in old.rows(table) {
                let has_holder = self.restored.rows(ENTITIES).contains_key(&key[..1]);
                let is_granted = self.grants.rows(table).contains_key(key);
                let (is_retained, change) = match table {
                    MEMBERS => (
                        is_granted && self.restored.rows(ENTITIES).contains_key(&key[1..]),
                        format!("stays out of {}", entity_name(old, &key[1])),
                    ),
                    INLINE => (
                        is_granted,
                        format!("stays without its policy {}", row.text("name")),
                    ),
                    ATTACHMENTS => {
                        let arn = row.text("policy_arn");
                        let exists = attached_statements(self.restored, arn).is_some();
                        (is_granted && exists, format!("stays without {arn}"))
                    }
                    _ => (true, String::new()),
                };
                if !(is_retained && has_holder) {
                    self.restored.rows_mut(table).remove(key);
                }
                if has_holder && !is_retained {
                    self.report_change(&entity_name(old, &key[0]), &change);
                }
            }
        }
    }

    /// Narrows the policy that `read` extracts from a state. Returns `None` if it needs no change,
    /// and `Some(None)` if no statement is left.
    fn document(
        &mut self,
        subject: &str,
        kind: PolicyKind,
        read: impl Fn(&AccessState) -> Vec<Value>,
    ) -> Option<Option<String>> {
        let old = read(self.old);
        let result = narrowed(&old, &read(self.grants), &read(self.new));
        if result == old {
            return None;
        }
        if !old.iter().all(|it| result.contains(it)) {
            self.report_change(subject, "allows no more than it did last");
        }
        if result.iter().any(|it| is_deny(it) && !old.contains(it)) {
            self.report_change(subject, "keeps its later Denies");
        }
        Some((!result.is_empty()).then(|| self.validated_document(subject, kind, &result)))
    }

    /// Returns the policy document with the statements `result`, and reports it if it is invalid.
    fn validated_document(&mut self, subject: &str, kind: PolicyKind, result: &[Value]) -> String {
        let document = statements::document(result);
        if let Err(error) = AccessPolicy::parse(&document, kind) {
            self.report_change(
                subject,
                &format!("denies everything until you replace it: {error}"),
            );
        }
        document
    }

    /// Narrows the inline and managed policies.
    fn narrow_identity_policies(&mut self) {
        for (key, mut row) in self.restored.rows(INLINE).clone() {
            let subject = format!(
                "the policy {} of {}",
                row.text("name"),
                entity_name(self.old, &key[0])
            );
            let read = |state: &AccessState| statements_in(state.rows(INLINE).get(&key));
            match self.document(&subject, PolicyKind::Identity, read) {
                None => {}
                Some(None) => drop(self.restored.rows_mut(INLINE).remove(&key)),
                Some(Some(document)) => {
                    row.set("document", document);
                    self.restored.rows_mut(INLINE).insert(key, row);
                }
            }
        }
        for (id, policy) in self.restored.rows(ENTITIES).clone() {
            let read = |state: &AccessState| managed_statements(state, &id[0]);
            if policy.text("kind") == "policy"
                && let Some(document) =
                    self.document(&entity_name(self.old, &id[0]), PolicyKind::Identity, read)
                && let Some(row) =
                    (self.restored.rows_mut(DOCUMENTS)).get_mut(&version_key(&policy))
            {
                // A policy needs at least one statement. The placeholder allows only an action that
                // every caller may use anyway.
                let placeholder =
                    json!({"Effect": "Allow", "Action": "sts:GetCallerIdentity", "Resource": "*"});
                row.set(
                    "document",
                    document.unwrap_or_else(|| statements::document(&[placeholder])),
                );
            }
        }
    }

    /// Gives each provider its later settings, with only the audiences and group policies that
    /// both states have.
    fn narrow_providers(&mut self) {
        for (id, mut row) in self.restored.rows(ENTITIES).clone() {
            if row.text("kind") != "oidc-provider" {
                continue;
            }
            let mut detail = row.json("detail");
            let (old, later) = (
                &detail["settings"],
                &self.grants.rows(ENTITIES)[&id].json("detail")["settings"],
            );
            let has_policy = |group: &str, arn: &Value| {
                let arns = old["groups"][group].as_array();
                arns.is_some_and(|it| it.contains(arn))
                    && attached_statements(self.restored, arn.as_str().unwrap_or("")).is_some()
            };
            let (mut settings, mut lacks_deny) = (later.clone(), false);
            settings["audiences"] =
                in_both(&old["audiences"], &later["audiences"]).unwrap_or(json!([]));
            for (group, arns) in settings["groups"].as_object_mut().into_iter().flatten() {
                let Some(arns) = arns.as_array_mut() else {
                    continue;
                };
                for arn in arns.extract_if(.., |it| !has_policy(group, it)) {
                    let policy = attached_statements(self.new, arn.as_str().unwrap_or(""));
                    lacks_deny |= policy.iter().flatten().any(is_deny);
                }
            }
            // A person who signs in through the provider gets permissions only from its groups. A
            // later Deny that the restored state lacks can't be stored anywhere else for that
            // person, so all groups are removed in that case.
            if let Some(groups) = settings["groups"].as_object_mut() {
                groups.retain(|group, arns| {
                    !lacks_deny && (*arns != json!([]) || old["groups"][group] == *arns)
                });
            }
            // A directory's later servers and bind password are the ones that work.
            let directory = self.grants.rows(ENTITIES)[&id].json("detail")["directory"].clone();
            if settings != *old || directory != detail["directory"] {
                let change = match lacks_deny {
                    true => "has no groups, because one got a policy with a Deny: map them again",
                    false => "keeps its later settings, without later audiences and groups",
                };
                self.report_change(&entity_name(self.old, &id[0]), change);
                detail["settings"] = settings;
                if !directory.is_null() {
                    detail["directory"] = directory;
                }
                row.set("detail", detail.to_string());
                self.restored.rows_mut(ENTITIES).insert(id, row);
            }
        }
    }

    /// Gives each user, group and role an inline policy with the statements that it would otherwise
    /// lose. In the newer state, the entity got these statements from policies or groups that the
    /// restored state lacks. The inline policy has the entity's Denies, and the permissions that it
    /// has in both states. Groups come first, because their members inherit from them.
    fn add_kept_policies(&mut self) {
        for kind in ["group", "user", "role"] {
            for (id, entity) in self.old.rows(ENTITIES) {
                if entity.text("kind") != kind || !self.restored.rows(ENTITIES).contains_key(id) {
                    continue;
                }
                let [old, grants, new, present] =
                    [self.old, self.grants, self.new, &*self.restored]
                        .map(|it| effective_statements(it, &id[0]));
                let mut missing: Vec<Value> = Vec::new();
                for statement in narrowed(&old, &grants, &new) {
                    if !is_covered(&statement, &present) && !is_covered(&statement, &missing) {
                        missing.push(normalized(&statement).into());
                    }
                }
                if missing.is_empty() {
                    continue;
                }
                let (name, key) = (
                    entity_name(self.old, &id[0]),
                    vec![id[0].clone(), text(KEPT_POLICY)],
                );
                let description = if missing.iter().any(is_deny) {
                    "Denies"
                } else {
                    "remaining rights"
                };
                self.report_change(
                    &name,
                    &format!("keeps its {description} in the inline policy {KEPT_POLICY}"),
                );
                missing.extend(statements_in(self.restored.rows(INLINE).get(&key)));
                let mut row = Row::default();
                row.set("holder_id", entity.text("entity_id"));
                row.set("folded_name", KEPT_POLICY);
                row.set("name", KEPT_POLICY);
                let subject = format!("the policy {KEPT_POLICY} of {name}");
                row.set(
                    "document",
                    self.validated_document(&subject, PolicyKind::Identity, &missing),
                );
                self.restored.rows_mut(INLINE).insert(key, row);
            }
        }
    }

    /// Removes the grants of webhooks and remote buckets that were withdrawn since the backup.
    fn narrow_account_grants(&mut self) {
        let old = self.old;
        for (key, row) in old.rows(GRANTS) {
            if !self.grants.rows(GRANTS).contains_key(key) {
                self.restored.rows_mut(GRANTS).remove(key);
                self.report_change(&grant_name(row), "stays withdrawn");
            }
        }
    }

    /// Narrows the policy and settings of each bucket that exists in both states.
    fn narrow_buckets(&mut self) {
        let old = self.old;
        for (id, bucket) in old.rows(BUCKETS) {
            if !has_bucket(self.new, id, bucket) {
                continue;
            }
            let name = format!("bucket {}", bucket.text("name"));
            if let Some(encryption) = later_encryption(bucket, &self.new.rows(BUCKETS)[id]) {
                let mut row = bucket.clone();
                row.set("encryption", encryption);
                self.restored.rows_mut(BUCKETS).insert(id.clone(), row);
                self.report_change(&name, "keeps its later default encryption");
            }
            if let Some(later) = self.grants.rows(BUCKETS).get(id)
                && later.text("owner_id") != bucket.text("owner_id")
                && let Some(row) = self.restored.rows_mut(BUCKETS).get_mut(id)
            {
                row.set("owner_id", later.text("owner_id"));
                let change = "keeps its later owner, or goes to the first account if the backup lacks that owner";
                self.report_change(&name, change);
                // `Revocations` removes them together with the change of the owner.
                let has_routes = bucket.number("history_flags").cast_unsigned() & ROUTES != 0;
                if has_routes || bucket.number("notification") != 0 {
                    let change =
                        "stays without the event and replication rules of its former owner";
                    self.report_change(&name, change);
                }
            }
            let id = &id[0];
            let read = |state: &AccessState| {
                statements::statements_of(settings(state, id).0.get(POLICY).map_or("", |it| it))
            };
            if let Some(policy) =
                self.document(&format!("the policy of {name}"), PolicyKind::Bucket, read)
            {
                self.set(id, POLICY, policy);
            }
            let (before, later) = (settings(old, id), settings(self.grants, id));
            for (setting, value, change) in bucket_changes(&before, &later, self.has_tag_conditions)
            {
                self.set(id, setting, value);
                self.report_change(&name, change);
            }
            // Keep two kinds of later settings. A `FORMER_AUTHOR` setting applies to a rule whose
            // author was deleted. It stops that rule from sending objects to which the author had
            // no access. `AUDIT_LOG_SETTING` protects a bucket that holds the audit log.
            for (setting, value) in settings(self.new, id).0 {
                if setting.starts_with(FORMER_AUTHOR) || setting == AUDIT_LOG_SETTING {
                    self.set(id, &setting, Some(value));
                }
            }
        }
    }

    /// Removes from bucket policies the grants to the former names of users and roles that stay
    /// deleted or renamed. This includes the policies of buckets that the restore brings back.
    fn revoke_former_names(&mut self) {
        for (id, entity) in self.old.rows(ENTITIES) {
            let (kind, name) = (entity.text("kind"), entity.text("folded_name"));
            let present = self.restored.rows(ENTITIES).get(id);
            if !["user", "role"].contains(&kind)
                || present.is_some_and(|it| it.text("folded_name") == name)
            {
                continue;
            }
            let former = format!("arn:aws:iam::{}:{kind}/{name}", entity.text("account_id"));
            let settings = self.restored.rows_mut(SETTINGS).values_mut();
            for row in settings.filter(|it| it.text("name") == POLICY) {
                if let Some(edited) = without_grants_to(row.text("value"), &former) {
                    row.set("value", edited);
                }
            }
        }
    }

    fn set(&mut self, bucket: &Cell, name: &str, value: Option<String>) {
        let (rows, key) = (
            self.restored.rows_mut(SETTINGS),
            vec![bucket.clone(), text(name)],
        );
        rows.remove(&key);
        if let Some(value) = value {
            let cells = [
                ("bucket_id", bucket.clone()),
                ("name", text(name)),
                ("value", text(value)),
            ];
            rows.insert(key, Row(cells.map(|it| (it.0.to_owned(), it.1)).into()));
        }
    }
}

/// Returns a bucket's `later` default encryption if it is stronger or uses another KMS key. KMS
/// keys are not stored in the metadata, so the later key is still available after a restore.
fn later_encryption(old: &Row, later: &Row) -> Option<String> {
    let (old, mut later) = (old.json("encryption"), later.json("encryption"));
    let encrypts = |it: &Value| it["by_default"] == true || it["kms"].is_object();
    let has_other_key = later["kms"].is_object() && later["kms"] != old["kms"];
    let is_kept = has_other_key || encrypts(&later) && !encrypts(&old);
    if is_kept && old["blocked"] == "CustomerKeys" {
        later["blocked"] = old["blocked"].clone();
    }
    is_kept.then(|| later.to_string())
}

/// Returns the bucket settings, other than the policy, that were restricted since the backup. Each
/// entry has the setting's name, its new value and a description.
fn bucket_changes(
    old: &Settings,
    later: &Settings,
    has_tag_conditions: bool,
) -> Vec<(&'static str, Option<String>, &'static str)> {
    let mut changes = Vec::new();
    let acl = |it: &Settings| serde_json::from_str::<Acl>(it.0.get(ACL)?).ok();
    if let Some(before) = acl(old) {
        let common = acl(later).map(|it| common_acl(&before, &it));
        if common.as_ref() != Some(&before) {
            changes.push((
                ACL,
                common.map(|it| json!(it).to_string()),
                "keeps its narrower ACL",
            ));
        }
    }
    let has_acls = |it: &Settings| {
        (it.ownership()).is_ok_and(|it| it.in_force != ObjectOwnership::BucketOwnerEnforced)
    };
    if has_acls(old) && !has_acls(later) {
        changes.push((OWNERSHIP, None, "keeps its ACLs disabled"));
    }
    let [old_block, later_block] =
        [old, later].map(|it| it.block().map_or(PublicAccessBlock::ALL, |it| it.in_force));
    let block = PublicAccessBlock {
        block_public_acls: old_block.block_public_acls || later_block.block_public_acls,
        ignore_public_acls: old_block.ignore_public_acls || later_block.ignore_public_acls,
        block_public_policy: old_block.block_public_policy || later_block.block_public_policy,
        restrict_public_buckets: old_block.restrict_public_buckets
            || later_block.restrict_public_buckets,
    };
    if block != old_block {
        let stored = (block != PublicAccessBlock::ALL).then(|| json!(block).to_string());
        changes.push((BLOCK, stored, "keeps its public access block"));
    }
    if old.0.contains_key(WEBSITE) && !later.0.contains_key(WEBSITE) {
        changes.push((WEBSITE, None, "stays without its website"));
    }
    if has_tag_conditions && old.0.get("tags") != later.0.get("tags") {
        changes.push(("tags", later.0.get("tags").cloned(), "keeps its later tags"));
    }
    changes
}

/// Lists the access to the `restored` store that the `newer` state does not have. The server's root
/// key and object ACLs are not included.
pub(super) fn unverified_access(
    restored: &AccessState,
    newer: Option<&AccessState>,
) -> BTreeSet<String> {
    let rows_not_in_newer = |table| {
        let rows = restored.rows(table).iter();
        rows.filter(move |it| newer.is_none_or(|newer| !newer.rows(table).contains_key(it.0)))
    };
    let enabled_keys =
        rows_not_in_newer(KEYS).filter(|it| it.1.is_enabled_key() && !it.1.is_root_key());
    let mut lines = BTreeSet::from_iter(enabled_keys.map(|it| key_name(restored, it.1)));
    for (id, entity) in rows_not_in_newer(ENTITIES) {
        if ["role", "oidc-provider"].contains(&entity.text("kind")) {
            lines.insert(entity_name(restored, &id[0]));
        }
    }
    lines.extend(rows_not_in_newer(GRANTS).map(|it| grant_name(it.1)));
    for (_, setting) in rows_not_in_newer(SETTINGS) {
        let (name, value) = (
            bucket_name(restored, setting.number("bucket_id")),
            setting.text("value"),
        );
        let is_public =
            || AccessPolicy::parse(value, PolicyKind::Bucket).is_ok_and(|it| it.is_public());
        lines.extend(match setting.text("name") {
            POLICY if is_public() => Some(format!("{name}, to the public by its policy")),
            POLICY if !statements::statements_of(value).iter().all(is_deny) => {
                Some(format!("{name}, by its policy"))
            }
            ACL => Some(format!("{name}, by its ACL")),
            _ => None,
        });
    }
    lines
}

/// Whether `state` has this bucket, and not a later one with the same id.
pub(super) fn has_bucket(state: &AccessState, id: &[Cell], bucket: &Row) -> bool {
    let found = state.rows(BUCKETS).get(id);
    found.is_some_and(|it| it.cell("created_ms") == bucket.cell("created_ms"))
}

fn settings(state: &AccessState, bucket: &Cell) -> Settings {
    let rows = state.rows_of(SETTINGS, bucket).into_iter();
    Settings(
        rows.map(|it| (it.text("name").to_owned(), it.text("value").to_owned()))
            .collect(),
    )
}

fn statements_in(row: Option<&Row>) -> Vec<Value> {
    statements::statements_of(row.map_or("", |it| it.text("document")))
}

fn version_key(policy: &Row) -> Vec<Cell> {
    vec![policy.cell("entity_id"), policy.cell("default_version")]
}

/// Returns the statements of the default version of the managed policy `id`.
fn managed_statements(state: &AccessState, id: &Cell) -> Vec<Value> {
    let policy = state.rows_of(ENTITIES, id).pop();
    statements_in(policy.and_then(|it| state.rows(DOCUMENTS).get(&version_key(it))))
}

/// Returns the statements of a built-in or managed policy, or `None` if it does not exist.
fn attached_statements(state: &AccessState, arn: &str) -> Option<Vec<Value>> {
    if let Some(policy) = builtin::find(arn) {
        return Some(statements::statements_of(policy.text));
    }
    let id = state.policies.get(arn)?;
    let exists = !state.rows_of(ENTITIES, id).is_empty();
    exists.then(|| managed_statements(state, id))
}

/// Returns all statements that apply to a user, group or role.
fn effective_statements(state: &AccessState, holder: &Cell) -> Vec<Value> {
    let rows = |table| state.rows_of(table, holder).into_iter();
    let inline = rows(INLINE).flat_map(|it| statements_in(Some(it)));
    let policies =
        rows(ATTACHMENTS).filter_map(|it| attached_statements(state, it.text("policy_arn")));
    let groups = rows(MEMBERS).flat_map(|it| effective_statements(state, &it.cell("group_id")));
    inline.chain(policies.flatten()).chain(groups).collect()
}

/// Returns all stored texts that may contain an access policy.
fn policy_texts(state: &AccessState) -> impl Iterator<Item = &str> {
    let columns = [
        (INLINE, "document"),
        (DOCUMENTS, "document"),
        (ENTITIES, "detail"),
        (KEYS, "key_limit"),
        (KEYS, "policy"),
        (SETTINGS, "value"),
    ];
    (columns.into_iter())
        .flat_map(move |(table, column)| state.rows(table).values().map(move |it| it.text(column)))
}

/// Whether any policy has a condition on the tags of principals, resources or buckets.
fn has_tag_conditions(state: &AccessState) -> bool {
    let mut texts = policy_texts(state).map(str::to_ascii_lowercase);
    texts.any(|text| {
        ["principaltag", "resourcetag", "buckettag"]
            .iter()
            .any(|it| text.contains(it))
    })
}

pub(super) fn object_tag_tests(states: [&AccessState; 2]) -> TagTests {
    let mut tests = TagTests::default();
    for text in states.into_iter().flat_map(policy_texts) {
        tests.add(text);
    }
    tests
}

fn entity_name(state: &AccessState, id: &Cell) -> String {
    let entity = state
        .rows_of(ENTITIES, id)
        .pop()
        .cloned()
        .unwrap_or_default();
    let detail = entity.json("detail");
    let name = detail["name"].as_str().unwrap_or("?");
    let kind = match detail["directory"].is_null() {
        true => entity.text("kind"),
        false => "directory",
    };
    format!("{kind} {name}{}", account_suffix(&entity))
}

fn key_name(state: &AccessState, key: &Row) -> String {
    let name = key.text("access_key");
    match key.cell("user_id") {
        Cell::Null => format!("root key {name}{}", account_suffix(key)),
        user => format!("key {name} of {}", entity_name(state, &user)),
    }
}

fn grant_name(grant: &Row) -> String {
    let target = format!("{}/{}", grant.text("target"), grant.text("remote_bucket"));
    let (kind, account) = (grant.text("kind"), grant.text("account_id"));
    let target = target.trim_end_matches('/');
    format!("the grant of {kind} {target} to account {account}")
}

fn account_suffix(row: &Row) -> String {
    match row.text("account_id") {
        account if account.is_empty() || account == AccountId::FIRST.to_string() => String::new(),
        account => format!(" in account {account}"),
    }
}

pub(super) fn bucket_name(state: &AccessState, id: i64) -> String {
    let bucket = state.rows_of(BUCKETS, &Cell::Integer(id)).pop();
    format!("bucket {}", bucket.map_or("?", |it| it.text("name")))
}
