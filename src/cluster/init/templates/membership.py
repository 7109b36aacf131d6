#!/usr/bin/python3
"""Gives this machine its planned part in the database: joins it, leaves it, or moves its leader.

install.sh starts this service, so machines can be installed in any order. Each step first reads the state of etcd and
Patroni, and is safe to interrupt. A server joins only when every running machine knows it, and leaves only when all
planned servers confirm commits. The service exits when nothing is left to do, except on a witness.
"""

import http.client
import json
import os
import re
import shutil
import socket
import ssl
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypedDict, TypeVar

SETTINGS = Path("/etc/holdfast/database")
AUTHORITY = "/etc/holdfast/database-authority.pem"
DATA = Path("/var/lib/holdfast-database")
POSTGRESQL = Path("/opt/holdfast-patroni/postgresql")
JOINING, LEAVING, HAS_LED = DATA / "joining", DATA / "leaving", DATA / "has-led"
# The outdated copy of a server that returns after a takeover. It is kept until the new copy is complete.
OLD_DATA = DATA / "postgresql.before-rejoin"
# install.sh and `holdfast-database rejoin` show it.
STATUS = Path("/run/holdfast-membership")
# A former server that is silent for this long is dead, and not just restarting its services.
DEAD_AFTER_SECONDS = 30
# Writes wait while a new leader replays what it lacks.
MAX_LAG_BYTES = 16 << 20
# Settings in patroni.yaml that the databases of earlier releases lack.
NEW_SETTINGS = {"maximum_lag_on_failover": 10**12}

T = TypeVar("T")


class Server(TypedDict):
    name: str
    host: str
    site: str
    shared_site: bool


class Wait(Exception):
    """The reason why the next step is not possible yet."""


def require(condition: object, reason: str | None) -> None:
    if not condition:
        raise Wait(reason)


def run(*command: str | Path, timeout: int | None = 120, **variables: str) -> str:
    result = subprocess.run(command, env=os.environ | variables, capture_output=True, text=True, timeout=timeout, check=False)
    require(result.returncode == 0, f"{Path(command[0]).name} failed: {''.join(result.stderr.strip().splitlines()[-1:])}")
    return result.stdout


def request(server: Server, port: int, path: str, patch: dict[str, int] | None = None, timeout: int = 10) -> str:
    """Sends a request to a server's etcd or Patroni, and returns the body of the response."""
    context = ssl.create_default_context(cafile=AUTHORITY)
    context.load_cert_chain(SETTINGS / "cert.pem", SETTINGS / "key.pem")
    connection = http.client.HTTPSConnection(f"{server['host']}:{port}", timeout=timeout, context=context)
    try:
        connection.request("PATCH" if patch else "GET", path, json.dumps(patch) if patch else None)
        response = connection.getresponse()
        text = response.read().decode()
    except (ssl.SSLError, ConnectionResetError, BrokenPipeError) as error:
        raise Wait(f"{server['name']} does not accept this machine yet: install its current folder") from error
    except (OSError, http.client.HTTPException) as error:
        raise Wait(f"{server['name']} does not respond on port {port}: {error}") from error
    finally:
        connection.close()
    require(response.status == 200, f"{server['name']} responds on port {port} with: {text.strip()}")
    return text


def ask_any(servers: list[Server], ask: Callable[[Server], T]) -> T:
    reasons = []
    for server in servers:
        try:
            return ask(server)
        except Wait as reason:
            reasons.append(str(reason))
    raise Wait("; ".join(reasons))


def is_listening(server: Server) -> bool:
    try:
        socket.create_connection((server["host"].strip("[]"), 2379), timeout=3).close()
    except OSError:
        return False
    return True


def peer_url(server: Server) -> str:
    return f"https://{server['host']}:2380"


def delete(folder: Path) -> None:
    if folder.exists():
        shutil.rmtree(folder)


def save(file: Path, text: str = "") -> None:
    file.write_text(text)
    run("sync", file, file.parent)


def set_data_aside() -> None:
    """After a takeover, both sites may have begun a timeline with the same number, which pg_rewind can't detect."""
    data = DATA / "postgresql"
    if OLD_DATA.exists():
        delete(data)
    elif data.exists():
        data.rename(OLD_DATA)
    run("sync", DATA)


class Etcd:
    """The members of etcd, as seen by one that is in contact with a majority."""

    def __init__(self, server: Server) -> None:
        self.server = server
        request(server, 2379, "/version")
        # A learner refuses this read, and a minority can't serve it.
        self.sync = json.loads(self.run("get", "--print-value-only", "/service/holdfast/sync").strip() or "{}")
        members: list[dict[str, Any]] = json.loads(self.run("member", "list", "-w", "json"))["members"]
        self.members = {it["peerURLs"][0]: it for it in members}

    def run(self, *words: str) -> str:
        files: list[str | Path] = ["--cacert", AUTHORITY, "--cert", SETTINGS / "cert.pem", "--key", SETTINGS / "key.pem"]
        return run("etcdctl", "--endpoints", f"https://{self.server['host']}:2379", *files, *words, ETCDCTL_API="3")

    def member(self, server: Server) -> dict[str, Any]:
        return self.members.get(peer_url(server), {})

    def votes(self, server: Server) -> bool:
        return bool(self.member(server)) and not self.member(server).get("isLearner")

    def remove(self, server: Server) -> None:
        if member := self.member(server):
            self.run("member", "remove", f"{member['ID']:x}")
            del self.members[peer_url(server)]
            print(f"removed {server['name']} from etcd")


class Patroni:
    """The members of Patroni, as seen by one of them."""

    def __init__(self, server: Server) -> None:
        self.server = server
        cluster = json.loads(request(server, 8008, "/cluster"))
        require(not cluster.get("pause"), "Patroni is paused: run `holdfast-patronictl resume`")
        self.members = {it["name"]: it for it in cluster["members"]}
        self.leader = next((it["name"] for it in cluster["members"] if (it["role"], it["state"]) == ("leader", "running")), "")
        require(self.leader, "the database has no leader")

    def is_current(self, server: Server) -> bool:
        member = self.members.get(server["name"], {})
        confirms = member.get("role") in ("quorum_standby", "sync_standby") and member["state"] == "streaming"
        return server["name"] == self.leader or (confirms and member["lag"] != "unknown" and member["lag"] < MAX_LAG_BYTES)

    def move_leader(self, candidates: list[Server]) -> None:
        candidate = next((it["name"] for it in candidates if self.is_current(it)), "")
        require(candidate, f"no planned server is ready to take the lead from {self.leader}")
        settings = json.loads(request(self.server, 8008, "/config"))
        require(settings.get("synchronous_mode_strict"), "a takeover is in effect: run `sudo holdfast-database rejoin` on a standby")
        print(f"moving the leader from {self.leader} to {candidate}")
        try:
            run("/usr/local/sbin/holdfast-database", "move-leader", candidate, timeout=None)
        except Wait:
            # Each attempt interrupts writes.
            time.sleep(30)
            raise


class Machine:
    def __init__(self, plan: dict[str, Any]) -> None:
        self.plan, self.name = plan, plan["name"]
        self.planned, self.former = plan["servers"], plan["former"]
        self.me = next(it for it in self.planned + self.former if it["name"] == self.name)
        self.others = [it for it in self.planned + self.former if it != self.me]
        self.silent_since: dict[str, float] = {}

    def step(self) -> bool:
        """Returns whether the work is done for good."""
        if self.me in self.former:
            self.leave()
            return True
        if JOINING.exists():
            self.join()
        if OLD_DATA.exists():
            require(Patroni(self.me).is_current(self.me), "Patroni is copying the database")
            delete(OLD_DATA)
        if self.me == self.planned[0]:
            self.add_settings()
        is_witness = self.me["site"] == "witness"
        if is_witness and (patroni := Patroni(self.me)).leader == self.name:
            patroni.move_leader(self.possible_leaders(patroni))
        if self.former:
            etcd = Etcd(self.me)
            self.remove_dead(etcd, Patroni(self.me))
            staying = [it["name"] for it in self.former if etcd.member(it)]
            require(not staying, f"the former servers have not left: {', '.join(staying)}")
            if len(self.planned) == 2:
                self.check_forgotten(etcd)
            self.former = []
        self.take_lead()
        return not is_witness

    def check_forgotten(self, etcd: Etcd) -> None:
        """`take-over` refuses while Patroni or the monitor lists a third server, and neither list changes in an outage."""
        memory = DATA / "etcd/holdfast.json"
        known = set(json.loads(etcd.run("get", "--print-value-only", "/service/holdfast/failsafe").strip() or "{}"))
        known.update(json.loads(memory.read_text())["voters"] if memory.exists() else [])
        listed = [it["name"] for it in self.former if it["name"] in known]
        require(not listed, f"Patroni or holdfast-database-monitor still lists the former servers: {', '.join(listed)}")

    def add_settings(self) -> None:
        settings = json.loads(request(self.me, 8008, "/config"))
        if missing := {name: value for name, value in NEW_SETTINGS.items() if name not in settings}:
            request(self.me, 8008, "/config", missing)

    def take_lead(self) -> None:
        """Only once, so that a leader that was moved on purpose stays."""
        if not self.plan["has_sites"] or self.me != self.planned[0]:
            HAS_LED.unlink(missing_ok=True)
        elif not HAS_LED.exists():
            if (patroni := Patroni(self.me)).leader != self.name:
                patroni.move_leader([self.me])
                # Patroni also reports success if another server took the lead.
                raise Wait("the other servers must follow the new leader")
            save(HAS_LED)

    def sites_in_change(self, patroni: Patroni) -> set[str]:
        """Holdfast refuses writes if the leader is at a site where an old and a new server both confirm commits."""
        staying = [it for it in self.former if it["name"] in patroni.members]
        is_checked = self.plan["has_sites"] and not any(it["shared_site"] for it in staying)
        return {it["site"] for it in staying if is_checked}

    def possible_leaders(self, patroni: Patroni) -> list[Server]:
        """In the order of preference."""
        return [it for it in self.planned if it != self.me and it["site"] not in self.sites_in_change(patroni)]

    def remove_dead(self, etcd: Etcd, patroni: Patroni) -> None:
        for server in self.former:
            if not etcd.member(server) or server["name"] in patroni.members or is_listening(server):
                self.silent_since.pop(server["name"], None)
            elif time.monotonic() - self.silent_since.setdefault(server["name"], time.monotonic()) > DEAD_AFTER_SECONDS:
                etcd.remove(server)

    def join(self) -> None:
        etcd = ask_any(self.others, Etcd)
        patroni = ask_any([it for it in self.others if etcd.votes(it)], Patroni)
        self.remove_dead(etcd, patroni)
        self.check_known(etcd, patroni)
        require(not (problem := self.match_postgresql()), problem)
        self.join_etcd(etcd)
        leader = next((it for it in self.former if it["name"] == patroni.leader), None)
        if leader and leader["site"] == self.me["site"] and leader["site"] in self.sites_in_change(patroni):
            raise Wait(f"{patroni.leader} must first pass the lead to another site")
        run("systemctl", "enable", "--now", "holdfast-patroni")
        JOINING.unlink()
        print("joined the database; Patroni now copies its data")

    def match_postgresql(self) -> str | None:
        """Selects the leader's major version, if a leader responds. Returns the problem if that version is missing."""
        try:
            version = json.loads(ask_any(self.others, lambda it: request(it, 8008, "/primary", timeout=2)))["server_version"] // 10000
        except (Wait, KeyError):
            # A leader that is stopping reports no version.
            return None
        folder = Path(f"/usr/lib/postgresql/{version}")
        if not (folder / "bin/postgres").exists():
            return (
                f"the database runs PostgreSQL {version}, and {self.name} has {POSTGRESQL.resolve().name}. Install the package "
                f"postgresql-{version} or the other machines' release of Debian, then run install.sh again"
            )
        if POSTGRESQL.resolve() != folder:
            run("ln", "-sfn", folder, POSTGRESQL)
        return None

    def check_known(self, etcd: Etcd, patroni: Patroni) -> None:
        """Once this server runs, it may lead or confirm commits. So all others must be able to use it."""
        for server in filter(etcd.member, self.others):
            request(server, 2379, "/version")
            if server["name"] not in patroni.members:
                continue
            request(server, 8008, "/cluster")
            for address, application in self.clients_of(server):
                revision = re.fullmatch(r"holdfast-(\d+)", application)
                node = self.plan["nodes"].get(address)
                is_current = (int(revision[1]) if revision else 0) == self.plan["revision"]
                require(is_current or not node, f"{node} has another list of database servers: install the current folders")

    def clients_of(self, server: Server) -> list[list[str]]:
        target = f"host={server['host'].strip('[]')} user=postgres connect_timeout=10 sslmode=verify-ca sslrootcert={AUTHORITY}"
        query = "SELECT DISTINCT host(client_addr), application_name FROM pg_stat_activity WHERE usename = 'holdfast'"
        rows = run(POSTGRESQL / "bin/psql", "-XAtwc", query, target, PGPASSWORD=self.plan["password"])
        return [row.split("|", 1) for row in rows.splitlines()]

    def join_etcd(self, etcd: Etcd) -> None:
        """As a learner first, which does not count for the majority."""
        member = etcd.member(self.me)
        if member and (etcd.votes(self.me) or member.get("clientURLs")) and not (DATA / "etcd/member/wal").exists():
            # A member that lost its data has forgotten its votes.
            etcd.remove(self.me)
        if not etcd.member(self.me):
            run("systemctl", "disable", "--now", "holdfast-patroni", "holdfast-etcd")
            delete(DATA / "etcd")
            # Also after a takeover that has ended: another server may have ended it while this one was off.
            if etcd.run("get", "/holdfast/takeovers").strip():
                set_data_aside()
            etcd.run("member", "add", self.name, "--learner", "--peer-urls", peer_url(self.me))
            etcd = Etcd(etcd.server)
        names = {url: self.name if url == peer_url(self.me) else it.get("name", it["ID"]) for url, it in etcd.members.items()}
        members = ",".join(f"{name}={url}" for url, name in names.items())
        save(DATA / "rejoin.env", f"ETCD_INITIAL_CLUSTER_STATE=existing\nETCD_INITIAL_CLUSTER={members}\n")
        run("systemctl", "enable", "--now", "holdfast-etcd")
        if not etcd.votes(self.me):
            etcd.run("member", "promote", f"{etcd.member(self.me)['ID']:x}")

    def leave(self) -> None:
        if not LEAVING.exists():
            if ask_any(self.others, Etcd).votes(self.me):
                self.check_replaced()
            save(LEAVING)
        run("systemctl", "disable", "--now", "holdfast-patroni")
        etcd = ask_any(self.planned, Etcd)
        # Until then, this server may have the only second copy of a commit.
        needed = f"{etcd.sync.get('leader')},{etcd.sync.get('sync_standby')}".lower().split(",")
        if self.name.lower() in needed:
            self.return_for_election(etcd)
            raise Wait("the leader still counts on this server")
        self.check_planned(ask_any(self.planned, Patroni))
        etcd.remove(self.me)
        run("systemctl", "disable", "--now", "holdfast-etcd", "holdfast-database-monitor")
        delete(DATA / "postgresql")
        delete(OLD_DATA)
        delete(DATA / "etcd")
        HAS_LED.unlink(missing_ok=True)
        run("systemctl", "disable", "holdfast-membership")
        print("left the database, and deleted this machine's copy")

    def return_for_election(self, etcd: Etcd) -> None:
        """If the leader failed just now, the election needs this server."""
        if etcd.votes(self.me) and not etcd.run("get", "/service/holdfast/leader").strip():
            run("systemctl", "enable", "--now", "holdfast-patroni")
            LEAVING.unlink()

    def check_replaced(self) -> None:
        patroni = ask_any([self.me, *self.others], Patroni)
        if patroni.leader == self.name:
            patroni.move_leader(self.possible_leaders(patroni))
            raise Wait("the other servers must follow the new leader")
        self.check_planned(patroni)

    def check_planned(self, patroni: Patroni) -> None:
        late = [it["name"] for it in self.planned if not patroni.is_current(it)]
        require(not late, f"the planned servers do not confirm commits yet: {', '.join(late)}")
        require(any(it["name"] == patroni.leader for it in self.planned), f"{patroni.leader} still leads")


def main() -> None:
    machine, shown = Machine(json.loads((SETTINGS / "membership.json").read_text())), None
    if sys.argv[1:] == ["match-postgresql"]:
        sys.exit(machine.match_postgresql())
    # The status of an earlier plan must not let `install.sh --finish` continue.
    STATUS.write_text("checking the database servers")
    while True:
        try:
            is_done, status = machine.step(), ""
        except Wait as reason:
            is_done, status = False, str(reason)
        if status != shown:
            STATUS.write_text(shown := status)
            print(f"waiting: {status}" if status else "this machine has its planned part in the database")
        if is_done:
            return
        time.sleep(5)


if __name__ == "__main__":
    main()
