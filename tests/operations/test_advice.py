"""The commands that findings advise work as printed. Each test raises a finding, follows it and checks the effect."""

import contextlib
import glob
import json
import os
import pathlib
import re
import shutil
import socket
import socketserver
import sqlite3
import tempfile
import threading
import time

import pytest
from botocore.exceptions import ClientError
from lab import BareCluster, BareServe, ThreeServers, free_port, wait
from lab.advice import Advice, findings
from lab.machines import Machines

# Large enough for each fragment to be a file.
FILM = os.urandom(2 << 20)


@pytest.fixture
def serve():
    with BareServe("storage_node.reserve_bytes = 0") as store:
        store.wait_until_ready()
        store.s3.create_bucket(Bucket="films")
        store.s3.put_object(Bucket="films", Key="film", Body=FILM)
        yield store


@pytest.fixture
def disk():
    """An empty folder on another file system than the stores' folders."""
    used = os.stat(tempfile.gettempdir()).st_dev
    with tempfile.TemporaryDirectory(dir=next(it for it in ["/var/tmp", "/dev/shm"] if os.stat(it).st_dev != used)) as folder:
        yield pathlib.Path(folder)


def restart(serve, sql=""):
    serve.stop()
    with contextlib.closing(sqlite3.connect(serve.folder / "data/metadata/holdfast.db")) as database:
        database.executescript(sql)
    serve.start()
    serve.s3 = serve.client("s3", retries={"total_max_attempts": 1})


def fragments(drive):
    return list(drive.glob("fragments/*/*"))


def pull(serve, *drives):
    for drive in drives:
        (serve.folder / "data/drives" / drive).rename(serve.folder / drive)


def test_a_damaged_drive_is_checked_repaired_and_replaced(disk, serve):
    drive = serve.folder / "data/drives/02"
    serve.admin("repair pause")
    for key in range(51):
        serve.s3.put_object(Bucket="films", Key=str(key), Body=FILM)
    wait("all fragments", lambda: len(fragments(drive)) == 52)

    def corrupt(file):
        with file.open("r+b") as opened:
            opened.seek(100_000)
            opened.write(bytes(100))

    rotten, missing, *first = fragments(drive)
    for file in first:
        corrupt(file)
    serve.admin("worker run scrub")
    damaged = Advice(serve, "drive-damaged")
    Advice(serve, "redundancy-reduced", "of 50 blobs")
    corrupt(rotten)
    damaged.run_advised("worker run scrub")
    Advice(serve, "redundancy-reduced", "of 51 blobs")
    missing.unlink()
    damaged.run_advised("worker run inventory")
    reduced = Advice(serve, "redundancy-reduced", "of 52 blobs")
    paused = Advice(serve, "worker-paused")
    paused.run_advised("worker resume {}")
    paused.await_end()
    reduced.run_advised("repair status --watch")
    serve.admin("verify --deep")
    damaged.run_advised("drive replace {} PATH{}", PATH=disk)
    wait("the move", lambda: len(fragments(disk)) == 52)
    damaged.await_end()


def test_a_due_repair_shows_its_progress(disk, serve):
    serve.config += "\nworker.drive_gone_seconds = 1"
    restart(serve)
    pull(serve, "01")
    advice = Advice(serve, "drive-offline", "Repair is due")
    wait("the backlog", lambda: "nothing to repair" not in advice.run_advised("repair status"))
    serve.admin(f"drive add {disk}")
    wait("the rebuilt fragment", lambda: fragments(disk))
    wait("the report", lambda: "nothing to repair" in advice.run_advised("repair status"))


def test_a_new_drive_lets_writes_continue(disk, serve):
    pull(serve, "01", "02")
    # The journal may be stopped for a moment, which gives another next step.
    advice = Advice(serve, "writes-unavailable", "drive add")
    advice.run_advised("drive add PATH", PATH=disk)
    advice.await_end()
    serve.s3.put_object(Bucket="films", Key="new", Body=FILM)


def test_full_drives_get_a_neighbour_and_name_the_backup_that_keeps_old_copies(disk, serve):
    serve.admin(f"metadata backup --to {serve.folder}/monday.image")
    serve.admin("policy create three --copies 3")
    serve.admin("bucket set-policy films three")
    serve.admin("bucket reencode films")
    wait("old copies", lambda: (json.loads(serve.admin("status --json")).get("old_copies") or {}).get("bytes"))
    serve.config = f"storage_node.reserve_bytes = {1 << 50}"
    restart(serve)
    with pytest.raises(ClientError):
        serve.s3.put_object(Bucket="films", Key="new", Body=b"new")
    advice = Advice(serve, "space-low", "old copies")
    assert "monday.image" in advice.run_advised("metadata backups list")
    advice.run_advised("drive add PATH{}", PATH=disk)
    assert str(disk) in serve.admin("drive list")


def test_verify_names_unreadable_objects(serve):
    pull(serve, "01", "02", "03")
    assert "films/film" in Advice(serve, "objects-unreadable").run_advised("verify", exit_code=1)


def test_verify_names_broken_items_and_clears_their_finding(serve):
    restart(serve, "UPDATE slices SET blob_offset = 1")
    serve.admin("verify --deep || true")
    advice = Advice(serve, "data-damaged")
    assert "films/film" in advice.run_advised("verify{}", exit_code=1)
    serve.s3.put_object(Bucket="films", Key="film", Body=FILM)
    advice.run_advised("verify{}")
    advice.await_end()


@pytest.mark.parametrize("damage", ["etag = printf('%032d', 0)", "size = size + (1 << 40)", "size = size - (1 << 23)", "parts = 3"])
def test_a_deep_verification_continues_after_a_damaged_row(serve, damage):
    serve.s3.put_object(Bucket="films", Key="later", Body=b"later")
    restart(serve, f"PRAGMA ignore_check_constraints = 1; UPDATE versions SET {damage} WHERE size = {len(FILM)}")
    assert "hashed 1 objects of 5 bytes" in serve.admin("verify --deep 2>&1; test $? = 1")
    advice = Advice(serve, "data-damaged")
    assert serve.admin("status").startswith("CRITICAL")
    assert "docs/backup-and-restore.md\n    films/film" in advice.run_advised("verify{}", exit_code=1)
    serve.stop()
    (serve.folder / "data/metadata").rename(serve.folder / "aside")
    serve.start()
    advice.run_advised("verify{}")
    advice.await_end()
    assert serve.client("s3").get_object(Bucket="films", Key="film")["Body"].read() == FILM


def test_an_expired_backup_is_forgotten_or_renewed_and_a_restore_is_reconciled(serve):
    serve.admin(f"metadata backup --to {serve.folder}/old.image")
    restart(serve, "UPDATE backups SET expires_ms = taken_ms")
    advice = Advice(serve, "backup-expired")
    advice.run_advised("metadata backups forget {}")
    advice.await_end()
    advice.run_advised("metadata backup --to FILE", FILE=serve.folder / "new.image")
    serve.stop()
    shutil.rmtree(serve.folder / "data/metadata")
    serve.shell("holdfast admin metadata restore new.image --data data --yes")
    restart(serve)
    advice = Advice(serve, "reconcile-pending")
    assert "--confirm" in advice.run_advised("metadata reconcile")
    serve.admin("metadata reconcile --confirm")
    advice.await_end()
    assert serve.read("films", "film") == FILM


def test_a_full_history_gets_a_higher_limit(serve):
    serve.admin("history set films --max-size 1MiB")
    serve.admin("snapshot create films v1")
    serve.s3.delete_object(Bucket="films", Key="film")
    advice = Advice(serve, "history-full")
    assert "2.00 MiB" in advice.run_advised("history show {}")
    advice.run_advised("history set {} --max-size SIZE", SIZE="1GiB")
    advice.await_end()
    serve.s3.put_object(Bucket="films", Key="new", Body=b"new")


def test_a_clock_that_has_jumped_is_confirmed(serve):
    offset = serve.folder / "offset"
    offset.write_text("+0")
    serve.environment |= {"LD_PRELOAD": glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")[0], "FAKETIME_CACHE_DURATION": "1",
                          "FAKETIME_TIMESTAMP_FILE": str(offset), "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
    restart(serve)
    serve.shell("echo +600 >later && mv later offset")
    advice = Advice(serve, "clock-untrusted")
    assert "clock --confirm" in advice.run_advised("clock")
    serve.admin("clock --confirm")
    advice.await_end()


def test_plain_secrets_are_encrypted():
    with Machines() as cluster:
        cluster.add("m1")
        cluster.sql("INSERT INTO settings VALUES ('master_key_unshared', '1')")
        cluster.new_user("ann", ("s3:*", "*"))
        advice = Advice(cluster, "secrets")
        assert "1 secret" in advice.run_advised("master-key list")
        advice.run_advised("master-key encrypt-secrets")
        advice.await_end()
        assert "2 secrets" in advice.run_advised("master-key list")


def test_explain_shows_all_warnings_of_a_policy(serve):
    serve.new_user("ann", ("s3:DeleteObjects", "*"), ("s3:PutObjects", "*"))
    advice = Advice(serve, "access-policy-ineffective", "and 1 more")
    output = advice.run_advised("iam explain --as USER GetObject s3://BUCKET/KEY", USER="ann", BUCKET="films", KEY="film")
    assert "`s3:DeleteObject`?" in output and "`s3:PutObject`?" in output


def test_a_failing_provider_of_another_account_is_shown(serve):
    serve.admin("iam account create studio")
    serve.admin(f"iam oidc-provider set http://127.0.0.1:{free_port()} --audience editors --account studio")
    assert "editors" in Advice(serve, "identity-provider-failing").run_advised("iam oidc-provider show {} --account {}")


@pytest.fixture
def cluster():
    """A worker, without nodes."""
    with BareCluster('[cluster]\nlayout = "copies:3"') as store:
        port = free_port()
        store.admin_url = store.url(port)
        store.start_role("worker", "w1", port)
        yield store


def test_nodes_are_added_drained_and_removed(cluster):
    def add(advice, name):
        port = cluster.start_node(name, "a", "us-east-1", 3)
        advice.run_advised("node add NAME --address HOST:PORT", NAME=name, HOST="127.0.0.1", PORT=port)
        return cluster.processes[-1]

    advice = Advice(cluster, "writes-unavailable")
    first = add(advice, "n1")
    advice.await_end()
    add(advice, "n2")
    cluster.s3_url = cluster.start_gateway("g1")
    cluster.s3.create_bucket(Bucket="films")
    cluster.s3.put_object(Bucket="films", Key="film", Body=FILM)
    first.kill()
    advice = Advice(cluster, "node-offline")
    add(advice, "n3")
    advice.run_advised("node drain {}")
    wait("three copies", lambda: len(list(cluster.folder.glob("n[23]/*/fragments/*/*"))) >= 3)
    assert cluster.read("films", "film") == FILM

    cluster.admin(f"node add n4 --without-drives --address 127.0.0.1:{cluster.start_node('n4', 'a', 'us-east-1', 1)}")
    cluster.processes[-1].kill()
    advice = Advice(cluster, "node-offline", "node n4")
    advice.run_advised("node remove {}")
    advice.await_end()


def test_a_copied_disk_shows_in_the_node_list(cluster):
    cluster.add_node("n1", "a")
    cluster.admin(f"node add n2 --without-drives --address 127.0.0.1:{cluster.start_node('n2', 'a', 'us-east-1', 1)}")
    node = cluster.processes[-1]
    node.terminate()
    node.wait()
    shutil.copy(cluster.folder / "n1/disk1/holdfast-drive", cluster.folder / "n2/disk1")
    cluster.run("n2", *node.args)
    output = Advice(cluster, "drive-conflict").run_advised("node list")
    assert "n1" in output and "n2" in output


class SlowLine(socketserver.BaseRequestHandler):
    """Forwards to the server's `target` port, and delays the responses."""

    def handle(self):
        def forward(source, sink, delay):
            with contextlib.suppress(OSError):
                while data := source.recv(1 << 20):
                    time.sleep(delay)
                    sink.sendall(data)
                sink.shutdown(socket.SHUT_WR)

        with socket.create_connection(("127.0.0.1", self.server.target)) as node:
            threading.Thread(target=forward, args=(self.request, node, 0), daemon=True).start()
            forward(node, self.request, 1)


def test_a_slow_drive_is_drained_and_removed(cluster):
    for name in ["n1", "n2", "n3"]:
        cluster.add_node(name, "a")
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), SlowLine) as line, contextlib.ExitStack() as cleanup:
        line.target, line.daemon_threads = cluster.start_node("n4", "a", "us-east-1", 1), True
        threading.Thread(target=line.serve_forever, daemon=True).start()
        cleanup.callback(line.shutdown)
        cluster.admin(f"node add n4 --address 127.0.0.1:{line.server_address[1]}")
        cluster.s3_url = cluster.start_gateway("g1")
        cluster.s3.create_bucket(Bucket="films")

        def is_slow():
            for key in "abcde" * 4:
                cluster.s3.put_object(Bucket="films", Key=key, Body=b"small")
            return findings(cluster, "drive-slow", "node n4")

        wait("slow writes", is_slow)
        Advice(cluster, "drive-slow", "node n4").run_advised("drive drain {}")
        advice = Advice(cluster, "drive-draining")
        wait("an empty drive", lambda: "empty" in advice.run_advised("drive list"))
        advice.run_advised("drive remove {}")
        advice.await_end()
        assert [cluster.read("films", key) for key in "abcde"] == [b"small"] * 5


def test_a_gateway_that_is_cut_off_shows_its_errors(cluster):
    cluster.add_node("n1", "a", disks=3)
    # The gateway gets the credentials of another cluster.
    cluster.shell("mkdir other && cd other && holdfast admin certs secret && holdfast admin certs gateway g1")
    (cluster.folder / "g1.toml").write_text(f"""gateway.listen = "127.0.0.1:{free_port()}"
        peers.secret = "other/holdfast-certs/gateway-g1/secret"\n{cluster.config}""")
    port = free_port()
    cluster.run("g1", cluster.binary, "gateway", "--config", "g1.toml", "--data", "g1", "--admin-listen", f"127.0.0.1:{port}")
    cluster.await_port("g1", port)
    assert "n1" in Advice(cluster, "process-cut-off").run_advised("ready", endpoint=cluster.url(port), exit_code=1)


def test_of_two_database_leaders_the_one_without_standbys_is_stopped():
    with BareCluster(database=ThreeServers) as cluster:
        database, port = cluster.database, free_port()
        cluster.admin_url = cluster.url(port)
        cluster.start_role("worker", "w1", port)
        cluster.admin("status")
        database.run("pg_ctl", "-D", 1, "-w", "promote")
        Advice(cluster, "several-database-leaders", f":{database.ports[1]}, and keep its files")
        # The third server may have confirmed commits of either.
        database.run("pg_ctl", "-D", 2, "-w", "stop")
        query = Advice(cluster, "several-database-leaders", "timeline").command("SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8)")
        former, new = (database.run("psql", "-h", database.folder, "-p", it, "-U", "holdfast", "-XAtc", query) for it in database.ports[:2])
        assert former < new


def test_an_incomplete_status_is_repeated():
    with Machines() as cluster:
        cluster.add("m1")
        cluster.sql("ALTER TABLE regions_down RENAME TO hidden")
        advice = Advice(cluster, "status-incomplete")
        cluster.sql("ALTER TABLE hidden RENAME TO regions_down")
        assert "a query of the metadata failed" not in advice.run_advised("status")


@pytest.fixture
def regions():
    """The cluster, and its machine in the west. The bucket `copied` is in both regions."""
    with Machines() as cluster:
        cluster.add("e1")
        cluster.admin("region add west")
        west = cluster.add("w1", "west")
        for name, commit in [("copied", "async"), ("strict", "sync")]:
            cluster.admin(f"policy create {name} --copies 3 --region-copy us-east-1 --region-copy west --commit {commit}")
            cluster.admin(f"bucket create {name} --policy {name}")
        yield cluster, west


def test_a_drive_of_another_region_is_replaced_there(regions):
    cluster, west = regions
    cluster.s3.put_object(Bucket="strict", Key="film", Body=FILM)
    cluster.admin("repair pause")
    disk = west.drives[0]
    disk.rename(cluster.folder / "pulled")
    advice = Advice(cluster, "drive-offline")
    assert advice.text.startswith("In region west: ")
    disk.mkdir()
    advice.run_advised("drive replace {} PATH{}", endpoint=west.admin_url, PATH=disk)
    advice = Advice(cluster, "drive-offline", "being rebuilt")
    assert str(disk) in advice.run_advised("drive list", endpoint=west.admin_url)
    cluster.admin("repair resume")
    wait("the rebuilt copy", lambda: fragments(disk))
    report = f"holdfast admin --endpoint {west.admin_url} repair status"
    wait("the count", lambda: json.loads(cluster.shell(f"{report} --json"))["repaired_fragments"] == 1)
    wait("the report", lambda: "nothing to repair" in cluster.shell(report))


def test_late_copies_are_listed(regions):
    cluster, west = regions
    cluster.admin("worker pause copy")
    wait("the pause", lambda: "paused" in cluster.shell(f"holdfast admin --endpoint {west.admin_url} worker list"))
    cluster.s3.put_object(Bucket="copied", Key="film", Body=FILM)
    cluster.sql("UPDATE owed_copies SET since_ms = since_ms - 7200000")
    advice = Advice(cluster, "replication-behind")
    assert "2.00 MiB" in advice.run_advised("replication status")
    assert "paused" in advice.run_advised("worker list", endpoint=west.admin_url)
    assert "2.00 MiB" in Advice(cluster, "database-in-one-region").run_advised("region plan REGION", REGION="us-east-1")
    cluster.admin("snapshot schedule copied --every 1d --keep 3 --region west")
    wait("a snapshot", lambda: cluster.sql("SELECT 1 FROM snapshots JOIN cuts USING (bucket_id, cut) WHERE confirmed_ms > 0"))
    cluster.sql("UPDATE cuts SET confirmed_ms = confirmed_ms - 7200000")
    assert "pending" in Advice(cluster, "snapshot-copy-behind").run_advised("snapshot list {}")


def test_a_region_is_declared_down_returns_and_is_lost(regions):
    cluster, west = regions
    s3, once = cluster.client("s3", url=west.s3_url), cluster.client("s3", retries={"total_max_attempts": 1})
    west.kill()
    advice = Advice(cluster, "region-offline")
    with pytest.raises(ClientError, match="ServiceUnavailable"):
        once.put_object(Bucket="strict", Key="a", Body=b"a")
    advice.run_advised("region down {} --continue BUCKET --stop-all", BUCKET="strict")
    cluster.s3.put_object(Bucket="strict", Key="a", Body=b"a")
    west.start("/readyz?writes")
    advice = Advice(cluster, "region-declared-down")
    advice.run_advised("region up {}")
    advice.await_end()

    cluster.s3.put_object(Bucket="copied", Key="film", Body=b"old")
    wait("the copy", lambda: s3.head_object(Bucket="copied", Key="film")["ReplicationStatus"] == "COMPLETED")
    cluster.admin("worker pause copy")
    Advice(cluster, "worker-paused")
    s3.put_object(Bucket="copied", Key="film", Body=FILM)
    west.kill()
    assert "2.00 MiB" in Advice(cluster, "region-offline").run_advised("region plan {}")
    cluster.admin("region down west --continue-all")
    for policy in ["copied", "strict"]:
        cluster.admin(f"policy update {policy} --region-copy us-east-1 --commit async")
    wait("the removal", lambda: "done" in cluster.admin("region forget west --yes >/dev/null && echo done || true"))
    advice = Advice(cluster, "versions-lost")
    assert "process-offline" not in cluster.admin("status --json || true")
    assert "film" in advice.run_advised("replication lost")
    advice.run_advised("replication restore")
    advice.await_end()
    assert cluster.read("copied", "film") == b"old"


def test_a_new_disk_that_belongs_to_root_is_refused_with_its_chown():
    with contextlib.closing(BareServe()) as serve:
        # The user nobody may not reach the build's folder.
        serve.binary = shutil.copy(serve.binary, serve.folder / "holdfast")
        serve.shell("mkdir data 'new disk' && mkdir -m 0700 'new disk/lost+found' && chown 65534 data")
        serve.start(user=65534, group=65534)
        serve.wait_until_ready()
        add = f"holdfast admin --endpoint {serve.admin_url} drive add '{serve.folder}/new disk' --shared-disk"
        serve.shell(re.search("`sudo (chown .*?)`", serve.shell(f"! {add} 2>&1"))[1])
        serve.shell(add)
        assert (serve.folder / "new disk/holdfast-drive").exists()
