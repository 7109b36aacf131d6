"""Follows docs/three-machines.md, docs/cluster.md and three runbooks, with the commands read from those pages."""

import base64
import json
import re
from pathlib import Path

from lab import wait_until
from load import Bucket
from story import DOCS, THREE, BaseStory

PAGE = "three-machines.md"
DRIVE, MACHINE, DATABASE = (f"runbooks/{it}.md" for it in ["dead-drive", "dead-machine", "lost-database"])
RESTORE = "Commands for three machines"


class Story(BaseStory):
    def steps(self):
        return [
            self.install_refuses_mistakes,
            self.three_machines_serve,
            self.database_needs_credentials,
            self.second_install_changes_nothing,
            self.master_key_in_use_is_never_dropped,
            self.bad_setting_stops_at_one_machine,
            self.each_machine_is_killed,
            self.lost_system_disk_is_replaced,
            self.dead_drive_is_replaced,
            self.dead_machine_is_replaced,
            self.metadata_is_restored,
            self.all_database_servers_are_lost,
            self.fourth_machine_joins,
            self.certificates_are_renewed,
            self.fourth_machine_leaves,
            self.one_machine_store_becomes_a_cluster_of_separate_roles,
            self.every_command_was_run,
        ]

    def wait_until_healthy(self, on):
        """Returns the database leader."""

        def leader():
            members = self.ask_database(on, 8008, "cluster").get("members", [])
            servers = sorted((it["role"], it["state"], it["name"]) for it in members)
            expected = [("leader", "running")] + 2 * [("quorum_standby", "streaming")]
            return [it[:2] for it in servers] == expected and servers[0][2]

        name = wait_until("the database has a leader and two standbys", leader)
        self.wait_for_drives(on)
        return name

    def process_ids(self, name):
        return self.lab.do("sudo systemctl show --property MainPID holdfast-cluster holdfast-patroni holdfast-etcd", name)

    def install_refuses_mistakes(self):
        lab = self.lab
        # m3 installs the packages of the database itself.
        lab.prepared.update(["m1", "m2", "db"])
        lab.create(*THREE)
        self.init = self.page(PAGE).section("1. Plan the cluster")
        assert self.page(PAGE).section("1. Plan the cluster", "text") in lab.do(self.init) or lab.ipv6
        lab.do(f"{self.init.strip()} --drive /srv/disk3 --out other; scp -r other/machines/m1 other/machines/m2 m1:")
        lab.refuses("m1/install.sh", "must run as root", "m1")
        lab.refuses("sudo m1/install.sh --dry-run", "usage:", "m1")
        lab.refuses("sudo m2/install.sh", "this folder is for m2", "m1")
        lab.refuses("sudo m1/install.sh", "package is missing", "m1")
        lab.do("scp -r holdfast_*.deb m1:; ssh m1 sudo apt-get install -y ./holdfast_*.deb")
        lab.refuses("sudo m1/install.sh", "/srv/disk3 does not exist", "m1")
        lab.refuses("sudo mkdir /srv/disk3; sudo m1/install.sh", "/srv/disk3 is on the system disk", "m1")
        lab.refuses("sudo touch /srv/disk1/mine; sudo m1/install.sh", "/srv/disk1 holds other files", "m1")
        assert lab.do("sudo rm -r /srv/disk1/mine m1 m2; ls -A /etc/holdfast", "m1") == "holdfast.toml\n"

    def three_machines_serve(self):
        lab = self.lab
        assert "All machines have the plan" in self.follow(PAGE, "2. Install the machines")
        assert self.follow(PAGE, "3. Use it").endswith("hello\n")
        self.bucket = Bucket("photos", (lab.home / "holdfast-cluster/root-key.env").read_text())
        for name in THREE:
            assert lab.do(f"sudo grep -rlsD skip {self.bucket.key[1]} /home /root /tmp /var/tmp /run/holdfast* /run/tmp* || true", name) == ""
        self.bucket.objects["hello.txt"] = b"hello\n"
        # The running cluster agrees with the proposal.
        check = json.loads(lab.do("sudo holdfast admin --json policy check default", "m1"))
        assert [it["layout"] for it in check["layouts"]] == ["2+2", "copies:3"], check
        for layout in check["layouts"]:
            machine = next(it for it in layout["failures"] if it["what"] == "any one node")
            assert not machine["loses"] and machine["writes"] != "blocked", machine
        self.wait_until_healthy("m1")
        assert "password authentication failed" not in lab.do("sudo journalctl -u holdfast-cluster", "m1")
        # The status falls back on this request while the database is down. Only the machine itself gets findings.
        findings = f"curl -sSg --cacert {self.bucket.authority} 'https://{lab.host('m1')}:9001/readyz?findings'"
        assert '"findings"' in lab.do(f"ip netns exec m1 {findings}")
        assert '"findings"' not in lab.do(findings)
        # Forwarded requests would all reach one worker.
        for name in ["m1", "m2"]:
            image = f"/var/lib/holdfast/{name}.image"
            lab.do(f"sudo holdfast admin metadata backup --to {image} && sudo test -s {image}", name)

    def database_needs_credentials(self):
        lab = self.lab
        listening = {line.split()[3].rsplit(":", 1)[1] for line in lab.do("ss -Hltn", "m1").splitlines()}
        documented = re.findall(r"^\| (\d{4}) \|.*\| yes \|$", (DOCS / "sizing.md").read_text(), re.MULTILINE)
        assert listening == set(documented), listening
        files = "holdfast-cluster/machines/m2/etc/holdfast"
        for port, path in [(2379, "version"), (2380, "version"), (8008, "liveness")]:
            # From the address of m2: etcd also compares a member's address with its certificate.
            curl = f"ip netns exec m2 curl -sSg --http1.1 --fail --cacert {files}/database-authority.pem "
            curl += f"https://{lab.host('m1')}:{port}/{path}"
            lab.do(f"{curl} --cert {files}/database/cert.pem --key {files}/database/key.pem")
            lab.refuses(curl, "curl: (")
            lab.refuses(f"{curl} --cert {files}/peers/gateway-cert.pem --key {files}/peers/gateway-key.pem", "curl: (")
            lab.refuses(curl.replace("https:", "http:"), "curl: (")
        for user in ["user=postgres", "user=holdfast", "user=replicator replication=true"]:
            psql = f"psql --no-password --command 'SHOW port' 'host=m1 {user} sslmode='"
            lab.refuses(psql + "require", "no password supplied", "m2")
            lab.refuses(psql + "disable", "no pg_hba.conf entry", "m2")
        readable = lab.do("grep -rlsE 'PRIVATE KEY|SECRET_KEY=|password: |PASSWORD .' /etc/holdfast || true", "m1")
        assert readable == "", readable

    def second_install_changes_nothing(self):
        lab = self.lab
        before = self.process_ids("m1")
        lab.do("echo '# mine' | sudo tee -a /etc/holdfast/environment /etc/holdfast/holdfast.toml", "m1")
        lab.do(self.init + "scp -r holdfast-cluster/machines/m1 m1:")
        lab.do("echo '# newer' >>m1/etc/holdfast/holdfast.toml", "m1")
        assert "Merge /etc/holdfast/holdfast.toml.new" in lab.do("sudo m1/install.sh", "m1")
        lab.do("for file in environment holdfast.toml; do sudo grep -x '# mine' /etc/holdfast/$file; done", "m1")
        lab.refuses("scp -r other/machines/m1 m1:; ssh m1 sudo m1/install.sh", "belongs to another cluster")
        assert self.process_ids("m1") == before
        lab.refuses("holdfast cluster apply", "m1:/etc/holdfast/holdfast.toml.new")
        lab.do("sudo rm /etc/holdfast/holdfast.toml.new", "m1")

    def master_key_in_use_is_never_dropped(self):
        lab, environment = self.lab, self.lab.home / "holdfast-cluster/environment"
        old, new = environment.read_text(), "HOLDFAST_MASTER_KEYS=" + base64.b64encode(bytes(range(32))).decode()
        environment.write_text(re.sub("HOLDFAST_MASTER_KEYS=.*", new, old))
        lab.refuses("holdfast cluster apply", "which is in use")
        lab.refuses("scp -r holdfast-cluster/machines/m2 m2:; ssh m2 sudo m2/install.sh", "which is in use")
        # The new key also reaches the edited file on m1.
        environment.write_text(old.replace("HOLDFAST_MASTER_KEYS=", f"{new},"))
        lab.do("ssh m2 rm -r m2; holdfast cluster apply")

        def uses_of_old_key():
            return [it["blobs"] + it["secrets"] for it in self.admin("master-key list", "m1")["keys"] if it["state"] == "opens"]

        wait_until("the old key is unused", lambda: uses_of_old_key() == [0])
        environment.write_text(re.sub("HOLDFAST_MASTER_KEYS=.*", new, old))
        lab.do("holdfast cluster apply")
        self.serves("m1")

    def bad_setting_stops_at_one_machine(self):
        lab, environment = self.lab, self.lab.home / "holdfast-cluster/environment"
        good = environment.read_text()
        lab.do("sudo sed -i '/^# mine/d' /etc/holdfast/environment", "m1")
        others = [self.process_ids(it) for it in ["m2", "m3"]]
        environment.write_text(good.replace(":5432", ":5433"))
        for _ in range(2):
            lab.refuses("holdfast cluster apply --timeout 30", "m1 served before its change")
        assert [self.process_ids(it) for it in ["m2", "m3"]] == others
        environment.write_text(good)
        lab.do("holdfast cluster apply")

    def each_machine_is_killed(self):
        lab, leaders = self.lab, set()
        for name in THREE:
            others = [it for it in THREE if it != name]
            leaders.add(self.wait_until_healthy(others[0]))
            self.serves(name)
            # Writes are under way on all machines at the kill. Every acknowledged one must be readable afterwards.
            with self.load(*THREE, pause=0.05) as load:
                wait_until("some are acknowledged", lambda load=load: len(load.writes) >= 6, pause=0.05)
                lab.kill(name)
                load.stopped.set()
                for other in others:
                    self.serves(other)
                if name == "m1":
                    assert "m1" in self.follow(MACHINE, "Symptom") + self.follow(MACHINE, "1. Check the database")
                lab.boot(name)
        leaders.add(self.wait_until_healthy("m1"))
        assert len(leaders) > 1, "no kill hit the database leader"

    def lost_system_disk_is_replaced(self):
        lab = self.lab
        name = min(set(THREE) - {self.wait_until_healthy("m1")})
        lab.kill(name)
        lab.install_system(name)
        lab.boot(name)
        assert "joins the database cluster again" in self.install(name)
        self.wait_until_healthy(name)
        self.serves(name)
        wait_until("its etcd is healthy", lambda: self.ask_database(name, 2379, "health").get("health") == "true")

    def missing_drive(self, listing, path):
        return wait_until(f"{path} is missing", lambda: re.search(rf"(\w+) +missing .* {path}\n", self.lab.do(listing)), pause=3)[1]

    def wait_until_empty(self, progress, drive):
        self.wait_for(progress, text=f"is empty: `holdfast admin drive remove {drive}")

    def dead_drive_is_replaced(self):
        lab, page = self.lab, self.page(DRIVE)
        self.wait_until_fully_redundant(DRIVE)
        lab.empty_disk("m2", "disk1")
        self.shows_symptom(DRIVE, "drive /srv/disk1 on node m2 is missing")
        self.serves("m2")
        drive = self.missing_drive(page.section("1. Find the drive"), "m2:/srv/disk1")
        refusal = lab.attempt(page.section("3. Replace the drive").replace("DRIVE", drive)).stdout
        lab.do(re.search("`(sudo chown .*?)`", refusal)[1] + "; test $(stat -c %U /srv/disk1) = holdfast; sudo chown root: /srv/disk1", "m2")
        self.follow(DRIVE, "2. Mount an empty disk")
        assert "no object is lost" in lab.do(page.section("3. Replace the drive").replace("DRIVE", drive))
        self.wait_until_empty(page.section("4. Follow the repair"), drive)
        assert "is removed" in lab.do(page.section("5. Remove the old drive").replace("DRIVE", drive))
        self.wait_until_fully_redundant(DRIVE)

    def wait_until_fully_redundant(self, runbook):
        # After a pass that could move nothing, as during an outage, this worker pauses for up to ten minutes.
        spread = "ssh m2 sudo holdfast admin worker run spread\n"
        self.wait_for(spread + self.page(runbook).section("It is over when"), text="clean: nothing is broken, and redundancy is full")

    def dead_machine_is_replaced(self):
        lab, page = self.lab, self.page(MACHINE)
        lab.kill("m1")
        self.shows_symptom(MACHINE, "node m1 in zone default is offline")
        self.wait_for_database("m2", servers=2)
        assert "Leader" in self.follow(MACHINE, "1. Check the database")
        assert re.search("m1 .* offline", self.follow(MACHINE, "2. Try to start the machine"))
        self.serves("m2")
        question = self.page("cluster.md").section("Stop a node", "console").splitlines()[0].removeprefix("$ ")
        # At first the reason is that m1's own last heartbeat still reaches it.
        lab.refuses(question, "m2 may not stop now", "m2")
        self.wait_for(question, "m2", "node m1 is offline")
        for disk in ["disk1", "disk2"]:
            lab.empty_disk("m1", disk)
        lab.install_system("m1")
        lab.boot("m1")
        assert "m1 was reinstalled" in self.follow(MACHINE, "3. Install it again")
        listing, replace = page.blocks("4. Replace its drives if they are lost")
        first, second = (self.missing_drive(listing, f"m1:/srv/{it}") for it in ["disk1", "disk2"])
        assert lab.do(replace.replace("DRIVE1", first).replace("DRIVE2", second)).count("no object is lost") == 2
        for drive in [first, second]:
            self.wait_until_empty(page.section("5. Follow the repair"), drive)
        lab.do(page.section("6. Remove the old drives").replace("DRIVE1", first).replace("DRIVE2", second))
        self.wait_until_fully_redundant(MACHINE)
        self.serves("m1")

    def metadata_is_restored(self):
        lab = self.lab
        self.follow("backup-and-restore.md", RESTORE)
        leader = self.wait_until_healthy("m1")
        lab.do("holdfast admin metadata verify monday.image")
        wait_until("the journal has all changes", lambda: "with all changes" in lab.do("sudo holdfast admin status", "m1"))
        lab.do("sudo -u postgres psql -c 'DROP DATABASE holdfast WITH (FORCE)' -c 'CREATE DATABASE holdfast OWNER holdfast'", leader)
        lab.do("for m in m1 m2 m3; do ssh $m sudo systemctl restart holdfast-cluster; done")
        for name in THREE:
            wait_until("the log names the recovery",
                       lambda name=name: "recover-backup" in lab.do("sudo journalctl -u holdfast-cluster -n 200", name))
        self.restore_from_the_drives(leader)
        lab.do("sudo rm metadata.image", leader)

    def all_database_servers_are_lost(self):
        lab = self.lab
        self.wait_for("sudo holdfast admin status", "m1", "with all changes")
        lab.do("for m in m1 m2 m3; do ssh $m sudo systemctl stop holdfast-patroni; done")
        self.shows_symptom(DATABASE, "PostgreSQL has no reachable leader")
        # m3 keeps its system and its etcd.
        lab.do("sudo rm -r /var/lib/holdfast-database/postgresql", "m3")
        for name in ["m1", "m2"]:
            lab.kill(name)
            lab.install_system(name)
            lab.boot(name)
        set_aside, install = self.page(DATABASE).blocks("1. Start an empty database")
        lab.do(set_aside.replace("m1 m2 m3", "m3") + install)
        self.restore_from_the_drives(self.wait_for_database("m1"))

    def restore_from_the_drives(self, leader):
        assert re.search(f"{leader} .* Leader", self.follow(DATABASE, "2. Find the leader"))
        assert "recovered the journal" in self.follow(DATABASE, "3. Read the journal", leader)
        self.follow(DATABASE, "4. Stop Holdfast")
        assert "restored as epoch" in self.follow(DATABASE, "5. Load the metadata", leader)
        self.follow(DATABASE, "6. Start Holdfast")
        for name in THREE:
            self.serves(name)
        self.wait_until_healthy("m1")
        assert "nothing is broken" in self.follow(DATABASE, "7. Compare it with the drives")
        assert "is confirmed" in self.follow(DATABASE, "8. Accept the result")
        self.follow_until_over(DATABASE)

    def fourth_machine_joins(self):
        lab = self.lab
        lab.create("m4")
        assert "With --layout 4+2" in self.follow(PAGE, "Add a machine")
        self.serves("m4")
        check = json.loads(lab.do("sudo holdfast admin --json policy check default", "m4"))
        assert (check["drives"], check["layouts"][0]["layout"]) == (8, "4+2"), check

    def certificates_are_renewed(self):
        lab = self.lab
        certificate = lab.root("m2") / "etc/holdfast/peers/cert.pem"
        old, processes = certificate.read_text(), self.process_ids("m2")
        self.follow(PAGE, "Renew the certificates")
        assert certificate.read_text() != old and self.process_ids("m2") == processes
        self.serves("m2")

    def fourth_machine_leaves(self):
        lab = self.lab
        drain, remove, forget = self.page("cluster.md").blocks("Grow and shrink")
        lab.do(f"holdfast cluster init m4={lab.address('m4')},drive=/srv/disk1")
        lab.refuses("holdfast cluster apply", "/srv/disk2 of m4, which is in use")
        lab.do(drain, "m1")
        wait_until("m4 is empty", lambda: re.search(r"m4 .* empty", lab.do("sudo holdfast admin node list", "m1")))
        lab.do(remove, "m1")
        lab.kill("m4")
        assert "With --layout 2+2 they continue" in lab.do(forget)
        lab.do("holdfast cluster apply")
        self.serves("m1")
        for name in THREE:
            lab.kill(name)

    def one_machine_store_becomes_a_cluster_of_separate_roles(self):
        lab, page, heading = self.lab, self.page("cluster.md"), "On machines of your own"
        roles = {"n1": "storage-node", "n2": "storage-node", "n3": "storage-node", "w1": "worker", "g1": "gateway"}
        lab.create(n1="10.0.0.5", n2="10.0.0.6", n3="10.0.0.7", g1="10.0.0.8", w1="10.0.0.9", db="10.0.0.10")
        for name in roles:
            lab.do(f"scp -r holdfast_*.deb {name}:; ssh {name} sudo apt-get install -y ./holdfast_*.deb")
            lab.do("sudo chown holdfast: /srv/disk1 /srv/disk2", name)
        lab.do(
            """version=$(ls /usr/lib/postgresql)
            sudo pg_createcluster -o 'listen_addresses=*' $version main
            echo 'host all all all scram-sha-256' | sudo tee -a /etc/postgresql/$version/main/pg_hba.conf
            sudo pg_ctlcluster $version main start
            sudo -u postgres psql -c "CREATE USER holdfast PASSWORD 'PASSWORD'" \
                -c "CREATE DATABASE holdfast OWNER holdfast ENCODING 'UTF8' TEMPLATE template0"
            """,
            "db",
        )

        def write(name, path, text):
            file = lab.root(name) / path
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text)

        listen = "[::]" if lab.ipv6 else "0.0.0.0"
        store = f'[cluster]\ndata = "/var/lib/holdfast"\n[gateway]\nlisten = "{listen}:9000"\n'
        write("n1", "etc/holdfast/holdfast.toml", store + '[storage_node]\ndrives = ["/srv/disk1", "/srv/disk2"]\n')
        lab.do("sudo systemctl start holdfast", "n1")
        self.wait_for("sudo holdfast admin ready", "n1")
        data = lab.root("n1") / "var/lib/holdfast"
        self.bucket = Bucket("old", (data / "root-key.env").read_text())
        self.create_bucket("n1")
        self.serves("n1")
        lab.do(page.section("Bring a one-machine store along"), "n1")

        node, gateway = page.blocks(heading, "toml")
        environment, unit = page.blocks(heading, "ini")
        start, add_nodes = page.blocks(heading)
        master_key = (data / "master-keys").read_text().splitlines()[-1].split()[1]
        assert len(base64.b64decode(master_key)) == 32
        for placeholder, value in zip(["ACCESS_KEY", "SECRET_KEY", "MASTER_KEY"], [*self.bucket.key, master_key]):
            environment = environment.replace(f"={placeholder}", f"={value}")
        lab.do("holdfast admin certs init")
        for name, role in roles.items():
            kind = role.removeprefix("storage-")
            lab.do(f"holdfast admin certs {kind} {name}; scp -r holdfast-certs/{kind}-{name} {name}:")
            lab.do(f"sudo mv {kind}-{name} /etc/holdfast/peers; sudo chown -R holdfast: /etc/holdfast/peers", name)
            settings = {"node": node.replace("n1", name), "gateway": gateway, "worker": gateway.split("[gateway]")[0]}
            write(name, "etc/holdfast/holdfast.toml", settings[kind])
            write(name, "etc/systemd/system/holdfast.service.d/role.conf", unit.replace("storage-node", role))
            if kind != "node":
                write(name, "etc/holdfast/environment", environment)
            lab.do(start, name)
        self.wait_for("sudo holdfast admin node list", "g1")
        for name in ["n1", "n2", "n3"]:
            self.wait_for("ss -Hltn | grep :9100", name)
        assert "any one node" in lab.do(add_nodes, "g1")
        self.serves("g1")

    def every_command_was_run(self):
        untested = self.page(PAGE).untested() + self.page("cluster.md").untested()
        untested += [it for it in self.page("backup-and-restore.md").untested() if it[0] == RESTORE]
        others = "".join(it.read_text() for it in Path(__file__).parent.glob("*.py") if not it.samefile(__file__))
        untested = [it for it in untested if f'"{it[0]}"' not in others]
        untested += [it for runbook in [DRIVE, MACHINE, DATABASE] for it in self.page(runbook).untested()]
        assert not untested, untested
