//! Rows that must not be in the database while no transaction is running.

/// Named queries that count forbidden rows.
pub(crate) const FORBIDDEN: &[(&str, &str)] = &[
    (
        "references to blobs that are not live",
        "SELECT COUNT(*) FROM slices LEFT JOIN blobs ON blobs.blob_id = slices.blob_id \
         WHERE blobs.blob_id IS NULL OR blobs.state <> 'live'",
    ),
    (
        "live blobs that nobody refers to and nobody will sweep",
        "SELECT COUNT(*) FROM blobs WHERE state = 'live' \
         AND NOT EXISTS (SELECT 1 FROM slices WHERE slices.blob_id = blobs.blob_id) \
         AND NOT EXISTS (SELECT 1 FROM garbage WHERE garbage.blob_id = blobs.blob_id)",
    ),
    (
        "slices without an owner",
        "SELECT COUNT(*) FROM slices \
         WHERE NOT EXISTS (SELECT 1 FROM versions WHERE versions.uid = slices.owner) \
         AND NOT EXISTS (SELECT 1 FROM fallbacks WHERE fallbacks.uid = slices.owner) \
         AND NOT EXISTS (SELECT 1 FROM kept_versions WHERE kept_versions.uid = slices.owner) \
         AND NOT EXISTS (SELECT 1 FROM parts WHERE parts.uid = slices.owner)",
    ),
    (
        "objects in history whose slices are not their size",
        "SELECT COUNT(*) FROM history WHERE size <> \
         (SELECT COALESCE(SUM(len), 0) FROM slices WHERE slices.owner = history.uid)",
    ),
    (
        "kept versions that nothing needs and the worker will not check",
        "SELECT COUNT(*) FROM kept_versions WHERE is_due = 0 \
         AND NOT EXISTS (SELECT 1 FROM history WHERE history.uid = kept_versions.uid)",
    ),
    (
        "totals of history that are not the sum of its kept versions",
        "SELECT COUNT(*) FROM histories WHERE kept_bytes <> (SELECT COALESCE(SUM(size), 0) \
         FROM kept_versions AS kept WHERE kept.bucket_id = histories.bucket_id AND is_counted = 1) \
         OR COALESCE(point_bytes, 0) <> (SELECT COALESCE(SUM(size), 0) \
         FROM kept_versions AS kept WHERE kept.bucket_id = histories.bucket_id AND is_counted = 2)",
    ),
    (
        "versions whose slices are not their size",
        "SELECT COUNT(*) FROM versions WHERE size <> \
         (SELECT COALESCE(SUM(len), 0) FROM slices WHERE slices.owner = versions.uid)",
    ),
    (
        "parts whose slices are not their size",
        "SELECT COUNT(*) FROM parts WHERE size <> \
         (SELECT COALESCE(SUM(len), 0) FROM slices WHERE slices.owner = parts.uid)",
    ),
    (
        "writes of no group, or of an open one without their bytes",
        "SELECT COUNT(*) FROM group_writes LEFT JOIN uploads ON uploads.upload_id = group_id \
         WHERE uploads.state IS NULL OR (uploads.state = 'open' \
         AND NOT EXISTS (SELECT 1 FROM parts WHERE parts.uid = group_writes.uid))",
    ),
    (
        "fallbacks whose slices are not their size",
        "SELECT COUNT(*) FROM fallbacks WHERE size <> \
         (SELECT COALESCE(SUM(len), 0) FROM slices WHERE slices.owner = fallbacks.uid)",
    ),
    (
        "versions that are current and not the newest, or the other way round",
        "SELECT COUNT(*) FROM versions WHERE is_current <> CASE WHEN sequence = \
         (SELECT MAX(newest.sequence) FROM versions AS newest \
         WHERE newest.bucket_id = versions.bucket_id AND newest.key = versions.key) \
         THEN 1 ELSE 0 END",
    ),
    (
        "versions of a sequence that their key has not reached",
        "SELECT COUNT(*) FROM versions LEFT JOIN heads \
         ON heads.bucket_id = versions.bucket_id AND heads.key = versions.key \
         WHERE heads.last_sequence IS NULL OR heads.last_sequence < versions.sequence",
    ),
    (
        "versions of buckets that are gone, and open uploads that the release queue does not lead to",
        "SELECT (SELECT COUNT(*) FROM versions WHERE bucket_id NOT IN \
         (SELECT bucket_id FROM buckets)) + (SELECT COUNT(*) FROM uploads WHERE state = 'open' \
         AND bucket_id NOT IN (SELECT bucket_id FROM buckets) AND bucket_id NOT IN \
         (SELECT bucket_id FROM uploads WHERE state = 'aborted' AND since_ms = 0))",
    ),
    (
        "parts of uploads that are neither open nor in the release queue",
        "SELECT COUNT(*) FROM parts LEFT JOIN uploads ON uploads.upload_id = parts.upload_id \
         WHERE uploads.upload_id IS NULL OR uploads.state = 'completed' \
         OR (uploads.state = 'aborted' AND uploads.since_ms <> 0)",
    ),
    (
        "parts of objects without an object, whose rest may be in the release queue",
        "SELECT COUNT(*) FROM object_parts \
         WHERE NOT EXISTS (SELECT 1 FROM versions WHERE versions.uid = object_parts.owner) \
         AND NOT EXISTS (SELECT 1 FROM fallbacks WHERE fallbacks.uid = object_parts.owner) \
         AND NOT EXISTS (SELECT 1 FROM kept_versions WHERE kept_versions.uid = object_parts.owner) \
         AND NOT EXISTS (SELECT 1 FROM parts WHERE parts.uid = object_parts.owner)",
    ),
    (
        "bytes that the totals miss",
        "SELECT CAST(ABS((SELECT COALESCE(SUM(size), 0) FROM versions WHERE is_marker = 0) \
         - (SELECT COALESCE(SUM(bytes), 0) FROM usage) \
         - (SELECT COALESCE(SUM(bytes), 0) FROM usage_deltas)) AS BIGINT)",
    ),
    (
        "bytes of parts that the totals miss",
        "SELECT CAST(ABS((SELECT COALESCE(SUM(parts.size), 0) FROM parts \
         JOIN uploads ON uploads.upload_id = parts.upload_id WHERE uploads.state = 'open' \
         AND uploads.bucket_id IN (SELECT bucket_id FROM buckets)) \
         - (SELECT COALESCE(SUM(part_bytes), 0) FROM usage \
         WHERE bucket_id IN (SELECT bucket_id FROM buckets)) \
         - (SELECT COALESCE(SUM(part_bytes), 0) FROM usage_deltas \
         WHERE bucket_id IN (SELECT bucket_id FROM buckets))) AS BIGINT)",
    ),
    (
        "versions that the totals miss",
        "SELECT CAST(ABS((SELECT COUNT(*) FROM versions WHERE is_marker = 0) \
         - (SELECT COALESCE(SUM(versions), 0) FROM usage) \
         - (SELECT COALESCE(SUM(versions), 0) FROM usage_deltas)) AS BIGINT)",
    ),
    (
        "rate limits of buckets and keys that are gone",
        "SELECT COUNT(*) FROM rate_limits WHERE \
         (kind = 'bucket' AND name NOT IN (SELECT name FROM buckets)) OR \
         (kind = 'key' AND name NOT IN (SELECT access_key FROM access_keys))",
    ),
    (
        "keys, buckets and IAM records whose owner is gone",
        "SELECT COUNT(*) FROM (SELECT account_id AS id FROM access_keys \
         UNION ALL SELECT user_id FROM access_keys UNION ALL SELECT owner_id FROM buckets \
         UNION ALL SELECT account_id FROM iam_entities UNION ALL SELECT user_id FROM iam_members \
         UNION ALL SELECT group_id FROM iam_members UNION ALL SELECT holder_id FROM iam_attachments \
         UNION ALL SELECT holder_id FROM iam_inline_policies \
         UNION ALL SELECT policy_id FROM iam_policy_versions) AS owners \
         WHERE id NOT IN (SELECT account_id FROM accounts UNION ALL SELECT entity_id FROM iam_entities)",
    ),
    (
        "keys that release 0.5 would take for valid root keys although they are not",
        "SELECT COUNT(*) FROM access_keys WHERE (disabled = 0 OR policy IS NOT NULL) \
         AND (status IS NOT NULL OR account_id IS NOT NULL OR user_id IS NOT NULL OR expires_ms IS NOT NULL)",
    ),
];
