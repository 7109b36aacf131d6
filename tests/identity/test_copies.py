"""Denies and KMS keys in forks, replication rules, imports and restores."""

import json
import sqlite3

from calls import ACCOUNT, client, error_of, everywhere, is_allowed, policy, refusal
from lab import ROOT_KEY, Serve, wait
from lab.advice import Advice

ON, OFF = {"Status": "Enabled"}, {"Status": "Disabled"}
SECRET = {"TagSet": [{"Key": "class", "Value": "secret"}]}
IS_SECRET = {"StringEquals": {"s3:ExistingObjectTag/class": "secret"}}
OUTSIDE = {"NotIpAddress": {"aws:SourceIp": "10.0.0.0/8"}}
KEY = f"arn:aws:kms:us-east-1:{ACCOUNT}:key/other"


def deny(action, bucket, keys="*", **more):
    return {"Effect": "Deny", "Action": action, "Resource": [f"arn:aws:s3:::{bucket}", f"arn:aws:s3:::{bucket}/{keys}"], **more}


def restrict(store, user, *statements):
    store.client("iam").put_user_policy(UserName=user, PolicyName="limits", PolicyDocument=policy(*statements))


def guard(store, bucket, action, keys="*", **more):
    store.s3.put_bucket_policy(Bucket=bucket, Policy=policy(deny(action, bucket, keys, Sid="Guard", Principal="*", **more)))


def user(store, name, actions="*"):
    return client(store, "s3", store.new_user(name, (actions, "*")))


def read(s3, bucket, key="a"):
    return s3.get_object(Bucket=bucket, Key=key)["Body"].read()


def is_denied(s3, bucket, key="a"):
    return error_of(s3.get_object, Bucket=bucket, Key=key) == "AccessDenied"


def destination(store, bucket):
    store.s3.create_bucket(Bucket=f"{bucket}-copy")
    for name in [bucket, f"{bucket}-copy"]:
        store.s3.put_bucket_versioning(Bucket=name, VersioningConfiguration=ON)
    return f"{bucket}-copy"


def rule(bucket, **more):
    one = ON | {"Priority": 1, "Filter": {}, "DeleteMarkerReplication": OFF, "Destination": {"Bucket": f"arn:aws:s3:::{bucket}-copy"}}
    return {"Bucket": bucket, "ReplicationConfiguration": {"Role": "", "Rules": [one | more]}}


def set_default_key(store, bucket):
    default = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": "other"}}
    store.s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [default]})


def bypasses(store):
    return " ".join(it["cause"] for it in json.loads(store.admin("status --json || true"))["findings"] if it["code"] == "deny-bypassed")


@everywhere
def test_a_fork_keeps_the_denies_of_its_base_until_they_are_dropped(store, bucket):
    fork, opened, ann = f"{bucket}-fork", f"{bucket}-open", user(store, bucket)
    store.s3.put_object(Bucket=bucket, Key="tagged", Body=b"x", Tagging="class=secret")
    store.admin(f"snapshot create {bucket} v1")
    store.admin(f"fork create {bucket} v1 {fork}")
    store.admin(f"fork create {bucket} v1 {opened} --drop-denies")
    guard(store, bucket, ["s3:GetObject", "s3:DeleteObjectTagging"], Condition=IS_SECRET)
    assert read(ann, fork) == b"content" and is_denied(ann, fork, "tagged")
    assert error_of(ann.delete_object_tagging, Bucket=fork, Key="tagged") == "AccessDenied"
    restrict(store, bucket, deny("s3:*", bucket))
    assert is_denied(ann, fork) and read(ann, opened, "tagged") == b"x"
    assert f"forked from {bucket}, where Statement[0]" in store.admin(f"iam explain --as {bucket} GetObject s3://{fork}/a")
    assert error_of(ann.put_bucket_policy, Bucket=fork, Policy=policy(deny("s3:*", fork, Principal="*"))) == "AccessDenied"
    ann.put_object(Bucket=fork, Key="new")

    store.admin(f"fork detach {fork}")
    store.s3.delete_bucket_policy(Bucket=bucket)
    assert is_denied(ann, fork) and is_denied(store.s3, fork, "tagged")
    store.admin(f"fork denies {fork} drop")
    assert read(ann, fork, "tagged") == b"x"


def fork_of(store, bucket):
    store.admin(f"snapshot create {bucket} v1")
    store.admin(f"fork create {bucket} v1 {bucket}-fork")
    return f"{bucket}-fork"


def test_an_allow_of_everything_but_the_base_leaves_out_the_fork(store, bucket):
    store.s3.put_object(Bucket=bucket, Key="secret/a", Body=b"x")
    fork, ann = fork_of(store, bucket), user(store, bucket, "s3:ListAllMyBuckets")
    others = {"Effect": "Allow", "Action": "s3:*", "NotResource": f"arn:aws:s3:::{bucket}/secret/*"}
    restrict(store, bucket, others)
    assert read(ann, fork) == b"content" and is_denied(ann, fork, "secret/a")
    ann.put_object(Bucket=fork, Key="secret/new")
    restrict(store, bucket, others, deny("s3:GetObject", fork) | {"Effect": "Allow"})
    assert read(ann, fork, "secret/a") == b"x"


def test_a_denied_reader_of_the_base_cannot_publish_the_fork(store, bucket):
    fork, ann = fork_of(store, bucket), user(store, bucket, "s3:ListAllMyBuckets")
    store.s3.delete_public_access_block(Bucket=fork)
    everything = {"Action": "*", "Resource": "*"}

    def publishes(*statements):
        restrict(store, bucket, *statements)
        return is_allowed(ann.put_bucket_policy, Bucket=fork, Policy=policy(deny("s3:GetObject", fork, Principal="*", Effect="Allow")))

    for statement in [deny("s3:GetObject", bucket, "secret/*"), deny("s3:GetObject", bucket, Condition=IS_SECRET), deny("s3:ListBucket", bucket)]:
        assert not publishes(everything, statement)
    assert not publishes({"Action": "s3:*", "NotResource": f"arn:aws:s3:::{bucket}/*"})
    guard(store, bucket, "s3:GetObject", Condition={"StringEquals": {"aws:username": bucket}})
    assert not publishes(everything)
    # This Deny also binds anonymous readers of the fork.
    guard(store, bucket, "s3:GetObject", "secret/*")
    assert publishes(everything, deny("s3:GetObject", "unrelated"))


def test_a_writer_of_the_fork_cannot_retag_what_the_base_denies(store, bucket):
    fork = fork_of(store, bucket)
    ann = client(store, "s3", store.new_user(bucket, ("s3:*", f"arn:aws:s3:::{fork}/*")))
    guard(store, bucket, "s3:GetObject", Condition={"StringNotEquals": {"s3:ExistingObjectTag/class": "public"}})
    public = {"TagSet": [{"Key": "class", "Value": "public"}]}
    assert error_of(ann.put_object_tagging, Bucket=fork, Key="a", Tagging=public) == "AccessDenied"
    ann.put_object(Bucket=fork, Key="own", Tagging="class=public")
    ann.put_object_tagging(Bucket=fork, Key="own", Tagging=SECRET)
    assert error_of(ann.delete_object_tagging, Bucket=fork, Key="own") == "AccessDenied"


def test_a_header_of_the_request_that_saves_a_rule_says_nothing_about_its_copies(store, bucket):
    copy, ann = destination(store, bucket), user(store, bucket)
    restrict(store, bucket, deny("s3:PutObject", copy, Condition={"Null": {"s3:if-none-match": "true"}}))
    ann.meta.events.register("before-sign.s3", lambda request, **_: request.headers.add_header("If-None-Match", "*"))
    ann.put_object(Bucket=copy, Key="a")
    assert error_of(ann.put_bucket_replication, **rule(bucket)) == "AccessDenied"


def test_a_destination_that_requires_encryption_of_everyone_accepts_a_rule(store, bucket):
    copy, ann = destination(store, bucket), user(store, bucket)
    plain = {"Null": {"s3:x-amz-server-side-encryption": "true"}}
    guard(store, copy, "s3:PutObject", Condition=plain | {"StringEquals": {"aws:username": bucket}})
    assert error_of(ann.put_bucket_replication, **rule(bucket)) == "AccessDenied"
    guard(store, copy, "s3:PutObject", Condition=plain)
    store.s3.put_object(Bucket=bucket, Key="encrypted", ServerSideEncryption="AES256")
    ann.put_bucket_replication(**rule(bucket, ExistingObjectReplication=ON))
    wait("the replica", lambda: store.keys(copy))
    wait("the refusal", lambda: "Guard" in store.admin(f"link status {bucket} || true"))
    assert store.keys(copy) == ["encrypted"] and bucket not in bypasses(store)
    store.s3.delete_bucket_replication(Bucket=bucket)


def test_the_right_to_use_keys_through_s3_is_enough_for_a_rule(store, bucket):
    destination(store, bucket)
    ann = user(store, bucket, ["s3:*", "holdfast:*"])
    assert error_of(ann.put_bucket_replication, **rule(bucket)) == "AccessDenied"
    through_s3 = {"StringEquals": {"kms:ViaService": "s3.us-east-1.amazonaws.com"}}
    restrict(store, bucket, {"Effect": "Allow", "Action": "kms:*", "Resource": "*", "Condition": through_s3})
    ann.put_bucket_replication(**rule(bucket))
    store.s3.delete_bucket_replication(Bucket=bucket)


def test_a_deny_of_plain_http_does_not_stop_a_rule_of_root(store, bucket):
    for name in [destination(store, bucket), bucket]:
        guard(store, name, ["s3:GetObject", "s3:PutObject"], Condition={"Bool": {"aws:SecureTransport": "false"}})
    store.s3.put_bucket_replication(**rule(bucket, ExistingObjectReplication=ON))
    wait("the replica", lambda: store.keys(f"{bucket}-copy"))
    assert bucket not in bypasses(store)
    store.s3.delete_bucket_replication(Bucket=bucket)


def test_a_tag_in_another_letter_case_does_not_pass_a_deny_by_a_rules_filter(store, bucket):
    copy, ann = destination(store, bucket), user(store, bucket)
    restrict(store, bucket, deny("s3:GetObject", bucket, Condition=IS_SECRET))
    ann.put_bucket_replication(**rule(bucket, Filter={"Tag": {"Key": "class", "Value": "open"}}))
    for key, tags in {"both": "class=open&CLASS=secret", "open": "class=open"}.items():
        store.s3.put_object(Bucket=bucket, Key=key, Tagging=tags)
    assert is_denied(ann, bucket, "both") and "ReplicationStatus" not in store.s3.head_object(Bucket=bucket, Key="both")
    wait("the replica", lambda: store.keys(copy) == ["open"])
    store.s3.delete_bucket_replication(Bucket=bucket)


def test_a_later_deny_of_the_authors_address_is_a_finding(store, bucket):
    destination(store, bucket)
    user(store, bucket).put_bucket_replication(**rule(bucket))
    guard(store, bucket, "s3:GetObject", Condition=OUTSIDE)
    wait("the finding", lambda: bucket in bypasses(store))
    guard(store, bucket, "s3:GetObject", Condition={"NotIpAddress": {"aws:SourceIp": "127.0.0.0/8"}})
    wait("the end of the finding", lambda: bucket not in bypasses(store))
    store.s3.delete_bucket_replication(Bucket=bucket)


@everywhere
def test_a_rule_does_no_more_than_its_author_may(store, bucket):
    copy, ann = destination(store, bucket), user(store, bucket)
    no_kms = {"SourceSelectionCriteria": {"SseKmsEncryptedObjects": OFF}}
    for statement, narrower in [
        (deny("s3:GetObject", bucket, "secret/*"), {"Filter": {"Prefix": "public/"}}),
        (deny("s3:GetObject", bucket, Condition=IS_SECRET), {"Filter": {"Tag": {"Key": "class", "Value": "public"}}}),
        (deny("s3:PutObject", copy, "secret/*"), {"Filter": {"Prefix": "public/"}}),
        ({"Effect": "Deny", "Action": "kms:Decrypt", "Resource": KEY}, no_kms),
        ({"Effect": "Deny", "Action": "kms:GenerateDataKey", "Resource": KEY}, no_kms),
    ]:
        restrict(store, bucket, statement)
        assert statement["Action"] in refusal(ann.put_bucket_replication, **rule(bucket))["Error"]["Message"]
        ann.put_bucket_replication(**rule(bucket, **narrower))
    writer = user(store, f"{bucket}-w", ["s3:Put*", "holdfast:*", "kms:*"])
    assert "s3:GetObject" in refusal(writer.put_bucket_replication, **rule(bucket))["Error"]["Message"]
    set_default_key(store, copy)
    assert KEY in refusal(ann.put_bucket_replication, **rule(bucket, **no_kms))["Error"]["Message"]

    restrict(store, bucket, deny("s3:GetObject", bucket, Sid="Later"))
    wait("the finding", lambda: '"Later"' in bypasses(store))
    store.s3.put_bucket_replication(**rule(bucket))
    wait("the end of the finding", lambda: not bypasses(store))
    store.s3.delete_bucket_replication(Bucket=bucket)


def test_a_deny_at_the_destination_is_named_and_can_exempt_replication(store, bucket):
    copy = destination(store, bucket)
    guard(store, copy, "s3:*", Condition=OUTSIDE)
    store.s3.put_bucket_replication(**rule(bucket, ExistingObjectReplication=ON))
    wait("the refusal", lambda: "Guard" in store.admin(f"link status {bucket} || true"))
    status = store.admin(f"link status {bucket} || true")
    assert "holdfast:ServerCopy" in status and "link's key" not in status
    guard(store, copy, "s3:*", Condition=OUTSIDE | {"Bool": {"holdfast:ServerCopy": "false"}})
    store.admin(f"link retry {bucket}")
    wait("the replica", lambda: store.s3.head_object(Bucket=bucket, Key="a").get("ReplicationStatus") == "COMPLETED")
    assert is_denied(store.s3, copy)
    assert error_of(user(store, bucket).put_bucket_replication, **rule(bucket)) == "AccessDenied"
    store.s3.delete_bucket_replication(Bucket=bucket)


def test_imported_objects_get_the_default_kms_key(store, name):
    with Serve() as source:
        for side in [source, store]:
            side.s3.create_bucket(Bucket=name)
        source.s3.put_object(Bucket=name, Key="plain", Body=b"x")
        upload = {"Bucket": name, "Key": "parts"}
        upload["UploadId"] = source.s3.create_multipart_upload(**upload)["UploadId"]
        part = {"PartNumber": 1, "ETag": source.s3.upload_part(**upload, PartNumber=1, Body=b"x")["ETag"]}
        source.s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
        default = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
        source.s3.put_bucket_encryption(Bucket=name, ServerSideEncryptionConfiguration={"Rules": [default]})
        source.s3.put_object(Bucket=name, Key="encrypted", Body=b"x")
        set_default_key(store, name)
        without, allowed = user(store, name, "s3:*"), user(store, f"{name}-kms", ["s3:*", "kms:Decrypt"])
        (store.folder / "remote-secret").write_text(ROOT_KEY[1])
        store.admin("worker pause import")
        store.admin(f"import start {name} --from {source.s3_url} --remote-access-key {ROOT_KEY[0]} "
                    "--remote-secret-file remote-secret --allow-loopback")
        assert is_denied(without, name, "plain") and read(allowed, name, "plain") == b"x"
        store.admin("worker resume import")
        store.admin(f"import status --watch {name}")
        # As an older release would have imported it.
        store.s3.put_bucket_encryption(Bucket=name, ServerSideEncryptionConfiguration={"Rules": [default]})
        source.s3.put_object(Bucket=name, Key="older", Body=b"x")
        store.admin(f"import sync {name}")
        set_default_key(store, name)
        assert "KMS key" in store.admin(f"import verify {name} 2>&1; test $? = 1")
        for step in ["sync", "verify", "finish"]:
            store.admin(f"import {step} {name}")
    for key in ["plain", "parts", "encrypted", "older"]:
        assert store.s3.head_object(Bucket=name, Key=key)["SSEKMSKeyId"] == "other"
        assert is_denied(without, name, key) and read(allowed, name, key) == b"x"


@everywhere
def test_the_preview_and_explain_name_protections_that_history_lacks(store, bucket):
    for key in ["tagged", "encrypted"]:
        store.s3.put_object(Bucket=bucket, Key=key, Body=b"x")
    store.admin(f"snapshot create {bucket} v1")
    store.s3.put_object(Bucket=bucket, Key="a", Body=b"changed")
    assert "warning" not in store.admin(f"snapshot restore {bucket} v1 --dry-run")
    store.s3.put_object_tagging(Bucket=bucket, Key="tagged", Tagging=SECRET)
    store.s3.copy_object(Bucket=bucket, Key="encrypted", CopySource=f"{bucket}/encrypted", ServerSideEncryption="aws:kms")
    preview = store.admin(f"snapshot restore {bucket} v1 --dry-run")
    assert "ACL of 2 objects" in preview
    for key, lost in {"tagged": "tags", "encrypted": "encryption", "a": ""}.items():
        assert (f" {key}\n  warning: the old state lacks its current {lost}" in preview) == bool(lost)
        for name in [bucket, f"{bucket}--v1-s3alias"]:
            explained = store.admin(f"iam explain --as {ACCOUNT} GetObject s3://{name}/{key} 2>&1")
            assert (f"without its current {lost}" in explained) == bool(lost)
    assert "warning" not in store.admin(f"snapshot restore {bucket} v1 --prefix a --yes 2>&1")
    assert "ACL of 2 objects" in store.admin(f"snapshot restore {bucket} v1 --old-access --yes 2>&1")


def test_rules_and_forks_of_older_releases_keep_working_with_a_finding():
    with Serve() as store:
        store.s3.create_bucket(Bucket="payroll")
        copy, ann = destination(store, "payroll"), user(store, "ann")
        store.s3.put_object(Bucket="payroll", Key="a", Body=b"x")
        ann.put_bucket_replication(**rule("payroll"))
        store.admin("snapshot create payroll v1")
        store.admin("fork create payroll v1 old-fork")
        store.stop()
        database = sqlite3.connect(store.folder / "data/metadata/holdfast.db")
        database.executescript("""DELETE FROM bucket_settings WHERE name = 'base_denies';
                                  UPDATE link_routes SET plan = json_remove(plan, '$.author')""")
        database.close()
        store.restart()
        restrict(store, "ann", deny("s3:*", "unrelated"))
        assert not bypasses(store)
        restrict(store, "ann", deny("s3:GetObject", "payroll"))
        wait("the findings", lambda: all(it in bypasses(store) for it in ["fork old-fork", f"to {copy}"]))
        assert read(ann, "old-fork") == b"x"
        ann.put_bucket_replication(**rule("payroll"))
        assert error_of(ann.put_bucket_replication, **rule("payroll", ExistingObjectReplication=ON)) == "AccessDenied"
        assert "unknown author" in bypasses(store)
        store.s3.put_object(Bucket="payroll", Key="new")
        wait("the replica", lambda: "new" in store.keys(copy))
        assert "fork denies old-fork keep" in store.admin("fork detach old-fork 2>&1; test $? = 1")
        Advice(store, "deny-bypassed", "fork old-fork").run_advised("fork denies FORK keep", FORK="old-fork")
        store.admin("fork detach old-fork")
        store.s3.put_bucket_replication(**rule("payroll"))
        assert is_denied(ann, "old-fork")
        wait("the end of the findings", lambda: not bypasses(store))
