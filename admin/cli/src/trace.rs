//! `holdfast admin trace`: the requests of all gateways and workers, as they happen.

use std::time::Duration;

use clap::Args;
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_model::audit::AuditEvent;

use super::snapshots::text::printable;
use super::{Admin, out_while_read};

const POLL_EVERY: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
pub struct TraceArgs {
    /// Only requests for this bucket.
    #[arg(long, value_name = "BUCKET")]
    bucket: Option<String>,
    /// Only requests for objects whose keys begin with this.
    #[arg(long, value_name = "PREFIX")]
    key: Option<String>,
    /// Only requests with this access key, or with sessions that were obtained with it.
    #[arg(long, value_name = "ID")]
    access_key: Option<String>,
    /// Only responses with these statuses, such as 403 or 4xx,5xx.
    #[arg(long, value_name = "STATUS")]
    status: Option<String>,
}

impl Admin {
    /// Prints requests until the command is interrupted. Notices go to standard error.
    pub(super) async fn trace(&self, args: TraceArgs) -> anyhow::Result<()> {
        let bucket = args
            .bucket
            .as_deref()
            .map(|it| it.trim_start_matches("s3://").trim_end_matches('/'));
        if bucket.is_some_and(|it| it.contains('/')) {
            anyhow::bail!("--bucket takes only a bucket's name: give the prefix with --key");
        }
        let mut trace = api::TraceRequests::new()
            .bucket(bucket)
            .key(args.key)
            .access_key(args.access_key)
            .status(args.status);
        let mut page = self.fetch(trace.request()).await?;
        eprintln!(
            "Tracing the requests of {} process(es). Press Ctrl-C to stop.",
            page.sources.len()
        );
        let mut missing = 0;
        loop {
            if page.missing_processes != missing {
                missing = page.missing_processes;
                eprintln!("{missing} running process(es) did not respond.");
            }
            if page.missed > 0 {
                eprintln!(
                    "{} requests were skipped: they arrived faster than they could be fetched.",
                    page.missed
                );
            }
            let mut text = String::new();
            for event in &page.events {
                text += &if self.json {
                    serde_json::to_string(event)?
                } else {
                    line(event)
                };
                text.push('\n');
            }
            if !out_while_read(&text)? {
                return Ok(());
            }
            if !page.has_more {
                tokio::time::sleep(POLL_EVERY).await;
            }
            trace.cursor = Some(page.cursor);
            page = self.poll_view(|| trace.request()).await?;
        }
    }
}

/// Formats one request. The resource comes last, because it may contain spaces.
pub(super) fn line(event: &AuditEvent) -> String {
    let or_dash = |it: Option<String>| it.unwrap_or_else(|| "-".to_owned());
    let operation = if event.operation.is_empty() {
        &event.method
    } else {
        &event.operation
    };
    let resource = match (&event.bucket, &event.key) {
        (Some(bucket), Some(key)) => format!("{bucket}/{key}"),
        (Some(bucket), None) => bucket.clone(),
        (None, _) => event.path.clone(),
    };
    let error = event
        .error
        .as_ref()
        .map(|it| format!(" {it}"))
        .unwrap_or_default();
    printable(&format!(
        "{} {} {}{error} {:.1}ms {} {} {operation} {resource}",
        event.time,
        event.request_id,
        or_dash(event.status.map(|it| it.to_string())),
        event.elapsed_ms.unwrap_or_default(),
        or_dash(event.client.map(|it| it.to_string())),
        sender(event),
    ))
}

/// Returns the sender, such as `user/ann`, or `-` if the request was not authenticated.
fn sender(event: &AuditEvent) -> &str {
    if event.share.is_some() {
        return "share-link";
    }
    let principal = event.principal.as_ref();
    let arn = principal.and_then(|it| it.arn.as_deref()?.splitn(6, ':').last());
    arn.or(principal.and_then(|it| it.subject.as_deref()))
        .unwrap_or("-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_can_not_control_the_terminal() {
        let event = AuditEvent {
            bucket: Some("b".to_owned()),
            key: Some("a\n\u{1b}[2J".to_owned()),
            ..AuditEvent::default()
        };
        assert!(
            line(&event).ends_with(r"b/a\n\u{1b}[2J"),
            "{}",
            line(&event)
        );
    }
}
