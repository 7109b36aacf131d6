//! Checks the folders and peer certificates that a configuration names, with this user's permissions.

use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context, bail};
use holdfast_net::peers::PeerRole;
use rustix::fs::{Access, access};

use crate::config::{Config, DEFAULT_DATA, Destination, Role, path_if_set};
use crate::start::root_key_file;

/// Returns the problems with the paths that `role` uses, or with all configured paths if there is
/// no role.
pub(super) fn problems(config: &Config, role: Option<Role>) -> Vec<String> {
    let mut problems = Vec::new();
    let mut check = |setting: &str, check: &dyn Fn() -> anyhow::Result<()>| {
        let is_optional = role == Some(Role::Worker) && setting.starts_with("kms.");
        if role.is_none_or(|role| role.uses(setting))
            && !is_optional
            && let Err(error) = check()
        {
            problems.push(format!("{setting}: {error:#}"));
        }
    };
    // Don't check the default folder. It depends on the server's working directory, and --data
    // usually replaces it.
    let data = &config.cluster.data;
    if data != Path::new(DEFAULT_DATA) {
        check("cluster.data", &|| data_folder(data));
    }
    for drive in &config.storage_node.drives {
        check("storage_node.drives", &|| writable_folder(drive));
    }
    check("alerts.webhook", &|| config.alerts.poster().map(drop));
    check("audit.target", &|| audit_target(config));
    check("outbound.proxy", &|| config.outbound.proxy().map(drop));
    check("kms.key_file", &|| config.kms.service().map(drop));
    if let Some(file) = path_if_set(&config.kms.vault_token_file) {
        let read = || {
            access(&file, Access::READ_OK).with_context(|| format!("can't read {}", file.display()))
        };
        check("kms.vault_token_file", &read);
    }
    if let Some(folder) = path_if_set(&config.gateway.oidc_secrets) {
        let read = || {
            folder
                .read_dir()
                .map(drop)
                .with_context(|| format!("can't read {}", folder.display()))
        };
        check("gateway.oidc_secrets", &read);
    }
    let setting = match config.peers.secret {
        Some(_) => "peers.secret",
        None => "peers.certs",
    };
    check(setting, &|| peers(config, role));
    problems
}

/// Checks the audit target. A server creates the audit file at startup, but not its folder.
fn audit_target(config: &Config) -> anyhow::Result<()> {
    match config.audit.destination() {
        Ok(Some(Destination::File(file))) if file.is_dir() => {
            bail!("{} is a folder: name a file in it", file.display())
        }
        Ok(Some(Destination::File(file))) if file.exists() => access(&file, Access::WRITE_OK)
            .with_context(|| format!("this user can't write to {}", file.display())),
        Ok(Some(Destination::File(file))) => {
            writable_folder(Path::new(".").join(file).parent().unwrap_or(Path::new("/")))
        }
        Ok(Some(Destination::Webhook(url))) => config.audit.poster(url).map(drop),
        _ => Ok(()),
    }
}

/// Checks the data folder. A server creates it at startup, so a missing folder needs a writable
/// parent.
fn data_folder(data: &Path) -> anyhow::Result<()> {
    let is_absent = |path: &Path| {
        let kind = path.symlink_metadata().err().map(|error| error.kind());
        matches!(kind, Some(ErrorKind::NotFound | ErrorKind::NotADirectory))
    };
    let existing = data.ancestors().find(|path| !is_absent(path));
    writable_folder(existing.unwrap_or(Path::new(".")))?;
    crate::start::read_root_key(&root_key_file(data)).map(drop)
}

fn writable_folder(folder: &Path) -> anyhow::Result<()> {
    let name = folder.display();
    match folder.metadata() {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            bail!("{name} does not exist: mount the disk or create the folder")
        }
        Err(error) => bail!("can't open {name}: {error}"),
        Ok(found) if !found.is_dir() => bail!("{name} is not a folder"),
        Ok(_) => access(folder, Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK)
            .with_context(|| format!("this user can't write to {name}")),
    }
}

fn peers(config: &Config, role: Option<Role>) -> anyhow::Result<()> {
    let (peers, node) = (&config.peers, &config.storage_node);
    let check_expiry = |identity| config.with_saved_renewal(identity).map(drop);
    let check_as_node = || peers.node(&node.node, node.listen).and_then(check_expiry);
    match role {
        Some(Role::Gateway) => peers
            .client_identity(PeerRole::Gateway)
            .and_then(check_expiry),
        Some(Role::Worker) => peers
            .client_identity(PeerRole::Worker)
            .and_then(check_expiry),
        Some(Role::Cluster) => {
            peers.require_machine(&node.node)?;
            check_as_node()?;
            peers
                .client_identity(PeerRole::Gateway)
                .and_then(check_expiry)
        }
        Some(_) => check_as_node(),
        // Without a role, the check passes if the files are valid for any role.
        None if node.drives.is_empty() => peers.configured_client_identity().and_then(check_expiry),
        None => check_as_node().or_else(|error| {
            peers
                .configured_client_identity()
                .and_then(check_expiry)
                .or(Err(error))
        }),
    }
}
