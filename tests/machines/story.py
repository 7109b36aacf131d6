"""What the stories share: the manual's commands, and checks of a running cluster."""

import json
import re
import textwrap

from lab import REPOSITORY, as_ipv6, print_command, wait_until
from load import Bucket, Load

DOCS = REPOSITORY / "docs"
THREE = ["m1", "m2", "m3"]
FOUR = [*THREE, "m4"]
FENCE_OR_HEADING = re.compile(r"^#+ (.*?)$|^ *```(\w*)\n(.*?)^ *```$", re.MULTILINE | re.DOTALL)


class Page:
    """The fenced blocks of a page of the manual."""

    def __init__(self, name, ipv6):
        self.name, self.ipv6, self.used = name, ipv6, set()

    def read(self):
        text = (DOCS / self.name).read_text()
        if self.ipv6:
            text = re.sub(r"(//)?\b(10\.\d+\.\d+\.\d+)", lambda it: ("//[{}]" if it[1] else "{}").format(as_ipv6(it[2])), text)
            text = text.replace("0.0.0.0", "[::]")
        heading = None
        for title, language, block in FENCE_OR_HEADING.findall(text):
            heading = title or heading
            if block:
                yield heading, language, textwrap.dedent(block)

    def blocks(self, heading, language="sh"):
        found = [it for it in self.read() if it[:2] == (heading, language)]
        assert found, f"{self.name} has no {language} block under {heading!r}"
        self.used.update(found)
        return [it[2] for it in found]

    def section(self, heading, language="sh"):
        return "".join(self.blocks(heading, language))

    def untested(self):
        return [it for it in self.read() if it[1] in ("sh", "bash", "console") and it not in self.used]


class BaseStory:
    """A file in stories/ has a subclass named Story. Its `steps` run in order. `run` sets the attributes `lab` and `pages`."""

    # The commit that `lab.use("released")` selects.
    earlier_release = None
    # Debian releases whose images the story needs, besides that of its machines.
    other_images = ()

    def page(self, name):
        return self.pages.setdefault(name, Page(name, self.lab.ipv6))

    def follow(self, page, heading, on=None):
        """Runs all commands under a heading as printed, and returns their output."""
        return self.lab.do(self.page(page).section(heading), on)

    def shows_symptom(self, runbook, text):
        self.wait_for(self.page(runbook).section("Symptom"), text=text)

    def follow_until_over(self, runbook):
        """Repeats a runbook's last check until it passes."""
        return self.wait_for(self.page(runbook).section("It is over when"))

    def install(self, *names):
        return self.lab.do(self.page("three-machines.md").section("Install by hand").replace("m1 m2 m3", " ".join(names)))

    def update(self, *names, option=""):
        """Installs the current folders, without the package."""
        for name in names:
            self.lab.do(f"scp -r holdfast-cluster/machines/{name} {name}:; ssh {name} sudo {name}/install.sh {option}")

    def three_machines(self):
        self.lab.prepared.update(THREE)
        self.lab.create(*THREE)
        self.follow("three-machines.md", "1. Plan the cluster")
        self.install(*THREE)
        self.start("m1")

    def start(self, on):
        # `apply` waits too, but for only two minutes.
        self.wait_for("sudo holdfast admin node list", on)
        self.lab.do("sudo holdfast admin apply /etc/holdfast/cluster.toml", on)
        self.wait_for("sudo holdfast admin ready --writes", on)
        self.bucket = Bucket("photos", (self.lab.home / "holdfast-cluster/root-key.env").read_text())

    def create_bucket(self, name):
        wait_until("the bucket exists", lambda: self.bucket.request(self.lab.host(name), "", b"")[0] in (200, 409))

    def load(self, *names, pause=1):
        return Load(self.bucket, map(self.lab.host, names), pause)

    def serves(self, name):
        wait_until(f"{name} accepts writes", lambda: self.bucket.write(self.lab.host(name)))
        self.bucket.read_all(self.lab.host(name))

    def wait_for(self, command, on=None, text=None):
        """Repeats a command until it succeeds or, with `text`, until it prints that. Returns its output."""
        results = []

        def done():
            results.append(self.lab.attempt(command, on))
            return text in results[-1].stdout if text else results[-1].returncode == 0

        try:
            wait_until(f"`{command}` on {on or 'the computer'} {f'prints {text!r}' if text else 'succeeds'}", done, pause=2)
        except AssertionError as error:
            error.add_note(results[-1].stdout)
            raise
        print_command(command, on, results[-1].stdout)
        return results[-1].stdout

    def admin(self, command, on):
        return json.loads(self.wait_for(f"sudo holdfast admin --json {command} 2>/dev/null", on))

    def findings(self, on):
        output = self.lab.attempt("sudo holdfast admin --json status 2>/dev/null", on).stdout
        return json.loads(output)["findings"] if output else None

    def finding(self, on, text):
        """Waits for a finding whose code or message has this text."""
        return wait_until(f"{on} reports {text!r}", lambda: next((it for it in self.findings(on) or [] if text in str(it)), None), pause=3)

    def ask_database(self, name, port, path):
        """The JSON that Patroni or etcd responds with, or {}. It takes much less CPU time than patronictl."""
        files = self.lab.root(name) / "etc/holdfast"
        curl = f"curl -sg --http1.1 --fail --max-time 30 --cacert {files}/database-authority.pem "
        curl += f"--cert {files}/database/cert.pem --key {files}/database/key.pem"
        result = self.lab.attempt(f"{curl} https://{self.lab.host(name)}:{port}/{path}")
        return json.loads(result.stdout) if result.returncode == 0 else {}

    def wait_for_database(self, on, servers=3):
        """Waits for a leader from which all other servers stream, one or more synchronously. Returns its name."""

        def leader():
            members = self.ask_database(on, 8008, "cluster").get("members", [])
            standbys = [it["role"] for it in members if it["state"] == "streaming"]
            if len(standbys) == servers - 1 and {"quorum_standby", "sync_standby"} & set(standbys):
                return next((it["name"] for it in members if (it["role"], it["state"]) == ("leader", "running")), None)

        return wait_until(f"the database has a leader and {servers - 1} standbys", leader)

    def wait_for_drives(self, on):
        wait_until("all drives are online", lambda: all(it["drives_online"] == 2 for it in self.admin("node list", on)["nodes"]))

    def has_packaged_programs(self, name, share="/usr/share"):
        """The installed failover programs are those of the package, and the monitor has started since they were installed."""
        self.lab.do(
            f"""cd /usr/local/lib/holdfast
            diff -r {share}/holdfast/database/holdfast_database programs/holdfast_database
            started=$(sudo systemctl show --timestamp=us --value --property ExecMainStartTimestamp holdfast-database-monitor)
            for file in membership.py database/command.py database/monitor.py; do cmp {share}/holdfast/database/launcher.py $file; done
            newer=$(find programs database/monitor.py -newermt "$started"); test -z "$newer"
            """,
            name,
        )
        self.programs_work(name)

    def programs_work(self, name):
        reports = "cd /; sudo -u postgres psql -XAtc 'SELECT application_name FROM pg_stat_activity'"
        self.wait_for(reports, name, "holdfast-monitor etcd=3/3 patroni=ok")
        self.wait_for("sudo holdfast-database status", name, "leader")
        self.lab.do("sudo rm -f /run/holdfast-membership; sudo systemctl restart holdfast-membership", name)
        self.wait_for("cmp /run/holdfast-membership /dev/null", name)
