//! Defines the command line. The commands are implemented elsewhere.
//!
//! Every flag of `serve` has an environment variable and a setting in the configuration file. The
//! order of precedence is flag, variable, file, default.

mod examples;

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::builder::{BoolishValueParser, PathBufValueParser, Resettable, TypedValueParser};
use clap::{Arg, Args, Command as ClapCommand, CommandFactory, FromArgMatches, Parser, Subcommand};
use holdfast_admin_cli::command::{StoreCommand, TopicCommand};
use holdfast_net::server::Network;
use holdfast_types::{Layout, Region};

use crate::admin::{CertsArgs, MasterKeyCommand, MetadataCommand};
use crate::bench::BenchArgs;
use crate::check_config::CheckConfigArgs;
use crate::cluster::ClusterCommand;
use crate::config::{ClientAddress, folder_path, listener};
use crate::generate::{CompletionsArgs, ManArgs};
use crate::minio_server::ServerArgs;
use crate::verify::VerifyArgs;

/// An S3-compatible object store over erasure-coded drives.
#[derive(Debug, Parser)]
#[command(
    name = "holdfast",
    version,
    max_term_width = 100,
    after_help = "To start a store on this machine, run:\n  holdfast serve --bucket films",
    arg_required_else_help = true
)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

impl Cli {
    /// Parses the command line and the environment, and exits if they are invalid. An empty
    /// variable counts as unset, because Docker Compose passes unset variables as empty ones.
    pub(crate) fn read() -> Self {
        let matches = without_empty_variables(Self::with_examples()).get_matches();
        Self::from_arg_matches(&matches).unwrap_or_else(|error| error.exit())
    }

    /// The definition of all commands, with the examples for their help.
    pub(crate) fn with_examples() -> ClapCommand {
        examples::add(Self::command(), "holdfast")
    }
}

fn without_empty_variables(mut command: ClapCommand) -> ClapCommand {
    let is_empty = |name| std::env::var_os(name).is_some_and(|value| value.is_empty());
    let empty = command
        .get_arguments()
        .filter(|arg| arg.get_env().is_some_and(is_empty));
    let empty: Vec<_> = empty.map(|arg| arg.get_id().clone()).collect();
    for id in empty {
        command = command.mut_arg(id, |arg| arg.env(Resettable::Reset));
    }
    let subcommands = command.get_subcommands().map(|it| it.get_name().to_owned());
    for name in subcommands.collect::<Vec<_>>() {
        command = command.mut_subcommand(name, without_empty_variables);
    }
    command
}

/// Adds `switch()` to the attributes of an argument.
trait Switch {
    /// Accepts `--flag` for true, or `--flag=BOOL`.
    fn switch(self) -> Self;
}

impl Switch for Arg {
    fn switch(self) -> Self {
        self.value_name("BOOL")
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true")
            .hide_possible_values(true)
            .value_parser(BoolishValueParser::new())
    }
}

/// Parses a folder path and expands a leading `~`.
pub(crate) fn folder() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(folder_path)
}

fn drive_count(text: &str) -> Result<u16, &'static str> {
    text.parse()
        .map_err(|_| "expected a number of drives. To name a drive's folder, use --drive")
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a complete store in one process: S3, metadata, drives and background work.
    Serve(ServeArgs),
    /// Run `serve --minio-compat` with the arguments and variables of `minio server`.
    Server(ServerArgs),
    /// Run the commands of MinIO's `mc` that set-up scripts use.
    Mc(holdfast_admin_cli::mc::McArgs),
    /// Set up a cluster of several machines, or run one machine's part of it.
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Run a cluster gateway, which serves the S3 API.
    Gateway(GatewayArgs),
    /// Run a cluster worker, which does background work and serves the admin API.
    Worker(RoleArgs),
    /// Run a cluster storage node, which serves this machine's drives.
    StorageNode(RoleArgs),
    /// Inspect and manage a running store.
    Admin(AdminArgs),
    /// Show who changed or deleted a file, and restore it. Uses an S3 key.
    History(holdfast_admin_cli::FilesArgs),
    /// Create, list and revoke links to download a folder or to upload into it. Uses an S3 key.
    Share(holdfast_admin_cli::ShareArgs),
    /// Bring a prefix into a region's cache, wait until it is there, and release it. Uses an S3 key.
    Pin(holdfast_admin_cli::regions::pin::PinArgs),
    /// Benchmark an S3 endpoint and verify its responses.
    Bench(BenchArgs),
    /// Check a configuration file for errors.
    CheckConfig(CheckConfigArgs),
    /// Check a stopped store for damage. Changes nothing.
    Verify(VerifyArgs),
    /// Print a shell completion script.
    Completions(CompletionsArgs),
    /// Print the man page.
    Man(ManArgs),
}

#[derive(Debug, Args, Default)]
pub(crate) struct ServeArgs {
    /// The data folder [default: ./holdfast-data].
    #[arg(long, value_name = "DIR", env = "HOLDFAST_DATA", value_parser = folder())]
    pub(crate) data: Option<PathBuf>,
    /// Store objects in these folders, one per disk. They must be empty at the first start. May be
    /// given several times [default: DATA/drives/01, 02, ...].
    #[arg(
        long,
        value_name = "DIR",
        env = "HOLDFAST_DRIVE",
        num_args = 1..,
        value_delimiter = ',',
        value_parser = PathBufValueParser::new().map(crate::config::expand_home)
    )]
    pub(crate) drive: Vec<PathBuf>,
    /// Without --drive: how many folders in DATA/drives the first start uses [default: as many as
    /// are mounted there, else 6].
    #[arg(long, value_name = "N", env = "HOLDFAST_DRIVES", value_parser = drive_count)]
    pub(crate) drives: Option<u16>,
    /// At the first start, accept drives that share a disk or are on the system disk.
    #[arg(long, env = "HOLDFAST_SHARED_DISK", switch())]
    pub(crate) shared_disk: Option<bool>,
    /// Create this bucket at every start if it does not exist. May be given several times.
    #[arg(
        long,
        value_name = "NAME",
        env = "HOLDFAST_BUCKET",
        value_delimiter = ','
    )]
    pub(crate) bucket: Vec<String>,
    /// How objects are stored: K data and M parity fragments, or copies:N. Fixed at the first start
    /// [default: by the number of drives; 4+2 for six or more].
    #[arg(long, value_name = "K+M", env = "HOLDFAST_LAYOUT")]
    pub(crate) layout: Option<Layout>,
    /// The region's name, fixed at the first start. HOLDFAST_REGION also sets it
    /// [default: us-east-1].
    #[arg(long, value_name = "REGION", value_parser = Region::parse)]
    pub(crate) region: Option<Region>,
    /// Address of the S3 API [default: 127.0.0.1:9000].
    #[arg(long, value_name = "ADDR", env = "HOLDFAST_LISTEN", value_parser = listener)]
    pub(crate) listen: Option<SocketAddr>,
    /// Address of the admin API, health checks and metrics [default: 127.0.0.1:9001].
    #[arg(long, value_name = "ADDR", env = "HOLDFAST_ADMIN_LISTEN", value_parser = listener)]
    pub(crate) admin_listen: Option<SocketAddr>,
    #[command(flatten)]
    pub(crate) s3: S3Args,
    /// Configuration file (TOML). Flags and environment variables override it.
    #[arg(long, value_name = "FILE", env = "HOLDFAST_CONFIG")]
    pub(crate) config: Option<PathBuf>,
    /// Rebuild the metadata database from the journal on the available drives, even if a database
    /// exists or missing drives may hold newer changes. The existing database is set aside, not
    /// deleted.
    #[arg(long)]
    pub(crate) restore_from_drives: bool,
}

/// How the S3 listener is addressed and what it accepts.
#[derive(Debug, Args, Default)]
pub(crate) struct S3Args {
    /// Domain for virtual-hosted requests to BUCKET.NAME. May be given several times.
    #[arg(
        long,
        value_name = "NAME",
        env = "HOLDFAST_DOMAIN",
        value_delimiter = ','
    )]
    pub(crate) domain: Vec<String>,
    /// Serve each bucket's static website at BUCKET.NAME. May be given several times.
    #[arg(
        long,
        value_name = "NAME",
        env = "HOLDFAST_WEBSITE_DOMAIN",
        value_delimiter = ','
    )]
    pub(crate) website_domain: Vec<String>,
    /// Where users reach S3, such as https://s3.example.com. The console's share links use it.
    #[arg(long, value_name = "URL", env = "HOLDFAST_PUBLIC_URL")]
    pub(crate) public_url: Option<String>,
    /// How the trusted proxies name the client's address [default: peer].
    #[arg(long, value_name = "METHOD", env = "HOLDFAST_CLIENT_ADDRESS")]
    pub(crate) client_address: Option<ClientAddress>,
    /// Addresses or networks of the proxies that may name the client, separated by commas. Needs --client-address.
    #[arg(
        long,
        value_name = "NETWORKS",
        env = "HOLDFAST_TRUSTED_PROXIES",
        value_delimiter = ','
    )]
    pub(crate) trusted_proxies: Vec<Network>,
    /// Accept the requests of applications that were written for MinIO. Implies --signature-v2, --any-region and
    /// --drop-leading-slashes, allows every origin, and creates buckets without a public access block.
    #[arg(long, env = "HOLDFAST_MINIO_COMPAT", switch())]
    pub(crate) minio_compat: Option<bool>,
    /// Accept Signature Version 2 for all requests, or with =false for none. By default only download links and forms
    /// may use it, because it signs less of a request than Version 4.
    #[arg(long, env = "HOLDFAST_SIGNATURE_V2", switch())]
    pub(crate) signature_v2: Option<bool>,
    /// Accept S3 requests that are signed for any region, as a MinIO without a region does.
    #[arg(long, env = "HOLDFAST_ANY_REGION", switch())]
    pub(crate) any_region: Option<bool>,
    /// Read the key `/a` as `a`, as MinIO does. Stored keys that begin with a slash can't be reached while it is set.
    #[arg(long, env = "HOLDFAST_DROP_LEADING_SLASHES", switch())]
    pub(crate) drop_leading_slashes: Option<bool>,
    /// Create buckets with ACLs enabled (ObjectWriter) and no public access block, for
    /// applications that upload with `public-read`.
    #[arg(long, env = "HOLDFAST_NEW_BUCKET_ACLS", switch())]
    pub(crate) new_bucket_acls: Option<bool>,
}

/// The options of a cluster's gateway.
#[derive(Debug, Args)]
pub(crate) struct GatewayArgs {
    #[command(flatten)]
    pub(crate) role: RoleArgs,
    #[command(flatten)]
    pub(crate) s3: S3Args,
}

/// Options of every cluster process. All other settings are in the configuration file.
#[derive(Debug, Args)]
pub(crate) struct RoleArgs {
    /// Configuration file (TOML). Flags and environment variables override it.
    #[arg(long, value_name = "FILE", env = "HOLDFAST_CONFIG")]
    pub(crate) config: Option<PathBuf>,
    /// Address of the S3 API. For `storage-node`: the address of the drive service.
    #[arg(long, value_name = "ADDR", env = "HOLDFAST_LISTEN", value_parser = listener)]
    pub(crate) listen: Option<SocketAddr>,
    /// Address of the admin API, health checks and metrics.
    #[arg(long, value_name = "ADDR", env = "HOLDFAST_ADMIN_LISTEN", value_parser = listener)]
    pub(crate) admin_listen: Option<SocketAddr>,
    /// Folder for this process's keys [default: ./holdfast-data].
    #[arg(long, value_name = "DIR", env = "HOLDFAST_DATA", value_parser = folder())]
    pub(crate) data: Option<PathBuf>,
}

impl From<RoleArgs> for ServeArgs {
    fn from(args: RoleArgs) -> Self {
        Self {
            data: args.data,
            listen: args.listen,
            admin_listen: args.admin_listen,
            config: args.config,
            ..Self::default()
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct AdminArgs {
    #[command(flatten)]
    pub(crate) connection: ConnectionArgs,
    #[command(subcommand)]
    pub(crate) command: AdminCommand,
}

/// The heading of the flags that every `admin` command takes.
const GLOBAL_HEADING: &str = "Global options";

/// The endpoint of the admin API and the key to sign with.
#[derive(Debug, Args, Default)]
pub(crate) struct ConnectionArgs {
    /// URL of the admin API [default: from the server's configuration, or http://127.0.0.1:9001].
    #[arg(
        long,
        global = true,
        help_heading = GLOBAL_HEADING,
        value_name = "URL",
        env = "HOLDFAST_ADMIN_ENDPOINT"
    )]
    pub(crate) endpoint: Option<String>,
    /// For https: trust only the certificates in this PEM file. The server's own certificate works,
    /// even if it is self-signed.
    #[arg(long, global = true, help_heading = GLOBAL_HEADING, value_name = "FILE", env = "HOLDFAST_CA_FILE")]
    pub(crate) ca_file: Option<PathBuf>,
    /// Connect over TLS to a gateway or worker of the cluster that issued the peer certificate in
    /// this folder, even if its listener has no HTTPS.
    #[arg(long, global = true, help_heading = GLOBAL_HEADING, value_name = "DIR", env = "HOLDFAST_ADMIN_PEER_CERTS")]
    pub(crate) peer_certs: Option<PathBuf>,
    /// The server's data folder, which has its root key [default: from the server's configuration,
    /// or ./holdfast-data]. HOLDFAST_ACCESS_KEY and HOLDFAST_SECRET_KEY override that key;
    /// AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY are used if there is no other.
    #[arg(long, global = true, help_heading = GLOBAL_HEADING)]
    #[arg(value_name = "DIR", env = "HOLDFAST_DATA", value_parser = folder())]
    pub(crate) data: Option<PathBuf>,
    /// The server's configuration file, from which the endpoint and the key are found
    /// [default: /etc/holdfast/holdfast.toml].
    #[arg(long, global = true, help_heading = GLOBAL_HEADING, value_name = "FILE", env = "HOLDFAST_CONFIG")]
    pub(crate) config: Option<PathBuf>,
    /// The region that requests are signed for [default: the server's].
    #[arg(long, global = true, help_heading = GLOBAL_HEADING, value_name = "REGION", env = "HOLDFAST_REGION")]
    pub(crate) region: Option<String>,
    /// Print the API's response as JSON.
    #[arg(long, global = true, help_heading = GLOBAL_HEADING)]
    pub(crate) json: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum AdminCommand {
    #[command(flatten)]
    Store(StoreCommand),
    /// Back up, restore, move and reconcile the metadata.
    #[command(subcommand)]
    Metadata(MetadataCommand),
    #[command(flatten)]
    Topic(TopicCommand),
    /// Manage the master keys that protect the keys of encrypted objects.
    #[command(subcommand)]
    MasterKey(MasterKeyCommand),
    /// Create the certificates and keys that authenticate a cluster's processes. Needs no server.
    Certs(CertsArgs),
}

#[cfg(test)]
mod tests {
    use clap::error::ErrorKind;

    use super::*;

    fn parse(line: &str) -> Result<Cli, clap::Error> {
        Cli::try_parse_from(line.split_whitespace())
    }

    fn refused(line: &str) -> ErrorKind {
        parse(line).map(|_| line.to_owned()).unwrap_err().kind()
    }

    #[test]
    fn clap_definition_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn serve_flags_are_parsed_and_optional() {
        let Command::Serve(args) = parse("holdfast serve").unwrap().command else {
            panic!("serve is serve");
        };
        assert!(args.data.is_none() && args.layout.is_none() && args.s3.domain.is_empty());

        let line = "holdfast serve --data d --drives 12 --layout 8+3 --listen [::]:80 \
                    --admin-listen 10.0.0.1:81 --domain a.example --domain b.example";
        let Command::Serve(args) = parse(line).unwrap().command else {
            panic!("serve is serve");
        };
        assert_eq!(args.data, Some("d".into()));
        assert_eq!(args.drives, Some(12));
        assert_eq!(args.layout, Some("8+3".parse().unwrap()));
        assert_eq!(args.listen, Some("[::]:80".parse().unwrap()));
        assert_eq!(args.admin_listen, Some("10.0.0.1:81".parse().unwrap()));
        assert_eq!(args.s3.domain, ["a.example", "b.example"]);
    }

    #[test]
    fn bad_values_are_refused_before_anything_happens() {
        for line in [
            "holdfast serve --layout 4",
            "holdfast serve --layout 0+2",
            "holdfast serve --drives many",
            "holdfast serve --listen 9000",
        ] {
            assert_eq!(refused(line), ErrorKind::ValueValidation, "{line}");
        }
        assert_eq!(
            refused("holdfast serve --dives 6"),
            ErrorKind::UnknownArgument
        );
        assert_eq!(
            refused("holdfast admin key create --secret-key s"),
            ErrorKind::MissingRequiredArgument,
            "a secret without its access key"
        );
    }

    #[test]
    fn unknown_subcommands_are_rejected() {
        assert_eq!(
            refused("holdfast admin quorum"),
            ErrorKind::InvalidSubcommand
        );
    }

    #[test]
    fn admin_flags_are_accepted_before_and_after_the_subcommand() {
        for line in [
            "holdfast admin --json --endpoint http://h:1 status",
            "holdfast admin status --json --endpoint http://h:1",
        ] {
            let Command::Admin(args) = parse(line).unwrap().command else {
                panic!("admin is admin");
            };
            assert!(args.connection.json, "{line}");
            let endpoint = args.connection.endpoint.as_deref();
            assert_eq!(endpoint, Some("http://h:1"), "{line}");
        }
    }

    #[test]
    fn region_flag_of_a_subcommand_does_not_set_the_signing_region() {
        for (line, signing) in [
            ("snapshot create films v1 --region west", None),
            ("snapshot copy films v1 --region west", None),
            ("bucket confine films --region west", None),
            ("snapshot schedule films --every 1h --region west", None),
            (
                "--region east snapshot copy films v1 --region west",
                Some("east"),
            ),
        ] {
            let words = ["holdfast", "admin"].into_iter().chain(line.split(' '));
            let Command::Admin(args) = Cli::try_parse_from(words).unwrap().command else {
                panic!("{line}");
            };
            assert_eq!(args.connection.region.as_deref(), signing, "{line}");
            assert!(format!("{:?}", args.command).contains(r#"regions: ["west"]"#));
        }
    }
}
