"""Debian 12 machines with systemd, as containers on a private bridge.

The test runs in mount, network and PID namespaces of its own, so it reaches no other host and leaves no process behind.
"""

import inspect
import os
import signal
import subprocess
import time
from pathlib import Path

# An address or a name selects the machine. The user is not root, as on a real machine.
SSH = r"""#!/usr/bin/env bash
[ "$1" != -t ] || shift
pid=$(cat "$(dirname "$0")/../pids/${1//[][]/}") || exit 255
shift
exec nsenter -t "$pid" -m -u -i -n -p -r setpriv --reuid 1000 --regid 1000 --init-groups --reset-env bash -c "cd; $*"
"""
SCP = r"""#!/usr/bin/env bash
set -euo pipefail
[ "$1" = -r ]
target=${*: -1}
for source in "${@:2:$#-2}"; do
    tar -C "$(dirname "$source")" -c "$(basename "$source")" | ssh "${target%:}" tar -x
done
"""
HOSTS = ["m1", "m2", "m3", "m4", "n1", "n2", "n3", "g1", "w1", "db"]
# Generous, because the machine may be busy. It only ends a test that would hang.
DEADLINE_SECONDS = 300


def run(*command, **options):
    return subprocess.run([str(word) for word in command], check=True, **options)


def wait_until(what, condition, pause=1):
    deadline = time.monotonic() + DEADLINE_SECONDS
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(pause)
    return result


def build_image(cache, install_packages):
    """Returns a Debian root in which `install_packages` has run. It is kept until that script or this function changes."""
    image, stamp = cache / "root", cache / "built-from"
    source = install_packages.read_text() + inspect.getsource(build_image)
    if stamp.exists() and stamp.read_text() == source:
        return image
    # An interrupted mmdebstrap can leave the host's /dev/shm mounted in the image.
    run("rm", "-rf", "--one-file-system", cache)
    cache.mkdir(parents=True)
    unused = "\n".join(f"path-exclude=/usr/share/{it}/*" for it in ["doc", "man", "locale"])
    certificates = "/etc/ssl/certs/ca-certificates.crt"
    trust = "PIP_CERT=/tmp/authorities.crt REQUESTS_CA_BUNDLE=/tmp/authorities.crt"
    run(
        *["mmdebstrap", "--quiet", "--variant=apt", "--include=systemd,adduser,iproute2,sudo"],
        f"--dpkgopt=force-unsafe-io\n{unused}",
        f"--customize-hook=upload {install_packages} /tmp/install-packages.sh",
        # PyPI is reached with the authorities that this machine trusts.
        f"--customize-hook=upload {certificates} /tmp/authorities.crt",
        f'--customize-hook=chroot "$1" env {trust} bash /tmp/install-packages.sh',
        '--customize-hook=chroot "$1" useradd --create-home --uid 1000 --shell /bin/bash admin',
        *["bookworm", image, "deb http://deb.debian.org/debian bookworm main"],
        stdout=subprocess.DEVNULL,
    )
    (image / "etc/sudoers.d/admin").write_text("admin ALL=(ALL) NOPASSWD: ALL\n")
    (image / "etc/resolv.conf").write_text("")
    stamp.write_text(source)
    return image


def cgroup_roots():
    """The hierarchies that systemd uses."""
    top = Path("/sys/fs/cgroup")
    return [it for it in [top, top / "systemd", top / "unified"] if (it / "cgroup.procs").exists()]


def remove_cgroups(name):
    for root in cgroup_roots():
        for folder, _, _ in os.walk(root / name, topdown=False):
            os.rmdir(folder)


class Lab:
    def __init__(self, work, image, binary, ipv6):
        self.work, self.image, self.ipv6 = work, image, ipv6
        self.home = work / "home"
        self.containers = {}
        self.boots = 0
        run("mount", "-t", "tmpfs", "tmpfs", "/run")
        for folder in ["home", "bin", "pids"]:
            (work / folder).mkdir()
        for name, script in [("ssh", SSH), ("scp", SCP)]:
            (work / "bin" / name).write_text(script)
            (work / "bin" / name).chmod(0o755)
        (work / "bin/holdfast").symlink_to(binary)
        self.environment = {
            "PATH": f"{work}/bin:/usr/sbin:/usr/bin:/sbin:/bin",
            "HOME": str(self.home),
            "AWS_EC2_METADATA_DISABLED": "true",
        }
        run("ip", "link", "set", "lo", "up")
        run("ip", "link", "add", "switch", "up", "type", "bridge")
        run("ip", "address", "add", *self.interface_address(100), "dev", "switch")

    def interface_address(self, number):
        return [f"fd00::{number}/64", "nodad"] if self.ipv6 else [f"10.0.0.{number}/24"]

    def address(self, name):
        return self.interface_address(HOSTS.index(name) + 1)[0].split("/")[0]

    def host(self, name):
        return f"[{self.address(name)}]" if self.ipv6 else self.address(name)

    def create(self, *names):
        """New machines, each with two empty disks."""
        for name in names:
            run("ip", "netns", "add", name)
            run("ip", "link", "add", name, "master", "switch", "type", "veth", "peer", "eth0", "netns", name)
            run("ip", "-n", name, "address", "add", *self.interface_address(HOSTS.index(name) + 1), "dev", "eth0")
            for link in ["lo", "eth0"]:
                run("ip", "-n", name, "link", "set", link, "up")
            for disk in ["disk1", "disk2"]:
                run("mount", "--mkdir", "-t", "tmpfs", "-o", "size=8G,mode=755", "tmpfs", self.work / name / disk)
            self.install_system(name)
            self.boot(name)

    def install_system(self, name):
        """Gives the machine a new system disk."""
        system, root = self.work / name / "system", self.root(name)
        if root.exists():
            run("umount", "--lazy", root, system)
        run("mount", "--mkdir", "-t", "tmpfs", "tmpfs", system)
        for folder in ["upper", "work"]:
            (system / folder).mkdir()
        layers = f"lowerdir={self.image},upperdir={system}/upper,workdir={system}/work"
        run("mount", "--mkdir", "-t", "overlay", "-o", layers, "overlay", root)
        (root / "etc/hostname").write_text(f"{name}\n")
        (root / "etc/machine-id").write_text(os.urandom(16).hex() + "\n")
        (root / "etc/hosts").write_text("127.0.0.1 localhost\n" + "".join(f"{self.address(it)} {it}\n" for it in HOSTS))

    def root(self, name):
        return self.work / name / "root"

    def boot(self, name):
        self.boots += 1
        cgroups = [root / self.work.name / str(self.boots) for root in cgroup_roots()]
        for cgroup in cgroups:
            cgroup.mkdir(parents=True)
        enter = "".join(f"echo $$ >{cgroup}/cgroup.procs; " for cgroup in cgroups)
        run("ip", "link", "set", name, "up")
        container = subprocess.Popen(
            ["sh", "-c", enter + 'exec "$@"', "sh", "systemd-nspawn", "--quiet", "--boot", "--console=passive"]
            + ["--register=no", "--keep-unit", "--link-journal=no", "--resolv-conf=off", f"--machine={name}"]
            + [f"--directory={self.root(name)}", f"--network-namespace-path=/run/netns/{name}"]
            + [f"--bind={self.work / name / disk}:/srv/{disk}" for disk in ["disk1", "disk2"]],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
        )
        self.containers[name] = container

        def has_booted():
            assert container.poll() is None, f"{name} did not boot: {container.stderr.read()}"
            for pid in Path(f"/proc/{container.pid}/task/{container.pid}/children").read_text().split():
                probe = ["nsenter", "-t", pid, "-m", "-r", "test", "-e", "/run/systemd/private"]
                if subprocess.run(probe, check=False, stderr=subprocess.DEVNULL).returncode == 0:
                    return pid

        pid = wait_until(f"{name} has booted", has_booted, pause=0.2)
        for alias in [name, self.address(name)]:
            (self.work / "pids" / alias).write_text(pid)
        self.attempt("sudo systemctl is-system-running --wait", on=name)

    def kill(self, name):
        """Cuts the cable first, so that the others get no reset, as when the power fails."""
        run("ip", "link", "set", name, "down")
        os.kill(int((self.work / "pids" / name).read_text()), signal.SIGKILL)
        self.containers.pop(name).wait()
        for alias in [name, self.address(name)]:
            (self.work / "pids" / alias).unlink()

    def attempt(self, commands, on=None):
        """Runs shell commands on a machine, or on the operator's computer. Both outputs are in `stdout`."""
        shell = [self.work / "bin/ssh", on] if on else ["bash", "-c"]
        return subprocess.run(
            [*shell, f"set -euo pipefail\n{commands}"],
            cwd=self.home,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=2 * DEADLINE_SECONDS,
            check=False,
        )

    def do(self, commands, on=None):
        result = self.attempt(commands, on)
        assert result.returncode == 0, f"{commands}\nfailed on {on or 'the computer'}:\n{result.stdout}"
        if os.environ.get("HOLDFAST_TEST_VERBOSE"):
            print(f"{on or ''}$ {commands}\n{result.stdout}")
        return result.stdout

    def refuses(self, commands, reason, on=None):
        result = self.attempt(commands, on)
        assert result.returncode != 0 and reason in result.stdout, f"{commands}\nmust fail with {reason!r}:\n{result.stdout}"

    def print_logs(self):
        for name in self.containers:
            print(f"--- {name}\n{self.attempt('sudo journalctl -n 40 -u holdfast -u holdfast-*', on=name).stdout}")
