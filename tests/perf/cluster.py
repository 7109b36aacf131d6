#!/usr/bin/env python3
"""What a cluster costs beside `holdfast serve`.

In one run, on one machine: a `holdfast serve` of six drives, and a cluster of storage nodes in three zones with
a drive each, a gateway and a worker, certificates between them, and PostgreSQL with a synchronous standby. The
same `holdfast bench` loads one after the other. Printed is the CPU time of each kind of process, per operation or
per GB of objects. Then a node joins, and what is moved to it is compared with its share.

Needs Python's standard library, PostgreSQL, openssl and curl; root, or a user that may run PostgreSQL.

    cargo build --profile dist && tests/perf/cluster.py [--binary PATH] [--nodes N] [--quick]
"""

import argparse
import json
import os
import pathlib
import shutil
import signal
import ssl
import subprocess
import tempfile
import time
import urllib.request

from figures import KEYS, ROOT, Server, free_port, self_signed

TICKS = os.sysconf("SC_CLK_TCK")
NODE = """[storage_node]
node = "{name}"
zone = "{zone}"
listen = "127.0.0.1:{port}"
drives = ["{drive}"]
shared_disk = true
"""
DATABASE = """listen_addresses = ''
synchronous_standby_names = '*'
max_connections = 200
shared_buffers = 512MB
wal_compression = on
max_wal_size = 4GB
checkpoint_timeout = 15min
"""


def wait(what, is_so, seconds=120):
    deadline = time.monotonic() + seconds
    while not is_so():
        if time.monotonic() > deadline:
            raise SystemExit(f"not after {seconds} s: {what}")
        time.sleep(0.2)


def cpu_seconds(pids):
    """Of processes and of all that they have started, ended or not."""
    total = 0
    for stat in pathlib.Path("/proc").glob("[0-9]*/stat"):
        try:
            fields = stat.read_text().rpartition(")")[2].split()
        except OSError:
            continue
        if int(stat.parent.name) in pids or int(fields[1]) in pids:
            total += sum(int(ticks) for ticks in fields[11:15])
    return total / TICKS


class Database:
    """PostgreSQL with a synchronous standby."""

    def __init__(self, folder, ports=(5430, 5431)):
        self.folder = folder
        self.ports = {str(which): port for which, port in enumerate(ports)}
        self.bin = max(pathlib.Path("/usr/lib/postgresql").glob("*/bin"))
        self.user = ["runuser", "-u", "postgres", "--"] if os.getuid() == 0 else []
        folder.mkdir()
        if self.user:
            shutil.chown(folder, "postgres")
        self.run("initdb", "-U", "holdfast", "-A", "trust", "-E", "UTF8", "--locale=C", "-D", folder / "0")
        (folder / "0/postgresql.auto.conf").write_text(DATABASE)
        self.start("0")
        self.add_standby("1")
        self.run("createdb", *self.leader(), "holdfast")
        self.url = f"postgres://holdfast@localhost:5430/holdfast?host={folder}"
        self.pids = {int((folder / one / "postmaster.pid").read_text().split()[0]) for one in "01"}

    def leader(self):
        return ["-h", self.folder, "-p", str(self.ports["0"]), "-U", "holdfast"]

    def add_standby(self, which):
        self.run("pg_basebackup", *self.leader(), "-R", "-c", "fast", "-D", self.folder / which)
        self.start(which)

    def run(self, program, *arguments):
        command = [*self.user, self.bin / program, *arguments]
        subprocess.run(command, check=True, cwd="/", stdout=subprocess.DEVNULL)

    def start(self, which):
        options = f"-k {self.folder} -p {self.ports[which]}"
        self.run("pg_ctl", "-D", self.folder / which, "-l", self.folder / f"log{which}", "-o", options, "-w", "start")

    def stop(self):
        for one in "10":
            self.run("pg_ctl", "-D", self.folder / one, "-m", "immediate", "stop")


class Cluster:
    """Its processes by kind, and where its gateway and its worker are.

    `peers` is "certs", or "secret" for no TLS between the processes. `s3_tls` is the gateway's certificate and key.
    """

    def __init__(self, binary, folder, nodes, database=Database, *, peers="certs", s3_tls=None):
        self.binary, self.folder, self.peers, self.s3_tls = binary, folder, peers, s3_tls
        self.database = database(folder / "database")
        self.environment = {**os.environ, **KEYS, "HOLDFAST_LOG": "warn", "HOLDFAST_METADATA_URL": self.database.url,
                            "HOLDFAST_MASTER_KEYS": "MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE="}
        self.processes = {"gateway": [], "nodes": [], "worker": []}
        self.admin("certs", "init" if peers == "certs" else "secret")
        self.nodes = 0
        for _ in range(nodes):
            self.start_node()
        self.worker_port = self.start_role("worker")
        self.host = self.start_gateway()
        self.environment["HOLDFAST_ADMIN_ENDPOINT"] = f"http://127.0.0.1:{self.worker_port}"
        for number in range(nodes):
            self.join(number + 1)
        self.admin("policy", "update", "default", "--protect", "node")
        time.sleep(3)

    def admin(self, *words):
        command = [self.binary, "admin", *words]
        done = subprocess.run(command, env=self.environment, cwd=self.folder, stdout=subprocess.PIPE, check=True)
        return done.stdout.decode()

    def start(self, kind, name, role, config, *options):
        self.admin("certs", "node" if kind == "nodes" else kind, name)
        certificates = self.folder / "holdfast-certs" / f"{'node' if kind == 'nodes' else kind}-{name}"
        file = self.folder / f"{name}.toml"
        proof = certificates if self.peers == "certs" else certificates / "secret"
        file.write_text(f'{config}[peers]\n{self.peers} = "{proof}"\n')
        with (self.folder / f"{name}.log").open("w") as log:
            process = subprocess.Popen([self.binary, role, "--config", file, *options], env=self.environment,
                                       stdout=log, stderr=log)
        self.processes[kind].append(process)

    def start_node(self):
        self.nodes += 1
        name, drive, port = f"n{self.nodes}", self.folder / f"drive{self.nodes}", free_port()
        drive.mkdir()
        config = NODE.format(name=name, zone="abc"[self.nodes % 3], port=port, drive=drive)
        self.start("nodes", name, "storage-node", config)
        (self.folder / f"{name}.port").write_text(str(port))

    def join(self, number):
        port = (self.folder / f"n{number}.port").read_text()
        self.admin("node", "add", f"n{number}", "--address", f"127.0.0.1:{port}")

    def start_gateway(self):
        host = f"127.0.0.1:{free_port()}"
        self.start_role("gateway", "--listen", host)
        return host

    def start_role(self, role, *options):
        port = free_port()
        name = f"{role}{len(self.processes[role]) + 1}"
        options = ["--data", self.folder / name, "--admin-listen", f"127.0.0.1:{port}", *options]
        config = "[worker]\nrebalance_least_bytes = 1000000\n" if role == "worker" else ""
        scheme, trust = "http", None
        if role == "gateway" and self.s3_tls:
            certificate, key = self.s3_tls
            config += f'[tls]\ncert = "{certificate}"\nkey = "{key}"\n'
            scheme, trust = "https", ssl.create_default_context(cafile=certificate)
        self.start(role, name, role, config, *options)

        def answers():
            try:
                with urllib.request.urlopen(f"{scheme}://127.0.0.1:{port}/healthz", context=trust) as answer:
                    return answer.status == 200
            except OSError:
                return False

        wait(f"the {role} answers", answers)
        return port

    def pids(self):
        kinds = {kind: {it.pid for it in processes} for kind, processes in self.processes.items()}
        return {**kinds, "PostgreSQL": self.database.pids}

    def stop(self):
        for process in [it for kind in self.processes.values() for it in kind]:
            process.send_signal(signal.SIGKILL)
            process.wait()
        self.database.stop()


def measure(binary, host, line, pids, repeat):
    """CPU seconds of each kind of process for one operation, and for a GB; of several runs the cheapest."""
    runs = []
    for turn in range(repeat):
        prefix = f"-{turn}" if line.startswith("put") else "-0"
        before = {kind: cpu_seconds(of) for kind, of in pids.items()}
        command = [binary, "bench", *(line + prefix).split(), "--endpoint", f"http://{host}", "--json"]
        done = json.loads(subprocess.run(command, env={**os.environ, **KEYS}, stdout=subprocess.PIPE, check=True).stdout)
        # The unit: a GB where objects are large, else an operation in milliseconds.
        is_large = done["bytes"] > 100e6 * done["operations"] / 50
        unit = done["bytes"] / 1e9 if is_large else done["operations"] / 1000
        runs.append({kind: (cpu_seconds(of) - before[kind]) / unit for kind, of in pids.items()})
    return min(runs, key=lambda run: sum(run.values())), is_large


def plain_tls(folder):
    """CPU seconds of both sides for a GB from openssl to curl."""
    (folder / "gigabyte").write_bytes(bytes(1_000_000_000))
    certificate, key = self_signed(folder)
    port = free_port()
    server = subprocess.Popen(["openssl", "s_server", "-WWW", "-quiet", "-accept", str(port), "-key", key,
                               "-cert", certificate], cwd=folder, stdout=subprocess.DEVNULL)
    time.sleep(1)
    before = cpu_seconds({os.getpid()})
    url = f"https://localhost:{port}/gigabyte"
    subprocess.run(["curl", "-sSk", "-o", "/dev/null", url], check=True)
    spent = cpu_seconds({os.getpid()}) - before
    server.kill()
    server.wait()
    (folder / "gigabyte").unlink()
    return spent


def compare(options, folder, cluster):
    serve = Server(options.binary, folder)
    scale = 10 if options.quick else 1
    small, large = 10_000 // scale, max(32 // scale, 8)
    tls = min(plain_tls(folder) for _ in range(options.repeat))
    print(f"1 GB over plain TLS, both sides: {tls:.2f} CPU-s\n")
    kinds = list(cluster.pids())
    print(f"| work | serve | {' | '.join(kinds)} | together | against serve |\n|{'---|' * (len(kinds) + 4)}")
    for name, line in [
        ("PUT 4 KiB, 16 streams", f"put --prepare --count {small} --concurrency 16 --size 4KiB --objects {small} --prefix s"),
        ("GET 4 KiB, 16 streams", f"get --count {small} --concurrency 16 --size 4KiB --objects {small} --prefix s"),
        ("HEAD, 16 streams", f"head --count {small} --concurrency 16 --size 4KiB --objects {small} --prefix s"),
        ("list 1,000 keys", f"list --count {400 // scale} --concurrency 4 --size 4KiB --objects {small} --prefix s"),
        ("PUT 64 MiB, 4 streams", f"put --count {large} --concurrency 4 --size 64MiB --objects {large} --prefix l"),
        ("GET 64 MiB, 4 streams", f"get --count {large} --concurrency 4 --size 64MiB --objects {large} --prefix l"),
    ]:
        alone, is_large = measure(options.binary, serve.host, line, {"serve": {serve.process.pid}}, options.repeat)
        shared, _ = measure(options.binary, cluster.host, line, cluster.pids(), options.repeat)
        together = sum(shared.values())
        unit = "CPU-s/GB" if is_large else "CPU-ms"
        cells = [f"{name}, {unit}", *(f"{it:.2f}" for it in [alone["serve"], *shared.values(), together])]
        print(f"| {' | '.join(cells)} | {together / alone['serve']:.2f} |", flush=True)
        if is_large:
            crossed = 1.5 if line.startswith("put") else 1.0
            print(f"|   its limit: serve + 1.2 x {crossed} GB over TLS | {alone['serve'] + 1.2 * crossed * tls:.2f} |")
    serve.stop()


def used_bytes(folder):
    files = [it for it in folder.rglob("*") if it.is_file()]
    return sum(it.stat().st_blocks * 512 for it in files)


def grow(cluster):
    """A node joins, and gets what it should have."""
    before = {number: used_bytes(cluster.folder / f"drive{number}") for number in range(1, cluster.nodes + 1)}
    cluster.start_node()
    time.sleep(1)
    cluster.join(cluster.nodes)
    new = cluster.folder / f"drive{cluster.nodes}"
    seen = []

    def is_at_rest():
        time.sleep(10)
        seen.append(used_bytes(new))
        return seen[-1] > 10_000_000 and len(seen) > 6 and seen[-6] == seen[-1]

    wait("the new node has its share", is_at_rest, 900)
    in_zone = [used for number, used in before.items() if number % 3 == cluster.nodes % 3]
    share = sum(in_zone) / (len(in_zone) + 1)
    print(f"\nOf {sum(before.values()) / 1e9:.2f} GB of fragments a node that joined got {seen[-1] / 1e9:.2f} GB; "
          f"its share of its zone is {share / 1e9:.2f} GB")


def main():
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    options.add_argument("--binary", default=str(ROOT / "target/dist/holdfast"))
    options.add_argument("--nodes", type=int, default=6, help="storage nodes (default: 6)")
    options.add_argument("--repeat", type=int, default=3, help="runs of each row (default: 3)")
    options.add_argument("--quick", action="store_true", help="a tenth of the operations")
    options = options.parse_args()
    folder = pathlib.Path(tempfile.mkdtemp(prefix="holdfast-cluster-"))
    folder.chmod(0o755)
    cluster = Cluster(options.binary, folder, options.nodes)
    try:
        compare(options, folder, cluster)
        grow(cluster)
    finally:
        cluster.stop()
        shutil.rmtree(folder)


if __name__ == "__main__":
    main()
