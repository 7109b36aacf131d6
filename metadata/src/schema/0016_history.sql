-- Snapshots, history windows and forks: see `snapshots/mod.rs`.

-- The bits of `HistoryFlags`; NULL: none.
ALTER TABLE buckets ADD COLUMN history_flags BIGINT;

-- One row for each bucket with history. It is also the lock on the bucket's cuts, which object writes never take, and
-- it outlives a deleted bucket until the bucket's history is pruned. `settings` is JSON. `window_cut` is the oldest
-- cut of the window, NULL without one. The totals are of the rows in `kept_versions` that are counted.
CREATE TABLE histories (
    bucket_id BIGINT NOT NULL PRIMARY KEY,
    settings TEXT NOT NULL,
    last_cut BIGINT NOT NULL,
    confirmed_cut BIGINT NOT NULL,
    confirmed_ms BIGINT NOT NULL,
    window_cut BIGINT,
    schedule_due_ms BIGINT,
    review_due_ms BIGINT,
    kept_versions BIGINT NOT NULL,
    kept_bytes BIGINT NOT NULL
){CLUSTERED};

-- Consistent states of a bucket, numbered within it. Only a confirmed cut can be read.
CREATE TABLE cuts (
    bucket_id BIGINT NOT NULL,
    cut BIGINT NOT NULL,
    confirmed_ms BIGINT,
    PRIMARY KEY (bucket_id, cut)
){CLUSTERED};
CREATE INDEX cuts_by_time ON cuts (bucket_id, confirmed_ms, cut);

-- Named cuts. `every_seconds` identifies the schedule that took one.
CREATE TABLE snapshots (
    bucket_id BIGINT NOT NULL,
    name TEXT {BINARY} NOT NULL,
    cut BIGINT NOT NULL,
    created_ms BIGINT NOT NULL,
    locked_until_ms BIGINT,
    every_seconds BIGINT,
    PRIMARY KEY (bucket_id, name)
){CLUSTERED};
CREATE INDEX snapshots_by_cut ON snapshots (bucket_id, cut);

-- The undo log: the visible object of a key before its first change after a cut. `uid` and the columns after it are
-- those of `versions`, and NULL if the key had no object.
CREATE TABLE history (
    bucket_id BIGINT NOT NULL,
    key {BYTES} NOT NULL,
    cut BIGINT NOT NULL,
    uid {BYTES},
    sequence BIGINT,
    version_id TEXT {BINARY},
    size BIGINT,
    etag TEXT,
    last_modified_ms BIGINT,
    parts BIGINT,
    attributes TEXT,
    PRIMARY KEY (bucket_id, key, cut)
);
CREATE INDEX history_by_cut ON history (bucket_id, cut, key);
CREATE INDEX history_by_uid ON history (uid) WHERE uid IS NOT NULL;

-- Removed versions that still own their slices because `history` may refer to them. The worker checks a row that
-- `is_due`, and releases it or adds it to the bucket's totals.
CREATE TABLE kept_versions (
    uid {BYTES} NOT NULL PRIMARY KEY,
    bucket_id BIGINT NOT NULL,
    key {BYTES} NOT NULL,
    sequence BIGINT NOT NULL,
    size BIGINT NOT NULL,
    last_modified_ms BIGINT NOT NULL,
    attributes TEXT NOT NULL,
    is_due BIGINT NOT NULL,
    is_counted BIGINT NOT NULL
);
CREATE INDEX kept_versions_by_key ON kept_versions (bucket_id, key, sequence DESC);
CREATE INDEX kept_versions_due ON kept_versions (bucket_id, uid) WHERE is_due = 1;

-- Deleted cuts. The rows of `history` from (`after_cut`, `after_key`) up to `until_cut` are still to be checked.
CREATE TABLE dropped_cuts (
    bucket_id BIGINT NOT NULL,
    cut BIGINT NOT NULL,
    until_cut BIGINT NOT NULL,
    after_cut BIGINT NOT NULL,
    after_key {BYTES} NOT NULL,
    PRIMARY KEY (bucket_id, cut)
);

-- A cache for listings: all keys that a cut has in a range with many newer keys, as JSON.
CREATE TABLE cut_ranges (
    bucket_id BIGINT NOT NULL,
    cut BIGINT NOT NULL,
    from_key {BYTES} NOT NULL,
    until_key {BYTES} NOT NULL,
    keys TEXT NOT NULL,
    PRIMARY KEY (bucket_id, cut, from_key)
);

-- The newest restore of a bucket, from `cut`. `undo_cut` is the state before it. `progress` is JSON.
CREATE TABLE restores (
    bucket_id BIGINT NOT NULL PRIMARY KEY,
    cut BIGINT NOT NULL,
    undo_cut BIGINT NOT NULL,
    is_running BIGINT NOT NULL,
    progress TEXT NOT NULL
);

-- Buckets that inherit objects from a cut of another. `state` is 'attached', 'detaching', 'detached' or 'deleting';
-- the base is NULL in the last two. `from_key` is how far detaching has come.
CREATE TABLE forks (
    bucket_id BIGINT NOT NULL PRIMARY KEY,
    base_bucket_id BIGINT,
    base_cut BIGINT,
    source TEXT NOT NULL,
    state TEXT NOT NULL,
    from_key {BYTES} NOT NULL,
    objects_done BIGINT NOT NULL
);
CREATE INDEX forks_by_base ON forks (base_bucket_id, base_cut);

-- Keys whose object a fork has copied from its base, and no longer inherits.
CREATE TABLE fork_keys (
    bucket_id BIGINT NOT NULL,
    key {BYTES} NOT NULL,
    PRIMARY KEY (bucket_id, key)
){CLUSTERED};

-- Regions that are to have all bytes of a snapshot's cut. While one is pending, `since_cut` is an earlier cut that is
-- complete there, and `progress` is JSON.
CREATE TABLE snapshot_copies (
    bucket_id BIGINT NOT NULL,
    region TEXT {BINARY} NOT NULL,
    cut BIGINT NOT NULL,
    since_cut BIGINT,
    progress TEXT,
    due_ms BIGINT NOT NULL,
    complete_ms BIGINT,
    PRIMARY KEY (bucket_id, region, cut)
);
CREATE INDEX snapshot_copies_pending ON snapshot_copies (bucket_id, region, cut) WHERE complete_ms IS NULL;
