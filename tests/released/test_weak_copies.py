"""Release 0.23 let a copy in a 4+2 bucket share the only copy of its source's bytes.

The fixture has such copies in the bucket `strong`, and half of their sources are deleted. To make it:
PYTHONPATH=tests target/venv/bin/python tests/released/test_weak_copies.py BINARY FIXTURE
"""

import json
import pathlib
import shutil
import sys

from lab import BareServe, wait
from lab.advice import Advice

FIXTURE = pathlib.Path(__file__).parent / "weak-copies-ba11d88e.tar.xz"
KEYS = [f"film{it}" for it in range(12)]


def body(key):
    return key.encode() * 15_000


def test_weak_copies_are_reported_until_they_are_re_encoded():
    store = BareServe()
    store.shell(f"tar -xJf '{FIXTURE}'")
    # 4+2 needs all six drives.
    away, drive = store.folder / "away", store.folder / "data/drives/06"
    drive.rename(away)
    with store:
        Advice(store, "redundancy-reduced", "12 blobs must be re-encoded")
        assert store.stop() == 0
        away.rename(drive)
        store.start()
        # Without time synchronisation, a store distrusts a clock that is a day ahead of the fixture's.
        store.admin("clock --confirm")
        wait("health", lambda: json.loads(store.admin("status --json || true"))["verdict"] == "healthy", 120)
        assert store.stop() == 0
        for lost in ["01", "02"]:
            shutil.rmtree(store.folder / "data/drives" / lost)
        store.start()
        assert [store.read("strong", key) for key in KEYS] == [body(key) for key in KEYS]


def make(binary, fixture):
    with BareServe(binary=binary) as store:
        store.wait_until_ready()
        store.admin("policy create scratch --copies 1")
        for bucket in ["strong", "weak"]:
            store.s3.create_bucket(Bucket=bucket)
        store.admin("bucket set-policy weak scratch")
        for key in KEYS:
            store.s3.put_object(Bucket="weak", Key=key, Body=body(key))
            store.s3.copy_object(Bucket="strong", Key=key, CopySource=f"weak/{key}")
        for key in KEYS[::2]:
            store.s3.delete_object(Bucket="weak", Key=key)
        assert store.stop() == 0
        store.shell(f"tar --sort=name --owner=0 --group=0 --exclude='*.reserve' -cJf '{pathlib.Path(fixture).absolute()}' data")


if __name__ == "__main__":
    make(*sys.argv[1:])
