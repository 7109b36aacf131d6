//! The options that `webhook create` and `webhook update` share.

use std::path::Path;

use anyhow::{Context as _, ensure};
use clap::Args;
use holdfast_admin_api::webhooks::{CreateWebhook, EventFormat, SaslMechanism, WebhookOptions};
use holdfast_runtime::read_pem;

use crate::first_line;

#[derive(Debug, Args)]
pub(super) struct WebhookSettings {
    /// A file whose first line is the token, or the password of --user; `-` is standard input.
    #[arg(long, value_name = "FILE")]
    auth_token_file: Option<String>,
    /// The user at a broker.
    #[arg(long, value_name = "USER")]
    user: Option<String>,
    /// How the user signs in at Kafka: plain (the default), scram-sha-256 or scram-sha-512.
    #[arg(long, value_name = "MECHANISM", value_parser = SaslMechanism::parse)]
    sasl: Option<SaslMechanism>,
    /// Connect to a broker with TLS. --remote-ca-file and --client-cert-file imply it.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    tls: Option<bool>,
    /// Trust only the authorities in this PEM file, instead of the machine's.
    #[arg(long, value_name = "FILE")]
    remote_ca_file: Option<String>,
    /// Present the client certificate in this PEM file.
    #[arg(long, value_name = "FILE")]
    client_cert_file: Option<String>,
    /// The private key of that certificate.
    #[arg(long, value_name = "FILE")]
    client_key_file: Option<String>,
    /// The format of the events: aws (the default) or minio.
    #[arg(long, value_name = "FORMAT", value_parser = EventFormat::parse)]
    format: Option<EventFormat>,
    /// Allow an address in a private network.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    allow_private: Option<bool>,
    /// Allow a loopback address.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    allow_loopback: Option<bool>,
    /// Allow a link-local address, which includes a cloud's metadata service.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    allow_link_local: Option<bool>,
}

impl WebhookSettings {
    /// Sets the options that were given, and reads their files.
    pub(super) fn apply_to(self, webhook: &mut CreateWebhook) -> anyhow::Result<()> {
        let pem =
            |file: &Path| read_pem(file).with_context(|| format!("can't read {}", file.display()));
        webhook.token = read(self.auth_token_file, first_line)?;
        webhook.client_secret_key = read(self.client_key_file, pem)?;
        let options = &mut webhook.options;
        for (stored, given) in [
            (&mut options.user, self.user),
            (&mut options.ca_pem, read(self.remote_ca_file, pem)?),
            (
                &mut options.client_cert_pem,
                read(self.client_cert_file, pem)?,
            ),
        ] {
            *stored = given.or(stored.take()).filter(|it| !it.is_empty());
        }
        options.sasl = self.sasl.unwrap_or(options.sasl);
        options.tls = self.tls.unwrap_or(options.tls);
        options.format = self.format.unwrap_or(options.format);
        webhook.allow_private = self.allow_private.unwrap_or(webhook.allow_private);
        webhook.allow_loopback = self.allow_loopback.unwrap_or(webhook.allow_loopback);
        webhook.allow_link_local = self.allow_link_local.unwrap_or(webhook.allow_link_local);
        Ok(())
    }
}

/// Reads the file of an option. An empty name gives an empty text, which removes the setting.
fn read(
    file: Option<String>,
    read: impl Fn(&Path) -> anyhow::Result<String>,
) -> anyhow::Result<Option<String>> {
    let Some(name) = file.as_deref().filter(|it| !it.is_empty()) else {
        return Ok(file);
    };
    let text = read(Path::new(name))?.trim().to_owned();
    ensure!(
        !text.is_empty(),
        "{name} is empty, or begins with an empty line"
    );
    Ok(Some(text))
}

/// Returns the options that differ from their defaults, by their keys in a cluster file.
pub(crate) fn option_values(options: &WebhookOptions) -> Vec<(&'static str, &str)> {
    let all = [
        (
            "format",
            (options.format != EventFormat::Aws).then_some(options.format.text()),
        ),
        ("tls", options.tls.then_some("yes")),
        ("user", options.user.as_deref()),
        (
            "sasl",
            (options.sasl != SaslMechanism::Plain).then_some(options.sasl.text()),
        ),
        ("ca", options.ca_pem.as_deref()),
        ("client_cert", options.client_cert_pem.as_deref()),
    ];
    let set = all
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?)));
    set.collect()
}
