"""Runs the module of holdfast_database that has this file's name. `deploy` installs it at the paths that the services start."""

import os
import runpy
import sys
from pathlib import Path

PYTHON = "/opt/holdfast-patroni/bin/python"

# The membership service starts the system's Python, which lacks Patroni's libraries.
if sys.executable != PYTHON:
    os.execv(PYTHON, [PYTHON, "-IBu", *sys.argv])
# With the link resolved, all modules come from one release even during an upgrade.
sys.path.insert(0, os.path.realpath("/usr/local/lib/holdfast/programs"))
runpy.run_module(f"holdfast_database.{Path(__file__).stem}", run_name="__main__")
