//! MinIO's settings, from its environment variables, its file of variables and its *volume* (the
//! data that it left in the folders). Each setting is used, refused, or named in a warning.
//!
//! `minio_habits::variable` looks a variable up in the table of MinIO's settings. It returns the
//! `Treatment` (translated, ignored, refused, or a security setting that is applied), and the
//! harmless value that turns the setting off or is its default. A *finding* is a problem that
//! `holdfast admin status` reports.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context, anyhow, bail};
use holdfast_admin::KeyPair;
use holdfast_admin_api::findings::{Code, Finding, Severity};
use holdfast_identity::minio_habits::{self, Treatment};
use holdfast_minio::StaticKey;
use holdfast_runtime::read_text;
use holdfast_sealing::MasterKey;
use serde::{Deserialize, Serialize};

use super::env_file::EnvFile;
use crate::start::Settings;

pub(crate) const ROOT_KEY: [&str; 2] = ["MINIO_ROOT_USER", "MINIO_ROOT_PASSWORD"];
const OLDER_ROOT_KEY: [&str; 2] = ["MINIO_ACCESS_KEY", "MINIO_SECRET_KEY"];
pub(super) const REGION: [&str; 3] = ["MINIO_SITE_REGION", "MINIO_REGION", "MINIO_REGION_NAME"];
pub(super) const BUCKETS: &str = "MINIO_DEFAULT_BUCKETS";
pub(super) const DOMAIN: &str = "MINIO_DOMAIN";
pub(super) const VOLUMES: &str = "MINIO_VOLUMES";
pub(super) const DATA_DIR: &str = "MINIO_DATA_DIR";
pub(super) const CERTS_DIR: &str = "MINIO_CERTS_DIR";
const CORS_ORIGINS: &str = "MINIO_API_CORS_ALLOW_ORIGIN";
const ENV_FILE: &str = "MINIO_CONFIG_ENV_FILE";
const KMS_KEY: &str = "MINIO_KMS_SECRET_KEY";

/// Derives a store's master key from MinIO's KMS key.
pub(crate) fn master_key_of(key: &StaticKey) -> MasterKey {
    MasterKey::parse(&key.derived("holdfast master key"), 0).expect("a derived key has 32 bytes")
}

/// MinIO's variables. An empty variable counts as unset.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Variables(BTreeMap<String, String>);

impl Variables {
    pub(crate) fn new(all: impl IntoIterator<Item = (String, String)>) -> Self {
        let mut variables = Self::default();
        variables.0.extend(all);
        variables
            .0
            .retain(|name, value| name.starts_with("MINIO_") && !value.is_empty());
        variables
    }

    pub(crate) fn from_process() -> Self {
        let mut variables = Self::new(std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        }));
        // Kubernetes sets variables such as MINIO_PORT_9000_TCP for a service named minio.
        if std::env::var_os("KUBERNETES_SERVICE_HOST").is_some() {
            let is_service_variable = |name: &str| {
                name.contains("_SERVICE_") || name.contains("_PORT") && !name.ends_with("_NUMBER")
            };
            variables.0.retain(|name, _| !is_service_variable(name));
        }
        variables
    }

    /// Adds the variables from MinIO's variables file. As in MinIO, the file overrides the
    /// environment and need not exist.
    pub(crate) fn with_env_file(self) -> anyhow::Result<Self> {
        let Some(file) = self.get(ENV_FILE) else {
            return Ok(self);
        };
        let text = match read_text(&file) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                if file != minio_habits::variable(ENV_FILE, "").1 {
                    eprintln!("holdfast: warning: {file}, which {ENV_FILE} names, does not exist");
                }
                return Ok(self);
            }
            text => text.with_context(|| format!("can't read {file}, which {ENV_FILE} names"))?,
        };
        let EnvFile {
            variables,
            warnings,
        } = EnvFile::parse(&text, &self)
            .map_err(|line| anyhow!("line {line} of {file} is not NAME=VALUE"))?;
        for warning in warnings {
            eprintln!("holdfast: warning: {file}: {warning}");
        }
        Ok(variables.overriding(self))
    }

    pub(super) fn overriding(self, mut others: Self) -> Self {
        others.0.extend(self.0);
        others
    }

    pub(super) fn get(&self, name: &str) -> Option<String> {
        self.0.get(name).cloned()
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.0.keys().cloned().collect()
    }

    pub(super) fn remove(&mut self, names: &[&str]) {
        self.0.retain(|name, _| !names.contains(&name.as_str()));
    }

    pub(super) fn list(&self, name: &str) -> Vec<String> {
        let text = self.get(name).unwrap_or_default().replace([',', ';'], " ");
        text.split_whitespace().map(str::to_owned).collect()
    }

    /// Returns the origins that buckets without CORS rules allow. An empty list allows all origins.
    pub(super) fn cors_origins(&self) -> anyhow::Result<Vec<String>> {
        let origins = self.list(CORS_ORIGINS);
        // `docker run --env-file` leaves a comment in the value, and a `*` in it would allow every origin.
        if origins.iter().any(|it| it.contains('#')) {
            bail!("{CORS_ORIGINS} contains a #: put the comment on a line of its own");
        }
        let allows_all = origins.iter().any(|it| it == "*");
        // Also detect comments in other styles, such as `// was *`.
        let is_not_origin = |it: &&String| !it.contains(['*', '.', ':']) && *it != "null";
        if let Some(word) = origins.iter().find(is_not_origin).filter(|_| allows_all) {
            bail!(
                "{CORS_ORIGINS} has both * and `{word}`, which is no origin: put a comment on a line of its own"
            );
        }
        Ok(if allows_all { Vec::new() } else { origins })
    }

    /// Applies the security settings. They are not fixed when the store is created, and may change
    /// with every restart. `switch` parses an on/off variable.
    pub(super) fn apply_security_settings(&self, settings: &mut Settings) -> anyhow::Result<()> {
        settings.has_console &= self.switch("MINIO_BROWSER")? != Some(false);
        settings.s3.cors_origins = self.cors_origins()?;
        settings.s3.encrypts_all = self.switch("MINIO_KMS_AUTO_ENCRYPTION")? == Some(true);
        Ok(())
    }

    fn switch(&self, name: &str) -> anyhow::Result<Option<bool>> {
        let parse = |value: String| {
            minio_habits::switch(&value)
                .with_context(|| format!("{name} is `{value}`: write on or off"))
        };
        self.get(name).map(parse).transpose()
    }

    fn classified_variables(&self) -> impl Iterator<Item = (&String, (Treatment, &'static str))> {
        self.0
            .iter()
            .map(|(name, value)| (name, minio_habits::variable(name, value)))
    }

    /// Removes the variables that Holdfast can safely ignore. Unsupported security settings are
    /// kept, so that they can be rejected or reported.
    pub(super) fn without_ignored(mut self) -> Self {
        self.0
            .retain(|name, value| minio_habits::variable(name, value).0 != Treatment::Ignored);
        self
    }

    /// Returns only the variables that releases up to 0.20 used.
    pub(super) fn for_legacy_store(&self) -> Self {
        let is_legacy_variable = |name: &str| {
            let key = name.strip_suffix("_FILE").unwrap_or(name);
            ROOT_KEY.contains(&key)
                || OLDER_ROOT_KEY.contains(&key)
                || REGION.contains(&name)
                || [
                    BUCKETS,
                    DOMAIN,
                    VOLUMES,
                    "MINIO_ADDRESS",
                    "MINIO_CONSOLE_ADDRESS",
                ]
                .contains(&name)
        };
        Self::new(
            self.0
                .clone()
                .into_iter()
                .filter(|it| is_legacy_variable(&it.0)),
        )
    }

    /// For a store from a release up to 0.20, which ignores the newer variables: returns a finding
    /// for each security setting that is therefore not in force.
    pub(super) fn ignored_security_findings(&self, next_step: &str) -> Vec<Finding> {
        let missing = self.classified_variables().filter_map(
            |(name, (treatment, harmless_value))| match treatment {
                Treatment::Protection(risk) => Some((name, risk, next_step.to_owned())),
                Treatment::Refused(risk) => Some((
                    name,
                    risk,
                    format!(
                        "Holdfast has no such setting. To accept that, set {name}={harmless_value}."
                    ),
                )),
                Treatment::Translated | Treatment::Ignored => None,
            },
        );
        let finding = |(name, risk, next_step)| {
            Finding::new(
                Severity::Warning,
                Code::MinioSettingIgnored,
                format!("this store ignores {name}"),
                risk,
                next_step,
            )
        };
        missing.map(finding).collect()
    }

    pub(super) fn refuse_untranslatable(&self) -> anyhow::Result<()> {
        for (name, (treatment, harmless_value)) in self.classified_variables() {
            if let Treatment::Refused(risk) = treatment {
                bail!(
                    "MinIO's setting {name} has no equivalent here. {risk} To accept that, set the variable {name}={harmless_value}"
                );
            }
        }
        Ok(())
    }

    pub(crate) fn root_key(&self) -> anyhow::Result<Option<KeyPair>> {
        for [user, password] in [ROOT_KEY, OLDER_ROOT_KEY] {
            match (self.secret(user)?, self.secret(password)?) {
                (None, None) => {}
                (Some(access_key), Some(secret_key)) => {
                    let pair = KeyPair::migrated(access_key, secret_key);
                    return pair
                        .map(Some)
                        .with_context(|| format!("the root key in {user} and {password}"));
                }
                _ => bail!("set both {user} and {password}: there are no default credentials"),
            }
        }
        Ok(None)
    }

    pub(crate) fn kms_key(&self) -> anyhow::Result<Option<StaticKey>> {
        let key = self.secret(KMS_KEY)?.map(|it| StaticKey::parse(&it));
        key.transpose().context(KMS_KEY)
    }

    /// Returns the content of the file that `NAME_FILE` names, or else the value of `NAME`. A
    /// relative path is resolved in Docker's folder of secrets.
    fn secret(&self, name: &str) -> anyhow::Result<Option<String>> {
        let (value, variable) = (self.get(name), format!("{name}_FILE"));
        let Some(file) = self.get(&variable) else {
            return Ok(value);
        };
        let is_optional = value.is_some() || file == minio_habits::variable(&variable, "").1;
        let file = Path::new("/run/secrets").join(file);
        match read_text(&file) {
            Ok(text) => Ok(Some(text.trim().to_owned())),
            Err(error) if error.kind() == ErrorKind::NotFound && is_optional => Ok(value),
            Err(error) => bail!(
                "can't read {}, which {variable} names: {error}",
                file.display()
            ),
        }
    }

    /// Logs a warning for the variables that are not in `used`.
    pub(crate) fn warn_of_unused(&self, used: &Self, advice: &str) {
        let names = Vec::from_iter(
            self.0
                .keys()
                .filter(|it| !used.0.contains_key(*it))
                .map(String::as_str),
        );
        if !names.is_empty() {
            tracing::warn!("ignoring {}: {advice}", names.join(", "));
        }
    }
}
