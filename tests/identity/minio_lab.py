"""A real MinIO, and requests that show which rights a key has there or in Holdfast."""

import base64
import hashlib
import shlex

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from lab import ROOT, ROOT_KEY, Store, fetch, free_port, wait

PROGRAMS = ROOT / "target/minio/bin"
TAGS = "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"
# A method, a path below the bucket, and a body or headers. They can be repeated in any order.
REQUESTS = [
    ("HEAD", ""), ("GET", "?list-type=2"), ("GET", "?list-type=2&prefix=home%2F"), ("GET", "?versions"), ("GET", "?uploads"),
    ("GET", "?location"), ("GET", "?versioning"), ("GET", "?acl"), ("GET", "?policy"), ("GET", "?lifecycle"), ("GET", "?tagging"),
    ("PUT", "?acl", {"x-amz-acl": "private"}), ("DELETE", "?lifecycle"), ("DELETE", ""),
    ("GET", "/a"), ("GET", "/a?versionId={version}"), ("GET", "/a?tagging"), ("GET", "/a?tagging&versionId={version}"),
    ("GET", "/a?attributes", {"x-amz-object-attributes": "ETag"}),
    ("PUT", "/a?tagging", TAGS), ("PUT", "/a?tagging&versionId={version}", TAGS),
    ("DELETE", "/a?tagging"), ("DELETE", "/a?tagging&versionId={version}"),
    ("PUT", "/home/{user}/b"), ("PUT", "/b"), ("PUT", "/b", {"x-amz-copy-source": "{bucket}/a"}),
    ("DELETE", "/b"), ("DELETE", "/b?versionId=null"),
]


class Minio(Store):
    def start(self):
        address = f"127.0.0.1:{free_port()}"
        self.s3_url = f"http://{address}"
        self.environment |= {
            "MINIO_ROOT_USER": ROOT_KEY[0], "MINIO_ROOT_PASSWORD": ROOT_KEY[1], "MINIO_UPDATE": "off", "MINIO_BROWSER": "off",
            "MINIO_CI_CD": "1", "MC_HOST_old": f"http://{ROOT_KEY[0]}:{ROOT_KEY[1]}@{address}"}
        self.command = [PROGRAMS / "minio", "server", "--address", address, "data"]
        self.run("minio", *self.command)
        wait("MinIO", lambda: fetch(f"{self.s3_url}/minio/health/cluster")[0] == 200)

    def admin(self, words):
        return self.shell(f"{shlex.quote(str(PROGRAMS / 'mc'))} admin {words}")

    def add_user(self, name, document):
        """The user has a policy of the same name."""
        (self.folder / "policy.json").write_text(document)
        self.admin(f"policy create old {name} policy.json")
        self.admin(f"user add old {' '.join(key_of_user(name))}")
        self.admin(f"policy attach old {name} --user {name}")

    def export(self):
        (self.folder / "old-iam-info.zip").unlink(missing_ok=True)
        self.admin("cluster iam export old")
        return self.folder / "old-iam-info.zip"


def key_of_user(name):
    return name, f"secret-of-{name}"


class Probe:
    """A new versioned bucket with the object `a`."""

    def __init__(self, store, bucket):
        self.url, self.bucket = f"{store.s3_url}/{bucket}", bucket
        store.s3.create_bucket(Bucket=bucket)
        store.s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
        self.version = store.s3.put_object(Bucket=bucket, Key="a", Body=b"content")["VersionId"]

    def allowed(self, key, user=None):
        return {str(it).replace(TAGS, "") for it in REQUESTS if self.status(key, user or key[0], *it) != 403}

    def status(self, key, user, method, path, extra=""):
        names = {"version": self.version, "bucket": self.bucket, "user": user}
        body = extra.encode() if isinstance(extra, str) else b""
        headers = {} if isinstance(extra, str) else {name: value.format(**names) for name, value in extra.items()}
        if body:
            headers["Content-MD5"] = base64.b64encode(hashlib.md5(body).digest()).decode()
        request = AWSRequest(method, self.url + path.format(**names), headers, body)
        S3SigV4Auth(Credentials(*key), "s3", "us-east-1").add_auth(request)
        status, _, text = fetch(request.url, method, body or None, dict(request.headers))
        assert 200 <= status < 500, (method, path, text)
        return status
