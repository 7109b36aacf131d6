-- Other S3 services: see `links/mod.rs`. `detail` is JSON. The secret is encrypted like that of an access key.
CREATE TABLE links (
    name TEXT {BINARY} NOT NULL PRIMARY KEY,
    detail TEXT NOT NULL,
    sealed_secret TEXT NOT NULL
);

-- A bucket and one of its destinations. `link` is NULL for a bucket of this store, and `plan` is JSON. `bucket_id`
-- is NULL while the rows of a removed route are deleted. A comparison is running if `compare_after` is not NULL.
-- `comparison` is then 1, or 3 if it sends replicas too. Its keys are queued with that number.
CREATE TABLE link_routes (
    route_id {BYTES} NOT NULL PRIMARY KEY,
    bucket_id BIGINT,
    link TEXT {BINARY},
    plan TEXT NOT NULL,
    compare_after {BYTES},
    comparison BIGINT NOT NULL,
    compared_ms BIGINT NOT NULL,
    error TEXT
);
CREATE INDEX link_routes_by_bucket ON link_routes (bucket_id);

-- Keys to bring up to date at a destination. `stamp` rises whenever the key is queued again. `changed_ms` is the time
-- of its oldest unsent change, and NULL if it is only to be compared. `error` is set once the key is set aside.
CREATE TABLE link_queue (
    route_id {BYTES} NOT NULL,
    key {BYTES} NOT NULL,
    stamp BIGINT NOT NULL,
    changed_ms BIGINT,
    comparison BIGINT NOT NULL,
    due_ms BIGINT NOT NULL,
    attempts BIGINT NOT NULL,
    error TEXT,
    PRIMARY KEY (route_id, key)
);
CREATE INDEX link_queue_due ON link_queue (route_id, due_ms);
CREATE INDEX link_queue_changed ON link_queue (route_id, changed_ms) WHERE changed_ms IS NOT NULL;
CREATE INDEX link_queue_failed ON link_queue (route_id, key) WHERE error IS NOT NULL;

-- Versions that a destination has acknowledged. `receipt` is JSON.
CREATE TABLE link_receipts (
    route_id {BYTES} NOT NULL,
    key {BYTES} NOT NULL,
    uid {BYTES} NOT NULL,
    receipt TEXT NOT NULL,
    PRIMARY KEY (route_id, key, uid)
){CLUSTERED};

-- Replicas that arrived beneath a concurrent write.
CREATE TABLE link_conflicts (
    bucket_id BIGINT NOT NULL,
    uid {BYTES} NOT NULL,
    key {BYTES} NOT NULL,
    loser TEXT NOT NULL,
    winner TEXT NOT NULL,
    at_ms BIGINT NOT NULL,
    PRIMARY KEY (bucket_id, uid)
);
CREATE INDEX link_conflicts_by_age ON link_conflicts (at_ms);

-- Buckets that are imported from a link: see `imports/mod.rs`. `job` is JSON, and `revision` rises with each order
-- of an operator.
CREATE TABLE imports (
    bucket_id BIGINT NOT NULL PRIMARY KEY,
    link TEXT {BINARY},
    revision BIGINT NOT NULL,
    job TEXT NOT NULL
);

-- Versions of the source that a client has deleted or changed here. An empty `version_id` stands for all of a key.
CREATE TABLE import_overrides (
    bucket_id BIGINT NOT NULL,
    key {BYTES} NOT NULL,
    version_id TEXT {BINARY} NOT NULL,
    at_ms BIGINT NOT NULL,
    PRIMARY KEY (bucket_id, key, version_id)
){CLUSTERED};

-- Imported versions whose retention becomes COMPLIANCE when the import finishes.
CREATE TABLE import_locks (
    bucket_id BIGINT NOT NULL,
    key {BYTES} NOT NULL,
    uid {BYTES} NOT NULL,
    until_ms BIGINT NOT NULL,
    PRIMARY KEY (bucket_id, key, uid)
){CLUSTERED};
