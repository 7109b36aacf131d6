#!/usr/bin/env python3
"""Copies and reads between two regions 100 ms apart, each beside its baseline. Needs root, PostgreSQL and 20 GB.

    cargo build --profile dist && target/venv/bin/python tests/perf/distance.py [--quick] [ROW...]

Every measurement starts a new cluster in network namespaces (tests/lab/wan.py), with the kernel's default TCP buffers.
PostgreSQL's leader is in the east and its synchronous standby in the west. Objects are written in the east while the
copier is paused. A copy is timed from the command that resumes it until no copy is pending. Every byte read is checked.
"""

import argparse
import concurrent.futures
import contextlib
import json
import os
import pathlib
import re
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))

from lab import ROOT, wait
from lab.wan import EAST, WEST, Link, Network, TwoRegions, address

NEAR, FAR, MIB = Link(), Link(100), 1 << 20
# A process takes the shortest of its last 16 status polls as the distance to a node. At 100 ms they take 18 s.
SETTLE_SECONDS = 20


class Backlog(TwoRegions):
    def start(self) -> None:
        super().start()
        self.admin("policy update default --region-copy us-east-1 --region-copy west")
        self.admin("bucket create holdfast-bench")
        wait("the empty bucket's backfill", lambda: not json.loads(self.admin("replication status --json"))["unsearched"])
        self.admin("worker pause copy", WEST)
        wait("the pause", lambda: self.copier()["state"] == "paused")

    def query(self, sql: str) -> str:
        with self.network.on(EAST):
            return subprocess.check_output(["psql", "-XAt", *map(str, self.database.leader()), "-c", sql], text=True).strip()

    def bench(self, host: int, work: str, size: int, count: int = 1) -> float:
        """Returns MB/s."""
        with self.network.on(host):
            done = json.loads(self.shell(f"holdfast bench {work} --size {size} --count {count} --objects {count} "
                                         f"--concurrency {min(count, 32)} --endpoint {self.gateways[host]} --json"))
        return done["bytes"] / done["seconds"] / 1e6

    def separate(self, link: Link) -> None:
        self.network.set(link)
        time.sleep(SETTLE_SECONDS if link.round_trip_ms else 3)

    def copy(self) -> float:
        """Returns seconds."""
        command = ["psql", "-XAt", *map(str, self.database.leader())]
        with self.network.on(EAST), subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as psql:
            def is_copied() -> bool:
                print("SELECT MAX(region) IS NULL FROM owed_copies;", file=psql.stdin, flush=True)
                return psql.stdout.readline() == "t\n"

            assert not is_copied()
            self.admin("worker resume copy", WEST)
            began = time.monotonic()
            wait("the copies", is_copied, 3600)
            seconds = time.monotonic() - began
        if " 0 attempts failed" not in (status := self.copier()["doing"]):
            print(status, file=sys.stderr)
        return seconds

    def commit_ms(self) -> float:
        """The time of an empty PUT in the east, which waits for the standby."""
        with self.network.on(EAST):
            s3 = self.client("s3", url=self.gateways[EAST], retries={"total_max_attempts": 1})
            began = time.monotonic()
            s3.put_object(Bucket="holdfast-bench", Key="empty")
        return 1000 * (time.monotonic() - began)

    def peak_mib(self) -> float:
        statuses = [pathlib.Path(f"/proc/{it.pid}/status").read_text() for it in self.processes]
        return max(int(re.search(r"VmHWM:\s*(\d+)", it)[1]) for it in statuses) / 1024


def show(work: str, measured: float, against: str, baseline: float) -> None:
    number, other = (f"{it:,.0f}" if it >= 100 else f"{it:.3g}" for it in [measured, baseline])
    print(f"| {work} | {number} | {against} | {other} | {measured / baseline:.2f} |", flush=True)


def plain_tcp(network: Network, streams: int = 16, seconds: int = 4) -> float:
    """MB/s from east to west, after a warm-up of the same length."""
    with network.on(EAST):
        server = socket.create_server((address(EAST), 0))
    began = time.monotonic()

    def send() -> None:
        with contextlib.suppress(OSError), server.accept()[0] as stream:
            block = bytes(MIB)
            while True:
                stream.sendall(block)

    def receive(_: int) -> int:
        total, block = 0, bytearray(MIB)
        with network.on(WEST), socket.create_connection(server.getsockname()) as stream:
            while (elapsed := time.monotonic() - began) < 2 * seconds:
                total += stream.recv_into(block) * (elapsed > seconds)
        return total

    with server, concurrent.futures.ThreadPoolExecutor(2 * streams) as pool:
        for _ in range(streams):
            pool.submit(send)
        return sum(pool.map(receive, range(streams))) / seconds / 1e6


class Rows:
    NAMES = ("tcp", "whole", "parts", "shard", "point", "sync", "loss", "small", "workers", "video", "slow", "memory")

    def __init__(self, network: Network, options: argparse.Namespace) -> None:
        self.network, self.options, self.size = network, options, options.mib * MIB

    def cluster(self, workers: int = 1) -> Backlog:
        return Backlog(self.network, workers, binary=self.options.binary, peers="certs" if self.options.tls else "secret")

    @contextlib.contextmanager
    def stored(self, link: Link, *uploads: tuple[str, int, int], workers: int = 1) -> Iterator[Backlog]:
        """A cluster with pending copies. Each upload is a workload, a size and a count."""
        with self.cluster(workers) as store:
            for work, size, count in uploads:
                store.bench(EAST, f"{work} --prepare", size, count)
            store.separate(link)
            yield store

    def tcp(self) -> None:
        def rate(link: Link) -> float:
            self.network.set(link)
            return plain_tcp(self.network)

        show("the test network: 16 plain TCP streams, MB/s", rate(FAR), "no delay", rate(NEAR))

    def whole(self, work: str = "put", name: str = "one PUT") -> None:
        def rates(link: Link) -> tuple[float, float, float]:
            with self.stored(link, (work, self.size, 1)) as store:
                copy = self.size / store.copy() / 1e6
            # A GET leaves the bytes in the region's spool, so the copy after it does not measure the link.
            with self.stored(link, (work, self.size, 1)) as store:
                return copy, store.bench(WEST, "get", self.size), self.size / store.copy() / 1e6

        for kind, near, far in zip(["copy", "GET from the other region", "copy after that GET"], rates(NEAR), rates(FAR)):
            show(f"{kind}, {self.options.mib:,} MiB in {name}, MB/s", far, "no delay", near)

    def parts(self) -> None:
        self.whole("multipart", "parts of 8 MiB")

    def shard(self) -> None:
        """A checkpoint's shard is the first transfer of the gateway and of the worker, so their windows are still closed."""
        size = 512 * MIB

        def rates(link: Link) -> tuple[float, float]:
            with self.cluster() as store:
                store.admin("policy create home --erasure 4+2")
                store.admin("bucket create home --policy home")
                store.bench(EAST, "put --prepare --bucket home", size)
                store.bench(EAST, "multipart --prepare", size)
                store.separate(link)
                return store.bench(WEST, "get --bucket home", size), size / store.copy() / 1e6

        for kind, near, far in zip(["first GET of 512 MiB", "first copy of 512 MiB in parts"], rates(NEAR), rates(FAR)):
            show(f"{kind}, MB/s", far, "no delay", near)

    def point(self) -> None:
        """A trainer overwrites six keys three times as fast as a link of 20 Mbit/s carries them."""
        seconds, step_seconds, ages = 60 if self.options.quick else 180, 2.5, []
        with self.cluster() as store, self.network.on(EAST):
            s3, content = store.client("s3", url=store.gateways[EAST]), os.urandom(3 * MIB)
            if self.options.versions:
                s3.put_bucket_versioning(Bucket="holdfast-bench", VersioningConfiguration={"Status": "Enabled"})
            store.separate(Link(100, 20))
            store.admin("worker resume copy", WEST)
            began = time.monotonic()
            with concurrent.futures.ThreadPoolExecutor(6) as pool:
                for step in range(1, int(seconds / step_seconds) + 1):
                    list(pool.map(lambda key: s3.put_object(Bucket="holdfast-bench", Key=key, Body=content), "abcdef"))
                    time.sleep(max(0, began + step * step_seconds - time.monotonic()))
                    as_of_ms = int(store.query("SELECT as_of_ms FROM safe_points WHERE region = 'west'"))
                    ages.append(min(time.time() - as_of_ms / 1000, time.monotonic() - began))
        show("oldest safe point on a full link of 20 Mbit/s, seconds", max(ages), "its objects alone", 6 * len(content) / 2.5e6)

    def sync(self) -> None:
        size = self.size // 2

        def rate(link: Link) -> float:
            with self.stored(Link()) as store:
                store.admin("policy update default --commit sync")
                store.separate(link)
                return store.bench(EAST, "put", size)

        near = rate(NEAR)
        show(f"PUT into both regions, {size // MIB:,} MiB, MB/s", rate(FAR), "no delay", near)
        with self.stored(NEAR) as store:
            seconds = size / store.bench(EAST, "put", size) / 1e6 + store.copy()
        show("the same without delay, MB/s", near, "a PUT and then its copy", size / seconds / 1e6)

    def loss(self) -> None:
        with self.stored(Link(100, self.options.mbit, 0.0001), ("put", self.size, 1)) as store:
            rate = self.size / store.copy() / 1e6
        show(f"copy at {self.options.mbit:,} Mbit/s with 0.01 % loss, MB/s", rate, "16 plain TCP streams", plain_tcp(self.network))

    def small(self) -> None:
        def rate(link: Link) -> float:
            with self.stored(link, ("put", 4096, self.options.objects)) as store:
                return self.options.objects / store.copy()

        show(f"copy {self.options.objects:,} objects of 4 KiB, per second", rate(FAR), "no delay", rate(NEAR))

    def workers(self) -> None:
        def rate(workers: int) -> float:
            size = self.size * workers // 3
            with self.stored(Link(100, 80), ("multipart", size, 1), workers=workers) as store:
                return size / store.copy() / 1e6

        show("copy by three workers with 80 Mbit/s each, MB/s", rate(3), "one worker", rate(1))

    def video(self) -> None:
        """The player starts with one second in its buffer, and holds at most two."""
        seconds, tenth, stalled = 20 if self.options.quick else 60, 25_000_000 // 80, 0.0
        with self.stored(Link(100, 100, 0.0001), ("multipart", 10 * seconds * tenth, 1)) as store, self.network.on(WEST):
            store.s3_url = store.gateways[WEST]
            body = store.s3.get_object(Bucket="holdfast-bench", Key=store.keys("holdfast-bench")[0])["Body"]
            body.read(10 * tenth)
            began = time.monotonic()
            for piece in range(10, 10 * seconds):
                due = began + stalled + piece / 10
                time.sleep(max(0, due - 2 - time.monotonic()))
                assert len(body.read(tenth)) == tenth
                stalled += max(0, time.monotonic() - due)
        show("video of 25 Mbit/s, seconds stalled", stalled, "seconds played", seconds)

    def slow(self) -> None:
        scale, mbit = 1 if self.options.quick else 3, self.options.slow_mbit
        uploads = [("multipart", 16 * scale * MIB, 1), ("put", MIB // 2, 10 * scale), ("put", 4096, 50 * scale)]
        with self.stored(Link(100, mbit), *uploads) as store, concurrent.futures.ThreadPoolExecutor() as pool:
            idle, busy = statistics.median(store.commit_ms() for _ in range(5)), []
            copy = pool.submit(store.copy)
            while concurrent.futures.wait([copy], 1).not_done:
                busy.append(store.commit_ms())
        show(f"copy at {mbit} Mbit/s, Mbit/s", sum(size * count for _, size, count in uploads) / copy.result() / 125_000, "the link", mbit)
        show("median commit meanwhile, ms", statistics.median(busy), "idle link", idle)
        show("slowest commit meanwhile, ms", max(busy), "idle link", idle)

    def memory(self) -> None:
        def peak(mib: int) -> float:
            with self.stored(FAR, ("put", mib * MIB, 1)) as store:
                store.bench(WEST, "get", mib * MIB)
                store.copy()
                store.bench(WEST, "get", mib * MIB)
                return store.peak_mib()

        mib = 1280 if self.options.quick else 5120
        show(f"upload, copy and read {mib:,} MiB: largest process, MiB", peak(mib), f"{mib // 5:,} MiB", peak(mib // 5))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("rows", nargs="*", metavar="ROW", help=f"{', '.join(Rows.NAMES)} (default: all)")
    parser.add_argument("--binary", default=str(ROOT / "target/dist/holdfast"))
    parser.add_argument("--quick", action="store_true", help="smaller and fewer objects, so the first seconds weigh more")
    parser.add_argument("--mib", type=int, help="the large object's size (default: 2048, quick: 512)")
    parser.add_argument("--objects", type=int, help="the number of small objects (default: 100000, quick: 10000)")
    parser.add_argument("--mbit", type=int, default=1000, help="the rate of the link in the row `loss` (default: 1000)")
    parser.add_argument("--slow-mbit", type=int, default=5, help="the rate of the link in the row `slow` (default: 5)")
    parser.add_argument("--versions", action="store_true", help="the bucket of the row `point` keeps versions")
    parser.add_argument("--congestion", default="", help="TCP's congestion control, such as cubic (default: the kernel's)")
    parser.add_argument("--tls", action=argparse.BooleanOptionalAction, default=True, help="TLS to the storage nodes")
    options = parser.parse_args()
    if unknown := set(options.rows) - set(Rows.NAMES):
        parser.error(f"no row {unknown.pop()}: choose from {', '.join(Rows.NAMES)}")
    if os.getuid():
        parser.error("network namespaces need root")
    # PostgreSQL would outlive this process.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    options.mib = options.mib or (512 if options.quick else 2048)
    options.objects = options.objects or (10_000 if options.quick else 100_000)
    with tempfile.TemporaryDirectory() as folder:
        rows = Rows(Network(pathlib.Path(folder), options.congestion), options)
    print("| at 100 ms | measured | baseline | | ratio |\n|---|--:|---|--:|--:|", flush=True)
    for name in options.rows or Rows.NAMES:
        getattr(rows, name)()


if __name__ == "__main__":
    main()
