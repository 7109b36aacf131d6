//! The `holdfast` binary. Parses the command line and wires the components together.
//!
//! Exit codes: 0 for success; 1 for failure, with the reason on standard error; 2 for an invalid
//! command line. A process that receives a second stop signal exits with 128 plus the signal's
//! number, as shells expect.

mod admin;
mod bench;
mod check_config;
mod cli;
mod cluster;
mod config;
mod generate;
mod host;
mod logging;
mod minio_server;
mod roles;
mod serve;
mod start;
mod verify;

use std::pin::Pin;
use std::process::ExitCode;

use tokio::runtime::Runtime;

use crate::cli::{Cli, Command};

fn main() -> ExitCode {
    if !cfg!(feature = "mutants") {
        holdfast_types::mutant::disable();
    }
    // `limit_arenas` (which limits malloc's arenas) may restart the process. It must run before the
    // arguments are parsed, or their warnings would be printed twice.
    let arguments = Vec::from_iter(std::env::args_os().skip(1).take(2));
    let arguments = Vec::from_iter(arguments.iter().map(|it| it.to_str().unwrap_or_default()));
    if let [
        "serve" | "server" | "gateway" | "worker" | "storage-node",
        ..,
    ]
    | ["cluster", "run"] = arguments[..]
    {
        start::process::limit_arenas();
    }
    let cli = Cli::read();
    let result = match cli.command {
        Command::Serve(args) => serve::run(args),
        Command::Server(args) => minio_server::run(args),
        Command::Mc(args) => Runtime::new()
            .map_err(Into::into)
            .and_then(|it| block_on(&it, args.run())),
        Command::Cluster(command) => cluster::command(command),
        Command::Gateway(args) => cluster::gateway(args),
        Command::Worker(args) => cluster::worker(args),
        Command::StorageNode(args) => cluster::storage_node(args),
        Command::Admin(args) => admin::run(args),
        Command::History(args) => Runtime::new()
            .map_err(Into::into)
            .and_then(|it| block_on(&it, args.run())),
        Command::Share(args) => Runtime::new()
            .map_err(Into::into)
            .and_then(|it| block_on(&it, args.run())),
        Command::Pin(args) => Runtime::new()
            .map_err(Into::into)
            .and_then(|it| block_on(&it, args.run())),
        Command::Bench(args) => bench::run(args),
        Command::CheckConfig(args) => check_config::run(&args),
        Command::Verify(args) => verify::run(&args),
        Command::Completions(args) => generate::completions(&args),
        Command::Man(args) => generate::man(&args),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("holdfast: {}", with_causes(&error));
            ExitCode::FAILURE
        }
    }
}

/// Formats the error and its causes on one line. A cause is omitted if the preceding text already
/// ends with it.
fn with_causes(error: &anyhow::Error) -> String {
    let mut line = error.to_string();
    for cause in error.chain().skip(1).map(ToString::to_string) {
        if !line.ends_with(&cause) {
            line = format!("{line}: {cause}");
        }
    }
    line
}

/// Runs a future to completion. It is boxed, because the runtime would otherwise compile three
/// copies of it.
fn block_on<T>(runtime: &Runtime, future: impl Future<Output = T>) -> T {
    let future: Pin<Box<dyn Future<Output = T> + '_>> = Box::pin(future);
    runtime.block_on(future)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_cause_is_printed_once() {
        let error = anyhow::anyhow!("it is empty").context("can't use it: it is empty");
        let line = super::with_causes(&error.context("can't restore"));
        assert_eq!(line, "can't restore: can't use it: it is empty");
    }
}
