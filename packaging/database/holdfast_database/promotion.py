"""Patroni's `pre_promote` check: refuses to promote a standby that may lack an acknowledged commit.

Patroni 4 drops a stopped standby from the voters of its elections at once, although the remaining ones may lack commits that only
it confirmed. So Patroni's choice counts only if the monitor has seen this standby catch up since the voters last changed.
Otherwise the servers are compared here. Each commit is on the leader and one standby, so the former leader, or all servers but
one, must be known to have no more log than this one. After a refusal, Patroni holds another election.
"""

import logging
import os
import signal
import sys
import time
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

import psycopg2

from .clients import Json, Unavailable
from .machine import Machine
from .server import Server

log = logging.getLogger("holdfast-promotion")

# The version of Patroni's list of voters after which this standby has caught up. It is in the data folder, which it describes.
CAUGHT_UP = "holdfast.caught-up"
# An operator creates it beside the data folder. It expires, so that it can't affect a later failover.
ACCEPT_LOSS, ACCEPT_LOSS_SECONDS = "accept-loss", 300
# For a server that is restarting, as the former leader is in a switchover.
WAIT_SECONDS = 15
SERVERS_IN_KUBERNETES = 3
# A machine that still has the programs of 0.23.0 must be able to lead.
ON_MACHINES = """sh -c 'test ! -e $0 || exec /opt/holdfast-patroni/bin/python -BEs $0' /usr/local/lib/holdfast/database/promotion.py"""

# After a restart, a standby reports too little until it has replayed the log on its disk. One that still follows the former
# leader may confirm further commits.
STATE = """SELECT pg_is_in_recovery(),
    (pg_last_wal_receive_lsn() IS NOT NULL OR EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'RecoveryRetrieveRetryInterval'))
    AND NOT EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming' AND (sender_host, sender_port) <> (%s, %s)),
    COALESCE(pg_read_file('backup_label.old', 0, 4096, true), '')"""


@dataclass(frozen=True)
class Voters:
    """Patroni's record of the last leader and its synchronous standbys."""

    leader: str | None
    version: str


@dataclass(frozen=True)
class Standby:
    # The timeline and the position in the log.
    end: tuple[int, int]
    # Whether `end` will stay, unless the candidate sends it more.
    is_final: bool
    # An empty server copies the candidate during an election. It has forgotten the commits that it had before.
    is_copy: bool


def read_voters(server: Server) -> Voters:
    if server.etcd_hosts:
        etcd = server.working_etcd()
        return Voters((etcd.get("sync", stale=False) or {}).get("leader"), etcd.entry("sync").get("mod_revision", ""))
    api, folder = server.kubernetes()
    # Unlike a GET of the ConfigMap, this does not fail before the first leader has created it.
    found = api.request("GET", f"{folder}?fieldSelector=metadata.name={server.config['scope']}-sync")["items"]
    metadata = found[0]["metadata"] if found else {}
    return Voters(metadata.get("annotations", {}).get("leader"), metadata.get("resourceVersion", ""))


def count_servers(server: Server) -> int:
    """Patroni forgets a server that is stopped. There are as many as etcd has members."""
    return len(server.working_etcd().voters()) if server.etcd_hosts else SERVERS_IN_KUBERNETES


def has_caught_up(server: Server, voters: Voters) -> bool:
    file = server.data / CAUGHT_UP
    return bool(voters.version) and file.exists() and file.read_text() == voters.version


def read_standby(server: Server, address: str) -> Standby | None:
    """None for a server that does not respond, or still runs as a leader."""
    login, own = server.login(address, "superuser"), urlsplit(f"//{server.address}")
    try:
        # Only a replication connection shows a standby's timeline.
        with closing(psycopg2.connect(dbname="postgres", replication="database", **login)) as connection:
            connection.autocommit = True
            cursor = connection.cursor()
            cursor.execute(STATE, (own.hostname, own.port))
            is_standby, is_final, label = cursor.fetchone()
            cursor.execute("IDENTIFY_SYSTEM")
            _, timeline, position, _ = cursor.fetchone()
    except psycopg2.Error as error:
        log.debug(error)
        return None
    high, low = (int(it, 16) for it in position.split("/"))
    is_copy = {"BACKUP METHOD: streamed", "BACKUP FROM: standby", f"START TIMELINE: {timeline}"} <= set(label.splitlines())
    return Standby((int(timeline), high << 32 | low), is_final, is_copy) if is_standby else None


def may_lead(tags: Json) -> bool:
    priority = tags.get("failover_priority")
    return not tags.get("nofailover", isinstance(priority, int) and priority <= 0)


class Behind(Exception):
    """Another standby has more of the log, so waiting does not help."""


def check(server: Server) -> None:
    """Raises Behind or Unavailable unless this server has every acknowledged commit."""
    voters, cluster = read_voters(server), server.patroni.cluster()
    addresses = cluster.addresses()
    # The former leader is usually dead, so it is queried last and only if needed.
    others = {name: it for name, address in addresses.items() if name not in (server.name, voters.leader) and (it := read_standby(server, address))}
    own = read_standby(server, server.address)
    if own and not own.is_copy and voters.leader == server.name:
        return
    # Patroni lets a server with `nofailover` neither confirm commits nor lead, so yielding to it would block every election.
    rivals = [it for name, it in others.items() if may_lead(cluster.members[name].get("tags", {}))]
    if has_caught_up(server, voters) and all(own and it.is_final and it.end <= own.end for it in rivals):
        return
    if ahead := [name for name, it in others.items() if own and it.end > own.end]:
        raise Behind(f"{' and '.join(ahead)} has more of the log")
    compared = [name for name, it in others.items() if own and it.is_final and not it.is_copy]
    if len(compared) + bool(own and not own.is_copy) >= count_servers(server) - 1:
        return
    if own and voters.leader in addresses and (former := read_standby(server, addresses[voters.leader])):
        if former.end > own.end:
            raise Behind(f"{voters.leader} has more of the log")
        if former.is_final and not former.is_copy:
            return
    raise Unavailable(
        "it may lack acknowledged writes, and too few servers can be compared with it. Start the other database servers. "
        f"If their data is lost for good, accept the loss on this one: touch {server.data.parent / ACCEPT_LOSS}"
    )


def refusal(server: Server) -> str | None:
    with suppress(FileNotFoundError):
        if abs(time.time() - (server.data.parent / ACCEPT_LOSS).stat().st_mtime) < ACCEPT_LOSS_SECONDS:
            log.warning("%s is promoted without a check, because an operator has accepted the loss", server.name)
            return None
    deadline = time.monotonic() + WAIT_SECONDS
    while True:
        try:
            check(server)
            return None
        except (Behind, Unavailable) as reason:
            if isinstance(reason, Behind) or time.monotonic() >= deadline:
                return str(reason)
        time.sleep(0.5)


class PromotionWatch:
    """The monitor's part."""

    def __init__(self, server: Server) -> None:
        self.server = server
        # The end of the leader's log at some time after Patroni wrote these voters.
        self.goal: tuple[Voters, str] | None = None

    def note_caught_up(self) -> None:
        server, voters = self.server, read_voters(self.server)
        if voters.leader == server.name or has_caught_up(server, voters):
            return
        name, leader = server.leader()
        if name != voters.leader:
            return
        if not self.goal or self.goal[0] != voters:
            self.goal = voters, server.sql(leader, "SELECT pg_current_wal_flush_lsn()")
        has_flushed = "SELECT 1 FROM pg_stat_replication WHERE application_name = %s AND flush_lsn >= %s AND NOT pg_is_in_recovery()"
        if server.sql(leader, has_flushed, server.name, self.goal[1]):
            (server.data / CAUGHT_UP).write_text(voters.version)

    def enable_check(self) -> None:
        """On machines, an upgrade of the package changes neither Patroni's file nor its process. Containers have it in the file."""
        if "pre_promote" not in self.server.patroni.get("/config").get("postgresql", {}):
            self.server.patroni.configure({"postgresql": {"pre_promote": ON_MACHINES}})


def main(config_file: str | None = None) -> None:
    logging.basicConfig(level=logging.INFO, format="%(name)s: %(message)s")
    # A server that hangs in a query must not keep this one in the election for ever.
    signal.alarm(60)
    # Patroni has removed its own variables from the environment that it passes on.
    variables = Path(f"/proc/{os.getppid()}/environ").read_bytes().split(b"\0") if config_file else []
    os.environb.update(it.partition(b"=")[::2] for it in variables if it.startswith(b"PATRONI_"))
    server = Server(config_file) if config_file else Machine()
    if reason := refusal(server):
        log.error("%s is not promoted: %s", server.name, reason)
        sys.exit(1)


if __name__ == "__main__":
    main(*sys.argv[1:])
