#!/usr/bin/env python3
"""Server CPU time of Holdfast beside another server, measured in turn in one run, and the bounds without a peer.

Without --other the other one is SeaweedFS 4.48, which is installed into target/seaweedfs: one process without
erasure coding that acknowledges before anything is durable. Of several runs of each row the one that took the
least CPU time counts. `recorded` is the figure in recorded.json, and `steps` is Holdfast's time as a multiple of
its steps measured alone (steps.py). A ratio above its `bound` in repeated runs is a regression.

    cargo build --profile dist && tests/perf/peers.py [--other HOLDFAST-BINARY] [--repeat N] [--quick] [--only WORDS] [--record]
"""

import argparse
import json
import os
import pathlib
import re
import subprocess
from collections.abc import Callable
from typing import NamedTuple

import background
import steps
from servers import (
    KEYS,
    ROOT,
    Server,
    free_port,
)

RECORDED = ROOT / "tests/perf/recorded.json"


class Row(NamedTuple):
    name: str
    bound: float | None
    line: str
    # The sum of its steps, where bytes are most of the cost.
    floor: Callable | None = None


def put(streams):
    return lambda costs: steps.of_put(costs, streams)


def get(checksums):
    return lambda costs: steps.of_get(costs, checksums)


LARGE = "--objects 16 --size 64MiB --prefix large"
MIDDLE = "--objects 400 --concurrency 8 --size 1MiB --prefix middle"
SMALL = "--objects 4000 --size 4KiB --prefix small"
ONE_STREAM = Row("PUT 64 MiB, one stream", None, "put --count 4 --concurrency 1 --size 64MiB --prefix one", put(1))
LARGE_GET = Row("GET 64 MiB, 4 streams", 0.60, f"get --count 32 --concurrency 4 {LARGE}", get(2))
FIRST_GET = Row("GET 64 MiB, first read after the PUT", None, f"get --count 16 --concurrency 4 {LARGE}")
# What is read is what a row before has put: in its first run, or for FIRST_GET in each.
ROWS = [
    Row("PUT 64 MiB, 4 streams", 0.15, f"put --count 16 --concurrency 4 {LARGE}", put(4)),
    FIRST_GET,
    LARGE_GET,
    Row("GET 1 MiB ranges of 64 MiB, 8 streams", 0.20, f"range --count 1000 --concurrency 8 {LARGE}", get(1)),
    Row("PUT 64 MiB, 16 streams", 0.14, "put --count 16 --concurrency 16 --size 64MiB --prefix many", put(16)),
    ONE_STREAM,
    Row("multipart 256 MiB in parts of 16, 4 streams", 0.18,
        "multipart --count 4 --concurrency 4 --size 256MiB --part-size 16MiB --prefix parts", put(4)),
    Row("PUT 1 MiB, 8 streams", 0.25, f"put --count 400 {MIDDLE}", put(8)),
    Row("PUT 1 MiB, CRC32 trailer", 0.25, f"put --trailer --count 400 {MIDDLE}-trailer", put(8)),
    Row("PUT 1 MiB, SHA-256", 0.31, f"put --signed --count 400 {MIDDLE}-signed",
        lambda costs: steps.of_put(costs, 8) + costs["sha256"]),
    Row("GET 1 MiB, 8 streams", 0.55, f"get --count 800 {MIDDLE}", get(2)),
    Row("PUT 4 KiB, 16 streams", 0.58, f"put --count 4000 --concurrency 16 {SMALL}"),
    Row("GET 4 KiB, 16 streams", 0.40, f"get --count 8000 --concurrency 16 {SMALL}"),
    Row("list a page of 1,000", 0.25, f"list --count 200 --concurrency 4 {SMALL}"),
]


class SeaweedFs(Server):
    """A `weed server` of its own, with the same keys."""

    def start(self):
        keys = {"accessKey": KEYS["HOLDFAST_ACCESS_KEY"], "secretKey": KEYS["HOLDFAST_SECRET_KEY"]}
        actions = ["Admin", "Read", "Write", "List", "Tagging"]
        identities = [{"name": "perf", "credentials": [keys], "actions": actions}]
        config = pathlib.Path(self.folder, "s3.json")
        config.write_text(json.dumps({"identities": identities}))
        # It takes a second port for each, 10,000 above.
        ports = [free_port() for _ in range(4)]
        self.s3_url = self.url(ports[3])
        command = [weed(), "server", f"-dir={self.folder}", "-filer", "-s3", "-ip=127.0.0.1",
                   "-ip.bind=127.0.0.1", "-master.telemetry=false", f"-s3.config={config}",
                   f"-master.port={ports[0]}", f"-volume.port={ports[1]}",
                   f"-filer.port={ports[2]}", f"-s3.port={ports[3]}"]
        self.run("weed", *command)
        self.await_port("weed", ports[3])


def weed():
    """The program, installed if it is not there yet."""
    subprocess.run([ROOT / "tests/run", "install", "seaweedfs"], check=True)
    return next(str(path) for path in (ROOT / "target/seaweedfs").rglob("weed") if path.is_file() and os.access(path, os.X_OK))


def main():
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    options.add_argument("--binary", default=str(ROOT / "target/dist/holdfast"))
    options.add_argument("--other", help="another build of Holdfast, in place of SeaweedFS")
    options.add_argument("--data", help="where the servers' folders are made (default: the temp folder)")
    options.add_argument("--repeat", type=int, default=3, help="runs of each row (default: 3)")
    options.add_argument("--quick", action="store_true", help="a quarter of the operations")
    options.add_argument("--only", default="", help="only rows with these words")
    options.add_argument("--record", action="store_true", help="write the figures to recorded.json")
    options = options.parse_args()
    if options.record and (options.other or options.quick or options.only):
        raise SystemExit("--record is for a whole run beside SeaweedFS")
    costs = steps.calibrate(options.data)
    print("steps, s/GB:", ", ".join(f"{name} {cost:.2f}" for name, cost in costs.items()), end="\n\n")
    report = Report({} if options.other else json.loads(RECORDED.read_text()))
    with Server(options.binary, options.data) as own:
        runs = beside_other(own, costs, report, options)
        if options.only:
            return
        print("\n| without a peer | now | recorded | bound |\n|---|---|---|---|")
        for figure in alone(own, runs, costs, options):
            report.add(*figure)
    if not options.quick and not options.other:
        for figure in background.measure(options.binary, options.data):
            report.add(*figure)
    if options.record:
        RECORDED.write_text(json.dumps(report.figures, indent=2) + "\n")


class Report:
    """Prints each figure beside the recorded one."""

    def __init__(self, recorded):
        self.recorded, self.figures = recorded, {}

    def add(self, name, figure, *more):
        self.figures[name] = round(figure, 2)
        cells = [name, figure, self.recorded.get(name), *more]
        print("|", " | ".join(f"{it:,.2f}" if isinstance(it, float) else it or "" for it in cells), "|", flush=True)


def beside_other(own, costs, report, options):
    """Prints the ratios, and returns Holdfast's runs of each row."""
    other = Server(options.other, options.data) if options.other else SeaweedFs(options.binary, options.data)
    print("| work | ratio | recorded | bound | steps | CPU-ms/op | the other's | op/s | the other's |\n" + "|---" * 9 + "|")
    runs = {}
    with other:
        # One client for both.
        other.binary = options.binary
        for row in (row for row in ROWS if options.only in row.name):
            runs[row], theirs = in_turn(row, (own, other), options)
            per_gb = min(runs[row], key=lambda run: cpu_ms([run]))["server"].get("cpu_seconds_per_gb")
            report.add(row.name, cpu_ms(runs[row]) / cpu_ms(theirs), None if options.other else row.bound,
                       row.floor and per_gb / row.floor(costs),
                       cpu_ms(runs[row]), cpu_ms(theirs), rate(runs[row]), rate(theirs))
    return runs


def alone(own, runs, costs, options):
    """Yields the name, figure and bound of what needs no peer."""
    peak = max(run["server"]["peak_rss_bytes"] for of_row in runs.values() for run in of_row)
    yield "peak memory, MB", peak / 1e6, "at most 250"
    slower = max(min(costs["md5-1"], costs["openssl-md5"]), costs["drives"] * steps.STORED)
    speed = rate(runs[ONE_STREAM]) * (64 << 20) / 1e9
    yield "one stream, against the slower of MD5 and drives", speed * slower, "at least 0.9"
    [healthy] = in_turn(LARGE_GET, [own], options)
    own.take_away("02", "05")
    [degraded] = in_turn(LARGE_GET, [own], options)
    yield "GET 64 MiB with two drives gone, against healthy", cpu_ms(degraded) / cpu_ms(healthy), "at most 1.3"


def in_turn(row, servers, options):
    line = row.line
    if options.quick:
        line = re.sub(r"(--count|--objects) (\d+)", lambda it: f"{it[1]} {max(int(it[2]) // 4, 4)}", line)
    writes = line.startswith(("put", "multipart"))
    # With --only, no row before may have put what is read.
    prepare = " --prepare" if writes or options.only else ""
    runs = [[] for _ in servers]
    for turn in range(options.repeat):
        is_new = turn == 0 or writes or row is FIRST_GET
        for server, done in zip(servers, runs):
            done.append(server.bench(row.name, f"{line}-{turn}{prepare}" if is_new else f"{line}-0"))
            # What one server has left unwritten must not slow the other.
            os.sync()
    return runs


def cpu_ms(runs):
    return float(min(run["server"]["cpu_ms_per_operation"] for run in runs))


def rate(runs):
    return max(run["operations"] / run["seconds"] for run in runs)


if __name__ == "__main__":
    main()
