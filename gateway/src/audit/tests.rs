//! Tests that the audit log writes every event or counts it as lost, also after failures.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdfast_macros::boxed;
use holdfast_net::server::RequestId;
use holdfast_types::ManualClock;
use http::{HeaderMap, Request, StatusCode};
use tokio::time::sleep;

use super::*;

#[derive(Clone, Default)]
struct Memory {
    is_down: Arc<AtomicBool>,
    events: Arc<Mutex<Vec<AuditEvent>>>,
}

#[boxed]
impl AuditTarget for Memory {
    async fn write(&self, lines: Bytes) -> Result<(), AuditWriteError> {
        if self.is_down.load(Ordering::SeqCst) {
            return Err(AuditWriteError::Credentials("down".to_owned()));
        }
        let events = serde_json::Deserializer::from_slice(&lines)
            .into_iter()
            .map(Result::unwrap);
        self.events
            .lock()
            .unwrap()
            .extend(events.collect::<Vec<AuditEvent>>());
        Ok(())
    }
}

async fn start(strictness: Strictness) -> (AuditLog, Memory, Metrics) {
    let (target, metrics) = (Memory::default(), Metrics::new());
    let clock = Arc::new(ManualClock::new(1));
    let log = AuditLog::start(
        String::new(),
        clock,
        (Box::new(target.clone()), strictness),
        metrics.clone(),
    );
    sleep(Duration::from_secs(1)).await;
    (log, target, metrics)
}

fn begin<'l>(log: &'l AuditLog, detail: &str) -> Result<AuditEntry<'l>, AuditUnavailable> {
    let entry = log.begin(
        AuditService::S3,
        &mut Request::new(()).into_parts().0,
        RequestId::generate(),
    )?;
    entry.trail().detail(detail);
    Ok(entry)
}

async fn request(log: &AuditLog, detail: &str) -> Result<(), AuditUnavailable> {
    begin(log, detail)?
        .finish(StatusCode::OK, &HeaderMap::new())
        .await
}

impl Memory {
    fn details(&self) -> Vec<String> {
        self.events
            .lock()
            .unwrap()
            .iter()
            .filter_map(|it| it.detail.clone())
            .collect()
    }
}

#[tokio::test(start_paused = true)]
async fn a_strict_log_acknowledges_only_what_is_written() {
    let (log, target, _) = start(Strictness::Strict).await;
    request(&log, "written").await.unwrap();
    assert_eq!(target.details(), ["written"]);
    target.is_down.store(true, Ordering::SeqCst);
    assert_eq!(request(&log, "ran").await, Err(AuditUnavailable));
    assert!(begin(&log, "must not run").is_err() && log.failure().unwrap().is_strict);
    target.is_down.store(false, Ordering::SeqCst);
    sleep(Duration::from_secs(3)).await;
    request(&log, "again").await.unwrap();
    assert_eq!(target.details(), ["written", "ran", "1", "again"]);
}

#[tokio::test(start_paused = true)]
async fn every_event_is_written_or_counted_as_lost() {
    let (log, target, metrics) = start(Strictness::BestEffort).await;
    target.is_down.store(true, Ordering::SeqCst);
    for _ in 0..20 {
        request(&log, &"x".repeat(4 << 20)).await.unwrap();
    }
    target.is_down.store(false, Ordering::SeqCst);
    sleep(Duration::from_secs(10)).await;
    let details = target.details();
    assert_eq!(
        (
            details.len(),
            details[15].as_str(),
            metrics.audit.lost.get()
        ),
        (16, "5", 5)
    );
    assert_eq!(log.failure(), None);
}

#[tokio::test(start_paused = true)]
async fn a_request_whose_client_left_has_an_event_without_a_status() {
    let (log, target, _) = start(Strictness::BestEffort).await;
    drop(begin(&log, "left"));
    log.close().await;
    assert_eq!(target.details(), ["left"]);
    assert_eq!(target.events.lock().unwrap()[1].status, None);
}

#[tokio::test]
async fn a_line_that_a_crash_cut_short_does_not_damage_the_next() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "{\"time").unwrap();
    let target = FileTarget::open(file.path().to_owned()).unwrap();
    target.write("{}\n".into()).await.unwrap();
    assert_eq!(
        std::fs::read_to_string(file.path()).unwrap(),
        "{\"time\n{}\n"
    );
}
