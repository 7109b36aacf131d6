//! The PostgreSQL server of this test process, and a database for each test.
//!
//! If PostgreSQL is not installed, the tests report that they were skipped, or fail if
//! `HOLDFAST_TEST_POSTGRES=require`.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

use sqlx::Connection as _;

use crate::postgres;

/// The server of this test process.
pub struct Server {
    server: postgres::Server,
    databases: AtomicU32,
    /// A second server, which has only the database [`ALONE`].
    alone: OnceLock<postgres::Server>,
}

/// A database for the one test that counts rows exactly. An open transaction in any database of a server makes scans
/// in all others read the index entries of deleted rows again.
pub const ALONE: &str = "alone";

/// Returns the server, starting it on first use, or `None` if PostgreSQL is not installed.
pub fn server() -> Option<&'static Server> {
    static SERVER: OnceLock<Option<Server>> = OnceLock::new();
    SERVER.get_or_init(Server::start).as_ref()
}

/// Reports a test as skipped for lack of PostgreSQL, or fails it if PostgreSQL is required.
pub fn skipped() {
    let required = std::env::var("HOLDFAST_TEST_POSTGRES").is_ok_and(|v| v == "require");
    assert!(
        !required,
        "PostgreSQL is required by HOLDFAST_TEST_POSTGRES and not installed"
    );
    crate::report_skip("it needs PostgreSQL");
}

impl Server {
    fn start() -> Option<Self> {
        let Some(server) = postgres::Server::start() else {
            skipped();
            return None;
        };
        Some(Self {
            server,
            databases: AtomicU32::new(0),
            alone: OnceLock::new(),
        })
    }

    /// Returns the URL of a database, with `application` as the application name.
    pub fn url(&self, database: &str, application: &str) -> String {
        if database == ALONE {
            let server = self
                .alone
                .get_or_init(|| postgres::Server::start().unwrap());
            return server.url("postgres", application);
        }
        self.server.url(database, application)
    }

    /// Creates an empty database and returns its name.
    pub async fn database(&self) -> String {
        self.copy_database("template1").await
    }

    /// Copies a database that has no connections, and returns the name of the copy.
    pub async fn copy_database(&self, template: &str) -> String {
        let name = format!("test_{}", self.databases.fetch_add(1, Ordering::Relaxed));
        let mut connection = sqlx::PgConnection::connect(&self.url("postgres", "maker"))
            .await
            .unwrap();
        let create = format!("CREATE DATABASE {name} TEMPLATE {template}");
        sqlx::raw_sql(sqlx::AssertSqlSafe(create))
            .execute(&mut connection)
            .await
            .unwrap();
        connection.close().await.unwrap();
        name
    }
}
