"""The chart on real kubelets: machines are drained and replaced, and releases upgraded, under a load that never retries."""

import concurrent.futures
import json
import re
import time

import pytest
from botocore.exceptions import ClientError
from kubelets import (
    CONTROL,
    MACHINES,
    PORT,
    REPOSITORY,
    certificate,
    is_ready,
    manual,
    release_file,
    wait_until,
)
from load import Load, client

VALUES = {
    "mode": "cluster", "image": {"repository": REPOSITORY}, "database": {"existingSecret": "holdfast-database"},
    "config": {"storage_node": {"reserve_bytes": 0}}, "apply": {"file": '[[bucket]]\nname = "films"\n'},
}
ADMIN = "kubectl exec deployment/holdfast-gateway -- holdfast admin"


def install_older_release(kubernetes):
    kubernetes.sql("CREATE DATABASE holdfast")
    kubernetes.secret("holdfast-database", url=f"postgres://postgres@{CONTROL}/holdfast")
    kubernetes.helm("install", VALUES, chart=kubernetes.older_chart())
    kubernetes.expose_gateways()
    kubernetes.await_jobs()
    kubernetes.await_writes()


def upgrade(kubernetes):
    with concurrent.futures.ThreadPoolExecutor() as pool:
        upgraded = pool.submit(lambda: (kubernetes.helm("upgrade", VALUES), kubernetes.await_jobs(), kubernetes.await_nodes()))
        while concurrent.futures.wait([upgraded], 2).not_done:
            assert sum(map(is_ready, kubernetes.pods("node").values())) >= 2
        upgraded.result()
    assert "0.23.0" not in kubernetes.shell(f"{ADMIN} node list")
    assert kubernetes.pods("database") == {}


def replace_machines(kubernetes):
    """As fast as the disruption budget allows."""
    for name in kubernetes.pods("node"):
        machine = wait_until("the pod has a machine", lambda name=name: kubernetes.get("pod", name)["spec"].get("nodeName"))
        kubernetes.drain(machine)
        kubernetes.run("kubectl", "delete", "pvc", f"drive-1-{name}", "--wait=false")
        kubernetes.run("kubectl", "delete", "pod", name, "--ignore-not-found")
        kubernetes.run("kubectl", "uncordon", machine)
    kubernetes.await_nodes()


def shrink(kubernetes):
    zones = [{"name": it, "replicas": 1} for it in "abcd"]
    said = kubernetes.helm("upgrade", VALUES | {"nodes": {"zones": zones[:1]}}, fails=True)
    assert "node drain holdfast-node-b-0" in said and "node drain holdfast-node-c-0" in said, said
    kubernetes.await_nodes()
    kubernetes.helm("upgrade", VALUES | {"nodes": {"zones": zones}})
    kubernetes.await_jobs()
    kubernetes.await_nodes(4)
    kubernetes.shell(re.search(r"kubectl -n .*? node drain [\w-]+", kubernetes.helm("upgrade", VALUES, fails=True))[0])
    wait_until("the node is empty", lambda: "is empty" in kubernetes.shell(f"{ADMIN} node list"))
    kubernetes.helm("upgrade", VALUES)
    kubernetes.await_nodes()
    wait_until("the node is removed", lambda: "was removed" in kubernetes.shell(f"{ADMIN} node remove holdfast-node-d-0", fails=None))


def fix_crashing_nodes(kubernetes):
    """The disruption budget lets no pod go while two are unready."""
    broken = {"podOverride": {"spec": {"containers": [{"name": "holdfast", "command": ["false"]}]}}}
    kubernetes.helm("upgrade", VALUES | {"nodes": broken | {"restartByHand": True}})
    kubernetes.run("kubectl", "delete", "pod", "holdfast-node-b-0", "holdfast-node-c-0")
    said = kubernetes.helm("upgrade", VALUES | {"nodes": {"zones": [{"name": "a", "replicas": 1}]}}, fails=True)
    assert "node drain holdfast-node-b-0" in said, said
    kubernetes.helm("upgrade", VALUES | {"nodes": {"force": True}})
    kubernetes.await_jobs()
    kubernetes.await_nodes()


def lose_database(kubernetes):
    # The journal lacks the last seconds.
    time.sleep(10)
    kubernetes.sql("DROP DATABASE holdfast WITH (FORCE)")
    start, *_, finish = manual("A lost database")
    kubernetes.shell(start)
    kubernetes.sql("CREATE DATABASE holdfast")
    assert "clean: nothing is broken" in kubernetes.shell(finish)


def test_day_two_after_an_upgrade_from_ba11d88e(kubernetes):
    install_older_release(kubernetes)
    load = Load(client(kubernetes.root_key("holdfast-keys")))
    load.each(load.put, range(600))
    with load.running("upgrade"):
        upgrade(kubernetes)
    with load.running("drains"):
        for machine in MACHINES:
            kubernetes.drain(machine)
            kubernetes.run("kubectl", "uncordon", machine)
        kubernetes.await_nodes()
    with load.running("replaced machines"):
        replace_machines(kubernetes)
    load.verify()
    with load.running("fewer and more nodes"):
        shrink(kubernetes)

    fix_crashing_nodes(kubernetes)
    kubernetes.power_cut()
    wait_until("a pod notices", lambda: not all(map(is_ready, kubernetes.pods("node").values())))
    kubernetes.await_nodes()
    lose_database(kubernetes)
    kubernetes.await_nodes()
    load.verify()


def test_a_dependency_under_a_quota_gives_an_application_its_bucket_over_tls(kubernetes):
    folder = kubernetes.folder
    kubernetes.shell("kubectl create quota memory --hard=limits.memory=32Gi")
    certificate(folder, "/CN=s3", f"IP:{CONTROL}", ["tls.crt", "tls.key"])
    kubernetes.shell("kubectl create secret tls s3-tls --cert=tls.crt --key=tls.key")
    kubernetes.shell(manual("Your own authority")[0] + manual("An application's bucket and key")[0])
    (folder / "application.yaml").write_text(manual("An application's bucket and key", "yaml")[0])
    (folder / "parent/charts").mkdir(parents=True)
    (folder / "parent/charts/holdfast.tgz").symlink_to(release_file("chart"))
    dependency = {"name": "holdfast", "version": "*", "condition": "holdfast.enabled"}
    (folder / "parent/Chart.yaml").write_text(json.dumps({"apiVersion": "v2", "name": "parent", "version": "1.0.0", "dependencies": [dependency]}))
    kubernetes.shell("{ echo holdfast:; sed 's/^/  /' application.yaml; } >parent/values.yaml")
    limited = {"resources": {"limits": {"memory": "2Gi"}}}
    values = {key: VALUES[key] for key in ["mode", "image", "config"]} | {
        "enabled": True, "fullnameOverride": "store", "zoneKey": "topology.kubernetes.io/zone",
        "tls": {"existingSecret": "s3-tls"}, "peers": {"type": "certificates", "existingSecret": "my-authority"},
        "gateways": limited | {"replicas": 3}, "workers": limited | {"replicas": 1}, "database": {"patroni": limited | {"networkPolicy": True}},
        "nodes": limited | {"zones": [{"name": it, "label": f"zone-{it}", "replicas": 1} for it in "abc"]},
        "service": {"type": "NodePort", "override": {"spec": {"ports": [{"name": "s3", "nodePort": PORT}]}}},
        "podOverride": {"spec": {"serviceAccountName": "own", "containers": [{"name": "holdfast", "env": [{"name": "TZ", "value": "UTC"}]}]}},
        "extraObjects": [{"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "own"}}],
    }
    kubernetes.helm("install", {"holdfast": values}, "--wait", "--wait-for-jobs", "--timeout=10m", chart="parent")

    s3 = client(kubernetes.root_key("billing"), "https", str(folder / "tls.crt"))
    s3.put_object(Bucket="invoices", Key="1", Body=b"1")
    assert s3.get_object(Bucket="invoices", Key="1")["VersionId"]
    with pytest.raises(ClientError, match="AccessDenied"):
        s3.create_bucket(Bucket="other")
    assert sorted(MACHINES[it["spec"]["nodeName"]] for it in kubernetes.pods("database").values()) == ["zone-a", "zone-b", "zone-c"]
    for component in ["gateway", "node"]:
        pods = kubernetes.pods(component)
        assert sorted(MACHINES[it["spec"]["nodeName"]] for it in pods.values()) == ["zone-a", "zone-b", "zone-c"]
        for name, pod in pods.items():
            config = kubernetes.shell(f"kubectl exec {name} -- sh -c 'printenv TZ; cat $HOLDFAST_CONFIG'")
            assert config.startswith("UTC") and f'zone = "{MACHINES[pod["spec"]["nodeName"]][-1]}"' in config
    assert "may stop" in kubernetes.shell("kubectl exec deployment/store-gateway -- holdfast admin node may-stop store-node-a-0 --wait")
