"""A job is one process that runs some tests. Each kind knows its command, and how to read its results."""

import json
import re
from abc import ABC, abstractmethod
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal
from xml.etree import ElementTree

from . import LOGS, ROOT, TARGET
from .programs import Program
from .table import Part

# Rust's harness has no skips at run time, so a test prints this and returns.
SKIPPED = re.compile(r"^[* ]*(?:skipped|SKIPPED): (.*?)[* ]*$", re.MULTILINE)
RUST_EVENT = re.compile(r'\{ "type": "(?:test|suite)".*\n')


@dataclass
class Outcome:
    test: str
    status: Literal["passed", "failed", "skipped"]
    # The output of a failure, or the reason for a skip.
    detail: str = ""
    seconds: float = 0


@dataclass
class Result:
    part: str
    outcomes: list[Outcome]
    seconds: float = 0
    cpu_seconds: float = 0

    def has(self, status: str) -> bool:
        return any(it.status == status for it in self.outcomes)


@dataclass
class Job(ABC):
    part: Part
    title: str
    tests: list[str]
    env: dict[str, str] = field(default_factory=dict, kw_only=True)
    tier: str = field(default="full", kw_only=True)
    # The checkout, or a copy of it.
    root: Path = field(default=ROOT, kw_only=True)
    # Keeps the logs of several runs of one job apart.
    attempt: str = field(default="", kw_only=True)

    @property
    def name(self) -> str:
        return f"{self.tier} {self.part.name}: {self.title}"

    @property
    def folder(self) -> Path:
        return self.root

    @property
    def log(self) -> Path:
        return LOGS / self.part.name / (re.sub(r"\W+", "-", f"{self.tier} {self.title} {self.attempt}").strip("-") + ".log")

    @abstractmethod
    def command(self) -> list[str]: ...

    @abstractmethod
    def parse(self, output: str, code: int) -> list[Outcome]: ...

    def outcomes(self, code: int) -> list[Outcome]:
        """A test without a result has failed, and so has a process that fails without naming a test."""
        output = self.log.read_text(errors="replace")
        outcomes = self.parse(output, code)
        # Also without a Python test's parameters, and by its class.
        reported = {name for it in outcomes for name in (it.test, "::".join(it.test.partition("[")[0].split("::")[:2]))}
        if silent := [test for test in self.tests if test not in reported]:
            return [*outcomes, Outcome(silent[0], "failed", f"{output}\nexit status {code}, tests without a result: {len(silent)}")]
        if code and all(it.status != "failed" for it in outcomes):
            return [*outcomes, Outcome(self.title, "failed", f"{output}\nexit status {code}")]
        return outcomes


def finished(test: str, has_passed: bool, output: str, seconds: float = 0) -> Outcome:
    if not has_passed:
        return Outcome(test, "failed", output, seconds)
    skip = SKIPPED.search(output)
    return Outcome(test, "skipped", skip[1], seconds) if skip else Outcome(test, "passed", "", seconds)


@dataclass
class RustJob(Job):
    program: Program

    @property
    def folder(self) -> Path:
        return self.root / self.program.folder

    def command(self) -> list[str]:
        # The harness reports times only with its unstable options.
        harness = ["env", "RUSTC_BOOTSTRAP=1", str(self.root / self.program.executable), "-Zunstable-options", "--format=json", "--report-time"]
        capture = "--nocapture" if len(self.tests) == 1 else "--show-output"
        return [*harness, capture, "--include-ignored", "--exact", *(test.partition("::")[2] for test in self.tests)]

    def parse(self, output: str, code: int) -> list[Outcome]:
        uncaptured = RUST_EVENT.sub("", output)
        outcomes, text = [], uncaptured
        for event in map(json.loads, RUST_EVENT.findall(output)):
            if event["type"] == "test" and event["event"] in ("ok", "failed"):
                printed = event.get("stdout", "") + event.get("message", "")
                text += f"test {event['name']} ... {event['event']}\n{printed}"
                own = uncaptured + printed if len(self.tests) == 1 else printed
                outcomes.append(finished(f"{self.program.name}::{event['name']}", event["event"] == "ok", own, event.get("exec_time", 0)))
        if len(self.tests) > 1:
            outcomes += [Outcome(self.title, "skipped", reason) for reason in SKIPPED.findall(uncaptured)]
        self.log.write_text(text)
        return outcomes


class PythonJob(Job):
    """Tests of one file or folder, which share their fixtures. If a folder has a script `run`, that starts pytest."""

    def command(self) -> list[str]:
        report, script = self.log.with_suffix(".xml"), self.root / self.title / "run"
        report.unlink(missing_ok=True)
        pytest = script if script.exists() else TARGET / "venv/bin/pytest"
        return [str(pytest), "-v", "-p", "no:cacheprovider", f"--rootdir={self.folder}", f"--junitxml={report}", *self.tests]

    def parse(self, output: str, code: int) -> list[Outcome]:
        report = self.log.with_suffix(".xml")
        outcomes = []
        for case in ElementTree.parse(report).iter("testcase") if report.exists() else []:
            module, *classes = re.split(r"\.(?=Test)", case.attrib["classname"])
            test = "::".join([module.replace(".", "/") + ".py", *classes, case.attrib["name"]])
            outcome = Outcome(test, "passed", seconds=float(case.get("time", 0)))
            for skip in case.findall("skipped"):
                outcome.status, outcome.detail = "skipped", skip.get("message", "")
            for failure in case.findall("error") + case.findall("failure"):
                outcome.status, outcome.detail = "failed", failure.text or ""
            outcomes.append(outcome)
        return outcomes


class CommandJob(Job):
    def command(self) -> list[str]:
        return ["bash", "-c", self.title.removeprefix("$ ")]

    def parse(self, output: str, code: int) -> list[Outcome]:
        return [finished(self.title, code == 0, output)]
