"""PostgreSQL after years of neglect. Holdfast's role has no privileges here. The part `newest-postgres` repeats these tests."""

import contextlib
import http.client
import json
import re
import resource
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from botocore.exceptions import ClientError
from lab import BareServe, Database, fetch, free_port, wait
from lab.advice import Advice, findings
from lab.machines import Machines

ONCE = {"total_max_attempts": 1}


def sql(database, *statements):
    options = [word for it in statements for word in ["-c", it]]
    return database.run("psql", *database.leader(), "-XAtq", "-v", "ON_ERROR_STOP=1", *options).strip()


def configure(database, server, *lines):
    with (database.folder / f"{server}/postgresql.auto.conf").open("a") as file:
        print(*lines, sep="\n", file=file)


def control(database, server, *words):
    database.run("pg_ctl", "-D", server, "-l", f"log{server}", "-w", *words)


def use_plain_role(store, database):
    sql(database, "SET synchronous_commit = local", "CREATE ROLE plain LOGIN PASSWORD 'first'", "ALTER DATABASE holdfast OWNER TO plain")
    rules = database.folder / "0/pg_hba.conf"
    rules.write_text(f"local all plain scram-sha-256\n{rules.read_text()}")
    control(database, 0, "reload")
    store.environment["HOLDFAST_METADATA_URL"] = database.url.replace("holdfast@", "plain:first@")


@contextlib.contextmanager
def session(database, statements):
    """A psql that is left open in a transaction. Yields its process in the server."""
    command = [database.program("psql"), *map(str, database.leader()), "-XAtq"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as psql:
        print(f"BEGIN; {statements}; SELECT 'pid', pg_backend_pid();", file=psql.stdin, flush=True)
        yield next(it for it in psql.stdout if it.startswith("pid|")).strip().removeprefix("pid|")


@contextlib.contextmanager
def serving(standbys, *settings):
    store = BareServe("storage_node.reserve_bytes = 0")
    database = Database(store.folder / "database", standbys=standbys)
    try:
        database.start()
        configure(database, 0, *settings)
        control(database, 0, "restart")
        use_plain_role(store, database)
        store.start()
        store.wait_until_ready()
        store.s3 = store.client("s3", retries=ONCE)
        store.s3.create_bucket(Bucket="films")
        yield store, database
    finally:
        database.stop()
        store.close()


@pytest.fixture(scope="module")
def served():
    """Each test heals what it has broken."""
    with serving(0, "max_prepared_transactions = 1", "autovacuum = off", "archive_mode = on", "archive_command = 'true'") as lab:
        yield lab


def put(store, key="film"):
    store.s3.put_object(Bucket="films", Key=key, Body=b"film")


def codes(store):
    return [it["code"] for it in json.loads(store.admin("status --json || true"))["findings"]]


def metric(store, series):
    found = re.search(rf"(?m)^holdfast_database_{re.escape(series)} (\d+)$", fetch(f"{store.admin_url}/metrics")[2].decode())
    return int(found[1]) if found else -1


def skip_transactions(database, next_id):
    """Restarts the leader with this transaction id, which must be the first of a file in pg_xact."""
    control(database, 0, "-m", "fast", "stop")
    database.run("pg_resetwal", "-x", next_id, "-D", 0)
    statuses = database.folder / f"0/pg_xact/{next_id >> 20:04X}"
    statuses.write_bytes(bytes(1 << 18))
    shutil.chown(statuses, statuses.parent.owner())
    control(database, 0, "restart")


def test_what_holds_the_vacuum_back_is_named_long_before_the_wraparound():
    with serving(0, "wal_level = logical", "max_prepared_transactions = 1", "autovacuum = off") as (store, database):
        sql(database, "SELECT pg_create_logical_replication_slot('forgotten', 'pgoutput')")
        sql(database, "SELECT pg_current_xact_id()", "BEGIN; CREATE TABLE other (); PREPARE TRANSACTION 'it''s'")
        skip_transactions(database, 11 << 20)
        slot = Advice(store, "database-vacuum-blocked", "slot forgotten")
        assert metric(store, "vacuum_blocker_age") > 11_000_000
        sql(database, slot.command("SELECT pg_drop_replication_slot('{}')"))
        prepared = Advice(store, "database-vacuum-blocked", "prepared transaction")
        sql(database, prepared.command("ROLLBACK PREPARED '{}'"))
        prepared.await_end()


def test_the_warning_of_the_wraparound_stops_nothing_and_hides_no_cancelled_commit():
    with Machines(database=lambda folder: Database(folder, standbys=0)) as cluster:
        database, folder = cluster.database, cluster.database.folder
        use_plain_role(cluster, database)
        configure(database, 0, "wal_level = logical", "autovacuum_naptime = 1h")
        control(database, 0, "restart")
        sql(database, "SELECT pg_create_logical_replication_slot('forgotten', 'pgoutput')")
        skip_transactions(database, 2013 << 20)
        database.ports.append(free_port())
        database.start_server(1)
        configure(database, 0, "synchronous_standby_names = '*'")
        control(database, 0, "reload")
        assert "WARNING" in database.run("psql", *database.leader(), "-Xc", "SELECT pg_current_xact_id()", stderr=subprocess.STDOUT)

        cluster.add("m1")
        cluster.s3 = cluster.client("s3", retries=ONCE)
        cluster.s3.create_bucket(Bucket="films")
        put(cluster)
        old = Advice(cluster, "database-wraparound", "slot forgotten holds the vacuum back")
        assert codes(cluster)[0] == "database-wraparound" and metric(cluster, "transaction_id_age") > 2_100_000_000

        # A far gateway needs a read lease, and sends the writes of a part in the message of its COMMIT.
        for name, region, port in zip(["e1", "w1"], ["east", "us-east-1"], database.ports, strict=True):
            cluster.config += f'[[metadata.servers]]\nname = "{name}"\nregion = "{region}"\nhost = "{folder}:{port}"\n'
        cluster.config = f'[metadata]\nfailover = "standbys"\n{cluster.config}'
        far = cluster.client("s3", url=cluster.start_gateway("far"), retries=ONCE)
        part = {"Bucket": "films", "Key": "parts", "PartNumber": 1, "Body": b"part"}
        part["UploadId"] = far.create_multipart_upload(Bucket="films", Key="parts")["UploadId"]
        sql(database, "ALTER SYSTEM SET log_statement = 'all'", "SELECT pg_reload_conf()")
        wait("a buffered commit", lambda: far.upload_part(**part) and "/* COMMIT */" in (folder / "log0").read_text())
        assert "may not have reached any standby" not in (cluster.folder / "far.log").read_text()
        cluster.processes[-1].kill()

        control(database, 1, "-m", "immediate", "stop")
        with ThreadPoolExecutor() as pool:
            cancelled = pool.submit(put, cluster, "cancelled")
            cancel = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
            wait("a cancelled barrier", lambda: sql(database, cancel) and "can't confirm" in (cluster.folder / "m1.log").read_text())
            assert not cancelled.done() or cancelled.exception()
            control(database, 1, "restart")
        wait("writes", lambda: fetch(f"{cluster.admin_url}/readyz?writes")[0] == 200)
        put(cluster)

        sql(database, old.command("SELECT pg_drop_replication_slot('{}')"))
        sql(database, "ALTER SYSTEM SET autovacuum_naptime = 1", "SELECT pg_reload_conf()")
        old.await_end()
        wait("the vacuum", lambda: 0 <= metric(cluster, "transaction_id_age") < 1_000_000)


def test_a_dead_standby_behind_one_host_name_and_its_log_are_reported():
    with serving(2, "min_wal_size = 32MB", "max_wal_size = 32MB") as (store, database):
        for standby in [1, 2]:
            sql(database, f"SELECT pg_create_physical_replication_slot('standby{standby}')")
            configure(database, standby, f"primary_slot_name = 'standby{standby}'")
            control(database, standby, "reload")
        wait("the slots", lambda: sql(database, "SELECT count(*) FROM pg_replication_slots WHERE active") == "2")
        assert not findings(store, "database-standby-missing")
        sql(database, "ALTER SYSTEM SET synchronous_standby_names = 'misspelt'", "SELECT pg_reload_conf()")
        assert "'misspelt', but the connected standbys are named walreceiver" in Advice(store, "no-database-standby").text
        sql(database, "ALTER SYSTEM SET synchronous_standby_names = '*'", "SELECT pg_reload_conf()")
        control(database, 2, "-m", "immediate", "stop")
        missing = Advice(store, "database-standby-missing", "standby2")
        assert not findings(store, "database-log-retained")
        sql(database, *3 * ["SELECT pg_logical_emit_message(true, '', '')", "SELECT pg_switch_wal()"])
        retained = Advice(store, "database-log-retained", "standby2")
        assert metric(store, 'slot_retained_bytes{slot="standby2"}') > 32 << 20
        sql(database, retained.command("SELECT pg_drop_replication_slot('{}')"))
        retained.await_end()
        missing.await_end()


def test_a_forgotten_lock_is_named_with_the_statement_that_ends_it(served):
    store, database = served
    with session(database, "LOCK TABLE versions IN SHARE MODE") as pid, ThreadPoolExecutor() as pool:
        blocked = pool.submit(put, store)
        locked = Advice(store, "database-locked", f"process {pid}")
        assert codes(store)[0] == "database-locked" and "table versions" in locked.text
        sql(database, locked.command("SELECT pg_terminate_backend({})"))
        blocked.result()
    locked.await_end()

    # This lock blocks reads too, but not the search for it.
    with session(database, "LOCK TABLE versions") as pid:
        text = store.admin("status 2>&1; test $? = 1")
        assert f"pg_terminate_backend({pid})" in text and "it did not arrive in time" in text, text

    with session(database, "SELECT FROM heads FOR UPDATE"), ThreadPoolExecutor() as pool:
        blocked = pool.submit(put, store)
        sql(database, Advice(store, "database-locked", "locks rows").command("SELECT pg_terminate_backend({})"))
        blocked.result()

    sql(database, "BEGIN; LOCK TABLE versions IN SHARE MODE; PREPARE TRANSACTION 'old'")
    sql(database, Advice(store, "database-locked", "prepared transaction").command("ROLLBACK PREPARED '{}'"))
    put(store)


def test_a_changed_password_is_not_an_offline_server(served):
    store, database = served
    sql(database, "ALTER ROLE plain PASSWORD 'second'")
    refused = Advice(store, "database-connection-failed", "password")
    assert "Restart no gateway or worker" in refused.text
    assert not {"no-database-leader", "database-server-offline"} & set(codes(store))
    assert "connection failed" in store.admin("status").partition("\n DATABASE ")[2]
    sql(database, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'plain'")
    wait("the reason", lambda: "refuses Holdfast's password" in fetch(f"{store.admin_url}/readyz")[2].decode())
    assert codes(store)[0] == "database-connection-failed"
    sql(database, "ALTER ROLE plain PASSWORD 'first' VALID UNTIL '2020-01-01'")
    assert codes(store)[0] == "database-connection-failed"
    sql(database, refused.command("ALTER ROLE NAME VALID UNTIL 'infinity'").replace("NAME", "plain"))
    store.wait_until_ready()
    refused.await_end()


def test_tables_that_the_role_cannot_see_are_not_a_lost_database(served):
    store, database = served
    sql(database, "REVOKE ALL ON SCHEMA public FROM PUBLIC, pg_database_owner")
    hidden = Advice(store, "database-connection-failed", "may not use the schema public")
    assert codes(store)[0] == "database-connection-failed" and "database-empty" not in codes(store)
    sql(database, hidden.command("GRANT USAGE, CREATE ON SCHEMA {} TO {}"))
    hidden.await_end()
    put(store)

    sql(database, "ALTER ROLE plain SET search_path = other")
    hidden = Advice(store, "database-connection-failed", "search_path without the schema public")
    sql(database, hidden.command("ALTER ROLE {} SET search_path = {}"), "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'plain'")
    hidden.await_end()
    wait("writes", lambda: fetch(f"{store.admin_url}/readyz?writes")[0] == 200)


def test_a_read_only_default_is_named(served):
    store, database = served
    sql(database, "ALTER SYSTEM SET default_transaction_read_only = on", "SELECT pg_reload_conf()")
    refused = Advice(store, "metadata-read-only", "default_transaction_read_only is on (its source: configuration file)")
    sql(database, "SET default_transaction_read_only = off", "ALTER SYSTEM RESET default_transaction_read_only", "SELECT pg_reload_conf()")
    refused.await_end()
    wait("writes", lambda: fetch(f"{store.admin_url}/readyz?writes")[0] == 200)


def test_a_failing_archive_is_reported(served):
    store, database = served
    switch = ["SELECT pg_reload_conf()", "SELECT pg_logical_emit_message(true, '', '')", "SELECT pg_switch_wal()"]
    sql(database, "ALTER SYSTEM SET archive_command = 'false'", *switch)
    failing = Advice(store, "database-log-retained", "archive_command")
    sql(database, "ALTER SYSTEM SET archive_command = 'true'", *switch)
    failing.await_end()


def test_a_process_without_file_descriptors_blames_itself(served):
    store, _ = served
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", store.admin_port)) as connection:
        def found():
            connection.request("GET", "/readyz?findings")
            return {it["code"]: it["next_step"] for it in json.load(connection.getresponse())["findings"]}

        found()
        limits = resource.prlimit(store.process.pid, resource.RLIMIT_NOFILE)
        resource.prlimit(store.process.pid, resource.RLIMIT_NOFILE, (3, limits[1]))
        steps = found()
        resource.prlimit(store.process.pid, resource.RLIMIT_NOFILE, limits)
    assert "limit of open files" in steps["database-connection-failed"]
    assert not {"no-database-leader", "database-server-offline"} & set(steps)
    wait("writes", lambda: fetch(f"{store.admin_url}/readyz?writes")[0] == 200)


def test_tables_are_measured_and_vacuumed_early(served):
    store, database = served
    for _ in range(20):
        put(store)
    wait("dead rows", lambda: metric(store, 'table_dead_rows{table="versions"}') >= 19)
    assert metric(store, 'table_rows{table="versions"}') >= 1 and metric(store, 'table_bytes{table="versions"}') >= 8192

    sql(database, "UPDATE pg_class SET reltuples = 3e8 WHERE relname IN ('versions', 'object_parts')")
    large = Advice(store, "database-large", "100 %")
    sql(database, "ANALYZE versions, object_parts")
    large.await_end()

    sql(database, "ALTER TABLE blobs SET (autovacuum_vacuum_scale_factor = 0.5)", "ALTER TABLE slices RESET (autovacuum_vacuum_scale_factor)")
    store.stop()
    store.start()
    store.wait_until_ready()
    store.s3 = store.client("s3", retries=ONCE)
    factors = "SELECT relname, option_value FROM pg_class, pg_options_to_table(reloptions) WHERE option_name = 'autovacuum_vacuum_scale_factor'"
    assert {"versions|0.01", "slices|0.01", "blobs|0.5"} <= set(sql(database, factors).split())


def test_a_database_that_was_replaced_by_an_empty_one_is_reported_as_that():
    with serving(0) as (store, database):
        put(store)
        for statement, code, reason in [("DROP DATABASE holdfast (FORCE)", "database-connection-failed", "does not exist"),
                                        ("CREATE DATABASE holdfast OWNER plain", "database-empty", "replaced by an empty one")]:
            database.run("psql", *database.leader(), "-Xc", statement, "postgres")
            wait(reason, lambda reason=reason: reason in fetch(f"{store.admin_url}/readyz")[2].decode())
            assert "recover-backup" in Advice(store, code, reason).text and codes(store)[0] == code
            with pytest.raises(ClientError, match="ServiceUnavailable"):
                store.keys("films")


@pytest.mark.parametrize("limited", ["ROLE plain", "DATABASE holdfast"])
def test_the_limits_of_the_role_and_the_database_count(limited):
    with Machines() as cluster:
        use_plain_role(cluster, cluster.database)
        sql(cluster.database, f"ALTER {limited} CONNECTION LIMIT 20")
        cluster.add("m1")
        cluster.s3.create_bucket(Bucket="films")
        with ThreadPoolExecutor(32) as pool:
            list(pool.map(lambda _: cluster.keys("films"), range(64)))
            clients = [cluster.client("s3", url=it, retries=ONCE) for it in [cluster.s3_url, cluster.start_gateway("g1")]]
            list(pool.map(lambda it: clients[it % 2].put_object(Bucket="films", Key=str(it)), range(64)))
        Advice(cluster, "database-settings", f"{limited.split()[0].lower()}'s CONNECTION LIMIT")
        wait("free connections", lambda: int(cluster.sql("SELECT count(*) FROM pg_stat_activity WHERE usename = 'plain'")) <= 18)


def test_a_backup_program_is_not_taken_for_an_asynchronous_standby():
    store = BareServe("storage_node.reserve_bytes = 0")
    database = Database(store.folder / "database", standbys=0)
    try:
        database.start()
        use_plain_role(store, database)
        stream = [*database.leader(), "--no-loop", "-d", "application_name=barman_receive_wal", "-D", database.folder]
        barman = subprocess.Popen([*database.user, database.program("pg_receivewal"), *map(str, stream)], cwd=database.folder)
        wait("the stream", lambda: sql(database, "SELECT count(*) FROM pg_stat_replication") == "1")
        store.start()
        store.wait_until_ready()
        assert barman.poll() is None and not findings(store, "database-settings", "standbys")
    finally:
        database.stop()
        store.close()
    barman.wait()


def make_asynchronous(database):
    for server in [0, 1]:
        configure(database, server, "synchronous_standby_names = ''")
    control(database, 0, "reload")


def promote_at_the_leaders_address(database):
    control(database, 1, "-o", f"-k {database.folder} -p {database.ports[0]}", "start")
    control(database, 1, "promote")


def read_error(store, key):
    with pytest.raises(ClientError) as error:
        store.read("films", key)
    return error.value.response["Error"]["Code"]


def accept_the_loss(store):
    advice = Advice(store, "reconcile-pending", "All S3 requests get 503")
    assert [read_error(store, it) for it in ["kept", "lost0"]] == ["ServiceUnavailable"] * 2
    with pytest.raises(ClientError, match="was an asynchronous standby"):
        put(store)
    advice.run_advised("metadata reconcile")
    store.admin("metadata reconcile --confirm")
    assert store.keys("films") == ["kept"]


def test_a_running_process_notices_that_its_last_commits_are_gone():
    with serving(1) as (store, database):
        put(store, "kept")
        make_asynchronous(database)
        # No drive is marked from here on, so the marks can't show the loss.
        with session(database, "SELECT FROM drive_marks FOR UPDATE"):
            position = sql(database, "SELECT pg_current_wal_lsn()")
            wait("the standby", lambda: sql(database, f"SELECT flush_lsn >= '{position}' FROM pg_stat_replication") == "t")
            control(database, 1, "stop")
            for number in range(20):
                put(store, f"lost{number}")
            control(database, 0, "-m", "immediate", "stop")
        with ThreadPoolExecutor() as pool:
            waiting = pool.submit(read_error, store, "lost0")
            promote_at_the_leaders_address(database)
            assert waiting.result() == "ServiceUnavailable"
        accept_the_loss(store)
        assert "lacks at least 20 writes" in (store.folder / "serve.log").read_text()


def test_a_promoted_asynchronous_standby_serves_nothing_after_a_restart_either():
    with serving(1) as (store, database):
        put(store, "kept")
        make_asynchronous(database)
        assert wait("the finding", lambda: findings(store, "database-settings", "none is synchronous"))[0]["severity"] == "critical"
        position = sql(database, "SELECT pg_current_wal_lsn()")
        wait("the standby", lambda: sql(database, f"SELECT flush_lsn >= '{position}' FROM pg_stat_replication") == "t")
        control(database, 1, "stop")
        put(store, "lost0")
        store.stop()
        control(database, 0, "-m", "immediate", "stop")
        promote_at_the_leaders_address(database)
        store.run("serve", *store.command)
        store.await_port("serve", store.admin_port)
        accept_the_loss(store)
        store.stop()
        store.run("serve", *store.command)
        store.wait_until_ready()
        assert store.keys("films") == ["kept"]


def test_requests_continue_while_a_migration_waits_for_a_vacuum_against_wraparound():
    with Machines() as cluster:
        database = cluster.database
        use_plain_role(cluster, database)
        cluster.add("m1")
        cluster.s3 = cluster.client("s3", retries=ONCE)
        cluster.s3.create_bucket(Bucket="films")
        # The running process stands for the earlier release. It keeps the columns that it needs while the migration waits.
        sql(database, "ALTER TABLE parts DROP COLUMN arrived_ms", "DROP FUNCTION holdfast_refuse_older CASCADE",
            "UPDATE meta SET value = '21' WHERE name = 'schema_version'", "SET session_replication_role = replica",
            "INSERT INTO parts SELECT '', it, int8send(it), 1, repeat('x', 1000), 0 FROM generate_series(1, 20000) AS it",
            "ALTER TABLE parts SET (autovacuum_enabled = false, autovacuum_freeze_max_age = 100000, "
            "autovacuum_vacuum_cost_limit = 1, autovacuum_vacuum_cost_delay = 100)",
            "DO $$ BEGIN FOR i IN 0..100000 LOOP PERFORM pg_current_xact_id(); ROLLBACK; END LOOP; END $$",
            "ALTER SYSTEM SET autovacuum_naptime = 1", "SELECT pg_reload_conf()")
        vacuum = "SELECT pid FROM pg_stat_activity WHERE query LIKE 'autovacuum%.parts (to prevent wraparound)'"
        pid = wait("the vacuum", lambda: sql(database, vacuum))

        port, log = free_port(), cluster.folder / "new.log"
        new = cluster.start_process("gateway", "new", f'gateway.listen = "127.0.0.1:{free_port()}"', "--data", "new", "--admin-listen", f"127.0.0.1:{port}")
        blocking = "SELECT count(*) FROM pg_locks WHERE locktype = 'relation' AND mode = 'AccessExclusiveLock'"

        def advice():
            put(cluster)
            assert cluster.read("films", "film") == b"film" and sql(database, blocking) == "0" and new.poll() is None
            return re.search(rf"`(SELECT pg_cancel_backend\({pid}\))`", log.read_text())

        statement = wait("the advice", advice)[1]
        sql(database, "ALTER TABLE layout_checks DROP COLUMN owner, DROP COLUMN is_underprotected", "ALTER TABLE heads DROP COLUMN last_arrived_ms",
            "DROP TABLE usage_traffic, usage_space, usage_folders, usage_sources, account_grants",
            "DROP TABLE caches, cache_reports, cached_objects, evicted_blobs",
            "ALTER TABLE iam_sessions DROP COLUMN signed_in_ms, DROP COLUMN links_of",
            "ALTER TABLE history DROP COLUMN last_change, DROP COLUMN earlier_changes, DROP COLUMN earlier_count")
        wait("the migration", lambda: sql(database, statement, "SELECT value FROM meta WHERE name = 'schema_version'").endswith("24"))
        cluster.await_port("new", port, "/readyz?writes")


def test_a_half_dropped_database_is_not_old():
    with serving(0, "autovacuum = off") as (store, database):
        sql(database, "CREATE DATABASE half", "UPDATE pg_database SET datfrozenxid = '2300000000', datconnlimit = -2 WHERE datname = 'half'")
        assert not findings(store, "database-wraparound")
        sql(database, "UPDATE pg_database SET datconnlimit = -1, datallowconn = false WHERE datname = 'half'")
        wait("the same age counts otherwise", lambda: findings(store, "database-wraparound", "half"))


def test_a_server_without_log_positions_serves_unless_standbys_are_promoted():
    """The role finds these stand-ins for Aurora's functions before PostgreSQL's own."""
    refusal = "LANGUAGE plpgsql AS $$BEGIN RAISE 'wal_level must be set to logical' USING ERRCODE = '55000'; END$$"
    functions = ["pg_current_wal_lsn", "pg_current_wal_insert_lsn", "pg_current_wal_flush_lsn", "pg_last_wal_replay_lsn", "pg_last_wal_receive_lsn"]
    with serving(0) as (store, database):
        store.stop()
        sql(database, "CREATE SCHEMA aurora AUTHORIZATION plain", *(f"CREATE FUNCTION aurora.{it}() RETURNS pg_lsn {refusal}" for it in functions),
            "CREATE VIEW aurora.pg_stat_wal_receiver AS SELECT * FROM aurora.pg_current_wal_lsn()",
            "GRANT SELECT ON aurora.pg_stat_wal_receiver TO plain", "ALTER ROLE plain SET search_path = public, aurora, pg_catalog")
        store.config += '\n[metadata]\nfailover = "shared-storage"'
        store.start()
        store.wait_until_ready()
        store.s3 = store.client("s3", retries=ONCE)
        store.s3.put_object(Bucket="films", Key="k", Body=b"x")
        assert store.read("films", "k") == b"x"
        assert not [it for it in json.loads(store.admin("status --json || true"))["findings"] if it["code"].startswith("database-")]
        log = (store.folder / "serve.log").read_text()
        assert [log.count(f"skipping the check of {it}") for it in ["the timeline", "log positions"]] == [1, 1]
        sql(database, "SELECT pg_create_physical_replication_slot('unused', true)", "CREATE DATABASE old ALLOW_CONNECTIONS false",
            "ALTER SYSTEM SET autovacuum_naptime = '1d'", "SELECT pg_reload_conf()", "UPDATE pg_database SET datfrozenxid = '2300000000' WHERE datname = 'old'")
        wait("the other checks run beside a slot", lambda: findings(store, "database-wraparound", "old"))
        assert b'slot="unused"' not in fetch(f"{store.admin_url}/metrics")[2]
        store.stop()
        message = store.shell("sed -i s/shared-storage/standbys/ serve.toml; timeout 20 holdfast serve --data data --config serve.toml "
                              "--listen 127.0.0.1:0 --admin-listen 127.0.0.1:0 2>&1; test $? = 1")
        assert "does not report its timeline" in message and 'failover = "shared-storage"' in message
