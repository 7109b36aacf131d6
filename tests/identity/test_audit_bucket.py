"""Only an explicit right can change the bucket of the audit log."""

import json

import pytest
from calls import ACCOUNT, client, is_allowed, policy, refusal, warnings_of
from lab import Cluster, Serve, wait

LOGS = ["arn:aws:s3:::logs", "arn:aws:s3:::logs/*"]
RIGHT = "holdfast:ChangeAuditLog"


def allowed_changes(s3, key):
    expiry = {"Rules": [{"Status": "Enabled", "Filter": {"Prefix": "other/"}, "Expiration": {"Days": 1}}]}
    changes = {
        "put_object": {"Key": key},
        "copy_object": {"Key": "copy", "CopySource": f"logs/{key}"},
        "create_multipart_upload": {"Key": key},
        "put_object_tagging": {"Key": key, "Tagging": {"TagSet": []}},
        "put_bucket_lifecycle_configuration": {"LifecycleConfiguration": expiry},
        "put_bucket_versioning": {"VersioningConfiguration": {"Status": "Suspended"}},
        "delete_bucket_policy": {},
        "delete_object": {"Key": key},
    }
    allowed = [is_allowed(getattr(s3, name), Bucket="logs", **arguments) for name, arguments in changes.items()]
    return {*allowed, "Errors" not in s3.delete_objects(Bucket="logs", Delete={"Objects": [{"Key": key}]})}


@pytest.mark.parametrize("kind", [Serve, Cluster])
def test_only_an_explicit_right_changes_the_audit_bucket(kind):
    # In strict mode a cluster would refuse the requests that add its drives.
    with kind(f'[audit]\ntarget = "s3://logs/audit"\nstrict = {str(kind is Serve).lower()}') as store:
        wait("the log", lambda: store.s3.list_buckets()["Buckets"] and store.keys("logs"))
        key, iam = store.keys("logs")[0], client(store, "iam")
        content = store.read("logs", key)
        ann = client(store, "s3", store.new_user("ann", ("s3:ListBucket", "*")))
        store.admin("iam user attach ann read-write")
        limited = json.loads(store.admin("--json key create --s3-only"))
        to_ann = {"Principal": {"AWS": f"arn:aws:iam::{ACCOUNT}:user/ann"}, "Action": "*", "Resource": LOGS}
        store.s3.put_bucket_policy(Bucket="logs", Policy=policy(to_ann))

        for s3 in [ann, client(store, "s3", (limited["access_key"], limited["secret_key"]))]:
            assert allowed_changes(s3, key) == {False}
            assert RIGHT in refusal(s3.delete_bucket, Bucket="logs")["Error"]["Message"]
            assert s3.get_object(Bucket="logs", Key=key)["Body"].read() == content
        assert RIGHT in store.admin(f"iam explain --as ann DeleteObject s3://logs/{key}")
        ann.create_bucket(Bucket="films")
        ann.put_object(Bucket="films", Key="a")

        explicit = policy({"Action": RIGHT, "Resource": LOGS})
        assert not warnings_of(iam.put_user_policy(UserName="ann", PolicyName="audit", PolicyDocument=explicit))
        assert allowed_changes(ann, key) == allowed_changes(store.s3, key) == {True}


def test_nothing_that_was_set_up_earlier_changes_the_audit_bucket():
    on = {"Status": "Enabled"}
    expiry = {"Rules": [on | {"Filter": {}, "Expiration": {"Days": 1}}]}
    copies = {"Role": "", "Rules": [on | {"Priority": 1, "Filter": {}, "DeleteMarkerReplication": on, "Destination": {"Bucket": LOGS[0]}}]}

    def log_to(bucket):
        (store.folder / "serve.toml").write_text(f'[audit]\ntarget = "s3://{bucket}"\nstrict = true')
        store.restart()
        wait("the log", lambda: store.keys(bucket))
        return store.s3.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"][0]["Status"]

    def as_ann(words):
        return store.shell(f"HOLDFAST_ACCESS_KEY={key[0]} HOLDFAST_SECRET_KEY={key[1]} holdfast admin --endpoint {store.admin_url} {words}")

    with Serve() as store:
        key = store.new_user("ann", ("s3:*", "*"), ("admin:*", "*"))
        ann = client(store, "s3", key)
        for bucket, author in {"logs": ann, "films": ann, "later": store.s3}.items():
            author.create_bucket(Bucket=bucket)
            author.put_bucket_versioning(Bucket=bucket, VersioningConfiguration=on)
            author.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration=expiry)
        store.s3.put_bucket_replication(Bucket="films", ReplicationConfiguration=copies)
        as_ann("bucket quota logs --bytes 1")

        assert log_to("logs") == "Disabled"
        ann.put_object(Bucket="films", Key="forged")
        wait("the refusal", lambda: "holds the audit log" in store.admin("link status films || true"))
        assert "forged" not in store.keys("logs")

        assert log_to("later") == "Enabled"
        for command in ["quota logs --bytes 2", "release-audit-log logs"]:
            assert RIGHT in as_ann(f"bucket {command} 2>&1; test $? = 1")
        store.admin("bucket release-audit-log logs")
        ann.delete_bucket_lifecycle(Bucket="logs")
