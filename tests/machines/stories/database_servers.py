"""Adds, removes and replaces the database servers of one region, in the wrong order and with interruptions."""

from lab import wait_until
from story import FOUR, THREE, BaseStory


class Story(BaseStory):
    def steps(self):
        return [
            self.three_machines_serve,
            self.new_server_waits_for_the_others,
            self.interrupted_server_joins,
            self.leader_leaves,
            self.dead_server_is_replaced,
            self.replaced_server_returns_and_leaves,
        ]

    def take_server_off(self, name, running):
        self.lab.do(f"holdfast cluster init {name}={self.lab.address(name)},no-database")
        self.update(*running)
        self.update(*running, option="--finish")
        servers = [it for it in FOUR if it != name]
        self.wait_for_database("m4")
        assert [it["name"] for it in self.ask_database("m4", 8008, "cluster")["members"]] == servers

    def has(self, name, folder):
        return (self.lab.root(name) / "var/lib/holdfast-database" / folder).exists()

    def three_machines_serve(self):
        self.wait_for_database("m1")
        self.serves("m1")

    def new_server_waits_for_the_others(self):
        lab = self.lab
        lab.prepared.add("m4")
        lab.create("m4")
        lab.do(f"holdfast cluster init m4={lab.address('m4')},database --drive /srv/disk1 --drive /srv/disk2")
        self.install("m4")
        self.wait_for("cat /run/holdfast-membership", "m4", "m1 does not accept this machine yet")
        lab.refuses("sudo m4/install.sh --new-database", "would create a second one", "m4")
        lab.refuses("scp -r holdfast-cluster/machines/m1 m1:; ssh m1 sudo m1/install.sh --finish", "without --finish")
        assert not self.has("m4", "etcd")

    def interrupted_server_joins(self):
        lab = self.lab
        self.update(*THREE, "m4")
        wait_until("m4 begins to join", lambda: self.has("m4", "rejoin.env"), pause=0.1)
        lab.kill("m4")
        self.serves("m2")
        lab.boot("m4")
        self.wait_for_database("m1", servers=4)
        lab.do("sudo holdfast admin apply /etc/holdfast/cluster.toml", "m4")

    def leader_leaves(self):
        # m4 stays a server throughout, so that the story can ask it.
        self.first = min(self.wait_for_database("m4", servers=4), "m3")
        with self.load("m2", "m4", pause=3):
            self.take_server_off(self.first, FOUR)
        assert not self.has(self.first, "postgresql")
        self.serves(self.first)

    def dead_server_is_replaced(self):
        self.dead = next(it for it in THREE if it != self.first)
        self.lab.kill(self.dead)
        self.take_server_off(self.dead, [it for it in FOUR if it != self.dead])
        self.serves(self.first)

    def replaced_server_returns_and_leaves(self):
        self.lab.boot(self.dead)
        self.update(self.dead)
        self.update(self.dead, option="--finish")
        wait_until("its copy is deleted", lambda: not self.has(self.dead, "etcd"))
        self.lab.kill("m4")
        self.serves(self.dead)
        self.lab.boot("m4")
