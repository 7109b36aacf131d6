//! Turns MinIO's variables `MINIO_NOTIFY_{WEBHOOK,KAFKA,NATS}_*` into webhooks in MinIO's format.
//!
//! A variable's name ends with its target's id, or has none for the id `_`. A target that can't be
//! translated becomes a finding, and does not stop the server.

use std::path::Path;

use anyhow::{Context as _, anyhow, ensure};
use holdfast_admin::Admin;
use holdfast_admin_api::findings::{Code, Finding, Severity};
use holdfast_admin_api::webhooks::{CreateWebhook, EventFormat, SaslMechanism};
use holdfast_identity::minio_habits::switch;
use holdfast_net::Trust;
use holdfast_runtime::read_pem;
use holdfast_s3::op::TargetArn;

use super::directory::authorities;
use super::variables::Variables;

/// A target of MinIO: its webhook's name, and the webhook or the reason why there is none.
pub(super) type EventTarget = (String, anyhow::Result<CreateWebhook>);

/// Returns the enabled targets, and removes the variables that they use. From now on, webhooks also
/// trust MinIO's folder `CAs`, which is its only way to name the authority of Kafka or of a webhook.
pub(super) fn take(variables: &mut Variables, certs_flag: Option<&Path>) -> Vec<EventTarget> {
    Trust::add_client_authorities(authorities(certs_flag, variables).unwrap_or_default());
    let mut targets = Vec::new();
    for name in variables.names() {
        let parts = name.strip_prefix("MINIO_NOTIFY_");
        let Some((kind @ ("WEBHOOK" | "KAFKA" | "NATS"), suffix)) =
            parts.and_then(|it| it.split_once("_ENABLE"))
        else {
            continue;
        };
        let id = suffix.strip_prefix('_').unwrap_or("_");
        let name = TargetArn::minio_webhook(id, &kind.to_ascii_lowercase());
        let mut settings = Settings {
            variables: &mut *variables,
            kind,
            suffix,
        };
        if settings.is_on("ENABLE") {
            targets.push((name.clone(), settings.webhook(name)));
        }
    }
    targets
}

/// Creates or changes the webhooks, and returns a finding for each that fails.
pub(super) async fn apply(admin: &Admin, targets: Vec<EventTarget>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (name, webhook) in targets {
        let result = match webhook {
            Ok(webhook) => admin.put_minio_target(webhook).await,
            Err(error) => Err(format!("{error:#}")),
        };
        findings.extend(result.err().map(|cause| {
            Finding::new(
                Severity::Warning,
                Code::MinioSettingIgnored,
                format!("the variables of MinIO's event target {name} are ignored: {cause}"),
                "Events are not sent as these variables say.",
                "Correct that, and restart the server.",
            )
        }));
    }
    findings
}

/// The variables of one target.
struct Settings<'a> {
    variables: &'a mut Variables,
    kind: &'a str,
    suffix: &'a str,
}

impl Settings<'_> {
    fn webhook(&mut self, name: String) -> anyhow::Result<CreateWebhook> {
        let mut webhook = CreateWebhook {
            name,
            allow_private: true,
            allow_loopback: true,
            ..CreateWebhook::default()
        };
        let options = &mut webhook.options;
        options.format = EventFormat::Minio;
        let (mut token, mut client) = (None, ["CLIENT_CERT", "CLIENT_KEY"]);
        match self.kind {
            "WEBHOOK" => {
                webhook.url = self.required("ENDPOINT")?;
                token = self.take("AUTH_TOKEN");
            }
            "KAFKA" => {
                let (servers, topic) = (self.required("BROKERS")?, self.required("TOPIC")?);
                webhook.url = format!("kafka://{servers}/{topic}");
                options.tls = self.is_on("TLS");
                client = ["CLIENT_TLS_CERT", "CLIENT_TLS_KEY"];
                if self.is_on("SASL") {
                    options.user = self.take("SASL_USERNAME");
                    token = self.take("SASL_PASSWORD");
                    options.sasl = match self.take("SASL_MECHANISM").as_deref() {
                        None => SaslMechanism::Plain,
                        Some("sha256") => SaslMechanism::ScramSha256,
                        Some("sha512") => SaslMechanism::ScramSha512,
                        Some(other) => SaslMechanism::parse(other).map_err(|advice| {
                            anyhow!("{}: {advice}", self.variable("SASL_MECHANISM"))
                        })?,
                    };
                }
            }
            _ => {
                ensure!(
                    self.is_on("JETSTREAM"),
                    "events need JetStream: create a stream for the subject, and set {}=on",
                    self.variable("JETSTREAM")
                );
                ensure!(
                    self.take("USER_CREDENTIALS").is_none(),
                    "credentials files are not supported: use a password, a token or a certificate"
                );
                let (servers, subject) = (self.required("ADDRESS")?, self.required("SUBJECT")?);
                webhook.url = format!("nats://{servers}/{subject}");
                options.tls = self.is_on("TLS");
                options.ca_pem = self.file("CERT_AUTHORITY")?;
                options.user = self.take("USERNAME");
                token = self.take("PASSWORD").or(self.take("TOKEN"));
            }
        }
        options.client_cert_pem = self.file(client[0])?;
        // An empty secret removes the one of an earlier start.
        webhook.client_secret_key = Some(self.file(client[1])?.unwrap_or_default());
        webhook.token = Some(token.unwrap_or_default());
        Ok(webhook)
    }

    fn variable(&self, key: &str) -> String {
        format!("MINIO_NOTIFY_{}_{key}{}", self.kind, self.suffix)
    }

    fn take(&mut self, key: &str) -> Option<String> {
        let name = self.variable(key);
        let value = self.variables.get(&name)?;
        self.variables.remove(&[&name]);
        Some(value.trim().to_owned()).filter(|it| !it.is_empty())
    }

    fn is_on(&mut self, key: &str) -> bool {
        // A misspelt value counts as on, so that it never turns TLS off.
        self.take(key).is_some_and(|it| switch(&it) != Some(false))
    }

    fn required(&mut self, key: &str) -> anyhow::Result<String> {
        let value = self.take(key);
        value.with_context(|| format!("{} is not set", self.variable(key)))
    }

    fn file(&mut self, key: &str) -> anyhow::Result<Option<String>> {
        let path = self.take(key);
        let text = path.as_ref().map(read_pem).transpose();
        text.with_context(|| format!("can't read the file in {}", self.variable(key)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_id_can_name_a_target_of_each_kind() {
        let all = "WEBHOOK_ENABLE=on WEBHOOK_ENDPOINT=http://h/ WEBHOOK_QUEUE_DIR=/q WEBHOOK_ENABLE_a=off \
            KAFKA_ENABLE_a=on KAFKA_BROKERS_a=k1,k2:1 KAFKA_TOPIC_a=t KAFKA_TLS_a=on KAFKA_SASL_a=on \
            KAFKA_SASL_USERNAME_a=u KAFKA_SASL_PASSWORD_a=p KAFKA_SASL_MECHANISM_a=sha512 NATS_ENABLE_a=on";
        let pairs = all.split_whitespace().filter_map(|it| it.split_once('='));
        let pairs = pairs.map(|(name, value)| (format!("MINIO_NOTIFY_{name}"), value.to_owned()));
        let mut variables = Variables::new(pairs);
        let targets = take(&mut variables, None);
        assert_eq!(variables.names(), ["MINIO_NOTIFY_WEBHOOK_QUEUE_DIR"]);
        let names = Vec::from_iter(targets.iter().map(|it| it.0.as_str()));
        assert_eq!(names, ["a.kafka", "a.nats", "_"]);
        let kafka = targets[0].1.as_ref().unwrap();
        assert_eq!(
            (&*kafka.url, kafka.token.as_deref()),
            ("kafka://k1,k2:1/t", Some("p"))
        );
        assert!(kafka.options.tls && kafka.options.sasl == SaslMechanism::ScramSha512);
        let refusal = targets[1].1.as_ref().err().unwrap().to_string();
        assert!(
            refusal.contains("MINIO_NOTIFY_NATS_JETSTREAM_a=on"),
            "{refusal}"
        );
    }
}
