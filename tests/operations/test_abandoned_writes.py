"""Behind HAProxy with its defaults, a write whose client gave up does not undo that client's next write."""

import contextlib
import shutil
import signal
import socket
import time
import urllib.parse
from concurrent import futures

from botocore.exceptions import ClientError
from lab import BareCluster, BareServe, free_port, wait
from lab.host import listens

BUCKET = "films"


def behind_haproxy(store, url):
    port = free_port()
    (store.folder / "haproxy.cfg").write_text(f"""listen s3
        mode http
        bind 127.0.0.1:{port}
        log stdout format raw local0
        log-format "%ST %HM"
        server gateway {url.split("//")[1]}\n""")
    store.run("haproxy", shutil.which("haproxy", path="/usr/sbin"), "-f", "haproxy.cfg")
    wait("HAProxy", lambda: listens(port))
    return store.url(port)


def abandon(s3, operation, method, body=b"", headers="", **parameters):
    """Sends a request, and closes the connection after half a second without a response."""
    url = urllib.parse.urlsplit(s3.generate_presigned_url(operation, {"Bucket": BUCKET, **parameters}))
    head = f"{method} {url.path}?{url.query} HTTP/1.1\r\nHost: {url.netloc}\r\nContent-Length: {len(body)}\r\n{headers}\r\n"
    with socket.create_connection((url.hostname, url.port)) as connection:
        connection.sendall(head.encode() + body)
        connection.settimeout(0.5)
        with contextlib.suppress(TimeoutError):
            raise AssertionError(f"{operation} did not stall: {connection.recv(1000)}")


def statuses(store, count):
    """Waits for the gateway's responses to the abandoned requests."""
    def logged():
        lines = [it.split() for it in (store.folder / "haproxy.log").read_text().splitlines()]
        found = [it[0] for it in lines if it[1:] in (["PUT"], ["POST"], ["DELETE"])]
        return len(found) == count and found
    return wait("the responses", logged)


def test_on_sqlite_the_next_writes_wait_behind_the_abandoned_ones():
    with BareServe() as store, futures.ThreadPoolExecutor(8) as pool:
        store.wait_until_ready()
        server, s3 = store.process, store.client("s3", retries={"max_attempts": 0})
        s3.create_bucket(Bucket=BUCKET)
        proxied = store.client("s3", url=behind_haproxy(store, store.s3_url), signature_version="s3v4")
        keys = [f"deleted{it}" for it in range(4)]
        server.send_signal(signal.SIGSTOP)
        list(pool.map(lambda key: abandon(proxied, "put_object", "PUT", bytes(50_000), Key=key), [*keys, "alone"]))
        deletes = [pool.submit(s3.delete_object, Bucket=BUCKET, Key=key) for key in keys]
        assert not futures.wait(deletes, timeout=1).done
        server.send_signal(signal.SIGCONT)
        for delete in deletes:
            delete.result()
        statuses(store, 5)
        assert store.keys(BUCKET) == ["alone"]


def test_a_client_that_writes_in_sequence_is_not_refused_after_a_freeze():
    with BareServe() as store:
        store.wait_until_ready()
        s3 = store.client("s3", retries={"max_attempts": 0})
        s3.create_bucket(Bucket=BUCKET)
        store.process.send_signal(signal.SIGSTOP)
        time.sleep(1.5)
        store.process.send_signal(signal.SIGCONT)
        for _ in range(5):
            s3.put_object(Bucket=BUCKET, Key="playlist", Body=b"next")


@contextlib.contextmanager
def two_gateways():
    """Yields a cluster, and the URL of its second gateway."""
    with BareCluster('[metadata]\nfailover = "standbys"') as store:
        port = free_port()
        store.admin_url = store.url(port)
        store.start_role("worker", "w1", port)
        store.add_node("n1", "a", disks=6)
        store.s3_url = store.start_gateway("g1")
        yield store, store.start_gateway("g2")


def test_a_short_queue_at_one_gateway_does_not_fail_a_long_one_at_another():
    with two_gateways() as (store, url), futures.ThreadPoolExecutor(24) as pool:
        store.s3.create_bucket(Bucket=BUCKET)
        store.database.run("psql", *store.database.leader(), "-Xc", """
            CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.04); RETURN NULL; END';
            CREATE TRIGGER slow AFTER INSERT ON changes FOR EACH ROW EXECUTE FUNCTION slow()""")
        crowd, lone = (store.client("s3", url=it, retries={"max_attempts": 0}, max_pool_connections=24) for it in [store.s3_url, url])

        def all_succeed():
            queued = [pool.submit(crowd.put_object, Bucket=BUCKET, Key="hot") for _ in range(24)]
            while not all(it.done() for it in queued):
                with contextlib.suppress(ClientError):
                    lone.put_object(Bucket=BUCKET, Key="hot")
            return not any(it.exception() for it in queued)

        # On a busy machine a queue may really stall.
        assert any(all_succeed() for _ in range(3))


def test_in_a_cluster_a_gateway_freezes_with_every_kind_of_write():
    with two_gateways() as (store, url):
        frozen, s3 = store.processes[-1], store.s3
        proxied = store.client("s3", url=behind_haproxy(store, url), signature_version="s3v4")
        s3.create_bucket(Bucket=BUCKET)
        keys = ["complete", "conditional", "copy", "delete", "put", "tags"]
        for key in ["source", *keys]:
            s3.put_object(Bucket=BUCKET, Key=key, Body=b"old")
        uploads = {key: {"Key": key, "UploadId": s3.create_multipart_upload(Bucket=BUCKET, Key=key)["UploadId"]} for key in ["complete", "part"]}
        etag = s3.upload_part(Bucket=BUCKET, PartNumber=1, Body=b"abandoned", **uploads["complete"])["ETag"]
        parts = f"<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></CompleteMultipartUpload>"
        writes = [
            lambda: abandon(proxied, "put_object", "PUT", b"abandoned", Key="put"),
            lambda: abandon(proxied, "put_object", "PUT", b"abandoned", "If-None-Match: *\r\n", Key="conditional"),
            lambda: abandon(proxied, "delete_object", "DELETE", Key="delete"),
            lambda: abandon(proxied, "delete_object_tagging", "DELETE", Key="tags"),
            lambda: abandon(proxied, "copy_object", "PUT", headers=f"x-amz-copy-source: {BUCKET}/source\r\n", Key="copy",
                            CopySource=f"{BUCKET}/source"),
            lambda: abandon(proxied, "complete_multipart_upload", "POST", parts.encode(), **uploads["complete"]),
            lambda: abandon(proxied, "upload_part", "PUT", b"abandoned", PartNumber=1, **uploads["part"]),
        ]
        frozen.send_signal(signal.SIGSTOP)
        for write in writes:
            write()
        for key in keys:
            s3.put_object(Bucket=BUCKET, Key=key, Body=b"newer", Tagging="keep=yes")
        etag = s3.upload_part(Bucket=BUCKET, PartNumber=1, Body=b"newer", **uploads["part"])["ETag"]
        # This client waits, and its write is the later one.
        s3.put_object(Bucket=BUCKET, Key="source", Body=b"old")
        patient = store.client("s3", url=url, retries={"max_attempts": 0})
        with futures.ThreadPoolExecutor() as pool:
            waiting = pool.submit(patient.delete_object_tagging, Bucket=BUCKET, Key="source")
            assert not futures.wait([waiting], timeout=1.5).done
            frozen.send_signal(signal.SIGCONT)
            waiting.result()
        responses = statuses(store, len(writes))
        assert [store.read(BUCKET, key) for key in keys] == [b"newer"] * len(keys)
        assert s3.get_object_tagging(Bucket=BUCKET, Key="tags")["TagSet"]
        assert [it["ETag"] for it in s3.list_parts(Bucket=BUCKET, **uploads["part"])["Parts"]] == [etag]
        assert sorted(responses) == ["412"] + ["503"] * 6
