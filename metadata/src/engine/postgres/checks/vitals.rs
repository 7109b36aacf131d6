//! Reads the leader's [`Vitals`] (transaction id age, replication slots, blocking locks) in one
//! round trip.

use std::sync::LazyLock;

use sqlx::{PgConnection, Row as _};

use super::refused;
use crate::cluster::vitals::{REQUEST_TABLES, Vitals};
use crate::schema::{NEWEST, own_tables};

static QUERY: LazyLock<String> = LazyLock::new(|| {
    let tables = Vec::from_iter(own_tables::as_of(NEWEST));
    include_str!("vitals.sql")
        .replace("{TABLES}", &format!("{{{}}}", tables.join(",")))
        .replace(
            "{REQUEST_TABLES}",
            &format!("{{{}}}", REQUEST_TABLES.join(",")),
        )
});

pub(crate) async fn read(connection: &mut PgConnection) -> Result<Vitals, sqlx::Error> {
    let query: &'static str = QUERY.as_str();
    let row = match sqlx::raw_sql(query).fetch_one(&mut *connection).await {
        Err(error) if refused::skip("the log that replication slots retain", &error) => {
            let query = query.replace("GREATEST(pg_current_wal_lsn() - restart_lsn, 0)", "NULL");
            let query = sqlx::raw_sql(sqlx::AssertSqlSafe(query));
            query.fetch_one(connection).await?
        }
        row => row?,
    };
    let json: String = row.try_get(0)?;
    serde_json::from_str(&json).map_err(|error| sqlx::Error::Decode(error.into()))
}
