"""The holder of a presigned link gets no more than its signer gave."""

import base64
import hashlib
import urllib.parse
import zlib

import pytest
from botocore.auth import S3SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from lab import fetch

DIGESTS = {"sha256": lambda it: hashlib.sha256(it).digest(), "crc32": lambda it: zlib.crc32(it).to_bytes(4)}


@pytest.mark.parametrize("algorithm", DIGESTS)
def test_an_upload_link_takes_only_the_bytes_of_its_checksum(store, bucket, algorithm):
    def link(body, **query):
        """As AWS's presigner for JavaScript makes it."""
        query |= {f"x-amz-checksum-{algorithm}": base64.b64encode(DIGESTS[algorithm](body)), "x-amz-sdk-checksum-algorithm": algorithm.upper()}
        request = AWSRequest("PUT", f"{store.s3_url}/{bucket}/a?{urllib.parse.urlencode(query)}")
        S3SigV4QueryAuth(Credentials(*store.key), "s3", "us-east-1").add_auth(request)
        return request.url

    upload = store.s3.create_multipart_upload(Bucket=bucket, Key="a", ChecksumAlgorithm=algorithm.upper())["UploadId"]
    for url in [link(b"signed", uploadId=upload, partNumber=1), link(b"signed")]:
        status, _, body = fetch(url, "PUT", b"others")
        assert status == 400 and b"BadDigest" in body and store.read(bucket, "a") == b"content"
        assert fetch(url, "PUT", b"signed")[0] == 200
    assert store.read(bucket, "a") == b"signed"
    assert fetch(link(b""), "PUT", b"any")[0] == 200 and store.read(bucket, "a") == b"any"
