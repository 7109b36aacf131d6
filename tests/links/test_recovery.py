"""Imports and links after one side has lost data or has gone back in time."""

import contextlib
import itertools
import random
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from lab import Serve, wait
from stores import (
    ON,
    TAGS,
    code,
    connect,
    contents,
    differing,
    finish,
    let_dates_pass,
    listing,
    new_bucket,
    only_minio,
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


def confirm_restore(store):
    store.admin("metadata reconcile || true")
    store.admin("metadata reconcile --confirm")


@contextlib.contextmanager
def held_as_emptied(store, name, command):
    """The command must wait until the block confirms that the source was emptied."""
    waiting = threading.Thread(target=store.admin, args=[f"import {command} {name} || true"], daemon=True)
    waiting.start()
    wait("the error", lambda: state(store, name)["error"] or not waiting.is_alive())
    assert "--allow-empty" in (state(store, name)["error"] or "")
    yield
    waiting.join()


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
    confirm_restore(victim)
    assert differing(victim, name) == ["a"]
    victim.admin(f"link resolve {name} --key a --keep there")
    settle(victim, name)
    assert other.read(name, "a") == victim.read(name, "a") == b"new"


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
    confirm_restore(victim)
    with paused(victim, "links"):
        victim.s3.put_object_tagging(Bucket=name, Key="late", Tagging=TAGS)
        serve.admin(f"link compare {name} --replicas")
        wait("the report", lambda: "either may be newer" in serve.admin(f"link status {name}"))
    assert converged() and serve.s3.get_object_tagging(Bucket=name, Key="late")["TagSet"] == TAGS["TagSet"]
    serve.s3.delete_bucket_replication(Bucket=name)


def test_a_site_restored_with_unsent_versions_does_not_erase_newer_tags(victim, serve, name):
    for side in [serve, victim]:
        new_bucket(side, name)
    connect(serve, victim, name)
    with paused(victim, "links"):
        connect(victim, serve, name)
        victim.s3.put_object(Bucket=name, Key="a", Body=b"x")
        victim.admin(f"metadata backup --to {victim.folder}/image")
    victim.s3.put_object_tagging(Bucket=name, Key="a", Tagging=TAGS)
    settle(victim, name)
    before = contents(serve, name)
    restore(victim)
    victim.admin("worker resume links")
    serve.admin(f"link compare {name} --replicas")
    for side in [victim, serve]:
        # The report is absent while a comparison checks the key again, so it is read only once.
        wait("the report", lambda side=side: "either may be newer" in side.admin(f"link status {name}") or contents(serve, name) != before)
        assert contents(serve, name) == before
    victim.s3.put_object_tagging(Bucket=name, Key="a", Tagging=TAGS)
    confirm_restore(victim)
    for side in [victim, serve]:
        side.admin(f"link compare {name}")
        settle(side, name)
        assert contents(side, name) == before
    serve.s3.delete_bucket_replication(Bucket=name)


def test_a_comparison_reports_a_write_that_arrived_late(store, other, name):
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
    assert differing(store, name) == ["a", "b", "c"]
    store.admin(f"link resolve {name} --key c --keep both")
    store.admin(f"link resolve {name} --all --keep here")
    settle(store, name)
    assert {key: other.read(name, key) for key in listing(other, name)} == {"a": b"new", "c": b"another writer's"}


@only_minio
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
    new_bucket(cluster, name, ObjectLockEnabledForBucket=True)
    cluster.s3.put_object(Bucket=name, Key="new")
    with held_as_emptied(store, name, "sync --delete"):
        assert listing(store, name) == ["locked", "new", "plain"]
        assert "removed 1 version" in store.admin(f"import sync {name} --delete --allow-empty")
    finish(store, name)
    assert listing(store, name) == ["locked", "new"]


def test_pages_of_new_keys_do_not_hide_a_wipe_and_pages_of_deleted_keys_are_removed(store, other, name):
    new_bucket(other, name, versioned=False)
    for key in "yz":
        other.s3.put_object(Bucket=name, Key=key)
    start(store, other, name)
    store.admin(f"import sync {name}")
    other.s3.delete_object(Bucket=name, Key="z")
    keys = [f"{number:04}" for number in range(1010)]
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda key: other.s3.put_object(Bucket=name, Key=key), keys))
    other.s3.put_object(Bucket=name, Key="y")
    with held_as_emptied(store, name, "sync --delete"):
        assert store.read(name, "z") == b""
        store.admin(f"import sync {name} --allow-empty")
    for deleted in [keys[:500], keys[501:]]:
        other.s3.delete_objects(Bucket=name, Delete={"Objects": [{"Key": key} for key in deleted]})
    store.admin(f"import sync {name} --delete")
    assert listing(store, name) == ["0500", "y", "z"], "the operator has accepted z"
    store.admin(f"link resolve {name} --key z --keep there")
    finish(store, name)
    assert listing(store, name) == ["0500", "y"]


@pytest.mark.parametrize(("store", "is_written_late"), [("serve", False), ("cluster", True)], indirect=["store"])
def test_a_source_that_is_wiped_before_anything_arrived_is_not_verified(store, other, proxy, name, is_written_late):
    new_bucket(other, name, versioned=False)
    if not is_written_late:
        other.s3.put_object(Bucket=name, Key="a", Body=b"x")
    with paused(store, "import"):
        start(store, proxy, name, "--mirror-back")
        proxy.fault = lambda method, path: 403 if method == "GET" and path.startswith(f"/{name}/a") else None
    # This confirms nothing about a later wipe.
    store.admin(f"import sync {name} --allow-empty || true")
    if is_written_late:
        other.s3.put_object(Bucket=name, Key="a", Body=b"x")
        assert "missing here" in refused(store, f"import verify {name}")
    let_dates_pass(other)
    other.s3.delete_object(Bucket=name, Key="a")
    store.s3.put_object(Bucket=name, Key="mirrored")
    other.s3.put_object(Bucket=name, Key="direct")
    settle(store, name)
    with held_as_emptied(store, name, "verify"):
        store.admin(f"import sync {name} --allow-empty")
    finish(store, name)


def test_a_wipe_is_noticed_although_its_key_was_written_again_and_imported(store, other, name):
    new_bucket(other, name)
    old = {"Bucket": name, "Key": "a", "VersionId": other.s3.put_object(Bucket=name, Key="a", Body=b"old")["VersionId"]}
    start(store, other, name)
    store.admin(f"import sync {name}")
    other.s3.delete_object(**old)
    store.s3.put_object(Bucket=name, Key="a", IfMatch=other.s3.put_object(Bucket=name, Key="a", Body=b"new")["ETag"])
    with held_as_emptied(store, name, "sync --delete"):
        store.admin(f"import sync {name} --allow-empty")
    finish(store, name)
    assert store.s3.get_object(**old)["Body"].read() == b"old"


def test_old_versions_of_mirrored_keys_show_that_the_source_is_intact(store, other, name):
    new_bucket(other, name)
    ids = {key: other.s3.put_object(Bucket=name, Key=key)["VersionId"] for key in "ba"}
    start(store, other, name, "--mirror-back")
    store.admin(f"import sync {name}")
    store.s3.put_object(Bucket=name, Key="a", Body=b"here")
    settle(store, name)
    other.s3.delete_object(Bucket=name, Key="b", VersionId=ids["b"])
    store.shell(f"timeout 120 holdfast admin --endpoint {store.admin_url} import sync {name} --delete")
    assert listing(store, name) == ["a"]
    finish(store, name)


@pytest.mark.parametrize("change", ["put_object", "delete_object"])
def test_keys_that_were_changed_only_here_show_that_the_source_is_intact(store, other, name, change):
    new_bucket(other, name, versioned=False)
    for key in "ba":
        other.s3.put_object(Bucket=name, Key=key, Body=b"x")
    start(store, other, name)
    store.admin(f"import sync {name}")
    getattr(store.s3, change)(Bucket=name, Key="a")
    other.s3.delete_object(Bucket=name, Key="b")
    store.shell(f"timeout 120 holdfast admin --endpoint {store.admin_url} import sync {name} --delete")
    assert "b" not in listing(store, name)
    finish(store, name)


def test_the_deletes_that_emptied_a_bucket_are_not_mirrored_by_its_next_import(store, other, name):
    new_bucket(other, name, versioned=False)
    other.s3.put_object(Bucket=name, Key="a", Body=b"x")
    with paused(store, "links"):
        start(store, other, name, "--mirror-back")
        store.admin(f"import sync {name}")
        store.admin(f"import stop {name} --yes")
        store.s3.delete_object(Bucket=name, Key="a")
        with paused(store, "import"):
            start(store, other, name, "--mirror-back")
            store.admin("worker resume links")
            settle(store, name)
    finish(store, name)
    assert store.read(name, "a") == other.read(name, "a") == b"x"
