"""Rebuilds a standby that needs a part of the log which the leader has deleted.

Patroni's `reinit` deletes the standby's data first. Here the old data stays in use until a complete, verified copy of the
leader lies beside it. One atomic step exchanges the two folders, so the spare folder is always the one to delete.
"""

import logging
import os
import re
import signal
import subprocess
import time
from pathlib import Path

import psutil
from psycopg2.extensions import make_dsn

from .clients import Unavailable
from .server import Server, exchange, remove

log = logging.getLogger("holdfast-monitor")

STUCK_SECONDS = 30
# A copy loads the leader and the network.
RETRY_SECONDS = 600
# A segment's name is its timeline in 8 digits, then its position in 16.
OLDEST_SEGMENT = "SELECT MIN(substr(name, 9)) FROM pg_ls_waldir() WHERE name ~ '^[0-9A-F]{24}$' AND NOT pg_is_in_recovery()"


class Rebuilder:
    def __init__(self, server: Server) -> None:
        self.server, self.spare = server, server.data.with_name(f"{server.data.name}.rebuild")
        self.segment: str | None = None
        self.due = 0.0
        # For the monitor's report.
        self.state: str | None = None

    def check(self) -> None:
        self.remove_spare()
        segment = self.needed_segment()
        if segment is None or segment != self.segment:
            self.segment, self.due, self.state = segment, time.monotonic() + STUCK_SECONDS, None
        if time.monotonic() < self.due:
            return
        self.due = time.monotonic() + STUCK_SECONDS
        if not (leader := self.leader_without_segment()):
            self.state = None
        elif not self.server.has_space_for_copy_of(leader):
            self.state = "no-space"
        else:
            try:
                self.state = "running"
                self.rebuild(leader)
                self.state = None
            except (OSError, Unavailable, subprocess.CalledProcessError) as error:
                log.error("rebuilding this standby failed, and will be retried in %d s: %s", RETRY_SECONDS, error)
                self.state, self.due = "failed", time.monotonic() + RETRY_SECONDS
            self.remove_spare()

    def needed_segment(self) -> str | None:
        """From the title of the startup process, because a standby that is not yet consistent answers no query."""
        postmaster = postmaster_in(self.server.data)
        for child in postmaster.children() if postmaster else []:
            try:
                if found := re.search(r"startup +(?:recovering|waiting for) [0-9A-F]{8}([0-9A-F]{16})", " ".join(child.cmdline())):
                    return found[1]
            except psutil.NoSuchProcess:
                continue
        return None

    def leader_without_segment(self) -> str | None:
        """The leader's address, if this standby can never catch up with it."""
        name, address = self.server.leader()
        if name == self.server.name or self.server.applied_config().get("pause"):
            return None
        oldest = self.server.sql(address, OLDEST_SEGMENT)
        if not oldest or oldest <= self.segment:
            return None
        # A standby whose replay is delayed may already have received the segment.
        streams = "SELECT 1 FROM pg_stat_replication WHERE application_name = %s AND state = 'streaming'"
        system = self.server.sql(address, "SELECT system_identifier::text FROM pg_control_system()")
        is_same_database = system == self.server.patroni.get("/patroni").get("database_system_identifier")
        return address if is_same_database and not self.server.sql(address, streams, self.server.name) else None

    def rebuild(self, leader: str) -> None:
        log.warning("the leader has deleted log that this standby needs: copying the database from %s", leader)
        login, programs = self.server.login(leader, "replication"), self.server.programs
        environment = os.environ | {"PGPASSWORD": login.pop("password")}
        copy: list[str | Path] = [programs / "pg_basebackup", "--no-password", "--checkpoint=fast", "-D", self.spare, "-d", make_dsn(**login)]
        subprocess.run(copy, env=environment, check=True)
        subprocess.run([programs / "pg_verifybackup", "--quiet", self.spare], check=True)
        (self.spare / "standby.signal").touch()
        if self.leader_without_segment() != leader or self.needed_segment() != self.segment:
            raise Unavailable("the leader or this standby changed during the copy")
        exchange(self.spare, self.server.data)
        log.info("this standby is rebuilt")

    def remove_spare(self) -> None:
        # After the exchange, PostgreSQL still runs in the old folder. When it ends, Patroni starts it in the new one.
        if postmaster := postmaster_in(self.spare):
            postmaster.send_signal(signal.SIGQUIT)
            postmaster.wait(60)
        remove(self.spare)


def postmaster_in(folder: Path) -> psutil.Process | None:
    """After a reboot, the PID file may name another process. PostgreSQL's working directory is its data folder."""
    try:
        pid = int((folder / "postmaster.pid").read_text().partition("\n")[0])
        return psutil.Process(pid) if folder.samefile(f"/proc/{pid}/cwd") else None
    except (OSError, ValueError, psutil.NoSuchProcess):
        return None
