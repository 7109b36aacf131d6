//! Which role uses which setting, so that none is ignored silently.
//!
//! One file may serve several roles, so a setting that a role does not use is a warning and not an
//! error. Tests fail when a setting, or a flag's environment variable, is missing from [`USAGE`].

use std::fmt;

use clap::ValueEnum;

use self::Role::{Cluster, Gateway, Serve, StorageNode, Worker};

/// A command that runs a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Role {
    /// `holdfast serve`
    Serve,
    /// `holdfast gateway`
    Gateway,
    /// `holdfast worker`
    Worker,
    /// `holdfast storage-node`
    StorageNode,
    /// `holdfast cluster run`
    Cluster,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Serve => "`holdfast serve`",
            Gateway => "`holdfast gateway`",
            Worker => "`holdfast worker`",
            StorageNode => "`holdfast storage-node`",
            Cluster => "`holdfast cluster run`",
        })
    }
}

impl Role {
    /// Whether this role uses a setting (`section.name`), a variable or a flag.
    pub(crate) fn uses(self, name: &str) -> bool {
        let mut groups = USAGE.iter();
        groups.any(|group| group.has(name) && group.roles.contains(&self))
    }

    /// Returns warnings for the `given` names that this role does not use, one for each reason.
    pub(crate) fn unused_warnings(self, given: &[String]) -> Vec<String> {
        let groups = USAGE.iter().filter(|group| !group.roles.contains(&self));
        let warning = |group: &Group| {
            let names = given.iter().filter(|name| group.has(name));
            let names: Vec<&str> = names.map(String::as_str).collect();
            let (names, reason) = (names.join(", "), group.reason);
            (!names.is_empty()).then(|| format!("{self} ignores {names}: {reason}"))
        };
        groups.filter_map(warning).collect()
    }

    /// Warns about this process's `HOLDFAST_` variables that this role does not use or that do not exist.
    pub(super) fn warn_of_variables(self) {
        let set = std::env::vars_os().filter(|(_, value)| !value.is_empty());
        let names = set.filter_map(|(name, _)| name.into_string().ok());
        for warning in self.unused_variables(names.collect()) {
            tracing::warn!("{warning}");
        }
    }

    /// Warns about a flag that was given, if this role does not use it. If the value came from the
    /// flag's environment `variable`, `warn_of_variables` reports it instead.
    pub(crate) fn warn_of_flag(self, flag: &str, variable: &str, is_given: bool) {
        if is_given && std::env::var_os(variable).is_none_or(|value| value.is_empty()) {
            for warning in self.unused_warnings(&[flag.to_owned()]) {
                tracing::warn!("{warning}");
            }
        }
    }

    fn unused_variables(self, mut names: Vec<String>) -> Vec<String> {
        // Kubernetes sets variables such as HOLDFAST_S3_PORT_9000_TCP for each service.
        let is_in_pod = names.iter().any(|name| name == "KUBERNETES_SERVICE_HOST");
        let is_foreign = |name: &str| {
            let is_service = is_in_pod && (name.contains("_SERVICE_") || name.contains("_PORT"));
            is_service || name.starts_with("HOLDFAST_TEST_")
        };
        names.retain(|name| name.starts_with("HOLDFAST_") && !is_foreign(name));
        names.sort();
        let mut warnings = self.unused_warnings(&names);
        names.retain(|name| !USAGE.iter().any(|group| group.has(name)));
        if !names.is_empty() {
            warnings.push(format!(
                "{self} ignores {}: Holdfast has no such variable. Check the spelling against \
                 configuration.md",
                names.join(", ")
            ));
        }
        warnings
    }
}

/// The settings that a configuration file sets, as `section.name`.
pub(crate) fn settings_in(text: &str) -> Vec<String> {
    let Ok(document) = toml::de::DeTable::parse(text) else {
        return Vec::new();
    };
    let mut settings = Vec::new();
    for (section, table) in document.get_ref() {
        for (name, _) in table.get_ref().as_table().into_iter().flatten() {
            settings.push(format!("{}.{}", section.get_ref(), name.get_ref()));
        }
    }
    settings
}

/// Settings, variables and flags that the same roles use.
struct Group {
    /// The names, separated by white space.
    names: &'static str,
    roles: &'static [Role],
    /// Why the other roles do not use them.
    reason: &'static str,
}

impl Group {
    fn has(&self, name: &str) -> bool {
        self.names.split_whitespace().any(|own| own == name)
    }
}

const ALL: &[Role] = &[Serve, Gateway, Worker, StorageNode, Cluster];
const WITH_METADATA: &[Role] = &[Serve, Gateway, Worker, Cluster];

const USAGE: &[Group] = &[
    Group {
        names: "cluster.region HOLDFAST_CONFIG HOLDFAST_LOG HOLDFAST_LOG_FORMAT",
        roles: ALL,
        reason: "",
    },
    // These are for `holdfast admin`, `bench` and `cluster apply`, which often share a server's environment.
    Group {
        names: "HOLDFAST_ADMIN_ENDPOINT HOLDFAST_ADMIN_PEER_CERTS HOLDFAST_CA_FILE HOLDFAST_ENDPOINT \
                HOLDFAST_STORE HOLDFAST_SESSION_TOKEN HOLDFAST_SSH",
        roles: ALL,
        reason: "",
    },
    Group {
        names: "cluster.data cluster.layout metadata.url metadata.failover metadata.connections \
                --data HOLDFAST_DATA HOLDFAST_METADATA_URL HOLDFAST_ACCESS_KEY HOLDFAST_SECRET_KEY \
                HOLDFAST_MASTER_KEYS",
        roles: WITH_METADATA,
        reason: "a storage node needs no keys and no database, and stores fragments only in \
                 storage_node.drives",
    },
    Group {
        names: "admin.listen admin.metrics_token_file admin.metrics_networks tls.cert tls.key \
                --admin-listen HOLDFAST_ADMIN_LISTEN HOLDFAST_METRICS_TOKEN_FILE HOLDFAST_TLS_CERT \
                HOLDFAST_TLS_KEY",
        roles: WITH_METADATA,
        reason: "a storage node has no S3 or admin listener, and takes its certificate from [peers]",
    },
    Group {
        names: "gateway.memory_budget_bytes worker.garbage_grace_seconds worker.sample_share \
                worker.sample_after_seconds worker.lifecycle_day_seconds \
                HOLDFAST_LIFECYCLE_DAY_SECONDS",
        roles: WITH_METADATA,
        reason: "only gateways and workers handle objects",
    },
    Group {
        names: "alerts.webhook alerts.webhook_file alerts.token_file alerts.ca_file \
                alerts.delay_seconds HOLDFAST_ALERTS_WEBHOOK",
        roles: WITH_METADATA,
        reason: "gateways and workers report the failures of storage nodes",
    },
    Group {
        names: "audit.target audit.strict audit.token_file audit.ca_file",
        roles: WITH_METADATA,
        reason: "only gateways and workers receive the requests of users",
    },
    Group {
        names: "HOLDFAST_REGION",
        roles: WITH_METADATA,
        reason: "set a storage node's region with storage_node.region",
    },
    Group {
        names: "cluster.drives cluster.buckets HOLDFAST_DRIVES HOLDFAST_DRIVE HOLDFAST_SHARED_DISK \
                HOLDFAST_BUCKET",
        roles: &[Serve],
        reason: "only `holdfast serve` uses this. In a cluster, list drives in storage_node.drives \
                 and create buckets with `holdfast admin apply`",
    },
    Group {
        names: "HOLDFAST_LAYOUT",
        roles: &[Serve, Cluster],
        reason: "set cluster.layout in the configuration of gateways and workers",
    },
    Group {
        names: "cluster.wait_for_region",
        roles: &[Cluster],
        reason: "only `holdfast cluster run` waits for its region",
    },
    Group {
        names: "cluster.zone",
        roles: &[Gateway, Worker, Cluster],
        reason: "it is the zone of a gateway or worker. The zone of drives is storage_node.zone",
    },
    Group {
        names: "metadata.servers HOLDFAST_REVIVE_ROOT_KEY HOLDFAST_ADVERTISE_HOST",
        roles: &[Gateway, Worker, Cluster],
        reason: "only the gateways and workers of a cluster use this",
    },
    Group {
        names: "gateway.probe_url",
        roles: &[Gateway, Cluster],
        reason: "only the gateways of a cluster send probes",
    },
    Group {
        names: "gateway.listen gateway.domains gateway.website_domains gateway.signature_v2 gateway.any_region \
                gateway.drop_leading_slashes HOLDFAST_DROP_LEADING_SLASHES gateway.minio_compat HOLDFAST_MINIO_COMPAT \
                gateway.new_bucket_acls gateway.client_address gateway.trusted_proxies \
                HOLDFAST_CLIENT_ADDRESS HOLDFAST_TRUSTED_PROXIES \
                gateway.idle_timeout_seconds gateway.stop_timeout_seconds HOLDFAST_DOMAIN \
                HOLDFAST_WEBSITE_DOMAIN HOLDFAST_SIGNATURE_V2 HOLDFAST_ANY_REGION HOLDFAST_NEW_BUCKET_ACLS \
                gateway.public_url HOLDFAST_PUBLIC_URL admin.console gateway.oidc_secrets",
        roles: &[Serve, Gateway, Cluster],
        reason: "it does not serve S3",
    },
    Group {
        names: "kms.key_file kms.vault_url kms.vault_mount kms.vault_token_file kms.vault_ca_file \
                kms.default_key kms.cache_seconds",
        roles: &[Serve, Gateway, Worker, Cluster],
        reason: "it decrypts no objects",
    },
    Group {
        names: "outbound.proxy outbound.proxy_credentials_file outbound.proxy_resolves outbound.no_proxy",
        roles: WITH_METADATA,
        reason: "a storage node sends no requests to other services",
    },
    Group {
        names: "--listen HOLDFAST_LISTEN",
        roles: &[Serve, Gateway, StorageNode, Cluster],
        reason: "a worker has only an admin listener, which --admin-listen sets",
    },
    Group {
        names: "storage_node.node",
        roles: &[Serve, StorageNode, Cluster],
        reason: "a gateway or worker takes its name from its certificate",
    },
    Group {
        names: "storage_node.zone storage_node.region",
        roles: &[Serve, StorageNode, Cluster],
        reason: "a gateway or worker takes its location from cluster.zone and cluster.region",
    },
    Group {
        names: "storage_node.drives storage_node.shared_disk storage_node.reserve_bytes \
                storage_node.segment_bytes storage_node.packed_bytes \
                storage_node.scrub_period_seconds storage_node.direct_io",
        roles: &[Serve, StorageNode, Cluster],
        reason: "it has no drives. `holdfast cluster run` runs all roles in one process",
    },
    Group {
        names: "storage_node.listen HOLDFAST_REPLACE_EMPTY_DRIVES",
        roles: &[StorageNode, Cluster],
        reason: "it does not serve drives to other processes",
    },
    Group {
        names: "peers.certs peers.secret",
        roles: &[Gateway, Worker, StorageNode, Cluster],
        reason: "it is not part of a cluster. For HTTPS, set [tls]",
    },
    Group {
        names: "worker.inventory_period_seconds worker.unknown_age_seconds \
                worker.quarantine_seconds worker.drive_gone_seconds worker.zone_gone_seconds \
                worker.rebalance_least_bytes worker.parity_share worker.parity_period_seconds \
                worker.webhook_patience_seconds worker.event_backlog_changes",
        roles: &[Serve, Worker, Cluster],
        reason: "only workers do background work",
    },
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::CommandFactory as _;

    use super::*;
    use crate::cli::Cli;
    use crate::config::tests::accepted_names;

    fn listed_names() -> Vec<&'static str> {
        let names = USAGE.iter().map(|group| group.names.split_whitespace());
        names.flatten().collect()
    }

    #[test]
    fn every_setting_has_one_entry() {
        let mut settings = Vec::new();
        for section in accepted_names("[no-section]") {
            let names = accepted_names(&format!("[{section}]\nno-setting = 1"));
            settings.extend(names.iter().map(|name| format!("{section}.{name}")));
        }
        let mut listed_names = listed_names();
        listed_names.retain(|name| name.contains('.'));
        listed_names.sort_unstable();
        assert_eq!(listed_names, settings);
    }

    #[test]
    fn the_manual_and_the_table_have_the_same_variables() {
        let manual = include_str!("../../docs/configuration.md");
        let is_variable = |name: &&str| {
            let rest = name.strip_prefix("HOLDFAST_").unwrap_or_default();
            !rest.is_empty() && rest.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        };
        let documented: BTreeSet<_> = manual.split('`').filter(is_variable).collect();
        let listed_names: BTreeSet<_> = listed_names().into_iter().filter(is_variable).collect();
        assert_eq!(listed_names, documented);
    }

    #[test]
    fn every_flag_with_a_variable_is_used_or_causes_a_warning() {
        let cli = Cli::command();
        let command = |name| cli.find_subcommand(name).unwrap();
        for (role, command, ignored) in [
            (Serve, command("serve"), ""),
            (Gateway, command("gateway"), ""),
            (Worker, command("worker"), "listen"),
            (StorageNode, command("storage-node"), "admin-listen data"),
            (
                Cluster,
                command("cluster").find_subcommand("run").unwrap(),
                "",
            ),
        ] {
            let mut unused_warnings = Vec::new();
            for flag in command.get_arguments() {
                if flag
                    .get_env()
                    .is_some_and(|it| !role.uses(it.to_str().unwrap()))
                {
                    let long = flag.get_long().unwrap();
                    assert_eq!(
                        role.unused_warnings(&[format!("--{long}")]).len(),
                        1,
                        "{long}"
                    );
                    unused_warnings.push(long);
                }
            }
            assert_eq!(unused_warnings.join(" "), ignored, "{role}");
        }
    }

    #[test]
    fn unused_settings_are_named_with_the_reason() {
        let given = settings_in(
            "gateway.domains = []\ngateway.listen = ':1'\n[worker]\ndrive_gone_seconds = 1",
        );
        assert_eq!(
            Worker.unused_warnings(&given),
            ["`holdfast worker` ignores gateway.domains, gateway.listen: it does not serve S3"]
        );
        assert_eq!(StorageNode.unused_warnings(&given).len(), 2);
        assert!(
            Serve.unused_warnings(&given).is_empty() && Cluster.unused_warnings(&given).is_empty()
        );
    }

    #[test]
    fn misspelt_variables_are_reported_but_kubernetes_variables_are_not() {
        let warnings =
            |names: &str| Gateway.unused_variables(names.split(' ').map(str::to_owned).collect());
        let found = warnings("PATH HOLDFAST_LISTEN HOLDFAST_LAYOUT HOLDFAST_PORT");
        assert!(found[0].contains("ignores HOLDFAST_LAYOUT: set cluster.layout"));
        assert!(found[1].contains("ignores HOLDFAST_PORT: Holdfast has no such variable"));
        assert_eq!(found.len(), 2);
        let in_pod = "KUBERNETES_SERVICE_HOST HOLDFAST_PORT HOLDFAST_S3_SERVICE_HOST";
        assert!(warnings(in_pod).is_empty());
    }
}
