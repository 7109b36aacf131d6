"""Imports and links keep the guard of a KMS key, unless the operator gives it up."""

import json

import pytest
from calls import client, error_of
from lab import ROOT_KEY, Serve, wait

ON = {"Status": "Enabled"}
REMOTE = f"--remote-access-key {ROOT_KEY[0]} --remote-secret-file remote-secret --allow-loopback"


@pytest.fixture(scope="module")
def other(config, serve):
    (serve.folder / "remote-secret").write_text(ROOT_KEY[1])
    with Serve(config) as store:
        yield store


def fill(store, bucket):
    for key, method in {"kms": "aws:kms", "s3": "AES256"}.items():
        store.s3.put_object(Bucket=bucket, Key=key, Body=b"x", ServerSideEncryption=method)


def set_default_key(store, bucket):
    default = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms"}}
    store.s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [default]})


def encryption(store, bucket):
    objects = {it: store.s3.get_object(Bucket=bucket, Key=it) for it in store.keys(bucket)}
    assert all(it["Body"].read() == b"x" for it in objects.values())
    return {key: it["ServerSideEncryption"] for key, it in objects.items()}


def conflicts(store, bucket):
    found = json.loads(store.admin(f"link conflicts {bucket} --json"))["differences"]
    return [it["key"] for it in found if "kms:Decrypt" in it["reason"]]


@pytest.mark.parametrize("choice", ["key", "resolve"])
def test_an_import_of_sse_kms_waits_for_a_choice(store, other, name, choice):
    other.s3.create_bucket(Bucket=name)
    fill(other, name)
    store.admin(f"import start {name} --from {other.s3_url} {REMOTE}")
    store.admin(f"import status --watch {name}; test $? = 1")
    assert conflicts(store, name) == ["kms"] and store.read(name, "s3") == b"x"
    reader = client(store, "s3", store.new_user(name, ("s3:*", "*")))
    assert error_of(reader.get_object, Bucket=name, Key="kms") == "InvalidObjectState"
    assert error_of(reader.copy_object, Bucket=name, Key="copy", CopySource=f"{name}/kms") == "InvalidObjectState"
    if choice == "key":
        set_default_key(store, name)
        store.admin(f"import sync {name}")
        assert error_of(reader.get_object, Bucket=name, Key="kms") == "AccessDenied"
    else:
        store.admin(f"import resolve {name} --all --keep there")
        store.admin(f"import status --watch {name}")
    assert encryption(store, name)["kms"] == {"key": "aws:kms", "resolve": "AES256"}[choice]


def test_an_import_of_a_bucket_with_a_default_key_starts_only_with_a_choice(store, other, name):
    other.s3.create_bucket(Bucket=name)
    set_default_key(other, name)
    fill(other, name)
    start = f"import start {name} --from {other.s3_url} {REMOTE}"
    assert "--skip-setting kms" in store.admin(f"{start} 2>&1; test $? = 1")
    store.admin(f"{start} --skip-setting kms")
    for step in ["status --watch", "verify", "finish"]:
        store.admin(f"import {step} {name}")
    assert encryption(store, name) == {"kms": "AES256", "s3": "AES256"}


@pytest.mark.parametrize("choice", ["key", "rule"])
def test_a_link_leaves_out_sse_kms_until_a_choice(store, other, name, choice):
    def replicate(**more):
        rule = ON | {"Priority": 1, "Filter": {}, "DeleteMarkerReplication": ON, "Destination": {"Bucket": f"arn:aws:s3:::{name}/{name}"}}
        store.s3.put_bucket_replication(Bucket=name, ReplicationConfiguration={"Role": "", "Rules": [rule | more]})

    for side in [store, other]:
        side.s3.create_bucket(Bucket=name)
        side.s3.put_bucket_versioning(Bucket=name, VersioningConfiguration=ON)
    store.admin(f"link add {name} --url {other.s3_url} {REMOTE}")
    replicate()
    fill(store, name)
    wait("the link", lambda: conflicts(store, name) == ["kms"] and other.keys(name))
    assert encryption(other, name) == {"s3": "AES256"}
    if choice == "key":
        set_default_key(other, name)
    else:
        replicate(SourceSelectionCriteria={"SseKmsEncryptedObjects": ON})
    store.admin(f"link compare {name}")
    wait("the replica", lambda: "kms" in other.keys(name) and not conflicts(store, name))
    assert encryption(other, name) == {"kms": {"key": "aws:kms", "rule": "AES256"}[choice], "s3": "AES256"}
    store.s3.delete_bucket_replication(Bucket=name)


def test_a_fetched_object_loses_sse_kms_only_within_the_filter_of_the_rule(store, other, name):
    for side in [store, other]:
        side.s3.create_bucket(Bucket=name)
        side.s3.put_bucket_versioning(Bucket=name, VersioningConfiguration=ON)
    for key in ["open", "secret"]:
        other.s3.put_object(Bucket=name, Key=key, Body=b"x", ServerSideEncryption="aws:kms", Tagging=f"class={key}")
    store.admin(f"link add {name} --url {other.s3_url} {REMOTE}")
    rule = ON | {"Priority": 1, "Filter": {"Tag": {"Key": "class", "Value": "open"}}, "DeleteMarkerReplication": {"Status": "Disabled"},
                 "SourceSelectionCriteria": {"SseKmsEncryptedObjects": ON}, "Destination": {"Bucket": f"arn:aws:s3:::{name}/{name}"}}
    store.s3.put_bucket_replication(Bucket=name, ReplicationConfiguration={"Role": "", "Rules": [rule]})
    store.admin(f"link compare {name}")
    wait("the differences", lambda: len(json.loads(store.admin(f"link conflicts {name} --json"))["differences"]) == 2)
    store.admin(f"link resolve {name} --all --keep there")
    wait("both choices", lambda: "open" in store.keys(name) and ("secret" in store.keys(name) or "kms:Decrypt" in store.admin(f"link status {name} || true")))
    assert encryption(store, name) == {"open": "AES256"}
    store.s3.delete_bucket_replication(Bucket=name)
