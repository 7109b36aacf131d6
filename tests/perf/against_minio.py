#!/usr/bin/env python3
"""CPU time of Holdfast beside MinIO's and another build's, for each feature of S3, with boto3 and with curl as the client.

    cargo build --profile dist && tests/run install venv minio
    tests/perf/against_minio.py --minio target/minio/bin/minio [--cluster | --machines] --json all.json   # find the worst row
    tests/perf/against_minio.py --only 'GET 23 MiB, TLS, curl' --loop 60                                  # profile it
    tests/perf/against_minio.py --only 'GET, TLS' --other PATH --repeat 15                                # judge a change
    tests/perf/against_minio.py --large-store [--other PATH]                 # `usage`, the command line and the console

All stores keep 4+2. By default each is one process on six folders. With --cluster each has six nodes with one drive, and all
their processes count: for Holdfast also the gateway, the worker, PostgreSQL and its synchronous standby. With --machines each has
three processes with two drives, which for Holdfast are `cluster run`. In a row with TLS all stores use it to the client and
between their nodes; in other rows none does. boto3 has four streams. curl has 16 for small objects, 8 for 1 MiB, and 4 for more.

The stores take short turns. The first turn is not measured: it compares every downloaded byte, and reads back what it uploads.
Later turns repeat its requests, and curl then checks only their status and length. Any failed request ends the run. A figure is
the median of the turns, and a ratio has the least and the most of them in brackets. CPU time counts until a store is quiet after
its last response. It leaves out the kernel's own threads, and work that comes much later, such as freeing deleted objects' space.
"ms" is the length of a turn divided by its operations.

Needs root, curl 7.87, openssl, `unshare`, `ip` and 30 GB in $TMPDIR. Clusters need PostgreSQL, and --large-store also HAProxy
and chromium-headless-shell.
"""

import argparse
import json
import os
import pathlib
import signal
import subprocess
import sys
from collections.abc import Iterator

from servers import ROOT
from wide.options import parse, selected
from wide.report import OWN, Result, table, worst_first
from wide.stores import ADDRESS, MINIO
from wide.turns import Schedule

IN_NAMESPACE = "HOLDFAST_PERF_NAMESPACE"
OTHER = "other"


def enter_namespace() -> None:
    """Starts this script again in a network of its own, with the Python that has boto3."""
    if IN_NAMESPACE not in os.environ:
        python = ROOT / "target/venv/bin/python"
        command = ["unshare", "--net", str(python) if python.exists() else sys.executable, *sys.argv]
        os.execvpe("unshare", command, os.environ | {IN_NAMESPACE: "1", "no_proxy": "*"})
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    subprocess.run(["ip", "address", "add", f"{ADDRESS}/32", "dev", "lo"], check=True)


def plan(options: argparse.Namespace) -> tuple[list[str], Iterator[Result]]:
    """The names of the rows, and their results. Nothing starts before the first result is asked for."""
    given = {OWN: options.binary, OTHER: options.other, MINIO: not options.large_store and options.minio}
    programs = {title: os.path.abspath(path) for title, path in given.items() if path}
    for program in programs.values():
        if not options.list and not os.access(program, os.X_OK):
            raise SystemExit(f"{program} is not an executable: --help says how to get Holdfast and MinIO")
    schedule = Schedule(1 if options.smoke else options.repeat, not options.smoke, options.loop)
    # These modules need the packages of target/venv.
    if options.large_store:
        from wide import large_store

        names = selected(large_store.ROWS, options.only)
        size = (10, 10, 12) if options.smoke else (1000, 100_000, 100) if options.quick else (10_000, 1_000_000, 1000)
        return names, large_store.run(names, programs, size, schedule)
    from wide import rows, s3

    every = rows.every_row(options.tls)
    names = selected(list(every), options.only)
    scaled = [it.tiny() if options.smoke else it.halved() if options.quick else it for it in map(every.__getitem__, names)]
    return names, s3.run(scaled, programs, options.nodes, schedule)


def main() -> None:
    options = parse(__doc__)
    enter_namespace()
    # The stores are stopped on the way out.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    names, pending = plan(options)
    if options.list:
        print("\n".join(names))
        return
    results: list[Result] = []
    for result in pending:
        results = worst_first([*results, result], OTHER if options.other else MINIO)
        print(f"[{len(results)}/{len(names)}] {result.line()}", file=sys.stderr)
        if options.json:
            pathlib.Path(options.json).write_text(json.dumps({"options": vars(options), "rows": [it.json() for it in results]}, indent=1))
    print(table(results))


if __name__ == "__main__":
    main()
