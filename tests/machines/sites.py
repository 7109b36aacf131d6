"""What the stories about the database's sites share. Of each planned region, only the database machine is installed."""

import re

from lab import wait_until
from story import BaseStory

LOST_SITE = "runbooks/lost-site.md"
NODE = '[[region]]\nname = "{1}"\n[[node]]\nname = "{0}"\nregion = "{1}"\nzone = "default"\naddress = "{2}:9100"\n'
POLICY = '[[policy]]\nname = "default"\nlayout = "copies:2"\nprotect = "drive"\nregion_copies = ["east", "west"]\n'


class SitesStory(BaseStory):
    def set_up(self):
        lab, planned = self.lab, []
        lab.prepared.update(["e1", "e2", "w1", "w2", "w3", "x"])
        lab.create(e1="10.0.0.1", w1="10.0.1.1")
        for network, region in enumerate(["east", "west"]):
            for number in [1, 2, 3]:
                lab.add_name(name := f"{region[0]}{number}", f"10.0.{network}.{number}")
                planned.append(f"{name}={lab.address(name)},region={region}")
        lab.do(f"holdfast cluster init {' '.join(planned)} --drive /srv/disk1 --drive /srv/disk2")
        self.install("e1", "w1")

    def start_sites(self):
        nodes = "".join(NODE.format(name, region, self.lab.host(name)) for name, region in [("e1", "east"), ("w1", "west")])
        for name in ["e1", "w1"]:
            (self.lab.root(name) / "etc/holdfast/cluster.toml").write_text(nodes + POLICY)
        self.wait_for("sudo test -e /var/lib/holdfast-database/has-led", "e1")
        self.wait_for("sudo holdfast admin apply /etc/holdfast/cluster.toml --partial", "e1")
        self.start("w1")
        self.bucket.region = "east"
        self.create_bucket("e1")
        self.serves("e1")
        self.serves("w1")

    def advised(self, finding):
        return "\n".join(re.findall(r"`(sudo .*?)`", finding["next_step"]))

    def database_is_healthy(self, on):
        def is_healthy():
            findings = self.findings(on)
            codes = [it["code"] for it in findings or [] if it["code"] != "database-slow"]
            return findings is not None and not any(re.search("database|metadata|failover|single-site", it) for it in codes)

        wait_until("the database has no finding", is_healthy, pause=3)

    def sql(self, on, *statements):
        return self.lab.do("cd /; sudo -u postgres psql -XAtq " + " ".join(f'-c "{it}"' for it in statements), on).strip()
