"""A recovery from the drives is exact even if a mistake comes first."""

import json
import shutil
from collections.abc import Iterator
from typing import Any

import pytest
from botocore.exceptions import ClientError
from lab import fetch, free_port, wait
from lab.advice import Advice, findings
from lab.machines import Machine, Machines
from lab.store import BareServe

# Whatever no restore point holds is deleted within seconds.
HASTY = "[worker]\ngarbage_grace_seconds = 1\ninventory_period_seconds = 2\nunknown_age_seconds = 5\nquarantine_seconds = 1"
OLD, NEW = [f"old/{it}" for it in range(5)], [f"new/{it}" for it in range(30)]
RECOVER = "holdfast admin metadata recover-backup"
NODES = "--config m1.toml --cluster-file cluster.toml"


class Lab(Machines):
    """One machine, with the objects `OLD`."""

    def start(self) -> None:
        super().start()
        self.machine = self.add("m1")
        self.s3 = self.client("s3", retries={"total_max_attempts": 3})
        node = f'[[node]]\nname = "m1"\naddress = "127.0.0.1:{self.machine.node_port}"'
        (self.folder / "cluster.toml").write_text(f'{node}\n[[bucket]]\nname = "films"')
        self.admin("bucket create films")
        self.put(OLD)
        self.await_journal()

    def put(self, keys: list[str]) -> None:
        for key in keys:
            self.s3.put_object(Bucket="films", Key=key, Body=key.encode() * 1000)

    def assert_has(self, keys: list[str]) -> None:
        assert self.keys("films") == sorted(keys)
        assert all(self.read("films", it) == it.encode() * 1000 for it in keys)

    def status(self) -> Any:
        return json.loads(self.admin("status --json"))

    def points(self) -> list[str]:
        return [it["name"] for it in self.status()["restore_points"]]

    def await_journal(self) -> None:
        """Also waits for marks, by which a rollback is noticed."""
        now_ms = self.sql("SELECT (extract(epoch FROM now()) * 1000)::bigint")
        issued = self.sql("SELECT coalesce(max(issued), 0) FROM drive_marks")
        self.sql("INSERT INTO settings VALUES (gen_random_uuid(), '')")
        wait("the journal", lambda: self.sql(f"""SELECT 1 FROM journal_regions WHERE base > 0 AND stamp > {now_ms}
            AND (SELECT min(acknowledged) FROM drive_marks) > {issued}"""))

    def dump(self) -> str:
        return str(self.database.run("pg_dump", *self.database.leader(), "holdfast"))

    def replace_database(self, dump: str = "") -> None:
        """Running processes see either no database or all of the new one."""
        leader = self.database.leader()
        self.database.run("createdb", *leader, "next")
        self.database.run("psql", *leader, "-X1", "-v", "ON_ERROR_STOP=1", "-f", "-", "next", input=dump)
        self.database.run("dropdb", *leader, "--force", "holdfast")
        self.database.run("psql", *leader, "-Xc", "ALTER DATABASE next RENAME TO holdfast", "postgres")

    def restore(self) -> None:
        self.machine.kill()
        self.replace_database()
        self.shell('holdfast admin metadata restore image --into "$HOLDFAST_METADATA_URL"')
        self.machine.start("/readyz?writes")

    def refusal(self, command: str) -> str:
        return str(self.shell(f"! HOLDFAST_ADMIN_ENDPOINT={self.admin_url} {command} 2>&1"))

    def outlast_retention(self) -> None:
        """Forces walks until the upkeep deletes the files that are the newest now."""
        self.await_journal()
        newest = max(self.folder.glob("m1-disk*/journal/?-*"), key=lambda it: it.name)

        def is_deleted() -> bool:
            self.sql("""UPDATE journal_regions SET progress = progress::jsonb || '{"walked_ms": 0}'""")
            self.await_journal()
            for worker in ["journal-upkeep", "repair"]:
                self.admin(f"worker run {worker}")
            return not newest.exists()

        wait("the deletion of obsolete files", is_deleted)


@pytest.fixture
def lab() -> Iterator[Lab]:
    with Lab(HASTY) as store:
        yield store


def test_last_nights_dump_holds_writes_and_hides_nothing(lab: Lab) -> None:
    dump = lab.dump()
    lab.put(NEW)
    lab.await_journal()
    lab.machine.kill()
    lab.replace_database(dump)
    lab.sql("UPDATE drive_marks SET issued_ms = issued_ms - 8 * 3600000")
    lab.machine.start("/readyz")
    with pytest.raises(ClientError, match=r"ServiceUnavailable.*older than the drives"):
        lab.put(["refused"])
    assert fetch(f"{lab.admin_url}/readyz?writes")[0] == 503
    lab.assert_has(OLD)
    advice = Advice(lab, "reconcile-pending", "the drives hold a newer state")
    [name] = lab.points()
    assert name in advice.run_advised("metadata restore-point list")
    assert f"--discard {name}" in advice.run_advised("metadata reconcile")
    assert f"--discard {name}" in lab.refusal("holdfast admin metadata reconcile --confirm")
    assert "is kept until you restore it" in lab.refusal(f"holdfast admin metadata restore-point release {name}")
    lab.await_journal()
    assert name in lab.shell(f"{RECOVER} {NODES}")
    assert f"--point {name}" in lab.refusal(f"{RECOVER} {NODES} --to image")
    assert "may lack earlier objects" in lab.shell(f"{RECOVER} {NODES} --latest --to latest 2>&1")

    # The second mistake: the operator confirms, and the newer objects' quarantine ends.
    assert f"only {name} has" in lab.admin(f"metadata reconcile --confirm --discard {name}")
    lab.put(["accepted"])
    lab.s3.delete_object(Bucket="films", Key=OLD[0])
    wait("the quarantine", lambda: int(lab.sql("SELECT count(*) FROM strays")) >= 3 * len(NEW))
    lab.outlast_retention()
    assert "4.88 KiB of deleted data" in lab.admin("status")
    lab.shell(advice.command("metadata recover-backup --point {} --to FILE").replace("FILE", f"image {NODES}"))
    lab.restore()
    lab.assert_has(OLD + NEW)
    assert lab.points()[0] == name and len(lab.points()) == 2


def test_a_short_rollback_keeps_serving_and_its_point_can_be_extended_and_released(lab: Lab) -> None:
    dump = lab.dump()
    lab.put(NEW)
    lab.await_journal()
    lab.replace_database(dump)
    Advice(lab, "reconcile-pending", "Writes continue")
    lab.await_journal()
    lab.put(["accepted"])
    [name] = lab.points()
    image = json.loads(lab.shell(f"{RECOVER} {NODES} --point {name} --to image --json"))
    assert [it[1] for it in image["tables"] if it[0] == "versions"] == [len(OLD + NEW)]
    lab.admin("metadata reconcile")
    assert f"only {name} has" in lab.admin("metadata reconcile --confirm")
    lab.admin(f"metadata restore-point extend {name} --keep-days 30")
    [point] = json.loads(lab.shell(f"{RECOVER} {NODES} --json"))["restore_points"]
    assert (point["expires_ms"] - point["taken_ms"]) // 86_400_000 == 30
    lab.s3.delete_object(Bucket="films", Key=OLD[0])
    lab.admin(f"metadata restore-point release {name}")
    wait("free space", lambda: lab.status()["garbage"]["count"] == 0)
    assert lab.points() == []
    assert "no restore point" in lab.refusal(f"{RECOVER} {NODES} --point {name} --to other")


def test_a_truncated_table_is_critical_and_is_recovered(lab: Lab) -> None:
    lab.put(NEW)
    lab.sql("TRUNCATE versions")
    Advice(lab, "reconcile-pending", "a table was truncated")
    assert lab.status()["verdict"] == "critical"
    [name] = lab.points()
    lab.await_journal()
    assert "!" not in lab.shell(f"{RECOVER} {NODES} --point {name} --to image 2>&1")
    lab.restore()
    lab.assert_has(OLD + NEW)
    # The restore was the operator's choice, so a second recovery needs none.
    wait("the choice", lambda: "recovered the journal" in lab.shell(f"{RECOVER} {NODES} --to second 2>&1 || true"))
    lab.admin("metadata reconcile")
    lab.admin("metadata reconcile --confirm")
    wait("health", lambda: lab.status()["verdict"] != "critical")


def test_rows_that_a_drill_misses_in_the_database_stay_as_a_point(lab: Lab) -> None:
    lab.sql("SET session_replication_role = replica; DELETE FROM versions")
    lab.admin("worker run drill")
    failed = Advice(lab, "drill-failed", "5 rows of versions only in the journal")
    assert b'drill_timestamp_seconds{region="us-east-1"} 0' in fetch(f"{lab.admin_url}/metrics")[2]
    lab.admin("worker run drill")
    failed.await_end()
    assert lab.status()["verdict"] == "critical"
    [name] = lab.points()
    lab.shell(f"{RECOVER} {NODES} --point {name} --to image")
    lab.restore()
    lab.assert_has(OLD)


def test_a_point_keeps_drives_and_master_keys_and_reports_lost_files(lab: Lab) -> None:
    [key] = json.loads(lab.admin("master-key list --json"))["keys"]
    dump = lab.dump()
    lab.put(NEW)
    lab.await_journal()
    lab.machine.kill()
    lab.replace_database(f"{dump}\nDELETE FROM public.processes;")
    lab.environment["HOLDFAST_MASTER_KEYS"] = f"{'A' * 43}=,{lab.environment['HOLDFAST_MASTER_KEYS']}"
    lab.machine.start("/readyz?writes")
    [name] = lab.points()
    lab.admin("metadata reconcile")
    lab.admin("metadata reconcile --confirm")
    wait("the key", lambda: f"{name} may need master key" in lab.refusal(f"holdfast admin master-key retire {key['id']}"))
    lab.add("m2")
    lab.admin("node drain m1")
    wait("the drain", lambda: lab.admin("drive list").count(" is empty") == 3)
    assert f"{name} may need drive" in lab.refusal("holdfast admin node remove m1")
    assert not findings(lab, "restore-point-incomplete")

    # A worker of an older release deletes the first epoch's files too.
    def is_reported() -> bool:
        for file in lab.folder.glob("m?-disk*/journal/1-*"):
            file.unlink(missing_ok=True)
        lab.admin("worker run journal-upkeep")
        return bool(findings(lab, "restore-point-incomplete"))

    wait("the finding", is_reported)
    Advice(lab, "restore-point-incomplete", name).run_advised("metadata restore-point release {}")
    lab.admin("node remove m1")


def test_another_region_has_the_point_and_a_take_over_lets_writes_continue(lab: Lab) -> None:
    lab.admin("region add west")
    west = lab.add("m2", "west")
    dump = lab.dump()
    lab.put(NEW)
    wait("both journals", lambda: [it["age_ms"] for it in lab.status()["recovery_points"]] == [0, 0])
    issued = lab.sql("SELECT sum(issued) FROM drive_marks")
    wait("marks", lambda: lab.sql(f"SELECT 1 FROM drive_marks HAVING sum(acknowledged) > {issued} + 6"))
    lab.replace_database(f"{dump}\nSET search_path = public; UPDATE drive_marks SET issued_ms = issued_ms - 3600000;")
    Advice(lab, "reconcile-pending", "Writes get 503")
    [name] = lab.points()
    from_west = f"{RECOVER} --config m2.toml --node m2=127.0.0.1:{west.node_port}"
    wait("the point in the west", lambda: name in lab.shell(from_west))
    assert fetch(f"{west.admin_url}/readyz?writes")[0] == 503
    image = json.loads(lab.shell(f"{from_west} --point {name} --to image --json"))
    assert [it[1] for it in image["tables"] if it[0] == "versions"] == [len(OLD + NEW)]
    west.kill()
    lab.machine.kill()
    lab.shell('holdfast admin metadata claim-drives "$HOLDFAST_METADATA_URL"')
    lab.machine.start("/readyz?writes")
    lab.put(["accepted"])
    assert name in lab.points()


def test_an_empty_database_serves_nothing_and_stops_apply(lab: Lab) -> None:
    lab.machine.kill()
    lab.replace_database()
    lab.machine.start()
    advice = Advice(lab, "database-empty", "m1")
    assert "recover-backup" in lab.refusal("holdfast admin apply cluster.toml")
    assert lab.sql("SELECT name FROM buckets") == ""

    # Neither a separate gateway nor a machine with new drives sees the used ones.
    port, fresh = free_port(), Machine(lab, "m2", "us-east-1")
    lab.start_role("gateway", "g1", free_port(), f'metadata.failover = "standbys"\ngateway.listen = "127.0.0.1:{port}"')
    gateway = lab.processes[-1]
    fresh.start()
    assert "node m1 has drives" in lab.refusal(f"holdfast admin node add m2 --address 127.0.0.1:{fresh.node_port}")
    for url in [lab.s3_url, fresh.s3_url, lab.url(port)]:
        client = lab.client("s3", url=url, retries={"total_max_attempts": 1})
        for request in [client.create_bucket, client.list_objects_v2]:
            with pytest.raises(ClientError, match=r"ServiceUnavailable.*no storage nodes"):
                request(Bucket="films")
    gateway.kill()
    fresh.kill()
    lab.shell(advice.command("metadata recover-backup --to FILE").replace("FILE", f"image {NODES}"))
    lab.restore()
    lab.assert_has(OLD)
    assert lab.points() == []


def test_a_cluster_without_drives_takes_buckets_and_a_fresh_node_hides_no_loss() -> None:
    with Machines() as store:
        ports = {name: store.start_node(name, name, "us-east-1", 6) for name in ["fresh", "used"]}
        nodes = "".join(f'[[node]]\nname = "{name}"\naddress = "127.0.0.1:{port}"\n' for name, port in ports.items())
        (store.folder / "cluster.toml").write_text(nodes)
        admin, s3 = free_port(), free_port()
        store.admin_url, store.s3_url = store.url(admin), store.url(s3)
        worker = store.start_role("worker", "w1", admin)
        store.admin(f"node add used --address 127.0.0.1:{ports['used']}")
        worker.kill()
        worker.wait()
        store.database.run("dropdb", *store.database.leader(), "--force", "holdfast")
        store.database.run("createdb", *store.database.leader(), "holdfast")
        store.start_role("worker", "w2", admin)
        store.start_role("gateway", "g1", free_port(), f'gateway.listen = "127.0.0.1:{s3}"')

        # So far it looks like a new cluster, whose setup may begin with its buckets.
        client = store.client("s3", retries={"total_max_attempts": 1})
        client.create_bucket(Bucket="films")
        client.put_bucket_versioning(Bucket="films", VersioningConfiguration={"Status": "Enabled"})
        client.meta.events.register("before-sign", lambda request, **_: request.headers.add_header("x-holdfast-read", "local"))
        for _ in range(2):
            with pytest.raises(ClientError, match="ServiceUnavailable"):
                client.list_objects_v2(Bucket="films")
            assert "database may be lost" in store.admin("apply cluster.toml 2>&1 || true")
        Advice(store, "database-empty", "node used")
        assert store.sql("SELECT count(*) FROM drives") == "0\n"


def test_serve_refuses_an_old_copy_of_sqlite_and_rebuilds_it() -> None:
    with BareServe() as store:
        metadata, copy = store.folder / "data/metadata", store.folder / "copy"
        store.s3.create_bucket(Bucket="films")
        store.stop()
        shutil.copytree(metadata, copy)
        store.run("serve", *store.command)
        store.wait_until_ready()
        store.s3.put_object(Bucket="films", Key="newer", Body=b"bytes")
        store.stop()
        shutil.rmtree(metadata)
        copy.rename(metadata)
        assert store.run("refused", *store.command).wait(timeout=120) != 0
        assert "--restore-from-drives" in (store.folder / "refused.log").read_text()
        store.run("serve", *store.command, "--restore-from-drives")
        store.wait_until_ready()
        assert store.read("films", "newer") == b"bytes"
