"""`holdfast-database rejoin` after a takeover by w1."""

import json

import pytest
from fake_cluster import ETCD, PATRONI, Killed, interrupted
from holdfast_database.machine import Machine, Refused, lock
from holdfast_database.rejoin import rejoin


def after_takeover(cluster, name="e1", planned="w1 e1", **options):
    sites = cluster(name, planned, **options)
    sites.taken_over_by("w1")
    return sites


def refuses(sites, reason):
    with pytest.raises(Refused, match=reason):
        rejoin(Machine())
    assert not sites.effects


def check_rejoined(sites):
    config = sites.store.keys["config"]
    assert sites.local.store is sites.store and sites.store.voters() == ["e1", "w1"]
    assert config["synchronous_mode_strict"] and config["failsafe_mode"] and not sites.store.single_site()
    assert sites.local.running >= {ETCD, PATRONI} and sites.copies()["postgresql"] == "copied"


@pytest.mark.parametrize(
    "options", [{}, {"members": "w1"}, {"planned": "w2 e1", "former": "w1", "members": "e1 w1"}], ids=["returned", "reinstalled", "survivor leaves"]
)
def test_rejoins_from_a_new_copy(cluster, options):
    sites = after_takeover(cluster, **options)
    rejoin(Machine())
    check_rejoined(sites)


def test_rejoins_after_this_machine_died_during_a_move_of_the_leader(cluster):
    sites = after_takeover(cluster)
    sites.write("moving-leader")
    # The command holds this lock while it waits for the membership service.
    with lock("database"):
        rejoin(Machine())
    check_rejoined(sites)


def test_repeat_after_each_interruption(cluster):
    for sites in interrupted(lambda: after_takeover(cluster), lambda _: rejoin(Machine()), Killed):
        assert sites.copies(), "the old data was deleted before the new copy existed"
        assert sites.store.single_site() or sites.store.keys["config"]["synchronous_mode_strict"]
        rejoin(Machine())
        check_rejoined(sites)
        assert sites.step() == "" and sites.copies() == {"postgresql": "copied"}


def test_takeover_and_old_data_stay_until_the_standby_has_all_commits(cluster):
    sites = after_takeover(cluster)
    sites.local.lag, sites.local.has_replayed = 1 << 30, False
    with pytest.raises(Refused, match="timed out waiting until the standby has all earlier commits"):
        rejoin(Machine())
    assert sites.store.single_site() == "w1"
    assert sites.step() == "Patroni is copying the database" and sites.copies()["postgresql.before-rejoin"] == "original"


def test_does_nothing_without_a_takeover(cluster, capsys):
    sites = cluster("e1", "e1 w1")
    rejoin(Machine())
    assert "nothing to rejoin" in capsys.readouterr().out and not sites.effects


def test_refuses_on_the_survivor(cluster):
    refuses(after_takeover(cluster, "w1"), "w1 is the server that took over")


@pytest.mark.parametrize("etcd_runs", [True, False])
def test_refuses_if_both_took_over(cluster, etcd_runs):
    sites = after_takeover(cluster)
    sites.taken_over_by("e1")
    if not etcd_runs:
        sites.write("postgresql/patroni.dynamic.json", json.dumps(sites.store.keys["config"]))
        sites.stop("e1")
    refuses(sites, "both e1 and w1 have taken over")


def test_refuses_if_the_survivor_is_offline(cluster):
    sites = after_takeover(cluster)
    sites.stop("w1")
    refuses(sites, "etcd on w1 does not respond")


def test_refuses_before_the_survivor_leads(cluster):
    sites = after_takeover(cluster)
    del sites.store.keys["leader"]
    refuses(sites, "finish `take-over` there first")


def test_refuses_without_space_for_a_second_copy(cluster):
    sites = after_takeover(cluster)
    sites.size = 700 << 20
    refuses(sites, "no space for a second copy")


def test_refuses_at_the_survivors_site(cluster):
    refuses(after_takeover(cluster, "w2", "e1 w2", former="w1", members="e1 w1"), "run this command on e1")


def test_refuses_on_a_former_server(cluster):
    refuses(after_takeover(cluster, "e1", "e2 w1", former="e1", members="e1 w1"), "run this command on e2")


def test_refuses_on_a_server_that_was_replaced_while_it_was_off(cluster):
    sites = after_takeover(cluster)
    del sites.store.keys["config"]["postgresql"]
    refuses(sites, "have changed without e1")
