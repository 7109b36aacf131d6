-- A bucket's own replication rules, and the regions that its writes do not wait for, as JSON. NULL: neither.
ALTER TABLE buckets ADD COLUMN replication TEXT;

-- Regions that an operator has declared down.
CREATE TABLE regions_down (
    name TEXT {BINARY} NOT NULL PRIMARY KEY,
    since_ms BIGINT NOT NULL
){CLUSTERED};

-- When a copy misses its recovery point objective. NULL: it has none.
ALTER TABLE owed_copies ADD COLUMN due_ms BIGINT;

-- In how many minutes a copy was overdue, up to and including `last_minute` (minutes since 1970).
CREATE TABLE missed_objectives (
    region TEXT {BINARY} NOT NULL,
    bucket_id BIGINT NOT NULL,
    minutes BIGINT NOT NULL,
    last_minute BIGINT NOT NULL,
    PRIMARY KEY (region, bucket_id)
){CLUSTERED};

-- For the progress of a backfill: when its search first found missing bytes, and how many it has found.
ALTER TABLE region_searches ADD COLUMN began_ms BIGINT;
ALTER TABLE region_searches ADD COLUMN found_bytes BIGINT;
