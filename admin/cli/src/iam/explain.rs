//! `holdfast admin iam explain`: shows why an S3 request would be allowed or denied, or why a past
//! request was.

use std::fmt::Write as _;
use std::net::IpAddr;

use anyhow::bail;
use clap::Args;
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::iam::explain::{ExplainRequest, ExplanationView};
use holdfast_identity::arn::S3_PREFIX;
use holdfast_model::audit::AuditEvent;

use crate::snapshots::text::printable;
use crate::{Admin, trace};

#[derive(Debug, Args)]
pub(super) struct ExplainArgs {
    /// Explain a past request, by the RequestId in its error.
    #[arg(long, value_name = "ID", conflicts_with_all = ["principal", "action", "version_id", "source_ip", "tls", "condition"])]
    request: Option<String>,
    /// The sender of the request: `anonymous`, a user, an access key, an account or a role. If a name is
    /// ambiguous, put `user:`, `key:`, `account:` or `role:` before it.
    #[arg(long = "as", value_name = "WHO", required_unless_present = "request")]
    principal: Option<String>,
    /// An S3 operation or action, such as GetObject or s3:ListBucket.
    #[arg(required_unless_present = "request")]
    action: Option<String>,
    /// s3://BUCKET or s3://BUCKET/KEY. For a listing, KEY is the prefix.
    resource: Option<String>,
    /// The version of the object.
    #[arg(long, value_name = "ID")]
    version_id: Option<String>,
    /// The request's source address [default: 127.0.0.1].
    #[arg(long, value_name = "ADDRESS")]
    source_ip: Option<IpAddr>,
    /// The request uses TLS.
    #[arg(long)]
    tls: bool,
    /// The value of any other condition key, such as aws:Referer=https://example.com/. May be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = condition)]
    condition: Vec<(String, String)>,
}

impl Admin {
    pub(super) async fn explain(
        &self,
        account: Option<&str>,
        args: ExplainArgs,
    ) -> anyhow::Result<()> {
        if let Some(id) = &args.request {
            return self.explain_past(id).await;
        }
        let mut conditions = args.condition;
        conditions.extend(
            args.source_ip
                .map(|it| ("aws:SourceIp".to_owned(), it.to_canonical().to_string())),
        );
        conditions.extend(
            args.tls
                .then(|| ("aws:SecureTransport".to_owned(), "true".to_owned())),
        );
        let (bucket, key) = bucket_and_key(args.resource.as_deref().unwrap_or_default());
        let body = ExplainRequest {
            principal: args.principal.unwrap_or_default(),
            action: args.action.unwrap_or_default(),
            bucket: bucket.map(str::to_owned),
            key: key.map(str::to_owned),
            version_id: args.version_id,
            conditions,
        };
        self.show(
            api::ExplainAccess::new().account(account).with(&body),
            explanation,
        )
        .await
    }

    async fn explain_past(&self, id: &str) -> anyhow::Result<()> {
        let found = self.fetch(api::FindAuditEvent::new(id)).await?;
        let Some(event) = found.event else {
            let missing = match found.missing_processes {
                0 => String::new(),
                count => format!(" {count} running process(es) did not respond."),
            };
            bail!(
                "request {id} was not found. A process keeps about 10,000 refusals until it restarts, and \
                 searches the last 256 MiB of its audit file.{missing} For an older request, search the audit log"
            );
        };
        self.print_value(&event, format_audit_event)
    }
}

/// Formats the decisions recorded for a past request, regardless of the current policies.
fn format_audit_event(event: &AuditEvent) -> String {
    let mut lines = Vec::from_iter(
        event
            .principal
            .as_ref()
            .and_then(|it| it.arn.as_ref())
            .map(|arn| format!("  sent by {arn}")),
    );
    if let Some(share) = &event.share {
        let owner = share.owner.arn.as_deref().unwrap_or_default();
        lines.push(format!("  sent through share link {} of {owner}", share.id));
    }
    lines.extend(
        event
            .access_key
            .iter()
            .map(|key| format!("  with access key {key}")),
    );
    for it in &event.decisions {
        lines.push(format!(
            "  {} on {}: {}",
            it.action,
            it.resource,
            decision_text(it.allowed)
        ));
        lines.push(format!("    {}", it.reason));
    }
    lines.extend(event.detail.iter().map(|detail| format!("  {detail}")));
    let lines: String = lines.iter().map(|line| printable(line) + "\n").collect();
    format!("{}\n{lines}", trace::line(event))
}

const fn decision_text(is_allowed: bool) -> &'static str {
    if is_allowed { "allowed" } else { "denied" }
}

/// Splits `s3://BUCKET/KEY`, an ARN or a bare `BUCKET/KEY` into bucket and key.
fn bucket_and_key(resource: &str) -> (Option<&str>, Option<&str>) {
    let path = resource
        .strip_prefix("s3://")
        .or_else(|| resource.strip_prefix(S3_PREFIX));
    let path = path.unwrap_or(resource);
    let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
    let [bucket, key] = [bucket, key].map(|part| Some(part).filter(|it| !it.is_empty()));
    (bucket, key)
}

fn condition(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if key.contains(':') => Ok((key.to_owned(), value.to_owned())),
        _ => Err("give a condition key and a value, such as s3:prefix=home/".to_owned()),
    }
}

fn explanation(view: &ExplanationView) -> String {
    let mut text = format!("{} for {}\n", decision_text(view.allowed), view.principal);
    for step in &view.steps {
        let (action, resource, outcome) =
            (&step.action, &step.resource, decision_text(step.allowed));
        let _ = writeln!(
            text,
            "  {action} on {resource}: {outcome}\n    {}",
            step.reason
        );
    }
    for warning in &view.warnings {
        let _ = writeln!(text, "warning: {}", printable(warning));
    }
    text
}
