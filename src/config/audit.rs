//! `[audit]`: where the audit log is written.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use holdfast_gateway::audit::{
    AuditTarget, AuditWriteError, BucketTarget, FileTarget, Strictness, WebhookTarget,
};
use holdfast_gateway::ops::Gateway;
use holdfast_net::{Allowance, HttpUrl, Poster, SystemNet};
use holdfast_runtime::read_text;
use holdfast_s3::name::BucketName;
use holdfast_types::Clock;
use http::HeaderValue;
use serde::Deserialize;

use super::edge::wire;
use super::{expand_home, path_if_set};

const WEBHOOK_DEADLINE: Duration = Duration::from_secs(10);
/// Maximum length of the prefix in an `s3://` target. It leaves room for the rest of a log object's
/// key.
const MAX_PREFIX_LEN: usize = 512;

/// `[audit]`. An empty string means unset.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct AuditConfig {
    /// A path, the URL of a webhook, or `s3://BUCKET/PREFIX`.
    target: String,
    /// Whether requests are rejected while the audit log can't be written.
    strict: bool,
    /// A file with the webhook's bearer token.
    token_file: PathBuf,
    /// The CA certificates for verifying the webhook.
    ca_file: PathBuf,
}

/// What `audit.target` names.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    File(PathBuf),
    Webhook(HttpUrl),
    /// A bucket, and a prefix that is empty or ends with `/`.
    Bucket(BucketName, String),
}

impl AuditConfig {
    /// Returns the destination, or `None` if there is no audit log. An error includes the setting's
    /// name.
    pub(crate) fn destination(&self) -> Result<Option<Destination>, (&'static str, String)> {
        let destination = parse(self.target.trim()).map_err(|reason| ("target", reason))?;
        if self.strict && destination.is_none() {
            return Err(("strict", "needs audit.target".to_owned()));
        }
        let mut files = [("token_file", &self.token_file), ("ca_file", &self.ca_file)].into_iter();
        match files.find(|it| path_if_set(it.1).is_some()) {
            Some((name, _)) if !matches!(destination, Some(Destination::Webhook(_))) => Err((
                name,
                "has no effect unless audit.target is a webhook's URL".to_owned(),
            )),
            _ => Ok(destination),
        }
    }

    /// Opens the target. A bucket is written through `gateway`.
    pub(crate) fn open(
        &self,
        gateway: &Gateway,
        clock: &Arc<dyn Clock>,
    ) -> anyhow::Result<Option<(Box<dyn AuditTarget>, Strictness)>> {
        let Ok(Some(destination)) = self.destination() else {
            return Ok(None);
        };
        let target: Box<dyn AuditTarget> = match destination {
            Destination::File(path) => {
                let opened = FileTarget::open(path.clone());
                Box::new(
                    opened
                        .with_context(|| format!("audit.target: can't write {}", path.display()))?,
                )
            }
            Destination::Webhook(url) => {
                // Read the files once now, so that an error in them fails the start.
                self.poster(url.clone())?;
                let config = self.clone();
                let open = move || {
                    let poster = config.poster(url.clone());
                    poster.map_err(|it| AuditWriteError::Credentials(format!("{it:#}")))
                };
                Box::new(WebhookTarget::new(open))
            }
            Destination::Bucket(bucket, prefix) => Box::new(BucketTarget {
                gateway: gateway.clone(),
                bucket,
                prefix,
                clock: Arc::clone(clock),
            }),
        };
        Ok(Some((
            target,
            if self.strict {
                Strictness::Strict
            } else {
                Strictness::BestEffort
            },
        )))
    }

    /// Reads the webhook's token and certificates.
    pub(crate) fn poster(&self, url: HttpUrl) -> anyhow::Result<Poster> {
        webhook_poster("audit", url, &self.token_file, &self.ca_file)
    }
}

/// Creates the client for a webhook that the operator configured in `section`. The webhook may be
/// on a private network.
pub(super) fn webhook_poster(
    section: &str,
    url: HttpUrl,
    token_file: &Path,
    ca_file: &Path,
) -> anyhow::Result<Poster> {
    let wire = wire(&url, ca_file).with_context(|| format!("{section}.ca_file"))?;
    let authorization = path_if_set(token_file)
        .map(|file| authorization(&file))
        .transpose();
    let authorization = authorization.with_context(|| format!("{section}.token_file"))?;
    let allowance = Allowance {
        private: true,
        loopback: true,
        link_local: false,
    };
    Ok(Poster::new(
        url,
        wire,
        allowance,
        authorization,
        Arc::new(SystemNet),
        WEBHOOK_DEADLINE,
    ))
}

fn parse(target: &str) -> Result<Option<Destination>, String> {
    let is_keyword_and_not_a_file = |words: &[&str]| {
        words.iter().any(|it| it.eq_ignore_ascii_case(target)) && !Path::new(target).exists()
    };
    if is_keyword_and_not_a_file(&["-", "stdout", "stderr", "console", "journald", "syslog"]) {
        return Err(format!(
            "`{target}` would be the name of a file: for the process's output, write /dev/stdout"
        ));
    }
    if is_keyword_and_not_a_file(&["none", "off", "false"]) {
        return Err(format!(
            "`{target}` would be the name of a file: for no audit log, leave the setting empty"
        ));
    }
    let Some((scheme, rest)) = target.split_once("://") else {
        return Ok((!target.is_empty()).then(|| Destination::File(expand_home(target.into()))));
    };
    Ok(Some(match scheme.to_ascii_lowercase().as_str() {
        "file" => Destination::File(rest.into()),
        "http" | "https" => {
            Destination::Webhook(HttpUrl::parse(target).map_err(|error| error.to_string())?)
        }
        "s3" => {
            let (name, prefix) = rest.split_once('/').unwrap_or((rest, ""));
            let bucket = BucketName::parse(name)
                .ok()
                .filter(|it| it.point().is_none());
            let bucket = bucket.ok_or_else(|| format!("`{name}` is not a valid bucket name"))?;
            if prefix.len() > MAX_PREFIX_LEN || prefix.contains(char::is_control) {
                return Err(format!(
                    "the prefix must be at most {MAX_PREFIX_LEN} bytes of printable text"
                ));
            }
            let slash = if prefix.is_empty() || prefix.ends_with('/') {
                ""
            } else {
                "/"
            };
            Destination::Bucket(bucket, format!("{prefix}{slash}"))
        }
        _ => return Err("give a file's path, a webhook's URL, or s3://BUCKET/PREFIX".to_owned()),
    }))
}

/// Reads the `Authorization` header from a token file. A token with a space includes its own
/// scheme, as in `Splunk TOKEN`.
fn authorization(file: &Path) -> anyhow::Result<HeaderValue> {
    let text = read_text(file).with_context(|| format!("can't read {}", file.display()))?;
    let token = text.trim();
    let scheme = if token.contains(' ') { "" } else { "Bearer " };
    match HeaderValue::from_bytes(format!("{scheme}{token}").as_bytes()) {
        Ok(value) if !token.is_empty() => Ok(value),
        _ => bail!("{} must hold the token, on one line", file.display()),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::config::Config;

    #[test]
    fn a_target_is_a_file_a_webhook_or_a_bucket() {
        let logs = |prefix: &str| {
            Ok(Some(Destination::Bucket(
                BucketName::parse("logs").unwrap(),
                prefix.to_owned(),
            )))
        };
        assert_eq!(parse("s3://logs"), logs(""));
        assert_eq!(parse("S3://logs/a/b"), logs("a/b/"));
        assert_eq!(
            parse("a.jsonl"),
            Ok(Some(Destination::File("a.jsonl".into())))
        );
        assert_matches!(
            parse("https://siem.example/in"),
            Ok(Some(Destination::Webhook(_)))
        );
    }

    #[test]
    fn errors_name_the_invalid_setting() {
        for (text, expected) in [
            ("strict = true", "audit.strict: needs audit.target"),
            ("target = 'syslog://x'", "audit.target: give a file's path"),
            ("target = 'stdout'", "write /dev/stdout"),
            ("target = 'off'", "leave the setting empty"),
            ("target = 's3://A'", "`A` is not a valid bucket name"),
            (
                "target = 'a'\ntoken_file = 't'",
                "audit.token_file: has no effect",
            ),
        ] {
            let message = Config::parse(&format!("[audit]\n{text}"))
                .unwrap_err()
                .to_string();
            assert!(message.contains(expected), "{message}");
        }
    }
}
