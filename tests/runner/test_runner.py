"""Ways in which a test run could pass without showing anything."""

import json
import re
import subprocess
import sys

import pytest

from . import (
    ROOT,
    RunError,
    cache,
    jobs,
    main,
    mutants,
    plan,
    report,
    resume,
    schedule,
    tools,
)
from .jobs import CommandJob, Outcome, PythonJob, Result, RustJob
from .ledger import UNRECORDED
from .programs import Program
from .table import Part, Table

PART = Part("part", "")
RUST = """
#[test] fn passes() {}
#[test] fn skips() { println!("skipped: it needs root"); }
#[test] fn loses() { panic!("an object is lost"); }
#[test] fn has_no_port() { println!("an object is lost"); panic!("no port is free"); }
#[test] fn exits() { std::process::exit(0); }
#[test] #[ignore] fn is_ignored() {}
"""
PYTHON = """
import pytest
@pytest.fixture
def verified():
    yield
    raise OSError
@pytest.mark.parametrize("text", ["a::b", ""])
def test_each(text): assert text
def test_skips(): pytest.skip("no MinIO")
def test_teardown(verified): pass
"""


@pytest.fixture(autouse=True)
def own_folders(tmp_path, monkeypatch):
    for module, name in [(jobs, "LOGS"), (report, "LOGS"), (tools, "LOGS"), (tools, "TARGET"), (schedule, "TARGET"), (schedule, "RAM_DISK")]:
        monkeypatch.setattr(module, name, tmp_path)
    monkeypatch.setenv("HOLDFAST_TEST_CACHE", str(tmp_path / "cache"))
    monkeypatch.delenv("CI", raising=False)


@pytest.fixture(scope="module")
def program(tmp_path_factory):
    folder = tmp_path_factory.mktemp("rust")
    subprocess.run(["rustc", "--test", "-o", folder / "p", "-"], input=RUST, text=True, check=True)
    return Program("p", "p", folder, "", (), str(folder / "p"))


def run(job, limit_seconds=600):
    [(_, result)] = schedule.run([job], lambda _: UNRECORDED, limit_seconds)
    return result


def statuses(job):
    return {it.test.split("::", 1)[-1]: it.status for it in run(job).outcomes}


def test_a_long_diff_is_reported_by_its_differing_lines(tmp_path):
    (tmp_path / "test_diff.py").write_text("""def test_diff():
        same = {key: [*range(50)] for key in "abc"}
        assert same | {"b": [*range(25), "extra", *range(25, 50)]} == same""")
    job = PythonJob(PART, "diff", ["test_diff.py::test_diff"], root=tmp_path, env={"CI": "true"})
    [failure] = run(job).outcomes
    shown = report.excerpt(failure.detail)
    assert re.search(r"(?s)assert same.*\{'b':.*24,\n\s+E\s+\+\s+'extra',.*test_diff.py:3: AssertionError", shown), shown
    assert "40," not in shown


def test_the_longest_entry_decides_and_gaps_are_named():
    one = Part("one", "", ci=["a::", "b::"], full=["a::slow", "a::renamed"])
    two = Part("two", "", ci=["a::slow_too"], full=["b::"])
    again = Part("again", "", full=["a::fast", "c::"], repeats=True)
    table = Table({it.name: it for it in [one, two, again]})
    tests = ["a::fast", "a::slow", "a::slow_too", "b::x", "c::new"]
    assert [[table.tier(part, test) for part in [one, two, again]] for test in tests[:3]] == [
        ["ci", None, "full"],
        ["full", None, None],
        [None, "ci", None],
    ]
    assert table.unassigned(tests) == ["c::new has no tier"]
    assert table.stale(tests) == ["b:: is listed twice", "a::renamed matches no test"]


def test_a_wildcard_overrides_its_prefix_and_yields_to_a_longer_one():
    one = Part("one", "", ci=["a::", "a::b::"], full=["a::*::postgres::", "a::*::renamed::"])
    two = Part("two", "", ci=["a::c::"])
    table = Table({"one": one, "two": two})
    tests = ["a::x::sqlite::t", "a::x::y::postgres::t", "a::b::postgres::t", "a::c::postgres::t"]
    assert [table.tier(one, test) for test in tests] == ["ci", "full", "ci", None]
    assert table.stale(tests) == ["a::*::renamed:: matches no test"]


def test_only_ignored_tests_can_be_left_out(program):
    table = Table({"one": Part("one", "", ci=["p::"], by_hand=["p::is_ignored", "p::loses"])})
    with pytest.raises(RunError, match="p::loses is listed under by_hand") as error:
        plan.check(table, program.tests(), set(program.tests("--ignored")), is_whole=False)
    assert "is_ignored" not in str(error.value)


def test_a_long_story_needs_ignore(capsys, monkeypatch):
    monkeypatch.setattr(plan.programs, "scripts", list)
    table = Table({"one": Part("one", "", ci=["e2e::short"], full=["e2e::", "crate::"])})
    plan.check(table, ["e2e::short", "e2e::long", "e2e::marked", "crate::long"], {"e2e::marked"}, is_whole=False)
    assert capsys.readouterr().err == "warning: e2e::long needs #[ignore], or `cargo test` runs it\n"


def test_one_crate_has_each_of_its_tests_once_and_no_mutants():
    table = Table.parse((ROOT / "tests/parts.toml").read_text())
    selection = main.select(table, ["one", "gateway"], "")
    chosen = plan.select(table, selection, ["gateway::a", "gateway/ops::b", "metadata::c"])
    assert [test for _, test in chosen] == ["gateway::a", "gateway/ops::b"]
    assert table.parts["mutants"] not in selection.parts


def test_a_rust_test_passes_only_if_it_ran(program):
    expected = {"passes": "passed", "skips": "skipped", "loses": "failed", "is_ignored": "passed", "is_missing": "failed"}
    assert statuses(RustJob(PART, "p", [f"p::{name}" for name in expected], program)) == expected
    for name, status in (expected | {"exits": "failed"}).items():
        assert statuses(RustJob(PART, "p", [f"p::{name}"], program)) == {name: status}


def test_python_tests_are_counted_with_their_parameters_and_fixtures(tmp_path):
    (tmp_path / "test_it.py").write_text(PYTHON)
    job = PythonJob(PART, "it", [f"test_it.py::test_{name}" for name in ["each", "skips", "teardown"]], root=tmp_path)
    assert statuses(job) == {"test_each[a::b]": "passed", "test_each[]": "failed", "test_skips": "skipped", "test_teardown": "failed"}
    (tmp_path / "test_it.py").write_text("import nothing_of_this_name")
    assert set(statuses(job).values()) == {"failed"}


@pytest.mark.parametrize("name", ["loses", "has_no_port", "passes", "skips", "exits", "is_missing"])
def test_only_the_expected_panic_catches_a_mutant(program, name):
    mutant = mutants.Mutant("m", f"p::{name}", "object is lost")
    assert statuses(mutants.MutantJob(PART, "m", [mutant.test], program, mutant)) == {"m": "passed" if name == "loses" else "failed"}


def test_every_mutant_has_a_test():
    names = re.findall(r'=> "([a-z0-9-]+)"', (ROOT / "base/types/src/mutant.rs").read_text())
    assert set(names) == {it.name for it in mutants.load()}


def test_a_failed_installation_fails_in_ci_is_named_elsewhere_and_is_not_cached(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    assert tools.provide(["minio"]) == {"minio": "needs minio, but micromamba is not installed"}
    installer = tmp_path / "micromamba"
    installer.write_text('#!/bin/sh\n/bin/mkdir "$4"; echo disk full >&2; exit ${CODE:-1}')
    installer.chmod(0o755)
    monkeypatch.setenv("CI", "true")
    for _ in range(2):
        with pytest.raises(RunError, match="minio is required, but micromamba failed: disk full"):
            tools.provide(["minio"])
    monkeypatch.setenv("CODE", "0")
    assert tools.provide(["minio"]) == {}
    installer.unlink()
    assert tools.provide(["minio"]) == {}
    assert (tmp_path / "minio").resolve().parent == cache.folder()


def test_a_skip_is_named_and_fails_in_ci(capsys):
    result = Result("part", [Outcome("a::x", "skipped", "no Vault"), Outcome("b::y", "skipped", "no btrfs")])
    assert report.summary([result], [])
    assert "Skipped: no Vault\n    a::x" in capsys.readouterr().out
    report.forbid_skips(result, {"b::": ""})
    assert not report.summary([result], [])
    assert capsys.readouterr().out.endswith("\n0 passed, 1 failed, 1 skipped\n")


def test_a_job_ends_with_its_orphans_and_a_hanging_one_fails(tmp_path):
    late = f"$ {sys.executable} -c \"import time; time.sleep(0.5); open('done', 'w')\" &"
    assert run(CommandJob(PART, late, [late], root=tmp_path)).has("passed")
    assert (tmp_path / "done").exists()
    assert run(CommandJob(PART, "$ sleep 1000", []), limit_seconds=1).outcomes[-1].detail == "stopped after 1 s"


def test_a_run_counts_only_what_passed_with_the_same_sources_and_variables(tmp_path, monkeypatch):
    planned = [CommandJob(PART, status, [status]) for status in ["passed", "failed", "skipped"]]
    results = [Result("part", [Outcome(job.title, job.title)]) for job in planned]
    for job, result in zip(planned, results, strict=True):
        resume.Progress(tmp_path, "old").record(job, result)
    progress = resume.Progress(tmp_path, "old")
    assert progress.passed(planned) == {planned[0].name: results[0]}
    assert not progress.passed([CommandJob(PART, "passed", ["passed", "added"])])
    assert not resume.Progress(tmp_path, "new").passed(planned)
    monkeypatch.setenv("HOLDFAST_SEED", "other")
    assert not resume.Progress(tmp_path, "old").passed(planned)
    progress.record(planned[0], results[1])
    assert not progress.passed(planned)


def test_the_cache_spares_cargo_the_third_party_crates_only(tmp_path):
    for name, dependency in [("theirs", ""), ("holdfast-ours", 'theirs.path = "../theirs"')]:
        (tmp_path / name / "src").mkdir(parents=True)
        (tmp_path / name / "src/lib.rs").touch()
        (tmp_path / name / "Cargo.toml").write_text(f'[package]\nname = "{name}"\nedition = "2024"\n[dependencies]\n{dependency}')

    def reused(target):
        command = ["cargo", "build", "--message-format=json", f"--target-dir={tmp_path / target}"]
        messages = map(json.loads, subprocess.check_output(command, cwd=tmp_path / "holdfast-ours").splitlines())
        return [it["target"]["name"] for it in messages if it.get("fresh")]

    assert reused("from") == []
    cache.copy_units(tmp_path / "from/debug", tmp_path / "to/debug")
    assert reused("to") == ["theirs"]


def test_the_tests_use_the_libraries_of_cargo_run():
    def crates(*options):
        tree = subprocess.check_output(["cargo", "tree", "--prefix=none", "--format={p} {f}", *options], cwd=ROOT, text=True)
        return set(tree.replace(" (*)", "").splitlines())

    assert not crates("--edges=no-dev") - crates("--workspace"), "add the tests' features of these crates to share-test-build in Cargo.toml"
