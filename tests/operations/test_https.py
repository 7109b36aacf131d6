"""HTTPS certificates: their expiry, their replacement, and the options of `cluster init`."""

import json
import re
import socket
import ssl
import subprocess
import time
import tomllib

import pytest
from lab.cluster import BareCluster
from lab.host import days_ago, fetch, free_port, wait
from lab.store import Store

# Used only inside certificates and generated files. All connections go to loopback.
NAME = "s3.example.com"
INIT = "holdfast cluster init m1=10.0.0.1 m2=10.0.0.2 m3=10.0.0.3 --drive /srv/disk1"
OPENSSL = """[ca]
default_ca = own
[own]
database = index
serial = serial
new_certs_dir = .
default_md = sha256
policy = any
copy_extensions = copy
[any]
commonName = supplied
"""
UNVERIFIED = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
UNVERIFIED.check_hostname, UNVERIFIED.verify_mode = False, ssl.CERT_NONE


def issue(store, folder, days=(-1, 89), names=f"DNS:{NAME}"):
    """Writes a self-signed pair with certbot's file names, and returns the certificate."""
    (store.folder / folder).mkdir(exist_ok=True)
    (store.folder / folder / "openssl.cnf").write_text(OPENSSL)
    begins, ends = (time.strftime("%Y%m%d%H%M%SZ", time.gmtime(time.time() + it * 86400)) for it in days)
    store.shell(f"""cd {folder} && : >index &&
        openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout privkey.pem -out request \
            -subj /CN=test -addext 'subjectAltName={names}' &&
        openssl ca -batch -notext -selfsign -rand_serial -config openssl.cnf -keyfile privkey.pem -in request \
            -startdate {begins} -enddate {ends} -out fullchain.pem""")
    return (store.folder / folder / "fullchain.pem").read_text()


def pair(folder):
    return f"{folder}/fullchain.pem {folder}/privkey.pem"


def refusal(store, command):
    return store.shell(f"! {command} 2>&1")


class Server:
    """A process with the pair in `folder`, or with plain HTTP. `admin` is the command as it runs on its machine."""

    def __init__(self, store, role, name, folder="first", config=""):
        self.store, self.role, self.name, self.port, self.s3 = store, role, name, free_port(), free_port()
        self.url = f"{'https' if folder else 'http'}://127.0.0.1:{self.port}"
        self.admin = f"holdfast admin --config {name}.toml"
        config += f'cluster.data = "{name}"\nadmin.listen = "127.0.0.1:{self.port}"\n'
        if folder:
            config += f'tls = {{cert = "{folder}/fullchain.pem", key = "{folder}/privkey.pem"}}\n'
        if role != "worker":
            config += f'gateway.listen = "127.0.0.1:{self.s3}"\n'
        if role != "serve":
            store.shell(f"holdfast admin certs {role} {name}")
            config += f'peers.{store.peers} = "holdfast-certs/{role}-{name}{"/secret" * (store.peers == "secret")}"\n'
        (store.folder / f"{name}.toml").write_text(config)

    def start(self, binary=None):
        self.process = self.store.run(self.name, binary or self.store.binary, self.role, "--config", f"{self.name}.toml")

        def responds():
            assert self.process.poll() is None, (self.store.folder / f"{self.name}.log").read_text()
            return self.get("/healthz")[0] == 200

        wait(self.name, responds)
        return self

    def stop(self):
        self.process.terminate()
        self.process.wait()

    def get(self, path):
        return fetch(self.url + path, tls=UNVERIFIED)

    def certificate(self):
        return ssl.get_server_certificate(("127.0.0.1", self.port if self.role == "worker" else self.s3))

    def findings(self):
        status = json.loads(self.store.shell(f"{self.admin} --json status"))
        return {it["code"]: it for it in status["findings"] if it["code"].startswith("https-")}

    def seconds_left(self):
        return int(re.search(rb"^holdfast_https_certificate_seconds (\d+)", self.get("/metrics")[2], re.MULTILINE)[1])


@pytest.fixture
def store():
    store = Store()
    yield store
    store.close()


def test_serve_reports_an_expired_certificate_until_it_is_replaced(store):
    expired = issue(store, "first", (-100, -10))
    server = Server(store, "serve", "one", config='audit.target = "audit.log"\n').start()
    assert "expired 10 d" in refusal(store, "holdfast check-config one.toml")
    finding = server.findings()["https-certificate-expiring"]
    assert (finding["severity"], server.seconds_left()) == ("critical", 0)

    new = issue(store, ".")
    issue(store, "future", (2, 90))
    other = issue(store, "other", names="DNS:www.example.com")
    for files, reason in [("fullchain.pem first/privkey.pem", "does not belong"), ("fullchain.pem", "no usable key"),
                          (pair("first"), "expired"), (pair("future"), "not valid"), (pair("other"), f"not for {NAME}"),
                          ("", "name the files")]:
        assert reason in refusal(store, f"{server.admin} https set {files}")
    assert server.certificate() == expired

    store.shell("HOLDFAST_CONFIG=one.toml " + finding["next_step"].split("`")[1])
    assert (server.certificate(), server.findings()) == (new, {})
    assert server.seconds_left() // 86400 in (88, 89)
    assert store.shell("holdfast check-config one.toml") == "one.toml: good\n"
    store.shell(f"{server.admin} https set {pair('other')} --drop-names")
    server.stop()
    assert server.start().certificate() == other
    audit = (store.folder / "audit.log").read_text()
    assert "SetHttpsCertificate" in audit and "BEGIN" not in audit
    assert (store.folder / "one/https.pem").stat().st_mode & 0o077 == 0


def test_a_replacement_is_checked_for_addresses_and_intermediates(store):
    issue(store, "first", names="critical,IP:10.0.0.50,IP:fd00::50")
    server = Server(store, "serve", "one").start()
    for names, missing in [(f"DNS:{NAME}", "10.0.0.50"), ("IP:10.0.0.50", "fd00::50")]:
        issue(store, "new", names=names)
        assert f"not for {missing}" in refusal(store, f"{server.admin} https set {pair('new')}")

    issue(store, "new", names=f"IP:fd00::50,DNS:{NAME},IP:10.0.0.50")
    store.shell("""openssl x509 -req -in new/request -copy_extensions copy -subj /CN=leaf -out cert.pem \
        -CA first/fullchain.pem -CAkey first/privkey.pem && cat cert.pem first/fullchain.pem >fullchain.pem""")
    for command in [f"{server.admin} https set", f"{INIT} --dry-run --https"]:
        for file in ["cert.pem", "fullchain.pem", "new/fullchain.pem"]:
            assert ("no intermediate" in store.shell(f"{command} {file} new/privkey.pem 2>&1")) == (file == "cert.pem")


def test_files_that_are_renewed_after_a_replacement_take_effect(store):
    issue(store, "first", (-80, 10))
    server = Server(store, "serve", "one").start()
    assert server.findings()["https-certificate-expiring"]["severity"] == "warning"
    new = issue(store, "new")
    store.shell(f"{server.admin} https set {pair('new')}")
    issue(store, "first", (-0.5, 90))
    wait("the files are read", lambda: "ignoring the changed TLS files" in (store.folder / "one.log").read_text())
    assert server.certificate() == new
    renewed = issue(store, "first", (2 / 86400, 90))
    wait("the renewed files are served", lambda: server.certificate() == renewed)


@pytest.mark.parametrize("days, warns", [((-65, 25), False), ((-75, 15), True), ((-340, 25), True), ((-4, 2), False)])
def test_check_config_warns_once_a_renewal_is_overdue(store, days, warns):
    issue(store, "first", days)
    Server(store, "serve", "one")
    assert ("certificate expires in" in store.shell("holdfast check-config one.toml")) == warns


def test_a_cluster_gets_a_public_certificate_everywhere():
    with BareCluster(peers="certs") as store:
        first, second, third = (issue(store, it) for it in ["first", "second", "third"])
        worker, g1, g2 = (Server(store, *it).start() for it in [("worker", "w1"), ("gateway", "g1"), ("gateway", "g2")])
        # Only the worker can answer this, and its certificate does not have its address.
        assert "repair" in store.shell(f"{g1.admin} worker list")
        assert g2.certificate() == first
        g2.stop()
        store.shell(f"RENEWED_LINEAGE=second {g1.admin} https set")
        assert [g1.certificate(), worker.certificate()] == [second] * 2
        g1.stop()
        assert [g2.start().certificate(), g1.start().certificate()] == [second] * 2
        assert g2.findings() == {}

        # A folder in the place of the temporary file keeps g2 from saving.
        (store.folder / "g2/https.new").mkdir()
        command = store.run("set", *f"{worker.admin} https set {pair('third')}".split())
        wait("g1 has switched", lambda: g1.certificate() == third)
        finding = wait("the finding", lambda: g1.findings().get("https-certificate-outdated"))
        assert f"{g2.url} (can't write" in finding["cause"] and command.poll() != 0
        (store.folder / "g2/https.new").rmdir()
        wait("the finding ends", lambda: not g1.findings())
        assert g2.certificate() == third

        plain = Server(store, "gateway", "g3", folder=None).start()
        assert plain.url in g1.findings()["https-missing"]["cause"]
        assert "the key was not sent" in refusal(store, f"{plain.admin} https set {pair('third')}")
        assert "plain HTTP" in refusal(store, f"{g1.admin} https set {pair('third')}")
        # The plain gateway forwards this to the worker, under its own peer certificate.
        assert [it.get("/peer/v1/https")[0] for it in [worker, g1, plain]] == [403] * 3
        assert b"only for gateways and workers" in plain.get("/peer/v1/https")[2]


def test_a_gateway_that_was_off_for_a_year_starts_with_the_current_certificate():
    with BareCluster(peers="certs") as store:
        store.shell(f"rm -r holdfast-certs; {days_ago(400)} holdfast admin certs init")
        for holder in ["worker w1", "gateway g1"]:
            store.shell(f"{days_ago(400)} holdfast admin certs {holder}")
        issue(store, "first", (-400, -310))
        new, worker = issue(store, "new"), Server(store, "worker", "w1").start()
        store.shell(f"{worker.admin} https set {pair('new')}")
        gateway = Server(store, "gateway", "g1").start()
        assert gateway.certificate() == new
        assert "repair" in store.shell(f"{gateway.admin} worker list")


def test_a_cluster_with_a_peer_secret_keeps_using_its_files():
    with BareCluster(environment={"SSL_CERT_FILE": "first/fullchain.pem"}) as store:
        issue(store, "first", names="IP:127.0.0.1")
        Server(store, "worker", "w1").start()
        gateway = Server(store, "gateway", "g1").start()
        assert "repair" in store.shell(f"{gateway.admin} worker list")
        assert "[peers] certs" in refusal(store, f"{gateway.admin} https set {pair('first')}")


def own_server(store, machine="m1"):
    """`serve` with the file that `cluster init` wrote for a machine."""
    (store.folder / "first").mkdir(exist_ok=True)
    store.shell(f"for file in {pair('first')}; do cp holdfast-cluster/machines/{machine}/etc/holdfast/https.pem $file; done")
    return Server(store, "serve", "one")


def verified_serial(store, server, host):
    """Verifies as strictly as Python 3.13 does."""
    trust = ssl.create_default_context(cafile=store.folder / "holdfast-cluster/https-authority.pem")
    trust.verify_flags |= ssl.VERIFY_X509_STRICT
    with socket.create_connection(("127.0.0.1", server.s3)) as plain, trust.wrap_socket(plain, server_hostname=host) as connection:
        return connection.getpeercert()["serialNumber"]


def test_own_certificates_renew_themselves_until_the_user_replaces_them(store):
    printed = store.shell(f"{days_ago(400)} {INIT} --address {NAME}=10.0.0.50")
    authority = store.folder / "holdfast-cluster/https-authority.pem"
    line = f"export AWS_CA_BUNDLE={authority}\n"
    assert line in printed and line in (store.folder / "holdfast-cluster/root-key.env").read_text()
    # The certificate in the file has expired.
    server = own_server(store)
    assert store.shell("holdfast check-config one.toml") == "one.toml: good\n"
    store.environment["HOLDFAST_TEST_HTTPS_SECONDS"] = "10"
    first = verified_serial(store, server.start(), "10.0.0.1")
    wait("it is renewed", lambda: verified_serial(store, server, "10.0.0.1") != first)
    for host in [NAME, f"photos.{NAME}", "10.0.0.50", "localhost"]:
        verified_serial(store, server, host)
    with pytest.raises(ssl.SSLCertVerificationError):
        verified_serial(store, server, "10.0.0.2")

    # The issuer on a machine can't certify another site.
    users = issue(store, "users", names="DNS:www.example.org")
    issuer = "holdfast-cluster/https-issuer.pem"
    store.shell(f"openssl x509 -req -in users/request -copy_extensions copy -CA {issuer} -out forged.pem")
    assert "permitted subtree violation" in refusal(store, f"openssl verify -CAfile {authority} -untrusted {issuer} forged.pem")

    store.shell(f"{server.admin} https set {pair('users')}")
    server.stop()
    store.shell("holdfast cluster init --address other.example.com=10.0.0.50")
    server = own_server(store).start()
    assert server.certificate() == users
    server.stop()
    store.shell("holdfast cluster init --own-https")
    verified_serial(store, own_server(store).start(), "other.example.com")


def test_init_keeps_the_authority_and_the_choice_of_protocol(store):
    out = store.folder / "holdfast-cluster"

    def files():
        return {it: it.read_text() for it in out.rglob("https*.pem")}

    def schemes(options):
        store.shell(f"holdfast cluster init {options}")
        store.shell("holdfast cluster init")
        variables, config = (out / "root-key.env").read_text(), (out / "machines/m1/etc/holdfast/holdfast.toml").read_text()
        return "https://" in variables, "[tls]" in config, "AWS_CA_BUNDLE" in variables

    store.shell(INIT)
    before, key = files(), (out / "https-authority-key.pem").read_text().split("PRIVATE KEY-----")[1].split()[0]
    assert not [it for it in (out / "machines").rglob("*") if it.is_file() and key in it.read_text()]
    # A recovered folder has no key.
    (out / "https-authority-key.pem").rename(store.folder / "key")
    store.shell("holdfast cluster init m4=10.0.0.4 --drive /srv/disk1")
    assert f"no HTTPS certificate for {NAME}" in refusal(store, f"holdfast cluster init --address {NAME}=10.0.0.50")
    (store.folder / "key").rename(out / "https-authority-key.pem")
    assert before.items() < files().items()
    store.shell(f"openssl verify -verify_ip 10.0.0.4 -CAfile {out}/https-authority.pem -untrusted {out}/https-issuer.pem "
                f"{out}/machines/m4/etc/holdfast/https.pem")

    issue(store, "first")
    assert "all clients must use http://" in store.shell("holdfast cluster init --plain-http --dry-run")
    assert schemes("--plain-http") == (False, False, False)
    assert not list(out.glob("machines/*/etc/holdfast/https.pem"))
    assert schemes(f"--https {pair('first')}") == (True, True, False)
    assert schemes(f"--own-https --address {NAME}=10.0.0.50") == (True, True, True)
    assert files()[out / "https-authority.pem"] == before[out / "https-authority.pem"]
    store.shell(f"rm {out}/https-*.pem")
    assert "--own-https" in refusal(store, "holdfast cluster init")
    assert schemes("--own-https") == (True, True, True)
    assert files()[out / "https-authority.pem"] != before[out / "https-authority.pem"]


def test_init_gives_later_machines_https_and_the_address(store):
    certificate, out = issue(store, "first"), store.folder / "holdfast-cluster"
    (store.folder / "first/fullchain.pem").write_text("\ufeff" + certificate, newline="\r\n")
    store.shell(f"{INIT} --https {pair('first')}")
    assert f"=https://{NAME}:9000\n" in (out / "root-key.env").read_text()
    store.shell(f"rm -r first; holdfast cluster init --address {NAME}=10.0.0.50")
    store.shell("holdfast cluster init m4=10.0.0.4 --drive /srv/disk1")
    assert f"=https://{NAME}\n" in (out / "root-key.env").read_text()
    etc = out / "machines/m4/etc/holdfast"
    config = tomllib.loads((etc / "holdfast.toml").read_text())
    assert config["tls"]["cert"] == "/etc/holdfast/https.pem" and (etc / "https.pem").read_text().startswith(certificate)
    assert (config["gateway"]["public_url"], config["gateway"]["trusted_proxies"]) == (f"https://{NAME}", ["10.0.0.50"])
    assert config["gateway"]["probe_url"] == "https://10.0.0.50:443"
    assert "server m4" in (out / "machines/m1/etc/holdfast/haproxy.cfg").read_text()
    store.shell("holdfast cluster init --address none")
    assert "prox" not in (etc / "holdfast.toml").read_text()


@pytest.mark.parametrize("net", ["10.0.0.", "fd00::"])
def test_init_gives_each_region_its_address(store, net):
    machines = " ".join(f"m{it}={net}{it},region={'east' if it < 4 else 'west'}" for it in range(1, 7))
    init = f"holdfast cluster init {machines} x={net}7,witness --drive /srv/disk1"
    assert "region=REGION" in refusal(store, f"{init} --address {net}50")
    store.shell(f"{init} --address {net}50,region=east --address {NAME},balancer={net}60,region=west,port=8080")
    out = store.folder / "holdfast-cluster"
    for file, servers in [("machines/m1/etc/holdfast/haproxy.cfg", "123"), ("haproxy-west.cfg", "456")]:
        subprocess.run(["/usr/sbin/haproxy", "-c", "-f", out / file], check=True)
        assert set(re.findall(r"server m(\d)", (out / file).read_text())) == set(servers)
    assert f'public_url = "https://{NAME}:8080"' in (out / "machines/m4/etc/holdfast/holdfast.toml").read_text()
    assert {it.parent.name for it in out.glob("machines/*/keepalived.conf.in")} == {"m1", "m2", "m3"}
    store.shell("cd holdfast-cluster/machines/m1; sed 's|/etc/|etc/|' etc/holdfast/holdfast.toml >here.toml; holdfast check-config here.toml")


def test_init_refuses_mistakes_before_it_writes(store):
    issue(store, "first")
    issue(store, "old", (-9, -1))
    for options, reason in [
        ("--https first/fullchain.pem old/privkey.pem", "does not belong"),
        (f"--https {pair('old')}", "expired"),
        (f"--https {pair('first')} --address 10.0.0.50", "not for 10.0.0.50"),
        (f"--https {pair('first')} --plain-http", "cannot be used with"),
        ("--address 10.0.0.2", "address of m2"),
        ("--address fd00::50", "mix IPv4 and IPv6"),
        (f"--address {NAME}", "NAME=IP"),
        ("--address ''", "NAME=IP"),
        (f"--address https://{NAME}=10.0.0.50", "not a host name"),
        ("--address 10.0.0.50,port=9000", "another port"),
        ("--address 10.0.0.50,region=west", "no region west"),
        ("--address 10.0.0.50 --address 10.0.0.51", "twice"),
    ]:
        assert reason in refusal(store, f"{INIT} {options}")
    assert not (store.folder / "holdfast-cluster").exists()
