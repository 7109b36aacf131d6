"""The audit log: its events, its three targets, strict mode under kills, `explain --request` and `trace`."""

import concurrent.futures
import contextlib
import http.server
import json
import subprocess
import threading
import uuid
from urllib.parse import quote

import pytest
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.exceptions import BotoCoreError, ClientError
from calls import (
    ACCOUNT,
    audit_text,
    client,
    error_of,
    event_of,
    events,
    everywhere,
    gateways,
    refusal,
)
from issuers import Background
from lab import BINARY, ROOT_KEY, Serve, fetch, wait

ODD_KEY = 'a"}\n{"service":"s3","x":"\x1b[2J\u2028 é\\'


@everywhere
def test_an_event_says_who_did_what_from_where_and_why(store, bucket):
    key = store.new_user(bucket, ("s3:PutObject", f"arn:aws:s3:::{bucket}/*"))
    event = event_of(store, client(store, "s3", key).put_object(Bucket=bucket, Key=ODD_KEY, Body=b"12345"))
    expected = {"service": "s3", "operation": "PutObject", "bucket": bucket, "key": ODD_KEY, "access_key": key[0], "status": 200,
                "principal": {"arn": f"arn:aws:iam::{ACCOUNT}:user/{bucket}"}, "client": "127.0.0.1", "request_bytes": 5}
    assert {name: event.get(name) for name in expected} == expected
    assert "inline policy own" in event["decisions"][0]["reason"] and "\x1b" not in audit_text(store)
    store.admin(f"bucket quota {bucket} --objects 100")
    store.client("sts").get_caller_identity()
    all_events = events(audit_text(store)).values()
    assert {("iam", "CreateAccessKey"), ("sts", "GetCallerIdentity")} <= {(it["service"], it.get("operation")) for it in all_events}
    assert [it["access_key"] for it in all_events if (it["service"], it.get("bucket")) == ("admin", bucket)] == [ROOT_KEY[0]]


def test_the_source_of_a_copy_and_late_refusals_are_recorded(store, bucket):
    s3 = client(store, "s3")
    assert event_of(store, s3.copy_object(Bucket=bucket, Key="b", CopySource=f"{bucket}/a", ServerSideEncryption="aws:kms"))["source"] == f"{bucket}/a"
    body = b"<GetObjects><Object><Key>b</Key></Object></GetObjects>"
    request = AWSRequest("POST", f"{store.s3_url}/{bucket}?x-holdfast-get-objects", data=body)
    S3SigV4Auth(Credentials(*store.new_user(bucket, ("s3:*", "*"))), "s3", "us-east-1").add_auth(request)
    request_id = fetch(request.url, "POST", body, dict(request.headers))[1]["x-amz-request-id"]
    wait("the second event", lambda: audit_text(store).count(request_id) == 2)
    assert [(it["action"], it["allowed"]) for it in events(audit_text(store))[request_id]["decisions"]] == [("kms:Decrypt", False)]


def test_events_name_the_snapshot(store, bucket):
    for method, path, headers, detail in [("POST", "?x-holdfast-snapshot=v1", {}, "snapshot v1"),
                                          ("GET", "/a", {"x-holdfast-as-of": "v1"}, "as of v1"),
                                          ("POST", "?x-holdfast-snapshot-delete=v1", {}, "snapshot v1")]:
        request = AWSRequest(method, f"{store.s3_url}/{bucket}{path}", headers)
        S3SigV4Auth(Credentials(*ROOT_KEY), "s3", "us-east-1").add_auth(request)
        status, response_headers, _ = fetch(request.url, method, None, dict(request.headers))
        assert status < 300 and events(audit_text(store))[response_headers["x-amz-request-id"]]["detail"] == detail


def test_a_staged_delete_names_its_group(store, bucket):
    def group_of(method, path, headers=None):
        request = AWSRequest(method, f"{store.s3_url}/{bucket}{path}", headers)
        S3SigV4Auth(Credentials(*ROOT_KEY), "s3", "us-east-1").add_auth(request)
        status, response_headers, body = fetch(request.url, method, None, dict(request.headers))
        assert status < 300, body
        return events(audit_text(store))[response_headers["x-amz-request-id"]].get("group")

    group = group_of("POST", "?x-holdfast-group")
    assert group_of("DELETE", "/a", {"x-holdfast-group": group}) == group
    assert group_of("POST", f"?x-holdfast-group-abort={group}") == group
    assert group_of("DELETE", "/a") is None


@everywhere
def test_a_change_has_its_arguments(store, bucket):
    def recorded(operation):
        return [it for it in events(audit_text(store)).values() if it.get("operation") == operation and bucket in json.dumps(it)]

    for command in ["bucket publish {} --prefix p/", "bucket unpublish {} --prefix p/", "snapshot create {} v1", "snapshot delete {} v1 --yes"]:
        store.admin(command.format(bucket))
    changes = [it["arguments"] for it in recorded("ChangeBucketAccess")]
    assert [(it["publish"], it["unpublish"]) for it in changes] == [(["p/"], []), ([], ["p/"])]
    assert recorded("DeleteSnapshots")[0]["arguments"] == {"names": ["v1"]}
    key, _ = store.new_user(bucket, ("s3:GetObject", "*"))
    assert key in recorded("CreateAccessKey")[0]["detail"]
    arguments = {"UserName": bucket, "AccessKeyId": key, "Status": "Inactive"}
    assert event_of(store, store.client("iam").update_access_key(**arguments))["arguments"] == arguments
    response = store.s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Suspended"})
    assert "Suspended" in event_of(store, response)["arguments"]["document"]


def test_arguments_have_no_secrets(store, name):
    secret = uuid.uuid4().hex
    (store.folder / name).write_text(secret)
    store.admin(f"webhook create {name} --url {store.s3_url}/{secret} --allow-loopback --auth-token-file {name}")
    store.admin(f"webhook delete {name}")
    store.admin(f"link add {name} --url {store.s3_url} --allow-loopback --remote-access-key {ROOT_KEY[0]} --remote-secret-file - <<E\n{ROOT_KEY[1]}\nE")
    store.admin(f"link remove {name}")
    text = audit_text(store)
    assert '"token":"REDACTED"' in text and '"secret_key":"REDACTED"' in text and secret not in text and ROOT_KEY[1] not in text


@pytest.mark.parametrize("log_format", ["text", "json"])
def test_a_client_can_not_write_lines_or_terminal_codes_into_the_logs(log_format):
    key = "é\nMADE-UP\r\n\x1b[2K\x9b\x7f\u2028\u202e"
    with Serve('[audit]\ntarget = "audit.jsonl"', environment={"HOLDFAST_LOG_FORMAT": log_format}) as store:
        store.s3.create_bucket(Bucket="data")
        assert fetch(f"{store.s3_url}/data/{quote(key)}")[0] == 403
        store.stop()
        for file in ["serve.log", "audit.jsonl"]:
            text = (store.folder / file).read_bytes().decode()
            assert "é\\nMADE-UP\\r\\n" in text and "\nMADE-UP" not in text and text.replace("\n", "").isprintable(), text
        assert key in [it.get("key") for it in events(audit_text(store)).values()]


def test_events_on_a_redirected_standard_stream_are_not_overwritten():
    with Serve('[audit]\ntarget = "/dev/stdout"\nstrict = true') as store:
        store.processes[-1].kill()
        store.processes[-1].wait()
        with (store.folder / "out").open("w") as out:
            store.run("serve", *store.command, stdout=out, stderr=out)
        wait("readiness", lambda: fetch(f"{store.admin_url}/readyz")[0] == 200)
        requests = [store.s3.list_buckets()["ResponseMetadata"]["RequestId"] for _ in range(5)]
        assert all(f'"request_id":"{it}"' in (store.folder / "out").read_text() for it in requests)


def test_no_event_has_a_secret(store, bucket):
    s3, target, customer_key = client(store, "s3"), {"Bucket": bucket, "Key": "a"}, uuid.uuid4().hex
    url = s3.generate_presigned_url("get_object", target)
    path, _, query = url.partition("?")
    mangled = [f"{url}0", f"{path}%3F{query}", f"{path}&{query}", path + quote(quote(f"?{query}")), f"{path}?versionId=null{quote('&' + query)}"]
    assert fetch(url)[0] == 200 and all(fetch(it)[0] in (400, 403) for it in mangled)
    refusal(s3.copy_object, Bucket=bucket, Key="b", CopySource=url)
    s3.put_object(**target, SSECustomerAlgorithm="AES256", SSECustomerKey=customer_key)
    refusal(client(store, "s3", ROOT_KEY[::-1]).list_buckets)
    body = json.dumps({"access_key": ROOT_KEY[1], "secret_key": ROOT_KEY[1]}).encode()
    assert fetch(f"{store.console}api/session", "POST", body, {"x-holdfast-console": "1"})[0] == 401
    created = json.loads(store.admin("--json key create"))
    secrets = [ROOT_KEY[1], url.rpartition("=")[2], customer_key, created["secret_key"]]
    assert created["access_key"] in audit_text(store) and not [it for it in secrets if it in audit_text(store)]


@everywhere
def test_a_past_refusal_is_explained_by_the_policies_of_its_time(store, bucket):
    key = store.new_user(bucket, ("s3:ListBucket", "*"))
    refused = refusal(client(store, "s3", key, gateways(store)[-1]).get_object, Bucket=bucket, Key="a")
    store.admin(f"iam user attach {bucket} read-only")
    text = store.admin(f"iam explain --request {refused['ResponseMetadata']['RequestId']}")
    assert f"user/{bucket}" in text and f"s3:GetObject on arn:aws:s3:::{bucket}/a: denied" in text


@everywhere
def test_a_trace_shows_the_selected_requests_of_all_gateways(store, bucket):
    command = [BINARY, "admin", "--endpoint", store.admin_url, "trace", "--bucket", bucket, "--key", "x", "--status", "4xx"]
    with subprocess.Popen(command, env=store.environment, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as trace:
        timer = threading.Timer(120, trace.kill)
        timer.start()
        try:
            assert trace.stderr.readline().startswith("Tracing")
            for url in gateways(store):
                s3 = client(store, "s3", url=url)
                s3.put_object(Bucket=bucket, Key="x1")
                refusal(s3.get_object, Bucket=bucket, Key="y")
                wanted = refusal(s3.get_object, Bucket=bucket, Key="x\n2")["ResponseMetadata"]["RequestId"]
                line = trace.stdout.readline()
                assert f"{wanted} 404 NoSuchKey" in line and line.endswith(f"GetObject {bucket}/x\\n2\n")
        finally:
            timer.cancel()
            trace.kill()


def await_first_line(store):
    """Strict mode refuses requests until the line `Start` is durable."""
    wait("the audit log", lambda: fetch(store.s3_url)[0] not in [0, 503])


def bucket_text(store):
    return "".join(store.read("logs", key).decode() for key in store.keys("logs"))


def file_text(store):
    """A kill may cut a line short. Its request was not acknowledged."""
    return "\n".join(line for line in audit_text(store).split("\n") if is_json(line))


def is_json(line):
    with contextlib.suppress(ValueError):
        return json.loads(line)


@pytest.mark.parametrize(("target", "read"), [("audit.jsonl", file_text), ("s3://logs/audit", bucket_text)])
def test_every_acknowledged_request_survives_kills_in_strict_mode(target, read):
    with Serve(f'[audit]\ntarget = "{target}"\nstrict = true') as store, concurrent.futures.ThreadPoolExecutor() as pool:
        await_first_line(store)
        store.s3.create_bucket(Bucket="data")
        acknowledged, stop = {}, threading.Event()

        def load(s3):
            while not stop.is_set():
                key = f"{uuid.uuid4()}{ODD_KEY}"
                try:
                    for call in [s3.put_object, s3.head_object]:
                        acknowledged[call(Bucket="data", Key=key)["ResponseMetadata"]["RequestId"]] = key
                except (BotoCoreError, ClientError):
                    stop.wait(0.05)

        loads = [pool.submit(load, client(store, "s3")) for _ in range(4)]
        try:
            for _ in range(3):
                enough = len(acknowledged) + 40
                wait("requests", lambda enough=enough: len(acknowledged) > enough)
                store.restart()
        finally:
            stop.set()
        for it in loads:
            it.result()
        await_first_line(store)
        logged = events(read(store))
        assert {request: logged.get(request, {}).get("key") for request in acknowledged} == acknowledged
        assert not [it for it in logged.values() if (it.get("bucket"), it.get("operation")) == ("logs", "PutObject")]


class Receiver(Background):
    status, text, authorization = 200, "", None

    def new_server(self):
        owner = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                lines, status = self.rfile.read(int(self.headers["Content-Length"])).decode(), owner.status
                owner.text += lines if status == 200 else ""
                owner.authorization = self.headers["Authorization"]
                self.send_response(status)
                self.end_headers()

            def log_message(self, *_):
                pass

        return http.server.HTTPServer(("127.0.0.1", self.port), Handler)


@pytest.mark.parametrize("is_strict", [True, False])
def test_the_setting_decides_whether_a_failing_webhook_stops_requests(is_strict, tmp_path):
    (tmp_path / "token").write_text("\ufeffsecret\r\n")
    settings = f'strict = {json.dumps(is_strict)}\ntoken_file = "{tmp_path}/token"'
    with Receiver() as receiver, Serve(f'[audit]\ntarget = "{receiver.url}/in"\n{settings}') as store:
        s3, is_ready = client(store, "s3"), lambda: fetch(f"{store.admin_url}/readyz")[0] == 200
        is_failing = lambda: b"\nholdfast_audit_failing 1" in fetch(f"{store.admin_url}/metrics")[2]
        wait("the first event", lambda: receiver.text and is_ready())
        receiver.status = 500
        first = threading.Thread(target=fetch, args=[f"{store.s3_url}/first"])
        first.start()
        wait("the failure", is_failing)
        assert is_ready() != is_strict and b"audit-log-failing" in fetch(f"{store.admin_url}/readyz?findings")[2]
        if is_strict:
            assert error_of(s3.create_bucket, Bucket="second") == "ServiceUnavailable"
        else:
            s3.create_bucket(Bucket="second")
        assert receiver.authorization == "Bearer secret"
        (tmp_path / "token").write_text("rotated")
        wait("the new token", lambda: receiver.authorization == "Bearer rotated")
        receiver.status = 200
        first.join()
        wait("the recovery", lambda: not is_failing())
        assert len(s3.list_buckets()["Buckets"]) == (not is_strict)
        wait("the events", lambda: "ListBuckets" in receiver.text)
        assert {it.get("bucket") for it in events(receiver.text).values()} == {None, "first", *["second"] * (not is_strict)}
