"""Runs jobs side by side.

Many tests wait more than they compute, so further jobs start while the cores are idle and the recorded shares fit. Neither sign
is enough alone: a cluster that awaits a timer looks idle, and a job that was recorded under load shows too small a share.
"""

import math
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from . import TARGET
from .jobs import Job, Outcome, Result
from .ledger import Cost

CORES = len(os.sched_getaffinity(0))
MIN_JOBS = CORES + 1
MAX_JOBS = max(MIN_JOBS, 8)
# Another job starts after the cores were idle for this share of a sample.
IDLE_SHARE = 0.2
SAMPLE_SECONDS = 1
RAM_DISK = Path("/dev/shm")
RAM_DISK_BYTES = 8 << 30


def cpu_ticks() -> tuple[int, int]:
    """All CPU time since boot, and the part that was idle or went to processes of low priority, such as CI's clippy."""
    ticks = [int(word) for word in Path("/proc/stat").read_text().split()[1:9]]
    return sum(ticks), ticks[3] + (ticks[1] if os.nice(0) <= 0 else 0)


def has_ram_disk() -> bool:
    """Some tests run scripts from their folders."""
    return RAM_DISK.is_dir() and shutil.disk_usage(RAM_DISK).free > RAM_DISK_BYTES and not os.statvfs(RAM_DISK).f_flag & os.ST_NOEXEC


class Running:
    def __init__(self, job: Job, limit_seconds: float) -> None:
        self.job, self.started, self.limit_seconds, self.is_late = job, time.monotonic(), limit_seconds, False
        in_memory = not job.part.on_disk and has_ram_disk()
        (TARGET / "tmp").mkdir(parents=True, exist_ok=True)
        self.scratch = Path(tempfile.mkdtemp(prefix="holdfast-", dir=RAM_DISK if in_memory else TARGET / "tmp"))
        # PostgreSQL's user writes here too.
        self.scratch.chmod(0o1777)
        env = os.environ | job.env | {"HOLDFAST_TEST_FOLDER": str(self.scratch)}
        if in_memory:
            env["TMPDIR"] = str(self.scratch)
        job.log.parent.mkdir(parents=True, exist_ok=True)
        command = [sys.executable, "-IS", str(Path(__file__).with_name("supervise.py")), *job.command()]
        with job.log.open("w") as log:
            self.process = subprocess.Popen(command, cwd=job.folder, env=env, stdin=subprocess.DEVNULL, stdout=log, stderr=log, process_group=0)

    def poll(self) -> Result | None:
        pid, status, usage = os.wait4(self.process.pid, os.WNOHANG)
        seconds = time.monotonic() - self.started
        if not pid:
            if seconds > self.limit_seconds and not self.is_late:
                self.is_late = True
                os.kill(self.process.pid, signal.SIGTERM)
            return None
        self.process.returncode = os.waitstatus_to_exitcode(status)
        outcomes = self.job.outcomes(self.process.returncode)
        if self.is_late:
            outcomes.append(Outcome(self.job.title, "failed", f"stopped after {self.limit_seconds:.0f} s"))
        result = Result(self.job.part.name, outcomes, seconds, usage.ru_utime + usage.ru_stime)
        if not result.has("failed") or not any(self.scratch.glob("*")):
            self.clean_up()
        return result

    def clean_up(self) -> None:
        self.process.wait()
        subprocess.run(["rm", "-rf", "--one-file-system", self.scratch], check=False)


def may_start(job: Job, running: list[Job], cost: Callable[[Job], Cost], is_idle: bool) -> bool:
    if any(it.part.alone for it in [job, *running]):
        return not running
    # Shares are averages, so the last job may exceed the cores.
    return len(running) < MIN_JOBS or (is_idle and len(running) < MAX_JOBS and sum(cost(it).cores for it in running) < CORES)


def run(jobs: list[Job], cost: Callable[[Job], Cost], limit_seconds: float, deadline: float = math.inf) -> Iterator[tuple[Job, Result]]:
    """Starts the jobs in order, but none after the deadline, and yields each when it ends."""
    waiting = jobs.copy()
    running: list[Running] = []
    sampled, before = time.monotonic(), cpu_ticks()
    try:
        while waiting or running:
            is_idle = False
            if time.monotonic() - sampled > SAMPLE_SECONDS:
                now = cpu_ticks()
                is_idle = now[1] - before[1] > IDLE_SHARE * (now[0] - before[0])
                sampled, before = time.monotonic(), now
            if waiting and may_start(waiting[0], [it.job for it in running], cost, is_idle):
                running.append(Running(waiting.pop(0), limit_seconds))
            if time.monotonic() > deadline:
                waiting.clear()
            time.sleep(0.05)
            for it in running.copy():
                if result := it.poll():
                    running.remove(it)
                    yield it.job, result
    finally:
        for it in running:
            it.process.terminate()
        for it in running:
            it.clean_up()
