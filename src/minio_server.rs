//! `holdfast server`: translates the command line and the variables of `minio server` to those of `serve`.

mod default_buckets;
mod folders;
pub(crate) mod variables;

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::{anyhow, ensure};
use clap::Args;
use holdfast_types::Region;

use self::folders::Folders;
pub(crate) use self::folders::check_data_folder;
use crate::cli::ServeArgs;
use crate::config::{ADMIN_LISTEN, listener};
use crate::start::{ACCESS_KEY, Settings, buckets, has_store, root_key};

#[derive(Debug, Args)]
pub(crate) struct ServerArgs {
    /// One folder for the whole store, or one for each drive, such as /mnt/disk{1...4}. Empty folders in them become
    /// buckets. MINIO_VOLUMES also sets them.
    #[arg(value_name = "DIR")]
    folders: Vec<String>,
    /// Address of the S3 API [default: :9000].
    #[arg(long, value_name = "[HOST]:PORT", env = "MINIO_ADDRESS", value_parser = address)]
    address: Option<SocketAddr>,
    /// Address of the console and the admin API [default: 127.0.0.1:9001].
    #[arg(long, value_name = "[HOST]:PORT", env = "MINIO_CONSOLE_ADDRESS", value_parser = address)]
    console_address: Option<SocketAddr>,
    /// Refused, with the variables to use instead.
    #[arg(long, short = 'S', hide = true)]
    certs_dir: Option<PathBuf>,
    /// MinIO's options for its log, which only cause a warning.
    #[arg(long, aliases = ["json", "anonymous"], hide = true, overrides_with = "quiet")]
    quiet: bool,
    /// For the image's entry point: print the admin address and the folders that the server writes to, and exit.
    #[arg(long, hide = true)]
    print_plan: bool,
}

/// Serves until it is told to stop.
pub(crate) fn run(args: ServerArgs) -> anyhow::Result<()> {
    ensure!(
        args.certs_dir.is_none(),
        "--certs-dir is not supported: set HOLDFAST_TLS_CERT to its public.crt and HOLDFAST_TLS_KEY to its private.key"
    );
    let folders = Folders::new(&args.folders)?;
    let mut serve = ServeArgs::from_environment()?;
    let listen = args
        .address
        .or(serve.listen)
        .unwrap_or(SocketAddr::from(([0, 0, 0, 0], 9000)));
    let mut admin = args
        .console_address
        .or(serve.admin_listen)
        .unwrap_or(ADMIN_LISTEN);
    if args.console_address.is_none() && admin.port() == listen.port() && listen.port() != 0 {
        admin.set_port(listen.port().wrapping_add(1));
    }
    let key = variables::root_key(variables::get)?;
    if args.print_plan {
        println!("{admin}\n{}", folders.data.display());
        for drive in folders.new_drives() {
            println!("{}", drive.display());
        }
        return Ok(());
    }

    crate::logging::start()?;
    variables::warn_of_unused();
    if args.quiet {
        tracing::warn!(
            "ignoring --quiet, --json and --anonymous: set HOLDFAST_LOG and HOLDFAST_LOG_FORMAT"
        );
    }
    (serve.listen, serve.admin_listen) = (Some(listen), Some(admin));
    let mut settings = settings(serve, &folders)?;
    match (root_key::from_environment()?, key) {
        (None, None) => tracing::warn!(
            "there are no default credentials: use the generated root key, or set MINIO_ROOT_USER and MINIO_ROOT_PASSWORD"
        ),
        (None, key) => settings.minio_key = key,
        (Some(own), Some(key)) if own != key => {
            tracing::warn!("ignoring MinIO's root credentials, because {ACCESS_KEY} is set")
        }
        (Some(_), _) => {}
    }
    folders.create_drives()?;
    crate::serve::run_with(settings)
}

fn settings(mut serve: ServeArgs, folders: &Folders) -> anyhow::Result<Settings> {
    serve.data = Some(folders.data.clone());
    if !folders.drives.is_empty() {
        serve.drive.clone_from(&folders.drives);
        serve.shared_disk.get_or_insert(true);
    }
    serve.s3.minio_compat.get_or_insert(true);
    serve.s3.domain.extend(variables::list(variables::DOMAIN));
    let region = variables::REGION
        .iter()
        .find_map(|name| Some((name, variables::get(name)?)));
    // A later change must not stop the start: every region is accepted anyway.
    if let Some((name, region)) = region.filter(|_| !has_store(&folders.data)) {
        serve.region = Some(Region::parse(&region).map_err(|error| anyhow!("{name}: {error}"))?);
    }
    let mut settings = Settings::new(serve)?;
    settings.copies_master_keys = !folders.drives.is_empty();
    for entry in variables::list(variables::BUCKETS) {
        let (name, policy) = default_buckets::parse(&entry)?;
        settings.buckets.push(name.to_owned());
        settings
            .bucket_policies
            .extend(policy.map(|it| (name.to_owned(), it)));
    }
    settings.buckets.extend(folders.buckets());
    settings.buckets = buckets::names(&settings.buckets, &[])?;
    Ok(settings)
}

/// Without a host, it means all addresses.
fn address(text: &str) -> Result<SocketAddr, String> {
    match text.strip_prefix(':') {
        Some(port) => listener(&format!("0.0.0.0:{port}")),
        None => listener(text),
    }
}
