#!/usr/bin/env python3
"""What the audit log adds to a GET of 4 KiB.

Three servers take turns: one without a log, one with a file, and one with a file in strict mode.

    cargo build --release && tests/perf/audit.py [--binary PATH] [--repeat N]
"""

import argparse
import contextlib
import statistics
import tempfile

from servers import (
    ROOT,
    Server,
)

OBJECTS = "--size 4KiB --objects 500 --concurrency 16 --prefix small"


def measure(server: Server) -> tuple[float, float]:
    """The server's CPU-ms for a GET, and the GETs per second."""
    report = server.bench("GET", f"get --count 5000 {OBJECTS}")
    return report["server"]["cpu_ms_per_operation"], report["operations"] / report["seconds"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--binary", default=str(ROOT / "target/release/holdfast"))
    parser.add_argument("--repeat", type=int, default=41, help="turns of each server (default: 41)")
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="holdfast-perf-"))
        configs = {"no log": "", "file": f'audit.target = "{folder}/a"', "file, strict": f'audit = {{target = "{folder}/b", strict = true}}'}
        servers = []
        for config in configs.values():
            servers.append(stack.enter_context(Server(options.binary, config=config)))
            servers[-1].bench("PUT", f"put --prepare --count 500 {OBJECTS}")
        turns = [[measure(server) for server in servers] for _ in range(options.repeat)]
    print("| | CPU-ms | against no log | GETs per second | against no log |\n|---|---|---|---|---|")
    for case, name in enumerate(configs):
        cpu, rate = (statistics.median(turn[case][figure] for turn in turns) for figure in range(2))
        ratios = [statistics.median(turn[case][figure] / turn[0][figure] for turn in turns) for figure in range(2)]
        print(f"| {name} | {cpu:.3f} | {ratios[0]:.2f} | {rate:,.0f} | {ratios[1]:.2f} |")


if __name__ == "__main__":
    main()
