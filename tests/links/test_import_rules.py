"""An import replaces only what it has seen, and reports a difference until it is repaired or decided."""

import json
import sqlite3

import pytest
import urllib3
from lab import Serve, fetch, wait
from stores import (
    TAGS,
    EncryptingMinio,
    code,
    differing,
    finish,
    listing,
    new_bucket,
    only_minio,
    put_parts,
    put_public_policy,
    refused,
    settle,
    start,
    state,
    versions,
)

both_kinds = pytest.mark.parametrize(("store", "versioned"), [("serve", False), ("cluster", True)], indirect=["store"])


@pytest.fixture(scope="module")
def second():
    """A MinIO that tests may roll back."""
    with EncryptingMinio() as store:
        yield store


def put(side, name, keys, body=b"1", **options):
    for key in keys:
        side.s3.put_object(Bucket=name, Key=key, Body=body, **options)


def copy(store, source, name, options=""):
    notes = start(store, source, name, options)
    store.admin(f"import status --watch {name}")
    return notes


def problems(store, name, step):
    refused(store, f"import {step} {name}")
    return [it["key"] for it in state(store, name)["first_problems"]]


def objects(side, name):
    return {key: side.read(name, key) for key in listing(side, name)}


def public(name, *more):
    return json.dumps({"Version": "2012-10-17", "Statement": [
        {"Effect": "Allow", "Principal": "*", "Action": ["s3:GetObject", "s3:GetObjectTagging"], "Resource": f"arn:aws:s3:::{name}/*"}, *more]})


def expire(side, name, prefix):
    rule = {"ID": "r", "Status": "Enabled", "Filter": {"Prefix": prefix}, "Expiration": {"Date": "2020-01-01T00:00:00Z"}}
    side.s3.put_bucket_lifecycle_configuration(Bucket=name, LifecycleConfiguration={"Rules": [rule]})


@both_kinds
def test_a_read_sees_the_last_write_to_the_source(store, other, proxy, name, versioned):
    new_bucket(other, name, versioned)
    put(other, name, ["gone", "index", "still"])
    copy(store, proxy, name, "--mirror-back")
    put(other, name, ["index"], b"1,2")
    if versioned:
        other.s3.delete_object(Bucket=name, Key="gone")
        assert code(store.s3.get_object, Bucket=name, Key="gone") == "NoSuchKey"
    sizes = [{it["Key"]: it["Size"] for it in side.s3.list_objects_v2(Bucket=name)["Contents"]} for side in [store, other]]
    assert sizes[0] == sizes[1] and versions(store, name) == versions(other, name)
    put(store, name, ["index"], store.read(name, "index") + b",3")
    settle(store, name)
    once = store.client("s3", retries={"total_max_attempts": 1})
    for option, expected in [("", "ServiceUnavailable"), ("--switched", None)]:
        store.admin(f"import sync {name} {option}")
        proxy.fault = lambda _, path: 403 if "/still" in path else None
        assert code(once.get_object, Bucket=name, Key="still") == expected
        proxy.heal()
    finish(store, name)
    assert store.read(name, "index") == other.read(name, "index") == b"1,2,3"


@both_kinds
def test_a_write_over_an_unseen_object_is_a_conflict(store, other, name, versioned):
    new_bucket(other, name, versioned)
    start(store, other, name)
    keys = ["both", "deleted", "here", "there"]
    put(other, name, [*keys, "seen"])
    store.admin(f"import sync {name} --switched")
    put(other, name, keys, b"theirs")
    put(store, name, [*keys, "seen"], b"ours")
    store.s3.delete_object(Bucket=name, Key="deleted")
    assert problems(store, name, "sync") == problems(store, name, "verify --quick") == keys
    for key in keys:
        store.admin(f"link resolve {name} --key {key} --keep {key.replace('deleted', 'there')}")
    finish(store, name)
    assert objects(store, name) == {"both": b"ours", "deleted": b"theirs", "here": b"ours", "seen": b"ours", "there": b"theirs"}


@pytest.mark.parametrize(("store", "options"), [("serve", "--mirror-back"), ("cluster", "")], indirect=["store"])
def test_a_late_legal_hold_arrives(store, other, name, options):
    new_bucket(other, name, ObjectLockEnabledForBucket=True)
    keys = ["deleted", "overwritten", "untouched", *["tagged"] * (not options)]
    at = {key: {"Bucket": name, "Key": key, "VersionId": other.s3.put_object(Bucket=name, Key=key)["VersionId"]} for key in [*keys, "free"]}
    copy(store, other, name, options)
    put(store, name, ["overwritten"])
    if options:
        settle(store, name)
    else:
        store.s3.put_object_tagging(**at["tagged"], Tagging=TAGS)
    store.admin(f"import verify {name}")
    for key in keys:
        other.s3.put_object_legal_hold(**at[key], LegalHold={"Status": "ON"})
    assert [code(store.s3.delete_object, **at[key]) for key in ["deleted", "free"]] == ["AccessDenied", None]
    assert problems(store, name, "finish") == sorted(keys[1:])
    store.admin(f"import sync {name}")
    finish(store, name)
    assert {store.s3.head_object(**at[key])["ObjectLockLegalHoldStatus"] for key in keys} == {"ON"}
    assert options or store.s3.get_object_tagging(**at["tagged"])["TagSet"] == TAGS["TagSet"]


def test_an_old_version_of_a_mirrored_key_that_only_the_source_has_is_reported(store, other, name):
    new_bucket(other, name)
    copy(store, other, name, "--mirror-back")
    sent = store.s3.put_object(Bucket=name, Key="sent", Body=b"first")["VersionId"]
    settle(store, name)
    put(store, name, ["direct", "sent"])
    store.s3.delete_object(Bucket=name, Key="sent", VersionId=sent)
    settle(store, name)
    put(other, name, ["direct"], b"only there")
    for side in [other, store]:
        side.s3.delete_object(Bucket=name, Key="direct")
    assert problems(store, name, "verify") == ["direct"]
    store.admin(f"import resolve {name} --key direct --keep both")
    finish(store, name)


def test_a_rename_keeps_late_tags(store, other, name):
    new_bucket(other, name, versioned=False)
    put(other, name, "a")
    copy(store, other, name)
    other.s3.put_object_tagging(Bucket=name, Key="a", Tagging=TAGS)
    store.s3.rename_object(Bucket=name, Key="b", RenameSource=f"/{name}/a")
    assert store.s3.get_object_tagging(Bucket=name, Key="b")["TagSet"] == TAGS["TagSet"]


@pytest.mark.parametrize(("store", "keep"), [("serve", "here"), ("cluster", "there")], indirect=["store"])
def test_tags_that_return_or_vanish_at_the_source_need_a_choice(store, other, name, keep):
    def retag(key, value):
        other.s3.put_object_tagging(Bucket=name, Key=key, Tagging={"TagSet": [{"Key": "k", "Value": value}]})

    new_bucket(other, name)
    put(other, name, "abc", Tagging="k=1")
    copy(store, other, name)
    for key in "abc":
        retag(key, "2")
    store.admin(f"import sync {name} --deep")
    retag("a", "1")
    other.s3.delete_object_tagging(Bucket=name, Key="b")
    retag("c", "3")
    assert problems(store, name, "sync --deep") == ["a", "b"]
    store.admin(f"link resolve {name} --all --keep {keep}")
    finish(store, name)
    values = [tag["Value"] for key in "abc" for tag in store.s3.get_object_tagging(Bucket=name, Key=key)["TagSet"]]
    assert values == {"here": ["2", "2", "3"], "there": ["1", "3"]}[keep]


def test_settings_follow_the_source(store, other, name):
    new_bucket(other, name, versioned=False)
    expire(other, name, "logs/")
    put_public_policy(other, name, public(name))
    put(other, name, "a")
    copy(store, other, name, "--mirror-back")
    store.admin(f"import verify {name}")
    assert fetch(f"{store.s3_url}/{name}/a")[0] == 200 and code(store.s3.get_bucket_lifecycle_configuration, Bucket=name) is None
    other.s3.delete_bucket_lifecycle(Bucket=name)
    other.s3.delete_bucket_policy(Bucket=name)
    put(store, name, ["logs/1"])
    store.s3.put_bucket_tagging(Bucket=name, Tagging=TAGS)
    store.admin(f"import finish {name}")
    assert code(store.s3.get_bucket_lifecycle_configuration, Bucket=name) == "NoSuchLifecycleConfiguration"
    assert fetch(f"{store.s3_url}/{name}/a")[0] == 403
    assert store.s3.get_bucket_tagging(Bucket=name)["TagSet"] == TAGS["TagSet"]
    settle(store, name)
    assert listing(store, name) == listing(other, name) == ["a", "logs/1"]


@pytest.mark.parametrize(("store", "keep"), [("serve", "here"), ("cluster", "there")], indirect=["store"])
@only_minio
def test_settings_and_tags_that_changed_on_both_sides_need_a_choice(store, other, name, keep):
    new_bucket(other, name)
    put(other, name, "a")
    copy(store, other, name)
    for side, text in [(store, "here"), (other, "there")]:
        expire(side, name, text)
        side.s3.put_object_tagging(Bucket=name, Key="a", Tagging={"TagSet": [{"Key": "k", "Value": text}]})
    other.s3.put_bucket_policy(Bucket=name, Policy=public(name))
    assert problems(store, name, "verify") == ["a", "setting lifecycle", "setting policy"]
    store.admin(f"link resolve {name} --all --keep {keep}")
    finish(store, name)
    assert store.s3.get_bucket_lifecycle_configuration(Bucket=name)["Rules"][0]["Filter"]["Prefix"] == keep
    assert store.s3.get_object_tagging(Bucket=name, Key="a")["TagSet"][0]["Value"] == keep
    assert fetch(f"{store.s3_url}/{name}/a")[0] == {"here": 403, "there": 200}[keep]


@pytest.mark.parametrize(("store", "versioned", "keep"), [("serve", False, "here"), ("serve", False, "there"), ("cluster", True, "here")], indirect=["store"])
def test_a_source_that_went_back_in_time_takes_nothing_away(store, second, name, versioned, keep):
    new_bucket(second, name, versioned)
    put(second, name, ["changed", "old"])
    second.shell(f"cp -a data/{name} {name}")
    put(second, name, ["changed", "new"], b"2")
    expire(second, name, "x")
    copy(store, second, name)
    second.s3.delete_bucket_lifecycle(Bucket=name)
    store.admin(f"import sync {name}")
    second.shell(f"rm -r data/{name}/* && cp -a {name}/* data/{name}")
    expire(second, name, "x")
    put(second, name, ["later"])
    ours = {"changed": b"2", "later": b"1", "new": b"2", "old": b"1"}
    for _ in range(2):
        assert problems(store, name, "sync --delete") == ["changed", "new", "setting lifecycle"]
        assert objects(store, name) == ours
    store.admin(f"link resolve {name} --all --keep {keep}")
    finish(store, name)
    assert objects(store, name) == (ours if keep == "here" else objects(second, name))


@pytest.mark.parametrize("versioned", [False, True])
def test_the_way_back_restores_what_the_source_has_lost(store, second, name, versioned):
    new_bucket(second, name, versioned)
    put(second, name, ["changed", "old"])
    second.shell(f"cp -a data/{name} {name}")
    put(second, name, ["changed", "new"], b"2")
    copy(store, second, name, "--mirror-back")
    second.shell(f"rm -r data/{name}/* && cp -a {name}/* data/{name}")
    assert "only copy" in refused(store, f"import revert {name}")
    assert "differs" in store.admin(f"link status {name}")
    store.admin(f"link resolve {name} --all --keep here")
    wait("the choices", lambda: state(store, name)["phase"] == "copied")
    assert differing(store, name) == ["changed", "new"]
    store.admin(f"link resolve {name} --all --keep here")
    settle(store, name)
    store.admin(f"import revert {name}")
    assert objects(second, name) == {"changed": b"2", "new": b"2", "old": b"1"}


def test_an_accepted_version_holds_up_nothing(store, other, proxy, name):
    new_bucket(other, name)
    ids = [other.s3.put_object(Bucket=name, Key=key)["VersionId"] for key in ["middle"] * 3 + ["top"] * 2]
    proxy.fault = lambda _, path: 403 if ids[1] in path or ids[4] in path else None
    start(store, proxy, name, "--mirror-back")
    assert problems(store, name, "status --watch") == ["middle", "top"]
    store.admin(f"link resolve {name} --all --keep both")
    store.admin(f"import status --watch {name}")
    put(store, name, ["middle"], b"new")
    settle(store, name)
    finish(store, name)
    assert objects(store, name) == {"middle": other.read(name, "middle")} == {"middle": b"new"}
    assert [it[0] for it in versions(store, name)["middle"][1:]] == [ids[2], ids[0]]


@only_minio
def test_the_delete_marker_of_an_unlisted_key_arrives(store, other, name):
    new_bucket(other, name)
    put(other, name, ["a", "a/b"])
    copy(store, other, name)
    assert store.read(name, "a/b") == b"1"
    store.admin(f"import sync {name}")
    other.s3.delete_object(Bucket=name, Key="a/b")
    assert code(store.s3.get_object, Bucket=name, Key="a/b") == "NoSuchKey"
    store.admin(f"import sync {name} --switched --delete")
    finish(store, name)
    assert listing(store, name) == ["a"] and len(versions(store, name)["a/b"]) == 2


@only_minio
def test_an_import_of_an_older_release_continues(other, name):
    new_bucket(other, name, versioned=False)
    put(other, name, ["gone"])
    expire(other, name, "logs/")
    put(other, name, ["kept"])
    with Serve() as store:
        copy(store, other, name)
        store.stop()
        database = sqlite3.connect(store.folder / "data/metadata/holdfast.db")
        database.executescript("DELETE FROM import_settings; UPDATE imports SET job = json_remove(job, '$.source')")
        database.close()
        store.restart()
        other.s3.delete_object(Bucket=name, Key="gone")
        other.s3.delete_bucket_lifecycle(Bucket=name)
        assert problems(store, name, "sync --switched --delete") == ["setting lifecycle"]
        store.admin(f"link resolve {name} --all --keep there")
        for step in ["sync --switched", "verify"]:
            store.admin(f"import {step} {name}")
        assert "MinIO does not list" in store.admin(f"import finish {name} 2>&1")
        assert listing(store, name) == ["kept"]


@only_minio
def test_another_store_at_the_address_replaces_nothing(store, other, second, proxy, name):
    for side, body in [(other, b"ours"), (second, b"foreign")]:
        new_bucket(side, name, versioned=False)
        put(side, name, "a", body)
    put(second, name, "x")
    put(other, name, "z")
    copy(store, proxy, name)
    original, proxy.target = proxy.target, second.s3_url.removeprefix("http://")
    once = store.client("s3", retries={"total_max_attempts": 1})
    assert code(once.get_object, Bucket=name, Key="a") == code(once.put_object_tagging, Bucket=name, Key="x", Tagging=TAGS) == "ServiceUnavailable"
    store.admin(f"import sync {name} >/dev/null 2>&1 &")
    assert "check its address" in wait("the error", lambda: state(store, name)["error"])
    proxy.target = original
    finish(store, name)
    assert store.read(name, "a") == b"ours"


def test_a_second_source_needs_another_name(store, other, second, name):
    for side, key in [(other, "a"), (second, "b")]:
        new_bucket(side, name)
        put(side, name, key)
    second.s3.put_bucket_policy(Bucket=name, Policy=public(name))
    start(store, other, name)
    assert "--as NAME" in refused(store, f"import start {name} --from {second.s3_url} KEY")
    finish(store, name)
    assert "--as NAME" in refused(store, f"import start {name} --from {second.s3_url} KEY")
    assert "already imported" in start(store, other, name)
    renamed = f"{name}-2"
    for option in ["--dry-run", "", ""]:
        start(store, second, name, f"--as {renamed} --mirror-back {option}")
    put(store, renamed, "c")
    finish(store, renamed)
    store.admin(f"import revert {renamed}")
    assert listing(store, renamed) == listing(second, name) == ["b", "c"] and listing(store, name) == ["a"]
    assert fetch(f"{store.s3_url}/{renamed}/b")[0] == 200


def test_a_changed_byte_is_reported_until_it_is_repaired(store, other, proxy, name):
    new_bucket(other, name, versioned=False)
    s3 = other.client("s3", request_checksum_calculation="when_required")
    s3.put_object(Bucket=name, Key="x-md5", Body=b"1")
    s3.put_object(Bucket=name, Key="x-opaque", Body=b"1", ServerSideEncryption="aws:kms", SSEKMSKeyId="main")
    put_parts(other, name, "x-parts", [10])
    proxy.fault = lambda _, path: "flip" if path.startswith(f"/{name}/x") else None
    start(store, proxy, name, "--skip-setting kms")
    assert problems(store, name, "status --watch") == ["x-md5", "x-parts"]
    store.admin(f"link resolve {name} --key x-md5 --keep there")
    assert problems(store, name, "status --watch") == ["x-parts"]
    proxy.heal()
    store.admin(f"import sync {name}")
    assert problems(store, name, "verify") == problems(store, name, "verify --quick") == ["x-md5", "x-opaque"]
    assert "not verified" in refused(store, f"import finish {name}")
    store.admin(f"import sync {name}")
    finish(store, name)
    assert objects(store, name) == objects(other, name)


@both_kinds
@only_minio
def test_unlisted_keys_stay_once_they_are_read_or_named(store, other, name, versioned):
    new_bucket(other, name, versioned)
    put(other, name, ["a", "a/named ü", "a/read", "a/unknown"])
    copy(store, other, name)
    store.admin(f"import verify {name}")
    assert store.read(name, "a/read") == b"1"
    assert problems(store, name, "finish") == ["a/read"]
    (store.folder / name).write_text("\ufeffa/named ü\r\n\r\na/typo\r\n")
    assert problems(store, name, f"sync --delete --keys {name}") == ["a/typo"]
    store.admin(f"link resolve {name} --key a/typo --keep both")
    for step in ["status --watch", "verify"]:
        store.admin(f"import {step} {name}")
    assert "MinIO does not list" in store.admin(f"import finish {name} 2>&1")
    assert objects(store, name) == dict.fromkeys(["a", "a/named ü", "a/read"], b"1")


@only_minio
def test_leading_slashes_are_dropped_only_with_the_setting(serve, other, name):
    new_bucket(other, name, versioned=False)
    put(other, name, ["/up/a.jpg", "secret"])
    with Serve("drop_leading_slashes = true") as store:
        for side, expected in [(serve, "NoSuchKey"), (store, None)]:
            assert "--drop-leading-slashes" in start(side, other, name)
            finish(side, name)
            assert code(side.s3.get_object, Bucket=name, Key="/up/a.jpg") == expected
        s3 = store.client("s3", signature_version="s3v4")
        s3.delete_public_access_block(Bucket=name)
        deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject"}
        s3.put_bucket_policy(Bucket=name, Policy=public(name, deny | {"Resource": f"arn:aws:s3:::{name}/secret"}, deny | {
            "Resource": f"arn:aws:s3:::{name}/*", "Condition": {"StringEquals": {"s3:x-amz-copy-source": f"{name}/secret"}}}))
        assert code(s3.put_object, Bucket=name, Key="/secret") == "AccessDenied"
        assert [code(s3.copy_object, Bucket=name, Key="//copy", CopySource=f"{name}//{key}") for key in ["secret", "up/a.jpg"]] == ["AccessDenied", None]
        assert code(s3.rename_object, Bucket=name, Key="copy", RenameSource=f"/{name}//copy") == "InvalidRequest"
        form = s3.generate_presigned_post(name, "/form")
        assert urllib3.request("POST", form["url"], fields=form["fields"] | {"file": ("f", b"x")}).status == 204
        s3.delete_objects(Bucket=name, Delete={"Objects": [{"Key": "/up/a.jpg"}]})
        assert listing(store, name) == ["copy", "form", "secret"]
