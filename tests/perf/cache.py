#!/usr/bin/env python3
"""A cache on `serve`, beside reading its source directly: hit rates, a cold read at a distance, and the CPU time of a hit.

The source is MinIO behind a proxy that delays its responses. `tests/run links` installs MinIO.

    cargo build --release && HOLDFAST_BINARY=$PWD/target/release/holdfast target/venv/bin/python tests/perf/cache.py
"""

import argparse
import concurrent.futures
import http.client
import math
import pathlib
import random
import statistics
import sys
import time
import urllib.parse
from collections.abc import Callable

sys.path[:0] = [str(pathlib.Path(__file__).resolve().parents[1] / folder) for folder in [".", "identity", "links"]]

from caches import KIB, MIB, Cache
from lab import Serve, Store, cpu_seconds
from minio_lab import Minio
from stores import Proxy, with_key

READERS = 8


def read_all(store: Store, url: str, bucket: str, keys: list[str]) -> float:
    """Reads the keys of `store` at `url`, and returns the seconds that it took."""
    client = store.client("s3", url=url)
    paths = [client.generate_presigned_url("get_object", {"Bucket": bucket, "Key": it}).removeprefix(url) for it in keys]

    def read(own_paths: list[str]) -> None:
        connection = http.client.HTTPConnection(urllib.parse.urlsplit(url).netloc)
        for path in own_paths:
            connection.request("GET", path)
            response = connection.getresponse()
            assert response.status == 200, response.read()
            while response.read(MIB):
                pass
        connection.close()

    began = time.monotonic()
    with concurrent.futures.ThreadPoolExecutor(READERS) as pool:
        list(pool.map(read, [paths[first::READERS] for first in range(READERS)]))
    return time.monotonic() - began


def hit_rates(store: Serve, source: Minio, kept: int) -> None:
    print("| shuffled epoch over twice the budget | hits |\n|---|---|")
    with Cache(store, source, "epochs", f"--budget {kept * 64}KiB") as cache:
        keys, scanned = cache.fill("set/", 2 * kept, 64 * KIB), cache.fill("scan/", 4 * kept, 64 * KIB)
        for number in range(1, 7):
            if number == 6:
                cache.hit_share(scanned)
            share = cache.hit_share(random.sample(keys, len(keys)))
            print(f"| {number}{', after a scan' if number == 6 else ''} | {share:.0%} |", flush=True)
            cache.await_objects(kept)


def cold_reads(store: Serve, source: Minio, delay_ms: int, scale: float) -> None:
    print(f"\n| cold objects, {delay_ms} ms away | direct, MiB/s | cache, MiB/s | ratio |\n|---|---|---|---|")
    with Proxy(source) as far:
        far.fault = lambda *_: time.sleep(delay_ms / 1000)
        for size, full_count in [(100 * KIB, 400), (8 * MIB, 64), (128 * MIB, 8)]:
            count = math.ceil(full_count * scale)
            name, keys = f"cold-{size}", [str(it) for it in range(count)]
            source.s3.create_bucket(Bucket=name)
            for key in keys:
                source.s3.put_object(Bucket=name, Key=key, Body=random.randbytes(size))
            with_key(store, f"cache create {name} --from {far.s3_url} KEY --budget 4GiB")
            direct, cached = (size * count / MIB / read_all(it, url, name, keys) for it, url in [(source, far.s3_url), (store, store.s3_url)])
            print(f"| {count} of {size // KIB:,} KiB | {direct:.1f} | {cached:.1f} | {cached / direct:.2f} |", flush=True)
            store.admin(f"cache remove {name}")


def cpu_of(store: Serve, work: Callable[[], object]) -> float:
    before = cpu_seconds([store.process.pid])
    work()
    return float(cpu_seconds([store.process.pid]) - before)


def hits(store: Serve, source: Minio, repeat: int, scale: float) -> None:
    print("\n| CPU time of a GET | ordinary, µs | pinned, µs | ratio |\n|---|---|---|---|")
    for size, reads in [(4 * KIB, 20_000), (MIB, 4000)]:
        with Cache(store, source, f"pinned-{size}") as cache:
            keys, ordinary = cache.fill("set/", 100, size), f"ordinary-{size}"
            cache.pin("set/")
            store.s3.create_bucket(Bucket=ordinary)
            for key, body in cache.objects.items():
                store.s3.put_object(Bucket=ordinary, Key=key, Body=body)

            keys *= math.ceil(reads * scale / 100)

            def micros(bucket: str, keys: list[str] = keys) -> float:
                return cpu_of(store, lambda: read_all(store, store.s3_url, bucket, keys)) / len(keys) * 1e6

            plain, pinned = map(statistics.median, zip(*[(micros(ordinary), micros(cache.name)) for _ in range(repeat)]))
            print(f"| {size // KIB:,} KiB | {plain:.0f} | {pinned:.0f} | {pinned / plain:.2f} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--delay-ms", type=int, default=50, help="the delay of the source's responses (default: 50)")
    parser.add_argument("--repeat", type=int, default=3, help="turns for the CPU time (default: 3)")
    parser.add_argument("--scale", type=float, default=1, help="multiplies the numbers of objects and reads (default: 1)")
    options = parser.parse_args()
    with Minio() as source, Serve() as store:
        hit_rates(store, source, math.ceil(200 * options.scale))
        hits(store, source, options.repeat, options.scale)
        cold_reads(store, source, options.delay_ms, options.scale)


if __name__ == "__main__":
    main()
