//! Reads the access-related rows from an image (a backup file) or a database, without modifying it.
//! A restore compares them with its backup to find later revocations.

use std::fs::File;
use std::io::{self, BufReader, Seek as _};
use std::path::{Path, PathBuf};

use sqlx::postgres::PgConnectOptions;
use sqlx::sqlite::SqliteConnectOptions;
use sqlx::{ConnectOptions as _, Connection as _, PgConnection, SqliteConnection};

use super::rows::each_row;
use super::state::{AccessState, Row};
use crate::engine::postgres::Hosts;
use crate::recovery::backup::RestoreError;
use crate::recovery::image::{Frame, ImageError, ImageReader, Target};

/// The columns of `versions` that decide who may read an object.
const VERSION_COLUMNS: [&str; 7] = [
    "uid",
    "bucket_id",
    "key",
    "sequence",
    "is_current",
    "is_marker",
    "attributes",
];

pub(super) enum Source {
    Image(File),
    Sqlite(PathBuf),
    Postgres(Box<PgConnectOptions>),
}

/// Receives the rows of `versions`.
pub(super) trait VersionSink: Send + 'static {
    fn take(&mut self, version: &Row);
}

impl Source {
    pub(super) fn of_file(path: &Path) -> Result<Self, RestoreError> {
        let file = File::open(path)?;
        match ImageReader::new(Box::new(BufReader::new(file.try_clone()?))) {
            Err(ImageError::NotAnImage) => Ok(Self::Sqlite(path.to_owned())),
            _ => Ok(Self::Image(file)),
        }
    }

    /// Returns the database of `url` and the other databases of its owner, ordered by name.
    pub(super) async fn of_server(url: &str) -> Result<Vec<(String, Self)>, RestoreError> {
        let (mut connection, options) = Hosts::parse(url)?.connect_with_options().await?;
        let sql = "SELECT CAST(datname AS TEXT) FROM pg_database WHERE datallowconn AND NOT datistemplate \
                   AND (datname = current_database() OR datname <> 'postgres' AND pg_has_role(datdba, 'USAGE')) ORDER BY 1";
        let names: Vec<String> = sqlx::query_scalar(sql).fetch_all(&mut connection).await?;
        connection.close().await?;
        let source = |name: String| {
            let options = Box::new(options.clone().database(&name));
            (format!("the database {name}"), Self::Postgres(options))
        };
        Ok(names.into_iter().map(source).collect())
    }

    /// Reads the state. Returns `None` if the source holds no metadata of the store that `old` is a
    /// backup of.
    pub(super) async fn state(
        &self,
        old: &AccessState,
    ) -> Result<Option<AccessState>, RestoreError> {
        let state = match self {
            Self::Image(file) => AccessState::of_image(rewound(file)?).await?,
            Self::Sqlite(path) => {
                let mut connection = open_sqlite(path).await?;
                let state = AccessState::of_database(Target::Sqlite(&mut connection), old).await;
                connection.close().await?;
                state?
            }
            Self::Postgres(options) => {
                let mut connection = open_postgres(options).await?;
                let sql = "SELECT to_regclass('meta') IS NOT NULL \
                           AND COALESCE(to_regclass('access_keys'), to_regclass('placements')) IS NOT NULL";
                let has_metadata: bool = sqlx::query_scalar(sql).fetch_one(&mut connection).await?;
                let state = match has_metadata {
                    true => {
                        AccessState::of_database(Target::Postgres(&mut connection), old).await?
                    }
                    false => AccessState::default(),
                };
                connection.close().await?;
                state
            }
        };
        Ok(Some(state).filter(|it| it.cluster() == old.cluster()))
    }

    /// Passes all versions to `sink`, one at a time.
    pub(super) async fn versions<S: VersionSink>(&self, mut sink: S) -> Result<S, RestoreError> {
        let sql = format!("SELECT {} FROM versions", VERSION_COLUMNS.join(", "));
        let on_row = &mut |cells| sink.take(&Row::of_columns(&VERSION_COLUMNS, cells));
        match self {
            Self::Image(file) => {
                let file = rewound(file)?;
                let read = tokio::task::spawn_blocking(move || versions_of_image(file, sink));
                return Ok(read.await.map_err(io::Error::other)??);
            }
            Self::Sqlite(path) => {
                let mut connection = open_sqlite(path).await?;
                each_row(&mut Target::Sqlite(&mut connection), sql, &[], on_row).await?;
                connection.close().await?;
            }
            Self::Postgres(options) => {
                let mut connection = open_postgres(options).await?;
                each_row(&mut Target::Postgres(&mut connection), sql, &[], on_row).await?;
                connection.close().await?;
            }
        }
        Ok(sink)
    }
}

fn versions_of_image<S: VersionSink>(file: File, mut sink: S) -> Result<S, ImageError> {
    let mut image = ImageReader::new(Box::new(BufReader::with_capacity(1 << 20, file)))?;
    let tables = image.header().schema.tables.clone();
    while let Some(frame) = image.next()? {
        if let Frame::Rows { table, rows } = frame
            && tables[table].name == "versions"
        {
            for cells in rows {
                sink.take(&Row::of(&tables[table], cells));
            }
        }
    }
    Ok(sink)
}

fn rewound(mut file: &File) -> io::Result<File> {
    file.rewind()?;
    file.try_clone()
}

async fn open_sqlite(path: &Path) -> sqlx::Result<SqliteConnection> {
    let mut wal_path = path.as_os_str().to_owned();
    wal_path.push("-wal");
    // Without a WAL file, no process has the database open. Open it as immutable, because even a
    // reader would create that file.
    let options = SqliteConnectOptions::new()
        .filename(path)
        .read_only(true)
        .immutable(!Path::new(&wal_path).exists());
    options.disable_statement_logging().connect().await
}

/// Connects with a lock timeout. Only an exclusive lock blocks a reader, but an uncommitted
/// `TRUNCATE` holds one until an operator ends it.
async fn open_postgres(options: &PgConnectOptions) -> sqlx::Result<PgConnection> {
    let mut connection = options.connect().await?;
    sqlx::query("SET lock_timeout = '1s'")
        .execute(&mut connection)
        .await?;
    Ok(connection)
}
