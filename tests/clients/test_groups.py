"""Atomic groups with boto3: the code of docs/groups.md, run as it stands there."""

import os
import re
from urllib.error import HTTPError
from xml.etree import ElementTree

import boto3
import pytest
from botocore.exceptions import ClientError
from conftest import ACCESS_KEY, REGION, ROOT, SECRET_KEY

HELPER, EXAMPLE = re.findall(r"```python\n(.*?)```", (ROOT / "docs/groups.md").read_text(), re.DOTALL)
SESSION = boto3.Session(ACCESS_KEY, SECRET_KEY, region_name=REGION)
MANUAL = {}
exec(HELPER, MANUAL)  # noqa: S102


@pytest.fixture
def group(holdfast, bucket):
    return lambda: MANUAL["group"](SESSION, holdfast.endpoint, bucket)


def keys(s3, bucket):
    return [one["Key"] for one in s3.list_objects_v2(Bucket=bucket).get("Contents", [])]


def test_the_example(holdfast, s3, bucket, tmp_path, monkeypatch):
    video = os.urandom(9 << 20)
    (tmp_path / "talk.mp4").write_bytes(video)
    monkeypatch.chdir(tmp_path)
    s3.put_object(Bucket=bucket, Key="talk/draft.json", Body=b"draft")
    example = EXAMPLE.replace("http://127.0.0.1:9000", holdfast.endpoint).replace("films", bucket)
    example = example.replace("boto3.Session()", "session") + "    before_commit = keys()\n"
    names = {**MANUAL, "session": SESSION, "keys": lambda: keys(s3, bucket)}
    exec(example, names)  # noqa: S102
    assert names["before_commit"] == ["talk/draft.json"]
    assert keys(s3, bucket) == ["talk/manifest.json", "talk/transcript.vtt", "talk/video.mp4"]
    assert s3.get_object(Bucket=bucket, Key="talk/video.mp4")["Body"].read() == video


def test_a_condition_that_fails_at_the_commit_publishes_nothing(s3, bucket, group):
    where = {"Bucket": bucket, "Key": "parts"}
    where["UploadId"] = s3.create_multipart_upload(**where)["UploadId"]
    parts = {"Parts": [{"PartNumber": 1, "ETag": s3.upload_part(**where, PartNumber=1, Body=b"x")["ETag"]}]}
    with pytest.raises(HTTPError) as refused, group() as grouped:
        for _ in range(2):
            grouped.complete_multipart_upload(**where, MultipartUpload=parts)
        grouped.put_object(Bucket=bucket, Key="taken", Body=b"mine", IfNoneMatch="*")
        s3.put_object(Bucket=bucket, Key="taken", Body=b"theirs")
    assert refused.value.code == 412
    assert b"<Key>taken</Key>" in refused.value.read()
    assert keys(s3, bucket) == ["taken"]
    # None of these may be told that it is stored.
    with pytest.raises(ClientError, match="NoSuchUpload"):
        s3.complete_multipart_upload(**where, MultipartUpload=parts)
    with pytest.raises(ClientError, match="NoSuchGroup"):
        grouped.complete_multipart_upload(**where, MultipartUpload=parts)
    with pytest.raises(ClientError, match="NoSuchGroup"):
        grouped.put_object(Bucket=bucket, Key="late", Body=b"late")


def test_a_rename_with_versions_and_encryption(s3, bucket, group):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    old = s3.put_object(Bucket=bucket, Key="old", Body=b"text", Metadata={"by": "me"})["VersionId"]
    with group() as grouped:
        ids = {key: grouped.copy_object(Bucket=bucket, Key=key, CopySource=f"{bucket}/old", **how)["VersionId"]
               for key, how in [("new", {}), ("sealed", {"ServerSideEncryption": "AES256"})]}
        grouped.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "old"}]})
        with pytest.raises(ClientError, match="InvalidRequest"):
            grouped.delete_object(Bucket=bucket, Key="old", VersionId=old)
        assert keys(s3, bucket) == ["old"]
        assert "Uploads" not in s3.list_multipart_uploads(Bucket=bucket)
    assert keys(s3, bucket) == ["new", "sealed"]
    for key, version in ids.items():
        got = s3.get_object(Bucket=bucket, Key=key, VersionId=version)
        assert (got["Body"].read(), got["Metadata"]) == (b"text", {"by": "me"})


def test_what_would_happen_outside_the_group_is_refused(holdfast, bucket):
    def send(method, rest):
        return ElementTree.fromstring(MANUAL["send"](SESSION, method, f"{holdfast.endpoint}/{bucket}{rest}"))

    group_id = send("POST", "?x-holdfast-group").findtext("{*}GroupId")
    for method, rest, status in [("POST", f"?x-holdfast-group={group_id}", 400),
                                 ("DELETE", f"?x-holdfast-group={group_id}", 501),
                                 ("PUT", f"/key?x-holdfast-group={group_id}", 501),
                                 ("PUT", "/key?x-holdfast-commit=sync", 501),
                                 ("POST", "?x-holdfast-group-commit=", 404)]:
        with pytest.raises(HTTPError, match=str(status)):
            send(method, rest)
    s3 = SESSION.client("s3", endpoint_url=holdfast.endpoint)
    s3.meta.events.register("before-sign.s3", lambda request, **_: request.headers.add_header("x-holdfast-group", group_id))
    with pytest.raises(ClientError, match="can't be part of a group"):
        s3.create_multipart_upload(Bucket=bucket, Key="key")
    s3.put_object(Bucket=bucket, Key="a<b", Body=b"x")
    shown = send("GET", f"?x-holdfast-group={group_id}")
    assert [shown.findtext(path) for path in ["{*}Status", "{*}DurableIn", "{*}Object/{*}Key"]] == ["Open", REGION, "a<b"]
