-- The fields of `Vitals` as JSON. It locks none of Holdfast's tables, so no lock can block it.
WITH own AS (
    SELECT oid, relname, GREATEST(reltuples, 0)::bigint AS estimate FROM pg_class
    WHERE oid = ANY (ARRAY(SELECT to_regclass(unnest('{TABLES}'::text[]))::oid))
), locks AS MATERIALIZED (
    SELECT * FROM pg_locks
), sessions AS MATERIALIZED (
    -- A vacuum keeps no rows, and gives way to others. The start of another role's transaction is hidden.
    SELECT pid, datname, backend_xid, backend_xmin, xact_start,
        CASE WHEN datid IS NULL
            THEN json_build_object('standby', json_build_object('pid', pid, 'application', application_name))
            ELSE json_build_object('session', json_build_object('pid', pid, 'user', usename, 'application', application_name))
        END AS holder
    FROM pg_stat_activity
    WHERE usename IS NOT NULL AND pid <> pg_backend_pid() AND pid NOT IN (SELECT pid FROM pg_stat_progress_vacuum)
), prepared AS (
    SELECT transaction, json_build_object('prepared', json_build_object('gid', gid, 'database', database)) AS holder
    FROM pg_prepared_xacts
), vacuum_blockers AS (
    -- Every newer snapshot is as old as the oldest transaction id, so among equals the owner of that id comes first.
    SELECT holder, age(transaction) AS age, 0 AS rank FROM prepared
    UNION ALL
    SELECT holder, GREATEST(age(backend_xid), age(backend_xmin)),
        CASE WHEN age(backend_xid) >= COALESCE(age(backend_xmin), 0) THEN 0 ELSE 2 END
    FROM sessions
    UNION ALL
    SELECT json_build_object('slot', json_build_object('name', slot_name, 'is_active', active)),
        GREATEST(age(xmin), age(catalog_xmin)), 1
    FROM pg_replication_slots
), lock_holders AS (
    -- Holdfast's own transactions are short.
    SELECT pid, NULL AS virtualtransaction, holder FROM sessions
    WHERE xact_start IS NULL OR xact_start < clock_timestamp() - INTERVAL '5 s'
    UNION ALL
    -- The locks of a prepared transaction have no process.
    SELECT 0, virtualtransaction, holder FROM prepared JOIN locks ON transactionid = transaction AND pid IS NULL
), holdfast AS (
    -- Its connections share an advisory lock: see `watch.rs`.
    SELECT pid FROM locks WHERE locktype = 'advisory' AND mode = 'ShareLock' AND objsubid = 1 AND granted
    AND pid IN (SELECT pid FROM sessions WHERE datname = current_database())
), blocking_locks AS (
    SELECT holder, relname AS table, CASE WHEN granted THEN 0 ELSE 1 END AS rank
    FROM locks JOIN own ON own.oid = relation JOIN lock_holders
        ON lock_holders.pid = locks.pid OR locks.pid IS NULL AND lock_holders.virtualtransaction = locks.virtualtransaction
    WHERE locktype = 'relation' AND mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')
    AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
    UNION ALL
    -- Whoever waits for a row waits for the id of the transaction that has it.
    SELECT holder, NULL, 2
    FROM locks AS waiting JOIN locks AS held ON held.transactionid = waiting.transactionid AND held.granted JOIN lock_holders
        ON lock_holders.pid = held.pid OR held.pid IS NULL AND lock_holders.virtualtransaction = held.virtualtransaction
    WHERE NOT waiting.granted AND waiting.pid IN (SELECT pid FROM holdfast)
    AND NOT EXISTS (SELECT FROM holdfast WHERE holdfast.pid = held.pid)
)
SELECT json_build_object(
    'is_empty', to_regclass('meta') IS NULL,
    -- The tables of another role may belong to another store.
    'hidden_tables', (SELECT to_json(it) FROM (
        SELECT relnamespace::regnamespace::text AS schema, quote_ident(session_user) AS role,
            has_schema_privilege(relnamespace, 'USAGE') AS is_usable
        FROM pg_class WHERE relname = 'drive_marks' AND pg_has_role(relowner, 'USAGE') AND to_regclass('meta') IS NULL
        ORDER BY 1 LIMIT 1) AS it),
    'standby_names', current_setting('synchronous_standby_names'),
    'read_only_source', (SELECT source FROM pg_settings WHERE name = 'default_transaction_read_only' AND setting = 'on'),
    'is_archiving_failing', current_setting('archive_mode') <> 'off'
        AND EXISTS (SELECT FROM pg_stat_archiver WHERE last_failed_time > COALESCE(last_archived_time, '-infinity')),
    'oldest', (SELECT to_json(it) FROM (
        SELECT datname AS name, GREATEST(age(datfrozenxid), mxid_age(datminmxid), 0) AS age, datallowconn AS allows_connections
        -- An interrupted DROP DATABASE leaves this limit. PostgreSQL neither vacuums nor counts such a database.
        FROM pg_database WHERE datconnlimit <> -2 ORDER BY 2 DESC, 3 DESC, datname = current_database() DESC LIMIT 1) AS it),
    'freeze_age', current_setting('autovacuum_freeze_max_age')::bigint,
    'vacuum_blocker', (SELECT to_json(it) FROM vacuum_blockers AS it WHERE age > 0 ORDER BY age DESC, rank LIMIT 1),
    'lock', (SELECT to_json(it) FROM blocking_locks AS it ORDER BY rank, it.table <> ALL ('{REQUEST_TABLES}'::name[]), it.table LIMIT 1),
    'slots', (SELECT COALESCE(json_agg(it ORDER BY name), '[]') FROM (
        SELECT slot_name AS name, slot_type = 'physical' AS is_physical, active AS is_active,
            GREATEST(pg_current_wal_lsn() - restart_lsn, 0)::bigint AS retained_bytes
        FROM pg_replication_slots WHERE NOT temporary) AS it),
    'usual_log_bytes', pg_size_bytes(current_setting('max_wal_size')),
    'objects', (SELECT COALESCE(SUM(estimate), 0) FROM own WHERE relname = 'versions'),
    'parts', (SELECT COALESCE(SUM(estimate), 0) FROM own WHERE relname IN ('object_parts', 'parts'))
)::text
