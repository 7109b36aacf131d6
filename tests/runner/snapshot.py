"""Gives a long run its own copy of the sources and the built programs, so that editing and building can continue."""

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from . import LOGS, ROOT, TARGET
from .jobs import Job, RustJob
from .programs import BINARY, MUTANT_BINARY


@contextmanager
def moved(jobs: list[Job]) -> Iterator[None]:
    """Points the jobs to a copy. Outside a Git checkout they stay where they are."""
    listed = subprocess.run("git ls-files -coz --exclude-standard", shell=True, cwd=ROOT, capture_output=True, text=True, check=False)
    if not listed.stdout:
        yield
        return
    with tempfile.TemporaryDirectory(prefix="copy-", dir=TARGET) as name:
        copy = Path(name)
        # PostgreSQL's user reads it too.
        copy.chmod(0o755)
        for file in filter(lambda it: (ROOT / it).is_file(), listed.stdout.split("\0")):
            (copy / file).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(ROOT / file, copy / file)
        (copy / "target").mkdir()
        for shared in [LOGS, *filter(Path.is_symlink, TARGET.iterdir())]:
            (copy / "target" / shared.name).symlink_to(shared.resolve())
        # Cargo replaces a program and never writes into it, so a hard link keeps this build.
        for file in {BINARY, MUTANT_BINARY, *(job.program.executable for job in jobs if isinstance(job, RustJob))}:
            if (ROOT / file).exists():
                (copy / file).parent.mkdir(parents=True, exist_ok=True)
                os.link(ROOT / file, copy / file)
        # The others call Cargo, which would build everything again in a copy.
        for job in filter(lambda job: not job.part.without_binary, jobs):
            job.root = copy
        yield
