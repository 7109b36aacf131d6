"""Checksum algorithms and reads by part, compared with hashlib and AWS's CRT."""

import base64
import hashlib
import random

import pytest
from awscrt.checksums import XXHash
from botocore.exceptions import ClientError

DIGESTS = {
    "SHA512": lambda data: hashlib.sha512(data).digest(),
    "MD5": lambda data: hashlib.md5(data).digest(),
    "XXHASH64": XXHash.compute_xxhash64,
    "XXHASH3": XXHash.compute_xxhash3_64,
    "XXHASH128": XXHash.compute_xxhash3_128,
}
BODY = random.Random(1).randbytes(300_000)


def checksum(algorithm, data):
    return base64.b64encode(DIGESTS[algorithm](data)).decode()


def upload_parts(s3, bucket, parts, algorithm=None):
    where = {"Bucket": bucket, "Key": "parts"}
    where["UploadId"] = s3.create_multipart_upload(
        **where, **({"ChecksumAlgorithm": algorithm} if algorithm else {}))["UploadId"]
    listed = []
    for number, part in enumerate(parts, 1):
        claim = {f"Checksum{algorithm}": checksum(algorithm, part)} if algorithm else {}
        etag = s3.upload_part(**where, PartNumber=number, Body=part, **claim)["ETag"]
        listed.append({"PartNumber": number, "ETag": etag, **claim})
    return s3.complete_multipart_upload(**where, MultipartUpload={"Parts": listed})


@pytest.mark.parametrize("algorithm", DIGESTS)
def test_a_checksum_is_verified_and_stored(s3, bucket, algorithm):
    field, value = f"Checksum{algorithm}", checksum(algorithm, BODY)
    with pytest.raises(ClientError, match="BadDigest"):
        s3.put_object(Bucket=bucket, Key="wrong", Body=b"other", **{field: value})
    assert s3.put_object(Bucket=bucket, Key="k", Body=BODY, **{field: value})[field] == value
    listed = s3.list_objects_v2(Bucket=bucket)["Contents"]
    assert [(one["Key"], one["ChecksumAlgorithm"]) for one in listed] == [("k", [algorithm])]
    for selection, expected in [({}, value), ({"Range": "bytes=0-999999"}, value), ({"Range": "bytes=1-"}, None)]:
        got = s3.get_object(Bucket=bucket, Key="k", ChecksumMode="ENABLED", **selection)
        assert got.get(field) == expected
        assert got["Body"].read() == (BODY if expected else BODY[1:])

    s3.put_object(Bucket=bucket, Key="plain", Body=BODY)
    copied = s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/plain", ChecksumAlgorithm=algorithm)
    assert copied["CopyObjectResult"][field] == value

    completed = upload_parts(s3, bucket, [BODY], algorithm)
    assert completed[field] == checksum(algorithm, base64.b64decode(value)) + "-1"
    assert s3.head_object(Bucket=bucket, Key="parts", PartNumber=1, ChecksumMode="ENABLED")[field] == value


@pytest.mark.parametrize("sizes", [[0], [5 << 20, 0]])
def test_an_empty_part_is_read_as_no_bytes(s3, bucket, sizes):
    upload_parts(s3, bucket, [bytes(size) for size in sizes])
    got = s3.get_object(Bucket=bucket, Key="parts", PartNumber=len(sizes))
    assert (got["ResponseMetadata"]["HTTPStatusCode"], got["Body"].read()) == (200, b"")
    assert (got["PartsCount"], got.get("ContentRange")) == (len(sizes), None)
    with pytest.raises(ClientError, match="InvalidPartNumber"):
        s3.get_object(Bucket=bucket, Key="parts", PartNumber=len(sizes) + 1)
