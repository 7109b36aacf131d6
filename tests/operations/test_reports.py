"""Reports about a dead region and a missing standby agree with what clients get."""

import json
import os
import signal

import pytest
from botocore.exceptions import ClientError
from lab import BareServe, fetch, wait
from lab.advice import Advice
from lab.browser import Tab, launch
from lab.machines import Machines
from playwright.sync_api import expect, sync_playwright

MIB = 1 << 20
HEADLINE = "1 object, 20.0 MiB, is unreadable"


def status(store):
    return json.loads(store.admin("status --json"))


def await_unreadable(store, objects, size, regions):
    expected = {"objects": objects, "bytes": size, "regions": regions, "is_partial": False}
    return wait(expected, lambda: (it := status(store))["unreadable"] == expected and it)


@pytest.fixture
def regions():
    """The cluster, its machine in the west, and a client of that. Only the bucket `copied` is in both regions."""
    with Machines() as cluster:
        cluster.add("e1")
        cluster.admin("region add west")
        west = cluster.add("w1", "west")
        cluster.admin("policy create both --copies 3 --region-copy us-east-1 --region-copy west")
        cluster.admin("bucket create copied --policy both")
        cluster.admin("bucket create local")
        s3 = cluster.client("s3", url=west.s3_url)
        s3.put_object(Bucket="copied", Key="safe", Body=b"safe")
        wait("the copy", lambda: s3.head_object(Bucket="copied", Key="safe")["ReplicationStatus"] == "COMPLETED")
        yield cluster, west, s3


def test_an_object_in_a_dead_region_is_in_every_report(regions, tmp_path):
    cluster, west, s3 = regions
    film = tmp_path / "film"
    film.write_bytes(os.urandom(20 * MIB))
    # The object has three parts. The version that it replaces and an open upload don't count.
    s3.put_object(Bucket="local", Key="film", Body=b"old")
    s3.upload_file(str(film), "local", "film")
    upload = s3.create_multipart_upload(Bucket="local", Key="open")["UploadId"]
    s3.upload_part(Bucket="local", Key="open", UploadId=upload, PartNumber=1, Body=b"part")
    west.kill()
    cluster.s3.put_object(Bucket="copied", Key="pending", Body=b"hi")

    first, second, *_ = await_unreadable(cluster, 1, 20 * MIB, ["west"])["findings"]
    assert first["code"] == second["grouped_under"] == "region-offline"
    assert second["cause"] == f"{HEADLINE}: the data is only in region west, which is offline"
    assert "local/film" in Advice(cluster, "objects-unreadable").run_advised("region plan {} --list")
    assert f"also: {HEADLINE}" in cluster.admin("status").split("\n\n")[1]
    for command in ["region status", "replication status"]:
        assert cluster.admin(command).startswith(HEADLINE)
    metrics = fetch(f"{cluster.admin_url}/metrics")[2].decode().splitlines()
    assert {"holdfast_unreadable_objects 1", f"holdfast_unreadable_bytes {20 * MIB}"} <= set(metrics)
    with pytest.raises(ClientError, match="ServiceUnavailable.*only in region west"):
        cluster.client("s3", retries={"total_max_attempts": 1}).get_object(Bucket="local", Key="film")
    assert cluster.read("copied", "safe") == b"safe"

    cluster.console = f"{cluster.admin_url}/console/"
    with sync_playwright() as playwright:
        tab = Tab(launch(playwright), cluster).sign_in()
        for page in ["overview", "replication", "topology"]:
            tab.open(page)
            expect(tab.main.locator(".notice").first).to_contain_text("MiB, is unreadable")
            expect(tab.main.locator(".notice.good")).to_have_count(0)
            expect(tab.main).not_to_contain_text("Reads work")
        west.start()
        expect(tab.main).to_contain_text("Full redundancy")
        assert not tab.problems
    await_unreadable(cluster, 0, 0, [])
    assert cluster.read("local", "film") == film.read_bytes()


def test_the_few_uncopied_objects_of_a_large_region_are_all_found(regions):
    cluster, west, s3 = regions
    for worker in ["copy", "inventory"]:
        cluster.admin(f"worker pause {worker}")
    # More copied blobs than a count checks, with ids before all others.
    cluster.sql("""
        CREATE TEMP TABLE ids AS SELECT decode(lpad(to_hex(n), 32, '0'), 'hex') AS id FROM generate_series(1, 15000) AS n;
        INSERT INTO blobs (blob_id, state, len, since_ms) SELECT id, 'live', 4, 0 FROM ids;
        INSERT INTO placements (blob_id, region, generation, layout, drives)
        SELECT id, region, generation, layout, drives FROM ids, placements""")
    s3.put_object(Bucket="copied", Key="late", Body=bytes(1000))
    s3.put_object(Bucket="local", Key="never", Body=bytes(10))
    wait("the placement index", lambda: not cluster.sql("SELECT 1 FROM changed_blobs LIMIT 1"))
    west.kill()
    await_unreadable(cluster, 2, 1010, ["west"])
    # The next outage must not reuse that result.
    west.start("/readyz?writes")
    wait("the return", lambda: "offline" not in cluster.admin("node list"))
    s3.put_object(Bucket="local", Key="next", Body=bytes(1))
    west.kill()
    await_unreadable(cluster, 3, 1011, ["west"])


def test_one_machine_counts_objects_too():
    with BareServe() as serve:
        serve.s3.create_bucket(Bucket="films")
        serve.s3.put_object(Bucket="films", Key="film", Body=bytes(MIB))
        serve.s3.copy_object(Bucket="films", Key="copy", CopySource="films/film")
        for drive in ["01", "02", "03"]:
            (serve.folder / "data/drives" / drive).rename(serve.folder / drive)
        found = await_unreadable(serve, 2, 2 * MIB, ["us-east-1"])
        [unreadable] = [it for it in found["findings"] if it["code"] == "objects-unreadable"]
        assert unreadable["cause"].startswith("2 objects, 2.00 MiB, are unreadable")
        assert unreadable["grouped_under"] == found["findings"][0]["code"] == "drive-offline"


def test_writes_are_not_ready_while_no_standby_confirms_commits():
    with Machines() as cluster:
        cluster.add("m1")

        def await_writes(code):
            return wait(code, lambda: (it := fetch(f"{cluster.admin_url}/readyz?writes"))[0] == code and it[2])

        def check_refusal():
            assert b"no synchronous standby" in await_writes(503)
            assert fetch(f"{cluster.admin_url}/readyz")[0] == 200

        cluster.stop_database(1)
        check_refusal()
        cluster.start_database(1)
        await_writes(200)
        # The standby stays connected, and confirms nothing.
        sender = int(cluster.sql("SELECT pid FROM pg_stat_replication"))
        os.kill(sender, signal.SIGSTOP)
        try:
            check_refusal()
        finally:
            os.kill(sender, signal.SIGCONT)
        await_writes(200)


def test_reports_count_the_drives_of_all_regions_or_name_their_region(regions):
    cluster, west, _ = regions
    west.kill()
    wait("the count", lambda: "3 online of 3 in us-east-1; 0 online of 3 in west" in cluster.admin("status"))
    # `metadata reconcile` prints the same report.
    *_, skipped, verdict = cluster.admin("verify").splitlines()
    assert skipped.startswith("not checked: the drives of region west") and verdict.startswith("clean in region us-east-1:")
    cluster.console = f"{cluster.admin_url}/console/"
    with sync_playwright() as playwright:
        tab = Tab(launch(playwright), cluster).sign_in()
        tab.open("overview")
        drives = tab.main.get_by_label("Drives online")
        expect(drives.locator(".figure")).to_have_text("3 of 6")
        expect(drives).to_contain_text("3 of 3 in us-east-1, 0 of 3 in west")
        expect(tab.main.get_by_label("Free on the drives")).to_contain_text("in us-east-1")
