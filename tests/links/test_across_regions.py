"""Imports and links in a cluster of two regions."""

import copy

import pytest
from lab import PORTS, wait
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
    rules,
    settle,
    start,
    state,
    versions,
)


@pytest.fixture(scope="module")
def west(cluster):
    """The cluster as clients in its region `west` see it."""
    west, region, s3, admin = copy.copy(cluster), '[cluster]\nregion = "west"\n', next(PORTS), next(PORTS)
    west.worker = cluster.start_role("worker", "w3", next(PORTS), region)
    gateway = cluster.start_role("gateway", "g3", admin, f'{region}[gateway]\nlisten = "127.0.0.1:{s3}"')
    west.s3_url, west.admin_url = f"http://127.0.0.1:{s3}", f"http://127.0.0.1:{admin}"
    west.s3 = west.client("s3")
    cluster.admin("policy create both --erasure 2+1 --protect drive --region-copy us-east-1 --region-copy west")
    yield west
    for process in [gateway, west.worker]:
        process.terminate()
        process.wait()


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
