"""Three machines of an earlier release grow to two regions and a witness by docs/several-sites.md. Then each site fails."""

import os
import re
from concurrent.futures import ThreadPoolExecutor

from lab import wait_until
from story import THREE, BaseStory

PAGE, HEADING = "several-sites.md", "Grow one region into two"
EAST, WEST = "us-east-1", "west"
# The first machine of each site has its database server.
SITES = {EAST: THREE, WEST: ["w1", "w2", "w3"], "witness": ["x"]}


class Story(BaseStory):
    earlier_release = "ba11d88e"

    def steps(self):
        return [
            self.earlier_release_serves,
            self.machines_are_upgraded,
            self.new_machines_boot,
            self.cluster_grows,
            self.both_regions_have_everything,
            self.witness_fails,
            self.region_without_leader_fails,
            self.first_region_fails_with_leader,
            self.second_region_fails_with_leader,
        ]

    def earlier_release_serves(self):
        self.lab.use("released")
        self.three_machines()
        self.create_bucket("m1")
        self.wait_for_database("m1")
        self.serves("m2")

    def machines_are_upgraded(self):
        self.lab.use("current")
        with self.load(*THREE, pause=3) as load:
            assert self.lab.do("holdfast cluster apply").count("with a restart of Holdfast") == 3
        load.report("the upgrade")

    def new_machines_boot(self):
        self.lab.prepared.update(["w1", "x"])
        self.lab.create(w1="10.0.1.1", w2="10.0.1.2", w3="10.0.1.3", x="10.0.2.1")

    def cluster_grows(self):
        with self.load("m2", "m3", pause=3) as load:
            self.plan = "".join(map(self.lab.do, self.page(PAGE).blocks(HEADING)))
        load.report("the growth")

    def both_regions_have_everything(self):
        self.wait_until_healthy(leader="m1")
        assert sorted(it["name"] for it in self.ask_database("m1", 8008, "cluster")["members"]) == ["m1", "w1", "x"]
        self.has_packaged_programs("m1")
        self.serves("w2")

    def wait_until_healthy(self, leader):
        wait_until(f"{leader} leads", lambda: self.wait_for_database(leader) == leader)
        for region in [EAST, WEST]:
            self.wait_for(f"sudo holdfast admin region plan {region}", SITES[region][1], "no object data would be lost")
            self.wait_for("sudo holdfast admin status", SITES[region][1], "HEALTHY")

    def promised(self, site):
        """The site's row in the plan of `cluster init`: reads, writes, and what is lost with it."""
        row = re.search(rf"IF THIS SITE FAILS.*?^ {site} +(.*?)$", self.plan, re.MULTILINE | re.DOTALL)[1]
        return re.split("  +", row.strip())

    def only_in(self, region, on):
        return {it["key"] for bucket in self.admin(f"region plan {region} --list", on)["buckets"] for it in bucket["versions"]}

    def witness_fails(self):
        lab = self.lab
        assert self.promised("witness") == ["continue", "continue", "nothing is lost"]
        with self.load("m2", "w2") as load:
            lab.kill("x")
            self.wait_for("sudo holdfast admin status", "m2", "database server x is offline")
            for name in ["m2", "w2"]:
                self.serves(name)
            lab.boot("x")
            self.wait_for_database("m1")
        load.report("the loss and return of the witness")
        self.wait_until_healthy(leader="m1")

    def region_without_leader_fails(self):
        self.region_fails(WEST, EAST)

    def first_region_fails_with_leader(self):
        self.region_fails(EAST, WEST)

    def second_region_fails_with_leader(self):
        self.region_fails(WEST, EAST)

    def region_fails(self, region, other):
        lab, bucket = self.lab, self.bucket
        dying, (server, survivor, _) = SITES[region][1], SITES[other]
        assert self.promised(region) == ["copied objects", "continue", "objects not yet copied are lost"]
        uncopied = self.write_uncopied_object(region, other)
        with self.load(dying, survivor) as load:
            load.wait_for_write(lab.host(dying))
            lab.kill(*SITES[region])
            wait_until(f"{server} leads", lambda: self.wait_for_database(server, servers=2) == server)
            load.wait_for_write(lab.host(survivor))
        load.report(f"the loss of {region}")

        # A write whose response was lost is listed, but unknown to the client.
        listed = self.only_in(region, survivor)
        assert uncopied in listed
        bucket.read_all(lab.host(survivor), bucket.objects.keys() - listed)
        with ThreadPoolExecutor() as pool:
            for status, body in pool.map(lambda key: bucket.request(lab.host(survivor), key), listed):
                assert status == 503 and region.encode() in body, (status, body[:500])
        wait_until("the status counts them", lambda: (self.admin("status", survivor).get("unreadable") or {}).get("objects") == len(listed))

        with self.load(survivor) as load:
            lab.do("sudo holdfast admin worker resume copy", survivor)
            for name in SITES[region]:
                lab.boot(name)
            self.wait_for_database(server)
        load.report(f"the return of {region}")
        self.serves(dying)
        self.wait_until_healthy(leader=server)

    def write_uncopied_object(self, region, other):
        """Pauses the copying to the other region. Returns a key that `region plan` says would be lost."""
        survivor, key, body = SITES[other][1], os.urandom(8).hex(), os.urandom(1 << 20)
        self.lab.do("sudo holdfast admin worker pause copy", survivor)

        def is_paused(name):
            return {it["state"] for it in self.admin("worker list", name)["workers"] if it["name"] == "copy"} == {"paused"}

        wait_until("the copying is paused", lambda: all(map(is_paused, SITES[other])))
        wait_until("the object is written", lambda: self.bucket.request(self.lab.host(SITES[region][1]), key, body)[0] == 200)
        self.bucket.objects[key] = body
        assert self.only_in(region, survivor) == {key}
        return key
