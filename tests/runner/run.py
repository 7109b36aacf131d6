"""One run of tests, from the build to the summary."""

import math
import random
import time
from contextlib import nullcontext
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Literal

from . import LOGS, ROOT, in_ci, plan, release, report, resume, schedule, snapshot
from .jobs import Job, Result
from .ledger import Ledger, machine_speed
from .plan import Selection
from .table import TIERS, Table

# A job of a whole tier that takes longer has hung.
LIMIT_MINUTES = {"quick": 30, "ci": 30, "full": 60, "release": 120}
# More failures than these are no accident of load.
MAX_REPEATS = 5


@dataclass
class Options:
    seed: int | None = None
    record: Literal["all", "new"] | None = None
    packages: Path | None = None
    soak_minutes: float = 0


class Run:
    def __init__(self, table: Table, selection: Selection, options: Options) -> None:
        self.table, self.selection, self.options = table, selection, options
        self.started = time.monotonic()
        self.sources = resume.sources()
        self.ledger = Ledger(ROOT / "tests/ledger.tsv")
        self.speed = machine_speed() if options.record else 1
        self.progress: resume.Progress | None = None
        self.results: list[Result] = []
        self.notes: list[str] = []

    def note(self, text: str) -> None:
        """Prints it now, and again in the summary."""
        print(text)
        self.notes.append(text)

    def execute(self) -> bool:
        """Returns whether the run has passed."""
        if variables := resume.user_variables():
            self.note(f"These variables are set and may change the tests: {', '.join(variables)}.")
        jobs = self.prepare()
        build_seconds = time.monotonic() - self.started
        with snapshot.moved(jobs) if self.is_long() else nullcontext():
            if self.options.soak_minutes:
                self.soak(jobs)
            else:
                self.once(jobs)
        self.notes.append(f"Took {time.monotonic() - self.started:.0f} s, of which {build_seconds:.0f} s to build and install.")
        has_passed = report.summary(self.results, self.notes)
        if has_passed and self.selection.is_whole and self.progress and self.is_long():
            self.progress.file.unlink(missing_ok=True)
        if self.options.record and self.selection.is_whole:
            if self.selection.tier == "full" and not any(it.has("skipped") and not it.seconds for it in self.results):
                self.ledger.keep_only(jobs)
            self.check_budget(jobs)
        return has_passed

    def is_long(self) -> bool:
        """Short runs stay in the checkout, where some tests rewrite generated files on request."""
        return self.selection.tier in ("full", "release") and not self.selection.scope and "HOLDFAST_UPDATE" not in resume.user_variables()

    def prepare(self) -> list[Job]:
        files = release.load(self.options.packages or release.build()) if self.selection.tier == "release" else None
        planned = plan.prepare(self.table, self.selection, files.variables() if files else {})
        self.results += planned.skipped
        if files:
            self.note(f"The files in {files.folder}:\n{files.checksums.rstrip()}")
            self.progress = resume.Progress(LOGS / "passed", files.checksums)
        elif self.sources == resume.sources():
            self.note(f"Sources: {self.sources}.")
            self.progress = resume.Progress(LOGS / "passed", self.sources)
        if self.options.seed is not None or self.options.soak_minutes:
            self.progress = None
        if self.selection.is_whole and not self.options.record:
            self.check_budget(planned.jobs)
        return planned.jobs

    def check_budget(self, jobs: list[Job]) -> None:
        if budget := self.table.budget_minutes.get(self.selection.tier):
            print(self.ledger.check(self.selection.tier, jobs, budget))

    def once(self, jobs: list[Job]) -> None:
        if self.options.seed is not None:
            jobs = self.seeded(jobs, self.options.seed)
        if self.options.record == "new":
            jobs = [job for job in jobs if not self.ledger.is_current(job)]
            self.note(f"Only the {len(jobs)} jobs without a current record are run.")
        elif self.progress and self.selection.is_whole and not self.options.record:
            # A short tier always runs its own jobs.
            earlier = self.progress.passed([job for job in jobs if self.is_long() or TIERS.index(job.tier) < TIERS.index(self.selection.tier)])
            if earlier:
                self.note(f"{len(earlier)} of the {len(jobs)} jobs are counted from earlier runs of the same files.")
            self.results += earlier.values()
            jobs = [job for job in jobs if job.name not in earlier]
        failed = self.run(sorted(jobs, key=lambda job: (job.part.alone, -self.ledger.cost(job).seconds)))
        if self.selection.is_whole and len(failed) <= MAX_REPEATS:
            for job in filter(lambda job: not job.part.alone, failed):
                self.repeat_alone(job)

    def soak(self, jobs: list[Job]) -> None:
        deadline = time.monotonic() + self.options.soak_minutes * 60
        while jobs and time.monotonic() < deadline:
            # Above all fixed seeds.
            seed = random.randrange(10_000, 10_000_000)
            print(f"Seed {seed}, {(deadline - time.monotonic()) / 60:.0f} minutes left.")
            # A short soak reaches only some jobs, and those should differ each time.
            for job in self.run(self.seeded(random.sample(jobs, len(jobs)), seed), deadline):
                self.note(f"Repeat the failure with `tests/run full {job.part.name} -k {job.title} --seed {seed}`.")

    def seeded(self, jobs: list[Job], seed: int) -> list[Job]:
        """A mutant's expected failure holds only for the fixed seeds."""
        seeds = plan.unless_set(dict.fromkeys(self.table.seed_variables, str(seed)))
        return [replace(job, env=job.env | seeds, attempt=f"seed-{seed}") if job.part.name != "mutants" else job for job in jobs]

    def limit_seconds(self) -> float:
        return LIMIT_MINUTES[self.selection.tier] * 60 if self.selection.is_whole or self.options.soak_minutes else math.inf

    def run(self, jobs: list[Job], deadline: float = math.inf) -> list[Job]:
        """Returns the jobs that failed."""
        failed, left, started = [], jobs.copy(), time.monotonic()
        expected_minutes = self.ledger.minutes(jobs)
        for job, result in schedule.run(jobs, self.ledger.cost, self.limit_seconds(), deadline):
            left.remove(job)
            if self.options.record:
                self.record_cost(job, result)
            if in_ci() or self.selection.tier == "release":
                report.forbid_skips(result, self.table.may_skip)
            minutes = (time.monotonic() - started) / 60
            position = f"{len(jobs) - len(left)}/{len(jobs)}, {minutes:.1f} min"
            if self.selection.is_whole and minutes < expected_minutes and all(map(self.ledger.is_current, left)):
                # The first figure counts running jobs in full, and the second is too high on a fast machine.
                position += f", about {min(self.ledger.minutes(left), expected_minutes - minutes):.0f} left"
            report.job_ended(job, result, position)
            self.results.append(result)
            # A job in the checkout may have seen later edits.
            if self.progress and (job.root != ROOT or self.sources == resume.sources()):
                self.progress.record(job, result)
            if result.has("failed"):
                failed.append(job)
        return failed

    def record_cost(self, job: Job, result: Result) -> None:
        if skipped := [it for it in result.outcomes if it.status == "skipped" and not it.test.startswith(tuple(self.table.may_skip))]:
            self.note(f"{job.name} is not recorded, because {skipped[0].test} was skipped: {skipped[0].detail}")
        elif not result.has("failed"):
            self.ledger.record(job, result, self.speed)

    def repeat_alone(self, job: Job) -> None:
        """Tells overload from a fault. The run fails either way."""
        print(f"Repeating alone: {job.name}")
        [(again, result)] = schedule.run([replace(job, attempt="alone")], self.ledger.cost, self.limit_seconds())
        outcome = "failed again when it ran alone" if result.has("failed") else "passed when it ran alone, so it depends on load or timing"
        self.note(f"{job.name} {outcome}. Both logs are in {again.log.parent}.")
