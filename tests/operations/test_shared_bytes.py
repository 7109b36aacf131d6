"""A write that takes over stored bytes has the protection of its own bucket, class and key."""

import json
import shutil

import pytest
from lab import BareServe, wait
from lab.advice import Advice

BODY = bytes(range(256)) * 400
PART = bytes(5 << 20)


def lose_two_drives(store):
    assert store.stop() == 0
    for drive in ["01", "02"]:
        shutil.rmtree(store.folder / "data/drives" / drive)
    store.start()
    store.s3 = store.client("s3", retries={"max_attempts": 0})


def test_copies_and_renames_of_one_copy_survive_two_drives():
    with BareServe() as store:
        store.wait_until_ready()
        store.admin("policy create scratch --copies 1")
        store.admin("policy create mixed --erasure 4+2 --rule prefix=tmp/,copies=1")
        store.admin("policy create glacier --erasure 4+2")
        s3, expected = store.s3, {}
        for bucket, policy in [("weak", "scratch"), ("strong", "mixed")]:
            s3.create_bucket(Bucket=bucket)
            store.admin(f"bucket set-policy {bucket} {policy}")

        def source(key, bucket="weak"):
            s3.put_object(Bucket=bucket, Key=key, Body=BODY)
            return f"{bucket}/{key}"

        def complete(bucket, key, put_parts):
            upload = {"Bucket": bucket, "Key": key, "UploadId": s3.create_multipart_upload(Bucket=bucket, Key=key)["UploadId"]}
            parts = [{"PartNumber": number, "ETag": etag} for number, etag in enumerate(put_parts(upload), 1)]
            s3.complete_multipart_upload(MultipartUpload={"Parts": parts}, **upload)

        # Each would be lost with a chance of one in three.
        for n in range(10):
            s3.copy_object(Bucket="strong", Key=f"copy{n}", CopySource=source(f"a{n}"))
            s3.copy_object(Bucket="weak", Key=f"class{n}", CopySource=source(f"b{n}"), StorageClass="GLACIER")
            complete("strong", f"part{n}", lambda upload, n=n: [
                s3.upload_part_copy(PartNumber=1, CopySource=source(f"c{n}"), **upload)["CopyPartResult"]["ETag"]])
            expected |= dict.fromkeys([("strong", f"copy{n}"), ("weak", f"class{n}"), ("strong", f"part{n}")], BODY)
        complete("weak", "parts", lambda upload: [s3.upload_part(PartNumber=n, Body=it, **upload)["ETag"] for n, it in [(1, PART), (2, BODY)]])
        s3.copy_object(Bucket="strong", Key="parts", CopySource="weak/parts")
        expected["strong", "parts"] = PART + BODY
        # Bytes that are strong enough are still shared, and so keep the ETag of their parts.
        complete("strong", "upload", lambda upload: [s3.upload_part(PartNumber=1, Body=BODY, **upload)["ETag"]])
        assert s3.copy_object(Bucket="weak", Key="shared", CopySource="strong/upload")["CopyObjectResult"]["ETag"].endswith('-1"')
        for n in range(3):
            s3.rename_object(Bucket="strong", Key=f"renamed{n}", RenameSource=source(f"tmp/{n}", "strong"))
            expected["strong", f"renamed{n}"] = BODY
        lose_two_drives(store)
        assert [it for it, body in expected.items() if store.read(*it) != body] == []


@pytest.mark.parametrize(("bucket", "commands"), [
    ("films", ["snapshot restore films before --yes"]),
    ("trial", ["fork create films before trial", "fork detach trial"]),
], ids=["restore", "fork"])
def test_weaker_objects_of_a_snapshot_are_reported_until_they_are_re_encoded(bucket, commands):
    with BareServe() as store:
        store.wait_until_ready()
        store.admin("policy create scratch --copies 1")
        store.s3.create_bucket(Bucket="films")
        store.admin("bucket set-policy films scratch")
        keys = [f"film{n}" for n in range(10)]
        for key in keys:
            store.s3.put_object(Bucket="films", Key=key, Body=BODY)
        store.admin("snapshot create films before")
        store.admin("bucket set-policy films default")
        for key in keys:
            store.s3.put_object(Bucket="films", Key=key, Body=b"newer")
        store.admin("worker pause re-encode")
        for command in commands:
            store.admin(command)
        advice = Advice(store, "redundancy-reduced", "10 blobs must be re-encoded")
        store.admin("worker resume re-encode")
        advice.await_end()
        wait("health", lambda: json.loads(store.admin("status --json || true"))["verdict"] == "healthy")
        lose_two_drives(store)
        assert [store.read(bucket, key) for key in keys] == [BODY] * len(keys)


def test_the_warning_ends_when_the_bucket_leaves_a_policy_that_cannot_be_met():
    with BareServe() as store:
        store.wait_until_ready()
        store.admin("policy create wide --erasure 8+3 --force")
        store.s3.create_bucket(Bucket="films")
        store.s3.put_object(Bucket="films", Key="film", Body=BODY)
        store.admin("snapshot create films before")
        store.s3.delete_object(Bucket="films", Key="film")
        store.admin("bucket set-policy films wide")
        store.admin("snapshot restore films before --yes")
        advice = Advice(store, "redundancy-reduced", "1 blob must be re-encoded")
        store.admin("bucket set-policy films default")
        advice.await_end()
