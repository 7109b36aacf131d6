"""Imports and links after one side has lost data or has gone back in time."""

import itertools
import random
import threading

import pytest
from lab import Serve, wait
from stores import (
    ON,
    TAGS,
    code,
    connect,
    contents,
    finish,
    listing,
    new_bucket,
    paused,
    put_parts,
    refused,
    route,
    settle,
    start,
    state,
)


@pytest.fixture
def victim():
    """A store that a test may damage."""
    with Serve() as store:
        yield store


def restore(store):
    store.processes[-1].kill()
    store.processes[-1].wait()
    store.shell("holdfast admin metadata restore image --data data")
    store.restart()


def test_restored_metadata_sends_nothing_until_it_is_confirmed(victim, other, name):
    new_bucket(victim, name)
    new_bucket(other, name, versioned=False)
    with paused(victim, "links"):
        connect(victim, other, name)
        victim.s3.put_object(Bucket=name, Key="a", Body=b"old")
        assert "worker resume links" in route(victim, name)["error"]
        victim.admin(f"metadata backup --to {victim.folder}/image")
    victim.s3.put_object(Bucket=name, Key="a", Body=b"new")
    settle(victim, name)
    restore(victim)
    victim.admin("worker resume links")
    assert "metadata reconcile" in wait("the error", lambda: route(victim, name)["error"])
    victim.s3.put_object(Bucket=name, Key="a", Body=other.read(name, "a"))
    victim.admin("metadata reconcile || true")
    victim.admin("metadata reconcile --confirm")
    settle(victim, name)
    assert other.read(name, "a") == b"new"


def test_a_rebuilt_site_has_each_version_once_with_its_tags(victim, serve, name):
    def converged():
        for side in [serve, victim]:
            settle(side, name)
        return contents(victim, name) == contents(serve, name)

    new_bucket(serve, name)
    new_bucket(victim, name, versioned=False)
    victim.s3.put_object(Bucket=name, Key="null", Body=b"x")
    victim.s3.put_bucket_versioning(Bucket=name, VersioningConfiguration=ON)
    connect(victim, serve, name, ExistingObjectReplication=ON)
    connect(serve, victim, name)
    writers = {"ours": victim, "theirs": serve}
    for key, side in writers.items():
        side.s3.put_object(Bucket=name, Key=key, Body=b"x")
    assert converged()
    victim.admin(f"metadata backup --to {victim.folder}/image")
    for key, side in writers.items():
        side.s3.put_object_tagging(Bucket=name, Key=key, Tagging=TAGS)
    victim.s3.put_object(Bucket=name, Key="late", Body=b"x")
    assert converged()
    before = contents(serve, name)
    restore(victim)
    serve.admin(f"link compare {name} --replicas")
    assert converged() and contents(victim, name) == before
    with paused(victim, "links"):
        victim.s3.put_object_tagging(Bucket=name, Key="late", Tagging=TAGS)
        serve.admin(f"link compare {name} --replicas")
        settle(serve, name)
    assert converged() and serve.s3.get_object_tagging(Bucket=name, Key="late")["TagSet"] == TAGS["TagSet"]
    serve.s3.delete_bucket_replication(Bucket=name)


def test_a_comparison_repairs_a_write_that_arrived_late(store, other, name):
    for side in [store, other]:
        new_bucket(side, name)
    connect(store, other, name)
    for key, body in itertools.product("abc", [b"old", b"new"]):
        store.s3.put_object(Bucket=name, Key=key, Body=body)
    store.s3.delete_object(Bucket=name, Key="b")
    settle(store, name)
    for key, body in [("a", b"old"), ("b", b"old"), ("c", b"another writer's")]:
        other.s3.put_object(Bucket=name, Key=key, Body=body)
    store.admin(f"link compare {name}")
    settle(store, name)
    assert {key: other.read(name, key) for key in listing(other, name)} == {"a": b"new", "c": b"another writer's"}


def test_a_lost_copy_holds_up_the_end_and_is_imported_again(victim, other, name):
    new_bucket(other, name)
    for size in [4 << 20, 1]:
        other.s3.put_object(Bucket=name, Key="a", Body=random.randbytes(size))
    start(victim, other, name)
    victim.admin(f"import sync {name}")
    for options in ["--deep", ""]:
        victim.admin(f"import verify {name}")
        assert victim.shell("find data/drives/0[123] -type f -size +900k -size -1200k -not -path '*metadata*' -print -delete")
        victim.restart()
        if not options:
            victim.admin("verify --deep || true")
            wait("the recorded loss", lambda: "can't be read" in victim.admin(f"import verify {name} --quick || true"))
            assert "not verified" in refused(victim, f"import finish {name}")
        victim.admin(f"import sync {name} {options}")
        assert contents(victim, name) == contents(other, name)
    finish(victim, name)


def test_a_killed_copy_leaves_no_upload(victim, other, proxy, name):
    for side in [victim, other]:
        new_bucket(side, name)
    put_parts(other, name, "a", [5 << 20, 5 << 20])
    victim.admin(f"bucket quota {name} --bytes 12MiB")
    reads, is_killed = itertools.count(), threading.Event()

    def hold_second_part(method, path):
        if method == "GET" and path.startswith(f"/{name}/a") and next(reads):
            is_killed.wait(120)

    proxy.fault = hold_second_part
    start(victim, proxy, name)
    never_stored = {"Bucket": name, "Key": "b", "Body": bytes(8 << 20), "ContentMD5": "A" * 22 + "=="}
    s3 = victim.client("s3", retries={"total_max_attempts": 1})
    wait("the first part", lambda: code(s3.put_object, **never_stored) == "QuotaExceeded")
    victim.restart()
    is_killed.set()
    finish(victim, name)


def test_a_source_that_has_lost_its_bucket_takes_nothing_away(store, other, cluster, proxy, name):
    new_bucket(other, name, ObjectLockEnabledForBucket=True)
    other.s3.put_object(Bucket=name, Key="plain")
    other.s3.put_object(Bucket=name, Key="locked", ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate="2099-01-01T00:00:00Z")
    start(store, proxy, name)
    store.admin(f"import sync {name}")
    proxy.target = cluster.s3_url.removeprefix("http://")
    assert code(store.client("s3", retries={"total_max_attempts": 1}).get_object, Bucket=name, Key="unknown") == "ServiceUnavailable"
    new_bucket(cluster, name)
    cluster.s3.put_object(Bucket=name, Key="new")
    waiting = threading.Thread(target=store.admin, args=[f"import sync {name} --delete"], daemon=True)
    waiting.start()
    assert "--allow-empty" in wait("the error", lambda: state(store, name)["error"])
    assert listing(store, name) == ["locked", "new", "plain"]
    assert "removed 1 version" in store.admin(f"import sync {name} --delete --allow-empty")
    waiting.join()
    finish(store, name)
    assert listing(store, name) == ["locked", "new"]
