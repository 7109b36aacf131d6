"""A saved replication or notification rule holds back the keys that its author is denied later."""

import http.server
import json
import threading

import pytest
from calls import ACCOUNT, client, deny, everywhere, policy
from lab import wait
from lab.advice import Advice

ON = {"Status": "Enabled"}


def restrict(store, user, *statements):
    store.client("iam").put_user_policy(UserName=user, PolicyName="limits", PolicyDocument=policy(*statements))


def replicate(store, s3, bucket):
    """Returns the destination."""
    copy = f"{bucket}-copy"
    rule = ON | {"Priority": 1, "Filter": {}, "DeleteMarkerReplication": ON, "Destination": {"Bucket": f"arn:aws:s3:::{copy}"}}
    # In a cluster, an object from the moment before the rule may count as a later one.
    store.s3.delete_object(Bucket=bucket, Key="a")
    store.s3.create_bucket(Bucket=copy)
    for name in [bucket, copy]:
        store.s3.put_bucket_versioning(Bucket=name, VersioningConfiguration=ON)
    s3.put_bucket_replication(Bucket=bucket, ReplicationConfiguration={"Role": "", "Rules": [rule]})
    return copy


def outcome(store, bucket, key, **options):
    """Writes an object, and returns its final replication status."""
    store.s3.put_object(Bucket=bucket, Key=key, **options)

    def final():
        return {"FAILED", "COMPLETED"} & {store.s3.head_object(Bucket=bucket, Key=key)["ReplicationStatus"]}

    return wait(f"the copy of {key}", final).pop()


@everywhere
def test_denied_keys_are_not_copied_and_catch_up_later(store, bucket):
    copy = replicate(store, client(store, "s3", store.new_user(bucket, ("*", "*"))), bucket)
    objects = f"arn:aws:s3:::{bucket}"
    restrict(
        store, bucket,
        deny("s3:GetObject", f"{objects}/*", NotIpAddress={"aws:SourceIp": "10.0.0.0/8"}),
        deny("s3:DeleteObject", f"{objects}-copy/*"),
        deny("s3:GetObject", f"{objects}/secret/*") | {"Sid": "Later"},
        deny("s3:GetObject", f"{objects}/*", StringEquals={"s3:ExistingObjectTag/class": "secret"}),
        deny("s3:PutObject", f"{objects}-copy/locked/*"),
        deny("s3:ListBucket", objects, StringLike={"s3:prefix": "hidden/*"}),
        deny("kms:Decrypt", f"arn:aws:kms:us-east-1:{ACCOUNT}:key/other"),
    )
    held = {"secret/a": {}, "tagged": {"Tagging": "class=secret"}, "locked/a": {}, "hidden/a": {},
            "sealed": {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "other"}}
    sent = {"main": {"ServerSideEncryption": "aws:kms"}, "open": {"Tagging": "class=open"}}
    outcomes = {key: outcome(store, bucket, key, **options) for key, options in (held | sent).items()}
    assert outcomes == dict.fromkeys(held, "FAILED") | dict.fromkeys(sent, "COMPLETED")
    assert store.keys(copy) == sorted(sent)
    assert '"Later"' in store.admin(f"link status {bucket} || true")

    store.client("iam").delete_user_policy(UserName=bucket, PolicyName="limits")
    store.admin(f"link retry {bucket}")
    wait("the copies", lambda: store.keys(copy) == sorted(held | sent))
    store.s3.delete_bucket_replication(Bucket=bucket)


@everywhere
def test_deleting_the_author_releases_nothing(store, bucket):
    copy = replicate(store, client(store, "s3", store.new_user(bucket, ("*", "*"))), bucket)
    (store.folder / "deny.json").write_text(policy(deny("s3:GetObject", f"arn:aws:s3:::{bucket}/secret/*")))
    for command in ["policy create {0} deny.json", "group create {0}", "group attach {0} {0}", "group add {0} {0}", "user delete {0}"]:
        store.admin(f"iam {command.format(bucket)}")
    assert [outcome(store, bucket, key) for key in ["secret/a", "open"]] == ["FAILED", "COMPLETED"]

    advice = Advice(store, "deny-bypassed", copy)
    saved = store.s3.get_bucket_replication(Bucket=bucket)["ReplicationConfiguration"]
    store.s3.put_bucket_replication(Bucket=bucket, ReplicationConfiguration=saved)
    advice.run_advised("link retry BUCKET", BUCKET=bucket)
    wait("the copy", lambda: store.keys(copy) == ["open", "secret/a"])
    store.s3.delete_bucket_replication(Bucket=bucket)


@everywhere
def test_deleting_the_author_step_by_step_releases_nothing(store, bucket):
    key, iam = store.new_user(bucket, ("*", "*")), store.client("iam")
    replicate(store, client(store, "s3", key), bucket)
    restrict(store, bucket, deny("s3:GetObject", f"arn:aws:s3:::{bucket}/own/*"))
    iam.create_group(GroupName=bucket)
    iam.put_group_policy(GroupName=bucket, PolicyName="limits", PolicyDocument=policy(deny("s3:GetObject", f"arn:aws:s3:::{bucket}/group/*")))
    iam.add_user_to_group(GroupName=bucket, UserName=bucket)

    iam.delete_group_policy(GroupName=bucket, PolicyName="limits")
    iam.remove_user_from_group(GroupName=bucket, UserName=bucket)
    for name in iam.list_user_policies(UserName=bucket)["PolicyNames"]:
        iam.delete_user_policy(UserName=bucket, PolicyName=name)
    assert outcome(store, bucket, "own/a") == "FAILED"
    iam.delete_access_key(UserName=bucket, AccessKeyId=key[0])
    iam.delete_user(UserName=bucket)
    assert [outcome(store, bucket, key) for key in ["own/b", "group/a", "open"]] == ["FAILED", "FAILED", "COMPLETED"]
    store.s3.delete_bucket_replication(Bucket=bucket)


def test_a_later_deny_in_the_bucket_policy_holds_back_a_rule_of_root(store, bucket):
    replicate(store, store.s3, bucket)
    for_all = {"Principal": "*"}
    store.s3.put_bucket_policy(Bucket=bucket, Policy=policy(
        deny("s3:GetObjectVersionForReplication", f"arn:aws:s3:::{bucket}/secret/*") | for_all,
        deny("s3:GetObjectVersionForReplication", f"arn:aws:s3:::{bucket}/*", Bool={"holdfast:ServerCopy": "false"}) | for_all))
    assert [outcome(store, bucket, key) for key in ["secret/a", "open"]] == ["FAILED", "COMPLETED"]
    store.s3.delete_bucket_replication(Bucket=bucket)


@pytest.fixture
def receiver():
    """A webhook's target. `keys` are those of the events that it got."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            event = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            server.keys += [it["s3"]["object"]["key"] for it in event.get("Records", [])]
            self.send_response(204)
            self.end_headers()

        def log_message(self, *_):
            pass

    with http.server.HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.keys = []
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


@everywhere
def test_events_of_denied_keys_become_dead_letters(store, bucket, receiver):
    store.admin(f"webhook create {bucket} --url http://127.0.0.1:{receiver.server_port} --allow-loopback")
    rule = {"QueueArn": f"arn:holdfast:sqs::{bucket}:webhook", "Events": ["s3:ObjectCreated:*"]}
    ann = client(store, "s3", store.new_user(bucket, ("s3:*", "*")))
    ann.put_bucket_notification_configuration(Bucket=bucket, NotificationConfiguration={"QueueConfigurations": [rule]})

    def write(*keys):
        """Returns once the event of the last key has arrived."""
        for key in keys:
            store.s3.put_object(Bucket=bucket, Key=key)
        wait("the event", lambda: keys[-1] in receiver.keys)

    write("secret-1")
    restrict(store, bucket, deny("s3:ListBucket", f"arn:aws:s3:::{bucket}", StringLike={"s3:prefix": "secret*"}))
    write("secret-2", "open-1")
    store.admin(f"iam user delete {bucket}")
    write("secret-3", "open-2")
    assert receiver.keys == ["secret-1", "open-1", "open-2"]
    assert store.admin(f"webhook letters {bucket}").count("held back") == 2

    store.admin(f"webhook retry {bucket} --all")
    wait("the letters", lambda: receiver.keys[3:] == ["secret-2", "secret-3"])
    store.s3.put_bucket_notification_configuration(Bucket=bucket, NotificationConfiguration={})
