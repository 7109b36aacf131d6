-- A process of 0.23 compares `oldest_binary` with its release only if the schema is newer than 21.
{REFUSE_OLDER};

-- When the last of the requests arrived that changed the key, or uploaded the part: see `write_order.rs`.
ALTER TABLE heads ADD COLUMN last_arrived_ms BIGINT;
ALTER TABLE parts ADD COLUMN arrived_ms BIGINT;

-- An owner that needs more protection than the blob has, as JSON: see `protection.rs`. `is_underprotected` is 1 if
-- that owner is stored already.
ALTER TABLE layout_checks ADD COLUMN owner TEXT;
ALTER TABLE layout_checks ADD COLUMN is_underprotected BIGINT;
CREATE INDEX layout_checks_underprotected ON layout_checks (region) WHERE is_underprotected = 1;

-- Earlier releases let a copy share weaker bytes, so each region scans its objects once. A new store has no policy yet.
INSERT INTO settings (name, value) SELECT 'protection-scan', '' WHERE EXISTS (SELECT 1 FROM policies);
