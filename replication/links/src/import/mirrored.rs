//! The mirror's part in the result of a pass. It compares the keys that it has written to the source.

use std::time::Duration;

use holdfast_metadata::imports::{Import, ImportPhase};
use holdfast_metadata::links::{Choice, DifferenceKind, Subject};
use uuid::Uuid;

use super::pass::add_problem;
use super::source::PAGE_LEN;
use crate::Engine;
use crate::remote::Result;

const POLL_EVERY: Duration = Duration::from_millis(100);
const POLLS_BEFORE_NOTICE: u32 = 100;

impl Engine {
    /// Adds the mirror's differences to the tally. An object that can't be sent is safe here, and does not count.
    pub(super) async fn count_mirrored_differences(&self, import: &mut Import) -> Result<()> {
        let routes = self.metadata.routes(Some(import.bucket)).await?;
        let Some(mirror) = routes.iter().find(|it| it.plan.is_mirror()) else {
            return Ok(());
        };
        let is_sync = import.job.phase == ImportPhase::Copying;
        if !is_sync {
            self.wait_for_mirror(import, mirror.id).await?;
        }
        let mut after = None;
        loop {
            let records = self
                .metadata
                .differences(mirror.pair(), after.as_ref(), PAGE_LEN)
                .await?;
            let Some(last) = records.last() else {
                return Ok(());
            };
            after = Some(last.difference.subject.clone());
            for record in records {
                let is_decided = record
                    .choice
                    .is_some_and(|it| is_sync || it == Choice::Both);
                if !is_decided && record.difference.kind != DifferenceKind::LeftOut {
                    let (Subject::Key(name) | Subject::Setting(name)) = record.difference.subject;
                    add_problem(
                        &mut import.job.pass.tally,
                        &import.name,
                        name,
                        record.difference.reason,
                    );
                }
            }
        }
    }

    async fn wait_for_mirror(&self, import: &mut Import, route: Uuid) -> Result<()> {
        let mut polls = 0;
        while let Some((key, error)) = self.metadata.uncompared_key(route).await? {
            if let Some(error) = error {
                let key = String::from_utf8_lossy(&key).into_owned();
                add_problem(
                    &mut import.job.pass.tally,
                    &import.name,
                    key,
                    format!("the mirror could not compare it: {error}"),
                );
                break;
            }
            polls += 1;
            if polls == POLLS_BEFORE_NOTICE {
                import.job.pass.error = Some(format!(
                    "the mirror has not compared its keys yet: see `holdfast admin link status {}`",
                    import.name
                ));
                self.metadata.save_import(import).await?;
            }
            tokio::time::sleep(POLL_EVERY * (1 + polls.min(POLLS_BEFORE_NOTICE) / 10)).await;
        }
        Ok(())
    }
}
