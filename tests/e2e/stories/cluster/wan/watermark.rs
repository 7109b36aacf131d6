//! Compares `replication status` with the drives: a version that was acknowledged before a region's watermark
//! ("complete until") must be on that region's drives.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};
use std::{fmt, thread};

use serde_json::Value;

use super::bodies::Scan;
use super::clients::{Acknowledged, Clients, StopOnDrop};
use super::items;
use crate::support::lab::{Lab, Site, try_admin};

/// Checks the reported watermarks against the drives.
pub(super) struct Auditor {
    workers: Vec<SocketAddr>,
    /// Each region with its drives and the latest scan of them.
    regions: Vec<(Site, Vec<PathBuf>, Scan)>,
    reports: u64,
    reports_with_debts: u64,
}

impl Auditor {
    pub(super) fn new(lab: &Lab) -> Self {
        Self {
            workers: lab
                .regions
                .iter()
                .map(|&site| lab.admin_address(site))
                .collect(),
            regions: lab
                .regions
                .iter()
                .map(|&site| (site, lab.drives(site), Scan::default()))
                .collect(),
            reports: 0,
            reports_with_debts: 0,
        }
    }

    /// Audits the reports of all workers while `faults` runs. Each worker is queried by its own
    /// thread, because a partitioned worker blocks its caller.
    pub(super) fn during(&mut self, clients: &Clients, faults: impl FnOnce()) {
        let is_stopped = &AtomicBool::new(false);
        let workers = self.workers.clone();
        let auditor = &Mutex::new(self);
        thread::scope(|scope| {
            let _stop = StopOnDrop(is_stopped);
            for worker in workers {
                scope.spawn(move || {
                    while !is_stopped.load(Ordering::SeqCst) {
                        if let Ok(status) = try_admin(worker, &["replication", "status"]) {
                            auditor
                                .lock()
                                .unwrap()
                                .audit(&status, &clients.acknowledged());
                        }
                        thread::sleep(PAUSE);
                    }
                });
            }
            faults();
        });
        assert!(
            auditor.lock().unwrap().reports_with_debts > 0,
            "no report had a debt to check"
        );
    }

    fn audit(&mut self, status: &Value, acknowledged: &[Acknowledged]) {
        self.reports += 1;
        self.reports_with_debts += u64::from(items(&status["owed"]).count() > 0);
        for (site, drives, scan) in &mut self.regions {
            for it in acknowledged {
                let until = watermark(status, *site, &it.version.bucket);
                if until.is_some_and(|until| it.at + CLOCK_ERROR < until) && !scan.has(it.body) {
                    *scan = Scan::of(drives);
                    assert!(
                        scan.has(it.body),
                        "{site:?} lacks {it:?}, but the status is {status}"
                    );
                }
            }
        }
    }
}

impl fmt::Display for Auditor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} status reports agree with the drives, {} of them with debts",
            self.reports, self.reports_with_debts
        )
    }
}

/// Returns the bucket's watermark in `site`, or `None` if the status reports none.
fn watermark(status: &Value, site: Site, bucket: &str) -> Option<SystemTime> {
    let entry = |list: &str| {
        items(&status[list]).find(|it| it["region"] == site.name() && it["bucket"] == bucket)
    };
    let ms = match (entry("unsearched"), entry("owed")) {
        (Some(_), _) => return None,
        (None, Some(lag)) => lag["complete_until_ms"].as_u64()?,
        (None, None) => status["as_of_ms"].as_u64().unwrap(),
    };
    Some(SystemTime::UNIX_EPOCH + Duration::from_millis(ms))
}

/// A process knows the database's clock only to half a round trip, and a busy machine stretches that.
const CLOCK_ERROR: Duration = Duration::from_millis(500);
const PAUSE: Duration = Duration::from_secs(3);
