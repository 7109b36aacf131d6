"""Runs a command, and exits with its status once all its descendants have ended.

Servers such as PostgreSQL outlive the test that started them. This process adopts them, so their CPU time counts as its
children's, and none is left running. SIGTERM ends the command early.

usage: supervise.py COMMAND...
"""

import ctypes
import os
import signal
import sys
from contextlib import suppress

PR_SET_PDEATHSIG, PR_SET_CHILD_SUBREAPER = 1, 36
# Time for the descendants to clean up after the command.
GRACE_SECONDS = 20


def kill_children(*_: object) -> None:
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError), open(f"/proc/{pid}/stat", "rb") as stat:
            if int(stat.read().rpartition(b")")[2].split()[1]) == os.getpid():
                os.kill(int(pid), signal.SIGKILL)
    # Their children are next.
    signal.alarm(1)


def supervise(command: list[str]) -> int:
    prctl = ctypes.CDLL(None).prctl
    prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    prctl(PR_SET_PDEATHSIG, signal.SIGTERM, 0, 0, 0)
    defaults = [signal.SIGINT, signal.SIGQUIT, signal.SIGPIPE, signal.SIGXFSZ]
    child = os.posix_spawnp(command[0], command, os.environ, setsigdef=defaults)
    code: int | None = None

    def stop(*_: object) -> None:
        if code is None:
            os.kill(child, signal.SIGTERM)
            signal.alarm(GRACE_SECONDS)

    signal.signal(signal.SIGALRM, kill_children)
    signal.signal(signal.SIGTERM, stop)
    with suppress(ChildProcessError):
        while True:
            pid, status = os.wait()
            if pid == child and code is None:
                code = os.waitstatus_to_exitcode(status)
                signal.alarm(GRACE_SECONDS)
    signal.alarm(0)
    assert code is not None
    return code if code >= 0 else 128 - code


if __name__ == "__main__":
    sys.exit(supervise(sys.argv[1:]))
