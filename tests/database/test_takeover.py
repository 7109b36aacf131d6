"""`holdfast-database take-over` on w1, after the loss of e1."""

import copy
import json
import shutil
from types import SimpleNamespace

import pytest
from fake_cluster import ETCD, PATRONI, Killed, interrupted
from holdfast_database.machine import Machine, Refused
from holdfast_database.takeover import take_over


def without_east(cluster, **options):
    sites = cluster("w1", "e1 w1", **options)
    sites.stop("e1")
    return sites


@pytest.fixture
def sites(cluster):
    return without_east(cluster)


def refuses(sites, reason, stopped="east"):
    before = copy.deepcopy((sites.local, sites.copies()))
    with pytest.raises(Refused, match=reason):
        take_over(Machine(), stopped)
    assert (sites.local, sites.copies()) == before
    assert not sites.times_of("exchange")


def check_taken_over(sites, lease=25):
    store = sites.local.store
    assert (store.voters(), store.keys["leader"], store.single_site(), store.keys["/holdfast/takeovers"]) == (["w1"], "w1", "w1", 1)
    assert not any(store.keys["config"].get(it) for it in ["synchronous_mode_strict", "failsafe_mode", "pause"])
    assert sites.local.running == {ETCD, PATRONI}
    assert sites.copies() == {"postgresql": "original"} and not (sites.state / "etcd.takeover").exists()
    [exchanged] = sites.times_of("exchange")
    assert exchanged - sites.times_of("systemctl stop")[-1] >= lease


@pytest.mark.parametrize("leader", ["e1", "w1"])
@pytest.mark.parametrize(("config", "lease"), [({}, 25), ({"ttl": 60, "pause": True}, 65), ({"ttl": 1}, 17)])
def test_takes_over_once_after_the_leases(cluster, leader, config, lease):
    sites = without_east(cluster, leader=leader)
    sites.store.keys["config"].update(config)
    for _ in range(2):
        take_over(Machine(), "east")
        check_taken_over(sites, lease)


@pytest.mark.parametrize("interruption", [Killed, KeyboardInterrupt])
def test_repeat_after_each_interruption(cluster, interruption):
    for sites in interrupted(lambda: without_east(cluster), lambda _: take_over(Machine(), "east"), interruption):
        assert not sites.store.single_site(), "the etcd that e1 belongs to was changed"
        take_over(Machine(), "east")
        check_taken_over(sites)


@pytest.mark.parametrize(("planned", "former"), [("e1 w1 x", ""), ("e1 w2", "w1"), ("w1", "e1")])
def test_refuses_other_plans(cluster, planned, former):
    refuses(cluster("w1", planned, former), "only for two sites without a witness")


@pytest.mark.parametrize("settings", [{"use_proxies": False}, {"hosts": ["w1.invalid:2379", "e1.invalid:2379"]}])
def test_refuses_if_patroni_could_use_the_other_etcd(sites, settings):
    sites.settings["etcd3"].update(settings)
    refuses(sites, "could follow the other site's etcd")


@pytest.mark.parametrize("stopped", [None, "", "west", "e1"])
def test_refuses_without_confirmation(sites, stopped):
    refuses(sites, "confirm that with `--stopped east`", stopped)
    assert not sites.effects


def test_asks_for_the_site_at_a_terminal(sites, monkeypatch):
    monkeypatch.setattr("sys.stdin", SimpleNamespace(isatty=lambda: True, readline=["east\n", "yes\n"].pop))
    refuses(sites, "--stopped east", None)
    take_over(Machine(), None)
    check_taken_over(sites)


@pytest.mark.parametrize("change", [lambda it: it.write("joining"), lambda it: shutil.rmtree(it.state / "etcd")], ids=["joining", "no etcd"])
def test_refuses_during_a_join_and_starts_nothing(sites, change):
    sites.stop("w1")
    change(sites)
    refuses(sites, "has not finished joining")


@pytest.mark.parametrize(("program", "port"), [("PostgreSQL", 5432), ("Patroni", 8008), ("etcd", 2379)])
def test_refuses_while_the_other_site_runs(sites, program, port):
    sites.hosts["e1"].stray_ports.add(port)
    refuses(sites, f"{program} on e1 still runs")
    assert not sites.times_of("systemctl stop")


def test_refuses_if_the_other_site_returns_during_the_wait(sites):
    sites.on_sleep = lambda: sites.hosts["e1"].running.add(PATRONI)
    refuses(sites, "on e1 still runs")


@pytest.mark.parametrize("port", [5432, 2379])
def test_refuses_if_a_local_server_does_not_stop(sites, port):
    sites.local.stray_ports.add(port)
    refuses(sites, "something else has started")
    assert not sites.times_of("snapshot restore")


def test_refuses_if_a_local_server_starts_during_the_wait(sites):
    sites.on_sleep = lambda: sites.start(PATRONI)
    refuses(sites, "something else has started")


@pytest.mark.parametrize(
    ("key", "value", "reason"),
    [
        ("config", {"postgresql": {"parameters": {"holdfast.single_site": "e1"}}}, "e1 took over earlier"),
        ("failsafe", {"e1": "", "w1": "", "x": ""}, "may still commit: x"),
        ("sync", {"leader": "e1", "quorum": 0, "sync_standby": None}, "not a synchronous standby"),
        ("sync", {"leader": "e1", "quorum": 1, "sync_standby": "w1,x"}, "not a synchronous standby"),
        ("sync", None, "not a synchronous standby"),
    ],
)
def test_refuses_if_etcd_shows_that_commits_may_be_missing(sites, key, value, reason):
    sites.store.keys[key] = value
    refuses(sites, reason)


def test_refuses_if_the_monitor_saw_the_other_site_take_over(cluster):
    sites = cluster("w1", "e1 w1")
    sites.taken_over_by("e1")
    Machine().remember()
    sites.stop("e1")
    Machine().remember()
    refuses(sites, "e1 took over earlier")


def test_refuses_if_the_monitor_saw_a_third_voter(sites):
    sites.write("etcd/holdfast.json", json.dumps({"takeovers": 0, "voters": ["e1", "w1", "x"]}))
    refuses(sites, "may still commit: x")


@pytest.mark.parametrize(
    "change", [lambda it: it.write("postgresql/backup_label"), lambda it: shutil.rmtree(it.data / "global")], ids=["unreplayed", "partial"]
)
def test_refuses_an_incomplete_copy(sites, change):
    change(sites)
    refuses(sites, "holds no complete copy")


def test_refuses_if_the_copy_of_etcd_does_not_start(sites):
    sites.etcd_starts = False
    refuses(sites, "the copy of etcd did not start")
