"""Imports and links meet the habits of AWS."""

import email.header
import json
import sqlite3

import pytest
from aws import ERROR_IN_200, INTERNAL_ERROR, SLOW_DOWN, shown_metadata
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from lab import ROOT_KEY, Serve, fetch, wait
from stores import (
    ON,
    TAGS,
    connect,
    differing,
    finish,
    let_dates_pass,
    listing,
    new_bucket,
    paused,
    put_parts,
    refused,
    route,
    settle,
    start,
    state,
    versions,
)
from vendor import Vendor, error

HOLD = {"ObjectLockMode": "GOVERNANCE", "ObjectLockEventHold": "ON", "ObjectLockEventHoldDurationDays": 30}


@pytest.fixture
def respond(aws, name):
    """Sets the function that replaces responses about the test's bucket."""
    def set_function(function):
        aws.front.respond = lambda it: it.path.startswith(f"/{name}") and function(it)

    yield set_function
    set_function(lambda _: None)


@pytest.fixture
def linked(store, aws, name):
    for side in [store, aws]:
        new_bucket(side, name, ObjectLockEnabledForBucket=True)
    connect(store, aws, name)
    yield
    store.s3.delete_bucket_replication(Bucket=name)


def requests(aws, name, method, text=""):
    return [it for it in aws.front.requests if it.command == method and it.path.startswith(f"/{name}/") and text in it.path]


def begin_upload(aws, name, key):
    """Returns the function that completes it."""
    place = {"Bucket": name, "Key": key, "UploadId": aws.s3.create_multipart_upload(Bucket=name, Key=key)["UploadId"]}
    part = {"PartNumber": 1, "ETag": aws.s3.upload_part(**place, PartNumber=1, Body=key.encode())["ETag"]}
    return lambda: aws.s3.complete_multipart_upload(**place, MultipartUpload={"Parts": [part]})


def late_keys(store, name):
    output = refused(store, f"import stop {name}")
    return [line.split(": written")[0].split()[-1].removeprefix(f"{name}/") for line in output.splitlines() if ": written directly" in line]


def problems(store, name, step):
    refused(store, f"import {step} {name}")
    return {it["key"]: it["reason"] for it in state(store, name)["first_problems"]}


@pytest.mark.parametrize(("store", "versioned"), [("serve", False), ("cluster", True)], indirect=["store"])
def test_stop_finds_every_later_write_whatever_its_date(store, aws, name, versioned):
    new_bucket(aws, name, versioned)
    put_parts(aws, name, "overwritten", [10])
    uploads = [begin_upload(aws, name, key) for key in ["new", "overwritten", "superseded"]]
    for key in ["deleted", "replaced", "superseded"]:
        put_parts(aws, name, key, [10])
    start(store, aws, name)
    finish(store, name)
    aws.s3.put_object(Bucket=name, Key="at-once", Body=b"at-once")
    for complete in uploads:
        complete()
    store.s3.put_object(Bucket=name, Key="replaced", Body=b"here")
    store.s3.delete_object(Bucket=name, Key="deleted", VersionId=versions(store, name)["deleted"][0][0])
    assert late_keys(store, name) == ["at-once", "new", "overwritten", *["superseded"] * versioned]
    store.s3.put_object(Bucket=name, Key="at-once", Body=b"at-once")
    assert late_keys(store, name)[0] == "new"
    store.admin(f"import stop {name} --yes")


def test_a_write_in_the_same_second_as_one_here_is_not_given_up(store, aws, name):
    new_bucket(aws, name, versioned=False)
    start(store, aws, name)
    store.admin(f"import status --watch {name}")
    let_dates_pass(aws)
    for side, body in [(store, b"here"), (aws, b"later")]:
        side.s3.put_object(Bucket=name, Key="k", Body=body)
    assert "both here and directly at the source" in problems(store, name, "sync")["k"]


def test_stop_distrusts_the_dates_after_a_finish_by_an_older_release_and_leaves_no_record(aws, name):
    def query(sql):
        store.stop()
        with sqlite3.connect(store.folder / "data/metadata/holdfast.db") as database:
            rows = database.execute(sql).fetchall()
        database.close()
        store.restart()
        return rows

    new_bucket(aws, name, versioned=False)
    put_parts(aws, name, "arrived", [10])
    complete = begin_upload(aws, name, "late")
    with Serve() as store:
        start(store, aws, name)
        finish(store, name)
        assert query("SELECT COUNT(*) FROM import_seen") == [(1,)]
        query("UPDATE imports SET job = json_set(json_remove(job, '$.pass.is_recorded'), '$.pass.began_ms', 4000000000000)")
        complete()
        assert late_keys(store, name) == ["late"]
        store.admin(f"import stop {name} --yes")
        wait("the end", lambda: not json.loads(store.admin("import status --json"))["imports"])
        assert query("SELECT COUNT(*) FROM import_seen") == [(0,)]


@pytest.mark.parametrize("store", ["serve", "cluster"], indirect=True)
def test_an_event_hold_or_any_unknown_lock_is_a_conflict(store, aws, name, respond):
    def with_other_locks(request):
        status, headers, body = request.forward()
        if request.key == "endless":
            headers.pop("x-amz-object-lock-retain-until-date")
        return status, headers | ({"x-amz-object-lock-court-order": "7"} if request.key == "future" else {}), body

    new_bucket(aws, name, ObjectLockEnabledForBucket=True)
    for key, lock in [("endless", HOLD), ("future", {}), ("held", HOLD), ("plain", {}), ("released", HOLD)]:
        aws.s3.put_object(Bucket=name, Key=key, Body=b"content", **lock)
    respond(with_other_locks)
    assert "x-amz-object-lock-event-hold: ON" in refused(store, f"import start {name} --from {aws.s3_url} KEY --dry-run")
    with paused(store, "import"):
        start(store, aws, name)
        assert store.read(name, "endless") == b"content"
    store.admin(f"import status --watch {name}")
    found = problems(store, name, "verify")
    assert list(found) == ["endless", "future", "held", "released"]
    assert "court-order: 7" in found["future"] and "event-hold-duration-days: 30" in found["held"]
    aws.s3.put_object_retention(Bucket=name, Key="released", Retention={"Mode": "GOVERNANCE", "EventHold": "OFF"})
    store.admin(f"link resolve {name} --key held --keep there")
    assert list(problems(store, name, "sync")) == ["endless", "future", "held"]
    store.s3.put_object_legal_hold(Bucket=name, Key="held", LegalHold={"Status": "ON"})
    store.admin(f"link resolve {name} --all --keep both")
    finish(store, name)
    assert [store.read(name, key) for key in listing(store, name)] == [b"content"] * 5
    assert store.s3.head_object(Bucket=name, Key="held")["ObjectLockLegalHoldStatus"] == "ON"
    here, there = (side.s3.head_object(Bucket=name, Key="released")["ObjectLockRetainUntilDate"] for side in [store, aws])
    assert here == there


def test_a_default_event_hold_stops_the_start(store, aws, name):
    new_bucket(aws, name, ObjectLockEnabledForBucket=True)
    aws.s3.put_object_lock_configuration(Bucket=name, ObjectLockConfiguration={
        "ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 1, "DefaultEventHold": {"Days": 30}}}})
    assert "the setting object-lock can't be imported" in refused(store, f"import start {name} --from {aws.s3_url} KEY")


def test_a_link_neither_ends_nor_drops_an_event_hold(store, aws, name, linked):
    store.s3.put_object(Bucket=name, Key="sent", Body=b"here")
    settle(store, name)
    aws.s3.put_object_retention(Bucket=name, Key="sent", Retention={"Mode": "GOVERNANCE", "EventHold": "ON", "EventHoldDuration": {"Days": 30}})
    store.s3.put_object_tagging(Bucket=name, Key="sent", Tagging=TAGS)
    assert differing(store, name) == [] and aws.s3.get_object_tagging(Bucket=name, Key="sent")["TagSet"] == TAGS["TagSet"]
    store.s3.put_object_retention(Bucket=name, Key="sent", Retention={"Mode": "GOVERNANCE", "RetainUntilDate": "2099-01-01T00:00:00Z"})
    assert differing(store, name) == ["sent"] and len(requests(aws, name, "PUT", "retention")) == 1
    store.admin(f"link resolve {name} --key sent --keep both")
    aws.s3.put_object(Bucket=name, Key="theirs", Body=b"there", **HOLD)
    store.admin(f"link compare {name}")
    assert differing(store, name) == ["theirs"]
    store.admin(f"link resolve {name} --key theirs --keep there")
    wait("the refusal", lambda: "can't keep its object lock" in store.admin(f"link status {name}"))
    assert listing(store, name) == ["sent"]


def test_an_event_hold_on_a_mirrored_write_is_a_conflict(store, aws, name):
    new_bucket(aws, name, ObjectLockEnabledForBucket=True)
    start(store, aws, name, "--mirror-back")
    store.s3.put_object(Bucket=name, Key="k", Body=b"here")
    settle(store, name)
    store.admin(f"import status --watch {name}")
    aws.s3.put_object_retention(Bucket=name, Key="k", Retention={"Mode": "GOVERNANCE", "EventHold": "ON", "EventHoldDuration": {"Days": 30}})
    assert "event-hold: ON" in problems(store, name, "verify")["k"]
    store.admin(f"link resolve {name} --all --keep both")
    store.admin(f"import sync {name}")
    finish(store, name)


def test_a_bare_503_to_a_head_pauses_the_link_and_fails_no_key(store, aws, name, linked, respond):
    with paused(store, "links"):
        for number in range(40):
            store.s3.put_object(Bucket=name, Key=f"{number:02}")
        respond(lambda it: it.key and it.command == "HEAD" and SLOW_DOWN)
    status = wait("a report", lambda: ((it := route(store, name))["error"] or it["failed"]) and it)
    assert "throttling" in (status["error"] or "") and not status["failed"]
    assert len(requests(aws, name, "HEAD")) < 40
    respond(lambda _: None)
    store.admin(f"link update {name} --parallel 8")
    settle(store, name)
    assert len(listing(aws, name)) == 40


@pytest.mark.parametrize("store", ["serve", "cluster"], indirect=True)
def test_a_failed_completion_is_repeated_without_the_parts(store, aws, name, linked, respond):
    def fail(request):
        if request.command != "POST" or "uploadId" not in request.path or not failures:
            return None
        failure = failures.pop(0)
        return failure or (request.forward() and INTERNAL_ERROR)

    slow_down_in_200, cut_off = (200, {}, SLOW_DOWN[2]), (200, {}, b" \n ")
    respond(fail)
    # None is a completion that succeeds and reports an error.
    for key, planned in [("a", [INTERNAL_ERROR, ERROR_IN_200, SLOW_DOWN, cut_off]), ("b", [slow_down_in_200, None])]:
        failures = planned
        put_parts(store, name, key, [5 << 20, 1])
        settle(store, name)
        assert not failures and len(requests(aws, name, "PUT", f"/{key}?partNumber")) == 2
        assert aws.read(name, key) == store.read(name, key) and len(versions(aws, name)[key]) == 1
    failures = [(200, {}, error(400, "InvalidPart")[2])]
    put_parts(store, name, "c", [1])
    settle(store, name)
    assert len(requests(aws, name, "PUT", "/c?partNumber")) == 2, "an upload that can't be completed starts again"


def put_with_raw_metadata(side, name, key, value):
    """boto3 refuses metadata that is not ASCII."""
    request = AWSRequest("PUT", f"{side.s3_url}/{name}/{key}", {"x-amz-meta-by": value, "content-type": "text/plain"}, b"content")
    S3SigV4Auth(Credentials(*ROOT_KEY), "s3", "us-east-1").add_auth(request)
    assert fetch(request.url, "PUT", b"content", {header: it.encode() for header, it in request.headers.items()})[0] == 200


def author(side, name, key):
    return str(email.header.make_header(email.header.decode_header(side.s3.head_object(Bucket=name, Key=key)["Metadata"]["by"])))


def test_the_mock_reads_metadata_as_the_example_in_the_user_guide_does():
    assert shown_metadata("ÄMÄZÕÑ S3".encode().decode("latin-1")) == "=?UTF-8?B?w4PChE3Dg8KEWsODwpXDg8KRIFMz?="


@pytest.mark.parametrize("other", ["aws", "cluster"], indirect=True)
def test_metadata_that_is_not_ascii_arrives_and_is_recognised(store, other, name):
    values = {"raw": "Anna Müller of Mainz", "encoded": "=?iso-8859-1?q?Anna_M=FCller_of_Mainz?=", "wide": "映画"}
    new_bucket(store, name)
    new_bucket(other, name, versioned=False)
    for key, value in values.items():
        put_with_raw_metadata(store, name, key, value)
    # The second rule has to adopt the objects of the first.
    for _ in range(2):
        connect(store, other, name, ExistingObjectReplication=ON)
        assert differing(store, name) == []
        assert [author(other, name, key) for key in values] == [values["raw"], values["raw"], "映画"]
        store.s3.delete_bucket_replication(Bucket=name)


def test_metadata_returns_to_minio_in_the_bytes_that_it_came_in(store, minio, name):
    new_bucket(minio, name, versioned=False)
    put_with_raw_metadata(minio, name, "a", "Müller")
    start(store, minio, name, "--mirror-back")
    store.s3.copy_object(Bucket=name, Key="b", CopySource=f"{name}/a")
    settle(store, name)
    assert minio.s3.head_object(Bucket=name, Key="b")["Metadata"] == minio.s3.head_object(Bucket=name, Key="a")["Metadata"]


@pytest.mark.parametrize("is_behind_proxy", [False, True])
def test_a_damaged_object_with_sse_s3_is_not_copied(store, aws, name, respond, is_behind_proxy):
    def damage(request):
        status, headers, body = request.forward()
        return status, headers, body[::-1] if request.command == "GET" and request.key.startswith("damaged") else body

    new_bucket(aws, name, versioned=False)
    s3 = aws.client("s3", request_checksum_calculation="when_required")
    assert s3.put_object(Bucket=name, Key="damaged", Body=b"content")["ServerSideEncryption"] == "AES256"
    s3.put_object(Bucket=name, Key="kms", Body=b"content", ServerSideEncryption="aws:kms")
    put_parts(aws, name, "kms-parts", [10], ServerSideEncryption="aws:kms")
    # Only AWS's own name says how the ETag of parts is computed.
    keys = ["damaged", *["damaged-parts"] * (not is_behind_proxy)]
    for key in keys[1:]:
        put_parts(aws, name, key, [5 << 20, 10])
    respond(damage)
    with Vendor(aws) as proxy:
        start(store, proxy if is_behind_proxy else aws, name, "--skip-setting kms")
        assert list(problems(store, name, "status --watch")) == keys
        respond(lambda _: None)
        store.admin(f"import sync {name}")
        finish(store, name)
    assert all(store.read(name, key) == aws.read(name, key) for key in listing(aws, name))


def test_a_damaged_object_is_not_taken_from_the_destination(store, aws, name, linked, respond):
    aws.s3.put_object(Bucket=name, Key="k", Body=b"content")
    store.admin(f"link compare {name}")
    assert differing(store, name) == ["k"]
    respond(lambda it: it.command == "GET" and it.key and "tagging" not in it.path and (*it.forward()[:2], b"damaged"))
    store.admin(f"link resolve {name} --key k --keep there")
    wait("the refusal", lambda: listing(store, name) or "BadDigest" in store.admin(f"link status {name}"))
    assert listing(store, name) == []


def test_the_tags_of_cloudformation_are_left_out_and_reported(store, aws, name):
    new_bucket(aws, name)
    own = {"Key": "team", "Value": "web"}
    aws.s3.put_bucket_tagging(Bucket=name, Tagging={"TagSet": [{"Key": "aws:cloudformation:stack-name", "Value": "site"}, own]})
    assert 'tag "aws:cloudformation:stack-name" is left out' in start(store, aws, name, "2>&1")
    finish(store, name)
    assert store.s3.get_bucket_tagging(Bucket=name)["TagSet"] == [own]
