#!/usr/bin/env python3
"""An import against `rclone copy`, both from one MinIO into one `serve`.

`tests/run links` installs MinIO and rclone.

    cargo build --release && HOLDFAST_BINARY=$PWD/target/release/holdfast target/venv/bin/python tests/perf/imports.py
"""

import argparse
import os
import pathlib
import statistics
import sys
import time
from collections.abc import Callable

sys.path[:0] = [str(pathlib.Path(__file__).resolve().parents[1] / folder) for folder in [".", "identity", "links"]]

from lab import ROOT_KEY, Serve
from minio_lab import Minio
from stores import with_key

CASES = [("4KiB", 10_000), ("1MiB", 4000), ("64MiB", 64)]


def by_import(source: Minio, store: Serve) -> None:
    with_key(store, f"import start data --from {source.s3_url} KEY")
    store.admin("import status --watch")


def by_rclone(source: Minio, store: Serve) -> None:
    key = f"access_key_id = {ROOT_KEY[0]}\nsecret_access_key = {ROOT_KEY[1]}"
    remotes = [f"[{name}]\ntype = s3\nprovider = Minio\nendpoint = {it.s3_url}\n{key}\n" for name, it in [("old", source), ("new", store)]]
    (store.folder / "rclone.conf").write_text("".join(remotes))
    store.shell("rclone --config rclone.conf copy --transfers 16 --checkers 16 --fast-list --checksum --s3-no-head old:data new:data")


def seconds(copy: Callable[[Minio, Serve], None], source: Minio, count: int) -> float:
    with Serve() as store:
        os.sync()
        began = time.monotonic()
        copy(source, store)
        elapsed = time.monotonic() - began
        if copy is by_import:
            store.admin("import stop data --yes")
        assert len(store.keys("data")) == count
        return elapsed


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--repeat", type=int, default=3, help="turns of each tool (default: 3)")
    options = parser.parse_args()
    print("| objects | import, s | rclone, s | ratio |\n|---|---|---|---|")
    for size, count in CASES:
        with Minio() as source:
            source.shell(f"holdfast bench put --endpoint {source.s3_url} --bucket data --prepare --size {size} --count {count}")
            turns = [[seconds(copy, source, count) for copy in [by_import, by_rclone]] for _ in range(options.repeat)]
        ours, theirs = map(statistics.median, zip(*turns))
        print(f"| {count:,} of {size} | {ours:.1f} | {theirs:.1f} | {ours / theirs:.2f} |", flush=True)


if __name__ == "__main__":
    main()
