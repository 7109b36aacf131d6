"""The bytes of responses, as a client sees them that compares names by case and searches documents for text."""

import os
import re
import socket

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from conftest import REGION, ROOT_KEY, needs_own_server, own_server, sends_customer_keys

DATE = r"[A-Z][a-z]{2}, \d\d [A-Z][a-z]{2} \d{4} \d\d:\d\d:\d\d GMT"
ETAG = '"5d41402abc4b2a76b9719d911017c592"'


class Raw:
    """One exchange. Every header name in it must be spelled as AWS does."""

    def __init__(self, store, method, target, body=b"", headers=(), *, website=None, version="1.1"):
        request = AWSRequest(method, store.endpoint + target, dict(headers), body)
        if not website:
            S3SigV4Auth(Credentials(*ROOT_KEY), "s3", REGION).add_auth(request)
        sent = {"Host": website or store.s3, "Connection": "close", "Content-Length": len(body), **request.headers}
        lines = [f"{method} {target} HTTP/{version}", *(f"{name}: {value}" for name, value in sent.items()), "", ""]
        host, port = store.s3.split(":")
        with socket.create_connection((host, int(port)), 60) as connection, connection.makefile("rb") as response:
            connection.sendall("\r\n".join(lines).encode() + body)
            head, _, self.body = response.read().decode().partition("\r\n\r\n")
        self.status, *lines = head.split("\r\n")
        self.names = [line.split(": ", 1)[0] for line in lines]
        self.headers = dict(line.split(": ", 1) for line in lines)
        for name in self.names:
            assert name == spelled(name), head
            assert name == "Vary" or self.names.count(name) == 1, head
        assert re.fullmatch(DATE, self.headers["Date"])

    def has(self, status, names=""):
        assert self.status == f"HTTP/1.1 {status}", self.body
        assert set(names.split()) <= set(self.headers)
        return self


def spelled(name):
    name = name.lower()
    return name if name.startswith(("x-amz", "x-holdfast-")) else {"etag": "ETag"}.get(name, name.title())


def test_objects(holdfast, bucket):
    path = f"/{bucket}/k"
    stored = {"Cache-Control": "no-cache", "Content-Disposition": "inline", "Content-Encoding": "identity", "Content-Language": "de",
              "Content-Type": "text/plain", "Expires": "0", "X-Amz-Meta-Camel-Case": "1"}
    assert Raw(holdfast, "PUT", path, b"hello", stored).has("200 OK", "Content-Length Connection x-amz-request-id").headers["ETag"] == ETAG
    for method in ["GET", "HEAD"]:
        read = Raw(holdfast, method, path).has("200 OK", " ".join(["Accept-Ranges", *map(spelled, stored)]))
        assert (read.headers["Content-Length"], read.headers["ETag"]) == ("5", ETAG)
        assert re.fullmatch(DATE, read.headers["Last-Modified"])
    assert Raw(holdfast, "HEAD", path, version="1.0").headers["Content-Length"] == "5"
    Raw(holdfast, "GET", path, headers={"Range": "bytes=1-2"}).has("206 Partial Content", "Content-Range")
    Raw(holdfast, "GET", path, headers={"If-None-Match": ETAG}).has("304 Not Modified", "ETag Last-Modified Cache-Control")
    Raw(holdfast, "GET", path, headers={"Range": "bytes=9-"}).has("416 Requested Range Not Satisfiable", "Content-Range")
    Raw(holdfast, "DELETE", path).has("204 No Content")
    Raw(holdfast, "GET", path).has("404 Not Found", "Content-Type Content-Length")


def test_an_upload_in_parts(holdfast, bucket):
    upload = re.search("<UploadId>(.*)</UploadId>", Raw(holdfast, "POST", f"/{bucket}/k?uploads").body)[1]
    assert Raw(holdfast, "PUT", f"/{bucket}/k?partNumber=1&uploadId={upload}", b"hello").headers["ETag"] == ETAG


@sends_customer_keys
def test_a_name_that_is_sent_twice(holdfast, s3, bucket):
    sent = {}

    def note(request, **_):
        sent.update({name: value for name, value in request.headers.items() if "-customer-" in name})

    client = holdfast.client("s3")
    client.meta.events.register("before-sign.s3", note)
    client.put_object(Bucket=bucket, Key="k", SSECustomerAlgorithm="AES256", SSECustomerKey=os.urandom(32))
    assert Raw(holdfast, "GET", f"/{bucket}/k", headers=sent).has("200 OK", "Vary").names.count("Vary") == 2


def test_a_preflight(holdfast, s3, bucket):
    rule = {"AllowedOrigins": ["https://a.example"], "AllowedMethods": ["PUT"], "AllowedHeaders": ["*"], "ExposeHeaders": ["ETag"], "MaxAgeSeconds": 9}
    s3.put_bucket_cors(Bucket=bucket, CORSConfiguration={"CORSRules": [rule]})
    asked = {"Origin": "https://a.example", "Access-Control-Request-Method": "PUT", "Access-Control-Request-Headers": "range"}
    names = ["Allow-Origin", "Allow-Methods", "Allow-Headers", "Allow-Credentials", "Expose-Headers", "Max-Age"]
    Raw(holdfast, "OPTIONS", f"/{bucket}/k", headers=asked).has("200 OK", " ".join(f"Access-Control-{it}" for it in names))


def test_a_listing(holdfast, s3, bucket):
    s3.put_object(Bucket=bucket, Key="k", Body=b"hello")
    start, _, entry = Raw(holdfast, "GET", f"/{bucket}").body.partition("<Contents>")
    assert start == ('<?xml version="1.0" encoding="UTF-8"?>\n<ListBucketResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/">'
                     f"<Name>{bucket}</Name><Prefix></Prefix><Marker></Marker><MaxKeys>1000</MaxKeys><IsTruncated>false</IsTruncated>")
    assert re.match(r"<Key>k</Key><LastModified>\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.000Z</LastModified><ETag>&quot;\w{32}&quot;</ETag>", entry)


@needs_own_server
def test_websites_and_refusals():
    with own_server("--website-domain", "web.example", "--new-bucket-acls") as store:
        s3, site = store.client("s3"), {"website": "site.web.example"}
        Raw(store, "PUT", "/site").has("200 OK", "Location")
        s3.put_bucket_website(Bucket="site", WebsiteConfiguration={"IndexDocument": {"Suffix": "index.html"}})
        s3.put_object(Bucket="site", Key="a/index.html", Body=b"hello", ACL="public-read")
        Raw(store, "GET", "/a/", **site).has("200 OK", "ETag Content-Length Last-Modified")
        Raw(store, "GET", "/a/", headers={"Range": "bytes=9-"}, **site).has("416 Requested Range Not Satisfiable", "Content-Type")
        Raw(store, "GET", "/a", **site).has("302 Found", "Location")
        Raw(store, "GET", "/absent", **site).has("403 Forbidden", "Content-Type x-amz-error-code")
        Raw(store, "DELETE", "/a/", **site).has("405 Method Not Allowed", "Allow")
        Raw(store, "GET", "/site", headers={"x-long": "x" * 9000}).has("400 Bad Request", "Content-Length")
