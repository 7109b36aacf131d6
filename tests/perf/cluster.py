#!/usr/bin/env python3
"""What a cluster costs beside `holdfast serve`.

In one run, on one machine: a `holdfast serve` of six drives, and a cluster of storage nodes in three zones with
a drive each, a gateway and a worker, certificates between them, and PostgreSQL with a synchronous standby. The
same `holdfast bench` loads one after the other. Printed is the CPU time of each kind of process, per operation or
per GB of objects. Then a node joins, and what is moved to it is compared with its share.

Needs Python's standard library, PostgreSQL, openssl and curl; root, or a user that may run PostgreSQL.

    cargo build --profile dist && tests/perf/cluster.py [--binary PATH] [--nodes N] [--quick]
"""

import argparse
import json
import os
import subprocess
import time

from servers import (
    KEYS,
    ROOT,
    Cluster,
    Server,
    cpu_seconds,
    free_port,
    self_signed,
    wait,
)


def measure(binary, url, line, pids, repeat):
    """CPU seconds of each kind of process for one operation, and for a GB; of several runs the cheapest."""
    runs = []
    for turn in range(repeat):
        prefix = f"-{turn}" if line.startswith("put") else "-0"
        before = {kind: cpu_seconds(of) for kind, of in pids.items()}
        command = [binary, "bench", *(line + prefix).split(), "--endpoint", url, "--json"]
        done = json.loads(subprocess.run(command, env={**os.environ, **KEYS}, stdout=subprocess.PIPE, check=True).stdout)
        # The unit: a GB where objects are large, else an operation in milliseconds.
        is_large = done["bytes"] > 100e6 * done["operations"] / 50
        unit = done["bytes"] / 1e9 if is_large else done["operations"] / 1000
        runs.append({kind: (cpu_seconds(of) - before[kind]) / unit for kind, of in pids.items()})
    return min(runs, key=lambda run: sum(run.values())), is_large


def plain_tls(folder):
    """CPU seconds of both sides for a GB from openssl to curl."""
    (folder / "gigabyte").write_bytes(bytes(1_000_000_000))
    certificate, key = self_signed(folder)
    port = free_port()
    server = subprocess.Popen(["openssl", "s_server", "-WWW", "-quiet", "-accept", str(port), "-key", key,
                               "-cert", certificate], cwd=folder, stdout=subprocess.DEVNULL)
    time.sleep(1)
    before = cpu_seconds({os.getpid()})
    url = f"https://localhost:{port}/gigabyte"
    subprocess.run(["curl", "-sSk", "-o", "/dev/null", url], check=True)
    spent = cpu_seconds({os.getpid()}) - before
    server.kill()
    server.wait()
    (folder / "gigabyte").unlink()
    return spent


def compare(options, serve, cluster):
    scale = 10 if options.quick else 1
    small, large = 10_000 // scale, max(32 // scale, 8)
    tls = min(plain_tls(cluster.folder) for _ in range(options.repeat))
    print(f"1 GB over plain TLS, both sides: {tls:.2f} CPU-s\n")
    kinds = list(cluster.pids())
    print(f"| work | serve | {' | '.join(kinds)} | together | against serve |\n|{'---|' * (len(kinds) + 4)}")
    for name, line in [
        ("PUT 4 KiB, 16 streams", f"put --prepare --count {small} --concurrency 16 --size 4KiB --objects {small} --prefix s"),
        ("GET 4 KiB, 16 streams", f"get --count {small} --concurrency 16 --size 4KiB --objects {small} --prefix s"),
        ("HEAD, 16 streams", f"head --count {small} --concurrency 16 --size 4KiB --objects {small} --prefix s"),
        ("list 1,000 keys", f"list --count {400 // scale} --concurrency 4 --size 4KiB --objects {small} --prefix s"),
        ("PUT 64 MiB, 4 streams", f"put --count {large} --concurrency 4 --size 64MiB --objects {large} --prefix l"),
        ("GET 64 MiB, 4 streams", f"get --count {large} --concurrency 4 --size 64MiB --objects {large} --prefix l"),
    ]:
        alone, is_large = measure(options.binary, serve.s3_url, line, {"serve": {serve.process.pid}}, options.repeat)
        shared, _ = measure(options.binary, cluster.s3_url, line, cluster.pids(), options.repeat)
        together = sum(shared.values())
        unit = "CPU-s/GB" if is_large else "CPU-ms"
        cells = [f"{name}, {unit}", *(f"{it:.2f}" for it in [alone["serve"], *shared.values(), together])]
        print(f"| {' | '.join(cells)} | {together / alone['serve']:.2f} |", flush=True)
        if is_large:
            crossed = 1.5 if line.startswith("put") else 1.0
            print(f"|   its limit: serve + 1.2 x {crossed} GB over TLS | {alone['serve'] + 1.2 * crossed * tls:.2f} |")


def used_bytes(folder):
    files = [it for it in folder.rglob("*") if it.is_file()]
    return sum(it.stat().st_blocks * 512 for it in files)


def grow(cluster):
    """A node joins, and gets what it should have."""
    before = {number: used_bytes(cluster.folder / f"n{number}") for number in range(1, cluster.nodes + 1)}
    cluster.nodes += 1
    cluster.add_node(f"n{cluster.nodes}", "abc"[cluster.nodes % 3])
    new = cluster.folder / f"n{cluster.nodes}"
    seen = []

    def is_at_rest():
        time.sleep(10)
        seen.append(used_bytes(new))
        return seen[-1] > 10_000_000 and len(seen) > 6 and seen[-6] == seen[-1]

    wait("the new node has its share", is_at_rest, 900)
    in_zone = [used for number, used in before.items() if number % 3 == cluster.nodes % 3]
    share = sum(in_zone) / (len(in_zone) + 1)
    print(f"\nOf {sum(before.values()) / 1e9:.2f} GB of fragments a node that joined got {seen[-1] / 1e9:.2f} GB; "
          f"its share of its zone is {share / 1e9:.2f} GB")


def main():
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    options.add_argument("--binary", default=str(ROOT / "target/dist/holdfast"))
    options.add_argument("--nodes", type=int, default=6, help="storage nodes (default: 6)")
    options.add_argument("--repeat", type=int, default=3, help="runs of each row (default: 3)")
    options.add_argument("--quick", action="store_true", help="a tenth of the operations")
    options = options.parse_args()
    with Cluster(options.binary, options.nodes) as cluster:
        with Server(options.binary) as serve:
            compare(options, serve, cluster)
        grow(cluster)


if __name__ == "__main__":
    main()
