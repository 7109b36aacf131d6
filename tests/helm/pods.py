"""Runs pods in place of a kubelet: a network namespace for each pod, and bubblewrap for each container.

Each container has the files, the ENV and the ENTRYPOINT of the release's image. Commands,
variables, users, volumes and probes come from the API server. A Service's name resolves to one of its pods.
"""

import http.client
import itertools
import json
import os
import re
import signal
import ssl
import subprocess
from pathlib import Path

import boto3
from botocore.config import Config
from namespace import run, wait_until
from release import image

GATEWAY = "10.99.0.1"
KINDS = "deployments,statefulsets,jobs,services,configmaps,servicemonitors"
NUMBERS = itertools.count(2)


def create_network():
    links = [
        "link add pods type bridge",
        "link set pods address 02:00:00:00:00:01",
        "link set pods up",
    ]
    addresses = [f"addr add {GATEWAY}/24 dev pods", "addr add fd99::1/64 dev pods nodad"]
    run("ip", "-batch", "-", input="\n".join(links + addresses))


def selects(selector, labels):
    return selector.items() <= labels.items()


class Pod:
    def __init__(self, site, name, template):
        self.site, self.name, self.spec = site, name, template["spec"]
        self.labels = template["metadata"]["labels"]
        number = next(NUMBERS)
        self.ip = f"fd99::{number}" if site.ipv6 else f"10.99.0.{number}"
        self.folder = site.namespace.folder / f"{name}.{number}"
        self.folder.mkdir()
        self.processes = {}
        self.network = subprocess.Popen(["unshare", "--net", "sh", "-c", "echo; exec sleep 1h"], stdout=subprocess.PIPE)
        self.network.stdout.readline()
        self.enter = ["nsenter", f"--net=/proc/{self.network.pid}/ns/net"]
        link = f"link add pod{number} up master pods type veth peer name eth0 netns {self.network.pid}"
        run("ip", *link.split())
        address = f"{self.ip}/64 dev eth0 nodad" if site.ipv6 else f"{self.ip}/24 dev eth0"
        run(*self.enter, "ip", "-batch", "-", input=f"link set lo up\nlink set eth0 up\naddr add {address}")

    def volume(self, name):
        """The folder behind a volume, with the current content of its Secret or ConfigMap."""
        source = next((it for it in self.spec["volumes"] if it["name"] == name), None)
        folder = self.folder / name if source else self.site.claim(f"{name}-{self.name}")
        folder.mkdir(exist_ok=True)
        os.chown(folder, 0, self.spec["securityContext"]["fsGroup"])
        files = {}
        if source and "configMap" in source:
            files = self.site.objects["ConfigMap", source["configMap"]["name"]]["data"]
        elif source and "secret" in source:
            files = self.site.secrets[source["secret"]["secretName"]]
            if items := source["secret"].get("items"):
                files = {item["path"]: files[item["key"]] for item in items}
        folder.chmod(0o2775)
        for file, text in files.items():
            (folder / "..new").write_text(text)
            (folder / "..new").chmod(0o644)
            (folder / "..new").rename(folder / file)
        return folder

    def variables(self, container):
        found = {}
        for variable in container.get("env", []):
            source = variable.get("valueFrom", {})
            if reference := source.get("secretKeyRef"):
                value = self.site.secrets[reference["name"]][reference["key"]]
            elif reference := source.get("fieldRef"):
                value = {"metadata.name": self.name, "status.podIP": self.ip}[reference["fieldPath"]]
            else:
                value = re.sub(
                    r"\$\$|\$\((\w+)\)", lambda it: found[it[1]] if it[1] else "$", variable.get("value", "")
                )
            found[variable["name"]] = value
        return image().variables | found

    def sandbox(self, container, command=None):
        """The arguments of `subprocess.Popen` for a container, or for another command in it."""
        assert container["securityContext"]["readOnlyRootFilesystem"]
        words = [*self.enter, "bwrap", "--unshare-pid", "--as-pid-1", "--unshare-uts", "--hostname", self.name]
        words += ["--bind", image().root, "/", "--proc", "/proc", "--dev", "/dev"]
        mounts = [(self.site.hosts, "/etc/hosts", True)]
        mounts += [(self.volume(it["name"]), it["mountPath"], it.get("readOnly")) for it in container["volumeMounts"]]
        for source, target, read_only in mounts:
            words += ["--dir", Path(target).parent, "--ro-bind" if read_only else "--bind", source, target]
        user = self.spec["securityContext"]
        words += ["--remount-ro", "/", "--chdir", "/", "setpriv", "--no-new-privs", "--bounding-set=-all"]
        words += [f"--reuid={user['runAsUser']}", f"--regid={user['runAsGroup']}", f"--groups={user['fsGroup']}"]
        words += command or container.get("command", image().entrypoint) + container.get("args", [])
        return words, self.variables(container)

    def execute(self, *command, container=None):
        words, variables = self.sandbox(container or self.spec["containers"][0], list(command))
        return run(*words, env=variables)

    def initialize(self):
        for container in self.spec.get("initContainers", []):
            self.execute(container=container)

    def start(self):
        self.initialize()
        for container in self.spec["containers"]:
            words, variables = self.sandbox(container)
            with open(self.folder / f"{container['name']}.log", "w") as log:
                self.processes[container["name"]] = subprocess.Popen(words, env=variables, stdout=log, stderr=log)

    def log(self, container="holdfast"):
        return (self.folder / f"{container}.log").read_text()

    def port(self, name):
        return next(it["containerPort"] for it in self.spec["containers"][0]["ports"] if it["name"] == name)

    def get(self, port, path, scheme="HTTP", headers=None):
        """The status of a GET. Like a kubelet, it verifies no certificate."""
        if scheme == "HTTPS":
            context = ssl._create_unverified_context()
            connection = http.client.HTTPSConnection(self.ip, self.port(port), timeout=10, context=context)
        else:
            connection = http.client.HTTPConnection(self.ip, self.port(port), timeout=10)
        try:
            connection.request("GET", path, headers=headers or {})
            response = connection.getresponse()
            response.read()
            return response.status
        except (OSError, http.client.HTTPException):
            return None
        finally:
            connection.close()

    def is_healthy(self):
        for name, process in self.processes.items():
            assert process.poll() is None, self.log(name)
        probes = [self.spec["containers"][0][f"{kind}Probe"] for kind in ["startup", "readiness", "liveness"]]
        # A storage node is ready only after the Job has added it.
        del probes[1 : 1 + ("-node-" in self.name)]
        return all(self.get(**probe["httpGet"]) == 200 for probe in probes)

    def is_ready(self):
        return self.get(**self.spec["containers"][0]["readinessProbe"]["httpGet"]) == 200

    def stop(self):
        """Sends SIGTERM to each container's first process, which must exit cleanly within the grace period."""
        for process in self.processes.values():
            os.kill(int(Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text()), signal.SIGTERM)
        for name, process in self.processes.items():
            assert process.wait(self.spec["terminationGracePeriodSeconds"]) == 0, self.log(name)
        self.network.kill()
        self.network.communicate()


class Site:
    """The pods of one namespace. Other sites can't resolve their names."""

    def __init__(self, namespace, ipv6=False, release="holdfast"):
        self.namespace, self.ipv6, self.release = namespace, ipv6, release
        self.hosts = namespace.folder / "hosts"
        self.other_hosts, self.pods = [], {}

    def refresh(self):
        self.objects, self.secrets = self.namespace.objects(KINDS), self.namespace.secrets()

    def specs(self, *kinds):
        return {name: it["spec"] for (kind, name), it in self.objects.items() if kind in kinds}

    def claim(self, name):
        specs = self.specs("StatefulSet").items()
        prefixes = [f"{it['metadata']['name']}-{owner}" for owner, spec in specs for it in spec["volumeClaimTemplates"]]
        assert name.rpartition("-")[0] in prefixes
        folder = self.namespace.folder / name
        (folder / "lost+found").mkdir(parents=True, exist_ok=True)
        return folder

    def start(self):
        """Starts the missing pods of all Deployments and StatefulSets, and waits for their probes."""
        self.refresh()
        new = {}
        for owner, spec in self.specs("Deployment", "StatefulSet").items():
            for name in {f"{owner}-{number}" for number in range(spec["replicas"])} - self.pods.keys():
                new[name] = Pod(self, name, spec["template"])
        self.pods |= new
        self.write_hosts()
        for pod in new.values():
            pod.start()
        for pod in new.values():
            wait_until(f"{pod.name} passes its probes", pod.is_healthy)

    def stop(self, *names):
        # Gateways and workers first, so that they don't wait for nodes.
        for name in names or sorted(self.pods, key=lambda name: "-node-" in name):
            self.pods.pop(name).stop()

    def behind(self, service):
        selector = self.objects["Service", service]["spec"]["selector"]
        return [pod for _, pod in sorted(self.pods.items()) if selects(selector, pod.labels)]

    def write_hosts(self):
        lines = ["127.0.0.1 localhost", *self.other_hosts]
        for service, spec in self.specs("Service").items():
            if spec["clusterIP"] != "None":
                lines.append(f"{self.behind(service)[0].ip} {service}")
        # Only a StatefulSet's pods have names in DNS.
        for owner, spec in self.specs("StatefulSet").items():
            for pod in self.behind(spec["serviceName"]):
                if pod.name.rpartition("-")[0] == owner:
                    lines.append(f"{pod.ip} {pod.name}.{spec['serviceName']}.{self.namespace.name}.svc")
        self.hosts.write_text("\n".join(lines) + "\n")
        self.hosts.chmod(0o644)

    def run_job(self):
        ((name, spec),) = [it for it in self.specs("Job").items() if "-apply-" in it[0]]
        pod = Pod(self, name, spec["template"])
        pod.initialize()
        return pod.execute()

    def check_admission(self):
        """Has the API server check a pod of each template against the namespace's Pod Security Standard."""
        pods = []
        for name, owner in self.specs("Deployment", "StatefulSet", "Job").items():
            spec = owner["template"]["spec"]
            claims = [it["metadata"]["name"] for it in owner.get("volumeClaimTemplates", [])]
            volumes = spec["volumes"] + [{"name": it, "persistentVolumeClaim": {"claimName": it}} for it in claims]
            pods.append(
                {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec | {"volumes": volumes}}
            )
        self.namespace.run("kubectl", "create", "--dry-run=server", "-f", "-", input="\n".join(map(json.dumps, pods)))

    def targets(self):
        """What the ServiceMonitors select: each pod with its port, the monitor's endpoint and the token."""
        for monitor in self.specs("ServiceMonitor").values():
            (endpoint,) = monitor["endpoints"]
            reference = endpoint["authorization"]["credentials"]
            for service, spec in self.specs("Service").items():
                if selects(monitor["selector"]["matchLabels"], self.objects["Service", service]["metadata"]["labels"]):
                    port = next(it["targetPort"] for it in spec["ports"] if it["name"] == endpoint["port"])
                    for pod in self.behind(service):
                        yield pod, port, endpoint, self.secrets[reference["name"]][reference["key"]]

    def scrape(self):
        """Scrapes all targets. Returns their number for each job."""
        jobs = {}
        for pod, port, endpoint, token in self.targets():
            assert pod.get(port, endpoint["path"], endpoint.get("scheme", "http").upper(), headers={"Authorization": f"Bearer {token}"}) == 200
            job = next(it["replacement"] for it in endpoint["relabelings"] if it["targetLabel"] == "job")
            jobs[job] = jobs.get(job, 0) + 1
        return jobs

    def s3(self, number=0, keys="holdfast-keys"):
        pod = self.behind(self.release)[number]
        port = pod.port(self.objects["Service", self.release]["spec"]["ports"][0]["targetPort"])
        return boto3.client(
            "s3",
            endpoint_url=f"http://[{pod.ip}]:{port}" if self.ipv6 else f"http://{pod.ip}:{port}",
            aws_access_key_id=self.secrets[keys]["access-key"],
            aws_secret_access_key=self.secrets[keys]["secret-key"],
            region_name="us-east-1",
            # A gateway learns of new drives within seconds.
            config=Config(proxies={}, retries={"mode": "standard", "max_attempts": 10}),
        )
