"""The monitor where Patroni keeps its state in the Kubernetes API."""

import http.client
import runpy
import ssl
from pathlib import Path
from types import SimpleNamespace

import pytest
from holdfast_database import server
from holdfast_database.disk import RETRY_SECONDS, DiskWatch
from holdfast_database.monitor import Monitor
from holdfast_database.server import Server


@pytest.fixture
def servers(cluster):
    servers = cluster("m1", "m1 m2 m3")
    del servers.settings["etcd3"]
    servers.settings["restapi"]["auth"] = "patroni:secret"
    return servers


def test_the_report_says_whether_the_api_responds(servers, tmp_path, monkeypatch):
    servers.settings["kubernetes"] = {"namespace": "store"}
    requests, response = [], SimpleNamespace(status=200, read=lambda: b"{}")

    def connect(address, **_):
        return SimpleNamespace(request=lambda _, path, __, headers: requests.append((address, path, headers)),
                               getresponse=lambda: response, port=443, close=lambda: None)

    monkeypatch.setattr(http.client, "HTTPSConnection", connect)
    monkeypatch.setattr(ssl, "create_default_context", lambda cafile: cafile)
    monkeypatch.setattr(server, "ACCOUNT", tmp_path)
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "2001:db8::1")
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", "443")
    (tmp_path / "token").write_text("first")
    monitor = Monitor(Server("patroni.yaml"))

    def report():
        for _ in range(2):
            monitor.observe()
        return monitor.report

    assert report() == "api=ok patroni=ok"
    (tmp_path / "token").write_text("renewed")
    response.status = 500
    assert report() == "api=down patroni=ok"
    assert requests[-1] == ("[2001:db8::1]:443", "/api/v1/namespaces/store/configmaps/holdfast-leader", {"Authorization": "Bearer renewed"})


def test_a_full_leader_asks_patroni_for_an_election_and_pauses_before_the_next(servers):
    servers.disk.free, servers.disk.total = 0, 100 << 30
    watch = DiskWatch(Server("patroni.yaml"))
    for servers.now in [0, RETRY_SECONDS - 1, RETRY_SECONDS]:
        watch.hand_over()
    assert servers.effects == [(it, "switchover {'leader': 'm1'}") for it in [0, RETRY_SECONDS]]


START = Path(__file__).parents[2] / "docker/helm/holdfast/files/start-patroni.py"
STANDBY, LEADER = {"role": "replica", "xlog": {}}, {"role": "primary", "xlog": {}}
EMPTY, STARTING = {"role": "uninitialized"}, {"role": "replica", "state": "starting"}


@pytest.mark.parametrize(("first", "second", "starts_at"), [
    ({0: STANDBY}, {0: STANDBY}, 0),
    ({0: EMPTY}, {30: EMPTY}, 30),
    ({0: STANDBY}, {}, 120),
    ({0: EMPTY}, {0: STARTING}, 120),
    ({0: STANDBY, 10: LEADER}, {}, 10),
    ({180: STANDBY}, {200: STANDBY}, 200),
    ({0: STANDBY, 100: None, 500: STANDBY}, {}, 619),
])
def test_a_former_leader_waits_for_both_other_servers_unless_one_leads_or_has_run_for_long(first, second, starts_at):
    """A server has each state from that second on."""
    now = 0

    def sleep(seconds):
        nonlocal now
        now += seconds
        assert now < 1000

    def patroni(name, *_):
        states = {"db-1": first, "db-2": second}[name]
        return SimpleNamespace(get=lambda _: states.get(max((it for it in states if it <= now), default=None)))

    await_others = runpy.run_path(START)["await_others"]
    await_others.__globals__.update(Patroni=patroni, time=SimpleNamespace(monotonic=lambda: now, sleep=sleep))
    await_others(SimpleNamespace(config={"scope": "db"}, name="db-0", tls=None, timeout_seconds=1))
    assert now == starts_at


@pytest.mark.parametrize(("lock", "sync", "waits"), [("db-0", "db-0", True), (None, "db-0", True), ("db-0", None, True),
                                                     ("db-0", "db-1", False), ("db-1", "db-1", False)])
def test_the_lock_is_released_and_only_one_server_waits(lock, sync, waits):
    items = [{"metadata": {"name": name, "resourceVersion": "7", "annotations": {"leader": leader}}}
             for name, leader in [("db-leader", lock), ("db-sync", sync)]]
    changed = []

    def request(method, path, *_):
        return {"items": items} if method == "GET" else changed.append(path)

    own = SimpleNamespace(config={"scope": "db"}, name="db-0", kubernetes=lambda: (SimpleNamespace(request=request), "maps"))
    assert runpy.run_path(START)["release_lock"](own) == waits
    assert changed == ["maps/db-leader"] * (lock == "db-0")
