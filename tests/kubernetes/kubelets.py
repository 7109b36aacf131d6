"""A real Kubernetes in five containers on an internal Docker network: a control plane, and four machines."""

import base64
import contextlib
import itertools
import json
import os
import re
import shutil
import subprocess
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
NAME = "holdfast-lab"
CONTROL = "10.77.0.2"
# Of S3, on the control plane.
PORT = 30900
# The zone of each machine.
MACHINES = {"machine1": "zone-a", "machine2": "zone-b", "machine3": "zone-c", "machine4": "zone-a"}
VOLUMES_PER_MACHINE = 24
# Those of the class `small`, which start.sh mounts.
SMALL_VOLUMES_PER_MACHINE = 2
# The name that the manual gives the image.
REPOSITORY = "registry.example/holdfast"
MACHINE_IMAGE = """
FROM debian:bookworm-slim
RUN mkdir /etc/postgresql-common && echo 'create_main_cluster = false' >/etc/postgresql-common/createcluster.conf \
    && apt-get update && apt-get install -y --no-install-recommends -o Dpkg::Options::=--force-confold containerd runc \
    containernetworking-plugins iptables iproute2 procps catatonit postgresql-15 && rm -rf /var/lib/apt/lists/*
"""
# Debian 12 has one version of PostgreSQL.
NEW_MAJOR_IMAGE = """
FROM {}
USER root
RUN printf '#!/bin/sh\\necho "postgres (PostgreSQL) 99.1"\\n' >/opt/patroni/bin/postgres && chmod +x /opt/patroni/bin/postgres
USER 10001
"""
PAUSE_IMAGE = f"""
FROM scratch
COPY --from={NAME}-machine /usr/bin/catatonit /catatonit
ENTRYPOINT ["/catatonit", "-P"]
"""


def run(*words, fails=False, timeout=900, **options):
    """Returns a command's standard output, or all of its output if it must fail."""
    done = subprocess.run([str(it) for it in words], capture_output=True, text=True, timeout=timeout, check=False, **options)
    assert fails is None or (done.returncode != 0) == fails, f"{words}\n{done.stdout}{done.stderr}"
    return done.stdout + done.stderr if fails else done.stdout


def wait_until(what, check, seconds=600):
    deadline = time.monotonic() + seconds
    while not (found := check()):
        assert time.monotonic() < deadline, f"timed out: {what}"
        time.sleep(2)
    return found


def manual(heading, language="sh"):
    """The blocks under a heading of docs/kubernetes.md."""
    sections = re.split(r"^#+ (.*)\n", (ROOT / "docs/kubernetes.md").read_text(), flags=re.MULTILINE)
    return re.findall(rf"^```{language}\n(.*?)^```", sections[sections.index(heading) + 1], re.MULTILINE | re.DOTALL)


def release_file(kind):
    return run(ROOT / "tests/support/release-file", kind).strip()


def database_image(scratch):
    """Loads the release's image, or builds it: `packaging/build all` leaves it out."""
    for file in Path(release_file("chart")).with_name("SHA256SUMS").read_text().split():
        if "-database-" in file:
            return run("docker", "load", "-qi", Path(release_file("chart")).with_name(file)).split()[-1]
    variables = os.environ | {"PIP_IMAGE": run(ROOT / "tests/support/pip-image").strip()}
    return run("docker", "load", "-qi", run(ROOT / "packaging/build", "database", "--out", scratch, env=variables).split()[0]).split()[-1]


def certificate(folder, subject, names, files, *signer):
    run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", subject, "-out", files[0], "-keyout", files[1], *signer,
        *(["-addext", f"subjectAltName={names}", "-addext", "basicConstraints=CA:FALSE"] if names else []), cwd=folder)


class Kubernetes:
    def __init__(self, folder):
        self.folder, self.shared = folder, folder / "lab"
        self.tools = {name: (ROOT / "target" / name).resolve() for name in ["kubernetes", "kubelets"]}

    def start(self, older_binary):
        """The machines get the release's images, also with the tag `next`, and as 0.23.0 one with `older_binary`."""
        self.remove()
        self.shared.mkdir()
        shutil.copy(ROOT / "tests/kubernetes/start.sh", self.shared)
        shutil.copy(self.folder / "holdfast", self.shared)
        self.save_images(older_binary)
        self.write_credentials()
        run("docker", "network", "create", "--internal", "--subnet", "10.77.0.0/16", "--ip-range", "10.77.0.0/24", NAME)
        # By default, an unanswered connection to a dead pod is tracked for 120 s. A new one from the same port goes to that pod too.
        settings = ["net.ipv4.ip_forward=1", "net.netfilter.nf_conntrack_tcp_timeout_syn_sent=10"]
        self.start_container("control", CONTROL, [f"--sysctl={it}" for it in settings], "control")
        options = "--cgroupns private --memory 3g --cap-add SYS_ADMIN --cap-add SYS_PTRACE --security-opt seccomp=unconfined"
        for name, zone in MACHINES.items():
            self.start_container(name, f"10.77.0.1{name[-1]}", options.split(), "machine", name[-1], zone)
        nodes = ["kubectl", "get", "nodes", "--no-headers"]
        wait_until("the machines are ready", lambda: self.run(*nodes, fails=None).count(" Ready ") == len(MACHINES))
        self.create_volumes()

    def remove(self):
        for name in ["control", *MACHINES]:
            run("docker", "rm", "-fv", f"{NAME}-{name}", fails=None)
        run("docker", "network", "rm", NAME, fails=None)

    def save_images(self, older_binary):
        run("docker", "build", "-qt", f"{NAME}-machine", "-", input=MACHINE_IMAGE)
        run("docker", "build", "-qt", f"{NAME}-pause:1", "-", input=PAUSE_IMAGE)
        image = run("docker", "load", "-qi", release_file("image")).split()[-1]
        version, database = image.rpartition(":")[2], database_image(self.folder / "database")
        tags = {f"{REPOSITORY}{suffix}:{tag}": source for suffix, source in [("", image), ("-database", database)] for tag in [version, "next"]}
        tags[f"{REPOSITORY}-database:0.23.0"] = database
        for tag, source in tags.items():
            run("docker", "tag", source, tag)
        older, new_major = f"{REPOSITORY}:0.23.0", f"{REPOSITORY}-database:new-major"
        (context := self.folder / "older").mkdir()
        run("strip", "-o", context / "holdfast", older_binary)
        (context / "Dockerfile").write_text(f"FROM {image}\nCOPY holdfast /usr/local/libexec/holdfast\n")
        run("docker", "build", "-qt", older, context)
        run("docker", "build", "-qt", new_major, "-", input=NEW_MAJOR_IMAGE.format(database))
        run("docker", "save", "-o", self.shared / "images.tar", f"{NAME}-pause:1", *tags, older, new_major)
        run("docker", "rmi", *tags, older, new_major)

    def write_credentials(self):
        """One certificate serves all components."""
        certificate(self.shared, "/CN=authority", "", ["authority.pem", "authority-key.pem"])
        certificate(self.shared, "/CN=lab/O=system:masters", f"IP:{CONTROL},IP:10.78.0.1,DNS:kubernetes.default.svc.cluster.local",
                    ["certificate.pem", "key.pem"], "-CA", "authority.pem", "-CAkey", "authority-key.pem")
        self.write_kubeconfig("kubeconfig", "default")

    def write_kubeconfig(self, name, namespace):
        (self.shared / name).write_text("---\n" + json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "lab",
            "clusters": [{"name": "lab", "cluster": {"server": f"https://{CONTROL}:6443", "certificate-authority": "authority.pem"}}],
            "users": [{"name": "lab", "user": {"client-certificate": "certificate.pem", "client-key": "key.pem"}}],
            "contexts": [{"name": "lab", "context": {"cluster": "lab", "user": "lab", "namespace": namespace}}],
        }))
        self.environment = {"KUBECONFIG": str(self.shared / name), "HOME": str(self.folder),
                            "PATH": f"{self.folder}:{self.tools['kubernetes']}/bin:{os.environ['PATH']}"}

    def start_container(self, name, address, options, *command):
        (self.folder / name).mkdir()
        mounts = [f"{self.folder / name}:/var/lib", f"{self.shared}:/lab:ro", *(f"{path}:/opt/{tool}:ro" for tool, path in self.tools.items())]
        run("docker", "run", "-d", "--init", "--name", f"{NAME}-{name}", "--hostname", name, "--network", NAME, "--ip", address,
            "--tmpfs", "/run:exec", "--cap-add", "NET_ADMIN", *options, *(f"--volume={it}" for it in mounts), f"{NAME}-machine",
            "bash", "/lab/start.sh", *command)

    def create_volumes(self):
        """Local volumes as a new file system has them. A released one is never bound again."""
        objects = []
        for name, count in [("local", VOLUMES_PER_MACHINE), ("small", SMALL_VOLUMES_PER_MACHINE)]:
            annotations = {"storageclass.kubernetes.io/is-default-class": json.dumps(name == "local")}
            objects.append({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "kubernetes.io/no-provisioner",
                            "volumeBindingMode": "WaitForFirstConsumer", "metadata": {"name": name, "annotations": annotations}})
            for machine, number in itertools.product(MACHINES, range(count)):
                here = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [machine]}]}
                (self.folder / machine / f"{name}{number}/lost+found").mkdir(0o700, parents=True)
                objects.append({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": f"{machine}-{name}{number}"}, "spec": {
                    "capacity": {"storage": "1Ti"}, "accessModes": ["ReadWriteOnce"], "storageClassName": name,
                    "local": {"path": f"/var/lib/{name}{number}"}, "nodeAffinity": {"required": {"nodeSelectorTerms": [here]}}}})
        self.create(*objects)

    @contextlib.contextmanager
    def namespace(self):
        """Makes a new, restricted namespace the current one."""
        name, labels = f"test{time.time_ns()}", {"pod-security.kubernetes.io/enforce": "restricted"}
        self.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}})
        self.write_kubeconfig(name, name)
        try:
            yield name
        finally:
            self.run("kubectl", "delete", "deployments,statefulsets,jobs,services,pods", "--all")

    def sql(self, statement):
        run("docker", "exec", f"{NAME}-control", "psql", "-h", "127.0.0.1", "-U", "postgres", "-c", statement)

    def power_cut(self):
        for command in ["kill", "start"]:
            run("docker", command, *(f"{NAME}-{it}" for it in MACHINES))

    def helm(self, command, values, *options, chart="docker/helm/holdfast", **more):
        (self.folder / "values.yaml").write_text(json.dumps(values))
        return self.run("helm", command, "holdfast", chart, "-f", "values.yaml", *options, **more)

    def older_chart(self):
        (folder := self.folder / "older-chart").mkdir(exist_ok=True)
        # tests/run works in a copy below target.
        checkout = run("git", "-C", ROOT, "rev-parse", "--show-toplevel").strip()
        run("bash", "-o", "pipefail", "-c", f"git -C '{checkout}' archive ba11d88e docker packaging | tar -x", cwd=folder)
        return folder / "docker/helm/holdfast"

    def drain(self, machine):
        self.run("kubectl", "drain", machine, "--delete-emptydir-data", "--timeout=10m")

    def expose_gateways(self):
        self.run("kubectl", "create", "service", "nodeport", "outside", "--tcp=9000", f"--node-port={PORT}")
        self.run("kubectl", "set", "selector", "service", "outside", "app.kubernetes.io/component=gateway")

    def await_writes(self):
        self.run("kubectl", "wait", "--for=condition=Available", "--timeout=10m", "deployments", "--all")
        wait_until("the gateways see the drives", lambda: all(
            "writes yes" in self.shell(f"kubectl exec {it} -- holdfast admin ready", fails=None) for it in self.pods("gateway")))

    def run(self, *words, **options):
        return run(*words, cwd=self.folder, env=self.environment, **options)

    def shell(self, script, **options):
        return self.run("bash", "-euo", "pipefail", "-c", script, **options)

    def create(self, *objects):
        self.run("kubectl", "create", "-f", "-", input="\n".join(map(json.dumps, objects)))

    def secret(self, name, **data):
        self.create({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": data})

    def get(self, *what):
        return json.loads(self.run("kubectl", "get", *what, "-o", "json"))

    def root_key(self, secret):
        return [base64.b64decode(self.get("secret", secret)["data"][it]).decode() for it in ["access-key", "secret-key"]]

    def pods(self, component):
        return {it["metadata"]["name"]: it for it in self.get("pods", "-l", f"app.kubernetes.io/component={component}")["items"]}

    def await_jobs(self):
        self.run("kubectl", "wait", "--for=condition=Complete", "--timeout=14m", "jobs", "-l", "app.kubernetes.io/component notin (shrink,database-check)")

    def await_nodes(self, count=3):
        wait_until(f"{count} storage pods are ready", lambda: list(map(is_ready, self.pods("node").values())) == [True] * count)

    def describe(self):
        """For the log of a failure."""
        script = """kubectl get pods,pvc,pdb,jobs -o wide; kubectl get events --sort-by=.lastTimestamp | tail -200
                    for pod in $(kubectl get pods -o name); do echo "== $pod"; kubectl logs $pod --all-containers --tail=25; done"""
        return self.run("bash", "-c", script, fails=None)


def is_ready(pod):
    conditions = {it["type"]: it["status"] for it in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]
