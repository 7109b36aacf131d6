"""Sets up two regions and a witness by docs/several-sites.md, then moves, replaces and removes database servers."""

from lab import REPOSITORY, wait_until
from load import Bucket
from story import BaseStory

PAGE = "several-sites.md"
NODES = {f"{region}{at}": f"10.0.{net}.{at}" for net, region in enumerate("ew") for at in (1, 2, 3)}
ALL = "e1 e2 e3 w1 w2 w3 x"


class Story(BaseStory):
    def steps(self):
        return [
            self.machines_boot,
            self.west_is_installed_first,
            self.regions_serve,
            self.server_moves,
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

    def change(self, options=None, machines=ALL):
        """Runs the manual's commands for one machine at a time: together they can exceed a command's deadline."""
        init, *install, finish = self.page(PAGE).section("Move a database server").splitlines()
        self.lab.do(init if options is None else f"holdfast cluster init {options}")
        for loop in ["\n".join(install), finish]:
            for name in machines.split():
                self.lab.do(loop.replace(ALL, name))

    def machines_boot(self):
        self.lab.prepared.update(["e1", "e2", "w1", "x", "y"])
        self.lab.create(**NODES, x="10.0.2.1")

    def west_is_installed_first(self):
        lab = self.lab
        init, install = self.page(PAGE).blocks("Set up two regions")
        assert init + install in (REPOSITORY / "README.md").read_text() or lab.ipv6
        lab.do(init)
        self.install("w1", "x", "e1")
        self.wait_for("sudo journalctl -u holdfast-cluster", "w1", "waiting until the cluster has the region west")
        lab.do(install)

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
        lab.do("echo '# mine' | sudo tee -a /etc/holdfast/environment /etc/holdfast/holdfast.toml; cp -r w3 old", "w3")
        with self.load("e3", "w2", pause=3):
            self.change()
        self.has_servers("e2", "w1", "x")
        assert not (lab.root("e1") / "var/lib/holdfast-database/postgresql").exists()
        lab.do("for file in environment holdfast.toml; do sudo grep -x '# mine' /etc/holdfast/$file; done", "w3")
        lab.refuses("sudo old/install.sh", "older list of database servers", "w3")
        self.serves("w3")

    def dead_witness_is_replaced(self):
        lab = self.lab
        lab.kill("x")
        lab.create(y="10.0.2.2")
        lab.do(f"holdfast cluster init --remove x y={lab.address('y')},witness")
        self.install("y", "e2", "w1")
        # The other machines would refuse commits that y confirms.
        self.wait_for("cat /run/holdfast-membership", "y", "has another list of database servers")
        self.change("", ALL.replace("x", "y"))
        self.has_servers("e2", "w1", "y")
        self.serves("e1")

    def witness_leaves(self):
        self.change("--remove y", ALL.replace("x", "y"))
        self.lab.kill("y")
        self.has_servers("e2", "w1")
        self.serves("w2")
