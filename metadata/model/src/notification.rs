//! The key filters of notification rules, and the options of webhooks.

use serde::{Deserialize, Serialize};

/// Decodes a rule's prefix or suffix. AWS requires filters to be URL-encoded, with `+` for a space.
/// A `%` without two hexadecimal digits is left unchanged.
pub fn decode_filter(filter: &str) -> Vec<u8> {
    percent_encoding::percent_decode_str(&filter.replace('+', " ")).collect()
}

/// A webhook's format, TLS settings and sign-in. It holds no secret.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct WebhookOptions {
    /// The format of its events.
    pub format: EventFormat,
    /// Whether a broker is reached over TLS. Either certificate implies it.
    pub tls: bool,
    /// The authorities of the server's certificate, instead of the machine's.
    pub ca_pem: Option<String>,
    /// The certificate that Holdfast presents, with its chain.
    pub client_cert_pem: Option<String>,
    /// The user at a broker. The webhook's token is the password.
    pub user: Option<String>,
    /// How that user signs in at Kafka.
    pub sasl: SaslMechanism,
}

impl WebhookOptions {
    /// Whether no option is set.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Whether it has an authority or a client certificate.
    pub const fn has_certificate(&self) -> bool {
        self.ca_pem.is_some() || self.client_cert_pem.is_some()
    }
}

/// The format of an event's record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EventFormat {
    /// As AWS sends it.
    #[default]
    Aws,
    /// As MinIO sends it.
    Minio,
}

impl EventFormat {
    /// Returns its name in options and files.
    pub const fn text(self) -> &'static str {
        match self {
            Self::Aws => "aws",
            Self::Minio => "minio",
        }
    }

    /// The inverse of [`Self::text`].
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let found = [Self::Aws, Self::Minio]
            .into_iter()
            .find(|it| it.text() == text);
        found.ok_or("write aws or minio")
    }
}

/// A way to sign in at Kafka with a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum SaslMechanism {
    /// PLAIN.
    #[default]
    #[serde(rename = "plain")]
    Plain,
    /// SCRAM-SHA-256.
    #[serde(rename = "scram-sha-256")]
    ScramSha256,
    /// SCRAM-SHA-512.
    #[serde(rename = "scram-sha-512")]
    ScramSha512,
}

impl SaslMechanism {
    /// Returns its name in options and files.
    pub const fn text(self) -> &'static str {
        match self {
            Self::Plain => "plain",
            Self::ScramSha256 => "scram-sha-256",
            Self::ScramSha512 => "scram-sha-512",
        }
    }

    /// The inverse of [`Self::text`], in any case.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let mut all = [Self::Plain, Self::ScramSha256, Self::ScramSha512].into_iter();
        let found = all.find(|it| it.text().eq_ignore_ascii_case(text));
        found.ok_or("write plain, scram-sha-256 or scram-sha-512")
    }
}
