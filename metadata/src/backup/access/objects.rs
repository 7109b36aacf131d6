//! Narrows the ACLs and tags of a backup's objects to those of a newer state.
//!
//! A store can have more objects than fit into memory. So the newer versions go into a temporary SQLite database, the
//! backup is compared with that row by row, and the changes wait there for the restore.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_identity::ObjectAccess;
use parking_lot::Mutex;
use rusqlite::{Connection, OptionalExtension as _, params};
use serde::{Deserialize, Serialize};

use super::merge::{bucket_name, has_bucket, object_tag_tests};
use super::source::{Source, VersionSink};
use super::state::{BUCKETS, Row, State};
use crate::backup::RestoreError;
use crate::identity::object_acl::common_access;
use crate::identity::object_tags::TagTests;

/// The members of a version's attributes that decide access.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Protection {
    pub(super) access: Option<ObjectAccess>,
    pub(super) tags: BTreeMap<String, String>,
}

impl Protection {
    /// Empty for a private version without tags, which then needs no parsing.
    fn text_of(version: &Row) -> &str {
        let has_any = |it: &&str| it.contains("\"access\":") || it.contains("\"tags\":");
        Some(version.text("attributes"))
            .filter(has_any)
            .unwrap_or_default()
    }

    pub(super) fn parse(text: &str) -> Self {
        serde_json::from_str(text).unwrap_or_default()
    }

    pub(super) fn is_shared(&self) -> bool {
        (self.access.as_ref()).is_some_and(|it| it.acl.grants_to_others(it.owner.id))
    }
}

/// The new protections of versions.
#[derive(Debug)]
pub(super) struct Changes(Mutex<Connection>);

impl Changes {
    /// Removes and returns some, each with its `uid`.
    pub(super) fn take_page(&self) -> rusqlite::Result<Vec<(Vec<u8>, Protection)>> {
        let sql = "DELETE FROM changes WHERE rowid IN (SELECT rowid FROM changes ORDER BY rowid LIMIT 1000) RETURNING uid, protection";
        let spool = self.0.lock();
        let mut statement = spool.prepare_cached(sql)?;
        let read =
            |it: &rusqlite::Row<'_>| Ok((it.get(0)?, Protection::parse(&it.get::<_, String>(1)?)));
        statement.query_map([], read)?.collect()
    }
}

/// A bucket's id, and `ACLs` or `tags`.
type Subject = (i64, &'static str);

pub(super) const ACLS: &str = "ACLs";

/// The result of [`compare`].
#[derive(Default)]
pub(super) struct Outcome {
    pub(super) changes: Option<Changes>,
    /// How many versions are changed.
    narrowed: BTreeMap<Subject, u64>,
    /// Where a version may grant access, and the newer state lacks its key.
    pub(super) unknown: BTreeSet<Subject>,
}

impl Outcome {
    pub(super) fn describe(
        &self,
        old: &State,
        kept: &mut BTreeSet<String>,
        open: &mut BTreeSet<String>,
    ) {
        for ((id, kind), count) in &self.narrowed {
            let bucket = bucket_name(old, *id);
            kept.insert(format!(
                "{bucket} keeps the later, narrower {kind} of its objects: {count}"
            ));
        }
        for (id, kind) in &self.unknown {
            open.insert(format!(
                "objects in {}, by their {kind}",
                bucket_name(old, *id)
            ));
        }
    }
}

/// Reads no versions unless one has a shared ACL, or a policy tests the tags of objects.
pub(super) async fn compare(
    (backup, old): (&Source, &State),
    (newer, new): (&Source, &State),
) -> Result<Outcome, RestoreError> {
    let (tests, mut outcome) = (object_tag_tests([old, new]), Outcome::default());
    let buckets = old
        .rows(BUCKETS)
        .iter()
        .filter(|it| has_bucket(new, it.0, it.1));
    let mut buckets = BTreeSet::from_iter(buckets.map(|it| it.1.number("bucket_id")));
    buckets.retain(|it| !tests.is_empty() || old.shared_buckets.contains(it));
    let deleted = old.shared_buckets.difference(&buckets);
    outcome.unknown.extend(deleted.map(|it| (*it, ACLS)));
    if buckets.is_empty() {
        return Ok(outcome);
    }
    // SQLite deletes a database without a name when it is closed.
    let spool = Connection::open("")?;
    spool.execute_batch(
        "PRAGMA journal_mode = OFF; PRAGMA cache_size = -32768; BEGIN; \
         CREATE TABLE later (uid, bucket_id, key, sequence, protection); CREATE TABLE changes (uid, protection)",
    )?;
    let pass = Pass {
        spool,
        buckets,
        tests,
        outcome,
        step: Pass::store_later,
        result: Ok(()),
    };
    let mut pass = newer.versions(pass).await?;
    if pass.result.is_ok() {
        let sql = "CREATE INDEX by_uid ON later (uid); CREATE INDEX by_key ON later (bucket_id, key, sequence)";
        pass.spool.execute_batch(sql)?;
        pass.step = Pass::narrow;
        pass = backup.versions(pass).await?;
    }
    pass.result?;
    Ok(Outcome {
        changes: Some(Changes(Mutex::new(pass.spool))),
        ..pass.outcome
    })
}

/// One reading of a state's versions.
struct Pass {
    spool: Connection,
    buckets: BTreeSet<i64>,
    tests: TagTests,
    outcome: Outcome,
    step: fn(&mut Self, &Row) -> rusqlite::Result<()>,
    result: rusqlite::Result<()>,
}

impl VersionSink for Pass {
    fn take(&mut self, version: &Row) {
        let is_wanted =
            version.number("is_marker") == 0 && self.buckets.contains(&version.number("bucket_id"));
        if is_wanted && self.result.is_ok() {
            self.result = (self.step)(self, version);
        }
    }
}

impl Pass {
    fn store_later(&mut self, version: &Row) -> rusqlite::Result<()> {
        let sql = "INSERT INTO later VALUES (?, ?, ?, ?, ?)";
        self.spool.prepare_cached(sql)?.execute(params![
            version.bytes("uid"),
            version.number("bucket_id"),
            version.bytes("key"),
            version.number("sequence"),
            Protection::text_of(version),
        ])?;
        Ok(())
    }

    /// A version that was replaced since follows the newest one of its key.
    fn later(&self, version: &Row) -> rusqlite::Result<Option<String>> {
        let sql = "SELECT protection FROM later WHERE uid = ? UNION ALL SELECT * FROM \
                   (SELECT protection FROM later WHERE bucket_id = ? AND key = ? ORDER BY sequence DESC LIMIT 1)";
        let place = params![
            version.bytes("uid"),
            version.number("bucket_id"),
            version.bytes("key")
        ];
        let mut statement = self.spool.prepare_cached(sql)?;
        statement.query_row(place, |it| it.get(0)).optional()
    }

    fn narrow(&mut self, version: &Row) -> rusqlite::Result<()> {
        let (text, bucket) = (Protection::text_of(version), version.number("bucket_id"));
        if text.is_empty() && self.tests.is_empty() {
            return Ok(());
        }
        let later = self.later(version)?;
        if later.as_deref() == Some(text) {
            return Ok(());
        }
        let old = Protection::parse(text);
        let subjects = |by_acl: bool, by_tags: bool| {
            let kinds = [by_acl.then_some(ACLS), by_tags.then_some("tags")];
            kinds.into_iter().flatten().map(move |it| (bucket, it))
        };
        let Some(later) = later.as_deref().map(Protection::parse) else {
            let is_tagged = self.tests.is_any_tested(&old.tags);
            self.outcome
                .unknown
                .extend(subjects(old.is_shared(), is_tagged));
            return Ok(());
        };
        let restored = Protection {
            access: match old.is_shared() {
                true => common_access(old.access.as_ref(), later.access.as_ref()),
                false => old.access.clone(),
            },
            tags: self.tests.common(&old.tags, &later.tags),
        };
        for subject in subjects(restored.access != old.access, restored.tags != old.tags) {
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
