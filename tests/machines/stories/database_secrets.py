"""Replaces the database's passwords and certificates while three machines serve."""

from story import THREE, BaseStory

FILES = ["holdfast.password", "superuser.password", "replication.password", "authority.pem", "m1.cert.pem", "m1.key.pem"]


class Story(BaseStory):
    def steps(self):
        return [self.three_machines, self.secrets_are_replaced, self.old_secrets_are_refused, self.failover_works_with_the_new_secrets]

    def secrets_are_replaced(self):
        lab = self.lab
        self.create_bucket("m1")
        self.leader = self.wait_for_database("m1")
        lab.do("cp -r holdfast-cluster/database old")
        lab.do("for file in environment database/patroni.yaml; do echo '# edited' | sudo tee -a /etc/holdfast/$file; done", "m2")
        with self.load(*THREE) as load:
            self.follow("database.md", "Replace passwords and certificates")
        load.report("the replacement")
        # A machine refuses connections while it restarts.
        assert load.writes and not [it for it in load.failures if ": 503 " in it], load.failures
        assert self.wait_for_database("m1") == self.leader
        for name in FILES:
            assert lab.attempt(f"cmp old/{name} holdfast-cluster/database/{name}").returncode == 1, name
        assert lab.do("cd /; sudo -u postgres psql -XAtc \"SELECT rolname FROM pg_roles WHERE rolname LIKE 'holdfast%'\"", self.leader) == "holdfast\n"
        self.wait_for("sudo holdfast admin status", "m1", text="HEALTHY")

    def old_secrets_are_refused(self):
        lab, host = self.lab, self.lab.host("m2")
        for folder, is_accepted in [("old", False), ("holdfast-cluster/database", True)]:
            curl = f"curl -sg --http1.1 --cacert holdfast-cluster/database/authority.pem --cert {folder}/m1.cert.pem --key {folder}/m1.key.pem"
            for address in [f"{host}:2379/version", f"{host}:8008/cluster"]:
                assert (lab.attempt(f"{curl} --fail https://{address}").returncode == 0) == is_accepted, (folder, address)
            for file, login in zip(FILES, ["user=holdfast dbname=holdfast", "user=postgres", "user=replicator replication=true"]):
                password = (lab.home / folder / file).read_text()
                result = lab.attempt(f"psql 'host={lab.address('m2')} {login} password={password}' -Xc 'SHOW port'", "m1")
                assert (result.returncode == 0) == is_accepted, (folder, login, result.stdout)

    def failover_works_with_the_new_secrets(self):
        self.lab.kill(self.leader)
        other = next(it for it in THREE if it != self.leader)
        self.serves(other)
        self.lab.boot(self.leader)
        self.wait_for_database(other)
        self.wait_for("sudo holdfast admin status", other, text="HEALTHY")
