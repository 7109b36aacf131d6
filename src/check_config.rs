//! `holdfast check-config FILE`: finds what would stop a server from starting with a configuration file.
//!
//! Without `--role` the file may be meant for another machine, so a folder that is missing here is only a warning.
//! With `--role` the file is checked for that server on this machine, and every problem is an error.

mod paths;

use std::path::PathBuf;

use anyhow::{Context, anyhow, bail};
use clap::Args;
use holdfast_admin::settings::https::{Expiry, Https};
use holdfast_admin_cli::out;
use holdfast_metadata::DatabaseServer;

use crate::config::{Config, Role, settings_in};
use crate::start::{RequestedSettings, check_plan};

#[derive(Debug, Args)]
pub(crate) struct CheckConfigArgs {
    /// The file to check.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Check the file for this server on this machine: a missing or unusable path is an error, and
    /// settings that the server ignores are listed. Run it as the server's user.
    #[arg(long, value_name = "ROLE", ignore_case = true)]
    role: Option<Role>,
}

/// Prints the warnings and confirms that the file is valid, or fails with the errors.
pub(crate) fn run(args: &CheckConfigArgs) -> anyhow::Result<()> {
    let (name, report) = (args.file.display(), check(args)?);
    for warning in &report.warnings {
        out(&format!("{name}: warning: {warning}\n"))?;
    }
    match &report.errors[..] {
        [] => out(&format!("{name}: good\n")),
        [error] => bail!("{name}: {error}"),
        errors => bail!(
            "{name}: {} errors:\n  {}",
            errors.len(),
            errors.join("\n  ")
        ),
    }
}

struct Report {
    warnings: Vec<String>,
    errors: Vec<String>,
}

fn check(args: &CheckConfigArgs) -> anyhow::Result<Report> {
    let text = Config::text_of(&args.file)?;
    let (config, warnings) = Config::parse(&text).context(args.file.display().to_string())?;
    let mut warnings: Vec<String> = warnings.iter().map(ToString::to_string).collect();
    let uses = |setting| args.role.is_none_or(|role| role.uses(setting));
    let checks: [(&str, &dyn Fn() -> anyhow::Result<()>); 3] = [
        ("admin.metrics_token_file", &|| {
            config.admin.clone().metrics_readers(None).map(drop)
        }),
        ("metadata.servers", &|| {
            DatabaseServer::check(&config.metadata.servers, config.metadata.url.as_ref())
                .map_err(anyhow::Error::new)
        }),
        ("metadata.url", &|| match &config.metadata.url {
            Some(url) => url.check().map_err(anyhow::Error::new),
            None => Ok(()),
        }),
    ];
    let mut errors = Vec::new();
    if uses("tls.cert") {
        match check_tls(&config) {
            Ok(warning) => warnings.extend(warning.map(|it| format!("tls.cert: {it}"))),
            Err(error) => errors.push(format!("tls.cert: {error:#}")),
        }
    }
    for (setting, check) in checks.into_iter().filter(|(setting, _)| uses(setting)) {
        errors.extend(check().err().map(|error| format!("{setting}: {error:#}")));
    }
    let problems = paths::problems(&config, args.role);
    match args.role {
        Some(role) => {
            warnings.extend(role.unused_warnings(&settings_in(&text)));
            errors.extend(problems);
            // Otherwise the role check would report a missing folder a second time.
            if errors.is_empty() {
                errors.extend(check_role(&config, role).err().map(|it| format!("{it:#}")));
            }
        }
        None => warnings.extend(problems),
    }
    Ok(Report { warnings, errors })
}

/// Loads the certificate and key as a server start does, which detects a mismatched key. Returns a
/// warning if the certificate expires soon.
fn check_tls(config: &Config) -> anyhow::Result<Option<String>> {
    let served = Https::load(config.tls.files().ok().flatten(), &config.cluster.data)?.report();
    let Some(expiry) = served.and_then(|it| {
        Expiry::of(
            it.begins_ms,
            it.ends_ms,
            holdfast_admin_cli::text::dates::now_ms(),
        )
    }) else {
        return Ok(None);
    };
    let problem = format!("the HTTPS certificate {}: replace it", expiry.text);
    match expiry.is_invalid {
        true => Err(anyhow!(problem)),
        false => Ok(Some(problem)),
    }
}

/// Checks the settings that the role requires.
fn check_role(config: &Config, role: Role) -> anyhow::Result<()> {
    let node = &config.storage_node;
    if matches!(role, Role::StorageNode | Role::Cluster) {
        node.require_drives()?;
    }
    if role == Role::Serve {
        let requested = RequestedSettings {
            layout: config.cluster.layout,
            drives: config.cluster.drives,
            folders: node.drives.clone(),
            shared_disk: node.shared_disk,
            ..RequestedSettings::default()
        };
        check_plan(&config.cluster.data, &requested)?;
    }
    if role == Role::Cluster {
        node.region_with(config.cluster.region.as_ref())?;
    }
    if !matches!(role, Role::Serve | Role::StorageNode) && config.cluster.drives.is_some() {
        bail!(
            "cluster.drives is for `holdfast serve`: remove it, and list drives in storage_node.drives"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::certs::CertsFolder;

    fn report(text: &str, role: Option<Role>) -> anyhow::Result<(String, String)> {
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(file.path(), text)?;
        let file = file.path().to_owned();
        let report = check(&CheckConfigArgs { file, role })?;
        Ok((report.warnings.join("\n"), report.errors.join("\n")))
    }

    #[test]
    fn valid_files_pass_and_errors_name_the_line() {
        let nothing = (String::new(), String::new());
        assert_eq!(
            report("[cluster]\nlayout = \"4+2\"\n", None).unwrap(),
            nothing
        );
        let tls = "[tls]\ncert = \"/no/cert\"\nkey = \"/no/key\"\n";
        let (_, errors) = report(tls, None).unwrap();
        assert!(errors.contains("can't read /no/cert"), "{errors}");
        let error = report("[gateway]\nlisen = \"127.0.0.1:1\"\n", None).unwrap_err();
        let message = format!("{error:#}");
        assert!(
            message.contains(": line 2, column 1: unknown field `lisen`"),
            "{message}"
        );
        let missing = CheckConfigArgs {
            file: "/no/holdfast.toml".into(),
            role: None,
        };
        assert!(
            run(&missing)
                .unwrap_err()
                .to_string()
                .contains("can't read")
        );
    }

    #[test]
    fn a_missing_folder_is_an_error_only_for_a_role_that_uses_it() {
        let text = "cluster.data = '/dev/null/data'\nstorage_node.drives = ['/no/disk']\n";
        let (warnings, errors) = report(text, None).unwrap();
        assert!(
            warnings.contains("storage_node.drives: /no/disk does not exist"),
            "{warnings}"
        );
        assert!(
            warnings.contains("cluster.data: /dev/null is not a folder"),
            "{warnings}"
        );
        assert_eq!(errors, "");
        let (warnings, errors) = report(text, Some(Role::StorageNode)).unwrap();
        assert!(warnings.contains("ignores cluster.data"), "{warnings}");
        assert!(
            errors.contains("/no/disk") && !errors.contains("cluster.data"),
            "{errors}"
        );
        let (warnings, errors) = report(text, Some(Role::Gateway)).unwrap();
        assert!(
            warnings.contains("ignores storage_node.drives"),
            "{warnings}"
        );
        assert!(
            errors.contains("cluster.data") && !errors.contains("/no/disk"),
            "{errors}"
        );
    }

    #[test]
    fn certificates_are_checked_as_the_role_would_load_them() {
        let folder = tempfile::tempdir().unwrap();
        let certs = CertsFolder::new(folder.path().join("certs"));
        certs.create_authority().unwrap();
        let (drive, machine_folder) = (folder.path(), certs.add_machine("m1").unwrap());
        let errors = |node: &str, role| {
            let text = format!(
                "cluster.data = {:?}\npeers.certs = {machine_folder:?}\n\
                 storage_node = {{ node = '{node}', drives = [{drive:?}] }}",
                drive.join("new/data")
            );
            report(&text, Some(role)).unwrap().1
        };
        for role in [
            Role::Cluster,
            Role::Gateway,
            Role::Worker,
            Role::StorageNode,
        ] {
            assert_eq!(errors("m1", role), "", "{role}");
        }
        assert!(errors("m2", Role::Cluster).contains("node/m1"));
        std::fs::write(machine_folder.join("gateway-key.pem"), "no key").unwrap();
        assert!(errors("m1", Role::Cluster).contains("gateway-key.pem"));
        assert_eq!(errors("m1", Role::StorageNode), "");
        std::fs::remove_file(machine_folder.join("gateway-cert.pem")).unwrap();
        assert!(errors("m1", Role::Cluster).contains("admin certs machine m1"));
    }
}
