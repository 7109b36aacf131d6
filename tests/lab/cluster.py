"""Clusters whose storage nodes, gateways and workers are processes on this machine."""

import json
import shutil

from .host import fetch, free_port, listens, wait
from .postgres import Database
from .store import Store

PROXY = """defaults
  mode http
  timeout connect 10s
  timeout client 5m
  timeout server 5m
  option forwardfor
listen s3
  bind 127.0.0.1:{s3}
  # As docs/edge.md says. Without it, the request after a refused upload is taken for that upload's body.
  option httpclose
  server a 127.0.0.1:{gateways[0][0]}
  server b 127.0.0.1:{gateways[1][0]}
listen console
  bind 127.0.0.1:{console}
  balance roundrobin
  http-request deny unless {{ path_beg /ops/store/ }}
  http-request replace-path /ops/store/(.*) /console/\\1
  server a 127.0.0.1:{gateways[0][1]}
  server b 127.0.0.1:{gateways[1][1]}
"""


class BareCluster(Store):
    """A database, to which a subclass adds processes. `peers` is "secret", or "certs" for TLS between them."""

    def __init__(self, config="", *, database=Database, peers="secret", **options):
        super().__init__(config, **options)
        self.database, self.peers = database(self.folder / "database"), peers
        self.environment |= {"HOLDFAST_METADATA_URL": self.database.url,
                             "HOLDFAST_MASTER_KEYS": "MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE="}

    def start(self):
        self.database.start()
        self.shell(f"holdfast admin certs {'init' if self.peers == 'certs' else 'secret'}")

    def close(self):
        self.database.stop()
        super().close()

    def start_process(self, command, name, config, *options):
        role = command.removeprefix("storage-")
        self.shell(f"holdfast admin certs {role} {name}")
        credentials = f"holdfast-certs/{role}-{name}{'/secret' if self.peers == 'secret' else ''}"
        (self.folder / f"{name}.toml").write_text(f'{config}\n[peers]\n{self.peers} = "{credentials}"\n')
        return self.run(name, self.binary, command, "--config", f"{name}.toml", *options)

    def start_role(self, role, name, port, config=""):
        process = self.start_process(role, name, f"{config}\n{self.config}", "--data", name, "--admin-listen", f"127.0.0.1:{port}")
        self.await_port(name, port)
        return process

    def drives_of(self, name, count):
        return [self.folder / name / f"disk{it + 1}" for it in range(count)]

    def start_node(self, name, zone, region, disks):
        port, drives = free_port(), self.drives_of(name, disks)
        for drive in drives:
            drive.mkdir(parents=True, exist_ok=True)
        self.start_process("storage-node", name, f"""[storage_node]
            node = "{name}"
            zone = "{zone}"
            region = "{region}"
            listen = "127.0.0.1:{port}"
            drives = {json.dumps([str(it) for it in drives])}
            shared_disk = true""")
        wait(name, lambda: listens(port))
        return port

    def add_node(self, name, zone, disks=1):
        port = self.start_node(name, zone, "us-east-1", disks)
        self.admin(f"node add {name} --address 127.0.0.1:{port}")
        return port

    def start_gateway(self, name):
        """Returns its S3 endpoint once it accepts writes."""
        s3, admin = free_port(), free_port()
        self.start_role("gateway", name, admin, f'[gateway]\nlisten = "127.0.0.1:{s3}"')
        self.await_port(name, admin, "/readyz?writes")
        return self.url(s3)


class Cluster(BareCluster):
    """Three zones, two gateways behind HAProxy, and a region `west` that has drives and no worker to fill them."""

    def start(self):
        super().start()
        self.config = f'[metadata]\nfailover = "standbys"\n{self.config}'
        s3, console, gateways = free_port(), free_port(), [(free_port(), free_port()) for _ in "ab"]
        self.gateways = gateways
        self.s3_url, self.console = f"http://127.0.0.1:{s3}", f"http://127.0.0.1:{console}/ops/store/"
        self.admin_url = self.environment["HOLDFAST_ADMIN_ENDPOINT"] = f"http://127.0.0.1:{gateways[0][1]}"
        nodes = {name: self.start_node(name, zone, "us-east-1", 3) for name, zone in zip(["n1", "n2", "n3"], "abc")}
        west = self.start_node("n4", "d", "west", 3)
        self.start_role("worker", "w1", free_port())
        for number, (own, admin) in enumerate(gateways):
            self.start_role("gateway", f"g{number}", admin, f"""[gateway]
                listen = "127.0.0.1:{own}"
                public_url = "{self.s3_url}"
                oidc_secrets = "secrets"
                client_address = "x-forwarded-for"
                trusted_proxies = ["127.0.0.1"]""")
        (self.folder / "haproxy.cfg").write_text(PROXY.format(s3=s3, console=console, gateways=gateways))
        self.run("proxy", shutil.which("haproxy", path="/usr/sbin"), "-f", "haproxy.cfg")
        self.await_port("proxy", console)
        for name, port in nodes.items():
            self.admin(f"node add {name} --address 127.0.0.1:{port} --without-drives")
            for disk in ["disk1", "disk2"]:
                self.admin(f"drive add {self.folder / name / disk} --node {name} --shared-disk")
        self.admin("policy update default --protect node")
        self.admin("region add west")
        port = free_port()
        worker = self.start_role("worker", "w2", port, '[cluster]\nregion = "west"')
        self.shell(f"holdfast admin --endpoint http://127.0.0.1:{port} node add n4 --address 127.0.0.1:{west}")
        worker.terminate()
        worker.wait()
        for _, admin in gateways:
            wait("writes", lambda admin=admin: fetch(f"http://127.0.0.1:{admin}/readyz?writes")[0] == 200)

    def doomed_drive(self):
        return self.folder / "n2/disk1", self.folder / "n2/disk3"
