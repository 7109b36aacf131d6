-- Keys and settings that differ from another store: see `links/differences.rs`. `route_id` is all zeros for the source
-- of the bucket's import. `subject` is `k` and a key, or `s` and the name of a setting. `kind` and `choice` are JSON.
CREATE TABLE link_differences (
    route_id {BYTES} NOT NULL,
    bucket_id BIGINT NOT NULL,
    subject {BYTES} NOT NULL,
    kind TEXT NOT NULL,
    reason TEXT NOT NULL,
    fingerprint TEXT NOT NULL,
    choice TEXT NOT NULL,
    at_ms BIGINT NOT NULL,
    PRIMARY KEY (route_id, bucket_id, subject)
);
CREATE INDEX link_differences_open ON link_differences (route_id, bucket_id) WHERE choice <> '"both"';

-- The start of the route's first comparison that records differences.
ALTER TABLE link_routes ADD COLUMN first_compared_ms BIGINT;
