"""A takeover from MinIO that a release began continues at another path, and can be finished. These tests need no MinIO.

Each fixture has four drives with the files of both programs, and a paused import worker. Its three buckets are in different stages.
To make another, run `tests/run install minio` and:
PYTHONPATH=tests target/venv/bin/python tests/released/test_takeover.py BINARY takeover-COMMIT.tar.xz
"""

import json
import os
import pathlib
import sys
import time

import pytest
from botocore.exceptions import ClientError
from lab import ROOT, fetch, free_port, wait
from lab.advice import findings
from make_cluster import body, create_versioned, pause
from test_server_volume import FOUR_DRIVES, Server

FIXTURES = sorted(pathlib.Path(__file__).parent.glob("takeover-*.tar.xz"))
KMS = {"MINIO_KMS_SECRET_KEY": "main:MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE="}
BUCKETS = ["copied", "released", "uncopied"]
READER = ("reader", "secret-of-reader")
IN_MINIO = {"changed": body("old"), "deleted": body("old"), "empty": b"", "encrypted": body("encrypted", 5000), "large": body("large", 1_600_000)}
OBJECTS = {key: it for key, it in IN_MINIO.items() if key != "deleted"} | {"changed": body("own"), "added": body("added")}


def phases(store):
    return {it["bucket"]: it["phase"] for it in json.loads(store.admin("import status --json"))["imports"]}


def versions(store, bucket):
    listed = store.s3.list_object_versions(Bucket=bucket)
    return [[str(it.get(field)) for field in ["Key", "VersionId", "IsLatest", "LastModified", "ETag", "Size"]]
            for it in listed.get("Versions", []) + listed.get("DeleteMarkers", [])]


def assert_intact(store, expected):
    assert {bucket: versions(store, bucket) for bucket in BUCKETS} == expected["listings"]
    for bucket in BUCKETS:
        assert {key: store.read(bucket, key) for key in store.keys(bucket)} == OBJECTS, bucket
        assert store.s3.head_object(Bucket=bucket, Key="encrypted")["ServerSideEncryption"] == "AES256"
    for key, version in expected["hidden_versions"].items():
        assert store.s3.get_object(Bucket="uncopied", Key=key, VersionId=version)["Body"].read() == IN_MINIO[key]
    assert [fetch(f"{store.s3_url}/{bucket}/empty")[0] for bucket in BUCKETS] == [200, 403, 403]
    reader = store.client("s3", READER)
    assert reader.get_object(Bucket="uncopied", Key="large")["Body"].read() == OBJECTS["large"]
    with pytest.raises(ClientError, match="AccessDenied"):
        reader.put_object(Bucket="uncopied", Key="refused")


@pytest.mark.parametrize("fixture", FIXTURES, ids=lambda it: it.name)
def test_a_released_takeover_opens_whole_and_finishes(fixture):
    store = Server(FOUR_DRIVES, environment=KMS)
    store.shell(f"tar -xJf '{fixture}'")
    expected = json.loads((store.folder / "expected.json").read_text())
    with store:
        assert phases(store) == expected["phases"]
        assert_intact(store, expected)
        assert not findings(store, "minio-volume", "has run there")

        store.admin("worker resume import")
        store.admin("import status --watch")
        wait("the advice", lambda: "import release --all" in store.admin("space").partition("MinIO's files:")[2])
        assert "is released" in store.admin("import release --all --yes")
        assert not list(store.folder.glob("volumes/*/[a-z]*/**/xl.meta"))
        assert store.stop() == 0
        store.start()
        assert_intact(store, expected)
        store.admin("verify --deep")


def fill_minio(store):
    """Returns the ids of the versions in `uncopied` that Holdfast's writes will hide."""
    programs, address = ROOT / "target/minio/bin", f"127.0.0.1:{free_port()}"
    store.s3_url = f"http://{address}"
    minio = store.run("minio", "env", f"MINIO_ROOT_USER={store.key[0]}", f"MINIO_ROOT_PASSWORD={store.key[1]}", "MINIO_CI_CD=1",
                      "MINIO_BROWSER=off", "MINIO_UPDATE=off", programs / "minio", "server", FOUR_DRIVES, "--address", address)
    wait("MinIO", lambda: fetch(f"{store.s3_url}/minio/health/cluster")[0] == 200)
    store.s3.create_bucket(Bucket="copied")
    store.s3.create_bucket(Bucket="released")
    create_versioned(store, "uncopied")
    for bucket in BUCKETS:
        for key, content in IN_MINIO.items():
            options = {"ServerSideEncryption": "AES256"} if key == "encrypted" else {}
            store.s3.put_object(Bucket=bucket, Key=key, Body=content, **options)
    mc = f"MC_HOST_old=http://{':'.join(store.key)}@{address} '{programs}/mc'"
    for command in [f"admin user add old {' '.join(READER)}", "admin policy attach old readonly --user reader", "anonymous set download old/copied"]:
        store.shell(f"{mc} {command}")
    ids = {key: store.s3.head_object(Bucket="uncopied", Key=key)["VersionId"] for key in ["changed", "deleted"]}
    minio.terminate()
    store.processes.pop().wait()
    # A release waits until MinIO has been quiet for 35 s.
    for scratch in store.folder.glob("volumes/*/.minio.sys/tmp"):
        for path in [*scratch.iterdir(), scratch]:
            os.utime(path, (time.time() - 60,) * 2)
    return ids


def make(binary, fixture):
    store = Server(FOUR_DRIVES, binary=binary, environment=KMS)
    expected = {"hidden_versions": fill_minio(store)}
    # The worker copies a small bucket at once, so Holdfast must not see this one before the pause.
    store.shell("for disk in volumes/*; do mkdir -p aside/$disk && mv $disk/uncopied aside/$disk; done")
    store.start()
    store.admin("import status --watch")
    store.admin("import release released --yes")
    pause(store, "import")
    assert store.stop() == 0
    store.shell("for disk in volumes/*; do mv aside/$disk/uncopied $disk; done")
    store.start()
    for bucket in BUCKETS:
        for key in ["changed", "added"]:
            store.s3.put_object(Bucket=bucket, Key=key, Body=OBJECTS[key])
        store.s3.delete_object(Bucket=bucket, Key="deleted")
    expected |= {"phases": phases(store), "listings": {bucket: versions(store, bucket) for bucket in BUCKETS}}
    assert_intact(store, expected)
    assert store.stop() == 0
    (store.folder / "expected.json").write_text(json.dumps(expected, indent=1))
    store.shell(f"tar --sort=name --owner=0 --group=0 --exclude='*.reserve' -cJf '{pathlib.Path(fixture).absolute()}' expected.json volumes")


if __name__ == "__main__":
    make(*sys.argv[1:])
