"""AWS's storage classes, transitions and RestoreObject through boto3."""

import datetime
import os

import pytest
from botocore.exceptions import ClientError
from test_lifecycle import code_of, wait_until

PAST = datetime.datetime(2020, 1, 1, tzinfo=datetime.UTC)
LARGE = 128 << 10


def put_rules(s3, bucket, rules, **more):
    rules = [{"Status": "Enabled", **rule} for rule in rules]
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": rules}, **more)
    return rules


def classes(s3, bucket):
    return {one["Key"]: one["StorageClass"] for one in s3.list_objects_v2(Bucket=bucket)["Contents"]}


def test_aws_classes_need_no_policy(s3, bucket):
    names = ["REDUCED_REDUNDANCY", "STANDARD_IA", "ONEZONE_IA", "INTELLIGENT_TIERING", "GLACIER_IR",
             "GLACIER", "DEEP_ARCHIVE"]
    for name in names:
        s3.put_object(Bucket=bucket, Key=name, Body=name.encode(), StorageClass=name)
        read = s3.get_object(Bucket=bucket, Key=name)
        assert (read["StorageClass"], read["Body"].read()) == (name, name.encode())
    s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/GLACIER", StorageClass="STANDARD_IA")
    upload = {"Bucket": bucket, "Key": "parts"}
    upload["UploadId"] = s3.create_multipart_upload(**upload, StorageClass="GLACIER")["UploadId"]
    etag = s3.upload_part(**upload, PartNumber=1, Body=b"part")["ETag"]
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
    assert classes(s3, bucket) == {name: name for name in names} | {"copy": "STANDARD_IA", "parts": "GLACIER"}


def test_archived_objects_count_as_restored(s3, bucket):
    s3.put_object(Bucket=bucket, Key="cold", Body=b"x", StorageClass="DEEP_ARCHIVE")
    s3.put_object(Bucket=bucket, Key="warm", Body=b"x", StorageClass="GLACIER_IR")
    request = {"Days": 2, "GlacierJobParameters": {"Tier": "Bulk"}}
    restored = s3.restore_object(Bucket=bucket, Key="cold", RestoreRequest=request)
    assert restored["ResponseMetadata"]["HTTPStatusCode"] == 200
    assert s3.head_object(Bucket=bucket, Key="cold")["Restore"] == (
        'ongoing-request="false", expiry-date="Fri, 01 Jan 2100 00:00:00 GMT"')
    assert "Restore" not in s3.head_object(Bucket=bucket, Key="warm")
    cold, warm = s3.list_objects_v2(Bucket=bucket, OptionalObjectAttributes=["RestoreStatus"])["Contents"]
    assert cold["RestoreStatus"]["IsRestoreInProgress"] is False and "RestoreStatus" not in warm
    for key, expected in [("warm", (403, "InvalidObjectState")), ("absent", (404, "NoSuchKey"))]:
        with pytest.raises(ClientError) as error:
            s3.restore_object(Bucket=bucket, Key=key, RestoreRequest=request)
        assert code_of(error) == expected


def test_transitions_are_read_back_as_written(s3, bucket):
    rules = put_rules(s3, bucket, [{
        "ID": "archive", "Filter": {"Prefix": "logs/"}, "Expiration": {"Days": 365},
        "Transitions": [{"Days": 30, "StorageClass": "STANDARD_IA"}, {"Days": 90, "StorageClass": "GLACIER"}],
        "NoncurrentVersionTransitions": [
            {"NoncurrentDays": 0, "NewerNoncurrentVersions": 2, "StorageClass": "DEEP_ARCHIVE"}]}])
    assert s3.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"] == rules


def test_small_objects_transition_only_where_the_rule_or_the_header_says_so(s3, bucket):
    expected = {"default/large": "STANDARD_IA", "default/small": "STANDARD",
                "sized/small": "STANDARD_IA", "archive/small": "GLACIER"}
    for key in expected:
        s3.put_object(Bucket=bucket, Key=key, Body=os.urandom(LARGE if "large" in key else LARGE - 1))
    before = s3.head_object(Bucket=bucket, Key="default/large")
    to = {name: [{"Date": PAST, "StorageClass": name}] for name in ["STANDARD_IA", "GLACIER"]}
    put_rules(s3, bucket, [
        {"Filter": {"Prefix": "default/"}, "Transitions": to["STANDARD_IA"]},
        {"Filter": {"And": {"Prefix": "sized/", "ObjectSizeGreaterThan": 1}}, "Transitions": to["STANDARD_IA"]},
        {"Filter": {"Prefix": "archive/"}, "Transitions": to["GLACIER"]},
    ], TransitionDefaultMinimumObjectSize="varies_by_storage_class")
    wait_until("the objects have their classes", lambda: classes(s3, bucket) == expected)
    after = s3.head_object(Bucket=bucket, Key="default/large")
    assert (after["ETag"], after["LastModified"]) == (before["ETag"], before["LastModified"])
