-- A gateway's reads in progress as JSON, from which sweepers learn which deleted bytes must stay. NULL: it does
-- not report them.
ALTER TABLE processes ADD COLUMN reads TEXT;
