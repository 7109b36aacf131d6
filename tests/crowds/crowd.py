"""Hundreds of S3 clients in one thread, some of which stall, and stores whose processes have a memory cap."""

import asyncio
import base64
import collections
import dataclasses
import hashlib
import os
import pathlib
import re
import socket
import ssl
import urllib.parse

import h2.connection
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from lab import BINARY, BareCluster, BareServe, free_port, self_signed
from lab.machines import Machine, Machines

CAP_MIB = int(os.environ.get("HOLDFAST_TEST_CAP_MIB", "256"))
# One address gets only half of the connections and requests.
ADDRESSES = [f"127.0.0.{it}" for it in range(1, 5)]
# How long stalled clients stay after the last of them has connected.
STALL_SECONDS = 2
# The last is for writes of one key that overtake each other.
EXPECTED_ERRORS = re.compile(b"<Code>SlowDown|<Code>NotImplemented|The write was delayed")

WRAPPER = """#!/bin/sh
case $1 in serve | cluster | gateway | worker | storage-node)
    mkdir {group}-$$ && echo {limit} >{group}-$$/{file} && echo $$ >{group}-$$/cgroup.procs || exit 1
    [ ! -e {group}-$$/memory.swap.max ] || echo 0 >{group}-$$/memory.swap.max
esac
exec {binary} "$@"
"""


class Capped:
    """Gives each of a store's processes a control group with `cap_mib` of memory. Needs root."""

    def __init__(self, *, tls=False, cap_mib=CAP_MIB, **options):
        super().__init__(**options)
        version_1 = re.search(r":memory:(.*)", pathlib.Path("/proc/self/cgroup").read_text())
        parent = f"/sys/fs/cgroup/memory{version_1[1]}" if version_1 else "/sys/fs/cgroup"
        self.group = pathlib.Path(parent, self.folder.name)
        self.binary = self.folder / "capped"
        file = "memory.limit_in_bytes" if version_1 else "memory.max"
        self.binary.write_text(WRAPPER.format(group=self.group, limit=cap_mib << 20, file=file, binary=BINARY))
        self.binary.chmod(0o755)
        self.tls, self.cap_mib = None, cap_mib
        if tls:
            certificate, key = self_signed(self.folder)
            self.environment |= {"HOLDFAST_TLS_CERT": certificate, "HOLDFAST_TLS_KEY": key, "HOLDFAST_CA_FILE": certificate}
            self.tls = ssl.create_default_context(cafile=certificate)

    def close(self):
        super().close()
        for group in self.group.parent.glob(f"{self.group.name}-*"):
            group.rmdir()

    def assert_alive(self, after):
        assert [it.poll() for it in self.processes] == [None] * len(self.processes), f"killed by {after}"
        statuses = [pathlib.Path(f"/proc/{it.pid}/status").read_text() for it in self.processes]
        sizes = [{name: int(kib) >> 10 for name, kib in re.findall(r"(VmHWM|RssFile|RssAnon):\s*(\d+)", it)} for it in statuses]
        peaks = [it["VmHWM"] - it["RssFile"] for it in sizes]
        print(after, "- peak MiB without the program's file:", peaks, "now:", [it["RssAnon"] for it in sizes])
        # The kernel's buffers count against the cap too, and a run that comes closer is killed now and then.
        assert max(peaks) < 0.75 * self.cap_mib, after


class CappedServe(Capped, BareServe):
    def start(self):
        super().start()
        self.wait_until_ready()


class CappedCluster(Capped, BareCluster):
    """One node with all drives, which gets the whole load."""

    def start(self):
        super().start()
        self.config = '[metadata]\nfailover = "standbys"'
        port, node = free_port(), self.start_node("n1", "a", "us-east-1", 6)
        self.admin_url = self.url(port)
        self.start_role("worker", "w1", port)
        self.admin(f"node add n1 --address 127.0.0.1:{node}")
        self.admin("policy update default --protect drive")
        self.s3_url = self.start_gateway("g1")


class CappedMachine(Capped, Machines):
    """One `cluster run`, whose gateway and node share a cap."""

    def __init__(self, **options):
        options.pop("peers", None)
        super().__init__(**options)

    def start(self):
        super().start()
        machine = Machine(self, "m1", "us-east-1")
        self.s3_url, self.admin_url = machine.s3_url, machine.admin_url
        machine.start()
        self.admin(f"node add m1 --address 127.0.0.1:{machine.node_port}")
        self.admin("policy update default --protect drive")
        self.await_port("m1", machine.admin_port, "/readyz?writes")


@dataclasses.dataclass
class Call:
    """`stall` is "body" for a client that withholds its last byte, and "response" for one that reads only the head."""

    method: str
    target: str
    body: bytes = b""
    headers: dict = dataclasses.field(default_factory=dict)
    stall: str = ""
    status: int = 0
    response: bytes = b""


def with_md5(body):
    return {"content-md5": base64.b64encode(hashlib.md5(body).digest()).decode()}


class Unsigned(S3SigV4Auth):
    def payload(self, _):
        return "UNSIGNED-PAYLOAD"


class Crowd:
    def __init__(self, store, keys):
        self.store, self.keys, self.url = store, keys, urllib.parse.urlsplit(store.s3_url)
        self.tls = getattr(store, "tls", None)

    def signed_headers(self, call, number=0):
        request = AWSRequest(call.method, self.store.s3_url + call.target, headers=call.headers)
        Unsigned(Credentials(*self.keys[number % len(self.keys)]), "s3", "us-east-1").add_auth(request)
        return dict(request.headers) | {"content-length": str(len(call.body))}

    async def connect(self, number, tls):
        plain = socket.socket()
        plain.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32 << 10)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        plain.bind((ADDRESSES[number % len(ADDRESSES)], 0))
        plain.setblocking(False)
        await asyncio.get_running_loop().sock_connect(plain, (self.url.hostname, self.url.port))
        return await asyncio.open_connection(sock=plain, ssl=tls, server_hostname=tls and self.url.hostname, limit=16 << 10)

    async def exchange(self, call, number, reader, writer):
        headers = "".join(f"{name}: {value}\r\n" for name, value in self.signed_headers(call, number).items())
        writer.write(f"{call.method} {call.target} HTTP/1.1\r\nhost: {self.url.netloc}\r\n{headers}\r\n".encode())
        body = memoryview(call.body)[:-1] if call.stall == "body" else memoryview(call.body)
        for start in range(0, len(body), 256 << 10):
            writer.write(body[start : start + (256 << 10)])
            await writer.drain()
        head = await reader.readuntil(b"\r\n\r\n")
        call.status = int(head.split()[1])
        length = re.search(rb"(?i)content-length: (\d+)", head)
        if length and call.method != "HEAD" and (call.stall != "response" or call.status >= 300):
            call.response = await reader.readexactly(int(length[1]))

    def at_once(self, calls, meanwhile=lambda: None):
        """Sends each call on a connection of its own, and keeps all open to the end. Returns how often each status came."""

        async def run():
            connections = [await self.connect(number, self.tls) for number in range(len(calls))]
            tasks = [asyncio.create_task(self.exchange(call, number, *connections[number])) for number, call in enumerate(calls)]
            complete = [task for task, call in zip(tasks, calls) if call.stall != "body"]
            await asyncio.wait([*complete, asyncio.create_task(asyncio.sleep(STALL_SECONDS))])
            await asyncio.to_thread(meanwhile)
            for task, (_, writer) in zip(tasks, connections):
                task.cancel()
                writer.transport.abort()
            # A refusal closes the connection of a client that is still sending.
            for outcome in await asyncio.gather(*tasks, return_exceptions=True):
                assert isinstance(outcome, OSError | EOFError | asyncio.CancelledError | None), outcome

        asyncio.run(run())
        failed = [(it.method, it.target[:50], it.status, it.response[:400]) for it in calls
                  if it.status >= 500 and it.response and not EXPECTED_ERRORS.search(it.response)]
        assert not failed, (len(failed), failed[:3])
        return collections.Counter(it.status for it in calls)

    def in_turn(self, calls, connections=16):
        """Sends calls that must all succeed, and returns their responses."""
        calls = list(calls)

        async def client(number):
            reader, writer = await self.connect(number, self.tls)
            for call in calls[number::connections]:
                await self.exchange(call, 0, reader, writer)
                assert call.status < 300, call.response
            writer.transport.abort()

        async def run():
            await asyncio.gather(*map(client, range(min(connections, len(calls)))))

        asyncio.run(run())
        return [it.response for it in calls]

    def concatenate(self, target, sources):
        """Creates an object with a part for each source. The parts share the sources' bytes."""
        (started,) = self.in_turn([Call("POST", f"{target}?uploads")])
        upload = re.search(r"<UploadId>(.*?)<", started.decode())[1]
        copied = self.in_turn(Call("PUT", f"{target}?partNumber={number}&uploadId={upload}", headers={"x-amz-copy-source": source})
                              for number, source in enumerate(sources, 1))
        etags = [re.search(r"<ETag>.*</ETag>", it.decode())[0] for it in copied]
        parts = "".join(f"<Part><PartNumber>{number}</PartNumber>{etag}</Part>" for number, etag in enumerate(etags, 1))
        self.in_turn([Call("POST", f"{target}?uploadId={upload}", f"<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>".encode())])

    def stalled_http2(self, call, connections, meanwhile):
        """Sends the call on all streams of each connection, and reads no response."""
        tls = self.tls and ssl.create_default_context(cafile=self.store.environment["HOLDFAST_TLS_CERT"])
        if tls:
            tls.set_alpn_protocols(["h2"])

        def all_streams(number):
            session = h2.connection.H2Connection()
            session.initiate_connection()
            head = {":method": call.method, ":path": call.target, ":scheme": self.url.scheme, ":authority": self.url.netloc}
            for stream in range(1, 256, 2):
                session.send_headers(stream, list((head | self.signed_headers(call, number)).items()), end_stream=True)
            return session.data_to_send()

        async def run():
            writers = [(await self.connect(number, tls))[1] for number in range(connections)]
            requests = [all_streams(number) for number in range(len(self.keys))]
            for number, writer in enumerate(writers):
                writer.write(requests[number % len(requests)])
            await asyncio.sleep(STALL_SECONDS)
            await asyncio.to_thread(meanwhile)
            for writer in writers:
                writer.transport.abort()

        asyncio.run(run())
