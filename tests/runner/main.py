"""The command line of tests/run."""

import argparse
import math
import os
import sys
import time
from collections import Counter

from . import (
    LOGS,
    ROOT,
    TARGET,
    RunError,
    cache,
    in_ci,
    plan,
    programs,
    report,
    resume,
    schedule,
    tools,
)
from .plan import Selection
from .table import Table

USAGE = """
  tests/run                    the default tier, with fixed seeds: what CI runs
  tests/run full               every test, with a fresh seed; continues an unfinished run of the same sources
  tests/run [full] PART...     every test of these parts, with fixed seeds or a fresh one
  tests/run one CRATE [TEXT]   the tests of a crate (metadata), a program (gateway/ops, e2e) or a folder (tests/links)
  tests/run clippy             clippy, as CI runs it
  tests/run install TOOL...    install tools of tests/runner/tools.py"""

# A job of a whole run that takes longer has hung.
DEFAULT_LIMIT_SECONDS, FULL_LIMIT_SECONDS = 30 * 60, 120 * 60


def parse_arguments(table: Table) -> argparse.Namespace:
    parts = "\n".join(f"  {name:16} {part.about}" for name, part in sorted(table.parts.items()))
    epilog = f"parts:\n{parts}\n\nLogs are in target/test-logs. See docs/internals/contributing.md."
    parser = argparse.ArgumentParser("tests/run", USAGE, epilog=epilog, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("words", nargs="*", help=argparse.SUPPRESS)
    parser.add_argument("-k", metavar="TEXT", default="", help="only tests or mutants whose names contain TEXT")
    parser.add_argument("--seed", type=int, help="repeat the seed that a full run printed")
    parser.add_argument("--resume", action="store_true", help="continue an unfinished full run although the sources changed, or with only some parts")
    arguments = parser.parse_intermixed_args()
    if arguments.resume and (arguments.words[:1] != ["full"] or arguments.k):
        parser.error("--resume works only with `tests/run full`, without -k")
    if arguments.seed is not None and not 0 <= arguments.seed < 1 << 32:
        parser.error("a seed is a number from 0 to 4294967295")
    return arguments


def select(table: Table, words: list[str], text: str) -> Selection:
    both, parts = ("default", "full"), list(table.parts.values())
    match words:
        case []:
            return Selection(parts, ("default",), text=text)
        case ["full"]:
            return Selection(parts, both, text=text)
        case ["one", scope, *rest] if len(rest) < 2:
            scope = scope.removeprefix("holdfast-").rstrip("/")
            return Selection([it for it in parts if not it.repeats and it.name != "mutants"], both, scope, rest[0] if rest else text)
        case ["one" | "install", *_]:
            raise RunError(f"usage:{USAGE}")
    names = words[1:] if words[0] == "full" else words
    if unknown := [name for name in names if name not in table.parts]:
        raise RunError(f"there is no part {unknown[0]}: `tests/run --help` lists the parts")
    return Selection([it for it in parts if it.name in names], both, text=text)


def set_environment() -> None:
    os.environ.update(
        HOLDFAST_TEST_CACHE=str(cache.folder()),
        HOLDFAST_TEST_POSTGRES="require",
        HOLDFAST_TEST_PROMETHEUS=str(TARGET / "prometheus/usr/bin"),
    )


def run_tests(table: Table, arguments: argparse.Namespace) -> bool:
    started, words, seed = time.monotonic(), arguments.words, arguments.seed
    selection, progress, notes = select(table, words, arguments.k), None, []
    if arguments.resume or (words == ["full"] and not arguments.k):
        progress = resume.Progress(LOGS / "full.json", resume.sources(), seed, arguments.resume)
        seed = progress.seed
    elif words[:1] == ["full"] and seed is None:
        seed = resume.fresh_seed()
    seed_env = {"PROPTEST_RNG_SEED": "1"}
    if seed is not None:
        seed_env = {name: value.format(seed=seed) for name, value in table.full_env.items()}
        notes.append(f"Seed {seed}. Repeat a part with `tests/run PART --seed {seed}`.")
        print(notes[0])

    if variables := resume.user_variables():
        notes.append(f"These variables were set and may change the tests: {', '.join(variables)}.")
    set_environment()
    planned = plan.prepare(table, selection, seed_env)
    build_seconds = time.monotonic() - started
    earlier = {job.name: it for job in planned.jobs if progress and (it := progress.earlier(job))}
    for sources, count in Counter(sources for _, sources in earlier.values()).items():
        notes.append(f"Resumed: {count} jobs had passed with the sources {sources}.")
        print(notes[-1])
    results = planned.skipped + [result for result, _ in earlier.values()]
    jobs = [job for job in planned.jobs if job.name not in earlier]
    limit_seconds = FULL_LIMIT_SECONDS if progress else math.inf if words else DEFAULT_LIMIT_SECONDS
    for number, (job, result) in enumerate(schedule.run(jobs, limit_seconds), 1):
        if in_ci():
            report.forbid_skips(result, table.may_skip)
        report.job_ended(job, result, f"{number}/{len(jobs)}, {(time.monotonic() - started) / 60:.1f} min")
        results.append(result)
        if progress:
            progress.record(job, result)

    if left := [f"{part} {count}" for part, count in sorted(planned.left.items()) if count]:
        notes.append(f"Tests left to `tests/run full`: {', '.join(left)}.")
    notes.append(f"Took {time.monotonic() - started:.0f} s, of which {build_seconds:.0f} s to build and install.")
    has_passed = report.summary(results, notes)
    if progress and words == ["full"] and has_passed and not report.counts(results)["skipped"]:
        progress.file.unlink(missing_ok=True)
    return has_passed


def main() -> int:
    table = Table.parse((ROOT / "tests/parts.toml").read_text())
    arguments = parse_arguments(table)
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    LOGS.mkdir(parents=True, exist_ok=True)
    try:
        match arguments.words:
            case ["clippy"]:
                tools.provide(["cc"])
                programs.clippy()
            case ["install", *names] if names:
                if missing := tools.provide(names):
                    raise RunError("; ".join(missing.values()))
            case _:
                return 0 if run_tests(table, arguments) else 1
    except RunError as error:
        print(f"tests/run: {error}", file=sys.stderr)
        return 2
    except KeyboardInterrupt:
        return 130
    return 0
