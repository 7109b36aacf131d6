-- Buckets that cache a bucket at a link: see `imports/caches.rs`. Their settings are the bucket setting `cache`. The
-- numbers add up the reports of all processes, and `reports` counts those reports.
CREATE TABLE caches (
    bucket_id BIGINT NOT NULL PRIMARY KEY,
    link TEXT {BINARY} NOT NULL,
    reports BIGINT NOT NULL,
    hits BIGINT NOT NULL,
    misses BIGINT NOT NULL,
    served_bytes BIGINT NOT NULL,
    fetched_bytes BIGINT NOT NULL,
    error TEXT,
    error_ms BIGINT NOT NULL
);

-- The keys that one process has read in one interval, until the cache's worker takes them. `reads` is JSON.
CREATE TABLE cache_reports (
    bucket_id BIGINT NOT NULL,
    report_number BIGINT NOT NULL,
    made_ms BIGINT NOT NULL,
    reads TEXT NOT NULL,
    PRIMARY KEY (bucket_id, report_number)
);

-- One row for each version of a cache. `read_ms` is a time at which it was read, and the worker may know a later one.
CREATE TABLE cached_objects (
    bucket_id BIGINT NOT NULL,
    key {BYTES} NOT NULL,
    uid {BYTES} NOT NULL,
    size BIGINT NOT NULL,
    read_ms BIGINT NOT NULL,
    PRIMARY KEY (bucket_id, key)
){CLUSTERED};
CREATE INDEX cached_objects_by_read ON cached_objects (bucket_id, read_ms, key);

-- The garbage that caches have left, until it is swept. Backups don't hold it.
CREATE TABLE evicted_blobs (
    blob_id {BYTES} NOT NULL PRIMARY KEY,
    bucket_id BIGINT NOT NULL,
    len BIGINT NOT NULL,
    not_before_ms BIGINT NOT NULL
){CLUSTERED};
CREATE INDEX evicted_blobs_by_bucket ON evicted_blobs (bucket_id);
