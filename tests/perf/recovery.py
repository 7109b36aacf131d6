#!/usr/bin/env python3
"""What the journal of PostgreSQL adds to a PUT, and the time and memory of a recovery from it.

PUTs of 4 KiB go to a cluster of six nodes, in turns with the journal's triggers on and off. For the recovery, the rows of
one real object are repeated by SQL under random keys, and the worker copies all tables to the drives.

    cargo build --release && target/venv/bin/python tests/perf/recovery.py [--binary PATH] [--objects N] [--repeat N]
"""

import argparse
import json
import os
import pathlib
import statistics
import subprocess
import time

from servers import ROOT, Cluster, lab

PUTS = 2000
SWITCH = """DO $$ DECLARE it regclass; BEGIN FOR it IN SELECT tgrelid FROM pg_trigger WHERE tgname = 'journal_row' LOOP
    EXECUTE format('ALTER TABLE %s {} TRIGGER journal_row', it); COMMIT; END LOOP; END $$"""
ID, KEY = "int8send(1) || int8send(n)", "CAST('photos/2026/' || md5(CAST(n AS TEXT)) || '.jpg' AS BYTEA)"
OWN_COLUMNS = {"versions": {"uid": ID, "key": KEY}, "heads": {"key": KEY}, "slices": {"owner": ID, "blob_id": ID},
               "blobs": {"blob_id": ID}, "placements": {"blob_id": ID}}


def sql(cluster: Cluster, statement: str, database: str = "holdfast") -> str:
    return str(cluster.database.run("psql", *cluster.database.leader(), "-XAtqc", statement, database)).strip()


def put_cpu_ms(cluster: Cluster, switch: str) -> float:
    sql(cluster, SWITCH.format(switch))
    pids = set().union(*cluster.pids().values())
    before = lab.cpu_seconds(pids)
    cluster.shell(f"holdfast bench put --prepare --size 4KiB --concurrency 16 --count {PUTS} --objects {PUTS} "
                  f"--prefix {time.time_ns()} --endpoint {cluster.s3_url}")
    # The worker's share counts too.
    time.sleep(4)
    return float(lab.cpu_seconds(pids) - before) * 1000 / PUTS


def fill(cluster: Cluster, first: int, last: int) -> None:
    for table, own in OWN_COLUMNS.items():
        names = sql(cluster, f"SELECT attname FROM pg_attribute WHERE attrelid = '{table}'::regclass AND attnum > 0 ORDER BY attnum")
        values = ", ".join(own.get(name, name) for name in names.split())
        sql(cluster, f"SET session_replication_role = replica; INSERT INTO {table} SELECT {values} "
                     f"FROM (SELECT * FROM {table} LIMIT 1) AS one, generate_series({first}, {last}) AS n")


def walk(cluster: Cluster) -> tuple[float, int]:
    """Seconds, and the worker's peak memory in KiB."""
    began = time.monotonic()
    sql(cluster, "UPDATE journal_regions SET source = '', base = 0")
    while sql(cluster, "SELECT base FROM journal_regions") == "0":
        time.sleep(1)
    status = pathlib.Path(f"/proc/{cluster.of_role('worker')[0].pid}/status").read_text()
    return time.monotonic() - began, int(status.partition("VmHWM:")[2].split()[0])


def command(cluster: Cluster, *words: str) -> tuple[float, int]:
    """Seconds and peak memory in KiB of `holdfast admin metadata WORDS`."""
    began = time.monotonic()
    process = subprocess.Popen([cluster.binary, "admin", "metadata", *words], cwd=cluster.folder, stdout=subprocess.DEVNULL)
    _, status, usage = os.wait4(process.pid, 0)
    assert status == 0, words
    return time.monotonic() - began, usage.ru_maxrss


def recover(cluster: Cluster, objects: int) -> list[tuple[float, int]]:
    name, nodes = f"restored{objects}", json.loads(cluster.admin("node list --json"))["nodes"]
    sql(cluster, f"CREATE DATABASE {name}")
    steps = [walk(cluster)]
    steps.append(command(cluster, "recover-backup", "--config=worker.toml", f"--to={name}",
                         *(f"--node={it['name']}={it['address']}" for it in nodes)))
    steps.append(command(cluster, "restore", name, "--into", cluster.database.url.replace("/holdfast?", f"/{name}?")))
    assert int(sql(cluster, "SELECT COUNT(*) FROM versions", name)) == objects
    return steps


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--binary", default=str(ROOT / "target/release/holdfast"))
    parser.add_argument("--objects", type=int, default=100_000, help="the smaller size; the other is ten times as large")
    parser.add_argument("--repeat", type=int, default=7, help="turns of PUTs (default: 7)")
    options = parser.parse_args()
    with Cluster(options.binary) as cluster:
        turns = [(put_cpu_ms(cluster, "DISABLE"), put_cpu_ms(cluster, "ENABLE")) for _ in range(options.repeat)]
        print(f"CPU of a PUT: {statistics.median(on for _, on in turns):.2f} ms, "
              f"{statistics.median(on / off for off, on in turns):.2f} times that without the journal\n")
        print("| objects | walk | recover-backup | restore |\n|---|---|---|---|")
        # The repeated objects have no fragments.
        cluster.admin("worker pause inventory")
        for objects in [options.objects, 10 * options.objects]:
            fill(cluster, int(sql(cluster, "SELECT COUNT(*) FROM versions")) + 1, objects)
            cells = [f"{seconds * 1e6 / objects:.0f} µs each, {kib >> 10} MiB" for seconds, kib in recover(cluster, objects)]
            print(f"| {objects:,} | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
