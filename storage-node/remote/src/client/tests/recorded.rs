//! Recorded exchanges of protocol version 1, byte for byte. They must never change, because during
//! an upgrade gateways and workers of the previous release talk to nodes of this one.

use holdfast_types::{ClusterId, FragmentStore as _};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::{Served, joined};

const FRAGMENT: &str = "0198c0ffee0070008000000000000001.local.1.0";
/// The checksum of block 0, followed by the block `hello`.
const HELLO: &[u8] = b"\x74\x4d\x66\xcc\x15\x70\xde\x62hello";

/// A request for `DRIVE` and `FRAGMENT`, its body, the response's status and protocol headers, and
/// the response's body.
type Exchange = (&'static str, &'static [u8], &'static str, &'static [u8]);

const EXCHANGES: [Exchange; 11] = [
    (
        "PUT /v1/drives/DRIVE/fragments/FRAGMENT\nholdfast-layout: copies:2\nholdfast-blob-length: 5",
        b"\x74\x4d\x66\xcc\x15\x70\xde\x62helloHFCOMMIT",
        "204",
        b"",
    ),
    (
        "PUT /v1/drives/DRIVE/fragments/FRAGMENT\nholdfast-layout: copies:2\nholdfast-blob-length: 5",
        b"\x74\x4d\x66\xcc\x15\x70\xde\x62helloHFCOMMIT",
        "409",
        br#"{"error":"exists"}"#,
    ),
    (
        "GET /v1/drives/DRIVE/fragments/FRAGMENT?first=0&count=1\nholdfast-layout: copies:2\nholdfast-blob-length: 5",
        b"",
        "200",
        HELLO,
    ),
    (
        "GET /v1/drives/DRIVE/fragments/FRAGMENT?stat=",
        b"",
        "200 holdfast-blob-length: 5 holdfast-layout: copies:2",
        b"",
    ),
    (
        "GET /v1/drives/DRIVE/fragments?limit=10",
        b"",
        "200",
        br#"["0198c0ffee0070008000000000000001.local.1.0"]"#,
    ),
    (
        "GET /v1/drives/DRIVE/fragments?after=FRAGMENT&limit=10",
        b"",
        "200",
        b"[]",
    ),
    ("GET /v1/findings", b"", "200", b"[]"),
    (
        "DELETE /v1/drives/DRIVE/fragments/FRAGMENT\nholdfast-generation: 7",
        b"",
        "204 holdfast-deleted: removed",
        b"",
    ),
    (
        "DELETE /v1/drives/DRIVE/fragments/FRAGMENT\nholdfast-generation: 7",
        b"",
        "204 holdfast-deleted: absent",
        b"",
    ),
    (
        "GET /v1/drives/DRIVE/fragments/FRAGMENT?stat=",
        b"",
        "404",
        br#"{"error":"not-found"}"#,
    ),
    ("GET /health", b"", "200", b"ok\n"),
];

/// The fields that a node's status must have.
const NODE: [&str; 12] = [
    "protocol",
    "version",
    "node",
    "zone",
    "region",
    "cluster",
    "drives",
    "space",
    "new_folders",
    "session",
    "running_ms",
    "highest_generation",
];
/// The fields that a drive's status must have.
const DRIVE: [&str; 9] = [
    "id",
    "region",
    "zone",
    "node",
    "state",
    "reason",
    "path",
    "capacity_bytes",
    "free_bytes",
];

/// Sends a request. Returns the response's status and protocol headers, and its body.
async fn ask(address: &str, request: &str, body: &[u8]) -> (String, Vec<u8>) {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let (line, headers) = request.split_once('\n').unwrap_or((request, ""));
    let head = format!(
        "{line} HTTP/1.1\r\nhost: node\r\nconnection: close\r\ncontent-length: {}\r\n{}\r\n",
        body.len(),
        headers
            .lines()
            .map(|it| format!("{it}\r\n"))
            .collect::<String>()
    );
    stream.write_all(head.as_bytes()).await.unwrap();
    stream.write_all(body).await.unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await.unwrap();
    let end = answer.windows(4).position(|it| it == b"\r\n\r\n").unwrap();
    let head = String::from_utf8(answer[..end].to_vec()).unwrap();
    let (status, headers) = head.split_once("\r\n").unwrap();
    let mut said: Vec<&str> = headers
        .lines()
        .filter(|it| it.starts_with("holdfast-"))
        .collect();
    said.sort_unstable();
    said.insert(0, status.split(' ').nth(1).unwrap());
    (said.join(" "), answer.split_off(end + 4))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_answers_the_release_before_as_it_always_did() {
    let folder = TempDir::new().unwrap();
    let node = Served::start("n1", folder.path(), "127.0.0.1:0").await;
    let address = node.member.address.to_string();
    let store = joined(&[&node], ClusterId::generate()).await;
    let drive = store.drives()[0].id.to_string();
    for (request, body, said, content) in EXCHANGES {
        let request = request
            .replace("DRIVE", &drive)
            .replace("FRAGMENT", FRAGMENT);
        let (head, answer) = ask(&address, &request, body).await;
        assert_eq!(
            (&*head, answer.escape_ascii().to_string()),
            (said, content.escape_ascii().to_string()),
            "{request}"
        );
    }

    let (_, view) = ask(&address, "GET /v1/node", b"").await;
    let view: serde_json::Value = serde_json::from_slice(&view).unwrap();
    for field in NODE {
        assert!(view.get(field).is_some(), "{field}: {view:#}");
    }
    for field in DRIVE {
        assert!(view["drives"][0].get(field).is_some(), "{field}: {view:#}");
    }
    node.stop().await;
}
