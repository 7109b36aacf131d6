//! Reads policy documents and passwords in the encodings that editors and shells produce.

use std::io::Read;
use std::path::Path;

use anyhow::{Context as _, anyhow, bail};
use holdfast_identity::{AccessPolicy, PolicyKind};
use holdfast_model::ldap::BindPassword;
use holdfast_runtime::decode_text;

/// Maximum size of a policy file. Any policy is far smaller, even in UTF-16.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// Reads and validates the policy of a user, a group or a key. `-` is standard input.
pub(super) fn read_policy(file: &Path) -> anyhow::Result<String> {
    read_document(file, PolicyKind::Identity)
}

pub(super) fn read_document(file: &Path, kind: PolicyKind) -> anyhow::Result<String> {
    let text = read_text(file)?;
    AccessPolicy::parse(&text, kind).map_err(|error| anyhow!("{}: {error}", file.display()))?;
    Ok(text)
}

/// Reads a directory's bind password. `-` is standard input.
pub(crate) fn read_password(file: &Path) -> anyhow::Result<BindPassword> {
    let password = BindPassword::from_file(&decode(file, "password")?);
    if password.0.is_empty() {
        bail!("{} is empty", file.display());
    }
    Ok(password)
}

/// Reads a file that must not be empty. `-` is standard input.
pub(crate) fn read_text(file: &Path) -> anyhow::Result<String> {
    let text = decode(file, "policy")?;
    if text.trim().is_empty() {
        bail!("{} is empty; a policy is a JSON object", file.display());
    }
    Ok(text)
}

/// Reads a UTF-8 or UTF-16 file, and strips the byte order mark.
fn decode(file: &Path, content: &str) -> anyhow::Result<String> {
    let (name, mut bytes) = (file.display(), Vec::new());
    let mut read = |source: &mut dyn Read| source.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes);
    let result = if file == Path::new("-") {
        read(&mut std::io::stdin())
    } else {
        std::fs::File::open(file).and_then(|mut opened| read(&mut opened))
    };
    if result.with_context(|| format!("can't read {name}"))? as u64 > MAX_FILE_BYTES {
        bail!("{name} is larger than 1 MiB, so it is not a {content}");
    }
    decode_text(&bytes).with_context(|| format!("can't read {name}"))
}
