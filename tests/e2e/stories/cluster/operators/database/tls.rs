//! The TLS options of a database URL verify PostgreSQL's certificate as in libpq, or the URL is
//! rejected.

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::support::postgres::{self, as_user, new_folder};
use crate::support::server::{Server, free_address};

fn openssl(folder: &Path, words: &str) -> String {
    let mut openssl = Command::new("openssl");
    let output = openssl.args(words.split(' ')).current_dir(folder).output();
    let output = output.expect("openssl is installed");
    assert!(output.status.success(), "{words}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Creates two CAs, `right.crt` and `wrong.crt`, and two certificates signed by the first, `v3.crt`
/// and `v1.crt`.
fn make_certificates(folder: &Path) {
    let key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
    for name in ["right", "wrong"] {
        let files = format!("-keyout {name}.key -out {name}.crt");
        openssl(folder, &format!("req -x509 {key} -subj /CN={name} {files}"));
    }
    openssl(
        folder,
        &format!("req {key} -subj /CN=db -keyout db.key -out db.csr"),
    );
    fs::write(folder.join("names"), "subjectAltName=IP:::1,IP:127.0.0.1").unwrap();
    let sign = "x509 -req -in db.csr -CA right.crt -CAkey right.key -set_serial 1";
    openssl(folder, &format!("{sign} -extfile names -out v3.crt"));
    openssl(folder, &format!("{sign} -out v1.crt"));
}

/// Starts PostgreSQL with `certificate`, on IPv6 if available. Also returns its URL without
/// parameters.
fn start(certificates: &Path, certificate: &str) -> (postgres::Server, String) {
    let folder = new_folder("pg-tls");
    for (from, to) in [(certificate, "crt"), ("db.key", "key")] {
        fs::copy(certificates.join(from), folder.join(to)).unwrap();
        as_user(&folder.join(to));
    }
    let (address, host) = match TcpListener::bind("[::1]:0") {
        Ok(_) => ("::1", "[::1]"),
        Err(_) => ("127.0.0.1", "127.0.0.1"),
    };
    let arguments = format!(
        "-c listen_addresses={address} -c ssl=on -c ssl_cert_file=../crt -c ssl_key_file=../key"
    );
    let port = free_address().port();
    let server = postgres::Server::start_with(folder, &[], port, &arguments);
    let url = format!("postgres://holdfast@{host}:{port}/postgres");
    (server.expect("PostgreSQL is installed"), url)
}

#[test]
#[ignore = "long: use tests/run"]
fn f92_tls_is_verified_as_libpq_does_or_the_url_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    make_certificates(folder.path());
    let file = |name: &str| folder.path().join(name).display().to_string();
    let (right, wrong) = (file("right.crt"), file("wrong.crt"));
    let (database, url) = start(folder.path(), "v3.crt");
    let untrusted = Some("no trusted authority has signed it");
    let mut server = Server::prepare("postgres-tls").on_sqlite();
    for (query, system, refusal) in [
        (
            format!("sslmode=require&sslrootcert={wrong}"),
            &right,
            untrusted,
        ),
        ("sslrootcert=system".to_owned(), &wrong, untrusted),
        (
            "ssl_mode=require".to_owned(),
            &right,
            Some("unknown parameter `ssl_mode`"),
        ),
        (
            "channel_binding=require".to_owned(),
            &right,
            Some("is not supported"),
        ),
        (
            format!("sslmode=verify-full&sslrootcert={right}"),
            &wrong,
            None,
        ),
        ("sslrootcert=system".to_owned(), &right, None),
    ] {
        server = server.on_database(&format!("{url}?{query}"));
        server = server.with_environment("SSL_CERT_FILE", system);
        if let Some(refusal) = refusal {
            let said = server.start_refused();
            assert!(said.contains(refusal), "{query}: {said}");
        } else {
            server.restart();
            assert!(server.stop(), "it stops well");
        }
    }

    // A running server reads the file again for each connection.
    let replaced = file("replaced.crt");
    fs::copy(&right, &replaced).unwrap();
    server = server.on_database(&format!("{url}?sslmode=verify-ca&sslrootcert={replaced}"));
    server.restart();
    let refusals = |server: &Server| server.log().matches("no trusted authority").count();
    let earlier = refusals(&server);
    fs::copy(&wrong, &replaced).unwrap();
    let disconnect =
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE client_addr IS NOT NULL";
    assert!(database.run("psql", &["-d", "postgres", "-c", disconnect]));
    let deadline = Duration::from_secs(20);
    server.wait_until("it refuses the certificate", deadline, |it| {
        refusals(it) > earlier
    });
    fs::copy(&right, &replaced).unwrap();
    server.wait_until("it serves again", deadline, Server::is_ready);
    assert!(server.stop(), "it stops well");

    let mut server = server.on_database("postgres://holdfast@127.0.0.1:1,127.0.0.1:2/postgres");
    server.set_variable("PGHOSTADDR", "127.0.0.1");
    let said = server.start_refused();
    assert!(said.contains("PGHOSTADDR names one address"), "{said}");
    server.set_variable("PGHOSTADDR", "");

    // OpenSSL 3.2 and newer write version 3 even without extensions.
    if openssl(folder.path(), "x509 -in v1.crt -text").contains("Version: 1") {
        let (_database, url) = start(folder.path(), "v1.crt");
        let said = server.on_database(&url).start_refused();
        assert!(said.contains("X.509 version 1"), "{said}");
    }
}
