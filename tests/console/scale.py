#!/usr/bin/env python3
"""Times the console's pages in a small and in a large cluster. A thousand drives need more than two cores.

    tests/run console && cargo build --release
    HOLDFAST_BINARY=$PWD/target/release/holdfast target/venv/bin/python tests/console/scale.py [BUCKETS KEYS DRIVES]
"""

import concurrent.futures
import statistics
import sys
import time

from lab import Cluster, Tab, launch
from playwright.sync_api import sync_playwright

DRIVES_OF_A_NODE = 50
PAGES = {"overview": {}, "buckets": {}, "browse": {"bucket": "keys", "prefix": "key/0/"}, "topology": {}, "replication": {}, "work": {}}
LOAD = """async hash => {
    const began = performance.now();
    history.pushState(null, "", hash);
    dispatchEvent(new Event("hashchange"));
    while (document.querySelector("[aria-busy]")) await new Promise(resolve => setTimeout(resolve));
    await new Promise(resolve => requestAnimationFrame(() => setTimeout(resolve)));
    if (document.querySelector("main > .stack > .notice.critical")) throw new Error(document.body.innerText);
    return performance.now() - began;
}"""


def fill(store, buckets, keys):
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda number: store.s3.create_bucket(Bucket=f"bucket-{number}"), buckets))
    store.shell(f"holdfast bench put --endpoint {store.s3_url} --bucket keys --prefix key --size 0 --concurrency 32 "
                f"--count {keys} --objects {keys}")


def milliseconds(browser, store):
    tab = Tab(browser, store).sign_in()
    hashes = {page: f"#/{page}?{'&'.join(map('='.join, query.items()))}" for page, query in PAGES.items()}
    medians = {page: statistics.median(tab.page.evaluate(LOAD, it) for _ in range(9)) for page, it in hashes.items()}
    tab.context.close()
    return medians


def main():
    buckets, keys, drives = map(int, sys.argv[1:] or [10_000, 1_000_000, 1000])
    with Cluster() as store, sync_playwright() as playwright:
        browser = launch(playwright)
        store.s3.create_bucket(Bucket="keys")
        fill(store, range(10), 10)
        small = milliseconds(browser, store)
        fill(store, range(10, buckets), keys)
        for number in range(drives // DRIVES_OF_A_NODE):
            port = store.start_node(f"m{number}", "abc"[number % 3], "us-east-1", DRIVES_OF_A_NODE)
            time.sleep(1)
            store.admin(f"node add m{number} --address 127.0.0.1:{port}")
        # New drives are checked at once.
        time.sleep(45 if drives else 5)
        large = milliseconds(browser, store)
    print(f"| page | small, ms | {buckets} buckets, {keys} keys, {drives} drives, ms | ratio |\n|---|---|---|---|")
    for page in PAGES:
        print(f"| {page} | {small[page]:.0f} | {large[page]:.0f} | {large[page] / small[page]:.1f} |")


if __name__ == "__main__":
    main()
