"""How long one reader waits for an object that only the other region has, 80 ms away. Needs root, `ip` and `cc`.

usage: PYTHONPATH=tests target/venv/bin/python tests/perf/far_reader.py BINARY BASELINE

Both builds run side by side and take turns. Each read is of a new object. A read takes several round trips longer
if it gets a cold connection, so a median would jump between two values.
"""

import contextlib
import os
import pathlib
import statistics
import sys
import tempfile
import time

from lab.wan import EAST, WEST, Link, Network, TwoRegions

SIZES, ROUNDS = [200_000, 8 << 20, 64 << 20], 30


def start(stack: contextlib.ExitStack, binary: str) -> TwoRegions:
    network = Network(pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory())))
    cluster: TwoRegions = stack.enter_context(TwoRegions(network, binary=binary))
    cluster.admin("policy create home --erasure 4+2")
    cluster.admin("bucket create data --policy home")
    network.set(Link(round_trip_ms=80, mbit=400))
    return cluster


def read_seconds(cluster: TwoRegions, size: int) -> float:
    key, content = os.urandom(8).hex(), os.urandom(size)
    east, west = (cluster.client("s3", url=url) for url in cluster.gateways)
    with cluster.network.on(EAST):
        east.put_object(Bucket="data", Key=key, Body=content)
    with cluster.network.on(WEST):
        began = time.monotonic()
        received = west.get_object(Bucket="data", Key=key)["Body"].read()
        seconds = time.monotonic() - began
    assert received == content
    return seconds


def main(binaries: list[str]) -> None:
    with contextlib.ExitStack() as stack:
        clusters = [start(stack, it) for it in binaries]
        for size in SIZES:
            rounds = [[read_seconds(it, size) for it in clusters] for _ in range(ROUNDS)]
            for name, summarize in [("mean", statistics.mean), ("fastest", min)]:
                ours, baseline = (summarize(it) for it in zip(*rounds, strict=True))
                print(f"{size} bytes, {name}: {ours:.3f} s, baseline {baseline:.3f} s, ratio {ours / baseline:.2f}", flush=True)


if __name__ == "__main__":
    main(sys.argv[1:])
