"""Two regions in network namespaces of their own, with real TCP over the links of `wan.c`. Needs root, `ip` and `cc`."""

import contextlib
import ctypes
import fcntl
import functools
import json
import os
import pathlib
import struct
import subprocess
from collections.abc import Iterator
from typing import Any, NamedTuple

from .cluster import BareCluster
from .host import free_port, wait
from .postgres import Database

# Hosts. Those after the west are further machines of that region.
EAST, WEST, HOSTS = 0, 1, 4
REGIONS = ["us-east-1", "west"]
CLONE_NEWNET = 0x40000000
TUNSETIFF, TUN_WITH_BUNDLES = 0x400454CA, 0x5001
TUNSETOFFLOAD, CHECKSUMS_AND_TSO = 0x400454D0, 3


class Link(NamedTuple):
    round_trip_ms: float = 0
    mbit: float = 1e7
    loss: float = 0


def address(host: int) -> str:
    return f"192.0.2.{host + 1}"


def system_call(name: str, *arguments: int) -> None:
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*arguments):
        raise OSError(ctypes.get_errno(), f"{name} failed: network namespaces need root")


def own_namespace() -> int:
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY)


@contextlib.contextmanager
def entered(namespace: int | None) -> Iterator[None]:
    """The sockets, threads and processes that this thread creates are in that namespace, or with None in a new one."""
    before = own_namespace()
    if namespace is None:
        system_call("unshare", CLONE_NEWNET)
    else:
        system_call("setns", namespace, CLONE_NEWNET)
    try:
        yield
    finally:
        system_call("setns", before, CLONE_NEWNET)
        os.close(before)


class Network:
    """It has no route to this machine's own network, and ends with this process."""

    def __init__(self, folder: pathlib.Path, congestion_control: str = "") -> None:
        self.namespaces, devices = [], []
        for host in range(HOSTS):
            with entered(None):
                self.namespaces.append(own_namespace())
                devices.append(os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK))
                fcntl.ioctl(devices[-1], TUNSETIFF, struct.pack("16sH22x", b"wan", TUN_WITH_BUNDLES))
                fcntl.ioctl(devices[-1], TUNSETOFFLOAD, CHECKSUMS_AND_TSO)
                subprocess.run(["ip", "-batch", "-"], check=True, text=True, input=f"""link set lo up
                    link set wan txqueuelen 20000 up
                    address add {address(host)} dev wan
                    route add 192.0.2.0/24 dev wan {congestion_control and 'congctl ' + congestion_control}\n""")
        subprocess.run(["cc", "-O2", "-o", folder / "wan", pathlib.Path(__file__).with_suffix(".c")], check=True)
        self.router = subprocess.Popen([folder / "wan", *map(str, devices)], pass_fds=devices, stdin=subprocess.PIPE, text=True,
                                       env={"MALLOC_TOP_PAD_": str(256 << 20)})
        for device in devices:
            os.close(device)

    def on(self, host: int) -> contextlib.AbstractContextManager[None]:
        return entered(self.namespaces[host])

    def set(self, link: Link) -> None:
        for host in range(HOSTS):
            # By default TCP sends small bundles over long links, and the router then needs more CPU time than the store.
            with self.on(host), contextlib.suppress(FileNotFoundError):
                pathlib.Path("/proc/sys/net/ipv4/tcp_tso_rtt_log").write_text("20" if link.mbit > 50 else "9")
        print(link.round_trip_ms / 1000, link.mbit * 125_000, link.loss, file=self.router.stdin, flush=True)


class FarStandby(Database):
    """A leader in the east, and its synchronous standby in the west."""

    address = "0.0.0.0"

    def __init__(self, network: Network, folder: pathlib.Path) -> None:
        super().__init__(folder)
        self.network, self.url = network, f"postgres://holdfast@{address(EAST)}:{self.ports[0]}/holdfast"

    def leader(self) -> list[object]:
        return ["-h", address(EAST), "-p", self.ports[0], "-U", "holdfast"]

    def run(self, program: str, *arguments: object, **options: Any) -> str:
        with self.network.on(WEST if arguments[:2] == ("-D", 1) else EAST):
            output = super().run(program, *arguments, **options)
        if program == "initdb":
            with (self.folder / "0/pg_hba.conf").open("a") as rules:
                rules.write("host all,replication all 192.0.2.0/24 trust\n")
        return output


class TwoRegions(BareCluster):
    """Each has three nodes with two drives, a gateway and a worker. `gateways` and `workers` have their URLs by host.

    The west's further workers have hosts, and so links, of their own.
    """

    def __init__(self, network: Network, west_workers: int = 1, **options: Any) -> None:
        super().__init__(database=functools.partial(FarStandby, network), **options)
        self.network, self.west_workers, self.gateways, self.workers = network, west_workers, [], []

    def start(self) -> None:
        self.network.set(Link())
        super().start()
        for host in range(1 + self.west_workers):
            region = REGIONS[min(host, WEST)]
            self.config = f'[cluster]\nregion = "{region}"\n[worker]\nsample_share = 0.0\nparity_share = 0.0'
            with self.network.on(host):
                self.workers.append(self.url(port := free_port()))
                self.start_role("worker", f"worker{host}", port)
                if host <= WEST:
                    self.start_region(host, region)
        wait("the lease of the west's copier", lambda: self.copier()["state"] == "idle")

    def start_region(self, host: int, region: str) -> None:
        for zone in "abc":
            port = self.start_node(f"{zone}{host}", f"{zone}{host}", region, 2)
            self.admin(f"node add {zone}{host} --address {address(host)}:{port}", host)
        self.gateways.append(self.start_gateway(f"gateway{host}"))
        if host == EAST:
            self.admin("region add west")

    def start_process(self, command: str, name: str, config: str, *options: str) -> subprocess.Popen[bytes]:
        if command == "storage-node":
            config = config.replace("127.0.0.1", "0.0.0.0")
        return super().start_process(command, name, config, *options)

    def admin(self, words: str, host: int = EAST) -> str:
        with self.network.on(host):
            return self.shell(f"holdfast admin --endpoint {self.workers[host]} {words}")

    def copier(self, host: int = WEST, name: str = "copy") -> dict[str, Any]:
        return next(it for it in json.loads(self.admin("worker list --json", host))["workers"] if it["name"] == name)
