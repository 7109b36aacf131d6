
-- The drive's class; NULL: `default`. It is not in `detail`, which processes overwrite with the state that they see.
ALTER TABLE drives ADD COLUMN class TEXT;
