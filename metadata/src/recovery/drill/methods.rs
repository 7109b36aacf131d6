//! Requests recovery drills and stores their results. A *drill* reads the journal from the drives,
//! replays it, and compares the result with the live database.
//! See [`crate::recovery::drill`].

use std::collections::BTreeMap;

use holdfast_macros::boxed;
use holdfast_metadata_macros::query;
use uuid::Uuid;

use crate::engine::apply::json;
use crate::engine::{Engine, Snapshot};
use crate::error::Result;
use crate::handle::Metadata;
use crate::recovery::drill::{DrillPass, DrillRecord};
use crate::sql::{Row, Tx, values};

impl Metadata {
    /// Returns the results of this region's drills.
    #[boxed]
    pub async fn drill_record(&self) -> Result<DrillRecord> {
        Ok(self
            .drills()
            .await?
            .remove(self.region().as_str())
            .unwrap_or_default())
    }

    /// Requests a drill in this region, from whichever worker has the lease.
    #[boxed]
    pub async fn request_drill(&self) -> Result<()> {
        self.put_setting(&self.request_setting(), &Uuid::new_v4().to_string())
            .await
    }

    /// The id of this region's pending request for a drill.
    #[boxed]
    pub async fn drill_request(&self) -> Result<Option<String>> {
        Ok(self
            .setting(&self.request_setting())
            .await?
            .filter(|it| !it.is_empty()))
    }

    /// Records a successful drill or the cause of its failure, and clears the `request` that was
    /// pending when the drill began.
    ///
    /// After a failure, PostgreSQL's journal starts a new *chain* (a copy of all rows, followed by
    /// the later changes), and keeps the old chain. SQLite's journal is left as it is. There a new
    /// copy would replace the old one, which may be the only intact one if the database is the
    /// damaged side.
    #[boxed]
    pub async fn finish_drill(
        &self,
        result: std::result::Result<DrillPass, String>,
        request: Option<String>,
    ) -> Result<()> {
        let mut record = self.drill_record().await?;
        record.add(result, self.now_ms());
        self.put_setting(&format!("drill/{}", self.region()), &json(&record)?)
            .await?;
        if record.failure.is_some() && !self.is_embedded() {
            self.end_chain().await?;
        }
        if let Some(request) = request {
            self.swap_setting(&self.request_setting(), &request, "")
                .await?;
        }
        Ok(())
    }

    fn request_setting(&self) -> String {
        format!("drill-request/{}", self.region())
    }

    pub(crate) async fn image_snapshot(&self) -> Result<Snapshot> {
        self.inner.engine.image_snapshot().await
    }

    /// Asks SQLite's journal to write a new image (a complete copy of the database) and start from
    /// it.
    pub(crate) fn request_journal_image(&self) {
        if let Engine::Sqlite(engine) = &self.inner.engine
            && let Some(shared_state) = engine.shared_journal_state()
        {
            shared_state.lock().wants_image = true;
        }
    }
}

/// The results of the drills, by region.
///
/// An unreadable record counts as none, so the next drill replaces it.
#[query]
pub async fn drills(tx: &mut Tx<'_>) -> Result<BTreeMap<String, DrillRecord>> {
    let sql = "SELECT substr(name, 7), value FROM settings WHERE name LIKE 'drill/%'";
    let read = |row: &Row| Ok((row.text(0)?, row.json(1).unwrap_or_default()));
    tx.fetch(sql, values![]).await?.iter().map(read).collect()
}
