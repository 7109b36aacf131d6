#!/usr/bin/env python3
"""Rates and seeks of `serve`, a cluster and MinIO at 4+2 on simulated hard disks, with a cold cache and default settings.

hard_disk/README.md describes the disks and what they need. Everything runs --scale times slower than real disks, so that the
processor is not the limit, and the rates are scaled back. Large objects have 48 MiB, and parts 8 MiB. No byte is read twice.
A viewer plays 12 MiB at 8 Mbit/s with a buffer of two seconds, and 100 viewers arrive each second. Some virtual machines
evict idle pages from the cache, which shows as well over one seek for each MiB of the viewers. The rebuild's rate is how fast the new disk fills.
With --disks above 6, the last row loses a disk and rebuilds onto the others.

Needs root, 15 GB, and PostgreSQL for the cluster.

    cargo build --profile dist && target/venv/bin/python tests/perf/hard_disks.py [--minio PATH] [--stores serve,cluster] [--only TEXT]
"""

import argparse
import contextlib
import json
import os
import pathlib
import random
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

import boto3
from botocore.config import Config
from hard_disk import stores, viewers
from hard_disk.disk import Disk, build
from servers import KEYS, ROOT, fetch, wait

BUCKET = "holdfast-bench"
MIB = 1 << 20
FILM_BYTES = 48 * MIB
CLIPS_A_FILM = FILM_BYTES // viewers.CLIP_BYTES
LARGE = "--size 48MiB"
# A store needs some seconds to notice that its clients have left.
IDLE_AFTER_S = 12


@dataclass
class Measured:
    seconds: float = 0
    seeks: float = 0


@dataclass
class Lab:
    binary: str
    store: stores.Store
    disks: list[Disk]
    scale: float
    viewers: list[int]
    films: set[str] = field(default_factory=set)

    def start(self, line: str) -> subprocess.Popen[bytes]:
        command = [self.binary, "bench", *line.split(), "--endpoint", self.store.url, "--json"]
        return subprocess.Popen(command, env=os.environ | KEYS, stdout=subprocess.PIPE)

    def bench(self, line: str) -> float:
        """Returns the scaled seconds that its operations took."""
        process = self.start(line)
        report = process.communicate()[0].decode()
        if process.returncode:
            raise SystemExit(f"holdfast bench {line}: {report}")
        return float(json.loads(report)["seconds"]) / self.scale

    @contextlib.contextmanager
    def cold(self) -> Iterator[Measured]:
        """Outside this block the disks have no delays."""
        for disk in self.disks:
            disk.forget()
            disk.set_scale(self.scale)
        measured, began, seeks = Measured(), time.monotonic(), self.seeks()
        try:
            yield measured
            measured.seconds, measured.seeks = (time.monotonic() - began) / self.scale, self.seeks() - seeks
        finally:
            for disk in self.disks:
                disk.set_scale(0)

    def seeks(self) -> float:
        return sum(it.counters()["seeks"] for it in self.disks)

    def store_films(self, count: int) -> list[str]:
        keys = [f"film/{FILM_BYTES}/{it:010}" for it in range(count)]
        if not self.films.issuperset(keys):
            self.bench(f"put {LARGE} --prefix film --count {count} --concurrency 4 --prepare")
            self.films.update(keys)
        return keys

    def urls(self, keys: list[str]) -> list[str]:
        s3 = boto3.client("s3", "us-east-1", endpoint_url=self.store.url, aws_access_key_id=KEYS["HOLDFAST_ACCESS_KEY"],
                          aws_secret_access_key=KEYS["HOLDFAST_SECRET_KEY"], config=Config(signature_version="s3v4"))
        return [s3.generate_presigned_url("get_object", {"Bucket": BUCKET, "Key": it}) for it in keys]

    def clips(self, count: int) -> list[tuple[str, int]]:
        urls = self.urls(self.store_films(-(-max(self.viewers) // CLIPS_A_FILM)))
        return [(urls[it % len(urls)], it // len(urls) * viewers.CLIP_BYTES) for it in range(count)]

    def operations(self, line: str, count: int, concurrency: int) -> str:
        with self.cold() as measured:
            seconds = self.bench(f"{line} --count {count} --concurrency {concurrency}")
        return f"{count / seconds:,.0f} ({measured.seeks / count:.1f})"

    def transfers(self, line: str, count: int, concurrency: int) -> str:
        with self.cold() as measured:
            seconds = self.bench(f"{line} {LARGE} --count {count} --concurrency {concurrency}")
        return f"{count * FILM_BYTES / seconds / 1e6:,.0f} ({measured.seeks * MIB / count / FILM_BYTES:.1f})"


def most_viewers(lab: Lab) -> str:
    result = f"under {lab.viewers[0]}"
    for count in lab.viewers:
        clips = lab.clips(count)
        with lab.cold() as measured:
            stalled = viewers.stalled(clips, lab.scale)
        seeks = f"({measured.seeks * MIB / count / viewers.CLIP_BYTES:.1f})"
        if stalled:
            return f"{result}; {stalled} of {count} stall {seeks}"
        result = f"{count} {seeks}"
    return result


def viewers_beside_uploads(lab: Lab) -> str:
    clips = lab.clips(100)
    with lab.cold(), lab.start(f"put {LARGE} --prefix beside --concurrency 4 --duration 1h") as uploads:
        try:
            return str(viewers.stalled(clips, lab.scale))
        finally:
            uploads.kill()


def large_gets(lab: Lab, at_once: int) -> str:
    count = max(at_once, 8)
    lab.store_films(count)
    return lab.transfers(f"get --prefix film --objects {count}", count, at_once)


def gets_of_parts(lab: Lab) -> str:
    lab.bench(f"multipart {LARGE} --prefix parts --count 32 --concurrency 4 --prepare")
    return lab.transfers("get --prefix parts --objects 32", 32, 32)


def small_gets(lab: Lab, size_bytes: int, stored: int) -> str:
    """Reads a sparse random sample, so that the kernel's read-ahead of neighbours hardly helps."""
    lab.bench(f"put --size {size_bytes} --prefix small --count {stored} --concurrency 16 --prepare")
    urls = lab.urls([f"small/{size_bytes}/{it:010}" for it in random.Random(1).sample(range(stored), 400)])
    with lab.cold() as measured, ThreadPoolExecutor(32) as clients:
        results = {(status, len(body)) for status, _, body in clients.map(fetch, urls)}
    if results != {(200, size_bytes)}:
        raise SystemExit(f"GETs of {size_bytes} bytes returned these statuses and lengths: {results}")
    return f"{len(urls) / measured.seconds:,.0f} ({measured.seeks / len(urls):.1f})"


def ranges(lab: Lab) -> str:
    lab.store_films(32)
    return lab.operations(f"range {LARGE} --prefix film --objects 32 --range-size 64KiB", 1000, 32)


def rebuild(lab: Lab, is_full_pace: bool) -> str:
    """Empties a disk, and lets the store fill it again."""
    disk, admin = lab.disks[is_full_pace], lab.store.admin
    folder = stores.drive(disk)
    lab.store_films(64)
    before = disk.used_bytes()
    if admin:
        admin("repair pause")
        if is_full_pace:
            admin("worker pace repair 100")
    for entry in folder.iterdir():
        if entry.is_dir():
            shutil.rmtree(entry, ignore_errors=True)
        else:
            entry.unlink()
    if admin:
        admin(f"drive replace {folder} {folder}" + f" --node n{is_full_pace + 1}" * lab.store.has_nodes)
    empty = disk.used_bytes()
    with lab.cold():
        if admin:
            time.sleep(IDLE_AFTER_S * lab.scale * (not is_full_pace))
            admin("repair resume")
        wait("the rebuild begins", lambda: disk.used_bytes() > empty + 200 * MIB, 600)
        began, used, seeks = time.monotonic(), disk.used_bytes(), disk.counters()["seeks"]
        wait("the rebuild continues", lambda: disk.used_bytes() > used + 320 * MIB, 600)
        seconds, rebuilt = (time.monotonic() - began) / lab.scale, disk.used_bytes() - used
        seeks = disk.counters()["seeks"] - seeks
    if admin and not is_full_pace:
        wait("the rebuild ends", lambda: disk.used_bytes() > before * 0.9, 600)
    return f"{rebuilt / seconds / 1e6:,.0f} ({seeks * MIB / rebuilt:.1f})"


def rebuild_onto_the_others(lab: Lab) -> str:
    """Gives a disk up, in a store that has more disks than the layout needs."""
    (lost, *others), admin = lab.disks, lab.store.admin
    if not admin or len(others) < 6:
        return ""
    lab.store_films(10 * len(lab.disks))
    admin("repair pause")
    lost_bytes, folder = lost.used_bytes(), stores.drive(lost)
    folder.rename(folder.with_name("gone"))
    wait("the drive is missing", lambda: "missing" in admin("drive list"))
    admin(f"drive remove {folder} --lost --yes")

    def used_bytes() -> int:
        return sum(it.used_bytes() for it in others)

    before = used_bytes()
    with lab.cold():
        time.sleep(IDLE_AFTER_S * lab.scale)
        admin("repair resume")
        wait("the rebuild begins", lambda: used_bytes() > before + lost_bytes * 0.2, 600)
        began, used, seeks = time.monotonic(), used_bytes(), lab.seeks()
        wait("the rebuild continues", lambda: used_bytes() > before + lost_bytes * 0.85, 600)
        seconds, rebuilt, seeks = (time.monotonic() - began) / lab.scale, used_bytes() - used, lab.seeks() - seeks
    return f"{rebuilt / seconds / 1e6:,.0f} ({seeks * MIB / rebuilt:.1f})"


ROWS: dict[str, Callable[[Lab], str]] = {
    "viewers at 8 Mbit/s without a stall": most_viewers,
    "100 viewers beside four uploads: stalled": viewers_beside_uploads,
    "one large GET, MB/s": lambda lab: large_gets(lab, 1),
    "32 large GETs, MB/s": lambda lab: large_gets(lab, 32),
    "the same, uploaded in parts": gets_of_parts,
    "GET 100 KiB, a second": lambda lab: small_gets(lab, 100 << 10, 10_000),
    "GET 1 MiB, a second": lambda lab: small_gets(lab, MIB, 1600),
    "range of 64 KiB, a second": ranges,
    "one large PUT, MB/s": lambda lab: lab.transfers("put --prefix one --prepare", 8, 1),
    "34 large PUTs, MB/s": lambda lab: lab.transfers("put --prefix many --prepare", 34, 34),
    "ten parts at once, MB/s": lambda lab: lab.transfers("multipart --prefix ten --prepare", 20, 10),
    "PUT 100 KiB, a second": lambda lab: lab.operations("put --size 100KiB --prefix tiny --prepare", 800, 32),
    "rebuild onto one new disk, MB/s": lambda lab: rebuild(lab, is_full_pace=False),
    "that rebuild at full pace, MB/s": lambda lab: rebuild(lab, is_full_pace=True) if lab.store.admin else "",
    "rebuild onto the other disks, MB/s": rebuild_onto_the_others,
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--binary", default=str(ROOT / "target/dist/holdfast"))
    parser.add_argument("--minio", metavar="PATH", help="also measure this MinIO server")
    parser.add_argument("--stores", default="serve,cluster", help="which shapes of Holdfast (default: serve,cluster)")
    parser.add_argument("--only", metavar="TEXT", action="append", help="only rows with this text; may be repeated")
    parser.add_argument("--disks", type=int, default=6, help="how many disks each store has (default: 6)")
    parser.add_argument("--scale", type=float, default=4, help="how much slower everything runs (default: 4)")
    parser.add_argument("--viewers", type=int, nargs="+", default=[100, 200, 300, 400, 500], help="the numbers of viewers to try, rising")
    options = parser.parse_args()
    binary = os.path.abspath(options.binary)
    starts = {name: ({"serve": stores.serve, "cluster": stores.cluster}[name], binary) for name in options.stores.split(",") if name}
    if options.minio:
        starts["MinIO"] = (stores.minio, os.path.abspath(options.minio))
    table: dict[str, list[str]] = {row: [] for row in ROWS if any(it in row for it in options.only or [""])}
    with tempfile.TemporaryDirectory(prefix="holdfast-disks-") as name:
        build(folder := pathlib.Path(name))
        # PostgreSQL runs as another user.
        folder.chmod(0o755)
        for title, (start, program) in starts.items():
            with contextlib.ExitStack() as running:
                disks = [running.enter_context(Disk(folder, f"disk{it}", scale=0)) for it in range(options.disks)]
                store = running.enter_context(start(program, folder, disks, options.scale))
                if store.admin and options.disks > 6:
                    store.admin("policy update default --erasure 4+2")
                lab = Lab(binary, store, disks, options.scale, options.viewers)
                for row, cells in table.items():
                    cells.append(ROWS[row](lab))
                    print(f"{title}: {row}: {cells[-1]}", flush=True)
    print(f"\n| rate (seeks for each MiB, or for each small request) | {' | '.join(starts)} |\n|---|{'--:|' * len(starts)}")
    for row, cells in table.items():
        print(f"| {row} | {' | '.join(cells)} |")


if __name__ == "__main__":
    main()
