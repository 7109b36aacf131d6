//! The master key file. It lists the newest key first, is replaced atomically, and is readable only
//! by its owner.
//!
//! A *master key* encrypts the data keys of objects and the secrets of access keys.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use holdfast_runtime::{decode_text, durable};
use holdfast_sealing::MasterKey;
use zeroize::Zeroizing;

use super::error::MasterKeysError;

/// The file's header, which warns the operator against deleting it.
const HEADER: &str = "# The master keys of this store, newest first: id, key, time. Encrypted objects \
                      can't be read without them.\n# Keep this file secret, and keep a copy on \
                      another machine.\n";

/// Reads the keys in the file. Returns none if the file does not exist.
pub(super) fn read(file: &Path) -> Result<Vec<MasterKey>, MasterKeysError> {
    let text = fs::read(file).and_then(|bytes| decode_text(&Zeroizing::new(bytes)));
    let text = match text.map(Zeroizing::new) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => {
            return Err(MasterKeysError::Read(file.to_owned(), error));
        }
    };
    let metadata = fs::metadata(file);
    let metadata = metadata.map_err(|error| MasterKeysError::Read(file.to_owned(), error))?;
    let mode = metadata.permissions().mode();
    if mode & 0o077 != 0 {
        tracing::warn!(
            "{} holds the master keys and is readable by other users: run chmod 600 on it",
            file.display()
        );
    }
    let lines = text.lines().enumerate();
    let lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    let keys: Vec<MasterKey> = lines
        .map(|(number, line)| {
            MasterKey::from_line(line)
                .map_err(|error| MasterKeysError::Line(file.to_owned(), number + 1, error))
        })
        .collect::<Result<_, _>>()?;
    if keys.is_empty() {
        return Err(MasterKeysError::EmptyFile(file.to_owned()));
    }
    Ok(keys)
}

/// Replaces the file atomically and durably, never readable by other users. Without keys the file
/// is erased, because an empty file counts as damaged.
pub(super) fn write(file: &Path, keys: &[MasterKey]) -> io::Result<()> {
    if keys.is_empty() {
        return erase(file);
    }
    durable::replace(file, text(keys).as_bytes(), 0o600)
}

pub(super) fn text(keys: &[MasterKey]) -> Zeroizing<String> {
    let mut text = Zeroizing::new(HEADER.to_owned());
    for key in keys {
        text.push_str(&key.line());
        text.push('\n');
    }
    text
}

/// Removes the file and any leftover of an interrupted write, and overwrites their freed blocks.
pub(super) fn erase(file: &Path) -> io::Result<()> {
    for path in [&file.with_extension("new"), file] {
        if !path.try_exists()? {
            continue;
        }
        let open = fs::File::options().write(true).open(path);
        fs::remove_file(path)?;
        durable::sync_parent(path)?;
        // Overwrite only if no hard link is left, because another link may be the operator's
        // backup.
        if let Ok(mut open) = open
            && let found = open.metadata()?
            && found.nlink() == 0
        {
            open.write_all(&vec![0; found.len() as usize])?;
            open.sync_data()?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::error::error_chain;
    use super::*;

    #[test]
    fn keys_round_trip_and_the_file_is_owner_only() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("master-keys");
        assert!(read(&file).unwrap().is_empty());
        let keys = vec![MasterKey::random(2), MasterKey::random(1)];
        write(&file, &keys).unwrap();
        write(&file, &keys).unwrap();
        let again = read(&file).unwrap();
        let ids = |keys: &[MasterKey]| -> Vec<String> {
            keys.iter().map(|key| key.id().to_string()).collect()
        };
        assert_eq!(ids(&again), ids(&keys));
        let mode = fs::metadata(&file).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_byte_order_mark_and_crlf_give_the_same_keys() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("master-keys");
        let written = text(&[MasterKey::random(2), MasterKey::random(1)]);
        fs::write(&file, format!("\u{feff}{}", written.replace('\n', "\r\n"))).unwrap();
        assert_eq!(text(&read(&file).unwrap()).as_str(), written.as_str());
    }

    #[test]
    fn writing_no_keys_removes_the_file() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("master-keys");
        for _ in 0..2 {
            write(&file, &[]).unwrap();
            assert!(read(&file).unwrap().is_empty());
            write(&file, &[MasterKey::random(1)]).unwrap();
        }
    }

    #[test]
    fn erasing_overwrites_the_keys_unless_a_hard_link_remains() {
        let folder = tempfile::tempdir().unwrap();
        let [file, backup] = ["master-keys", "backup"].map(|it| folder.path().join(it));
        write(&file, &[MasterKey::random(1)]).unwrap();
        fs::hard_link(&file, &backup).unwrap();
        erase(&file).unwrap();
        assert!(!file.exists() && read(&backup).unwrap().len() == 1);
        let freed = fs::File::open(&backup).unwrap();
        erase(&backup).unwrap();
        let freed = io::read_to_string(freed).unwrap();
        assert!(!freed.is_empty() && freed.bytes().all(|it| it == 0));
    }

    #[test]
    fn a_damaged_file_gives_an_error_without_the_secret() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("master-keys");
        let key = MasterKey::random(1);
        let line = key.line().to_string();
        let secret = line.split(' ').nth(1).unwrap();
        for text in [
            String::new(),
            format!("{line} x\n"),
            line.replace(secret, "AAAA"),
        ] {
            fs::write(&file, text).unwrap();
            let error = error_chain(&read(&file).unwrap_err());
            assert!(
                !error.contains(secret) && error.contains("master-keys"),
                "{error}"
            );
        }
    }
}
