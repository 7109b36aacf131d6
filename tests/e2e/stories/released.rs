//! A store written by the first release (`tests/released/make_store.py`), and the contents that it
//! must still return after any upgrade or move.

use std::fs;
use std::path::Path;
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use crate::support::client::{Call, Client};
use crate::support::digest::{md5_base64, sha256_hex};
use crate::support::xml::Element;

/// The expected contents of the fixture.
pub(crate) struct Released(Value);

/// The key of the fixture's SSE-C object.
const CUSTOMER_KEY: &[u8] = b"0123456789abcdef0123456789abcdef";

impl Released {
    /// The key of an object that a later release may add to the bucket `plain`.
    pub(crate) const NEW: &str = "written-later";

    /// Unpacks the fixture as the data folder `data`.
    pub(crate) fn unpack(data: &Path) -> Self {
        let folder = data.parent().unwrap();
        let packed = crate::support::root().join("tests/released/store-1a8ea65.tar.xz");
        let mut tar = Command::new("tar");
        tar.arg("-xJf").arg(packed).arg("-C").arg(folder);
        let unpacked = tar.arg("--strip-components=1").status();
        assert!(unpacked.unwrap().success(), "tar and xz work");
        let expected = fs::read(folder.join("expected.json")).unwrap();
        Self(serde_json::from_slice(&expected).unwrap())
    }

    /// Reads every object, and lists all versions.
    pub(crate) fn compare(&self, client: &Client) {
        for expected in self.0["objects"].as_array().unwrap() {
            let text = |name: &str| expected[name].as_str().unwrap();
            let mut call = Call::object("GET", text("bucket"), text("key"));
            if let Some(version) = expected["version"].as_str() {
                call = call.query("versionId", version);
            }
            if expected["ssec"] == true {
                let name = "x-amz-server-side-encryption-customer";
                call = call
                    .header(&format!("{name}-algorithm"), "AES256")
                    .header(&format!("{name}-key"), &STANDARD.encode(CUSTOMER_KEY))
                    .header(&format!("{name}-key-md5"), &md5_base64(CUSTOMER_KEY));
            }
            let answer = client.expect(200, &call);
            assert_eq!(answer.header("etag"), Some(text("etag")), "{expected}");
            assert_eq!(sha256_hex(&answer.body), text("sha256"), "{expected}");
        }
        for (bucket, expected) in self.0["buckets"].as_object().unwrap() {
            let call = Call::new("GET", &format!("/{bucket}")).flag("versions");
            let listed =
                Element::parse(&client.expect(200, &call.query("encoding-type", "url")).body);
            let versions = listed
                .all("Version")
                .filter(|it| it.text_of("Key") != Self::NEW);
            let found: Vec<[&str; 4]> = versions
                .map(|it| ["VersionId", "IsLatest", "Size", "ETag"].map(|name| it.text_of(name)))
                .collect();
            let expected = expected["versions"].as_array().unwrap();
            let expected: Vec<[String; 4]> = expected
                .iter()
                .map(|one| {
                    let text = |at: usize| match &one[at] {
                        Value::String(text) => text.clone(),
                        other => other.to_string(),
                    };
                    [1, 2, 3, 4].map(text)
                })
                .collect();
            assert_eq!(found, expected, "{bucket}");
        }
    }
}
