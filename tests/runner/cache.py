"""The cache outside the checkout, and the builds of third-party crates in it.

The workspace's own crates never enter the cache. Deleting it costs only time.
"""

import fcntl
import hashlib
import os
import shutil
import subprocess
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from . import ROOT

# A stand-in for a third-party crate, on which sqlx depends.
PATCH = ROOT / "metadata/no-roots"
KEPT_BUILDS = 3


def folder() -> Path:
    # Root runs Patroni as PostgreSQL's user, who can't enter root's home.
    base = "/var/cache" if os.getuid() == 0 else os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache"
    path = Path(os.environ.get("HOLDFAST_TEST_CACHE") or Path(base, "holdfast-tests")).resolve()
    path.mkdir(parents=True, exist_ok=True)
    return path


def key(*inputs: object) -> str:
    return hashlib.sha256(repr(inputs).encode()).hexdigest()[:12]


@contextmanager
def locked(name: str) -> Iterator[None]:
    with (folder() / f"{name}.lock").open("w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


@contextmanager
def third_party_builds(name: str, profile: Path) -> Iterator[None]:
    """Around a build into `profile`: fills a new folder from the cache first, and the cache from it afterwards."""
    patch = sorted([PATCH / "Cargo.toml", *PATCH.rglob("*.rs")])
    entry = folder() / f"cargo-{name}-{key(build_inputs(), [file.read_bytes() for file in patch])}"
    with locked(f"cargo-{name}"):
        if entry.exists() and not profile.exists():
            copy_units(entry, profile)
            # Cargo compares times, and those of a new clone are new. The key shows that the contents are equal.
            for file in patch:
                os.utime(file, (1e9, 1e9))
    yield
    with locked(f"cargo-{name}"):
        copy_units(profile, entry)
        os.utime(entry)
        for old in sorted(folder().glob(f"cargo-{name}-*"), key=os.path.getmtime)[:-KEPT_BUILDS]:
            shutil.rmtree(old)


def build_inputs() -> list[object]:
    return [
        subprocess.check_output(["rustc", "-vV"]),
        [it for it in tomllib.loads((ROOT / "Cargo.lock").read_text())["package"] if "source" in it],
        tomllib.loads((ROOT / "Cargo.toml").read_text())["profile"]["dev"],
        (ROOT / ".cargo/config.toml").read_text(),
    ]


def copy_units(source: Path, destination: Path) -> None:
    """Copies the third-party units that `destination` lacks, with their times."""
    destination.mkdir(parents=True, exist_ok=True)
    partial = destination / "partial"
    for unit in source.glob("build/*/*"):
        copy = destination / unit.relative_to(source)
        if unit.parent.name.startswith("holdfast") or copy.exists():
            continue
        copy.parent.mkdir(parents=True, exist_ok=True)
        # An interrupted copy must not look like a finished unit.
        shutil.rmtree(partial, ignore_errors=True)
        subprocess.run(["cp", "-a", unit, partial], check=True)
        partial.rename(copy)
