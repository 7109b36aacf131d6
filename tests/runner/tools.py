"""Installs the programs that tests need: Debian packages on the machine, all others in the cache.

Tests find a cached tool through the link `target/NAME`.
"""

import functools
import glob
import importlib.util
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterable
from pathlib import Path

from . import LOGS, ROOT, TARGET, RunError, cache, in_ci

# The commit from which a cluster upgrades one process at a time.
RELEASED = "ba11d88e"

# A program or file that shows that the tool is there, and its packages.
DEBIAN = {
    "aws": ("/usr/bin/aws", "awscli"),
    "btrfs": ("mkfs.btrfs", "btrfs-progs"),
    "bwrap": ("bwrap", "bubblewrap"),
    "cc": ("cc", "gcc libc6-dev"),
    "chromium": ("chromium-headless-shell", "chromium-headless-shell fonts-dejavu-core"),
    "curl": ("curl", "curl"),
    "docker-compose": ("docker-compose", "docker-compose"),
    "ext4": ("mkfs.ext4", "e2fsprogs"),
    "faketime": ("/usr/lib/*/faketime/libfaketimeMT.so.1", "libfaketime"),
    "ffmpeg": ("ffmpeg", "ffmpeg"),
    "haproxy": ("haproxy", "haproxy"),
    "hdf5": ("/usr/lib/python3/dist-packages/h5py", "python3-h5py"),
    "ip": ("ip", "iproute2"),
    "jq": ("jq", "jq"),
    "kill": ("kill", "procps"),
    "mariadb": ("/usr/sbin/mariadbd", "mariadb-server-core"),
    "mmdebstrap": ("mmdebstrap", "mmdebstrap"),
    "nft": ("nft", "nftables"),
    "nspawn": ("systemd-nspawn", "systemd-container"),
    "openssl": ("openssl", "openssl"),
    "pgbouncer": ("pgbouncer", "pgbouncer"),
    "postgres": ("initdb /usr/lib/postgresql/*/bin/initdb", "postgresql"),
    "restic": ("restic", "restic"),
    "rsync": ("rsync", "rsync"),
    "s3cmd": ("s3cmd", "s3cmd"),
    "s3fs": ("/usr/bin/s3fs", "s3fs"),
    "samtools": ("samtools", "samtools"),
    "skopeo": ("skopeo", "skopeo"),
    "ssh": ("ssh-keygen", "openssh-client"),
    "shellcheck": ("shellcheck", "shellcheck"),
    "xz": ("xz", "xz-utils"),
}
# Installing these packages would start a server.
UNPACKED = {"nginx": "nginx", "docker-registry": "docker-registry", "etcd": "etcd-server", "mariadb-s3": "mariadb-plugin-s3", "nats": "nats-server",
            "prometheus": "prometheus"}
UNPACKED["slapd"] = "slapd ldap-utils libldap-2.5-0 libltdl7 libodbc2 libsasl2-2 libwrap0"
UNPACKED["samba"] = ("samba samba-ad-provision samba-common samba-common-bin samba-dsdb-modules samba-libs samba-vfs-modules tdb-tools winbind "
                     "libldb2 liblmdb0 libtalloc2 libtdb1 libtevent0 libwbclient0 python3-dnspython python3-ldb python3-samba python3-talloc python3-tdb "
                     "libavahi-client3 libavahi-common3 libcups2 libjansson4 libpopt0 libpython3.11 liburing2")
CONDA = {
    "caddy": "caddy=2.11.2",
    "kubelets": "kubernetes-node=1.34.3 coredns=1.8.4",
    "kubernetes": "etcd=3.4.16 kubernetes-server=1.34.3 kubernetes-client=1.34.3 kubernetes-helm=4.2.0",
    "linters": "actionlint=1.7.12 cargo-deny=0.19.0",
    "minio": "minio-server=2025.01.20.14.49.07 minio-client=2025.08.13.08.35.41",
    "minio-2023": "minio-server=2023.08.23.10.07.06",
    "opentofu": "opentofu=1.11.5 terraform-provider-aws=6.46.0",
    "postgres-newest": "postgresql=18.6",
    "traefik": "traefik=3.7.1",
    "vault": "vault=2.0.1",
}
PYTHON = {
    "seaweedfs": "tests/links/requirements-seaweedfs.txt",
    "venv": "tests/clients/requirements.txt",
    "venv-helm": "tests/helm/requirements.txt",
    "venv-lint": ".ci/requirements.txt",
    "venv-patroni": "tests/support/requirements-patroni.txt",
    "venv-s3fs": "tests/clients/requirements-s3fs.txt",
}
# It installs Python packages in a fifth of the time of pip.
UV = "uv==0.13.15"
# Without one of these, a tier after `quick` would show too little to pass.
REQUIRED = {"cc", "curl", "kill", "openssl", "postgres", "venv", "xz"}


def provide(names: Iterable[str], required: set[str] = REQUIRED) -> dict[str, str]:
    """Installs these tools, and returns why each missing one is missing. In CI none may be."""
    missing = {}
    for name in sorted(set(names)):
        try:
            install(name)
        except RunError as error:
            if in_ci() or name in required:
                raise RunError(f"{name} is required, but {error}") from error
            missing[name] = f"needs {name}, but {error}"
    return missing


def install(name: str) -> None:
    if name in DEBIAN:
        debian_packages(*DEBIAN[name])
    elif name in UNPACKED:
        cached(name, UNPACKED[name], lambda folder: unpack(folder, UNPACKED[name]))
    elif name in CONDA:
        cached(name, CONDA[name], lambda folder: run("micromamba", "create", "-qy", "-p", folder, "-c", "conda-forge", *CONDA[name].split()))
    elif name in PYTHON:
        cached(name, ((ROOT / PYTHON[name]).read_text(), sys.version), lambda folder: python_packages(folder, name))
    elif name == "released":
        cached(name, RELEASED, lambda folder: build_release(folder, RELEASED))
    elif name == "base-image":
        run(ROOT / "tests/support/base-image")
    elif name == "docker":
        run("docker", "info")
    elif name == "root":
        if os.getuid() != 0:
            raise RunError("the tests run as another user")
    else:
        sys.exit(f"tests/run: there is no tool {name}: see tests/runner/tools.py")


def run(*command: str | Path, cwd: Path = ROOT) -> None:
    if not shutil.which(command[0]):
        raise RunError(f"{command[0]} is not installed")
    LOGS.mkdir(parents=True, exist_ok=True)
    env = os.environ | {"DEBIAN_FRONTEND": "noninteractive"}
    done = subprocess.run(command, cwd=cwd, env=env, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    with (LOGS / "install.log").open("a") as log:
        print("$", *command, "\n", done.stdout, done.stderr, file=log)
    if done.returncode:
        cause = done.stderr.strip().rpartition("\n")[2]
        raise RunError(f"{Path(command[0]).name} failed: {cause} (see target/test-logs/install.log)")


def cached(name: str, inputs: object, create: Callable[[Path], None]) -> Path:
    folder, link = cache.folder() / f"{name}-{cache.key(inputs)}", TARGET / name
    with cache.locked(name):
        if not (folder / "complete").exists():
            print(f"installing {name}")
            shutil.rmtree(folder, ignore_errors=True)
            try:
                create(folder)
            except RunError:
                shutil.rmtree(folder, ignore_errors=True)
                raise
            (folder / "complete").touch()
        if link.resolve() != folder:
            shutil.rmtree(link, ignore_errors=True)
            link.unlink(missing_ok=True)
            TARGET.mkdir(exist_ok=True)
            link.symlink_to(folder)
    return folder


@functools.cache
def update_package_lists() -> None:
    # If a source is down, the old lists may still do.
    subprocess.run("apt-get update -q", shell=True, capture_output=True, check=False)


def debian_packages(signs: str, packages: str) -> None:
    if any(glob.glob(sign) if "/" in sign else shutil.which(sign) for sign in signs.split()):
        return
    if os.getuid() != 0 or not shutil.which("apt-get"):
        raise RunError(f"it is not installed (on Debian: apt-get install {packages})")
    print(f"installing {packages}")
    settings = Path("/etc/postgresql-common/createcluster.conf")
    if packages == "postgresql" and not settings.exists():
        # The tests start their own servers.
        settings.parent.mkdir(exist_ok=True)
        settings.write_text("create_main_cluster = false\n")
    with cache.locked("apt"):
        update_package_lists()
        run("apt-get", "install", "-qy", "--no-install-recommends", "-oDPkg::Lock::Timeout=600", *packages.split())


def unpack(folder: Path, packages: str) -> None:
    folder.mkdir()
    with cache.locked("apt"):
        update_package_lists()
        run("apt-get", "download", "-q", *packages.split(), cwd=folder)
    for file in list(folder.glob("*.deb")):
        run("dpkg-deb", "-x", file, folder)


def install_uv(folder: Path) -> None:
    if not importlib.util.find_spec("ensurepip"):
        debian_packages("", "python3-venv")
    run(sys.executable, "-m", "venv", folder)
    run(folder / "bin/pip", "install", "-q", UV)


def python_packages(folder: Path, name: str) -> None:
    uv = cached("venv-uv", UV, install_uv) / "bin/uv"
    # Patroni runs as PostgreSQL's user, who can neither run a Python in root's home nor write bytecode.
    is_patroni = name == "venv-patroni"
    python = "/usr/bin/python3" if is_patroni and Path("/usr/bin/python3").exists() else sys.executable
    options = ["--compile-bytecode"] if is_patroni else []
    run(python, "-m", "venv", "--without-pip", folder)
    run(uv, "pip", "install", "-q", "--no-cache", "--system-certs", *options, "--python", folder / "bin/python", "-r", PYTHON[name])


def build_release(folder: Path, commit: str) -> None:
    source = folder / "source"
    source.mkdir(parents=True)
    run("git", "archive", "--output", source / "source.tar", commit)
    run("tar", "-xf", "source.tar", cwd=source)
    # The profile of its own tests builds several times faster than its release profile, and keeps its assertions.
    run("cargo", "install", "--debug", "--config=build.incremental=false", "--locked", "--path", ".", "--root", folder, cwd=source)
    shutil.rmtree(source)
