"""What the chart renders and refuses for its own database. tests/kubernetes runs the servers."""

import json

import yaml
from namespace import ROOT, manual
from pods import Site, selects
from test_chart import OWN_SECRETS, example

CLUSTER = {"mode": "cluster", "image": {"repository": "registry.example/holdfast"}}


def rendered(namespace, patroni=None, **values):
    values = CLUSTER | OWN_SECRETS | {"database": {"patroni": {"existingSecret": "mine"} | (patroni or {})}} | values
    return {(it["kind"], it["metadata"]["name"]): it for it in yaml.safe_load_all(namespace.helm("template", values))}


def create_claim(namespace, name):
    spec = {"volumeName": name, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    namespace.run("kubectl", "create", "-f", "-", input=json.dumps({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": spec}))


def delete_claim(namespace, name):
    namespace.run("kubectl", "patch", "pvc", name, "-p", '{"metadata": {"finalizers": null}}')
    namespace.run("kubectl", "delete", "pvc", name)


def test_the_settings_are_those_of_compose_with_a_log_that_fits_the_volume(namespace):
    for size, slot_limit, log_size in [("20Gi", "5120MB", "4GB"), ("2Gi", "512MB", "512MB")]:
        objects = rendered(namespace, {"size": size})
        config = yaml.safe_load(objects["ConfigMap", "holdfast-db-settings"]["data"]["patroni.yaml"])
        expected = yaml.safe_load((ROOT / "docker/cluster/patroni.yaml").read_text())
        expected["bootstrap"]["dcs"]["postgresql"]["parameters"] |= {"max_slot_wal_keep_size": slot_limit, "max_wal_size": log_size}
        del expected["etcd3"]
        assert "app.kubernetes.io/instance" not in config.pop("kubernetes")["labels"], "Argo CD would prune Patroni's ConfigMaps"
        assert config == expected | {"scope": "holdfast-db"}
    monitor = {it.name: it.read_text() for it in (ROOT / "packaging/database/holdfast_database").glob("*.py")}
    assert objects["ConfigMap", "holdfast-db-monitor"]["data"] == monitor


def test_only_a_change_of_their_own_restarts_the_servers(namespace):
    def checksum(patroni=None, **values):
        template = rendered(namespace, patroni, **values)["StatefulSet", "holdfast-db"]["spec"]["template"]
        return template["metadata"]["annotations"]["settings-checksum"]

    assert checksum() == checksum(image=CLUSTER["image"] | {"tag": "next"}, env={"A": "b"}, gateways={"replicas": 3})
    changes = [{}, {"imageTag": "next"}, {"imageRepository": "other:5000/image"}, {"resources": {"limits": {"memory": "2Gi"}}}]
    assert len(set(map(checksum, changes))) == len(changes)


def test_the_servers_inherit_a_tag_without_its_digest(namespace):
    servers = rendered(namespace, image=CLUSTER["image"] | {"tag": f"next@sha256:{'0' * 64}"})["StatefulSet", "holdfast-db"]
    assert servers["spec"]["template"]["spec"]["containers"][0]["image"] == "registry.example/holdfast-database:next"


def test_the_servers_are_spread_and_closed_and_keep_their_account(namespace):
    values = yaml.safe_load(manual("Zones", "yaml") + manual("Fit it into your cluster", "yaml"))
    objects = rendered(namespace, {"networkPolicy": True}, recover={"enabled": True}, **values)
    pods = {it["metadata"]["labels"]["app.kubernetes.io/component"]: it["spec"]["template"] for it in objects.values() if "template" in it.get("spec", {})}
    spec = pods["database"]["spec"]
    assert (spec["serviceAccountName"], spec["priorityClassName"]) == ("holdfast-db", "storage")
    assert [(it["topologyKey"], it["whenUnsatisfiable"]) for it in spec["topologySpreadConstraints"]] == [(values["zoneKey"], "DoNotSchedule")]

    policy = objects["NetworkPolicy", "holdfast-db"]["spec"]
    assert [name for name, it in pods.items() if selects(policy["podSelector"]["matchLabels"], it["metadata"]["labels"])] == ["database"]
    allowed = {name: [port["port"] for rule in policy["ingress"] for port in rule["ports"]
                      if selects(rule["from"][0]["podSelector"]["matchLabels"], it["metadata"]["labels"])] for name, it in pods.items()}
    assert allowed == {"database": [5432, 8008], "database-check": [8008], "gateway": [5432], "worker": [5432], "recover": [5432], "node": [], "shrink": []}


def test_a_release_keeps_another_database(namespace):
    namespace.helm("install", example())
    assert "would give them an empty database" in namespace.helm("upgrade", CLUSTER, fails=True)
    namespace.helm("upgrade", example())
    assert [name for _, name in namespace.objects("statefulsets,secrets,services,configmaps") if "-db" in name] == []


def test_leftovers_of_an_earlier_installation_are_used_or_refused(namespace):
    namespace.follow("A cluster")
    site = Site(namespace)
    site.refresh()
    site.check_admission()
    passwords = site.secrets["holdfast-db-passwords"]
    assert len(set(passwords.values())) == 4
    namespace.helm("upgrade", CLUSTER)
    namespace.run("helm", "uninstall", "holdfast")

    create_claim(namespace, "drive-1-holdfast-node-b-0")
    assert "would give them an empty database" in namespace.helm("install", CLUSTER, fails=True)
    namespace.helm("install", CLUSTER | {"recover": {"enabled": True}}, "--dry-run=server")
    create_claim(namespace, "data-holdfast-db-1")
    assert "an outdated server could take the lead" in namespace.helm("install", CLUSTER, fails=True)
    namespace.run("kubectl", "create", "configmap", "holdfast-db-config")
    namespace.run("kubectl", "annotate", "configmap", "holdfast-db-config", "initialize=7000000000000000000")
    namespace.helm("install", CLUSTER)
    namespace.run("helm", "uninstall", "holdfast")
    assert namespace.secrets()["holdfast-db-passwords"] == passwords

    namespace.run("kubectl", "delete", "secret", "holdfast-db-passwords")
    assert "new passwords would not open its database" in namespace.helm("install", CLUSTER, fails=True)
    delete_claim(namespace, "drive-1-holdfast-node-b-0")
    assert "its objects would have no data" in namespace.helm("install", CLUSTER, "--set=database.patroni.existingSecret=mine", fails=True)
    delete_claim(namespace, "data-holdfast-db-1")
    assert "would wait for it forever" in namespace.helm("install", CLUSTER, fails=True)
