//! Common PostgreSQL deployments: shared schemas, proxies and TLS. Dumps are tested in
//! `webhooks/postgres.rs`.

mod one_name;
mod tls;

use std::fs;
use std::process::{Child, Stdio};

use crate::stories::cluster::DEADLINE;
use crate::support::postgres::{as_user, command, new_folder};
use crate::support::server::{Server, postgres};

const BUCKET: &str = "operated";
const URL: &str = "HOLDFAST_METADATA_URL";

fn sql(database: &str, statement: &str) -> String {
    let mut psql = postgres().client("psql");
    let output = psql.args(["-XAtqd", database, "-c", statement]).output();
    let output = output.unwrap();
    assert!(output.status.success(), "{statement}: {output:?}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

#[test]
#[ignore = "long: use tests/run"]
fn f88_move_backup_and_restore_leave_other_applications_tables_alone() {
    let mut server = Server::prepare("shared-schema").on_sqlite();
    server.restart();
    server.client().create_bucket(BUCKET);
    server.client().put(BUCKET, "kept", b"bytes");
    assert!(server.stop(), "it stops well");
    let mut server = server.on_postgres();
    let (url, database) = (server.variable(URL), server.database());
    let create = "CREATE TABLE invoices (amount NUMERIC); INSERT INTO invoices VALUES (9.5)";
    sql(&database, create);
    let invoices = || sql(&database, "SELECT amount FROM public.invoices");

    server.metadata_offline(&["move", "--into", &url]);
    server.restart();
    let backup = server.data().with_file_name("backup").display().to_string();
    server.admin_does(&["metadata", "backup", "--to", &backup]);
    assert!(server.stop(), "it stops well");
    server.metadata_offline(&["move", "--from", &url]);
    assert_eq!(invoices(), "9.5");

    server.metadata_offline(&["restore", &backup, "--into", &url]);
    assert_eq!(invoices(), "9.5");
    server.restart();
    assert_eq!(server.client().get(BUCKET, "kept").body, b"bytes");
}

struct Pooler(Child);

impl Drop for Pooler {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

#[test]
#[ignore = "long: use tests/run"]
fn f94_pgbouncer_in_transaction_mode_is_refused_by_name() {
    let program = std::path::Path::new("/usr/sbin/pgbouncer");
    if !program.exists() {
        eprintln!("*** SKIPPED: pgbouncer is not installed ***");
        return;
    }
    for ignored in ["", "extra_float_digits,options"] {
        let server = Server::prepare("pgbouncer").on_sqlite().on_postgres();
        let folder = new_folder("pgbouncer");
        let (place, socket) = (folder.display(), postgres().socket());
        let settings = format!(
            "[databases]\n* = host={} user=holdfast\n[pgbouncer]\nunix_socket_dir = {place}\n\
             listen_port = 5432\nauth_type = any\npool_mode = transaction\n\
             ignore_startup_parameters = {ignored}\n",
            socket.parent().unwrap().display()
        );
        fs::write(folder.join("ini"), settings).unwrap();
        let mut pooler = command(&as_user(&folder), program);
        let pooler = pooler.arg(folder.join("ini")).stderr(Stdio::null()).spawn();
        let _pooler = Pooler(pooler.unwrap());
        let url = format!(
            "postgres://holdfast@localhost/{}?host={place}",
            server.database()
        );
        let mut server = server.on_database(&url);
        server.wait_until("PgBouncer listens", DEADLINE, |_| {
            folder.join(".s.PGSQL.5432").exists()
        });
        // The second start encounters the prepared statements of the first.
        for _ in 0..2 {
            let said = server.start_refused();
            assert!(said.contains("PgBouncer's transaction mode"), "{said}");
        }
        fs::remove_dir_all(&folder).ok();
    }
}
