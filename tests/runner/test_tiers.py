"""The commands of tests/run in a tiny repository whose tests are shell commands, and the arithmetic of the ledger."""

import json
import os
import re
import shutil
import subprocess

import pytest

from . import ROOT, RunError, schedule
from .jobs import CommandJob, Result
from .ledger import HEADER, Cost, Ledger
from .table import Part

PACKAGE = """#!/bin/sh
name=holdfast-1-linux-any
mkdir -p target/packages/$name && cd target/packages
printf '#!/bin/sh\\necho %s\\n' "$1" >$name/holdfast
tar -czf $name.tar.gz $name && sha256sum $name.tar.gz >SHA256SUMS
"""


class Project:
    def __init__(self, folder):
        self.folder, self.trace = folder / "project", folder / "trace"
        shutil.copytree(ROOT / "tests/runner", self.folder / "tests/runner", ignore=shutil.ignore_patterns("test_*"))
        shutil.copy(ROOT / "tests/run", self.folder / "tests")
        self.write("Cargo.toml", 'package.name = "holdfast"\nbin = [{ name = "holdfast", path = "main.rs", test = false }]\n[workspace]\n[profile.dev]')
        self.write("main.rs", "fn main() {}")
        self.write(".gitignore", "target\n__pycache__")
        for empty in ["tests/mutants.toml", ".cargo/config.toml", "metadata/no-roots/Cargo.toml"]:
            self.write(empty, "")
        self.shell("cargo generate-lockfile -q && git init -q && git add . && git -c user.name=t -c user.email=t commit -qm t")

    def shell(self, script, *arguments):
        subprocess.run(["sh", "-c", script, "sh", *arguments], cwd=self.folder, check=True)

    def write(self, name, text):
        (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (self.folder / name).write_text(text)

    def define(self, *jobs, cpu_seconds=1):
        """Each job is a tier and a command, in a part of its own. What it prints goes to the trace."""
        parts = ["budget_minutes = { quick = 1, ci = 1, full = 1 }", 'random = ["$ "]', 'seed_variables = ["SEED"]', 'part.mutants.about = ""']
        rows = [HEADER]
        for number, (tier, command) in enumerate(jobs):
            test = f"$ ({command}) >>$TRACE"
            parts.append(f'part.p{number} = {{ about = "", {tier} = [{json.dumps(test)}] }}')
            rows.append(f"{cpu_seconds}\t1\t1\t{tier} p{number}: {test}")
        self.write("tests/parts.toml", "\n".join(parts))
        self.write("tests/ledger.tsv", "\n".join(rows))

    def run(self, words="", code=0):
        """Returns what the jobs printed."""
        self.trace.write_text("")
        env = os.environ | {"TRACE": str(self.trace), "CHECKOUT": str(self.folder), "HOLDFAST_TEST_CACHE": str(self.folder.parent / "cache")}
        done = subprocess.run(["tests/run", *words.split()], cwd=self.folder, env=env, capture_output=True, text=True, check=False)
        self.output = done.stderr + done.stdout
        assert done.returncode == code, self.output
        return sorted(self.trace.read_text().split())


@pytest.fixture
def project(tmp_path):
    return Project(tmp_path)


def test_a_tier_counts_the_earlier_ones_until_the_sources_change(project):
    project.define(*[(tier, f"echo {tier}") for tier in ["quick", "ci", "full", "release"]])
    assert [project.run(it) for it in ["", "ci", "ci", "full"]] == [["quick"], ["ci"], ["ci"], ["full"]]
    assert project.output.endswith("\n3 passed, 0 failed, 0 skipped\n")
    project.run()
    project.write("new", "")
    assert project.run("ci") == ["ci", "quick"]


def test_a_tier_over_its_budget_or_without_records_runs_nothing(project):
    project.define(("quick", "echo a"), ("ci", "echo b"), cpu_seconds=66)
    assert project.run("ci", code=2) == []
    assert "take 1.1 minutes" in project.output
    project.shell("sed -i '/echo b/d' tests/ledger.tsv")
    assert project.run("ci", code=2) == []
    assert project.run(re.search("`tests/run (.*?)`", project.output)[1]) == ["b"]
    assert project.run("ci") == ["a", "b"]


def test_a_job_that_passes_only_alone_still_fails_the_run(project):
    project.define(("quick", "echo try; [ $(wc -l <$TRACE) = 2 ]"))
    assert project.run(code=1) == ["try", "try"]
    assert "passed when it ran alone" in project.output
    assert len(list(project.folder.glob("target/test-logs/p0/*.log"))) == 2


def test_a_full_run_sees_no_later_edit_or_build(project):
    project.write("page", "old")
    project.define(("full", "echo new >$CHECKOUT/page; rm -r $CHECKOUT/target/debug; target/debug/holdfast && cat page"))
    assert project.run("full") == ["old"]


def test_a_pass_after_an_edit_does_not_count_for_the_old_sources(project):
    project.define(("quick", "touch edit; echo ran"))
    project.run()
    project.shell("rm edit")
    assert project.run("ci") == ["ran"]


def test_a_release_skips_nothing(project):
    project.shell(PACKAGE, "any")
    project.define(("release", "echo ran"), ("release", "echo 'skipped: no root' >&2"))
    assert project.run("release --packages target/packages", code=1) == ["ran"]
    project.shell("""echo '\nneeds."$ (echo ran" = ["base-image"]' >>tests/parts.toml""")
    assert project.run("release --packages target/packages", code=2) == []
    assert "base-image is required" in project.output


def test_a_soak_names_the_seed_that_failed(project):
    project.define(("ci", "echo $SEED; false"))
    seeds = project.run("soak 0.01", code=1)
    assert seeds and seeds == sorted(set(re.findall(r"--seed (\d+)", project.output)))
    assert project.run(f"full p0 --seed {seeds[0]}", code=1) == seeds[:1]


def test_a_release_resumes_only_with_the_same_files(project):
    project.define(("release", "echo a-$($HOLDFAST_BINARY)"), ("release", "echo b-$($HOLDFAST_BINARY)"))
    release = "release --packages target/packages"
    project.shell(PACKAGE, "old")
    assert project.run(f"{release} p0") == ["a-old"]
    project.shell(PACKAGE, "new")
    assert project.run(f"{release} p1") == ["b-new"]
    assert project.run(release) == ["a-new"]
    assert (project.folder / "target/packages/SHA256SUMS").read_text() in project.output
    project.shell("echo >>target/packages/holdfast-1-linux-any.tar.gz")
    assert project.run(release, code=2) == []
    assert "differ from their checksums" in project.output


def test_records_are_scaled_and_a_job_may_grow_a_little(tmp_path):
    (tmp_path / "ledger").write_text(HEADER)
    ledger, job = Ledger(tmp_path / "ledger"), CommandJob(Part("part", ""), "job", ["test"] * 10)
    ledger.record(job, Result("part", [], seconds=50, cpu_seconds=10), speed=2)
    assert ledger.cost(job) == Cost(cpu_seconds=20, seconds=60, tests=10)
    job.tests.append("one more")
    ledger.check("ci", [job], budget_minutes=1)
    job.tests.append("too many")
    with pytest.raises(RunError, match="new or have grown"):
        ledger.check("ci", [job], budget_minutes=1)


@pytest.mark.parametrize(
    ("cpu_seconds", "is_idle", "alone", "at_once"),
    [(200, True, False, 3), (50, True, False, 4), (1, True, False, 8), (1, False, False, 3), (1, True, True, 1)],
)
def test_jobs_start_while_the_cores_are_idle_and_their_shares_fit(monkeypatch, cpu_seconds, is_idle, alone, at_once):
    monkeypatch.setattr(schedule, "CORES", 2)
    monkeypatch.setattr(schedule, "MIN_JOBS", 3)
    job, running = CommandJob(Part("part", "", alone=alone), "job", []), []
    while schedule.may_start(job, running, lambda _: Cost(cpu_seconds, 100, 1), is_idle):
        running.append(job)
    assert len(running) == at_once
