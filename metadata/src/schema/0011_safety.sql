-- The database's side of each drive's mark. `issued` is the highest counter that may be on the drive, and
-- `acknowledged` one that was durable there. `behind_ms` is when the drive was found with less than that;
-- it is 0 otherwise, and once the drive has been compared with the placements.
CREATE TABLE drive_marks (
    drive_id {BYTES} NOT NULL PRIMARY KEY,
    issued BIGINT NOT NULL,
    acknowledged BIGINT NOT NULL,
    issued_ms BIGINT NOT NULL,
    behind_ms BIGINT NOT NULL
){CLUSTERED};

-- Since when no region is owed the version that replaced a fallback. NULL: one is, or no review has seen that yet.
ALTER TABLE fallbacks ADD COLUMN unowed_ms BIGINT;

-- A gateway's reads in progress as JSON, from which sweepers learn which deleted bytes must stay. NULL: it does
-- not report them.
ALTER TABLE processes ADD COLUMN reads TEXT;
