//! The worker that runs a [*drill*](holdfast_metadata::recovery::drill), a test of the metadata's
//! recovery, each week and on request. A drill rebuilds a range of rows from the *journal*, the
//! continuous backup on the region's drives, and compares it with the live database.

use std::path::PathBuf;
use std::time::Duration;

use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_metadata::cluster::queues::Queue;
use holdfast_metadata::recovery::drill::{
    Drill, DrillError, DrillJournal, DrillPass, DrillSpace, DrillStep,
};
use tokio::time::{Instant, sleep};

use crate::worker::{Progress, WorkError, Worker};

/// The worker's name.
pub const DRILL: &str = "drill";

/// Delay before a process runs its first scheduled drill, because a restart brings other work.
const START_DELAY: Duration = Duration::from_secs(15 * 60);
const STEP_TIME: Duration = Duration::from_millis(100);
const MAX_HALVINGS: u32 = 6;

/// Rehearses the recovery of the metadata from one region's drives.
pub struct DrillWorker {
    metadata: Metadata,
    journal: Box<dyn Fn() -> DrillJournal + Send + Sync>,
    folder: PathBuf,
    started: Instant,
    running: Option<Drill>,
    /// The operator's request for the running drill. `None` for a scheduled drill.
    request: Option<String>,
    /// Whether the last attempt failed. A failover or a new full copy of the metadata in the
    /// journal can make one attempt fail, so only a second failure is reported.
    has_failed_once: bool,
    /// How often the range of rows has been halved. Each interrupted attempt halves it.
    halvings: u32,
    doing: &'static str,
}

impl DrillWorker {
    /// Creates the worker. `journal` gives access to the journal on the current drives. `folder` is
    /// for a temporary file.
    pub fn new(
        metadata: Metadata,
        journal: Box<dyn Fn() -> DrillJournal + Send + Sync>,
        folder: PathBuf,
    ) -> Self {
        Self {
            metadata,
            journal,
            folder,
            started: Instant::now(),
            running: None,
            request: None,
            has_failed_once: false,
            halvings: 0,
            doing: "",
        }
    }

    async fn begin_if_due(&mut self) -> Result<Option<Drill>, DrillError> {
        self.request = self.metadata.drill_request().await?;
        let record = self.metadata.drill_record().await?;
        let is_scheduled =
            self.started.elapsed() >= START_DELAY && record.is_due(self.metadata.now_ms());
        if self.request.is_none() && !is_scheduled {
            return Ok(None);
        }
        let folder = self.folder.clone();
        let space = tokio::task::spawn_blocking(move || DrillSpace::in_folder(&folder));
        let mut space = space.await.map_err(std::io::Error::from)?;
        space.range_bytes >>= self.halvings;
        Drill::begin(&self.metadata, (self.journal)(), &record, space)
            .await
            .map(Some)
    }

    async fn step(&mut self) -> Result<Progress, DrillError> {
        if self.running.is_none() {
            self.running = self.begin_if_due().await?;
        }
        let Some(mut drill) = self.running.take() else {
            return Ok(Progress::Idle);
        };
        let began = Instant::now();
        let progress = loop {
            match drill.step().await? {
                DrillStep::Busy if began.elapsed() < STEP_TIME => {}
                DrillStep::Busy => break Progress::Busy,
                DrillStep::Waiting => break Progress::Idle,
                DrillStep::Passed(pass) => {
                    tracing::info!(rows = pass.rows, "the recovery drill passed");
                    return Ok(self.finish(Ok(pass)).await?);
                }
            }
        };
        self.running = Some(drill);
        Ok(progress)
    }

    async fn finish(
        &mut self,
        result: Result<DrillPass, String>,
    ) -> Result<Progress, holdfast_metadata::MetadataError> {
        (self.has_failed_once, self.halvings) = (false, 0);
        self.metadata
            .finish_drill(result, self.request.take())
            .await?;
        Ok(Progress::Busy)
    }
}

#[boxed]
impl Worker for DrillWorker {
    fn name(&self) -> &'static str {
        DRILL
    }

    fn is_regional(&self) -> bool {
        true
    }

    fn leased(&mut self) -> Option<&mut Metadata> {
        Some(&mut self.metadata)
    }

    fn lease_lost(&mut self) {
        (self.running, self.has_failed_once) = (None, false);
    }

    /// Abandons the running drill, so that a pause frees its temporary space.
    fn set_paused(&mut self, _: bool) {
        self.running = None;
    }

    async fn work(&mut self) -> Result<Progress, WorkError> {
        self.doing = "no drill is running";
        match self.step().await {
            Ok(progress) => Ok(progress),
            Err(error @ (DrillError::Failed(_) | DrillError::LostRows(_)))
                if self.has_failed_once =>
            {
                tracing::error!("the recovery drill failed: {error}");
                // Record the lost rows now. The journal is then restarted from a copy of the
                // database, so the next drill would pass even if the rows are missing from the
                // database.
                if matches!(error, DrillError::LostRows(_)) && !self.metadata.is_embedded() {
                    self.metadata.note_lost_rows().await?;
                }
                Ok(self.finish(Err(error.to_string())).await?)
            }
            Err(DrillError::Failed(cause) | DrillError::LostRows(cause)) => {
                tracing::info!("repeating the recovery drill: {cause}");
                self.has_failed_once = true;
                Ok(Progress::Busy)
            }
            Err(DrillError::NotReady(reason)) => {
                self.doing = reason;
                Ok(Progress::Idle)
            }
            Err(DrillError::Interrupted(reason)) if self.halvings < MAX_HALVINGS => {
                tracing::info!("repeating the recovery drill with a smaller range: {reason}");
                self.halvings += 1;
                Ok(Progress::Busy)
            }
            Err(DrillError::Metadata(error)) => Err(error.into()),
            Err(error) => Err(WorkError::Waiting(error.to_string())),
        }
    }

    /// Pauses between checks. With SQLite the pause can be long, because a request wakes this
    /// worker directly. With PostgreSQL, the runner goes on to poll the database for a request.
    async fn wait(&mut self) {
        let is_resting = self.metadata.is_embedded() && self.request.is_none();
        sleep(Duration::from_secs(if is_resting { 60 } else { 1 })).await;
    }

    fn wakeup_queue(&mut self) -> Option<Queue> {
        self.running.is_none().then_some(Queue::Drills)
    }

    fn doing(&self) -> String {
        self.running
            .as_ref()
            .map_or_else(|| self.doing.to_owned(), Drill::doing)
    }

    fn default_pace(&self) -> u8 {
        25
    }

    fn max_rest(&self) -> Duration {
        Duration::from_secs(2)
    }
}
