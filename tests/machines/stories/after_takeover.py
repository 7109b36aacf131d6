"""Two sites without a witness change their database servers while a takeover is in effect."""

from lab import wait_until
from sites import LOST_SITE, SitesStory

REJOIN = "sudo holdfast-database rejoin"


class Story(SitesStory):
    def steps(self):
        return [
            self.witness_leaves,
            self.dead_server_is_replaced,
            self.replaced_server_returns,
            self.survivor_is_replaced_while_the_other_returns,
            self.dead_region_is_removed,
        ]

    def lose_east(self, dying, survivor):
        self.wait_for_database(survivor, servers=2)
        self.wait_for("sudo holdfast admin region plan east", "w1", "no object data would be lost")
        self.lab.kill(dying)
        self.lab.do("sudo holdfast-database take-over --stopped east", survivor)
        self.serves("w1")

    def add(self, name):
        self.lab.create(**{name: f"10.0.{'ew'.index(name[0])}.{name[1]}"})
        self.install(name)

    def finish(self, *names):
        for name in names:
            self.lab.do(f"sudo {name}/install.sh --finish", name)
        self.database_is_healthy("w1")
        self.serves("w1")

    def witness_leaves(self):
        self.lab.do("holdfast cluster init --remove x")
        self.update("e1", "w1", "x")
        self.finish("e1", "w1", "x")
        self.lab.kill("x")
        self.lab.do("sudo holdfast-database move-leader east", "e1")

    def dead_server_is_replaced(self):
        self.lose_east("e1", "w1")
        self.lab.do(f"holdfast cluster init e2={self.lab.address('e2')},database")
        self.install("w1")
        self.serves("w1")
        self.add("e2")
        assert "has rejoined" in self.lab.do(REJOIN, "e2")
        self.finish("e2", "w1")
        wait_until("e2 leads", lambda: self.wait_for_database("w1", servers=2) == "e2")

    def replaced_server_returns(self):
        self.lab.boot("e1")
        self.lab.refuses(REJOIN, "have changed without e1", "e1")
        self.lab.kill("e1")

    def survivor_is_replaced_while_the_other_returns(self):
        lab = self.lab
        self.lose_east("e2", "w1")
        lab.do(f"holdfast cluster init w2={lab.address('w2')},database")
        lab.boot("e2")
        self.install("w1", "e2")
        self.add("w2")
        lab.refuses(REJOIN, "run this command on e2", "w2")
        assert "has rejoined" in lab.do(REJOIN, "e2")
        assert "created using basebackup" in lab.do("sudo journalctl -b -u holdfast-patroni", "e2")
        self.finish("e2", "w1", "w2")
        assert not (lab.root("e2") / "var/lib/holdfast-database/postgresql.before-rejoin").exists()

    def dead_region_is_removed(self):
        lab = self.lab
        self.lose_east("e2", "w2")
        init, install = self.page(LOST_SITE).section("4b. Remove its machines from the plan").split("\n", 1)
        lab.do(init)
        lab.do(install.replace("w1 w2 w3", "w2"))
        # No standby can join yet: w1 still has the earlier list of servers.
        self.serves("w2")
        # Otherwise w1 may serve the status, from that list.
        lab.do("sudo systemctl stop holdfast-cluster", "w1")
        finding = self.finding("w2", "the takeover by w2 has not been ended")
        assert "no-database-standby" not in str(self.findings("w2"))
        lab.do(install.replace("w1 w2 w3", "w1"))
        self.add("w3")
        assert self.page(LOST_SITE).section("5b. End the takeover") == f"ssh -t w3 {self.advised(finding)}\n"
        assert "has rejoined" in self.follow(LOST_SITE, "5b. End the takeover")
        self.follow(LOST_SITE, "6b. Stop the copies to it")
        self.wait_for(self.page(LOST_SITE).section("7b. Forget the region"))
        self.follow(LOST_SITE, "8b. Bring back overwritten versions")
        self.follow(LOST_SITE, "9b. Finish the change of servers")
        self.database_is_healthy("w1")
        self.serves("w1")
        assert self.wait_for_database("w1") == "w2"
        lab.kill("w2")
        self.serves("w1")
        assert not self.page(LOST_SITE).untested()
