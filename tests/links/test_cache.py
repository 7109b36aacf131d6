"""Caches of a bucket in the mock of AWS, which counts requests and bytes, and in MinIO."""

import concurrent.futures
import json
import pathlib
import random
import re
import shutil
import sys
import threading
import time

import pytest
from aws import SLOW_DOWN, Aws
from botocore.exceptions import ClientError
from caches import KIB, MIB, Cache, caches, hang_up, responding
from lab import ROOT, ROOT_KEY, Serve, fetch, wait
from lab.advice import Advice
from stores import ODD_KEYS, code, described, listing, put_parts, refused

on_both = pytest.mark.parametrize("store", ["serve", "cluster"], indirect=True)


@pytest.fixture
def cloud():
    """A mock that gets no requests from other tests."""
    with Aws() as mock:
        yield mock


@pytest.fixture
def cache(store, cloud, name):
    with Cache(store, cloud, name) as cache:
        yield cache


def failure(call, *arguments, **options):
    with pytest.raises(ClientError) as raised:
        call(*arguments, **options)
    return raised.value.response["ResponseMetadata"]["HTTPStatusCode"], raised.value.response["Error"]["Message"]


def fragments(store):
    """The files that have a whole object of 1 MiB."""
    return [it for it in store.folder.glob("data/drives/*/fragments/*/*") if it.stat().st_size >= MIB]


@on_both
def test_sixteen_readers_and_the_copy_fetch_a_cold_object_once(cache, cloud):
    size = 9 * MIB + 123
    cache.put("model", size)

    def read(number):
        if number % 2:
            return cache.read("model")
        return b"".join(cache.read("model", first, first + 4 * MIB - 1) for first in range(0, size, 4 * MIB))

    with responding(cloud, lambda _: time.sleep(0.05)), concurrent.futures.ThreadPoolExecutor(16) as pool:
        assert all(it == cache.objects["model"] for it in pool.map(read, range(16)))
        cache.await_objects(1)
    assert size <= sum(cloud.front.sent) <= 1.1 * size
    wait("the savings", lambda: cache.status()["saved_bytes"] == 16 * size - sum(cloud.front.sent))
    metric = f'holdfast_cache_fetched_bytes_total{{bucket="{cache.name}"}} {sum(cloud.front.sent)}\n'.encode()
    # In a cluster, the worker exports the metrics of the whole store.
    worker = next((it.args for it in cache.store.processes if it.args[1] == "worker"), None)
    url = f"http://{worker[worker.index('--admin-listen') + 1]}" if worker else cache.store.admin_url
    wait("the metric", lambda: metric in fetch(f"{url}/metrics")[2])


def test_a_cold_range_fetches_about_that_range(cache, cloud):
    cache.put("large", 32 * MIB)
    first = 20 * MIB + 77
    with responding(cloud, lambda _: None) as requests:
        assert cache.read("large", first, first + MIB - 1) == cache.objects["large"][first:first + MIB]
    assert len(requests) == 1
    # The copy of an object that is read later shows that the worker has seen the range.
    cache.put("small", 1)
    cache.check(["small"])
    cache.await_objects(1)
    assert sum(cloud.front.sent) <= 1.25 * MIB


@on_both
def test_readers_get_the_first_bytes_before_the_rest_has_arrived(cache, cloud):
    cache.put("model", 3 * MIB)
    may_end = threading.Event()

    def deliver(request, body):
        request.wfile.write(body[:MIB])
        may_end.wait()
        request.wfile.write(body[MIB:])

    cloud.front.deliver, s3 = deliver, cache.store.client("s3", retries={"total_max_attempts": 1}, read_timeout=15)
    try:
        bodies = [s3.get_object(Bucket=cache.name, Key="model")["Body"] for _ in range(2)]
        starts = [it.read(MIB // 2) for it in bodies]
    finally:
        may_end.set()
    assert all(start + it.read() == cache.objects["model"] for start, it in zip(starts, bodies))
    assert cloud.front.sent == [3 * MIB]


def test_paused_readers_hold_little_memory(cloud, name):
    with Serve() as store, Cache(store, cloud, name, "--budget 1MiB") as cache:
        def memory():
            return int(re.search(r"RssAnon:\s*(\d+)", pathlib.Path(f"/proc/{store.process.pid}/status").read_text())[1]) * KIB

        cache.put("model", 32 * MIB)
        cache.check(["model"])
        before = memory()
        bodies = [cache.s3.get_object(Bucket=name, Key="model")["Body"] for _ in range(32)]
        assert memory() - before < len(bodies) * 2 * MIB
        assert bodies[0].read() == cache.objects["model"] and sum(cloud.front.sent) == 32 * MIB
        # The drives share a file system, whose capacity counts once for the spool.
        assert len({it.parent for it in store.folder.glob("data/drives/*/staging/spool-*")}) == 1


@on_both
def test_a_broken_transfer_continues_and_damaged_bytes_do_not_stay(cache, cloud):
    def deliver(request, body):
        if request.key == "cut" and len(body) > MIB:
            request.wfile.write(body[:MIB])
            hang_up(request)
        else:
            request.wfile.write(body[::-1] if request.key == "damaged" and len(cloud.front.sent) == 1 else body)

    cloud.front.deliver = deliver
    cache.put("damaged", 1000)
    cache.put("cut", 3 * MIB + 1)
    assert cache.read("damaged") != cache.objects["damaged"]
    wait("the right bytes", lambda: cache.read("damaged") == cache.objects["damaged"])
    cache.check(["cut"])


def test_a_request_that_gets_no_bytes_fetches_none(cache, cloud):
    cache.put("secret", 1000)
    cache.put("open", 1000, Tagging="open=yes")
    cache.s3.delete_public_access_block(Bucket=cache.name)
    cache.s3.put_bucket_policy(Bucket=cache.name, Policy=json.dumps({"Version": "2012-10-17", "Statement": [{
        "Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{cache.name}/*",
        "Condition": {"StringEquals": {"s3:ExistingObjectTag/open": "yes"}}}]}))
    place = {"Bucket": cache.name, "Key": "secret"}
    assert fetch(f"{cache.store.s3_url}/{cache.name}/secret")[0] == 403
    assert failure(cache.s3.get_object, **place, IfNoneMatch=cloud.s3.head_object(**place)["ETag"])[0] == 304
    assert cloud.front.sent == []
    assert fetch(f"{cache.store.s3_url}/{cache.name}/open")[2] == cache.objects["open"]


@on_both
def test_a_pinned_prefix_needs_no_request_to_the_source(cache, cloud):
    keys = cache.fill("set/a/", 5, 100 * KIB) + cache.fill("set/b/", 3, 0)
    cache.put("other", 1)
    assert "has all 8 objects" in cache.pin("set/")
    with responding(cloud, hang_up) as requests:
        assert listing(cache.store, cache.name, page=3, Prefix="set/") == keys
        assert listing(cache.store, cache.name, Prefix="set/", Delimiter="/") == ["set/a/", "set/b/"]
        cache.check(keys)
        assert cache.s3.head_object(Bucket=cache.name, Key=keys[0])["ContentLength"] == 100 * KIB
        assert [code(cache.read, key=it) for it in ["set/absent", "set"]] == ["NoSuchKey"] * 2
        assert requests == []
        assert failure(cache.read, "other")[0] == 503

    pinned = cache.objects[keys[0]]
    cache.put(keys[0], 10)
    cloud.s3.delete_object(Bucket=cache.name, Key=keys.pop())
    assert cache.read(keys[0]) == pinned
    cloud.front.sent.clear()
    assert "has all 7 objects" in cache.pin("set/")
    assert sum(cloud.front.sent) == 10
    with responding(cloud, hang_up):
        assert listing(cache.store, cache.name, Prefix="set/") == keys
        cache.check(keys)

    cache.store.shell(f"holdfast pin release s3://{cache.name}/set/ --endpoint {cache.store.s3_url}")
    cache.put(keys[1], 20)
    cache.check(keys)


def test_a_pin_over_the_budget_waits_for_a_larger_one(store, cloud, name):
    with Cache(store, cloud, name, "--budget 100KiB") as cache:
        cache.fill("set/", 3, 50 * KIB)
        assert f"holdfast admin cache update {name}" in cache.pin("set/", "--wait 2>&1; test $? = 1")
        store.admin(f"cache update {name} --budget 150KiB")
        cache.await_objects(3)


def test_shuffled_epochs_hit_half_and_a_scan_displaces_nothing(store, cloud, name):
    with Cache(store, cloud, name, "--budget 100KiB") as cache:
        keys, scanned = cache.fill("set/", 20, 10 * KIB), cache.fill("scan/", 30, 10 * KIB)

        def epoch():
            return cache.hit_share(random.sample(keys, len(keys)))

        assert epoch() == 0
        cache.await_objects(10)
        assert min(epoch() for _ in range(3)) >= 0.4
        assert cache.hit_share(scanned) == 0
        assert epoch() >= 0.4
        assert cache.status()["bytes"] <= 100 * KIB


@pytest.mark.parametrize("other", ["aws", "minio"], indirect=True)
def test_it_answers_as_the_source_does_and_is_stale_only_if_allowed(store, other, name):
    with Cache(store, other, name) as cache:
        for number, key in enumerate(ODD_KEYS):
            cache.put(key, number ** 5, ContentType="text/x-odd", Metadata={"by": "ann"}, Tagging="team=a")
        put_parts(other, name, "parts", [5 * MIB, 1000], ContentType="video/mp4")

        def compare():
            keys = listing(other, name)
            assert listing(store, name, page=4) == keys
            assert listing(store, name, Delimiter="/") == listing(other, name, Delimiter="/")
            assert [described(store, name, it) for it in keys] == [described(other, name, it) for it in keys]

        compare()
        cache.await_objects(len(ODD_KEYS) + 1)
        compare()
        cache.put("dir/one", len(cache.objects["dir/one"]), ContentType="text/x-odd")
        cache.put("new", 5, ContentType="text/x-odd")
        other.s3.delete_object(Bucket=name, Key="dir0")
        compare()
        assert code(cache.read, key="dir0") == "NoSuchKey"

        store.admin(f"cache update {name} --max-stale 1h")
        old = cache.read("dir.txt")
        cache.put("dir.txt", 7)
        assert cache.read("dir.txt") == old
        store.admin(f"cache update {name} --max-stale 0")
        cache.check(["dir.txt"])


def test_a_failing_source_gives_503_with_the_cause_and_the_status_names_it(cache, cloud):
    keys = cache.fill("", 2, 10)
    cache.check(keys[:1])
    cache.await_objects(1)
    for respond, cause in [(hang_up, "can't be reached"), (lambda _: SLOW_DOWN, "is throttling")]:
        with responding(cloud, respond):
            for status, message in [*(failure(cache.read, it) for it in keys), failure(cache.s3.list_objects_v2, Bucket=cache.name)]:
                assert status == 503 and cause in message, message
    wait("the cause", lambda: re.search("SlowDown|throttl", cache.status()["error"] or ""))
    assert re.search(f"{cache.name}.*failing", Advice(cache.store, "cache-failing", cache.name).run_advised("cache status"))
    cache.check(keys)


def test_a_source_that_hangs_gives_503(cache, cloud):
    cache.put("key", 10)
    may_respond = threading.Event()
    with responding(cloud, lambda _: may_respond.wait() and None):
        status, message = failure(cache.read, "key")
        may_respond.set()
    assert status == 503 and "does not respond" in message
    cache.check(["key"])


def test_writes_are_refused_and_copies_outlive_the_cache(store, cloud, name):
    own = {"Bucket": f"{name}-own"}
    store.s3.create_bucket(**own)
    with Cache(store, cloud, name) as cache:
        cache.put("warm", MIB)
        cache.put("cold", MIB)
        cache.check(["warm"])
        cache.await_objects(1)
        with responding(cloud, lambda _: None) as requests:
            place = {"Bucket": name, "Key": "warm"}
            for call, more in [(cache.s3.put_object, {"Body": b"x"}), (cache.s3.delete_object, {}), (cache.s3.create_multipart_upload, {}),
                               (cache.s3.put_object_tagging, {"Tagging": {"TagSet": []}}), (cache.s3.copy_object, {"CopySource": f"{name}/cold"})]:
                assert "replicate that over a link" in failure(call, **place, **more)[1]
            assert code(cache.s3.put_bucket_versioning, Bucket=name, VersioningConfiguration={"Status": "Enabled"})
            assert f"cache remove {name}" in failure(cache.s3.delete_bucket, Bucket=name)[1]
            assert "cache" in refused(store, f"snapshot create {name} now")
            for key in cache.objects:
                store.s3.copy_object(**own, Key=key, CopySource=f"{name}/{key}")
                upload = {**own, "Key": f"{key}-part"}
                upload["UploadId"] = store.s3.create_multipart_upload(**upload)["UploadId"]
                part = store.s3.upload_part_copy(**upload, PartNumber=1, CopySource=f"{name}/{key}")["CopyPartResult"]
                store.s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]})
        assert {it.command for it in requests} <= {"GET", "HEAD"}
        stranger = store.client("s3", store.new_user(name, ("s3:*", f"arn:aws:s3:::{name}-own/*")))
        assert code(stranger.get_object, **place) == "AccessDenied"
    wait("the removal", lambda: name not in caches(store))
    assert all(store.read(own["Bucket"], key + end) == body for key, body in cache.objects.items() for end in ["", "-part"])
    assert code(store.s3.head_bucket, Bucket=name) == "404" and cloud.keys(name) == ["cold", "warm"]


def test_evictions_free_space_in_spite_of_a_backup_and_lost_copies_are_fetched_again(cloud, name):
    with Serve() as store:
        store.admin("policy create single --copies 1")
        store.admin(f"bucket create {name} --policy single")
        store.s3.create_bucket(Bucket="own")
        with Cache(store, cloud, name) as cache:
            pinned, others = cache.fill("set/", 6, MIB), cache.fill("other/", 4, MIB)
            cache.pin("set/")
            kept = fragments(store)
            cache.check(others)
            cache.await_objects(10)
            evicted = set(fragments(store)) - set(kept)
            store.s3.copy_object(Bucket="own", Key="copy", CopySource=f"{name}/{others[0]}")
            store.admin(f"metadata backup --to {store.folder}/image")
            store.admin(f"cache update {name} --budget 6MiB")
            wait("the sweep", lambda: not any(it.exists() for it in evicted))
            assert len(evicted) == 4 and all(it.exists() for it in kept)
            cache.check(others)
            assert cache.status()["objects"] == 6

            # The backup has the evicted objects, and the drive has some of the pinned ones.
            store.process.kill()
            store.process.wait()
            store.shell("holdfast admin metadata restore image --data data")
            shutil.rmtree(kept[0].parents[2])
            store.restart()
            cache.check(pinned + others)
            [drive] = [it["id"] for it in json.loads(store.admin("drive list --json"))["drives"] if it["state"] != "online"]
            store.admin(f"drive replace {drive} {store.doomed_drive()[1]} --shared-disk")
            wait("the repair", lambda: store.admin("repair run") and '"drained":true' in store.admin("drive list --json"))
            assert "has all 6 objects" in cache.pin("set/")
            with responding(cloud, hang_up):
                cache.check(pinned)
            wait("no loss", lambda: json.loads(store.admin("status --json || true"))["unreadable"]["objects"] == 0)
            assert store.read("own", "copy") == cache.objects[others[0]]


def test_a_public_dataset_may_hide_its_tags(store, other, name):
    other.s3.create_bucket(Bucket=name)
    other.s3.put_object(Bucket=name, Key="key", Body=b"public", Tagging="a=b")
    other.s3.put_bucket_policy(Bucket=name, Policy=json.dumps({"Version": "2012-10-17", "Statement": [{
        "Effect": "Allow", "Principal": "*", "Action": ["s3:GetObject", "s3:ListBucket"], "Resource": [f"arn:aws:s3:::{name}{it}" for it in ["", "/*"]]}]}))
    store.admin(f"cache create {name} --from {other.s3_url} --allow-loopback --no-sign-request --link {name} --budget 1MiB")
    assert store.read(name, "key") == b"public"
    wait("the copy", lambda: caches(store)[name]["objects"] == 1)
    assert store.read(name, "key") == b"public"
    store.admin(f"cache remove {name}")


def test_a_batch_asks_the_source_for_several_keys_at_once(cache, cloud):
    client = re.search("(?s)```python\n(.*?)```", (ROOT / "docs/get-objects.md").read_text())[1]
    keys, together = cache.fill("", 4, 1000), threading.Barrier(4, timeout=10)
    (cache.store.folder / "batch.py").write_text(
        f"{client}\nprint(*[it.hex() for it in get_objects(boto3.Session(), {cache.store.s3_url!r}, {cache.name!r}, {keys})])")

    def meet(request):
        if request.command == "GET":
            together.wait()

    with responding(cloud, meet):
        assert cache.store.shell(f"{sys.executable} batch.py").split() == [cache.objects[it].hex() for it in keys]


def test_a_public_dataset_in_the_cluster_file(cloud, name):
    cloud.s3.create_bucket(Bucket=name)
    cloud.s3.put_object(Bucket=name, Key="key", Body=b"public")
    with Serve() as store:
        def apply(text, options=""):
            (store.folder / "cluster.toml").write_text(text)
            report = json.loads(store.admin(f"apply cluster.toml --json {options}"))
            return [it["what"] for it in report["changes"]], [it["what"] for it in report["left"]]

        def file(settings):
            return (f'[[link]]\nname = "open"\nurl = "{cloud.s3_url}"\nanonymous = true\nallow_loopback = true\n'
                    f'[[bucket]]\nname = "data"\ncache = {{ link = "open", bucket = "{name}", {settings} }}\n')

        create = f"cache create {name} --from {cloud.s3_url} --allow-loopback --no-sign-request --link open --budget 1MiB"
        assert "AccessDenied" in refused(store, create) and store.s3.list_buckets()["Buckets"] == []
        store.admin("link remove open")
        assert "can't list bucket absent at link keyed. Check its name" in refused(store, f"cache create absent --from {cloud.s3_url} KEY --link keyed --budget 1MiB")
        store.admin("link remove keyed")
        cloud.front.public.add(name)
        first, changes = file('budget = "1MiB"'), ["create bucket data with policy default", "add link open", "make bucket data a cache"]
        with responding(cloud, lambda _: None) as requests:
            assert apply(first, "--dry-run") == apply(first) == (changes, [])
            assert store.read("data", "key") == b"public"
        assert not any("authorization" in it.headers for it in requests)
        assert fetch(f"{store.s3_url}/data/key")[0] == 403

        second = file('budget = "2MiB", max_stale = "10m"')
        assert apply(second) == (["update cache data"], [])
        exported = store.admin("export")
        assert 'max_stale = "10m"' in exported and "anonymous = true" in exported
        assert apply(second) == apply(exported) == ([], [])
        store.admin("cache update data --budget 3MiB")
        assert apply(second) == ([], ["cache data"]) and caches(store)["data"]["budget_bytes"] == 3 * MIB
        assert "cache" in refused(store, "link remove open")
        assert "is a cache of" in refused(store, "cache create another --as data --link open --budget 1MiB")


def test_the_recipe_for_training(store, cloud):
    import pyarrow
    import pyarrow.parquet

    section = (ROOT / "docs/training.md").read_text().split("\n## Train on a cloud bucket\n")[1].split("\n## ")[0]
    [commands], [loader] = (re.findall(f"(?s)```{kind}\n(.*?)```", section) for kind in ["sh", "python"])
    cloud.s3.create_bucket(Bucket="datasets")
    for number in range(6):
        shard = pyarrow.BufferOutputStream()
        rows = pyarrow.table({"id": range(1000), "image": [random.randbytes(200) for _ in range(1000)]})
        pyarrow.parquet.write_table(rows, shard, row_group_size=250)
        cloud.s3.put_object(Bucket="datasets", Key=f"images/shard-{number}.parquet", Body=shard.getvalue().to_pybytes())
    (store.folder / "aws-secret").write_text(ROOT_KEY[1])
    (store.folder / "train.py").write_text(loader)
    variables = f"set -e; export AWS_KEY={ROOT_KEY[0]} SITE={store.s3_url} HOLDFAST_ADMIN_ENDPOINT={store.admin_url}\n"
    store.shell(variables + commands.replace("https://s3.us-east-1.amazonaws.com", f"{cloud.s3_url} --allow-loopback"))
    with responding(cloud, hang_up) as requests:
        assert store.shell(f"{variables}{sys.executable} train.py").splitlines() == [f"epoch {it}: 6000 rows" for it in range(3)]
    assert requests == []
    store.admin("cache remove datasets")
