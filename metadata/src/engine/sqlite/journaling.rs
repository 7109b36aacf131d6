//! The writer's work on the journal between groups: its start, its maintenance, and changes of its
//! quorum.
//!
//! A *group* is the commands that are committed together. The journal stores each group on several
//! drives before its COMMIT. Its *quorum* is the number of drives that a commit needs. See
//! [`crate::recovery::journal`].

use std::sync::Arc;

use holdfast_types::DriveId;
use parking_lot::Mutex;
use sqlx::Connection as _;
use tokio::sync::oneshot;

use super::fair_queue::FairQueue;
use super::writer::{Journal, Writer};
use crate::engine::job::Job;
use crate::recovery::image::schema_of_sqlite;
use crate::recovery::journal::{
    Capture, JournalConfig, JournalManager, JournalSize, SharedJournalState,
};

/// A request to the writer about the journal.
pub(crate) enum JournalRequest {
    /// Starts the journal.
    Keep(JournalConfig, Reply<Arc<Mutex<SharedJournalState>>>),
    /// Applies the change. The reply is the result of [`JournalManager::is_resized`].
    Change(JournalChange, Reply<bool>),
}

type Reply<T> = oneshot::Sender<Result<T, String>>;

/// A change to the journal's size or set of drives.
#[derive(Clone)]
pub(crate) enum JournalChange {
    Resize(JournalSize),
    DeclareLost(DriveId),
}

impl Writer {
    /// Executes a journal request, even if its sender no longer waits for the reply.
    pub(crate) async fn handle_journal_request(&mut self, request: JournalRequest) {
        match request {
            JournalRequest::Keep(config, reply) => {
                let _unread = reply.send(self.start_journal(config).await);
            }
            JournalRequest::Change(change, reply) => {
                let _unread = reply.send(self.change_journal(change).await);
            }
        }
    }

    async fn start_journal(
        &mut self,
        config: JournalConfig,
    ) -> Result<Arc<Mutex<SharedJournalState>>, String> {
        if self.journal.is_some() {
            return Err("the journal is already running".to_owned());
        }
        self.make_ready().await.map_err(|error| error.to_string())?;
        let Some(connection) = self.connection.as_mut() else {
            return Err("the database is not open".to_owned());
        };
        let mut setup = self
            .files
            .connect()
            .await
            .map_err(|error| error.to_string())?;
        let schema = schema_of_sqlite(&mut setup)
            .await
            .map_err(|error| error.to_string())?;
        let files = Arc::clone(&self.files);
        // Starting the journal may replay a group.
        files.settings.suspend();
        let manager = JournalManager::begin(
            config,
            Arc::clone(&self.engine_context.clock),
            Arc::new(move || {
                let files = Arc::clone(&files);
                Box::pin(async move { files.image_snapshot().await })
            }),
            schema.clone(),
            self.position,
            &mut setup,
        )
        .await;
        let _closed = setup.close().await;
        let manager = manager?;
        self.position = manager.position();
        let capture = Capture::install(connection, schema).map_err(|error| error.to_string())?;
        let status = manager.status();
        self.journal = Some(Journal {
            capture,
            manager,
            unapplied_record: None,
        });
        self.change_quorums().await;
        Ok(status)
    }

    async fn change_journal(&mut self, change: JournalChange) -> Result<bool, String> {
        if let Some(journal) = &mut self.journal {
            match change {
                JournalChange::Resize(size) => journal.manager.resize(size),
                JournalChange::DeclareLost(drive) => journal.manager.declare_lost(drive),
            }
        }
        self.make_ready().await.map_err(|error| error.to_string())?;
        self.maintain_journal().await;
        let manager = self.manager();
        manager.map_or(Ok(true), |it| it.is_resized())
    }

    pub(super) async fn maintain_journal(&mut self) {
        if self.manager().is_some_and(JournalManager::may_start)
            && let Ok(mut connection) = self.files.connect().await
        {
            // Starting the journal may replay a group.
            self.files.settings.suspend();
            if let Some(manager) = self.manager() {
                manager.retry_start(&mut connection).await;
                self.position = manager.position();
            }
            let _closed = connection.close().await;
        }
        if let Some(manager) = self.manager() {
            manager.maintain().await;
        }
        self.change_quorums().await;
    }

    /// Commits each step of a quorum change in a group of its own. A failed step is retried at the
    /// next tick.
    async fn change_quorums(&mut self) {
        while let Some(next) = self.manager().and_then(|it| it.next_quorums()) {
            let (job, outcome) = Job::new(next.clone());
            let (mut group, (_, mut empty_queue)) = (vec![job], FairQueue::new());
            self.commit_group(&mut group, &mut empty_queue).await;
            drop(group);
            match (outcome.await, self.manager()) {
                (Ok(Ok(())), Some(manager)) => manager.adopt(next).await,
                _ => return,
            }
        }
    }

    /// Returns the journal's manager, or `None` while a group is in the journal but not yet known
    /// to be in the database. The journal's drives must not change then. A new drive would miss
    /// that group: its record is already written, and the drive's copy of the database may lack it.
    fn manager(&mut self) -> Option<&mut JournalManager> {
        let journal = self
            .journal
            .as_mut()
            .filter(|it| it.unapplied_record.is_none());
        journal.map(|it| &mut it.manager)
    }
}
