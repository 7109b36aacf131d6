"""Disks that are not mounted, share their hardware, were replaced, or return late."""

import base64
import contextlib
import json
import os
import random
import shutil
import sqlite3
import struct
import subprocess

import pytest
from botocore.exceptions import ClientError
from lab import Database, fetch, free_port, wait
from lab.machines import Machines
from lab.store import BareServe, Store

BODIES = {f"film-{it}": random.Random(it).randbytes(size) for it, size in enumerate([900, 70_000, 700_000] * 2)}
HASTY = "[worker]\ndrive_gone_seconds = 1"


class Lab(BareServe):
    """`serve` on the folders d1, d2 and so on."""

    def __init__(self, drives, layout):
        super().__init__(HASTY)
        self.drives, self.layout = [self.folder / f"d{it + 1}" for it in range(drives)], layout
        for drive in self.drives:
            drive.mkdir()

    def arguments(self):
        return ["--layout", self.layout, "--shared-disk", "--drive", ",".join(map(str, self.drives))]

    def start(self, *options):
        vars(self).pop("s3", None)
        super().start(*self.arguments(), *options)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def log(self):
        return (self.folder / "serve.log").read_text()

    def probe(self, query=""):
        return fetch(f"{self.admin_url}/readyz{query}")[0]

    def holders(self):
        return [self.folder / it["path"] for it in drives(self) if it["id"] in status(self)["journal"]["holders"]]


def status(store):
    return json.loads(store.admin("status --json || true"))


def drives(store):
    return json.loads(store.admin("drive list --json"))["drives"]


def fill(store):
    store.s3.create_bucket(Bucket="films")
    for key, body in BODIES.items():
        store.s3.put_object(Bucket="films", Key=key, Body=body)


def unmount(folder):
    folder.rename(folder.with_suffix(".away"))
    folder.mkdir()


def mount(folder):
    shutil.rmtree(folder)
    folder.with_suffix(".away").rename(folder)


def refusal(store, *command):
    done = subprocess.run([store.binary, *command], env=store.environment, cwd=store.folder, capture_output=True, text=True,
                          timeout=30, check=False)
    assert done.returncode == 1, done.stdout + done.stderr
    return done.stderr


def addresses():
    return ["--listen", f"127.0.0.1:{free_port()}", "--admin-listen", f"127.0.0.1:{free_port()}"]


def replace(store, folder, new=None, options=""):
    """Exchanges the disk in `folder` for one in `new`, and waits until the old drive is gone."""
    old = next(it["id"] for it in drives(store) if it["path"] == str(folder))
    unmount(folder)
    wait("the drive is missing", lambda: any(it["id"] == old and it["state"] == "missing" for it in drives(store)))
    store.admin(f"drive replace {old} {new or folder} --shared-disk {options}")
    wait("the rebuild", lambda: old not in [it["id"] for it in drives(store)])


def await_intact(store):
    wait("all fragments", lambda: "redundancy is full" in store.admin("verify || true"), 60)
    assert {key: store.read("films", key) for key in store.keys("films")} == BODIES


def test_server_creates_no_store_on_the_root_file_system():
    store = Store(parent="/var/tmp")
    with contextlib.closing(store):
        if store.folder.stat().st_dev != os.stat("/").st_dev:
            pytest.skip("/var/tmp is not on the root file system")
        store.shell("mkdir d1 d2 d3 d4")
        assert "d1 is on the root file system" in refusal(store, "server", "d{1...4}", *addresses())
        assert not list(store.folder.glob("d?/*"))
        for folders, options, variables in [("one", [], {}), ("a{1...4}", ["--shared-disk"], {}), ("b{1...4}", [], {"CI": "true"}),
                                            ("c{1...4}", [], {"MINIO_CI_CD": "1"}), ("a{1...4}", [], {})]:
            port = free_port()
            store.run("server", "env", *map("=".join, variables.items()), store.binary, "server", folders, *options,
                      "--address", f"127.0.0.1:{port}", "--console-address", f"127.0.0.1:{free_port()}")
            store.await_port("server", port, "/minio/health/cluster")
            assert store.stop() == 0


def test_server_takes_folders_of_one_volume_unless_it_is_below_minios_threshold():
    store = Store(parent="/dev/shm", environment={"MINIO_ROOTDRIVE_THRESHOLD_SIZE": "1PiB"})
    with contextlib.closing(store):
        assert "no larger than MINIO_ROOTDRIVE_THRESHOLD_SIZE" in refusal(store, "server", "d{1...4}", *addresses())
        del store.environment["MINIO_ROOTDRIVE_THRESHOLD_SIZE"]
        port = free_port()
        store.run("server", store.binary, "server", "d{1...4}", "--address", f"127.0.0.1:{port}", "--console-address", f"127.0.0.1:{free_port()}")
        store.await_port("server", port, "/minio/health/cluster")


@pytest.mark.parametrize(("count", "layout", "is_in_place"), [(6, "4+2", True), (3, "2+1", False)])
def test_a_restore_adopts_the_drives_that_replaced_others(count, layout, is_in_place):
    with Lab(count, layout) as store:
        fill(store)
        store.admin(f"metadata backup --to {store.folder}/image")
        for folder in store.drives[:3]:
            # A new folder is on no list.
            new = folder if is_in_place else folder.with_suffix(".new")
            new.mkdir(exist_ok=True)
            replace(store, folder, new)
        present = {it["id"] for it in drives(store)}
        store.kill()
        store.shell("holdfast admin --data data metadata restore image")
        store.start()
        assert {it["id"] for it in drives(store) if it["state"] == "online"} == present
        await_intact(store)
        store.admin("metadata reconcile || true")
        store.admin("metadata reconcile --confirm")
        store.s3.delete_object(Bucket="films", Key="film-0")
        if is_in_place:
            wait("the removal of the replaced drives", lambda: {it["id"] for it in drives(store)} == present)


def test_a_drive_that_returns_after_a_restore_is_adopted_by_drive_add():
    with Lab(2, "copies:1") as store:
        fill(store)
        store.admin(f"metadata backup --to {store.folder}/image")
        (new := store.folder / "new").mkdir()
        old = next(it["id"] for it in drives(store) if it["path"] == str(store.drives[1]))
        store.admin(f"drive replace {old} {new} --shared-disk")
        wait("the drain", lambda: "is removed" in store.admin(f"drive remove {old} || true"))
        store.kill()
        unmount(new)
        for folder in ["fragments", "segments"]:
            shutil.rmtree(store.drives[1] / folder)
            (store.drives[1] / folder).mkdir()
        store.shell("holdfast admin --data data metadata restore image")
        store.start()
        store.admin("metadata reconcile || true")
        store.admin("metadata reconcile --confirm")
        mount(new)
        store.admin(f"drive add {new} --shared-disk")
        await_intact(store)


def test_a_restore_adopts_the_drives_of_storage_nodes():
    with Machines(HASTY) as store:
        machine = store.add("m1")
        fill(store)
        wait("the node's report of its disks", lambda: status(store)["promise"]["shared_disks"] == 1)
        store.admin(f"metadata backup --to {store.folder}/image")
        for folder in machine.drives:
            replace(store, folder, options="--node m1")
        present = {it["id"] for it in drives(store)}
        machine.kill()
        store.database.run("dropdb", *store.database.leader(), "--force", "holdfast")
        store.database.run("createdb", *store.database.leader(), "holdfast")
        store.shell('holdfast admin metadata restore image --into "$HOLDFAST_METADATA_URL"')
        machine.start("/readyz?writes")
        await_intact(store)
        wait("the removal of the replaced drives", lambda: {it["id"] for it in drives(store)} == present)


def test_two_replaced_drives_of_three_restore_their_old_state_only_on_request():
    with Lab(3, "copies:3") as store:
        fill(store)
        old = {it["path"]: it["id"] for it in drives(store)}
        store.kill()
        for folder in store.drives[:2]:
            unmount(folder)
        store.start()
        for folder in [*store.drives[:2], store.drives[0]]:
            store.admin(f"drive replace {old[str(folder)]} {folder} --shared-disk || true")
        store.s3.put_object(Bucket="films", Key="newer")
        store.kill()
        for folder in store.drives[:2]:
            mount(folder)
        unmount(store.drives[2])
        shutil.rmtree(store.folder / "data")
        assert "--restore-from-drives" in refusal(store, "serve", "--data", "data", *addresses(), *store.arguments())
        store.start("--restore-from-drives")
        assert store.keys("films") == sorted(BODIES)


def forget_commits(log, count):
    """Cuts the last commits off SQLite's write-ahead log. With one, that is what a crash before its COMMIT leaves."""
    data = log.read_bytes()
    frame = 24 + struct.unpack_from(">I", data, 8)[0]
    starts = range(32, len(data) - frame + 1, frame)
    commits = [it for it in starts if data[it + 8:it + 16] == data[16:24] and data[it + 4:it + 8] != bytes(4)]
    log.write_bytes(data[:commits[-1 - count] + frame])
    log.with_name("holdfast.db-shm").unlink()


def change_everything(store):
    """Gives the next start all that it records: an upgrade, other keys, and a moved data folder."""
    with contextlib.closing(sqlite3.connect(store.folder / "data/metadata/holdfast.db")) as database, database:
        database.execute("UPDATE meta SET value = '0.23.0' WHERE name = 'oldest_binary'")
        database.execute("UPDATE settings SET value = '/moved/from/here' WHERE name = 'data_folder'")
    store.key = ("NEWROOTKEY", "the-secret-of-the-new-root-key")
    store.environment |= {"HOLDFAST_ACCESS_KEY": store.key[0], "HOLDFAST_SECRET_KEY": store.key[1],
                          "HOLDFAST_MASTER_KEYS": base64.b64encode(bytes(range(32))).decode()}


def assert_unknown_key(s3):
    with pytest.raises(ClientError, match="InvalidAccessKeyId"):
        s3.list_buckets()


@pytest.mark.parametrize(("lost_commits", "has_changes"), [(1, False), (1, True), (3, False)])
def test_a_start_before_the_drives_of_the_journal_are_mounted(lost_commits, has_changes):
    with Lab(6, "4+2") as store:
        fill(store)
        holders = store.holders()
        store.s3.put_object(Bucket="films", Key="last")
        former_key = store.key
        store.kill()
        forget_commits(store.folder / "data/metadata/holdfast.db-wal", lost_commits)
        if has_changes:
            change_everything(store)
        for folder in holders:
            unmount(folder)
        store.start()
        assert store.probe("?writes") == 503
        assert "film-0" in store.keys("films")
        assert status(store)["journal"]["state"] == "stopped"
        if has_changes:
            assert_unknown_key(store.client("s3", key=former_key))
        for folder in holders:
            folder.with_suffix(".away").rename(folder)
        if lost_commits > 1:
            wait("the database is found to be old", lambda: "has newer metadata" in status(store)["journal"]["reason"])
            wait("all drives", lambda: all(it["state"] == "online" for it in drives(store)))
            assert store.probe() == 503
            return
        wait("writes", lambda: store.probe("?writes") == 200, 30)
        store.s3.delete_object(Bucket="films", Key="last")
        if has_changes:
            wait("the new root key's row", lambda: store.key[0] in store.admin("key list"))
            assert_unknown_key(store.client("s3", key=former_key))
            store.s3.put_object(Bucket="films", Key="film-1", Body=BODIES["film-1"], ServerSideEncryption="AES256")
        store.kill()
        shutil.rmtree(store.folder / "data/metadata")
        store.start()
        await_intact(store)


def test_a_move_needs_the_drives_that_confirm_the_database():
    with Lab(8, "4+2") as store:
        fill(store)
        holders = store.holders()
        store.s3.put_object(Bucket="films", Key="last")
        store.kill()
        forget_commits(store.folder / "data/metadata/holdfast.db-wal", 1)
        change_everything(store)
        for folder in holders:
            unmount(folder)
        database = Database(store.folder / "database", standbys=0)
        database.start()
        try:
            assert "only offline drives can confirm" in refusal(store, "admin", "--data", "data", "metadata", "move", "--into", database.url)
        finally:
            database.stop()
        for folder in holders:
            mount(folder)
        store.start()
        assert store.keys("films") == [*sorted(BODIES), "last"]


def test_the_banner_says_how_many_drives_uploads_need():
    with Lab(4, "copies:3") as store:
        fill(store)
        assert "Uploads need 2 drives online, and 3 after a restart." in store.log()
        gone = store.holders()[:2]
        for folder in gone:
            unmount(folder)
        wait("the loss", lambda: sum(it["state"] == "missing" for it in drives(store)) == 2 and store.probe("?writes") == 200)
        store.s3.put_object(Bucket="films", Key="two drives", Body=b"x")
        store.kill()
        store.start()
        assert store.probe("?writes") == 503
        mount(gone[0])
        wait("writes", lambda: store.probe("?writes") == 200)
        store.s3.put_object(Bucket="films", Key="three drives", Body=b"x")


@contextlib.contextmanager
def partitions(store, folders):
    """Mounts a partition of one loop device on each folder."""
    sectors = 1 << 20
    with contextlib.ExitStack() as undo:
        device = store.shell(f"truncate -s {512 * sectors * len(folders)} disk && losetup --find --show --partscan disk").strip()
        undo.callback(store.shell, f"losetup --detach {device}")
        for number, folder in enumerate(folders):
            part = f"{device}p{number + 1}"
            store.shell(f"addpart {device} {number + 1} {number * sectors} {sectors} && mkfs.ext4 -q -J size=4 {part} && mount {part} {folder}")
            undo.callback(store.shell, f"umount -l {folder}")
        undo.callback(store.stop)
        yield


@pytest.mark.skipif(os.geteuid() != 0, reason="it needs root")
def test_partitions_of_one_disk_count_as_one_disk():
    store = Lab(4, "2+2")
    with contextlib.closing(store), partitions(store, store.drives):
        assert "are on the same disk" in refusal(store, "serve", "--data", "data", *addresses(), "--drive", "d1,d2,d3,d4")
        spare, store.layout = store.drives.pop(), "2+1"
        store.start()
        seen = status(store)
        assert seen["promise"]["shared_disks"] == 1
        assert "All drives are on one disk: if it fails, everything is lost." in seen["promise"]["sentences"]
        assert seen["space"]["capacity_bytes"] == sum(it["capacity_bytes"] for it in seen["drives"])
        assert "is on the same disk as" in store.admin(f"drive add {spare} 2>&1 || true")


@pytest.mark.skipif(os.geteuid() != 0, reason="it needs root")
def test_no_root_key_is_generated_on_the_disk_of_a_drive():
    store = Lab(3, "2+1")
    with contextlib.closing(store), contextlib.ExitStack() as undo:
        for folder in store.drives:
            store.shell(f"mount -t tmpfs disk {folder} && mkdir {folder}/drive")
            undo.callback(store.shell, f"umount -l {folder}")
        undo.callback(store.stop)
        variables = {name: store.environment.pop(name) for name in ["HOLDFAST_ACCESS_KEY", "HOLDFAST_SECRET_KEY"]}
        assert "set MINIO_ROOT_USER and MINIO_ROOT_PASSWORD" in refusal(store, "server", "d{1...3}", *addresses())
        store.drives = [it / "drive" for it in store.drives]
        assert "set HOLDFAST_ACCESS_KEY and HOLDFAST_SECRET_KEY" in refusal(store, "serve", "--data", "d1/data", *addresses(), *store.arguments())
        assert not [it for it in store.folder.glob("d?/**/*") if it.is_file()]

        def findings(environment):
            store.stop()
            store.environment = {name: value for name, value in store.environment.items() if name not in variables} | environment
            BareServe.start(store, *store.arguments(), data="d1/data")
            found = json.loads(store.admin("--data d1/data status --json || true"))["findings"]
            return [it["cause"] for it in found if it["code"] == "secrets"]

        assert not findings(variables)
        # An existing store must start, even if it has lost its root key.
        assert findings({}) == [f"{store.folder}/d1/data/root-key.env holds the root key unencrypted, on the disk of a drive"]
        assert not findings(variables)
