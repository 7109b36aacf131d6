-- The journal of PostgreSQL (row_journal.rs). Both tables are derived, and stay empty on SQLite.

-- Changed rows that some region has not stored yet, in the binary format of `record_send`. A row without an old and a
-- new value says that changes are missing.
CREATE TABLE journal_queue (
    transaction_id BIGINT NOT NULL,
    change_number BIGINT NOT NULL,
    began_ms BIGINT NOT NULL,
    table_name TEXT NOT NULL,
    old_row {BYTES},
    new_row {BYTES},
    PRIMARY KEY (transaction_id, change_number)
);

CREATE TABLE journal_regions (
    region TEXT {BINARY} NOT NULL PRIMARY KEY,
    -- The epoch and the server that the transaction ids belong to. Empty if the queue no longer waits for the region.
    source TEXT NOT NULL,
    -- The last segment has all transactions below `next_transaction`, except those in the array `running`.
    next_transaction BIGINT NOT NULL,
    running TEXT NOT NULL,
    change_number BIGINT NOT NULL,
    -- The stamps of the last segment, of the start of the last finished walk, and of the first segment after a gap.
    stamp BIGINT NOT NULL,
    base BIGINT NOT NULL,
    gap BIGINT NOT NULL,
    -- When the chain began, or the gap was found.
    since_ms BIGINT NOT NULL,
    progress TEXT NOT NULL
);
