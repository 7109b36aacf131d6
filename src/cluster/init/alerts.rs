//! `cluster init --alert-webhook`, which sets the URL that problems are posted to. The URL is a
//! secret, so it goes into the environment file and not into `plan.toml`.

use std::path::Path;

use anyhow::{Context as _, ensure};
use holdfast_net::HttpUrl;

use super::secrets::{ENVIRONMENT, Secrets, read_existing};
use crate::admin::certs::folder::{PRIVATE, write_if_changed};
use crate::config::ALERTS_WEBHOOK;

/// Returns the line for the environment file, which is empty if the webhook is to be removed.
pub(super) fn line(url: &str) -> anyhow::Result<String> {
    let url = url.trim();
    if url == "none" {
        return Ok(String::new());
    }
    HttpUrl::parse(url).context("--alert-webhook needs a URL, or `none`")?;
    ensure!(
        !url.contains('\''),
        "--alert-webhook: write a quote in the URL as %27"
    );
    Ok(format!("{ALERTS_WEBHOOK}='{url}'\n"))
}

pub(super) fn write(out: &Path, line: &str, secrets: &mut Secrets) -> anyhow::Result<()> {
    let replaced = |text: &str| {
        let others = text
            .lines()
            .filter(|it| !it.trim_start().starts_with(ALERTS_WEBHOOK));
        others
            .flat_map(|it| [it, "\n"])
            .chain([line])
            .collect::<String>()
    };
    secrets.environment = replaced(&secrets.environment);
    let file = out.join(ENVIRONMENT);
    write_if_changed(&file, &replaced(&read_existing(&file)?), PRIVATE)
}
