"""PostgreSQL with too few connections, with a response that stalls, and with commits that wait for no standby."""

import contextlib
import socket
import socketserver
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from lab import fetch, free_port, wait
from lab.advice import Advice
from lab.machines import Machines

ONCE = {"total_max_attempts": 1}


def test_three_processes_share_twenty_connections() -> None:
    with Machines() as cluster:
        cluster.sql("ALTER SYSTEM SET max_connections = 20")
        cluster.start_database(0)
        # Unlike a superuser, it can't take the three reserved connections.
        cluster.sql("CREATE ROLE plain LOGIN; ALTER DATABASE holdfast OWNER TO plain")
        cluster.environment["HOLDFAST_METADATA_URL"] = cluster.database.url.replace("holdfast@", "plain@")
        clients = [cluster.client("s3", url=cluster.add(it).s3_url, retries=ONCE) for it in ["m1", "m2", "m3"]]
        Advice(cluster, "database-settings", "processes (3)")
        cluster.s3.create_bucket(Bucket="films")

        def write_and_read(number: int, gateway: int) -> None:
            clients[gateway].put_object(Bucket="films", Key=str(number), Body=b"film")
            assert clients[gateway].get_object(Bucket="films", Key=str(number))["Body"].read() == b"film"

        with ThreadPoolExecutor(16) as pool:
            for gateways in [[0], [1], [2], [0, 1, 2]]:
                list(pool.map(write_and_read, range(96), gateways * 96))
        wait("free connections", lambda: int(cluster.sql("SELECT count(*) FROM pg_stat_activity WHERE usename = 'plain'")) <= 12)


class Line(socketserver.ThreadingTCPServer):
    """A proxy for PostgreSQL. While `pause_seconds` is set, it pauses in the next response that has a long key."""

    daemon_threads, request_queue_size = True, 256

    def __init__(self, target: str) -> None:
        self.port, self.target, self.ended = free_port(), target, threading.Event()
        self.pause_seconds = 0.0
        super().__init__(("127.0.0.1", self.port), socketserver.BaseRequestHandler)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def finish_request(self, request: socket.socket, _: object) -> None:
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX) as server:
            server.connect(self.target)
            request.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            threading.Thread(target=self.forward_requests, args=(request, server), daemon=True).start()
            pause_seconds = 0.0
            while piece := server.recv(8192):
                if self.pause_seconds and b"k" * 900 in piece:
                    pause_seconds, self.pause_seconds = self.pause_seconds, 0
                self.ended.wait(pause_seconds)
                request.sendall(piece)

    def forward_requests(self, client: socket.socket, server: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while piece := client.recv(1 << 16):
                server.sendall(piece)
            server.shutdown(socket.SHUT_WR)


@pytest.fixture
def long_listing() -> Iterator[tuple[Machines, Line]]:
    """The listing of `films` is several times larger than the buffer of PostgreSQL's socket."""
    with Machines() as cluster, Line(f"{cluster.database.folder}/.s.PGSQL.{cluster.database.ports[0]}") as line:
        cluster.add("m1")
        cluster.s3.create_bucket(Bucket="films")
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda it: cluster.s3.put_object(Bucket="films", Key=f"{it}{'k' * 1000}"), range(700)))
        wait("the journal", lambda: "with all changes" in cluster.admin("status"))
        # Only this gateway uses the line, so no background work reads keys through it.
        cluster.environment["HOLDFAST_METADATA_URL"] = f"postgres://holdfast@127.0.0.1:{line.port}/holdfast"
        cluster.s3 = cluster.client("s3", url=cluster.start_gateway("g1"), retries=ONCE)
        yield cluster, line
        line.ended.set()
        line.shutdown()


@pytest.mark.parametrize("is_silent", [True, False], ids=["silent", "slow"])
def test_a_connection_is_replaced_only_if_its_large_response_stops(long_listing: tuple[Machines, Line], is_silent: bool) -> None:
    cluster, line = long_listing
    line.pause_seconds = 3600 if is_silent else 0.2
    with ThreadPoolExecutor() as pool:
        keys = pool.submit(cluster.keys, "films")
        pid = wait("full buffers", lambda: cluster.sql("SELECT pid FROM pg_stat_activity WHERE wait_event = 'ClientWrite'"))
        assert len(keys.result()) == 700
    assert ("replacing silent connections" in (cluster.folder / "g1.log").read_text()) == is_silent
    if is_silent:
        wait("the end of the backend", lambda: not cluster.sql(f"SELECT 1 FROM pg_stat_activity WHERE pid = {pid}"))


def test_commits_that_wait_for_no_standby_do_not_renew_the_read_lease() -> None:
    with Machines() as cluster:
        folder, ports = cluster.database.folder, cluster.database.ports
        for name, region, port in zip(["e1", "w1"], ["us-east-1", "west"], ports, strict=True):
            cluster.config += f'[[metadata.servers]]\nname = "{name}"\nregion = "{region}"\nhost = "{folder}:{port}"\n'
        cluster.add("m1")
        cluster.s3.create_bucket(Bucket="films")
        cluster.s3.put_object(Bucket="films", Key="film", Body=b"film")
        s3 = cluster.client("s3", signature_version="s3v4")

        def read_status() -> int:
            return fetch(s3.generate_presigned_url("get_object", {"Bucket": "films", "Key": "film"}))[0]

        assert read_status() == 200
        cluster.database.run("pg_ctl", "-D", 1, "-w", "promote")
        cluster.sql("ALTER SYSTEM SET synchronous_standby_names = ''")
        cluster.sql("SELECT pg_reload_conf()")
        wait("the refusal of the former leader's rows", lambda: read_status() == 503)
        assert "synchronous_standby_names is empty" in fetch(f"{cluster.admin_url}/readyz")[2].decode()
        # As after a takeover.
        with (folder / "0/postgresql.auto.conf").open("a") as file:
            file.write("holdfast.single_site = 'e1'\n")
        cluster.sql("SELECT pg_reload_conf()")
        wait("reads", lambda: read_status() == 200)
