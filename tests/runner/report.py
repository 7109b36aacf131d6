"""Prints progress and the summary. CI reads the last line."""

import re
from collections import Counter

from . import LOGS, ROOT
from .jobs import Job, Result
from .mutants import PANIC

SLOWEST_SHOWN = 10
FAILURE_LINES = 40
DIFF_CONTEXT = 2
# A line of pytest's diff that only one side has.
DIFFERING = re.compile(r"E\s+[-+] ")


def forbid_skips(result: Result, allowed: dict[str, str]) -> None:
    for it in result.outcomes:
        if it.status == "skipped" and not it.test.startswith(tuple(allowed)):
            it.status, it.detail = "failed", f"this run allows no skip: {it.detail}"


def pytest_error(lines: list[str]) -> list[str]:
    """pytest's last error, without the equal parts of its diff. Empty unless that error is long."""
    starts = [at for at in range(len(lines) - 1) if lines[at].startswith("> ")]
    if not starts or sum(it.startswith("E ") for it in lines[starts[-1] :]) < FAILURE_LINES // 2:
        return []
    lines = lines[starts[-1] :]
    diff = next((at for at, it in enumerate(lines) if "Full diff:" in it or DIFFERING.match(it)), len(lines))
    kept = lines[:diff]
    for at in range(diff, len(lines)):
        if at == len(lines) - 1 or any(map(DIFFERING.match, lines[max(at - DIFF_CONTEXT, 0) : at + DIFF_CONTEXT + 1])):
            kept.append(lines[at])
        elif kept[-1] != "...":
            kept.append("...")
    return kept


def excerpt(output: str) -> str:
    """The first panic, the differences in a long pytest error, or else the end."""
    panic = PANIC.search(output)
    lines = output[panic.start() if panic else 0 :].strip().splitlines()
    error = lines if panic else pytest_error(lines)
    lines = error or lines
    if len(lines) > FAILURE_LINES:
        lines = [*lines[:FAILURE_LINES], "...", lines[-1]] if error else lines[-FAILURE_LINES:]
    return "\n".join(f"    {line[:300]}" for line in lines)


def job_ended(job: Job, result: Result, position: str) -> None:
    status = "FAILED" if result.has("failed") else "ok" if result.has("passed") else "skipped"
    print(f"[{position}] {status:7} {result.seconds:4.0f} s {result.cpu_seconds:4.0f} s CPU  {job.name}")
    for it in result.outcomes:
        if it.status == "failed":
            print(f"--- {it.test}, from {job.log.relative_to(ROOT)}\n{excerpt(it.detail)}")


def counts(results: list[Result]) -> Counter[str]:
    return Counter(it.status for result in results for it in result.outcomes)


def summary(results: list[Result], notes: list[str]) -> bool:
    """Returns whether the run has passed."""
    outcomes = [(result.part, it) for result in results for it in result.outcomes]
    timed = [(it.seconds or result.seconds * (len(result.outcomes) == 1), result.part, it.test) for result in results for it in result.outcomes]
    times = [f"{seconds:7.1f} s  {part}: {test}\n" for seconds, part, test in sorted(timed, reverse=True)]
    (LOGS / "times.txt").write_text("".join(times))
    print(f"\nThe slowest tests (all are in target/test-logs/times.txt):\n{''.join(times[:SLOWEST_SHOWN])}")
    print(f"{'part':16} passed failed skipped seconds  CPU seconds")
    for part in sorted({result.part for result in results}):
        own = [result for result in results if result.part == part]
        count, seconds, cpu = counts(own), sum(it.seconds for it in own), sum(it.cpu_seconds for it in own)
        print(f"{part:16} {count['passed']:6} {count['failed']:6} {count['skipped']:7} {seconds:7.0f} {cpu:12.0f}")
    for reason in sorted({it.detail for _, it in outcomes if it.status == "skipped"}):
        print(f"\nSkipped: {reason}", *(it.test for _, it in outcomes if (it.status, it.detail) == ("skipped", reason)), sep="\n    ")
    for part, it in outcomes:
        if it.status == "failed":
            print(f"\nFAILED {part}: {it.test}\n{excerpt(it.detail)}")
    total = counts(results)
    print("", *notes, f"{total['passed']} passed, {total['failed']} failed, {total['skipped']} skipped", sep="\n")
    return not total["failed"]
