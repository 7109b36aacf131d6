"""Remembers the seed and the passed jobs of an unfinished `tests/run full`."""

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
    return {name: value for name, value in sorted(os.environ.items()) if name.startswith("HOLDFAST_") and name != "HOLDFAST_TEST_CACHE"}


def sources() -> str:
    """Names the commit, any uncommitted changes and the user's variables. Outside a Git checkout, no two calls agree."""
    script = "git rev-parse --short HEAD && git diff --binary HEAD && git ls-files -oz --exclude-standard | xargs -0r cksum --"
    done = subprocess.run(script, shell=True, cwd=ROOT, capture_output=True, check=False)
    if done.returncode:
        return f"unknown-{random.getrandbits(32):x}"
    commit, _, changes = done.stdout.partition(b"\n")
    return commit.decode() + (f"+{cache.key(changes, user_variables())}" if changes or user_variables() else "")


class Progress:
    def __init__(self, file: Path, sources: str, seed: int | None, despite_changes: bool) -> None:
        saved = json.loads(file.read_text()) if file.exists() else None
        is_valid = saved and (despite_changes or saved["sources"] == sources) and seed in (None, saved["seed"])
        self.file, self.sources = file, sources
        self.seed: int = saved["seed"] if saved and is_valid else fresh_seed() if seed is None else seed
        self.passed: dict[str, Any] = saved["passed"] if saved and is_valid else {}

    def earlier(self, job: Job) -> tuple[Result, str] | None:
        """The job's result and the sources that gave it, if the same tests have passed."""
        saved = self.passed.get(job.name)
        if not saved or saved["tests"] != job.tests:
            return None
        outcomes = [Outcome(**it) for it in saved["result"]["outcomes"]]
        return Result(**saved["result"] | {"outcomes": outcomes}), saved["sources"]

    def record(self, job: Job, result: Result) -> None:
        if not result.has("failed") and not result.has("skipped"):
            self.passed[job.name] = {"tests": job.tests, "sources": self.sources, "result": asdict(result)}
        draft = self.file.with_suffix(".new")
        draft.write_text(json.dumps({"sources": self.sources, "seed": self.seed, "passed": self.passed}))
        draft.replace(self.file)


def fresh_seed() -> int:
    """Above all fixed seeds."""
    return random.randrange(10_000, 10_000_000)
