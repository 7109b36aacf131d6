"""A Lance table whose region is lost under its writers."""

import concurrent.futures
import re
import threading

import lance
import pyarrow
import pytest
from lab import wait
from lab.region_loss import RegionLoss

ROWS = 1000


def test_a_table_returns_to_a_moment_when_it_was_whole():
    with RegionLoss() as cluster:
        cluster.admin("policy create both --copies 2 --region-copy us-east-1 --region-copy west")
        cluster.admin("bucket create tables --policy both")
        key = {"aws_access_key_id": cluster.key[0], "aws_secret_access_key": cluster.key[1], "aws_region": "us-east-1",
               "allow_http": "true", "client_max_retries": "0", "download_retry_count": "0"}
        east, west = ({**key, "aws_endpoint": it.s3_url} for it in [cluster.east, cluster.west])
        commits, is_killed = [], threading.Event()

        def append(writer):
            rows = pyarrow.table({"writer": [writer] * ROWS, "row": range(ROWS)})
            commits.append(lance.write_dataset(rows, "s3://tables/t", mode="append", storage_options=east).version)

        def keep_appending(writer):
            try:
                while not is_killed.wait(0.3):
                    append(writer)
            except OSError:
                assert is_killed.is_set()

        def whole_version(bucket):
            table = lance.dataset(f"s3://{bucket}/t", storage_options=west)
            assert sorted(table.to_table()["row"].to_pylist()) == sorted(list(range(ROWS)) * table.version)
            return table.version

        append(0)
        with concurrent.futures.ThreadPoolExecutor() as pool:
            try:
                writers = [pool.submit(keep_appending, it) for it in range(2)]
                wait("some commits", lambda: len(commits) > 5)
                safe, acknowledged_ms = max(commits), cluster.sql("SELECT (date_part('epoch', now()) * 1000)::bigint")
                wait("a point among the writes", lambda: (cluster.point("tables").get("as_of_ms") or 0) > int(acknowledged_ms))
                cluster.stop_copying()
                before = len(commits)
                wait("uncopied commits", lambda: len(commits) > before + 4)
            finally:
                is_killed.set()
                cluster.kill_east()
            for writer in writers:
                writer.result()

        cluster.admin("fork create tables @west resumed")
        version = whole_version("resumed")
        assert safe <= version < max(commits)

        cluster.admin("policy update both --region-copy west")
        cluster.admin("region forget us-east-1 --yes")
        with pytest.raises((OSError, ValueError)):
            whole_version("tables")
        printed = re.search(r"`holdfast admin (snapshot restore tables \S+) --prefix PREFIX`", cluster.admin("replication restore"))
        cluster.admin(f"{printed[1]} --prefix t/ --yes")
        assert whole_version("tables") >= version
