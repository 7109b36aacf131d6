#!/usr/bin/env python3
"""The CPU time that safe points cost two regions and their database, and the age of the points of many busy buckets."""

import argparse
import concurrent.futures
import json
import time
from collections.abc import Callable, Iterable

from servers import lab

CONTENT = bytes(4096)
PENDING = "SELECT 1 FROM owed_copies UNION ALL SELECT 1 FROM fallbacks UNION ALL SELECT 1 FROM history UNION ALL " \
          "SELECT 1 FROM kept_versions UNION ALL SELECT 1 FROM safe_points WHERE cut IS NULL LIMIT 1"


class Bench:
    def __init__(self, cluster: lab.RegionLoss) -> None:
        self.cluster, self.s3 = cluster, cluster.client("s3", url=cluster.east.s3_url, max_pool_connections=16)
        cluster.admin("policy update default --region-copy us-east-1 --region-copy west")

    def settle(self) -> None:
        while self.cluster.sql(PENDING).strip():
            time.sleep(2)

    def cpu_ms(self, work: Callable[[], object]) -> float:
        pids = {it.pid for it in self.cluster.processes} | self.cluster.database.pids
        before = lab.cpu_seconds(pids)
        work()
        return (lab.cpu_seconds(pids) - before) * 1000

    def put(self, places: Iterable[tuple[str, str]]) -> None:
        with concurrent.futures.ThreadPoolExecutor(16) as pool:
            list(pool.map(lambda it: self.s3.put_object(Bucket=it[0], Key=it[1], Body=CONTENT), places))

    def puts(self, count: int) -> None:
        """New keys, then the same keys again. Each figure includes the copies and the cleaning up."""
        totals = {"off": [0.0, 0.0], "on": [0.0, 0.0]}
        for number, state in enumerate(["off", "on", "on", "off"]):
            self.s3.create_bucket(Bucket=(bucket := f"puts-{number}"))
            self.cluster.admin(f"bucket safe-points {bucket} {state}")
            time.sleep(4)
            places = [(bucket, str(it)) for it in range(count)]
            for kind in range(2):
                totals[state][kind] += self.cpu_ms(lambda places=places: (self.put(places), self.settle())) / count / 2
        for kind, name in enumerate(["a new key", "an overwrite"]):
            report(f"CPU-ms for {name}", totals["off"][kind], totals["on"][kind])

    def create(self, names: list[str], has_points: bool) -> None:
        for name in names:
            self.s3.create_bucket(Bucket=name)
            if not has_points:
                self.cluster.admin(f"bucket safe-points {name} off")
        points = 2 * len(names) * has_points
        lab.wait("the points", lambda: int(self.cluster.sql("SELECT COUNT(*) FROM safe_points")) == points, 600)
        time.sleep(10)
        lab.wait("the backfill", lambda: not self.cluster.sql("SELECT 1 FROM region_searches WHERE is_done = 0").strip(), 600)
        self.settle()

    def buckets(self, count: int) -> None:
        """A second cluster, whose buckets have opted out, is measured at the same time."""
        names = [f"many-{it}" for it in range(count)]
        with lab.RegionLoss(binary=self.cluster.binary) as other, concurrent.futures.ThreadPoolExecutor() as pool:
            both = [Bench(other), self]
            list(pool.map(lambda it: it.create(names, it is self), both))
            time.sleep(20)
            report(f"CPU-ms a second with {count} idle buckets", *pool.map(lambda it: it.cpu_ms(lambda: time.sleep(60)) / 60, both))
        began = time.monotonic()
        while time.monotonic() - began < 120:
            self.put((name, str(time.time())) for name in names)
        status = json.loads(self.cluster.admin("replication status --json"))
        oldest = status["as_of_ms"] - min(it["as_of_ms"] for it in status["safe_points"])
        print(f"oldest point of {count} busy buckets: {oldest / 1000:.0f} s; "
              f"cuts to prune: {self.cluster.sql('SELECT COUNT(*) FROM dropped_cuts').strip()}")


def report(what: str, without: float, with_points: float) -> None:
    print(f"{what}: {without:.1f} without points, {with_points:.1f} with, ratio {with_points / without:.2f}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", default=lab.BINARY)
    parser.add_argument("--puts", type=int, default=3000)
    parser.add_argument("--buckets", type=int, default=1000)
    arguments = parser.parse_args()
    for run, count in [(Bench.puts, arguments.puts), (Bench.buckets, arguments.buckets)]:
        if count:
            with lab.RegionLoss(binary=arguments.binary) as cluster:
                run(Bench(cluster), count)


if __name__ == "__main__":
    main()
