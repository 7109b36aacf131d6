"""The chart, installed as docs/kubernetes.md says, with its pods run by `pods.py`."""

import json
import os
import re
import shutil

import pytest
import yaml
from botocore.exceptions import ClientError
from namespace import ROOT, manual, run, wait_until
from pods import GATEWAY, Site
from postgres import PASSWORD
from release import chart, image

BODY = os.urandom(300_000)
MONITORING = {"monitoring": {"serviceMonitor": True, "alerts": True}}
OWN_SECRETS = {"keys": {"existingSecret": "my-keys"}, "peers": {"existingSecret": "my-peers"}}


def put(s3, key):
    s3.put_object(Bucket="films", Key=key, Body=BODY, ServerSideEncryption="AES256")


def assert_stored(s3, *keys):
    for key in keys:
        assert s3.get_object(Bucket="films", Key=key)["Body"].read() == BODY


def example():
    """With CloudNativePG, for which the tests can stand in. Patroni needs tests/kubernetes."""
    return yaml.safe_load(manual("A cluster", "yaml") + manual("CloudNativePG", "yaml"))


def test_one_pod_keeps_keys_and_objects_through_upgrade_rollback_and_uninstall(namespace):
    assert "Back up the Secret holdfast-keys" in namespace.follow("One pod")
    site = Site(namespace)
    site.start()
    site.s3().create_bucket(Bucket="films")
    put(site.s3(), "first")
    site.stop()

    # A master key that is added by hand must outlive a rollback to the time before.
    keys = f"{run('openssl', 'rand', '-base64', '32').strip()},{site.secrets['holdfast-keys']['master-keys']}"
    namespace.run(
        "kubectl", "patch", "secret", "holdfast-keys", "-p", json.dumps({"stringData": {"master-keys": keys}})
    )
    webhook = "http://127.0.0.1:9001/no-webhook"
    namespace.run("kubectl", "create", "secret", "generic", "chat", f"--from-literal=webhook={webhook}")
    secrets = namespace.secrets()
    values = MONITORING | {
        "alerts": {"existingSecret": "chat"},
        "apply": {"file": '\ufeff[[bucket]]\r\nname = "more"\r\n'},
        "config": {"gateway": {"domains": ["s3.example"], "memory_budget_bytes": 1 << 30, "stop_timeout_seconds": 300}},
        "env": {"TEXT": 'a "$(HOME)": #', "NUMBER": 10_000_000},
        "ingress": {"enabled": True, "hosts": ["s3.example", "*.s3.example"], "tlsSecret": "tls"},
    }
    namespace.helm("upgrade", values)
    namespace.run("helm", "rollback", "holdfast", "1")
    assert "with an empty store" in namespace.helm("upgrade", example(), fails=True)
    namespace.run("helm", "uninstall", "holdfast")
    namespace.helm("install", values)
    assert namespace.secrets() == secrets

    site.start()
    site.check_admission()
    site.run_job()
    assert [it["Name"] for it in site.s3().list_buckets()["Buckets"]] == ["films", "more"]
    assert_stored(site.s3(), "first")
    assert site.scrape() == {"serve": 1}
    pod = site.pods["holdfast-0"]
    assert pod.execute("printenv", "TEXT", "NUMBER") == 'a "$(HOME)": #\n10000000\n'
    assert pod.execute("printenv", "HOLDFAST_ALERTS_WEBHOOK").strip() == webhook
    assert pod.spec["terminationGracePeriodSeconds"] > 360
    site.stop()

    namespace.run("kubectl", "delete", "secret", "holdfast-keys")
    assert "restore it from your backup" in namespace.helm("upgrade", values, fails=True)
    namespace.run("helm", "uninstall", "holdfast")
    spec = "{volumeName: kept, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}"
    claim = f"apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {{name: data-holdfast-0}}\nspec: {spec}"
    namespace.run("kubectl", "create", "-f", "-", input=claim)
    assert "restore the Secret from your backup" in namespace.helm("install", values, fails=True)


def test_cloudnativepg_cluster_serves_without_a_node_and_grows(namespace, postgres):
    namespace.helm("install", example())
    database = namespace.objects("clusters")["Cluster", "holdfast-db"]["spec"]
    assert database["instances"] == 3
    synchronous = {"method": "any", "number": 1, "dataDurability": "required", "failoverQuorum": True}
    assert database["postgresql"]["synchronous"] == synchronous

    # The operator's part: the database, two Secrets and a Service.
    postgres.create(database["bootstrap"]["initdb"]["database"], database["bootstrap"]["initdb"]["owner"])
    create = ["kubectl", "create", "secret", "generic"]
    namespace.run(*create, "holdfast-db-app", f"--from-literal=password={PASSWORD}")
    namespace.run(*create, "holdfast-db-ca", f"--from-file={postgres.folder}/ca.crt")
    site = Site(namespace)
    site.other_hosts = [f"{GATEWAY} holdfast-db-rw"]
    site.start()
    site.check_admission()
    nodes = site.behind("holdfast-nodes")
    assert not any(it.is_ready() for it in nodes)
    site.run_job()
    wait_until("the nodes are whole", lambda: all(it.is_ready() for it in nodes))
    put(site.s3(0), "first")
    assert_stored(site.s3(1), "first")
    wait_until("three drives make a gateway ready", lambda: site.pods["holdfast-gateway-0"].get("admin", "/readyz") == 200)

    site.stop("holdfast-node-a-0")
    put(site.s3(0), "without-a-node")
    assert_stored(site.s3(1), "first", "without-a-node")

    job = site.specs("Job").keys()
    namespace.run(*create, "files", f"--from-literal=kms=main:{run('openssl', 'rand', '-base64', '32')}")
    secrets = namespace.secrets()
    values = example() | MONITORING | {"secretFiles": "files"}
    values["config"] = values.get("config", {}) | {"kms": {"key_file": "/etc/holdfast/secrets/kms"}, "audit": {"target": "s3://logs"}}
    values["nodes"]["zones"] = [{"name": zone, "replicas": 2 if zone == "c" else 1} for zone in "abc"]
    (namespace.folder / "values.yaml").write_text(json.dumps(values))
    assert "A Job restarts the storage nodes" in namespace.follow("Upgrade")
    # New pods have new addresses.
    site.stop(*[name for name in site.pods if "-node-" not in name])
    site.start()
    assert site.secrets == secrets and site.specs("Job").keys() != job
    site.run_job()
    gateway = site.pods["holdfast-gateway-1"]
    nodes = json.loads(gateway.execute("holdfast", "admin", "node", "list", "--json"))["nodes"]
    assert [it["drives"] for it in nodes] == [1] * 4
    site.s3(1).put_object(Bucket="films", Key="kms", Body=BODY, ServerSideEncryption="aws:kms", SSEKMSKeyId="main")
    assert_stored(site.s3(0), "first", "without-a-node", "kms")
    with pytest.raises(ClientError) as refused:
        site.s3(0).delete_bucket_policy(Bucket="films", ExpectedBucketOwner="222222222222")
    request = refused.value.response["ResponseMetadata"]["RequestId"]
    assert "DeleteBucketPolicy" in gateway.execute("holdfast", "admin", "iam", "explain", "--request", request)

    for pod in site.pods.values():
        assert "ignore" not in pod.log(), "no role is given a setting that it does not use"
    assert site.scrape() == {"gateways": 2, "workers": 2}
    postgres.stop()
    wait_until("the gateway notices", lambda: gateway.get("admin", "/readyz") == 503)
    assert all(pod.is_healthy() for pod in site.pods.values())
    postgres.start()
    assert_stored(site.s3(1), "first")
    assert gateway.get("admin", "/metrics") == 403
    wait_until("the refused scrape is logged", lambda: "status=403" in gateway.log())
    for pod in site.pods.values():
        probes = [line for line in pod.log().splitlines() if re.search("/health|/readyz|/metrics", line)]
        assert [line for line in probes if re.search("status=(200|503)", line)] == []
    site.stop()

    assert "with an empty store" in namespace.helm("upgrade", {"mode": "serve"}, fails=True)
    namespace.run("helm", "uninstall", "holdfast")
    assert namespace.secrets() == secrets
    assert ("Cluster", "holdfast-db") in namespace.objects("clusters")


def test_certificates_and_an_existing_database_over_ipv6(namespace, postgres):
    postgres.create("existing", "someone")
    namespace.environment["DATABASE_URL"] = f"postgres://someone:{PASSWORD}@[fd99::1]/existing"
    for heading in ["An existing database", "Argo CD and `helm template`", "Your own authority"]:
        namespace.follow(heading)
    secrets = namespace.secrets()
    values = example() | {
        "keys": {"existingSecret": "my-keys"},
        "peers": {"type": "certificates", "existingSecret": "my-authority"},
        "database": {"existingSecret": "holdfast-database"},
        "config": {"metadata": {"failover": "standbys"}, "storage_node": {"shared_disk": True}},
        "nodes": {"drives": 2},
        "gateways": {"replicas": 1},
        "workers": {"replicas": 1},
    }
    namespace.helm("install", values)
    assert "nodes.drives was 2" in namespace.helm("upgrade", values | {"nodes": {"drives": 3}}, fails=True)
    namespace.helm("upgrade", values)
    site = Site(namespace, ipv6=True)
    site.start()
    assert site.secrets == secrets
    site.run_job()
    put(site.s3(keys="my-keys"), "first")

    # A changed Secret reaches running processes.
    namespace.run("holdfast", "admin", "certs", "replace", "begin")
    namespace.run("kubectl", "delete", "secret", "my-authority")
    namespace.follow("Your own authority")
    site.refresh()
    for pod in site.pods.values():
        pod.volume("peers")
    for pod in site.pods.values():
        wait_until("new credentials are issued", lambda pod=pod: "issued" in pod.log("credentials"))
        assert (pod.volume("run") / "peers/authority.pem").read_text().count("BEGIN CERTIFICATE") == 2
    assert_stored(site.s3(keys="my-keys"), "first")
    site.stop()


def test_the_images_user_is_the_number_that_the_chart_sets(namespace):
    """A kubelet refuses runAsNonRoot with a name."""
    values = yaml.safe_load(namespace.run("helm", "show", "values", chart()))
    assert image().user == str(values["podSecurityContext"]["runAsUser"])


def test_rendering_without_a_cluster_never_generates_keys(namespace):
    for values in [{}, example() | {"keys": OWN_SECRETS["keys"]}, {"mode": "cluster"} | OWN_SECRETS]:
        assert "each run would generate new keys" in namespace.helm("template", values, fails=True)
    first, second = (namespace.helm("template", example() | OWN_SECRETS) for _ in range(2))
    assert first == second
    assert "Secret" not in [it["kind"] for it in yaml.safe_load_all(first)]
    version = re.search(r'^version = "(.*)"', (ROOT / "Cargo.toml").read_text(), re.MULTILINE)[1]
    assert f"registry.example/holdfast:{version}" in first, "Chart.yaml must have the version of Cargo.toml"
    staged = yaml.safe_load_all(namespace.helm("template", example() | OWN_SECRETS, "--set", "nodes.imageTag=next"))
    assert [it["kind"] for it in staged if "holdfast:next" in str(it)] == ["StatefulSet"] * 3


def test_overrides_are_merged_by_name_and_names_are_fixed(namespace):
    overrides, zones = (yaml.safe_load(manual(it, "yaml")) for it in ["Fit it into your cluster", "Zones"])
    values = example() | zones | overrides | {
        "fullnameOverride": "store",
        "commonLabels": {"owner": "lab"},
        "consoleIngress": {"enabled": True, "hosts": ["console.example"]},
    }
    values["podOverride"]["spec"]["containers"] = [{"name": "sidecar", "image": "sidecar"}]
    values["podOverride"]["spec"]["initContainers"] = [{"name": "prepare", "workingDir": "/tmp"}]
    namespace.helm("install", values)
    objects = namespace.objects("deployments,statefulsets,jobs,services,ingresses,clusters")
    assert all(it["metadata"]["labels"]["owner"] == "lab" and name.startswith("store") for (_, name), it in objects.items())
    pods = {name: it["spec"]["template"]["spec"] for (_, name), it in objects.items() if "template" in it["spec"]}
    assert {it["priorityClassName"] for it in pods.values()} == {"storage"}
    assert {it["serviceAccountName"] for it in pods.values()} == {"holdfast", "store-roll"}
    assert [objects["Deployment", f"store-gateway{it}"]["spec"]["replicas"] for it in ["", "-b", "-c"]] == [1, 1, 0]
    assert pods["store-gateway-b"]["nodeSelector"] == pods["store-node-b"]["nodeSelector"] == {zones["zoneKey"]: "eu-west-1b"}
    assert objects["Cluster", "store-db"]["spec"]["topologySpreadConstraints"][0]["topologyKey"] == zones["zoneKey"]
    main, _credentials, _sidecar = pods["store-gateway"]["containers"]
    assert {len(pods[name]["containers"]) for kind, name in objects if kind == "Job"} == {1}
    assert {"TZ", "HOLDFAST_CONFIG"} <= {it["name"] for it in main["env"]} and "TZ" not in str(pods["store-worker"])
    assert {"/audit", "/data"} <= {it["mountPath"] for it in main["volumeMounts"]}
    assert pods["store-worker"]["initContainers"][0]["workingDir"] == "/tmp"
    assert objects["Service", "store"]["spec"]["ports"][0].items() >= {"nodePort": 30900, "port": 9000}.items()
    (path,) = objects["Ingress", "store-console"]["spec"]["rules"][0]["http"]["paths"]
    assert (path["path"], path["backend"]["service"]["name"]) == ("/console", "store-admin")
    assert "can't be changed" in namespace.helm("upgrade", values | OWN_SECRETS | {"fullnameOverride": "other"}, fails=True)

    rendered = yaml.safe_load_all(namespace.helm("template", OWN_SECRETS | {"serve": {"existingClaim": "mine"}}))
    (spec,) = [it["spec"] for it in rendered if it["kind"] == "StatefulSet"]
    assert {"name": "data", "persistentVolumeClaim": {"claimName": "mine"}} in spec["template"]["spec"]["volumes"]
    assert "volumeClaimTemplates" not in spec


def test_wrong_values_are_refused_with_the_reason(namespace):
    two = {"name": "a", "replicas": 2}
    for values, reason in [
        ({"gateway": {"replicas": 3}}, "'gateway' not allowed"),
        ({"nodes": {"size": "100GB"}}, "/nodes/size"),
        ({"database": {"caSecret": "ca", "patroni": {"existingSecret": "mine"}}}, "needs database.existingSecret"),
        ({"database": {"patroni": {"existingSecret": "mine"}}, "apply": {"regionCopies": ["a", "b"]}}, "is in one region"),
        ({"peers": {"type": "certificates"}}, "each run would generate new keys"),
        ({"nodes": {"zones": [two, two]}}, "two zones named a"),
        ({"nodes": {"zones": [two]}, "apply": {"protect": "zone"}}, "needs a nodeSelector for zone a"),
        ({"config": {"storage_node": {"drives": ["/mnt"]}}}, "config.storage_node.drives is set by the chart"),
        ({"tls": {"existingSecret": "tls"}}, "needs peers.type=certificates"),
        ({key: {"enabled": True, "hosts": ["s3"]} for key in ["ingress", "consoleIngress"]}, "a name of its own"),
        ({"podOverride": {"priorityClassName": "high"}}, "'priorityClassName' not allowed"),
    ]:
        assert reason in namespace.helm("template", example() | OWN_SECRETS | values, fails=True)


def test_alerts_are_those_of_the_example_and_see_only_their_release(namespace):
    rendered = namespace.helm("template", example() | OWN_SECRETS | MONITORING)
    (spec,) = [it["spec"] for it in yaml.safe_load_all(rendered) if it["kind"] == "PrometheusRule"]
    original = yaml.safe_load((ROOT / "docker/cluster/monitoring/alerts.yaml").read_text())
    rules, originals = ([rule for group in it["groups"] for rule in group["rules"]] for it in [spec, original])
    assert [it["annotations"] for it in rules] == [it["annotations"] for it in originals]
    store = f"{namespace.name}/holdfast"
    for rule in rules:
        assert re.findall(rf'\b(holdfast_\w+|up)\b(?!\{{store="{store}")', rule["expr"]) == []

    promtool = shutil.which("promtool") or shutil.which("promtool", path=os.environ.get("HOLDFAST_TEST_PROMETHEUS"))
    if not promtool:
        pytest.skip("promtool is missing")
    # This release's gateways are deleted, and another release's run.
    series = [f'up{{store="{store}",job="workers"}}', 'up{store="other",job="gateways"}']
    firing = 'count by (alertname) (ALERTS{alertstate="firing"})'
    expected = [{"labels": '{alertname="NoGateway"}', "value": 1}]
    test = {
        "interval": "1m",
        "input_series": [{"series": it, "values": "1x30"} for it in series],
        "promql_expr_test": [{"expr": firing, "eval_time": "20m", "exp_samples": expected}],
    }
    (namespace.folder / "rules.yaml").write_text(json.dumps(spec))
    (namespace.folder / "test.yaml").write_text(json.dumps({"rule_files": ["rules.yaml"], "tests": [test]}))
    namespace.run(promtool, "test", "rules", "test.yaml")
    namespace.run("helm", "lint", chart())
