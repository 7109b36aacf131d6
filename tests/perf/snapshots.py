#!/usr/bin/env python3
"""What snapshots cost on `holdfast serve` and in a cluster.

Each row compares two cases that take turns on the same servers. Large buckets hold empty objects that are inserted by
SQL. Needs PostgreSQL and boto3, as tests/run installs them:

    cargo build --release && target/venv/bin/python tests/perf/snapshots.py [--keys N] [--repeat N] [--seconds N]
"""

import argparse
import concurrent.futures
import contextlib
import itertools
import json
import os
import random
import re
import sqlite3
import statistics
import subprocess
import time
import urllib.request
import uuid
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from servers import (
    KEYS,
    ROOT,
    Cluster,
    Server,
    cpu_seconds,
)

PAGE = 1000
PUTS = "put --size 4KiB --concurrency 16 --count 1000"
PACED_WRITERS, PACED_PAUSE = 4, 0.02
NAMES = (f"n{number}" for number in itertools.count())


@dataclass
class Store:
    binary: str
    s3: str
    admin: str
    pids: set[int]
    sql: Callable[[str], None]
    # The SQL that turns the text `{}` into bytes.
    to_bytes: str

    def send(self, method: str, path: str, document: dict[str, str] | None = None) -> bytes:
        endpoint, service = (self.admin, "holdfast-admin") if path.startswith("/admin/") else (self.s3, "s3")
        url = endpoint + path
        body = json.dumps(document).encode() if document else b""
        signed = AWSRequest(method, url, {"content-type": "application/json"}, body)
        S3SigV4Auth(Credentials(*KEYS.values()), service, "us-east-1").add_auth(signed)
        with urllib.request.urlopen(urllib.request.Request(url, body or None, dict(signed.headers), method=method)) as response:
            return bytes(response.read())

    def bucket(self) -> str:
        name = f"bucket-{next(NAMES)}"
        self.send("PUT", f"/{name}")
        return name

    def snapshot(self, bucket: str) -> str:
        name = next(NAMES)
        self.send("POST", f"/{bucket}?x-holdfast-snapshot={name}")
        return name

    def bench(self, bucket: str, line: str) -> int:
        """The number of PUTs."""
        command = [self.binary, "bench", *line.split(), "--bucket", bucket, "--endpoint", self.s3, "--json"]
        report = json.loads(subprocess.run(command, env=os.environ | KEYS, stdout=subprocess.PIPE, check=True).stdout)
        return int(report["operations"])

    def insert(self, bucket: str, count: int, key: str) -> None:
        """Inserts the rows that PUTs of new empty objects leave. `key` is an SQL expression of the number `i`."""
        rows = (f"WITH RECURSIVE n(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i + 1 < {count}) SELECT {{}} "
                f"FROM n, buckets LEFT JOIN histories USING (bucket_id) WHERE name = '{bucket}'")
        key, uid = self.to_bytes.format(key), self.to_bytes.format(f"'{next(NAMES):_<8}' || (10000000 + i)")
        version = f"{uid}, bucket_id, {key}, 1, 'null', 1, 0, 0, 'd41d8cd98f00b204e9800998ecf8427e', created_ms, '{{}}'"
        self.sql("INSERT INTO versions (uid, bucket_id, key, sequence, version_id, is_current, is_marker, size, etag, "
                 f"last_modified_ms, attributes) {rows.format(version)}")
        self.sql(f"INSERT INTO history (bucket_id, key, cut) {rows.format(f'bucket_id, {key}, last_cut')} AND last_cut > 0")


@contextlib.contextmanager
def serve(binary: str) -> Iterator[Store]:
    def sql(text: str) -> None:
        with contextlib.closing(sqlite3.connect(f"{server.folder}/data/metadata/holdfast.db", 60)) as database, database:
            database.execute(text)

    with Server(binary) as server:
        yield Store(binary, server.s3_url, server.admin_url, {server.process.pid}, sql, "CAST({} AS BLOB)")


@contextlib.contextmanager
def cluster(binary: str) -> Iterator[Store]:
    with Cluster(binary) as servers:
        database = servers.database

        def sql(text: str) -> None:
            database.run("psql", *database.leader(), "-v", "ON_ERROR_STOP=1", "-c", text, "-c", "VACUUM ANALYZE", "holdfast")

        yield Store(binary, servers.s3_url, servers.admin_url, set().union(*servers.pids().values()), sql, "convert_to({}, 'UTF8')")


def compare(name: str, cases: list[Callable[[], float]], repeat: int) -> None:
    runs = [[case() for case in cases] for _ in range(repeat)]
    show(name, *map(statistics.median, zip(*runs, strict=True)))


def show(name: str, first: float, second: float) -> None:
    print(f"| {name} | {first:.2f} | {second:.2f} | {second / first:.2f} |", flush=True)


def timed(action: Callable[..., object], *arguments: object) -> Callable[[], float]:
    def milliseconds() -> float:
        began = time.perf_counter()
        action(*arguments)
        return (time.perf_counter() - began) * 1000
    return milliseconds


def writes(store: Store, repeat: int) -> None:
    plain, kept = store.bucket(), store.bucket()

    def cpu_ms(bucket: str, prefix: str) -> float:
        if bucket == kept:
            store.snapshot(bucket)
        before = cpu_seconds(store.pids)
        puts = store.bench(bucket, f"{PUTS} --prefix {prefix}")
        # The worker's share counts too.
        time.sleep(1)
        return float(cpu_seconds(store.pids) - before) * 1000 / puts

    for bucket in [plain, kept]:
        store.bench(bucket, f"{PUTS} --prefix old")
    compare("CPU-ms of a PUT of a new key, without and with history",
            [lambda: cpu_ms(plain, next(NAMES)), lambda: cpu_ms(kept, next(NAMES))], repeat)
    compare("the same for an overwrite", [lambda: cpu_ms(plain, "old"), lambda: cpu_ms(kept, "old")], repeat)


def latencies(store: Store, seconds: int) -> None:
    """One load of PUTs, with a snapshot in every second second. So the machine's noise affects both cases alike."""
    bucket, began = store.bucket(), time.monotonic()
    samples: list[list[float]] = [[], []]
    store.snapshot(bucket)

    def write() -> None:
        while (now := time.monotonic() - began) < seconds:
            samples[int(now) % 2].append(timed(store.send, "PUT", f"/{bucket}/{uuid.uuid4()}", {"text": "x" * 4096})())
            time.sleep(random.expovariate(1 / PACED_PAUSE))

    with concurrent.futures.ThreadPoolExecutor(PACED_WRITERS) as pool:
        writers = [pool.submit(write) for _ in range(PACED_WRITERS)]
        for second in range(1, seconds, 2):
            time.sleep(max(0, began + second + 0.3 - time.monotonic()))
            store.snapshot(bucket)
        for writer in writers:
            writer.result()
    show("p99 of PUTs in ms, in seconds without and with a snapshot", *(statistics.quantiles(it, n=100)[-1] for it in samples))


def listings(store: Store) -> None:
    def entries(bucket: str, query: str = "") -> int:
        return int(re.findall(rb"<KeyCount>(\d+)<", store.send("GET", f"/{bucket}?list-type=2{query}"))[0])

    def page(bucket: str, query: str) -> None:
        if entries(bucket, query) != PAGE:
            raise SystemExit(f"the page of {bucket} is not full")

    def row(name: str, bucket: str, snapshot: str, query: str = "", repeat: int = 30) -> None:
        compare(name, [timed(page, bucket, query), timed(page, f"{bucket}--{snapshot}-s3alias", query)], repeat)

    bucket = store.bucket()
    store.insert(bucket, 2 * PAGE, "(100000 + i) || '/'")
    snapshot = store.snapshot(bucket)
    row("ms of a page of 1,000 keys, live and of a snapshot", bucket, snapshot)
    unread = [store.snapshot(bucket) for _ in range(9)]
    store.insert(bucket, 200 * PAGE, "(100000 + i / 100) || '/' || i")
    lengths = []

    def first_page() -> float:
        alias = f"{bucket}--{unread.pop()}-s3alias"
        milliseconds = timed(lambda: lengths.append(entries(alias)))()
        while entries(alias) < PAGE:
            time.sleep(0.5)
        return milliseconds

    compare("the same after the bucket has grown a hundredfold, first listing", [timed(page, bucket, ""), first_page], len(unread))
    print(f"| keys on that first page | {PAGE} | {statistics.median(lengths)} | |")
    while entries(f"{bucket}--{snapshot}-s3alias") < PAGE:
        time.sleep(0.5)
    row("later listings", bucket, snapshot)
    row("a page of 1,000 folders of 100 keys", bucket, store.snapshot(bucket), "&delimiter=%2F", 10)
    bucket = store.bucket()
    store.bench(bucket, PUTS)
    snapshot = store.snapshot(bucket)
    store.bench(bucket, PUTS)
    row("a page whose keys were all overwritten", bucket, snapshot)


def sizes(store: Store, keys: int) -> None:
    buckets = [store.bucket(), store.bucket()]
    for bucket, count in zip(buckets, [1000, keys], strict=True):
        store.insert(bucket, count, "'key/' || (100000000 + i)")
    points = {bucket: store.snapshot(bucket) for bucket in buckets}

    def fork(base: str) -> None:
        store.send("POST", "/admin/v1/forks", {"name": f"fork-{next(NAMES)}", "base": base, "point": points[base]})

    compare(f"ms of a snapshot, at 1,000 and {keys:,} keys", [timed(store.snapshot, it) for it in buckets], 50)
    compare("the same for a fork", [timed(fork, it) for it in buckets], 50)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--binary", default=str(ROOT / "target/release/holdfast"))
    parser.add_argument("--keys", type=int, default=1_000_000, help="keys of the large bucket (default: a million)")
    parser.add_argument("--repeat", type=int, default=15, help="runs of each load of PUTs (default: 15)")
    parser.add_argument("--seconds", type=int, default=120, help="length of the load for latencies (default: 120)")
    options = parser.parse_args()
    for start in [serve, cluster]:
        print(f"\n| {start.__name__} | first | second | ratio |\n|---|---|---|---|")
        with start(options.binary) as store:
            writes(store, options.repeat)
            latencies(store, options.seconds)
            listings(store)
            sizes(store, options.keys)


if __name__ == "__main__":
    main()
