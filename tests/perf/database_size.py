#!/usr/bin/env python3
"""What an object and a part cost in PostgreSQL: space with indexes, and write-ahead log.

    target/venv/bin/python tests/perf/database_size.py [--binary PATH] [--count N]

The log includes the journal and all workers, until they have caught up. Its whole pages are listed apart, because their
number depends on when checkpoints and vacuums happen to run.
"""

import argparse
import concurrent.futures
import contextlib
import time
from collections.abc import Iterator

from servers import ROOT, Cluster, wait

PARTS_PER_UPLOAD = 100
LASTING = "'blobs', 'heads', 'object_parts', 'placements', 'set_members', 'slices', 'versions'"
BACKLOG = "SELECT EXISTS (SELECT FROM changed_blobs) OR EXISTS (SELECT FROM changes) OR (SELECT COUNT(*) FROM journal_queue) > 100"


def sql(cluster: Cluster, statement: str) -> str:
    return str(cluster.database.run("psql", *cluster.database.leader(), "-XAtc", statement)).strip()


def size(cluster: Cluster) -> int:
    sql(cluster, "VACUUM")
    return int(sql(cluster, f"SELECT SUM(pg_total_relation_size(oid)) FROM pg_class WHERE relname IN ({LASTING})"))


@contextlib.contextmanager
def row(cluster: Cluster, name: str, count: int, has_checkpoint: bool = False) -> Iterator[None]:
    before = size(cluster)
    if has_checkpoint:
        sql(cluster, "CHECKPOINT")
    start = sql(cluster, "SELECT pg_current_wal_lsn()")
    yield
    wait("the workers", lambda: time.sleep(1) or sql(cluster, BACKLOG) == "f")
    end = sql(cluster, "SELECT pg_current_wal_lsn()")
    total = cluster.database.run("pg_waldump", "-p", "0", "--stats", "-s", start, "-e", end).splitlines()[-1]
    records, pages = (int(it) / count / 1000 for it in [word for word in total.split() if word.isdigit()][1:3])
    print(f"| {name} | {(size(cluster) - before) / count:.0f} | {records:.1f} | {pages:.1f} |", flush=True)


def put(cluster: Cluster, prefix: str, count: int) -> None:
    cluster.shell(f"holdfast bench put --size 4KiB --bucket sizes --prefix {prefix} --count {count} --concurrency 32 --endpoint {cluster.s3_url}")


def upload(cluster: Cluster, key: str) -> None:
    """A completed part must have 5 MiB."""
    place = {"Bucket": "sizes", "Key": key}
    place["UploadId"] = cluster.s3.create_multipart_upload(**place)["UploadId"]
    numbers = range(1, PARTS_PER_UPLOAD + 1)
    parts = [{"PartNumber": it, "ETag": cluster.s3.upload_part(**place, PartNumber=it, Body=bytes(5 << 20))["ETag"]} for it in numbers]
    cluster.s3.complete_multipart_upload(**place, MultipartUpload={"Parts": parts})


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--binary", default=str(ROOT / "target/dist/holdfast"))
    parser.add_argument("--count", type=int, default=5000, help="objects. A tenth as many parts of 5 MiB are stored")
    options = parser.parse_args()
    count, uploads = options.count, options.count // 10 // PARTS_PER_UPLOAD
    with Cluster(options.binary, peers="secret") as cluster:
        cluster.s3.create_bucket(Bucket="sizes")
        put(cluster, "warm", 500)
        print("| for each | bytes | log of changes, kB | log of whole pages, kB |\n|---|--:|--:|--:|")
        with row(cluster, "object", count):
            put(cluster, "first", count)
        with row(cluster, "object, after a checkpoint", count, has_checkpoint=True):
            put(cluster, "second", count)
        with row(cluster, "part", uploads * PARTS_PER_UPLOAD), concurrent.futures.ThreadPoolExecutor(4) as pool:
            list(pool.map(lambda it: upload(cluster, f"upload{it}"), range(uploads)))


if __name__ == "__main__":
    main()
