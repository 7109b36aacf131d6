"""Which releases encrypt their traffic, and that no upgrade changes it. tests/kubernetes runs the database's servers."""

import json
import shutil
import socket
import ssl

import yaml
from namespace import ROOT, manual, run, wait_until
from pods import GATEWAY, Site
from postgres import PASSWORD
from test_chart import MONITORING, OWN_SECRETS, assert_stored, example, put
from test_patroni import CLUSTER

NOTHING = {"nodes": False, "workers": False, "database": False, "servers": False}
EVERYTHING = dict.fromkeys(NOTHING, True)


def encrypted(objects):
    """Where the manifests require TLS."""
    settings = objects["ConfigMap", "holdfast"]["data"]
    rules = yaml.safe_load(objects["ConfigMap", "holdfast-db-settings"]["data"]["patroni.yaml"])["postgresql"]["pg_hba"]
    return {
        "nodes": "certs = " in settings["node-a.toml"],
        "workers": "[tls]" in settings["worker.toml"],
        "database": "sslmode=verify-full" in json.dumps(objects["Deployment", "holdfast-gateway"]),
        "servers": not any(it.startswith("host ") for it in rules),
    }


def installed(namespace):
    return encrypted(namespace.objects("configmaps,deployments"))


def rendered(namespace, values):
    return {(it["kind"], it["metadata"]["name"]): it for it in yaml.safe_load_all(namespace.helm("template", values))}


def install_ba11d88e(namespace, values):
    # tests/run works in a copy below target.
    checkout = run("git", "-C", ROOT, "rev-parse", "--show-toplevel").strip()
    namespace.run("bash", "-o", "pipefail", "-c", f"mkdir old && git -C '{checkout}' archive ba11d88e docker packaging | tar -xC old")
    namespace.run("helm", "install", "holdfast", "old/docker/helm/holdfast", "-f", "-", input=json.dumps(values))


def start_small_cluster(namespace, postgres, **more):
    postgres.create("small", "small")
    namespace.environment["DATABASE_URL"] = f"postgres://small:{PASSWORD}@{GATEWAY}/small"
    namespace.follow("An existing database")
    values = example() | MONITORING | more | {"gateways": {"replicas": 1}, "workers": {"replicas": 1}}
    values |= {"database": {"existingSecret": "holdfast-database"}, "config": {"metadata": {"failover": "standbys"}}}
    notes = namespace.helm("install", values)
    assert "does not verify the database's certificate" in notes and PASSWORD not in notes
    site = Site(namespace)
    site.start()
    site.run_job()
    put(site.s3(), "first")
    return site


def readable(pod):
    return pod.execute("sh", "-c", "env; find /etc /run /tmp /data ! -readable -prune -o -type f -exec cat -v {} +")


def peer_name(pod, port, authority):
    """From a certificate that `authority` has signed."""
    context = ssl.create_default_context(cafile=authority)
    context.check_hostname = False
    with context.wrap_socket(socket.create_connection((pod.ip, pod.port(port)))) as connection:
        return connection.getpeercert()["subjectAltName"][0][1].split("/", 3)[3]


def test_a_new_release_keeps_its_tls_through_upgrade_rollback_and_uninstall(namespace):
    assert "not encrypted" not in namespace.follow("A cluster")
    secrets = namespace.secrets()
    assert installed(namespace) == EVERYTHING
    namespace.helm("upgrade", CLUSTER | {"nodes": {"zones": [{"name": it, "replicas": 2} for it in "abc"]}})
    assert installed(namespace) == EVERYTHING
    namespace.run("helm", "rollback", "holdfast", "1", "--no-hooks")
    namespace.run("helm", "uninstall", "holdfast")
    namespace.helm("install", CLUSTER)
    assert (installed(namespace), namespace.secrets()) == (EVERYTHING, secrets)
    run("openssl", "x509", "-checkend", 50 * 365 * 86400, input=secrets["holdfast-db-tls"]["tls.crt"])

    # Argo CD can take it over.
    values = CLUSTER | yaml.safe_load(manual("Argo CD and `helm template`", "yaml"))
    assert encrypted(rendered(namespace, values)) == EVERYTHING | {"workers": False}

    assert "was generated for the type certificates" in namespace.helm("upgrade", CLUSTER | {"peers": {"type": "secret"}}, fails=True)
    namespace.follow("Argo CD and `helm template`")
    assert "from certificates to secret" in namespace.helm("upgrade", CLUSTER | {"peers": OWN_SECRETS["peers"]}, fails=True)
    namespace.run("kubectl", "delete", "secret", "holdfast-db-tls")
    assert "would not match a new certificate" in namespace.helm("upgrade", CLUSTER, fails=True)
    namespace.run("helm", "uninstall", "holdfast")
    namespace.helm("install", CLUSTER)
    assert installed(namespace) == EVERYTHING and "holdfast-db-tls" in namespace.secrets()


def test_an_older_release_keeps_what_it_has(namespace):
    install_ba11d88e(namespace, CLUSTER)
    secrets = namespace.secrets()
    # No kubelet runs the check of PostgreSQL's version, which a new image needs.
    assert namespace.helm("upgrade", CLUSTER, "--no-hooks").count("not encrypted") == 2
    namespace.helm("upgrade", CLUSTER)
    assert installed(namespace) == NOTHING
    for values in [{"peers": {"type": "certificates"}}, {"database": {"caSecret": "holdfast-db-tls"}}]:
        assert "Encrypt an existing release" in namespace.helm("upgrade", CLUSTER | values, fails=True)
    assert "needs peers.type=certificates" in namespace.helm("upgrade", CLUSTER | {"tls": {"existingSecret": "tls"}}, fails=True)
    namespace.run("helm", "uninstall", "holdfast")
    namespace.helm("install", CLUSTER)
    assert (installed(namespace), namespace.secrets()) == (NOTHING, secrets)
    namespace.run("kubectl", "delete", "secret", "holdfast-peers")
    namespace.helm("upgrade", CLUSTER)
    assert installed(namespace) == NOTHING and "secret" in namespace.secrets()["holdfast-peers"]

    namespace.follow("Encrypt an existing release")
    assert installed(namespace) == EVERYTHING


def test_an_older_release_with_certificates_keeps_them(namespace):
    namespace.follow("Your own authority")
    values = CLUSTER | {"peers": {"type": "certificates", "existingSecret": "my-authority"}}
    install_ba11d88e(namespace, values)
    namespace.helm("upgrade", values, "--no-hooks")
    assert installed(namespace) == NOTHING | {"nodes": True}
    assert "would not trust a generated one" in namespace.helm("upgrade", CLUSTER, fails=True)


def test_a_named_secret_keeps_the_earlier_default(namespace):
    namespace.follow("Argo CD and `helm template`")
    values = CLUSTER | OWN_SECRETS | {"database": {"patroni": {"existingSecret": "my-passwords"}}}
    namespace.helm("install", values)
    assert installed(namespace) == encrypted(rendered(namespace, values)) == NOTHING
    assert namespace.secrets().keys() == {"my-keys", "my-peers", "my-passwords"}


def test_a_node_with_a_secret_gets_only_its_own_key(namespace, postgres):
    site = start_small_cluster(namespace, postgres, peers={"type": "secret"})
    files = readable(site.pods["holdfast-node-b-0"])
    assert "node-key" in files and site.secrets["holdfast-peers"]["secret"].split()[1] not in files
    site.stop()


def test_the_generated_authority_renews_certificates_and_can_be_replaced(namespace, postgres):
    site = start_small_cluster(namespace, postgres)
    gateway, worker, node = (site.pods[f"holdfast-{it}-0"] for it in ["gateway", "worker", "node-b"])
    authority = gateway.volume("run") / "peers/authority.pem"
    assert (peer_name(node, "drives", authority), peer_name(worker, "admin", authority)) == ("node/holdfast-node-b-0", "worker/holdfast-worker-0")
    assert node.get("drives", "/health") != 200 and worker.get("admin", "/healthz") != 200
    # A gateway has both: TLS for the Job that has just run, and plain HTTP for clients.
    assert (peer_name(gateway, "admin", authority), gateway.get("admin", "/healthz")) == ("gateway/holdfast-gateway-0", 200)
    jobs = [json.dumps(it) for it in site.specs("Job").values()]
    assert len(jobs) == 2 and all("https://holdfast-admin:9001" in it for it in jobs)
    assert site.scrape() == {"gateways": 1, "workers": 1}
    assert "certificate" not in gateway.execute("sh", "-c", "holdfast admin status || true")
    root = (node.volume("prepare-tmp") / "certs/authority-key.pem").read_text()
    files = readable(node)
    assert site.secrets["holdfast-peers"]["root-key.pem"].splitlines()[1] not in files and root.splitlines()[-2] not in files

    def await_certificates(change):
        before = {pod: (pod.volume("run") / "peers/cert.pem").read_text() for pod in site.pods.values()}
        count = {pod: pod.log("credentials").count("issued") for pod in before}
        for pod in before:
            change(pod)
        for pod, certificate in before.items():
            wait_until("new credentials are issued", lambda pod=pod: pod.log("credentials").count("issued") > count[pod])
            assert (pod.volume("run") / "peers/cert.pem").read_text() != certificate
        put(site.s3(), "next")
        assert_stored(site.s3(), "first", "next")

    # As in a new month.
    await_certificates(lambda pod: (pod.volume("prepare-tmp") / "issued").unlink())

    # `kubectl exec` needs a kubelet.
    (namespace.folder / "holdfast-certs").mkdir()
    shutil.copy(gateway.volume("prepare-tmp") / "certs/authority-key.pem", namespace.folder / "holdfast-certs")
    _, _, intermediate, update = manual("Replace the authority").splitlines()
    namespace.run("bash", "-ec", intermediate)
    old_authority = authority.read_text().strip()
    for step in ["begin", "switch", "finish"]:
        namespace.run("bash", "-euo", "pipefail", "-c", f"holdfast admin certs replace {step}; {update}")
        site.refresh()
        await_certificates(lambda pod: pod.volume("peers"))
    assert authority.read_text().count("BEGIN CERTIFICATE") == old_authority.count("BEGIN CERTIFICATE") == 1
    assert old_authority not in authority.read_text()
    site.stop("holdfast-node-b-0", "holdfast-gateway-0")
    site.start()
    assert_stored(site.s3(), "first")
    site.stop()
