-- Who changed a key, and why: see `snapshots/log.rs`. NULL outside a history window, and in rows of release 0.23.0.

-- A row of `history` covers all changes of its key until the next cut. `last_change` is the newest, as a JSON object.
-- `earlier_changes` has the first few of the others, one object after the other, and `earlier_count` counts them all.
ALTER TABLE history ADD COLUMN last_change TEXT;
ALTER TABLE history ADD COLUMN earlier_changes TEXT;
ALTER TABLE history ADD COLUMN earlier_count BIGINT;
