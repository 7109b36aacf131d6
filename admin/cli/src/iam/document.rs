//! Reads policy documents in the encodings that editors and shells produce.

use std::io::Read;
use std::path::Path;

use anyhow::{Context as _, anyhow, bail};
use holdfast_identity::{AccessPolicy, PolicyKind};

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

/// Reads a UTF-8 or UTF-16 file, and strips the byte order mark.
pub(crate) fn read_text(file: &Path) -> anyhow::Result<String> {
    let (name, mut bytes) = (file.display(), Vec::new());
    let mut read = |source: &mut dyn Read| source.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes);
    let result = if file == Path::new("-") {
        read(&mut std::io::stdin())
    } else {
        std::fs::File::open(file).and_then(|mut opened| read(&mut opened))
    };
    if result.with_context(|| format!("can't read {name}"))? as u64 > MAX_FILE_BYTES {
        bail!("{name} is larger than 1 MiB, so it is not a policy");
    }
    match decode(&bytes) {
        None => bail!("{name} is not text in UTF-8 or UTF-16; save it as UTF-8"),
        Some(text) if text.trim().is_empty() => bail!("{name} is empty; a policy is a JSON object"),
        Some(text) => Ok(text),
    }
}

/// Decodes UTF-8 or UTF-16. JSON begins with an ASCII character, so UTF-16 is recognized even
/// without a byte order mark.
pub(crate) fn decode(bytes: &[u8]) -> Option<String> {
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        let units = bytes.chunks(2).map(|pair| pair.try_into().ok().map(unit));
        String::from_utf16(&units.collect::<Option<Vec<_>>>()?).ok()
    };
    let text = match bytes {
        [0xff, 0xfe, ..] | [_, 0, ..] => utf16(u16::from_le_bytes)?,
        [0xfe, 0xff, ..] | [0, ..] => utf16(u16::from_be_bytes)?,
        _ => std::str::from_utf8(bytes).ok()?.to_owned(),
    };
    (!text.contains('\0')).then(|| text.trim_start_matches('\u{feff}').to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_encodings_give_the_same_text() {
        let text = "{\r\n\"Id\": \"é\"}";
        for saved in [text.to_owned(), format!("\u{feff}{text}")] {
            let utf16 = |unit: fn(u16) -> [u8; 2]| saved.encode_utf16().flat_map(unit).collect();
            let files: [Vec<u8>; 3] = [
                saved.clone().into(),
                utf16(u16::to_le_bytes),
                utf16(u16::to_be_bytes),
            ];
            for bytes in files {
                assert_eq!(decode(&bytes).as_deref(), Some(text), "{bytes:?}");
            }
        }
        for bad in [&b"{\xe9}"[..], b"\xff\xfe{", b"\xff\xfe\0\0{\0\0\0"] {
            assert_eq!(decode(bad), None, "{bad:?}");
        }
    }
}
