"""Runs a test with one step of the product broken, and requires the failure that tests/mutants.toml names."""

import re
import tomllib
from dataclasses import dataclass

from . import ROOT
from .jobs import Outcome, RustJob
from .programs import MUTANT_BINARY

# A panic's location and message, up to the next panic or the server's log.
PANIC = re.compile(r" panicked at (.*?)(?=^thread '|^note: run with|^stack backtrace:|^the server's folder|\Z)", re.DOTALL | re.MULTILINE)


@dataclass
class Mutant:
    name: str
    test: str
    failure: str


def load() -> list[Mutant]:
    table = tomllib.loads((ROOT / "tests/mutants.toml").read_text())
    return [Mutant(name, test, failure) for name, tests in table.items() for test, failure in tests.items()]


@dataclass
class MutantJob(RustJob):
    mutant: Mutant

    def command(self) -> list[str]:
        return ["env", f"HOLDFAST_MUTANT={self.mutant.name}", f"HOLDFAST_BINARY={self.root / MUTANT_BINARY}", "RUST_BACKTRACE=0", *super().command()]

    def outcomes(self, code: int) -> list[Outcome]:
        outcome = super().outcomes(code)[0]
        if outcome.status != "failed":
            return [Outcome(self.title, "failed", "the mutant was not caught: its test did not fail")]
        if any(re.search(self.mutant.failure, panic, re.DOTALL) for panic in PANIC.findall(outcome.detail)):
            return [Outcome(self.title, "passed", seconds=outcome.seconds)]
        return [Outcome(self.title, "failed", f"{outcome.detail}\nthe mutant was not caught: no panic matches {self.mutant.failure}")]
