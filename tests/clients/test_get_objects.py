"""GetObjects: the code of docs/get-objects.md, run as it stands there."""

import random
import re
import time
import urllib.request
from urllib.error import HTTPError

import boto3
import pytest
from conftest import ACCESS_KEY, REGION, ROOT, SECRET_KEY

HELPER, EXAMPLE = re.findall(r"```python\n(.*?)```", (ROOT / "docs/get-objects.md").read_text(), re.DOTALL)
SESSION = boto3.Session(ACCESS_KEY, SECRET_KEY, region_name=REGION)
MANUAL = {}
exec(HELPER, MANUAL)  # noqa: S102


@pytest.fixture
def get_objects(holdfast, bucket):
    return lambda objects: list(MANUAL["get_objects"](SESSION, holdfast.endpoint, bucket, objects))


def test_the_example_learns_its_line(holdfast, s3, bucket):
    for number in range(100):
        x = number / 50 - 1
        s3.put_object(Bucket=bucket, Key=f"train/{number}.json", Body=f'{{"x": {x}, "y": {3 * x + 1}}}')
    example = EXAMPLE.replace("http://127.0.0.1:9000", holdfast.endpoint).replace("datasets", bucket)
    names = {**MANUAL, "session": SESSION}
    exec(example.replace("boto3.Session()", "session"), names)  # noqa: S102
    assert (names["slope"], names["offset"]) == pytest.approx((3, 1), abs=0.01)


def test_objects_of_every_kind_come_in_request_order(s3, bucket, get_objects):
    sizes = {"empty": 0, "block": 512, "a//b/../c": 4096, "é & <ü>\r\n": 7, "l" * 1024: 1, "folder/": 0,
             "coded": 300_000, "large": 2_500_001, "sealed": 60_000}
    stored = {key: random.Random(size).randbytes(size) for key, size in sizes.items()}
    for key, body in stored.items():
        s3.put_object(Bucket=bucket, Key=key, Body=body,
                      **({"ServerSideEncryption": "AES256"} if key == "sealed" else {}))
    keys = [*stored, *reversed(stored)]
    assert get_objects(keys) == [stored[key] for key in keys]
    keys = ["block", "coded", "large", "sealed"]
    for wanted, cut in [("bytes=5-104", slice(5, 105)), ("bytes=-3", slice(-3, None)), ("bytes=1-", slice(1, None))]:
        assert get_objects([(key, wanted) for key in keys]) == [stored[key][cut] for key in keys]


def test_errors_are_reported_in_their_place(s3, bucket, get_objects):
    s3.put_object(Bucket=bucket, Key="k", Body=b"data")
    s3.put_object(Bucket=bucket, Key="__errors__/k", Body=b"no error")
    missing, found, beyond, lookalike = get_objects(["missing", "k", ("k", "bytes=4-"), "__errors__/k"])
    assert (missing.code, found, beyond.code, lookalike) == ("NoSuchKey", b"data", "InvalidRange", b"no error")


@pytest.mark.parametrize("change", ["none", "key", "policy"])
def test_a_running_request_follows_the_rights_of_its_caller(holdfast, s3, bucket, narrow_key, monkeypatch, change):
    s3.put_object(Bucket=bucket, Key="own/large", Body=bytes(3 << 20))
    s3.put_object(Bucket=bucket, Key="own/last", Body=b"x")
    iam, user, urlopen = holdfast.client("iam"), f"user-{bucket}", urllib.request.urlopen

    def open_and_pause(request):
        response = urlopen(request)
        if change == "key":
            iam.update_access_key(UserName=user, AccessKeyId=narrow_key[0], Status="Inactive")
        elif change == "policy":
            deny = '{"Statement": {"Effect": "Deny", "Action": "*", "Resource": "*"}}'
            iam.put_user_policy(UserName=user, PolicyName="own", PolicyDocument=deny)
        time.sleep(5)
        return response

    monkeypatch.setattr(urllib.request, "urlopen", open_and_pause)
    session = boto3.Session(*narrow_key, region_name=REGION)
    # More than the sockets can buffer. Behind two proxies there are three connections, of up to 36 MiB each.
    *_, last = MANUAL["get_objects"](session, holdfast.endpoint, bucket, ["own/large"] * 48 + ["own/last"])
    assert last == b"x" if change == "none" else last.code == "AccessDenied"


def test_a_request_has_up_to_5000_keys(s3, bucket, get_objects):
    for key in "abc":
        s3.put_object(Bucket=bucket, Key=key, Body=key)
    keys = random.Random(1).choices("abc", k=5000)
    assert get_objects(keys) == [key.encode() for key in keys]
    for objects, message in [([*keys, "a"], "1 to 5000 Object elements, not 5001"),
                             (["a", ("b", "0-9")], "GetObjects/Object[2]/Range")]:
        with pytest.raises(HTTPError) as refused:
            get_objects(objects)
        assert refused.value.code == 400 and message in refused.value.read().decode()
