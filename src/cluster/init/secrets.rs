//! The keys and passwords of a cluster. They are created before the plan is first saved. A missing
//! secret is never recreated, because a new master key or authority would lock the cluster out of
//! its own data.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context, anyhow, bail, ensure};
use holdfast_admin::KeyPair;
use holdfast_metadata::PostgresUrl;
use holdfast_sealing::MasterKey;

use super::database::{self, DatabaseSecrets};
use super::plan::{Plan, START_OVER_HINT};
use crate::admin::certs::CertsFolder;
use crate::admin::certs::folder::{PRIVATE, create_private_folder, read, write_if_changed};
use crate::config::environment_file::assignments;

pub(super) struct Secrets {
    /// The text of `/etc/holdfast/environment`.
    pub(super) environment: String,
    pub(super) certs: CertsFolder,
    /// `None` if the cluster uses the operator's own database (`--database`).
    pub(super) database: Option<DatabaseSecrets>,
}

impl Secrets {
    /// Generates all secrets of a new cluster in `out`, which must have passed [`check_unused`].
    pub(super) fn create(out: &Path, plan: &Plan, url: Option<&str>) -> anyhow::Result<()> {
        create_private_folder(out)?;
        crate::start::ignore_in_git(out);
        CertsFolder::new(out.join(CERTS)).create_authority()?;
        let url = match url {
            Some(url) => url.to_owned(),
            None => database::url(plan, &DatabaseSecrets::create(&out.join(DATABASE), plan)?),
        };
        let root = KeyPair::generate();
        let master_line = MasterKey::random(0).line();
        let master = master_line
            .split(' ')
            .nth(1)
            .context("a master key has no text")?;
        let text = format!(
            "# The same on all machines. Without the master keys, encrypted objects are lost.\n\
             HOLDFAST_ACCESS_KEY={}\nHOLDFAST_SECRET_KEY={}\nHOLDFAST_MASTER_KEYS={master}\n{URL}={url}\n",
            root.access_key, root.secret_key
        );
        write_if_changed(&out.join(ENVIRONMENT), &text, PRIVATE)
    }

    /// Reads the secrets from `out`. `url` is the value of `--database`, which a later run may
    /// repeat but not change.
    pub(super) fn read(out: &Path, plan: &Plan, url: Option<&str>) -> anyhow::Result<Self> {
        read_existing(&out.join(CERTS).join("authority-key.pem"))?;
        let has_database = !plan.database_machines().is_empty();
        let database = has_database.then(|| DatabaseSecrets::read(&out.join(DATABASE), plan));
        let file = out.join(ENVIRONMENT);
        let secrets = Self {
            environment: read_existing(&file)?,
            certs: CertsFolder::new(out.join(CERTS)),
            database: database.transpose()?,
        };
        for name in [
            "HOLDFAST_ACCESS_KEY",
            "HOLDFAST_SECRET_KEY",
            MASTER_KEYS,
            URL,
        ] {
            ensure!(
                !secrets.variable(name).is_empty(),
                "{} lacks {name}: copy it from /etc/holdfast/environment on one of the machines",
                file.display()
            );
        }
        ensure!(
            url.is_none_or(|url| url == secrets.variable(URL)),
            "this cluster has another database. For a new password or host, edit {}. {START_OVER_HINT}",
            file.display()
        );
        secrets.master_key_ids()?;
        Ok(secrets)
    }

    /// Creates certificates for new database servers, and writes the planned servers into the URL.
    pub(super) fn update_for_servers(
        &self,
        out: &Path,
        plan: &Plan,
        forgotten: &[String],
    ) -> anyhow::Result<()> {
        let Some(secrets) = self
            .database
            .as_ref()
            .filter(|_| plan.server_changes.revision > 0)
        else {
            return Ok(());
        };
        let file = out.join(ENVIRONMENT);
        let url = database::with_servers(&self.variable(URL), plan).with_context(|| {
            format!(
                "{URL} in {} must have the form postgres://USER:PASSWORD@HOSTS/DATABASE",
                file.display()
            )
        })?;
        secrets.add_servers(&out.join(DATABASE), plan, forgotten)?;
        write_if_changed(&file, &with_variable(&self.environment, URL, &url), PRIVATE)
    }

    /// The value of a variable of the environment file; empty if it is not set.
    pub(super) fn variable(&self, name: &str) -> String {
        variable(&self.environment, name)
    }

    pub(super) fn master_key_ids(&self) -> anyhow::Result<Vec<String>> {
        let id = |key: String| Ok(MasterKey::parse(&key, 0)?.id().as_str().to_owned());
        let ids = master_keys(&self.environment)
            .into_iter()
            .map(id)
            .collect::<anyhow::Result<_>>();
        ids.with_context(|| format!("{MASTER_KEYS} in the folder's file `{ENVIRONMENT}`"))
    }
}

/// The value of a variable in the text of an environment file; empty if it is not set.
pub(super) fn variable(environment: &str, name: &str) -> String {
    assignments(environment).remove(name).unwrap_or_default()
}

pub(super) fn master_keys(environment: &str) -> Vec<String> {
    let list = variable(environment, MASTER_KEYS);
    let keys = list.split(',').map(str::trim).filter(|it| !it.is_empty());
    keys.map(str::to_owned).collect()
}

/// Returns `environment` with a new value for an existing variable.
pub(super) fn with_variable(environment: &str, name: &str, value: &str) -> String {
    let lines = environment.lines().map(|line| match line.split_once('=') {
        Some((key, _)) if key.trim() == name => format!("{name}={value}\n"),
        _ => format!("{line}\n"),
    });
    lines.collect()
}

/// Validates `--database`. Errors never show the URL, which has a password.
pub(super) fn database_url(text: &str) -> anyhow::Result<String> {
    let url: PostgresUrl = text
        .parse()
        .map_err(|error| anyhow!("--database: {error}"))?;
    let needs_quoting = |c: char| c.is_whitespace() || c.is_control() || "\"'\\".contains(c);
    ensure!(
        !url.secret().contains(needs_quoting),
        "--database: write spaces, quotes and backslashes in the URL as %20, %22, %27 and %5C"
    );
    Ok(url.secret().to_owned())
}

/// Refuses a folder that has files but no plan: they may be the keys of a cluster.
pub(super) fn check_unused(out: &Path) -> anyhow::Result<()> {
    let mut entries = match fs::read_dir(out) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries.with_context(|| format!("can't read {}", out.display()))?,
    };
    ensure!(
        entries.next().is_none(),
        "{} is not empty and has no plan.toml. For a new cluster, name a new folder with --out. \
         For an existing cluster, restore plan.toml from your backup, or {RECOVER_HINT}",
        out.display()
    );
    Ok(())
}

/// Reads a secret that is never created again, and fails if its file is missing. Tolerates a BOM or
/// CRLF that an editor may have added.
pub(super) fn read_existing(file: &Path) -> anyhow::Result<String> {
    let Some(text) = read(file)? else {
        bail!(
            "{} is missing. A new one would not match the installed machines: restore it from your backup, or {RECOVER_HINT}",
            file.display()
        );
    };
    Ok(text.replace("\r\n", "\n"))
}

pub(super) const ENVIRONMENT: &str = "environment";
pub(super) const CERTS: &str = "certs";
pub(super) const DATABASE: &str = "database";
const RECOVER_HINT: &str = "move the folder away and run `holdfast cluster recover MACHINE`";
pub(super) const MASTER_KEYS: &str = "HOLDFAST_MASTER_KEYS";
pub(super) const URL: &str = "HOLDFAST_METADATA_URL";
