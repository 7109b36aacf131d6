//! Generates the secrets and files for PostgreSQL under Patroni and etcd, which run on some of the
//! machines.
//!
//! etcd and Patroni accept commands from anyone with a certificate from their authority, so that
//! authority is separate from the one for Holdfast's own processes. It signs the servers'
//! certificates once, and its key is then discarded. Servers that are added later therefore get an
//! additional authority, and `authority.pem` holds all of them.

pub(super) mod replacement;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context;
use holdfast_admin::KeyPair;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyUsagePurpose, SanType,
};
use serde_json::json;
use time::{Duration, OffsetDateTime};
use uuid::Uuid;

use self::replacement::{Replacement, Stage};
use super::failover;
use super::folder::Files;
use super::machine::Machine;
use super::plan::Plan;
use super::secrets::read_existing;
use crate::admin::certs::folder::{PRIVATE, create_private_folder, read, write_if_changed};

/// PostgreSQL's `max_connections`.
pub(super) const MAX_CONNECTIONS: usize = 500;

/// Nothing renews or monitors these certificates, so they must outlive the machines.
const CERTIFICATE_LIFETIME: Duration = Duration::days(30 * 365);

pub(super) const MEMBERSHIP: &str = "etc/holdfast/database/membership.json";

const AUTHORITY: &str = "authority.pem";
const PASSWORDS: [&str; 3] = [
    "holdfast.password",
    "superuser.password",
    "replication.password",
];

/// The files of the folder `database`, by name.
pub(super) struct DatabaseSecrets(BTreeMap<String, String>);

impl DatabaseSecrets {
    pub(super) fn create(folder: &Path, plan: &Plan) -> anyhow::Result<Self> {
        let files = new_secrets(plan)?;
        create_private_folder(folder)?;
        for (name, text) in &files {
            write_if_changed(&folder.join(name), text, PRIVATE)?;
        }
        Ok(Self(files))
    }

    pub(super) fn read(folder: &Path, plan: &Plan) -> anyhow::Result<Self> {
        let common = PASSWORDS.into_iter().chain([AUTHORITY]).map(str::to_owned);
        let names = common.chain(plan.all_servers().into_iter().flat_map(file_names));
        let mut files = BTreeMap::new();
        for name in names {
            let text = read_existing(&folder.join(&name))?;
            files.insert(name, text);
        }
        let replacement = read(&folder.join(replacement::FILE))?;
        Replacement::parse(replacement.as_deref())?;
        files.extend(replacement.map(|it| (replacement::FILE.to_owned(), it)));
        Ok(Self(files))
    }

    pub(super) const fn files(&self) -> &BTreeMap<String, String> {
        &self.0
    }

    /// Writes certificates for the servers that have none. A server that reuses a name in
    /// `forgotten` (former servers dropped with `--forget`) gets a new one too.
    pub(super) fn add_servers(
        &self,
        folder: &Path,
        plan: &Plan,
        forgotten: &[String],
    ) -> anyhow::Result<()> {
        let mut new_servers = plan.database_machines();
        new_servers
            .retain(|it| forgotten.contains(&it.name) || !self.0.contains_key(&file_names(it)[0]));
        if new_servers.is_empty() {
            return Ok(());
        }
        let (certificates, mut replacement) = (certificates(&new_servers)?, self.replacement());
        if replacement.stage != Stage::Done {
            replacement.add_certificates(&certificates);
            replacement.save(folder)?;
        }
        for (name, mut text) in certificates {
            if name == AUTHORITY {
                text = format!("{}\n{text}", self.0[AUTHORITY].trim_end());
            }
            write_if_changed(&folder.join(name), &text, PRIVATE)?;
        }
        Ok(())
    }

    /// Returns the progress of replacing the database's secrets. [`Self::read`] has validated its
    /// file.
    fn replacement(&self) -> Replacement {
        let text = self.0.get(replacement::FILE).map(String::as_str);
        Replacement::parse(text).unwrap_or_default()
    }

    /// Returns the content of [`MEMBERSHIP`]: the planned and former database servers, as JSON for
    /// the programs in `packaging/database`.
    fn membership(&self, plan: &Plan, machine: &Machine) -> String {
        let server = |it: &Machine, shared_site: bool| json!({"name": it.name, "host": it.host(), "site": it.region, "shared_site": shared_site});
        let mut planned = plan.database_machines();
        planned.sort_by_key(|it| Reverse(plan.priority(it)));
        let (has_sites, former) = (plan.has_database_sites(), &plan.server_changes.former);
        let nodes = plan
            .nodes()
            .into_iter()
            .map(|it| (it.address.to_string(), &it.name));
        let settings = json!({
            "name": machine.name,
            "revision": plan.server_changes.revision,
            "has_sites": has_sites,
            "servers": planned.iter().map(|it| server(it, !has_sites)).collect::<Vec<_>>(),
            "former": former.iter().map(|it| server(&it.machine, it.shared_site)).collect::<Vec<_>>(),
            "nodes": nodes.collect::<BTreeMap<_, _>>(),
        });
        format!("{settings:#}\n")
    }

    /// Adds the files that `machine` needs to reach the database, and to run it if it is or was a server.
    pub(super) fn add_files(&self, plan: &Plan, machine: &Machine, files: &mut Files) {
        files.add("etc/holdfast/database-authority.pem", &self.0[AUTHORITY]);
        if plan.all_servers().iter().all(|it| it.name != machine.name) {
            return;
        }
        files.add(MEMBERSHIP, &self.membership(plan, machine));
        let [cert, key] = file_names(machine);
        files.add("etc/holdfast/database/cert.pem", &self.0[&cert]);
        files.add("etc/holdfast/database/key.pem", &self.0[&key]);
        failover::add_files(files);
        let values = self.template_values(plan, machine);
        for (path, template) in TEMPLATES {
            let fill = |text: String, (name, value): &(&str, String)| text.replace(name, value);
            files.add(path, &values.iter().fold(template.to_owned(), fill));
        }
    }

    /// Returns the placeholders of the templates with their values. No value contains `@` or needs
    /// quoting: names are validated, and the rest is generated.
    fn template_values(&self, plan: &Plan, machine: &Machine) -> [(&'static str, String); 14] {
        let [holdfast, superuser, replication] = PASSWORDS.map(|it| self.0[it].trim().to_owned());
        let rules = |it: &Machine| {
            let network = format!(
                "{}/{}",
                it.address,
                if it.address.is_ipv4() { 32 } else { 128 }
            );
            format!(
                "    - hostssl replication replicator {network} scram-sha-256\n    \
                 - hostssl all postgres {network} scram-sha-256"
            )
        };
        let revision = match self.replacement().generation {
            0 => plan.server_changes.revision.to_string(),
            generation => format!("{}-{generation}", plan.server_changes.revision),
        };
        let member = |it: &Machine| format!("{}=https://{}:2380", it.name, it.host());
        [
            ("@NAME@", machine.name.clone()),
            ("@HOST@", machine.host()),
            ("@SITE@", machine.region.to_string()),
            ("@PRIORITY@", plan.priority(machine).to_string()),
            ("@REVISION@", revision),
            ("@CLUSTER_ID@", plan.id.to_string()),
            ("@ETCD_MEMBERS@", join_servers(plan, ",", member)),
            ("@ETCD_TIMING@\n", failover::etcd_timing(plan).to_owned()),
            (
                "@ETCD_HOSTS@",
                failover::etcd_hosts(
                    plan,
                    machine,
                    &join_servers(plan, ", ", |it| format!("\"{}:2379\"", it.host())),
                ),
            ),
            ("@DATABASE_MACHINE_RULES@", join_servers(plan, "\n", rules)),
            ("@MAX_CONNECTIONS@", MAX_CONNECTIONS.to_string()),
            ("@HOLDFAST_PASSWORD@", holdfast),
            ("@SUPERUSER_PASSWORD@", superuser),
            ("@REPLICATION_PASSWORD@", replication),
        ]
    }
}

/// The URL by which Holdfast reaches the servers.
pub(super) fn url(plan: &Plan, secrets: &DatabaseSecrets) -> String {
    format!(
        "postgres://holdfast:{}@{}/holdfast?sslmode=verify-ca&sslrootcert=/etc/holdfast/database-authority.pem",
        secrets.0[PASSWORDS[0]],
        join_servers(plan, ",", |it| format!("{}:5432", it.host()))
    )
}

/// Returns `url` with the planned servers as its hosts, and with the revision of that list in
/// `application_name`. A joining server reads the application names of the open connections, to
/// check that all machines already have it in their URL.
pub(super) fn with_servers(url: &str, plan: &Plan) -> Option<String> {
    let (address, query) = url.split_once('?').unwrap_or((url, ""));
    let (user, rest) = address.rsplit_once('@')?;
    let (_, database) = rest.split_once('/')?;
    let application = format!("application_name=holdfast-{}", plan.server_changes.revision);
    let other_parameters = query
        .split('&')
        .filter(|it| !it.is_empty() && !it.starts_with("application_name="));
    let query = other_parameters
        .chain([application.as_str()])
        .collect::<Vec<_>>()
        .join("&");
    let hosts = join_servers(plan, ",", |it| format!("{}:5432", it.host()));
    Some(format!("{user}@{hosts}/{database}?{query}"))
}

/// The setting `[metadata] servers`, if there are several sites. `install-servers.sh` expects it on one line.
pub(super) fn servers_setting(plan: &Plan) -> String {
    let server = |it: &Machine| {
        let (name, region, host) = (&it.name, &it.region, it.host());
        format!(r#"{{ name = "{name}", region = "{region}", host = "{host}:5432" }}"#)
    };
    match plan.has_database_sites() {
        true => format!("servers = [{}]\n", join_servers(plan, ", ", server)),
        false => String::new(),
    }
}

fn join_servers(plan: &Plan, separator: &str, text: impl Fn(&Machine) -> String) -> String {
    let texts: Vec<_> = plan.database_machines().into_iter().map(text).collect();
    texts.join(separator)
}

fn file_names(machine: &Machine) -> [String; 2] {
    ["cert", "key"].map(|kind| format!("{}.{kind}.pem", machine.name))
}

fn new_secrets(plan: &Plan) -> anyhow::Result<BTreeMap<String, String>> {
    let mut files = certificates(&plan.database_machines())?;
    for name in PASSWORDS {
        // Letters and digits only, so it needs no quoting in URLs, SQL or YAML.
        files.insert(name.to_owned(), KeyPair::generate().secret_key);
    }
    Ok(files)
}

fn certificates(servers: &[&Machine]) -> anyhow::Result<BTreeMap<String, String>> {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let mut authority = certificate_params(&format!("Holdfast database {}", Uuid::new_v4()));
    authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    authority.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let mut files = BTreeMap::from([(AUTHORITY.to_owned(), authority.self_signed(&key)?.pem())]);
    let issuer = Issuer::new(authority, key);
    for machine in servers {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let mut params = certificate_params(&machine.name);
        params.subject_alt_names = vec![SanType::IpAddress(machine.address)];
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        params.use_authority_key_identifier_extension = true;
        let signed = params.signed_by(&key, &issuer);
        let signed =
            signed.with_context(|| format!("can't create a certificate for {}", machine.name))?;
        let [cert_name, key_name] = file_names(machine);
        files.extend([(cert_name, signed.pem()), (key_name, key.serialize_pem())]);
    }
    Ok(files)
}

fn certificate_params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    let now = OffsetDateTime::now_utc();
    // Backdated, so that it is also valid on a machine whose clock is behind.
    params.not_before = now - Duration::days(1);
    params.not_after = now + CERTIFICATE_LIFETIME;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

const TEMPLATES: [(&str, &str); 8] = [
    (
        "etc/systemd/system/holdfast-membership.service",
        include_str!("templates/holdfast-membership.service"),
    ),
    (
        "install-packages.sh",
        include_str!("templates/install-packages.sh"),
    ),
    (
        "etc/holdfast/database/create.sql",
        include_str!("templates/create.sql"),
    ),
    (
        "etc/holdfast/database/etcd.env",
        include_str!("templates/etcd.env"),
    ),
    (
        "etc/holdfast/database/patroni.yaml",
        include_str!("templates/patroni.yaml"),
    ),
    (
        "etc/systemd/system/holdfast-etcd.service",
        include_str!("templates/holdfast-etcd.service"),
    ),
    (
        "etc/systemd/system/holdfast-patroni.service",
        include_str!("templates/holdfast-patroni.service"),
    ),
    (
        "usr/local/sbin/holdfast-patronictl",
        include_str!("templates/holdfast-patronictl"),
    ),
];
