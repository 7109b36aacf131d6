//! A gateway's *probes*: periodic test requests. They detect failures while there are no clients,
//! and requests that hang or never arrive. A *streak* is a run of failures.
//!
//! The probes test the steps of a request separately: the S3 listener, the database over the
//! clients' connections, and the drives. They use no bucket or object.

use std::time::{Duration, Instant};

use futures::future::join_all;
use holdfast_gateway::ops::{DataFault, DataProbe};
use holdfast_gateway::outcomes::{Fault, PROBE_HEADER, Tally};
use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_net::server::Proxies;
use holdfast_net::{HttpUrl, probe_listener};
use holdfast_s3::header::HOST_ID;
use holdfast_types::ClusterId;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::RequestHealth;

/// Timeout of a probe step. Overload alone does not reach it, because a gateway refuses requests
/// before they would wait this long.
const PROBE_TIMEOUT: Duration = Duration::from_secs(15);
/// Number of probes per round after a failure. A balancer may send only some connections to a
/// broken server, so single probes would mostly succeed and end the streak.
const PROBES_AFTER_FAILURE: usize = 16;
const DATA_NOT_WRITTEN: &str = "the drives can't be written";

/// Sends the probes of one gateway.
pub struct Prober {
    /// The tracker that receives the results.
    pub health: RequestHealth,
    /// The cluster that must respond.
    pub cluster: ClusterId,
    /// The gateway's id in the table of processes.
    pub gateway: Uuid,
    /// The metadata handle that client requests use.
    pub metadata: Metadata,
    /// The probe of the drives.
    pub data: DataProbe,
    /// The gateway's own S3 listener.
    pub listener: HttpUrl,
    /// The proxies that this listener trusts.
    pub proxies: Proxies,
    /// The address that the gateways of the region share.
    pub shared: Option<HttpUrl>,
}

impl Prober {
    /// Runs the probes. Never returns.
    #[boxed]
    pub async fn run(self) {
        tokio::join!(self.run_gateway_probes(), self.run_address_probes());
    }

    async fn run_gateway_probes(&self) {
        let window = self.health.window;
        let (mut last_drive_probe, mut is_failing) = (Instant::now(), false);
        loop {
            sleep(self.health.probe_interval()).await;
            let began = Instant::now();
            let (listener, read, write) = tokio::join!(
                run_probe_step(
                    "the S3 listener does not respond",
                    self.request(&self.listener, &self.proxies)
                ),
                run_probe_step("the metadata can't be read", self.metadata.probe_read()),
                run_probe_step(
                    "the metadata can't be written",
                    self.metadata.probe_write(self.gateway)
                ),
            );
            let (mut read, mut write) = (listener.clone().and(read), listener.and(write));
            // The drive probe costs syncs on several drives, so it runs rarely while nothing fails.
            if write.is_ok() && (is_failing || last_drive_probe.elapsed() >= window) {
                last_drive_probe = Instant::now();
                match timeout(PROBE_TIMEOUT, self.data.run()).await {
                    Ok(Ok(())) => {}
                    Ok(Err(DataFault::Read(cause))) => {
                        read = Err(Fault::new("the drives can't be read", &cause))
                    }
                    Ok(Err(DataFault::Write(cause))) => {
                        write = Err(Fault::new(DATA_NOT_WRITTEN, &cause))
                    }
                    Err(_) => write = Err(timed_out(DATA_NOT_WRITTEN)),
                }
            }
            let mut state = self.health.state.lock();
            state.reads.add_probe(read, began, window);
            state.writes.add_probe(write, began, window);
            is_failing = state.reads.probes.is_open() || state.writes.probes.is_open();
        }
    }

    async fn run_address_probes(&self) {
        let Some(url) = &self.shared else {
            return;
        };
        let mut count = 1;
        loop {
            sleep(self.health.probe_interval()).await;
            let (began, mut round) = (Instant::now(), Tally::default());
            for result in join_all((0..count).map(|_| self.probe_address(url))).await {
                round.add(result.into());
            }
            let mut state = self.health.state.lock();
            let streak = state.address.get_or_insert_default();
            streak.add(round, began..Instant::now(), self.health.window);
            count = if streak.is_open() {
                PROBES_AFTER_FAILURE
            } else {
                1
            };
        }
    }

    async fn probe_address(&self, url: &HttpUrl) -> Result<(), Fault> {
        run_probe_step(
            "no gateway responds",
            self.request(url, &Proxies::default()),
        )
        .await
        .map_err(|it| Fault::new(it.error, &format!("{}: {}", url.authority(), it.cause)))
    }

    /// Probes a listener. Any response from this cluster counts as success, even `SlowDown`.
    async fn request(&self, url: &HttpUrl, proxies: &Proxies) -> Result<(), String> {
        let response = probe_listener(url, proxies, PROBE_HEADER).await;
        let response = response.map_err(|it| it.to_string())?;
        let status = response.status();
        match response.headers().get(HOST_ID) {
            Some(id) if *id == self.cluster.to_string() => Ok(()),
            _ => Err(format!(
                "a server that is not of this cluster responded with {status}"
            )),
        }
    }
}

async fn run_probe_step<E: std::fmt::Display>(
    error: &str,
    work: impl Future<Output = Result<(), E>>,
) -> Result<(), Fault> {
    let result = timeout(PROBE_TIMEOUT, work)
        .await
        .map_err(|_| timed_out(error))?;
    result.map_err(|cause| Fault::new(error, &cause))
}

fn timed_out(error: &str) -> Fault {
    Fault::new(
        error,
        &format!("no response in {} s", PROBE_TIMEOUT.as_secs()),
    )
}
