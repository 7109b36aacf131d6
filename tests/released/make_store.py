#!/usr/bin/env python3
"""Fills a fresh store with one of everything that users keep, and writes down what it must give back.

    target/venv/bin/python tests/released/make_store.py BINARY FOLDER
    tar --sort=name -cJf tests/released/store-COMMIT.tar.xz FOLDER

To be run with the first build that writes a new format. Every later release must open the result
whole: `tests/clients/test_released_stores.py` compares it with FOLDER/expected.json.
Making a store needs the tool `slapd` of `tests/run`. Opening one does not.
"""

import contextlib
import hashlib
import http.server
import json
import pathlib
import random
import shlex
import sys
import tempfile
import threading
import time
import urllib.request
from collections.abc import Iterator
from typing import Any
from xml.etree import ElementTree

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))

from lab import BareServe, fetch, free_port
from lab.directories import BASE, BIND_PASSWORD, OpenLdap

KEY, SECRET = "RELEASEDSTORE0000001", "releasedsecretreleasedsecretreleased0001"
CUSTOMER_KEY = b"0123456789abcdef0123456789abcdef"
SIZES = [0, 1, 100, 4096, 65536, 65537, 131072, 524288, 524289, 1_300_000, 1_600_000]
FILE_SECRET = "f" * 32
ODD_KEYS = ["a b+c", "näh/ö", "//two", "dot/../dot", "emoji-🎬", "tab\tkey", "trailing/", "%2F",
            "a" * 1000]


class Served(BareServe):
    """A running `serve` on the folder `data`, with the KMS keys beside that folder."""

    def __init__(self, binary, data, environment=(), config=""):
        data = pathlib.Path(data).absolute()
        if (keys := data.parent / "kms-keys").exists():
            config += f'[kms]\nkey_file = "{keys}"\n'
        super().__init__(config, binary=binary, key=(KEY, SECRET), environment=environment)
        self.start(data=data)
        self.s3 = self.client("s3", retries={"max_attempts": 2})

    def admin(self, *words):
        return super().admin(shlex.join(words))

    def send(self, method, target, content=b"", headers=None, service="s3"):
        """A request that boto3 has no call for; the body of its answer."""
        url = (self.s3_url if service == "s3" else self.admin_url) + target
        signed = AWSRequest(method, url, headers, content)
        S3SigV4Auth(Credentials(KEY, SECRET), service, "us-east-1").add_auth(signed)
        request = urllib.request.Request(url, content or None, signed.headers, method=method)
        with urllib.request.urlopen(request) as answer:
            return answer.read()

    def listed(self, bucket):
        """All versions and markers of a bucket, in order."""
        found = self.s3.list_object_versions(Bucket=bucket)
        versions = [[one["Key"], one["VersionId"], one["IsLatest"], one["Size"], one["ETag"]]
                    for one in found.get("Versions", [])]
        markers = [[one["Key"], one["VersionId"], one["IsLatest"]]
                   for one in found.get("DeleteMarkers", [])]
        return {"versions": versions, "markers": markers}


class OwnLdap(OpenLdap):
    """A store keeps testing its directory, so this one has an address at which no later test listens."""

    address = "127.0.25.1"

    def start(self) -> None:
        self.url, self.plain_url = (it.replace("127.0.0.1", self.address) for it in [self.url, self.plain_url])
        super().start()


@contextlib.contextmanager
def token_receiver() -> Iterator[tuple[str, dict[str, tuple[str, Any]]]]:
    """A webhook's target. Gives its URL, and the header `Authorization` and the body of each key's event."""
    events = {}

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            posted = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            for record in posted.get("Records", []):
                events[record["s3"]["object"]["key"]] = (self.headers["Authorization"], posted)
            self.send_response(204)
            self.end_headers()

        def log_message(self, *_: object) -> None:
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", free_port()), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}", events
        finally:
            server.shutdown()


def sha256(content):
    return hashlib.sha256(content).hexdigest()


def body(length, seed):
    """Compresses well, so that the packed store stays small."""
    line = random.Random(seed).randbytes(61)
    return (line * (length // 61 + 1))[:length]


def client_of(store: Served, key: dict[str, str]) -> Any:
    return store.client("s3", (key["access_key"], key["secret_key"]))


def fill_access(store: Served) -> dict[str, Any]:
    """Stores a user, a second account, and a bucket with a policy, an ACL and a website."""
    s3 = store.s3
    for command in ["user create ann", "group create viewers", "group attach viewers read-only", "group add viewers ann"]:
        store.admin("iam", *command.split())
    user = json.loads(store.admin("iam", "key", "create", "--user", "ann", "--expires", "36500d", "--json"))
    account = json.loads(store.admin("iam", "account", "create", "lab", "--json"))
    s3.create_bucket(Bucket="site", ObjectOwnership="ObjectWriter")
    s3.delete_public_access_block(Bucket="site")
    s3.put_object(Bucket="site", Key="index.html", Body=b"public", ACL="public-read")
    s3.put_object(Bucket="site", Key="denied", Body=b"private")
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::site/denied"}
    policy = json.dumps({"Version": "2012-10-17", "Statement": [deny]})
    s3.put_bucket_policy(Bucket="site", Policy=policy)
    s3.put_bucket_website(Bucket="site", WebsiteConfiguration={"IndexDocument": {"Suffix": "index.html"}})
    user, account = ({half: key[half] for half in ["access_key", "secret_key"]} for key in [user, account])
    client_of(store, account).create_bucket(Bucket="lab")
    return {"user": user, "account": account, "policy": policy}


def fill_history(store: Served) -> dict[str, dict[str, str]]:
    """Stores a snapshot whose objects have changed since, and a fork of it. Returns the objects of each state."""
    s3 = store.s3
    s3.create_bucket(Bucket="past")
    for key in ["same", "changed", "deleted"]:
        s3.put_object(Bucket="past", Key=key, Body=b"old")
    store.admin("snapshot", "create", "past", "v1")
    store.admin("history", "set", "past", "--window", "7d", "--feed", "1d")
    for key in ["changed", "added"]:
        s3.put_object(Bucket="past", Key=key, Body=b"new")
    s3.delete_object(Bucket="past", Key="deleted")
    store.admin("fork", "create", "past", "v1", "fork")
    s3.delete_object(Bucket="fork", Key="same")
    s3.put_object(Bucket="fork", Key="changed", Body=b"own")
    return {"past": {"same": "old", "changed": "new", "added": "new"},
            "past--v1-s3alias": {"same": "old", "changed": "old", "deleted": "old"},
            "fork": {"changed": "own", "deleted": "old"}}


def fill_roles(store: Served) -> dict[str, Any]:
    """Stores a role and a provider."""
    store.admin("iam", "role", "create", "reader")
    store.admin("iam", "role", "attach", "reader", "read-only")
    # A new provider is contacted, so it gets the store's own loopback address.
    issuer = store.s3.meta.endpoint_url.replace("http:", "https:") + "/a"
    store.admin("iam", "oidc-provider", "set", issuer, "--console-client", "console", "--group", "staff=admin")
    [provider] = json.loads(store.admin("iam", "oidc-provider", "list", "--json"))["entities"]
    return {"role": "arn:aws:iam::100000000001:role/reader", "provider": provider["provider"]}


def fill_links(store: Served) -> dict[str, str]:
    """Stores an import that is copied but not finished, and a bucket with replicas. Returns a version id by bucket."""
    s3, on = store.s3, {"Status": "Enabled"}
    with tempfile.TemporaryDirectory() as folder:
        source = Served(store.binary, f"{folder}/data")
        for side, bucket in [(source.s3, "imported"), (s3, "sent"), (s3, "received")]:
            side.create_bucket(Bucket=bucket)
            side.put_bucket_versioning(Bucket=bucket, VersioningConfiguration=on)
        kept, deleted = (source.s3.put_object(Bucket="imported", Key="a", Body=it)["VersionId"] for it in [b"kept", b"deleted"])
        store.environment["HOLDFAST_REMOTE_SECRET_KEY"] = SECRET
        store.admin("import", "start", "imported", "--link", "old", "--from", source.s3.meta.endpoint_url, "--allow-loopback",
                    "--remote-access-key", KEY)
        store.admin("import", "sync", "imported", "--switched")
        s3.delete_object(Bucket="imported", Key="a", VersionId=deleted)
        source.stop()
    s3.put_bucket_replication(Bucket="sent", ReplicationConfiguration={
        "Role": "", "Rules": [on | {"Prefix": "", "Destination": {"Bucket": "arn:aws:s3:::received"}}]})
    sent = s3.put_object(Bucket="sent", Key="a", Body=b"kept")["VersionId"]
    while s3.head_object(Bucket="sent", Key="a")["ReplicationStatus"] != "COMPLETED":
        time.sleep(0.2)
    for bucket in ["sent", "received"]:
        s3.put_object(Bucket=bucket, Key="conflict", Body=bucket.encode())
    while not json.loads(store.admin("link", "conflicts", "sent", "--json"))["differences"]:
        store.admin("link", "compare", "sent")
        time.sleep(0.5)
    store.admin("link", "resolve", "sent", "--key", "conflict", "--keep", "both")
    return {"imported": kept, "sent": sent, "received": sent}


def fill_team(store: Served) -> dict[str, Any]:
    """Stores an account with a moved bucket, grants, an event rule and a provider. Needs the link of `fill_links`."""
    created = json.loads(store.admin("iam", "account", "create", "team", "--json"))
    key = {half: created[half] for half in ["access_key", "secret_key"]}
    store.s3.create_bucket(Bucket="moved")
    store.s3.put_object(Bucket="moved", Key="a", Body=b"moved")
    store.admin("bucket", "move", "moved", "--to", "team", "--yes")
    store.admin("link", "grant", "old", "team-copy", "team")
    # No event is sent to this address, and none is left pending.
    store.admin("webhook", "create", "jobs", "--url", store.s3_url, "--allow-loopback")
    store.admin("webhook", "grant", "jobs", "team")
    rule = {"Id": "new", "QueueArn": "arn:holdfast:sqs::jobs:webhook", "Events": ["s3:ObjectCreated:*"]}
    client_of(store, key).put_bucket_notification_configuration(
        Bucket="moved", NotificationConfiguration={"QueueConfigurations": [rule]}, SkipDestinationValidation=True)
    issuer = store.s3_url.replace("http:", "https:") + "/team"
    store.admin("iam", "--account", "team", "oidc-provider", "set", issuer, "--console-client", "console", "--group", "staff=read-write",
                "--key-lifetime", "30d", "--private-network")
    return {"key": key, "issuer": issuer}


def fill_shares(store: Served) -> dict[str, str]:
    """Stores a folder link, and an upload link with a file that is begun. Returns their paths."""
    store.s3.create_bucket(Bucket="shared")
    store.s3.put_object(Bucket="shared", Key="out/a", Body=b"shared")
    folder, upload = (json.loads(store.send("POST", f"/_share?bucket=shared&seconds=604800&{it}"))["url"]
                      for it in ["folder=out%2F", "folder=in%2F&upload-bytes=10"])
    assert fetch(f"{store.s3_url}{upload}?file={FILE_SECRET}&name=b&size=4", "POST")[0] == 200
    return {"folder": folder, "upload": upload}


def fill_cache(store: Served) -> dict[str, list[Any]]:
    """Stores a cache of a public bucket, with a ready pin. Returns the hash and the ETag of each pinned object."""
    pinned = {}
    with tempfile.TemporaryDirectory() as folder:
        source = Served(store.binary, f"{folder}/data")
        source.s3.create_bucket(Bucket="public")
        source.s3.delete_public_access_block(Bucket="public")
        allow = {"Effect": "Allow", "Principal": "*", "Action": ["s3:ListBucket", "s3:GetObject"],
                 "Resource": ["arn:aws:s3:::public", "arn:aws:s3:::public/*"]}
        source.s3.put_bucket_policy(Bucket="public", Policy=json.dumps({"Version": "2012-10-17", "Statement": [allow]}))
        for key, content in [("set/large", body(200_000, 90)), ("set/small", b"pinned")]:
            pinned[key] = [sha256(content), source.s3.put_object(Bucket="public", Key=key, Body=content)["ETag"]]
        store.admin("cache", "create", "public", "--as", "cached", "--link", "open", "--from", source.s3_url, "--allow-loopback",
                    "--no-sign-request", "--budget", "1GiB", "--max-stale", "10m")
        store.shell(f"holdfast pin create s3://cached/set/ --endpoint {store.s3_url} --wait")
        source.stop()
    return pinned


def fill_webhooks(store: Served) -> dict[str, str]:
    """Stores a webhook in MinIO's format with a rule, and a broker. Neither gets an event. Returns their secrets."""
    secrets = {"thumbnails": "a-released-token", "index": "a released password"}
    for name, secret in secrets.items():
        (store.folder / name).write_text(secret)
    store.admin("webhook", "create", "thumbnails", "--url", store.s3_url, "--allow-loopback", "--auth-token-file", "thumbnails", "--format", "minio")
    store.admin("webhook", "create", "index", "--url", store.s3_url.replace("http:", "kafka:") + "/s3-events", "--allow-loopback",
                "--auth-token-file", "index", "--user", "holdfast", "--sasl", "scram-sha-512", "--tls")
    store.s3.create_bucket(Bucket="watched")
    rule = {"QueueArn": "arn:holdfast:sqs::thumbnails:webhook", "Events": ["s3:ObjectCreated:*"]}
    store.s3.put_bucket_notification_configuration(
        Bucket="watched", NotificationConfiguration={"QueueConfigurations": [rule]}, SkipDestinationValidation=True)
    return secrets


def fill_directory(store: Served) -> dict[str, Any]:
    """Stores a directory that gives policies to a group and a person."""
    with OwnLdap() as ldap:
        ldap.add_group("editors", ldap.add_person("bob"))
        store.admin("iam", "ldap", "set", ldap.url, *ldap.options(store.folder).split(), "--group", "editors=read-write", "--person", "bob=read-only")
        settings = {"servers": [ldap.url], "ca": pathlib.Path(ldap.ca).read_text(), "bind_dn": ldap.bind_dn, "bases": [BASE]}
    return {"settings": settings, "password": BIND_PASSWORD}


def records(store: Served, first_day: str) -> dict[str, Any]:
    """Returns the authors of a deleted file, and the traffic of a bucket that no later test uses."""
    history = json.loads(store.send("GET", "/past?path=deleted&x-holdfast-history="))["entries"]
    usage = json.loads(store.admin("usage", "--from", first_day, "--bucket", "sealed", "--by", "user", "--json"))
    return {"history": history, "traffic": usage["rows"]}


def fill(store):
    """Stores one of everything; what is expected of it."""
    s3, objects = store.s3, []

    def note(answer, bucket, key, content, **asked):
        objects.append({
            "bucket": bucket, "key": key, "version": answer.get("VersionId"),
            "sha256": sha256(content), "len": len(content), "etag": answer["ETag"],
            "ssec": "SSECustomerKey" in asked, "meta": asked.get("Metadata", {}),
            "type": asked.get("ContentType")})

    def put(bucket, key, content, **asked):
        answer = s3.put_object(Bucket=bucket, Key=key, Body=content, **asked)
        note(answer, bucket, key, content, **asked)

    store.admin("policy", "create", "three", "--copies", "3")
    for bucket in ["plain", "versions", "sealed"]:
        s3.create_bucket(Bucket=bucket)
    s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    store.admin("bucket", "create", "copies", "--policy", "three")
    by_default = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
    s3.put_bucket_encryption(
        Bucket="sealed", ServerSideEncryptionConfiguration={"Rules": [by_default]})
    s3.put_bucket_versioning(Bucket="versions", VersioningConfiguration={"Status": "Enabled"})
    far = {"ID": "far", "Status": "Enabled", "Filter": {"Prefix": "never/"},
           "Expiration": {"Days": 36000}}
    s3.put_bucket_lifecycle_configuration(
        Bucket="plain", LifecycleConfiguration={"Rules": [far]})
    pages = {"AllowedMethods": ["GET"], "AllowedOrigins": ["https://example.org"]}
    s3.put_bucket_cors(Bucket="plain", CORSConfiguration={"CORSRules": [pages]})
    s3.put_bucket_tagging(
        Bucket="plain", Tagging={"TagSet": [{"Key": "team", "Value": "films"}]})

    for number, size in enumerate(SIZES):
        put("plain", f"sizes/{size}", body(size, number), ContentType="application/x-test",
            Metadata={"n": str(number), "word": "caf%C3%A9"})
    for key in ODD_KEYS:
        put("plain", key, key.encode(), Tagging="kind=odd")
    for number in range(3):
        put("versions", "doc", body(70_000 + number, 50 + number))
    s3.delete_object(Bucket="versions", Key="doc")
    put("versions", "doc", b"after the marker")
    put("copies", "c", body(300_000, 70))
    put("sealed", "s", body(200_000, 71))
    put("sealed", "tiny", b"secret")
    put("plain", "customer", body(100_000, 72), SSECustomerAlgorithm="AES256",
        SSECustomerKey=CUSTOMER_KEY)
    put("plain", "kms", body(100_000, 73), ServerSideEncryption="aws:kms", SSEKMSKeyId="main",
        SSEKMSEncryptionContext="eyJ0ZWFtIjoiYSJ9")
    put("locked", "kept", b"till 2099", ObjectLockMode="GOVERNANCE",
        ObjectLockRetainUntilDate="2099-01-01T00:00:00Z")

    parts, about = [body(5 << 20, 80), body(1000, 81)], {"by": "parts"}
    upload = s3.create_multipart_upload(Bucket="plain", Key="parts", Metadata=about)["UploadId"]
    done = [{"PartNumber": number, "ETag": s3.upload_part(
        Bucket="plain", Key="parts", UploadId=upload, PartNumber=number, Body=part)["ETag"]}
        for number, part in enumerate(parts, 1)]
    answer = s3.complete_multipart_upload(
        Bucket="plain", Key="parts", UploadId=upload, MultipartUpload={"Parts": done})
    note(answer, "plain", "parts", b"".join(parts), Metadata=about)
    answer = s3.copy_object(
        Bucket="plain", Key="copied", CopySource={"Bucket": "plain", "Key": "parts"})
    note(answer["CopyObjectResult"], "plain", "copied", b"".join(parts), Metadata=about)
    upload = s3.create_multipart_upload(Bucket="plain", Key="open")["UploadId"]
    s3.upload_part(Bucket="plain", Key="open", UploadId=upload, PartNumber=1, Body=b"x" * 100)
    for number in range(40):
        put("plain", f"many/{number:03}", f"small {number}".encode())

    s3.put_object(Bucket="plain", Key="deleted", Body=b"its head waits to be reclaimed")
    s3.delete_object(Bucket="plain", Key="deleted")

    store.admin("key", "create", "--access-key", "SECONDKEY00000000001",
                "--secret-key", "secondsecretsecondsecretsecondsecret0001")
    store.admin("key", "create", "--access-key", "LIMITEDKEY0000000001", "--read-only",
                "--bucket", "plain", "--secret-key", "limitedsecretlimitedsecretlimited0001")
    store.admin("bucket", "quota", "copies", "--bytes", "500GiB")
    store.admin("policy", "update", "three", "--region-copy", "us-east-1",
                "--copy-filter", "prefix=raw/,from=1MiB", "--objective", "15m")
    replication = {"Role": "arn:aws:iam::1:role/unused", "Rules": [{
        "ID": "raw", "Priority": 1, "Status": "Enabled", "Filter": {"Prefix": "raw/"},
        "Destination": {"Bucket": "arn:aws:s3:::versions@us-east-1"}}]}
    s3.put_bucket_replication(Bucket="versions", ReplicationConfiguration=replication)
    store.admin("bucket", "read-mode", "versions", "bounded=5s")
    group = ElementTree.fromstring(store.send("POST", "/plain?x-holdfast-group")).findtext("{*}GroupId")
    store.send("PUT", "/plain/staged", b"in a group", {"x-holdfast-group": group})
    # The policy needs more drives than there are, so the blob stays queued.
    store.admin("policy", "create", "glacier", "--erasure", "12+3", "--drive-class", "hdd", "--force")
    cold = {"ID": "cold", "Status": "Enabled", "Filter": {"Prefix": "c"},
            "Transitions": [{"Date": "2020-01-01T00:00:00Z", "StorageClass": "GLACIER"}]}
    s3.put_bucket_lifecycle_configuration(Bucket="copies", LifecycleConfiguration={"Rules": [cold]})
    while "StorageClass" not in s3.head_object(Bucket="copies", Key="c"):
        time.sleep(0.2)
    buckets = ["plain", "versions", "locked", "copies", "sealed"]
    return {"objects": objects, "limited_key": "reads: plain", "open_upload": {"bucket": "plain", "key": "open", "id": upload},
            "replication": replication, "open_group": group, "transitioned_to": "GLACIER",
            "glacier_drive_class": "hdd", "access": fill_access(store), "history": fill_history(store),
            "roles": fill_roles(store), "links": fill_links(store), "differences": {"conflict": "both"},
            "team": fill_team(store), "shares": fill_shares(store), "cache": fill_cache(store),
            "webhooks": fill_webhooks(store), "directory": fill_directory(store),
            "buckets": {bucket: store.listed(bucket) for bucket in buckets}}


def get(store, expected):
    """Reads an object of `expected.json`; what it is like, in the same words."""
    asked = {"Bucket": expected["bucket"], "Key": expected["key"]}
    if expected["version"]:
        asked["VersionId"] = expected["version"]
    if expected["ssec"]:
        asked |= {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": CUSTOMER_KEY}
    answer = store.s3.get_object(**asked)
    content = answer["Body"].read()
    return {**expected, "sha256": sha256(content), "len": len(content), "etag": answer["ETag"],
            "meta": answer["Metadata"],
            "type": answer["ContentType"] if expected["type"] else None}


def main():
    binary, folder = sys.argv[1], pathlib.Path(sys.argv[2])
    folder.mkdir(parents=True)
    (folder / "kms-keys").write_text("main:MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE=\n")
    # So that some segments are full.
    store = Served(binary, folder / "data", config="[storage_node]\nsegment_bytes = 524288\n")
    today = time.strftime("%Y-%m-%d", time.gmtime())
    expected = fill(store)
    # A gateway saves its last counts when it stops.
    store.stop()
    store = Served(binary, folder / "data")
    expected |= {"first_day": today, "records": records(store, today)}
    store.stop()
    (folder / "expected.json").write_text(json.dumps(expected, ensure_ascii=False, indent=1))
    print(len(expected["objects"]), "objects")


if __name__ == "__main__":
    main()
