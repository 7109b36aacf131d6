-- How fast one region may copy from another. A limit applies from `start_minute` to `end_minute` of each day (UTC),
-- and all day where both are 0.
CREATE TABLE bandwidth_limits (
    from_region TEXT {BINARY} NOT NULL,
    to_region TEXT {BINARY} NOT NULL,
    start_minute BIGINT NOT NULL,
    end_minute BIGINT NOT NULL,
    bytes_per_second BIGINT NOT NULL,
    PRIMARY KEY (from_region, to_region, start_minute, end_minute)
){CLUSTERED};

-- The progress of a re-encode in each region but the first, whose progress is in the job's own row.
CREATE TABLE reencode_regions (
    job_number BIGINT NOT NULL,
    region TEXT {BINARY} NOT NULL,
    holder {BYTES},
    progress TEXT NOT NULL,
    is_done BIGINT NOT NULL CHECK (is_done IN (0, 1)),
    PRIMARY KEY (job_number, region)
){CLUSTERED};
ALTER TABLE reencode_jobs ADD COLUMN first_region_done BIGINT NOT NULL DEFAULT 0;
