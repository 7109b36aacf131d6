
-- The length of a stray that a placement named until it was moved, re-encoded or dropped. NULL for all other strays.
ALTER TABLE strays ADD COLUMN old_copy_bytes BIGINT;
