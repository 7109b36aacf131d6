"""Real directory servers with TLS, from unpacked Debian packages: OpenLDAP, and Samba as an Active Directory controller."""

import base64
import contextlib
import os
import pathlib
import random
import shutil
import signal
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from typing import Self

from .host import ROOT, free_port, self_signed, wait

BASE = "dc=acme,dc=test"
ADMIN_PASSWORD = "Admin-pass-1"
BIND_PASSWORD = "Bind-pass-1"

ENVIRONMENT = {"PATH": f"{os.environ['PATH']}:/usr/sbin", "LANG": "C.UTF-8"}
SLAPD_ENVIRONMENT = ENVIRONMENT | {"LD_LIBRARY_PATH": ":".join(map(str, ROOT.glob("target/slapd/usr/lib/*-linux-gnu")))}
SLAPD_CONFIG = """
include {root}/etc/ldap/schema/core.schema
include {root}/etc/ldap/schema/cosine.schema
include {root}/etc/ldap/schema/nis.schema
include {root}/etc/ldap/schema/inetorgperson.schema
modulepath {root}/usr/lib/ldap
moduleload back_mdb
moduleload ppolicy
moduleload refint
TLSCertificateFile {folder}/tls.crt
TLSCertificateKeyFile {folder}/tls.key
# As Active Directory does, accept a name with an empty password as an anonymous bind.
allow bind_anon_dn
database mdb
suffix {base}
rootdn cn=admin,{base}
rootpw {password}
directory {folder}
dbnosync
access to attrs=userPassword by anonymous auth
access to * by users read
overlay ppolicy
overlay refint
refint_attributes member
"""

SAMBA_CONFIG = """
[global]
netbios name = DC1
realm = ACME.TEST
workgroup = ACME
server role = active directory domain controller
server services = ldap
interfaces = {address}/8
bind interfaces only = yes
tls certfile = {folder}/tls.crt
tls keyfile = {folder}/tls.key
tls cafile =
log file = {folder}/log
"""
SAMBA_FOLDERS = ["private dir", "lock directory", "state directory", "cache directory", "pid directory", "ncalrpc dir", "binddns dir"]


def password_of(name: str) -> str:
    """It has characters that a URL must escape."""
    return f"Pw 1&ü+{name[::-1]}"


class Directory:
    """Runs inside `with`. `url` is its address with TLS, and `ca` the file of its certificate."""

    address = "127.0.0.1"
    admin_dn: str
    bind_dn: str
    url: str
    process: subprocess.Popen[bytes]

    def __init__(self) -> None:
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="holdfast-lab-"))
        self.ca, key = self_signed(self.folder, self.address)
        os.chmod(key, 0o600)

    def __enter__(self) -> Self:
        try:
            self.create()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        if hasattr(self, "process"):
            self.stop()
        shutil.rmtree(self.folder, ignore_errors=True)

    def create(self) -> None:
        raise NotImplementedError

    def stop(self) -> None:
        if self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()

    def launch(self, command: list[str], environment: dict[str, str], port: int) -> None:
        with (self.folder / "log").open("a") as log:
            self.process = subprocess.Popen(command, env=environment, stdout=log, stderr=log, start_new_session=True)

        def listens() -> bool:
            with socket.socket() as probe:
                return probe.connect_ex((self.address, port)) == 0

        wait("the directory", lambda: self.process.poll() is not None or listens())
        assert self.process.poll() is None, (self.folder / "log").read_text()

    def tool(self, name: str, *words: str, text: str = "") -> str:
        """Runs one of OpenLDAP's clients as the administrator."""
        command = [str(ROOT / "target/slapd/usr/bin" / name), "-x", "-H", self.url, "-D", self.admin_dn, "-w", ADMIN_PASSWORD, *words]
        environment = SLAPD_ENVIRONMENT | {"LDAPTLS_CACERT": self.ca}
        done = subprocess.run(command, env=environment, input=text, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def add(self, dn: str, *lines: str) -> str:
        self.tool("ldapadd", text="\n".join([f"dn: {dn}", *lines, ""]))
        return dn

    def change(self, dn: str, verb: str, attribute: str, *values: str) -> None:
        lines = [f"dn: {dn}", "changetype: modify", f"{verb}: {attribute}", *(f"{attribute}: {it}" for it in values), ""]
        self.tool("ldapmodify", text="\n".join(lines))

    def options(self, folder: pathlib.Path) -> str:
        """The options of `iam ldap set` for this directory. Its password is written to `folder`, as Notepad would."""
        (folder / "bind-password").write_text(f"\ufeff{BIND_PASSWORD}\r\n")
        return f"--base {BASE} --ca {self.ca} --bind-dn {self.bind_dn} --bind-password-file bind-password"

    def delete(self, dn: str) -> None:
        self.tool("ldapdelete", dn)


class OpenLdap(Directory):
    """`plain_url` offers StartTLS."""

    admin_dn, bind_dn = f"cn=admin,{BASE}", f"cn=holdfast,{BASE}"

    def create(self) -> None:
        self.port, self.plain_port = free_port(), free_port()
        self.url, self.plain_url = f"ldaps://127.0.0.1:{self.port}", f"ldap://127.0.0.1:{self.plain_port}"
        config = SLAPD_CONFIG.format(root=ROOT / "target/slapd", folder=self.folder, base=BASE, password=ADMIN_PASSWORD)
        (self.folder / "slapd.conf").write_text(config)
        self.start()
        self.add(BASE, "objectClass: domain")
        for unit in ["people", "groups"]:
            self.add(f"ou={unit},{BASE}", "objectClass: organizationalUnit")
        self.add(self.bind_dn, "objectClass: applicationProcess", "objectClass: simpleSecurityObject", f"userPassword: {BIND_PASSWORD}")

    def start(self) -> None:
        command = [str(ROOT / "target/slapd/usr/sbin/slapd"), "-d", "0", "-f", f"{self.folder}/slapd.conf", "-h", f"{self.url} {self.plain_url}"]
        self.launch(command, SLAPD_ENVIRONMENT, self.port)

    @contextlib.contextmanager
    def bind_password(self, folder: pathlib.Path, password: str) -> Iterator[None]:
        """Changes the bind password for a while, in the directory and in the file of `options`."""
        self.change(self.bind_dn, "replace", "userPassword", password)
        (folder / "bind-password").write_text(f"{password}\n")
        try:
            yield
        finally:
            self.change(self.bind_dn, "replace", "userPassword", BIND_PASSWORD)
            self.options(folder)

    def add_person(self, name: str) -> str:
        return self.add(f"uid={name},ou=people,{BASE}", "objectClass: inetOrgPerson", "cn: A person", "sn: Person", f"userPassword: {password_of(name)}")

    def add_group(self, name: str, *members: str) -> str:
        # A group must have a member.
        return self.add(f"cn={name},ou=groups,{BASE}", "objectClass: groupOfNames", *(f"member: {it}" for it in [self.admin_dn, *members]))

    def disable(self, dn: str) -> None:
        self.change(dn, "replace", "pwdAccountLockedTime", "000001010000Z")


class Samba(Directory):
    """Needs root. Its ports are fixed, so it takes a loopback address of its own."""

    admin_dn, bind_dn = f"cn=Administrator,cn=Users,{BASE}", "holdfast@acme.test"

    def __init__(self) -> None:
        self.address = "127." + ".".join(str(random.SystemRandom().randint(2, 254)) for _ in range(3))
        self.url, self.plain_url = f"ldaps://{self.address}", f"ldap://{self.address}"
        super().__init__()

    def command(self, *words: str) -> list[str]:
        """Samba's paths are fixed too, so only this command sees the unpacked files in /usr."""
        mounts = f"mount -t overlay overlay -o lowerdir={(ROOT / 'target/samba/usr').resolve()}:/usr /usr && mount -t tmpfs tmpfs /run"
        return ["unshare", "--mount", "sh", "-c", f'{mounts} && mount -t tmpfs tmpfs /var/log && exec "$@"', "sh", *words]

    def create(self) -> None:
        config = self.folder / "smb.conf"
        folders = "".join(f"{it} = {self.folder}/{it.split()[0]}\n" for it in SAMBA_FOLDERS)
        shares = "".join(f"[{it}]\npath = {self.folder}/{it}\n" for it in ["sysvol", "netlogon"])
        config.write_text(SAMBA_CONFIG.format(address=self.address, folder=self.folder) + folders + shares)
        provision = self.command("samba-tool", "domain", "provision", f"--configfile={config}", "--realm=ACME.TEST", "--domain=ACME", "--host-name=dc1",
                                 f"--host-ip={self.address}", "--dns-backend=NONE", f"--adminpass={ADMIN_PASSWORD}",
                                 "--option=vfs objects=dfs_samba4 acl_xattr xattr_tdb")
        done = subprocess.run(provision, env=ENVIRONMENT, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        self.launch(self.command("samba", "--foreground", "--no-process-group", "--model=single", f"--configfile={config}"), ENVIRONMENT, 636)
        self.add_person("holdfast", BIND_PASSWORD)

    def add_person(self, name: str, password: str = "") -> str:
        """The DN has a comma, as those with a person's full name often do."""
        secret = base64.b64encode(f'"{password or password_of(name)}"'.encode("utf-16-le")).decode()
        return self.add(f"cn=Person\\, {name},cn=Users,{BASE}", "objectClass: user", f"sAMAccountName: {name}", f"userPrincipalName: {name}@acme.test",
                        f"unicodePwd:: {secret}", "userAccountControl: 512")

    def add_group(self, name: str, *members: str) -> str:
        return self.add(f"cn={name},cn=Users,{BASE}", "objectClass: group", f"sAMAccountName: {name}", *(f"member: {it}" for it in members))

    def disable(self, dn: str) -> None:
        self.change(dn, "replace", "userAccountControl", "514")
