"""Two sites without a witness: each takes over in turn, once with the other alive behind a partition."""

from lab import wait_until
from sites import LOST_SITE, SitesStory

TAKE_OVER = "sudo holdfast-database take-over"


class Story(SitesStory):
    def steps(self):
        return [
            self.set_up,
            self.start_sites,
            self.refuses_while_both_run,
            self.standby_takes_over_in_a_partition,
            self.old_site_stays_fenced,
            self.old_site_cannot_take_over,
            self.old_site_rejoins,
            self.standby_that_was_not_synchronous_is_refused,
            self.leader_takes_over_after_a_reboot,
            self.reinstalled_site_rejoins,
            self.moves_the_leader,
            self.new_witness_ends_a_takeover,
            self.old_site_returns_afterwards,
        ]

    def writes(self, name):
        """An empty object needs only the database."""
        return self.bucket.put(self.lab.host(name), 0)[0] == 200

    def refuses_while_both_run(self):
        self.lab.do("sudo holdfast-database move-leader east", "e1")
        self.database_is_healthy("w1")
        self.lab.refuses(TAKE_OVER, "--stopped east", "w1")
        self.lab.refuses(f"{TAKE_OVER} --stopped west", "--stopped east", "w1")
        self.lab.refuses(f"{TAKE_OVER} --stopped east", "still runs", "w1")
        assert "nothing to rejoin" in self.lab.do("sudo holdfast-database rejoin", "w1")

    def standby_takes_over_in_a_partition(self):
        lab, east, west = self.lab, self.lab.host("e1"), self.lab.host("w1")
        with self.load("e1", "w1") as load:
            load.wait_for_write(east)
            assert self.writes("e1")
            # The worst case: nothing demotes the old leader.
            lab.do("sudo systemctl kill --kill-whom=main -s STOP holdfast-patroni", "e1")
            lab.partition(["e1"], ["w1"])
            advised = self.advised(self.finding("w1", "take-over` on w1"))
            before = len(load.writes)
            self.shows_symptom(LOST_SITE, "take-over")
            # Confirmed at a terminal, and killed when everything is prepared.
            interrupt = f"""echo east | script -qfc '{advised}' said >/dev/null &
                until grep -qs 'for the leases' said; do kill -0 $!; sleep 0.2; done
                sudo sh -c "kill -KILL $(grep -ls 'database/command[.]py' /proc/*/cmdline | cut -d/ -f3)"; wait"""
            lab.do(interrupt, "w1")
            assert len(load.writes) == before
            assert "for the leases" in self.follow(LOST_SITE, "1. Take over if there is no witness")
            load.wait_for_write(west)
            assert "Stopping" not in self.follow(LOST_SITE, "1. Take over if there is no witness")
        assert {it[0] for it in load.writes[before:]} == {west}
        empty = [key for key, body in self.bucket.objects.items() if not body]
        self.bucket.read_all(west, empty)
        assert self.bucket.request(east, empty[0])[0] == 503
        assert "w1 in region west" in self.finding("w1", "single-site")["cause"]

    def old_site_stays_fenced(self):
        self.lab.heal()
        assert self.sql("e1", "SELECT pg_is_in_recovery()") == "f"
        self.serves("e1")
        self.serves("w1")
        self.lab.kill("e1")
        self.lab.boot("e1")
        self.serves("e1")
        self.serves("w1")
        assert "would be lost with region west" in self.lab.attempt("sudo holdfast admin region plan west", "w1").stdout
        self.lab.refuses("sudo holdfast-database move-leader east", "single site", "w1")
        self.lab.refuses("sudo holdfast-database rejoin", "the server that took over", "w1")

    def old_site_cannot_take_over(self):
        self.wait_for("sudo cat /var/lib/holdfast-database/etcd/holdfast.json", "e1", '"takeovers": 1')
        self.lab.kill("w1")
        self.lab.refuses(f"{TAKE_OVER} --stopped west", "w1 took over earlier", "e1")
        assert not self.writes("e1")
        self.lab.boot("w1")
        self.serves("w1")

    def old_site_rejoins(self):
        with self.load("e1", "w1") as load:
            assert "has rejoined" in self.follow(LOST_SITE, "4a. Rejoin after a takeover")
            load.wait_for_write(self.lab.host("e1"))
        self.database_is_healthy("e1")
        assert self.wait_for_database("e1", servers=2) == "w1"

    def standby_that_was_not_synchronous_is_refused(self):
        self.lab.do("sudo systemctl stop holdfast-patroni", "e1")
        wait_until("e1 is no longer synchronous", lambda: "*" in self.sql("w1", "SHOW synchronous_standby_names"))
        assert not self.writes("w1")
        self.lab.kill("w1")
        self.lab.refuses(f"{TAKE_OVER} --stopped west", "was not a synchronous standby", "e1")

    def leader_takes_over_after_a_reboot(self):
        self.lab.kill("e1")
        self.lab.boot("w1")
        self.follow(LOST_SITE, "1. Take over if there is no witness")
        wait_until("w1 accepts writes", lambda: self.writes("w1"))
        self.wait_for(self.page(LOST_SITE).section("2. See what is missing"), text="would be lost")
        assert "east is declared down" in self.follow(LOST_SITE, "3. Let writes continue")

    def reinstalled_site_rejoins(self):
        self.lab.install_system("e1")
        self.lab.boot("e1")
        self.install("e1")
        self.lab.do(self.advised(self.finding("w1", "single-site")), "e1")
        self.database_is_healthy("e1")
        self.wait_for(self.page(LOST_SITE).section("5a. Declare the region up"), text="no replication backlog")

    def moves_the_leader(self):
        # The reinstalled machine of the preferred site has decided not to take the lead.
        self.wait_for("sudo test -e /var/lib/holdfast-database/has-led", "e1")
        assert self.wait_for_database("e1", servers=2) == "w1"
        self.lab.do("sudo holdfast-database move-leader east", "e1")
        self.follow("database.md", "Move the leader")
        assert self.wait_for_database("e1", servers=2) == "w1"
        self.serves("e1")
        self.serves("w1")

    def new_witness_ends_a_takeover(self):
        lab = self.lab
        lab.create(x="10.0.2.1")
        lab.partition(["e1"], ["w1", "x"])
        self.follow(LOST_SITE, "1. Take over if there is no witness")
        lab.do(f"holdfast cluster init x={lab.address('x')},witness")
        self.install("w1", "x", "e1")
        assert "has rejoined" in lab.do("sudo holdfast-database rejoin", "x")
        wait_until("w1 accepts writes", lambda: self.writes("w1"))

    def old_site_returns_afterwards(self):
        def copies():
            return self.lab.do("sudo journalctl -u holdfast-patroni", "e1").count("created using basebackup")

        lab, before = self.lab, copies()
        lab.heal()
        lab.refuses("sudo holdfast-database rejoin", "run its install.sh", "e1")
        self.install("e1")
        self.wait_for_database("w1")
        assert copies() == before + 1
        self.wait_for("sudo test ! -e /var/lib/holdfast-database/postgresql.before-rejoin", "e1")
        self.database_is_healthy("e1")
        self.serves("e1")
