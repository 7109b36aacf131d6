//! `holdfast admin https`: shows the HTTPS certificates, and replaces them on all processes.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use clap::{Args, Subcommand};
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::settings::https::{HttpsServerView, HttpsView, NewCertificate};
use holdfast_net::server::{TlsFiles, TlsPair};

use super::Admin;
use super::client::Connection;
use crate::text::dates;
use crate::text::show::headed;

#[derive(Debug, Subcommand)]
pub enum HttpsCommand {
    /// Show the certificate of each running server.
    Show,
    /// Replace the certificate on all servers, without a restart. One that is off gets it when it starts.
    Set(SetArgs),
}

#[derive(Debug, Args)]
pub struct SetArgs {
    /// The certificate and its intermediates, as PEM [default in certbot's deploy hook: the renewed one].
    #[arg(value_name = "CERT")]
    cert: Option<PathBuf>,
    /// Its private key, as PEM [default: in CERT].
    #[arg(value_name = "KEY")]
    key: Option<PathBuf>,
    /// Accept a certificate that lacks a name of the current one.
    #[arg(long)]
    drop_names: bool,
}

impl SetArgs {
    fn files(&self) -> anyhow::Result<TlsFiles> {
        if let Some(cert) = self.cert.clone() {
            let key = self.key.clone().unwrap_or_else(|| cert.clone());
            return Ok(TlsFiles { cert, key });
        }
        let folder = std::env::var_os("RENEWED_LINEAGE").filter(|it| !it.is_empty());
        let folder = PathBuf::from(
            folder.context("name the files: holdfast admin https set fullchain.pem privkey.pem")?,
        );
        Ok(TlsFiles {
            cert: folder.join("fullchain.pem"),
            key: folder.join("privkey.pem"),
        })
    }
}

impl Admin {
    pub(super) async fn https(
        mut self,
        command: HttpsCommand,
        connection: &dyn Connection,
    ) -> anyhow::Result<()> {
        let HttpsCommand::Set(args) = command else {
            return self.show(api::GetHttps, table).await;
        };
        let files = args.files()?;
        let pair = TlsPair::read(&files)?;
        warn_of_missing_chain(&pair, &files.cert);
        // The server will present the new certificate, which may have another issuer.
        let endpoint = connection.endpoint(Some(&files.cert))?;
        ensure!(
            endpoint.to_string().starts_with("https:"),
            "{endpoint} has no HTTPS, so the key was not sent. Turn HTTPS on with [tls], or with `holdfast cluster init --https`"
        );
        self.client.endpoint = endpoint;
        let new = NewCertificate {
            secret_pem: pair.pem().to_owned(),
            drop_names: args.drop_names,
        };
        self.fetch(api::SetHttpsCertificate.with(&new)).await?;
        if !self.json {
            super::out("Saved the certificate. Waiting until all running servers have it.\n")?;
        }
        self.wait_for_certificate(&pair.fingerprint).await
    }

    async fn wait_for_certificate(&self, fingerprint: &str) -> anyhow::Result<()> {
        let lacks_certificate =
            |it: &HttpsServerView| it.fingerprint.as_deref() != Some(fingerprint);
        let is_pending = |it: &HttpsServerView| lacks_certificate(it) && it.fingerprint.is_some();
        let deadline = Instant::now() + TIMEOUT;
        let view = loop {
            match self.fetch(api::GetHttps).await {
                Ok(view) if !view.servers.is_empty() && !view.servers.iter().any(is_pending) => {
                    break view;
                }
                last if Instant::now() > deadline => break last?,
                _ => tokio::time::sleep(Duration::from_secs(1)).await,
            }
        };
        self.print_value(&view, table)?;
        if view.servers.is_empty() || view.servers.iter().any(lacks_certificate) {
            bail!("not all servers have the new certificate: see `holdfast admin status`");
        }
        Ok(())
    }
}

/// Warns if the file has no intermediate certificates. This is not an error, because a private root
/// may have signed the certificate directly.
pub fn warn_of_missing_chain(pair: &TlsPair, file: &Path) {
    if pair.lacks_issuer {
        eprintln!(
            "warning: {} has no intermediate certificates, so clients refuse it unless they trust its issuer directly. \
             For a public certificate, repeat the command with its fullchain.pem",
            file.display()
        );
    }
}

fn table(view: &HttpsView) -> String {
    let rows = view.servers.iter().map(|it| {
        let certificate = match &it.fingerprint {
            Some(fingerprint) => format!("{fingerprint:.16}"),
            None if it.address.starts_with("https:") => "unknown".to_owned(),
            None => "plain HTTP".to_owned(),
        };
        let expires = it.expires_ms.map(dates::minute).unwrap_or_default();
        vec![
            it.address.clone(),
            certificate,
            expires,
            it.names.join(", "),
        ]
    });
    let mut table = headed(&["SERVER", "SHA-256", "EXPIRES", "NAMES"]);
    table.add_rows(rows);
    table.trim_fmt() + "\n"
}

/// How long to wait for all servers to load a new certificate. That takes two heartbeats, and a
/// machine that has just failed counts as running for 20 s.
const TIMEOUT: Duration = Duration::from_secs(60);
