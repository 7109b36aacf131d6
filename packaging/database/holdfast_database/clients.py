"""The clients for etcd and Patroni."""

import base64
import http.client
import json
import posixpath
import socket
import ssl
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass, field
from typing import Any, ParamSpec, TypeVar
from urllib.parse import urlsplit

Json = dict[str, Any]
P = ParamSpec("P")
T = TypeVar("T")


class Unavailable(Exception):
    """A server did not respond, or responded with an error."""


class Disconnected(Unavailable):
    """A server closed the connection, as it does when it does not trust the client's certificate."""

    def __init__(self, name: str, message: str) -> None:
        super().__init__(message)
        self.name = name


def attempt(call: Callable[P, T], *arguments: P.args, **options: P.kwargs) -> T | None:
    """The result of the call, or None if its server is unavailable."""
    try:
        return call(*arguments, **options)
    except Unavailable:
        return None


def listens(host: str, port: int) -> bool:
    try:
        with socket.create_connection((host.strip("[]"), port), timeout=3):
            return True
    except OSError:
        return False


@dataclass
class Client:
    # The machine's name, for messages.
    name: str
    address: str
    tls: ssl.SSLContext | None
    timeout_seconds: int
    # The header's value, for a server that does not use client certificates.
    authorization: str | None = field(default=None, kw_only=True, repr=False)

    def request(self, method: str, path: str, body: Json | None = None, content_type: str | None = None) -> Any:
        connection: http.client.HTTPConnection
        if self.tls:
            connection = http.client.HTTPSConnection(self.address, timeout=self.timeout_seconds, context=self.tls)
        else:
            connection = http.client.HTTPConnection(self.address, timeout=self.timeout_seconds)
        headers = {name: it for name, it in [("Authorization", self.authorization), ("Content-Type", content_type)] if it}
        try:
            with closing(connection):
                connection.request(method, path, None if body is None else json.dumps(body), headers)
                response = connection.getresponse()
                text = response.read().decode()
        except (ssl.SSLError, ConnectionResetError, BrokenPipeError) as error:
            raise Disconnected(self.name, f"{self.name} closed the connection on port {connection.port}: {error}") from error
        except (OSError, http.client.HTTPException) as error:
            raise Unavailable(f"{self.name} does not respond on port {connection.port}: {error}") from error
        if response.status != 200:
            # Some errors of Patroni are HTML pages.
            cause = response.reason if text.startswith("<") else text.strip()
            raise Unavailable(f"{self.name} responds on port {connection.port} with {response.status}: {cause}")
        return json.loads(text) if text.startswith("{") else text


class Patroni(Client):
    """The REST API of one server."""

    def get(self, path: str) -> Any:
        return self.request("GET", path)

    def configure(self, changes: Json) -> None:
        """Changes the configuration of all servers. None removes a setting."""
        self.request("PATCH", "/config", changes)

    def cluster(self) -> "Cluster":
        cluster = self.get("/cluster")
        return Cluster({it["name"]: it for it in cluster["members"]}, bool(cluster.get("pause")))

    def version_if_leader(self) -> int | None:
        """PostgreSQL's major version. A leader that is stopping reports none."""
        status = attempt(self.get, "/primary") or {}
        return int(status["server_version"]) // 10000 if "server_version" in status else None


@dataclass
class Cluster:
    """Patroni's members by name."""

    members: dict[str, Json]
    is_paused: bool

    def addresses(self) -> dict[str, str]:
        """Of PostgreSQL, by name. A member that has never started has none."""
        known = {name: it for name, it in self.members.items() if "host" in it}
        return {name: ("[{host}]:{port}" if ":" in it["host"] else "{host}:{port}").format_map(it) for name, it in known.items()}

    def leader(self) -> tuple[str, str]:
        """The name and the PostgreSQL address of the running leader. One that Patroni 5 calls `promoted` can't commit yet."""
        for name, member in self.members.items():
            if (member["role"], member["state"]) == ("leader", "running"):
                return name, self.addresses()[name]
        raise Unavailable("the database has no leader")


@dataclass
class Etcd(Client):
    """One member of etcd. Keys without a leading slash are Patroni's."""

    scope: str

    def call(self, path: str, **body: object) -> Any:
        return self.request("POST", f"/v3/{path}", body)

    def key(self, key: str) -> str:
        return encode(posixpath.join("/service", self.scope, key))

    def entry(self, key: str, *, stale: bool = False) -> Json:
        """The encoded value with its revisions, or {}. A learner or a minority serves only reads that may be stale."""
        return dict((self.call("kv/range", key=self.key(key), serializable=stale).get("kvs") or [{}])[0])

    def get(self, key: str, *, stale: bool = True) -> Any:
        return json.loads(base64.b64decode(self.entry(key, stale=stale).get("value", "")) or "null")

    def put(self, key: str, value: object) -> None:
        self.call("kv/put", key=self.key(key), value=encode(json.dumps(value)))

    def delete(self, key: str) -> None:
        self.call("kv/deleterange", key=self.key(key))

    def members(self) -> list[Json]:
        return list(self.call("cluster/member/list")["members"])

    def voters(self) -> dict[str, str]:
        """The client address of each voting member, by name. A member that has never started has no address."""
        members = [it for it in self.members() if not it.get("isLearner")]
        return {it.get("name") or it["ID"]: urlsplit(it.get("clientURLs", [""])[0]).netloc for it in members}

    def synchronous(self) -> set[str]:
        """The servers that are each known to have every acknowledged commit."""
        state = self.get("sync") or {}
        standbys = "" if state.get("quorum") else state.get("sync_standby") or ""
        return {state.get("leader") or "", *standbys.split(",")} - {""}


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()
