"""Two sites and a witness: the leader moves on purpose, the status sees etcd and Patroni, and a standby rebuilds itself."""

from lab import wait_until
from sites import LOST_SITE, SitesStory

DATA = "/var/lib/holdfast-database/postgresql"


class Story(SitesStory):
    def steps(self):
        return [
            self.east_leads,
            self.moves_the_leader,
            self.slow_leader_is_found,
            self.reports_etcd,
            self.reports_patroni,
            self.reports_monitors,
            self.standby_falls_behind,
            self.failed_rebuild_keeps_the_data,
            self.standby_rebuilds_itself,
            self.lagging_standby_is_elected,
            self.old_leader_returns,
        ]

    def east_leads(self):
        assert "The leader is e1" in self.follow(LOST_SITE, "6a. Move the leader back")
        self.follow_until_over(LOST_SITE)

    def moves_the_leader(self):
        self.wait_for_database("e1")
        self.lab.refuses("sudo holdfast-database take-over --stopped east", "without a witness", "w1")
        self.lab.refuses("sudo holdfast-database move-leader witness", "east (e1), west (w1)", "w1")
        with self.load("e1", "w1") as load:
            self.follow("database.md", "Move the leader")
            assert self.wait_for_database("e1") == "w1"
            load.wait_for_write(self.lab.host("e1"))
        print(f"no writes for {load.seconds_without_writes():.0f} s; {len(load.failures)} requests failed")
        assert self.ask_database("e1", 8008, "config")["synchronous_node_count"] == 1
        self.serves("w1")
        self.database_is_healthy("e1")

    def slow_leader_is_found(self):
        """Over a long line, connecting to the leader takes much longer than to the local standby."""
        self.sql("w1", "ALTER SYSTEM SET pre_auth_delay = 2", "SELECT pg_reload_conf()")
        self.lab.do("sudo systemctl restart holdfast-cluster", "e1")
        self.serves("e1")
        self.sql("w1", "ALTER SYSTEM RESET pre_auth_delay", "SELECT pg_reload_conf()")

    def reports_etcd(self):
        self.lab.do("sudo systemctl stop holdfast-etcd", "x")
        assert self.finding("e1", "etcd has 2 of its 3")["code"] == "failover-at-risk"
        self.lab.do("sudo systemctl stop holdfast-etcd", "e1")
        finding = self.finding("e1", "no failover is possible: etcd has 1 of its 3")
        for name in ["x", "e1"]:
            self.lab.do(self.advised(finding), name)
        self.database_is_healthy("e1")

    def reports_patroni(self):
        self.wait_for_database("e1")
        self.lab.do("sudo holdfast-patronictl pause", "e1")
        self.lab.do(self.advised(self.finding("e1", "no failover is possible: Patroni is paused")), "e1")
        self.lab.do("sudo systemctl kill --kill-whom=main -s STOP holdfast-patroni", "x")
        self.lab.do(self.advised(self.finding("e1", "Patroni does not respond on x")), "x")
        self.database_is_healthy("e1")

    def reports_monitors(self):
        for name in ["e1", "w1", "x"]:
            self.lab.do("sudo systemctl stop holdfast-database-monitor", name)
        finding = self.finding("e1", "has stopped on e1, w1")
        for name in ["e1", "w1", "x"]:
            self.lab.do(self.advised(finding), name)
        self.database_is_healthy("e1")

    def standby_falls_behind(self):
        self.lab.do("sudo holdfast-database move-leader west", "w1")
        self.lab.do("sudo holdfast-patronictl edit-config --force -q -p max_slot_wal_keep_size=16MB -p wal_keep_size=32MB", "w1")
        wait_until("the leader keeps less log", lambda: self.sql("w1", "SHOW wal_keep_size") == "32MB")
        self.lab.do(f"sudo systemctl stop holdfast-patroni; sudo -u postgres touch {DATA}/old", "e1")
        self.lab.refuses("sudo holdfast-database move-leader east", "e1 is offline", "w1")
        self.sql("w1", *["SELECT pg_switch_wal()", "CHECKPOINT"] * 6)
        self.serves("w1")

    def failed_rebuild_keeps_the_data(self):
        self.lab.do(f"sudo install -m 0 /dev/null {DATA}/unreadable", "w1")
        self.lab.do("sudo systemctl start holdfast-patroni", "e1")
        self.finding("w1", "Rebuilding it failed")
        self.lab.do(f"sudo test -e {DATA}/old", "e1")

    def standby_rebuilds_itself(self):
        self.lab.do(f"sudo rm {DATA}/unreadable", "w1")
        # Instead of waiting ten minutes for the next attempt.
        self.lab.do("sudo systemctl restart holdfast-database-monitor", "e1")
        self.wait_for(f"sudo test ! -e {DATA}/old -a ! -e {DATA}.rebuild", "e1")
        self.wait_for_database("e1")
        self.lab.do("sudo holdfast-database move-leader east", "e1")
        self.serves("e1")
        self.database_is_healthy("e1")

    def lagging_standby_is_elected(self):
        """Both standbys lack log that no client waited for, as after a vacuum over a slow line."""
        lab = self.lab
        self.sql("e1", "ALTER SYSTEM SET wal_sender_timeout = 0", "SELECT pg_reload_conf()")
        senders = self.sql("e1", "SELECT pid FROM pg_stat_replication").split()
        lab.do(f"sudo sh -c 'kill -STOP {' '.join(senders)}'", "e1")
        self.sql("e1", "SELECT pg_logical_emit_message(false, '', repeat('x', 4000000))", "SELECT pg_switch_wal()")

        def lags():
            return [it["lag"] for it in self.ask_database("w1", 8008, "cluster")["members"] if it["name"] != "e1"]

        wait_until("Patroni has recorded the lag", lambda: all(it != "unknown" and it > 2 << 20 for it in lags()))
        lab.kill("e1")
        wait_until("w1 leads", lambda: self.wait_for_database("w1", servers=2) == "w1")
        wait_until("w1 accepts writes", lambda: self.bucket.put(lab.host("w1"), 0)[0] == 200)

    def old_leader_returns(self):
        self.lab.do("sudo holdfast-patronictl edit-config --force -q -p max_slot_wal_keep_size=10GB -p wal_keep_size=128MB", "w1")
        self.lab.boot("e1")
        self.wait_for_database("w1")
        self.sql("e1", "ALTER SYSTEM RESET wal_sender_timeout", "SELECT pg_reload_conf()")
        self.east_leads()
        self.serves("e1")
