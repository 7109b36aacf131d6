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


def test_a_type_that_the_holder_of_a_version_2_link_sets_runs_no_scripts(store, bucket):
    def link(version, **parameters):
        return store.client("s3", signature_version=version).generate_presigned_url("get_object", {"Bucket": bucket, "Key": "a", **parameters})

    def response_to(url):
        status, headers, _ = fetch(url)
        return status, headers["Content-Type"], headers["Content-Security-Policy"]

    hidden = "&response-content-type="
    for parameter in ["ResponseContentDisposition", "ResponseCacheControl", "ResponseContentLanguage"]:
        forged = link("s3", **{parameter: f"inline; filename=a{hidden}text/html"}).replace(urllib.parse.quote(hidden, safe=""), hidden)
        assert response_to(forged) == (200, "text/html", "script-src 'none'; form-action 'none'")
    # Only the signer can have chosen these types.
    for url in [link("s3", ResponseContentType="text/html"), link("s3v4", ResponseContentType="text/html", ResponseContentDisposition="inline")]:
        assert response_to(url) == (200, "text/html", None)
