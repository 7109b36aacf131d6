//! Connects the LDAP directory that MinIO's settings `MINIO_IDENTITY_LDAP_*` describe, with the
//! policies that MinIO's volume attaches to its people and groups.
//!
//! The settings are applied again only when they have changed, so `holdfast admin iam ldap` can edit
//! or delete the directory afterwards. The policies are taken over once.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use holdfast_admin::Admin;
use holdfast_admin_api::findings::{Code, Finding, Severity};
use holdfast_gateway::audit::Trail;
use holdfast_iam::ldap::{BindPassword, LdapSettings, UnknownNames};
use holdfast_iam::{Connection, Iam, IamError, NewPolicy, Session};
use holdfast_identity::minio_policy::{imported_name, translate};
use holdfast_identity::{AccountId, Identity, PolicyKind, minio_habits};
use holdfast_metadata::identity::ManagedPolicy;
use holdfast_minio::Volume;
use holdfast_runtime::{Backoff, read_text};
use serde_json::Value;
use tokio_util::task::AbortOnDropHandle;

use super::variables::{CERTS_DIR, Variables};

/// The stored settings of MinIO's volume must not include it, because they are not encrypted.
pub(super) const PASSWORD: &str = "MINIO_IDENTITY_LDAP_LOOKUP_BIND_PASSWORD";
/// The store's setting that holds the directory's settings as they were last applied.
const APPLIED: &str = "minio_directory";
const RETRY: Backoff = Backoff::from_millis(1000, 60_000);
/// Replaces a policy that could not be imported, because that policy may have a Deny.
const NOT_IMPORTED: &str = "minio-not-imported";
const DENY_ALL: &str =
    r#"{"Version":"2012-10-17","Statement":{"Effect":"Deny","Action":"*","Resource":"*"}}"#;

type Policies = BTreeMap<String, Vec<String>>;

/// Everything that an attempt to connect needs.
struct Attempt {
    admin: Arc<Admin>,
    settings: LdapSettings,
    password: Option<BindPassword>,
    /// The volume's IAM files, by their names in an export.
    identities: BTreeMap<&'static str, Value>,
}

/// Returns the certificates in the folder `CAs` of MinIO's folder of certificates.
pub(super) fn authorities(certs_flag: Option<&Path>, variables: &Variables) -> Option<String> {
    let folder = (certs_flag.map(Path::to_owned))
        .or(variables.get(CERTS_DIR).map(PathBuf::from))
        .or_else(|| Some(std::env::home_dir()?.join(".minio/certs")));
    let entries = folder.and_then(|it| std::fs::read_dir(it.join("CAs")).ok());
    let files = entries.into_iter().flatten().flatten();
    let mut texts = Vec::from_iter(files.filter_map(|it| read_text(it.path()).ok()));
    texts.retain(|it| it.contains("BEGIN CERTIFICATE") && !it.contains("PRIVATE KEY"));
    texts.sort();
    (!texts.is_empty()).then(|| texts.join("\n"))
}

/// Connects the directory if its settings are new. A failure becomes a finding. The returned task
/// then retries, because the directory may be starting at the same time.
pub(super) async fn start(
    admin: &Arc<Admin>,
    given: &Variables,
    ca: Option<String>,
    volume: Option<&Volume>,
) -> anyhow::Result<Option<AbortOnDropHandle<()>>> {
    let stored = volume.and_then(|it| it.settings().ok());
    let variables = (given.clone()).overriding(Variables::new(stored.unwrap_or_default()));
    let applied = admin.metadata.setting(APPLIED).await?;
    let Some(settings) = settings_of(&variables, ca) else {
        if applied.is_some()
            && switch(given, "ENABLE") == Some(false)
            && root_session(admin).await?.directory().await?.is_some()
        {
            report(
                admin,
                "MINIO_IDENTITY_LDAP_ENABLE is off, but the store has a directory",
                "Its people can still sign in.",
                "Run `holdfast admin iam ldap delete`.",
            );
        }
        return Ok(None);
    };
    let session = root_session(admin).await?;
    let has_new_password = match given.get(PASSWORD).filter(|_| settings.bind_dn.is_some()) {
        Some(password) => matches!(
            session.has_bind_password(&BindPassword(password)).await,
            Ok(false)
        ),
        None => false,
    };
    if applied == Some(serde_json::to_string(&settings)?) && !has_new_password {
        return Ok(None);
    }
    let identities = volume.filter(|it| !it.is_retired()).map(Volume::identities);
    // The volume's password is only for the servers that MinIO used.
    let password = match applied {
        Some(_) => given.get(PASSWORD),
        None => variables.get(PASSWORD),
    };
    let attempt = Attempt {
        admin: Arc::clone(admin),
        password: password
            .map(BindPassword)
            .filter(|_| settings.bind_dn.is_some()),
        settings,
        identities: identities.transpose()?.unwrap_or_default(),
    };
    if let Err(error) = attempt.run().await {
        let finding = report(
            admin,
            format!("can't connect the directory of MINIO_IDENTITY_LDAP_*: {error:#}"),
            "These settings have no effect yet. The server keeps trying.",
            "Correct the directory, or the settings and restart. Its certificate is always verified: put its authority in MinIO's folder CAs.",
        );
        return Ok(Some(AbortOnDropHandle::new(tokio::spawn(
            attempt.retry(finding),
        ))));
    }
    Ok(None)
}

impl Attempt {
    async fn retry(self, finding: Finding) {
        let mut pause = Duration::ZERO;
        loop {
            pause = RETRY.after(pause);
            tokio::time::sleep(pause).await;
            if self.run().await.is_ok() {
                break;
            }
        }
        let findings = &self.admin.findings.startup_findings;
        findings.lock().retain(|it| it.cause != finding.cause);
    }

    async fn run(&self) -> anyhow::Result<()> {
        let (session, metadata) = (root_session(&self.admin).await?, &self.admin.metadata);
        let existing = session.directory().await?.and_then(|it| it.ldap_settings());
        // A directory that the operator has connected before these settings ever worked stays.
        if existing.is_none() || metadata.setting(APPLIED).await?.is_some() {
            let notes = self.connect(&session, existing).await?;
            tracing::info!("connected the directory of MINIO_IDENTITY_LDAP_*");
            if !notes.is_empty() {
                let risk = "Some people of the directory may have fewer rights than in MinIO.";
                let next_step = "Compare `holdfast admin iam ldap show` with MinIO. This finding ends at the next start.";
                report(&self.admin, notes.join("; "), risk, next_step);
            }
        }
        let applied = serde_json::to_string(&self.settings)?;
        Ok(metadata.put_setting(APPLIED, &applied).await?)
    }

    /// Returns notes on the differences from MinIO.
    async fn connect(
        &self,
        session: &Session,
        existing: Option<LdapSettings>,
    ) -> anyhow::Result<Vec<String>> {
        let (mut settings, mut notes) = (self.settings.clone(), Vec::new());
        if let Some(existing) = existing {
            (settings.groups, settings.people) = (existing.groups, existing.people);
            settings.key_lifetime_seconds = existing.key_lifetime_seconds;
        } else {
            settings.people = self
                .policies(session, "stsuser_mappings.json", &mut notes)
                .await?;
            // Without a group filter, MinIO gives nobody the policies of groups.
            if settings.group_filter.is_some() {
                settings.groups = self
                    .policies(session, "group_mappings.json", &mut notes)
                    .await?;
            }
        }
        let mut put =
            (session.put_directory(&settings, self.password.clone(), UnknownNames::Skip)).await;
        // MinIO trusts the system's authorities beside those of its folder.
        if put.is_err() && settings.ca.take().is_some() {
            let again = session.put_directory(&settings, self.password.clone(), UnknownNames::Skip);
            put = again.await.or(put);
        }
        notes.extend(put?);
        Ok(notes)
    }

    /// Returns the imported policies of each DN in one of MinIO's files of attachments.
    async fn policies(
        &self,
        session: &Session,
        file: &str,
        notes: &mut Vec<String>,
    ) -> anyhow::Result<Policies> {
        let mut by_dn = Policies::new();
        for (dn, source) in self.attachments(file) {
            let mut name = imported_name(&source);
            let found = (self.admin.metadata).iam_by_name::<ManagedPolicy>(AccountId::FIRST, &name);
            if found.await?.is_none() {
                notes.push(format!(
                    "{dn} is denied everything, because its policy {source} was not imported"
                ));
                let deny_all = NewPolicy {
                    name: NOT_IMPORTED,
                    document: DENY_ALL,
                    ..NewPolicy::default()
                };
                match session.create_policy(deny_all).await {
                    Ok(_) | Err(IamError::EntityAlreadyExists(_)) => {
                        NOT_IMPORTED.clone_into(&mut name)
                    }
                    Err(error) => return Err(error.into()),
                }
            }
            by_dn.entry(dn).or_default().push(name);
        }
        Ok(by_dn)
    }

    /// Returns each DN with each of its policies, except those that don't exist or are not about S3.
    fn attachments(&self, file: &str) -> Vec<(String, String)> {
        let entries = |name: &str| self.identities.get(name).and_then(Value::as_object);
        let mut all = Vec::new();
        for (dn, mapping) in entries(file)
            .into_iter()
            .flatten()
            .filter(|it| it.0.contains('='))
        {
            for name in mapping["policy"].as_str().unwrap_or_default().split(',') {
                let policy = entries("policies.json").and_then(|it| it.get(name));
                let translated = policy.map(|it| translate(it, PolicyKind::Identity, usize::MAX));
                if translated.is_some_and(|it| !it.is_ok_and(|it| it.document.is_none())) {
                    all.push((dn.clone(), name.to_owned()));
                }
            }
        }
        all
    }
}

fn variable(variables: &Variables, name: &str) -> Option<String> {
    variables.get(&format!("MINIO_IDENTITY_LDAP_{name}"))
}

fn switch(variables: &Variables, name: &str) -> Option<bool> {
    minio_habits::switch(&variable(variables, name)?)
}

/// Returns `None` if the variables describe no directory.
fn settings_of(variables: &Variables, ca: Option<String>) -> Option<LdapSettings> {
    let list = |name: &str, separator: char| -> Vec<String> {
        let text = variable(variables, name).unwrap_or_default();
        let items = text.split(separator).map(str::trim);
        items
            .filter(|it| !it.is_empty())
            .map(str::to_owned)
            .collect()
    };
    let is_on = |name: &str| switch(variables, name) == Some(true);
    let scheme = match is_on("SERVER_INSECURE") || is_on("SERVER_STARTTLS") {
        true => "ldap",
        false => "ldaps",
    };
    let servers = list("SERVER_ADDR", ',');
    (!servers.is_empty() && switch(variables, "ENABLE") != Some(false)).then(|| LdapSettings {
        servers: Vec::from_iter(servers.iter().map(|it| format!("{scheme}://{it}"))),
        ca,
        // Without a password, MinIO searches anonymously.
        bind_dn: variable(variables, "LOOKUP_BIND_DN")
            .filter(|_| variables.get(PASSWORD).is_some()),
        bases: list("USER_DN_SEARCH_BASE_DN", ';'),
        user_filter: variable(variables, "USER_DN_SEARCH_FILTER"),
        group_bases: list("GROUP_SEARCH_BASE_DN", ';'),
        group_filter: variable(variables, "GROUP_SEARCH_FILTER"),
        ..LdapSettings::default()
    })
}

async fn root_session(admin: &Admin) -> anyhow::Result<Session> {
    let account = admin.metadata.account(AccountId::FIRST).await?;
    let account = account.context("the first account is missing")?.account();
    let root = Identity::root(account, admin.facts.root_access_key.as_str());
    let connection = Connection {
        source: Some(Ipv4Addr::LOCALHOST.into()),
        unknown_client: None,
        is_secure: false,
        user_agent: None,
        referer: None,
        trail: Arc::new(Trail::default()),
    };
    let iam = Iam::new(admin.metadata.clone(), Arc::clone(&admin.clock));
    let iam = iam.with_issuers(Arc::clone(&admin.issuers));
    Ok(iam.session(Arc::new(root), connection))
}

/// Logs a finding, and adds it to the status.
fn report(admin: &Admin, cause: impl Into<String>, risk: &str, next_step: &str) -> Finding {
    let cause = cause.into();
    tracing::warn!("{cause}. {risk} {next_step}");
    let cause = format!("{cause:.2000}");
    let finding = Finding::new(
        Severity::Warning,
        Code::MinioSettingIgnored,
        cause,
        risk,
        next_step,
    );
    admin.findings.startup_findings.lock().push(finding.clone());
    finding
}
