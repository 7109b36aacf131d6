"""Sets up two regions and a witness by docs/several-sites.md, with 80 ms between the sites and real ssh.

Then it moves, replaces and removes database servers, and loses the operator's folder halfway.
"""

import re

from lab import REPOSITORY, wait_until
from load import Bucket
from story import BaseStory

PAGE = "several-sites.md"
NODES = {f"{region}{at}": f"10.0.{net}.{at}" for net, region in enumerate("ew") for at in (1, 2, 3)}


class Story(BaseStory):
    def steps(self):
        return [
            self.machines_boot,
            self.west_is_installed_first,
            self.regions_serve,
            self.server_moves,
            self.folder_is_lost,
            self.restart_waits_for_a_dead_machine,
            self.crashed_leader_is_replaced,
            self.reinstalled_server_leaves_the_lead,
            self.units_follow_their_programs_manuals,
            self.dead_witness_is_replaced,
            self.witness_leaves,
        ]

    def has_servers(self, leader, *standbys):
        names = sorted([leader, *standbys])
        wait_until(f"{leader} leads", lambda: self.wait_for_database(leader, len(names)) == leader)
        files = "--cacert ../database-authority.pem --cert cert.pem --key key.pem"
        etcd = f"sudo env -C /etc/holdfast/database etcdctl --endpoints https://{self.lab.host(leader)}:2379 {files} member list"
        assert sorted(it.split(", ")[2] for it in self.lab.do(etcd, leader).splitlines()) == names
        url = self.lab.do("sudo grep METADATA_URL /etc/holdfast/environment", "w3")
        assert sorted(url.split("@")[1].split("/")[0].split(",")) == sorted(f"{self.lab.host(it)}:5432" for it in names)

    def change(self, options):
        return self.lab.do(f"holdfast cluster init {options}; holdfast cluster apply")

    def machines_boot(self):
        lab = self.lab
        lab.prepared.update(["e1", "e2", "w1", "x", "y"])
        lab.use_openssh()
        for network in ["10.0.1", "10.0.2"]:
            lab.move_away(network, round_trip_ms=80)
        lab.create(**NODES, x="10.0.2.1")
        seconds = lab.do(f"ip netns exec e1 curl -so /dev/null -w '%{{time_connect}}' {lab.host('w1')}:22 || true")
        assert float(seconds) >= 0.08, seconds

    def west_is_installed_first(self):
        lab = self.lab
        init, install = self.page(PAGE).blocks("Set up two regions")
        assert init + install in (REPOSITORY / "README.md").read_text() or lab.ipv6
        lab.do(init)
        self.install("w1", "x", "e1")
        self.wait_for("sudo journalctl -u holdfast-cluster", "w1", "waiting until the cluster has the region west")
        for advice in re.findall(r"is no longer needed: (.*)", lab.do(install)):
            lab.do(advice)
        assert not [it for it in lab.containers if (lab.root(it) / "home/admin" / it).exists()]

    def regions_serve(self):
        self.has_servers("e1", "w1", "x")
        self.bucket = Bucket("photos", (self.lab.home / "holdfast-cluster/root-key.env").read_text())
        self.bucket.region = "east"
        self.create_bucket("e2")
        for name in ["e2", "w2"]:
            self.serves(name)
        policy = self.admin("policy list", "e1")["policies"][0]
        assert [it["region"] for it in policy["regions"]] == ["east", "west"], policy

    def server_moves(self):
        lab = self.lab
        lab.do("echo '# mine' | sudo tee -a /etc/holdfast/environment /etc/holdfast/holdfast.toml", "w3")
        lab.do("cp -r holdfast-cluster/machines/w3 old; scp -r old w3:")
        with self.load("e3", "w2", pause=3):
            self.follow(PAGE, "Move a database server")
        self.has_servers("e2", "w1", "x")
        assert not (lab.root("e1") / "var/lib/holdfast-database/postgresql").exists()
        lab.do("for file in environment holdfast.toml; do sudo grep -x '# mine' /etc/holdfast/$file; done", "w3")
        lab.do("sudo sed -i '/^# mine/d' /etc/holdfast/holdfast.toml", "w3")
        lab.refuses("sudo old/install.sh", "older list of database servers", "w3")
        self.serves("w3")

    def process_ids(self):
        return [self.lab.do("sudo systemctl show --property MainPID holdfast-cluster", it) for it in NODES]

    def folder_is_lost(self):
        lab, processes = self.lab, self.process_ids()
        lab.do("mv holdfast-cluster lost")
        files = "lost/machines/e1/etc/holdfast/peers"
        request = f"curl -sSgk --cert {files}/gateway-cert.pem --key {files}/gateway-key.pem https://{lab.host('w2')}:9100/v1/node"
        before = lab.do(request)
        with self.load("e3", "w2") as load:
            recover, apply = self.page("three-machines.md").section("Recover a lost folder").splitlines()
            lab.do(recover.replace("m2", "w3"))
            lab.refuses("scp -r holdfast-cluster/machines/w2 w2:; ssh w2 sudo w2/install.sh", "don't trust its authority yet")
            lab.do(f"ssh w2 rm -r w2; {apply}")
            wait_until("the lost certificate is refused", lambda: lab.attempt(request).stdout != before)
            for name in ["e3", "w2"]:
                load.wait_for_write(lab.host(name))
        load.report("the replacement of the authority")
        assert not load.failures and self.process_ids() == processes, load.failures
        lab.refuses("holdfast cluster apply --out lost", "has changes that lost lacks")
        self.wait_for("sudo holdfast admin status --check", "w2")

    def restart_waits_for_a_dead_machine(self):
        lab = self.lab
        lab.kill("e3")
        lab.do("holdfast cluster init --minio-compat")
        lab.refuses("holdfast cluster apply", "add --skip e3")
        processes = lab.do("sudo systemctl show --property MainPID holdfast-cluster", "e2")
        self.wait_for("sudo holdfast admin node list", "e2", "offline")
        lab.refuses("holdfast cluster apply --skip e3 --timeout 5", "e2 may not restart")
        assert lab.do("sudo systemctl show --property MainPID holdfast-cluster", "e2") == processes
        lab.boot("e3")
        lab.do("echo admin:secret | sudo chpasswd; echo 'admin ALL=(ALL) ALL' | sudo tee /etc/sudoers.d/admin", "e3")
        # The first password is mistyped.
        typing = "{ sleep 20; echo wrong; sleep 10; echo secret; }"
        output = lab.do(f"{typing} | script -qec 'holdfast cluster apply' /dev/null")
        assert output.count("The password for sudo on e3") == 2 and "All machines have the plan" in output
        (lab.root("e3") / "etc/sudoers.d/admin").write_text("admin ALL=(ALL) NOPASSWD: ALL\n")
        self.serves("e3")

    def crashed_leader_is_replaced(self):
        lab, data = self.lab, "/var/lib/holdfast-database/postgresql"
        self.has_servers("e2", "w1", "x")
        with self.load("w2") as load:
            # Patroni lives, and PostgreSQL can't start again.
            lab.do(f"sudo chown root {data}/PG_VERSION; sudo sh -c 'kill -QUIT $(head -n 1 {data}/postmaster.pid)'", "e2")
            self.wait_for("sudo holdfast-patronictl list | grep 'w1 .* Leader'", "w1")
            load.wait_for_write(lab.host("w2"))
        load.report("the crash of the leader")

    def reinstalled_server_leaves_the_lead(self):
        lab = self.lab
        lab.kill("e2")
        lab.install_system("e2")
        lab.boot("e2")
        assert "e2: first installation" in lab.do("holdfast cluster apply")
        self.wait_for("sudo test -e /var/lib/holdfast-database/has-led", "e2")
        self.has_servers("w1", "e2", "x")
        lab.do("sudo holdfast-database move-leader east", "e2")

    def units_follow_their_programs_manuals(self):
        lab = self.lab
        assert "primary_start_timeout: 20" in lab.do("sudo holdfast-patronictl show-config", "w1")
        lab.do("sudo journalctl -u holdfast-etcd | grep -E 'election(-timeout\":\"| = )(2s|2000ms)'", "w1")
        lab.do("sudo rm -f /bin/kill; sudo systemctl reload holdfast-patroni", "w1")
        self.wait_for("sudo journalctl -u holdfast-patroni", "w1", "Reloading PostgreSQL configuration")
        lab.do("sudo apt-get update; sudo apt-get install -y --reinstall etcd-server", "w1")
        program = "sudo readlink /proc/$(sudo systemctl show --value --property MainPID holdfast-etcd)/exe"
        assert lab.do(program, "w1") == "/usr/bin/etcd\n"
        self.has_servers("e2", "w1", "x")

    def dead_witness_is_replaced(self):
        lab = self.lab
        lab.kill("x")
        lab.create(y="10.0.2.2")
        lab.do(f"holdfast cluster init --remove x y={lab.address('y')},witness")
        self.install("y", "e2", "w1")
        # The other machines would refuse commits that y confirms.
        self.wait_for("cat /run/holdfast-membership", "y", "has another list of database servers")
        assert "Leaving out the removed server x" in self.change("")
        self.has_servers("e2", "w1", "y")
        self.serves("e1")

    def witness_leaves(self):
        self.change("--remove y")
        self.lab.kill("y")
        self.has_servers("e2", "w1")
        self.serves("w2")
