"""A database machine of `holdfast cluster init`: its files, its services and the other machines of its plan."""

import fcntl
import json
import os
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TypedDict, TypeVar

from .clients import Etcd, Json, Patroni, Unavailable, attempt
from .server import TAKEOVERS, TIMEOUT_SECONDS, Server

SETTINGS = Path("/etc/holdfast/database")
STATE = Path("/var/lib/holdfast-database")
ETCD_DATA = STATE / "etcd"
# See `Machine.remember`. It is deleted together with the etcd data that it describes.
MEMORY = ETCD_DATA / "holdfast.json"
# While it exists, the membership service joins this machine to the database.
JOINING = STATE / "joining"
# What that service waits for. install.sh and `rejoin` show it.
MEMBERSHIP_STATUS = Path("/run/holdfast-membership")
LOCKS = Path("/run")
POSTGRESQL_VERSIONS = Path("/usr/lib/postgresql")
SERVICES = ("holdfast-patroni", "holdfast-etcd")

T = TypeVar("T")


class Planned(TypedDict):
    """A database server of the plan."""

    name: str
    host: str
    site: str
    shared_site: bool


class Refused(Exception):
    """A step is not possible. A command ends with this message, and the membership service tries again."""


class Machine(Server):
    def __init__(self, timeout_seconds: int = TIMEOUT_SECONDS) -> None:
        super().__init__(str(SETTINGS / "patroni.yaml"), timeout_seconds)
        self.host = self.address.rpartition(":")[0]
        self.etcd = self.etcd_at(f"{self.host}:2379", self.name)

    @property
    def plan(self) -> Json:
        return dict(json.loads((SETTINGS / "membership.json").read_text()))

    @property
    def servers(self) -> list[Planned]:
        return list(self.plan["servers"])

    @property
    def former(self) -> list[Planned]:
        return [it for it in self.plan["former"] if it["name"] != self.name]

    @property
    def others(self) -> list[Planned]:
        return [it for it in self.servers if it["name"] != self.name]

    def etcd_of(self, server: Planned) -> Etcd:
        return self.etcd_at(f"{server['host']}:2379", server["name"])

    def patroni_of(self, server: Planned) -> Patroni:
        return Patroni(server["name"], f"{server['host']}:8008", self.tls, self.timeout_seconds)

    def memory(self) -> Json:
        return json.loads(MEMORY.read_text()) if MEMORY.exists() else {"takeovers": 0, "voters": []}

    def remember(self) -> None:
        """Saves what a takeover can't query in an outage: etcd's members, and how many takeovers another machine has seen."""
        known = self.memory()
        counts = [attempt(self.etcd_of(it).get, TAKEOVERS) or 0 for it in self.others]
        seen = {"takeovers": max([known["takeovers"], *counts]), "voters": sorted(attempt(self.etcd.voters) or known["voters"])}
        if seen != known and (ETCD_DATA / "member").exists():
            save(MEMORY, json.dumps(seen))


@contextmanager
def lock(name: str) -> Iterator[None]:
    with open(os.open(LOCKS / f"holdfast-{name}.lock", os.O_CREAT, 0o600)) as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Refused("another holdfast-database command is running on this machine: wait for it") from None
        yield


def save(file: Path, text: str = "") -> None:
    """Writes a file atomically and durably."""
    new = file.with_suffix(".new")
    new.write_text(text)
    run_briefly("sync", new)
    new.replace(file)
    run_briefly("sync", file.parent)


def programs(version: int) -> Path:
    return POSTGRESQL_VERSIONS / str(version) / "bin"


def run_briefly(*command: str | Path) -> str:
    """For the services, where no operator would notice a command that hangs."""
    return run(*command, timeout_seconds=120)


def run(*command: str | Path, env: dict[str, str] | None = None, timeout_seconds: int | None = None) -> str:
    try:
        result = subprocess.run(command, check=False, capture_output=True, text=True, env=env, timeout=timeout_seconds)
    except subprocess.TimeoutExpired:
        raise Refused(f"`{' '.join(map(str, command))}` did not finish in {timeout_seconds} s") from None
    if result.returncode != 0:
        raise Refused(f"`{' '.join(map(str, command))}` failed: {result.stderr.strip()}")
    return result.stdout


def wait_until(what: str, condition: Callable[[], T], progress: Callable[[], str | None] = lambda: None) -> T:
    """Gives up after five minutes in which `progress` has returned no new text."""
    print(f"Waiting until {what}")
    shown, shown_at = None, time.monotonic()
    while True:
        try:
            if result := condition():
                return result
            cause = ""
        except Unavailable as error:
            cause = f" ({error})"
        waited = time.monotonic() - shown_at
        if waited > 10 and (text := attempt(progress)) not in (None, shown):
            print(f"  {text}")
            shown, shown_at = text, time.monotonic()
        elif waited > 300:
            raise Refused(f"timed out waiting until {what}{cause}. Read `journalctl -u 'holdfast-*'`, then repeat this command")
        time.sleep(1)
