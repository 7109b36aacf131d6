//! Invariants that must hold in the database while no transaction is running.

use sqlx::Connection as _;

use super::forbidden::FORBIDDEN;
use super::postgres_server;
use super::world::{DatabaseLocation, World};

/// Panics with the name of a violated invariant.
pub(crate) async fn check(world: &World) {
    check_none(world, FORBIDDEN).await;
}

/// Each of the named statements must count no rows.
pub(crate) async fn check_none(world: &World, counts: &[(&str, &'static str)]) {
    match &world.place {
        DatabaseLocation::Sqlite(folder) => {
            let path = folder.path().join("metadata.db");
            let options = sqlx::sqlite::SqliteConnectOptions::new().filename(path);
            let mut connection = sqlx::SqliteConnection::connect_with(&options)
                .await
                .unwrap();
            for (name, sql) in counts {
                let count = sqlx::query_scalar::<_, i64>(*sql);
                let found = count.fetch_one(&mut connection).await.unwrap();
                assert_eq!(found, 0, "{name}");
            }
        }
        DatabaseLocation::Postgres(database) => {
            let url = postgres_server::server()
                .unwrap()
                .url(database, "invariants");
            let mut connection = sqlx::PgConnection::connect(&url).await.unwrap();
            for (name, sql) in counts {
                let count = sqlx::query_scalar::<_, i64>(*sql);
                let found = count.fetch_one(&mut connection).await.unwrap();
                assert_eq!(found, 0, "{name}");
            }
        }
    }
}
