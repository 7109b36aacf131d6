"""Remembers which jobs have passed, for a later tier or the rest of an unfinished run."""

import json
import os
import random
import subprocess
from dataclasses import asdict
from pathlib import Path
from typing import Any

from . import ROOT, cache
from .jobs import Job, Outcome, Result


def user_variables() -> dict[str, str]:
    return {name: value for name, value in sorted(os.environ.items()) if name.startswith(("HOLDFAST_", "PROPTEST_")) and name != "HOLDFAST_TEST_CACHE"}


def sources() -> str:
    """Names the commit and any uncommitted changes. Outside a Git checkout, no two calls agree."""
    script = "git rev-parse --short HEAD && git diff --binary HEAD -- ':!tests/ledger.tsv' && git ls-files -oz --exclude-standard | xargs -0r cksum --"
    done = subprocess.run(script, shell=True, cwd=ROOT, capture_output=True, check=False)
    if done.returncode:
        return f"unknown-{random.getrandbits(32):x}"
    commit, _, changes = done.stdout.partition(b"\n")
    return commit.decode() + (f"+{cache.key(changes)}" if changes else "")


class Progress:
    """The results for one subject: the sources, or the files of a release. Other variables make another subject."""

    def __init__(self, folder: Path, subject: str) -> None:
        folder.mkdir(exist_ok=True)
        self.file = folder / f"{cache.key(subject, user_variables())}.json"

    def read(self) -> dict[str, Any]:
        return dict(json.loads(self.file.read_text())) if self.file.exists() else {}

    def passed(self, jobs: list[Job]) -> dict[str, Result]:
        """The results of the jobs that have passed with the same tests."""
        saved = self.read()
        found = {job.name: saved[job.name]["result"] for job in jobs if saved.get(job.name, {}).get("tests") == job.tests}
        return {name: Result(**it | {"outcomes": [Outcome(**outcome) for outcome in it["outcomes"]]}) for name, it in found.items()}

    def record(self, job: Job, result: Result) -> None:
        with cache.locked("progress"):
            saved = self.read()
            saved.pop(job.name, None)
            if not result.has("failed") and not result.has("skipped"):
                saved[job.name] = {"tests": job.tests, "result": asdict(result)}
            draft = self.file.with_suffix(".new")
            draft.write_text(json.dumps(saved))
            draft.replace(self.file)
