"""The chart's own database on real kubelets: each event of "The database" in docs/kubernetes.md, upgrades and uninstalls."""

import concurrent.futures
import contextlib
import re
import shutil
import time

from kubelets import MACHINES, NAME, REPOSITORY, is_ready, manual, run, wait_until
from load import Load, client

VALUES = {"mode": "cluster", "image": {"repository": REPOSITORY}}
SERVERS = [f"holdfast-db-{it}" for it in range(3)]
# Longer than Patroni's lock and an election.
ELECTION_SECONDS = 45


class Store:
    """A release, and the objects that it has acknowledged."""

    def __init__(self, kubernetes):
        self.kubernetes = kubernetes
        kubernetes.expose_gateways()
        kubernetes.await_jobs()
        kubernetes.await_writes()
        self.load = Load(client(kubernetes.root_key("holdfast-keys")))
        self.load.s3.create_bucket(Bucket="films")
        self.load.each(self.load.put, range(50))

    def execute(self, pod, *command, **options):
        return self.kubernetes.run("kubectl", "exec", pod, "--", *command, **options)

    def sql(self, pod, *statements):
        return self.execute(pod, "psql", "-qAt", "-v", "ON_ERROR_STOP=1", *(f"--command={it}" for it in statements)).strip()

    def leader(self):
        """A pod on a dead machine keeps its label, so this reads Patroni's lock."""
        return self.kubernetes.get("configmap", "holdfast-db-leader")["metadata"]["annotations"].get("leader")

    def standbys(self):
        leader = self.leader()
        return [it for it in SERVERS if it != leader]

    def machine(self, pod):
        return self.kubernetes.get("pod", pod)["spec"]["nodeName"]

    def await_status(self, text):
        def found():
            status = self.execute("deployment/holdfast-gateway", "holdfast", "admin", "status", fails=None)
            return re.search(text, " ".join(status.split()))

        return wait_until(f"the status says: {text}", found)

    def await_health(self):
        wait_until("three servers are ready", lambda: list(map(is_ready, self.kubernetes.pods("database").values())) == [True] * 3)
        count = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'"
        wait_until("both standbys confirm commits", lambda: (it := self.leader()) and self.execute(it, "psql", "-Atc", count, fails=None).strip() == "2")
        self.kubernetes.await_nodes()
        self.kubernetes.await_writes()
        self.load.put()
        self.load.verify()

    def lose_volumes(self, *pods):
        self.kubernetes.run("kubectl", "delete", "pvc", *(f"data-{it}" for it in pods), "--wait=false")
        self.kubernetes.run("kubectl", "delete", "pod", *pods)

    @contextlib.contextmanager
    def stopped(self, pod):
        """Its volume ties it to its machine."""
        machine = self.machine(pod)
        self.kubernetes.run("kubectl", "cordon", machine)
        self.kubernetes.run("kubectl", "delete", "pod", pod)
        yield
        self.kubernetes.run("kubectl", "uncordon", machine)

    def uids(self):
        return {it["metadata"]["uid"] for it in self.kubernetes.pods("database").values()}

    def keeps_two_servers(self, action):
        """They need not be ready: during an election, no standby is."""

        def runs(pod):
            return "deletionTimestamp" not in pod["metadata"] and any(it["started"] for it in pod["status"].get("containerStatuses", []))

        with concurrent.futures.ThreadPoolExecutor() as pool:
            done = pool.submit(action)
            while concurrent.futures.wait([done], 1).not_done:
                assert sum(map(runs, self.kubernetes.pods("database").values())) >= 2
            done.result()


def tls_of_connections(store):
    """Whether each role's connections over the network have TLS, on all servers."""
    query = "SELECT DISTINCT usename, ssl FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) WHERE client_addr IS NOT NULL"
    return {line for it in SERVERS for line in store.sql(it, query).split()}


def assert_encrypted(store):
    kubernetes, leader = store.kubernetes, store.leader()
    assert tls_of_connections(store) == {"holdfast|t", "postgres|t", "replicator|t"}
    assert "no encryption" in store.execute(leader, "psql", "-w", f"host={leader} sslmode=disable", fails=True)
    assert "sslmode=verify-ca" in store.sql(store.standbys()[0], "SHOW primary_conninfo")

    def handshake(pod, authority, address):
        return store.execute(pod, "openssl", "s_client", "-brief", "-verify_return_error", "-CAfile", authority, "-connect", address, input="")

    handshake(leader, "/tls/ca.crt", f"{store.standbys()[0]}:8008")
    for component, port in [("node", 9100), ("worker", 9001)]:
        for pod in filter(is_ready, kubernetes.pods(component).values()):
            handshake("deployment/holdfast-gateway", "/run/holdfast/peers/authority.pem", f"{pod['status']['podIP']}:{port}")


def kill_the_leaders_machine(store):
    leader = store.leader()
    machine = f"{NAME}-{store.machine(leader)}"
    # A gateway on that machine stays in the Service until Kubernetes notices.
    with store.load.running("the leader's machine dies", may_fail=True):
        time.sleep(3)
        run("docker", "kill", machine)
        wait_until("a standby leads", lambda: store.leader() not in [None, leader])
        count = len(store.load.objects)
        wait_until("writes resume", lambda: len(store.load.objects) > count + 10)
    run("docker", "start", machine)
    store.await_health()


def restart_a_standby(store):
    """Once it is ready, the budget lets the leader go. The next leader must then accept this standby's confirmations."""
    kubernetes, standby = store.kubernetes, store.standbys()[0]

    def is_voter():
        return standby in kubernetes.get("configmap", "holdfast-db-sync")["metadata"]["annotations"].get("sync_standby", "")

    with store.stopped(standby):
        wait_until("the standby leaves the quorum", lambda: not is_voter())
    kubernetes.run("kubectl", "wait", "--for=condition=Ready", "--timeout=5m", "pod", standby)
    assert is_voter()


def drain_machines(store):
    def drain_all():
        for machine in MACHINES:
            store.kubernetes.drain(machine)
            store.kubernetes.run("kubectl", "uncordon", machine)

    with store.load.running("drains"):
        store.keeps_two_servers(drain_all)
        store.await_health()


def lose_the_leaders_volume(store):
    with store.load.running("the leader's claim is deleted"):
        store.lose_volumes(store.leader())
        store.await_health()


def stop_the_api_server(store):
    def signal(name, program="kube-apiserver"):
        run("docker", "exec", f"{NAME}-control", "pkill", f"-{name}", "-x", program[:15])

    address = store.kubernetes.get("service", "holdfast-admin")["spec"]["clusterIP"]
    access_key, secret_key = store.kubernetes.root_key("holdfast-keys")
    status = ["docker", "exec", "-e", f"HOLDFAST_ACCESS_KEY={access_key}", "-e", f"HOLDFAST_SECRET_KEY={secret_key}",
              "-e", f"HOLDFAST_ADMIN_ENDPOINT=http://{address}:9001", f"{NAME}-control", "/lab/holdfast", "admin", "status"]
    with store.load.running("the API server is down"):
        signal("STOP")
        try:
            time.sleep(ELECTION_SECONDS)
            wait_until("the status warns", lambda: "no failover is possible: Patroni can't reach the Kubernetes API" in run(*status, fails=None), 120)
            store.load.put()
            # A real one loses its lease and restarts. This one would take the silence for that of all machines.
            signal("KILL", "kube-controller-manager")
        finally:
            signal("CONT")
        time.sleep(ELECTION_SECONDS)
        store.await_health()


def upgrade(store):
    kubernetes, before = store.kubernetes, store.uids()
    with store.load.running("an upgrade of Holdfast"):
        kubernetes.helm("upgrade", VALUES, "--set", "image.tag=next", "--wait", "--wait-for-jobs", "--timeout=14m")
    assert {it["spec"]["containers"][0]["image"] for it in kubernetes.pods("node").values()} == {f"{REPOSITORY}:next"}
    assert store.uids() == before


def upgrade_the_servers(store):
    def timeline():
        return int(store.sql(store.leader(), "SELECT substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8)"), 16)

    before, first_timeline = store.uids(), timeline()
    with store.load.running("an upgrade of the servers"):
        store.keeps_two_servers(lambda: store.kubernetes.helm(
            "upgrade", VALUES, "--set", "image.tag=next,database.patroni.imageTag=next", "--wait", "--wait-for-jobs", "--timeout=14m"))
    assert not store.uids() & before
    assert timeline() == first_timeline + 1, "the leader restarts last"


def change_the_major_version(store):
    kubernetes = store.kubernetes
    said = kubernetes.helm("upgrade", VALUES, "--set", "database.patroni.imageTag=new-major", fails=True)
    assert "runs PostgreSQL 15, and the new image has PostgreSQL 99" in said, said
    assert "new-major" not in str(kubernetes.get("statefulset", "holdfast-db"))
    for block in manual("A new major version of PostgreSQL"):
        kubernetes.shell(block)
    store.await_health()


def recover(store, empty_database, *options):
    start, *_, finish = manual("A lost database")
    store.kubernetes.shell(start.replace("recover.enabled=true", " ".join(["recover.enabled=true", *options])) + empty_database)
    report = store.kubernetes.shell(finish)
    assert "clean: nothing is broken" in report, report
    store.execute("deployment/holdfast-gateway", "holdfast", "admin", "metadata", "reconcile", "--confirm")
    store.await_health()


def assert_no_leader(store, empty):
    for pod in empty:
        wait_until("the server waits", lambda pod=pod: "waiting for leader" in store.kubernetes.run("kubectl", "logs", pod, fails=None))
    time.sleep(ELECTION_SECONDS)
    assert not any(map(is_ready, store.kubernetes.pods("database").values()))
    assert [store.execute(it, "find", "/data", "-name", "PG_VERSION", fails=None) for it in empty] == [""] * len(empty)


def lose_two_volumes(store):
    """The remaining one is outdated."""
    survivor = store.standbys()[0]
    others = [it for it in SERVERS if it != survivor]
    with store.stopped(survivor):
        time.sleep(10)
        store.load.each(store.load.put, range(20))
        # The journal lacks the last seconds.
        time.sleep(10)
        store.lose_volumes(*others)
    wait_until("the survivor runs", lambda: "accepting" in store.execute(survivor, "pg_isready", fails=None))
    assert_no_leader(store, others)
    store.kubernetes.shell(manual("One server is left")[0].replace("holdfast-db-2", survivor))
    point = store.await_status(r"restore point (before-[0-9-]+)")[1]
    # A worker writes the point to the drives.
    time.sleep(30)
    recover(store, manual("A lost database")[1], f"--set 'recover.options={{--point,{point}}}'")


def lose_all_volumes(store):
    time.sleep(10)
    store.lose_volumes(*SERVERS)
    assert_no_leader(store, SERVERS)
    recover(store, manual("A lost database")[2])


def uninstall(kubernetes):
    kubernetes.run("helm", "uninstall", "holdfast")
    # Helm does not delete a failed hook, which expires after a day.
    kubernetes.run("kubectl", "wait", "--for=delete", "pods", "-l", "app.kubernetes.io/component!=database-check", "--timeout=5m")


def install_again(store):
    uninstall(store.kubernetes)
    store.kubernetes.helm("install", VALUES, "--wait", "--wait-for-jobs", "--timeout=14m")
    store.await_health()


def restore_old_configmaps(store):
    """They name a leader that has since missed writes, and that starts first."""
    kubernetes, old = store.kubernetes, store.leader()
    selection = ["configmaps", "-l", "holdfast/database=holdfast-db"]
    backup = [it | {"metadata": {key: it["metadata"].get(key) for key in ["name", "labels", "annotations"]}} for it in kubernetes.get(*selection)["items"]]
    others = [store.machine(it) for it in store.standbys()]
    with store.stopped(old):
        wait_until("a standby leads", lambda: store.leader() not in [None, old])
        store.load.each(store.load.put, range(20))
        uninstall(kubernetes)
    kubernetes.run("kubectl", "delete", *selection)
    kubernetes.create(*backup)
    kubernetes.run("kubectl", "cordon", *others)
    kubernetes.helm("install", VALUES)
    wait_until("the old leader waits", lambda: "was the leader" in kubernetes.run("kubectl", "logs", old, fails=None))
    time.sleep(15)
    assert store.leader() is None
    kubernetes.run("kubectl", "uncordon", *others)
    store.await_health()


def restore_the_leaders_volume(store):
    """A copy of the running server stands in for a snapshot."""
    kubernetes, old = store.kubernetes, store.leader()
    volume = kubernetes.folder.joinpath(*kubernetes.get("pvc", f"data-{old}")["spec"]["volumeName"].split("-"))
    store.sql(old, "CHECKPOINT")
    run("cp", "-a", volume / "postgresql", volume / "snapshot", fails=None)
    store.load.each(store.load.put, range(20))
    uninstall(kubernetes)
    shutil.rmtree(volume / "postgresql")
    (volume / "snapshot").rename(volume / "postgresql")
    kubernetes.helm("install", VALUES)
    wait_until("a standby leads", lambda: store.leader() not in [None, old])
    kubernetes.await_writes()
    store.load.verify()
    store.lose_volumes(old)
    store.await_health()


def install_without_the_claims(kubernetes):
    uninstall(kubernetes)
    kubernetes.run("kubectl", "delete", "pvc", "--all")
    kubernetes.shell(re.search(r"For a new, empty store, run: (.*)", kubernetes.helm("install", VALUES, fails=True))[1])
    kubernetes.run("kubectl", "delete", "service", "outside")
    kubernetes.helm("install", VALUES | {"database": {"patroni": {"storageClass": "small", "size": "400Mi"}}})
    return Store(kubernetes)


def leave_a_standby_behind(store):
    leader, standby = store.leader(), store.standbys()[0]
    store.execute(standby, "touch", "/data/postgresql/old")
    with store.load.running("a standby falls behind"):
        with store.stopped(standby):
            store.await_status(f"{standby}.* offline")
            store.sql(leader, *["SELECT pg_logical_emit_message(true, '', '')", "SELECT pg_switch_wal()", "CHECKPOINT"] * 30)
            assert int(store.sql(leader, "SELECT sum(size) FROM pg_ls_waldir()")) < 300 << 20
        store.await_health()
    assert "this standby is rebuilt" in store.kubernetes.run("kubectl", "logs", standby)
    store.execute(standby, "test", "!", "-e", "/data/postgresql/old")


def fill_the_leaders_volume(store):
    leader = store.leader()

    def leave(mib):
        store.execute(leader, "sh", "-c", f"fallocate -l $(($(df -m --output=avail /data | tail -1) - {mib}))M /data/filler{mib}")

    with store.load.running("the leader's volume fills"):
        leave(900)
        store.await_status(f"the database's disk on {leader} is nearly full")
        assert store.leader() == leader
        leave(100)
        wait_until("a standby leads", lambda: store.leader() not in [None, leader])
        store.await_status(f"the database's disk on {leader} is full")
        store.execute(leader, "sh", "-c", "rm /data/filler*")
        store.await_health()


def test_an_older_release_is_encrypted_only_on_request(kubernetes):
    kubernetes.helm("install", VALUES, chart=kubernetes.older_chart())
    store = Store(kubernetes)
    store.await_health()
    with store.load.running("an upgrade from ba11d88e"):
        store.keeps_two_servers(lambda: kubernetes.helm("upgrade", VALUES, "--wait", "--wait-for-jobs", "--timeout=14m"))
        store.await_health()
    assert tls_of_connections(store) == {"holdfast|f", "postgres|f", "replicator|f"}
    kubernetes.shell(manual("Encrypt an existing release")[0])
    store.await_health()
    assert_encrypted(store)


def test_the_charts_own_database(kubernetes):
    kubernetes.shell(manual("A cluster")[0])
    store = Store(kubernetes)
    assert kubernetes.shell(manual("The database")[0]).count("streaming") == 2
    assert_encrypted(store)
    for event in [kill_the_leaders_machine, restart_a_standby, drain_machines, lose_the_leaders_volume, stop_the_api_server,
                  change_the_major_version, lose_two_volumes, lose_all_volumes, install_again, restore_old_configmaps,
                  restore_the_leaders_volume, upgrade, upgrade_the_servers]:
        event(store)
    assert_encrypted(store)
    store = install_without_the_claims(kubernetes)
    leave_a_standby_behind(store)
    fill_the_leaders_volume(store)
    uninstall(kubernetes)
    kubernetes.shell(manual("Uninstall")[0])
    left = kubernetes.run("kubectl", "get", "pvc,secrets,configmaps", "-o", "name")
    assert left.split() == ["configmap/kube-root-ca.crt"]
