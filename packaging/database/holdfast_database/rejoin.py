"""Brings the other site back after a takeover, and makes commits wait for it again. Each step is safe to repeat."""

import json
from itertools import chain
from typing import Any

from .clients import attempt
from .machine import (
    ETCD_DATA,
    JOINING,
    MEMBERSHIP_STATUS,
    SERVICES,
    STATE,
    Machine,
    Planned,
    Refused,
    run,
    save,
    wait_until,
)
from .server import SINGLE_SITE, remove, single_site

PROGRESS = """SELECT COALESCE(
    (SELECT pg_size_pretty(backup_streamed) || ' of ' || pg_size_pretty(backup_total) || ' copied' FROM pg_stat_progress_basebackup LIMIT 1),
    (SELECT pg_size_pretty(pg_current_wal_lsn() - replay_lsn) || ' behind' FROM pg_stat_replication WHERE application_name = %s LIMIT 1))"""


def rejoin(machine: Machine) -> None:
    if survivor := find_survivor(machine):
        require_planned_standby(machine, survivor)
        address = f"{survivor['host']}:5432"
        if not JOINING.exists() and machine.name not in machine.etcd_of(survivor).voters():
            prepare_join(machine, address)
        run("systemctl", "start", "holdfast-membership")
        wait_until(f"{machine.name} has joined", lambda: not JOINING.exists(), join_status)
        run("systemctl", "start", *SERVICES)
        wait_until(
            f"{machine.name} has caught up",
            lambda: machine.patroni.cluster().members.get(machine.name, {}).get("role") in ("quorum_standby", "leader"),
            lambda: machine.sql(address, PROGRESS, machine.name),
        )
        end_single_site(machine)
        print(f"{machine.name} has rejoined: every commit is {'at two sites' if machine.plan['has_sites'] else 'on two servers'} again.")
    elif JOINING.exists() or any(machine.name in machine.etcd_of(it).voters() for it in machine.others):
        print("No takeover is in effect, so there is nothing to rejoin.")
    else:
        raise Refused(f"the database servers have changed without {machine.name}: copy its current folder here, and run its install.sh")


def join_status() -> str | None:
    return MEMBERSHIP_STATUS.read_text() if MEMBERSHIP_STATUS.exists() else None


def require_planned_standby(machine: Machine, survivor: Planned) -> None:
    """Holdfast would refuse writes that only a standby at the leader's site confirms."""
    standbys = [it for it in machine.servers if it["name"] != survivor["name"]]
    names = [it["name"] for it in standbys if it["site"] != survivor["site"] or not machine.plan["has_sites"]]
    if machine.name not in names:
        raise Refused(f"{machine.name} is not a planned server at another site than {survivor['name']}: run this command on {' or '.join(names)}")


def find_survivor(machine: Machine) -> Planned | None:
    configs = [(it, attempt(machine.etcd_of(it).get, "config")) for it in machine.others]
    # The server that took over may be about to leave.
    leaving = ((it, attempt(machine.etcd_of(it).get, "config")) for it in machine.former)
    survivor = next((it for it, config in chain(configs, leaving) if single_site(config) == it["name"]), None)
    if single_site(attempt(machine.etcd.get, "config") or machine.applied_config()) == machine.name:
        if survivor:
            raise Refused(
                f"both {machine.name} and {survivor['name']} have taken over, and each may have writes that the other lacks. "
                "They can't be merged: keep the sites apart, and copy one site's new objects to the other with an S3 client"
            )
        raise Refused(f"{machine.name} is the server that took over: run this command on the other site's database machine")
    if not survivor and not all(config for _, config in configs):
        silent = ", ".join(it["name"] for it, config in configs if not config)
        raise Refused(f"etcd on {silent} does not respond: start it, or restore the network to it")
    return survivor


def prepare_join(machine: Machine, survivor: str) -> None:
    """membership.py then sets the data aside, and starts from a new copy."""
    if machine.sql(survivor, "SELECT pg_is_in_recovery()"):
        raise Refused("the other site has no leader yet: finish `take-over` there first")
    if machine.data.exists() and not machine.has_space_for_copy_of(survivor):
        raise Refused(f"the disk of {STATE} has no space for a second copy of the database: free some, then repeat this command")
    print(f"Stopping the outdated database on {machine.name}")
    run("systemctl", "stop", "holdfast-membership", *SERVICES)
    run("systemctl", "disable", *SERVICES)
    remove(ETCD_DATA)
    save(JOINING)


def end_single_site(machine: Machine) -> None:
    """The setting is removed last: until then, the status reports a single site and this server can't take over."""

    def on_leader(query: str, *values: object) -> Any:
        return machine.sql(machine.leader()[1], query, *values)

    def is_strict() -> bool:
        machine.patroni.configure({"synchronous_mode_strict": True, "failsafe_mode": True})
        applied = json.loads(on_leader("SELECT pg_read_file('patroni.dynamic.json')"))
        return bool(applied.get("synchronous_mode_strict") and on_leader("SELECT current_setting('synchronous_standby_names')"))

    def has_ended() -> bool:
        machine.patroni.configure({"postgresql": {"parameters": {SINGLE_SITE: None}}})
        return not on_leader("SELECT current_setting(%s, true)", SINGLE_SITE)

    position = wait_until("commits wait for a standby", lambda: is_strict() and on_leader("SELECT pg_current_wal_flush_lsn()"))
    has_replayed = "SELECT 1 FROM pg_stat_replication WHERE sync_state = 'quorum' AND replay_lsn >= %s"
    wait_until("the standby has all earlier commits", lambda: on_leader(has_replayed, position))
    wait_until("the takeover has ended", has_ended)
