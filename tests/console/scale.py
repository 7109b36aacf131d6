#!/usr/bin/env python3
"""Times the console's pages as one cluster grows: ten rows, one full page of 100 rows, and a large store.

    tests/run console && cargo build --release
    HOLDFAST_BINARY=$PWD/target/release/holdfast target/venv/bin/python tests/console/scale.py

Buckets and empty objects are inserted by SQL, as copies of one that S3 wrote. The drives are real folders.
"""

import argparse
import fcntl
import os
import pathlib
import statistics
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))

from lab import Cluster, cpu_seconds, fetch, wait
from lab.browser import Tab, launch
from playwright.sync_api import sync_playwright

LOADS = 15
IDLE_SECONDS = 10
DRIVES_OF_A_NODE = 50
# Each page's address, and a selector for what it fills in after it is shown.
PAGES = {
    "overview": ("overview", "h1"),
    "buckets, names": ("buckets", "tbody tr"),
    "buckets, with sizes": ("buckets", "td.number:not(:empty)"),
    "objects": ("browse?bucket=keys&prefix=key/", "tbody tr"),
    "the folder above them": ("browse?bucket=keys", "tbody tr"),
    "topology": ("topology", ".unit"),
    "replication": ("replication", "h1"),
    "background work": ("work", "h1"),
}
LOAD = """async ([page, last]) => {
    const main = document.querySelector("main");
    const until = async (isSo) => { while (!isSo()) await new Promise(resolve => setTimeout(resolve)); };
    main.replaceChildren();
    const began = performance.now();
    history.pushState(null, "", `#/${page}`);
    dispatchEvent(new Event("hashchange"));
    await until(() => !document.querySelector("[aria-busy]"));
    if (main.querySelector(":scope > .notice.critical, :scope > .stack > .notice.critical")) throw new Error(main.innerText);
    await until(() => main.querySelector(last));
    await new Promise(resolve => requestAnimationFrame(() => setTimeout(resolve)));
    const elapsed = performance.now() - began;
    if (page === "buckets") await until(() => main.querySelector("td.number:not(:empty)"));
    return elapsed;
}"""
FILL = """
INSERT INTO buckets (name, created_ms, versioning, policy, owner_id)
    SELECT 'bucket-' || n, created_ms, versioning, policy, owner_id
    FROM buckets, generate_series((SELECT count(*) FROM buckets), {buckets} - 1) AS n WHERE name = 'keys';
INSERT INTO bucket_settings SELECT new.bucket_id, setting.name, value
    FROM buckets AS new, bucket_settings AS setting JOIN buckets AS old USING (bucket_id) WHERE old.name = 'keys'
    ON CONFLICT DO NOTHING;
WITH new AS (
    INSERT INTO versions (uid, bucket_id, key, sequence, version_id, is_current, is_marker, size, etag, last_modified_ms, attributes)
    SELECT int8send(0) || int8send(n), bucket_id, convert_to('key/' || lpad(n::text, 9, '0'), 'UTF8'), sequence, version_id,
        1, 0, 0, etag, last_modified_ms, attributes
    FROM (SELECT bucket_id, sequence, version_id, etag, last_modified_ms, (attributes::jsonb - 'row_check')::text AS attributes
          FROM versions WHERE key = 'key/000000000' OFFSET 0) AS first,
        generate_series((SELECT count(*) FROM versions), {keys} - 1) AS n
    RETURNING bucket_id)
INSERT INTO usage_deltas (bucket_id, versions, bytes) SELECT bucket_id, count(*), 0 FROM new GROUP BY bucket_id;
"""


def grow(store, buckets, keys, nodes):
    """`nodes` has the name and the number of drives of each new node."""
    sql = FILL.format(buckets=buckets, keys=keys)
    store.database.run("psql", *store.database.leader(), "-v", "ON_ERROR_STOP=1", "-c", sql, "-c", "VACUUM ANALYZE",
                       "-c", "CHECKPOINT", "holdfast")
    for number, (name, drives) in enumerate(nodes):
        port = store.start_node(name, "abc"[number % 3], "us-east-1", drives)
        wait(name, lambda name=name, port=port: is_added(store, name, port))
    for _, admin in store.gateways:
        wait("writes", lambda admin=admin: fetch(f"http://127.0.0.1:{admin}/readyz?writes")[0] == 200)
    # New drives are checked at once.
    time.sleep(5 + 2 * len(nodes))


def is_added(store, name, port):
    return store.shell(f"holdfast admin node add {name} --address 127.0.0.1:{port} >&2 && echo yes || true")


def measure(browser, store, lock):
    with open(lock, "a") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        before = cpu_seconds({it.pid for it in store.processes} | store.database.pids)
        time.sleep(IDLE_SECONDS)
        idle = (cpu_seconds({it.pid for it in store.processes} | store.database.pids) - before) / IDLE_SECONDS
        tab = Tab(browser, store).sign_in()
        figures = {f"{name}, ms": statistics.median(tab.page.evaluate(LOAD, page) for _ in range(LOADS))
                   for name, page in PAGES.items()}
        tab.context.close()
    return figures | {"CPU while no page is open, % of a core": idle * 100}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    for name, default in [("--buckets", 10_000), ("--keys", 1_000_000), ("--drives", 1000)]:
        parser.add_argument(name, type=int, default=default)
    parser.add_argument("--lock", default=os.devnull, help="a file to lock while measuring, on a shared machine")
    large = parser.parse_args()
    # The cluster starts with 9 drives.
    stages = {
        "ten": (10, 10, []),
        "one page": (100, 100, [("m0", 30), ("m1", 30), ("m2", 31)]),
        "large": (large.buckets, large.keys,
                  [(f"m{3 + it}", DRIVES_OF_A_NODE) for it in range((large.drives - 100) // DRIVES_OF_A_NODE)]),
    }
    columns = []
    with Cluster() as store, sync_playwright() as playwright:
        browser = launch(playwright)
        store.s3.create_bucket(Bucket="keys")
        store.s3.put_object(Bucket="keys", Key="key/000000000", Body=b"")
        for stage, size in stages.items():
            grow(store, *size)
            print(f"measuring: {stage}", flush=True)
            columns.append(measure(browser, store, large.lock))
            print(columns[-1], flush=True)
    print(f"| | {' | '.join(stages)} |\n|---|---|---|---|")
    for row in columns[0]:
        print(f"| {row} | {' | '.join(f'{it[row]:.0f}' for it in columns)} |")


if __name__ == "__main__":
    main()
