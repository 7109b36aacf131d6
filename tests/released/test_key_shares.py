"""The master keys survive what the objects survive, and no single drive reveals them: in new stores and in released ones."""

import base64
import hashlib
import itertools
import json
import pathlib
import shutil
import subprocess
import tempfile

import pytest
from botocore.exceptions import ClientError
from lab import BareServe, fetch, wait
from test_server_volume import (
    FORMER_PASSWORD,
    FOUR_DRIVES,
    OBJECTS,
    ONE_FOLDER,
    Server,
    assert_intact,
)

RELEASED = pathlib.Path(__file__).parent / "server-ba11d88e.tar.xz"
OUTSIDE_KEY = base64.b64encode(bytes(range(32))).decode()
REVEALED = "A single disk reveals the master keys"


def put_secret(store, key="secret"):
    store.s3.put_object(Bucket="films", Key=key, Body=key.encode(), ServerSideEncryption="AES256")


def fill(store):
    """Returns a user's key."""
    store.s3.create_bucket(Bucket="films")
    put_secret(store)
    return store.new_user("app", ("s3:GetObject", "*"))


def assert_reads(store, user, key="secret"):
    assert store.client("s3", user).get_object(Bucket="films", Key=key)["Body"].read() == key.encode()


def export(store, *drives):
    """The lines of the keys that these folders give; None if the export fails."""
    file = store.folder / "exported"
    file.unlink(missing_ok=True)
    command = [store.binary, "admin", "--data", "nowhere", "master-key", "export", "--to", file, "--drive", *drives]
    if subprocess.run(command, cwd=store.folder, env={}, capture_output=True, check=False).returncode:
        assert not file.exists()
        return None
    assert file.stat().st_mode & 0o777 == 0o600
    return keys_in(file)


def keys_in(file):
    return [it for it in file.read_text().splitlines() if not it.startswith("#")]


def forms(lines, *pairs):
    """What must be on no drive: master keys, and the passwords of `pairs` with their fast hashes."""
    keys = [it.split()[1].encode() for it in lines]
    hashes = [hashlib.sha256("\n".join(it).encode()).hexdigest().encode() for it in pairs]
    return [*keys, *map(base64.b64decode, keys), *(it.hex().encode() for it in keys), *hashes, *(it[1].encode() for it in pairs)]


def files_with(folder, secrets):
    files = [it for it in folder.rglob("*") if it.is_file() and it.suffix != ".reserve"]
    return [it for it in files for content in [it.read_bytes()] if any(secret in content for secret in secrets)]


def promise(store):
    return json.loads(store.admin("status --json"))["promise"]


def drive_on(store, disk):
    return next(it["id"] for it in json.loads(store.admin("status --json"))["drives"] if f"/{disk}/" in it["path"])


def disks(store):
    return [store.folder / f"volumes/disk{it}" for it in range(1, 5)]


def test_serve_survives_its_system_disk_together_with_two_drives():
    store = BareServe()
    store.shell("mkdir d1 d2 d3 d4 d5 d6")
    arguments = ["--shared-disk", "--drive", *(f"d{it}" for it in range(1, 7))]
    store.start(*arguments)
    user = fill(store)
    store.admin("master-key rotate")
    put_secret(store, "rotated")
    keys = keys_in(store.folder / "data/master-keys")
    store.process.kill()
    store.process.wait()
    store.processes.clear()
    store.shell("rm -r data d1/* d4/*")
    store.start(*arguments)
    assert_reads(store, user)
    assert_reads(store, user, "rotated")
    assert not [it for number in range(1, 7) for it in files_with(store.folder / f"d{number}", forms(keys, store.key))]
    assert export(store, "d2", "d3", "d6") == keys
    store.close()


def test_added_drives_rebuild_the_keys_without_the_first_six_on_the_system_disk():
    with tempfile.TemporaryDirectory(dir="/dev/shm") as other_disk, BareServe() as store:
        keys = keys_in(store.folder / "data/master-keys")
        added = [pathlib.Path(other_disk, str(it)) for it in range(6)]
        for folder in added:
            folder.mkdir()
            store.admin(f"drive add {folder} --shared-disk")
        assert export(store, *added) == keys


def test_no_disk_of_server_reveals_a_key_and_any_two_rebuild_it():
    with Server(FOUR_DRIVES) as store:
        user = fill(store)
        store.admin("master-key rotate")
        assert not list(store.folder.glob("volumes/*/*/master-keys"))
        keys = export(store, *disks(store))
        assert len(keys) == 2 and not files_with(store.folder / "volumes", forms(keys, store.key))
        assert [export(store, it) for it in disks(store)] == [None] * 4
        assert [export(store, *it) for it in itertools.combinations(disks(store), 2)] == [keys] * 6

        # A disk that was returned for its warranty does not add up with the next one.
        lost = drive_on(store, "disk3")
        assert store.stop() == 0
        store.shell("mv volumes/disk3 returned && mkdir -p volumes/disk3/_holdfast-drive")
        store.start()
        with pytest.raises(AssertionError, match="too few drives can take shares"):
            store.admin("master-key rotate")
        assert export(store, "returned", "volumes/disk2") == keys
        store.admin(f"drive replace {lost} {store.folder}/volumes/disk3/_holdfast-drive --shared-disk")
        assert export(store, "returned", "volumes/disk2") is None
        assert export(store, "volumes/disk3", "volumes/disk2") == keys
        assert_reads(store, user)


def test_three_disks_of_four_hold_no_whole_key_although_each_has_the_small_objects():
    with Server(FOUR_DRIVES) as store:
        fill(store)
        lost = drive_on(store, "disk4")
        assert store.stop() == 0
        store.shell("rm -r volumes/disk4")
        store.start()
        store.admin(f"drive remove {lost} --lost --yes")
        assert export(store, "volumes/disk2") is None and export(store, "volumes/disk2", "volumes/disk3")


def test_server_takes_up_its_keys_when_enough_disks_are_mounted():
    class Unready(Server):
        def wait_until_ready(self):
            pass

    with Unready(FOUR_DRIVES) as store:
        store.await_port("serve", store.admin_port, "/readyz")
        user = fill(store)
        before = export(store, *disks(store))
        assert store.stop() == 0
        store.shell("for n in 2 3 4; do mv volumes/disk$n late$n; done")
        store.start()
        store.await_port("serve", store.admin_port)
        assert "too few drives are online to rebuild the master keys" in store.admin("status --json || true")
        store.shell("for n in 2 3 4; do mv late$n volumes/disk$n; done")
        wait("the keys", lambda: "rebuild the master keys" not in store.admin("status --json || true"))
        wait("all drives", lambda: fetch(f"{store.admin_url}/readyz")[0] == 200)
        assert_reads(store, user)
        assert export(store, *disks(store)) == before


def test_keys_of_the_environment_are_on_no_drive_and_a_supplied_file_opens_an_old_backup():
    with Server(FOUR_DRIVES) as store:
        user = fill(store)
        store.admin(f"metadata backup --to {store.folder}/old.image")
        store.admin("--data volumes/disk1/_holdfast master-key export --to old-keys")
        [old] = keys_in(store.folder / "old-keys")
        assert store.stop() == 0
        store.environment["HOLDFAST_MASTER_KEYS"] = OUTSIDE_KEY
        store.start()
        assert export(store, *disks(store)) == [old]
        wait("the retirement", lambda: "retired" in store.admin(f"master-key retire {old.split()[0]} || true"))
        assert {it.name for it in store.folder.glob("volumes/*/*/keys/*")} == {".gitignore"} and REVEALED not in str(promise(store))
        assert not files_with(store.folder / "volumes", forms([old, f"id {OUTSIDE_KEY}"]))
        assert store.stop() == 0

        del store.environment["HOLDFAST_MASTER_KEYS"]
        store.admin("--data volumes/disk1/_holdfast metadata restore old.image")
        shutil.copy(store.folder / "old-keys", store.folder / "volumes/disk1/_holdfast/master-keys")
        store.start()
        assert_reads(store, user)
        assert export(store, *disks(store)) == [old] and not files_with(store.folder / "volumes", forms([old]))


@pytest.mark.parametrize("volumes", [ONE_FOLDER, "volumes/disk{1...2}"], ids=["one folder", "two drives"])
def test_a_new_server_with_too_few_disks_encrypts_only_with_a_key_from_outside(volumes):
    default = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}
    with Server(volumes, environment={"MINIO_DEFAULT_BUCKETS": "films"}) as store:
        user = store.new_user("app", ("s3:GetObject", "*"))
        store.admin("master-key rotate")
        assert REVEALED in str(promise(store))
        for _ in range(2):
            with pytest.raises(ClientError, match=r"NotImplemented.*MINIO_KMS_SECRET_KEY"):
                put_secret(store)
            with pytest.raises(ClientError, match="NotImplemented"):
                store.s3.put_bucket_encryption(Bucket="films", ServerSideEncryptionConfiguration=default)
            assert store.stop() == 0
            store.start()
        assert store.stop() == 0
        store.environment["MINIO_KMS_SECRET_KEY"] = f"main:{OUTSIDE_KEY}"
        store.start()
        put_secret(store)
        assert_reads(store, user)


def test_a_stronger_policy_gets_its_shares_at_once():
    with Server("volumes/disk{1...3}") as store:
        assert export(store, "volumes/disk2") is None
        store.admin("policy update default --copies 3")
        assert export(store, "volumes/disk2") == export(store, "volumes/disk2", "volumes/disk3") is not None


def test_a_released_server_replaces_its_key_files_and_fast_hashes():
    store = Server(FOUR_DRIVES)
    store.shell(f"tar -xJf '{RELEASED}'")
    keys = keys_in(store.folder / "volumes/disk1/_holdfast/master-keys")
    secrets = forms(keys, store.key, (store.key[0], FORMER_PASSWORD))
    assert len(keys) == 2 and all(files_with(it, secrets) for it in disks(store))

    # While a disk is missing, the others could not keep the promise without their copies.
    store.shell("mv volumes/disk4 late")
    with store:
        assert len(list(store.folder.glob("volumes/disk*/*/master-keys"))) == 4
        assert store.stop() == 0
        store.shell("mv late volumes/disk4")
        store.start()
        wait("the key files are erased", lambda: not list(store.folder.glob("volumes/disk*/*/master-keys")))
        wait("a new journal", lambda: not files_with_hashes_in_journals(store, secrets))
        assert store.stop() == 0
        assert not [it for disk in disks(store) for it in files_with(disk, secrets)]
        assert [export(store, it) for it in disks(store)] == [None] * 4
        store.shell("rm -r volumes/disk1/*")
        store.start()
        assert_intact(store, OBJECTS)
        assert export(store, *disks(store)) == keys


def files_with_hashes_in_journals(store, secrets):
    try:
        return [it for folder in store.folder.glob("volumes/disk*/_holdfast-drive") for it in files_with(folder, secrets)]
    except FileNotFoundError:
        return ["a file that was just removed"]


def test_a_released_server_on_one_disk_still_encrypts():
    store = Server(ONE_FOLDER)
    store.shell(f"tar -xJf '{RELEASED}'")
    with store:
        store.admin("master-key rotate")
        put_secret(store)
        assert store.read("films", "secret") == b"secret" and REVEALED in str(promise(store))
