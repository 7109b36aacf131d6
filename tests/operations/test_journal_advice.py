"""The advice for a failed drill and for an old transaction. Holdfast's role in PostgreSQL has no privileges here."""

import concurrent.futures
import subprocess
from collections.abc import Iterator

import pytest
from lab import BareServe, Database, wait
from lab.advice import Advice


def sql(database: Database, statement: str) -> str:
    return str(database.run("psql", *database.leader(), "-XAtc", statement))


@pytest.fixture
def served() -> Iterator[tuple[BareServe, Database]]:
    store = BareServe("storage_node.reserve_bytes = 0")
    database = Database(store.folder / "database", standbys=0)
    try:
        database.start()
        sql(database, "CREATE ROLE plain LOGIN; ALTER DATABASE holdfast OWNER TO plain")
        store.environment["HOLDFAST_METADATA_URL"] = database.url.replace("holdfast@", "plain@")
        store.start()
        store.wait_until_ready()
        yield store, database
    finally:
        database.stop()
        store.close()


def test_a_failed_drill_passes_once_the_journal_has_all_tables_again(served: tuple[BareServe, Database]) -> None:
    store, database = served
    wait("the journal", lambda: "with all changes" in store.admin("status || true"))
    sql(database, "SET session_replication_role = replica; INSERT INTO settings VALUES ('hidden', '')")
    store.admin("worker run drill")
    failed = Advice(store, "drill-failed", "1 row of settings only in the database")
    failed.run_advised("verify")
    failed.run_advised("worker run drill")
    failed.await_end()


def test_an_old_transaction_of_another_role_is_named_and_ended(served: tuple[BareServe, Database]) -> None:
    store, database = served
    session = concurrent.futures.ThreadPoolExecutor().submit(sql, database, "SELECT pg_sleep(600)")
    wait("its snapshot", lambda: sql(database, "SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'"))
    sql(database, "DO $$ BEGIN FOR i IN 0..1000000 LOOP PERFORM pg_current_xact_id(); ROLLBACK; END LOOP; END $$")
    old = Advice(store, "database-transaction-old", "psql")
    sql(database, old.command("SELECT pg_terminate_backend({})"))
    assert isinstance(session.exception(), subprocess.CalledProcessError)
    old.await_end()
