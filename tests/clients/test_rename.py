"""RenameObject through boto3."""

import datetime
import json
import os
import urllib.parse

import pytest
from botocore.exceptions import ClientError
from test_lifecycle import code_of

PAST = datetime.datetime(2020, 1, 1, tzinfo=datetime.UTC)
WRONG = '"0123456789abcdef0123456789abcdef"'


def keys(s3, bucket):
    return [one["Key"] for one in s3.list_objects_v2(Bucket=bucket).get("Contents", [])]


@pytest.mark.parametrize(("parameter", "header", "value"), [
    ("StorageClass", "storage-class", "GLACIER"), ("ServerSideEncryption", "server-side-encryption", "AES256"),
    ("WebsiteRedirectLocation", "website-redirect-location", "/elsewhere")])
def test_a_deny_on_the_target_sees_the_kept_attributes(holdfast, s3, bucket, narrow_key, parameter, header, value):
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": {
        "Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": f"arn:aws:s3:::{bucket}/own/target",
        "Condition": {"StringEquals": {f"s3:x-amz-{header}": value}}}}))
    s3.put_object(Bucket=bucket, Key="own/denied", **{parameter: value})
    s3.put_object(Bucket=bucket, Key="own/plain")
    user = holdfast.client("s3", narrow_key)
    with pytest.raises(ClientError, match="AccessDenied"):
        user.rename_object(Bucket=bucket, Key="own/target", RenameSource="own/denied")
    user.rename_object(Bucket=bucket, Key="own/target", RenameSource="own/plain")
    assert keys(s3, bucket) == ["own/denied", "own/target"]


def test_the_object_keeps_its_parts_and_attributes(s3, bucket):
    body, key = os.urandom(100_000), "tmp/a b+ü"
    upload = {"Bucket": bucket, "Key": key}
    upload["UploadId"] = s3.create_multipart_upload(
        **upload, StorageClass="STANDARD_IA", ContentType="video/mp4", Metadata={"a": "b"}, Tagging="k=v",
        ServerSideEncryption="AES256")["UploadId"]
    etag = s3.upload_part(**upload, PartNumber=1, Body=body)["ETag"]
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
    kept = ["ETag", "StorageClass", "ContentType", "Metadata", "TagCount", "ServerSideEncryption", "PartsCount"]
    before = s3.get_object(Bucket=bucket, Key=key, PartNumber=1)
    assert before["Body"].read() == body
    for number, form in enumerate(["{key}", "/{key}", "{bucket}/{key}", "/{bucket}/{key}"]):
        source, key = form.format(bucket=bucket, key=urllib.parse.quote(key)), f"done/{number}"
        s3.rename_object(Bucket=bucket, Key=key, RenameSource=source)
        assert keys(s3, bucket) == [key]
    after = s3.get_object(Bucket=bucket, Key=key, PartNumber=1)
    assert [after[name] for name in kept] == [before[name] for name in kept]
    assert after["Body"].read() == body


def test_conditions_and_mistakes_change_nothing(s3, bucket):
    source = s3.put_object(Bucket=bucket, Key="a", Body=b"source")["ETag"]
    target = s3.put_object(Bucket=bucket, Key="b", Body=b"target")["ETag"]
    failed = (412, "PreconditionFailed")
    for asked, expected in [
        ({"DestinationIfNoneMatch": "*"}, failed),
        ({"DestinationIfMatch": WRONG}, failed),
        ({"DestinationIfUnmodifiedSince": PAST}, failed),
        ({"Key": "absent", "DestinationIfMatch": target}, failed),
        ({"Key": "absent", "DestinationIfModifiedSince": PAST}, failed),
        ({"SourceIfMatch": WRONG}, failed),
        ({"SourceIfNoneMatch": source}, failed),
        ({"SourceIfUnmodifiedSince": PAST}, failed),
        ({"SourceIfModifiedSince": PAST.replace(year=2090)}, failed),
        ({"RenameSource": "absent"}, (404, "NoSuchKey")),
        ({"RenameSource": "b"}, (400, "InvalidRequest")),
        ({"RenameSource": "a?versionId=null"}, (400, "InvalidArgument")),
        ({"ClientToken": "x" * 65}, (400, "InvalidArgument")),
    ]:
        with pytest.raises(ClientError) as error:
            s3.rename_object(**{"Bucket": bucket, "Key": "b", "RenameSource": "a", **asked})
        assert code_of(error) == expected, asked
    assert keys(s3, bucket) == ["a", "b"]
    s3.rename_object(Bucket=bucket, Key="b", RenameSource="a", SourceIfMatch=source, DestinationIfMatch=target)
    assert keys(s3, bucket) == ["b"]
    assert s3.get_object(Bucket=bucket, Key="b")["Body"].read() == b"source"


def test_a_repeated_request_succeeds_without_effect(s3, bucket):
    request = {"Bucket": bucket, "Key": "b", "RenameSource": "a", "ClientToken": "once"}
    s3.put_object(Bucket=bucket, Key="a", Body=b"first")
    s3.rename_object(**request)
    s3.rename_object(**request)
    s3.put_object(Bucket=bucket, Key="a", Body=b"second")
    s3.rename_object(**request)
    for other in [{"Key": "c"}, {"RenameSource": "absent"}, {"SourceIfMatch": "*"}]:
        with pytest.raises(ClientError) as error:
            s3.rename_object(**request | other)
        assert code_of(error) == (400, "IdempotencyParameterMismatch"), other
    bodies = [s3.get_object(Bucket=bucket, Key=key)["Body"].read() for key in keys(s3, bucket)]
    assert bodies == [b"second", b"first"]
