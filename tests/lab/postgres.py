"""PostgreSQL servers for a cluster. Under root they run as the user `postgres`."""

import os
import pathlib
import shutil
import subprocess
import time

from .host import free_port

SETTINGS = """listen_addresses = '{address}'
synchronous_standby_names = '{standbys}'
max_connections = 200
shared_buffers = 512MB
wal_compression = on
max_wal_size = 4GB
checkpoint_timeout = 15min
"""


class Database:
    """A leader and its synchronous standbys on Unix sockets. Servers are numbered, and the leader is 0."""

    address = ""

    def __init__(self, folder, standbys=1):
        self.folder, self.ports = folder, [free_port() for _ in range(1 + standbys)]
        self.url = f"postgres://holdfast@localhost:{self.ports[0]}/holdfast?host={folder}"
        self.user = ["runuser", "-u", "postgres", "--"] if os.getuid() == 0 else []
        self.pids = set()

    def start(self):
        self.folder.mkdir()
        if self.user:
            shutil.chown(self.folder, "postgres")
        self.run("initdb", "-U", "holdfast", "-A", "trust", "-E", "UTF8", "--locale=C", "--no-sync", "-D", "0")
        settings = SETTINGS.format(address=self.address, standbys="*" if self.ports[1:] else "")
        (self.folder / "0/postgresql.auto.conf").write_text(settings)
        for server in range(len(self.ports)):
            self.start_server(server)
        self.run("createdb", *self.leader(), "holdfast")

    def start_server(self, server):
        if server:
            self.run("pg_basebackup", *self.leader(), "-R", "-c", "fast", "--no-sync", "-D", server)
        self.run("pg_ctl", "-D", server, "-l", f"log{server}", "-o", f"-k {self.folder} -p {self.ports[server]}", "-w", "start")
        self.pids.add(int((self.folder / f"{server}/postmaster.pid").read_text().split()[0]))

    def leader(self):
        return ["-h", self.folder, "-p", self.ports[0], "-U", "holdfast"]

    def program(self, name):
        """From the folder in HOLDFAST_TEST_POSTGRES_BIN, or else from Debian's newest version."""
        if folder := os.environ.get("HOLDFAST_TEST_POSTGRES_BIN"):
            return pathlib.Path(folder, name).resolve()
        return max(pathlib.Path("/usr/lib/postgresql").glob(f"*/bin/{name}"), default=name)

    def run(self, program, *arguments, **options):
        return subprocess.check_output([*self.user, self.program(program), *map(str, arguments)], cwd=self.folder, encoding="utf-8", **options)

    def stop(self):
        for running in self.folder.glob("*/postmaster.pid"):
            self.run("pg_ctl", "-D", running.parent, "-m", "immediate", "stop")


class ThreeServers(Database):
    """A leader and two standbys on TCP, either of which can replace it."""

    address = "127.0.0.1"

    def __init__(self, folder):
        super().__init__(folder, standbys=2)
        self.url = f"postgres://holdfast@{','.join(f'127.0.0.1:{port}' for port in self.ports)}/holdfast"

    def received_bytes(self, standby):
        query = "SELECT pg_last_wal_receive_lsn() - '0/0'"
        return int(self.run("psql", "-h", self.folder, "-p", self.ports[standby], "-U", "holdfast", "-XAtc", query, "postgres"))

    def fail_over(self):
        """Returns the time of the promotion."""
        self.run("pg_ctl", "-D", 0, "-m", "immediate", "stop")
        new, other = sorted([1, 2], key=self.received_bytes, reverse=True)
        self.run("pg_ctl", "-D", new, "-w", "promote")
        promoted = time.monotonic()
        with (self.folder / f"{other}/postgresql.auto.conf").open("a") as file:
            file.write(f"primary_conninfo = 'host=127.0.0.1 port={self.ports[new]} user=holdfast'\n")
        self.run("pg_ctl", "-D", other, "reload")
        return promoted
