//! The records of the web console: see [`crate::identity::console`].

use async_recursion::async_recursion as boxed;

use super::{credentials, table};
use crate::error::Result;
use crate::handle::{MAX_ROWS, Metadata, query};
use crate::identity::console::table::{AddRecord, SwapRecord};
use crate::identity::console::{ConsoleRecord, RecordKind};
use crate::identity::{ConsoleCredential, SessionFilter};

/// Sorts after every id.
const END: &str = "~";

/// Records of the console. All methods fail with `Unavailable` or `Database`. Ids are printable ASCII.
impl Metadata {
    /// Stores a new record.
    ///
    /// # Errors
    /// See above.
    #[boxed]
    pub async fn add_console_record(&self, record: ConsoleRecord) -> Result<()> {
        self.run(AddRecord(record)).await
    }

    /// The record with this id. Any text may be given.
    ///
    /// # Errors
    /// See above.
    #[boxed]
    pub async fn console_record(
        &self,
        kind: RecordKind,
        id: &str,
    ) -> Result<Option<ConsoleRecord>> {
        if !is_id(id) {
            return Ok(None);
        }
        query!(self.reader(Lookup), table::find(kind, id))
    }

    /// A page of an access key's records, by descending id.
    ///
    /// # Errors
    /// See above.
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
        query!(self.reader, table::of_owner(kind, owner, before, limit))
    }

    /// A page of the selected sign-ins and links of permanent keys, by name.
    ///
    /// # Errors
    /// See above.
    #[boxed]
    pub async fn console_credentials(
        &self,
        filter: &SessionFilter,
        after: &str,
        limit: usize,
    ) -> Result<Vec<ConsoleCredential>> {
        query!(
            self.reader,
            credentials::page(filter, after, limit.min(MAX_ROWS))
        )
    }

    /// Replaces the detail of a record. Returns false, without a change, if the record is no longer as it was `read`.
    ///
    /// # Errors
    /// See above.
    #[boxed]
    pub async fn update_console_record(
        &self,
        read: &ConsoleRecord,
        detail: String,
    ) -> Result<bool> {
        let (read, detail) = (read.clone(), Some(detail));
        self.run(SwapRecord { read, detail }).await
    }

    /// Removes a record. Returns false, without a change, if it is no longer as it was `read`.
    ///
    /// # Errors
    /// See above.
    #[boxed]
    pub async fn remove_console_record(&self, read: &ConsoleRecord) -> Result<bool> {
        let (read, detail) = (read.clone(), None);
        self.run(SwapRecord { read, detail }).await
    }
}

/// PostgreSQL refuses text with a NUL.
fn is_id(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_graphic())
}
