"""Turns a selection of parts into jobs: builds and installs what they need, and checks the table against the tests."""

import os
import sys
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

from . import TARGET, RunError, cache, mutants, programs, tools
from .jobs import CommandJob, Job, Outcome, PythonJob, Result, RustJob
from .programs import Program, program_of
from .table import INCLUDED, Part, Table, is_command

# Each test of this program gets a process, a log and a PostgreSQL server of its own.
STORIES = "e2e"


@dataclass
class Selection:
    parts: list[Part]
    tier: str
    # Only tests of this crate, program or folder.
    scope: str = ""
    # Only tests whose names contain this.
    text: str = ""
    # Only tests whose names begin with one of these.
    prefixes: tuple[str, ...] = ("",)
    # Nothing of the tier is left out.
    is_whole: bool = False

    def in_scope(self, name: str) -> bool:
        return not self.scope or name.startswith((f"{self.scope}::", f"{self.scope}/")) or name == self.scope


@dataclass
class Plan:
    jobs: list[Job] = field(default_factory=list)
    skipped: list[Result] = field(default_factory=list)


def prepare(table: Table, selection: Selection, variables: dict[str, str]) -> Plan:
    known = programs.find()
    with_mutants = selection.tier == "full" and table.parts["mutants"] in selection.parts
    broken = [it for it in mutants.load() if with_mutants and selection.text in it.name]
    tests, missing = build(table, selection, known, broken)
    env = variables | {
        "HOLDFAST_TEST_CACHE": str(cache.folder()),
        "HOLDFAST_TEST_POSTGRES": "require",
        "HOLDFAST_TEST_PROMETHEUS": str(TARGET / "prometheus/usr/bin"),
    }
    chosen, plan = select(table, selection, tests), Plan()
    for part in selection.parts:
        runnable = []
        for test in (test for of, test in chosen if of is part):
            if reasons := [missing[tool] for tool in table.tools(part, test) if tool in missing]:
                plan.skipped.append(Result(part.name, [Outcome(test, "skipped", reasons[0])]))
            else:
                runnable.append(test)
        plan.jobs += group(table, part, runnable, known)
    plan.jobs += mutant_jobs(table, broken, known, {test for of, test in chosen if not of.repeats})
    for job in plan.jobs:
        job.env = env | unless_set({"PROPTEST_RNG_SEED": "1"} | job.part.env)
    if not plan.jobs and plan.skipped:
        raise RunError(f"no test can run: {plan.skipped[0].outcomes[0].test} {plan.skipped[0].outcomes[0].detail}")
    if not plan.jobs:
        hint = f"The test programs are: {', '.join(sorted(known))}" if selection.scope else "tests/parts.toml says which tier has it"
        raise RunError(f"no test of the tier `{selection.tier}` matches. {hint}")
    return plan


def build(table: Table, selection: Selection, known: dict[str, Program], broken: list[mutants.Mutant]) -> tuple[list[str], dict[str, str]]:
    """Builds the programs and installs the tools. Returns the tests that were found, and why tools are missing."""
    tests = programs.python_tests() + [it for part in table.parts.values() for it in part.patterns() if is_command(it)]
    entries = [(part, it) for part in selection.parts for it, tier in part.patterns().items() if tier in INCLUDED[selection.tier]]
    named = {program_of(it) for _, it in entries} | {program_of(it.test) for it in broken}
    if any(selection.prefixes):
        named &= set(map(program_of, selection.prefixes))
    # These two tiers list every test, so that none is left without a tier.
    lists_all = selection.is_whole and selection.tier in ("ci", "full")
    needed = [it for it in known.values() if lists_all or (selection.in_scope(it.name) if selection.scope else it.name in named)]
    required = {"quick": {"kill"}, "release": table.all_tools()}.get(selection.tier, tools.REQUIRED)
    early = select(table, selection, tests)
    tools.provide(["cc"])
    with ThreadPoolExecutor() as pool:
        installing = pool.submit(tools.provide, tools_of(table, early), required)
        programs.build(needed)
        if broken or (selection.tier != "release" and any(not part.without_binary for part, _ in early)):
            with_mutants = any(program_of(it.test) == STORIES for it in broken)
            programs.build_binary(with_mutants, is_optimised=selection.tier == "full" and not selection.scope)
        missing = installing.result()
    tests += [test for program in needed for test in program.tests()]
    check(table, tests, {test for program in needed for test in program.tests("--ignored")}, lists_all)
    others = tools_of(table, select(table, selection, tests)) - missing.keys() | ({"postgres"} if broken else set())
    return tests, missing | tools.provide(others, required)


def unless_set(env: dict[str, str]) -> dict[str, str]:
    """The user's variables take precedence over the table's."""
    return {name: value.format(target=TARGET) for name, value in env.items() if name not in os.environ}


def select(table: Table, selection: Selection, tests: list[str]) -> list[tuple[Part, str]]:
    wanted = [test for test in tests if selection.in_scope(test) and selection.text in test and test.startswith(selection.prefixes)]
    return [(part, test) for part in selection.parts for test in wanted if table.tier(part, test) in INCLUDED[selection.tier]]


def tools_of(table: Table, chosen: list[tuple[Part, str]]) -> set[str]:
    return {tool.removesuffix("?") for part, test in chosen for tool in table.tools(part, test)}


def check(table: Table, tests: list[str], ignored: set[str], is_whole: bool) -> None:
    started = {test.split()[1] if is_command(test) else os.path.dirname(test) + "/run" for test in tests}
    problems = table.unassigned(tests + [it for it in programs.scripts() if it not in started])
    problems += table.hidden(test for test in tests if test not in ignored)
    for test in table.long_stories(test for test in tests if test not in ignored):
        print(f"warning: {test} needs #[ignore], or `cargo test` runs it", file=sys.stderr)
    if is_whole:
        problems += table.stale(tests)
    if problems:
        raise RunError("correct tests/parts.toml:\n  " + "\n  ".join(problems))


def group(table: Table, part: Part, tests: list[str], known: dict[str, Program]) -> list[Job]:
    """A job has tests of one tier, so that a later tier can count it."""
    jobs: dict[str, Job] = {}
    for test in tests:
        job: Job
        tier = table.tier(part, test) or "full"
        if is_command(test):
            job = CommandJob(part, test, [], tier=tier)
        elif program := known.get(program_of(test)):
            job = RustJob(part, test if program.name == STORIES else program.name, [], program, tier=tier)
        else:
            # The few tests of other tiers share their folder's fixtures. In `full` a folder would be too long a job.
            job = PythonJob(part, program_of(test) if tier == "full" else os.path.dirname(test), [], tier=tier)
        jobs.setdefault(job.name, job).tests.append(test)
    return list(jobs.values())


def mutant_jobs(table: Table, broken: list[mutants.Mutant], known: dict[str, Program], planned: set[str]) -> list[Job]:
    """Each test also runs without its mutant."""
    part = table.parts["mutants"]
    jobs = group(table, part, sorted({it.test for it in broken} - planned), known)
    return jobs + [mutants.MutantJob(part, f"{it.name} by {it.test}", [it.test], known[program_of(it.test)], it) for it in broken]
