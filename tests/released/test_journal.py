"""The journal of PostgreSQL that a release left on its drives still rebuilds the store.

To make another fixture: PYTHONPATH=tests target/venv/bin/python tests/released/test_journal.py BINARY journal-COMMIT.tar.xz
"""

import pathlib
import sys

import pytest
from lab import BareServe, Database, wait

OBJECTS = {"walked": b"in the walk", "changed": b"second", "übrig": b"in a later segment"}


@pytest.mark.parametrize("fixture", sorted(pathlib.Path(__file__).parent.glob("journal-*.tar.xz")), ids=lambda it: it.name)
def test_a_released_journal_is_restored(fixture):
    store = BareServe()
    store.shell(f"tar -xJf '{fixture}' && holdfast admin metadata recover-backup --data data --to image")
    store.shell("holdfast admin metadata restore image --data data")
    with store:
        store.wait_until_ready()
        assert {key: store.read("films", key) for key in store.keys("films")} == OBJECTS


def make(binary, fixture):
    store = BareServe(binary=binary)
    database = Database(store.folder / "database", standbys=0)
    database.start()
    store.environment["HOLDFAST_METADATA_URL"] = database.url
    with store:
        store.wait_until_ready()
        store.s3.create_bucket(Bucket="films")
        for key in ["walked", "changed", "deleted"]:
            store.s3.put_object(Bucket="films", Key=key, Body=OBJECTS["walked"])
        database.run("psql", "-c", "UPDATE journal_regions SET source = ''", database.url)
        wait("a new walk", lambda: "with all changes" in store.admin("status"))
        for key in ["changed", "übrig"]:
            store.s3.put_object(Bucket="films", Key=key, Body=OBJECTS[key], ServerSideEncryption="AES256")
        store.s3.delete_object(Bucket="films", Key="deleted")
        assert store.stop() == 0
        database.stop()
        store.shell(f"tar --sort=name -cJf '{pathlib.Path(fixture).absolute()}' data")


if __name__ == "__main__":
    make(*sys.argv[1:])
