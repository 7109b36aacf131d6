//! The records of the web console: see [`crate::identity::console`].

use holdfast_macros::boxed;

use super::table;
use crate::error::Result;
use crate::handle::{MAX_ROWS, Metadata, run_query};
use crate::identity::console::{ConsoleRecord, RecordKind};

/// Sorts after every id.
const END: &str = "~";

/// Records of the console. All methods fail with `Unavailable` or `Database`. Ids are printable
/// ASCII.
impl Metadata {
    /// Returns the unexpired record with this id. `id` may be any text, and an invalid one finds
    /// nothing.
    #[boxed]
    pub async fn console_record(
        &self,
        kind: RecordKind,
        id: &str,
    ) -> Result<Option<ConsoleRecord>> {
        if !is_id(id) {
            return Ok(None);
        }
        run_query!(self.reader(Lookup), table::find(kind, id))
    }

    /// A page of an access key's records, by descending id.
    #[boxed]
    pub async fn console_records(
        &self,
        kind: RecordKind,
        owner: &str,
        before: Option<&str>,
        limit: usize,
    ) -> Result<Vec<ConsoleRecord>> {
        let (before, limit) = (
            before.filter(|id| is_id(id)).unwrap_or(END),
            limit.min(MAX_ROWS),
        );
        run_query!(self.reader, table::of_owner(kind, owner, before, limit))
    }

    /// Replaces the detail of a record. `read` is the record as the caller read it. Returns false,
    /// without a change, if the record has changed since.
    #[boxed]
    pub async fn update_console_record(
        &self,
        read: &ConsoleRecord,
        detail: String,
    ) -> Result<bool> {
        self.swap_console_record(read, Some(detail)).await
    }

    /// Removes a record. Returns false, without a change, if it has changed since the caller `read`
    /// it.
    #[boxed]
    pub async fn remove_console_record(&self, read: &ConsoleRecord) -> Result<bool> {
        self.swap_console_record(read, None).await
    }
}

/// Whether `text` can be an id. Other text must not reach PostgreSQL, which refuses a NUL.
pub(super) fn is_id(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_graphic())
}
