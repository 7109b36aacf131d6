"""Ranges, validators and caching by RFC 9110 and 9111, as a browser or a cache sees them."""

import email.utils
import http.client
import urllib.parse

import pytest

BODY = b"0123456789"
OTHER = '"0123456789abcdef0123456789abcdef"'
PAST = "Thu, 01 Jan 2004 00:00:00 GMT"
FUTURE = "Fri, 01 Jan 2100 00:00:00 GMT"


@pytest.fixture
def send(s3, bucket):
    """Sends a presigned request with further headers. Returns status, headers and body."""
    def send(method, headers=None, body=None, key="k", **parameters):
        url = urllib.parse.urlsplit(s3.generate_presigned_url(
            f"{method.lower()}_object", {"Bucket": bucket, "Key": key, **parameters}))
        connection = http.client.HTTPConnection(url.netloc, timeout=60)
        connection.request(method, f"{url.path}?{url.query}", body, headers or {})
        response = connection.getresponse()
        result = response.status, response.headers, response.read()
        connection.close()
        return result
    return send


def shifted(date, seconds):
    return email.utils.formatdate(email.utils.parsedate_to_datetime(date).timestamp() + seconds, usegmt=True)


def test_if_range_sends_the_range_only_of_the_same_object(send):
    send("PUT", body=BODY)
    headers = send("HEAD")[1]
    etag, date = headers["ETag"], headers["Last-Modified"]
    for validator in [etag, date]:
        status, headers, body = send("GET", {"Range": "bytes=7-", "If-Range": validator})
        assert (status, headers["Content-Range"], body) == (206, "bytes 7-9/10", b"789")
        assert send("GET", {"Range": "bytes=10-", "If-Range": validator})[0] == 416
        assert send("GET", {"If-Range": validator})[::2] == (200, BODY)
    for validator in [OTHER, f"W/{etag}", "*", "", shifted(date, 1), shifted(date, -1)]:
        for wanted in ["bytes=7-", "bytes=10-"]:
            status, headers, body = send("GET", {"Range": wanted, "If-Range": validator})
            assert (status, headers["Content-Range"], body) == (200, None, BODY), validator


def test_conditions_come_before_the_range(send):
    etag = send("PUT", body=BODY)[1]["ETag"]
    for condition, status in [
        ({"If-None-Match": f"{OTHER}, W/{etag}"}, 304),
        ({"If-Match": f"W/{etag}"}, 412),
        ({"If-Match": ""}, 412),
        ({"If-None-Match": ""}, 416),
        ({"If-Unmodified-Since": "yesterday"}, 416),
        ({"If-Unmodified-Since": f"{PAST}, {PAST}"}, 416),
    ]:
        assert send("GET", {"Range": "bytes=10-", **condition})[0] == status, condition


def test_a_304_renews_a_cached_copy(s3, bucket, send):
    s3.put_object(Bucket=bucket, Key="k", Body=BODY, CacheControl="max-age=60", Expires=FUTURE)
    for method in ["GET", "HEAD"]:
        for parameters, cache_control in [({}, "max-age=60"), ({"ResponseCacheControl": "private"}, "private")]:
            full = send(method, **parameters)[1]
            status, headers, body = send(method, {"If-None-Match": full["ETag"]}, **parameters)
            assert (status, body, headers["Cache-Control"]) == (304, b"", cache_control)
            assert headers["Date"] and headers["Content-Length"] in (None, "10")
            assert headers["Vary"].startswith("Origin")
            for name in ["ETag", "Last-Modified", "Expires", "Vary"]:
                assert headers[name] == full[name], name


@pytest.mark.parametrize("method, success", [("PUT", 200), ("DELETE", 204)])
def test_writes_and_deletes_evaluate_every_condition(send, method, success):
    etag = send("PUT", body=BODY)[1]["ETag"]
    body = b"new" if method == "PUT" else None
    for condition, holds in [
        ({"If-Match": "*"}, True),
        ({"If-Match": f"{OTHER}, {etag}"}, True),
        ({"If-Match": f"{OTHER}, W/{etag}"}, False),
        ({"If-None-Match": OTHER}, True),
        ({"If-None-Match": f"{OTHER}, W/{etag}"}, False),
        ({"If-None-Match": "*"}, False),
        ({"If-Match": "*", "If-None-Match": etag}, False),
        ({"If-Unmodified-Since": FUTURE}, True),
        ({"If-Unmodified-Since": PAST}, False),
        ({"If-Unmodified-Since": PAST, "If-Match": etag}, True),
    ]:
        send("PUT", body=BODY)
        assert send(method, condition, body)[0] == (success if holds else 412), condition
        assert (send("GET")[2] != BODY) == holds, condition
    assert send(method, {"If-Match": "*"}, body, key="a")[0] == (412 if method == "PUT" else 404)
    assert send(method, {"If-None-Match": etag}, body, key="a")[0] == success
    assert send(method, {"If-Unmodified-Since": PAST}, body, key="b")[0] == success


def test_a_put_of_a_range_is_refused_and_leaves_the_object(send):
    # `curl -C - -T` sends the first.
    assert send("PUT", {"Content-Range": "bytes 0-9/10"}, BODY)[0] == 200
    for partial in ["bytes 6-9/10", "bytes 0-3/10", "bytes 0-3/*", "bytes */4", "bytes 0-9/10"]:
        status, _, error = send("PUT", {"Content-Range": partial}, BODY[6:])
        assert status == 400 and b"Content-Range" in error, partial
    assert send("GET")[2] == BODY
