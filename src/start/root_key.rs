//! The root key: the administrator's access key. It comes from the environment, or is generated
//! once and kept in a file that only its owner can read.
//!
//! There is one root key at a time, and the environment takes precedence over the file. A changed
//! secret or access key there takes effect at the next start, and the former root key stops
//! working. In a cluster, a process that is still configured with a former root key does not bring
//! it back.
//!
//! Requests are checked against the key's row in the metadata. The file is written before that row,
//! so a crash in between leaves a key that the next start finds and records. The secret in the row
//! is encrypted with a master key. A process that was started with the current root key already has
//! the secret, so it can use it even without the master key.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use holdfast_admin::{KeyPair, ROOT_KEY_DESCRIPTION};
use holdfast_admin_api::findings::{Code, Finding, Severity};
use holdfast_metadata::model::AccessKey;
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_runtime::durable::NewFile;
use holdfast_runtime::read_text;
use holdfast_types::ClusterId;

use super::{PreparedStore, Settings, first_start, root_key_file};
use crate::config::environment_file::assignments;
use crate::minio_server::variables::ROOT_KEY;
use crate::start::drives::folders;

/// The variables that set the root key.
pub(crate) const ACCESS_KEY: &str = "HOLDFAST_ACCESS_KEY";
/// See [`ACCESS_KEY`].
pub(crate) const SECRET_KEY: &str = "HOLDFAST_SECRET_KEY";

/// If set to 1, lets a cluster process make a former root key the current one again.
const REVIVE_VARIABLE: &str = "HOLDFAST_REVIVE_ROOT_KEY";

/// The variable in which `root-key.env` names the store that its key belongs to.
const STORE_VARIABLE: &str = "HOLDFAST_STORE";

/// Where the root key came from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Source {
    /// The environment.
    Environment,
    /// This file, which already existed.
    Existing(PathBuf),
    /// This file, which this start created.
    Created(PathBuf),
}

/// The root key of this start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RootKey {
    pub(crate) pair: KeyPair,
    pub(crate) source: Source,
}

/// Returns the root key from the environment, if one is set.
pub(crate) fn from_environment() -> anyhow::Result<Option<KeyPair>> {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    from_variables(variable(ACCESS_KEY), variable(SECRET_KEY))
}

fn from_variables(
    access_key: Option<String>,
    secret_key: Option<String>,
) -> anyhow::Result<Option<KeyPair>> {
    match (access_key, secret_key) {
        (None, None) => Ok(None),
        (Some(access_key), Some(secret_key)) => {
            let pair = KeyPair::import(access_key, secret_key)
                .with_context(|| format!("the root key in {ACCESS_KEY} and {SECRET_KEY}"))?;
            Ok(Some(pair))
        }
        (Some(_), None) => bail!("{ACCESS_KEY} is set and {SECRET_KEY} is not: set both or none"),
        (None, Some(_)) => bail!("{SECRET_KEY} is set and {ACCESS_KEY} is not: set both or none"),
    }
}

/// Whether a root key in the environment is meant for the store `cluster`. It is not if the shell
/// has loaded another store's `root-key.env`. Without this check, that key would replace this
/// store's root key.
pub(crate) fn environment_key_is_for(cluster: ClusterId) -> bool {
    let store = std::env::var(STORE_VARIABLE).unwrap_or_default();
    let is_for_this_store = store.is_empty() || store == cluster.to_string();
    if !is_for_this_store {
        tracing::warn!(
            "{ACCESS_KEY} is the root key of another store ({STORE_VARIABLE} says {store}) and is ignored: \
             this store is {cluster}. To use that key here, unset {STORE_VARIABLE}"
        );
    }
    is_for_this_store
}

/// Refuses to generate a new store's root key on a disk that also holds a drive. Anyone who
/// obtained that disk would have full access to the store.
pub(crate) fn check_key_location(settings: &Settings) -> anyhow::Result<()> {
    let (data, requested) = (&settings.data, &settings.requested);
    if first_start::is_new(data, requested)
        && !root_key_file(data).exists()
        && folders::shares_disk_with_some_drives(data, &requested.folders)
    {
        let [user, password] = key_variables(settings);
        bail!(
            "a generated root key would lie unencrypted in {}, on the disk of a drive: choose a root key, and set {user} and \
             {password}",
            data.display()
        );
    }
    Ok(())
}

/// Returns a warning for `holdfast admin status` if the key file is on the same disk as a drive.
/// The file is not removed automatically, because scripts may read it.
pub(crate) fn finding(prepared: &PreparedStore, settings: &Settings) -> Option<Finding> {
    let (Source::Existing(file) | Source::Created(file)) = &prepared.root.source else {
        return None;
    };
    let drives = Vec::from_iter(prepared.drives.iter().map(|it| it.path.clone()));
    let [user, password] = key_variables(settings);
    folders::shares_disk_with_some_drives(file, &drives).then(|| {
        Finding::new(
            Severity::Warning,
            Code::Secrets,
            format!(
                "{} holds the root key unencrypted, on the disk of a drive",
                file.display()
            ),
            "Anyone who gets that disk has every permission in this store.",
            format!("Set a new root key in {user} and {password}, delete the file, and restart."),
        )
    })
}

fn key_variables(settings: &Settings) -> [&'static str; 2] {
    match settings.server_folders.is_empty() {
        true => [ACCESS_KEY, SECRET_KEY],
        false => ROOT_KEY,
    }
}

/// Returns the root key from the environment, or else from the file. If neither has one, generates
/// a key and writes it to the file.
pub(crate) fn find_or_create(
    environment: Option<KeyPair>,
    file: &Path,
    cluster: ClusterId,
) -> anyhow::Result<RootKey> {
    if let Some(pair) = environment {
        let source = Source::Environment;
        return Ok(RootKey { pair, source });
    }
    if let Some(pair) = read(file)? {
        let source = Source::Existing(file.to_owned());
        return Ok(RootKey { pair, source });
    }
    let pair = KeyPair::generate();
    write(file, &pair, cluster)
        .with_context(|| format!("can't write the root key to {}", file.display()))?;
    let source = Source::Created(file.to_owned());
    Ok(RootKey { pair, source })
}

/// Records this key as the only root key in the metadata. This is for `serve`, where no other
/// process can have a different one.
pub(super) async fn record(metadata: &Metadata, root: &AccessKey) -> Result<(), MetadataError> {
    metadata.use_root_key(root.clone());
    if !is_recorded(metadata, root).await? {
        metadata.set_root_key(root.clone(), true).await?;
    }
    Ok(())
}

/// Like [`record`], but only in memory, for when the store is read-only. The operator needs a
/// working root key then, to replace the lost drives.
pub(super) async fn use_in_memory(
    metadata: &Metadata,
    root: &AccessKey,
) -> Result<(), MetadataError> {
    metadata.use_root_key(root.clone());
    if !is_recorded(metadata, root).await? {
        let recorded = metadata.keys().await?.into_iter().filter(is_root_key);
        metadata.replace_root_keys_in_memory(recorded.map(|it| it.access_key).collect());
    }
    Ok(())
}

/// Like [`record`], for a process of a cluster. Records nothing if the process is configured with a
/// former root key. It then runs anyway, because it needs no root key of its own.
pub(crate) async fn record_in_cluster(
    metadata: &Metadata,
    root: &KeyPair,
    now_ms: u64,
) -> Result<(), MetadataError> {
    let key = row(root, now_ms);
    metadata.use_root_key(key.clone());
    let may_revive = std::env::var(REVIVE_VARIABLE).is_ok_and(|value| value == "1");
    if !is_recorded(metadata, &key).await? && !metadata.set_root_key(key, may_revive).await? {
        tracing::error!(
            access_key = root.access_key,
            "{ACCESS_KEY} and {SECRET_KEY} hold a former root key, which stays invalid: give this \
             process the current one. To return to the former key, start this process once with \
             {REVIVE_VARIABLE}=1"
        );
    }
    Ok(())
}

pub(crate) fn row(root: &KeyPair, now_ms: u64) -> AccessKey {
    AccessKey::root(
        root.access_key.clone(),
        root.secret_key.clone(),
        ROOT_KEY_DESCRIPTION.to_owned(),
        now_ms,
    )
}

/// Whether `root` already is the only root key. Then nothing needs to be written, so the server can
/// start on a full disk.
async fn is_recorded(metadata: &Metadata, root: &AccessKey) -> Result<bool, MetadataError> {
    let mut roots = metadata.keys().await?;
    roots.retain(is_root_key);
    if !matches!(&roots[..], [only] if only.access_key == root.access_key && only.is_unlimited_root())
    {
        return Ok(false);
    }
    match metadata.key_secret(&root.access_key).await {
        // The stored secret can't be decrypted. If it were the secret of `root`, the metadata would
        // have recognized it by its fingerprint without decrypting, so it differs.
        Err(MetadataError::Secret(_)) => Ok(false),
        secret => Ok(secret?.as_ref() == Some(&root.secret_key)),
    }
}

/// Whether a key is a root key. The description alone is not enough, because users and other
/// accounts choose their own descriptions.
fn is_root_key(key: &AccessKey) -> bool {
    key.has_root_owner() && key.description == ROOT_KEY_DESCRIPTION
}

/// Recreates the key file from restored metadata, if the file was lost too.
pub(crate) async fn restore(
    metadata: &Metadata,
    file: &Path,
    cluster: ClusterId,
) -> anyhow::Result<()> {
    if file.exists() {
        return Ok(());
    }
    let mut keys = metadata.keys().await?.into_iter();
    let Some(root) = keys.find(is_root_key) else {
        return Ok(());
    };
    let secret = match metadata.key_secret(&root.access_key).await {
        Err(MetadataError::Secret(fault)) => {
            tracing::warn!(%fault, "the restored root key can't be read, so a new one replaces it");
            return Ok(());
        }
        secret => secret?.context("the root key is gone from the restored metadata")?,
    };
    let pair = KeyPair::import(root.access_key, secret)
        .context("the root key in the restored metadata")?;
    write(file, &pair, cluster)
        .with_context(|| format!("can't write the root key to {}", file.display()))?;
    tracing::warn!(
        "recreated {} with the root key from the metadata",
        file.display()
    );
    Ok(())
}

/// Reads the key from the file. Returns `None` if there is no file.
pub(crate) fn read(file: &Path) -> anyhow::Result<Option<KeyPair>> {
    let text = match read_text(file) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => {
            return Err(error).with_context(|| format!("can't read {}", file.display()));
        }
    };
    let mode = fs::metadata(file)?.permissions().mode();
    if mode & 0o077 != 0 {
        tracing::warn!(
            "{} holds the root key and others can read it: chmod 600 it",
            file.display()
        );
    }
    // If a variable is assigned twice, the first line wins, as the manual says.
    let value = |name: &str| {
        text.lines()
            .find_map(|line| assignments(line).remove(&format!("export {name}")))
            .with_context(|| format!("{} has no line `export {name}=...`", file.display()))
    };
    let pair = KeyPair::import(value(ACCESS_KEY)?, value(SECRET_KEY)?)
        .with_context(|| format!("the root key in {}", file.display()))?;
    Ok(Some(pair))
}

/// Writes the file atomically. It is never readable by others, even briefly.
fn write(file: &Path, pair: &KeyPair, cluster: ClusterId) -> io::Result<()> {
    let mut new = NewFile::create(file, file.with_extension("env.new"), 0o600)?;
    new.file.write_all(text(pair, cluster).as_bytes())?;
    new.finish()
}

/// Returns the contents of the key file. A shell can source it, for Holdfast's own command line and
/// for S3 clients.
fn text(pair: &KeyPair, cluster: ClusterId) -> String {
    let KeyPair {
        access_key,
        secret_key,
    } = pair;
    format!(
        "# The root key of this store. It has every permission, so keep it secret.\n\
         # Load it into a shell with `. THIS-FILE`. To change it, see \"The root key\" in install.md.\n\
         export {ACCESS_KEY}='{access_key}'\n\
         export {SECRET_KEY}='{secret_key}'\n\
         export {STORE_VARIABLE}='{cluster}'\n\
         export AWS_ACCESS_KEY_ID=\"${ACCESS_KEY}\"\n\
         export AWS_SECRET_ACCESS_KEY=\"${SECRET_KEY}\"\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: ClusterId = ClusterId::from_bytes([7; 16]);

    fn pair(access_key: &str, secret_key: &str) -> KeyPair {
        KeyPair::import(access_key.to_owned(), secret_key.to_owned()).unwrap()
    }

    #[test]
    fn a_key_is_generated_once_in_an_owner_only_file() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("root-key.env");
        let made = find_or_create(None, &file, CLUSTER).unwrap();
        assert_eq!(made.source, Source::Created(file.clone()));
        let mode = fs::metadata(&file).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let kept = find_or_create(None, &file, CLUSTER).unwrap();
        assert_eq!(
            kept,
            RootKey {
                pair: made.pair,
                source: Source::Existing(file.clone())
            }
        );
        assert_eq!(
            fs::read_dir(folder.path()).unwrap().count(),
            1,
            "nothing else is left"
        );
    }

    #[test]
    fn a_leftover_temporary_file_does_not_block_key_creation() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("root-key.env");
        fs::write(
            folder.path().join("root-key.env.new"),
            "export HOLDFAST_ACC",
        )
        .unwrap();
        let made = find_or_create(None, &file, CLUSTER).unwrap();
        assert_eq!(read(&file).unwrap(), Some(made.pair));
    }

    #[test]
    fn the_environment_wins_and_writes_no_file() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("root-key.env");
        let given = pair("minioadmin", "minioadmin");
        let root = find_or_create(Some(given.clone()), &file, CLUSTER).unwrap();
        assert_eq!(
            root,
            RootKey {
                pair: given,
                source: Source::Environment
            }
        );
        assert!(!file.exists());
    }

    #[test]
    fn an_access_key_and_its_secret_must_be_set_together() {
        let some = |text: &str| Some(text.to_owned());
        assert_eq!(from_variables(None, None).unwrap(), None);
        let both = from_variables(some("minioadmin"), some("minioadmin")).unwrap();
        assert_eq!(both, Some(pair("minioadmin", "minioadmin")));
        let message = from_variables(some("minioadmin"), None)
            .unwrap_err()
            .to_string();
        assert!(message.contains("HOLDFAST_SECRET_KEY is not"), "{message}");
        assert!(from_variables(None, some("minioadmin")).is_err());
        let error = from_variables(some("minioadmin"), some("minio admin")).unwrap_err();
        assert!(
            !format!("{error:#}").contains("minio admin"),
            "a secret is not repeated"
        );
    }

    #[test]
    fn a_key_that_is_added_above_the_old_one_replaces_it() {
        let folder = tempfile::tempdir().unwrap();
        let (file, other) = (folder.path().join("old.env"), folder.path().join("new.env"));
        find_or_create(None, &file, CLUSTER).unwrap();
        let new = find_or_create(None, &other, CLUSTER).unwrap();
        let both = [&other, &file].map(|it| fs::read_to_string(it).unwrap());
        fs::write(&file, both.concat()).unwrap();
        assert_eq!(find_or_create(None, &file, CLUSTER).unwrap().pair, new.pair);
    }

    #[test]
    fn a_damaged_file_is_refused_and_not_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("root-key.env");
        fs::write(&file, "export HOLDFAST_ACCESS_KEY='HFABC'\n").unwrap();
        let message = find_or_create(None, &file, CLUSTER)
            .unwrap_err()
            .to_string();
        assert!(
            message.contains("no line `export HOLDFAST_SECRET_KEY=...`"),
            "{message}"
        );
        assert_eq!(
            fs::read_to_string(&file).unwrap(),
            "export HOLDFAST_ACCESS_KEY='HFABC'\n"
        );
    }

    #[test]
    fn a_shell_reads_the_same_key() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("root-key.env");
        let key = pair(
            "AKIAIOSFODNN7EXAMPLE",
            "wJalrXUtnFEMI/K7$(MDENG)`b`PxRfi!&;#EXAMPLEKEY",
        );
        write(&file, &key, CLUSTER).unwrap();
        assert_eq!(read(&file).unwrap(), Some(key.clone()));
        let output = std::process::Command::new("sh")
            .arg("-c")
            .arg(". \"$0\"; printf '%s %s' \"$AWS_ACCESS_KEY_ID\" \"$AWS_SECRET_ACCESS_KEY\"")
            .arg(&file)
            .output()
            .unwrap();
        let expected = format!("{} {}", key.access_key, key.secret_key);
        assert_eq!(String::from_utf8(output.stdout).unwrap(), expected);
    }
}
