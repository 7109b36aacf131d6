"""Three machines of the previous release follow the runbook for an upgrade and a downgrade. Their failover programs keep working."""

from story import THREE, BaseStory

PAGE = "runbooks/upgrade.md"
OLD_PROGRAMS = "diff -r -x 'programs*' -x restart-pending {}/usr/local/lib/holdfast /usr/local/lib/holdfast"


class Story(BaseStory):
    earlier_release = "8f9f6edb"

    def steps(self):
        return [
            self.earlier_release_serves,
            self.package_upgrades_the_store_and_the_programs,
            self.old_folder_keeps_the_new_programs,
            self.downgraded_cluster_fails_over,
            self.old_folder_restores_the_old_programs,
            self.current_folder_works_with_the_old_package_and_the_archive,
            self.database_outlives_a_purge,
            self.machines_are_upgraded_again,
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
        self.lab.do(OLD_PROGRAMS.format("m1"), "m1")

    def package_upgrades_the_store_and_the_programs(self):
        lab, page, processes = self.lab, self.page(PAGE), self.database_processes()
        self.wait_for(page.section("1. Check the store"))
        self.follow(PAGE, "2. Take a backup")
        lab.use("current")
        with self.load(*THREE, pause=3) as load:
            assert self.follow("cluster-folder.md", "Apply it").count("upgrade from 0.16.0") == 6
            assert self.follow(PAGE, "3. Upgrade the machines").count("without a restart") == 3
        load.report("the upgrade")
        assert not [it for it in load.failures if ": 503 " in it]
        self.follow_until_over(PAGE)
        self.all_run_the_operators_release()
        for name in THREE:
            self.has_packaged_programs(name)
        assert self.database_processes() == processes

    def old_folder_keeps_the_new_programs(self):
        assert "warning" not in self.lab.do("sudo m1/install.sh", "m1")
        self.has_packaged_programs("m1")

    def downgraded_cluster_fails_over(self):
        lab = self.lab
        lab.use("released")
        with self.load(*THREE, pause=3) as load:
            for name in reversed(THREE):
                lab.do(self.page(PAGE).section("Downgrade a cluster").replace("m3", name))
                load.wait_for_write(lab.host(name))
                self.wait_for_drives(name)
        load.report("the downgrade")
        self.all_run_the_operators_release()
        leader = self.move_leader("m3")
        lab.kill(leader)
        self.serves("m3")
        lab.boot(leader)
        self.programs_work(leader)

    def old_folder_restores_the_old_programs(self):
        self.wait_for_database("m1")
        self.lab.do(f"sudo m1/install.sh; {OLD_PROGRAMS.format('m1')}", "m1")
        self.programs_work("m1")

    def current_folder_works_with_the_old_package_and_the_archive(self):
        lab = self.lab
        lab.use("current")
        lab.do("holdfast cluster init")
        self.update("m1")
        self.programs_work("m1")
        lab.refuses("sudo rm -r /usr/local/lib/holdfast; sudo m1/install.sh", "package is older than this folder", "m1")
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

    def machines_are_upgraded_again(self):
        lab, page = self.lab, self.page(PAGE)
        self.install("m2")
        self.follow(PAGE, "Upgrade one machine")
        self.wait_for(page.section("Wait until it serves"))
        lab.do(page.section("Upgrade the other machines").replace("m2", "m3"))
        assert not page.untested()
        self.update("m1", "m3")
        for name in THREE:
            self.has_packaged_programs(name)
        self.all_run_the_operators_release()
