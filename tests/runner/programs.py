"""Builds the Rust test programs, and finds every test in the repository."""

import ast
import json
import os
import subprocess
from dataclasses import dataclass
from pathlib import Path

from . import ROOT, TARGET, RunError, cache

# Like the paths in a `Program`, these are relative to the checkout or its copy.
BINARY, MUTANT_BINARY = "target/debug/holdfast", "target/debug/holdfast-with-mutants"
# The crates in which a server under test spends its time.
DATA_PATH = ("erasure", "gateway", "identity", "metadata", "model", "net", "remote", "s3", "storage-node", "workers")


@dataclass
class Program:
    """Named `CRATE` for a crate's unit tests and `CRATE/TEST` for the others; those of the root package `TEST`."""

    name: str
    package: str
    folder: Path
    source: str
    selector: tuple[str, ...]
    executable: str = ""

    def tests(self, *options: str) -> list[str]:
        lines = subprocess.check_output([ROOT / self.executable, "--list", "--format=terse", *options], text=True).splitlines()
        return [f"{self.name}::{line.removesuffix(': test')}" for line in lines if line.endswith(": test")]


def program_of(test: str) -> str:
    return test.partition("::")[0]


def find() -> dict[str, Program]:
    metadata = json.loads(subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version=1"], cwd=ROOT))
    programs = {}
    for package in metadata["packages"]:
        crate, folder = package["name"].removeprefix("holdfast-"), Path(package["manifest_path"]).parent.relative_to(ROOT)
        # The program `model` is tests/model.
        crate = "metadata/model" if crate == "model" else crate
        for target in (it for it in package["targets"] if it["test"]):
            kind = target["kind"][0]
            name = crate if kind == "lib" else f"{crate}/{target['name']}".removeprefix("holdfast/")
            selector = ("--lib",) if kind == "lib" else (f"--{kind}", target["name"])
            programs[name] = Program(name, package["name"], folder, target["src_path"], selector)
    return programs


def cargo(*arguments: str) -> str:
    with cache.third_party_builds("test", TARGET / "debug"):
        built = subprocess.run(["cargo", *arguments, f"--target-dir={TARGET}"], cwd=ROOT, stdout=subprocess.PIPE, text=True, check=False)
        if built.returncode:
            raise RunError("the build failed")
    return built.stdout


def build(programs: list[Program]) -> None:
    """Builds these programs and sets their `executable`."""
    if not programs:
        return
    # The root package enables every feature of a dependency that any test needs, so all selections share one build.
    packages = {"--package=holdfast"} | {f"--package={program.package}" for program in programs}
    selectors = [word for it in {program.selector for program in programs} for word in it]
    messages = map(json.loads, cargo("test", "--no-run", "--message-format=json-render-diagnostics", *packages, *selectors).splitlines())
    executables = {it["target"]["src_path"]: it["executable"] for it in messages if it.get("profile", {}).get("test")}
    for program in programs:
        program.executable = str(Path(executables[program.source]).relative_to(ROOT))


def build_binary(with_mutants: bool, is_optimised: bool) -> None:
    """The optimised binary takes several minutes more to build, which only the long tiers gain back."""
    options = [f"--config=profile.dev.package.holdfast-{crate}.opt-level=1" for crate in DATA_PATH if is_optimised]
    if with_mutants:
        # The feature changes only the root crate.
        cargo("build", "--features=mutants", *options)
        (ROOT / BINARY).replace(ROOT / MUTANT_BINARY)
    cargo("build", *options)


def clippy() -> None:
    """Has a target folder of its own, so that it can run beside a build."""
    command = ["cargo", "clippy", "-q", f"--target-dir={TARGET}/clippy", "--workspace", "--all-targets", "--", "-Dwarnings"]
    with cache.third_party_builds("clippy", TARGET / "clippy/debug"):
        if subprocess.call(command, cwd=ROOT, env=os.environ | {"CARGO_PROFILE_DEV_OPT_LEVEL": "0"}):
            raise RunError("clippy failed")


def python_tests() -> list[str]:
    """Reads the sources, so that no test's libraries need to be installed."""
    return [
        f"{file.relative_to(ROOT)}::{node.name}"
        for file in sorted(ROOT.glob("tests/**/*.py"))
        for node in ast.parse(file.read_bytes(), file).body
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef) and node.name.startswith(("test_", "Test"))
    ]


def scripts() -> list[str]:
    files = [*ROOT.glob("tests/*"), *ROOT.glob("tests/*/run")]
    names = [str(file.relative_to(ROOT)) for file in files if file.is_file() and os.access(file, os.X_OK)]
    return [name for name in names if name != "tests/run"]
