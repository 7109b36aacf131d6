-- Sessions that outlast a sign-in to the console: see `identity/sessions/personal.rs`. NULL for all other sessions.

-- `signed_in_ms` is the time of that sign-in. `links_of` is its access key if the session signs its share links.
ALTER TABLE iam_sessions ADD COLUMN signed_in_ms BIGINT;
ALTER TABLE iam_sessions ADD COLUMN links_of TEXT {BINARY};
