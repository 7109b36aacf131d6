-- The placement index: live placements grouped by the drives that they name. All four tables are derived from
-- `blobs`, `placements` and `debts`, and are in no backup or journal. See `placement/index/mod.rs`.

-- `drives` is packed as in `placements`, but sorted. Bit n of `damaged` is set if the fragment on the n-th of them has
-- a debt, and `debts` counts these bits. `bytes` adds up one fragment of each blob. `urgency` is NULL without debts.
-- `oldest_ms` is the time of the oldest debt since the set was last empty. `changed_in` is a value of `updates`.
CREATE TABLE placement_sets (
    set_id {IDENTITY},
    region TEXT {BINARY} NOT NULL,
    layout TEXT {BINARY} NOT NULL,
    drives {BYTES} NOT NULL,
    damaged BIGINT NOT NULL,
    debts BIGINT NOT NULL,
    urgency BIGINT,
    blobs BIGINT NOT NULL,
    bytes BIGINT NOT NULL,
    oldest_ms BIGINT NOT NULL,
    changed_in BIGINT NOT NULL,
    UNIQUE (drives, damaged, layout, region)
);
CREATE INDEX placement_sets_damaged ON placement_sets (region, urgency, set_id) WHERE urgency IS NOT NULL;

-- `bytes` is the length of one fragment.
CREATE TABLE set_members (
    blob_id {BYTES} NOT NULL,
    set_id BIGINT NOT NULL,
    generation BIGINT NOT NULL,
    bytes BIGINT NOT NULL,
    PRIMARY KEY (blob_id, set_id, generation)
){CLUSTERED};
CREATE INDEX set_members_by_set ON set_members (set_id, blob_id);

-- Blobs whose rows in `set_members` may be out of date. Only triggers insert here.
CREATE TABLE changed_blobs (
    change_number {IDENTITY},
    blob_id {BYTES} NOT NULL
);

-- One row. `updates` counts the transactions that changed the index. The blobs after `backfill_after` are from before
-- the triggers and not indexed yet; NULL: there are none.
CREATE TABLE placement_index (
    one BIGINT NOT NULL PRIMARY KEY CHECK (one = 1),
    updates BIGINT NOT NULL,
    backfill_after {BYTES}
);

-- Creating them waits for all running writers, so every placement is either seen by the next statement or queued.
{INDEX_TRIGGERS};
INSERT INTO placement_index (one, updates, backfill_after)
    VALUES (1, 0, (SELECT substr(blob_id, 1, 0) FROM placements LIMIT 1));

-- Batches of repairs and moves that the holder of `lease` offers to other processes. `jobs` and `outcome` are JSON.
-- They matter only in that term of the lease, so they are in no backup or journal either.
CREATE TABLE move_tasks (
    task_number {IDENTITY},
    region TEXT {BINARY} NOT NULL,
    worker TEXT {BINARY} NOT NULL,
    lease TEXT {BINARY} NOT NULL,
    generation BIGINT NOT NULL,
    jobs TEXT NOT NULL,
    claimed_until_ms BIGINT NOT NULL DEFAULT 0,
    outcome TEXT
);
