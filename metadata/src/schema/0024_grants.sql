-- The webhooks and the remote buckets that an account may name in its rules: see `grants.rs`. `kind` is `webhook` or
-- `link`, and `target` is its name. `remote_bucket` is empty for a webhook.
CREATE TABLE account_grants (
    kind TEXT {BINARY} NOT NULL,
    target TEXT {BINARY} NOT NULL,
    remote_bucket TEXT {BINARY} NOT NULL,
    account_id TEXT {BINARY} NOT NULL,
    PRIMARY KEY (kind, target, remote_bucket, account_id)
){CLUSTERED};
