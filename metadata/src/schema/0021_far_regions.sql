-- The safe point of a bucket in a region: see `snapshots/safe_points.rs`. `selection` is JSON that says which objects
-- the region gets, and empty if it gets none any more. `cut` is complete there, and has every write before `as_of_ms`.
-- `is_outdated`: it was checked for another selection. `next_cut` was begun at `begun_ms`, and is being checked;
-- `progress` is JSON. `dropped_ms` is set while the point is given up for lack of space.
CREATE TABLE safe_points (
    bucket_id BIGINT NOT NULL,
    region TEXT {BINARY} NOT NULL,
    selection TEXT NOT NULL,
    cut BIGINT,
    as_of_ms BIGINT NOT NULL,
    is_outdated BIGINT NOT NULL,
    next_cut BIGINT,
    begun_ms BIGINT NOT NULL,
    progress TEXT,
    dropped_ms BIGINT,
    PRIMARY KEY (bucket_id, region)
){CLUSTERED};

-- The totals of the rows in `kept_versions` that only safe points need. Their `is_counted` is 2.
ALTER TABLE histories ADD COLUMN point_versions BIGINT;
ALTER TABLE histories ADD COLUMN point_bytes BIGINT;

-- When the key was changed.
ALTER TABLE history ADD COLUMN changed_ms BIGINT;

-- The digests that a copy of the part needs: its ETag, and its CRC-64/NVME if `checksum` is another one. That is JSON,
-- and repeats the ETag, because an older binary that replaces the part leaves the column as it is.
ALTER TABLE parts ADD COLUMN default_checksum TEXT;
ALTER TABLE object_parts ADD COLUMN default_checksum TEXT;
ALTER TABLE object_parts ADD COLUMN etag TEXT;

-- Prefixes that are kept in a region: see `regions/pins.rs`. A released pin has `expires_ms` 0. `progress` is JSON.
CREATE TABLE pins (
    pin_id {BYTES} NOT NULL PRIMARY KEY,
    bucket_id BIGINT NOT NULL,
    region TEXT {BINARY} NOT NULL,
    prefix {BYTES} NOT NULL,
    name TEXT {BINARY} NOT NULL,
    expires_ms BIGINT NOT NULL,
    is_settled BIGINT NOT NULL,
    progress TEXT NOT NULL
);
CREATE INDEX pins_by_bucket ON pins (bucket_id);

-- The blobs of a pin that had no full copy in its region.
CREATE TABLE pinned_blobs (
    pin_id {BYTES} NOT NULL,
    blob_id {BYTES} NOT NULL,
    region TEXT {BINARY} NOT NULL,
    PRIMARY KEY (pin_id, blob_id)
){CLUSTERED};
CREATE INDEX pinned_blobs_by_blob ON pinned_blobs (blob_id);
