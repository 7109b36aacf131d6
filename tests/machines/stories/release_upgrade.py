"""Three machines of the previous release follow the runbook for an upgrade. Their failover programs keep working."""

from lab import wait_until
from story import THREE, BaseStory

PAGE = "runbooks/upgrade.md"


class Story(BaseStory):
    earlier_release = "ba11d88e"

    def steps(self):
        return [
            self.earlier_release_serves,
            self.one_machine_is_upgraded_and_goes_back,
            self.package_upgrades_the_store_and_the_programs,
            self.patroni_is_upgraded_at_its_next_start,
            self.old_folder_keeps_the_new_programs,
            self.archive_has_the_programs,
            self.database_outlives_a_purge,
            self.purged_machine_is_installed_again,
        ]

    def database_processes(self):
        return [self.lab.do("sudo systemctl show --property MainPID holdfast-patroni holdfast-etcd", it) for it in THREE]

    def all_run_the_operators_release(self):
        version = self.lab.do("holdfast --version")
        for name in THREE:
            assert self.lab.do("sudo /proc/$(sudo systemctl show --value --property MainPID holdfast-cluster)/exe --version", name) == version
            self.serves(name)

    def move_leader(self, on):
        target = min(set(THREE) - {self.wait_for_database(on)})
        self.lab.do(f"sudo holdfast-database move-leader {target}", on)
        assert self.wait_for_database(on) == target
        return target

    def earlier_release_serves(self):
        self.lab.use("released")
        self.three_machines()
        self.create_bucket("m1")
        self.wait_for_database("m1")
        self.all_run_the_operators_release()

    def one_machine_is_upgraded_and_goes_back(self):
        lab, page = self.lab, self.page(PAGE)
        self.wait_for(page.section("1. Check the store"))
        self.follow(PAGE, "2. Take a backup")
        lab.use("current")
        self.follow(PAGE, "Upgrade one machine")
        self.wait_for(page.section("Wait until it serves"))
        lab.use("released")
        self.follow(PAGE, "Go back")
        self.wait_for_drives("m1")
        self.all_run_the_operators_release()

    def package_upgrades_the_store_and_the_programs(self):
        lab, processes = self.lab, self.database_processes()
        lab.use("current")
        with self.load(*THREE, pause=3) as load:
            assert self.follow("three-machines.md", "Apply it").count("upgrade from 0.23.0") == 6
            assert self.follow(PAGE, "3. Upgrade the machines").count("without a restart") == 3
        load.report("the upgrade")
        assert not [it for it in load.failures if ": 503 " in it]
        self.follow_until_over(PAGE)
        self.all_run_the_operators_release()
        self.wait_for("sudo holdfast admin status", "m1", "no release before 0.24.0 can start")
        for name in THREE:
            self.has_packaged_programs(name)
        assert self.database_processes() == processes

    def patroni_is_upgraded_at_its_next_start(self):
        """Until then the running one can still start PostgreSQL, which the former leader needs."""
        former = self.wait_for_database("m1")
        leader = self.move_leader("m1")
        assert self.ask_database(former, 8008, "patroni")["patroni"]["version"] == "4.1.5"
        self.lab.do("sudo systemctl restart holdfast-patroni; test ! -e /opt/holdfast-patroni/pending", former)
        wait_until("the new Patroni runs", lambda: self.ask_database(former, 8008, "patroni").get("patroni", {}).get("version") == "4.1.6")
        assert self.wait_for_database(former) == leader

    def old_folder_keeps_the_new_programs(self):
        # The machines of the lab have no time service.
        assert "warning" not in self.lab.do("sudo m1/install.sh", "m1").replace("warning: the clock", "")
        self.has_packaged_programs("m1")

    def archive_has_the_programs(self):
        lab = self.lab
        lab.refuses("sudo rm -r /usr/local/lib/holdfast /usr/share/holdfast; sudo m1/install.sh", "package is older than this folder", "m1")
        # The archive has the same folder as the package.
        lab.do("cp -r ../current/usr/share/holdfast ../m1/root/usr/local/share/")
        self.update("m1")
        self.has_packaged_programs("m1", "/usr/local/share")

    def database_outlives_a_purge(self):
        lab = self.lab
        self.install("m2")
        lab.do("sudo apt-get purge -y holdfast; sudo systemctl restart holdfast-database-monitor", "m2")
        self.programs_work("m2")
        self.move_leader("m2")
        self.serves("m1")

    def purged_machine_is_installed_again(self):
        lab, page = self.lab, self.page(PAGE)
        self.install("m2")
        lab.do(page.section("Upgrade the other machines"))
        assert not page.untested()
        lab.do("scp holdfast_*.deb m1: && ssh -t m1 sudo apt-get install -y --reinstall ./holdfast_*.deb")
        self.update("m1", "m3")
        for name in THREE:
            self.has_packaged_programs(name)
        self.all_run_the_operators_release()
