//! `holdfast admin status`: gets the status, or a partial one when the database or the workers are down.
//!
//! A signature can't be checked without the database, and a gateway needs a worker for the full
//! status. If the database or the workers are down, `/readyz?findings` still works for a client on
//! the same machine.
//!
//! A *finding* is one problem that `holdfast admin status` reports, with its cause, its risk and
//! the next step. The *verdict* sums them up as healthy, warning or critical.

mod report;

use std::time::{Duration, Instant};

use anyhow::bail;
use clap::Args;
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::findings::{Code, Finding, Severity, Verdict};
use holdfast_admin_api::status::StatusView;
use holdfast_admin_api::status::probes::STARTING;
use serde::Serialize;
use tokio::time::{sleep, timeout};

use super::Admin;
use super::client::{ApiResponse, Client, Connection};
use crate::text::progress::Progress;

/// Time after which the status counts as slow. It normally arrives sooner, even if one database
/// server hangs.
const SLOW_AFTER: Duration = Duration::from_secs(4);
/// Timeout for the findings. A server needs about 3 s for them if the database hangs.
const FINDINGS_TIMEOUT: Duration = Duration::from_secs(6);

/// How long to wait for a starting server. A server reports that state for only 20 s, so this limit
/// matters if it keeps restarting.
const START_TIMEOUT: Duration = Duration::from_secs(30);
const START_POLL: Duration = Duration::from_millis(500);

const EXIT_WARNING: i32 = 3;
const EXIT_CRITICAL: i32 = 4;

#[derive(Debug, Args)]
pub struct StatusArgs {
    /// Report the verdict in the exit code: 0 healthy, 3 warning, 4 critical.
    #[arg(long)]
    check: bool,
}

/// The output when the full status is unavailable.
#[derive(Debug, Serialize)]
struct PartialStatus {
    verdict: Verdict,
    findings: Vec<Finding>,
}

impl Admin {
    pub(super) async fn status(
        &self,
        args: &StatusArgs,
        connection: &dyn Connection,
    ) -> anyhow::Result<()> {
        let unsigned = Client::new(connection, None)?;
        // With `--json` and without `--check`, programs expect the full status. So keep waiting
        // during a database failover, as any other command does.
        let may_stop_early = args.check || !self.json;
        let response = tokio::select! {
            response = self.status_after_start() => response,
            findings = database_outage(&unsigned), if may_stop_early => {
                return self.partial_status(args, findings, "it did not arrive in time");
            }
        };
        let response = match response {
            Ok(response) => response,
            // The request failed, perhaps because the server waited too long for its database. The
            // server may still be able to report its findings.
            Err(error) => match fetch_findings_unsigned(&unsigned).await {
                None => return Err(error),
                findings => return self.partial_status(args, findings, &error.to_string()),
            },
        };
        if !response.may_be_fault_of_server() {
            return self.full_status(args, &response.error_for_status()?);
        }
        let is_refused = response.is_forbidden();
        let error = response.error_for_status().err().map(|it| it.to_string());
        let error = error.unwrap_or_default();
        let findings = fetch_findings_unsigned(&unsigned).await;
        // The request was refused because the two clocks differ. If the server reports no clock
        // skew of its own, this machine's clock is wrong.
        if is_refused
            && !findings
                .iter()
                .flatten()
                .any(|it| it.code == Code::ClockSkewed)
        {
            bail!(error);
        }
        self.partial_status(args, findings, &error)
    }

    /// Fetches the status. Waits while the server is starting, such as after an upgrade, because it
    /// has no verdict yet.
    async fn status_after_start(&self) -> anyhow::Result<ApiResponse<StatusView>> {
        let (started, mut progress) = (Instant::now(), None);
        loop {
            let response = self.client.send(api::GetStatus::new()).await?;
            let is_starting = response.is_unavailable() && response.text().contains(STARTING);
            if !is_starting || started.elapsed() > START_TIMEOUT {
                return Ok(response);
            }
            progress.get_or_insert_with(|| Progress::start(self.json, "the server is starting"));
            sleep(START_POLL).await;
        }
    }

    fn full_status(
        &self,
        args: &StatusArgs,
        response: &ApiResponse<StatusView>,
    ) -> anyhow::Result<()> {
        self.print(response, report::status)?;
        if !args.check {
            return Ok(());
        }
        exit_with(response.json()?.verdict)
    }

    fn partial_status(
        &self,
        args: &StatusArgs,
        findings: Option<Vec<Finding>>,
        error: &str,
    ) -> anyhow::Result<()> {
        let findings = with_status_failure(findings, error);
        let verdict = Verdict::of(&findings);
        self.print_value(&PartialStatus { verdict, findings }, |status| {
            report::findings(verdict, &status.findings)
        })?;
        if args.check {
            return exit_with(verdict);
        }
        bail!("no full status: {error}")
    }
}

/// Completes if the status is slow and the server's findings show that it can't use its database,
/// and returns those findings. If the server shares no findings, completes with `None` after a
/// longer wait.
async fn database_outage(unsigned: &Client) -> Option<Vec<Finding>> {
    let is_outage = |finding: &Finding| match finding.code {
        Code::NoDatabaseLeader
        | Code::NoDatabaseStandby
        | Code::MetadataUnavailable
        | Code::DatabaseEmpty
        | Code::ReadsFailing => true,
        Code::DatabaseLocked | Code::DatabaseConnectionFailed => {
            finding.severity == Severity::Critical
        }
        _ => false,
    };
    sleep(SLOW_AFTER).await;
    let Some(mut findings) = fetch_findings_unsigned(unsigned).await else {
        // The server gives no findings to a client on another machine. Without them an outage can't
        // be confirmed, so give up on the status after a longer wait.
        sleep(4 * SLOW_AFTER).await;
        return None;
    };
    // Keep polling, because a database lock is reported only after a few seconds.
    while !findings.iter().any(is_outage) {
        sleep(SLOW_AFTER).await;
        findings = fetch_findings_unsigned(unsigned).await.unwrap_or_default();
    }
    Some(findings)
}

async fn fetch_findings_unsigned(unsigned: &Client) -> Option<Vec<Finding>> {
    let request = api::GetReadiness::new().findings(Some("")).request();
    let response = timeout(FINDINGS_TIMEOUT, unsigned.send(request)).await;
    response.ok()?.ok()?.json().ok()?.findings
}

/// Adds a finding for the failed status request, unless a critical finding explains the failure.
fn with_status_failure(findings: Option<Vec<Finding>>, error: &str) -> Vec<Finding> {
    let next_step = match findings {
        Some(_) => {
            "Run `holdfast admin status` again. If this persists, read the logs of the workers."
        }
        None => {
            "Check that PostgreSQL has a leader and that a worker runs. A running gateway or worker gives \
             more detail to a client on its own machine, or in its `[admin] metrics_networks`."
        }
    };
    let mut findings = findings.unwrap_or_default();
    if Verdict::of(&findings) != Verdict::Critical {
        let finding = Finding::new(
            Severity::Critical,
            Code::StatusIncomplete,
            format!("the server gave no status: {error}"),
            "Admin commands fail. S3 requests fail too if the database is the cause.",
            next_step,
        );
        findings.insert(0, finding);
    }
    findings
}

fn exit_with(verdict: Verdict) -> anyhow::Result<()> {
    match verdict {
        Verdict::Healthy => Ok(()),
        Verdict::Warning => std::process::exit(EXIT_WARNING),
        Verdict::Critical => std::process::exit(EXIT_CRITICAL),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_status_request_always_yields_a_critical_finding() {
        let finding = |severity, code| Finding::new(severity, code, "", "", "");
        let codes = |findings| {
            let all = with_status_failure(findings, "no worker").into_iter();
            all.map(|it| it.code).collect::<Vec<_>>()
        };
        assert_eq!(codes(None), [Code::StatusIncomplete]);
        let warning = finding(Severity::Warning, Code::ZoneOffline);
        assert_eq!(
            codes(Some(vec![warning])),
            [Code::StatusIncomplete, Code::ZoneOffline]
        );
        let cause = finding(Severity::Critical, Code::NoWorker);
        assert_eq!(codes(Some(vec![cause])), [Code::NoWorker]);
    }
}
