"""Caches in a store that lacks space, or loses a drive or a region."""

import contextlib
import json
import shutil
import subprocess

from caches import KIB, MIB, Cache, caches, hang_up, responding
from lab import RegionLoss, Serve, fetch, wait
from stores import code, refused


def status(store):
    return json.loads(store.admin("status --json || true"))


def findings(store):
    return {it["code"] for it in status(store)["findings"]}


def pin_progress(cache):
    [pin] = json.loads(cache.store.shell(f"holdfast pin list s3://{cache.name} --endpoint {cache.store.s3_url} --json"))
    return pin["state"], pin["ready_bytes"]


def await_error(cache, words):
    wait(words, lambda: words in (cache.status()["error"] or ""))


def test_a_pin_waits_for_its_quota_without_fetching_or_blocking_the_link(store, aws, name):
    with Cache(store, aws, name, f"--budget 1GiB --link {name} --parallel 1") as cache, responding(aws, lambda _: None):
        store.admin(f"bucket quota {name} --bytes 300KiB")
        keys = cache.fill("set/", 5, 100 * KIB)
        aws.front.sent.clear()
        cache.pin("set/", "")
        await_error(cache, "quota")
        wait("the progress", lambda: pin_progress(cache) == ("copying", 300 * KIB))
        assert sum(aws.front.sent) < 301 * KIB

        store.admin(f"cache create {name} --as {name}-2 --link {name} --budget 1GiB")
        assert "has all 5" in store.shell(f"holdfast pin create s3://{name}-2/ --endpoint {store.s3_url} --wait --timeout 60s")
        store.admin(f"cache remove {name}-2")
        cache.check(keys)
        store.admin(f"bucket quota {name} --bytes 1MiB")
        wait("the pin", lambda: pin_progress(cache) == ("ready", 500 * KIB))


def test_a_moved_cache_fills_within_the_quota_of_its_new_account(store, aws, name):
    with Cache(store, aws, name) as cache:
        keys = cache.fill("", 3, 100 * KIB)
        key = json.loads(store.admin(f"iam account create {name} --json"))
        store.admin(f"iam account quota {name} --bytes 200KiB")
        store.admin(f"bucket move {name} --to {name} --yes")
        assert code(cache.read, key=keys[0]) == "AccessDenied"
        cache.s3 = store.client("s3", (key["access_key"], key["secret_key"]))
        cache.check(keys)
        await_error(cache, "is used up")
        cache.await_objects(2)


def test_a_plan_refuses_a_cache_that_can_not_be_made(store, aws, name):
    link = f'[[link]]\nname = "{name}"\nurl = "{aws.s3_url}"\nanonymous = true\nallow_loopback = true\n'
    for used_link, more, cause in [(name, "versioning = true", "can't have versioning"), ("typo", "", "there is no link typo")]:
        (store.folder / "cache.toml").write_text(f'{link}[[bucket]]\nname = "{name}"\ncache = {{ link = "{used_link}", budget = "1MiB" }}\n{more}\n')
        assert cause in refused(store, "apply cache.toml --dry-run")


def test_full_drives_stay_writable_for_clients(aws, name):
    store = Serve('[storage_node]\nreserve_bytes = "780MiB"')
    with contextlib.ExitStack() as stack:
        store.shell("mkdir data && mount -t tmpfs -o size=1g small data")
        stack.callback(store.close)
        stack.callback(subprocess.run, ["umount", "-l", store.folder / "data"], check=True)
        store.start()
        store.s3.create_bucket(Bucket="own")
        # With so many slots, each copy needs a reservation of space.
        cache = stack.enter_context(Cache(store, aws, name, "--budget 1GiB --parallel 64"))
        keys = cache.fill("set/", 24, 2 * MIB)
        with responding(aws, lambda _: None) as requests:
            cache.pin("set/", "")
            await_error(cache, "nearly full")
            wait("a copy of each fetched object",
                 lambda: 0 < cache.status()["objects"] == len({it.key for it in requests if it.command == "GET" and it.key}))
        cache.check(keys[-2:])
        store.s3.put_object(Bucket="own", Key="key", Body=bytes(4 * MIB))
        assert "low on space" not in (store.folder / "serve.log").read_text()
        store.shell("mount -o remount,size=2g data")
        wait("the pin", lambda: pin_progress(cache) == ("ready", 48 * MIB))


def test_only_ordinary_objects_count_as_lost(aws, name):
    def fragments():
        return {it for it in store.folder.glob("data/drives/*/fragments/*/*") if it.stat().st_size >= MIB}

    def lose_drive_of(fragment):
        store.process.kill()
        store.process.wait()
        shutil.rmtree(fragment.parents[2])
        store.restart()
        wait("the count", lambda: (it := status(store))["unreadable"] and it["at_risk"])

    with Serve() as store:
        store.admin("policy create single --copies 1")
        for bucket in [name, "own"]:
            store.admin(f"bucket create {bucket} --policy single")
        store.s3.put_object(Bucket="own", Key="key", Body=bytes(MIB))
        [own] = fragments()
        with Cache(store, aws, name, "--budget 1GiB --link cloud") as cache:
            keys = cache.fill("set/", 12, MIB)
            cache.pin("set/")
            store.admin(f"metadata backup --to {store.folder}/image")
            store.process.kill()
            store.process.wait()
            # As if it had been evicted after the backup.
            min(fragments() - {own}).unlink()
            store.shell("holdfast admin metadata restore image --data data")
            store.restart()
            store.admin("metadata reconcile")
            store.admin("metadata reconcile --confirm")
            wait("the copy", lambda: len(fragments()) == 13 and pin_progress(cache)[0] == "ready")
            with responding(aws, hang_up):
                cache.check(keys)

            lose_drive_of(next(it for it in fragments() if it.parents[2] != own.parents[2]))
            cache.check(keys)
            assert "It is a copy in a cache" in store.admin("verify --deep")
            assert status(store)["unreadable"]["objects"] == 0 and "objects-unreadable" not in findings(store)
            assert b"\nholdfast_blobs_unreadable 0\n" in fetch(f"{store.admin_url}/metrics")[2]
            # The default policy now lacks a drive, and its caches still fill.
            store.admin(f"cache create {name} --as second --link cloud --budget 1GiB")
            store.shell(f"holdfast pin create s3://second/{keys[0]} --endpoint {store.s3_url} --wait --timeout 60s")

            lose_drive_of(own)
            assert status(store)["unreadable"]["objects"] == 1 and "objects-unreadable" in findings(store)


def test_each_region_has_its_own_cache_and_loses_nothing_with_it(aws, name):
    with RegionLoss() as store:
        store.admin("policy update default --region-copy us-east-1 --region-copy west")
        store.s3_url, store.admin_url = store.east.s3_url, store.east.admin_url
        east = Cache(store, aws, name, "--budget 1MiB --link cloud").__enter__()
        keys = east.fill("set/", 3, 100 * KIB)
        east.pin("set/", "--wait --timeout 60s")
        store.s3_url, store.admin_url = store.west.s3_url, store.west.admin_url
        store.admin(f"cache create {name} --as second --link cloud --budget 1MiB")
        assert all(store.read("second", it) == east.objects[it] for it in keys)
        wait("the copies", lambda: caches(store)["second"]["objects"] == 3)
        assert store.sql("SELECT region, COUNT(*) FROM placements GROUP BY 1 ORDER BY 1").split() == ["us-east-1|3", "west|3"]
        # The caches don't keep later buckets from getting their safe points.
        store.s3.create_bucket(Bucket="own")
        store.await_current_point("own")

        store.kill_east()
        await_error(east, "has no running worker")
        assert name not in store.admin("region plan us-east-1 --list")
        assert wait("the count", lambda: status(store)["unreadable"])["objects"] == 0
        store.admin("policy update default --region-copy west")
        assert "had no other copy" not in store.admin("region forget us-east-1 --yes")
        assert status(store)["lost_versions"] == 0
        store.admin("verify --deep")
        wait("the removal", lambda: list(caches(store)) == ["second"])
