#!/usr/bin/env python3
"""Latencies and write amplification: `holdfast bench` against a fresh `holdfast serve`.

Prints a Markdown table of operations a second, latencies, server CPU time for each operation and
each GB, peak memory and write amplification. The server's CPU time is what to compare: it survives
most of a machine's noise, and of several runs of each row the one that took the least CPU time is
printed. Every byte that is read is checked. Needs only Python's standard library, and openssl for --tls.

    cargo build --profile dist && tests/perf/figures.py [--binary PATH] [--data DIR] [--repeat N] [--quick] [--tls]
"""

import argparse

from servers import (
    ROOT,
    Server,
)

HEAD = ["work", "streams", "op/s", "MB/s", "CPU-ms/op", "CPU-s/GB", "p50 ms", "p99 ms",
        "peak RSS MiB", "written/put", "client/server CPU"]


def measure(server, name, line, repeat):
    """Runs a bench `repeat` times and prints the row of the one that took the least CPU."""
    # Each time new objects are put; what is read is what was put first.
    writes = line.startswith(("put", "multipart", "mixed"))
    lines = [f"{line}-{turn if writes else 0}" for turn in range(repeat)]
    runs = [server.bench(name, line) for line in lines]
    print(row(name, min(runs, key=lambda run: run["server"]["cpu_ms_per_operation"])), flush=True)


def row(name, figures):
    server = figures["server"]
    kinds = figures["by_operation"]
    # Of a mix, the latency of its reads.
    latency = kinds.get(figures["workload"], kinds.get("get"))["latency_ms"]
    rate, moved = figures["operations"] / figures["seconds"], figures["bytes"]
    cells = [name, figures["concurrency"], f"{rate:,.0f}" if rate >= 10 else f"{rate:.1f}",
             f"{moved / figures['seconds'] / 1e6:,.0f}" if moved else "",
             f"{server['cpu_ms_per_operation']:,.2f}",
             f"{server['cpu_seconds_per_gb']:.2f}" if moved >= 100e6 else "",
             f"{latency['p50']:,.1f}", f"{latency['p99']:,.1f}",
             f"{server['peak_rss_bytes'] / (1 << 20):.0f}",
             f"{server['write_amplification']:.2f}" if server.get("write_amplification") else "",
             f"{figures['client_cpu_seconds'] / max(server['cpu_seconds'], 0.01):.2f}"]
    return f"| {' | '.join(map(str, cells))} |"


def run(server, scale, repeat):
    small, middle, large = max(10_000 // scale, 1_000), 1_000 // scale, max(32 // scale, 8)
    of_4k = f"--size 4KiB --objects {small} --prefix small"
    of_1m = f"--size 1MiB --objects {middle} --prefix middle"
    of_64m = f"--size 64MiB --objects {large} --prefix large"
    print(f"| {' | '.join(HEAD)} |\n|{'---|' * len(HEAD)}")
    for name, line in [
        ("PUT 4 KiB", f"put --prepare --count {small} --concurrency 64 {of_4k}"),
        ("GET 4 KiB", f"get --count {small} --concurrency 64 {of_4k}"),
        ("HEAD 4 KiB", f"head --count {small} --concurrency 64 {of_4k}"),
        ("list 1,000 keys", f"list --count {400 // scale} --concurrency 4 {of_4k}"),
        ("mixed 4 KiB: 45 get, 30 head, 15 put, 10 delete",
         f"mixed --prepare --count {small} --concurrency 64 --size 4KiB --objects 1000 --prefix mixed"),
        ("PUT 1 MiB", f"put --count {middle} {of_1m}"),
        ("GET 1 MiB", f"get --count {middle} {of_1m}"),
        ("PUT 64 MiB", f"put --count {large} --concurrency 4 {of_64m}"),
        ("GET 64 MiB", f"get --count {large} --concurrency 4 {of_64m}"),
        ("GET 1 MiB ranges of 64 MiB", f"range --count {middle} {of_64m}"),
        ("PUT 64 MiB", f"put --count {large} --concurrency 16 --size 64MiB --prefix many"),
        ("PUT 64 MiB, one stream",
         f"put --count {large // 4} --concurrency 1 --size 64MiB --prefix one"),
        ("PUT 64 MiB, signed bodies",
         f"put --signed --count {large // 2} --concurrency 4 --size 64MiB --prefix signed"),
        ("multipart PUT 256 MiB, parts of 16 MiB",
         "multipart --count 4 --concurrency 4 --size 256MiB --part-size 16MiB --prefix parts"),
    ]:
        measure(server, name, line, repeat)
    server.take_away("02", "05")
    for name, line in [
        ("GET 4 KiB, 2 of 6 drives gone", f"get --count {small} --concurrency 64 {of_4k}"),
        ("GET 1 MiB, 2 of 6 drives gone", f"get --count {middle} {of_1m}"),
        ("GET 64 MiB, 2 of 6 drives gone", f"get --count {large} --concurrency 4 {of_64m}"),
    ]:
        measure(server, name, line, repeat)


def main():
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    options.add_argument("--binary", default=str(ROOT / "target/dist/holdfast"))
    options.add_argument("--data", help="where the server's folder is made (default: the temp folder)")
    options.add_argument("--repeat", type=int, default=3, help="runs of each row (default: 3)")
    options.add_argument("--quick", action="store_true", help="a tenth of the operations")
    options.add_argument("--tls", action="store_true", help="over HTTPS")
    options = options.parse_args()
    with Server(options.binary, options.data, options.tls) as server:
        run(server, 10 if options.quick else 1, options.repeat)


if __name__ == "__main__":
    main()
