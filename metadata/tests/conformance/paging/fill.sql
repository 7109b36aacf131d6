-- {ROWS} rows for every paged query. Bucket 1 has that many keys, uploads and parts of one upload. Bucket 2 has one key
-- with that many versions. The first byte of an id says what it names: 1, 2 and 3 the blobs of those keys, parts and
-- versions, 11, 12 and 13 their owners, 20 an upload. Keys are long, so that their indexes have many blocks.
CREATE FUNCTION pg_temp.id(kind INT, n BIGINT) RETURNS BYTEA LANGUAGE SQL IMMUTABLE
    RETURN decode(lpad(to_hex(kind), 2, '0') || lpad(to_hex(n), 30, '0'), 'hex');
CREATE TEMP TABLE numbers AS
    SELECT CAST(n AS BIGINT) AS n, lpad(CAST(n AS TEXT), 6, '0') AS name, convert_to(lpad(CAST(n AS TEXT), 200, '0'), 'UTF8') AS key
    FROM generate_series(1, {ROWS}) AS n;
CREATE TEMP TABLE stored AS
    SELECT n, kind, pg_temp.id(kind, n) AS blob_id, pg_temp.id(10 + kind, n) AS owner FROM generate_series(1, 3) AS kind, numbers;

INSERT INTO blobs (blob_id, state, len, since_ms, wrapped_key, master_key)
    SELECT blob_id, 'live', 10, n, CASE WHEN kind = 3 THEN blob_id END, CASE WHEN kind = 3 THEN 'master' END FROM stored;
INSERT INTO placements (blob_id, region, generation, layout, drives)
    SELECT blob_id, 'here', 0, '4+2', '\x000000010000000200000003000000040000000500000006' FROM stored;
INSERT INTO slices (owner, start, blob_id, blob_offset, len) SELECT owner, 0, blob_id, 0, 10 FROM stored;
INSERT INTO versions (uid, bucket_id, key, sequence, version_id, is_current, is_marker, size, etag, last_modified_ms,
        attributes, noncurrent_since_ms, lifecycle_due_ms)
    SELECT pg_temp.id(11, n), 1, key, 1, 'null', 1, 0, 10, 'e', n, '{}', NULL, n FROM numbers UNION ALL
    SELECT pg_temp.id(13, n), 2, 'deep', n, name, CAST(n = {ROWS} AS INT), 0, 10, 'e', n, '{}', NULLIF(n, {ROWS}), NULL FROM numbers;
INSERT INTO heads (bucket_id, key, last_sequence, last_modified_ms)
    SELECT bucket_id, key, sequence, last_modified_ms FROM versions WHERE is_current = 1;
INSERT INTO usage (bucket_id, versions, bytes) VALUES (1, {ROWS}, 10 * {ROWS}), (2, {ROWS}, 10 * {ROWS});
INSERT INTO object_parts (owner, part_number, start, size) SELECT pg_temp.id(11, 1), n, n, 1 FROM numbers;
INSERT INTO uploads (upload_id, bucket_id, key, created_ms, state, since_ms, attributes, lifecycle_due_ms)
    SELECT pg_temp.id(20, n), 1, key, n, 'open', n, '{}', n FROM numbers;
INSERT INTO parts (upload_id, part_number, uid, size, etag, last_modified_ms)
    SELECT pg_temp.id(20, 1), n, pg_temp.id(12, n), 10, 'e', n FROM numbers;

INSERT INTO debts (blob_id, region, generation, fragment_index, drive_number, kind, created_ms)
    SELECT blob_id, 'here', 0, 0, 1, 'missing', n FROM stored WHERE kind = 1;
INSERT INTO strays (drive_number, blob_id, region, generation, fragment_index, not_before_ms, doomed)
    SELECT drive_number, pg_temp.id(1, n), 'here', 1, 0, n, 0 FROM numbers, drives;
INSERT INTO garbage (not_before_ms, blob_id, owner) SELECT n, blob_id, owner FROM stored WHERE kind = 1;
INSERT INTO samples (due_ms, blob_id, stage, written_ms) SELECT n, blob_id, 0, n FROM stored WHERE kind = 1;
INSERT INTO layout_checks (region, blob_id) SELECT 'here', blob_id FROM stored WHERE kind = 1;
INSERT INTO lost_blobs (blob_id, region, lost_ms) SELECT blob_id, 'gone', n FROM stored WHERE kind = 3;
INSERT INTO owed_copies (blob_id, region, bucket_id, policy, turn, len, since_ms, due_ms)
    SELECT blob_id, 'west', 1, 'standard', 1, 10, n, n + 5 FROM stored WHERE kind = 1;
INSERT INTO demand_copies (blob_id, region, policy, len, read_ms, is_ended)
    SELECT blob_id, 'here', 'standard', 10, n, 0 FROM stored WHERE kind = 2;
INSERT INTO region_searches (region, bucket_id, begins_after, after_key, after_sequence, versions, is_done)
    VALUES ('west', 2, 0, '', 0, 0, 0);

INSERT INTO changes (transaction_id, bucket_id, key, sequence, kind, event, version_id, size, etag, at_ms)
    SELECT 1, 1, key, 1, 'put', 'put', 'null', 10, 'e', n FROM numbers;
INSERT INTO dead_letters (webhook, transaction_id, change_number, bucket_id, bucket_name, key, event, body, reason, at_ms)
    SELECT 'hook', 1, n, 1, 'b', key, 'put', '', '', n FROM numbers;
INSERT INTO webhook_messages (webhook, bucket_name, request_id, at_ms) SELECT 'hook', 'b', name, n FROM numbers;
INSERT INTO usage_deltas (bucket_id, versions, bytes) SELECT 2 + n, 0, 0 FROM numbers;
INSERT INTO outcomes (op_id, state, created_ms) SELECT pg_temp.id(30, n), 'done', n FROM numbers;

INSERT INTO buckets (name, created_ms, versioning, policy) SELECT 'z' || name, n, 'unversioned', 'standard' FROM numbers;
INSERT INTO rate_limits (kind, name, requests_per_second) SELECT 'bucket', 'z' || name, n FROM numbers;
INSERT INTO accounts (account_id, canonical_id, name, folded_name, created_ms) SELECT '200000' || name, name, name, name, n FROM numbers;
INSERT INTO iam_entities (entity_id, account_id, kind, folded_name, path, detail)
    SELECT name, '100000000001', 'user', name, '/',
        json_build_object('id', name, 'account', '100000000001', 'name', name, 'path', '/', 'created_ms', n, 'tags', json_build_object())
    FROM numbers;
INSERT INTO iam_entities (entity_id, account_id, kind, folded_name, path, detail) VALUES ('group', '100000000001', 'group', 'g', '/', '');
INSERT INTO iam_members (user_id, group_id) SELECT name, 'group' FROM numbers;
INSERT INTO iam_attachments (holder_id, policy_arn) SELECT name, 'arn' FROM numbers;
