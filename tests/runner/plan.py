"""Turns a selection of parts into jobs: builds and installs what they need, and checks the table against the tests."""

import os
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

from . import TARGET, RunError, mutants, programs, tools
from .jobs import CommandJob, Job, Outcome, PythonJob, Result, RustJob
from .programs import Program, program_of
from .table import Part, Table, is_command

# Each test of this program gets a process, a log and a PostgreSQL server of its own.
STORIES = "e2e"


@dataclass
class Selection:
    parts: list[Part]
    tiers: tuple[str, ...]
    # Only tests of this crate, program or folder.
    scope: str = ""
    # Only tests whose names contain this.
    text: str = ""

    def in_scope(self, name: str) -> bool:
        return not self.scope or name.startswith((f"{self.scope}::", f"{self.scope}/")) or name == self.scope


@dataclass
class Plan:
    jobs: list[Job] = field(default_factory=list)
    skipped: list[Result] = field(default_factory=list)
    # The number of tests that each part leaves to the full tier.
    left: dict[str, int] = field(default_factory=dict)


def prepare(table: Table, selection: Selection, seed_env: dict[str, str]) -> Plan:
    known = programs.find()
    commands = [it for part in table.parts.values() for it in part.patterns() if is_command(it)]
    tests = programs.python_tests() + commands
    is_whole = len(selection.parts) == len(table.parts) and not selection.scope
    with_mutants = table.parts["mutants"] in selection.parts
    broken = [it for it in mutants.load() if with_mutants and selection.text in it.name]

    named = {program_of(it) for part in selection.parts for it in part.patterns()} | {program_of(it.test) for it in broken}
    needed = [it for it in known.values() if is_whole or (selection.in_scope(it.name) if selection.scope else it.name in named)]
    early = select(table, selection, tests)
    tools.provide(["cc"])
    with ThreadPoolExecutor() as pool:
        installing = pool.submit(tools.provide, tools_of(table, early))
        programs.build(needed, with_binary=any(not part.without_binary for part, _ in early))
        missing = installing.result()
    tests += [test for program in needed for test in program.tests()]
    check(table, tests, {test for program in needed for test in program.tests("--ignored")}, is_whole)

    chosen = select(table, selection, tests)
    missing |= tools.provide(tools_of(table, chosen) - missing.keys() | ({"postgres"} if broken else set()))
    plan = Plan()
    for part in selection.parts:
        runnable = []
        for test in (test for of, test in chosen if of is part):
            if reasons := [missing[tool] for tool in table.tools(part, test) if tool in missing]:
                plan.skipped.append(Result(part.name, [Outcome(test, "skipped", reasons[0])]))
            else:
                runnable.append(test)
        plan.jobs += group(part, runnable, known, unless_set(seed_env | part.env))
        if part.name == "mutants":
            plan.jobs += mutant_jobs(table, selection, broken, known, {test for of, test in chosen if not of.repeats})
        if "full" not in selection.tiers:
            plan.left[part.name] = sum(table.tier(part, test) == "full" for test in tests)
    if not plan.jobs and not plan.skipped:
        raise RunError(f"no test matches. The test programs are: {', '.join(sorted(known))}")
    return plan


def unless_set(env: dict[str, str]) -> dict[str, str]:
    """The user's variables take precedence over the table's."""
    return {name: value.format(target=TARGET) for name, value in env.items() if name not in os.environ}


def select(table: Table, selection: Selection, tests: list[str]) -> list[tuple[Part, str]]:
    wanted = [test for test in tests if selection.in_scope(test) and selection.text in test]
    return [(part, test) for part in selection.parts for test in wanted if table.tier(part, test) in selection.tiers]


def tools_of(table: Table, chosen: list[tuple[Part, str]]) -> set[str]:
    return {tool.removesuffix("?") for part, test in chosen for tool in table.tools(part, test)}


def check(table: Table, tests: list[str], ignored: set[str], is_whole: bool) -> None:
    started = {test.split()[1] if is_command(test) else os.path.dirname(test) + "/run" for test in tests}
    problems = table.unassigned(tests + [it for it in programs.scripts() if it not in started])
    problems += table.hidden(test for test in tests if test not in ignored)
    if is_whole:
        problems += table.stale(tests)
    if problems:
        raise RunError("correct tests/parts.toml:\n  " + "\n  ".join(problems))


def group(part: Part, tests: list[str], known: dict[str, Program], env: dict[str, str]) -> list[Job]:
    jobs: dict[str, Job] = {}
    for test in tests:
        job: Job
        if is_command(test):
            job = CommandJob(part, test, [], env=env)
        elif program := known.get(program_of(test)):
            job = RustJob(part, test if program.name == STORIES else program.name, [], program, env=env)
        else:
            job = PythonJob(part, os.path.dirname(test), [], env=env)
        jobs.setdefault(job.title, job).tests.append(test)
    return list(jobs.values())


def mutant_jobs(table: Table, selection: Selection, broken: list[mutants.Mutant], known: dict[str, Program], planned: set[str]) -> list[Job]:
    """Mutants have the tier of their tests, and always the fixed seeds. Each test also runs without its mutant."""
    part = table.parts["mutants"]
    broken = [it for it in broken if not (owner := table.owner(it.test)) or table.tier(owner, it.test) in selection.tiers]
    jobs = group(part, sorted({it.test for it in broken} - planned), known, part.env)
    for it in broken:
        env = part.env | {"HOLDFAST_MUTANT": it.name, "RUST_BACKTRACE": "0"}
        jobs.append(mutants.MutantJob(part, f"{it.name} by {it.test}", [it.test], known[program_of(it.test)], it, env=env))
    return jobs
