"""Live imports from MinIO, SeaweedFS and another Holdfast."""

import concurrent.futures
import io
import json
import os
import random
import time
import urllib.parse

import boto3
import pytest
import urllib3
from botocore.config import Config
from lab import ROOT, Serve, fetch, wait
from lab.advice import Advice
from minio_lab import key_of_user
from stores import (
    CUSTOMER_KEY,
    ODD_KEYS,
    code,
    contents,
    described,
    fill,
    finish,
    listing,
    new_bucket,
    only_minio,
    paused,
    put_public_policy,
    refused,
    settle,
    start,
    state,
    versions,
)

OBJECTS = int(os.environ.get("HOLDFAST_IMPORT_OBJECTS", "1100"))
both_stores = pytest.mark.parametrize("store", ["serve", "cluster"], indirect=True)


@pytest.mark.parametrize(("store", "other", "versioned"), [
    ("serve", "minio", True), ("cluster", "minio", False), ("cluster", "serve", True), ("serve", "aws", True)], indirect=["store", "other"])
def test_a_bucket_is_the_same_before_and_after_the_copy(store, other, proxy, name, versioned):
    new_bucket(other, name, versioned)
    fill(other, name)
    expected = versions(other, name), contents(other, name), sorted(listing(other, name)), other.read(name, "parts")

    def check():
        assert (versions(store, name, 2), contents(store, name), listing(store, name, 3), store.read(name, "parts")) == expected
        assert listing(store, name, 1, Prefix="dir", Delimiter="/") == ["dir.txt", "dir/", "dir0"]
        assert listing(store, name, Prefix="dir/", StartAfter="a") == ["dir/one", "dir/sub/two"]
        assert listing(store, name, Prefix="dir/", StartAfter="e") == []
        part = store.s3.get_object(Bucket=name, Key="parts", PartNumber=2)
        assert (part["PartsCount"], part["Body"].read()) == (2, expected[3][-1000:])
        assert store.s3.get_object(Bucket=name, Key="parts", Range="bytes=5-9")["Body"].read() == expected[3][5:10]
        for key in ["absent", "gone/deleted", "a//b", "dir", "dir//one", "dir/../doc", "/doc"]:
            assert code(store.s3.get_object, Bucket=name, Key=key) == "NoSuchKey", key

    with paused(store, "import"):
        start(store, proxy, name)
        check()
    store.admin(f"import status --watch {name}")
    check()
    finish(store, name)
    proxy.fault = lambda *_: 500
    check()


@pytest.mark.parametrize("versioned", [False, True])
def test_the_unsorted_listings_of_seaweedfs_lose_no_key(store, seaweed, name, versioned):
    new_bucket(seaweed, name, versioned)
    fill(seaweed, name)
    for key in [f"{stem}{number}" for stem in ["dir/", "doc-"] for number in range(22)]:
        seaweed.s3.put_object(Bucket=name, Key=key, Body=b"x", ContentType="text/plain")
    expected = [(key, described(seaweed, name, key)) for key in sorted(listing(seaweed, name))]

    def check():
        assert [(key, described(store, name, key)) for key in listing(store, name, 4)] == expected
        assert {code(store.s3.get_object, Bucket=name, Key=key) for key in ["dir", "dir/", "dir//one", "dir/../doc"]} == {"NoSuchKey"}

    if versioned:
        assert "--skip-setting versioning" in refused(store, f"import start {name} --from {seaweed.s3_url} KEY")
    with paused(store, "import"):
        start(store, seaweed, name, "--skip-setting versioning" * versioned)
        check()
    store.admin(f"import status --watch {name}")
    check()
    finish(store, name)
    check()


@both_stores
@pytest.mark.parametrize("versioned", [False, True])
def test_writes_before_the_copy_stay_on_top(store, other, name, versioned):
    new_bucket(other, name, versioned)
    keys = ["replaced", "folder/deleted", "swapped", "tagged", "copied", "undeleted", "rolled-back", "renamed"]
    old = {key: other.s3.put_object(Bucket=name, Key=key, Body=b"old") for key in keys}
    expected = {"replaced": b"new", "swapped": b"new", "created": b"new", "tagged": b"old", "copied": b"old", "copy": b"old",
                "undeleted": b"old", "rolled-back": b"old", "moved": b"old"}
    undone = [{"Key": key, "VersionId": call(Bucket=name, Key=key)["VersionId"]}
              for key, call in [("undeleted", other.s3.delete_object), ("rolled-back", other.s3.put_object)] if versioned]
    before, s3, tags = versions(other, name), store.s3, [{"Key": "k", "Value": "v"}]

    def check():
        assert {key: store.read(name, key) for key in listing(store, name, 2, Delimiter="/")} == expected
        assert s3.get_object_tagging(Bucket=name, Key="tagged")["TagSet"] == tags
        assert [it[2] for it in versions(store, name, 1)["replaced"]][1:] == [old["replaced"]["ETag"]] * versioned
        return versions(store, name)

    with paused(store, "import"):
        start(store, other, name)
        s3.put_object(Bucket=name, Key="replaced", Body=b"new")
        s3.delete_object(Bucket=name, Key="folder/deleted")
        for condition in [{"IfNoneMatch": "*"}, {"IfMatch": '"other"'}]:
            assert code(s3.put_object, Bucket=name, Key="swapped", **condition) == "PreconditionFailed"
        s3.put_object(Bucket=name, Key="swapped", Body=b"new", IfMatch=old["swapped"]["ETag"])
        s3.put_object(Bucket=name, Key="created", Body=b"new", IfNoneMatch="*")
        s3.put_object_tagging(Bucket=name, Key="tagged", Tagging={"TagSet": tags})
        s3.copy_object(Bucket=name, Key="copy", CopySource=f"{name}/copied")
        s3.rename_object(Bucket=name, Key="moved", RenameSource=f"/{name}/renamed")
        if undone:
            assert "Errors" not in s3.delete_objects(Bucket=name, Delete={"Objects": undone})
        during = check()
        assert "still copying" in refused(store, f"import finish {name}")
        assert "during its import" in refused(store, f"snapshot create {name} v1")
    finish(store, name)
    assert check() == during
    assert versions(other, name) == before


@pytest.mark.parametrize(("store", "versioned"), [("serve", False), ("cluster", True)], indirect=["store"])
def test_writes_to_the_source_are_found_and_fetched(store, other, name, versioned):
    new_bucket(other, name, versioned)
    ids = {key: other.s3.put_object(Bucket=name, Key=key, Body=b"old").get("VersionId", "null") for key in "abc"}
    start(store, other, name)
    store.admin(f"import status --watch {name}")
    assert "not verified" in refused(store, f"import finish {name}")
    store.admin(f"import verify {name}")
    for key in "aad":
        other.s3.put_object(Bucket=name, Key=key, Body=random.randbytes(3))
    other.s3.delete_object(Bucket=name, Key="b", VersionId=ids["b"])
    other.s3.put_object_tagging(Bucket=name, Key="c", Tagging={"TagSet": [{"Key": "k", "Value": "v"}]})
    assert "missing here" in refused(store, f"import finish {name}")
    assert "has deleted 1 version" in refused(store, f"import verify {name}")
    assert [it["key"] for it in state(store, name)["first_problems"]] == ["a", "b", "c", "d"]
    store.admin(f"import sync {name} --deep --delete")
    finish(store, name)
    assert (versions(store, name), contents(store, name)) == (versions(other, name), contents(other, name))


def test_the_manual_finds_the_objects_that_minio_does_not_list(minio, name):
    new_bucket(minio, name)
    for key in ["a", "a.txt", "a/b", "a/c/d", "ab", "e/f"]:
        minio.s3.put_object(Bucket=name, Key=key, Body=b"x")
    [command] = [it for it in (ROOT / "docs/migrate.md").read_text().splitlines() if it.startswith("find ")]
    assert listing(minio, name) == ["a", "a.txt", "ab", "e/f"]
    assert minio.shell(f"cd data/{name} && {command}").split() == ["a/b", "a/c/d"]


def test_a_key_that_was_written_on_both_sides_needs_a_decision(store, other, name):
    new_bucket(other, name, versioned=False)
    start(store, other, name)
    store.s3.put_object(Bucket=name, Key="a", Body=b"here")
    store.admin(f"import status --watch {name}")
    other.s3.put_object(Bucket=name, Key="a", Body=b"there")
    assert "both here and directly at the source" in refused(store, f"import sync {name}")
    assert store.read(name, "a") == b"here"
    store.s3.put_object(Bucket=name, Key="a", Body=b"again")
    assert "both here and directly at the source" in refused(store, f"import sync {name}")
    store.admin(f"import resolve {name} --key a --keep here")
    finish(store, name)


@both_stores
def test_settings_come_along_and_locks_and_lifecycle_wait(store, other, name):
    at, s3 = {"Bucket": name}, other.s3
    new_bucket(other, name, ObjectLockEnabledForBucket=True)
    s3.put_object(**at, Key="locked", Body=b"x", ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate="2099-01-01T00:00:00Z",
                  ObjectLockLegalHoldStatus="ON")
    s3.put_object(**at, Key="tmp/old", Body=b"public")
    s3.put_object(**at, Key="kms", Body=b"secret", ServerSideEncryption="aws:kms", SSEKMSKeyId="main")
    s3.put_object_lock_configuration(**at, ObjectLockConfiguration={
        "ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 1}}})
    rule = {"ID": "tmp", "Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 30}}
    s3.put_bucket_lifecycle_configuration(**at, LifecycleConfiguration={"Rules": [rule]})
    s3.put_bucket_tagging(**at, Tagging={"TagSet": [{"Key": "team", "Value": "films"}]})
    s3.put_bucket_encryption(**at, ServerSideEncryptionConfiguration={
        "Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]})
    put_public_policy(other, name, json.dumps({"Version": "2012-10-17", "Statement": [
        {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{name}/tmp/*"}]}))
    assert "public access" in start(store, other, name, "--skip-setting kms")
    for call, field in [("get_bucket_lifecycle_configuration", "Rules"), ("get_bucket_tagging", "TagSet"),
                        ("get_object_lock_configuration", "ObjectLockConfiguration")]:
        assert getattr(store.s3, call)(**at)[field] == getattr(s3, call)(**at)[field]
    assert [fetch(f"{store.s3_url}/{name}/{key}")[0] for key in ["tmp/old", "kms"]] == [200, 403]
    store.admin(f"import status --watch {name}")
    rule["Expiration"] = {"Date": "2020-01-01T00:00:00Z"}
    control = f"{name}-control"
    new_bucket(store, control)
    store.s3.put_object(Bucket=control, Key="tmp/old")
    for bucket in [name, control]:
        store.s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule]})
    wait("expiry in an ordinary bucket", lambda: not listing(store, control))
    assert "ObjectLockMode" not in store.s3.head_object(**at, Key="tmp/old")
    assert store.s3.head_object(**at, Key="locked")["ObjectLockMode"] == "GOVERNANCE"
    finish(store, name)
    head = store.s3.head_object(**at, Key="locked")
    assert (head["ObjectLockMode"], head["ObjectLockRetainUntilDate"].year, head["ObjectLockLegalHoldStatus"]) == ("COMPLIANCE", 2099, "ON")
    assert described(store, name, "kms") == described(other, name, "kms")
    assert store.s3.head_object(**at, Key="kms")["ServerSideEncryption"] == "AES256"
    wait("expiry after the import", lambda: listing(store, name) == ["kms", "locked"])


@pytest.mark.parametrize("other", ["cluster"], indirect=True)
def test_what_can_not_come_along_is_listed_and_holds_up_the_end(store, other, name):
    new_bucket(other, name, versioned=False)
    cors = [{"AllowedMethods": ["GET"], "AllowedOrigins": ["https://example.org"]}]
    other.s3.put_bucket_cors(Bucket=name, CORSConfiguration={"CORSRules": cors})
    other.s3.put_object(Bucket=name, Key="customer", Body=b"secret", **CUSTOMER_KEY)
    odd = ["/a//b", "c/../d", "e/", "tab\t\r\n"]
    for key in odd:
        other.s3.put_object(Bucket=name, Key=key, Body=key.encode())
    assert "SSE-C" in refused(store, f"import start {name} --from {other.s3_url} KEY --dry-run")
    assert code(store.s3.head_bucket, Bucket=name) == "404"
    start(store, other, name)
    assert "SSE-C" in refused(store, f"import status --watch {name}")
    wait("the finding", lambda: b'code="import-failing"' in fetch(f"{store.admin_url}/metrics")[2])
    assert "customer" in Advice(store, "import-failing").run_advised("import status")
    assert "customer" in refused(store, f"import verify {name}")
    assert "not verified" in refused(store, f"import finish {name}")
    store.s3.put_object(Bucket=name, Key="customer", Body=b"secret", **CUSTOMER_KEY)
    store.admin(f"import sync {name}")
    finish(store, name)
    assert [store.read(name, key).decode() for key in odd] == odd
    assert store.s3.get_bucket_cors(Bucket=name)["CORSRules"] == cors


@only_minio
def test_mistakes_are_refused_and_an_outage_is_never_a_missing_object(store, other, proxy, name):
    command = f"import start {name} --from {proxy.s3_url} KEY"
    assert "NoSuchBucket" in refused(store, command)
    assert code(store.s3.head_bucket, Bucket=name) == "404"
    assert "blocked" in refused(store, f"link add {name} --url {proxy.s3_url} --remote-access-key k --remote-secret-file remote-secret")
    for side in [store, other]:
        new_bucket(side, name, versioned=False)
        side.s3.put_object(Bucket=name, Key="a", Body=b"content")
    assert "already has objects" in refused(store, command)
    store.s3.delete_object(Bucket=name, Key="a")
    assert "is this store" in refused(store, f"import start {name} --from {store.s3_url} KEY")
    with paused(store, "import"):
        start(store, proxy, name)
        assert "started earlier" in start(store, proxy, name)
        assert code(store.s3.delete_bucket, Bucket=name) == "BucketNotEmpty"
        s3 = store.client("s3", retries={"total_max_attempts": 1})
        for status in [403, 404, 503]:
            proxy.fault = lambda *_, status=status: status
            assert {code(s3.get_object, Bucket=name, Key="a"), code(s3.list_objects_v2, Bucket=name),
                    code(s3.put_object, Bucket=name, Key="a", IfNoneMatch="*")} == {"ServiceUnavailable"}
        s3.put_object(Bucket=name, Key="b", Body=b"content")
    wait("the error", lambda: "503" in (state(store, name)["error"] or ""))
    assert "--yes" in refused(store, f"import stop {name}")
    proxy.heal()
    finish(store, name)
    assert listing(store, name) == ["a", "b"]


@pytest.mark.parametrize(("store", "versioned"), [("serve", True), ("cluster", False)], indirect=["store"])
def test_the_way_back(store, other, name, versioned):
    new_bucket(other, name, versioned)
    for key in ["replaced", "deleted", "untouched"]:
        other.s3.put_object(Bucket=name, Key=key, Body=b"old")
    with paused(store, "import"):
        start(store, other, name, "--mirror-back")
        fill(store, name)
        store.s3.put_object(Bucket=name, Key="replaced", Body=b"new")
        store.s3.delete_object(Bucket=name, Key="deleted")
        settle(store, name)
    finish(store, name)
    assert len(versions(store, name)["replaced"]) == 1 + versioned
    store.s3.delete_object(Bucket=name, Key="doc")
    store.admin(f"import revert {name}")
    here, there = ({key: described(side, name, key) for key in listing(side, name)} for side in [store, other])
    assert here == there and sorted(here) == sorted([*ODD_KEYS, "parts", "replaced", "untouched"])
    assert "no replication" in store.admin(f"link status {name}")


@only_minio
def test_nothing_is_lost_under_writes_faults_and_kills(store, other, proxy, name):
    seed = int(os.environ.get("HOLDFAST_SEED", "1"))
    print("seed", seed)
    dice, folders = random.Random(seed), OBJECTS // 50
    sizes = dice.choices([0, 100, 5000, 70_000, 1_200_000, 20_000_000], [50, 400, 500, 48, 2, 0.1], k=OBJECTS)
    model = {f"{number % folders}/{number}{dice.choice(ODD_KEYS)}": (number, size) for number, size in enumerate(sizes)}
    keys, connections = list(model), urllib3.PoolManager(maxsize=4)

    def body(key):
        return random.Random(model[key][0]).randbytes(model[key][1])

    def each(work):
        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            return list(pool.map(work, model))

    def anonymous(side, method, key, content=None):
        """Takes a fraction of boto3's CPU time."""
        response = connections.request(method, f"{side.s3_url}/{name}/{urllib.parse.quote(key)}", body=content)
        assert response.status == 200, (key, response.data)
        return response.data

    def upload(key):
        if model[key][1] < 8 << 20:
            anonymous(other, "PUT", key, body(key))
        else:
            other.s3.upload_fileobj(io.BytesIO(body(key)), name, key)

    new_bucket(other, name, versioned=False)
    other.s3.put_bucket_policy(Bucket=name, Policy=json.dumps({"Version": "2012-10-17", "Statement": [
        {"Effect": "Allow", "Principal": "*", "Action": ["s3:GetObject", "s3:PutObject"], "Resource": f"arn:aws:s3:::{name}/*"}]}))
    each(upload)
    start(store, proxy, name, "--limit 256KiB")
    proxy.fail_some(0.02, [500, 503, 429, "lost", "cut"])
    link, turn = state(store, name)["link"], 0
    while turn < 12 or state(store, name)["phase"] != "copied":
        turn += 1
        for key in dice.sample(keys, 5):
            if dice.random() < 0.5:
                model[key] = (dice.random(), 100)
                store.s3.put_object(Bucket=name, Key=key, Body=body(key))
            else:
                model.pop(key, None)
                store.s3.delete_object(Bucket=name, Key=key)
        prefix = f"{key.partition('/')[0]}/"
        assert listing(store, name, 20, Prefix=prefix) == sorted(it for it in model if it.startswith(prefix))
        if turn % 200 in [4, 8]:
            wait("the copy", lambda: state(store, name)["phase"] != "counting")
            (store if turn % 200 == 4 else other).restart()
        if turn == 10:
            faults = proxy.fault
            proxy.heal()
            store.admin(f"link update {link} --limit off")
            proxy.fault = faults
        if turn > 12:
            time.sleep(0.3)
    print(turn, "rounds of writes")
    assert listing(store, name) == sorted(model)
    proxy.heal()
    finish(store, name)
    assert listing(store, name) == sorted(model)
    assert all(each(lambda key: anonymous(store, "GET", key) == body(key)))


@only_minio
def test_an_application_keeps_its_key_and_its_presigning_code(other, name):
    def application(store):
        found = []
        for region, options in [("us-east-1", {}), ("minio", {"signature_version": "s3v4"})]:
            s3 = boto3.client("s3", region, endpoint_url=store.s3_url, aws_access_key_id=key[0], aws_secret_access_key=key[1],
                              config=Config(**options))
            form = s3.generate_presigned_post(name, "form")
            found += [fetch(s3.generate_presigned_url("get_object", {"Bucket": name, "Key": "a b+ü"}))[::2],
                      urllib3.request("PUT", s3.generate_presigned_url("put_object", {"Bucket": name, "Key": "put"}), body=b"x").status,
                      urllib3.request("POST", form["url"], fields=form["fields"] | {"file": ("f", b"x")}).status]
        return found

    key = key_of_user(name)
    other.add_user(name, json.dumps({"Version": "2012-10-17", "Statement": [
        {"Effect": "Allow", "Action": ["s3:GetObject", "s3:PutObject"], "Resource": [f"arn:aws:s3:::{name}/*"]}]}))
    new_bucket(other, name, versioned=False)
    other.s3.put_object(Bucket=name, Key="a b+ü", Body=b"old")
    with Serve("signature_v2 = true\nany_region = true") as store:
        store.admin(f"import iam {other.export()}")
        start(store, other, name)
        assert application(store) == application(other) == [(200, b"old"), 200, 204] * 2
