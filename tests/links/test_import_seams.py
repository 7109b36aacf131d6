"""Imports from a source that is still written to, hides keys, or reads policies in its own way."""

import json
import re
import ssl
import threading
import time

import boto3
import pytest
from lab import ROOT, ROOT_KEY, Serve, fetch, wait
from minio_lab import key_of_user
from stores import (
    TAGS,
    Proxy,
    code,
    differing,
    finish,
    listing,
    new_bucket,
    only_minio,
    paused,
    refused,
    route,
    settle,
    start,
    state,
    versions,
    with_key,
)

EXPIRE_ALL = {"Rules": [{"ID": "all", "Status": "Enabled", "Filter": {}, "Expiration": {"Date": "2020-01-01T00:00:00Z"}}]}


def copied(store, other, name, keys, options=""):
    """Returns the ETag that the keys share."""
    for key in keys:
        etag = other.s3.put_object(Bucket=name, Key=key, Body=b"old")["ETag"]
    start(store, other, name, options)
    store.admin(f"import sync {name}")
    return etag


def test_a_write_that_depends_on_a_stale_copy_sees_the_source(store, other, name):
    new_bucket(other, name, versioned=False)
    etag = copied(store, other, name, "abc", "--mirror-back")
    for key in "abc":
        other.s3.put_object(Bucket=name, Key=key, Body=b"new")
    store.s3.put_object_tagging(Bucket=name, Key="a", Tagging=TAGS)
    assert code(store.s3.put_object, Bucket=name, Key="b", IfMatch=etag) == "PreconditionFailed"
    store.s3.rename_object(Bucket=name, Key="d", RenameSource=f"/{name}/c")
    settle(store, name)
    assert {side.read(name, key) for side in [store, other] for key in "abd"} == {b"new"}
    store.admin(f"import sync {name}")
    finish(store, name)


@pytest.mark.parametrize("store", ["serve", "cluster"], indirect=True)
def test_only_an_update_that_succeeds_overrides_the_source(store, other, name):
    def retain(side, key, year):
        return code(side.s3.put_object_retention, Bucket=name, Key=key, Retention={"Mode": "GOVERNANCE", "RetainUntilDate": f"{year}-01-01T00:00:00Z"})

    new_bucket(other, name, ObjectLockEnabledForBucket=True)
    copied(store, other, name, "ab")
    assert [retain(other, "a", 2090), retain(store, "a", 2080), retain(other, "a", 2095), retain(store, "b", 2085)] == [None, "AccessDenied", None, None]
    store.admin(f"import sync {name} --deep")
    finish(store, name)
    assert [store.s3.head_object(Bucket=name, Key=key)["ObjectLockRetainUntilDate"].year for key in "ab"] == [2095, 2085]


def test_new_tags_do_not_hide_a_later_legal_hold_at_the_source(store, other, name):
    new_bucket(other, name, ObjectLockEnabledForBucket=True)
    copied(store, other, name, "a")
    other.s3.put_object_legal_hold(Bucket=name, Key="a", LegalHold={"Status": "ON"})
    store.s3.put_object_tagging(Bucket=name, Key="a", Tagging=TAGS)
    finish(store, name)
    assert store.s3.head_object(Bucket=name, Key="a")["ObjectLockLegalHoldStatus"] == "ON"


@pytest.mark.parametrize(("store", "versioned"), [("serve", False), ("cluster", True)], indirect=["store"])
def test_a_direct_write_over_a_mirrored_one_is_reported(store, other, name, versioned):
    def write_here():
        store.s3.put_object(Bucket=name, Key="a", Body=b"here")
        store.s3.delete_object(Bucket=name, Key="b")
        settle(store, name)

    new_bucket(other, name, versioned)
    copied(store, other, name, "ab", "--mirror-back")
    write_here()
    for key in "ab":
        other.s3.put_object(Bucket=name, Key=key, Body=b"there")
    assert "directly at the source" in refused(store, f"import verify {name}")
    assert differing(store, name) == ["a", "b"]
    store.admin(f"import resolve {name} --all --keep here")
    write_here()
    store.admin(f"import sync {name}")
    finish(store, name)


@pytest.mark.parametrize("store", ["serve", "cluster"], indirect=True)
def test_the_mirror_leaves_a_later_direct_write_alone(store, other, name):
    new_bucket(other, name, versioned=False)
    copied(store, other, name, "abcd", "--mirror-back")
    for key in "cd":
        store.s3.put_object(Bucket=name, Key=key, Body=b"here")
    settle(store, name)
    with paused(store, "links"):
        store.s3.put_object(Bucket=name, Key="a", Body=b"here")
        store.s3.delete_object(Bucket=name, Key="b")
        for key in "abc":
            other.s3.put_object(Bucket=name, Key=key, Body=b"there")
        store.s3.put_object_tagging(Bucket=name, Key="c", Tagging=TAGS)
        other.s3.delete_object(Bucket=name, Key="d")
    wait("the conflicts", lambda: route(store, name)["failed"] == 3)
    assert "directly at the source" in refused(store, f"import verify {name}")
    assert {key: other.read(name, key) for key in differing(store, name)} == dict.fromkeys("abc", b"there")
    store.s3.put_object(Bucket=name, Key="a", Body=b"decided")
    for key in "bc":
        store.s3.delete_object(Bucket=name, Key=key)
    assert differing(store, name) == ["a", "b", "c"]
    store.admin(f"link resolve {name} --all --keep here")
    store.admin(f"link compare {name}")
    settle(store, name)
    store.admin(f"import revert {name}")
    assert {key: other.read(name, key) for key in listing(other, name)} == {"a": b"decided", "d": b"here"}


def test_new_tags_do_not_mirror_old_bytes_when_versions_are_skipped(store, other, name):
    new_bucket(other, name)
    copied(store, other, name, "a", "--mirror-back --skip-setting versioning")
    with paused(store, "links"):
        store.s3.put_object_tagging(Bucket=name, Key="a", Tagging=TAGS)
        other.s3.put_object(Bucket=name, Key="a", Body=b"there")
        store.s3.delete_object_tagging(Bucket=name, Key="a")
    wait("the mirror", lambda: (it := route(store, name))["failed"] or not it["pending"])
    assert other.read(name, "a") == b"there"
    assert "directly at the source" in refused(store, f"import verify {name}")
    store.admin(f"import stop {name} --yes")


def test_the_mirror_does_not_take_its_own_write_for_a_direct_one(store, other, proxy, name):
    def overwrite_during_the_first_put(method, _):
        if method != "PUT":
            return None
        proxy.heal()
        store.s3.put_object(Bucket=name, Key="a", Body=b"second")
        time.sleep(1.1)
        return "lost"

    new_bucket(other, name, versioned=False)
    start(store, proxy, name, "--mirror-back")
    proxy.fault = overwrite_during_the_first_put
    store.s3.put_object(Bucket=name, Key="a", Body=b"first")
    store.admin(f"import revert {name}")
    assert other.read(name, "a") == b"second"


def test_the_mirror_can_roll_back_and_empty_the_source(store, other, name):
    new_bucket(other, name, versioned=False)
    for status in ["Enabled", "Suspended"]:
        newest = other.s3.put_object(Bucket=name, Key="a", Body=f"before {status}".encode())
        other.s3.put_bucket_versioning(Bucket=name, VersioningConfiguration={"Status": status})
    start(store, other, name, "--mirror-back")
    store.admin(f"import sync {name}")
    store.s3.delete_object(Bucket=name, Key="a", VersionId=newest["VersionId"])
    settle(store, name)
    assert other.read(name, "a") == b"before Enabled"
    new_bucket(other, scratch := f"{name}-scratch", versioned=False)
    copied(store, other, scratch, "a", "--mirror-back")
    store.s3.delete_object(Bucket=scratch, Key="a")
    wait("the delete", lambda: not listing(other, scratch))
    finish(store, f"{name} {scratch}")


def test_an_import_and_its_mirror_work_over_tls(store, other, name):
    store.shell("openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out ca.pem -subj /CN=source "
                "-addext subjectAltName=IP:127.0.0.1")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(store.folder / "ca.pem", store.folder / "key.pem")
    new_bucket(other, name)
    other.s3.put_object(Bucket=name, Key="a", Body=b"x")
    with Proxy(other, tls) as source:
        assert "--remote-ca-file" in refused(store, f"import start {name} --from {source.s3_url} KEY")
        start(store, source, name, "--remote-ca-file ca.pem --mirror-back")
        store.s3.put_object(Bucket=name, Key="b", Body=b"x")
        finish(store, name)
        store.admin(f"import revert {name}")
    assert store.read(name, "a") == other.read(name, "b") == b"x"


def test_an_address_that_comes_to_lead_to_this_store_counts_as_an_outage(store, other, proxy, name):
    new_bucket(other, name)
    other.s3.put_object(Bucket=name, Key="a", Body=b"old")
    with paused(store, "import"):
        start(store, proxy, name, "--mirror-back")
        proxy.target, proxy.forwarded = store.s3_url.removeprefix("http://"), []
        assert code(store.client("s3", retries={"total_max_attempts": 1}).get_object, Bucket=name, Key="a") == "ServiceUnavailable"
        assert proxy.forwarded.count(("HEAD", f"/{name}/a")) == 1
        store.s3.put_object(Bucket=name, Key="b", Body=b"new")
    wait("the import's error", lambda: "is this store" in (state(store, name)["error"] or ""))
    wait("the mirror's error", lambda: "this bucket itself" in (route(store, name)["error"] or ""))
    with_key(store, f"link update {state(store, name)['link']} --url {other.s3_url} KEY")
    finish(store, name)
    settle(store, name)
    assert listing(store, name) == listing(other, name) == ["a", "b"]


@only_minio
def test_an_object_with_the_name_of_a_folder_loses_no_other(store, other, name):
    new_bucket(other, name, versioned=False)
    copied(store, other, name, ["here/1", "there/1"], "--mirror-back")
    store.s3.put_object(Bucket=name, Key="here", Body=b"x")
    other.s3.put_object(Bucket=name, Key="there", Body=b"x", Tagging="aws:reserved=1")
    wait("the refusal", lambda: route(store, name)["failed"])
    assert listing(other, name) == ["here/1", "there"]
    store.admin(f"import sync {name} --delete")
    finish(store, name)
    assert listing(store, name) == ["here", "here/1", "there", "there/1"]
    store.s3.put_object(Bucket=name, Key="folder/1")
    wait("the folder", lambda: "folder/1" in listing(other, name))
    store.s3.put_object(Bucket=name, Key="folder")
    wait("the refusal after the import", lambda: route(store, name)["failed"] == 2)
    assert "has not taken all writes" in refused(store, f"import revert {name}")
    assert "hide the other store's folder" in store.admin(f"import stop {name} 2>&1")


@only_minio
def test_a_bucket_policy_keeps_the_meaning_that_it_has_in_minio(store, other, name):
    new_bucket(other, name)
    paths = [f"{key}?versionId={other.s3.put_object(Bucket=name, Key=key)['VersionId']}" for key in ["open", "secret"]]
    other.s3.put_bucket_policy(Bucket=name, Policy=json.dumps({"Version": "2012-10-17", "Statement": [
        {"Effect": effect, "Principal": "*", "Action": actions, "Resource": f"arn:aws:s3:::{name}/{keys}"}
        for effect, actions, keys in [("Allow", "s3:GetObject", "*"), ("Allow", "s3:*", "s*"),
                                      ("Deny", ["s3:GetObject", "s3:DeleteObject"], "secret")]]}))
    start(store, other, name)
    for side in [other, store]:
        assert [fetch(f"{side.s3_url}/{name}/{path}", method)[0] for method in ["GET", "DELETE"] for path in paths] == [200, 403, 403, 403]
    finish(store, name)


@only_minio
def test_a_key_that_can_not_see_locks_is_refused(store, other, name):
    new_bucket(other, name, ObjectLockEnabledForBucket=True)
    other.add_user(name, json.dumps({"Version": "2012-10-17", "Statement": [
        {"Effect": effect, "Action": action, "Resource": "arn:aws:s3:::*"} for effect, action in [("Allow", "s3:*"), ("Deny", "s3:GetObjectRetention")]]}))
    (store.folder / name).write_text(key_of_user(name)[1])
    key = f"--allow-loopback --remote-access-key {name} --remote-secret-file {name}"
    assert "would lose their locks" in refused(store, f"import start {name} --from {other.s3_url} {key} --dry-run")


def test_all_buckets_move_as_the_manual_says_and_a_new_one_is_noticed():
    with Serve() as store, Serve() as source:
        new_bucket(source, "first")
        for options in ["--dry-run", "--mirror-back"]:
            start(store, source, "--all", options)
        new_bucket(source, "second")
        source.s3.put_object(Bucket="second", Key="a", Body=b"late")
        assert "have no import: second" in store.admin("import sync --all --delete 2>&1")
        finish(store, "first")
        start(store, source, "--all", "--mirror-back")
        for step in ["sync", "verify", "finish", "stop"]:
            assert "warning" not in store.admin(f"import {step} --all 2>&1")
        assert store.read("second", "a") == b"late"


@only_minio
def test_a_mirrored_write_does_not_wait_for_the_copy(store, other, proxy, name):
    new_bucket(other, name, versioned=False)
    for number in range(60):
        other.s3.put_object(Bucket=name, Key=f"old{number}", Body=b"x")
    reads_before, is_mirrored = [], threading.Event()

    def slow_until_mirrored(method, path):
        if method == "PUT":
            is_mirrored.set()
        elif method == "GET" and path.startswith(f"/{name}/old") and not is_mirrored.wait(1):
            reads_before.append(path)

    with paused(store, "import"):
        start(store, proxy, name, "--mirror-back --parallel 1")
        proxy.fault = slow_until_mirrored
    wait("the copy", lambda: reads_before)
    store.s3.put_object(Bucket=name, Key="new")
    settle(store, name)
    assert len(reads_before) < 55
    finish(store, name)


def test_a_group_that_is_older_than_the_import_deletes_a_key_that_has_not_arrived(store, other, name):
    manual = {}
    exec(re.search(r"```python\n(.*?)```", (ROOT / "docs/groups.md").read_text(), re.DOTALL)[1], manual)  # noqa: S102
    for side in [store, other]:
        new_bucket(side, name, versioned=False)
    for key in "ab":
        other.s3.put_object(Bucket=name, Key=key)
    with paused(store, "import"), manual["group"](boto3.Session(*ROOT_KEY, region_name="us-east-1"), store.s3_url, name) as group:
        group.delete_object(Bucket=name, Key="a")
        start(store, other, name, "--mirror-back")
    finish(store, name)
    settle(store, name)
    assert listing(store, name) == listing(other, name) == ["b"]


@pytest.mark.parametrize("versioned", [False, True])
@only_minio
def test_listings_are_complete_where_minio_cuts_its_pages_short(store, other, name, versioned):
    new_bucket(other, name, versioned)
    folders = {"a/images-old": 30, "a/images/raw": 50, "a/videos": 5}
    keys = [f"{folder}/{number:02}" for folder, count in folders.items() for number in range(count)]
    for key in keys:
        other.s3.put_object(Bucket=name, Key=key)
    assert not other.s3.list_objects_v2(Bucket=name, StartAfter=keys[35], MaxKeys=10)["IsTruncated"], "MinIO no longer has this fault"
    with paused(store, "import"):
        start(store, other, name)
        assert listing(store, name, 20) == listing(store, name, 20, Prefix="a/") == keys
        assert versions(store, name, 20) == versions(other, name)


@only_minio
def test_settings_of_an_earlier_import_stop_the_start(store, other, name):
    for side in [store, other]:
        new_bucket(side, name, versioned=False)
    store.s3.put_bucket_lifecycle_configuration(Bucket=name, LifecycleConfiguration=EXPIRE_ALL)
    store.s3.delete_public_access_block(Bucket=name)
    store.s3.put_bucket_policy(Bucket=name, Policy=json.dumps({"Version": "2012-10-17", "Statement": [
        {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{name}/*"}]}))
    for options in ["--dry-run", ""]:
        output = refused(store, f"import start {name} --from {other.s3_url} KEY {options}")
        assert "has the setting lifecycle" in output and "has the setting policy" in output
    store.s3.delete_bucket_lifecycle(Bucket=name)
    assert "CORS rule" in start(store, other, name, "--skip-setting policy")


@pytest.mark.parametrize("versioned", [False, True])
def test_an_expiry_is_mirrored_unless_the_source_has_another_object(store, other, name, versioned):
    new_bucket(other, name, versioned)
    copied(store, other, name, ["overwritten", "untouched"], "--mirror-back")
    finish(store, name)
    other.s3.put_object(Bucket=name, Key="overwritten", Body=b"newer")
    store.s3.put_bucket_lifecycle_configuration(Bucket=name, LifecycleConfiguration=EXPIRE_ALL)
    wait("the expiry", lambda: not listing(store, name))
    wait("the mirror", lambda: (it := route(store, name))["pending"] == it["failed"])
    assert listing(other, name) == ["overwritten"] and route(store, name)["failed"] == 1
    store.s3.delete_bucket_lifecycle(Bucket=name)
    store.s3.put_object(Bucket=name, Key="overwritten", Body=b"decided")
    assert differing(store, name) == ["overwritten"]
    store.admin(f"import resolve {name} --all --keep here")
    settle(store, name)
    assert other.read(name, "overwritten") == b"decided"


def test_a_move_takes_the_last_write_to_the_source(store, other, name):
    new_bucket(other, name, versioned=False)
    copied(store, other, name, ["a", "b", "c"])
    for key in "abc":
        other.s3.put_object(Bucket=name, Key=key, Body=b"newer")
    for source in ["a", "b?versionId=null"]:
        store.s3.copy_object(Bucket=name, Key="copy", CopySource=f"{name}/{source}")
        assert store.read(name, "copy") == b"newer"
    part = {"Bucket": name, "Key": "parts", "PartNumber": 1, "CopySource": f"{name}/c", "CopySourceRange": "bytes=0-4"}
    part["UploadId"] = store.s3.create_multipart_upload(Bucket=name, Key="parts")["UploadId"]
    assert store.s3.head_object(Bucket=name, Key="c")["ContentLength"] == 5
    assert store.s3.upload_part_copy(**part)["CopyPartResult"]["ETag"] == other.s3.head_object(Bucket=name, Key="c")["ETag"]


@only_minio
def test_a_header_in_latin_1_is_imported(store, other, name):
    new_bucket(other, name, versioned=False)
    url = other.client("s3", signature_version="s3v4").generate_presigned_url("put_object", {"Bucket": name, "Key": "a"})
    disposition = 'attachment; filename="Müller.pdf"'
    assert fetch(url, "PUT", b"x", {"Content-Disposition": disposition.encode("latin-1")})[0] == 200
    start(store, other, name)
    finish(store, name)
    assert store.s3.head_object(Bucket=name, Key="a")["ContentDisposition"].encode("latin-1").decode() == disposition


@only_minio
def test_progress_is_shown_during_a_large_object(store, other, name):
    new_bucket(other, name, versioned=False)
    other.s3.put_object(Bucket=name, Key="large", Body=bytes(16 << 20))
    start(store, other, name, f"--link {name} --limit 256KiB")
    shown = wait("an estimate", lambda: (it := state(store, name))["left_seconds"] and it)
    assert shown["versions_done"] == 0 < shown["bytes_done"] < shown["bytes_total"]
    store.admin(f"import stop {name} --yes")
