"""An S3 client that remembers each acknowledged write, and a load that checks what it reads."""

import functools
import hashlib
import hmac
import http.client
import itertools
import os
import random
import re
import socket
import ssl
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from lab import wait_until

# The status of a request that got no complete response.
NO_RESPONSE = 0
CONNECT_SECONDS = 15


@functools.cache
def trusting(authority):
    """Reads the file once, as a client does: a story may lose the folder that has it."""
    return ssl.create_default_context(cafile=authority)


class Bucket:
    def __init__(self, name, key_file):
        self.name, self.objects = name, {}
        self.key = [re.search(rf"{it}='?(\w+)", key_file)[1] for it in ["ACCESS_KEY(?:_ID)?", "SECRET_(?:ACCESS_)?KEY"]]
        self.port, self.region, self.timeout = 9000, "us-east-1", 120
        # With the file of a certificate authority, requests use HTTPS.
        self.authority = next(iter(re.findall(r"AWS_CA_BUNDLE='?([^'\n]+)", key_file)), None)

    def sign(self, method, host, path):
        now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        headers = {"host": host, "x-amz-content-sha256": "UNSIGNED-PAYLOAD", "x-amz-date": now}
        names, scope = ";".join(headers), f"{now[:8]}/{self.region}/s3/aws4_request"
        request = "\n".join([method, path, "", *map(":".join, headers.items()), "", names, "UNSIGNED-PAYLOAD"])
        signature = f"AWS4{self.key[1]}".encode()
        for text in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(request.encode()).hexdigest()}"]:
            signature = hmac.digest(signature, text.encode(), "sha256")
        fields = f"Credential={self.key[0]}/{scope}, SignedHeaders={names}, Signature={signature.hex()}"
        return headers | {"authorization": f"AWS4-HMAC-SHA256 {fields}"}

    def request(self, host, key, body=None):
        """A GET, or with a body a PUT. Returns the status and the body of the response."""
        method, host, path = "GET" if body is None else "PUT", f"{host}:{self.port}", f"/{self.name}/{key}"
        if self.authority:
            connection = http.client.HTTPSConnection(host, timeout=CONNECT_SECONDS, context=trusting(self.authority))
        else:
            connection = http.client.HTTPConnection(host, timeout=CONNECT_SECONDS)
        try:
            connection.connect()
            connection.sock.settimeout(self.timeout)
            # Notices a killed machine long before the timeout.
            connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            for option, value in [(socket.TCP_KEEPIDLE, 5), (socket.TCP_KEEPINTVL, 5), (socket.TCP_USER_TIMEOUT, 45_000)]:
                connection.sock.setsockopt(socket.IPPROTO_TCP, option, value)
            connection.request(method, path, body, self.sign(method, host, path))
            response = connection.getresponse()
            return response.status, response.read()
        except (OSError, http.client.HTTPException) as error:
            return NO_RESPONSE, repr(error).encode()
        finally:
            connection.close()

    def put(self, host, size):
        key, body = os.urandom(8).hex(), random.randbytes(size)
        status, response = self.request(host, key, body)
        if status == 200:
            self.objects[key] = body
        return status, response

    def write(self, host):
        """One object that is stored as copies, and one that is split into fragments."""
        return all(self.put(host, size)[0] == 200 for size in [30_000, 300_000])

    def read_all(self, host, keys=None):
        def check(key):
            def response():
                """Retries a timeout or a 503, as an SDK does: a busy machine can cause a database failover."""
                result = self.request(host, key)
                return result[0] not in (NO_RESPONSE, 503) and result

            status, body = wait_until(f"{host} answers a read of {key}", response)
            assert status == 200, f"{host} can't read {key}: {status} {body}"
            assert body == self.objects[key], f"{host} returns other bytes for {key}"

        with ThreadPoolExecutor(8) as pool:
            list(pool.map(check, list(self.objects if keys is None else keys)))


class Load:
    """Within `with`, each host has a client that writes new objects and one that reads acknowledged ones, without retries.

    A 503 or a missing response is listed in `failures`. Any other error, or wrong bytes, fails the test.
    """

    def __init__(self, bucket, hosts, pause=1):
        self.bucket, self.pause = bucket, pause
        # Each write is (host, sent, acknowledged), in the time of `time.monotonic`.
        self.writes, self.failures, self.errors = [], [], []
        self.stopped = threading.Event()
        self.clients = [threading.Thread(target=client, args=[it], daemon=True) for it in hosts for client in [self.write, self.read]]

    def __enter__(self):
        self.started = time.monotonic()
        for client in self.clients:
            client.start()
        return self

    def __exit__(self, failure, *_):
        self.stopped.set()
        self.ended = time.monotonic()
        if not failure:
            for client in self.clients:
                client.join()
            assert not self.errors, self.errors

    def write(self, host):
        for size in itertools.cycle([30_000, 100_000]):
            sent = time.monotonic()
            if self.succeeded(f"PUT on {host}", *self.bucket.put(host, size)):
                self.writes.append((host, sent, time.monotonic()))
            if self.stopped.wait(self.pause):
                return

    def read(self, host):
        while not self.stopped.wait(self.pause):
            if self.bucket.objects:
                key = random.choice(list(self.bucket.objects))
                status, body = self.bucket.request(host, key)
                if self.succeeded(f"GET {key} on {host}", status, body) and body != self.bucket.objects[key]:
                    self.errors.append(f"{host} returns other bytes for {key}")

    def succeeded(self, request, status, body):
        if status != 200:
            problems = self.failures if status in (NO_RESPONSE, 503) else self.errors
            problems.append(f"{time.strftime('%T')} {request}: {status} {body}")
        return status == 200

    def wait_for_write(self, host):
        """Waits until the host acknowledges a write that was sent after this call."""
        now = time.monotonic()
        wait_until(f"{host} accepts writes", lambda: any(it[0] == host and it[1] > now for it in self.writes), pause=0.2)

    def report(self, event):
        counts = f"{len(self.writes)} writes, {len(self.failures)} failed requests"
        print(f"{event}: at most {self.seconds_without_writes():.1f} s without writes, with {self.pause} s between requests ({counts})")
        # A refused connection only says that the machine is off or restarts.
        for failure in self.failures:
            if "ConnectionRefused" not in failure and "No route" not in failure:
                print(f"  {failure[:300]}")

    def seconds_without_writes(self):
        """After `with`: the longest time in which no host acknowledged a write."""
        times = sorted([self.started, self.ended, *(it[2] for it in self.writes if it[2] < self.ended)])
        return max(later - earlier for earlier, later in itertools.pairwise(times))
