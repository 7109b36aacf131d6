//! The resolved settings of a server process. The order of precedence is flag, environment, file,
//! default.
//!
//! Some settings (layout, drives, region) are fixed by the *first start*, which creates the store.
//! They stay `None` here unless they were given explicitly. A later start without flags thus uses
//! the recorded values, and one with different flags fails instead of ignoring them.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{anyhow, bail};
use holdfast_admin::{KeyPair, MetricsReaders};
use holdfast_metadata::recovery::journal::Permission;
use holdfast_metadata::{DatabaseServer, Failover, PostgresUrl};
use holdfast_minio::StaticKey;
use holdfast_net::server::{Proxies, TlsFiles};
use holdfast_storage_node::StoreConfig;
use holdfast_types::{Layout, Region};
use holdfast_workers::WorkerConfig;

use super::data_folder::has_store;
use super::lifecycle_day::{self, LIFECYCLE_DAY_SECONDS};
use super::s3_settings::S3Settings;
use crate::cli::ServeArgs;
use crate::config::{
    ADMIN_LISTEN, AlertsConfig, AuditConfig, Config, KmsConfig, METADATA_URL, METRICS_TOKEN_FILE,
    MetadataConfig, PeersConfig, Role, StorageNodeConfig, loopback, proxies,
};

/// The settings of a server process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Settings {
    pub(crate) data: PathBuf,
    /// The PostgreSQL URL, or `None` if the metadata is in the data folder.
    pub(crate) metadata_url: Option<PostgresUrl>,
    pub(crate) metadata_servers: Vec<DatabaseServer>,
    pub(crate) metadata_failover: Option<Failover>,
    pub(crate) metadata_connections: u32,
    pub(crate) listen: SocketAddr,
    pub(crate) admin_listen: SocketAddr,
    pub(crate) has_console: bool,
    pub(crate) s3: S3Settings,
    pub(crate) alerts: AlertsConfig,
    pub(crate) audit: AuditConfig,
    /// The key service. It is reset to the default in a worker that can't load it.
    pub(crate) kms: KmsConfig,
    /// The certificate files, if HTTPS is enabled.
    pub(crate) tls: Option<TlsFiles>,
    pub(crate) proxies: Proxies,
    pub(crate) peers: PeersConfig,
    /// The zone of a cluster's gateway or worker.
    pub(crate) zone: Option<String>,
    pub(crate) wait_for_region: bool,
    pub(crate) metrics_readers: MetricsReaders,
    pub(crate) memory_budget_bytes: u64,
    pub(crate) idle_timeout: Duration,
    pub(crate) stop_timeout: Duration,
    pub(crate) store: StoreConfig,
    /// The `[storage_node]` section as written, for the node of `cluster run`.
    pub(crate) storage_node: StorageNodeConfig,
    pub(crate) worker: WorkerConfig,
    pub(crate) requested: RequestedSettings,
    /// Buckets that `serve` creates if they do not exist.
    pub(crate) buckets: Vec<String>,
    /// The bucket policies with which some of those buckets are created, by bucket name.
    pub(crate) bucket_policies: BTreeMap<String, String>,
    /// The root key, if it comes from MinIO's variables.
    pub(crate) minio_key: Option<KeyPair>,
    /// MinIO's static KMS key, from which the master key is derived.
    pub(crate) minio_kms_key: Option<StaticKey>,
    /// The folders that `holdfast server` was given. Empty for `serve`.
    pub(crate) server_folders: Vec<PathBuf>,
    /// How the server may recover a database that is lost, damaged or outdated.
    pub(crate) restore: Permission,
}

/// Explicitly requested settings that only a first start can apply.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct RequestedSettings {
    pub(crate) layout: Option<Layout>,
    pub(crate) drives: Option<u16>,
    /// The drive folders as they were typed. If empty, numbered folders in the data folder are
    /// used.
    pub(crate) folders: Vec<PathBuf>,
    /// Whether drives may share a disk with each other or with the system.
    pub(crate) shared_disk: bool,
    pub(crate) region: Option<Region>,
    /// The value of HOLDFAST_REGION. Unlike `region`, it is ignored if it differs from an existing
    /// store's region, because earlier releases did not read it and may have created the store with
    /// another.
    pub(crate) region_variable: Option<Region>,
}

/// The variable that names the region of a first start. `holdfast admin` also signs for this
/// region.
const REGION: &str = "HOLDFAST_REGION";

fn region_variable(value: Option<OsString>, data: &Path) -> anyhow::Result<Option<Region>> {
    let Some(value) = value.filter(|value| !value.is_empty()) else {
        return Ok(None);
    };
    match Region::parse(&value.to_string_lossy()) {
        Ok(region) => Ok(Some(region)),
        Err(error) if has_store(data) => {
            tracing::warn!("{REGION} is ignored: {error}");
            Ok(None)
        }
        Err(error) => Err(anyhow!("{REGION}: {error}")),
    }
}

impl Settings {
    /// The settings of `serve`.
    pub(crate) fn new(args: ServeArgs) -> anyhow::Result<Self> {
        Self::for_role(Role::Serve, args)
    }

    /// Merges the command line, which includes the environment, with the configuration file.
    pub(crate) fn for_role(role: Role, args: ServeArgs) -> anyhow::Result<Self> {
        let mut config = Config::load(args.config.as_deref(), role)?;
        config.kms.is_optional = role == Role::Worker;
        if let Some(proxy) = config
            .outbound
            .proxy()
            .map_err(|error| error.context("outbound.proxy"))?
        {
            proxy.install();
        }
        // Validate now, so that an error fails the start before anything is created.
        config.alerts.poster()?;
        let proxies = proxies(
            (args.s3.client_address).unwrap_or(config.gateway.client_address),
            match args.s3.trusted_proxies.is_empty() {
                true => &config.gateway.trusted_proxies,
                false => &args.s3.trusted_proxies,
            },
        )
        .map_err(|(field, reason)| {
            anyhow!("gateway.{field} (--{}): {reason}", field.replace('_', "-"))
        })?;
        let s3 = S3Settings::new(args.s3, &config.gateway)?;
        let env = std::env::var_os;
        let tls = config.tls.resolve()?;
        let data = args.data.unwrap_or(config.cluster.data);
        let region_variable = region_variable(env(REGION), &data)?;
        if let (None, Some(file), Some(variable)) =
            (&args.region, &config.cluster.region, &region_variable)
            && file != variable
            && !has_store(&data)
        {
            bail!(
                "{REGION} is {variable}, but cluster.region is {file}: the region can't be changed \
                 after the first start, so set both to the same value"
            );
        }
        let metadata = MetadataConfig::with_environment(env(METADATA_URL), config.metadata)?;
        if role == Role::Serve {
            metadata.warn_if_embedded();
        }
        let settings = Self {
            data: data.clone(),
            metadata_url: metadata.url,
            metadata_servers: metadata.servers,
            metadata_failover: metadata.failover,
            metadata_connections: metadata.connections,
            listen: args.listen.unwrap_or(config.gateway.listen),
            admin_listen: args
                .admin_listen
                .or(config.admin.listen)
                .unwrap_or(match role {
                    Role::Worker => loopback(9201),
                    _ => ADMIN_LISTEN,
                }),
            has_console: config.admin.console.unwrap_or(true),
            s3,
            alerts: config.alerts,
            audit: config.audit,
            // A worker needs the key service only to replicate objects to other buckets. It may
            // share its configuration file with gateways without having their key files, so for a
            // worker this is only a warning.
            kms: if config.kms.is_optional
                && let Err(error) = config.kms.service()
            {
                tracing::warn!(
                    "objects with SSE-KMS can't be replicated to other buckets: {error:#}"
                );
                KmsConfig::default()
            } else {
                config.kms
            },
            tls,
            proxies,
            peers: config.peers,
            zone: config.cluster.zone,
            wait_for_region: config.cluster.wait_for_region,
            metrics_readers: config.admin.metrics_readers(env(METRICS_TOKEN_FILE))?,
            memory_budget_bytes: config
                .gateway
                .memory_budget_bytes
                .unwrap_or_else(super::process::default_memory_budget_bytes),
            idle_timeout: Duration::from_secs(config.gateway.idle_timeout_seconds),
            stop_timeout: Duration::from_secs(config.gateway.stop_timeout_seconds.into()),
            store: config.storage_node.store(),
            storage_node: config.storage_node.clone(),
            worker: lifecycle_day::with_environment(env(LIFECYCLE_DAY_SECONDS), config.worker)?,
            restore: if args.restore_from_drives {
                Permission::RestoreFromDrives
            } else {
                Permission::LosslessOnly
            },
            buckets: super::buckets::names(&args.bucket, &config.cluster.buckets)?,
            bucket_policies: BTreeMap::new(),
            minio_key: None,
            minio_kms_key: None,
            server_folders: Vec::new(),
            requested: RequestedSettings {
                layout: args.layout.or(config.cluster.layout),
                drives: args.drives.or(config.cluster.drives),
                folders: match args.drive.is_empty() {
                    true => config.storage_node.drives,
                    false => args.drive,
                },
                shared_disk: args.shared_disk.unwrap_or(config.storage_node.shared_disk),
                region: args.region.or(config.cluster.region),
                region_variable,
            },
        };
        let is_shared = settings.listen == settings.admin_listen && settings.listen.port() != 0;
        if is_shared && role.uses("gateway.listen") {
            bail!(
                "S3 and the admin API can't both listen on {}: give another --admin-listen",
                settings.listen
            );
        }
        Ok(settings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::S3Args;

    #[test]
    fn defaults_apply_without_flags() {
        let settings = Settings::new(ServeArgs::default()).unwrap();
        assert_eq!(settings.data, PathBuf::from("./holdfast-data"));
        assert_eq!(settings.listen.to_string(), "127.0.0.1:9000");
        assert_eq!(settings.admin_listen.to_string(), "127.0.0.1:9001");
        assert_eq!(settings.requested, RequestedSettings::default());
    }

    #[test]
    fn a_flag_wins_over_the_file() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("holdfast.toml");
        let text = "[cluster]\nlayout = \"2+1\"\ndrives = 4\ndata = \"/there\"\n\
                    [gateway]\nlisten = \"127.0.0.1:1\"\ndomains = [\"FILE.example\"]\n";
        std::fs::write(&file, text).unwrap();
        let settings = Settings::new(ServeArgs {
            config: Some(file),
            layout: Some("3+1".parse().unwrap()),
            listen: Some("127.0.0.1:2".parse().unwrap()),
            ..ServeArgs::default()
        })
        .unwrap();
        assert_eq!(settings.requested.layout, Some("3+1".parse().unwrap()));
        assert_eq!(settings.requested.drives, Some(4));
        assert_eq!(settings.data, PathBuf::from("/there"));
        assert_eq!(settings.listen.to_string(), "127.0.0.1:2");
        assert_eq!(settings.s3.domains, ["file.example"]);
    }

    #[test]
    fn a_shared_listen_address_or_invalid_domain_is_rejected() {
        let refused = |args| Settings::new(args).unwrap_err().to_string();
        let same: SocketAddr = "127.0.0.1:9001".parse().unwrap();
        assert!(
            refused(ServeArgs {
                listen: Some(same),
                ..ServeArgs::default()
            })
            .contains("both")
        );
        let domain = vec!["no host".to_owned()];
        assert!(
            refused(ServeArgs {
                s3: S3Args {
                    domain,
                    ..S3Args::default()
                },
                ..ServeArgs::default()
            })
            .contains("not a host name")
        );
    }
}
