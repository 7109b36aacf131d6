"""Lets one of two sites continue alone. The ADR on takeovers says why the other can't write too.

The new etcd is prepared in a spare folder and takes effect in one atomic step. Until then, an interruption has only stopped services.
"""

import os
import socket
import subprocess
import sys
import time
import uuid
from collections.abc import Iterator
from contextlib import contextmanager

from .clients import Etcd, Json, attempt, listens
from .machine import (
    ETCD_DATA,
    JOINING,
    SERVICES,
    SETTINGS,
    STATE,
    Machine,
    Planned,
    Refused,
    run,
    wait_until,
)
from .server import SINGLE_SITE, TAKEOVERS, exchange, remove, single_site

SPARE = STATE / "etcd.takeover"
# TERM in metadata/src/engine/postgres/leader/read_lease.rs.
READ_LEASE_SECONDS = 12
AS_POSTGRES = ("setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups", "--pdeathsig=KILL")
UNDO = "If you changed the servers of two sites during this outage, undo that with `holdfast cluster init` and install.sh first"
RECOVER = "Bring the other site back. If it is destroyed, rebuild the database from the drives: see backup-and-restore.md"


def take_over(machine: Machine, stopped: str | None) -> None:
    other = other_server(machine)
    confirm(machine, other, stopped)
    # This refusal must start no service: etcd without its data would create a second cluster.
    if not (ETCD_DATA / "member/snap/db").exists() or JOINING.exists():
        raise Refused(f"{machine.name} has not finished joining the database. {RECOVER}")
    try:
        if not has_taken_over(machine):
            require_stopped(other)
            replace_etcd(machine, other)
    finally:
        run("systemctl", "start", *SERVICES)
    remove(SPARE)
    commits = "SELECT NOT pg_is_in_recovery() AND current_setting('synchronous_standby_names') = '' AND current_setting(%s, true) = %s"
    wait_until(f"{machine.name} is the leader", lambda: machine.sql(machine.address, commits, SINGLE_SITE, machine.name))
    print(f"{machine.name} has taken over: the database runs at a single site, without a standby.")
    print(f"If buckets write synchronously to {other['site']}, run: sudo holdfast admin region down {other['site']}")
    print(f"When {other['name']} is back, run there: sudo holdfast-database rejoin")


def other_server(machine: Machine) -> Planned:
    if len(machine.servers) != 2 or len(machine.others) != 1:
        raise Refused(
            f"a takeover is only for two sites without a witness. These {len(machine.servers)} database servers fail over by "
            f"themselves while most of them run, and one alone may lack acknowledged writes. Start the others. {UNDO}"
        )
    etcd = machine.config["etcd3"]
    if etcd["hosts"] != [machine.etcd.address] or not etcd.get("use_proxies"):
        raise Refused(
            f"Patroni could follow the other site's etcd after a takeover. Under etcd3 in {SETTINGS}/patroni.yaml, "
            f'set `hosts: ["{machine.etcd.address}"]` and `use_proxies: true`'
        )
    return machine.others[0]


def confirm(machine: Machine, other: Planned, stopped: str | None) -> None:
    name, site = other["name"], other["site"]
    if stopped is None and sys.stdin.isatty():
        print(f"{machine.name} can't tell a stopped site from a broken network. If both sites take over, one's writes will be lost.")
        stopped = input(f"Confirm that {name} in {site} is stopped and has not taken over. Type {site}: ").strip()
    if stopped != site:
        raise Refused(f"make sure that {name} is stopped and has not taken over, then confirm that with `--stopped {site}`")


def has_taken_over(machine: Machine) -> bool:
    run("systemctl", "start", "holdfast-etcd")
    # A member that starts without a majority never responds.
    deadline = time.monotonic() + 10
    while not (voters := attempt(machine.etcd.voters)) and time.monotonic() < deadline:
        time.sleep(1)
    return list(voters or []) == [machine.name] and single_site(machine.etcd.get("config")) == machine.name


def require_stopped(other: Planned) -> None:
    for program, port in [("PostgreSQL", 5432), ("Patroni", 8008), ("etcd", 2379)]:
        if listens(other["host"], port):
            raise Refused(
                f"{program} on {other['name']} still runs. If that site has taken over, use `rejoin`; if both work, use "
                f"`move-leader`. If its database is broken, run `sudo systemctl stop {' '.join(SERVICES)}` there first"
            )


def replace_etcd(machine: Machine, other: Planned) -> None:
    print(f"Stopping the database on {machine.name}")
    run("systemctl", "stop", *SERVICES)
    # From now on, the other site can neither commit nor renew a lease.
    fenced_at = time.monotonic()
    require_fenced(machine)
    with copy_of_etcd(machine) as etcd:
        require_all_commits(machine, other, etcd)
        config = make_single_site(machine, other, etcd)
    lease = max(int(config.get("ttl", 30)), READ_LEASE_SECONDS) + int(config.get("loop_wait", 10))
    print(f"Waiting {lease} s for the leases of {other['name']} to run out")
    time.sleep(max(0, fenced_at + lease - time.monotonic()))
    require_stopped(other)
    require_fenced(machine)
    exchange(SPARE, ETCD_DATA)


def require_fenced(machine: Machine) -> None:
    if any(listens(machine.host, port) for port in [5432, 2379]):
        raise Refused(f"something else has started PostgreSQL or etcd on {machine.name}: stop it, then repeat this command")


def require_all_commits(machine: Machine, other: Planned, etcd: Etcd) -> None:
    name, memory = machine.name, machine.memory()
    if single_site(etcd.get("config")) not in (None, name) or memory["takeovers"] > (etcd.get(TAKEOVERS) or 0):
        raise Refused(f"{other['name']} took over earlier and {name} has not rejoined, so it may lack acknowledged writes. {RECOVER}")
    if unknown := {*(etcd.get("failsafe") or []), *memory["voters"]} - {name, other["name"]}:
        raise Refused(f"the database has further servers, which may still commit: {', '.join(sorted(unknown))}. Start them. {UNDO}")
    if name not in etcd.synchronous():
        raise Refused(f"{name} was not a synchronous standby, so it may lack acknowledged writes. {RECOVER}")
    if not (machine.data / "global/pg_control").exists() or (machine.data / "backup_label").exists():
        raise Refused(f"{machine.data} holds no complete copy of the database. {RECOVER}")


def make_single_site(machine: Machine, other: Planned, etcd: Etcd) -> Json:
    config: Json = etcd.get("config")
    config.pop("pause", None)
    # In failsafe mode, Patroni follows a leader that calls it, as the other site's could.
    config.update(synchronous_mode_strict=False, failsafe_mode=False)
    config.setdefault("postgresql", {}).setdefault("parameters", {})[SINGLE_SITE] = machine.name
    etcd.put("config", config)
    etcd.put("sync", {"leader": machine.name, "quorum": 0, "sync_standby": None})
    # Otherwise Patroni refuses a server that lacks more than 1 MB of log, although none of that was acknowledged.
    etcd.put("failover", {"member": machine.name})
    etcd.put(TAKEOVERS, (etcd.get(TAKEOVERS) or 0) + 1)
    for key in ["leader", "failsafe", f"members/{machine.name}", f"members/{other['name']}"]:
        etcd.delete(key)
    return config


@contextmanager
def copy_of_etcd(machine: Machine) -> Iterator[Etcd]:
    """Runs a copy of this member as a new cluster of one. Its new id keeps the other site's member out."""
    remove(SPARE)
    peer = f"https://{machine.host}:2380"
    identity = [f"--name={machine.name}", f"--initial-cluster={machine.name}={peer}", f"--initial-advertise-peer-urls={peer}"]
    restore = ["etcdctl", "snapshot", "restore", f"{ETCD_DATA}/member/snap/db", "--skip-hash-check", f"--data-dir={SPARE}"]
    run(*AS_POSTGRES, *restore, *identity, f"--initial-cluster-token={uuid.uuid4()}", env=os.environ | {"ETCDCTL_API": "3"})
    # On another port, no monitor takes it for a finished takeover.
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        etcd = machine.etcd_at(f"{machine.host}:{probe.getsockname()[1]}")
    settings = [it for it in (SETTINGS / "etcd.env").read_text().splitlines() if it.startswith("ETCD_")]
    settings += [f"ETCD_DATA_DIR={SPARE}", f"ETCD_LISTEN_CLIENT_URLS=https://{etcd.address}"]
    with subprocess.Popen([*AS_POSTGRES, "systemd-cat", "--identifier=holdfast-takeover", "env", *settings, "etcd"]) as process:
        try:
            wait_until("a copy of etcd has started", lambda: process.poll() is not None or etcd.voters())
            if process.poll() is not None:
                raise Refused("the copy of etcd did not start: read `journalctl -t holdfast-takeover`")
            yield etcd
        finally:
            process.terminate()
