//! The rows of one state of the metadata that decide access, and how two states are related.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs::File;
use std::io::{self, BufReader};
use std::sync::Arc;

use holdfast_identity::ObjectAccess;
use serde_json::Value;
use uuid::Uuid;

use super::rows::each_row;
use crate::image::{
    Cell, Frame, ImageError, ImageReader, Table, Target, quoted_names, schema_of_postgres,
    schema_of_sqlite,
};
use crate::restore_points::Cause;
use crate::restore_points::ledger::Ledger;
use crate::restore_points::rows::{LEDGER_ROW, RESTORED_ROW};

pub(super) const KEYS: &str = "access_keys";
pub(super) const ENTITIES: &str = "iam_entities";
pub(super) const DOCUMENTS: &str = "iam_policy_versions";
pub(super) const MEMBERS: &str = "iam_members";
pub(super) const INLINE: &str = "iam_inline_policies";
pub(super) const ATTACHMENTS: &str = "iam_attachments";
pub(super) const SETTINGS: &str = "bucket_settings";
pub(super) const BUCKETS: &str = "buckets";

/// The tables that a restore may change, with their primary keys. All but the last are IAM's.
pub(super) const CHANGED: [(&str, &[&str]); 7] = [
    (KEYS, &["access_key"]),
    (ENTITIES, &["entity_id"]),
    (DOCUMENTS, &["policy_id", "version"]),
    (MEMBERS, &["user_id", "group_id"]),
    (INLINE, &["holder_id", "folded_name"]),
    (ATTACHMENTS, &["holder_id", "policy_arn"]),
    (SETTINGS, &["bucket_id", "name"]),
];
const ONLY_READ: [&str; 4] = ["meta", "backups", "drive_marks", BUCKETS];

/// The cells of a row that are not NULL, by column.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Row(pub(super) BTreeMap<String, Cell>);

/// By primary key.
pub(super) type Rows = BTreeMap<Vec<Cell>, Row>;

/// A bucket's id and a key in it.
pub(super) type ObjectKey = (i64, Vec<u8>);

#[derive(Debug, Clone)]
pub(super) struct Object {
    pub(super) uid: Cell,
    pub(super) is_current: bool,
    pub(super) access: Option<Arc<ObjectAccess>>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct State {
    tables: BTreeMap<String, Rows>,
    /// In the backup, the versions whose ACL has a grant to others. In a newer state, all versions of those keys.
    pub(super) objects: HashMap<ObjectKey, Vec<Object>>,
    /// The ids of managed policies, by ARN.
    pub(super) policies: HashMap<String, Cell>,
    /// Millions of objects can have the same few ACLs.
    acls: HashMap<String, Option<Arc<ObjectAccess>>>,
    /// The id in an image's header.
    pub(super) backup: Option<Uuid>,
    /// The time of an image, or of the last state that a database has written to its journal.
    taken_ms: u64,
    /// Whether the journal's queue has a truncation that no worker has seen yet.
    has_truncation: bool,
}

impl Row {
    pub(super) fn of(table: &Table, cells: Vec<Cell>) -> Self {
        let named = table.columns.iter().cloned().zip(cells);
        Self(named.filter(|it| it.1 != Cell::Null).collect())
    }

    pub(super) fn cell(&self, column: &str) -> Cell {
        self.0.get(column).cloned().unwrap_or(Cell::Null)
    }

    /// Empty if it is NULL.
    pub(super) fn text(&self, column: &str) -> &str {
        match self.0.get(column) {
            Some(Cell::Text(text)) => text,
            _ => "",
        }
    }

    pub(super) fn bytes(&self, column: &str) -> &[u8] {
        match self.0.get(column) {
            Some(Cell::Bytes(bytes)) => bytes,
            _ => &[],
        }
    }

    pub(super) fn number(&self, column: &str) -> i64 {
        match self.0.get(column) {
            Some(Cell::Integer(number)) => *number,
            _ => 0,
        }
    }

    pub(super) fn json(&self, column: &str) -> Value {
        serde_json::from_str(self.text(column)).unwrap_or_default()
    }

    pub(super) fn set(&mut self, column: &str, value: impl Into<String>) {
        self.0.insert(column.to_owned(), text(value));
    }

    /// Whether a row of `access_keys` is the server's root key, which each start records again.
    pub(super) fn is_root_key(&self) -> bool {
        let first = holdfast_identity::AccountId::FIRST.to_string();
        self.text("description") == "root key"
            && self.text("user_id").is_empty()
            && ["", &first].contains(&self.text("account_id"))
    }

    /// As `key_is_enabled!`.
    pub(super) fn is_enabled_key(&self) -> bool {
        match self.text("status") {
            "" => self.number("disabled") == 0 || self.0.contains_key("policy"),
            status => status == "active",
        }
    }
}

pub(super) fn text(value: impl Into<String>) -> Cell {
    Cell::Text(value.into())
}

impl State {
    /// `old` is the backup, if this is a newer state.
    pub(super) async fn of_image(file: File, old: Option<&Self>) -> Result<Self, ImageError> {
        let wanted: Option<HashSet<_>> = old.map(|it| it.objects.keys().cloned().collect());
        let read = move || {
            let mut image = ImageReader::new(Box::new(BufReader::with_capacity(1 << 20, file)))?;
            let header = image.header().clone();
            let mut state = Self {
                backup: header.backup,
                taken_ms: header.taken_ms,
                ..Self::default()
            };
            let is_wanted = wanted
                .as_ref()
                .map(|it| move |key: &ObjectKey| it.contains(key));
            while let Some(frame) = image.next()? {
                if let Frame::Rows { table, rows } = frame {
                    for cells in rows {
                        state.add(&header.schema.tables[table], cells, is_wanted);
                    }
                }
            }
            Ok(state)
        };
        tokio::task::spawn_blocking(read)
            .await
            .map_err(io::Error::other)?
    }

    /// Reads only the identity of a database that belongs to another store than `old`.
    pub(super) async fn of_database(mut database: Target<'_>, old: &Self) -> sqlx::Result<Self> {
        let mut state = Self::default();
        let begin = match database {
            Target::Sqlite(_) => "BEGIN",
            Target::Postgres(_) => "BEGIN ISOLATION LEVEL REPEATABLE READ",
        };
        database.run(begin.to_owned()).await?;
        let mut schema = match &mut database {
            Target::Sqlite(connection) => schema_of_sqlite(connection).await?,
            Target::Postgres(connection) => schema_of_postgres(connection).await?,
        };
        schema.tables.sort_by_key(|it| it.name != "settings");
        for table in &schema.tables {
            let name = table.name.as_str();
            let filter = match name {
                "settings" => "WHERE name = 'cluster'",
                _ if state.cluster() != old.cluster() => return Ok(state),
                "versions" if !old.objects.is_empty() => "",
                _ if is_kept(name) => "",
                _ => continue,
            };
            let columns = quoted_names(&table.columns);
            let sql = format!("SELECT {columns} FROM \"{name}\" {filter}");
            let is_wanted = Some(|key: &ObjectKey| old.objects.contains_key(key));
            let add = &mut |cells| state.add(table, cells, is_wanted);
            each_row(&mut database, sql, &[], add).await?;
        }
        if schema.with_derived().contains(&"journal_queue") {
            let sql = "SELECT began_ms FROM journal_queue WHERE old_row IS NULL AND new_row IS NULL LIMIT 1";
            let found = &mut |_| state.has_truncation = true;
            each_row(&mut database, sql.to_owned(), &[], found).await?;
            let sql = "SELECT MAX(stamp) FROM journal_regions";
            let journalled = &mut |cells: Vec<Cell>| {
                if let [Cell::Integer(stamp)] = cells[..] {
                    state.taken_ms = stamp.cast_unsigned();
                }
            };
            each_row(&mut database, sql.to_owned(), &[], journalled).await?;
        }
        Ok(state)
    }

    fn add(
        &mut self,
        table: &Table,
        cells: Vec<Cell>,
        is_wanted: Option<impl Fn(&ObjectKey) -> bool>,
    ) {
        if table.name == "versions" {
            let attributes = table.place("attributes").map(|at| &cells[at]);
            let has_acl = matches!(attributes, Some(Cell::Text(it)) if it.contains("\"access\":"));
            if has_acl || is_wanted.is_some() {
                self.add_version(&Row::of(table, cells), is_wanted);
            }
        } else if is_kept(&table.name) || table.name == "settings" && cells[0] == text("cluster") {
            let key = Vec::from_iter(table.key_places().into_iter().map(|at| cells[at].clone()));
            let row = Row::of(table, cells);
            if row.text("kind") == "policy" {
                self.policies
                    .insert(row.text("arn").to_owned(), key[0].clone());
            }
            self.rows_mut(&table.name).insert(key, row);
        }
    }

    fn add_version(&mut self, row: &Row, is_wanted: Option<impl Fn(&ObjectKey) -> bool>) {
        let key = (row.number("bucket_id"), row.bytes("key").to_vec());
        if row.number("is_marker") == 1 || is_wanted.as_ref().is_some_and(|it| !it(&key)) {
            return;
        }
        let access = self
            .acls
            .entry(row.json("attributes")["access"].to_string());
        let access = access.or_insert_with_key(|it| serde_json::from_str(it).ok().map(Arc::new));
        let is_shared = |it: &Arc<ObjectAccess>| it.acl.grants_to_others(it.owner.id);
        if is_wanted.is_some() || access.as_ref().is_some_and(is_shared) {
            self.objects.entry(key).or_default().push(Object {
                uid: row.cell("uid"),
                is_current: row.number("is_current") == 1,
                access: access.clone(),
            });
        }
    }

    /// Empty if the state's schema lacks the table.
    pub(super) fn rows(&self, table: &str) -> &Rows {
        static NONE: Rows = Rows::new();
        self.tables.get(table).unwrap_or(&NONE)
    }

    pub(super) fn rows_mut(&mut self, table: &str) -> &mut Rows {
        self.tables.entry(table.to_owned()).or_default()
    }

    /// The rows whose primary key begins with `first`.
    pub(super) fn rows_of(&self, table: &str, first: &Cell) -> Vec<&Row> {
        let from = self.rows(table).range(vec![first.clone()]..);
        let rows = from.take_while(|it| it.0[0] == *first);
        rows.map(|it| it.1).collect()
    }

    fn meta(&self, name: &str) -> &str {
        let row = self.rows("meta").get(&vec![text(name)]);
        row.map_or("", |it| it.text("value"))
    }

    pub(super) fn cluster(&self) -> Option<Value> {
        let row = self.rows("settings").values().next()?;
        row.json("value").get("cluster").cloned()
    }

    /// The epoch and SQLite's last group.
    fn position(&self) -> (u64, u64) {
        let group = self.meta("last_group").split(' ').next();
        (
            self.meta("cluster_epoch").parse().unwrap_or(1),
            group.and_then(|it| it.parse().ok()).unwrap_or(0),
        )
    }

    /// A time that the state has reached. PostgreSQL has no groups, but marks its drives every few seconds.
    pub(super) fn reached_ms(&self) -> u64 {
        let marks = self.rows("drive_marks").values();
        let marks = marks.map(|it| it.number("issued_ms").cast_unsigned());
        marks.fold(self.taken_ms, u64::max)
    }

    /// A backup's row is committed before its image is taken.
    fn knows_backup(&self, old: &Self) -> bool {
        let key = |id: Uuid| vec![Cell::Bytes(id.as_bytes().to_vec())];
        (old.backup).is_some_and(|id| self.rows("backups").contains_key(&key(id)))
    }

    pub(super) fn is_after(&self, old: &Self) -> bool {
        let wins_tie = self.knows_backup(old) || self.reached_ms() >= old.reached_ms();
        (self.position(), wins_tie) > (old.position(), false)
    }

    /// Whether this later state is known to continue `old`, and not an earlier state to which the database went back.
    pub(super) fn descends_from(&self, old: &Self) -> bool {
        let restored_ms = self.meta(RESTORED_ROW).parse::<u64>();
        let continues = self.position().0 == old.position().0
            || self.knows_backup(old)
            || restored_ms.is_ok_and(|it| it >= old.taken_ms);
        continues && !self.has_break(Cause::Drill, old)
    }

    fn has_break(&self, cause: Cause, old: &Self) -> bool {
        let ledger: Ledger = serde_json::from_str(self.meta(LEDGER_ROW)).unwrap_or_default();
        let mut points = ledger.points.iter();
        points.any(|it| it.cause == cause && it.break_seconds >= old.taken_ms / 1000)
    }

    /// This state with the rows of `old` that it has lost without a revocation.
    pub(super) fn with_lost_rows(&self, old: &Self) -> Self {
        let mut state = self.clone();
        let was_truncated = self.has_truncation || self.has_break(Cause::Truncated, old);
        // Each change of IAM through Holdfast replaces the token.
        let token = self.meta("iam_version");
        let has_same_iam = !token.is_empty() && token == old.meta("iam_version");
        for (table, _) in CHANGED {
            let survives = |(key, row): (&Vec<Cell>, &Row)| {
                !row.is_root_key() && self.rows(table).contains_key(key)
            };
            let is_emptied = was_truncated && !old.rows(table).iter().any(survives);
            if is_emptied || has_same_iam && table != SETTINGS {
                let mut rows = old.rows(table).clone();
                rows.append(state.rows_mut(table));
                *state.rows_mut(table) = rows;
            }
        }
        for (arn, id) in &old.policies {
            state.policies.entry(arn.clone()).or_insert(id.clone());
        }
        state
    }
}

fn is_kept(table: &str) -> bool {
    CHANGED.iter().any(|it| it.0 == table) || ONLY_READ.contains(&table)
}
