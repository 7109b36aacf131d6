-- Copies on demand: see `regions/demand/table.rs`.

-- The placement of this blob in this region, present or pending, is a copy on demand, charged to the budget of
-- `policy`. `read_ms` is a time at which it was read there; the copy worker may know a later one. `is_ended`: the
-- copy was promoted, cancelled or deleted, and the row only waits to be subtracted from `demand_totals`.
CREATE TABLE demand_copies (
    blob_id {BYTES} NOT NULL,
    region TEXT {BINARY} NOT NULL,
    policy TEXT {BINARY} NOT NULL,
    len BIGINT NOT NULL,
    read_ms BIGINT NOT NULL,
    is_ended BIGINT NOT NULL CHECK (is_ended IN (0, 1)),
    PRIMARY KEY (blob_id, region)
){CLUSTERED};
CREATE INDEX demand_copies_by_read ON demand_copies (region, is_ended, policy, read_ms, blob_id);

-- `blobs` and `bytes` add up `demand_copies`. `dropped` counts the copies that were dropped, and `last_generation` is
-- the highest generation that one of them was given.
CREATE TABLE demand_totals (
    region TEXT {BINARY} NOT NULL,
    policy TEXT {BINARY} NOT NULL,
    blobs BIGINT NOT NULL,
    bytes BIGINT NOT NULL,
    dropped BIGINT NOT NULL,
    last_generation BIGINT NOT NULL,
    PRIMARY KEY (region, policy)
){CLUSTERED};

-- The reads of one gateway in one interval, until the region's copy worker takes them. `reads` has 20 bytes for each
-- blob: its id, and how often it was read from another region, in millionths, as a big-endian number.
CREATE TABLE read_reports (
    report_number {IDENTITY},
    region TEXT {BINARY} NOT NULL,
    policy TEXT {BINARY} NOT NULL,
    made_ms BIGINT NOT NULL,
    reads {BYTES} NOT NULL
);
