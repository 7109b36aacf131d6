//! Server aliases, from the configuration file and the environment variables of MinIO's client.

use std::io::ErrorKind;
use std::path::PathBuf;

use anyhow::{Context, bail, ensure};
use holdfast_admin_api::DEFAULT_REGION;
use holdfast_net::Allowance;
use holdfast_runtime::{durable, read_text};
use holdfast_s3_client::{Client, Credentials, Endpoint, HttpTransport, Key, Request};
use http::Method;
use serde_json::{Value, json};

use crate::out;

pub(super) struct Aliases {
    file: PathBuf,
    config: Value,
}

/// `ALIAS/BUCKET/KEY`. The bucket and the key may be empty.
#[derive(Clone)]
pub(super) struct Target {
    pub(super) client: Client,
    pub(super) bucket: String,
    pub(super) key: String,
}

impl Target {
    pub(super) fn request(&self, method: Method, key: &str) -> Request {
        self.client.request(method, &self.bucket, key)
    }

    /// Returns the key as a folder prefix: empty, or with a trailing slash.
    pub(super) fn folder(&self) -> String {
        match self.key.is_empty() || self.key.ends_with('/') {
            true => self.key.clone(),
            false => format!("{}/", self.key),
        }
    }
}

fn connect(url: &str, access_key: String, secret_key: String) -> anyhow::Result<Client> {
    Ok(Client::new(HttpTransport::new(&Endpoint {
        url,
        allowance: Allowance {
            private: true,
            loopback: true,
            link_local: false,
        },
        ca_pem: None,
        region: DEFAULT_REGION,
        is_virtual_hosted: false,
        credentials: Credentials {
            key: Key {
                access_key,
                secret_key,
            },
            session_token: None,
        },
    })?))
}

impl Aliases {
    pub(super) fn read(folder: Option<PathBuf>) -> anyhow::Result<Self> {
        let folder = folder.or(std::env::var_os("MC_CONFIG_DIR")
            .filter(|it| !it.is_empty())
            .map(PathBuf::from));
        let file = folder
            .unwrap_or_else(|| std::env::home_dir().unwrap_or_default().join(".mc"))
            .join("config.json");
        let config: Value = match read_text(&file) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                json!({"version": "10", "aliases": {}})
            }
            text => {
                let text = text.with_context(|| format!("can't read {}", file.display()))?;
                serde_json::from_str(&text).unwrap_or_default()
            }
        };
        ensure!(
            config["aliases"].is_object(),
            "{} is not a configuration of mc: remove it",
            file.display()
        );
        Ok(Self { file, config })
    }

    fn write(&self) -> anyhow::Result<()> {
        let written = self
            .file
            .parent()
            .map_or(Ok(()), |it| durable::create_folders(it, 0o700));
        let written = written
            .and_then(|()| durable::replace(&self.file, self.config.to_string().as_bytes(), 0o600));
        written.with_context(|| {
            format!(
                "can't write {}: name another folder in MC_CONFIG_DIR",
                self.file.display()
            )
        })
    }

    /// Tests the connection, then saves the alias. Set-up scripts rely on the test: they repeat `mc
    /// alias set` until it succeeds, to wait for the server.
    pub(super) async fn set(
        &mut self,
        alias: &str,
        url: &str,
        access_key: String,
        secret_key: String,
    ) -> anyhow::Result<()> {
        match connect(url, access_key.clone(), secret_key.clone())?
            .buckets()
            .await
        {
            Err(error) if error.code() != "AccessDenied" => bail!("can't use {url}: {error}"),
            _ => {}
        }
        self.config["aliases"][alias] = json!({"url": url, "accessKey": access_key, "secretKey": secret_key, "api": "s3v4", "path": "auto"});
        self.write()?;
        out(&format!("Added `{alias}` successfully.\n"))
    }

    pub(super) fn remove(&mut self, alias: &str) -> anyhow::Result<()> {
        let removed = self.config["aliases"]
            .as_object_mut()
            .and_then(|it| it.remove(alias));
        ensure!(removed.is_some(), "there is no alias {alias}");
        self.write()
    }

    pub(super) fn text(&self) -> String {
        let all = self.config["aliases"].as_object().into_iter().flatten();
        let lines =
            all.map(|(name, it)| format!("{name}  {}", it["url"].as_str().unwrap_or_default()));
        lines.map(|it| it + "\n").collect()
    }

    /// Resolves `ALIAS/BUCKET/KEY`. Returns `None` if the text does not begin with an alias.
    pub(super) fn find(&self, text: &str) -> anyhow::Result<Option<Target>> {
        let mut names = text.splitn(3, '/');
        let [alias, bucket, key] = [(); 3].map(|()| names.next().unwrap_or_default().to_owned());
        let stored = &self.config["aliases"][&alias];
        let client = if let Some(value) = std::env::var(format!("MC_HOST_{alias}"))
            .ok()
            .filter(|it| !it.is_empty())
        {
            let parts = value.split_once("://").and_then(|(scheme, rest)| {
                let (pair, host) = rest.rsplit_once('@')?;
                Some((scheme, pair.split_once(':')?, host))
            });
            let (scheme, (access_key, secret_key), host) = parts
                .with_context(|| format!("MC_HOST_{alias} is not http://KEY:SECRET@HOST:PORT"))?;
            connect(
                &format!("{scheme}://{host}"),
                access_key.to_owned(),
                secret_key.to_owned(),
            )?
        } else if stored.is_object() {
            let [url, access_key, secret_key] = ["url", "accessKey", "secretKey"]
                .map(|it| stored[it].as_str().unwrap_or_default().to_owned());
            connect(&url, access_key, secret_key)?
        } else {
            return Ok(None);
        };
        Ok(Some(Target {
            client,
            bucket,
            key,
        }))
    }

    pub(super) fn server(&self, text: &str) -> anyhow::Result<Target> {
        let missing = || {
            format!(
                "{text} does not begin with an alias: define one with `mc alias set NAME URL KEY SECRET`"
            )
        };
        self.find(text)?.with_context(missing)
    }

    pub(super) fn bucket(&self, text: &str) -> anyhow::Result<Target> {
        let target = self.server(text)?;
        ensure!(
            !target.bucket.is_empty(),
            "{text} names no bucket: write ALIAS/BUCKET"
        );
        Ok(target)
    }
}
