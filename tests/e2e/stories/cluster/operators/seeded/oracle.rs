//! Checks each report that claims data is safe against the files on the drives. The reports are the
//! at-risk count, the watermark, `x-holdfast-durable-in`, `region plan` and readiness.
//!
//! Objects are not read, because a read would report its missing fragments and so correct the
//! report under test. They are stored as full copies, so that each fragment can be recognised.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::{Duration, SystemTime};

use serde_json::Value;

use crate::stories::cluster::wan::bodies::{Body, Scan};
use crate::support::client::{Call, Client};
use crate::support::http;
use crate::support::lab::{eventually, try_admin};

pub(super) const BUCKET: &str = "films";
pub(super) const HOT_KEY: &str = "hot";
/// How many copies of an object each region stores.
pub(super) const COPIES: usize = 3;
/// A process knows the database's clock only to half a round trip, and a busy machine stretches that.
const CLOCK_ERROR: Duration = Duration::from_millis(500);

/// A write that was acknowledged.
#[derive(Debug, Clone, Copy)]
pub(super) struct Write {
    pub(super) body: Body,
    pub(super) at: SystemTime,
}

/// All acknowledged writes, oldest first.
#[derive(Default)]
pub(super) struct Ledger {
    /// Objects that each have their own key.
    pub(super) objects: Mutex<Vec<Write>>,
    /// Versions of the hot key with their acknowledgement times. `None` means that the outcome is
    /// unknown.
    pub(super) hot: Mutex<Vec<(Body, Option<SystemTime>)>>,
}

/// The current state of a region.
pub(super) struct Region {
    pub(super) name: &'static str,
    pub(super) client: Client,
    /// The admin listener of its gateway.
    pub(super) admin: SocketAddr,
    /// Each drive, and whether its node runs.
    pub(super) drives: Vec<(PathBuf, bool)>,
}

/// What is on each drive of a region, and whether the drive is online.
struct Contents(Vec<(Scan, bool)>);

impl Contents {
    fn of(region: &Region) -> Self {
        let scan = |(drive, is_online): &(PathBuf, bool)| {
            (Scan::of(std::slice::from_ref(drive)), *is_online)
        };
        Self(region.drives.iter().map(scan).collect())
    }

    fn has(&self, body: Body) -> bool {
        self.0.iter().any(|(scan, _)| scan.has(body))
    }

    fn online_copies(&self, body: Body) -> usize {
        let online = self.0.iter().filter(|(_, is_online)| *is_online);
        online.filter(|(scan, _)| scan.has(body)).count()
    }
}

/// Fails the test unless all reports become true. Repair must be paused: otherwise it could make a false report
/// true by changing the drives.
pub(super) fn audit(regions: &[Region; 2], ledger: &Ledger, when: &str) {
    for (region, other) in [(&regions[0], &regions[1]), (&regions[1], &regions[0])] {
        let what = format!("{when}: reports about {} are true", region.name);
        eventually(&what, || check_copies(region, other, ledger));
        eventually(&what, || check_readiness(region));
    }
}

fn check_copies(region: &Region, other: &Region, ledger: &Ledger) -> Result<(), String> {
    let objects = ledger.objects.lock().unwrap().clone();
    try_admin(region.admin, &["worker", "run", "census"])?;
    let risk = try_admin(region.admin, &["status"])?["at_risk"].clone();
    let plan = try_admin(region.admin, &["region", "plan", other.name, "--list"])?;
    let replication = try_admin(region.admin, &["replication", "status"])?;
    let durable = objects.iter().map(|it| is_durable_in(region, it.body));
    let durable = durable.collect::<Result<Vec<bool>, String>>()?;
    // Scan after fetching the reports, because any copy that they count must already exist.
    let contents = Contents::of(region);

    let complete_until = watermark(&replication, region.name);
    let is_covered = |at: SystemTime| complete_until.is_some_and(|until| at + CLOCK_ERROR < until);
    let mut incomplete = 0;
    for (Write { body, at }, is_durable) in objects.into_iter().zip(durable) {
        let claims = [
            ("durable-in", is_durable),
            ("region plan", !is_listed(&plan, &body.key())),
            ("the watermark", is_covered(at)),
        ];
        if let Some((report, _)) = claims.iter().find(|it| it.1 && !contents.has(body)) {
            return Err(format!("{report} counts {body:?}, which is on no drive"));
        }
        incomplete += u64::from(is_durable && contents.online_copies(body) < COPIES);
    }
    if risk["at_risk"].as_u64().is_none_or(|it| it < incomplete) {
        return Err(format!("{incomplete} objects lack copies, but {risk}"));
    }
    Ok(())
}

/// Checks that the region has the last hot key version that the watermark covers, or a later one.
/// Does not retry, because a watermark must be true when it is reported. Returns whether it covered
/// any version.
pub(super) fn audit_hot_key(region: &Region, ledger: &Ledger) -> bool {
    let Ok(status) = try_admin(region.admin, &["replication", "status"]) else {
        return false;
    };
    let Some(until) = watermark(&status, region.name) else {
        return false;
    };
    let is_covered = |at: &Option<SystemTime>| at.is_some_and(|at| at + CLOCK_ERROR < until);
    let versions = ledger.hot.lock().unwrap().clone();
    let Some(covered) = versions.iter().rposition(|(_, at)| is_covered(at)) else {
        return false;
    };
    // A scan can miss a version that is replaced on the drives while it runs.
    let is_there = (0..3).any(|_| {
        let contents = Contents::of(region);
        let versions = ledger.hot.lock().unwrap();
        versions[covered..].iter().any(|it| contents.has(it.0))
    });
    assert!(
        is_there,
        "{} lacks version {covered} of the hot key: {status}",
        region.name
    );
    true
}

fn check_readiness(region: &Region) -> Result<(), String> {
    let probe = http::get(region.admin, "/readyz?writes").map_err(|it| it.to_string())?;
    let status = try_admin(region.admin, &["status"])?;
    let put = Call::object("PUT", BUCKET, "probe").body(b"is it writable?");
    let put = region.client.try_send(&put).map_err(|it| it.to_string())?;
    let is_writable = put.status == 200;
    if (probe.status == 200) == is_writable && status["readiness"]["writes"] == is_writable {
        return Ok(());
    }
    let (put, readiness) = (put.shown(), &status["readiness"]);
    Err(format!(
        "/readyz is {}, status says {readiness}, a PUT gets {put}",
        probe.status
    ))
}

fn is_durable_in(region: &Region, body: Body) -> Result<bool, String> {
    let head = Call::object("HEAD", BUCKET, &body.key());
    let head = region.client.try_send(&head).map_err(|it| it.to_string())?;
    if head.status != 200 {
        return Err(format!("HEAD of {body:?}: {}", head.shown()));
    }
    let regions = head.header("x-holdfast-durable-in").unwrap_or_default();
    Ok(regions.split(',').any(|name| name == region.name))
}

fn is_listed(plan: &Value, key: &str) -> bool {
    let mut versions = items(&plan["buckets"]).flat_map(|it| items(&it["versions"]));
    versions.any(|it| it["key"] == key)
}

/// Returns the region's watermark, or `None` if the status reports none.
fn watermark(status: &Value, region: &str) -> Option<SystemTime> {
    let entry = |list: &str| items(&status[list]).find(|it| it["region"] == region);
    let ms = match (entry("unsearched"), entry("owed")) {
        (Some(_), _) => return None,
        (None, Some(lag)) => lag["complete_until_ms"].as_u64()?,
        (None, None) => status["as_of_ms"].as_u64()?,
    };
    Some(SystemTime::UNIX_EPOCH + Duration::from_millis(ms))
}

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
