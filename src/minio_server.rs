//! `holdfast server`: translates the command line and the settings of `minio server` to those of
//! `serve`, and takes over MinIO's *volume*: the buckets, users and settings that a stopped MinIO
//! left in the same folders. `holdfast_identity::minio_habits` has the table that says whether each
//! MinIO setting is translated, ignored or rejected.

mod address;
mod directory;
mod env_file;
mod event_targets;
mod folders;
mod root_disk;
mod running;
mod sizing;
mod stored_settings;
mod stray_volume;
mod takeover;
pub(crate) mod variables;
mod wide_policies;

use std::net::{Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::anyhow;
use clap::Args;
use holdfast_admin_cli::mc::bucket_policy;
use holdfast_minio::Volume;
use holdfast_net::server::TlsFiles;
use holdfast_types::Region;

use self::address::Address;
pub(crate) use self::folders::check_data_folder;
use self::folders::{Folders, bucket_for};
pub(crate) use self::running::MinioServer;
use self::takeover::Takeover;
use self::variables::{CERTS_DIR, DATA_DIR, VOLUMES, Variables};
use crate::cli::ServeArgs;
use crate::config::{ADMIN_LISTEN, Config};
use crate::start::{ACCESS_KEY, Settings, buckets, has_store, root_key};

#[derive(Debug, Args)]
pub(crate) struct ServerArgs {
    /// One folder for the whole store, or one for each drive, such as /mnt/disk{1...4}. They may be those of a stopped
    /// MinIO. Empty folders in them become buckets. MINIO_VOLUMES also sets them.
    #[arg(value_name = "DIR")]
    folders: Vec<String>,
    /// Address of the S3 API. MINIO_ADDRESS also sets it [default: :9000].
    #[arg(long, value_name = "[HOST]:PORT", value_parser = Address::parse)]
    address: Option<Address>,
    /// Address of the console and the admin API. MINIO_CONSOLE_ADDRESS also sets it [default: 127.0.0.1:9001].
    #[arg(long, value_name = "[HOST]:PORT", value_parser = Address::parse)]
    console_address: Option<Address>,
    /// Serve HTTPS if this folder has public.crt and private.key [default: ~/.minio/certs].
    #[arg(long, short = 'S', value_name = "DIR")]
    certs_dir: Option<PathBuf>,
    /// MinIO's options for its log, which only cause a warning.
    #[arg(long, aliases = ["json", "anonymous"], hide = true, overrides_with = "quiet")]
    quiet: bool,
    /// MinIO's option to skip the MD5 of uploads, which has no effect.
    #[arg(long, hide = true)]
    no_compat: bool,
    /// For the image's entry point: print the admin address, the certificate, its key and the folders that the server
    /// writes to, and exit.
    #[arg(long, hide = true)]
    print_plan: bool,
    #[command(flatten, next_help_heading = "Options of `serve`")]
    serve: ServeArgs,
}

/// Serves until it is told to stop.
pub(crate) fn run(mut args: ServerArgs) -> anyhow::Result<()> {
    let mut given = Variables::from_process();
    // A legacy store (one from `serve` or a release up to 0.20) keeps its folder, protocol and root
    // key, regardless of variables that only later releases read.
    let (folders, mut used_variables) = match args.folders(&given.for_legacy_store()) {
        Ok(folders) if folders.is_legacy => (folders, given.for_legacy_store()),
        _ => {
            given = given.with_env_file()?;
            (args.folders(&given)?, given.clone().without_ignored())
        }
    };
    let (listen, admin) = args.addresses(&used_variables)?;
    let certs = certificates(args.certs_dir.as_deref(), &given);
    let config = Config::read_or_default(args.serve.config.as_deref())?;
    // The certificate files named by Holdfast's own variables or configuration file.
    let own_tls = config.tls.resolve()?;
    let uses_certs = !folders.is_legacy || args.certs_dir.is_some();
    let tls = own_tls.or(certs.clone().filter(|_| uses_certs));
    if args.print_plan {
        let files = tls.map_or_else(Default::default, |it| [it.cert, it.key]);
        println!("{}", admin.main);
        for path in files.iter().chain([&folders.data]).chain(&folders.drives) {
            println!("{}", path.display());
        }
        return Ok(());
    }

    crate::logging::start()?;
    let event_targets = match folders.is_legacy {
        true => Vec::new(),
        false => event_targets::take(&mut given, args.certs_dir.as_deref()),
    };
    given.warn_of_unused(
        &used_variables,
        "see migrate.md for those that this store uses",
    );
    if args.quiet {
        tracing::warn!(
            "ignoring --quiet, --json and --anonymous: set HOLDFAST_LOG and HOLDFAST_LOG_FORMAT"
        );
    }
    if args.no_compat {
        tracing::warn!("ignoring --no-compat: the ETag of an upload is its MD5");
    }
    let takeover = find_volume(&folders, &given, &used_variables)?;
    let volume_settings = takeover
        .as_ref()
        .map(|it| stored_settings::volume_settings(&it.volume));
    let volume_settings = volume_settings.transpose()?.unwrap_or_default();
    let extra_certs = certs.iter().filter(|_| uses_certs);
    let extra_certs = extra_certs.flat_map(certificates_in_subfolders).collect();
    let unused_certs = certs.filter(|_| tls.is_none());
    if !folders.is_legacy {
        used_variables = used_variables.overriding(volume_settings);
        used_variables.refuse_untranslatable()?;
    }
    if folders.is_new_store() {
        let mut given = folders.given.iter();
        given.try_for_each(|it| crate::config::check_expanded(it).map_err(anyhow::Error::msg))?;
    }
    let mut findings = Vec::new();
    if folders.is_new_store() && args.serve.shared_disk != Some(true) {
        findings.extend(folders.check_mounts()?);
        root_disk::refuse(&folders.given, &used_variables)?;
    }
    (args.serve.listen, args.serve.admin_listen) = (Some(listen.main), Some(admin.main));
    let mut settings = settings(args.serve, &folders, &used_variables)?;
    settings.tls = tls;
    sizing::derive_sizes(
        &mut settings,
        &folders,
        &used_variables,
        takeover.as_ref().map(|it| &it.volume),
    )?;
    let subfolders = folders.subfolders();
    let minio_buckets = takeover
        .as_ref()
        .map(|it| it.volume.buckets())
        .transpose()?
        .unwrap_or_default();
    let non_minio_subfolders = subfolders
        .iter()
        .filter(|path| !minio_buckets.iter().any(|it| path.ends_with(it)));
    settings
        .buckets
        .extend(non_minio_subfolders.filter_map(|it| bucket_for(it)));
    settings.buckets = buckets::names(&settings.buckets, &[])?;
    folders.create_drives()?;
    let server = MinioServer {
        retired_volume: Volume::open_retired(&folders.given, given.kms_key().ok().flatten()).ok(),
        folders,
        takeover,
        directory_ca: directory::authorities(args.certs_dir.as_deref(), &given),
        directory_retries: None,
        variables: given,
        event_targets,
        unused_certs,
        extra_certs,
        extra_addresses: [listen.others, admin.others],
        findings,
        subfolders: subfolders.into_iter().collect(),
    };
    crate::serve::run_with(settings, Some(server))
}

impl ServerArgs {
    fn folders(&self, variables: &Variables) -> anyhow::Result<Folders> {
        let choices = [
            self.folders.clone(),
            variables.list(VOLUMES),
            Vec::from_iter(variables.get(DATA_DIR)),
        ];
        // Ignore HOLDFAST_DATA, which the container image sets for `serve`.
        let from_variable =
            std::env::var_os("HOLDFAST_DATA").map(|it| crate::config::expand_home(it.into()));
        let data = self
            .serve
            .data
            .as_deref()
            .filter(|it| Some(*it) != from_variable.as_deref());
        Folders::new(
            &choices
                .into_iter()
                .find(|it| !it.is_empty())
                .unwrap_or_default(),
            data,
        )
    }

    /// Returns the addresses of the S3 listener and the admin listener.
    fn addresses(&self, variables: &Variables) -> anyhow::Result<(Address, Address)> {
        let from_variables = |name: &str, port: &str| {
            let text = variables.get(name).map(|it| (name, it));
            let text = text.or_else(|| Some((port, format!(":{}", variables.get(port)?))));
            text.map(|(name, it)| Address::parse(&it).map_err(|error| anyhow!("{name}: {error}")))
                .transpose()
        };
        let listen = (self.address.clone())
            .or(from_variables("MINIO_ADDRESS", "MINIO_API_PORT_NUMBER")?)
            .or(self.serve.listen.map(Address::from))
            .unwrap_or_else(|| SocketAddr::from((Ipv6Addr::UNSPECIFIED, 9000)).into());
        let console = from_variables("MINIO_CONSOLE_ADDRESS", "MINIO_CONSOLE_PORT_NUMBER")?;
        let admin = self.console_address.clone().or(console).unwrap_or_else(|| {
            let mut admin = self.serve.admin_listen.unwrap_or(ADMIN_LISTEN);
            if admin.port() == listen.main.port() && admin.port() != 0 {
                admin.set_port(admin.port().wrapping_add(1));
            }
            admin.into()
        });
        Ok((listen, admin))
    }
}

/// Returns the paths of the certificate and its key in MinIO's certificate folder, if either exists
/// or HTTPS is required. If an explicitly named folder can't be read, the files are assumed to
/// exist.
fn certificates(flag: Option<&Path>, variables: &Variables) -> Option<TlsFiles> {
    let needs_https = variables
        .get("MINIO_SCHEME")
        .is_some_and(|it| it.eq_ignore_ascii_case("https"));
    let named = flag
        .map(Path::to_owned)
        .or(variables.get(CERTS_DIR).map(PathBuf::from));
    let named = named.or(needs_https.then(|| "/certs".into()));
    let is_named = named.is_some();
    let folder = named.or_else(|| Some(std::env::home_dir()?.join(".minio/certs")));
    let files = folder.as_deref().map(tls_files_in);
    let exists = |it: &TlsFiles| {
        needs_https
            || [&it.cert, &it.key]
                .iter()
                .any(|it| it.try_exists().unwrap_or(is_named))
    };
    files.filter(exists)
}

fn tls_files_in(folder: &Path) -> TlsFiles {
    TlsFiles {
        cert: folder.join("public.crt"),
        key: folder.join("private.key"),
    }
}

/// Returns the additional certificates, which MinIO selects by host name. Skips folders that begin
/// with `..`, where Kubernetes keeps copies of a mounted secret.
fn certificates_in_subfolders(main: &TlsFiles) -> Vec<TlsFiles> {
    let entries = main.cert.parent().into_iter().flat_map(|folder| {
        std::fs::read_dir(folder).inspect_err(|error| {
            let folder = folder.display();
            tracing::warn!("can't look for further certificates in {folder}: {error}");
        })
    });
    let folders = entries.flatten().flatten().filter(|it| {
        let name = it.file_name();
        name != "CAs" && !name.as_encoded_bytes().starts_with(b"..") && it.path().is_dir()
    });
    let mut pairs = Vec::from_iter(folders.map(|it| tls_files_in(&it.path())));
    pairs.retain(|it| it.cert.try_exists().unwrap_or(true));
    pairs.sort_by(|one, other| one.cert.cmp(&other.cert));
    pairs
}

fn find_volume(
    folders: &Folders,
    given_variables: &Variables,
    used_variables: &Variables,
) -> anyhow::Result<Option<Takeover>> {
    let left_after_release = Volume::unretired(&folders.given);
    for folder in &left_after_release {
        tracing::warn!(
            "ignoring MinIO's files in {}, which the release of its volume did not reach: delete .minio.sys and the folders of buckets there",
            folder.display()
        );
    }
    if folders
        .given
        .iter()
        .all(|it| !Volume::is_in(it) || left_after_release.contains(&it))
    {
        return Ok(None);
    }
    let kms_key = given_variables.kms_key()?;
    let takeover = Takeover {
        volume: Volume::open(&folders.given, kms_key.clone())?,
        kms_key,
        root_user: used_variables.root_key()?.map(|it| it.access_key),
    };
    takeover.address()?;
    Ok(Some(takeover))
}

fn settings(
    mut serve: ServeArgs,
    folders: &Folders,
    variables: &Variables,
) -> anyhow::Result<Settings> {
    serve.data = Some(folders.data.clone());
    if !folders.drives.is_empty() {
        serve.drive.clone_from(&folders.drives);
        serve.shared_disk.get_or_insert(true);
    }
    serve.s3.minio_compat.get_or_insert(true);
    serve.s3.domain.extend(variables.list(variables::DOMAIN));
    serve.s3.public_url = serve.s3.public_url.or(variables.get("MINIO_SERVER_URL"));
    let region = variables::REGION
        .iter()
        .find_map(|name| Some((name, variables.get(name)?)));
    // The variable applies only to a new store. If it is changed later, the server must still
    // start, and it accepts requests for any region anyway.
    if let Some((name, region)) =
        region.filter(|_| serve.region.is_none() && !has_store(&folders.data))
    {
        serve.region = Some(Region::parse(&region).map_err(|error| anyhow!("{name}: {error}"))?);
    }
    let mut settings = Settings::new(serve)?;
    variables.apply_security_settings(&mut settings)?;
    settings.minio_kms_key = variables.kms_key()?;
    if let Some(key) = &settings.minio_kms_key {
        settings.kms.use_minio_key_by_default(key);
    }
    for entry in variables.list(variables::BUCKETS) {
        let (name, access) = entry.split_once(':').unwrap_or((&entry, ""));
        let policy = bucket_policy(name, access).map_err(|error| {
            anyhow!(
                "{} has `{entry}`: after the colon, {error}",
                variables::BUCKETS
            )
        })?;
        settings.buckets.push(name.to_owned());
        settings
            .bucket_policies
            .extend(policy.map(|it| (name.to_owned(), it)));
    }
    match (root_key::from_environment()?, variables.root_key()?) {
        (None, None) => tracing::warn!(
            "there are no default credentials: use the generated root key, or set MINIO_ROOT_USER and MINIO_ROOT_PASSWORD"
        ),
        (None, key) => settings.minio_key = key,
        (Some(own), Some(key)) if own != key => {
            tracing::warn!("ignoring MinIO's root credentials, because {ACCESS_KEY} is set")
        }
        (Some(_), _) => {}
    }
    Ok(settings)
}
