"""The check before a promotion. `stories::cluster::patroni` runs it under real Patroni."""

import os
import shlex
import subprocess
import time

import pytest
from fake_cluster import host_of
from holdfast_database import promotion
from holdfast_database.machine import Machine
from holdfast_database.promotion import (
    ON_MACHINES,
    PromotionWatch,
    Standby,
    Voters,
    refusal,
)


def standby(position, timeline=1, is_final=True, is_copy=False):
    return Standby((timeline, position), is_final, is_copy)


@pytest.fixture
def elect(cluster, monkeypatch):
    """m3 has won the election after m1's lead. Servers that are not named do not respond."""

    def run(servers="m1 m2 m3", caught_up="earlier", former="m1", m2_tags=None, **standbys):
        fake = cluster("m3", servers)
        if m2_tags:
            fake.hosts["m2"].tags = m2_tags
        fake.write("postgresql/holdfast.caught-up", caught_up)
        found = {f"{host_of(name)}:5432": it for name, it in ({"m3": standby(5)} | standbys).items()}
        monkeypatch.setattr(promotion, "read_standby", lambda _, address: found.get(address))
        monkeypatch.setattr(promotion, "read_voters", lambda _: Voters(former, "current"))
        monkeypatch.setattr(promotion, "WAIT_SECONDS", 0)
        return refusal(Machine())

    return run


@pytest.mark.parametrize(
    "state",
    [
        {"m2": standby(5)},
        {"m2": standby(4), "m1": standby(9)},
        {"m2": standby(9), "m3": standby(5, timeline=2)},
        {"m1": standby(5)},
        {"servers": "m1 m2 m3 m4 m5", "m1": standby(5)},
        {"servers": "m1 m3"},
        {"former": "m3"},
        {"caught_up": "current"},
        {"caught_up": "current", "servers": "m1 m2 m3 m4 m5", "m2": standby(5), "m4": standby(5)},
        {"caught_up": "current", "m2": standby(6), "m2_tags": {"nofailover": True}},
        {"caught_up": "current", "m2": standby(6), "m2_tags": {"failover_priority": 0}},
    ],
)
def test_a_standby_with_all_commits_is_promoted(elect, state):
    assert elect(**state) is None


@pytest.mark.parametrize(
    ("state", "reason"),
    [
        ({}, "too few servers"),
        ({"m2": standby(6)}, "m2 has more"),
        ({"m1": standby(6)}, "m1 has more"),
        ({"m2": standby(4, timeline=2)}, "m2 has more"),
        ({"m2": standby(4, is_final=False)}, "too few servers"),
        ({"m1": standby(5, is_copy=True)}, "too few servers"),
        ({"former": "m3", "m3": standby(5, is_copy=True), "m2": standby(5)}, "too few servers"),
        ({"servers": "m1 m2 m3 m4 m5", "m2": standby(5), "m4": standby(5)}, "too few servers"),
        ({"caught_up": "current", "m2": standby(6)}, "m2 has more"),
        ({"caught_up": "current", "m2": standby(6), "m2_tags": {"failover_priority": 1}}, "m2 has more"),
        ({"m2": standby(6), "m2_tags": {"nofailover": True}}, "m2 has more"),
        ({"caught_up": "current", "m2": standby(4, is_final=False)}, "too few servers"),
    ],
)
def test_a_standby_that_may_lack_commits_is_refused(elect, state, reason):
    assert reason in elect(**state)


def test_an_operator_accepts_the_loss_for_five_minutes(elect):
    file = elect().partition("touch ")[2]
    subprocess.run(["touch", file], check=True)
    assert refusal(Machine()) is None
    os.utime(file, (0, time.time() - 301))
    assert refusal(Machine())


def test_the_monitor_enables_the_check_on_an_upgraded_machine(cluster):
    servers = cluster("m2", "m1 m2 m3")
    for _ in range(2):
        PromotionWatch(Machine()).enable_check()
    assert servers.store.keys["config"]["postgresql"] == {"pre_promote": ON_MACHINES} and len(servers.effects) == 1


def test_only_a_machine_without_the_program_skips_the_check(tmp_path):
    command = [*shlex.split(ON_MACHINES.replace("/opt/holdfast-patroni/bin/python -BEs", "sh"))[:-1], tmp_path / "check"]
    assert subprocess.call(command) == 0
    (tmp_path / "check").write_text("exit 7")
    assert subprocess.call(command) == 7
