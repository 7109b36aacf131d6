-- Versions of an import's source as clients last saw them here: see `imports/seen.rs`. `seen` is JSON. A row with an
-- empty `version_id` is a key that an operator has named.
CREATE TABLE import_seen (
    bucket_id BIGINT NOT NULL,
    key {BYTES} NOT NULL,
    version_id TEXT {BINARY} NOT NULL,
    seen TEXT NOT NULL,
    PRIMARY KEY (bucket_id, key, version_id)
){CLUSTERED};

-- The bucket's settings on both sides when they last agreed, as JSON.
CREATE TABLE import_settings (
    bucket_id BIGINT NOT NULL PRIMARY KEY,
    settings TEXT NOT NULL
);
