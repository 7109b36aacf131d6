#!/usr/bin/env python3
"""What the repair of a lost drive costs: CPU time, and the p99 latency of clients that read beside it.

    cargo build --profile dist && tests/perf/background.py [BINARY [FOLDER]]

Where the machine uses BBR it runs in a network namespace of its own, and needs `unshare` and `ip`.
"""

import json
import os
import pathlib
import statistics
import subprocess
import sys
import time
import urllib.request

from servers import (
    ROOT,
    Server,
    cpu_seconds,
)

CONGESTION_CONTROL = pathlib.Path("/proc/sys/net/ipv4/tcp_congestion_control")
OBJECTS = 192
# A p99 needs thousands of requests: with 2 s the pairs ranged from 0.7 to 2.4.
RUN_SECONDS = 8
FRAGMENT_BYTES = OBJECTS * (32 << 20) // 4
READS = "get --objects 100 --size 1MiB --concurrency 16 --prefix read"


def repaired_bytes(server):
    with urllib.request.urlopen(f"{server.admin_url}/metrics") as answer:
        lines = answer.read().decode().splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith("holdfast_repair_repaired_bytes_total"))


def replace_drive(server, drive):
    """Loses a drive and puts an empty one in its place. The repair is left paused."""
    server.admin("repair pause")
    server.take_away(drive)
    folder = f"{server.folder}/data/drives/{drive}"
    os.mkdir(folder)
    server.admin(f"drive replace {folder} {folder} --shared-disk")
    time.sleep(2)


def resume(server):
    server.admin("repair resume")
    server.admin("repair run")


def repair_cost(server):
    replace_drive(server, "02")
    before, deadline = cpu_seconds({server.process.pid}), time.monotonic() + 300
    resume(server)
    while repaired_bytes(server) < FRAGMENT_BYTES:
        if time.monotonic() > deadline:
            raise SystemExit("the repair did not end")
        time.sleep(0.5)
    return (cpu_seconds({server.process.pid}) - before) * 1e9 / FRAGMENT_BYTES


def latency_beside_repair(server):
    """The median of five pairs, at a rate at which server and client leave half of the CPU free."""
    replace_drive(server, "03")
    flat_out = server.bench("reads", f"{READS} --prepare --count 3000")
    seconds_each = (flat_out["server"]["cpu_seconds"] + flat_out["client_cpu_seconds"]) / flat_out["operations"]
    rate = int(len(os.sched_getaffinity(0)) / 2 / seconds_each)

    def p99():
        run = server.bench("reads", f"{READS} --rate {rate} --duration {RUN_SECONDS}s")
        return run["by_operation"]["get"]["latency_ms"]["p99"]

    ratios, speeds = [], []
    for _ in range(5):
        alone, before, began = p99(), repaired_bytes(server), time.monotonic()
        resume(server)
        beside = p99()
        server.admin("repair pause")
        if repaired_bytes(server) >= 2 * FRAGMENT_BYTES:
            raise SystemExit("the repair ended before the clients did: raise OBJECTS")
        speeds.append((repaired_bytes(server) - before) / (time.monotonic() - began) / 1e6)
        # The step that is under way still ends.
        time.sleep(2)
        ratios.append(beside / alone)
        print(f"p99 at {rate} GET/s: {alone:.1f} ms alone, {beside:.1f} ms beside the repair", file=sys.stderr)
    return statistics.median(ratios), statistics.mean(speeds)


def measure_here(binary, folder):
    with Server(binary, folder) as server:
        server.bench("objects", f"put --prepare --count {OBJECTS} --size 32MiB --prefix lost")
        yield "repair, CPU-s per GB of fragments", repair_cost(server), "at most 1.49"
        ratio, speed = latency_beside_repair(server)
        yield "clients' p99 beside a repair, against without", ratio, "at most 1.24"
        yield "that repair, MB/s of fragments", speed, ""


def measure(binary, folder=None):
    """The name, figure and target of each row."""
    if CONGESTION_CONTROL.read_text().strip() != "bbr":
        return measure_here(binary, folder)
    # BBR's pacing holds some answers on loopback back for 50 ms, which would hide what a repair adds to the p99.
    script = f'ip link set lo up && echo reno >{CONGESTION_CONTROL} && exec "$@"'
    command = ["unshare", "--map-root-user", "--net", "sh", "-c", script, "sh", sys.executable, __file__, binary]
    lines = subprocess.check_output(command + ([folder] if folder else []), text=True).splitlines()
    return map(json.loads, lines)


if __name__ == "__main__":
    for row in measure(*(sys.argv[1:] or [str(ROOT / "target/dist/holdfast")])):
        print(json.dumps(row), flush=True)
