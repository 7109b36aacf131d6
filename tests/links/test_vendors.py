"""Imports and links against mocks of AWS, Google Cloud Storage, R2 and B2."""

import gzip
import json
import random
import threading
import urllib.parse

import pytest
from lab import Serve, fetch, wait
from stores import (
    TAGS,
    code,
    connect,
    differing,
    finish,
    new_bucket,
    paused,
    put_parts,
    refused,
    route,
    rules,
    settle,
    start,
    state,
    with_key,
)
from vendor import Vendor, error

SLOW_DOWN = error(503, "SlowDown", "Please reduce your request rate.", {"retry-after": "600"})


@pytest.fixture
def vendor(other, name):
    new_bucket(other, name, versioned=False)
    with Vendor(other) as vendor:
        yield vendor


@pytest.fixture
def linked(store, vendor, name):
    new_bucket(store, name)
    connect(store, vendor, name)
    yield
    store.s3.delete_bucket_replication(Bucket=name)


@pytest.mark.parametrize("response", [
    error(301, "PermanentRedirect", headers={"x-amz-bucket-region": "eu-west-1"}),
    (400, {}, b"<Error><Code>AuthorizationHeaderMalformed</Code><Region>eu-west-1</Region></Error>"),
], ids=["301", "400"])
def test_the_region_of_a_bucket_is_followed(store, other, vendor, name, linked, response):
    vendor.respond = lambda it: None if "/eu-west-1/s3/" in it.headers["authorization"] else response
    store.s3.put_object(Bucket=name, Key="k", Body=b"content")
    settle(store, name)
    assert other.read(name, "k") == b"content"
    vendor.respond = lambda _: error(301, "PermanentRedirect", headers={"x-amz-bucket-region": "eu-west-1"})
    assert "address of its region" in refused(store, f"link update {name}")


def test_kms_throttling_is_retried_and_no_other_400_is_taken_for_sse_c(store, other, vendor, name):
    other.s3.put_object(Bucket=name, Key="k", Body=b"content")
    dry_run = f"import start {name} --from {vendor.s3_url} KEY --dry-run"
    vendor.respond = lambda it: it.key == "k" and error(400, "KMS.DisabledException", "The key is disabled.")
    output = refused(store, dry_run)
    assert "KMS.DisabledException" in output and "SSE-C" not in output and "delete" not in output
    vendor.respond = lambda it: it.key == "k" and refusals and refusals.pop()
    for step in [lambda: with_key(store, dry_run), lambda: (start(store, vendor, name), finish(store, name))]:
        refusals = [error(400, code, "You have exceeded the rate at which you may call KMS.")
                    for code in ["KMS.ThrottlingException", "ThrottlingException"]]
        step()
        assert not refusals
    assert store.read(name, "k") == b"content"


def test_an_import_waits_for_retry_after_while_clients_are_served(store, other, vendor, name):
    other.s3.put_object(Bucket=name, Key="k", Body=b"content")
    vendor.respond = lambda it: it.key == "k" and SLOW_DOWN
    start(store, vendor, name, f"--link {name}")
    assert "no progress" in wait("the report", lambda: state(store, name)["error"])
    assert sum(it.key == "k" for it in vendor.requests) == 1
    vendor.respond = lambda _: None
    assert store.read(name, "k") == b"content"
    store.admin(f"link update {name} --parallel 4")
    finish(store, name)


def test_a_link_waits_for_retry_after_and_is_a_finding(store, vendor, name, linked):
    vendor.respond = lambda it: it.command == "PUT" and SLOW_DOWN
    store.s3.put_object(Bucket=name, Key="k")
    assert "no progress" in wait("the report", lambda: route(store, name)["error"])
    wait("the finding", lambda: b'code="link-failing"' in fetch(f"{store.admin_url}/metrics")[2])
    assert [it.command for it in vendor.requests].index("PUT") == len(vendor.requests) - 1


def test_throttled_writes_are_reported_although_reads_are_accepted(store, vendor, name, linked):
    vendor.respond = lambda it: it.command == "PUT" and error(503, "SlowDown", headers={"retry-after": "10"})
    store.s3.put_object(Bucket=name, Key="k")
    assert "throttling" in wait("the report", lambda: route(store, name)["error"])


def test_large_transfers_that_keep_failing_are_reported(store, other, vendor, name, linked):
    vendor.respond = lambda it: it.command == "PUT" and (504, {}, b"")
    put_parts(store, name, "k", [1 << 20])
    assert "keep failing (504" in wait("the report", lambda: route(store, name)["error"])
    vendor.respond = lambda _: None
    settle(store, name)
    wait("the end of the report", lambda: not route(store, name)["error"])
    assert other.read(name, "k") == store.read(name, "k")


def test_silent_uploads_do_not_hold_up_the_others(store, other, vendor, name, linked):
    ended = threading.Event()
    vendor.respond = lambda it: it.command == "PUT" and it.key.startswith("silent") and not ended.wait()
    try:
        for key in ["silent-1", "silent-2"]:
            store.s3.put_object(Bucket=name, Key=key, Body=bytes(1 << 20))
        wait("both uploads", lambda: sum(it.command == "PUT" for it in vendor.requests) == 2)
        store.s3.put_object(Bucket=name, Key="next", Body=bytes(1 << 20))
        wait("the next object", lambda: other.keys(name) == ["next"])
    finally:
        ended.set()
    store.s3.put_object(Bucket=name, Key="last", Body=bytes(1 << 20))
    settle(store, name)
    assert len(other.keys(name)) == 4


def test_an_archived_object_has_the_state_that_the_source_reports(store, other, vendor, name):
    at, restore = {"Bucket": name, "Key": "cold"}, {}
    other.s3.put_object(**at, Body=b"content")

    def glacier(request):
        if request.key == "cold" and request.command == "GET" and "false" not in restore.get("x-amz-restore", ""):
            return error(403, "InvalidObjectState")
        status, headers, body = request.forward()
        if request.key == "cold":
            return status, headers | {"x-amz-storage-class": "GLACIER"} | restore, body
        headers.pop("content-length", None)
        return status, headers, body.replace(b">STANDARD<", b">GLACIER<")

    vendor.respond = glacier
    start(store, vendor, name)
    assert "Restore it there" in refused(store, f"import status --watch {name}")
    for shown in [store.s3.head_object(**at), *store.s3.list_objects_v2(Bucket=name)["Contents"],
                  *store.s3.list_object_versions(Bucket=name)["Versions"]]:
        assert shown["StorageClass"] == "GLACIER" and not {"Restore", "RestoreStatus"} & shown.keys()
    assert code(store.s3.get_object, **at) == code(store.s3.restore_object, **at, RestoreRequest={"Days": 1}) == "InvalidObjectState"
    for header in ['ongoing-request="true"', 'ongoing-request="false", expiry-date="Thu, 01 Jan 2099 00:00:00 GMT"']:
        restore["x-amz-restore"] = header
        assert store.s3.head_object(**at)["Restore"] == header
    store.admin(f"import sync {name}")
    finish(store, name)
    assert "2100" in store.s3.head_object(**at)["Restore"] and store.read(name, "cold") == b"content"


def test_a_gzip_object_is_imported_as_it_is_stored(store, other, vendor, name):
    packed = gzip.compress(b"text " * 100)
    other.s3.put_object(Bucket=name, Key="packed", Body=packed, ContentEncoding="gzip")
    other.s3.put_object(Bucket=name, Key="plain", Body=b"text")

    def transcode(request):
        if "accept-encoding" in request.headers["authorization"]:
            return error(403, "SignatureDoesNotMatch")
        status, headers, body = request.forward()
        if not request.key:
            # As web frameworks add it to every document.
            headers["etag"] = 'W/"listing"'
        if headers.get("content-encoding") != "gzip" or request.headers["accept-encoding"] == "gzip":
            return status, headers, body
        return 200, {"etag": headers["etag"], "x-goog-stored-content-encoding": "gzip"}, gzip.decompress(packed)

    vendor.respond = transcode
    with paused(store, "import"):
        start(store, vendor, name)
        assert store.s3.get_object(Bucket=name, Key="packed", Range="bytes=2-5")["Body"].read() == packed[2:6]
    finish(store, name)
    got = store.s3.get_object(Bucket=name, Key="packed")
    assert (got["ContentEncoding"], got["Body"].read()) == ("gzip", packed)
    assert {it.key for it in vendor.requests if it.headers["accept-encoding"]} == {"packed"}


@pytest.mark.parametrize("response", [
    error(501, "NotImplemented", "Header 'x-amz-tagging' with value 'k=v' not implemented"),
    error(400, "InvalidArgument", "Unsupported header 'x-amz-tagging' received for this API call."),
    error(501, "NotImplemented", "A header you provided implies functionality that is not implemented"),
], ids=["r2", "b2", "unnamed"])
def test_a_store_without_tags_gets_the_object_and_the_tags_stay_a_difference(store, other, vendor, name, linked, response):
    vendor.respond = lambda it: response if it.headers["x-amz-tagging"] else "tagging" in it.path and error(501, "NotImplemented")
    store.s3.put_object(Bucket=name, Key="tagged", Body=b"content", Tagging="k=v")
    store.s3.put_object(Bucket=name, Key="later", Body=b"content")
    assert differing(store, name) == ["tagged"] and other.read(name, "tagged") == b"content"
    # A new connection, which has to learn the limitation again.
    store.admin(f"link update {name} --parallel 4")
    store.s3.put_object_tagging(Bucket=name, Key="later", Tagging=TAGS)
    store.admin(f"link compare {name}")
    assert differing(store, name) == ["later", "tagged"] and "up to date" not in store.admin(f"link status {name}")
    assert "tags" in store.admin(f"link conflicts {name}")
    for key in ["tagged", "later"]:
        store.s3.delete_object_tagging(Bucket=name, Key=key)
    wait("equal buckets", lambda: "up to date" in store.admin(f"link status {name}"))


def test_uneven_parts_are_sent_again_as_even_ones(store, other, vendor, name, linked):
    def r2(request):
        upload = request.path.partition("uploadId=")[2]
        if request.command != "POST" or not upload:
            return None
        parts = sorted((it.path, len(it.body)) for it in vendor.requests if it.command == "PUT" and it.path.endswith(upload))
        return len({size for _, size in parts[:-1]}) > 1 and error(400, "InvalidPart", "All non-trailing parts must have the same length.")

    vendor.respond = r2
    for key, sizes in [("uneven", [5 << 20, (5 << 20) + 1, 1]), ("even", [5 << 20, 1])]:
        put_parts(store, name, key, sizes)
        settle(store, name)
        assert other.read(name, key) == store.read(name, key)
    assert other.s3.head_object(Bucket=name, Key="even")["ETag"] == store.s3.head_object(Bucket=name, Key="even")["ETag"]
    # Without a key, MinIO lists the uploads of all buckets.
    assert "Uploads" not in other.s3.list_multipart_uploads(Bucket=name, Prefix="uneven")
    store.admin(f"link compare {name}")
    settle(store, name)
    assert "up to date" in store.admin(f"link status {name}")


def test_a_temporary_key_is_renewed_during_an_upload(store, other, vendor, name, linked):
    def renew():
        key = other.client("sts").assume_role(RoleArn="arn:aws:iam::123456789012:role/any", RoleSessionName="link")["Credentials"]
        for file, field in [("secret", "SecretAccessKey"), ("token", "SessionToken")]:
            (store.folder / file).write_text(f"\ufeff{key[field]}\r\n")
        store.admin(f"link update {name} --remote-access-key {key['AccessKeyId']} --remote-secret-file secret --remote-token-file token")
        return key["SessionToken"]

    token, renewed = renew(), threading.Event()
    store.admin(f"link update {name} --parallel 4")
    assert token not in store.admin("link list --json") + store.admin("export")
    vendor.respond = lambda it: it.headers["x-amz-security-token"] == token and error(400, "ExpiredToken")
    put_parts(store, name, "k", [1000])
    assert "has expired" in wait("the error", lambda: route(store, name)["error"])
    vendor.respond = lambda it: "partNumber" in it.path and not renewed.wait()
    wait("the part", lambda: any("partNumber" in it.path for it in vendor.requests))
    token = renew()

    def is_renewed():
        store.s3.put_object(Bucket=name, Key="small", Body=random.randbytes(8))
        return any(it.key and it.headers["x-amz-security-token"] == token for it in vendor.requests)

    wait("the new key", is_renewed)
    renewed.set()
    settle(store, name)
    assert other.read(name, "k") == store.read(name, "k")
    assert sum("partNumber" in it.path for it in vendor.requests) == 1
    with_key(store, f"link update {name} KEY")
    assert not vendor.requests[-1].headers["x-amz-security-token"]


def test_virtual_hosted_addresses(store, name):
    with Serve() as other, Vendor(other) as vendor:
        for side in [store, other]:
            new_bucket(side, name)
        command = f"link add {name} --url {vendor.s3_url} KEY --remote-addressing virtual"
        assert "needs a host name" in refused(store, command)
        with_key(store, command.replace("127.0.0.1", "localhost"))
        store.s3.put_bucket_replication(Bucket=name, ReplicationConfiguration=rules(f"{name}/{name}"))
        store.s3.put_object(Bucket=name, Key="/a b", Body=b"content")
        settle(store, name)
        store.s3.delete_bucket_replication(Bucket=name)
        assert other.read(name, "/a b") == b"content"
        assert {it.headers["host"] for it in vendor.requests[1:]} == {f"{name}.localhost:{vendor.server_port}"}


@pytest.mark.parametrize("demands_page_size", [True, False])
def test_all_pages_of_buckets_are_listed(store, other, vendor, name, demands_page_size):
    new_bucket(other, f"{name}-2")
    pages = {None: (name, "<ContinuationToken>a+/=</ContinuationToken>"), "a+/=": (f"{name}-2", "")}

    def paged(request):
        path, _, query = request.path.partition("?")
        if path != "/":
            return None
        if ("max-buckets" in query) != demands_page_size:
            return error(400, "InvalidArgument")
        bucket, token = pages[dict(urllib.parse.parse_qsl(query)).get("continuation-token")]
        return 200, {}, f"<ListAllMyBucketsResult><Buckets><Bucket><Name>{bucket}</Name></Bucket></Buckets>{token}</ListAllMyBucketsResult>".encode()

    vendor.respond, command = paged, f"import start --all --from {vendor.s3_url} KEY --dry-run --json"
    assert list(json.loads(with_key(store, command))) == [name, f"{name}-2"]
    pages["a+/="] = pages[None]
    assert "does not end" in refused(store, command)
