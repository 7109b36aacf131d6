"""CPU time from the processes' own clocks, which count nanoseconds and include the threads that have ended."""

import contextlib
import os
import pathlib
import time
from collections.abc import Iterator
from dataclasses import dataclass

# The processes of a store, by kind.
Pids = dict[str, set[int]]
# A store is quiet once it uses under this share of a core for one step.
QUIET_SHARE, QUIET_STEP_SECONDS, MOST_QUIET_STEPS = 0.1, 0.01, 50


def cpu_clock(pid: int) -> int:
    """What clock_getcpuclockid(3) returns on Linux. Python lacks that function."""
    return ~pid << 3 | 2


def cpu_ms(pids: Pids) -> dict[str, float]:
    """Includes the processes' children. Only those that have ended count in the kernel's coarse ticks."""
    kinds = {pid: kind for kind, of_kind in pids.items() for pid in of_kind}
    used, seen = dict.fromkeys(pids, 0.0), set()
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        with contextlib.suppress(OSError):
            fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
            if (kind := kinds.get(pid) or kinds.get(int(fields[1]))) and fields[0] != "Z":
                ended = (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")
                used[kind] += (time.clock_gettime(cpu_clock(pid)) + ended) * 1000
                seen.add(pid)
    if gone := kinds.keys() - seen:
        raise SystemExit(f"a process of the store has ended: {', '.join(f'{pid} ({kinds[pid]})' for pid in gone)}")
    return used


@dataclass
class Sample:
    """The milliseconds of one operation, as the mean of a turn."""

    cpu_by_kind: dict[str, float]
    elapsed: float

    @property
    def cpu(self) -> float:
        return sum(self.cpu_by_kind.values())


class Meter:
    """Adds up the measured parts of a turn."""

    def __init__(self, pids: Pids) -> None:
        self.pids, self.elapsed_ms = pids, 0.0
        self.used = dict.fromkeys(pids, 0.0)

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """The CPU time includes what the store does right after its last response, and not what earlier requests left."""
        before, began = self.once_quiet(), time.perf_counter()
        yield
        self.elapsed_ms += (time.perf_counter() - began) * 1000
        for kind, after in self.once_quiet().items():
            self.used[kind] += after - before[kind]

    def once_quiet(self) -> dict[str, float]:
        now = cpu_ms(self.pids)
        for _ in range(MOST_QUIET_STEPS):
            time.sleep(QUIET_STEP_SECONDS)
            before, now = now, cpu_ms(self.pids)
            if sum(now.values()) - sum(before.values()) < QUIET_SHARE * QUIET_STEP_SECONDS * 1000:
                break
        return now

    def sample(self, operations: int) -> Sample:
        return Sample({kind: self.used[kind] / operations for kind in self.pids}, self.elapsed_ms / operations)
