"""packaging/publish against Debian's docker-registry on loopback, with TLS and a password."""

import base64
import hashlib
import io
import json
import os
import platform
import socket
import subprocess
import tarfile
from pathlib import Path

import pytest
import yaml
from namespace import ROOT, run, wait_until
from pods import Site
from release import chart
from test_chart import assert_stored, put

REGISTRY = "127.0.0.1:5000"
IMAGE = f"{REGISTRY}/owner/store"
LOGIN = b"publisher:publisher-password"
PASSWORD_FILE = "publisher:$2b$04$ncqDYeiQK5MHJj4.7SuoeuGnHP5.TADaHf0plfesiAP2qZMYZ0r9y\n"
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
MACHINE = platform.machine()
(OTHER_MACHINE,) = ARCHITECTURES.keys() - {MACHINE}


def version():
    return Path(chart()).stem.removeprefix("holdfast-")


@pytest.fixture
def registry(namespace):
    """Starts it, logs in as `docker login` does, and gives the folder of its repositories."""
    folder = namespace.folder
    request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=registry -addext subjectAltName=IP:127.0.0.1"
    namespace.run("openssl", *request.split(), "-keyout", "registry.key", "-out", "registry.crt")
    (folder / "passwords").write_text(PASSWORD_FILE)
    (folder / "registry.yml").write_text(json.dumps({
        "version": "0.1", "storage": {"filesystem": {"rootdirectory": str(folder / "registry")}},
        "http": {"addr": REGISTRY, "tls": {"certificate": "registry.crt", "key": "registry.key"}},
        "auth": {"htpasswd": {"realm": "test", "path": "passwords"}},
    }))
    (folder / ".docker").mkdir()
    (folder / ".docker/config.json").write_text(json.dumps({"auths": {REGISTRY: {"auth": base64.b64encode(LOGIN).decode()}}}))
    namespace.environment["SSL_CERT_FILE"] = str(folder / "registry.crt")

    def listens():
        with socket.socket() as connection:
            return connection.connect_ex(("127.0.0.1", 5000)) == 0

    program = ROOT / "target/docker-registry/usr/bin/docker-registry"
    with open(folder / "registry.log", "w") as log, subprocess.Popen([program, "serve", "registry.yml"], cwd=folder, stdout=log, stderr=log) as server:
        try:
            wait_until("the registry listens", listens)
            yield folder / "registry"
        finally:
            server.kill()


def listed(folder):
    return {name: folder / name for name in (folder / "SHA256SUMS").read_text().split()[1::2]}


def write_checksums(folder):
    (folder / "SHA256SUMS").write_text(run("sha256sum", *[it.name for it in folder.glob("holdfast*")], cwd=folder))


def empty_release(folder, machine):
    """The images have no files, because only a machine of their architecture can build them."""
    folder.mkdir()
    layer = bytes(1024)
    for kind in ["image", "database"]:
        config = {"architecture": ARCHITECTURES[machine], "os": "linux", "config": {"Labels": {"kind": kind}},
                  "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]}}
        manifest = [{"Config": "config.json", "Layers": ["layer.tar"]}]
        with tarfile.open(folder / f"holdfast-{version()}-{kind}-{machine}.tar.gz", "w:gz") as archive:
            for name, data in [("layer.tar", layer), ("config.json", json.dumps(config).encode()), ("manifest.json", json.dumps(manifest).encode())]:
                member = tarfile.TarInfo(name)
                member.size = len(data)
                archive.addfile(member, io.BytesIO(data))
    (folder / Path(chart()).name).symlink_to(chart())
    write_checksums(folder)
    return folder


def release_folders(scratch):
    folders = [Path(chart()).parent]
    # `packaging/build all` leaves this image out.
    if not any("-database-" in name for name in listed(folders[0])):
        variables = os.environ | {"PIP_IMAGE": run(ROOT / "tests/support/pip-image").strip()}
        subprocess.run([ROOT / "packaging/build", "database", "--out", scratch / "database"], env=variables, check=True)
        folders.append(scratch / "database")
    return [*folders, empty_release(scratch / "other", OTHER_MACHINE)]


def publish(namespace, *arguments, **options):
    return namespace.run(ROOT / "packaging/publish", *arguments, **options)


def published_config(namespace, name, machine):
    inspect = ["skopeo", "--override-arch", ARCHITECTURES[machine], "inspect", "--config", "--raw"]
    return json.loads(namespace.run(*inspect, f"docker://{name}:{version()}"))


def saved_config(file):
    with tarfile.open(file) as archive:
        (image,) = json.load(archive.extractfile("manifest.json"))
        return json.load(archive.extractfile(image["Config"]))


def test_a_release_is_published_and_installed_from_the_registry(namespace, registry):
    folders = release_folders(namespace.folder)
    built = {name: path for folder in folders for name, path in listed(folder).items()}
    notes = publish(namespace, f"{REGISTRY}/Owner/Store", "out", *folders)

    out = namespace.folder / "out"
    run("sha256sum", "--check", "--strict", "SHA256SUMS", cwd=out)
    assert listed(out).keys() == built.keys() == set(os.listdir(out)) - {"SHA256SUMS", "DIGESTS"}
    digests = {name: f"sha256:{digest}" for digest, name in map(str.split, (out / "DIGESTS").read_text().splitlines())}
    assert digests.keys() == {IMAGE, f"{IMAGE}-database", f"{IMAGE}/charts/holdfast"}
    for name, digest in digests.items():
        tag = registry / "docker/registry/v2/repositories" / name.partition("/")[2] / "_manifests/tags" / version()
        assert (tag / "current/link").read_text() == digest

    for kind, name in [("image", IMAGE), ("database", f"{IMAGE}-database")]:
        pulled = {it: published_config(namespace, name, it) for it in ARCHITECTURES}
        assert pulled == {it: saved_config(built[f"holdfast-{version()}-{kind}-{it}.tar.gz"]) for it in ARCHITECTURES}
        assert pulled[MACHINE]["config"]["User"] == "10001" and pulled[MACHINE]["config"]["Healthcheck"]

    (namespace.folder / "pulled").mkdir()
    namespace.run("helm", "pull", f"oci://{IMAGE}/charts/holdfast", "--version", version(), "--destination", "pulled")
    run("cmp", namespace.folder / "pulled" / Path(chart()).name, out / Path(chart()).name)
    (install,) = [line.split() for line in notes.splitlines() if "helm install" in line]
    cluster = yaml.safe_load_all(namespace.run("helm", "template", *install[2:], "--set", "mode=cluster", "--dry-run=server"))
    images = {container["image"] for it in cluster if it and "template" in it.get("spec", {}) for container in it["spec"]["template"]["spec"]["containers"]}
    assert images == {f"{IMAGE}:{version()}", f"{IMAGE}-database:{version()}"}
    namespace.run(*install)
    # The pod runs the files of the image whose configuration, with the digests of its layers, was compared above.
    site = Site(namespace)
    site.start()
    spec = site.pods["holdfast-0"].spec
    assert {it["image"] for it in spec["containers"] + spec["initContainers"]} == {f"{IMAGE}:{version()}"}
    site.s3().create_bucket(Bucket="films")
    put(site.s3(), "first")
    assert_stored(site.s3(), "first")
    site.stop()


def test_wrong_files_push_nothing_and_a_failed_run_can_be_repeated(namespace, registry):
    good = empty_release(namespace.folder / "good", MACHINE)
    damaged, older, partial = (empty_release(namespace.folder / it, OTHER_MACHINE) for it in ["damaged", "older", "partial"])
    database = f"holdfast-{version()}-database-{OTHER_MACHINE}.tar.gz"
    (damaged / database).write_text("damaged")
    (older / "holdfast_0.1.0_arm64.deb").touch()
    (partial / database).unlink()
    write_checksums(older)
    write_checksums(partial)
    for arguments, reason in [
        ([IMAGE, "out", good, damaged], "don't match its SHA256SUMS"),
        ([IMAGE, "out", good, older], f"is not of version {version()}"),
        ([IMAGE, "out", good, partial], f"no folder has {database}"),
        ([IMAGE, "out", good, good], "is in two folders"),
        ([IMAGE, damaged, good], "is not empty"),
        ([f"{IMAGE}:latest", "out", good], "without a tag"),
    ]:
        assert reason in publish(namespace, *arguments, fails=True)
    login = namespace.folder / ".docker/config.json"
    credentials = login.read_text()
    login.write_text("{}")
    assert "authentication required" in publish(namespace, IMAGE, "refused", good, fails=True)
    assert list(registry.rglob("_manifests")) == []

    login.write_text(credentials)
    for out in ["first", "second"]:
        publish(namespace, IMAGE, out, good)
    first, second = ((namespace.folder / it / "DIGESTS").read_text().splitlines() for it in ["first", "second"])
    assert first[:2] == second[:2]
