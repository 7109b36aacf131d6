"""Peer certificates renew themselves. libfaketime issues certificates in the past, so few tests wait for an expiry."""

import contextlib
import json
import re
import shutil
import ssl
import subprocess

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from lab import host
from lab.cluster import BareCluster
from lab.host import BINARY, fetch, free_port, listens, wait
from lab.machines import Machines
from lab.postgres import Database
from lab.region_loss import RegionLoss
from lab.store import Store

DAY = 86400
BODY = bytes(range(256)) * 1024
CODES = {"certificate-expiring", "no-certificate-renewal", "authority-expiring"}


class Site(BareCluster):
    """Separate processes named like `node-n1`. Each has its own copy of its certificate folder."""

    def start(self):
        self.database.start()
        self.ports, self.running, self.s3_port = {}, {}, free_port()
        self.s3_url, self.admin_url = self.url(self.s3_port), self.url(self.port("worker-w1"))
        self.s3 = self.client("s3", retries={"total_max_attempts": 1})

    def port(self, name):
        return self.ports.setdefault(name, free_port())

    def certs(self, words, days_ago=0):
        return self.shell(f"{host.days_ago(days_ago)} {BINARY} admin certs {words}")

    def issue_without_renewal(self, days_ago=0):
        """The certificates of releases before 0.13: the root may sign no authority, and no worker has a renewer."""
        self.certs("init", days_ago)
        file = self.folder / "holdfast-certs/authority-key.pem"
        root, key = x509.load_pem_x509_certificate(file.read_bytes()), serialization.load_pem_private_key(file.read_bytes(), None)
        builder = x509.CertificateBuilder(root.issuer, root.subject, key.public_key(), root.serial_number,
                                          root.not_valid_before_utc, root.not_valid_after_utc)
        for it in root.extensions:
            builder = builder.add_extension(x509.BasicConstraints(True, 0) if isinstance(it.value, x509.BasicConstraints) else it.value, it.critical)
        old, new = (it.public_bytes(serialization.Encoding.PEM) for it in [root, builder.sign(key, hashes.SHA256())])
        assert old in file.read_bytes()
        for pem in file.parent.glob("*.pem"):
            pem.write_bytes(pem.read_bytes().replace(old, new))
        self.issue(*ALL, days_ago=days_ago)
        self.shell("rm */worker-w1/renewer.pem")

    def issue(self, *names, **options):
        for name in names:
            shutil.rmtree(self.folder / "holdfast-certs" / name, ignore_errors=True)
            self.certs(name.replace("-", " "), **options)
        self.copy(*names)

    def copy(self, *names, source="holdfast-certs"):
        for name in names or self.running:
            shutil.copytree(self.folder / source / name, self.folder / "peers" / name, dirs_exist_ok=True)

    def boot(self, *names):
        for name in names:
            (role, short), address = name.split("-"), f"127.0.0.1:{self.port(name)}"
            if role == "node":
                drives = [self.folder / name / str(it) for it in range(6)]
                for drive in drives:
                    drive.mkdir(parents=True, exist_ok=True)
                config = f'[storage_node]\nnode = "{short}"\nlisten = "{address}"\nshared_disk = true\n'
                config += f"drives = {json.dumps([str(it) for it in drives])}\n"
            else:
                config = f'cluster.data = "{name}"\nadmin.listen = "{address}"\n'
                config += f'gateway.listen = "127.0.0.1:{self.s3_port}"\n' * (role == "gateway")
            (self.folder / f"{name}.toml").write_text(f'{config}[peers]\ncerts = "peers/{name}"\n')
            self.running[name] = self.run(name, BINARY, role.replace("node", "storage-node"), "--config", f"{name}.toml")
            if role == "node":
                wait(name, lambda name=name: listens(self.port(name)))
            else:
                self.await_port(name, self.port(name))

    def halt(self, *names):
        for name in names:
            self.running[name].terminate()
            self.running.pop(name).wait()

    def add(self, name, options=""):
        self.admin(f"node add {name} --address 127.0.0.1:{self.port(f'node-{name}')} {options}")

    def form(self):
        self.boot("node-n1", "worker-w1")
        self.add("n1")
        self.boot("gateway-g1")
        self.await_writes()
        self.s3.create_bucket(Bucket="photos")
        self.serves()

    def await_writes(self):
        wait("writes", lambda: fetch(self.url(self.port("gateway-g1")) + "/readyz?writes")[0] == 200)

    def serves(self):
        self.s3.put_object(Bucket="photos", Key="a", Body=BODY)
        assert self.read("photos", "a") == BODY

    def log(self, name):
        return (self.folder / f"{name}.log").read_text()

    def renewals(self, name):
        return self.log(name).count("using a renewed peer certificate")

    def findings(self):
        status = json.loads(self.admin("--json status || true"))
        return {it["code"]: json.dumps(it) for it in status["findings"] if it["code"] in CODES}

    def follow(self, advice):
        """Runs the advised command as printed, and copies the folders."""
        output = self.shell(re.search("`(holdfast .*?)`", advice)[1])
        self.copy()
        return output

    def shown_is_valid(self, name, for_days=0):
        certificate = ssl.get_server_certificate(("127.0.0.1", self.port(name)))
        command = ["openssl", "x509", "-checkend", str(for_days * DAY)]
        return subprocess.run(command, input=certificate, text=True, capture_output=True, check=False).returncode == 0

    def serial(self, peer):
        return next(it["serial"] for it in json.loads(self.certs("list --json")) if it["peer"] == peer)


ALL = ["node-n1", "worker-w1", "gateway-g1"]


@pytest.fixture
def site():
    with Site(database=lambda folder: Database(folder, standbys=0)) as it:
        yield it


def test_old_and_expired_certificates_are_renewed(site):
    site.certs("init", days_ago=1000)
    site.issue("node-n1", days_ago=350)
    site.issue("worker-w1", "gateway-g1", days_ago=400)
    site.form()
    wait("the node's renewal", lambda: site.shown_is_valid("node-n1", for_days=364))
    site.serves()
    site.shell("for name in $(ls peers); do diff -r peers/$name holdfast-certs/$name || exit; done")


def test_a_cluster_that_was_off_recovers_and_then_restarts_without_a_worker(site):
    site.certs("init", days_ago=1000)
    site.issue(*ALL)
    site.form()
    site.halt(*reversed(ALL))
    site.issue(*ALL, days_ago=700)
    assert "gateway/g1 has expired" in site.shell("! holdfast check-config gateway-g1.toml --role gateway 2>&1")
    site.boot("node-n1", "gateway-g1")
    assert fetch(site.url(site.port("gateway-g1")) + "/readyz?writes")[0] == 503
    site.boot("worker-w1")
    site.await_writes()
    assert site.read("photos", "a") == BODY
    wait("no finding", lambda: not site.findings())

    wait("the copies", lambda: len(list(site.folder.glob("**/renewed-*.pem"))) == 8)
    site.halt(*reversed(ALL))
    for name in ALL:
        assert "expired" not in site.shell(f"holdfast check-config {name}.toml 2>&1")
    site.boot("node-n1", "gateway-g1")
    site.await_writes()
    site.serves()
    site.shell("openssl verify -CAfile peers/node-n1/authority.pem -untrusted node-n1/0/renewed-node.pem node-n1/0/renewed-node.pem")


def test_only_current_members_are_renewed_and_only_in_time(site):
    site.certs("init", days_ago=1000)
    refused = ["node-removed", "node-revoked", "node-late"]
    site.issue("worker-w1", "node-n1", *refused)
    site.boot("worker-w1", "node-n1", *refused)
    for name in ["n1", "removed", "revoked", "late"]:
        site.add(name, "--without-drives")
    site.admin("node remove removed")
    site.halt("worker-w1", "node-n1", *refused)
    site.issue("node-n1", "node-removed", "node-revoked", "gateway-g1", days_ago=400)
    site.issue("node-late", days_ago=740)
    site.certs(f"revoke {site.serial('node/revoked')}")
    site.certs("revoke gateway/g1")
    site.copy("worker-w1")
    site.boot(*refused, "node-n1", "worker-w1", "gateway-g1")
    wait("the member's renewal", lambda: site.shown_is_valid("node-n1"))
    for cause in ["too long ago", "gateway/g1 is revoked"]:
        wait(cause, lambda cause=cause: cause in site.log("worker-w1"))
    assert [name for name in [*refused, "gateway-g1"] if site.renewals(name)] == []

    status = site.admin("--json status || true")
    site.follow(status[status.index("node/late expired on"):])
    wait("the new certificate", lambda: site.shown_is_valid("node-late"))


def test_renewals_under_load_and_a_restart_that_loses_the_copies(site):
    site.certs("init")
    site.issue(*ALL)
    site.form()
    site.shell("HOLDFAST_TEST_CERTIFICATE_SECONDS=50 holdfast admin certs renew --all")
    site.copy()
    # After five renewals, the originals are beyond the time limit.
    wait("five renewals", lambda: site.serves() or min(map(site.renewals, ALL)) >= 5, seconds=600)
    site.halt(*reversed(ALL))
    for copy in site.folder.glob("**/renewed-*.pem"):
        copy.unlink()
    site.boot(*ALL)
    site.await_writes()
    site.serves()


def test_a_released_cluster_gets_renewal_by_the_advised_command(site):
    site.issue_without_renewal(days_ago=200)
    site.form()
    output = site.follow(site.findings()["no-certificate-renewal"])
    assert output.startswith("worker/w1: copy") and output.count("\n") == 1
    wait("the renewal", lambda: site.renewals("gateway-g1") and not site.findings())
    site.serves()


def test_the_advice_for_an_expiring_certificate_works(site):
    site.certs("init", days_ago=350)
    site.issue(*ALL, days_ago=350)
    site.shell("rm */worker-w1/renewer.pem")
    site.form()
    site.follow(site.findings()["certificate-expiring"])
    wait("no finding", lambda: site.serves() or not site.findings())


def test_an_expiring_authority_is_named_and_replaced_under_load(site):
    site.certs("init", days_ago=3640)
    site.issue(*ALL, days_ago=360)
    site.form()
    wait("renewals up to the authority's end", lambda: all(map(site.renewals, ALL)))
    wait("one finding", lambda: list(site.findings()) == ["authority-expiring"])
    advice = site.findings()["authority-expiring"]
    assert site.serial("authority") in advice
    for _ in ["begin", "switch", "finish"]:
        before = {name: site.log(name).count("reloaded peer") for name in ALL}
        advice = site.follow(advice)
        wait("the reload", lambda before=before: site.serves() or all(site.log(it).count("reloaded peer") > before[it] for it in ALL))
    wait("no finding", lambda: site.serves() or not site.findings())


def test_an_expired_authority_is_named(site):
    site.environment["HOLDFAST_TEST_AUTHORITY_SECONDS"] = str(DAY)
    site.certs("init", days_ago=2)
    site.issue(*ALL, days_ago=2)
    with pytest.raises(AssertionError, match=f"the certificate authority {site.serial('authority')} expired on"):
        site.boot("worker-w1")
    advice = site.shell("! holdfast admin certs renew 2>&1")
    for _ in ["begin", "switch", "finish"]:
        advice = site.follow(advice)
    site.copy(*ALL)
    site.form()


def test_certificates_of_another_issuer_raise_no_finding(site):
    site.certs("init", days_ago=1000)
    site.certs("intermediate")
    site.environment["HOLDFAST_TEST_CERTIFICATE_SECONDS"] = str(3 * DAY)
    for name in ALL:
        site.certs(f"--dir holdfast-certs/intermediate {name.replace('-', ' ')}", days_ago=2)
    site.copy(*ALL, source="holdfast-certs/intermediate")
    site.form()
    assert site.findings() == {}
    assert not list(site.folder.glob("**/renewer.pem"))


def test_a_released_root_makes_way_for_an_intermediate(site):
    """As in a Helm release whose Secret has the root's key. Each pod gets the new Secret at another time."""
    site.issue_without_renewal()
    site.form()
    site.certs("intermediate")
    for name in ALL:
        site.certs(f"--dir holdfast-certs/intermediate {name.replace('-', ' ')}")
        site.copy(name, source="holdfast-certs/intermediate")
        wait("the reload", lambda name=name: site.serves() or "reloaded peer" in site.log(name))
    site.serves()
    assert site.findings() == {}


def test_another_region_is_renewed_until_it_is_forgotten():
    with Machines() as cluster:
        def expire(name):
            cluster.shell(f"rm -r holdfast-certs/machine-{name}; {host.days_ago(400)} holdfast admin certs machine {name}")

        def renewals():
            return cluster.sql("SELECT count(*) FROM settings WHERE name LIKE 'renewed-certificate/%'").strip()

        cluster.shell(f"rm -r holdfast-certs; {host.days_ago(400)} holdfast admin certs init")
        cluster.add("e1")
        cluster.admin("region add west")
        west = cluster.add("w1", "west")
        west.kill()
        expire("w1")
        cluster.shell("rm holdfast-certs/machine-w1/renewer.pem")
        west.start("/readyz?writes")
        assert renewals() == "2"

        west.kill()
        wait("region forget", lambda: cluster.admin("region forget west --yes >&2 && echo done || sleep 5"), seconds=300)
        config = cluster.folder / "w1.toml"
        original = config.read_text()
        config.write_text(original.replace("layout =", "wait_for_region = true, layout ="))
        with pytest.raises(AssertionError, match="only as a new machine"):
            west.start()
        config.write_text(original)
        expire("w1")
        with pytest.raises(AssertionError, match="only as a new machine"):
            west.start()
        assert renewals() == "2"


def test_the_forgotten_first_region_takes_only_new_machines():
    with Machines() as cluster:
        east = cluster.add("e1")
        cluster.admin("region add west")
        cluster.admin_url = cluster.add("w1", "west").admin_url
        east.kill()
        wait("region forget", lambda: cluster.admin("region forget us-east-1 --yes >&2 && echo done || sleep 5"), seconds=300)
        with pytest.raises(AssertionError, match="only as a new machine"):
            east.start()
        cluster.add("e2")


def test_gateways_and_workers_start_in_the_forgotten_first_region_only_after_it_is_added_again():
    with RegionLoss() as cluster:
        def start(role, name, config=""):
            listen = f'gateway.listen = "127.0.0.1:{free_port()}"' if role == "gateway" else ""
            return cluster.start_role(role, name, free_port(), f'{listen}\nmetadata.failover = "standbys"\n{config}')

        def forget():
            cluster.sql("""UPDATE processes SET seen_ms = seen_ms - 60000 WHERE detail NOT LIKE '%"region":"west"%'""")
            return cluster.admin("region forget us-east-1 --yes >&2 && echo done || true")

        assert "exists already" in cluster.admin("region add us-east-1 2>&1 || true")
        cluster.kill_east()
        wait("region forget", forget)
        for role, name, config in [("gateway", "g1", ""), ("worker", "w1", 'cluster.region = "us-east-1"')]:
            with pytest.raises(AssertionError, match="removed with `region forget`.*`holdfast admin region add us-east-1`"):
                start(role, name, config)

        cluster.admin("region add us-east-1")
        with pytest.raises(AssertionError, match="only as a new machine"):
            cluster.east.start()
        for process in [start("gateway", "g2"), start("worker", "w2")]:
            process.terminate()
            assert process.wait() == 0

        wait("the second region forget", forget)
        with pytest.raises(AssertionError, match="removed with `region forget`"):
            start("worker", "w3")


def test_an_interrupted_switch_of_the_authority_is_repeated():
    with contextlib.closing(Store()) as store:
        certs, folder = "holdfast admin certs", "holdfast-certs/node-n1"
        store.shell(f"{certs} init && {certs} gateway g1 && {certs} node n1 && {certs} replace begin")
        # A folder in the place of the temporary file interrupts the command.
        store.shell(f"mkdir {folder}/key.new && ! {certs} replace switch && rmdir {folder}/key.new")
        store.shell(store.shell(f"! {certs} replace finish 2>&1").split("`")[1])
        store.shell(f"{certs} replace finish && openssl verify -CAfile {folder}/authority.pem {folder}/cert.pem")


def test_a_released_plan_gains_renewers_and_a_removed_machine_is_revoked(site):
    peers = site.folder / "holdfast-cluster/machines/m1/etc/holdfast/peers"
    site.shell("holdfast cluster init m1=10.0.0.1 m2=10.0.0.2 m3=10.0.0.3 m4=10.0.0.4 --drive /srv/a --drive /srv/b")
    site.shell("find holdfast-cluster -name renewer.pem -delete")
    key = (peers / "key.pem").read_text()
    assert "`holdfast cluster apply" in site.certs("renew")
    # Not the advised command: it would connect to the planned addresses. This one only writes the same folders.
    site.shell("holdfast cluster init")
    assert (peers / "renewer.pem").exists() and (peers / "key.pem").read_text() == key

    serials = {site.serial("node/m4"), site.serial("gateway/m4")}
    site.shell("holdfast cluster init --remove m4")
    assert serials < set((peers / "revoked").read_text().splitlines())
    site.shell("holdfast cluster init m4=10.0.0.4 --drive /srv/a --drive /srv/b")
    assert "revoked" not in site.certs("list")
