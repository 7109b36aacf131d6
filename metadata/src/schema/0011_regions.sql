-- Since when no region is owed the version that replaced a fallback. NULL: one is, or no review has seen that yet.
ALTER TABLE fallbacks ADD COLUMN unowed_ms BIGINT;
