"""The Jobs that follow an upgrade. The tests do the part of the controllers and of Argo CD."""

import json

import yaml
from namespace import wait_until
from pods import Pod, Site
from test_chart import OWN_SECRETS, example


def set_status(namespace, name, **status):
    namespace.run("kubectl", "patch", name, "--subresource=status", "-p", json.dumps({"status": status}))


def set_ready(namespace, pod, is_ready):
    """When a machine dies, only the condition changes, and its containers still count as ready."""
    conditions = [{"type": "Initialized", "status": "True"}, {"type": "Ready", "status": str(is_ready)}, {"type": "ContainersReady", "status": "True"}]
    set_status(namespace, f"pod/{pod}", phase="Running", conditions=conditions)


def start_roll_job(namespace, authority):
    token = namespace.run("kubectl", "create", "token", "holdfast-roll")
    files = [f"--from-literal=token={token}", f"--from-literal=namespace={namespace.name}", f"--from-file=ca.crt={authority}"]
    namespace.run("kubectl", "create", "secret", "generic", "account", *files)
    site = Site(namespace)
    site.refresh()
    site.hosts.touch()
    ((name, job),) = [it for it in site.specs("Job").items() if "-roll-" in it[0]]
    pod = Pod(site, name, job["template"])
    pod.spec["volumes"].append({"name": "account", "secret": {"secretName": "account"}})
    (container,) = pod.spec["containers"]
    container["volumeMounts"].append({"name": "account", "mountPath": "/run/secrets/kubernetes.io/serviceaccount"})
    container["env"] += [{"name": "KUBERNETES_SERVICE_HOST", "value": "127.0.0.1"}, {"name": "KUBERNETES_SERVICE_PORT", "value": "6443"}]
    # The API server listens only on the test's loopback.
    pod.enter = []
    pod.start()
    return pod


def test_the_roll_ends_only_when_the_last_pod_is_ready(namespace, authority):
    namespace.helm("install", example())
    for (_, name), it in namespace.objects("statefulsets").items():
        set_status(namespace, f"statefulset/{name}", observedGeneration=it["metadata"]["generation"], updateRevision="new")
        spec = it["spec"]["template"]["spec"]
        spec["volumes"].append({"name": "drive-1", "emptyDir": {}})
        metadata = {"name": f"{name}-0", "labels": {"controller-revision-hash": "new"}}
        namespace.run("kubectl", "create", "-f", "-", input=json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}))
    # The third is so new that it has no conditions.
    set_ready(namespace, "holdfast-node-a-0", True)
    set_ready(namespace, "holdfast-node-b-0", False)

    job = start_roll_job(namespace, authority)
    process = job.processes["holdfast"]
    wait_until("the Job reports", lambda: "pods" in job.log() or process.poll() is not None)
    reason = "it is up to date but not ready, and its log or events say why"
    assert job.log() == f"2 pods are left:\n  holdfast-node-b-0: {reason}\n  holdfast-node-c-0: {reason}\n"
    assert process.poll() is None
    for zone in "bc":
        set_ready(namespace, f"holdfast-node-{zone}-0", True)
    assert process.wait(180) == 0
    assert job.log().endswith("all pods are up to date and ready\n")


def sync_without_pruning(namespace, values):
    """Returns the components of the Jobs that this sync has created."""
    before = {it["metadata"]["uid"] for it in namespace.objects("jobs").values()}
    for it in yaml.safe_load_all(namespace.helm("template", values)):
        annotations = it["metadata"].get("annotations", {})
        if it["kind"] == "Job" and "helm.sh/hook" not in annotations:
            options = set(annotations.get("argocd.argoproj.io/sync-options", "").split(","))
            command = ["replace", "--force"] if options >= {"Force=true", "Replace=true"} else ["apply"]
            namespace.run("kubectl", *command, "-f", "-", input=json.dumps(it))
    jobs = [it["metadata"] for it in namespace.objects("jobs").values()]
    return sorted(it["labels"]["app.kubernetes.io/component"] for it in jobs if it["uid"] not in before)


def test_argo_cd_reruns_both_jobs_after_a_revert(namespace):
    first = example() | OWN_SECRETS
    second = first | {"image": {"tag": "next"}}
    for values in [first, second, first]:
        assert sync_without_pruning(namespace, values) == ["apply", "roll"]
    # A second run would wait for an empty database, and load outdated metadata into the next one.
    recovery = first | {"recover": {"enabled": True}}
    assert [sync_without_pruning(namespace, recovery) for _ in range(2)] == [["recover"], []]
