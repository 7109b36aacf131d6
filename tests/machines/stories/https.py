"""Follows docs/edge.md: a running cluster gets HTTPS and one address, a new certificate and a fifth machine."""

import json
import re
import ssl

from lab import wait_until
from load import Load
from story import FOUR, BaseStory

NAME = "s3.example.com"
NEW_KEY = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90"


class Story(BaseStory):
    def steps(self):
        return [
            self.plain_cluster_serves,
            self.https_and_the_address_are_added,
            self.lost_address_is_reported,
            self.policies_and_share_links_see_the_client,
            self.holder_of_the_address_is_killed,
            self.certificate_is_replaced_while_a_machine_is_off,
            self.fifth_machine_joins,
            self.debian_updates_haproxy,
            self.address_leaves_a_hanging_haproxy,
            self.own_balancer_takes_over,
        ]

    def issue(self):
        """Like a public certificate, it has no IP address, and its authority is not in the file."""
        extensions = f"-addext subjectAltName=DNS:{NAME} -addext basicConstraints=CA:FALSE"
        self.lab.do(f"{NEW_KEY} -CA ca.pem -CAkey ca.key -subj /CN={NAME} {extensions} -keyout privkey.pem -out fullchain.pem")

    def has_current_certificate(self, name):
        self.wait_for("sudo holdfast admin ready --writes", name)
        return ssl.get_server_certificate((self.lab.address(name), 9000)) == (self.lab.home / "fullchain.pem").read_text()

    def holders(self):
        return [it for it in self.lab.containers if self.lab.do(f"ip -n {it} -o address show to {self.lab.address(NAME)}")]

    def holder(self):
        return wait_until("one machine has the address", lambda: len(found := self.holders()) == 1 and found[0])

    def address_serves(self):
        wait_until("the address accepts writes", lambda: self.bucket.write(NAME))
        self.bucket.read_all(NAME)

    def plain_cluster_serves(self):
        self.wait_for_database("m4")
        self.serves("m1")
        self.lab.add_name(NAME, "10.0.0.50")
        self.lab.do(f"{NEW_KEY} -subj /CN=authority -addext keyUsage=keyCertSign -keyout ca.key -out ca.pem")
        self.issue()

    def https_and_the_address_are_added(self):
        lab = self.lab
        self.follow("edge.md", "HTTPS")
        lab.do(f"holdfast cluster init --address {NAME}={'fd01::50' if lab.ipv6 else '192.0.2.50'}")
        lab.refuses("scp -r holdfast-cluster/machines/m1 m1:; ssh m1 sudo m1/install.sh", "is not in the network")
        lab.do(self.page("edge.md").blocks("One address")[0])
        self.install("m1")
        status = self.wait_for("sudo holdfast admin --json status", "m2", "https-missing")
        lab.do(re.search("`(holdfast cluster init --https.*?)`", status)[1])
        self.install("m2", "m3", "m4")
        self.bucket.authority, self.bucket.port = lab.home / "ca.pem", 443
        for name in FOUR:
            assert self.has_current_certificate(name)
        self.address_serves()
        self.wait_for("sudo holdfast admin status --check", "m1")

    def lost_address_is_reported(self):
        keepalived = f"for m in {' '.join(FOUR)}; do ssh $m sudo systemctl {{}} holdfast-keepalived; done"
        self.lab.do(keepalived.format("stop"))
        assert not self.bucket.write(NAME)
        self.finding("m1", "address-unreachable")
        self.wait_for("sudo holdfast admin status", "m1", "CRITICAL")
        self.lab.do(keepalived.format("start"))
        self.address_serves()
        self.wait_for("sudo holdfast admin status --check", "m1")

    def policies_and_share_links_see_the_client(self):
        lab, key = self.lab, next(iter(self.bucket.objects))
        condition = {"IpAddress": {"aws:SourceIp": lab.address("computer")}, "Bool": {"aws:SecureTransport": "true"}}
        statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::photos/*"}
        policy = json.dumps({"Version": "2012-10-17", "Statement": [statement | {"Condition": condition}]})
        self.get = f"curl -sS --fail --cacert ca.pem -o /dev/null https://{NAME}/photos/{key}"
        lab.do(f""". holdfast-cluster/root-key.env
            aws --ca-bundle ca.pem --endpoint-url "$AWS_ENDPOINT_URL" s3api delete-public-access-block --bucket photos
            aws --ca-bundle ca.pem --endpoint-url "$AWS_ENDPOINT_URL" s3api put-bucket-policy --bucket photos --policy '{policy}'""")
        for name in FOUR:
            self.wait_for(self.get)
            lab.refuses(f"ip netns exec {name} {self.get}", "403")

        console = f"curl -sS --fail-with-body --cacert ca.pem --connect-to '::{lab.host('m2')}:' -b jar -c jar "
        console += f"-H x-holdfast-console:1 https://{NAME}:9001/console/api"
        lab.do(f"{console}/session --json '{json.dumps(dict(zip(['access_key', 'secret_key'], self.bucket.key)))}'")
        url = json.loads(lab.do(f"{console}/shares --json '{json.dumps({'bucket': 'photos', 'key': key, 'seconds': 3600})}'"))["url"]
        assert url.startswith(f"https://{NAME}/photos/"), url
        lab.do(f"ip netns exec m3 curl -sS --fail --cacert ca.pem -o shared '{url}'")
        assert (lab.home / "shared").read_bytes() == self.bucket.objects[key]

    def holder_of_the_address_is_killed(self):
        self.wait_for_database("m4")
        self.off, self.bucket.timeout = self.holder(), 30
        with Load(self.bucket, [NAME]) as load:
            load.wait_for_write(NAME)
            self.lab.kill(self.off)
            # The network namespace outlives the machine.
            self.lab.do(f"ip -n {self.off} address flush dev eth0 to {self.lab.address(NAME)}")
            load.wait_for_write(NAME)
        print(f"{load.seconds_without_writes():.0f} s without writes at the address")
        self.address_serves()

    def certificate_is_replaced_while_a_machine_is_off(self):
        holder = self.holder()
        self.issue()
        self.lab.do(f"scp fullchain.pem privkey.pem {holder}:")
        self.follow("edge.md", "Replace the certificate", holder)
        self.lab.boot(self.off)
        for name in FOUR:
            assert self.has_current_certificate(name), name
        self.address_serves()

    def fifth_machine_joins(self):
        """Its folder has the first certificate, as have those that are installed again."""
        # The others have Debian 13 by now, so this covers both versions of HAProxy and keepalived.
        self.lab.debian = "bookworm"
        self.lab.create("m5")
        self.lab.do(self.page("three-machines.md").blocks("Add a machine")[0].replace("m4", "m5").replace(self.lab.address("m4"), self.lab.address("m5")))
        for name in [*FOUR, "m5"]:
            assert self.has_current_certificate(name), name
        requests = f"curl -sgk https://{self.lab.host('m5')}:9001/metrics | grep '^holdfast.*GetObject'"
        self.wait_for(f"{self.get}; ip netns exec m5 {requests}")

    def debian_updates_haproxy(self):
        holder = self.holder()
        program = "sudo readlink /proc/$(sudo systemctl show --value --property MainPID holdfast-haproxy)/exe"
        self.lab.do("sudo apt-get update; sudo apt-get install -y --reinstall haproxy", holder)
        wait_until("the new program runs", lambda: self.lab.do(program, holder) == "/usr/sbin/haproxy\n")
        self.address_serves()

    def address_leaves_a_hanging_haproxy(self):
        holder = self.holder()
        self.lab.do("sudo systemctl kill --signal STOP holdfast-haproxy", holder)
        wait_until("the address has moved", lambda: self.holder() != holder)
        self.address_serves()
        self.lab.do("sudo systemctl kill --signal CONT holdfast-haproxy", holder)

    def own_balancer_takes_over(self):
        lab = self.lab
        lab.do(self.page("edge.md").blocks("One address")[1])
        self.install(*FOUR, "m5")
        assert self.holders() == []
        lab.create(balancer="10.0.0.60")
        lab.do("scp holdfast-cluster/haproxy-us-east-1.cfg balancer:")
        lab.do("sudo apt-get update; sudo apt-get install -y --no-install-recommends haproxy", "balancer")
        lab.do("sudo cp haproxy-*.cfg /etc/haproxy/haproxy.cfg; sudo systemctl restart haproxy", "balancer")
        self.wait_for(f"{self.get} --connect-to '::{lab.host('balancer')}:'")
