"""The program behind `tests/run`. It needs only Python's standard library."""

import os
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TARGET = ROOT / "target"
LOGS = TARGET / "test-logs"


class RunError(Exception):
    """The run can't start or continue. The message says what to do."""


def in_ci() -> bool:
    return os.environ.get("CI", "").lower() in ("true", "1")
