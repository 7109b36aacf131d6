-- Keys that may have lost their last version, so that their rows in `heads` can be reclaimed. A surplus row is harmless.
-- See `objects/heads.rs`.
CREATE TABLE deleted_keys (
    queued_ms BIGINT NOT NULL,
    bucket_id BIGINT NOT NULL,
    key {BYTES} NOT NULL,
    PRIMARY KEY (queued_ms, bucket_id, key)
){CLUSTERED};

-- At most one row. A new head begins above `sequence`, and no head above it was ever reclaimed. No row: 0.
CREATE TABLE head_floor (
    one BIGINT NOT NULL PRIMARY KEY CHECK (one = 1),
    sequence BIGINT NOT NULL,
    raised_ms BIGINT NOT NULL
){CLUSTERED};

-- At most one row: up to which head the keys were searched that older releases deleted. No row: that has not begun.
CREATE TABLE head_backfill (
    one BIGINT NOT NULL PRIMARY KEY CHECK (one = 1),
    after_bucket BIGINT NOT NULL,
    after_key {BYTES} NOT NULL,
    is_done BIGINT NOT NULL CHECK (is_done IN (0, 1))
){CLUSTERED};
