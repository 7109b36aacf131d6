"""Builds the Debian roots that the machines share.

"bare" has only apt, systemd, iproute2, sudo and a disabled sshd. In "prepared", install-packages.sh has run, which saves a database machine a minute.
"""

import fcntl
import hashlib
import os
import subprocess
from pathlib import Path

from lab import REPOSITORY, run

INSTALL_PACKAGES = REPOSITORY / "src/cluster/init/templates/install-packages.sh"
# The machines have no network, so apt and pip get their packages from /mirror.
PREPARE = """
export PIP_CERT=/tmp/authorities.crt REQUESTS_CA_BUNDLE=/tmp/authorities.crt
exec >/dev/null
bash /tmp/install-packages.sh
apt-get install -qqy --download-only --reinstall etcd-server
apt-get install -qqy --download-only adduser ca-certificates haproxy keepalived curl rsync
mkdir /mirror
mv /var/cache/apt/archives/*.deb /mirror
/opt/holdfast-patroni/bin/pip wheel -qq --use-pep517 --wheel-dir /mirror $(cat /opt/holdfast-patroni/installed)
# For the earlier release.
/opt/holdfast-patroni/bin/pip wheel -qq --no-deps --wheel-dir /mirror patroni==4.1.5
"""
CONFIGURE = """
apt-get update -qq
useradd --create-home --uid 1000 --shell /bin/bash admin
systemctl disable --quiet ssh.service
systemctl mask --quiet apt-daily.timer apt-daily-upgrade.timer console-getty.service
"""
FILES = {
    "etc/sudoers.d/admin": "admin ALL=(ALL) NOPASSWD: ALL\n",
    "etc/resolv.conf": "",
    "etc/apt/sources.list": "deb [trusted=yes] file:/mirror ./\n",
    "etc/pip.conf": "[global]\nno-index = true\nfind-links = /mirror\n",
}


def cached_images(release):
    """Returns the folder with both roots. It is kept until install-packages.sh or this file changes."""
    cache = Path(os.environ.get("HOLDFAST_TEST_CACHE", REPOSITORY / "target"), f"machines-{release}")
    bare, prepared, stamp = cache / "bare", cache / "prepared", cache / "built-from"
    source = INSTALL_PACKAGES.read_text() + Path(__file__).read_text()
    with cache.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not stamp.exists() or stamp.read_text() != source:
            # An interrupted mmdebstrap can leave the host's /dev/shm mounted in the image.
            run("rm", "-rf", "--one-file-system", cache)
            cache.mkdir()
            build_prepared(release, prepared)
            write_index(prepared / "mirror")
            bootstrap(release, bare)
            run("cp", "-al", prepared / "mirror", bare)
            configure(bare)
            configure(prepared)
            stamp.write_text(source)
    return cache


def bootstrap(release, image, *options):
    unused = "\n".join(f"path-exclude=/usr/share/{it}/*" for it in ["doc", "man", "locale"])
    run(
        *["mmdebstrap", "--quiet", "--variant=apt", "--include=systemd,iproute2,sudo,passwd,openssh-server", *options],
        f"--dpkgopt=force-unsafe-io\n{unused}",
        *[release, image, f"deb http://deb.debian.org/debian {release} main"],
        stdout=subprocess.DEVNULL,
    )


def build_prepared(release, image):
    prepare = image.with_name("prepare.sh")
    prepare.write_text(PREPARE)
    bootstrap(
        release,
        image,
        "--skip=essential/unlink",
        f"--customize-hook=upload {INSTALL_PACKAGES} /tmp/install-packages.sh",
        f"--customize-hook=upload {prepare} /tmp/prepare.sh",
        # PyPI is reached with the authorities that this machine trusts.
        "--customize-hook=upload /etc/ssl/certs/ca-certificates.crt /tmp/authorities.crt",
        '--customize-hook=chroot "$1" bash -e /tmp/prepare.sh',
    )


def configure(image):
    for name, text in FILES.items():
        (image / name).write_text(text)
    run("chroot", image, "bash", "-ec", CONFIGURE)


def write_index(mirror):
    with (mirror / "Packages").open("w") as index:
        for package in sorted(mirror.glob("*.deb")):
            content = package.read_bytes()
            index.write(run("dpkg-deb", "--field", package, capture_output=True, text=True).stdout)
            index.write(f"Filename: ./{package.name}\nSize: {len(content)}\nSHA256: {hashlib.sha256(content).hexdigest()}\n\n")
