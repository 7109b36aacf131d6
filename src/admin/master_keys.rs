//! `holdfast admin master-key`. The export reads the store's files, so no key ever crosses the network.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use clap::{Args, Subcommand};
use holdfast_admin::settings::master_keys::StoredKeys;
use holdfast_admin_cli::{command, out};
use holdfast_storage_node::folders::{FoundDrive, identities, paths_in};
use holdfast_storage_node::read_identity;

use super::recover::create_output;
use crate::cli::ConnectionArgs;
use crate::config::DEFAULT_DATA;

#[derive(Debug, Subcommand)]
pub(crate) enum MasterKeyCommand {
    #[command(flatten)]
    OfServer(command::MasterKeyCommand),
    /// Write the master keys to a key file. Reads the data folder (--data) and the drives, whether or not the server
    /// runs. Keys from the environment are left out.
    Export(ExportArgs),
}

#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    /// The new file. Keep it secret, and away from the drives.
    #[arg(long, value_name = "FILE")]
    to: PathBuf,
    /// The drives to read, if the data folder is lost.
    #[arg(long, value_name = "DIR", num_args = 1..)]
    drive: Vec<PathBuf>,
}

pub(super) async fn run(
    command: MasterKeyCommand,
    connection: &ConnectionArgs,
) -> anyhow::Result<()> {
    match command {
        MasterKeyCommand::OfServer(command) => command.run(connection).await,
        MasterKeyCommand::Export(args) => {
            let data = connection.data.as_deref().unwrap_or(DEFAULT_DATA.as_ref());
            export(&args, data, connection.json)
        }
    }
}

fn export(args: &ExportArgs, data: &Path, as_json: bool) -> anyhow::Result<()> {
    let keys = stored_keys(data, &args.drive)?;
    let (ids, to) = (keys.ids(), args.to.display());
    if !ids.is_empty() {
        let mut new = create_output(&args.to)?;
        let written = new.file.write_all(keys.file_text().as_bytes());
        let finished = written.and_then(|()| new.finish());
        finished.with_context(|| format!("can't write {to}"))?;
        out(&match as_json {
            true => format!("{}\n", serde_json::json!({ "keys": ids })),
            false => format!("{to} has the master keys {}\n", ids.join(", ")),
        })?;
    }
    ensure!(
        keys.incomplete.is_empty(),
        "too few drives were found to rebuild the master keys {}: name more of the store's drives with --drive",
        keys.incomplete.join(", ")
    );
    ensure!(
        !ids.is_empty(),
        "neither {} nor a drive has a master key. Name the store's data folder with --data, or its drives with --drive. \
         Keys from the environment are not stored",
        data.display()
    );
    Ok(())
}

/// Reads the keys in a data folder, on the drives that it refers to, and on the drives in
/// `folders`.
pub(super) fn stored_keys(data: &Path, folders: &[PathBuf]) -> anyhow::Result<StoredKeys> {
    let mut found = identities(data)?;
    for folder in folders {
        // `holdfast server` keeps its drives in subfolders of the folders that it is given.
        let paths = [folder.clone()].into_iter().chain(paths_in(folder));
        found.extend(paths.filter_map(|path| Some((path.clone(), read_identity(&path).ok()?))));
    }
    let mut clusters = BTreeSet::from_iter(found.values().map(|it| it.cluster));
    if clusters.len() > 1 {
        bail!(
            "the drives belong to several stores: name only those of one with --drive, and a --data folder that leads to no others"
        );
    }
    let drives = found
        .into_iter()
        .map(|(path, it)| FoundDrive { id: it.drive, path });
    let drives = clusters.pop_first().map(|it| (it, drives.collect()));
    Ok(StoredKeys::read(&data.join("master-keys"), drives)?)
}
