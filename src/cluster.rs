//! The processes of a cluster. `holdfast gateway`, `worker` and `storage-node` run one role, and
//! `cluster run` runs all three.
//!
//! Gateways and workers share a PostgreSQL database, which lists the cluster's members. Storage
//! nodes own the drives. Each role runs the same code as in `serve`.

mod cut_off;
mod folder_use;
mod forgotten;
pub(crate) mod gateway;
mod init;
mod joined;
mod leader_position;
mod machine;
mod nodes;
mod renewal;
mod saved_certificate;
mod server;
mod standby_gateway;
pub(crate) mod storage_node;
mod waiting;

use clap::{Args, Subcommand};
use holdfast_types::Layout;

pub(crate) use self::saved_certificate::SavedCertificate;
use crate::cli::{GatewayArgs, RoleArgs, ServeArgs};
use crate::config::Role;
use crate::serve::{listen, run_server};
use crate::start::Settings;

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Plan a cluster of three or more machines, and write a folder to install on each.
    Init(init::InitArgs),
    /// Install, change or upgrade the planned machines over ssh, one at a time.
    Apply(init::apply::ApplyArgs),
    /// Rebuild the folder of `cluster init` from the machines, after it was lost.
    Recover(init::recover::RecoverArgs),
    /// Run this machine's part of a cluster: a gateway, a worker and a storage node in one process.
    Run(RunArgs),
}

#[derive(Debug, Args)]
pub(crate) struct RunArgs {
    #[command(flatten)]
    gateway: GatewayArgs,
    /// The default layout, fixed at the cluster's first start: K data and M parity fragments, or
    /// copies:N [default: 4+2].
    #[arg(long, value_name = "K+M", env = "HOLDFAST_LAYOUT")]
    layout: Option<Layout>,
}

/// Runs a `holdfast cluster` command.
pub(crate) fn command(command: ClusterCommand) -> anyhow::Result<()> {
    match command {
        ClusterCommand::Init(args) => init::run(&args),
        ClusterCommand::Apply(args) => init::apply::run(&args),
        ClusterCommand::Recover(args) => init::recover::run(&args),
        ClusterCommand::Run(args) => run(async {
            let args = ServeArgs {
                layout: args.layout,
                s3: args.gateway.s3,
                ..args.gateway.role.into()
            };
            machine::run(Settings::for_role(Role::Cluster, args)?).await
        }),
    }
}

/// Runs a gateway until it is told to stop.
pub(crate) fn gateway(args: GatewayArgs) -> anyhow::Result<()> {
    run(async {
        let args = ServeArgs {
            s3: args.s3,
            ..args.role.into()
        };
        server::run(Role::Gateway, Settings::for_role(Role::Gateway, args)?).await
    })
}

/// Runs a worker until it is told to stop.
pub(crate) fn worker(args: RoleArgs) -> anyhow::Result<()> {
    run(async {
        Role::Worker.warn_of_flag("--listen", "HOLDFAST_LISTEN", args.listen.is_some());
        server::run(Role::Worker, Settings::for_role(Role::Worker, args.into())?).await
    })
}

/// Runs a storage node until it is told to stop.
pub(crate) fn storage_node(args: RoleArgs) -> anyhow::Result<()> {
    run(storage_node::run(args))
}

fn run(role: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    crate::logging::start()?;
    run_server(role)
}

/// Prints a startup line to standard output, for an operator who starts the process by hand.
fn announce(line: &str) {
    use std::io::Write as _;
    let mut output = std::io::stdout().lock();
    // A closed standard output must not stop the server.
    let _ignored = writeln!(output, "{line}").and_then(|()| output.flush());
}
