//! Narrows the ACLs and tags of a backup's objects to those of a newer state of the metadata, so
//! that a restore does not expose an object that was made private since. Also finds objects that
//! would lose their encryption.
//!
//! A store can have more objects than fit in memory. The newer versions are therefore written to a
//! temporary SQLite database (the *spool*), and the backup is compared with it row by row. The
//! resulting changes are kept there until the restore applies them. The spool's column `protection`
//! holds a version's ACL and tags as JSON.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_identity::ObjectAccess;
use parking_lot::Mutex;
use rusqlite::{Connection, OptionalExtension as _, params};
use serde::{Deserialize, Serialize};

use super::merge::{bucket_name, has_bucket, object_tag_tests};
use super::source::{Source, VersionSink};
use super::state::{AccessState, BUCKETS, Row};
use crate::identity::access::object_acl::common_access;
use crate::identity::access::object_tags::TagTests;
use crate::model::Attributes;
use crate::recovery::backup::RestoreError;
use crate::snapshots::loses_encryption;

/// The attributes of a version that affect access.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct AclAndTags {
    pub(super) access: Option<ObjectAccess>,
    pub(super) tags: BTreeMap<String, String>,
}

impl AclAndTags {
    /// Returns the version's attributes as JSON, or an empty string for a private version without
    /// tags, which needs no parsing.
    fn attributes_json(version: &Row) -> &str {
        let has_any = |it: &&str| it.contains("\"access\":") || it.contains("\"tags\":");
        Some(version.text("attributes"))
            .filter(has_any)
            .unwrap_or_default()
    }

    pub(super) fn parse(text: &str) -> Self {
        serde_json::from_str(text).unwrap_or_default()
    }

    /// Whether the ACL grants access to anyone but the object's owner.
    pub(super) fn is_shared(&self) -> bool {
        (self.access.as_ref()).is_some_and(|it| it.acl.grants_to_others(it.owner.id))
    }
}

/// The pending changes to the ACLs and tags of versions.
#[derive(Debug)]
pub(super) struct Changes(Mutex<Connection>);

impl Changes {
    /// Removes and returns a page of changes, each with its version's `uid`.
    pub(super) fn take_page(&self) -> rusqlite::Result<Vec<(Vec<u8>, AclAndTags)>> {
        let sql = "DELETE FROM changes WHERE rowid IN (SELECT rowid FROM changes ORDER BY rowid LIMIT 1000) RETURNING uid, protection";
        let spool = self.0.lock();
        let mut statement = spool.prepare_cached(sql)?;
        let read =
            |it: &rusqlite::Row<'_>| Ok((it.get(0)?, AclAndTags::parse(&it.get::<_, String>(1)?)));
        statement.query_map([], read)?.collect()
    }
}

/// Identifies one line of the report: a bucket's id, and the kind of attribute (`ACLs` or `tags`).
type ReportKey = (i64, &'static str);

pub(super) const ACLS: &str = "ACLs";

/// Maximum number of objects per bucket that are listed as losing their encryption.
const MAX_NAMED_KEYS: usize = 20;

/// The result of [`compare`].
#[derive(Default)]
pub(super) struct ObjectComparison {
    pub(super) changes: Option<Changes>,
    /// Number of changed versions.
    narrowed: BTreeMap<ReportKey, u64>,
    /// Buckets whose access can't be verified. Each has a version that may grant access, and that
    /// is deleted, overwritten or hidden in the newer state.
    pub(super) unknown: BTreeSet<ReportKey>,
    /// For each bucket, the first keys of the objects that lose their encryption, and the number of
    /// further objects.
    unencrypted: BTreeMap<i64, (Vec<String>, u64)>,
}

impl ObjectComparison {
    pub(super) fn describe_unencrypted(&self, old: &AccessState) -> Vec<String> {
        let mut lines = Vec::new();
        for (id, (keys, unnamed_count)) in &self.unencrypted {
            let bucket = bucket_name(old, *id);
            lines.extend(keys.iter().map(|key| format!("object {key:?} in {bucket}")));
            lines.extend(
                (*unnamed_count > 0).then(|| format!("more objects in {bucket}: {unnamed_count}")),
            );
        }
        lines
    }

    pub(super) fn describe(
        &self,
        old: &AccessState,
        kept_restrictions: &mut BTreeSet<String>,
        unverified: &mut BTreeSet<String>,
    ) {
        for ((id, kind), count) in &self.narrowed {
            let bucket = bucket_name(old, *id);
            kept_restrictions.insert(format!(
                "{bucket} keeps the later, narrower {kind} of its objects: {count}"
            ));
        }
        for (id, kind) in &self.unknown {
            unverified.insert(format!(
                "objects in {}, by their {kind}",
                bucket_name(old, *id)
            ));
        }
    }
}

/// Compares the versions of the two states. The backup's versions are read only if an ACL in the
/// backup grants access to others, a policy tests object tags, or a later object is encrypted.
pub(super) async fn compare(
    (backup, old): (&Source, &AccessState),
    (newer, new): (&Source, &AccessState),
) -> Result<ObjectComparison, RestoreError> {
    let (tag_tests, mut outcome) = (object_tag_tests([old, new]), ObjectComparison::default());
    let buckets = old
        .rows(BUCKETS)
        .iter()
        .filter(|it| has_bucket(new, it.0, it.1));
    let buckets = BTreeSet::from_iter(buckets.map(|it| it.1.number("bucket_id")));
    let mut narrowed_buckets = buckets.clone();
    narrowed_buckets.retain(|it| !tag_tests.is_empty() || old.shared_buckets.contains(it));
    let deleted = old.shared_buckets.difference(&buckets);
    outcome.unknown.extend(deleted.map(|it| (*it, ACLS)));
    if buckets.is_empty() {
        return Ok(outcome);
    }
    // SQLite deletes a database without a name when it is closed.
    let spool = Connection::open("")?;
    spool.execute_batch(
        "PRAGMA journal_mode = OFF; PRAGMA cache_size = -32768; BEGIN; \
         CREATE TABLE later (uid, bucket_id, key, sequence, is_marker, protection); CREATE TABLE changes (uid, protection); \
         CREATE TABLE encrypted (bucket_id, key, sequence, is_current, attributes)",
    )?;
    let scan = VersionScan {
        spool,
        buckets,
        narrowed_buckets,
        has_encrypted: false,
        tests: tag_tests,
        outcome,
        step: VersionScan::store_later,
        result: Ok(()),
    };
    let mut scan = newer.versions(scan).await?;
    if scan.result.is_ok() && (scan.has_encrypted || !scan.narrowed_buckets.is_empty()) {
        let sql = "CREATE INDEX by_uid ON later (uid); CREATE INDEX by_key ON later (bucket_id, key, sequence); \
                   CREATE INDEX encrypted_by_key ON encrypted (bucket_id, key, sequence)";
        scan.spool.execute_batch(sql)?;
        scan.step = VersionScan::check;
        scan = backup.versions(scan).await?;
    }
    scan.result?;
    Ok(ObjectComparison {
        changes: Some(Changes(Mutex::new(scan.spool))),
        ..scan.outcome
    })
}

/// One pass over a state's versions.
struct VersionScan {
    spool: Connection,
    /// The buckets that exist in both states.
    buckets: BTreeSet<i64>,
    /// The subset of `buckets` in which an ACL or a tag may grant access.
    narrowed_buckets: BTreeSet<i64>,
    /// Whether the newer state has an encrypted object.
    has_encrypted: bool,
    tests: TagTests,
    outcome: ObjectComparison,
    step: fn(&mut Self, &Row) -> rusqlite::Result<()>,
    result: rusqlite::Result<()>,
}

impl VersionSink for VersionScan {
    fn take(&mut self, version: &Row) {
        let is_wanted = self.buckets.contains(&version.number("bucket_id"));
        if is_wanted && self.result.is_ok() {
            self.result = (self.step)(self, version);
        }
    }
}

impl VersionScan {
    fn store_later(&mut self, version: &Row) -> rusqlite::Result<()> {
        let (bucket, key) = (version.number("bucket_id"), version.bytes("key"));
        let attributes = version.text("attributes");
        if attributes.contains("\"encryption\":") {
            let sql = "INSERT INTO encrypted VALUES (?, ?, ?, ?, ?)";
            self.spool.prepare_cached(sql)?.execute(params![
                bucket,
                key,
                version.number("sequence"),
                version.number("is_current"),
                attributes,
            ])?;
            self.has_encrypted = true;
        }
        if self.narrowed_buckets.contains(&bucket) {
            let sql = "INSERT INTO later VALUES (?, ?, ?, ?, ?, ?)";
            self.spool.prepare_cached(sql)?.execute(params![
                version.bytes("uid"),
                bucket,
                key,
                version.number("sequence"),
                version.number("is_marker"),
                AclAndTags::attributes_json(version),
            ])?;
        }
        Ok(())
    }

    fn check(&mut self, version: &Row) -> rusqlite::Result<()> {
        if version.number("is_marker") == 1 {
            return Ok(());
        }
        if self.has_encrypted && version.number("is_current") == 1 {
            self.check_encryption(version)?;
        }
        if self.narrowed_buckets.contains(&version.number("bucket_id")) {
            self.narrow(version)?;
        }
        Ok(())
    }

    /// Records a version that would lose its later encryption. The backup refers to the old data,
    /// which a restore can't encrypt. A later version counts even if a delete marker hides it.
    fn check_encryption(&mut self, version: &Row) -> rusqlite::Result<()> {
        let (bucket, key) = (version.number("bucket_id"), version.bytes("key"));
        let sql = "SELECT attributes FROM encrypted WHERE bucket_id = ? AND key = ? AND (is_current = 1 OR sequence > ?) \
                   ORDER BY sequence DESC LIMIT 1";
        let key_params = params![bucket, key, version.number("sequence")];
        let mut statement = self.spool.prepare_cached(sql)?;
        let later: Option<String> = statement.query_row(key_params, |it| it.get(0)).optional()?;
        let parse = |text: &str| serde_json::from_str::<Attributes>(text).unwrap_or_default();
        let old = version.text("attributes");
        if later.is_some_and(|it| it != old && loses_encryption(&parse(old), &parse(&it))) {
            let (keys, unnamed_count) = self.outcome.unencrypted.entry(bucket).or_default();
            match keys.len() < MAX_NAMED_KEYS {
                true => keys.push(String::from_utf8_lossy(key).into_owned()),
                false => *unnamed_count += 1,
            }
        }
        Ok(())
    }

    /// Returns the later ACLs and tags that restrict a version. These are the version's own, and
    /// also those of its key's newest object if the version is current or was removed since. Also
    /// returns whether the version was removed, in which case its own last ACL and tags are
    /// unknown.
    fn later(&self, version: &Row) -> rusqlite::Result<(Vec<String>, bool)> {
        let sql = "SELECT protection FROM later WHERE uid = ?";
        let mut statement = self.spool.prepare_cached(sql)?;
        let own: Option<String> = statement
            .query_row(params![version.bytes("uid")], |it| it.get(0))
            .optional()?;
        let is_removed = own.is_none();
        let mut acls_and_tags = Vec::from_iter(own);
        if is_removed || version.number("is_current") == 1 {
            let sql = "SELECT protection FROM later WHERE bucket_id = ? AND key = ? AND is_marker = 0 \
                       ORDER BY sequence DESC LIMIT 1";
            let key_params = params![version.number("bucket_id"), version.bytes("key")];
            let mut statement = self.spool.prepare_cached(sql)?;
            let newest: Option<String> =
                statement.query_row(key_params, |it| it.get(0)).optional()?;
            acls_and_tags.extend(newest);
        }
        Ok((acls_and_tags, is_removed))
    }

    /// Whether a delete marker hides the version's key in the newer state.
    fn is_hidden(&self, version: &Row) -> rusqlite::Result<bool> {
        let sql = "SELECT is_marker FROM later WHERE bucket_id = ? AND key = ? ORDER BY sequence DESC LIMIT 1";
        let key_params = params![version.number("bucket_id"), version.bytes("key")];
        let mut statement = self.spool.prepare_cached(sql)?;
        let is_marker: Option<bool> = statement.query_row(key_params, |it| it.get(0)).optional()?;
        Ok(is_marker == Some(true))
    }

    /// Records a change if the version's later ACL or tags are more restrictive than those in the
    /// backup.
    fn narrow(&mut self, version: &Row) -> rusqlite::Result<()> {
        let (text, bucket) = (
            AclAndTags::attributes_json(version),
            version.number("bucket_id"),
        );
        if text.is_empty() && self.tests.is_empty() {
            return Ok(());
        }
        let (later_acls_and_tags, is_removed) = self.later(version)?;
        let is_deleted =
            is_removed || version.number("is_current") == 1 && self.is_hidden(version)?;
        if !is_deleted && later_acls_and_tags.iter().all(|it| it == text) {
            return Ok(());
        }
        let old = AclAndTags::parse(text);
        let mut restored = old.clone();
        for later in later_acls_and_tags.iter().map(|it| AclAndTags::parse(it)) {
            if restored.is_shared() {
                restored.access = common_access(restored.access.as_ref(), later.access.as_ref());
            }
            restored.tags = self.tests.common(&restored.tags, &later.tags);
        }
        let report_keys = |by_acl: bool, by_tags: bool| {
            let kinds = [by_acl.then_some(ACLS), by_tags.then_some("tags")];
            kinds.into_iter().flatten().map(move |it| (bucket, it))
        };
        if is_deleted {
            let is_tagged = self.tests.is_any_tested(&restored.tags);
            self.outcome
                .unknown
                .extend(report_keys(restored.is_shared(), is_tagged));
        }
        for subject in report_keys(restored.access != old.access, restored.tags != old.tags) {
            *self.outcome.narrowed.entry(subject).or_default() += 1;
        }
        if restored != old {
            let change = params![
                version.bytes("uid"),
                serde_json::json!(restored).to_string()
            ];
            let sql = "INSERT INTO changes VALUES (?, ?)";
            self.spool.prepare_cached(sql)?.execute(change)?;
        }
        Ok(())
    }
}
