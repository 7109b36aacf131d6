//! SSE-KMS, with two keys in a file. Vault is tested in `tests/identity`.

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::run::{ENCRYPTION, Run};

pub(crate) const KMS_KEY: &str = "x-amz-server-side-encryption-aws-kms-key-id";

/// The first key is the buckets' default.
pub(crate) const KMS_KEYS: [&str; 2] = ["main", "other"];

pub(crate) fn kms_headers(key: &str) -> BTreeMap<String, String> {
    [
        (ENCRYPTION.to_owned(), "aws:kms".to_owned()),
        (KMS_KEY.to_owned(), key.to_owned()),
    ]
    .into()
}

impl Run {
    pub(crate) fn kms_key_file(&self) -> PathBuf {
        self.server.data().with_file_name("kms-keys")
    }

    pub(crate) fn add_kms_key_versions(&mut self) {
        let lines =
            KMS_KEYS.map(|name| format!("{name}:{}\n", STANDARD.encode(self.random.bytes(32))));
        let file = OpenOptions::new()
            .create(true)
            .append(true)
            .mode(0o600)
            .open(self.kms_key_file());
        file.unwrap().write_all(lines.concat().as_bytes()).unwrap();
    }
}
