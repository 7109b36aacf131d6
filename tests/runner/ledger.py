"""Keeps each tier within its budget, by the recorded cost of its jobs in tests/ledger.tsv.

Only the records decide, so no run fails because its machine is slow. They are scaled to the reference machine: two virtual
cores of a 2 GHz Xeon.
"""

import resource
import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path

from . import RunError, cache
from .jobs import Job, Result

HEADER = "cpu seconds\tseconds\ttests\tjob"
REFERENCE_CORES = 2
# However much they wait, no more jobs than this share a core.
JOBS_PER_CORE = 4
# A job may gain this share of tests before it needs a new record.
GROWTH = 0.1
# A build whose size never changes, and its CPU time on the reference machine.
PROBE = "".join(f"pub fn f{n}(v: Vec<[u8; {n}]>) -> usize {{ std::collections::BTreeSet::from_iter(v).len() }}" for n in range(1, 17))
PROBE_CPU_SECONDS = 6.4


@dataclass(frozen=True)
class Cost:
    cpu_seconds: float
    seconds: float
    tests: int

    @property
    def cores(self) -> float:
        return max(self.cpu_seconds / max(self.seconds, 1), 1 / JOBS_PER_CORE)


UNRECORDED = Cost(40, 100, 0)


def machine_speed() -> float:
    """How many times faster than the reference this machine compiles, with two cores busy."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN).ru_utime
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "probe.rs").write_text(PROBE)
        command = ["rustc", "--edition=2021", "--crate-type=lib", "-Copt-level=2", "-Ccodegen-units=1", "probe.rs"]
        builds = [subprocess.Popen([*command, f"--out-dir={it}"], cwd=folder) for it in range(REFERENCE_CORES)]
        if any(it.wait() for it in builds):
            raise RunError("rustc failed while the speed of this machine was measured")
    return PROBE_CPU_SECONDS * len(builds) / (resource.getrusage(resource.RUSAGE_CHILDREN).ru_utime - before)


class Ledger:
    def __init__(self, file: Path) -> None:
        self.file = file
        self.costs = self.read()

    def read(self) -> dict[str, Cost]:
        costs = {}
        for number, line in enumerate(self.file.read_text().splitlines()[1:], 2):
            try:
                cpu_seconds, seconds, tests, name = line.split("\t")
                costs[name] = Cost(float(cpu_seconds), float(seconds), int(tests))
            except ValueError as error:
                raise RunError(f"{self.file.name}:{number} is not three numbers and a name, separated by tabs: correct or delete it") from error
        return costs

    def cost(self, job: Job) -> Cost:
        return self.costs.get(job.name, UNRECORDED)

    def is_current(self, job: Job) -> bool:
        return len(job.tests) <= self.cost(job).tests * (1 + GROWTH)

    def minutes(self, jobs: list[Job]) -> float:
        """How long the jobs take on the reference machine, if the scheduler keeps it full."""
        alone = sum(self.cost(job).seconds for job in jobs if job.part.alone)
        others = [self.cost(job) for job in jobs if not job.part.alone]
        busy = sum(it.cpu_seconds for it in others) / REFERENCE_CORES
        waiting = sum(it.seconds for it in others) / REFERENCE_CORES / JOBS_PER_CORE
        return (alone + max(busy, waiting, *(it.seconds for it in others))) / 60

    def check(self, tier: str, jobs: list[Job], budget_minutes: float) -> str:
        """Refuses a tier with outdated records or too much work. Otherwise returns a line that gives its cost."""
        if outdated := [job.name for job in jobs if not self.is_current(job)]:
            raise RunError("\n  ".join([f"these jobs are new or have grown. Run `tests/run {tier} --record-new`, and commit tests/ledger.tsv:", *outdated]))
        line = f"The tests of `{tier}` take {self.minutes(jobs):.1f} minutes on two slow cores, and their budget is {budget_minutes}."
        if self.minutes(jobs) > budget_minutes:
            costliest = sorted(jobs, key=lambda job: -self.cost(job).cpu_seconds)[:10]
            rows = [f"{self.cost(job).cpu_seconds:4.0f} s CPU  {job.name}" for job in costliest]
            raise RunError("\n  ".join([f"{line} Make tests cheaper, or move some to a later tier in tests/parts.toml. The costliest jobs:", *rows]))
        return line

    def record(self, job: Job, result: Result, speed: float) -> None:
        """A slower machine computes for longer, but waits no longer."""
        cpu_seconds = result.cpu_seconds * speed
        seconds = result.seconds + min(result.cpu_seconds, result.seconds) * (speed - 1)
        with cache.locked("ledger"):
            self.write(self.read() | {job.name: Cost(cpu_seconds, seconds, len(job.tests))})

    def keep_only(self, jobs: list[Job]) -> None:
        names = {job.name for job in jobs}
        with cache.locked("ledger"):
            self.write({name: cost for name, cost in self.read().items() if name in names})

    def write(self, costs: dict[str, Cost]) -> None:
        rows = [f"{it.cpu_seconds:.1f}\t{it.seconds:.0f}\t{it.tests}\t{name}" for name, it in sorted(costs.items())]
        self.file.write_text("\n".join([HEADER, *rows, ""]))
        self.costs = self.read()
