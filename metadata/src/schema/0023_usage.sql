-- Usage by account, bucket and caller: see `usage.rs`. The rows have names and no references, so they outlive their
-- bucket, user and account.

-- The requests of one minute or one day.
CREATE TABLE usage_traffic (
    period_ms BIGINT NOT NULL,
    start_ms BIGINT NOT NULL,
    account_id TEXT {BINARY} NOT NULL,
    bucket TEXT {BINARY} NOT NULL,
    user_name TEXT {BINARY} NOT NULL,
    access_key TEXT {BINARY} NOT NULL,
    account_name TEXT NOT NULL,
    requests BIGINT NOT NULL,
    client_errors BIGINT NOT NULL,
    server_errors BIGINT NOT NULL,
    throttled BIGINT NOT NULL,
    received_bytes BIGINT NOT NULL,
    sent_bytes BIGINT NOT NULL,
    PRIMARY KEY (period_ms, start_ms, account_id, bucket, user_name, access_key)
){CLUSTERED};

-- The largest size of a bucket on one day.
CREATE TABLE usage_space (
    start_ms BIGINT NOT NULL,
    account_id TEXT {BINARY} NOT NULL,
    bucket TEXT {BINARY} NOT NULL,
    account_name TEXT NOT NULL,
    stored_bytes BIGINT NOT NULL,
    raw_bytes BIGINT NOT NULL,
    PRIMARY KEY (start_ms, account_id, bucket)
){CLUSTERED};

-- The day of the last read in a top-level folder. The folder `*` stands for all reads that have no row.
CREATE TABLE usage_folders (
    bucket_id BIGINT NOT NULL,
    folder {BYTES} NOT NULL,
    day_ms BIGINT NOT NULL,
    PRIMARY KEY (bucket_id, folder)
){CLUSTERED};

-- The number of the last batch of each gateway process, so that a repeated batch is not added twice.
CREATE TABLE usage_sources (
    source_id {BYTES} NOT NULL PRIMARY KEY,
    batch_number BIGINT NOT NULL,
    started_ms BIGINT NOT NULL,
    saved_ms BIGINT NOT NULL
){CLUSTERED};
