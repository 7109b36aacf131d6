"""Fake etcd, Patroni, PostgreSQL, systemd and time around one database machine, whose files are in a temporary folder.

They replace the libraries below the programs' own clients, so no request leaves the process. tests/machines has the real servers.
"""

import base64
import copy
import itertools
import json
import shutil
import subprocess
import time
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace

from holdfast_database import (
    clients,
    disk,
    machine,
    membership,
    move_leader,
    rejoin,
    server,
    takeover,
)

ETCD, PATRONI, MEMBERSHIP = "holdfast-etcd", "holdfast-patroni", "holdfast-membership"
PORTS = {2379: ETCD, 5432: PATRONI, 8008: PATRONI}
SITES = {"e": "east", "w": "west", "x": "witness", "m": "only"}
IDS = itertools.count(1 << 63)


class Killed(BaseException):
    """As after SIGKILL, not even a `finally` has an effect."""


def host_of(name):
    return f"{name}.invalid"


def member(name):
    host = host_of(name)
    return {"ID": str(next(IDS)), "name": name, "peerURLs": [f"https://{host}:2380"], "clientURLs": [f"https://{host}:2379"]}


def merge(config, changes):
    for key, value in changes.items():
        if value is None:
            config.pop(key, None)
        elif isinstance(value, dict):
            merge(config.setdefault(key, {}), value)
        else:
            config[key] = value


@dataclass
class Store:
    """A cluster of etcd. Patroni's keys have no prefix here."""

    members: dict
    keys: dict

    def voters(self):
        return sorted(name for name, it in self.members.items() if not it.get("isLearner"))

    def single_site(self):
        return self.keys["config"].get("postgresql", {}).get("parameters", {}).get("holdfast.single_site")


@dataclass
class Host:
    store: Store
    running: set = field(default_factory=set)
    # Ports of programs that systemd did not start.
    stray_ports: set = field(default_factory=set)
    lag: object = 0
    has_replayed: bool = True
    trusts_us: bool = True
    tags: dict = field(default_factory=dict)
    # The `application_name` of each connection that has set one.
    reports: dict = field(default_factory=dict)


class FakeCluster:
    def __init__(self, root, monkeypatch, name, planned, former="", members=None, leader=None):
        """The programs run on `name`. The first letter of a name gives its site. All `members` run, by default all servers."""
        self.name, planned, former = name, planned.split(), former.split()
        members = members.split() if members else planned + former
        config = {"ttl": 20, "loop_wait": 5, "synchronous_mode_strict": True, "failsafe_mode": True}
        self.store = Store({it: member(it) for it in members}, {"config": config, "leader": leader or members[0]})
        # The file of etcd's data holds an index into this list.
        self.stores, self.copy_of_etcd = [self.store], None
        self.hosts = {it: Host(self.store, {ETCD, PATRONI} if it in members else set()) for it in [*planned, *former, *members]}
        self.local = self.hosts[name]
        self.now, self.effects, self.interruption, self.on_sleep = 0, [], None, lambda: None
        self.version, self.size, self.clients = 15, 1 << 20, None
        self.patroni_reacts = self.etcd_starts = True
        self.hanging_program, self.disk = None, SimpleNamespace(free=1 << 30, total=8 << 30)
        self.replace_libraries(root, monkeypatch)
        self.write_files(root, planned, former, members)
        self.react()

    def replace_libraries(self, root, monkeypatch):
        for module in [disk, machine, membership, move_leader, rejoin, takeover]:
            for name, value in list(vars(module).items()):
                if isinstance(value, Path):
                    monkeypatch.setattr(module, name, root / value.relative_to("/"))
                elif value is time:
                    monkeypatch.setattr(module, name, SimpleNamespace(monotonic=lambda: self.now, sleep=self.sleep))
                elif value is subprocess:
                    monkeypatch.setattr(module, name, SimpleNamespace(run=self.run, Popen=self.start_copy_of_etcd, TimeoutExpired=value.TimeoutExpired))
        monkeypatch.setattr(clients.http.client, "HTTPConnection", self.http)
        monkeypatch.setattr(clients.socket, "create_connection", lambda address, timeout: nullcontext(self.reach(*address)))
        monkeypatch.setattr(server.psycopg2, "connect", self.postgresql)
        monkeypatch.setattr(server, "Config", lambda file, validator: self.settings)
        monkeypatch.setattr(server, "shutil", SimpleNamespace(rmtree=self.rmtree, disk_usage=lambda _: self.disk))
        # The real one flushes the whole file system.
        monkeypatch.setattr(takeover, "exchange", self.exchange)

    def write_files(self, root, planned, former, members):
        self.state, self.data, host = machine.STATE, machine.STATE / "postgresql", host_of(self.name)
        self.settings = {
            "name": self.name,
            "scope": "holdfast",
            "restapi": {"connect_address": f"{host}:8008"},
            "etcd3": {"hosts": [f"{host}:2379"], "use_proxies": True},
            "postgresql": {
                "connect_address": f"{host}:5432",
                "data_dir": self.data,
                "bin_dir": root / "selected/bin",
                "authentication": {"superuser": {"username": "postgres"}},
            },
        }
        has_sites = len({it[0] for it in planned}) > 1
        plan = {"name": self.name, "revision": 1, "has_sites": has_sites, "nodes": {"192.0.2.9": "gateway"}}
        for key, names in [("servers", planned), ("former", former)]:
            plan[key] = [{"name": it, "host": host_of(it), "site": SITES[it[0]], "shared_site": not has_sites} for it in names]
        self.write(machine.SETTINGS / "membership.json", json.dumps(plan))
        for file in [machine.SETTINGS / "etcd.env", machine.MEMBERSHIP_STATUS, machine.programs(15) / "postgres"]:
            self.write(file)
        (root / "selected").symlink_to(machine.programs(15).parent)
        if self.name in members:
            self.write("postgresql/global/pg_control", "original")
            self.write_etcd(machine.ETCD_DATA, self.store)
        else:
            self.write("joining")

    def write(self, file, text=""):
        (self.state / file).parent.mkdir(parents=True, exist_ok=True)
        (self.state / file).write_text(text)

    def write_etcd(self, folder, store):
        self.stores.append(store)
        self.write(folder / "member/wal")
        self.write(folder / "member/snap/db", str(len(self.stores) - 1))

    def read_etcd(self, folder):
        return self.stores[int((folder / "member/snap/db").read_text())]

    def copies(self):
        """The copies of the database on the machine, by folder: "original", or "copied" from the leader."""
        return {it.parts[-3]: it.read_text() for it in self.state.glob("*/global/pg_control")}

    def stop(self, *names):
        for name in names:
            self.hosts[name].running.clear()
        self.react()

    def taken_over_by(self, name):
        """Gives a server an etcd of its own, as `take-over` does."""
        config = {"synchronous_mode_strict": False, "failsafe_mode": False, "postgresql": {"parameters": {"holdfast.single_site": name}}}
        self.store = self.hosts[name].store = Store({name: member(name)}, {"config": config, "leader": name, "/holdfast/takeovers": 1})
        self.react()

    def step(self, service=None):
        """One round of the membership service. Returns what it waits for."""
        return (service or membership.Membership(machine.Machine())).try_step()[1]

    # Interruptions and time

    @contextmanager
    def effect(self, what):
        """An interruption can come before each effect, or after it and before the program learns of it."""
        self.may_interrupt()
        self.effects.append((self.now, what))
        yield
        self.may_interrupt()

    def may_interrupt(self):
        if self.interruption:
            self.points_left -= 1
            if self.points_left == -1 or (self.points_left < 0 and self.interruption is Killed):
                raise self.interruption

    def times_of(self, text):
        return [at for at, what in self.effects if text in what]

    def sleep(self, seconds):
        self.may_interrupt()
        self.now += seconds
        self.on_sleep()
        self.react()
        if MEMBERSHIP in self.local.running and (self.state / "joining").exists():
            self.step()

    # The operating system

    def rmtree(self, folder):
        with self.effect(f"remove {folder.name}"):
            shutil.rmtree(folder)

    def exchange(self, first, second):
        with self.effect("exchange"):
            assert ETCD not in self.local.running and not self.copy_of_etcd
            between = first.rename(first.with_name("between"))
            second.rename(first)
            between.rename(second)

    def run(self, command, timeout, **_):
        words = list(map(str, command))
        if words[0] == self.hanging_program:
            assert timeout, "it would hang forever"
            raise subprocess.TimeoutExpired(command, timeout)
        with self.effect(" ".join(words)):
            match words:
                case ["systemctl", "start", *services] | ["systemctl", "enable", "--now", *services]:
                    for service in sorted(set(services) - self.local.running):
                        self.start(service)
                case ["systemctl", "stop", *services] | ["systemctl", "disable", "--now", *services]:
                    self.local.running -= set(services)
                case ["setpriv", *_] if "restore" in words:
                    spare = Path(next(it for it in words if it.startswith("--data-dir=")).partition("=")[2])
                    assert not spare.exists(), "etcdctl refuses a folder that exists"
                    self.write_etcd(spare, Store({self.name: member(self.name)}, copy.deepcopy(self.read_etcd(machine.ETCD_DATA).keys)))
                case ["/usr/local/sbin/holdfast-database", "move-leader", target]:
                    move_leader.move_leader(machine.Machine(), target)
                case ["ln", "-sfn", target, link]:
                    Path(link).unlink()
                    Path(link).symlink_to(target)
                case _:
                    assert words[0] == "sync" or words[:2] == ["systemctl", "disable"], words
        return SimpleNamespace(returncode=0, stdout="")

    def start(self, service):
        self.local.running.add(service)
        if service == ETCD:
            if not machine.ETCD_DATA.exists():
                settings = self.state / "rejoin.env"
                assert settings.exists() and self.name in self.store.members, "etcd would create a second cluster"
                peers = {f"{name}={it['peerURLs'][0]}" for name, it in self.store.members.items()}
                assert set(settings.read_text().split("ETCD_INITIAL_CLUSTER=")[1].strip().split(",")) == peers
                self.store.members[self.name] = member(self.name) | self.store.members[self.name]
                self.write_etcd(machine.ETCD_DATA, self.store)
            self.local.store = self.read_etcd(machine.ETCD_DATA)
        elif service == PATRONI and not self.data.exists():
            self.write("postgresql/global/pg_control", "copied")

    @contextmanager
    def start_copy_of_etcd(self, command):
        settings = dict(it.split("=", 1) for it in command if it.startswith("ETCD_"))
        self.copy_of_etcd = self.read_etcd(Path(settings["ETCD_DATA_DIR"]))
        try:
            yield SimpleNamespace(poll=lambda: None if self.etcd_starts else 1, terminate=lambda: None)
        finally:
            self.copy_of_etcd = None

    # The servers

    def reach(self, host, port):
        name = host.removesuffix(".invalid")
        if PORTS[port] not in self.hosts[name].running and port not in self.hosts[name].stray_ports:
            raise ConnectionRefusedError("Connection refused")
        return name

    def running(self, store, service):
        return [name for name, it in self.hosts.items() if it.store is store and service in it.running]

    def has_majority(self, store):
        return 2 * len({*self.running(store, ETCD)} & {*store.voters()}) > len(store.voters())

    def standbys(self, store):
        return [it for it in self.running(store, PATRONI) if it != store.keys.get("leader")]

    def react(self):
        """One round of Patroni on all machines. It elects a leader only on request."""
        for store in [it.store for it in self.hosts.values() if self.patroni_reacts and self.has_majority(it.store)]:
            keys, running = store.keys, self.running(store, PATRONI)
            if keys.get("failover", {}).get("member") in running:
                keys["leader"] = keys.pop("failover")["member"]
            if keys.get("leader") not in running:
                keys.pop("leader", None)
                continue
            standbys = self.standbys(store)
            quorum = max(0, len(standbys) - keys["config"].get("synchronous_node_count", 1))
            keys["sync"] = {"leader": keys["leader"], "quorum": quorum, "sync_standby": ",".join(standbys) or None}
            keys["failsafe"] = dict.fromkeys(running, "")

    def http(self, address, timeout):
        host, port = address.split(":")
        port, response = int(port), SimpleNamespace()

        def request(method, path, body, headers):
            body = json.loads(body or "{}")
            if port not in PORTS:
                result = self.etcd(self.copy_of_etcd, path, body)
            elif not self.hosts[name := self.reach(host, port)].trusts_us:
                raise ConnectionResetError
            elif path == "/switchover":
                assert headers == {"Authorization": "Basic " + base64.b64encode(b"patroni:secret").decode()}
                with self.effect(f"switchover {body}"):
                    raise TimeoutError
            elif port == 2379:
                result = self.etcd(self.hosts[name].store, path, body)
            else:
                result = self.patroni(name, method, path, body)
            response.status, response.read = 503 if result is None else 200, json.dumps(result).encode

        return SimpleNamespace(port=port, request=request, getresponse=lambda: response, close=lambda: None)

    def etcd(self, store, path, body):
        key = base64.b64decode(body.get("key", "")).decode().removeprefix("/service/holdfast/")
        if path in ["/version", "/v3/cluster/member/list"]:
            return {"members": list(store.members.values())}
        if not (body.get("serializable") or store is self.copy_of_etcd or self.has_majority(store)):
            return None
        if path == "/v3/kv/range":
            text = store.keys.get(key) if key == "leader" else json.dumps(store.keys.get(key))
            return {"kvs": [{"value": base64.b64encode(text.encode()).decode()}]} if key in store.keys else {}
        name = next((name for name, it in store.members.items() if it["ID"] == body.get("ID")), "")
        with self.effect(f"{path} {key or name}"):
            match path:
                case "/v3/kv/put":
                    store.keys[key] = json.loads(base64.b64decode(body["value"]))
                case "/v3/kv/deleterange":
                    store.keys.pop(key, None)
                case "/v3/cluster/member/add":
                    assert self.name not in store.members and body["isLearner"]
                    store.members[self.name] = {"ID": str(next(IDS)), **body}
                case "/v3/cluster/member/promote":
                    assert name in self.running(store, ETCD)
                    del store.members[name]["isLearner"]
                case _:
                    assert path == "/v3/cluster/member/remove"
                    del store.members[name]
        return {}

    def patroni(self, name, method, path, body):
        store = self.hosts[name].store
        config, leader = store.keys["config"], store.keys.get("leader")
        if not self.has_majority(store):
            return None
        if method == "PATCH":
            with self.effect(f"configure {body}"):
                merge(config, body)
        members = [
            {"name": it, "host": host_of(it), "port": 5432, "tags": self.hosts[it].tags}
            | ({"role": "leader", "state": "running"} if it == leader else {"role": "quorum_standby", "state": "streaming", "lag": self.hosts[it].lag})
            for it in self.running(store, PATRONI)
        ]
        return {
            "/config": config,
            "/liveness": {},
            "/cluster": {"members": members, "pause": config.get("pause")},
            "/primary": {"server_version": self.version * 10000 + 4} if name == leader else None,
        }[path]

    def postgresql(self, host, port, **_):
        name, rows = self.reach(host, port), []
        reports, connection = self.hosts[name].reports, next(IDS)

        def execute(query, values):
            if "SET application_name" in query:
                reports[connection] = values[0]
            else:
                rows.append([self.sql(name, query)])

        cursor = SimpleNamespace(execute=execute, fetchone=rows.pop)
        return SimpleNamespace(cursor=lambda: nullcontext(cursor), close=lambda: reports.pop(connection, None))

    def sql(self, name, query):
        store = self.hosts[name].store
        config, standbys, leads = store.keys["config"], self.standbys(store), store.keys.get("leader") == name
        synchronous = ",".join(standbys) or "*" * config["synchronous_mode_strict"]
        results = {
            "SELECT NOT pg_is_in_recovery() AND": leads and not synchronous and store.single_site() == name,
            "SELECT pg_is_in_recovery()": not leads,
            "pg_database_size": self.size,
            "starts_with(application_name": list(self.hosts[name].reports.values()),
            "pg_stat_activity": self.clients,
            "pg_stat_progress_basebackup": None,
            "patroni.dynamic.json": json.dumps(config),
            "synchronous_standby_names": synchronous,
            "current_setting(%s": store.single_site(),
            "pg_current_wal_flush_lsn": "0/1000000",
            "replay_lsn >=": any(self.hosts[it].has_replayed for it in standbys),
            "pg_stat_replication": standbys,
        }
        return next(result for text, result in results.items() if text in query)


def interrupted(create, action, interruption):
    """Yields a new cluster for each point at which the action can be interrupted, after that interruption."""
    for points in itertools.count():
        cluster = create()
        cluster.interruption, cluster.points_left = interruption, points
        try:
            action(cluster)
        except interruption:
            cluster.interruption = None
            print(f"interrupted at point {points}, after {cluster.effects[-1:]}")
            yield cluster
        else:
            assert points > 1, "the action had no effect"
            return
