"""What a release stored, every later one opens whole: stores that were written by released builds."""

import base64
import datetime
import glob
import json
import os
import pathlib
import shutil
import subprocess
import tempfile
import time
import urllib.request
import zlib
from xml.etree import ElementTree

import botocore.auth
import pytest
from botocore.exceptions import ClientError
from conftest import BINARY, ROOT, needs_own_server
from lab import fetch, wait
from lab.receiver import event_receiver
from released.make_store import (
    FILE_SECRET,
    KEY,
    Served,
    client_of,
    get,
    records,
    sha256,
    token_receiver,
)

RELEASED = ROOT / "tests/released"
NEW = {"Bucket": "plain", "Key": "written-later"}

pytestmark = needs_own_server


STORES = [RELEASED / f"store-{it}.tar.xz" for it in ["1a8ea65", "07bf9d8", "c434d29", "8f9f6edb", "6f863fe8", "ba11d88e"]]
BETWEEN_RELEASES = pytest.mark.parametrize("unpacked", sorted(set(RELEASED.glob("store-*.tar.xz")) - set(STORES)),
                                           indirect=True, ids=lambda packed: packed.name)
SCHEMA_24 = pytest.mark.parametrize("unpacked", [RELEASED / "store-a94300c9.tar.xz"], indirect=True, ids=["schema 24"])
# The halves of its drives were served apart, by a release whose starts could not tell which was newer.
FORKED = [RELEASED / "forked-1a8ea65.tar.xz"]


@pytest.fixture(params=STORES, ids=lambda packed: packed.name)
def unpacked(request):
    base = ROOT / os.environ.get("HOLDFAST_TEST_FOLDER", "target/tmp")
    base.mkdir(parents=True, exist_ok=True)
    top = tempfile.mkdtemp(prefix="released-", dir=base)
    subprocess.run(["tar", "-xJf", request.param, "-C", top, "--strip-components=1"], check=True)
    yield base / top
    shutil.rmtree(top)


def verify(data):
    done = subprocess.run([BINARY, "verify", "--data", data, "--deep"],
                          capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def compare(store, expected):
    for one in expected["objects"]:
        assert get(store, one) == one
    for bucket, listed in expected["buckets"].items():
        now = store.listed(bucket)
        now["versions"] = [one for one in now["versions"] if one[0] != NEW["Key"]]
        assert now == listed, bucket
    if "access" in expected:
        check_access(store, **expected["access"])
    if "roles" in expected:
        check_roles(store, **expected["roles"])
    if "links" in expected:
        check_links(store, expected["links"])
    if "team" in expected:
        check_team(store, **expected["team"])
    if "cache" in expected:
        check_cache(store)
    if "webhooks" in expected:
        check_webhooks(store, expected["webhooks"])
    if "directory" in expected:
        check_directory(store, **expected["directory"])
    if "differences" in expected:
        found = json.loads(store.admin("link", "conflicts", "sent", "--json"))["differences"]
        assert {it["key"]: it["keep"] for it in found} == expected["differences"]
    for bucket, objects in expected.get("history", {}).items():
        keys = [one["Key"] for one in store.s3.list_objects_v2(Bucket=bucket)["Contents"]]
        assert {key: store.send("GET", f"/{bucket}/{key}").decode() for key in keys} == objects


def check_links(store, ids):
    for bucket, status in [("imported", None), ("sent", "COMPLETED"), ("received", "REPLICA")]:
        got = store.s3.get_object(Bucket=bucket, Key="a")
        assert (got["Body"].read(), got["VersionId"], got.get("ReplicationStatus")) == (b"kept", ids[bucket], status)
    [job] = json.loads(store.admin("import", "status", "--json"))["imports"]
    assert (job["link"], job["phase"]) == ("old", "copied")
    assert KEY in store.admin("link", "list")


def check_team(store, key, issuer):
    team = client_of(store, key)
    assert [it["Name"] for it in team.list_buckets()["Buckets"]] == ["moved"]
    assert team.get_object(Bucket="moved", Key="a")["Body"].read() == b"moved"
    with pytest.raises(ClientError, match="AccessDenied"):
        store.s3.get_object(Bucket="moved", Key="a")
    assert [it["Id"] for it in team.get_bucket_notification_configuration(Bucket="moved")["QueueConfigurations"]] == ["new"]
    assert "jobs: granted to account team" in store.admin("webhook", "list")
    assert "old: granted team-copy to account team" in store.admin("link", "list")
    [stored] = json.loads(store.admin("iam", "--account", "team", "oidc-provider", "list", "--json"))["entities"]
    settings = {"issuer": issuer, "console_client": "console", "key_lifetime_seconds": 30 * 86400, "private_network": True}
    assert settings.items() <= stored["provider"].items()


def ask(store, method, route, body=None):
    content = json.dumps(body).encode() if body else b""
    return json.loads(store.send(method, f"/admin/v1/{route}", content, {"Content-Type": "application/json"}, "holdfast-admin"))


def check_secret(store, route, field, secret):
    assert [ask(store, "POST", route, {field: it})["is_equal"] for it in [secret, "another"]] == [True, False]


def check_cache(store):
    [cache] = ask(store, "GET", "caches")["caches"]
    settings = {"bucket": "cached", "link": "open", "source_bucket": "public", "budget_bytes": 1 << 30, "max_stale_seconds": 600}
    assert (settings | {"objects": 2, "bytes": 200_006, "fetched_bytes": 200_006}).items() <= cache.items()
    assert {it["name"]: it["access_key"] for it in ask(store, "GET", "links")["links"]}["open"] == "-"
    with pytest.raises(ClientError, match="read-only cache"):
        store.s3.put_object(Bucket="cached", Key="refused")


def check_webhooks(store, secrets):
    stored = {it["name"]: it for it in ask(store, "GET", "webhooks")["webhooks"]}
    assert stored["thumbnails"]["options"]["format"] == "minio" and stored["index"]["url"].startswith("kafka://")
    assert {"tls": True, "user": "holdfast", "sasl": "scram-sha-512"}.items() <= stored["index"]["options"].items()
    for name, secret in secrets.items():
        check_secret(store, f"webhooks/{name}/compare-token", "token", secret)


def check_directory(store, settings, password):
    stored = json.loads(store.admin("iam", "ldap", "show", "--json"))["directory"]
    assert settings.items() <= stored.items()
    assert stored["groups"] == {"editors": ["arn:aws:iam::aws:policy/AmazonS3FullAccess"]}
    assert stored["people"] == {"bob": ["arn:aws:iam::aws:policy/AmazonS3ReadOnlyAccess"]}
    check_secret(store, "iam/ldap/compare-password", "bind_password", password)


def check_roles(store, role, provider):
    [stored] = json.loads(store.admin("iam", "oidc-provider", "list", "--json"))["entities"]
    assert provider.items() <= stored["provider"].items()
    key = store.client("sts").assume_role(RoleArn=role, RoleSessionName="later")["Credentials"]
    s3 = store.client("s3", (key["AccessKeyId"], key["SecretAccessKey"], key["SessionToken"]))
    assert len(s3.get_object(Bucket="plain", Key="sizes/1")["Body"].read()) == 1


def check_access(store, user, account, policy):
    assert store.s3.get_bucket_policy(Bucket="site")["Policy"] == policy
    assert store.s3.get_bucket_website(Bucket="site")["IndexDocument"] == {"Suffix": "index.html"}
    with urllib.request.urlopen(f"{store.s3.meta.endpoint_url}/site/index.html") as anonymous:
        assert anonymous.read() == b"public"
    ann, lab = client_of(store, user), client_of(store, account)
    assert len(ann.get_object(Bucket="plain", Key="sizes/1")["Body"].read()) == 1
    assert [bucket["Name"] for bucket in lab.list_buckets()["Buckets"]] == ["lab"]
    for call, bucket, key in [(ann.put_object, "plain", "refused"), (ann.get_object, "site", "denied"),
                              (lab.get_object, "plain", "sizes/1")]:
        with pytest.raises(ClientError, match="AccessDenied"):
            call(Bucket=bucket, Key=key)


def check_reader(store, key, secret):
    """A key that may only read the bucket `plain` keeps that right, and gains no other."""
    s3 = store.client("s3", (key, secret))
    assert len(s3.get_object(Bucket="plain", Key="sizes/1")["Body"].read()) == 1
    with pytest.raises(ClientError, match="AccessDenied"):
        s3.put_object(Bucket="plain", Key="refused")
    with pytest.raises(ClientError, match="AccessDenied"):
        s3.get_object(Bucket="copies", Key="c")


def test_it_passes_a_drill_after_the_upgrade(unpacked: pathlib.Path) -> None:
    store = Served(BINARY, unpacked / "data")
    store.admin("worker", "run", "drill")
    deadline = time.monotonic() + 120
    while "none has passed" in (status := store.admin("status")):
        assert "FAILED" not in status and time.monotonic() < deadline, status
        time.sleep(0.3)
    assert "rows in all tables" in status
    store.stop()


def test_it_opens_whole(unpacked):
    expected = json.loads((unpacked / "expected.json").read_text())
    store = Served(BINARY, unpacked / "data")
    compare(store, expected)
    s3 = store.s3
    rules = s3.get_bucket_lifecycle_configuration(Bucket="plain")["Rules"]
    assert [rule["ID"] for rule in rules] == ["far"]
    sealed = s3.get_bucket_encryption(Bucket="sealed")["ServerSideEncryptionConfiguration"]
    by_default = sealed["Rules"][0]["ApplyServerSideEncryptionByDefault"]
    assert by_default["SSEAlgorithm"] == "AES256"
    kept = s3.get_object_retention(Bucket="locked", Key="kept")["Retention"]
    assert kept["Mode"] == "GOVERNANCE"
    if "replication" in expected:
        found = s3.get_bucket_replication(Bucket="versions")["ReplicationConfiguration"]
        assert found == expected["replication"]
    if "transitioned_to" in expected:
        [rule] = s3.get_bucket_lifecycle_configuration(Bucket="copies")["Rules"]
        found = s3.head_object(Bucket="copies", Key="c")
        assert rule["Transitions"][0]["StorageClass"] == found["StorageClass"] == expected["transitioned_to"]
    if "glacier_drive_class" in expected:
        assert expected["glacier_drive_class"] in store.admin("policy", "list")
    keys = store.admin("key", "list")
    assert "SECONDKEY00000000001" in keys
    assert expected.get("limited_key", "") in keys
    if "reader" in expected:
        check_reader(store, **expected["reader"])
    s3.put_object(**NEW, Body=b"by a later release")
    assert store.stop() == 0
    # What the later release wrote beside it stays readable too, and the old formats with it.
    store = Served(BINARY, unpacked / "data")
    compare(store, expected)
    assert store.s3.get_object(**NEW)["Body"].read() == b"by a later release"
    assert store.stop() == 0
    verify(unpacked / "data")


@pytest.fixture
def back_then(unpacked, monkeypatch):
    """Sets the clock of `send` to a minute after the store was made; the environment that does so for a server."""
    libraries = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")
    if not libraries:
        pytest.skip("it needs libfaketime")
    offset = round((unpacked / "expected.json").stat().st_mtime + 60 - time.time())
    now = botocore.auth.get_current_datetime
    monkeypatch.setattr(botocore.auth, "get_current_datetime", lambda: now() + datetime.timedelta(seconds=offset))
    return {"LD_PRELOAD": libraries[0], "FAKETIME": f"{offset:+}", "FAKETIME_DONT_FAKE_MONOTONIC": "1"}


def test_open_uploads_and_groups_go_on(unpacked, back_then):
    """They expire after a week, so the store is opened at the time that it was made."""
    expected = json.loads((unpacked / "expected.json").read_text())
    store = Served(BINARY, unpacked / "data", back_then)
    parts = store.send("GET", "/{bucket}/{key}?uploadId={id}".format(**expected["open_upload"]))
    assert [size.text for size in ElementTree.fromstring(parts).findall("{*}Part/{*}Size")] == ["100"]
    if "open_group" in expected:
        store.send("POST", f"/plain?x-holdfast-group-commit={expected['open_group']}")
        assert store.send("GET", "/plain/staged") == b"in a group"
    assert store.stop() == 0


def lose_database(data):
    for path in (data / "metadata").glob("holdfast.db*"):
        path.unlink()


def test_it_comes_back_from_its_drives(unpacked):
    """The database is lost, and two drives with it."""
    expected = json.loads((unpacked / "expected.json").read_text())
    data = unpacked / "data"
    lose_database(data)
    shutil.rmtree(data / "drives/02")
    shutil.rmtree(data / "drives/05")
    store = Served(BINARY, data)
    compare(store, expected)
    assert store.stop() == 0


@BETWEEN_RELEASES
def test_an_unreleased_store_opens_whole(unpacked):
    test_it_opens_whole(unpacked)


@BETWEEN_RELEASES
def test_an_unreleased_store_keeps_open_uploads_and_groups(unpacked, back_then):
    test_open_uploads_and_groups_go_on(unpacked, back_then)


@BETWEEN_RELEASES
def test_an_unreleased_store_comes_back_from_its_drives(unpacked):
    test_it_comes_back_from_its_drives(unpacked)


@pytest.mark.parametrize("unpacked", [RELEASED / "store-a2eafabd.tar.xz"], indirect=True, ids=["shares"])
def test_it_comes_back_from_its_drives_without_its_key_file(unpacked):
    (unpacked / "data/master-keys").unlink()
    test_it_comes_back_from_its_drives(unpacked)


@pytest.mark.parametrize("unpacked", [RELEASED / "store-24ab25e5.tar.xz"], indirect=True, ids=["schema 23"])
@pytest.mark.parametrize("with_database", [True, False])
def test_it_keeps_its_usage_and_authors(unpacked, back_then, with_database):
    """Both expire, so the store is opened at the time that it was made."""
    expected = json.loads((unpacked / "expected.json").read_text())
    if not with_database:
        lose_database(unpacked / "data")
    store = Served(BINARY, unpacked / "data", back_then)
    found = records(store, expected["first_day"])
    assert found == expected["records"]
    assert found["history"][0]["author"] and found["traffic"][0]["received_bytes"] == 200_006
    assert store.stop() == 0


@SCHEMA_24
def test_its_event_rule_names_the_buckets_owner(unpacked):
    expected = json.loads((unpacked / "expected.json").read_text())
    with event_receiver() as (url, events):
        store = Served(BINARY, unpacked / "data")
        (store.folder / "cluster.toml").write_text(f'[[webhook]]\nname = "jobs"\nurl = "{url}"\nallow_loopback = true\n')
        store.admin("apply", "cluster.toml", "--yes")
        assert url in store.admin("export")
        team = client_of(store, expected["team"]["key"])
        team.put_object(Bucket="moved", Key="later")
        event = wait("the event", lambda: events)[0]
        assert (event["configurationId"], event["bucket"]["ownerIdentity"]["principalId"]) == ("new", team.list_buckets()["Owner"]["ID"])
        assert store.stop() == 0


@SCHEMA_24
def test_its_share_links_last_as_long_as_its_database(unpacked, back_then):
    """They expire, so the store is opened at the time that it was made."""
    paths = json.loads((unpacked / "expected.json").read_text())["shares"]
    store = Served(BINARY, unpacked / "data", back_then)
    assert fetch(f"{store.s3_url}{paths['folder']}a")[2] == b"shared"
    listed = json.loads(store.send("GET", "/_share"))["shares"]
    assert {it["kind"]: (it["max_bytes"], it["used_bytes"], it["files"]) for it in listed} == {"folder": (0, 0, 0), "upload": (10, 4, 1)}
    file, checksum = f"{store.s3_url}{paths['upload']}?file={FILE_SECRET}", base64.b64encode(zlib.crc32(b"late").to_bytes(4)).decode()
    status, headers, _ = fetch(f"{file}&part=1", "PUT", b"late", {"x-amz-checksum-crc32": checksum})
    assert status == 200
    part = f"<Part><PartNumber>1</PartNumber><ETag>{headers['etag']}</ETag><ChecksumCRC32>{checksum}</ChecksumCRC32></Part>"
    assert fetch(file, "POST", f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>".encode(), {"Content-Type": "text/plain"})[0] == 200
    [key] = [it.text for it in ElementTree.fromstring(store.send("GET", "/shared?prefix=in%2F")).findall("{*}Contents/{*}Key")]
    assert store.send("GET", f"/shared/{key}") == b"late"
    assert store.stop() == 0

    lose_database(unpacked / "data")
    store = Served(BINARY, unpacked / "data", back_then)
    assert store.send("GET", f"/shared/{key}") == b"late"
    assert [fetch(store.s3_url + it)[0] for it in paths.values()] == [403, 403]
    assert store.stop() == 0


@pytest.mark.parametrize("unpacked", [RELEASED / "store-eacb2a94.tar.xz"], indirect=True, ids=["schema 25"])
@pytest.mark.parametrize("with_database", [True, False])
def test_it_serves_its_pin_and_sends_its_token(unpacked, back_then, with_database):
    """The pin expires, so the store is opened at the time that it was made. The cache's source no longer exists."""
    expected = json.loads((unpacked / "expected.json").read_text())
    if not with_database:
        lose_database(unpacked / "data")
    store = Served(BINARY, unpacked / "data", back_then)
    listed = ElementTree.fromstring(store.send("GET", "/cached?prefix=set%2F")).findall("{*}Contents")
    etags = {it.findtext("{*}Key"): it.findtext("{*}ETag") for it in listed}
    assert {key: [sha256(store.send("GET", f"/cached/{key}")), etag] for key, etag in etags.items()} == expected["cache"]

    with token_receiver() as (url, events):
        store.admin("webhook", "update", "thumbnails", "--url", url)
        store.send("PUT", "/watched/later", b"later", {"x-amz-meta-by": "ann"})
        authorization, event = wait("the event", lambda: events.get("later"))
        assert (authorization, event["Key"]) == (f"Bearer {expected['webhooks']['thumbnails']}", "watched/later")
        # Only a rule that was stored with its author's rights sends this.
        assert event["Records"][0]["s3"]["object"]["userMetadata"]["X-Amz-Meta-By"] == "ann"
        assert store.stop() == 0


@pytest.mark.parametrize("unpacked", FORKED, indirect=True, ids=["forked"])
@pytest.mark.parametrize("with_database", [True, False])
def test_a_store_that_was_served_by_halves_opens_whole(unpacked, with_database):
    expected = json.loads((unpacked / "expected.json").read_text())
    if not with_database:
        lose_database(unpacked / "data")
    for _ in range(2):
        store = Served(BINARY, unpacked / "data")
        compare(store, expected)
        assert store.stop() == 0
    verify(unpacked / "data")
