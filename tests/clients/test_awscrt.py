"""The S3 client of AWS's Common Runtime, which PyTorch's connector and Mountpoint are built on."""

import io
import random

import pytest
from awscrt.auth import AwsCredentialsProvider
from awscrt.http import HttpHeaders, HttpRequest
from awscrt.s3 import (
    S3ChecksumAlgorithm,
    S3ChecksumConfig,
    S3ChecksumLocation,
    S3Client,
    S3RequestTlsMode,
    S3RequestType,
    create_default_s3_signing_config,
)
from conftest import ACCESS_KEY, REGION, SECRET_KEY

PART = 5 << 20


@pytest.fixture(scope="module")
def crt():
    credentials = AwsCredentialsProvider.new_static(ACCESS_KEY, SECRET_KEY)
    return S3Client(region=REGION, tls_mode=S3RequestTlsMode.DISABLED, part_size=PART, throughput_target_gbps=1,
                    signing_config=create_default_s3_signing_config(region=REGION, credential_provider=credentials))


def download(crt, holdfast, bucket, **options):
    pieces = []
    crt.make_request(
        type=S3RequestType.GET_OBJECT, request=request("GET", holdfast, bucket),
        on_body=lambda chunk, **_: pieces.append(bytes(chunk)), **options,
    ).finished_future.result(120)
    return b"".join(pieces)


def request(method, holdfast, bucket, stream=None):
    return HttpRequest(method, f"/{bucket}/k", HttpHeaders([("Host", holdfast.s3)]), stream)


@pytest.mark.parametrize("size", [0, 1000, PART + 1])
def test_a_stream_of_unknown_length_is_read_back(holdfast, bucket, crt, size):
    body = random.Random(size).randbytes(size)
    crt.make_request(
        type=S3RequestType.PUT_OBJECT, request=request("PUT", holdfast, bucket, io.BytesIO(body)),
        checksum_config=S3ChecksumConfig(S3ChecksumAlgorithm.CRC32C, S3ChecksumLocation.TRAILER),
    ).finished_future.result(120)
    assert download(crt, holdfast, bucket, checksum_config=S3ChecksumConfig(validate_response=True)) == body


def test_an_object_of_one_empty_part_is_read(holdfast, s3, bucket, crt):
    """Unless it validates checksums, the CRT reads an empty object with `partNumber=1`."""
    upload = {"Bucket": bucket, "Key": "k", "UploadId": s3.create_multipart_upload(Bucket=bucket, Key="k")["UploadId"]}
    etag = s3.upload_part(**upload, PartNumber=1, Body=b"")["ETag"]
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
    assert download(crt, holdfast, bucket) == b""
