//! The configuration file: its settings, their defaults, and the validation beyond their types.
//!
//! It is one TOML file with a section for each component. Unknown sections and fields are rejected
//! with their line number, so that a misspelt setting is never silently ignored.

mod alerts;
mod audit;
mod edge;
pub(crate) mod environment_file;
mod kms;
pub(crate) mod layout_text;
pub(crate) mod listener;
mod metadata;
mod outbound;
mod peers;
mod storage_node;
mod units;
mod usage;
mod variables;

use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::{Range, RangeInclusive};
use std::path::{Path, PathBuf};

use anyhow::Context;
use holdfast_admin::{MetricsReaders, check_token_file};
use holdfast_admin_api::DEFAULT_REGION;
use holdfast_admin_cli::text::invalid::{Invalid, position};
use holdfast_net::server::{Limits, Network};
use holdfast_runtime::read_text;
use holdfast_storage_node::StoreConfig;
use holdfast_types::{Layout, Region};
use holdfast_workers::WorkerConfig;
use serde::{Deserialize, Deserializer};

pub(crate) use self::alerts::{ALERTS_WEBHOOK, AlertsConfig};
pub(crate) use self::audit::{AuditConfig, Destination};
pub(crate) use self::edge::{ClientAddress, TLS_CERT, TLS_KEY, TlsConfig, proxies, public_url};
pub(crate) use self::kms::KmsConfig;
pub(crate) use self::listener::{listener, reachable};
pub(crate) use self::metadata::{METADATA_URL, MetadataConfig};
pub(crate) use self::outbound::OutboundConfig;
pub(crate) use self::peers::{MACHINE_GATEWAY_SECRET, PeersConfig, machine_gateway_files};
pub(crate) use self::storage_node::StorageNodeConfig;
pub(crate) use self::usage::{Role, settings_in};
pub(crate) use self::variables::{check_expanded, folder_path};

/// The default data folder.
pub(crate) const DEFAULT_DATA: &str = "./holdfast-data";

/// The entire configuration file.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Config {
    /// The cluster's settings, some of which are fixed at the first start.
    pub(crate) cluster: ClusterConfig,
    /// The metadata database.
    pub(crate) metadata: MetadataConfig,
    /// The S3 listener.
    pub(crate) gateway: GatewayConfig,
    /// The storage node and its drives.
    pub(crate) storage_node: StorageNodeConfig,
    /// The admin listener.
    pub(crate) admin: AdminConfig,
    /// HTTPS, on both listeners.
    pub(crate) tls: TlsConfig,
    /// Authentication between the processes of a cluster.
    pub(crate) peers: PeersConfig,
    /// Background work.
    pub(crate) worker: WorkerConfig,
    /// The webhook that is notified of problems.
    pub(crate) alerts: AlertsConfig,
    /// The audit log.
    pub(crate) audit: AuditConfig,
    /// The key service of SSE-KMS.
    pub(crate) kms: KmsConfig,
    /// The proxy for requests to other services.
    pub(crate) outbound: OutboundConfig,
}

/// `[cluster]`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct ClusterConfig {
    /// The region's name.
    pub(crate) region: Option<Region>,
    /// Makes `cluster run` wait until its region has been added, instead of creating the cluster or exiting.
    pub(crate) wait_for_region: bool,
    /// The data folder.
    #[serde(deserialize_with = "data")]
    pub(crate) data: PathBuf,
    /// Number of drives that the first start creates.
    pub(crate) drives: Option<u16>,
    /// The layout of objects.
    #[serde(deserialize_with = "layout")]
    pub(crate) layout: Option<Layout>,
    /// The zone that a gateway or worker is in.
    pub(crate) zone: Option<String>,
    /// Buckets that `serve` creates if they do not exist.
    pub(crate) buckets: Vec<String>,
}

impl Default for ClusterConfig {
    fn default() -> Self {
        Self {
            region: None,
            data: PathBuf::from(DEFAULT_DATA),
            drives: None,
            layout: None,
            zone: None,
            wait_for_region: false,
            buckets: Vec::new(),
        }
    }
}

/// `[gateway]`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct GatewayConfig {
    /// The address of the S3 listener.
    #[serde(deserialize_with = "listener::read")]
    pub(crate) listen: SocketAddr,
    /// Base domains for virtual-hosted bucket addressing.
    pub(crate) domains: Vec<String>,
    /// Base domains under which buckets are served as websites.
    pub(crate) website_domains: Vec<String>,
    /// Where users reach S3, for the console's share links.
    pub(crate) public_url: String,
    /// The load balancer of this region, which the gateway probes.
    pub(crate) probe_url: String,
    /// Accept the requests of applications that were written for MinIO. This sets the default of
    /// the next three settings.
    pub(crate) minio_compat: bool,
    /// Whether Signature Version 2 is accepted. With `None`, it is accepted only for download links
    /// and forms.
    pub(crate) signature_v2: Option<bool>,
    /// Accept S3 requests that are signed for any region.
    pub(crate) any_region: Option<bool>,
    /// Read the key `/a` as `a`.
    pub(crate) drop_leading_slashes: Option<bool>,
    /// Whether new buckets have ACLs enabled (`ObjectWriter`) and no public access block.
    pub(crate) new_bucket_acls: bool,
    /// The folder with the secret files that OpenID Connect providers name.
    pub(crate) oidc_secrets: PathBuf,
    /// How the client's address is determined.
    pub(crate) client_address: ClientAddress,
    /// Addresses and networks of trusted proxies.
    #[serde(deserialize_with = "edge::networks")]
    pub(crate) trusted_proxies: Vec<Network>,
    /// Bytes of object data that all requests together may hold in memory. The default depends on
    /// the machine's memory.
    pub(crate) memory_budget_bytes: Option<u64>,
    /// How long an idle connection stays open.
    pub(crate) idle_timeout_seconds: u64,
    /// How long requests in flight may continue after SIGTERM.
    pub(crate) stop_timeout_seconds: u32,
}

impl Default for GatewayConfig {
    fn default() -> Self {
        Self {
            listen: SocketAddr::from(([127, 0, 0, 1], 9000)),
            domains: Vec::new(),
            website_domains: Vec::new(),
            public_url: String::new(),
            probe_url: String::new(),
            minio_compat: false,
            signature_v2: None,
            any_region: None,
            drop_leading_slashes: None,
            new_bucket_acls: false,
            oidc_secrets: PathBuf::new(),
            client_address: ClientAddress::Peer,
            trusted_proxies: Vec::new(),
            memory_budget_bytes: None,
            idle_timeout_seconds: Limits::default().idle_timeout.as_secs(),
            stop_timeout_seconds: 30,
        }
    }
}

/// `[admin]`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct AdminConfig {
    /// The address of the admin API, health checks and metrics. Each command has its own default.
    #[serde(deserialize_with = "listener::read_some")]
    pub(crate) listen: Option<SocketAddr>,
    /// Whether `serve` or a gateway serves the web console on this listener. On by default.
    pub(crate) console: Option<bool>,
    /// A file with the bearer token for reading the metrics.
    pub(crate) metrics_token_file: Option<PathBuf>,
    /// Addresses and networks that may read the metrics without a token.
    #[serde(deserialize_with = "edge::networks")]
    pub(crate) metrics_networks: Vec<Network>,
}

/// The default admin listener of `serve` and gateways.
pub(crate) const ADMIN_LISTEN: SocketAddr = loopback(9001);

/// Returns the loopback address with this port.
pub(crate) const fn loopback(port: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port)
}

/// The variable that names the metrics token file. It overrides the configuration file.
pub(crate) const METRICS_TOKEN_FILE: &str = "HOLDFAST_METRICS_TOKEN_FILE";

impl AdminConfig {
    /// Returns who may read the metrics without a signature. `token_file` is the value from the
    /// environment.
    pub(crate) fn metrics_readers(
        self,
        token_file: Option<OsString>,
    ) -> anyhow::Result<MetricsReaders> {
        let from_environment = token_file
            .filter(|from_environment| !from_environment.is_empty())
            .map(PathBuf::from);
        let token_file = from_environment.or(self.metrics_token_file);
        if let Some(file) = &token_file {
            check_token_file(file)
                .with_context(|| format!("can't use the metrics token in {}", file.display()))?;
        }
        Ok(MetricsReaders {
            token_file,
            networks: self.metrics_networks.into_iter().collect(),
        })
    }
}

/// Maximum drives of one `serve`, whose folders are numbered with two digits.
pub(crate) const MAX_DRIVES: u16 = 99;

/// 16 MiB. With less, a single large request may have to run alone.
const MIN_MEMORY_BUDGET_BYTES: u64 = 16 << 20;

/// The valid range. With a shorter timeout, a client's next request would often find its connection
/// closed.
const IDLE_TIMEOUT_SECONDS: RangeInclusive<u64> = 5..=86_400;

impl Config {
    /// Loads the configuration for a starting server. Logs the file's warnings, and the settings
    /// and variables that the role ignores.
    pub(crate) fn load(file: Option<&Path>, role: Role) -> anyhow::Result<Self> {
        role.warn_of_variables();
        let Some(file) = file else {
            return Ok(Self::default());
        };
        let (name, text) = (file.display(), Self::text_of(file)?);
        let (config, warnings) = Self::parse(&text).with_context(|| name.to_string())?;
        let warnings = warnings.iter().map(ToString::to_string);
        for warning in warnings.chain(role.unused_warnings(&settings_in(&text))) {
            tracing::warn!("{name}: {warning}");
        }
        Ok(config)
    }

    /// Reads and checks a file, if one is named, and ignores its warnings.
    pub(crate) fn read_or_default(file: Option<&Path>) -> anyhow::Result<Self> {
        Ok(file.map(Self::read).transpose()?.unwrap_or_default().0)
    }

    /// Reads and checks a file.
    pub(crate) fn read(file: &Path) -> anyhow::Result<(Self, Vec<Invalid>)> {
        Self::parse(&Self::text_of(file)?)
            .map_err(|invalid| anyhow::anyhow!("{}: {invalid}", file.display()))
    }

    pub(crate) fn text_of(file: &Path) -> anyhow::Result<String> {
        read_text(file).map_err(|error| anyhow::anyhow!("can't read {}: {error}", file.display()))
    }

    /// Parses and validates a text. Returns the configuration and its warnings.
    pub(crate) fn parse(text: &str) -> Result<(Self, Vec<Invalid>), Invalid> {
        let resolved = units::resolve(text)?;
        let config: Self = toml::from_str(&resolved).map_err(|error| Invalid {
            at: error.span().map(|span| position(&resolved, span.start)),
            reason: without_rust_types(error.message()),
        })?;
        config.check(text)?;
        let warnings = config
            .worker
            .warnings()
            .into_iter()
            .map(|(field, reason)| invalid_setting(text, ["worker", field], reason))
            .collect();
        Ok((config, warnings))
    }

    fn check(&self, text: &str) -> Result<(), Invalid> {
        let invalid = |section, field, reason| invalid_setting(text, [section, field], reason);
        if let Some(drives) = self.cluster.drives
            && let Err(reason) =
                check_drives(drives, self.cluster.layout.unwrap_or(layout_for(drives)))
        {
            return Err(invalid("cluster", "drives", reason));
        }
        crate::start::buckets::names(&[], &self.cluster.buckets)
            .map_err(|error| invalid("cluster", "buckets", error.to_string()))?;
        for domain in &self.gateway.domains {
            check_domain(domain).map_err(|reason| invalid("gateway", "domains", reason))?;
        }
        let websites = &self.gateway.website_domains;
        let checked_domains = websites.iter().try_for_each(|domain| check_domain(domain));
        checked_domains
            .and_then(|()| check_distinct(&self.gateway.domains, websites))
            .map_err(|reason| invalid("gateway", "website_domains", reason))?;
        public_url(&self.gateway.public_url)
            .map_err(|reason| invalid("gateway", "public_url", reason))?;
        public_url(&self.gateway.probe_url)
            .map_err(|reason| invalid("gateway", "probe_url", reason))?;
        self.tls
            .files()
            .map_err(|(field, reason)| invalid("tls", field, reason))?;
        self.alerts
            .check()
            .map_err(|(field, reason)| invalid("alerts", field, reason))?;
        self.audit
            .destination()
            .map_err(|(field, reason)| invalid("audit", field, reason))?;
        self.kms
            .check()
            .map_err(|(field, reason)| invalid("kms", field, reason))?;
        self.outbound
            .parse()
            .map_err(|(field, reason)| invalid("outbound", field, reason))?;
        proxies(self.gateway.client_address, &self.gateway.trusted_proxies)
            .map_err(|(field, reason)| invalid("gateway", field, reason))?;
        if let Some(budget) = self.gateway.memory_budget_bytes
            && budget < MIN_MEMORY_BUDGET_BYTES
        {
            let reason = format!("{budget} bytes is below the minimum of 16MiB");
            return Err(invalid("gateway", "memory_budget_bytes", reason));
        }
        let idle = self.gateway.idle_timeout_seconds;
        if !IDLE_TIMEOUT_SECONDS.contains(&idle) {
            let (min, max) = (IDLE_TIMEOUT_SECONDS.start(), IDLE_TIMEOUT_SECONDS.end());
            let reason = format!("{idle} is not between {min} and {max} seconds");
            return Err(invalid("gateway", "idle_timeout_seconds", reason));
        }
        let (min, max) = StoreConfig::SCRUB_PERIOD_SECONDS;
        let period = self.storage_node.scrub_period_seconds;
        if !(min..=max).contains(&period) {
            let reason = format!("{period} is not between {min} and {max} seconds");
            return Err(invalid("storage_node", "scrub_period_seconds", reason));
        }
        let (min, max) = StoreConfig::PACKED_BYTES;
        let packed = self.storage_node.packed_bytes.unwrap_or(min);
        if !(min..=max).contains(&packed) {
            let reason = format!("{packed} is not between {min} and {max} bytes");
            return Err(invalid("storage_node", "packed_bytes", reason));
        }
        for (section, field, name) in [
            ("storage_node", "node", Some(&self.storage_node.node)),
            ("storage_node", "zone", Some(&self.storage_node.zone)),
            ("cluster", "zone", self.cluster.zone.as_ref()),
        ] {
            let checked = name.map_or(Ok(()), |name| check_name(name));
            checked.map_err(|reason| invalid(section, field, reason))?;
        }
        let admin = self.admin.listen.unwrap_or(ADMIN_LISTEN);
        if self.gateway.listen == admin && admin.port() != 0 {
            let reason = format!("{admin} is also gateway.listen: choose another port");
            return Err(invalid("admin", "listen", reason));
        }
        self.worker
            .check()
            .map_err(|error| invalid("worker", error.field, error.reason))
    }
}

/// Rewrites a message of the TOML parser in the manual's terms.
fn without_rust_types(message: &str) -> String {
    const REPLACEMENTS: [(&str, &str); 5] = [
        (
            "expected u64",
            "expected a whole number, or a size or duration in quotes",
        ),
        ("expected u32", "expected a whole number"),
        (
            "expected u16",
            "expected a number of drives; list folders in storage_node.drives",
        ),
        ("expected a sequence", "expected a list: [ ... ]"),
        (
            "must be quoted, expected literal string",
            "must be in quotes, like \"10m\"",
        ),
    ];
    let mut plain = message.to_owned();
    for (term, replacement) in REPLACEMENTS {
        plain = plain.replace(term, replacement);
    }
    plain
}

pub(crate) fn default_region() -> Region {
    Region::parse(DEFAULT_REGION).expect("the default region is valid")
}

/// 4+2: 50% storage overhead, and any two of six fragments may be lost.
pub(crate) fn default_layout() -> Layout {
    Layout::erasure(4, 2, Layout::DEFAULT_BLOCK_LEN).expect("4+2 is a layout")
}

/// Returns the default layout of a `serve` with this many drives. With three or more drives it
/// accepts uploads while one drive is offline, which 2+1 on three drives would not.
pub(crate) fn layout_for(drives: u16) -> Layout {
    let layout = match drives {
        0 | 1 => Layout::copies(1),
        2 | 3 => Layout::copies(2),
        4 => Layout::erasure(2, 2, Layout::DEFAULT_BLOCK_LEN),
        5 => Layout::erasure(3, 2, Layout::DEFAULT_BLOCK_LEN),
        _ => Ok(default_layout()),
    };
    layout.expect("these are valid layouts")
}

/// The number of drives that the default layout needs.
pub(crate) const DEFAULT_DRIVES: u16 = 6;

/// Checks that this many drives can hold the layout.
pub(crate) fn check_drives(drives: u16, layout: Layout) -> Result<(), String> {
    let width = u16::from(layout.width());
    if drives < width {
        return Err(format!(
            "layout {layout} needs {width} or more drives, not {drives}: add drives, or choose \
             another layout"
        ));
    }
    if drives > MAX_DRIVES {
        return Err(format!(
            "one process can use at most {MAX_DRIVES} drives, not {drives}"
        ));
    }
    Ok(())
}

/// Validates the name of a node or zone, which appears in headers, metrics and tables.
pub(crate) fn check_name(name: &str) -> Result<(), String> {
    let is_plain = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.');
    if (1..=63).contains(&name.len()) && name.bytes().all(is_plain) {
        Ok(())
    } else {
        Err(format!(
            "`{name}` is not a valid name: use 1 to 63 letters, digits, `-`, `_` and `.`"
        ))
    }
}

/// Validates a domain name.
pub(crate) fn check_domain(domain: &str) -> Result<(), String> {
    let is_valid_label = |label: &str| {
        !label.is_empty()
            && label.len() <= 63
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || b == b'-')
    };
    if domain.len() <= 253 && domain.split('.').all(is_valid_label) {
        Ok(())
    } else {
        Err(format!("`{domain}` is not a host name"))
    }
}

/// Checks that no domain is both a website domain and an S3 domain.
pub(crate) fn check_distinct(domains: &[String], website_domains: &[String]) -> Result<(), String> {
    let is_shared = |website: &&String| domains.iter().any(|s3| s3.eq_ignore_ascii_case(website));
    match website_domains.iter().find(is_shared) {
        Some(domain) => Err(format!(
            "`{domain}` is both an S3 domain and a website domain: give websites their own, such as `web.{domain}`"
        )),
        None => Ok(()),
    }
}

fn data<'de, D: Deserializer<'de>>(deserializer: D) -> Result<PathBuf, D::Error> {
    folder_path(PathBuf::deserialize(deserializer)?).map_err(serde::de::Error::custom)
}

/// Returns the path of a setting with `~` expanded, or `None` if it is empty.
pub(crate) fn path_if_set(path: &Path) -> Option<PathBuf> {
    (!path.as_os_str().is_empty()).then(|| expand_home(path.to_owned()))
}

/// Expands a leading `~` to the home folder. Shells do this, but configuration files and a
/// container's environment don't. An existing folder that is literally named `~` is used as is,
/// because earlier releases created one.
pub(crate) fn expand_home(path: PathBuf) -> PathBuf {
    let home = std::env::var_os("HOME").filter(|home| !home.is_empty());
    let (Ok(relative_path), Some(home)) = (path.strip_prefix("~"), home) else {
        return path;
    };
    if path.exists() {
        eprintln!(
            "holdfast: warning: using ./{0}, because the current folder has a folder named `~`. \
             Write ./{0} to silence this warning, or move that folder to {1}",
            path.display(),
            Path::new(&home).join(relative_path).display()
        );
        return path;
    }
    Path::new(&home).join(relative_path)
}

fn layout<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Layout>, D::Error> {
    layout_text::deserialize(deserializer).map(Some)
}

/// Returns the error for an invalid value, with its position in the file. A default value has no
/// position.
fn invalid_setting(text: &str, path: [&str; 2], reason: String) -> Invalid {
    Invalid {
        at: span_of(text, path).map(|span| position(text, span.start)),
        reason: format!("{}.{}: {reason}", path[0], path[1]),
    }
}

fn span_of(text: &str, path: [&str; 2]) -> Option<Range<usize>> {
    let document = toml::de::DeTable::parse(text).ok()?;
    let section = document.get_ref().get(path[0])?.get_ref().as_table()?;
    section.get(path[1]).map(toml::Spanned::span)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::CommandFactory as _;

    use super::*;
    use crate::cli::Cli;

    fn refused(text: &str) -> String {
        Config::parse(text).unwrap_err().to_string()
    }

    #[test]
    fn an_empty_file_is_the_default() {
        let (config, warnings) = Config::parse("").unwrap();
        assert_eq!(config, Config::default());
        assert_eq!(config.gateway.listen.to_string(), "127.0.0.1:9000");
        assert_eq!(config.admin.listen, None);
        assert!(warnings.is_empty());
    }

    /// Returns the valid names that the error for an unknown name lists.
    pub(super) fn accepted_names(text: &str) -> BTreeSet<String> {
        let message = refused(text);
        let (_, expected) = message.split_once(", expected ").unwrap();
        let names = expected.split('`').skip(1).step_by(2);
        names.map(str::to_owned).collect()
    }

    #[test]
    fn the_manual_has_every_setting_with_its_default() {
        let manual = include_str!("../docs/configuration.md");
        let (_, file) = manual.split_once("```toml\n").unwrap();
        let (file, _) = file.split_once("```").unwrap();
        assert_eq!(Config::parse(file).unwrap().0, Config::default());

        // Settings without a default are commented out with `#`. A real comment has a space after
        // the `#`.
        let settings = |line: &str| match line.strip_prefix('#') {
            Some(remark) if remark.starts_with(' ') => String::new(),
            Some(setting) => setting.to_owned(),
            None => line.to_owned(),
        };
        let all: Vec<String> = file.lines().map(settings).collect();
        let all = all.join("\n");
        Config::parse(&all).unwrap();
        let written: toml::Table = toml::from_str(&all).unwrap();
        let names = |table: &toml::Table| table.keys().cloned().collect::<BTreeSet<_>>();
        assert_eq!(names(&written), accepted_names("[no-section]"));
        for (section, settings) in &written {
            let known = accepted_names(&format!("[{section}]\nno-setting = 1"));
            assert_eq!(names(settings.as_table().unwrap()), known, "{section}");
        }
    }

    #[test]
    fn the_manual_has_every_variable_of_a_flag() {
        fn check(command: &clap::Command, manual: &str) {
            for variable in command.get_arguments().filter_map(clap::Arg::get_env) {
                let name = format!("`{}`", variable.to_str().unwrap());
                assert!(manual.contains(&name), "{name}");
            }
            command.get_subcommands().for_each(|it| check(it, manual));
        }
        check(&Cli::command(), include_str!("../docs/configuration.md"));
    }

    #[test]
    fn settings_of_all_common_sections_are_parsed() {
        let text = r#"
            [cluster]
            region = "eu-west-1"
            data = "/srv/holdfast"
            drives = 12
            layout = "8+3"
            [gateway]
            listen = "[::]:9000"
            domains = ["s3.example.org"]
            client_address = "proxy-protocol"
            trusted_proxies = ["10.0.0.0/8", "::1"]
            [tls]
            cert = "/etc/holdfast/tls.crt"
            key = "/etc/holdfast/tls.key"
            [admin]
            listen = "127.0.0.1:9901"
            [worker]
            garbage_grace_seconds = 7200
        "#;
        let (config, warnings) = Config::parse(text).unwrap();
        assert_eq!(config.cluster.layout, Some("8+3".parse().unwrap()));
        assert_eq!(config.cluster.drives, Some(12));
        assert_eq!(config.gateway.domains, ["s3.example.org"]);
        assert_eq!(config.gateway.client_address, ClientAddress::ProxyProtocol);
        assert_eq!(config.gateway.trusted_proxies.len(), 2);
        assert_eq!(config.tls.key, Some("/etc/holdfast/tls.key".into()));
        assert_eq!(config.worker.garbage_grace_seconds, 7200);
        assert!(warnings.is_empty());
    }

    #[test]
    fn errors_name_the_setting_and_its_line() {
        for (text, expected) in [
            (
                "[cluster]\nlayuot = \"4+2\"",
                "line 2, column 1: unknown field `layuot`",
            ),
            (
                "[cluster]\n\nlayout = \"4x2\"",
                "line 3, column 10: `4x2` is not a layout",
            ),
            ("[clutser]\n", "line 1, column 2: unknown field `clutser`"),
            (
                "[cluster]\nregion = \"EU\"",
                "line 2, column 10: `EU` is not a valid region name",
            ),
            (
                "[cluster]\nlayout = \"8+3\"\ndrives = 6",
                "line 3, column 10: cluster.drives: layout 8+3",
            ),
            ("[gateway]\nlisten = \"9000\"", "line 2, column 10: "),
            (
                "[gateway]\ndomains = [\"-a\"]",
                "line 2, column 11: gateway.domains: `-a`",
            ),
            (
                "[gateway]\nmemory_budget_bytes = 1",
                "line 2, column 23: gateway.memory_budget",
            ),
            (
                "[gateway]\nidle_timeout_seconds = 0",
                "line 2, column 24: gateway.idle_timeout_seconds: 0 is not between 5",
            ),
            (
                "[metadata]\nurl = \"me:s3cret@db\"",
                "line 2, column 7: not a PostgreSQL URL",
            ),
            (
                "[admin]\nmetrics_networks = [\"monitoring\"]",
                "line 2, column 20: `monitoring` is not an IP address",
            ),
            (
                "[admin]\nlisten = \"127.0.0.1:9000\"",
                "line 2, column 10: admin.listen",
            ),
            (
                "[storage_node]\nscrub_period_seconds = 0",
                "line 2, column 24: storage_node.scrub",
            ),
            (
                "[storage_node]\nnode = \"a\"\nzone = \"rack 1\"",
                "line 3, column 8: storage_node.zone: `rack 1` is not a valid name",
            ),
            (
                "[cluster]\nzone = \"\"",
                "line 2, column 8: cluster.zone: `` is not a valid name",
            ),
            (
                "[worker]\ngarbage_grace_seconds = -1",
                "line 2, column 25: ",
            ),
            (
                "[worker]\ngarbage_grace_seconds = 999999999",
                "line 2, column 25: worker.garbage",
            ),
            (
                "[tls]\n\nkey = \"k\"",
                "line 3, column 7: tls.key: its certificate is missing",
            ),
            (
                "[gateway]\nclient_address = \"forwarded\"",
                "line 2, column 18: gateway.client_address: needs the addresses",
            ),
            (
                "[gateway]\ntrusted_proxies = [\"10.0.0.0/8\"]",
                "line 2, column 19: gateway.trusted_proxies: has no effect unless",
            ),
            (
                "[gateway]\ntrusted_proxies = [\"10.0.0.0/40\"]",
                "line 2, column 19: `10.0.0.0/40` is not an IP address",
            ),
            (
                "[gateway]\nclient_address = \"x-real-ip\"",
                "line 2, column 18: unknown variant `x-real-ip`",
            ),
            ("[worker\n", "line 1, column "),
        ] {
            let message = refused(text);
            assert!(message.starts_with(expected), "{text:?}: {message}");
        }
    }

    #[test]
    fn a_short_grace_period_gives_a_warning_with_its_line() {
        let (_, warnings) = Config::parse("[worker]\ngarbage_grace_seconds = 0").unwrap();
        assert_eq!(warnings.len(), 1);
        assert!(
            warnings[0]
                .to_string()
                .starts_with("line 2, column 25: worker.garbage_grace")
        );
    }

    #[test]
    fn a_layout_needs_one_drive_per_fragment() {
        let layout = default_layout();
        assert!(check_drives(6, layout).is_ok());
        assert!(
            check_drives(5, layout)
                .unwrap_err()
                .contains("needs 6 or more")
        );
        assert!(check_drives(100, layout).is_err());
        assert!(check_drives(1, "copies:1".parse().unwrap()).is_ok());
    }
}
