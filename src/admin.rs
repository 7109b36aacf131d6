//! `holdfast admin`: finds the server for the commands of `holdfast-admin-cli`, and runs the
//! commands that need no server.

pub(crate) mod certs;
pub(crate) mod local;
mod master_keys;
mod metadata;
mod recover;
mod relocate;

use std::path::Path;

use anyhow::{Context, bail};
use holdfast_admin::KeyPair;
use holdfast_admin_cli::client::endpoint::Endpoint;
use holdfast_admin_cli::client::{Connection, Credentials};
use holdfast_admin_cli::out;
use holdfast_s3_client::Key;

pub(crate) use self::certs::CertsArgs;
use self::local::Local;
pub(crate) use self::master_keys::MasterKeyCommand;
pub(crate) use self::metadata::MetadataCommand;
use crate::block_on;
use crate::cli::{AdminArgs, AdminCommand, ConnectionArgs};
use crate::start::{ACCESS_KEY, SECRET_KEY, read_root_key, root_key_file};

/// Runs one admin command.
pub(crate) fn run(args: AdminArgs) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("can't start the runtime")?;
    block_on(&runtime, command(args))
}

async fn command(args: AdminArgs) -> anyhow::Result<()> {
    let connection = &args.connection;
    match args.command {
        AdminCommand::Store(command) => command.run(connection).await,
        AdminCommand::Topic(command) => command.run(connection).await,
        AdminCommand::Metadata(command) => metadata::run(command, connection).await,
        AdminCommand::MasterKey(command) => master_keys::run(command, connection).await,
        AdminCommand::Certs(args) => out(&certs::run(&args, connection.json)?),
    }
}

impl Connection for ConnectionArgs {
    fn endpoint(&self, also_trusted: Option<&Path>) -> anyhow::Result<Endpoint> {
        Local::find(self)?.endpoint_trusting(also_trusted)
    }

    fn credentials(&self) -> anyhow::Result<Credentials> {
        Local::find(self)?.credentials()
    }

    fn region(&self) -> Option<String> {
        self.region.clone()
    }

    fn wants_json(&self) -> bool {
        self.json
    }
}

pub(crate) fn key_from_data(data: &Path) -> anyhow::Result<Key> {
    let file = root_key_file(data);
    match read_root_key(&file)? {
        Some(pair) => Ok(signing_key(pair)),
        None => bail!(
            "no key to sign with: set {ACCESS_KEY} and {SECRET_KEY}, or give the --data folder of \
             the server ({} is not there)",
            file.display()
        ),
    }
}

/// Returns the credentials of a root key. `source` says where it was found.
pub(crate) fn root_credentials(pair: KeyPair, source: String) -> Credentials {
    Credentials {
        key: signing_key(pair),
        token: None,
        source,
    }
}

fn signing_key(pair: KeyPair) -> Key {
    Key {
        access_key: pair.access_key,
        secret_key: pair.secret_key,
    }
}
