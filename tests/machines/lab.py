"""Debian machines with systemd, as containers on a private bridge.

The test runs in mount, network and PID namespaces of its own, so it reaches no other host and leaves no process behind.
"""

import fcntl
import ipaddress
import os
import shutil
import signal
import struct
import subprocess
import time
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
# An address or a name selects the machine. The user is not root, as on a real machine.
SSH = r"""#!/usr/bin/env bash
while [[ $1 = -* ]]; do
    [ "$1" != -o ] || shift
    shift
done
host=${1#*@}
pid=$(cat "$(dirname "$0")/../pids/${host//[][]/}") || exit 255
shift
exec nsenter -t "$pid" -m -u -i -n -p -r setpriv --reuid 1000 --regid 1000 --init-groups --reset-env bash -c "cd; $*"
"""
SCP = r"""#!/usr/bin/env bash
set -euo pipefail
recursive=false
[ "$1" != -r ] || { recursive=true; shift; }
target=${*: -1}
for source in "${@:1:$#-1}"; do
    [ -f "$source" ] || $recursive
    tar -C "$(dirname "$source")" -ch "$(basename "$source")" | ssh "${target%:}" tar -x
done
"""
ENTER = r"""#!/usr/bin/env bash
read -r pid _ <"/proc/$(cat {work}/pid)/task/$(cat {work}/pid)/children"
exec nsenter -t "$pid" -m -n -p env -i {environment} bash -c "cd; ${{*:-bash}}"
"""
SSH_CONFIG = """User admin
IdentityFile {work}/key
UserKnownHostsFile /dev/null
StrictHostKeyChecking no
LogLevel ERROR
"""
TUNSETIFF, TAP_WITH_BUNDLES, TUNSETOFFLOAD, CHECKSUMS_AND_TSO = 0x400454CA, 0x5002, 0x400454D0, 7
COMPUTER = "10.0.0.250"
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


def print_command(commands, on, output):
    if os.environ.get("HOLDFAST_TEST_VERBOSE"):
        print(f"{on or ''}$ {commands}\n{output}")


def as_ipv6(address):
    return str(ipaddress.ip_address("fd00::" + ":".join(address.split(".")[1:])))


def cgroup_roots():
    """The hierarchies that systemd uses."""
    top = Path("/sys/fs/cgroup")
    return [it for it in [top, top / "systemd", top / "unified"] if (it / "cgroup.procs").exists()]


def remove_cgroups(name):
    for root in cgroup_roots():
        for folder, _, _ in os.walk(root / name, topdown=False):
            wait_until("the machines have ended", lambda folder=folder: not Path(folder, "cgroup.procs").read_text())
            os.rmdir(folder)


class Lab:
    def __init__(self, work, debian, ipv6):
        self.work, self.debian, self.ipv6 = work, debian, ipv6
        self.home = work / "home"
        self.containers, self.addresses = {}, {}
        # These machines start with PostgreSQL, Patroni and etcd installed. All others start from the bare image.
        self.prepared = set()
        self.boots = 0
        # The bridges of distant sites, by the start of their addresses.
        self.switches, self.links = {}, []
        run("mount", "-t", "tmpfs", "tmpfs", "/run")
        for folder in ["home", "bin", "pids"]:
            (work / folder).mkdir()
        self.environment = {
            "PATH": f"{work}/bin:/usr/sbin:/usr/bin:/sbin:/bin",
            "HOME": str(self.home),
            "AWS_EC2_METADATA_DISABLED": "true",
        }
        enter = ENTER.format(work=work, environment=" ".join(map("=".join, self.environment.items())))
        for name, script in [("bin/ssh", SSH), ("bin/scp", SCP), ("enter", enter)]:
            (work / name).write_text(script)
            (work / name).chmod(0o755)
        if ipv6:
            # Debian 12's aws refuses an IPv6 address as its endpoint.
            (work / "bin/aws").symlink_to(REPOSITORY / "target/venv/bin/aws")
        self.use("current")
        (work / "hosts").write_text("127.0.0.1 localhost\n")
        run("mount", "--bind", work / "hosts", "/etc/hosts")
        self.add_name("computer", COMPUTER)
        run("ip", "link", "set", "lo", "up")
        run("ip", "link", "add", "switch", "up", "type", "bridge")
        run("ip", "address", "add", *self.interface_address("computer"), "dev", "switch")

    def use(self, release):
        """Gives the operator the command and the package of the "current" or the "released" version."""
        self.do(f"rm -f holdfast_*.deb; ln ../{release}/*.deb .; ln -sf ../{release}/usr/bin/holdfast ../bin/")

    def move_away(self, network, round_trip_ms):
        """Machines that are created later with an address in this network, such as "10.0.1", are far from all others."""
        switch, devices = self.switches.setdefault(network, f"switch{len(self.switches)}"), []
        run("ip", "link", "add", switch, "up", "type", "bridge")
        for end, bridge in [(f"{switch}-near", "switch"), (f"{switch}-far", switch)]:
            devices.append(os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK))
            fcntl.ioctl(devices[-1], TUNSETIFF, struct.pack("16sH22x", end.encode(), TAP_WITH_BUNDLES))
            fcntl.ioctl(devices[-1], TUNSETOFFLOAD, CHECKSUMS_AND_TSO)
            run("ip", "link", "set", end, "master", bridge, "txqueuelen", "20000", "up")
        run("cc", "-O2", "-o", self.work / switch, REPOSITORY / "tests/lab/wan.c")
        self.links.append(subprocess.Popen([self.work / switch, "-b", *map(str, devices)], pass_fds=devices, stdin=subprocess.PIPE, text=True))
        print(round_trip_ms / 1000, 50e6, 0, file=self.links[-1].stdin, flush=True)

    def use_openssh(self):
        """`holdfast cluster` then logs in through real servers, on the machines that are installed later."""
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", self.work / "key")
        (self.work / "ssh-config").write_text(SSH_CONFIG.format(work=self.work))
        self.environment["HOLDFAST_SSH"] = f"/usr/bin/ssh -F {self.work}/ssh-config"

    def add_name(self, name, address):
        """Makes the name resolve on all machines. The address is in 10.0.0.0/8, and is translated in a lab with IPv6."""
        self.addresses[name] = as_ipv6(address) if self.ipv6 else address
        with (self.work / "hosts").open("a") as hosts:
            hosts.write(f"{self.address(name)} {name}\n")

    def interface_address(self, name):
        return [f"{self.address(name)}/64", "nodad"] if self.ipv6 else [f"{self.address(name)}/8"]

    def address(self, name):
        return self.addresses[name]

    def host(self, name):
        return f"[{self.address(name)}]" if self.ipv6 else self.address(name)

    def create(self, *names, **addresses):
        """New machines, each with two empty disks. A name without an address has the form m4, and gets 10.0.0.4."""
        for name, address in ({it: f"10.0.0.{int(it.removeprefix('m'))}" for it in names} | addresses).items():
            self.add_name(name, address)
            run("ip", "netns", "add", name)
            switch = self.switches.get(address.rpartition(".")[0], "switch")
            run("ip", "link", "add", "name", name, "master", switch, "type", "veth", "peer", "eth0", "netns", name)
            run("ip", "-n", name, "address", "add", *self.interface_address(name), "dev", "eth0")
            for link in ["lo", "eth0"]:
                run("ip", "-n", name, "link", "set", link, "up")
            for disk in ["disk1", "disk2"]:
                run("mount", "--mkdir", "-t", "tmpfs", "-o", "size=8G,mode=755", "tmpfs", self.work / name / disk)
                self.empty_disk(name, disk)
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
        image = (self.work / self.debian).resolve() / ("prepared" if name in self.prepared else "bare")
        layers = f"lowerdir={image},upperdir={system}/upper,workdir={system}/work"
        run("mount", "--mkdir", "-t", "overlay", "-o", layers, "overlay", root)
        (root / "etc/hostname").write_text(f"{name}\n")
        (root / "etc/machine-id").write_text(os.urandom(16).hex() + "\n")
        if "HOLDFAST_SSH" in self.environment:
            run("install", "-D", "-m", "0644", self.work / "key.pub", root / "home/admin/.ssh/authorized_keys")
            run("chroot", root, "systemctl", "enable", "--quiet", "ssh.service")

    def leave_free(self, name, mib):
        """Resizes the machine's system disk."""
        system = self.work / name / "system"
        run("mount", "-o", f"remount,size={shutil.disk_usage(system).used + (mib << 20)}", system)

    def empty_disk(self, name, disk):
        """Leaves it as mkfs does."""
        folder = self.work / name / disk
        run("find", folder, "-mindepth", "1", "-delete")
        (folder / "lost+found").mkdir(0o700)
        os.chown(folder, 0, 0)
        folder.chmod(0o755)

    def root(self, name):
        return self.work / name / "root"

    def boot(self, name):
        self.boots += 1
        cgroups = [root / self.work.name / str(self.boots) for root in cgroup_roots()]
        for cgroup in cgroups:
            cgroup.mkdir(parents=True)
        enter = "".join(f"echo $$ >{cgroup}/cgroup.procs; " for cgroup in cgroups)
        run("ip", "link", "set", "dev", name, "up")
        container = subprocess.Popen(
            ["sh", "-c", enter + 'exec "$@"', "sh", "systemd-nspawn", "--quiet", "--boot", "--console=passive"]
            # keepalived changes the addresses in the machine's own network namespace.
            + ["--capability=CAP_NET_ADMIN"]
            + ["--register=no", "--keep-unit", "--link-journal=no", "--resolv-conf=off", "--timezone=off", f"--machine={name}"]
            + [f"--directory={self.root(name)}", f"--network-namespace-path=/run/netns/{name}"]
            + [f"--bind-ro={self.work}/hosts:/etc/hosts"]
            + [f"--bind={self.work / name / disk}:/srv/{disk}" for disk in ["disk1", "disk2"]],
            # Debian 13 does not boot with version 1 of cgroups.
            env=os.environ | {"SYSTEMD_NSPAWN_UNIFIED_HIERARCHY": "1"},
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

    def kill(self, *names):
        """Cuts the cables first, so that the others get no reset, as when the power fails."""
        for name in names:
            run("ip", "link", "set", "dev", name, "down")
        for name in names:
            os.kill(int((self.work / "pids" / name).read_text()), signal.SIGKILL)
            self.containers.pop(name).wait()
            for alias in [name, self.address(name)]:
                (self.work / "pids" / alias).unlink()

    def partition(self, these, those):
        """Drops all packets between two groups of machines. The operator's computer still reaches both."""
        first, second = ("{" + ", ".join(f'"{it}"' for it in group) + "}" for group in [these, those])
        rules = f"""add table bridge lab
            add chain bridge lab cut {{ type filter hook forward priority 0; }}
            add rule bridge lab cut iifname {first} oifname {second} drop
            add rule bridge lab cut iifname {second} oifname {first} drop
        """
        run("nft", "-f", "-", input=rules, text=True)

    def heal(self):
        run("nft", "delete", "table", "bridge", "lab")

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
            timeout=4 * DEADLINE_SECONDS,
            check=False,
        )

    def do(self, commands, on=None):
        result = self.attempt(commands, on)
        assert result.returncode == 0, f"{commands}\nfailed on {on or 'the computer'}:\n{result.stdout}"
        print_command(commands, on, result.stdout)
        return result.stdout

    def refuses(self, commands, reason, on=None):
        result = self.attempt(commands, on)
        assert result.returncode != 0 and reason in result.stdout, f"{commands}\nmust fail with {reason!r}:\n{result.stdout}"

    def print_logs(self):
        for name in self.containers:
            print(f"--- {name}\n{self.attempt('sudo journalctl -n 40 -u holdfast -u holdfast-*', on=name).stdout}")
            # During an outage, Holdfast's own lines crowd out those of the database.
            print(f"--- {name}, Patroni\n{self.attempt('sudo journalctl -n 40 -u holdfast-patroni', on=name).stdout}")
