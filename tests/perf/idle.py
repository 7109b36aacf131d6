#!/usr/bin/env python3
"""The CPU time of an idle cluster with N and 10 N drives, by role.

The cluster is that of tests/console/scale.py: two gateways, a worker, PostgreSQL with a standby, and a small second
region. It needs HAProxy. Nodes of 50 drives are added to its first nine drives. Each drive is synced every few seconds,
so the file system matters: all folders are in $TMPDIR.

    cargo build --release && target/venv/bin/python tests/perf/idle.py [--binary PATH] [--drives N] [--seconds N]
"""

import argparse
import json
import pathlib
import time
import uuid

from servers import ROOT, lab

FIRST_DRIVES = 9
DRIVES_PER_NODE = 50
ROLES = ["storage-node", "gateway", "worker"]
# New drives are scrubbed and compared with the database at once.
SETTLE_SECONDS = 20
MARKS = "SELECT COUNT(*), COALESCE(SUM(acknowledged), 0) FROM drive_marks WHERE acknowledged > 0"


def sql(cluster: lab.Cluster, statement: str) -> str:
    return str(cluster.database.run("psql", *cluster.database.leader(), "-XAtc", statement, "holdfast"))


def marks(cluster: lab.Cluster) -> tuple[int, int]:
    """The number of marked drives, and of all their marks so far."""
    drives, total = sql(cluster, MARKS).split("|")
    return int(drives), int(total)


def crc64_nvme(data: bytes) -> int:
    crc = ones = (1 << 64) - 1
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = (crc >> 1) ^ (0x9A6C9329AC4BC9B5 if crc & 1 else 0)
    return crc ^ ones


def add_node(cluster: lab.Cluster, name: str, zone: str, drives: int) -> None:
    """Formats and records the drives itself, because `node add` reads the whole cluster again for each new drive."""
    first = json.loads(sql(cluster, "SELECT detail FROM drives ORDER BY drive_number LIMIT 1"))
    header = pathlib.Path(first["path"], "holdfast-drive").read_text().partition("\ndrive ")[0]
    rows = []
    for number in range(drives):
        drive, path = uuid.uuid4().hex, cluster.folder / name / f"disk{number + 1}"
        for folder in ["staging", "fragments", "segments"]:
            (path / folder).mkdir(parents=True)
        identity = f"{header}\ndrive {drive}\n"
        (path / "holdfast-drive").write_text(f"{identity}checksum {crc64_nvme(identity.encode()):016x}\n")
        detail = json.dumps(first | {"id": drive, "zone": zone, "node": name, "path": str(path)})
        rows.append(f"(decode('{drive}', 'hex'), '{detail}')")
    sql(cluster, f"INSERT INTO drives (drive_id, detail) VALUES {', '.join(rows)}")
    port = cluster.start_node(name, zone, first["region"], drives)
    # The node responds only after it has opened its drives.
    lab.wait(name, lambda: cluster.admin(f"node add {name} --address 127.0.0.1:{port} || true"))


def grow(cluster: lab.Cluster, present: int, wanted: int) -> None:
    for number, first in enumerate(range(present, wanted, DRIVES_PER_NODE)):
        add_node(cluster, f"m{first}", "abc"[number % 3], min(DRIVES_PER_NODE, wanted - first))
    lab.wait("a mark on every drive", lambda: time.sleep(1) or marks(cluster)[0] == wanted)
    time.sleep(SETTLE_SECONDS)


def measure(cluster: lab.Cluster, seconds: int) -> list[str]:
    """The cells of a row. The last one shows whether a low figure comes from late marks."""
    groups = [{it.pid for it in cluster.processes if it.args[1] == role} for role in ROLES] + [cluster.database.pids]
    drives, marks_before = marks(cluster)
    began, before = time.monotonic(), [lab.cpu_seconds(it) for it in groups]
    time.sleep(seconds)
    elapsed = time.monotonic() - began
    shares = [(lab.cpu_seconds(pids) - used) * 100 / elapsed for pids, used in zip(groups, before)]
    period = elapsed * drives / (marks(cluster)[1] - marks_before)
    return [f"{drives:,}", *(f"{it:.1f} %" for it in [*shares, sum(shares)]), f"{period:.1f} s"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--binary", default=str(ROOT / "target/release/holdfast"))
    parser.add_argument("--drives", type=int, default=100, help="the smaller size; the other is ten times as large")
    parser.add_argument("--seconds", type=int, default=60, help="of each measurement; some work runs only once a minute")
    options = parser.parse_args()
    if options.drives < FIRST_DRIVES:
        parser.error(f"--drives must be at least {FIRST_DRIVES}")
    with lab.Cluster(binary=options.binary) as cluster:
        print(f"| drives | {' | '.join(ROLES)} | PostgreSQL | total, of one core | between marks |\n{'|---' * 7}|")
        for present, wanted in [(FIRST_DRIVES, options.drives), (options.drives, 10 * options.drives)]:
            grow(cluster, present, wanted)
            print(f"| {' | '.join(measure(cluster, options.seconds))} |", flush=True)


if __name__ == "__main__":
    main()
