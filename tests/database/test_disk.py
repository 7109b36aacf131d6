"""Low space is reported to every server, and a leader with a full disk hands over if that helps."""

from collections.abc import Callable

import pytest
from fake_cluster import ETCD, FakeCluster, host_of
from holdfast_database.disk import RETRY_SECONDS, DiskWatch
from holdfast_database.machine import Machine


@pytest.fixture
def servers(cluster: Callable[..., FakeCluster]) -> FakeCluster:
    """The disk of the leader m1 is full, which has stopped its etcd."""
    servers = cluster("m1", "m1 m2 m3")
    servers.settings["etcd3"]["hosts"] = [f"{host_of(it)}:2379" for it in servers.hosts]
    servers.disk.free, servers.disk.total = 0, 100 << 30
    servers.local.running.remove(ETCD)
    return servers


def test_low_space_is_reported_until_it_is_freed_even_if_the_server_stops(servers: FakeCluster) -> None:
    watch = DiskWatch(Machine())
    for free_mib, expected in [(10240, []), (10239, ["holdfast-disk=10239/102400/m1"]), (0, ["holdfast-disk=0/102400/m1"]), (20000, [])]:
        servers.disk.free = free_mib << 20
        watch.publish()
        assert [list(servers.hosts[it].reports.values()) for it in ["m2", "m3"]] == [expected] * 2
        servers.stop("m1")


def test_full_leader_requests_an_election_and_pauses_before_the_next(servers: FakeCluster) -> None:
    watch = DiskWatch(Machine())
    watch.publish()
    for servers.now in [0, RETRY_SECONDS - 1, RETRY_SECONDS]:
        servers.store.keys.pop("failover", None)
        watch.hand_over()
    assert servers.store.keys["failover"] == {"leader": "m1"}
    assert servers.effects == [(0, "/v3/kv/put failover"), (RETRY_SECONDS, "/v3/kv/put failover")]


@pytest.mark.parametrize(
    "change",
    [
        lambda it: setattr(it.disk, "free", 256 << 20),
        lambda it: it.store.keys.update(leader="m2"),
        lambda it: it.store.keys.update(failover={"leader": "m1", "member": "m2"}),
        lambda it: it.store.keys["config"].update(pause=True),
        lambda it: it.hosts["m3"].running.intersection_update({ETCD}),
        lambda it: it.hosts["m3"].reports.update(own="holdfast-disk=1023/102400/m3"),
    ],
    ids=["has-space", "is-standby", "is-moving", "paused", "one-standby", "standby-lacks-space"],
)
def test_the_lead_stays(servers: FakeCluster, change: Callable[[FakeCluster], None]) -> None:
    change(servers)
    DiskWatch(Machine()).hand_over()
    assert not servers.effects
