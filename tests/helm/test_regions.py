"""Two releases as regions of one cluster. Each has its own DNS, as in separate Kubernetes clusters."""

import json

import yaml
from lab import prometheus
from namespace import manual, wait_until
from pods import GATEWAY, Site
from postgres import PASSWORD
from release import chart
from test_chart import MONITORING, assert_stored, example, put

COMMON = MONITORING | {
    "config": {"metadata": {"failover": "standbys", "servers": [{"name": "db", "region": "global", "host": f"{GATEWAY}:5432"}]}},
    "gateways": {"replicas": 1},
    "workers": {"replicas": 1},
}


def west_values():
    return yaml.safe_load(manual("Several regions", "yaml"))


def publish(owner, domain, *sites):
    for site in sites:
        site.other_hosts += [f"{pod.ip} {pod.name}.{domain}" for pod in owner.behind(f"{owner.release}-nodes")]
        site.write_hosts()


def scrape_configs(site):
    """The operator's part: jobs for the ServiceMonitors."""
    for pod, port, endpoint, token in site.targets():
        yield {
            "job_name": pod.name,
            "metrics_path": endpoint["path"],
            "scheme": endpoint.get("scheme", "http"),
            "tls_config": {"insecure_skip_verify": endpoint.get("tlsConfig", {}).get("insecureSkipVerify", False)},
            "honor_labels": endpoint["honorLabels"],
            "authorization": {"credentials": token},
            "static_configs": [{"targets": [f"{pod.ip}:{pod.port(port)}"], "labels": {"pod": pod.name}}],
            "relabel_configs": [{"target_label": it["targetLabel"], "replacement": it["replacement"]} for it in endpoint["relabelings"]],
        }


def test_a_second_release_joins_and_outlives_the_first(namespace, west_namespace, postgres):
    postgres.create("regions", "regions")
    namespace.environment["DATABASE_URL"] = f"postgres://regions:{PASSWORD}@{GATEWAY}:5432/regions"
    namespace.follow("An existing database")
    values = example() | COMMON | {"database": {"existingSecret": "holdfast-database"}}
    values["apply"]["layout"] = "2+1"
    namespace.helm("install", values)
    east, west = Site(namespace), Site(west_namespace, release="holdfast-west")
    east.start()
    east.run_job()
    put(east.s3(), "before")

    def upgrade_east():
        namespace.helm("upgrade", values)
        east.refresh()
        east.run_job()

    def admin(*words):
        return west.pods["holdfast-west-gateway-0"].execute("holdfast", "admin", *words)

    values["nodes"]["domain"] = "holdfast-nodes.default.svc.east.example"
    publish(east, values["nodes"]["domain"], east)
    upgrade_east()

    (namespace.folder / "west.yaml").write_text(json.dumps(west_values() | COMMON))
    # `kubectl exec` needs a kubelet.
    in_pod, rest = manual("Several regions").split("\n", 1)
    east.pods["holdfast-gateway-0"].execute(*in_pod.removeprefix("kubectl exec deployment/holdfast-gateway -- ").split())
    assert "until a policy names them" in namespace.run("bash", "-euo", "pipefail", "-c", rest)
    west.other_hosts = list(east.other_hosts)
    west.start()
    publish(west, west_values()["nodes"]["domain"], east, west)
    assert "policy" not in west.run_job()
    values["apply"]["regionCopies"] = ["us-east-1", "west"]
    upgrade_east()
    assert "nothing to do" in west.run_job()
    put(west.s3(), "from-west")
    assert_stored(east.s3(), "from-west")

    with prometheus.running(namespace.folder, [*scrape_configs(east), *scrape_configs(west)]) as url:
        # The database has one address, which hides its standby.
        empty = prometheus.ONLY_FAULTS | {"PostgreSQL standby lag"}
        prometheus.await_panels(url, except_for=empty, meanwhile=lambda: put(east.s3(), "after"))
        for store, count in [(None, 4), (f"{west_namespace.name}/holdfast-west", 2)]:
            wait_until(store, lambda store=store, count=count: prometheus.panel(url, "Processes that respond", store) == {"": count})

    wait_until("all is copied", lambda: "no replication backlog" in admin("replication", "status"))
    east.stop()
    put(west.s3(), "alone")
    assert_stored(west.s3(), "before", "from-west", "after", "alone")
    west.stop()


def test_a_release_that_could_not_join_is_refused(namespace):
    for values, reason in [
        ({"mode": "serve"}, "need mode=cluster"),
        ({"keys": {}}, "join needs keys.existingSecret"),
        ({"peers": {}}, "join needs peers.existingSecret"),
        ({"database": {"cloudnativepg": {"enabled": True}}}, "join needs database.existingSecret"),
        ({"region": "north"}, "such as holdfast-north"),
        ({"apply": {"layout": "4+2"}}, "set them in the first region"),
        ({"nodes": {"domain": "west.example:9100"}}, "/nodes/domain"),
    ]:
        command = ["helm", "install", "holdfast-west", chart(), "--dry-run=server", "-f", "-"]
        assert reason in namespace.run(*command, input=json.dumps(west_values() | values), fails=True)
