"""The command line of tests/run."""

import argparse
import os
import re
import signal
import sys
from pathlib import Path

from . import LOGS, ROOT, RunError, programs, tools
from .plan import Selection
from .run import Options, Run
from .table import TIERS, Table

USAGE = """
  tests/run                         a few stories against the build of `cargo run`
  tests/run ci                      those, each crate's tests, and a journey of the main features
  tests/run full                    every test that needs no container
  tests/run release                 builds the files of a release, and tests their installation
  tests/run soak MINUTES [PART...]  the random tests, with fresh seeds
  tests/run [full|release] PART...  only these parts of ci, full or release
  tests/run one CRATE [TEXT]        the tests of a crate (metadata), a program (gateway/ops, e2e) or a folder (tests/links)
  tests/run clippy                  clippy, as CI runs it
  tests/run install TOOL...         install tools of tests/runner/tools.py"""


def parse_arguments(table: Table) -> argparse.Namespace:
    parts = "\n".join(f"  {name:16} {part.about}" for name, part in sorted(table.parts.items()))
    epilog = f"parts:\n{parts}\n\nLogs are in target/test-logs. See docs/internals/contributing.md."
    parser = argparse.ArgumentParser("tests/run", USAGE, epilog=epilog, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("words", nargs="*", help=argparse.SUPPRESS)
    parser.add_argument("-k", metavar="TEXT", default="", help="only tests or mutants whose names contain TEXT")
    parser.add_argument("--seed", type=int, help="repeat a seed that `soak` printed")
    parser.add_argument("--record", action="store_const", const="all", help="write the cost of each job to tests/ledger.tsv")
    parser.add_argument("--record-new", action="store_const", const="new", dest="record", help="run and record only jobs that are new or have grown")
    parser.add_argument("--packages", metavar="FOLDER", type=lambda it: Path(it).resolve(), help="with `release`: test these files, and build none")
    arguments = parser.parse_intermixed_args()
    command, has_seed = "".join(arguments.words[:1]), arguments.seed is not None
    if has_seed and not 0 <= arguments.seed < 1 << 32:
        parser.error("a seed is a number from 0 to 4294967295")
    if has_seed and command == "soak":
        parser.error("`soak` draws its own seeds. Repeat one with `tests/run full PART --seed N`")
    if arguments.packages and command != "release":
        parser.error("--packages works only with `tests/run release`")
    if arguments.record and (arguments.k or has_seed or command in ("one", "soak", "release")):
        parser.error("only whole jobs with fixed seeds are recorded: use `tests/run [ci|full] [PART...] --record`")
    return arguments


def select(table: Table, words: list[str], text: str) -> Selection:
    parts = list(table.parts.values())
    match words:
        case ["one", scope, *rest] if len(rest) < 2:
            scope = scope.removeprefix("holdfast-").rstrip("/")
            return Selection([it for it in parts if not it.repeats and it.name != "mutants"], "full", scope, rest[0] if rest else text)
        case ["soak", minutes, *names] if re.fullmatch(r"[0-9]*\.?[0-9]+", minutes) and float(minutes):
            chosen = select(table, ["full", *names], text).parts
            return Selection([it for it in chosen if it.name != "mutants"], "full", text=text, prefixes=tuple(table.random))
        case ["one" | "install" | "soak", *_]:
            raise RunError(f"usage:{USAGE}")
        case [tier, *names] if tier in TIERS:
            pass
        case _:
            tier, names = "ci" if words else "quick", words
    if unknown := [name for name in names if name not in table.parts]:
        raise RunError(f"there is no part {unknown[0]}: `tests/run --help` lists the parts")
    return Selection([it for it in parts if it.name in names or not names], tier, text=text, is_whole=not names and not text)


def main() -> int:
    table = Table.parse((ROOT / "tests/parts.toml").read_text())
    arguments = parse_arguments(table)
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    LOGS.mkdir(parents=True, exist_ok=True)
    # Stops the jobs and removes their folders, as Ctrl-C does.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        match arguments.words:
            case ["clippy"]:
                tools.provide(["cc"])
                programs.clippy()
            case ["install", *names] if names:
                tools.provide(names, required=set(names))
            case words:
                selection = select(table, words, arguments.k)
                options = Options(arguments.seed, arguments.record, arguments.packages, float(words[1]) if words[:1] == ["soak"] else 0)
                return 0 if Run(table, selection, options).execute() else 1
    except RunError as error:
        print(f"tests/run: {error}", file=sys.stderr)
        return 2
    except KeyboardInterrupt:
        return 130
    return 0
