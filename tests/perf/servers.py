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
from lab.host import ROOT, cpu_seconds, free_port, listens, self_signed, wait

__all__ = ["KEYS", "ROOT", "Cluster", "Server", "ThreeServers", "cpu_seconds", "free_port", "listens", "self_signed", "wait"]

KEYS = dict(zip(["HOLDFAST_ACCESS_KEY", "HOLDFAST_SECRET_KEY"], lab.ROOT_KEY))


def use_tls(store):
    """The processes that it starts from now on serve HTTPS."""
    certificate, key = self_signed(store.folder)
    store.environment |= {"HOLDFAST_TLS_CERT": certificate, "HOLDFAST_TLS_KEY": key, "SSL_CERT_FILE": certificate}


class Server(lab.BareServe):
    def __init__(self, binary, parent=None, tls=False, config=""):
        super().__init__(config, binary=binary, parent=parent, environment=os.environ | {"HOLDFAST_LOG": "error"})
        if tls:
            use_tls(self)

    def start(self):
        super().start(stderr=None)
        self.wait_until_ready()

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
        roles = {"gateway": "gateway", "nodes": "storage-node", "worker": "worker"}
        return {kind: {it.pid for it in self.of_role(role)} for kind, role in roles.items()} | {"PostgreSQL": self.database.pids}
