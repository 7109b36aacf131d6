//! Stops a gateway or worker whose region was removed with `region forget` while it was cut off or frozen.

use std::time::Duration;

use anyhow::bail;
use holdfast_metadata::Metadata;
use holdfast_types::Region;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// See the module.
pub(super) struct ForgottenWatch {
    region: Region,
    /// Ends when the process stops; whether it was this task that stopped it.
    task: AbortOnDropHandle<bool>,
}

impl ForgottenWatch {
    /// Only a `forget` from now on counts: a region may be set up again under its old name.
    pub(super) async fn start(
        metadata: &Metadata,
        stop: &CancellationToken,
    ) -> anyhow::Result<Self> {
        let region = metadata.region().clone();
        let at_start = metadata.forgotten_mark(&region).await?;
        let (metadata, stop) = (metadata.clone(), stop.clone());
        let task = tokio::spawn(async move {
            let changed = stop.run_until_cancelled(mark_changes(&metadata, at_start));
            let is_forgotten = changed.await.is_some();
            stop.cancel();
            is_forgotten
        });
        let task = AbortOnDropHandle::new(task);
        Ok(Self { region, task })
    }

    /// An error if the process stopped because its region was given up.
    pub(super) async fn end(self) -> anyhow::Result<()> {
        self.task.abort();
        if self.task.await.unwrap_or(false) {
            bail!(
                "region {} was removed with `region forget`, so this process has stopped: its machines \
                 can join again as new ones",
                self.region
            );
        }
        Ok(())
    }
}

async fn mark_changes(metadata: &Metadata, at_start: Option<String>) {
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        match metadata.forgotten_mark(metadata.region()).await {
            Ok(mark) if mark.is_some() && mark != at_start => return,
            Ok(_) => {}
            Err(error) => tracing::debug!("can't check whether this region was forgotten: {error}"),
        }
    }
}

const CHECK_EVERY: Duration = Duration::from_secs(2);
