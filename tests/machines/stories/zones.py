"""Three sites as zones, with `cluster init --protect zone`. The site of the database's leader fails during writes, and then a leader's disk fills."""

import re

from lab import wait_until
from story import BaseStory

MACHINES = {f"{zone}{at}": f"10.0.{net}.{at}" for net, zone in enumerate("abc") for at in (1, 2)}


class Story(BaseStory):
    def steps(self):
        return [self.sites_serve, self.site_fails, self.site_returns, self.disk_of_the_leader_fills]

    def sites_serve(self):
        lab = self.lab
        # c1 installs the packages of the database itself.
        lab.prepared.update(["a1", "b1"])
        lab.create(**MACHINES)
        machines = " ".join(f"{it}={lab.address(it)},zone={it[0]}" for it in MACHINES)
        self.plan = lab.do(f"holdfast cluster init {machines} --drive /srv/disk1 --drive /srv/disk2 --protect zone --layout 3+3")
        self.install(*MACHINES)
        self.start("a1")
        self.create_bucket("a2")
        assert self.admin("policy list", "a1")["policies"][0]["protect"] == "zone"

    def site_fails(self):
        assert re.search("one zone +continue +continue +nothing is lost", self.plan), self.plan
        zone = self.wait_for_database("a1")[0]
        self.dead = [it for it in MACHINES if it[0] == zone]
        survivor = max(MACHINES.keys() - self.dead)
        with self.load(self.dead[1], survivor) as load:
            load.wait_for_write(self.lab.host(self.dead[1]))
            self.lab.kill(*self.dead)
            self.wait_for_database(f"{survivor[0]}1", servers=2)
            load.wait_for_write(self.lab.host(survivor))
        load.report("the loss of the leader's zone")
        self.serves(survivor)

    def site_returns(self):
        for name in self.dead:
            self.lab.boot(name)
        self.serves(self.dead[1])
        self.wait_for("sudo holdfast admin status", "a1", "HEALTHY")

    def disk_of_the_leader_fills(self):
        lab, full = self.lab, self.wait_for_database("a1")
        other = min({"a1", "b1"} - {full})
        lab.leave_free(full, 600)
        self.finding(other, f"disk on {full} is nearly full")
        assert self.wait_for_database(other) == full

        def has_new_leader():
            members = self.ask_database(other, 8008, "cluster").get("members", [])
            return any((it["role"], it["state"]) == ("leader", "running") and it["name"] != full for it in members)

        with self.load(other) as load:
            lab.refuses("sudo cp /dev/zero /var/filler", "No space left", full)
            wait_until("another server leads", has_new_leader)
            load.wait_for_write(lab.host(other))
        load.report("the full disk")
        self.finding(other, f"disk on {full} is full")
        self.serves(other)
        lab.leave_free(full, 4096)
        self.wait_for_database(other)
        self.wait_for("sudo holdfast admin status", full, "HEALTHY")
        self.serves(full)
