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


RUNNING, EMPTY, SILENT = {"role": "replica", "xlog": {}}, {"role": "uninitialized"}, {}


@pytest.mark.parametrize(("others", "starts_after"), [
    ([RUNNING, RUNNING], 0), ([RUNNING, EMPTY], 0), ([EMPTY, EMPTY], 0),
    ([RUNNING, SILENT], 120), ([EMPTY, SILENT], 120), ([RUNNING, {"role": "replica", "state": "starting"}], 120),
    ([SILENT, SILENT], None),
])
def test_a_former_leader_waits_for_both_other_servers_and_later_for_one(others, starts_after):
    program = runpy.run_path(Path(__file__).parents[2] / "docker/helm/holdfast/files/start-patroni.py")
    assert next((it for it in range(1000) if program["can_compare"](others, it)), None) == starts_after
