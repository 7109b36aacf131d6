"""Gives this machine its planned part in the database: joins it, leaves it, or moves its leader.

install.sh starts this service, so machines can be installed in any order. Each step first reads the state of etcd and
Patroni, and is safe to interrupt. A server joins only when every running machine knows it, and leaves only when all
planned servers confirm commits. The service exits when nothing is left to do, except on a witness.
"""

import os
import re
import sys
import time
from collections.abc import Callable
from dataclasses import replace
from typing import TypeVar

from .clients import Disconnected, Etcd, Json, Patroni, Unavailable, listens
from .machine import (
    ETCD_DATA,
    JOINING,
    MEMBERSHIP_STATUS,
    STATE,
    Machine,
    Planned,
    Refused,
    lock,
    programs,
    run,
    run_briefly,
    save,
)
from .move_leader import MOVING, restore_count
from .server import TAKEOVERS, remove

LEAVING, HAS_LED = STATE / "leaving", STATE / "has-led"
# The outdated copy of a server that returns after a takeover. It is kept until the new copy is complete.
OLD_DATA = STATE / "postgresql.before-rejoin"
# A former server that is silent for this long is dead, and not just restarting its services.
DEAD_AFTER_SECONDS = 30
# Writes wait while a new leader replays what it lacks.
MAX_LAG_BYTES = 16 << 20
# Settings in patroni.yaml that the databases of earlier releases lack.
NEW_SETTINGS = {"maximum_lag_on_failover": 10**12, "primary_start_timeout": 20, "primary_stop_timeout": 30}
# In Patroni's configuration: the preferred server that has taken the lead. Unlike HAS_LED, it outlives a reinstall.
LED_BY = "holdfast_led_by"
CLIENTS = "SELECT jsonb_agg(DISTINCT jsonb_build_array(host(client_addr), application_name)) FROM pg_stat_activity WHERE usename = 'holdfast'"

T = TypeVar("T")


def require(condition: object, reason: str | None) -> None:
    if not condition:
        raise Refused(reason)


def describe(reason: Exception) -> str:
    if isinstance(reason, Disconnected):
        return f"{reason.name} does not accept this machine yet: install its current folder"
    return str(reason)


def ask_any(servers: list[Planned], ask: Callable[[Planned], T]) -> T:
    reasons = []
    for server in servers:
        try:
            return ask(server)
        except (Refused, Unavailable) as reason:
            reasons.append(describe(reason))
    raise Refused("; ".join(reasons))


def peer_url(server: Planned) -> str:
    return f"https://{server['host']}:2380"


def set_data_aside() -> None:
    """After a takeover, both sites may have begun a timeline with the same number, which pg_rewind can't detect."""
    data = STATE / "postgresql"
    if OLD_DATA.exists():
        remove(data)
    elif data.exists():
        data.rename(OLD_DATA)
    run_briefly("sync", STATE)


class EtcdView:
    """The members of etcd, as seen by one that is in contact with a majority."""

    def __init__(self, client: Etcd) -> None:
        self.client = client
        # A learner refuses this read, and a minority can't serve it.
        self.sync = client.get("sync", stale=False) or {}
        self.members = {it["peerURLs"][0]: it for it in client.members()}

    def member(self, server: Planned) -> Json:
        return self.members.get(peer_url(server), {})

    def votes(self, server: Planned) -> bool:
        return bool(self.member(server)) and not self.member(server).get("isLearner")

    def remove(self, server: Planned) -> None:
        if member := self.member(server):
            self.client.call("cluster/member/remove", ID=member["ID"])
            del self.members[peer_url(server)]
            print(f"removed {server['name']} from etcd")


class PatroniView:
    """The members of Patroni, as seen by one of them."""

    def __init__(self, client: Patroni) -> None:
        cluster = client.cluster()
        require(not cluster.is_paused, "Patroni is paused: run `holdfast-patronictl resume`")
        self.client, self.members, self.leader = client, cluster.members, cluster.leader()[0]

    def is_current(self, server: Planned) -> bool:
        member = self.members.get(server["name"], {})
        confirms = member.get("role") in ("quorum_standby", "sync_standby") and member["state"] == "streaming"
        return server["name"] == self.leader or (confirms and member["lag"] != "unknown" and member["lag"] < MAX_LAG_BYTES)

    def move_leader(self, candidates: list[Planned]) -> None:
        candidate = next((it["name"] for it in candidates if self.is_current(it)), "")
        require(candidate, f"no planned server is ready to take the lead from {self.leader}")
        settings = self.client.get("/config")
        require(settings.get("synchronous_mode_strict"), "a takeover is in effect: run `sudo holdfast-database rejoin` on a standby")
        print(f"moving the leader from {self.leader} to {candidate}")
        try:
            run("/usr/local/sbin/holdfast-database", "move-leader", candidate)
        except Refused:
            # Each attempt interrupts writes.
            time.sleep(30)
            raise


class Membership:
    def __init__(self, machine: Machine) -> None:
        self.machine, self.plan, self.name = machine, machine.plan, machine.name
        self.planned: list[Planned] = self.plan["servers"]
        self.former: list[Planned] = self.plan["former"]
        self.me = next(it for it in self.planned + self.former if it["name"] == self.name)
        self.others = [it for it in self.planned + self.former if it != self.me]
        self.silent_since: dict[str, float] = {}

    def etcd(self, *servers: Planned) -> EtcdView:
        return ask_any(list(servers), lambda it: EtcdView(self.machine.etcd_of(it)))

    def patroni(self, *servers: Planned) -> PatroniView:
        return ask_any(list(servers), lambda it: PatroniView(self.machine.patroni_of(it)))

    def try_step(self) -> tuple[bool, str]:
        """Returns the result of `step`, and what it waits for."""
        try:
            return self.step(), ""
        except (Refused, Unavailable) as reason:
            return False, describe(reason)

    def step(self) -> bool:
        """Returns whether the work is done for good."""
        if MOVING.exists():
            self.clean_up_move()
        if self.me in self.former:
            self.leave()
            return True
        if JOINING.exists():
            self.join()
        if OLD_DATA.exists():
            require(self.patroni(self.me).is_current(self.me), "Patroni is copying the database")
            remove(OLD_DATA)
        if self.me == self.planned[0]:
            self.add_settings()
        is_witness = self.me["site"] == "witness"
        if is_witness and (patroni := self.patroni(self.me)).leader == self.name:
            patroni.move_leader(self.possible_leaders(patroni))
        if self.former:
            etcd = self.etcd(self.me)
            self.remove_dead(etcd, self.patroni(self.me))
            staying = [it["name"] for it in self.former if etcd.member(it)]
            require(not staying, f"the former servers have not left: {', '.join(staying)}")
            if len(self.planned) == 2:
                self.check_forgotten(etcd)
            self.former = []
        self.take_lead()
        return not is_witness

    def clean_up_move(self) -> None:
        """After a move that was killed, each commit would continue to wait for all standbys."""
        with lock("move-leader"):
            require(not self.etcd(self.me, *self.others).client.get("failover", stale=False), "Patroni is moving the leader")
            restore_count(self.patroni(self.me, *self.others).client)

    def check_forgotten(self, etcd: EtcdView) -> None:
        """`take-over` refuses while Patroni or the monitor lists a third server, and neither list changes in an outage."""
        known = {*(etcd.client.get("failsafe", stale=False) or []), *self.machine.memory()["voters"]}
        listed = [it["name"] for it in self.former if it["name"] in known]
        require(not listed, f"Patroni or holdfast-database-monitor still lists the former servers: {', '.join(listed)}")

    def add_settings(self) -> None:
        settings = self.machine.patroni.get("/config")
        if missing := {name: value for name, value in NEW_SETTINGS.items() if name not in settings}:
            self.machine.patroni.configure(missing)

    def take_lead(self) -> None:
        """Only once, so that a leader that was moved on purpose or by a failover stays."""
        if not self.plan["has_sites"] or self.me != self.planned[0]:
            HAS_LED.unlink(missing_ok=True)
            return
        if self.machine.patroni.get("/config").get(LED_BY) != self.name:
            if not HAS_LED.exists() and (patroni := self.patroni(self.me)).leader != self.name:
                patroni.move_leader([self.me])
                # Patroni also reports success if another server took the lead.
                raise Refused("the other servers must follow the new leader")
            self.machine.patroni.configure({LED_BY: self.name})
        if not HAS_LED.exists():
            save(HAS_LED)

    def sites_in_change(self, patroni: PatroniView) -> set[str]:
        """Holdfast refuses writes if the leader is at a site where an old and a new server both confirm commits."""
        staying = [it for it in self.former if it["name"] in patroni.members]
        is_checked = self.plan["has_sites"] and not any(it["shared_site"] for it in staying)
        return {it["site"] for it in staying if is_checked}

    def possible_leaders(self, patroni: PatroniView) -> list[Planned]:
        """In the order of preference."""
        return [it for it in self.planned if it != self.me and it["site"] not in self.sites_in_change(patroni)]

    def remove_dead(self, etcd: EtcdView, patroni: PatroniView) -> None:
        for server in self.former:
            if not etcd.member(server) or server["name"] in patroni.members or listens(server["host"], 2379):
                self.silent_since.pop(server["name"], None)
            elif time.monotonic() - self.silent_since.setdefault(server["name"], time.monotonic()) > DEAD_AFTER_SECONDS:
                etcd.remove(server)

    def join(self) -> None:
        etcd = self.etcd(*self.others)
        patroni = self.patroni(*filter(etcd.votes, self.others))
        self.remove_dead(etcd, patroni)
        self.check_known(etcd, patroni)
        require(not (problem := self.match_postgresql()), problem)
        self.join_etcd(etcd)
        leader = next((it for it in self.former if it["name"] == patroni.leader), None)
        if leader and leader["site"] == self.me["site"] and leader["site"] in self.sites_in_change(patroni):
            raise Refused(f"{patroni.leader} must first pass the lead to another site")
        run_briefly("systemctl", "enable", "--now", "holdfast-patroni")
        JOINING.unlink()
        print("joined the database; Patroni now copies its data")

    def match_postgresql(self) -> str | None:
        """Selects the leader's major version, if a leader responds. Returns the problem if that version is missing."""
        versions = (replace(self.machine.patroni_of(it), timeout_seconds=2).version_if_leader() for it in self.others)
        if not (version := next(filter(None, versions), None)):
            return None
        folder, selected = programs(version).parent, self.machine.programs.parent
        if not (folder / "bin/postgres").exists():
            return (
                f"the database runs PostgreSQL {version}, and {self.name} has {selected.resolve().name}. Install the package "
                f"postgresql-{version} or the other machines' release of Debian, then run install.sh again"
            )
        if selected.resolve() != folder:
            run_briefly("ln", "-sfn", folder, selected)
        return None

    def check_known(self, etcd: EtcdView, patroni: PatroniView) -> None:
        """Once this server runs, it may lead or confirm commits. So all others must be able to use it."""
        for server in filter(etcd.member, self.others):
            self.machine.etcd_of(server).request("GET", "/version")
            if server["name"] not in patroni.members:
                continue
            self.machine.patroni_of(server).cluster()
            for address, application in self.machine.sql(f"{server['host']}:5432", CLIENTS) or []:
                revision = re.fullmatch(r"holdfast-(\d+)", application)
                node = self.plan["nodes"].get(address)
                is_current = (int(revision[1]) if revision else 0) == self.plan["revision"]
                require(is_current or not node, f"{node} has another list of database servers: install the current folders")

    def join_etcd(self, etcd: EtcdView) -> None:
        """As a learner first, which does not count for the majority."""
        member = etcd.member(self.me)
        if member and (etcd.votes(self.me) or member.get("clientURLs")) and not (ETCD_DATA / "member/wal").exists():
            # A member that lost its data has forgotten its votes.
            etcd.remove(self.me)
        if not etcd.member(self.me):
            run_briefly("systemctl", "disable", "--now", "holdfast-patroni", "holdfast-etcd")
            remove(ETCD_DATA)
            # Also after a takeover that has ended: another server may have ended it while this one was off.
            if etcd.client.entry(TAKEOVERS):
                set_data_aside()
            etcd.client.call("cluster/member/add", peerURLs=[peer_url(self.me)], isLearner=True)
            etcd = EtcdView(etcd.client)
        names = {url: self.name if url == peer_url(self.me) else it.get("name", it["ID"]) for url, it in etcd.members.items()}
        members = ",".join(f"{name}={url}" for url, name in names.items())
        save(STATE / "rejoin.env", f"ETCD_INITIAL_CLUSTER_STATE=existing\nETCD_INITIAL_CLUSTER={members}\n")
        run_briefly("systemctl", "enable", "--now", "holdfast-etcd")
        if not etcd.votes(self.me):
            etcd.client.call("cluster/member/promote", ID=etcd.member(self.me)["ID"])

    def leave(self) -> None:
        if not LEAVING.exists():
            if self.etcd(*self.others).votes(self.me):
                self.check_replaced()
            save(LEAVING)
        run_briefly("systemctl", "disable", "--now", "holdfast-patroni")
        etcd = self.etcd(*self.planned)
        # Until then, this server may have the only second copy of a commit.
        needed = f"{etcd.sync.get('leader')},{etcd.sync.get('sync_standby')}".lower().split(",")
        if self.name.lower() in needed:
            self.return_for_election(etcd)
            raise Refused("the leader still counts on this server")
        self.check_planned(self.patroni(*self.planned))
        etcd.remove(self.me)
        run_briefly("systemctl", "disable", "--now", "holdfast-etcd", "holdfast-database-monitor")
        remove(STATE / "postgresql")
        remove(OLD_DATA)
        remove(ETCD_DATA)
        HAS_LED.unlink(missing_ok=True)
        run_briefly("systemctl", "disable", "holdfast-membership")
        print("left the database, and deleted this machine's copy")

    def return_for_election(self, etcd: EtcdView) -> None:
        """If the leader failed just now, the election needs this server."""
        if etcd.votes(self.me) and not etcd.client.entry("leader"):
            run_briefly("systemctl", "enable", "--now", "holdfast-patroni")
            LEAVING.unlink()

    def check_replaced(self) -> None:
        patroni = self.patroni(self.me, *self.others)
        if patroni.leader == self.name:
            patroni.move_leader(self.possible_leaders(patroni))
            raise Refused("the other servers must follow the new leader")
        self.check_planned(patroni)

    def check_planned(self, patroni: PatroniView) -> None:
        late = [it["name"] for it in self.planned if not patroni.is_current(it)]
        require(not late, f"the planned servers do not confirm commits yet: {', '.join(late)}")
        require(any(it["name"] == patroni.leader for it in self.planned), f"{patroni.leader} still leads")


def main() -> None:
    # Importing Patroni makes new files private, and the status is for all users.
    os.umask(0o022)
    membership, shown = Membership(Machine(timeout_seconds=10)), None
    if sys.argv[1:] == ["match-postgresql"]:
        sys.exit(membership.match_postgresql())
    # The status of an earlier plan must not let `install.sh --finish` continue.
    MEMBERSHIP_STATUS.write_text("checking the database servers")
    while True:
        is_done, status = membership.try_step()
        if status != shown:
            MEMBERSHIP_STATUS.write_text(shown := status)
            print(f"waiting: {status}" if status else "this machine has its planned part in the database")
        if is_done:
            return
        time.sleep(5)


if __name__ == "__main__":
    main()
