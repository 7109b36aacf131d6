-- Sessions, sign-in links, share links and jobs of the web console: see `console.rs`. `owner` is an access key, and
-- `detail` is JSON.
CREATE TABLE console_records (
    kind TEXT {BINARY} NOT NULL,
    id TEXT {BINARY} NOT NULL,
    owner TEXT {BINARY} NOT NULL,
    expires_ms BIGINT NOT NULL,
    detail TEXT NOT NULL,
    PRIMARY KEY (kind, id)
);
CREATE INDEX console_records_by_owner ON console_records (kind, owner, id);
CREATE INDEX console_records_by_expiry ON console_records (expires_ms);
