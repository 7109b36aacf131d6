//! Finds the server on this machine and a key for it, so that `holdfast admin` needs no flags there.
//!
//! The order of the sources is part of the interface: see "The admin command" in
//! docs/configuration.md. A source is used only if all earlier ones give no answer. So adding a
//! source at the end never changes the key or endpoint of a command that already works.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use holdfast_admin::settings::https::Https;
use holdfast_admin_cli::client::Credentials;
use holdfast_admin_cli::client::endpoint::Endpoint;
use holdfast_runtime::read_text;
use holdfast_s3_client::Key;

use crate::admin::root_credentials;
use crate::cli::ConnectionArgs;
use crate::config::environment_file::assignments;
use crate::config::{
    ADMIN_LISTEN, Config, DEFAULT_DATA, TLS_CERT, TLS_KEY, TlsConfig, listener, reachable,
};
use crate::minio_server;
use crate::start::{ACCESS_KEY, SECRET_KEY, read_root_key, root_key_file};

type Variables = BTreeMap<String, String>;

/// The local settings from which the server and a key are found.
pub(super) struct Local<'a> {
    args: &'a ConnectionArgs,
    variables: Variables,
    default_data: PathBuf,
    service: Option<Service>,
}

/// The settings of an installed server: its configuration file, and the `environment` file next to
/// it that systemd reads.
struct Service {
    config: Config,
    environment_file: PathBuf,
    variables: Variables,
    /// Whether this is the package's default configuration, used because the user named none.
    is_packaged_default: bool,
    /// Why one of the two files could not be used.
    problems: Vec<String>,
}

impl<'a> Local<'a> {
    pub(super) fn find(args: &'a ConnectionArgs) -> anyhow::Result<Self> {
        let variables = text_variables();
        Self::from_sources(
            args,
            variables,
            PACKAGED_CONFIG.as_ref(),
            DEFAULT_DATA.into(),
        )
    }

    fn from_sources(
        args: &'a ConnectionArgs,
        mut variables: Variables,
        packaged: &Path,
        default_data: PathBuf,
    ) -> anyhow::Result<Self> {
        variables.retain(|_, value| !value.is_empty());
        let has_own_store = args.data.is_some() || root_key_file(&default_data).exists();
        let service = match &args.config {
            Some(file) => {
                // Fail on an invalid file only if a flag named it. HOLDFAST_CONFIG may be meant for
                // a server in another container.
                if variables.get("HOLDFAST_CONFIG").map(Path::new) != Some(file) {
                    Config::read(file)?;
                }
                Some(Service::read(file, false))
            }
            None if has_own_store || packaged.try_exists().is_ok_and(|it| !it) => None,
            None => Some(Service::read(packaged, true)),
        };
        Ok(Self {
            args,
            variables,
            default_data,
            service,
        })
    }

    /// Returns the given endpoint, or else the admin listener of this machine's server. If the
    /// trusted certificates come from a file, the certificate in `also_trusted` is trusted too.
    pub(super) fn endpoint_trusting(
        &self,
        also_trusted: Option<&Path>,
    ) -> anyhow::Result<Endpoint> {
        let ca_file = self.args.ca_file.as_deref();
        let endpoint =
            |url: &str, ca_file: Option<&Path>, also_trusted: &[&Path]| match &self.args.peer_certs
            {
                Some(folder) => Endpoint::of_cluster(url, folder),
                None => Endpoint::parse(url, ca_file, also_trusted),
            };
        if let Some(url) = &self.args.endpoint {
            return endpoint(url, ca_file, also_trusted.as_slice());
        }
        let is_open = |address| TcpStream::connect_timeout(&address, PROBE_DEADLINE).is_ok();
        let (url, certificate) = self.listener(is_open);
        let data = self
            .args
            .data
            .as_deref()
            .or(self.service.as_ref().map(Service::data));
        let replacement = Https::file_in(data.unwrap_or(&self.default_data));
        let also_trusted = Vec::from_iter(also_trusted.into_iter().chain([replacement.as_path()]));
        endpoint(&url, ca_file.or(certificate.as_deref()), &also_trusted)
    }

    /// The listener's URL, and its certificate if it has HTTPS.
    fn listener(&self, is_open: impl FnOnce(SocketAddr) -> bool) -> (String, Option<PathBuf>) {
        let (mut address, mut certificate) = self.listener_of(self.service.as_ref());
        // A key in the environment may belong to a second server that runs alongside the packaged
        // one. So prefer the default address if something listens there.
        let is_packaged_default = self
            .service
            .as_ref()
            .is_some_and(|it| it.is_packaged_default);
        if is_packaged_default && self.variables.contains_key(ACCESS_KEY) {
            let default_listener = self.listener_of(None);
            if default_listener.0 != address && is_open(default_listener.0) {
                (address, certificate) = default_listener;
            }
        }
        let scheme = certificate.as_ref().map_or("http", |_| "https");
        (format!("{scheme}://{address}"), certificate)
    }

    fn listener_of(&self, service: Option<&Service>) -> (SocketAddr, Option<PathBuf>) {
        let variable = |name: &str| {
            let from_environment = self.variables.get(name);
            from_environment.or_else(|| service?.variables.get(name))
        };
        let config = service.map(|it| it.config.clone()).unwrap_or_default();
        let from_variable = variable("HOLDFAST_ADMIN_LISTEN").and_then(|it| listener(it).ok());
        let address = from_variable
            .or(config.admin.listen)
            .unwrap_or(ADMIN_LISTEN);
        let file = |name| variable(name).map(Into::into);
        let tls = TlsConfig::with_environment(file(TLS_CERT), file(TLS_KEY), config.tls);
        (reachable(address), tls.cert)
    }

    /// Returns the first key that is found.
    pub(super) fn credentials(&self) -> anyhow::Result<Credentials> {
        let mut problems = Vec::new();
        let source = format!("{ACCESS_KEY} and {SECRET_KEY}");
        if let Some(key) = pair(&self.variables, [ACCESS_KEY, SECRET_KEY])? {
            let token = self.variables.get("HOLDFAST_SESSION_TOKEN").cloned();
            return Ok(Credentials { key, token, source });
        }
        if let Some(data) = &self.args.data
            && let Some(found) = root_key(data, &mut problems)?
        {
            return Ok(found);
        }
        if let Some(service) = &self.service {
            problems.extend(service.problems.iter().cloned());
            let source = service.environment_file.display().to_string();
            let key = pair(&service.variables, [ACCESS_KEY, SECRET_KEY]);
            if let Some(key) = key.with_context(|| source.clone())? {
                return Ok(Credentials {
                    key,
                    token: None,
                    source,
                });
            }
        }
        if self.args.data.is_none() {
            let service_data = self.service.as_ref().map(Service::data);
            let service_data = service_data.filter(|data| *data != self.default_data);
            for data in service_data.into_iter().chain([&*self.default_data]) {
                if let Some(found) = root_key(data, &mut problems)? {
                    return Ok(found);
                }
            }
        }
        // The AWS variables come late, because they often hold the key of another service.
        if let Some(key) = pair(&self.variables, AWS_KEY_VARIABLES)? {
            let source = format!(
                "{} ({})",
                AWS_KEY_VARIABLES.join(" and "),
                problems.join("; ")
            );
            let token = self.variables.get("AWS_SESSION_TOKEN").cloned();
            return Ok(Credentials { key, token, source });
        }
        let minio_variables = minio_server::variables::Variables::new(self.variables.clone());
        if let Some(pair) = minio_variables.with_env_file()?.root_key()? {
            let source = minio_server::variables::ROOT_KEY.join(" and ");
            return Ok(root_credentials(pair, source));
        }
        bail!(
            "no key to sign with: {}. Set {ACCESS_KEY} and {SECRET_KEY}, or name the server's data \
             folder with --data",
            problems.join("; ")
        )
    }
}

impl Service {
    fn read(file: &Path, is_packaged_default: bool) -> Self {
        let mut problems = Vec::new();
        let config = Config::read(file).map(|(config, _)| config);
        let config = config.unwrap_or_else(|error| {
            problems.push(format!("{error:#}"));
            Config::default()
        });
        let environment_file = file.with_file_name("environment");
        let text = read_text(&environment_file).unwrap_or_else(|error| {
            if error.kind() != ErrorKind::NotFound {
                problems.push(unreadable(&environment_file, &error));
            }
            String::new()
        });
        Self {
            config,
            environment_file,
            variables: assignments(&text),
            is_packaged_default,
            problems,
        }
    }

    fn data(&self) -> &Path {
        let variable = self.variables.get("HOLDFAST_DATA");
        variable.map_or(&self.config.cluster.data, Path::new)
    }
}

/// Returns the environment variables whose values are text and not empty.
pub(crate) fn text_variables() -> Variables {
    let text = |(name, value): (OsString, OsString)| {
        Some((name.into_string().ok()?, value.into_string().ok()?))
    };
    let all = std::env::vars_os().filter_map(text);
    all.filter(|(_, value)| !value.is_empty()).collect()
}

/// Returns the access key and secret from the two named variables, or `None` if neither is set.
pub(crate) fn pair(
    variables: &Variables,
    [access, secret]: [&str; 2],
) -> anyhow::Result<Option<Key>> {
    match (variables.get(access), variables.get(secret)) {
        (Some(access_key), Some(secret_key)) => Ok(Some(Key {
            access_key: access_key.clone(),
            secret_key: secret_key.clone(),
        })),
        (None, None) => Ok(None),
        _ => bail!("set both {access} and {secret}, or neither"),
    }
}

/// Reads the root key in a data folder. If its file can't be opened, adds the reason to `problems`
/// and returns `None`.
fn root_key(data: &Path, problems: &mut Vec<String>) -> anyhow::Result<Option<Credentials>> {
    let file = root_key_file(data);
    if let Err(error) = std::fs::File::open(&file) {
        problems.push(unreadable(&file, &error));
        return Ok(None);
    }
    Ok(read_root_key(&file)?.map(|pair| root_credentials(pair, file.display().to_string())))
}

fn unreadable(file: &Path, error: &std::io::Error) -> String {
    let file = file.display();
    match error.kind() {
        ErrorKind::NotFound => format!("{file} does not exist"),
        ErrorKind::PermissionDenied => format!("this user may not read {file}, so try sudo"),
        _ => format!("can't read {file}: {error}"),
    }
}

const PACKAGED_CONFIG: &str = "/etc/holdfast/holdfast.toml";
pub(crate) const AWS_KEY_VARIABLES: [&str; 2] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"];
const PROBE_DEADLINE: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests;
