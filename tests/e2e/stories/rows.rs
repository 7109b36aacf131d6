//! Flips bits in the database rows of versions. A read must return an error or the right bytes, and
//! the recovery procedure that the log recommends must work.
//!
//! SQLite has no content checksums, so `integrity_check` finds nothing wrong with such a file.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::support::client::{Call, Client};
use crate::support::digest::md5_hex;
use crate::support::drives::write_in_place;
use crate::support::random::Random;
use crate::support::server::Server;

const BUCKET: &str = "rows";

/// Number of objects. A different bit is flipped for each.
const OBJECTS: usize = 240;

/// The maximum length of these objects' rows.
const ROW_BYTES: usize = 500;

struct Object {
    key: String,
    body: Vec<u8>,
}

fn put_objects(client: &Client) -> Vec<Object> {
    client.create_bucket(BUCKET);
    let mut random = Random::new(9);
    let put = |number: usize| {
        // Most objects are packed, some have one stripe, and some have several.
        let most = [60_000, 300_000, 1_193_050]
            [usize::from(number.is_multiple_of(10)) + usize::from(number.is_multiple_of(40))];
        let len = random.between(1000, most) as usize;
        let object = Object {
            key: format!("object/{number:03}"),
            body: random.bytes(len),
        };
        let call = Call::object("PUT", BUCKET, &object.key)
            .header("content-type", "text/plain")
            .header("x-amz-meta-number", &number.to_string())
            .body(&object.body);
        client.expect(200, &call);
        object
    };
    (0..OBJECTS).map(put).collect()
}

fn database(server: &Server) -> PathBuf {
    server.data().join("metadata").join("holdfast.db")
}

/// Returns the file ranges of the unindexed columns of an object's row, from the size (in as few
/// bytes as possible) and the ETag to the end of the attributes. Moved rows leave old copies, which
/// are never read.
fn rows_of(file: &[u8], object: &Object) -> Vec<Range<usize>> {
    let size = (object.body.len() as u64).to_be_bytes();
    // A signed number of 1, 2, 3 or 4 bytes.
    let width = (1..8).find(|width| object.body.len() < 1 << (8 * width - 1));
    let in_indexes = [object.key.as_bytes(), b"null"].concat();
    let begin = [
        in_indexes.as_slice(),
        &size[8 - width.unwrap()..],
        md5_hex(&object.body).as_bytes(),
    ]
    .concat();
    let member = b"\"row_check\":\"";
    let (mut rows, mut at) = (Vec::new(), 0);
    while let Some(next) = find(&file[at..], &begin) {
        let start = at + next;
        let name = start + find(&file[start..], member).unwrap();
        let end = name + member.len() + 16 + b"\"}".len();
        // The end of an old copy may have been overwritten.
        let is_whole = end - start < ROW_BYTES;
        rows.extend(is_whole.then(|| start + in_indexes.len()..end));
        at = start + begin.len();
    }
    assert!(!rows.is_empty(), "no row of {}", object.key);
    rows
}

fn find(bytes: &[u8], wanted: &[u8]) -> Option<usize> {
    bytes.windows(wanted.len()).position(|it| it == wanted)
}

/// Reads an object in several ways and returns how many reads failed. Checks that each complete
/// response is correct.
fn refusals(client: &Client, object: &Object) -> usize {
    let Object { key, body } = object;
    let mut refused = 0;
    // An aborted response shows as a connection error.
    match client.try_send(&Call::object("GET", BUCKET, key)) {
        Ok(answer) if answer.status == 200 => {
            assert!(answer.body == *body, "{key}: 200 with other bytes");
            assert_eq!(answer.etag(), md5_hex(body), "{key}");
            assert_eq!(answer.header("content-type"), Some("text/plain"), "{key}");
        }
        Ok(answer) => {
            assert_eq!(
                (answer.status, answer.code()),
                (500, "InternalError"),
                "{key}"
            );
            refused += 1;
        }
        Err(_) => refused += 1,
    }
    let (first, last) = (body.len() / 3, body.len() / 2);
    let range = Call::object("GET", BUCKET, key).header("range", &format!("bytes={first}-{last}"));
    match client.try_send(&range) {
        Ok(answer) if answer.status == 206 => {
            assert!(
                answer.body == body[first..=last],
                "{key}: 206 with other bytes"
            );
        }
        Ok(answer) => {
            assert_eq!(answer.status, 500, "{key}: {}", answer.shown());
            refused += 1;
        }
        Err(_) => refused += 1,
    }
    let head = client.send(&Call::object("HEAD", BUCKET, key));
    if head.status == 200 {
        let len = body.len().to_string();
        assert_eq!(head.header("content-length"), Some(len.as_str()), "{key}");
        assert_eq!(head.etag(), md5_hex(body), "{key}");
    } else {
        assert_eq!(head.status, 500, "{key}");
        refused += 1;
    }
    refused
}

#[test]
#[ignore = "long: use tests/run"]
fn a_flipped_bit_in_a_row_is_an_error_and_never_other_bytes() {
    let mut server = Server::start("rows-flipped");
    let client = server.client();
    let objects = put_objects(&client);
    assert!(server.stop(), "it stops well");

    let path = database(&server);
    let file = fs::read(&path).unwrap();
    for (number, object) in objects.iter().enumerate() {
        for row in rows_of(&file, object) {
            let at = row.start + number % row.len();
            write_in_place(&path, &[file[at] ^ 1 << (number % 8)], at as u64);
        }
    }
    let said = python(
        &path,
        "print(d.execute('PRAGMA integrity_check').fetchone()[0])",
    );
    assert_eq!(said.trim(), "ok", "the database sees nothing");

    server.restart();
    let client = server.client();
    let refused: Vec<usize> = objects.iter().map(|it| refusals(&client, it)).collect();
    // Only a flip in the checksum's field name goes undetected, and it leaves the rest of the row
    // correct.
    let served = refused.iter().filter(|refused| **refused == 0).count();
    assert!(
        served <= "\"row_check\":\"".len(),
        "{served} served: {refused:?}"
    );
    assert!(refused.iter().all(|it| [0, 3].contains(it)), "{refused:?}");
    assert!(
        server.log().contains("docs/backup-and-restore.md"),
        "the operator is told"
    );
    // A listing still shows all objects.
    let list = Call::new("GET", &format!("/{BUCKET}")).query("list-type", "2");
    let listed = client.expect(200, &list);
    let listed = String::from_utf8_lossy(&listed.body).into_owned();
    for object in &objects {
        assert!(listed.contains(&object.key), "{} is listed", object.key);
    }
    let verified = server.verify_live(&["--quick"]);
    assert!(verified.broken("Rows") as usize >= OBJECTS - served);

    // Follow the recommended procedure: rebuild the database from the intact journal on the drives.
    assert!(server.stop(), "it stops well");
    let folder = server.data().join("metadata");
    fs::rename(&folder, server.data().with_file_name("metadata-aside")).unwrap();
    server.restart();
    let client = server.client();
    for object in &objects {
        assert_eq!(refusals(&client, object), 0, "{}", object.key);
    }
}

/// Runs Python code with the database connection as `d`, and returns its output.
fn python(database: &Path, line: &str) -> String {
    let script = format!(
        "import re, sqlite3, sys\nd = sqlite3.connect(sys.argv[1])\n{line}\nd.commit()\nd.close()"
    );
    let output = Command::new("python3")
        .args(["-c", &script])
        .arg(database)
        .output()
        .unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{error}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
#[ignore = "long: use tests/run"]
fn without_a_checksum_in_its_row_a_whole_object_is_still_compared() {
    let mut server = Server::start("rows-old");
    let client = server.client();
    client.create_bucket(BUCKET);
    let mut random = Random::new(10);
    let bodies: Vec<Vec<u8>> = [5000, 300_000, 9_000_000]
        .map(|len| random.bytes(len))
        .into();
    for body in &bodies {
        client.put(BUCKET, &body.len().to_string(), body);
    }
    assert!(server.stop(), "it stops well");
    // Strip the row checksums, to get rows as an older release wrote them.
    let without = "rows = d.execute('SELECT uid, attributes FROM versions').fetchall()\n\
                   for uid, text in rows:\n\
                   \x20   text = re.sub(r',?\"row_check\":\"[0-9a-f]{16}\"', '', text)\n\
                   \x20   d.execute('UPDATE versions SET attributes = ? WHERE uid = ?', (text, uid))";
    python(&database(&server), without);
    server.restart();
    for body in &bodies {
        let answer = server.client().get(BUCKET, &body.len().to_string());
        assert!(
            answer.status == 200 && answer.body == *body,
            "old rows are served"
        );
    }
    assert!(server.stop(), "it stops well");
    let cut = "d.execute('UPDATE versions SET size = size - 1000')\n\
               d.execute('UPDATE slices SET len = len - 1000')";
    python(&database(&server), cut);
    server.restart();
    for body in &bodies {
        let call = Call::object("GET", BUCKET, &body.len().to_string());
        match server.client().try_send(&call) {
            Ok(answer) => assert_eq!(answer.status, 500, "{} bytes", body.len()),
            Err(error) => assert!(body.len() > 100_000, "broken off: {error}"),
        }
    }
    assert!(server.log().contains("differs from what was written"));
}
