-- Temporary credentials: see `identity/sessions.rs`. `holder_id` is the role or provider whose policies apply; with
-- NULL the rights are those of `parent_key`. `source` is the key or the provider's subject that sessions are counted
-- by. `detail` is the whole record as JSON.
CREATE TABLE iam_sessions (
    session_key TEXT {BINARY} NOT NULL PRIMARY KEY,
    owner_id TEXT {BINARY} NOT NULL,
    holder_id TEXT {BINARY},
    provider_id TEXT {BINARY},
    parent_key TEXT {BINARY},
    parent_session TEXT {BINARY},
    source TEXT {BINARY} NOT NULL,
    ends_ms BIGINT NOT NULL,
    salt TEXT NOT NULL,
    detail TEXT NOT NULL
);
CREATE INDEX iam_sessions_by_source ON iam_sessions (source, ends_ms);
CREATE INDEX iam_sessions_by_end ON iam_sessions (ends_ms);
