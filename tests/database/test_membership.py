"""The membership service, while m4 replaces m3, and the moves of the leader that it needs."""

import json

import pytest
from fake_cluster import ETCD, PATRONI, Killed, interrupted
from holdfast_database.machine import Machine, Refused, lock, programs
from holdfast_database.membership import Membership
from holdfast_database.move_leader import move_leader

PLANNED = ["m1", "m2", "m4"]


def replacement(cluster, name, **options):
    return cluster(name, "m1 m2 m4", "m3", **options)


def joining(cluster):
    return replacement(cluster, "m4", members="m1 m2 m3")


def serve(servers, rounds=10):
    """Runs the service until it is done, or for 5 s a round. Returns what it still waits for."""
    service = Membership(Machine())
    for _ in range(rounds):
        if not (status := servers.step(service)):
            break
        servers.sleep(5)
    return status


def check_left(servers):
    assert servers.store.voters() == PLANNED and servers.store.keys["leader"] in PLANNED
    assert not servers.local.running and not servers.copies() and not (servers.state / "etcd").exists()
    check_commits_need_one_standby(servers)


def check_commits_need_one_standby(servers):
    config = servers.store.keys["config"]
    assert config.get("synchronous_node_count", 1) == 1 and "holdfast_synchronous_node_count" not in config


def check_kept(servers):
    assert "m3" in servers.store.voters() and servers.copies() == {"postgresql": "original"}


@pytest.mark.parametrize("leader", ["m1", "m3"])
def test_leaves_after_each_interruption(cluster, leader):
    for servers in interrupted(lambda: replacement(cluster, "m3", leader=leader), serve, Killed):
        assert servers.copies() or "m3" not in str(servers.store.keys["sync"])
        servers.react()
        assert serve(servers) == ""
        check_left(servers)


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (lambda it: it.stop("m4"), "do not confirm commits yet: m4"),
        (lambda it: setattr(it.hosts["m4"], "lag", 16 << 20), "do not confirm commits yet: m4"),
        (lambda it: setattr(it.hosts["m2"], "lag", "unknown"), "do not confirm commits yet: m2"),
        (lambda it: it.stop("m1"), "the database has no leader"),
        (lambda it: it.stop("m2", "m4"), "m1 responds on port 2379 with 503"),
        (lambda it: it.store.keys["config"].update(pause=True), "Patroni is paused"),
    ],
)
def test_does_not_leave_a_weakened_database(cluster, change, reason):
    servers = replacement(cluster, "m3")
    change(servers)
    assert reason in serve(servers) and not servers.effects


def test_does_not_leave_while_another_former_server_leads(cluster):
    servers = cluster("m3", "m1 m2 m4", "m3 m5", leader="m5")
    assert serve(servers) == "m5 still leads" and not servers.effects


def test_leader_does_not_leave_without_a_successor(cluster):
    servers = replacement(cluster, "m3", leader="m3")
    for name in PLANNED:
        servers.hosts[name].lag = 1 << 30
    assert "no planned server is ready" in serve(servers) and not servers.effects


def test_leader_does_not_leave_during_a_takeover(cluster):
    servers = replacement(cluster, "m3", leader="m3")
    servers.store.keys["config"]["synchronous_mode_strict"] = False
    assert "a takeover is in effect" in serve(servers) and not servers.effects


def test_keeps_its_data_while_the_leader_counts_on_it_and_returns_for_an_election(cluster):
    servers = replacement(cluster, "m3")
    servers.patroni_reacts = False
    assert serve(servers) == "the leader still counts on this server" and servers.local.running == {ETCD}
    servers.patroni_reacts = True
    servers.stop("m1")
    assert "no leader" in serve(servers) and servers.local.running == {ETCD, PATRONI}
    check_kept(servers)


def test_keeps_its_data_if_a_planned_server_fails_meanwhile(cluster):
    servers = replacement(cluster, "m3")
    servers.on_sleep = lambda: servers.stop("m4")
    assert "do not confirm commits yet: m4" in serve(servers)
    check_kept(servers)


@pytest.mark.parametrize("service", [ETCD, PATRONI])
def test_removes_a_former_server_only_after_30_seconds_of_silence(cluster, service):
    servers = replacement(cluster, "m2")
    # It shows a sign of life every 25 s.
    servers.on_sleep = lambda: setattr(servers.hosts["m3"], "running", set() if servers.now % 25 else {service})
    assert serve(servers, rounds=20) == "the former servers have not left: m3" and not servers.effects
    servers.on_sleep, stopped_at = lambda: None, servers.now
    servers.stop("m3")
    assert serve(servers) == "" and servers.store.voters() == PLANNED
    assert servers.times_of("member/remove m3")[0] > stopped_at + 30


def test_never_removes_a_planned_server(cluster):
    servers = replacement(cluster, "m2")
    servers.stop("m4")
    assert "have not left" in serve(servers) and not servers.effects


def test_two_sites_wait_until_a_takeover_would_be_allowed(cluster):
    sites = cluster("w1", "e1 w1", "x", members="e1 w1")
    sites.store.keys["failsafe"]["x"] = ""
    assert "still lists the former servers: x" in sites.step()
    sites.write("etcd/holdfast.json", json.dumps({"takeovers": 0, "voters": ["e1", "w1", "x"]}))
    assert "still lists the former servers: x" in serve(sites)
    Machine().remember()
    assert sites.step() == ""


def reinstalled(cluster):
    servers = replacement(cluster, "m4")
    servers.stop("m4")
    servers.rmtree(servers.state)
    servers.write("joining")
    return servers


@pytest.mark.parametrize("create", [joining, reinstalled])
def test_joins_as_a_new_member_after_each_interruption(cluster, create):
    for servers in interrupted(lambda: create(cluster), lambda it: it.step(), Killed):
        assert servers.step() == "the former servers have not left: m3"
        assert servers.store.voters() == ["m1", "m2", "m3", "m4"] and len(servers.times_of("member/add")) == 1
        assert servers.local.running == {ETCD, PATRONI} and not (servers.state / "joining").exists()


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (lambda it: setattr(it.hosts["m2"], "trusts_us", False), "m2 does not accept this machine yet"),
        (lambda it: it.stop("m2"), "m2 does not respond on port 2379"),
        (lambda it: setattr(it, "clients", [["192.0.2.9", "holdfast"]]), "gateway has another list of database servers"),
        (lambda it: setattr(it, "clients", [["192.0.2.9", "holdfast-2"]]), "gateway has another list of database servers"),
        (lambda it: setattr(it, "version", 17), "the database runs PostgreSQL 17, and m4 has 15"),
    ],
)
def test_does_not_join_before_all_can_use_it(cluster, change, reason):
    servers = joining(cluster)
    change(servers)
    assert reason in serve(servers) and not servers.effects


def test_joins_with_the_leaders_version_and_ignores_unplanned_clients(cluster):
    servers = joining(cluster)
    servers.version, servers.clients = 17, [["192.0.2.9", "holdfast-1"], ["192.0.2.10", "psql"], [None, ""]]
    servers.write(programs(17) / "postgres")
    servers.step()
    assert PATRONI in servers.local.running and Machine().programs.resolve() == programs(17)


def test_does_not_become_a_standby_at_the_leaders_site(cluster):
    sites = cluster("e2", "e2 w1 x", "e1", members="e1 w1 x")
    assert serve(sites) == "e1 must first pass the lead to another site" and sites.local.running == {ETCD}


def test_leaving_leader_passes_the_lead_to_another_site(cluster):
    sites = cluster("e1", "e2 w1 x", "e1", leader="e1")
    assert serve(sites) == "" and sites.store.keys["leader"] == "w1"


@pytest.mark.parametrize(("name", "leader"), [("x", "x"), ("e1", "w1")])
def test_preferred_site_gets_the_lead_after_each_interruption(cluster, name, leader):
    for sites in interrupted(lambda: cluster(name, "e1 w1 x", leader=leader), serve, Killed):
        sites.react()
        assert serve(sites) == "" and sites.store.keys["leader"] == "e1"
        check_commits_need_one_standby(sites)


@pytest.mark.parametrize("is_upgraded", [False, True])
def test_a_reinstalled_server_does_not_take_the_lead_back(cluster, is_upgraded):
    sites = cluster("e1", "e1 w1 x", leader="w1")
    if is_upgraded:
        sites.write("has-led")
    else:
        assert serve(sites) == "" and sites.store.keys["leader"] == "e1"
        move_leader(Machine(), "west")
    assert serve(sites) == ""
    (sites.state / "has-led").unlink()
    assert serve(sites) == "" and sites.store.keys["leader"] == "w1"
    assert [sites.store.keys["config"][it] for it in ["primary_start_timeout", "primary_stop_timeout"]] == [20, 30]


def test_settings_of_a_move_stay_while_it_runs(cluster):
    sites = cluster("x", "e1 w1 x", leader="x")
    sites.write("moving-leader")
    sites.store.keys["config"].update(synchronous_node_count=99, holdfast_synchronous_node_count=1)
    with lock("move-leader"):
        assert "another holdfast-database command is running" in sites.step()
    sites.store.keys["failover"] = {"member": "e1"}
    assert sites.step() == "Patroni is moving the leader" and not sites.effects


def test_restores_the_settings_after_an_operators_move_was_killed(cluster):
    for sites in interrupted(lambda: cluster("w1", "e1 w1 x"), lambda _: move_leader(Machine(), "west"), Killed):
        assert serve(sites) == "" and not (sites.state / "moving-leader").exists()
        check_commits_need_one_standby(sites)


@pytest.mark.parametrize("program", ["systemctl", "sync"])
def test_reports_a_command_that_hangs(cluster, program):
    servers = joining(cluster)
    servers.hanging_program = program
    assert "did not finish in 120 s" in servers.step()


def test_leader_that_was_moved_on_purpose_stays(cluster):
    sites = cluster("e1", "e1 w1 x")
    assert serve(sites) == ""
    move_leader(Machine(), "west")
    assert serve(sites) == "" and sites.store.keys["leader"] == "w1"


@pytest.mark.parametrize("interruption", [Killed, KeyboardInterrupt])
def test_move_is_finished_after_each_interruption(cluster, interruption):
    for sites in interrupted(lambda: cluster("e1", "e1 w1 x"), lambda _: move_leader(Machine(), "west"), interruption):
        if "failover" in sites.store.keys:
            assert sites.store.keys["sync"]["quorum"] == 0
        sites.react()
        move_leader(Machine(), "west")
        assert sites.store.keys["leader"] == "w1"
        check_commits_need_one_standby(sites)


@pytest.mark.parametrize(
    ("target", "change", "reason"),
    [
        ("witness", lambda it: None, r"east \(e1\), west \(w1\)"),
        ("west", lambda it: it.stop("w1"), "w1 is offline"),
        ("west", lambda it: it.taken_over_by("e1"), "runs at a single site"),
        ("west", lambda it: it.store.keys["config"].update(pause=True), "Patroni is paused"),
    ],
)
def test_move_is_refused(cluster, target, change, reason):
    sites = cluster("e1", "e1 w1 x")
    change(sites)
    with pytest.raises(Refused, match=reason):
        move_leader(Machine(), target)
    assert not sites.effects
