"""The time that an operator waits for the command line and for the console, in the large cluster of tests/console/scale.py."""

import contextlib
import datetime
import functools
from collections.abc import Iterator
from typing import Any

import idle
from lab.browser import Tab, launch
from playwright.sync_api import sync_playwright
from servers import lab, pids_by_role

from console import scale

from .meter import Meter, Sample
from .report import Result
from .turns import Schedule

DAYS = 30
SINCE = f"--from {datetime.datetime.now(datetime.UTC).date() - datetime.timedelta(DAYS)}"
COMMANDS = {f"admin {it}": it for it in ["status", "space", "export", "bucket list", "bucket show keys", "drive list", "node list",
                                         "worker list", "replication status", "usage --minutes 60", "usage --folders keys --sizes"]}
COMMANDS |= {f"admin usage --by {it}": f"usage --by {it} {SINCE}" for it in ["account", "bucket", "user", "key"]}
PAGES = {f"console, {name}": page for name, page in (scale.PAGES | {"usage": ("usage", "tbody tr")}).items()}
ROWS = [*COMMANDS, *PAGES]
# Each bucket has had traffic and has taken space on each earlier day.
HISTORY = f"""
CREATE TEMPORARY TABLE past AS
    SELECT (extract(epoch FROM now())::bigint / 86400 - day) * 86400000 AS start_ms, account_id, account_name, name AS bucket
    FROM buckets, generate_series(1, {DAYS}) AS day, (SELECT account_id, account_name FROM usage_space LIMIT 1) AS root;
INSERT INTO usage_space (start_ms, account_id, bucket, account_name, stored_bytes, raw_bytes)
    SELECT start_ms, account_id, bucket, account_name, 2000000, 3000000 FROM past;
INSERT INTO usage_traffic (period_ms, start_ms, account_id, bucket, user_name, access_key, account_name,
        requests, client_errors, server_errors, throttled, received_bytes, sent_bytes)
    SELECT 86400000, start_ms, account_id, bucket, 'user-' || bucket, 'KEY-' || bucket, account_name, 1000, 10, 0, 0, 1000000, 5000000
    FROM past;
ANALYZE;
"""


@contextlib.contextmanager
def filled(binary: str, buckets: int, keys: int, drives: int) -> Iterator[Any]:
    with lab.Cluster(binary=binary) as cluster:
        cluster.s3.create_bucket(Bucket="keys")
        cluster.s3.put_object(Bucket="keys", Key="key/000000000", Body=b"")
        idle.grow(cluster, idle.FIRST_DRIVES, drives)
        scale.grow(cluster, buckets, keys, [])

        def has_usage() -> bool:
            cluster.admin("worker run usage-history")
            return bool(idle.sql(cluster, "SELECT 1 FROM usage_space LIMIT 1"))

        lab.wait("today's usage", has_usage)
        idle.sql(cluster, HISTORY)
        yield cluster


def take_turn(row: str, cluster: Any, tab: Any, _number: int) -> Sample:
    meter = Meter(pids_by_role(cluster))
    with meter.running():
        shown_ms = tab.page.evaluate(scale.LOAD, PAGES[row]) if row in PAGES else cluster.admin(COMMANDS[row])
    sample = meter.sample(1)
    if row in PAGES:
        sample.elapsed = shown_ms
        # An open page keeps asking the store.
        tab.open("shares")
        if tab.problems:
            raise SystemExit(f"{row}: {tab.problems}")
    return sample


def run(rows: list[str], binaries: dict[str, str], size: tuple[int, int, int], schedule: Schedule) -> Iterator[Result]:
    """`size` has the numbers of buckets, keys and drives."""
    with contextlib.ExitStack() as running:
        clusters = {title: running.enter_context(filled(binary, *size)) for title, binary in binaries.items()}
        tabs = {}
        if PAGES.keys() & rows:
            browser = launch(running.enter_context(sync_playwright()))
            tabs = {title: Tab(browser, it).sign_in() for title, it in clusters.items()}
        for row in rows:
            players = {title: functools.partial(take_turn, row, it, tabs.get(title)) for title, it in clusters.items()}
            turns = schedule.run(players, {title: pids_by_role(it) for title, it in clusters.items()})
            yield Result(row, turns, compares_elapsed=True)
