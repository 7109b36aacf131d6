//! `holdfast admin verify`: verifies a running store.

pub mod show;

use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use clap::Args;
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::maintenance::verification::{BeginVerify, VerifyState, VerifyView};
use holdfast_model::verification::{Depth, Report};

use self::show::position;
use crate::Admin;
use crate::text::progress::{Progress, REDRAW_EVERY};

/// Options of `admin verify`.
#[derive(Debug, Default, Args)]
pub struct AdminVerifyArgs {
    #[command(flatten)]
    pub(crate) depth: DepthArgs,
    /// Do not start a verification: wait for the running one, or show the last report.
    #[arg(long, conflicts_with_all = ["quick", "deep", "stop"])]
    pub(crate) last: bool,
    /// Stop the running verification.
    #[arg(long, conflicts_with_all = ["quick", "deep"])]
    pub(crate) stop: bool,
}

/// How long the verifying process may be unreachable.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(60);

impl Admin {
    pub(crate) async fn verify(&self, args: &AdminVerifyArgs) -> anyhow::Result<()> {
        if args.stop {
            let view = self.fetch(api::StopVerification).await?;
            return match view.state {
                VerifyState::Running | VerifyState::Stopped => crate::out("stopped\n"),
                _ => crate::out("no verification is running\n"),
            };
        }
        let mut view = if args.last {
            self.fetch(api::GetVerification).await?
        } else {
            let depth = args.depth.depth();
            self.fetch(api::StartVerification.with(&BeginVerify { depth }))
                .await?
        };
        let progress = Progress::start(self.json, "verifying");
        while view.state == VerifyState::Running {
            let done = (view.done, view.total, view.is_total_estimated);
            let found = (view.broken, view.degraded);
            progress.set(position(&view.phase, done, found));
            view = self.poll_verification().await?;
        }
        progress.stop();
        match (view.state, view.report) {
            (VerifyState::Ended, Some(report)) => {
                let report: Report = serde_json::from_value(report).context(
                    "can't parse the server's report: does the server run a different version?",
                )?;
                tell(&report, self.json)
            }
            (VerifyState::Failed, _) => bail!("{}", view.error.unwrap_or_default()),
            (VerifyState::Never, _) => bail!("no verification has run since the server started"),
            _ => bail!("the verification was stopped"),
        }
    }

    /// Waits briefly and fetches the verification's state. Failed requests are retried, because the
    /// verifying process is busy and may miss a few.
    async fn poll_verification(&self) -> anyhow::Result<VerifyView> {
        let started = Instant::now();
        loop {
            tokio::time::sleep(REDRAW_EVERY).await;
            match self.fetch(api::GetVerification).await {
                Err(_) if started.elapsed() < UNREACHABLE_TIMEOUT => {}
                response => return response,
            }
        }
    }
}

/// The depth of a verification. By default it checks all metadata rows and every fragment's header.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct DepthArgs {
    /// Check only the metadata rows and that each fragment exists.
    #[arg(long, conflicts_with = "deep")]
    pub(crate) quick: bool,
    /// Also read all data: check every block of every fragment, and every object's hash.
    #[arg(long)]
    pub(crate) deep: bool,
}

impl DepthArgs {
    pub const fn depth(self) -> Depth {
        match (self.quick, self.deep) {
            (true, _) => Depth::Quick,
            (_, true) => Depth::Deep,
            _ => Depth::Headers,
        }
    }
}

/// Prints the report, and fails if it lists broken items.
pub fn tell(report: &Report, json: bool) -> anyhow::Result<()> {
    if json {
        crate::out(&format!("{}\n", serde_json::to_string(report)?))?;
    } else {
        crate::out(&show::report(report))?;
    }
    match report.broken.total() {
        0 => Ok(()),
        1 => bail!("verification found 1 broken item"),
        broken => bail!("verification found {broken} broken items"),
    }
}
