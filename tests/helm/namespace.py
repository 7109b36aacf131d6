"""One Kubernetes namespace, used through helm and kubectl as the manual uses it."""

import base64
import json
import os
import re
import subprocess
import time

from release import ROOT, chart, image


def run(*words, fails=False, **options):
    """Returns a command's standard output, or its standard error if it must fail."""
    done = subprocess.run(
        [str(word) for word in words], capture_output=True, text=True, timeout=300, check=False, **options
    )
    assert (done.returncode != 0) == fails, f"{words}\n{done.stdout}{done.stderr}"
    return done.stderr if fails else done.stdout


def wait_until(what, check):
    deadline = time.monotonic() + 180
    while not check():
        assert time.monotonic() < deadline, f"timed out: {what}"
        time.sleep(0.2)


def manual(heading, language="sh", page="kubernetes.md"):
    """The block under a heading of the manual."""
    sections = re.split(r"^#+ (.*)\n", (ROOT / "docs" / page).read_text(), flags=re.MULTILINE)
    (block,) = re.findall(
        rf"^```{language}\n(.*?)^```", sections[sections.index(heading) + 1], re.MULTILINE | re.DOTALL
    )
    return block


class Namespace:
    def __init__(self, name, folder, server, authority):
        self.name, self.folder = name, folder
        config = {
            "current-context": "test",
            "clusters": [{"name": "test", "cluster": {"server": server, "certificate-authority": str(authority)}}],
            "users": [{"name": "test", "user": {"token": "test-token"}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": name}}],
        }
        (folder / "kubeconfig").write_text(json.dumps({"apiVersion": "v1", "kind": "Config", **config}))
        # The manual's path leads to the packaged chart.
        (folder / "docker/helm").mkdir(parents=True)
        (folder / "docker/helm/holdfast").symlink_to(chart())
        (folder / "holdfast").symlink_to(image().binary)
        path = f"{folder}:{os.environ['PATH']}"
        self.environment = {"KUBECONFIG": str(folder / "kubeconfig"), "HOME": str(folder), "PATH": path}

    def run(self, *words, **options):
        return run(*words, cwd=self.folder, env=self.environment, **options)

    def follow(self, heading):
        return self.run("bash", "-euo", "pipefail", "-c", manual(heading))

    def helm(self, command, values, *options, **more):
        (self.folder / "values.yaml").write_text(json.dumps(values))
        return self.run("helm", command, "holdfast", chart(), "-f", "values.yaml", *options, **more)

    def objects(self, kinds):
        """All objects of these kinds, by kind and name."""
        items = json.loads(self.run("kubectl", "get", kinds, "-o", "json"))["items"]
        return {(item["kind"], item["metadata"]["name"]): item for item in items}

    def secrets(self):
        """The decoded Secrets by name, except Helm's own."""
        return {
            name: {key: base64.b64decode(value).decode() for key, value in secret["data"].items()}
            for (_, name), secret in self.objects("secrets").items()
            if secret["type"] == "Opaque"
        }
