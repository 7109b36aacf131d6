"""One database server, on a machine, in Compose or in Kubernetes. All settings come from Patroni's configuration."""

import ctypes
import json
import os
import shutil
import ssl
from contextlib import closing
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import psycopg2
from patroni.config import Config

from .clients import Client, Etcd, Json, Patroni, Unavailable, attempt, encode

TIMEOUT_SECONDS = 5
# The PostgreSQL setting that names the server which may commit without a standby.
SINGLE_SITE = "holdfast.single_site"
# The key in etcd that counts takeovers.
TAKEOVERS = "/holdfast/takeovers"
ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")


class Server:
    def __init__(self, config_file: str, timeout_seconds: int = TIMEOUT_SECONDS) -> None:
        self.timeout_seconds = timeout_seconds
        self.config = Config(config_file, validator=None)
        postgresql, etcd, api = self.config["postgresql"], self.config.get("etcd3") or {}, self.config["restapi"]
        # Empty where Patroni keeps its state in the Kubernetes API.
        self.etcd_hosts: list[str] = etcd.get("hosts", [])
        self.name, self.address = self.config["name"], postgresql["connect_address"]
        self.data, self.programs = Path(postgresql["data_dir"]), Path(postgresql["bin_dir"])
        self.tls = None
        if etcd.get("protocol") == "https":
            self.tls = ssl.create_default_context(cafile=etcd["cacert"])
            self.tls.load_cert_chain(etcd["cert"], etcd["key"])
        elif "cafile" in api:
            # The chart's authority has signed only the servers' certificate, which can't name their changing addresses.
            self.tls = ssl.create_default_context(cafile=api["cafile"])
            self.tls.check_hostname = False
        login = f"Basic {encode(api['auth'])}" if "auth" in api else None
        self.patroni = Patroni(self.name, api["connect_address"], self.tls, self.timeout_seconds, authorization=login)

    def kubernetes(self) -> tuple[Client, str]:
        """The API, and the path of this namespace's ConfigMaps."""
        host, port = os.environ["KUBERNETES_SERVICE_HOST"], os.environ["KUBERNETES_SERVICE_PORT"]
        # The kubelet renews both files.
        tls, token = ssl.create_default_context(cafile=ACCOUNT / "ca.crt"), (ACCOUNT / "token").read_text()
        address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        api = Client("the Kubernetes API", address, tls, self.timeout_seconds, authorization=f"Bearer {token}")
        return api, f"/api/v1/namespaces/{self.config['kubernetes']['namespace']}/configmaps"

    def reaches_kubernetes(self) -> bool:
        """Patroni itself can't tell: while the API server hangs, a standby keeps reading its cache."""
        api, folder = self.kubernetes()
        return attempt(api.request, "GET", f"{folder}/{self.config['scope']}-leader") is not None

    def etcd_at(self, address: str, name: str = "") -> Etcd:
        return Etcd(name or address.rpartition(":")[0], address, self.tls, self.timeout_seconds, self.config["scope"])

    def working_etcd(self) -> Etcd:
        """This machine's member if it works: trying a dead machine first would delay a failover by a timeout."""
        own = self.address.rpartition(":")[0]
        for etcd in sorted(map(self.etcd_at, self.etcd_hosts), key=lambda it: it.name != own):
            if attempt(etcd.entry, "leader") is not None:
                return etcd
        raise Unavailable("no member of etcd responds")

    def leader(self) -> tuple[str, str]:
        return self.patroni.cluster().leader()

    def applied_config(self) -> Json:
        """Patroni's dynamic configuration as this server last applied it."""
        try:
            return dict(json.loads((self.data / "patroni.dynamic.json").read_text()))
        except (FileNotFoundError, ValueError):
            return {}

    def login(self, address: str, role: str) -> Json:
        login, url = dict(self.config["postgresql"]["authentication"][role]), urlsplit(f"//{address}")
        login.update(user=login.pop("username"), host=url.hostname, port=url.port, connect_timeout=self.timeout_seconds)
        return login | {"keepalives_idle": 10, "keepalives_interval": 5, "tcp_user_timeout": 30_000}

    def connect(self, address: str) -> psycopg2.extensions.connection:
        connection = psycopg2.connect(dbname="postgres", **self.login(address, "superuser"))
        connection.autocommit = True
        return connection

    def sql(self, address: str, query: str, *values: object) -> Any:
        """The first value of the result, or None."""
        try:
            with closing(self.connect(address)) as connection, connection.cursor() as cursor:
                cursor.execute(query, values or None)
                return (cursor.fetchone() or [None])[0]
        except psycopg2.Error as error:
            raise Unavailable(f"PostgreSQL at {address}: {str(error).strip()}") from error

    def disk_mib(self) -> tuple[int, int]:
        """The free and the total space. Blocks that are reserved for root are not free."""
        usage = shutil.disk_usage(self.data if self.data.exists() else self.data.parent)
        return usage.free >> 20, usage.total >> 20

    def has_space_for_copy_of(self, address: str) -> bool:
        # The log that is written during the copy needs space too.
        size = int(self.sql(address, "SELECT SUM(pg_database_size(oid)) FROM pg_database"))
        return shutil.disk_usage(self.data.parent).free > size * 1.2 + (256 << 20)


class Report:
    """Up to 63 bytes that a PostgreSQL server shows as the `application_name` of a connection."""

    def __init__(self, server: Server, address: str) -> None:
        self.server, self.address = server, address
        self.connection: psycopg2.extensions.connection | None = None

    def publish(self, text: str) -> None:
        try:
            self.connection = self.connection or self.server.connect(self.address)
            with self.connection.cursor() as cursor:
                # The timeout withdraws the report of a monitor that hangs.
                cursor.execute("SET idle_session_timeout = '1min'; SET application_name = %s", [text])
        except psycopg2.Error:
            # Holdfast itself reports a server that is down.
            self.withdraw()

    def withdraw(self) -> None:
        if self.connection:
            self.connection.close()
        self.connection = None


def single_site(config: Json | None) -> str | None:
    parameters: Json = (config or {}).get("postgresql", {}).get("parameters", {})
    return parameters.get(SINGLE_SITE)


def exchange(first: Path, second: Path) -> None:
    """Swaps two folders of one parent, atomically and durably."""
    rename_exchange = 2
    libc, parent = ctypes.CDLL(None, use_errno=True), os.open(first.parent, os.O_RDONLY)
    try:
        if libc.syncfs(parent) or libc.renameat2(parent, first.name.encode(), parent, second.name.encode(), rename_exchange):
            raise OSError(f"can't exchange {first} and {second}: {os.strerror(ctypes.get_errno())}")
        os.fsync(parent)
    finally:
        os.close(parent)


def remove(folder: Path) -> None:
    if folder.exists():
        shutil.rmtree(folder)
