#!/usr/bin/env python3
"""What objects of 4 KiB cost PostgreSQL's leader, and the rates of a gateway that is far from it.

    cargo build --profile dist && target/venv/bin/python tests/perf/metadata.py [--binary PATH] [--quick]

Each commit waits 20 ms for the standby. The leader's CPU time includes the journal and all workers, until they have caught
up. Its unit is a plain insert: one committed row with a random primary key, from 32 clients of pgbench, before the cluster
starts. Transactions are those that took an id.
"""

import argparse
import asyncio
import concurrent.futures
import contextlib
import functools
import json
import threading
import time
from collections.abc import Iterator

from servers import ROOT, Cluster, cpu_seconds, lab, wait

CLIENTS, FAR_CLIENTS = 32, 256
# Writes get three quarters of the pool, and hold a connection for three round trips and the standby's.
FAR_CONNECTIONS = 8
FAR_BOUND = FAR_CONNECTIONS * 0.75 / 0.32
# In seconds. With a shorter one the processor, and not the round trip, would bound the reads.
READ_TRIP = 0.3


async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, seconds: float) -> None:
    later = functools.partial(asyncio.get_running_loop().call_later, seconds)
    with contextlib.suppress(OSError):
        while data := await reader.read(1 << 20):
            later(writer.write, data)
    later(writer.close)


class Database(lab.postgres.Database):
    def start(self) -> None:
        super().start()
        with (self.folder / "1/postgresql.auto.conf").open("a") as settings:
            settings.write(f"primary_conninfo = 'host=127.0.0.1 port={self.delayed_port(0.02)} user=holdfast application_name=far'\n")
        self.run("pg_ctl", "-D", 1, "reload")
        wait("the standby", lambda: self.sql("SELECT application_name, sync_state FROM pg_stat_replication") == "far|sync")
        self.insert_ms = self.measure_insert()

    def delayed_port(self, round_trip: float) -> int:
        """Starts a proxy to the leader."""
        async def connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with contextlib.suppress(OSError):
                responses, requests = await asyncio.open_unix_connection(self.folder / f".s.PGSQL.{self.ports[0]}")
                await asyncio.gather(forward(reader, requests, round_trip / 2), forward(responses, writer, round_trip / 2))

        loop = asyncio.new_event_loop()
        server = loop.run_until_complete(asyncio.start_server(connect, "127.0.0.1", 0))
        threading.Thread(target=loop.run_forever, daemon=True).start()
        return server.sockets[0].getsockname()[1]

    def sql(self, statement: str) -> str:
        return self.run("psql", *self.leader(), "-XAtc", statement, "holdfast").strip()

    def cpu_ms(self) -> float:
        return 1000 * cpu_seconds({int((self.folder / "0/postmaster.pid").read_text().split()[0])})

    def counters(self) -> list[float]:
        """CPU time, transactions and kilobytes of WAL."""
        row = self.sql("SELECT pg_snapshot_xmax(pg_current_snapshot()), (pg_current_wal_lsn() - '0/0') / 1000")
        return [self.cpu_ms(), *map(float, row.split("|"))]

    def measure_insert(self, each: int = 300) -> float:
        self.sql("CREATE TABLE plain (id uuid PRIMARY KEY, value text)")
        before = self.cpu_ms()
        self.run("pgbench", *self.leader(), "-n", "-M", "prepared", "-c", CLIENTS, "-t", each, "-f", "-", "holdfast",
                 input="INSERT INTO plain VALUES (gen_random_uuid(), repeat('x', 100))")
        used = self.cpu_ms() - before
        self.sql("DROP TABLE plain")
        return used / CLIENTS / each


def put(cluster: Cluster, url: str, bucket: str, count: int, clients: int, prefix: str) -> float:
    """Returns seconds."""
    return json.loads(cluster.shell(f"holdfast bench put --size 4KiB --bucket {bucket} --prefix {prefix} --count {count} "
                                    f"--concurrency {clients} --endpoint {url} --json"))["seconds"]


def put_if_absent(cluster: Cluster, url: str, bucket: str, count: int, clients: int) -> float:
    """Returns the objects stored in a second. A PUT that gets 503 is not repeated."""
    (cluster.folder / "object").write_bytes(bytes(4096))
    began = time.monotonic()
    statuses = cluster.shell(f"""curl --no-progress-meter --parallel --parallel-immediate --parallel-max {clients} -o /dev/null \\
        --aws-sigv4 aws:amz:us-east-1:s3 --user "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" --write-out '%{{http_code}} ' \\
        -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' -H 'If-None-Match: *' -H Expect: -T object '{url}/{bucket}/new[1-{count}]'""")
    if unexpected := set(statuses.split()) - {"200", "503"}:
        raise SystemExit(f"a conditional PUT got the status {unexpected.pop()}")
    return statuses.count("200") / (time.monotonic() - began)


def get(cluster: Cluster, url: str, count: int, clients: int, options: str = "") -> float:
    """Returns seconds."""
    return json.loads(cluster.shell(f"holdfast bench get --size 4KiB --objects 500 --count {count} {options} "
                                    f"--concurrency {clients} --endpoint {url} --json"))["seconds"]


@contextlib.contextmanager
def row(database: Database, name: str, keys: int) -> Iterator[None]:
    before = database.counters()
    yield
    backlog = "SELECT EXISTS (SELECT FROM changed_blobs) OR EXISTS (SELECT FROM changes) OR (SELECT COUNT(*) FROM journal_queue) > 100"
    wait("the workers", lambda: time.sleep(1) or database.sql(backlog) == "f")
    cpu_ms, transactions, wal = ((after - it) / keys for after, it in zip(database.counters(), before))
    print(f"| {name} | {cpu_ms:.2f} | {cpu_ms / database.insert_ms:.1f} | {transactions:.2f} | {wal:.1f} |", flush=True)


def costs(cluster: Cluster, count: int) -> None:
    database, s3 = cluster.database, cluster.s3
    s3.create_bucket(Bucket="near")
    put(cluster, cluster.s3_url, "near", 500, CLIENTS, "warm")
    print("| for each key | leader's CPU-ms | plain inserts | transactions | WAL, kB |\n|---|--:|--:|--:|--:|")
    print(f"| plain insert | {database.insert_ms:.2f} | 1 | 1 | |")
    with row(database, f"PUT, {CLIENTS} clients", count):
        put(cluster, cluster.s3_url, "near", count, CLIENTS, "many")
    with row(database, "PUT, one client", count // 20):
        lone_ms = 1000 * put(cluster, cluster.s3_url, "near", count // 20, 1, "lone") / (count // 20)
    for clients in [CLIENTS, FAR_CLIENTS]:
        with row(database, f"GET, {clients} clients", 2 * count):
            get(cluster, cluster.s3_url, 2 * count, clients)
    pages = [[{"Key": it["Key"]} for it in page["Contents"]] for page in s3.get_paginator("list_objects_v2").paginate(Bucket="near")]
    with row(database, "DeleteObjects", sum(map(len, pages))):
        for page in pages:
            assert "Errors" not in s3.delete_objects(Bucket="near", Delete={"Objects": page})
    print(f"\nA lone PUT takes {lone_ms:.1f} ms, of which it waits 20 for the standby.")


def far_reads(cluster: Cluster, count: int) -> None:
    cluster.environment["HOLDFAST_METADATA_URL"] = f"postgres://holdfast@127.0.0.1:{cluster.database.delayed_port(READ_TRIP)}/holdfast"
    cluster.config = ""
    url = cluster.start_gateway("far-reader")
    get(cluster, url, count // 2, FAR_CLIENTS)
    per_trip = count / get(cluster, url, count, FAR_CLIENTS) * READ_TRIP
    print(f"\n{FAR_CLIENTS} clients finish {per_trip:.0f} strong GETs in each round trip to the leader.", flush=True)


def far_gateway(cluster: Cluster, count: int) -> None:
    buckets = [f"far-{it}" for it in range(32)]
    for bucket in buckets:
        cluster.s3.create_bucket(Bucket=bucket)
    cluster.environment["HOLDFAST_METADATA_URL"] = f"postgres://holdfast@127.0.0.1:{cluster.database.delayed_port(0.1)}/holdfast"
    cluster.config = f"[metadata]\nconnections = {FAR_CONNECTIONS}"
    url = cluster.start_gateway("far")

    def rate(buckets: list[str], count: int, clients: int) -> float:
        share = len(buckets)
        with concurrent.futures.ThreadPoolExecutor(share) as pool:
            return count / max(pool.map(lambda it: put(cluster, url, it, count // share, clients // share, f"{share}-{count}"), buckets))

    rate(buckets, 256, CLIENTS)
    print(f"\n| {FAR_CLIENTS} clients, 100 ms from the leader, {FAR_CONNECTIONS} connections | PUTs a second |\n|---|--:|")
    print(f"| bound with a transaction for each, calculated | {FAR_BOUND:.0f} |")
    for name, used in [("one bucket", buckets[:1]), (f"{len(buckets)} buckets", buckets)]:
        print(f"| {name} | {rate(used, count, FAR_CLIENTS):.0f} |", flush=True)
    print(f"| one bucket, with If-None-Match | {put_if_absent(cluster, url, buckets[0], count, FAR_CLIENTS):.0f} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--binary", default=str(ROOT / "target/dist/holdfast"))
    parser.add_argument("--quick", action="store_true", help="a fifth of the objects")
    parser.add_argument("--only", choices=["costs", "far", "reads"])
    options = parser.parse_args()
    count = 5120 if options.quick else 25600
    with Cluster(options.binary, peers="secret", database=Database) as cluster:
        get(cluster, cluster.s3_url, 500, CLIENTS, "--prepare")
        if options.only in (None, "costs"):
            costs(cluster, count)
        if options.only in (None, "far"):
            far_gateway(cluster, count // 2)
        if options.only in (None, "reads"):
            far_reads(cluster, 2 * count)


if __name__ == "__main__":
    main()
