"""The volumes that `holdfast server` of a release wrote open at another path, as in a new container.

To make another fixture: PYTHONPATH=tests target/venv/bin/python tests/released/test_server_volume.py BINARY server-COMMIT.tar.xz
"""

import pathlib
import sys

import pytest
from lab import BareServe, fetch, free_port
from lab.advice import findings
from make_cluster import SIZES, body, create_versioned

FIXTURES = sorted(pathlib.Path(__file__).parent.glob("server-*.tar.xz"))
ONE_FOLDER, FOUR_DRIVES = "volumes/data", "volumes/disk{1...4}"
FORMER_PASSWORD = "the-former-password"
SUPPLIED_KEY = "450b25e9df484c70 AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8= 0"
OBJECTS = {str(size): body("films", size) for size in SIZES} | {"encrypted": body("encrypted", 5000)}


class Server(BareServe):
    """Has MinIO's arguments and variables."""

    def __init__(self, volumes, **options):
        super().__init__(**options)
        self.volumes = volumes

    def start(self):
        s3, self.admin_port = free_port(), free_port()
        self.s3_url, self.admin_url = self.url(s3), self.url(self.admin_port)
        self.s3 = self.client("s3")
        self.run("serve", "env", "-u", "HOLDFAST_ACCESS_KEY", "-u", "HOLDFAST_SECRET_KEY",
                 f"MINIO_ROOT_USER={self.key[0]}", f"MINIO_ROOT_PASSWORD={self.key[1]}", "MINIO_CI_CD=1",
                 self.binary, "server", self.folder / self.volumes,
                 "--address", f"127.0.0.1:{s3}", "--console-address", f"127.0.0.1:{self.admin_port}")
        self.wait_until_ready()


def assert_intact(store, objects):
    assert [it["Name"] for it in store.s3.list_buckets()["Buckets"]] == ["films", "public", "versions"]
    assert {key: store.read("films", key) for key in store.keys("films")} == objects
    assert store.s3.head_object(Bucket="films", Key="encrypted")["ServerSideEncryption"] == "AES256"
    assert fetch(f"{store.s3_url}/public/page")[2] == b"public" and fetch(f"{store.s3_url}/films/100")[0] == 403
    ids = [it["VersionId"] for it in store.s3.list_object_versions(Bucket="versions")["Versions"]]
    assert [store.s3.get_object(Bucket="versions", Key="doc", VersionId=it)["Body"].read() for it in ids] == [b"second", b"first"]
    assert store.keys("versions") == []


@pytest.mark.parametrize("fixture", FIXTURES, ids=lambda it: it.name)
@pytest.mark.parametrize("volumes", [ONE_FOLDER, FOUR_DRIVES], ids=["one folder", "four drives"])
def test_a_released_volume_opens_whole(fixture, volumes):
    store = Server(volumes)
    store.shell(f"tar -xJf '{fixture}'")
    with store:
        assert_intact(store, OBJECTS)
        store.s3.put_object(Bucket="films", Key="new", Body=body("new"))
        assert store.stop() == 0
        store.start()
        assert_intact(store, OBJECTS | {"new": body("new")})
        store.admin("verify --deep")


@pytest.mark.parametrize("fixture", FIXTURES, ids=lambda it: it.name)
def test_released_volumes_open_without_the_first_drive(fixture):
    """That drive has the database and the master keys."""
    store = Server(FOUR_DRIVES)
    store.shell(f"tar -xJf '{fixture}' && rm -r volumes/disk1 && mkdir volumes/disk1")
    with store:
        assert_intact(store, OBJECTS)


@pytest.mark.parametrize("volumes", [ONE_FOLDER, FOUR_DRIVES], ids=["one folder", "four drives"])
def test_hidden_folders_can_be_renamed_as_their_finding_advises(volumes):
    store = Server(volumes)
    store.shell(f"tar -xJf '{pathlib.Path(__file__).parent}/server-8f9f6edb.tar.xz'")
    with store:
        assert "underscore" in findings(store, "hidden-folder")[0]["next_step"]
        assert store.stop() == 0
        for folder in list(store.folder.glob("volumes/*/.holdfast*")):
            folder.rename(folder.with_name(folder.name.replace(".", "_")))
        store.start()
        assert_intact(store, OBJECTS)
        assert not findings(store, "hidden-folder") and not findings(store, "drive-offline")


def make(binary, fixture):
    store = Server(ONE_FOLDER, binary=binary, environment={"MINIO_DEFAULT_BUCKETS": "films,public:download"})
    # Since 0.24, a store on one folder encrypts only with a key from outside.
    store.shell(f"mkdir -p {ONE_FOLDER}/_holdfast && echo '{SUPPLIED_KEY}' >{ONE_FOLDER}/_holdfast/master-keys")
    for volumes in [ONE_FOLDER, FOUR_DRIVES]:
        store.volumes, root = volumes, store.key
        store.key = (root[0], FORMER_PASSWORD)
        store.start()
        store.key = root
        assert store.stop() == 0
        store.start()
        store.admin("master-key rotate")
        for key, content in OBJECTS.items():
            options = {"ServerSideEncryption": "AES256"} if key == "encrypted" else {}
            store.s3.put_object(Bucket="films", Key=key, Body=content, **options)
        store.s3.put_object(Bucket="public", Key="page", Body=b"public")
        create_versioned(store, "versions")
        for content in [b"first", b"second"]:
            store.s3.put_object(Bucket="versions", Key="doc", Body=content)
        store.s3.delete_object(Bucket="versions", Key="doc")
        assert store.stop() == 0
    store.shell(f"tar --sort=name --owner=0 --group=0 --exclude='*.reserve' -cJf '{pathlib.Path(fixture).absolute()}' volumes")


if __name__ == "__main__":
    make(*sys.argv[1:])
