#!/usr/bin/env python3
"""How long writes wait when a part of a cluster dies.

A cluster as in cluster.py, of nine nodes in three zones, takes PUTs of 4 KiB in four streams. In the middle one
part of it is killed, and the longest PUT is how long writes waited. Of the database it is counted from the moment
that a standby leads: when that is follows from what decides it, such as Patroni.

    cargo build --profile dist && tests/perf/outages.py [--binary PATH]
"""

import argparse
import json
import os
import pathlib
import shutil
import signal
import subprocess
import tempfile
import time

from figures import KEYS, ROOT, free_port

from cluster import Cluster, Database

NODES = 9


class ThreeServers(Database):
    """PostgreSQL with two standbys, of which any can lead."""

    def __init__(self, folder, new_port=free_port):
        super().__init__(folder, [new_port() for _ in "012"])
        self.add_standby("2")
        hosts = ",".join(f"127.0.0.1:{port}" for port in self.ports.values())
        self.url = f"postgres://holdfast@{hosts}/holdfast"

    def start(self, which):
        options = f"-k {self.folder} -h 127.0.0.1 -p {self.ports[which]}"
        self.run("pg_ctl", "-D", self.folder / which, "-l", self.folder / f"log{which}", "-o", options, "-w", "start")

    def received(self, which):
        """How much of the log a standby has."""
        query = "SELECT pg_last_wal_receive_lsn() - '0/0'"
        command = [self.bin / "psql", "-h", "127.0.0.1", "-p", str(self.ports[which]), "-U", "holdfast", "-Atc", query,
                   "postgres"]
        return int(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)

    def fail_over(self):
        self.run("pg_ctl", "-D", self.folder / "0", "-m", "immediate", "stop")
        new, other = sorted("12", key=self.received, reverse=True)
        self.run("pg_ctl", "-D", self.folder / new, "-w", "promote")
        promoted = time.monotonic()
        settings = self.folder / other / "postgresql.auto.conf"
        with settings.open("a") as file:
            file.write(f"primary_conninfo = 'host=127.0.0.1 port={self.ports[new]} user=holdfast'\n")
        self.run("pg_ctl", "-D", self.folder / other, "reload")
        return promoted

    def stop(self):
        for one in "012":
            if (self.folder / one / "postmaster.pid").exists():
                self.run("pg_ctl", "-D", self.folder / one, "-m", "immediate", "stop")


def kill(processes):
    for process in processes:
        process.send_signal(signal.SIGKILL)


def longest_put(binary, host, name, event):
    """The longest PUT in milliseconds while `event` happens, less the time that it says to leave out."""
    line = f"put --prepare --size 4KiB --concurrency 4 --duration 30s --prefix {name}"
    command = [binary, "bench", *line.split(), "--endpoint", f"http://{host}", "--json"]
    bench = subprocess.Popen(command, env={**os.environ, **KEYS}, stdout=subprocess.PIPE)
    time.sleep(8)
    began = time.monotonic()
    counted_from = event() or began
    done = json.loads(bench.communicate()[0])
    longest = done["by_operation"]["put"]["latency_ms"]["max"] - 1000 * (counted_from - began)
    failures = ", ".join(f"{it['count']} {it['code']}" for it in done["failures"]) or "none"
    print(f"| {name} | {longest / 1000:.1f} s | {done['operations']:,} | {failures} |", flush=True)


def main():
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    options.add_argument("--binary", default=str(ROOT / "target/dist/holdfast"))
    options = options.parse_args()
    folder = pathlib.Path(tempfile.mkdtemp(prefix="holdfast-outages-"))
    folder.chmod(0o755)
    cluster = Cluster(options.binary, folder, NODES, ThreeServers)
    try:
        other = cluster.start_gateway()
        zone = cluster.processes["nodes"][::3]
        print("| what dies | longest PUT | PUTs | failed |\n|---|---|---|---|")
        longest_put(options.binary, other, "nothing", lambda: None)
        longest_put(options.binary, other, "another-gateway", lambda: kill(cluster.processes["gateway"][:1]))
        longest_put(options.binary, other, "the-databases-leader", cluster.database.fail_over)
        longest_put(options.binary, other, "a-zone", lambda: kill(zone))
    finally:
        cluster.stop()
        shutil.rmtree(folder)


if __name__ == "__main__":
    main()
