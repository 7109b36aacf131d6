"""Follows docs/database.md from Debian 12 with PostgreSQL 15 to Debian 13 with PostgreSQL 17."""

from lab import wait_until
from story import THREE, BaseStory

PAGE = "database.md"
UPGRADE = "sudo holdfast-database upgrade 17"
APT = "sudo DEBIAN_FRONTEND=noninteractive apt-get -qy --no-install-recommends -o Dpkg::Options::=--force-confold"


class Story(BaseStory):
    other_images = ("trixie",)

    def steps(self):
        return [
            self.missing_version_is_refused,
            self.servers_restart_for_a_minor_version,
            self.debian_is_upgraded,
            self.newer_postgresql_may_not_join,
            self.failed_upgrade_keeps_the_old_version,
            self.interrupted_upgrade_is_finished,
            self.upgraded_database_fails_over,
        ]

    def versions(self, *names):
        return {self.ask_database(it, 8008, "patroni")["server_version"] // 10000 for it in names}

    def missing_version_is_refused(self):
        self.wait_for_database("m1")
        self.lab.refuses(UPGRADE, "PostgreSQL 17 is not installed", "m1")

    def servers_restart_for_a_minor_version(self):
        def starts():
            return {self.ask_database(it, 8008, "patroni")["postmaster_start_time"] for it in THREE}

        before = starts()
        with self.load("m1") as load:
            self.follow(PAGE, "A minor version of PostgreSQL")
            self.wait_for_database("m1")
            load.wait_for_write(self.lab.host("m1"))
        load.report("the restarts")
        assert not starts() & before

    def debian_is_upgraded(self):
        lab = self.lab
        before, after = self.page(PAGE).blocks("Debian 12 to 13")
        with self.load("m1", "m2", pause=5) as load:
            for name in ["m1", "m2"]:
                lab.do(before.replace("m1", name))
                lab.do(f"rm -r ../{name}/root/mirror; cp -r ../trixie/bare/mirror ../{name}/root/")
                lab.do(f"{APT} update; {APT} full-upgrade; {APT} autoremove; grep trixie /etc/os-release", name)
                lab.kill(name)
                lab.boot(name)
                lab.do(after.replace("m1", name))
                self.wait_for_database(name)
        load.report("the upgrade of Debian")
        assert self.versions(*THREE) == {15}
        self.serves("m1")

    def newer_postgresql_may_not_join(self):
        """m3 gets a new system instead of an upgrade, and joins after the upgrade of PostgreSQL."""
        lab = self.lab
        lab.do("sudo holdfast-database move-leader m1", "m1")
        lab.kill("m3")
        lab.debian = "trixie"
        lab.install_system("m3")
        lab.boot("m3")
        install = self.page("three-machines.md").section("Install by hand").replace("m1 m2 m3", "m3")
        lab.refuses(install, "the database runs PostgreSQL 15, and m3 has 17")

    def major_upgrade(self):
        return self.page(PAGE).section("A major version of PostgreSQL").replace(" m3;", ";").splitlines()

    def failed_upgrade_keeps_the_old_version(self):
        lab = self.lab
        move, stop_holdfast, stop_standbys, _, start = self.major_upgrade()
        lab.do(move)
        # pg_upgrade refuses this type.
        lab.do("sudo -u postgres psql -c 'CREATE TABLE obstacle (value regproc)'", "m1")
        lab.refuses(UPGRADE, "upgrade the leader first", "m2")
        lab.refuses(UPGRADE, "Holdfast is connected", "m1")
        lab.do(stop_holdfast)
        lab.refuses(UPGRADE, "a standby would take the lead", "m1")
        lab.do(stop_standbys)
        lab.refuses(UPGRADE, "pg_upgrade failed", "m1")
        lab.do(f"ssh m2 sudo systemctl start holdfast-patroni; {start}")
        lab.do("sudo -u postgres psql -c 'DROP TABLE obstacle'", self.wait_for_database("m1", servers=2))
        self.serves("m2")
        assert self.versions("m1", "m2") == {15}

    def interrupted_upgrade_is_finished(self):
        lab = self.lab
        *prepare, upgrade, start = self.major_upgrade()
        lab.do("\n".join(prepare))
        # apt-mark runs after etcd has recorded the new database, and before the folders are exchanged.
        lab.refuses(f"sudo ln -s /bin/false /usr/local/bin/apt-mark; {UPGRADE}", "apt-mark", "m1")
        lab.do("sudo rm /usr/local/bin/apt-mark", "m1")
        for name in ["m1", "m2"]:
            lab.kill(name)
            lab.boot(name)
        for name in ["m1", "m2"]:
            self.wait_for("sudo journalctl -u holdfast-patroni", name, "system ID mismatch")
        lab.refuses(UPGRADE, "finish this command on the leader first", "m2")
        lab.do(f"{upgrade}\n{upgrade}\n{start}")
        self.serves("m2")

    def upgraded_database_fails_over(self):
        lab = self.lab
        self.install("m3")
        leader = self.wait_for_database("m1")
        assert self.versions(*THREE) == {17}
        wait_until("etcd has upgraded", lambda: self.ask_database("m1", 2379, "version").get("etcdcluster") == "3.5.0")
        for text in ["HEALTHY", "with all changes"]:
            self.wait_for("sudo holdfast admin status", "m1", text)
        lab.kill(leader)
        self.serves(min(set(THREE) - {leader}))
        lab.boot(leader)
