//! Repeats, in the database that is being restored, the revocations that were made after the
//! backup. They are the difference between the backup's rows and the narrowed rows from `merge` and
//! `objects`.

use futures::TryStreamExt as _;
use sqlx::{AssertSqlSafe, Row as _};
use uuid::Uuid;

use super::objects::{AclAndTags, Changes};
use super::state::{AccessState, BUCKETS, CHANGED_TABLES, GRANTS, Row, text};
use crate::buckets::mode::ROUTES;
use crate::events::NotificationRule;
use crate::model::{Attributes, BucketId, VersionId};
use crate::objects::lookup::row_check::{self, Columns};
use crate::recovery::backup::RestoreError;
use crate::recovery::image::{Cell, Target, arguments, of_postgres, of_sqlite, quoted_names};

/// The changes to a backup's rows that preserve later revocations. The default is no change.
#[derive(Debug, Default)]
pub struct Revocations {
    statements: Vec<(String, Vec<Cell>)>,
    /// The grants of webhooks that stay withdrawn.
    webhook_grants: Vec<Row>,
    objects: Option<Changes>,
}

impl Revocations {
    /// Builds the statements that turn the rows of `old` into those of `restored`.
    pub(super) fn between(
        old: &AccessState,
        restored: &AccessState,
        objects: Option<Changes>,
    ) -> Self {
        let (mut deletes, mut inserts) = (Vec::new(), Vec::new());
        for (table, key_columns) in CHANGED_TABLES {
            let (before, after) = (old.rows(table), restored.rows(table));
            let conditions = (1..).zip(key_columns).map(|(n, it)| format!("{it} = ${n}"));
            let condition = Vec::from_iter(conditions).join(" AND ");
            for (key, _) in before.iter().filter(|it| after.get(it.0) != Some(it.1)) {
                deletes.push((
                    format!("DELETE FROM {table} WHERE {condition}"),
                    key.clone(),
                ));
            }
            for (_, Row(row)) in after.iter().filter(|it| before.get(it.0) != Some(it.1)) {
                let columns = quoted_names(&Vec::from_iter(row.keys().cloned()));
                let placeholders =
                    Vec::from_iter((1..=row.len()).map(|n| format!("${n}"))).join(", ");
                let sql = format!("INSERT INTO {table} ({columns}) VALUES ({placeholders})");
                inserts.push((sql, row.values().cloned().collect()));
            }
        }
        // Deletes come first, because two entities may have swapped their names.
        let mut statements = [deletes, inserts].concat();
        if !statements.is_empty() {
            let sql = "UPDATE meta SET value = $1 WHERE name = 'iam_version'";
            statements.push((
                sql.to_owned(),
                vec![text(Uuid::new_v4().simple().to_string())],
            ));
        }
        for (id, bucket) in restored.rows(BUCKETS) {
            let before = old.rows(BUCKETS).get(id);
            let has_changed =
                |column: &str| before.is_some_and(|it| it.cell(column) != bucket.cell(column));
            if has_changed("owner_id") {
                // An account that does not exist yields NULL, which stands for the first account.
                let sql = "UPDATE buckets SET owner_id = (SELECT account_id FROM accounts WHERE account_id = $2) \
                           WHERE bucket_id = $1";
                statements.push((sql.to_owned(), vec![id[0].clone(), bucket.cell("owner_id")]));
                statements.extend(rule_removals().map(|sql| (sql, id.clone())));
            }
            if has_changed("encryption") {
                let sql = "UPDATE buckets SET encryption = $2 WHERE bucket_id = $1";
                statements.push((
                    sql.to_owned(),
                    vec![id[0].clone(), bucket.cell("encryption")],
                ));
            }
        }
        let withdrawn = (old.rows(GRANTS).iter()).filter(|(key, row)| {
            row.text("kind") == "webhook" && !restored.rows(GRANTS).contains_key(*key)
        });
        Self {
            statements,
            webhook_grants: withdrawn.map(|it| it.1.clone()).collect(),
            objects,
        }
    }

    /// Applies the changes to a database that has the backup's rows and the newest schema.
    pub(in crate::recovery::backup) async fn apply(
        &self,
        mut database: Target<'_>,
    ) -> Result<(), RestoreError> {
        // This comes first, because it selects buckets by their owners in the backup.
        for grant in &self.webhook_grants {
            remove_event_rules(&mut database, grant).await?;
        }
        for (sql, cells) in &self.statements {
            each_row(&mut database, sql.clone(), cells, &mut drop).await?;
        }
        while let Some(changes) = &self.objects
            && let page = changes.take_page()?
            && !page.is_empty()
        {
            for (uid, acl_and_tags) in page {
                set_acl_and_tags(&mut database, Cell::Bytes(uid), &acl_and_tags).await?;
            }
        }
        Ok(())
    }
}

/// Returns the statements that end the event rules and the routes of the moved bucket `$1`. They
/// were removed before the move, and would send the new owner's keys and objects to the old one.
fn rule_removals() -> [String; 5] {
    [
        "UPDATE notifications SET until_transaction = 0, \
         until_number = (SELECT COALESCE(MAX(change_number), 0) + 1 FROM changes) \
         WHERE notification_number = (SELECT notification FROM buckets WHERE bucket_id = $1)"
            .to_owned(),
        "DELETE FROM notification_uses \
         WHERE notification_number = (SELECT notification FROM buckets WHERE bucket_id = $1)"
            .to_owned(),
        "DELETE FROM bucket_settings WHERE bucket_id = $1 AND name = 'replication' \
         AND EXISTS (SELECT 1 FROM link_routes WHERE bucket_id = $1)"
            .to_owned(),
        "UPDATE link_routes SET bucket_id = NULL, link = NULL WHERE bucket_id = $1".to_owned(),
        format!(
            "UPDATE buckets SET notification = 0, history_flags = NULLIF(history_flags & ~{ROUTES}, 0) \
             WHERE bucket_id = $1"
        ),
    ]
}

/// Removes the notification rules that use a withdrawn grant. They were removed before the
/// withdrawal, and would otherwise send events again.
async fn remove_event_rules(database: &mut Target<'_>, grant: &Row) -> sqlx::Result<()> {
    let sql = "SELECT notification_number, rules FROM notifications WHERE bucket_id IN \
               (SELECT bucket_id FROM buckets WHERE owner_id = $1)";
    let mut rule_sets = Vec::new();
    let add = &mut |cells| rule_sets.push(Row::of_columns(&["number", "rules"], cells));
    each_row(database, sql.to_owned(), &[grant.cell("account_id")], add).await?;
    for set in rule_sets {
        let Ok(mut rules) = serde_json::from_str::<Vec<NotificationRule>>(set.text("rules")) else {
            continue;
        };
        rules.retain(|it| it.webhook != grant.text("target"));
        let rules = serde_json::json!(rules).to_string();
        let update = "UPDATE notifications SET rules = $2 WHERE notification_number = $1";
        let delete =
            "DELETE FROM notification_uses WHERE notification_number = $1 AND webhook = $2";
        for (sql, value) in [(update, text(rules)), (delete, grant.cell("target"))] {
            let values = [set.cell("number"), value];
            each_row(database, sql.to_owned(), &values, &mut drop).await?;
        }
    }
    Ok(())
}

/// Replaces the ACL and tags of one version, and recomputes its row's checksum.
async fn set_acl_and_tags(
    database: &mut Target<'_>,
    uid: Cell,
    acl_and_tags: &AclAndTags,
) -> sqlx::Result<()> {
    let sql = format!(
        "SELECT {} FROM versions WHERE uid = $1",
        CHECKSUMMED_COLUMNS.join(", ")
    );
    let mut checksummed_json = None;
    let update_attributes = &mut |cells| {
        checksummed_json = attributes_with_acl_and_tags(
            &Row::of_columns(&CHECKSUMMED_COLUMNS, cells),
            acl_and_tags,
        )
    };
    each_row(database, sql, std::slice::from_ref(&uid), update_attributes).await?;
    if let Some(checksummed_json) = checksummed_json {
        let sql = "UPDATE versions SET attributes = $2 WHERE uid = $1".to_owned();
        each_row(database, sql, &[uid, text(checksummed_json)], &mut drop).await?;
    }
    Ok(())
}

/// The columns that the checksum of a version's row covers.
const CHECKSUMMED_COLUMNS: [&str; 10] = [
    "uid",
    "bucket_id",
    "key",
    "sequence",
    "version_id",
    "size",
    "etag",
    "last_modified_ms",
    "parts",
    "attributes",
];

/// Returns the stored attributes with the ACL and tags replaced. Returns `None` for a damaged row,
/// which must stay unreadable.
fn attributes_with_acl_and_tags(row: &Row, acl_and_tags: &AclAndTags) -> Option<String> {
    let number = |column| row.number(column).cast_unsigned();
    let columns = Columns {
        uid: &Uuid::from_slice(row.bytes("uid")).ok()?,
        bucket: BucketId(row.number("bucket_id")),
        key: row.bytes("key"),
        sequence: number("sequence"),
        version_id: &VersionId(row.text("version_id").to_owned()),
        is_marker: false,
        size: number("size"),
        etag: row.text("etag"),
        last_modified_ms: number("last_modified_ms"),
        parts: (row.cell("parts") != Cell::Null).then(|| number("parts") as u32),
    };
    let stored = Some(row.text("attributes")).filter(|it| columns.matches_checksum(it))?;
    let attributes = Attributes {
        access: acl_and_tags.access.clone(),
        tags: acl_and_tags.tags.clone(),
        ..serde_json::from_str(stored).ok()?
    };
    row_check::checksummed_json(&columns, &attributes).ok()
}

/// Runs a statement, and passes each row to `on_row` as it arrives.
pub(in crate::recovery::backup) async fn each_row(
    database: &mut Target<'_>,
    sql: String,
    values: &[Cell],
    on_row: &mut (dyn FnMut(Vec<Cell>) + Send),
) -> sqlx::Result<()> {
    let sql = AssertSqlSafe(sql);
    match database {
        Target::Sqlite(connection) => {
            let mut rows = sqlx::query_with(sql, arguments(values)?).fetch(&mut **connection);
            while let Some(row) = rows.try_next().await? {
                let cells = (0..row.len()).map(|at| of_sqlite(&row, at));
                on_row(cells.collect::<Result<_, _>>()?);
            }
        }
        Target::Postgres(connection) => {
            let mut query = sqlx::query(sql);
            for value in values {
                query = match value {
                    Cell::Null => query.bind(None::<i64>),
                    Cell::Integer(number) => query.bind(*number),
                    Cell::Text(text) => query.bind(text.clone()),
                    Cell::Bytes(bytes) => query.bind(bytes.clone()),
                };
            }
            let mut rows = query.fetch(&mut **connection);
            while let Some(row) = rows.try_next().await? {
                let cells = (0..row.len()).map(|at| of_postgres(&row, at));
                on_row(cells.collect::<Result<_, _>>()?);
            }
        }
    }
    Ok(())
}
