"""Imports, links, usage and history in a cluster of two regions."""

import contextlib
import copy
import json
from concurrent.futures import ThreadPoolExecutor

import pytest
from lab import free_port, wait
from stores import (
    TAGS,
    code,
    connect,
    contents,
    fill,
    finish,
    new_bucket,
    paused,
    refused,
    route,
    rules,
    settle,
    start,
    state,
    versions,
    worker_status,
)


@pytest.fixture(scope="module")
def west(cluster):
    """The cluster as clients in its region `west` see it."""
    west, region, s3, admin = copy.copy(cluster), '[cluster]\nregion = "west"\n', free_port(), free_port()
    west.worker = cluster.start_role("worker", "w3", free_port(), region)
    gateway = cluster.start_role("gateway", "g3", admin, f'{region}[gateway]\nlisten = "127.0.0.1:{s3}"')
    west.s3_url, west.admin_url = f"http://127.0.0.1:{s3}", f"http://127.0.0.1:{admin}"
    west.s3 = west.client("s3")
    cluster.admin("policy create both --erasure 2+1 --protect drive --region-copy us-east-1 --region-copy west")
    cluster.admin("policy create where-written --erasure 2+1 --protect drive")
    yield west
    for process in [gateway, west.worker]:
        process.terminate()
        process.wait()


@contextlib.contextmanager
def declared_down(through, region):
    through.admin(f"region down {region} --stop-all")
    try:
        yield
    finally:
        through.admin(f"region up {region}")


def import_to_the_west(west, source, proxy, name, options="", versioned=True):
    new_bucket(source, name, versioned)
    source.s3.put_object(Bucket=name, Key="a", Body=bytes(200_000))
    west.admin(f"bucket create {name} --policy where-written")
    start(west, proxy, name, options)
    west.admin(f"import sync {name}")


def is_in_both_regions(store, bucket):
    heads = (store.s3.head_object(Bucket=bucket, Key=key, VersionId=it[0]) for key, found in versions(store, bucket).items() for it in found if it[3])
    return all(it["ResponseMetadata"]["HTTPHeaders"]["x-holdfast-durable-in"].replace(" ", "") == "us-east-1,west" for it in heads)


def test_an_import_and_its_mirror_serve_both_regions(cluster, west, minio, name):
    new_bucket(minio, name)
    fill(minio, name)
    cluster.admin(f"bucket create {name} --policy both")
    with paused(cluster, "import"):
        start(cluster, minio, name, "--mirror-back")
        assert "worker resume import" in state(west, name)["error"]
        west.s3.put_object(Bucket=name, Key="doc", Body=b"west", ContentType="text/plain", IfMatch=west.s3.head_object(Bucket=name, Key="doc")["ETag"])
    finish(west, name)
    wait("the copies", lambda: is_in_both_regions(cluster, name))
    west.admin(f"import revert {name}")
    assert contents(west, name) == contents(minio, name)


def test_replicas_come_from_and_reach_both_regions(cluster, west, serve, name):
    cluster.admin(f"bucket create {name} --policy both")
    cluster.s3.put_bucket_versioning(Bucket=name, VersioningConfiguration={"Status": "Enabled"})
    new_bucket(serve, name)
    connect(cluster, serve, name)
    connect(serve, west, name)
    for side in [cluster, west, serve]:
        side.s3.put_object(Bucket=name, Key="a", Body=side.s3_url.encode())
    for side in [cluster, serve]:
        settle(side, name)
    assert contents(west, name) == contents(serve, name) and len(versions(serve, name)["a"]) == 3
    wait("the copies", lambda: is_in_both_regions(cluster, name))
    serve.s3.delete_bucket_replication(Bucket=name)


def test_a_team_works_and_restores_in_the_second_region(cluster, west, name):
    created = json.loads(cluster.admin(f"--json iam account create {name}"))
    key = created["access_key"], created["secret_key"]
    cluster.admin(f"bucket create {name} --account {name} --policy both")

    def as_team(side, words):
        return side.shell(f"AWS_ACCESS_KEY_ID={key[0]} AWS_SECRET_ACCESS_KEY={key[1]} AWS_ENDPOINT_URL={side.s3_url} holdfast {words}")

    here, there = (side.client("s3", key) for side in [cluster, west])
    as_team(west, f"history keep s3://{name} 1d")
    here.put_object(Bucket=name, Key="raw/east", Body=bytes(100))
    there.put_object(Bucket=name, Key="raw/west", Body=bytes(2000))
    # This makes the window keep both objects, without waiting for the worker.
    cluster.admin(f"snapshot create {name} now")
    there.delete_object(Bucket=name, Key="raw/west")
    assert "1 restored, 0 deleted, 0 skipped" in as_team(west, f"history restore s3://{name}/raw/ --yes")
    for s3 in [here, there]:
        assert s3.get_object(Bucket=name, Key="raw/west")["Body"].read() == bytes(2000)

    def traffic(side):
        total = json.loads(as_team(side, f"admin usage --s3 {side.s3_url} --bucket {name} --minutes 60 --json"))["total"]
        return total["received_bytes"], total["sent_bytes"]

    wait("the counts of both regions", lambda: traffic(west) == (2100, 4000), 60)
    assert traffic(cluster) == (2100, 4000)
    for side in [cluster, west]:
        entries = json.loads(as_team(side, f"history show --json s3://{name}/raw/west"))["entries"]
        assert [(it["action"], it["cause"]) for it in entries] == [("written", "restore"), ("deleted", "request"), ("written", "request")]
        assert {it["author"]["name"] for it in entries} == {f"root key {key[0]}"}


def test_a_confined_bucket_gets_no_bytes_through_another_region(cluster, west, minio, proxy, name):
    for side, bucket in [(minio, name), (cluster, name), (cluster, f"{name}-source")]:
        new_bucket(side, bucket)
    minio.s3.put_object(Bucket=name, Key="a", Body=b"x")
    cluster.admin(f"bucket confine {name} --region us-east-1")
    minio.s3.put_bucket_tagging(Bucket=name, Tagging=TAGS)
    for options in ["--dry-run", ""]:
        assert "confined" in refused(cluster, f"import start {name} --from {proxy.s3_url} KEY --mirror-back {options}")
    assert code(cluster.s3.get_bucket_tagging, Bucket=name) == "NoSuchTagSet"
    with paused(cluster, "import"):
        start(cluster, proxy, name)
        assert code(west.s3.delete_object_tagging, Bucket=name, Key="a") == code(west.s3.get_object, Bucket=name, Key="a") == "AccessDenied"
        assert {method for method, path in proxy.forwarded if path.startswith(f"/{name}/a")} == {"HEAD"}
    finish(west, name)
    assert code(cluster.s3.put_bucket_replication, Bucket=f"{name}-source", ReplicationConfiguration=rules(name)) == "InvalidRequest"


def test_copies_in_a_region_that_is_down_are_imported_again(cluster, west, minio, proxy, name):
    import_to_the_west(west, minio, proxy, name)
    west.admin(f"import verify {name}")
    with declared_down(cluster, "west"):
        assert "declared down" in refused(cluster, f"import finish {name}")
        assert "region up west" in refused(west, f"import sync {name}")
        cluster.admin(f"import sync {name}")
        finish(cluster, name)
    assert name not in cluster.admin("region plan west --list")


def test_a_mirrored_write_that_only_the_source_can_serve_holds_up_the_end(cluster, west, minio, proxy, name):
    import_to_the_west(west, minio, proxy, name, "--mirror-back")
    version = west.s3.put_object(Bucket=name, Key="new", Body=b"x")["VersionId"]
    settle(cluster, name)
    with declared_down(cluster, "west"):
        assert "download it from the source" in refused(cluster, f"import sync {name}")
        cluster.s3.put_object(Bucket=name, Key="new", Body=minio.read(name, "new"))
        cluster.s3.delete_object(Bucket=name, Key="new", VersionId=version)
        for step in ["verify", "finish", "revert"]:
            cluster.admin(f"import {step} {name}")
    assert minio.read(name, "new") == b"x"


def test_a_copy_that_only_the_source_can_serve_holds_up_the_end(cluster, west, minio, proxy, name):
    import_to_the_west(west, minio, proxy, name)
    version = west.s3.copy_object(Bucket=name, Key="copy", CopySource=f"{name}/a")["VersionId"]
    with declared_down(cluster, "west"):
        assert "copied from" in refused(cluster, f"import sync {name}")
        cluster.s3.delete_object(Bucket=name, Key="copy", VersionId=version)
        for step in ["verify", "finish"]:
            cluster.admin(f"import {step} {name}")


def test_a_snapshot_is_not_restored_over_the_source_while_a_region_is_down(cluster, west, minio, name):
    new_bucket(minio, name, versioned=False)
    start(cluster, minio, name, "--mirror-back")
    finish(cluster, name)
    cluster.admin(f"snapshot create {name} empty")
    with declared_down(cluster, "west"):
        assert "import stop" in refused(cluster, f"snapshot restore {name} empty --yes")
        cluster.admin(f"import stop {name}")
        cluster.admin(f"snapshot restore {name} empty --yes")


def test_the_links_worker_leaves_a_region_that_is_down(cluster, west):
    for survivor, region in [(west, "us-east-1"), (cluster, "west")]:
        with declared_down(survivor, region):
            wait("the takeover", lambda survivor=survivor: (worker_status(survivor, "links")["lease"] or {}).get("here"))


def test_an_offline_region_stops_the_finish_and_moves_and_delays_a_verification(cluster, west, minio, proxy, name):
    import_to_the_west(west, minio, proxy, name)
    west.admin(f"import verify {name}")
    mirrored = f"{name}-mirrored"
    import_to_the_west(west, minio, minio, mirrored, "--mirror-back", versioned=False)
    finish(west, mirrored)
    [node] = [it for it in cluster.processes if "n4.toml" in it.args]
    node.kill()
    node.wait()
    wait("the outage", lambda: "offline" in cluster.admin("region list"))
    assert "region west is offline" in refused(cluster, f"import finish {name}")
    once = cluster.client("s3", retries={"total_max_attempts": 1})
    for bucket in [name, mirrored]:
        assert code(once.copy_object, Bucket=bucket, Key="b", CopySource=f"{bucket}/a") == "ServiceUnavailable"
    assert code(once.rename_object, Bucket=mirrored, Key="b", RenameSource=f"/{mirrored}/a") == "ServiceUnavailable"
    proxy.forwarded.clear()
    with ThreadPoolExecutor() as pool:
        verify = pool.submit(west.admin, f"import verify {name}")
        wait("more than the quick retries", lambda: verify.done() or sum(path.startswith(f"/{name}/a") for _, path in proxy.forwarded) > 7)
        cluster.run("n4", *node.args)
        verify.result()
    wait("the region", lambda: "offline" not in cluster.admin("region list"))
    cluster.admin(f"import finish {name}")


@pytest.mark.parametrize("command", ["sync", "stop"])
def test_a_restored_object_is_not_mirrored_over_a_newer_one(cluster, minio, name, command):
    new_bucket(minio, name, versioned=False)
    start(cluster, minio, name, "--mirror-back")
    cluster.s3.put_object(Bucket=name, Key=name, Body=b"newer")
    settle(cluster, name)
    if command == "stop":
        finish(cluster, name)
    with paused(cluster, "links"):
        # The rows that `replication restore` leaves, as the metadata's tests show. Forgetting a region would ruin the shared cluster.
        cluster.s3.put_object(Bucket=name, Key=name, Body=b"restored")
        cluster.database.run("psql", cluster.database.url, "-c", """INSERT INTO link_receipts SELECT route_id, key, uid, '{"is_skipped": true}' """
                             f"FROM versions JOIN link_routes USING (bucket_id) WHERE key = '{name}'")
    wait("the report", lambda: (it := route(cluster, name))["failed"] or not it["pending"])
    assert "older version was restored" in refused(cluster, f"import {command} {name}")
    cluster.s3.rename_object(Bucket=name, Key="renamed", RenameSource=f"/{name}/{name}")
    wait("the rename", lambda: "renamed" in minio.keys(name) and route(cluster, name)["pending"] <= 1)
    assert "older version was restored" in refused(cluster, f"import {command} {name}")
    assert minio.read(name, name) == b"newer"
    cluster.s3.put_object(Bucket=name, Key=name, Body=b"decided")
    settle(cluster, name)
    assert minio.read(name, name) == b"decided"
    cluster.admin(f"import revert {name}")


def test_an_import_continues_in_another_region(cluster, west, minio, name):
    """The last of this file, because it stops the worker."""
    new_bucket(minio, name)
    minio.s3.put_object(Bucket=name, Key="a", Body=b"x")
    with paused(west, "import"):
        start(west, minio, name)
        west.worker.terminate()
        west.worker.wait()
    wait("the error", lambda: "region west has no running worker" in (state(cluster, name)["error"] or ""))
    cluster.admin(f"import sync {name}")
    finish(cluster, name)
    assert cluster.read(name, "a") == b"x"
