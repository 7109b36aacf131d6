"""Upgrades the database to a new major version of PostgreSQL: the leader with pg_upgrade, then each standby from a new copy.

The leader converts a copy of its data. One transaction in etcd then records the copy's system identifier. Before it, the old
database is unchanged and can start again. After it, Patroni refuses to run the old data on any machine.
"""

import itertools
import json
import shutil
import subprocess
import sys
from pathlib import Path

from .clients import Json, attempt, encode
from .machine import STATE, Machine, Refused, programs, run, wait_until
from .rejoin import PROGRESS
from .server import exchange, remove, single_site

# The new data until it is exchanged with the old data.
SPARE = STATE / "postgresql.upgrade"
CLIENTS = "SELECT string_agg(DISTINCT host(client_addr), ', ') FROM pg_stat_activity WHERE usename = 'holdfast'"


def upgrade(machine: Machine, version: int) -> None:
    if not (programs(version) / "pg_upgrade").exists():
        raise Refused(f"PostgreSQL {version} is not installed: install the package postgresql-{version} on all database machines")
    current = version_of(machine.data) or version
    if current > version:
        raise Refused(f"this server has PostgreSQL {current}, and can't go back to {version}")
    if current < version:
        if identifier_of(machine.data) == recorded_identifier(machine):
            convert(machine, current, version)
        replace_data(machine, version)
    elif not version_of(machine.data):
        check_leader_has(machine, version)
    select_programs(machine, version)
    run("systemctl", "start", "holdfast-patroni")
    wait_until(
        f"{machine.name} runs PostgreSQL {version}",
        lambda: is_ready(machine),
        lambda: machine.sql(machine.leader()[1], PROGRESS, machine.name),
    )
    if machine.leader()[0] == machine.name:
        # pg_upgrade drops the planner's statistics, and no standby confirms commits yet.
        as_postgres(programs(version) / "vacuumdb", "--all", "--analyze-only", PGOPTIONS="-c synchronous_commit=local")
    print(f"{machine.name} is upgraded." + (f" When all servers are, delete its old data: {SPARE}" if SPARE.exists() else ""))


def convert(machine: Machine, current: int, version: int) -> None:
    check_may_convert(machine)
    remove(SPARE)
    if not machine.has_space_for_copy_of(machine.address):
        raise Refused(f"the disk of {STATE} has no space for a second copy of the database: free some, then repeat this command")
    new = programs(version)
    as_postgres(new / "initdb", "--encoding=UTF8", "--locale=C", "--data-checksums", "--auth=peer", "--no-instructions", SPARE)
    try:
        run("systemctl", "stop", "holdfast-patroni")
        sync = machine.etcd.entry("sync")
        as_postgres(new / "pg_upgrade", "-b", programs(current), "-B", new, "-d", machine.data, "-D", SPARE)
        # After the exchange of the folders, this script of pg_upgrade would delete the new data.
        (STATE / "delete_old_cluster.sh").unlink(missing_ok=True)
        shutil.copyfile(machine.data / "postgresql.auto.conf", SPARE / "postgresql.auto.conf")
        run("sync", SPARE / "postgresql.auto.conf")
        record(machine, sync)
    except BaseException:
        run("systemctl", "start", "holdfast-patroni")
        raise


def check_may_convert(machine: Machine) -> None:
    if (attempt(machine.leader) or [None])[0] != machine.name:
        raise Refused(f"{machine.name} is not the running leader: upgrade the leader first, with its service holdfast-patroni started")
    config = machine.patroni.get("/config")
    if config.get("pause"):
        raise Refused("Patroni is paused: first run `sudo holdfast-patronictl resume`")
    if single_site(config):
        raise Refused("the database runs at a single site: first run `sudo holdfast-database rejoin` at the other one")
    if clients := machine.sql(machine.address, CLIENTS):
        raise Refused(f"Holdfast is connected from {clients}: first run `sudo systemctl stop holdfast-cluster` on all machines")
    if running := [it["name"] for it in machine.others if attempt(machine.patroni_of(it).get, "/patroni")]:
        raise Refused(f"a standby would take the lead: first run `sudo systemctl stop holdfast-patroni` on {', '.join(running)}")


def record(machine: Machine, sync: Json) -> None:
    """Makes the converted copy the cluster's database, unless another server has led since this one stopped."""
    etcd = machine.etcd
    unchanged = [
        {"key": etcd.key("leader"), "target": "CREATE", "create_revision": 0},
        {"key": etcd.key("sync"), "target": "MOD", "mod_revision": sync["mod_revision"]},
    ]
    values = {"initialize": identifier_of(SPARE), "sync": {"leader": machine.name, "quorum": 0, "sync_standby": None}}
    changes = [{"request_put": {"key": etcd.key(key), "value": encode(json.dumps(value))}} for key, value in values.items()]
    changes += [{"request_delete_range": {"key": etcd.key(key)}} for key in ["history", "status", "failsafe"]]
    if etcd.get("sync")["leader"] != machine.name or not etcd.call("kv/txn", compare=unchanged, success=changes).get("succeeded"):
        raise Refused("another server took the lead meanwhile, so the database keeps its version: start the upgrade again")


def replace_data(machine: Machine, version: int) -> None:
    is_converted = version_of(SPARE) == version and identifier_of(SPARE) == recorded_identifier(machine)
    if not is_converted:
        check_leader_has(machine, version)
    run("systemctl", "stop", "holdfast-patroni")
    select_programs(machine, version)
    if is_converted:
        exchange(SPARE, machine.data)
    else:
        remove(SPARE)
        machine.data.rename(SPARE)


def check_leader_has(machine: Machine, version: int) -> None:
    if not any(machine.patroni_of(it).version_if_leader() == version for it in machine.others):
        raise Refused(f"no leader runs PostgreSQL {version}: finish this command on the leader first")


def is_ready(machine: Machine) -> bool:
    member = machine.patroni.cluster().members.get(machine.name, {})
    if (member.get("role"), member.get("state")) == ("leader", "running"):
        # Patroni names the leader before it has promoted it.
        return not machine.sql(machine.address, "SELECT pg_is_in_recovery()")
    return (member.get("role"), member.get("state")) == ("quorum_standby", "streaming")


def select_programs(machine: Machine, version: int) -> None:
    run("apt-mark", "manual", f"postgresql-{version}")
    run("ln", "-sfn", programs(version).parent, machine.programs.parent)
    run("sync", machine.programs.parent.parent)


def recorded_identifier(machine: Machine) -> int:
    return int(machine.etcd.get("initialize", stale=False))


def identifier_of(data: Path) -> int | None:
    """The system identifier is the first field of pg_control. pg_controldata would need the data's version installed."""
    file = data / "global/pg_control"
    return int.from_bytes(file.read_bytes()[:8], sys.byteorder) if file.exists() else None


def version_of(data: Path) -> int | None:
    file = data / "PG_VERSION"
    return int(file.read_text()) if file.exists() else None


def as_postgres(program: Path, *arguments: str | Path, **variables: str) -> None:
    """Shows the output as progress, up to pg_upgrade's advice for an upgrade by hand."""
    options: Json = {"user": "postgres", "group": "postgres", "extra_groups": [], "cwd": STATE, "env": {"LC_ALL": "C"} | variables}
    with subprocess.Popen([program, *arguments], stdout=subprocess.PIPE, text=True, **options) as process:
        assert process.stdout
        sys.stdout.writelines(itertools.takewhile(lambda line: not line.startswith("Upgrade Complete"), process.stdout))
        process.stdout.read()
    if process.returncode != 0:
        raise Refused(f"{program.name} failed: fix the cause that it names above, then repeat this command")
