"""Safe points as an operator meets them: shown, late, and turned off."""

import json
import re

import pytest
from botocore.exceptions import ClientError
from lab import fetch, wait
from lab.advice import Advice
from lab.region_loss import RegionLoss


@pytest.fixture(scope="module")
def cluster():
    with RegionLoss() as cluster:
        cluster.admin("policy create both --copies 2 --region-copy us-east-1 --region-copy west")
        yield cluster


def test_a_bucket_opts_out_in_the_cluster_file(cluster):
    cluster.admin("bucket create scratch --policy both")
    cluster.await_current_point("scratch")
    (cluster.folder / "file.toml").write_text('[[bucket]]\nname = "scratch"\nsafe_points = false\n')
    cluster.admin("apply file.toml")
    assert not cluster.point("scratch") and "safe_points = false" in cluster.admin("export")
    cluster.admin("bucket safe-points scratch on")
    cluster.await_current_point("scratch")
    cluster.s3.delete_bucket(Bucket="scratch")


def test_a_late_point_names_its_object(cluster):
    cluster.admin("bucket create late --policy both")
    cluster.await_current_point("late")
    cluster.stop_copying()
    cluster.client("s3", url=cluster.east.s3_url).put_object(Bucket="late", Key="stuck", Body=b"1")
    wait("the check", lambda: cluster.point("late")["waits_for"])
    cluster.sql("UPDATE history SET changed_ms = changed_ms - 7200000; "
                "UPDATE safe_points SET as_of_ms = as_of_ms - 7200000, begun_ms = begun_ms - 7200000")
    advice = Advice(cluster, "safe-point-behind")
    assert "stuck" in advice.run_advised("replication status")
    cluster.admin("worker resume copy")
    cluster.await_current_point("late")
    assert json.loads(cluster.admin("snapshot list late --json"))["snapshots"] == []


def test_the_space_of_points_and_caches_is_reported(cluster):
    def largest():
        report = json.loads(cluster.admin("space --count-all --json"))
        assert list(report["drives"]) == ["us-east-1", "west"]
        return {it["kind"]: tuple(it["largest"].values()) for it in report["uses"] if it["largest"]}

    cluster.admin("policy create cached --copies 2 --copy-on-demand region=west,reads=never,budget=1GiB")
    cluster.admin("bucket create cached --policy cached")
    cluster.admin("bucket create spaced --policy both")
    east = cluster.client("s3", url=cluster.east.s3_url)
    east.create_bucket(Bucket="versions")
    east.put_bucket_versioning(Bucket="versions", VersioningConfiguration={"Status": "Enabled"})
    for size in [300_000, 1]:
        east.put_object(Bucket="versions", Key="k", Body=bytes(size))
    assert largest()["old-versions"] == ("versions", 300_000)
    for bucket, key, size in [("cached", "set/1", 400_000), ("spaced", "deleted", 200_000), ("spaced", "overwritten", 100_000)]:
        east.put_object(Bucket=bucket, Key=key, Body=bytes(size))
    cluster.shell(f"holdfast pin create s3://cached/set/ --region west --wait --endpoint {cluster.s3_url}")
    cluster.await_current_point("spaced")
    assert re.search("@west +safe point +2", cluster.admin("snapshot list spaced"))
    cluster.stop_copying()
    east.put_object(Bucket="spaced", Key="overwritten", Body=bytes(50_000))
    east.delete_object(Bucket="spaced", Key="deleted")
    expected = {"cached-copies": ("west", 400_000), "safe-points": ("spaced", 200_000), "fallbacks": ("spaced", 100_000)}
    wait("the sizes", lambda: expected.items() <= largest().items())
    assert ["fallbacks" in cluster.admin(f"snapshot list {it}") for it in ["spaced", "versions"]] == [True, False]
    cluster.admin("worker resume copy")
    cluster.shell(f"holdfast pin release s3://cached/set/ --region west --endpoint {cluster.s3_url}")
    wait("the end of the sizes", lambda: not expected.keys() & largest().keys())


def test_a_reader_must_name_the_point(cluster):
    cluster.admin("bucket create moving --policy both")
    s3 = cluster.client("s3")
    s3.meta.events.register("before-sign.s3", lambda request, **_: request.headers.add_header("x-holdfast-as-of", "@west"))
    with pytest.raises(ClientError, match="snapshot create BUCKET NAME --from @west"):
        s3.list_objects_v2(Bucket="moving")


def test_replication_events_get_a_warning(cluster):
    cluster.admin("bucket create events --policy both")
    cluster.admin("webhook create hook --url https://hook.invalid/")
    rule = {"QueueArn": "arn:holdfast:sqs::hook:webhook", "Events": ["s3:Replication:*", "s3:ObjectCreated:*"]}
    response = cluster.s3.put_bucket_notification_configuration(
        Bucket="events", NotificationConfiguration={"QueueConfigurations": [rule]}, SkipDestinationValidation=True)
    assert response["ResponseMetadata"]["HTTPHeaders"]["x-holdfast-warning"].startswith("s3:Replication:* is never sent. To wait")


def test_a_transition_that_selects_a_region_holds_up_its_point(cluster):
    cluster.admin("policy create cold --copies 2 --region-copy us-east-1 --region-copy west --copy-filter class=GLACIER")
    cluster.admin("bucket create aging --policy cold")
    east = cluster.client("s3", url=cluster.east.s3_url)
    east.put_object(Bucket="aging", Key="old", Body=bytes(200_000))
    cluster.await_current_point("aging")
    cluster.stop_copying()
    east.put_bucket_lifecycle_configuration(Bucket="aging", LifecycleConfiguration={"Rules": [
        {"Status": "Enabled", "Filter": {}, "Transitions": [{"Date": "2020-01-01T00:00:00Z", "StorageClass": "GLACIER"}]}]})
    wait("the check", lambda: cluster.point("aging")["waits_for"] == "old")
    cluster.admin("worker resume copy")
    cluster.await_current_point("aging")


def test_a_pin_waits_for_the_repair_of_a_damaged_copy(cluster):
    cluster.admin("bucket create pinned --policy both")
    cluster.client("s3", url=cluster.east.s3_url).put_object(Bucket="pinned", Key="set/1", Body=bytes(200_000))
    create = f"holdfast pin create s3://pinned/set/ --region west --wait --endpoint {cluster.s3_url}"
    assert "west has all 1 objects" in cluster.shell(create)
    cluster.await_current_point("pinned")
    cluster.admin("worker pause repair")
    wait("the pause", lambda: re.search(r"(?m)^ *repair +paused", cluster.admin("worker list")))
    cluster.sql("""INSERT INTO debts SELECT blob_id, region, generation, fragment,
                   CAST(CAST('x' || encode(substr(drives, 4 * fragment + 1, 4), 'hex') AS BIT(32)) AS BIGINT), 'missing', 0
                   FROM placements JOIN slices USING (blob_id) JOIN versions ON uid = owner,
                   generate_series(0, LENGTH(drives) / 4 - 1) AS fragment WHERE region = 'west' AND key = 'set/1'""")
    assert json.loads(cluster.admin("replication status --json"))["pins"][0]["state"] == "copying"
    assert "timed out: west has 0 B of" in cluster.shell(f"! {create} --timeout 8s 2>&1")
    metric = b'holdfast_safe_point_damaged{region="west",bucket="pinned"} 1'
    wait("the metric", lambda: metric in fetch(f"{cluster.admin_url}/metrics")[2])
    cluster.admin("worker resume repair")
    assert "west has all 1 objects" in cluster.shell(create)


def test_a_local_bucket_gets_back_the_objects_of_a_storage_class_as_the_dry_run_says():
    with RegionLoss() as cluster:
        cluster.admin("policy create both --copies 2 --region-copy us-east-1 --region-copy west")
        cluster.admin("bucket create runs")
        cluster.admin("bucket create plain --policy both")
        cluster.admin("bucket safe-points plain off")
        east = cluster.client("s3", url=cluster.east.s3_url)

        def save(step):
            for bucket, key in [("runs", f"step-{step}"), ("runs", "latest"), ("plain", "latest")]:
                east.put_object(Bucket=bucket, Key=key, Body=b"%d" % step, StorageClass="BOTH")

        save(1)
        cluster.await_current_point("runs")
        wait("the copy", lambda: east.head_object(Bucket="plain", Key="latest")["ReplicationStatus"] == "COMPLETED")
        cluster.stop_copying()
        save(2)
        east.delete_object(Bucket="runs", Key="step-1")
        cluster.kill_east()
        cluster.admin("policy update both --region-copy west")
        cluster.admin("region forget us-east-1 --yes")

        cluster.sql("UPDATE snapshots SET created_ms = created_ms - 172800000")
        earlier = cluster.admin("replication restore --undelete --bucket runs --dry-run || true")
        assert "is of an earlier loss" in earlier and "step-1" not in earlier
        cluster.sql("UPDATE snapshots SET created_ms = created_ms + 172800000")

        dry, real = (cluster.admin(f"replication restore --undelete {it}") for it in ["--dry-run", ""])
        assert dry.replace("dry run: would restore", "restored").replace("would bring", "brought") == real
        assert re.findall(r"(?m)^  (\S+), as written at", real) == ["plain/latest", "runs/latest", "runs/step-1"]
        assert [cluster.read(*it) for it in [("plain", "latest"), ("runs", "latest"), ("runs", "step-1")]] == [b"1"] * 3


def test_an_interrupted_forget_is_reported():
    with RegionLoss() as cluster:
        cluster.kill_east()
        cluster.sql("CREATE RULE interrupted AS ON DELETE TO layout_checks DO ALSO SELECT 1 / 0")
        cluster.admin("region forget us-east-1 --yes || true")
        advice = Advice(cluster, "versions-lost", "partly")
        cluster.sql("DROP RULE interrupted ON layout_checks")
        advice.run_advised("region forget {} --yes")
        advice.await_end()
