-- Blobs whose owners' storage classes have changed, so that a region may have to re-encode them. `due_ms` is 0 until
-- an attempt has failed.
CREATE TABLE layout_checks (
    check_number {IDENTITY},
    region TEXT {BINARY} NOT NULL,
    blob_id {BYTES} NOT NULL,
    due_ms BIGINT NOT NULL DEFAULT 0,
    attempts BIGINT NOT NULL DEFAULT 0
);
CREATE INDEX layout_checks_due ON layout_checks (region, due_ms, check_number);

-- The storage class that a lifecycle transition gave the version; NULL for other changes. The CHECK on `event` can't
-- be widened while older processes run, so a transition is stored as 'put_tags' with this column set.
ALTER TABLE changes ADD COLUMN storage_class TEXT;
