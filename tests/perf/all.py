#!/usr/bin/env python3
"""Prints the figures of distance, large transfers, slow clients and metadata, each beside its baseline. Needs root.

    cargo build --profile dist && tests/run install venv minio && target/venv/bin/python tests/perf/all.py [--quick] [--other PATH]

It runs the other scripts of this folder, which describe their methods, and continues after one fails.
"""

import argparse
import os
import subprocess
import sys

from servers import ROOT


def benchmarks(minio: str, other: str | None) -> list[tuple[str, list[str]]]:
    against = ["against_minio.py", "--minio", minio, *(["--other", other] if other else [])]
    return [
        ("Between regions", ["distance.py"]),
        ("One machine beside MinIO", against),
        ("Six nodes beside MinIO", [*against, "--cluster"]),
        ("Six nodes beside MinIO, with TLS", [*against, "--cluster", "--tls"]),
        ("Three machines beside MinIO", [*against, "--machines"]),
        ("The command line and the console in a large store", [*against, "--large-store"]),
        ("Slow clients of one machine", ["streams.py"]),
        ("Slow clients of a cluster", ["streams.py", "--cluster"]),
        ("Slow clients of MinIO", ["streams.py", "--minio", minio]),
        ("Metadata beside plain inserts", ["metadata.py"]),
    ]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--binary", default=str(ROOT / "target/dist/holdfast"))
    parser.add_argument("--minio", default=str(ROOT / "target/minio/bin/minio"))
    parser.add_argument("--other", metavar="PATH", help="also measure this build, such as an earlier release")
    parser.add_argument("--quick", action="store_true", help="smaller loads")
    options = parser.parse_args()
    for program, remedy in [(options.binary, "cargo build --profile dist"), (options.minio, "tests/run install minio")]:
        if not os.access(program, os.X_OK):
            parser.error(f"{program} is not an executable: run `{remedy}`")
    failed = []
    for title, (script, *arguments) in benchmarks(options.minio, options.other):
        binaries = {title: options.binary}
        if options.other and "--minio" not in arguments:
            binaries[f"{title}: the other build"] = options.other
        for heading, binary in binaries.items():
            print(f"\n## {heading}\n", flush=True)
            command = [sys.executable, str(ROOT / "tests/perf" / script), *arguments, "--binary", binary]
            if subprocess.call(command + ["--quick"] * options.quick):
                failed.append(heading)
    if failed:
        sys.exit(f"failed: {'; '.join(failed)}")


if __name__ == "__main__":
    main()
