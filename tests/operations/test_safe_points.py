"""Safe points as an operator meets them: turned on, shown, late, and turned off."""

import json

import pytest
from botocore.exceptions import ClientError
from lab import wait
from lab.advice import Advice
from lab.region_loss import RegionLoss


@pytest.fixture(scope="module")
def cluster():
    with RegionLoss() as cluster:
        cluster.admin("policy create both --copies 2 --region-copy us-east-1 --region-copy west")
        yield cluster


def test_an_upgraded_cluster_turns_them_on_with_one_command(cluster):
    cluster.sql("UPDATE meta SET value = '0.9.0' WHERE name = 'oldest_binary'")
    cluster.admin("bucket create upgraded --policy both")
    advice = Advice(cluster, "upgrade-unfinished")
    assert "finish-upgrade" in cluster.shell(f"! holdfast pin create s3://upgraded/ --endpoint {cluster.s3_url} 2>&1")
    assert "--yes" in advice.run_advised("finish-upgrade", exit_code=1)
    assert not cluster.point("upgraded") and "0.9.0" in cluster.sql("SELECT value FROM meta WHERE name = 'oldest_binary'")
    cluster.admin("finish-upgrade --yes")
    cluster.await_current_point("upgraded")
    advice.await_end()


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


def test_an_interrupted_forget_is_reported():
    with RegionLoss() as cluster:
        cluster.kill_east()
        cluster.sql("CREATE RULE interrupted AS ON DELETE TO layout_checks DO ALSO SELECT 1 / 0")
        cluster.admin("region forget us-east-1 --yes || true")
        advice = Advice(cluster, "versions-lost", "partly")
        cluster.sql("DROP RULE interrupted ON layout_checks")
        advice.run_advised("region forget {} --yes")
        advice.await_end()
