"""Until the switch, the source decides each key that no client has changed here."""

import pytest
from stores import (
    code,
    finish,
    let_dates_pass,
    listing,
    new_bucket,
    refused,
    start,
    state,
    versions,
)

on_both = pytest.mark.parametrize("store", ["serve", "cluster"], indirect=True)


def put(side, name, keys, body=b"1"):
    for key in keys:
        side.s3.put_object(Bucket=name, Key=key, Body=body)


def copied(store, other, name, keys, options=""):
    new_bucket(other, name, versioned=False)
    put(other, name, keys)
    start(store, other, name, options)
    store.admin(f"import status --watch {name}")


@on_both
def test_an_object_that_the_source_has_deleted_does_not_come_back(store, other, name):
    copied(store, other, name, ["kept", "lock", "table/old", "upload"])
    for key in ["lock", "table/old", "upload"]:
        other.s3.delete_object(Bucket=name, Key=key)
    assert listing(store, name) == listing(store, name, Delimiter="/") == ["kept"]
    assert code(store.s3.head_object, Bucket=name, Key="upload") == "404"
    store.s3.put_object(Bucket=name, Key="lock", Body=b"mine", IfNoneMatch="*")
    upload = {"Bucket": name, "Key": "upload", "UploadId": store.s3.create_multipart_upload(Bucket=name, Key="upload")["UploadId"]}
    part = {"PartNumber": 1, "ETag": store.s3.upload_part(**upload, PartNumber=1, Body=b"again")["ETag"]}
    store.s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]}, IfNoneMatch="*")
    store.admin(f"import sync {name} --switched --delete")
    finish(store, name)
    assert {key: store.read(name, key) for key in listing(store, name)} == {"kept": b"1", "lock": b"mine", "upload": b"again"}


def test_a_write_sees_that_the_source_has_deleted_the_newest_version_by_its_id(store, other, name):
    new_bucket(other, name)
    first, second = [other.s3.put_object(Bucket=name, Key="k", Body=it) for it in [b"1", b"2"]]
    start(store, other, name)
    store.admin(f"import status --watch {name}")
    other.s3.delete_object(Bucket=name, Key="k", VersionId=second["VersionId"])
    assert store.read(name, "k") == b"1"
    store.s3.put_object(Bucket=name, Key="k", Body=b"3", IfMatch=first["ETag"])
    assert len(versions(store, name)["k"]) == 2 and store.read(f"{name}-deleted-at-source", "k") == b"2"


@pytest.mark.parametrize(("lost", "kept"), [("first", "newest"), ("newest", "first")])
def test_an_object_keeps_its_bytes_when_the_source_drops_it(store, other, name, lost, kept):
    copied(store, other, name, ["first", "newest"])
    store.admin(f"import sync {name}")
    other.s3.delete_object(Bucket=name, Key=lost)
    assert f"{name}-deleted-at-source keeps" in store.admin(f"import sync {name} --switched --delete")
    finish(store, name)
    assert listing(store, name) == [kept] and store.read(f"{name}-deleted-at-source", lost) == b"1"
    reader = store.client("s3", store.new_user(name, ("s3:*", "*")))
    assert code(reader.get_object, Bucket=f"{name}-deleted-at-source", Key=lost) == "AccessDenied"


@pytest.mark.parametrize("options", ["", "--mirror-back"])
def test_clients_that_move_once_cause_no_conflict(store, other, name, options):
    keys = [f"{it:02}" for it in range(41)]
    copied(store, other, name, keys, options)
    put(other, name, keys[:30], b"2")
    for key in keys[30:40]:
        other.s3.delete_object(Bucket=name, Key=key)
    let_dates_pass(other)
    put(store, name, keys[:30], b"3")
    store.admin(f"import sync {name} --switched --delete")
    finish(store, name)
    assert state(store, name)["problems"] == 0
    assert [store.read(name, it) for it in listing(store, name)] == [b"3"] * 30 + [b"1"]


def test_stop_names_a_job_that_still_writes_to_the_source(store, other, name):
    copied(store, other, name, ["early"])
    finish(store, name)
    put(other, name, ["nightly"])
    assert "nightly: written directly to the source" in refused(store, f"import stop {name}")
    put(store, name, ["nightly"])
    store.admin(f"import stop {name}")
