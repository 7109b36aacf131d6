"""Hands out clients for a server: the real binary, started once for all tests, or a store that runs already.

HOLDFAST_TEST_ENDPOINT is the S3 endpoint of one that runs, such as http://127.0.0.1:9000. Its admin API is then at
HOLDFAST_ADMIN_ENDPOINT, and its root key in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. HOLDFAST_TEST_ADDRESS is
this machine's address as the store sees it, if that is not 127.0.0.1. HOLDFAST_TEST_PROXY puts a proxy of that kind
in front of the shared server.
"""

import contextlib
import json
import os
import pathlib
import shutil
import sys
import tempfile
import urllib.error
import urllib.request
import uuid

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError
from lab import BINARY, ROOT, BareServe
from lab.proxies import start_proxy

RUNNING = os.environ.get("HOLDFAST_TEST_ENDPOINT")
ACCESS_KEY = os.environ["AWS_ACCESS_KEY_ID"] if RUNNING else "HOLDFASTTESTKEY"
SECRET_KEY = os.environ["AWS_SECRET_ACCESS_KEY"] if RUNNING else "a-secret-that-only-the-tests-know"
ADDRESS = os.environ.get("HOLDFAST_TEST_ADDRESS", "127.0.0.1")
REGION = "us-east-1"
ROOT_KEY = (ACCESS_KEY, SECRET_KEY)

needs_own_server = pytest.mark.skipif(
    RUNNING is not None, reason="starts a server of its own or looks into its folder")
sends_customer_keys = pytest.mark.skipif(
    ADDRESS != "127.0.0.1", reason="customers' keys are taken over HTTPS or from the same machine alone")


class Store:
    """A running store: its addresses, and the environment that points a client at it."""

    def __init__(self, folder, s3, admin):
        self.folder = pathlib.Path(folder)
        self.s3 = s3
        self.admin = admin
        self.endpoint = f"http://{self.s3}"

    def environment(self, key=ROOT_KEY):
        """For the command line clients; nothing of the machine's own settings shines through."""
        kept = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
        return {**kept, "AWS_ACCESS_KEY_ID": key[0], "AWS_SECRET_ACCESS_KEY": key[1],
                "AWS_DEFAULT_REGION": REGION, "AWS_CONFIG_FILE": str(self.folder / "none"),
                "AWS_SHARED_CREDENTIALS_FILE": str(self.folder / "none"),
                "AWS_EC2_METADATA_DISABLED": "true", "AWS_PAGER": "",
                "PATH": f"{pathlib.Path(sys.executable).parent}:{os.environ['PATH']}"}

    def client(self, service, key=ROOT_KEY):
        # Without `signature_version` boto3 presigns by SigV2, which Holdfast refuses for uploads and listings.
        config = Config(s3={"addressing_style": "path"}, signature_version="s3v4" if service == "s3" else "v4",
                        retries={"max_attempts": 1})
        return boto3.client(service, endpoint_url=self.endpoint, region_name=REGION, aws_access_key_id=key[0],
                            aws_secret_access_key=key[1], config=config)


class Holdfast(Store):
    """A server that the tests start and stop."""

    def __init__(self, folder, *arguments, proxy=None):
        server = BareServe(binary=BINARY, key=ROOT_KEY, parent=folder, environment=os.environ)
        server.start(*arguments)
        self.process, self.log = server.process, server.folder / "serve.log"
        s3_url = start_proxy(server, proxy, server.s3_url) if proxy else server.s3_url
        super().__init__(folder, *(url.partition("//")[2] for url in [s3_url, server.admin_url]))
        self.wait_until_ready, self.stop = server.wait_until_ready, server.stop

    def log_text(self):
        return self.log.read_text(errors="replace")[-4000:]


def new_folder():
    base = ROOT / os.environ.get("HOLDFAST_TEST_FOLDER", "target/tmp")
    base.mkdir(parents=True, exist_ok=True)
    return pathlib.Path(tempfile.mkdtemp(prefix="clients-", dir=base))


def without_scheme(url):
    assert url.startswith("http://"), f"{url}: the clients are told to speak HTTP"
    return url.removeprefix("http://").rstrip("/")


@pytest.fixture(scope="session")
def holdfast():
    folder = new_folder()
    if RUNNING:
        yield Store(folder, without_scheme(RUNNING), without_scheme(os.environ["HOLDFAST_ADMIN_ENDPOINT"]))
    else:
        server = Holdfast(folder, proxy=os.environ.get("HOLDFAST_TEST_PROXY"))
        server.wait_until_ready()
        yield server
        assert server.stop() == 0, server.log_text()
    shutil.rmtree(folder, ignore_errors=True)


@pytest.fixture(scope="session")
def s3(holdfast):
    return holdfast.client("s3")


@pytest.fixture
def bucket(s3):
    """A bucket that is new, and emptied and deleted afterwards."""
    name = f"test-{uuid.uuid4().hex[:12]}"
    s3.create_bucket(Bucket=name)
    yield name
    remove_bucket(s3, name)


@pytest.fixture
def narrow_key(holdfast, bucket):
    """The key of a new user who may use `own/` in the bucket and manage their own keys."""
    iam, user = holdfast.client("iam"), {"UserName": f"user-{bucket}"}
    statements = [
        {"Action": "s3:ListBucket", "Resource": f"arn:aws:s3:::{bucket}",
         "Condition": {"StringLike": {"s3:prefix": "own/*"}}},
        {"Action": ["s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload"],
         "Resource": f"arn:aws:s3:::{bucket}/own/*"},
        {"Action": "iam:*AccessKey*", "Resource": "arn:aws:iam::*:user/${aws:username}"}]
    policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", **one} for one in statements]}
    iam.create_user(**user)
    iam.put_user_policy(**user, PolicyName="own", PolicyDocument=json.dumps(policy))
    key = iam.create_access_key(**user)["AccessKey"]
    yield key["AccessKeyId"], key["SecretAccessKey"]
    for key in iam.list_access_keys(**user)["AccessKeyMetadata"]:
        iam.delete_access_key(**user, AccessKeyId=key["AccessKeyId"])
    iam.delete_user_policy(**user, PolicyName="own")
    iam.delete_user(**user)


def error_of(call, **arguments):
    """The error code of a boto3 call that must fail."""
    with pytest.raises(ClientError) as caught:
        call(**arguments)
    return caught.value.response["Error"]["Code"]


def fetch(url, **headers):
    """The status and body of an unsigned GET."""
    try:
        with urllib.request.urlopen(urllib.request.Request(url, headers=headers), timeout=60) as response:
            return response.status, response.read()
    except urllib.error.HTTPError as error:
        return error.code, error.read()


@contextlib.contextmanager
def own_server(*arguments):
    """A server with other settings than the shared one."""
    server = Holdfast(new_folder(), *arguments)
    try:
        server.wait_until_ready()
        yield server
    finally:
        code, log = server.stop(), server.log_text()
        shutil.rmtree(server.folder, ignore_errors=True)
    assert code == 0, log


def remove_bucket(s3, name, **how):
    """Deletes a bucket with all that is in it; `how` is what its deletes say further."""
    for page in s3.get_paginator("list_multipart_uploads").paginate(Bucket=name):
        for upload in page.get("Uploads", []):
            s3.abort_multipart_upload(Bucket=name, Key=upload["Key"], UploadId=upload["UploadId"])
    for page in s3.get_paginator("list_object_versions").paginate(Bucket=name):
        entries = page.get("Versions", []) + page.get("DeleteMarkers", [])
        objects = [{"Key": one["Key"], "VersionId": one["VersionId"]} for one in entries]
        if objects:
            answer = s3.delete_objects(Bucket=name, Delete={"Objects": objects, "Quiet": True}, **how)
            assert not answer.get("Errors"), answer
    s3.delete_bucket(Bucket=name)
