"""Moves the leader on purpose, by Patroni's switchover.

If the leader dies during a switchover, Patroni promotes the candidate without comparing it with the other standbys. So for
the time of the move, each commit waits for all of them.
"""

from .clients import Json, Patroni
from .machine import STATE, Machine, Refused, lock, save, wait_until
from .server import single_site

# In Patroni's configuration during a move: the `synchronous_node_count` to restore, also after an interruption.
SAVED_COUNT = "holdfast_synchronous_node_count"
# Patroni limits the count to the connected standbys, so this includes one that joins during the move.
ALL_STANDBYS = 99
# Exists until the count is restored. If a move is killed, the membership service restores it at its next start.
MOVING = STATE / "moving-leader"


def move_leader(machine: Machine, target: str) -> None:
    servers = [it for it in machine.servers if it["site"] != "witness"]
    # The witness leads for a while if the servers of all regions are replaced at once.
    names = [it["name"] for it in servers if it["site"] == target] or [it["name"] for it in machine.servers if it["name"] == target]
    if not names:
        choices = ", ".join(f"{it['site']} ({it['name']})" for it in servers)
        raise Refused(f"{target!r} has no database server that may lead. Name one of these regions or machines: {choices}")
    config = machine.patroni.get("/config")
    if single_site(config):
        raise Refused("the database runs at a single site: first run `sudo holdfast-database rejoin` at the other one")
    if config.get("pause"):
        raise Refused("Patroni is paused: first run `sudo holdfast-patronictl resume`")
    with lock("move-leader"):
        try:
            if machine.leader()[0] not in names:
                switch_over(machine, names, config)
        finally:
            restore_count(machine.patroni)
    is_confirmed = "SELECT 1 FROM pg_stat_replication WHERE sync_state = 'quorum' AND state = 'streaming'"
    wait_until("a standby confirms commits", lambda: machine.sql(machine.leader()[1], is_confirmed))
    leader = machine.leader()[0]
    if leader not in names:
        raise Refused(f"{leader} has become the leader instead: read `journalctl -u holdfast-patroni`")
    print(f"The leader is {leader}.")


def switch_over(machine: Machine, names: list[str], config: Json) -> None:
    leader, address = machine.leader()
    standbys = machine.sql(address, "SELECT array_agg(application_name) FROM pg_stat_replication WHERE state = 'streaming'") or []
    candidate = next((it for it in names if it in standbys), None)
    if not candidate:
        raise Refused(f"{', '.join(names)} is offline or still catching up: see `sudo holdfast-database status`")
    saved = config.get(SAVED_COUNT, config.get("synchronous_node_count", 1))
    save(MOVING)
    machine.patroni.configure({"synchronous_node_count": ALL_STANDBYS, SAVED_COUNT: saved})
    wait_until(f"{candidate} has every commit", lambda: {leader, candidate} <= machine.etcd.synchronous() and machine.etcd.get("sync")["leader"] == leader)
    print(f"Moving the leader from {leader} to {candidate}")
    # Unlike Patroni's API, the key gives no ambiguous response when a checkpoint takes long.
    machine.etcd.put("failover", {"leader": leader, "member": candidate})
    wait_until("Patroni has finished", lambda: not machine.etcd.get("failover") and machine.leader())


def restore_count(patroni: Patroni) -> None:
    if saved := patroni.get("/config").get(SAVED_COUNT):
        patroni.configure({"synchronous_node_count": saved, SAVED_COUNT: None})
    MOVING.unlink(missing_ok=True)
