"""The stores of tests/lab as the benchmarks configure them."""

import json
import os
import pathlib
import subprocess
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))

import lab
from lab import ThreeServers
from lab.host import ROOT, cpu_seconds, fetch, free_port, listens, self_signed, wait

__all__ = ["KEYS", "ROOT", "Cluster", "Machines", "Server", "ThreeServers",
           "cpu_seconds", "fetch", "free_port", "listens", "pids_by_role", "self_signed", "wait"]

KEYS = dict(zip(["HOLDFAST_ACCESS_KEY", "HOLDFAST_SECRET_KEY"], lab.ROOT_KEY))


def use_tls(store):
    """The processes that it starts from now on serve HTTPS."""
    certificate, key = self_signed(store.folder)
    store.environment |= {"HOLDFAST_TLS_CERT": certificate, "HOLDFAST_TLS_KEY": key, "SSL_CERT_FILE": certificate}


def pids_by_role(cluster: lab.BareCluster) -> dict[str, set[int]]:
    """Leaves out the processes that were stopped."""
    roles = {"gateway": "gateway", "nodes": "storage-node", "worker": "worker"}
    running = [it for it in cluster.processes if it.returncode is None]
    return {kind: {it.pid for it in running if it.args[1] == role} for kind, role in roles.items()} | {"PostgreSQL": cluster.database.pids}


class Server(lab.BareServe):
    def __init__(self, binary, parent=None, tls=False, config=""):
        super().__init__(config, binary=binary, parent=parent, environment=os.environ | {"HOLDFAST_LOG": "error"})
        if tls:
            use_tls(self)

    def start(self):
        super().start(stderr=None)
        self.wait_until_ready()

    def pids(self) -> dict[str, set[int]]:
        return {"serve": {self.process.pid}}

    def bench(self, name, line):
        command = [self.binary, "bench", *line.split(), "--endpoint", self.s3_url]
        command += ["--json", "--server-pid", str(self.process.pid)]
        done = subprocess.run(command, env=self.environment, stdout=subprocess.PIPE, check=False)
        if done.returncode != 0:
            raise SystemExit(f"{name}: {done.stdout.decode()}")
        return json.loads(done.stdout)

    def take_away(self, *drives):
        for drive in drives:
            os.rename(f"{self.folder}/data/drives/{drive}", f"{self.folder}/gone-{drive}")
        time.sleep(3)


class Cluster(lab.BareCluster):
    """Nodes with one drive each in three zones, a worker and a gateway. `tls` is for the gateway's clients."""

    def __init__(self, binary, nodes=6, tls=False, peers="certs", **options):
        super().__init__(binary=binary, peers=peers, environment=os.environ | {"HOLDFAST_LOG": "warn"}, **options)
        self.nodes, self.tls = nodes, tls

    def start(self):
        super().start()
        port = free_port()
        self.admin_url = self.url(port)
        self.start_role("worker", "worker", port, "[worker]\nrebalance_least_bytes = 1000000")
        for number in range(1, self.nodes + 1):
            self.add_node(f"n{number}", "abc"[number % 3])
        self.admin("policy update default --protect node")
        if self.tls:
            use_tls(self)
        self.s3_url = self.start_gateway("g1")
        # The start's background work must not be measured.
        os.sync()
        time.sleep(3)

    def of_role(self, role):
        return [it for it in self.processes if it.args[1] == role]

    def pids(self):
        return pids_by_role(self)


class Machines(lab.BareCluster):
    """Three `cluster run` processes in three zones, with two drives each. Clients use one of them."""

    def __init__(self, binary: str, tls: bool, peers: str, parent: pathlib.Path) -> None:
        super().__init__(binary=binary, peers=peers, parent=parent, environment=os.environ | {"HOLDFAST_LOG": "warn"})
        if tls:
            use_tls(self)

    def start(self) -> None:
        super().start()
        for name in "cba":
            admin = self.add_machine(name)
        self.admin("policy update default --protect node")
        self.await_port("a", admin, "/readyz?writes")
        os.sync()
        time.sleep(3)

    def add_machine(self, name: str) -> int:
        """Returns its admin port."""
        s3, admin, node = free_port(), free_port(), free_port()
        drives = [self.folder / f"{name}-disk{it}" for it in range(2)]
        for drive in drives:
            drive.mkdir()
        self.shell(f"holdfast admin certs machine {name}")
        (self.folder / f"{name}.toml").write_text(f"""
            cluster.data = "{name}"
            gateway.listen = "127.0.0.1:{s3}"
            admin.listen = "127.0.0.1:{admin}"
            peers.{self.peers} = "holdfast-certs/machine-{name}{'/secret' if self.peers == 'secret' else ''}"
            [storage_node]
            node = "{name}"
            zone = "{name}"
            listen = "127.0.0.1:{node}"
            drives = {json.dumps([str(it) for it in drives])}
            shared_disk = true""")
        self.run(name, self.binary, "cluster", "run", "--config", f"{name}.toml")
        self.await_port(name, admin, "/healthz?balancer")
        self.s3_url, self.admin_url = self.url(s3), self.url(admin)
        self.admin(f"node add {name} --address 127.0.0.1:{node}")
        return admin

    def pids(self) -> dict[str, set[int]]:
        return {"machines": {it.pid for it in self.processes}, "PostgreSQL": self.database.pids}
