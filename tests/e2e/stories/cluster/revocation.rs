//! A permission change takes effect at once on a gateway that has cached the old permissions.

use crate::support::client::{Call, Client};
use crate::support::server::Server;

const BUCKET: &str = "revoked";

const DENY: &str = r#"{"Statement": {"Effect": "Deny", "Principal": "*", "Action": "s3:*",
    "Resource": "arn:aws:s3:::revoked/*"}}"#;

/// Changes go through the first gateway, and requests through the second.
pub(super) fn holds_at_once_on_another_gateway(server: &Server) {
    let (first, second) = (server.client_of("g1"), server.client_of("g2"));
    let object = |method| Call::object(method, BUCKET, "k");
    let policy = |method| Call::new(method, &format!("/{BUCKET}")).flag("policy");
    first.create_bucket(BUCKET);
    second.put(BUCKET, "k", b"old");

    for refused in [object("GET"), object("PUT").body(b"new"), object("DELETE")] {
        first.expect(204, &policy("PUT").body(DENY.as_bytes()));
        assert_eq!(second.expect(403, &refused).code(), "AccessDenied");
        // A cached denial also ends at once.
        first.expect(204, &policy("DELETE"));
        assert_eq!(second.expect(200, &object("GET")).body, b"old");
    }

    // A change to another bucket does not fail a write.
    first.create_bucket("unrelated");
    second.put(BUCKET, "k", b"new");
    assert_eq!(first.get(BUCKET, "k").body, b"new");
    first.expect(204, &Call::new("DELETE", "/unrelated"));

    let key = server.admin_json(&["key", "create"]);
    let [id, secret] = ["access_key", "secret_key"].map(|half| key[half].as_str().unwrap());
    let revoked = Client::new(second.address, id, secret);
    revoked.expect(200, &object("GET"));
    server.admin_does(&["key", "delete", id]);
    assert_eq!(
        revoked.expect(403, &object("GET")).code(),
        "InvalidAccessKeyId"
    );

    first.expect(204, &object("DELETE"));
    first.expect(204, &Call::new("DELETE", &format!("/{BUCKET}")));
}
