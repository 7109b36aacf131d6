"""Three machines with short-lived peer certificates, left alone."""

import time

from lab import wait_until
from story import THREE, BaseStory

# A machine has one more lifetime to start after its certificates have expired.
LIFETIME_SECONDS = 120


class Story(BaseStory):
    def steps(self):
        return [
            self.machines_get_short_certificates,
            self.three_renewals_fail_no_request,
            self.all_machines_are_off_over_the_expiry,
            self.an_old_folder_does_no_harm,
            self.certificates_that_expired_unused_are_refused,
            self.machines_get_usual_certificates,
        ]

    def machines_get_short_certificates(self):
        lab = self.lab
        self.leader = self.wait_for_database("m1")
        lab.do("cp -r m1 old", "m1")
        # Only now, so that the speed of the installation does not matter.
        lab.do(f"HOLDFAST_TEST_CERTIFICATE_SECONDS={LIFETIME_SECONDS} holdfast admin certs renew --all; holdfast cluster init")
        for name in THREE:
            lab.do(f"scp -r holdfast-cluster/machines/{name} {name}:; ssh {name} sudo {name}/install.sh")
            self.serves(name)

    def three_renewals_fail_no_request(self):
        lab = self.lab
        off = next(name for name in THREE if name != self.leader)
        others = [name for name in THREE if name != off]
        with self.load(*others) as load:
            self.wait_for_renewal(*THREE)
            lab.kill(off)
            self.wait_for_renewal(*others)
            self.wait_for_expiry(off)
            lab.boot(off)
            self.wait_for_renewal(*THREE)
            self.serves(off)
        assert load.writes and not load.failures, load.failures
        self.wait_for("sudo holdfast admin status", off, text="HEALTHY")

    def all_machines_are_off_over_the_expiry(self):
        self.wait_for_renewal(*THREE)
        self.lab.kill(*THREE)
        self.wait_for_expiry(*THREE)
        for name in THREE:
            self.lab.boot(name)
        for name in THREE:
            self.serves(name)

    def an_old_folder_does_no_harm(self):
        lab = self.lab
        certificate = lab.root("m1") / "etc/holdfast/peers/cert.pem"
        installed = certificate.read_text()
        assert "newer than this folder's" in lab.do("sudo old/install.sh 2>&1", "m1")
        assert certificate.read_text() == installed
        # This folder has the originals, which expired long ago.
        lab.do("sudo m1/install.sh; sudo systemctl restart holdfast-cluster", "m1")
        self.serves("m1")
        self.wait_for("sudo holdfast admin status", "m1", text="HEALTHY")

    def certificates_that_expired_unused_are_refused(self):
        lab = self.lab
        install = "holdfast cluster init && scp -r holdfast-cluster/machines/m1 m1: && ssh m1 sudo m1/install.sh"
        lab.do("HOLDFAST_TEST_CERTIFICATE_SECONDS=1 holdfast admin certs renew --all; sleep 2")
        lab.refuses(install, "Run 'holdfast admin certs renew'", None)
        lab.do(f"holdfast admin certs renew && {install}")
        self.serves("m1")
        self.wait_for("sudo holdfast admin status", "m1", text="HEALTHY")

    def machines_get_usual_certificates(self):
        self.update("m2", "m3")
        self.wait_for("sudo holdfast admin status", "m2", text="HEALTHY")

    def end(self, name):
        """When the renewal that a machine has saved expires; 0 before the first."""
        file = self.lab.root(name) / "var/lib/holdfast/renewed-gateway.pem"
        if not file.exists():
            return 0
        return int(self.lab.do(f'date +%s -d "$(openssl x509 -in {file} -noout -enddate | cut -d = -f 2)"'))

    def wait_for_renewal(self, *names):
        before = {name: self.end(name) for name in names}
        wait_until(f"{names} have a further renewal", lambda: all(self.end(it) > before[it] for it in names), pause=3)

    def wait_for_expiry(self, *names):
        # A node is renewed within a few seconds of its machine's gateway.
        end = max(map(self.end, names)) + 5
        wait_until(f"the certificates of {names} have expired", lambda: time.time() > end)
