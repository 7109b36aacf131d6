//! The access-related rows of one state of the metadata, and the ordering of two states.
//!
//! A *state* is read from a backup file (an *image*) or from a database. A restore compares its
//! backup with the newest state, to find the permissions that were revoked since. The *epoch* rises
//! each time the metadata is restored or moved to another database.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::File;
use std::io::{self, BufReader};

use serde_json::Value;
use uuid::Uuid;

use super::objects::AclAndTags;
use super::rows::each_row;
use crate::identity::keys::fingerprints::RETIRED;
use crate::recovery::image::{
    Cell, Frame, ImageError, ImageReader, Table, Target, quoted_names, schema_of_postgres,
    schema_of_sqlite,
};
use crate::recovery::restore_points::Cause;
use crate::recovery::restore_points::ledger::Ledger;
use crate::recovery::restore_points::rows::{LEDGER_ROW, RESTORED_ROW};

pub(super) const KEYS: &str = "access_keys";
pub(super) const ENTITIES: &str = "iam_entities";
pub(super) const DOCUMENTS: &str = "iam_policy_versions";
pub(super) const MEMBERS: &str = "iam_members";
pub(super) const INLINE: &str = "iam_inline_policies";
pub(super) const ATTACHMENTS: &str = "iam_attachments";
pub(super) const GRANTS: &str = "account_grants";
pub(super) const SETTINGS: &str = "bucket_settings";
pub(super) const BUCKETS: &str = "buckets";

/// The tables that a restore may change, with their primary keys. All but the last are IAM tables.
pub(super) const CHANGED_TABLES: [(&str, &[&str]); 8] = [
    (KEYS, &["access_key"]),
    (ENTITIES, &["entity_id"]),
    (DOCUMENTS, &["policy_id", "version"]),
    (MEMBERS, &["user_id", "group_id"]),
    (INLINE, &["holder_id", "folded_name"]),
    (ATTACHMENTS, &["holder_id", "policy_arn"]),
    (GRANTS, &["kind", "target", "remote_bucket", "account_id"]),
    (SETTINGS, &["bucket_id", "name"]),
];
const READ_ONLY_TABLES: [&str; 4] = ["meta", "backups", "drive_marks", BUCKETS];

/// The cells of a row that are not NULL, by column.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Row(pub(super) BTreeMap<String, Cell>);

/// A table's rows by primary key.
pub(super) type Rows = BTreeMap<Vec<Cell>, Row>;

#[derive(Debug, Clone, Default)]
pub(super) struct AccessState {
    tables: BTreeMap<String, Rows>,
    /// In an image, the buckets with a version whose ACL has a grant to others.
    pub(super) shared_buckets: BTreeSet<i64>,
    /// The ids of managed policies, by ARN.
    pub(super) policies: HashMap<String, Cell>,
    /// The id in an image's header.
    pub(super) backup: Option<Uuid>,
    /// When the image was taken. For a database, the time of the last state that it has written to
    /// its journal.
    taken_ms: u64,
    /// Whether a table was emptied by `TRUNCATE`, and the entry for that is still in
    /// `journal_queue`, where no worker has seen it yet.
    has_truncation: bool,
}

impl Row {
    pub(super) fn of(table: &Table, cells: Vec<Cell>) -> Self {
        let named = table.columns.iter().cloned().zip(cells);
        Self(named.filter(|it| it.1 != Cell::Null).collect())
    }

    pub(super) fn of_columns(columns: &[&str], cells: Vec<Cell>) -> Self {
        Self(
            columns
                .iter()
                .map(|it| (*it).to_owned())
                .zip(cells)
                .collect(),
        )
    }

    pub(super) fn cell(&self, column: &str) -> Cell {
        self.0.get(column).cloned().unwrap_or(Cell::Null)
    }

    /// Returns a text column, or an empty string if it is NULL.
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

    /// Whether a row of `access_keys` is the server's root key. The server writes that row again
    /// whenever it starts.
    pub(super) fn is_root_key(&self) -> bool {
        let first = holdfast_identity::AccountId::FIRST.to_string();
        self.text("description") == "root key"
            && self.text("user_id").is_empty()
            && ["", &first].contains(&self.text("account_id"))
    }

    /// Whether a key is enabled, by the same rule as `key_is_enabled!`.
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

impl AccessState {
    pub(super) async fn of_image(file: File) -> Result<Self, ImageError> {
        let read = move || {
            let mut image = ImageReader::new(Box::new(BufReader::with_capacity(1 << 20, file)))?;
            let header = image.header().clone();
            let mut state = Self {
                backup: header.backup,
                taken_ms: header.taken_ms,
                ..Self::default()
            };
            for table in &header.schema.tables {
                state.rows_mut(&table.name);
            }
            while let Some(frame) = image.next()? {
                if let Frame::Rows { table, rows } = frame {
                    for cells in rows {
                        state.add(&header.schema.tables[table], cells);
                    }
                }
            }
            Ok(state)
        };
        tokio::task::spawn_blocking(read)
            .await
            .map_err(io::Error::other)?
    }

    /// Reads the state of a database. If it belongs to a different store than `old`, only its
    /// cluster identity is read.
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
            let filter: &str = match name {
                "settings" => &format!("WHERE name IN ('cluster', '{RETIRED}')"),
                _ if state.cluster() != old.cluster() => return Ok(state),
                _ if is_access_table(name) => "",
                _ => continue,
            };
            let columns = quoted_names(&table.columns);
            let sql = format!("SELECT {columns} FROM \"{name}\" {filter}");
            state.rows_mut(name);
            let add = &mut |cells| state.add(table, cells);
            each_row(&mut database, sql, &[], add).await?;
        }
        if schema.with_derived().contains(&"journal_queue") {
            let sql = "SELECT began_ms FROM journal_queue WHERE old_row IS NULL AND new_row IS NULL LIMIT 1";
            let set_truncation = &mut |_| state.has_truncation = true;
            each_row(&mut database, sql.to_owned(), &[], set_truncation).await?;
            let sql = "SELECT MAX(stamp) FROM journal_regions";
            let set_taken_ms = &mut |cells: Vec<Cell>| {
                if let [Cell::Integer(stamp)] = cells[..] {
                    state.taken_ms = stamp.cast_unsigned();
                }
            };
            each_row(&mut database, sql.to_owned(), &[], set_taken_ms).await?;
        }
        Ok(state)
    }

    fn add(&mut self, table: &Table, cells: Vec<Cell>) {
        let cell = |column| table.column_index(column).map(|at| &cells[at]);
        if table.name == "versions" {
            if let (Some(Cell::Integer(bucket)), Some(Cell::Text(attributes))) =
                (cell("bucket_id"), cell("attributes"))
                && !self.shared_buckets.contains(bucket)
                && attributes.contains("\"access\":")
                && AclAndTags::parse(attributes).is_shared()
            {
                self.shared_buckets.insert(*bucket);
            }
        } else if is_access_table(&table.name)
            || table.name == "settings" && [text("cluster"), text(RETIRED)].contains(&cells[0])
        {
            let key = Vec::from_iter(table.key_indexes().into_iter().map(|at| cells[at].clone()));
            let row = Row::of(table, cells);
            if row.text("kind") == "policy" {
                self.policies
                    .insert(row.text("arn").to_owned(), key[0].clone());
            }
            self.rows_mut(&table.name).insert(key, row);
        }
    }

    pub(super) fn has_table(&self, table: &str) -> bool {
        self.tables.contains_key(table)
    }

    /// Returns a table's rows, which are empty if the state's schema lacks the table.
    pub(super) fn rows(&self, table: &str) -> &Rows {
        static NONE: Rows = Rows::new();
        self.tables.get(table).unwrap_or(&NONE)
    }

    pub(super) fn rows_mut(&mut self, table: &str) -> &mut Rows {
        self.tables.entry(table.to_owned()).or_default()
    }

    /// Returns the rows whose primary key begins with `first`.
    pub(super) fn rows_of(&self, table: &str, first: &Cell) -> Vec<&Row> {
        let from = self.rows(table).range(vec![first.clone()]..);
        let rows = from.take_while(|it| it.0[0] == *first);
        rows.map(|it| it.1).collect()
    }

    pub(super) fn meta(&self, name: &str) -> &str {
        let row = self.rows("meta").get(&vec![text(name)]);
        row.map_or("", |it| it.text("value"))
    }

    pub(super) fn setting(&self, name: &str) -> Value {
        let row = self.rows("settings").get(&vec![text(name)]);
        row.map(|it| it.json("value")).unwrap_or_default()
    }

    pub(super) fn cluster(&self) -> Option<Value> {
        self.setting("cluster").get("cluster").cloned()
    }

    /// Returns the epoch and, on SQLite, the number of the last commit group (the commands that
    /// shared one transaction).
    fn position(&self) -> (u64, u64) {
        let group = self.meta("last_group").split(' ').next();
        (
            self.meta("cluster_epoch").parse().unwrap_or(1),
            group.and_then(|it| it.parse().ok()).unwrap_or(0),
        )
    }

    /// Returns a lower bound on the state's time. It also uses the table `drive_marks`, in which
    /// PostgreSQL records a counter and a time for each drive every few seconds. PostgreSQL has no
    /// commit groups by which states could be ordered.
    pub(super) fn reached_ms(&self) -> u64 {
        let marks = self.rows("drive_marks").values();
        let marks = marks.map(|it| it.number("issued_ms").cast_unsigned());
        marks.fold(self.taken_ms, u64::max)
    }

    /// Whether this state has the record of the backup `old`. That record is committed before the
    /// image is taken.
    fn has_backup_record(&self, old: &Self) -> bool {
        let key = |id: Uuid| vec![Cell::Bytes(id.as_bytes().to_vec())];
        (old.backup).is_some_and(|id| self.rows("backups").contains_key(&key(id)))
    }

    /// Whether this state is at least as new as `old`.
    pub(super) fn is_after(&self, old: &Self) -> bool {
        let wins_tie = self.has_backup_record(old) || self.reached_ms() >= old.reached_ms();
        (self.position(), wins_tie) > (old.position(), false)
    }

    /// Whether this later state is known to descend from `old`, and not from an earlier state to
    /// which the database was rolled back.
    pub(super) fn descends_from(&self, old: &Self) -> bool {
        let restored_ms = self.meta(RESTORED_ROW).parse::<u64>();
        let has_same_history = self.position().0 == old.position().0
            || self.has_backup_record(old)
            || restored_ms.is_ok_and(|it| it >= old.taken_ms);
        has_same_history && !self.has_recorded_loss(Cause::Drill, old)
    }

    /// Whether the database has recorded a loss of rows with this `cause` since `old` was taken.
    fn has_recorded_loss(&self, cause: Cause, old: &Self) -> bool {
        let ledger: Ledger = serde_json::from_str(self.meta(LEDGER_ROW)).unwrap_or_default();
        let mut points = ledger.points.iter();
        points.any(|it| it.cause == cause && it.break_seconds >= old.taken_ms / 1000)
    }

    pub(super) fn was_truncated_since(&self, old: &Self) -> bool {
        self.has_truncation || self.has_recorded_loss(Cause::Truncated, old)
    }
}

fn is_access_table(table: &str) -> bool {
    CHANGED_TABLES.iter().any(|it| it.0 == table) || READ_ONLY_TABLES.contains(&table)
}
