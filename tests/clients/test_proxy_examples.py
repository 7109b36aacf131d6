"""The proxy configurations of edge.md, with the real programs and HTTPS."""

import contextlib
import http.client
import json
import re
import ssl
import subprocess

import pytest
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from conftest import needs_own_server
from lab import ROOT, BareServe, free_port, wait
from lab.host import listens

pytestmark = needs_own_server
NGINX = """daemon off; master_process off; pid nginx.pid; error_log stderr; events {}
http { access_log off; client_body_temp_path nginx; proxy_temp_path nginx; fastcgi_temp_path nginx; uwsgi_temp_path nginx; scgi_temp_path nginx;
"""
# The test's proxies listen on loopback, and contact nothing but the store.
CADDY = "{\n admin off\n auto_https disable_redirects\n ocsp_stapling off\n default_bind 127.0.0.1\n}\n"
TRAEFIK = "global: {checkNewVersion: false, sendAnonymousUsage: false}\n"


def examples(store, heading, port):
    section = (ROOT / "docs/edge.md").read_text().split(f"### {heading}\n")[1].split("\n### ")[0]
    for old, new in [("/etc/holdfast", store.folder), ("127.0.0.1:9000", store.s3_url.removeprefix("http://")), ("s3.example.com", "localhost"),
                     ("listen 443", f"listen 127.0.0.1:{port}"), ('":443"', f'"127.0.0.1:{port}"'), (":443 ", f":{port} ")]:
        section = section.replace(old, str(new))
    return re.findall(r"```\w+\n(.*?)```", section, re.DOTALL)


def start(store, name, port):
    main, *routes = examples(store, name, port)
    file, text, command = {
        "nginx": ("nginx.conf", NGINX + main + "}", ["nginx/usr/sbin/nginx", "-e", "stderr", "-p", store.folder, "-c"]),
        "Caddy": ("Caddyfile", CADDY + main, ["caddy/bin/caddy", "run", "--config"]),
        "Traefik": ("traefik.yaml", TRAEFIK + main, ["traefik/bin/traefik", "--configFile"]),
    }[name]
    (store.folder / file).write_text(text)
    (store.folder / "routes.yaml").write_text("".join(routes))
    process = store.run(name, ROOT / "target" / command[0], *command[1:], store.folder / file)

    def serves():
        assert process.poll() is None, (store.folder / f"{name}.log").read_text()
        with contextlib.suppress(OSError):
            return listens(port) and send(store, port, "GET", "/")[0] == 200

    wait(name, serves)


class SignsEveryHeader(S3SigV4Auth):
    def headers_to_sign(self, request):
        headers = super().headers_to_sign(request)
        for name in {"expect", "transfer-encoding"} & {it.lower() for it in request.headers}:
            headers[name] = request.headers[name]
        return headers


def send(store, port, method, path, body=None, headers=None):
    request = AWSRequest(method, f"https://localhost:{port}{path}", headers, body)
    SignsEveryHeader(Credentials(*store.key), "s3", "us-east-1").add_auth(request)
    tls = ssl.create_default_context(cafile=store.folder / "tls.crt")
    with contextlib.closing(http.client.HTTPSConnection("localhost", port, timeout=60, context=tls)) as connection:
        connection.request(method, path, body, dict(request.headers), encode_chunked="Transfer-Encoding" in request.headers)
        response = connection.getresponse()
        return response.status, response.read()


@pytest.fixture(scope="module")
def store():
    with BareServe('[gateway]\nclient_address = "x-forwarded-for"\ntrusted_proxies = ["127.0.0.1"]') as store:
        subprocess.run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=localhost", "-addext", "subjectAltName=DNS:localhost",
                        "-keyout", "tls.key", "-out", "tls.crt"], cwd=store.folder, check=True, capture_output=True)
        store.wait_until_ready()
        yield store


@pytest.mark.parametrize("name", ["nginx", "Caddy", "Traefik"])
def test_the_example_passes_signed_requests_unchanged(store, name, monkeypatch):
    port, bucket = free_port(), name.lower()
    start(store, name, port)
    monkeypatch.setenv("AWS_CA_BUNDLE", str(store.folder / "tls.crt"))
    monkeypatch.setattr("boto3.DEFAULT_SESSION", None)
    s3 = store.client("s3", url=f"https://localhost:{port}", signature_version="s3v4", retries={"total_max_attempts": 1})
    s3.create_bucket(Bucket=bucket)
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": f"arn:aws:s3:::{bucket}/*",
            "Condition": {"Bool": {"aws:SecureTransport": "false"}}}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [deny]}))
    keys, metadata = sorted(["a//b", "a/../c", "a/./d/", "e f+g%2Fh?i#j;k\\l", "größe"]), {"a_b.c": "d"}
    for key in keys:
        s3.put_object(Bucket=bucket, Key=key, Body=key.encode() * 300_000, Metadata=metadata)
        found = s3.get_object(Bucket=bucket, Key=key)
        assert found["Body"].read() == key.encode() * 300_000
        assert {name.lower(): value for name, value in found["Metadata"].items()} == metadata
    assert store.keys(bucket) == keys

    path = f"/{bucket}/k"
    assert send(store, port, "PUT", path, b"one", {"Expect": "100-continue"}) == (200, b"")
    assert send(store, port, "GET", path, None, {"Content-Length": "0"}) == (200, b"one")
    # As boto3 1.36.0 uploads.
    chunks = b"3\r\ntwo\r\n0\r\nx-amz-checksum-crc32:EcqKZg==\r\n\r\n"
    streamed = {"Transfer-Encoding": "chunked", "Content-Encoding": "aws-chunked", "x-amz-trailer": "x-amz-checksum-crc32",
                "x-amz-decoded-content-length": "3"}
    with monkeypatch.context() as patch:
        patch.setattr(SignsEveryHeader, "payload", lambda *_: "STREAMING-UNSIGNED-PAYLOAD-TRAILER")
        assert send(store, port, "PUT", path, chunks, streamed) == (200, b"")
    assert send(store, port, "GET", path) == (200, b"two")
    assert send(store, port, "DELETE", path, None, {"Content-Length": "0"}) == (204, b"")
    assert send(store, port, "GET", path)[0] == 404
