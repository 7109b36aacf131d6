"""The decisions of `cluster apply` and `cluster recover`, against the machines of fake_ssh.py. tests/machines has real ones."""

import contextlib
import json
import pathlib
import shutil
import sys
import tomllib

import pytest
from lab.store import Store

THREE = "m1=10.0.0.1 m2=10.0.0.2 m3=10.0.0.3"
REGIONS = "x=10.0.2.1,witness " + " ".join(f"{it}{at}=10.0.{net}.{at},region={it}" for net, it in enumerate("ew") for at in (1, 2, 3))


class Machines:
    def __init__(self, store, plan):
        self.store, self.folder = store, store.folder
        self.version = store.shell("holdfast --version").split()[1]
        store.environment["HOLDFAST_SSH"] = f"{sys.executable} -IS {pathlib.Path(__file__).with_name('fake_ssh.py')}"
        self.package = self.folder / f"holdfast_{self.version}_amd64.deb"
        self.package.write_text("package")
        self.init(f"{plan} --drive /srv/disk1 --drive /srv/disk2")
        for machine in tomllib.loads(self.read("holdfast-cluster/plan.toml"))["machine"]:
            self.set(machine["name"], address=machine["address"])

    def read(self, path):
        return (self.folder / path).read_text()

    def set(self, name, **facts):
        file = self.folder / f"{name}.json"
        file.write_text(json.dumps((json.loads(file.read_text()) if file.exists() else {}) | facts))

    def init(self, options):
        return self.store.shell(f"holdfast cluster init {options}")

    def run(self, command, code=0):
        """Keeps the output in `printed`, and returns the steps that changed a machine or asked whether one may stop."""
        (self.folder / "steps").write_text("")
        self.printed = self.store.shell(f"holdfast cluster {command} 2>&1 </dev/null; test $? = {code}")
        return self.read("steps").splitlines()

    def refuses(self, command, reason):
        assert self.run(command, 1) == []
        assert reason in self.printed


@pytest.fixture
def machines():
    with contextlib.ExitStack() as stack:
        yield lambda plan: Machines(stack.enter_context(contextlib.closing(Store())), plan)


@pytest.fixture
def three(machines):
    three = machines(THREE)
    three.run("apply")
    return three


def test_regions_are_installed_and_then_added_in_order(machines):
    regions = machines(REGIONS)
    assert regions.run("apply --dry-run") == [] and regions.printed.count("first installation") == 7
    steps = regions.run("apply")
    assert sorted(steps[:-2]) == sorted(f"{it} {step}" for it in ["e1", "e2", "e3", "w1", "w2", "w3", "x"] for step in ["package", "install"])
    assert steps[-2:] == ["e1 apply --partial", "w1 apply"]
    # What `holdfast admin` has set since then stays.
    assert {it.split(" ", 1)[1] for it in regions.run("apply")} == {"install"}


def test_a_problem_on_the_last_machine_changes_no_other(three):
    three.init("--minio-compat")
    for facts, reason in [
        ({"is_down": True}, "add --skip m3"),
        ({"address": "192.0.2.9"}, "does not have the address 10.0.0.3"),
        ({"identity": "0000 m3"}, "belongs to another cluster"),
        ({"version": "0.100.0"}, "use the command of 0.100.0"),
        ({"version": "0.22.0"}, "systemctl stop holdfast-cluster` on all machines"),
        ({"version": "0.23.0", "architecture": "arm64"}, f"holdfast_{three.version}_arm64.deb is missing"),
    ]:
        before = three.read("m3.json")
        three.set("m3", **facts)
        three.refuses("apply", reason)
        (three.folder / "m3.json").write_text(before)
    three.refuses("apply --skip m9", "no machine named m9")


def test_each_restart_waits_for_permission_and_a_failure_stops_the_run(three):
    three.init("--minio-compat")
    three.set("m2", reasons=["7 blobs would become unreadable"])
    assert three.run("apply --timeout 0", 1) == ["m1 may-stop", "m1 install", "m2 may-stop"]
    assert "m2 may not restart: 7 blobs would become unreadable" in three.printed
    three.set("m2", fails=True)
    assert three.run("apply --force", 1) == ["m2 install"]
    three.set("m2", fails=False, reasons=[])
    assert three.run("apply") == ["m2 may-stop", "m2 install", "m3 may-stop", "m3 install", "m1 install"]


def test_a_change_that_breaks_a_machine_reaches_no_other_however_often_it_is_applied(three):
    three.store.shell("cp holdfast-cluster/environment good && echo BREAK=1 >>holdfast-cluster/environment")
    for _ in range(3):
        assert three.run("apply --timeout 0", 1)[-1] == "m1 install" and "m2" not in three.read("steps")
        assert "m1 does not serve: reads no" in three.printed
    assert three.run("apply --timeout 0 --force", 1)[-1] == "m3 install" and "All machines" not in three.printed
    three.store.shell("cp good holdfast-cluster/environment")
    three.run("apply")
    three.set("m2", unmerged=["/etc/holdfast/holdfast.toml.new"])
    three.run("apply", 1)
    assert "m2:/etc/holdfast/holdfast.toml.new" in three.printed and "All machines" not in three.printed


def test_a_recovered_folder_has_the_keys_in_use_and_finishes_the_interrupted_change(three):
    three.init("--layout 3+3")
    three.set("m3", fails=True)
    three.run("apply", 1)
    old, new = three.read("holdfast-cluster/environment").split("MASTER_KEYS=")[1].split()[0], "A" * 43 + "="
    # A rotation by hand, which has reached only one machine.
    files = json.loads(three.read("m3.json"))["files"]
    files["etc/holdfast/environment"] = files["etc/holdfast/environment"].replace(old, f"{new},{old}")
    three.set("m3", fails=False, files=files)
    shutil.rmtree(three.folder / "holdfast-cluster")
    three.run("recover m1")
    assert f"MASTER_KEYS={new},{old}\n" in three.read("holdfast-cluster/environment")
    assert three.run("apply")[-1].endswith(" apply")


def test_a_node_that_serves_or_has_drives_is_not_revoked(machines):
    four = machines(f"{THREE} m4=10.0.0.4")
    four.run("apply")
    four.init("--remove m4")
    four.set("m4", is_online=True)
    four.refuses("apply", "holdfast admin node drain m4")
    four.set("m4", is_online=False, drives=2)
    four.refuses("apply --force", "holdfast admin node drain m4")
    four.set("m4", drives=0)
    for name in ["m1", "m2", "m3"]:
        four.set(name, is_silent=True)
    four.refuses("apply", "no machine can say")
    four.set("m2", is_silent=False)
    assert "m4" not in str(four.run("apply"))


def test_an_upgrade_asks_too_and_a_silent_cluster_is_no_permission(three):
    three.set("m3", version="0.23.0")
    for name in ["m1", "m2", "m3"]:
        three.set(name, is_silent=True)
    assert three.run("apply --timeout 0", 1) == ["m1 install", "m2 install"]
    three.set("m2", is_silent=False)
    assert three.run("apply")[2:] == ["m3 may-stop", "m3 package", "m3 install"]


def test_a_reinstalled_machine_comes_first_and_a_skipped_one_catches_up(three):
    three.set("m3", identity="", version="", applied="", files={})
    assert three.run("apply") == ["m3 package", "m3 install", "m1 install", "m2 install"]
    three.init("--layout 3+3")
    assert three.run("apply --skip m1") == ["m2 install", "m3 install", "m2 apply --partial"]
    assert three.run("apply")[-1] == "m1 apply"


def test_the_cluster_file_is_applied_again_after_a_partial_run(three):
    three.init("--layout 3+3")
    three.run("apply --skip m3")
    three.init("--layout 4+2")
    three.set("m2", unmerged=["/etc/holdfast/cluster.toml.new"])
    assert three.run("apply", 1)[-1].endswith(" apply")
    three.set("m2", unmerged=[])
    assert three.run("apply")[-1].endswith(" apply")
    assert "apply" not in str(three.run("apply"))


def test_an_empty_database_beside_used_drives_gets_no_cluster_file(three):
    three.init("--layout 3+3")
    assert three.run("apply --new-database") == [f"{it} install --new-database" for it in ["m1", "m2", "m3"]]


def test_another_copy_of_the_folder_can_not_undo_a_change(three):
    shutil.copytree(three.folder / "holdfast-cluster", three.folder / "backup")
    three.init("--minio-compat")
    three.run("apply")
    three.refuses("apply --out backup", "has changes that backup lacks")
    for options in ["--layout 3+3", "--layout 2+2", "--layout 3+3"]:
        three.init(f"--out backup {options}")
    three.refuses("apply --out backup", "has changes that backup lacks")
    assert "m3 install" in three.run("apply --out backup --overwrite")


def test_a_recovered_folder_has_the_newest_plan_and_replaces_the_authority(machines):
    regions = machines(REGIONS)
    regions.run("apply")
    regions.init("--minio-compat --alert-webhook https://alerts.example/hook")
    regions.run("apply --skip x --skip w3")
    regions.refuses("recover x", "exists already")
    (regions.folder / "holdfast-cluster").rename(regions.folder / "lost")
    regions.refuses("apply", "holdfast cluster recover MACHINE")
    witness = json.loads(regions.read("x.json"))["files"]
    master_key = regions.read("lost/environment").split("MASTER_KEYS=")[1].split()[0]
    authority_key = regions.read("lost/certs/authority-key.pem").splitlines()[-3]
    assert "https-issuer" not in str(witness)
    assert master_key not in str(witness) and authority_key not in regions.read("e1.json")

    for name in ["e1", "e2", "e3", "w1", "w2", "w3"]:
        regions.set(name, is_down=True)
    regions.refuses("recover x", "a witness has no master keys")
    assert not list(regions.folder.glob("*holdfast-*"))
    for name in ["e1", "e2", "e3", "w1", "w2"]:
        regions.set(name, is_down=False)
    assert regions.run("recover x") == [] and "continuing without w3" in regions.printed
    for file in (regions.folder / "lost").rglob("*"):
        path = file.relative_to(regions.folder / "lost")
        new_or_lost = {"certs", "peers", "plan-copy", "history", "machine.sh", "unapplied", "https.pem", "https-authority-key.pem"}
        if file.is_file() and not new_or_lost & set(path.parts):
            assert regions.read(f"holdfast-cluster/{path}") == file.read_text(), path
    assert "run `holdfast cluster apply`" in regions.store.shell("! holdfast admin certs replace finish 2>&1")

    # fake_ssh.py fails if two running machines ever distrust each other.
    regions.set("w3", is_online=True)
    regions.refuses("apply --skip w3", "the new authority would cut it off")
    regions.set("w3", is_online=False)
    assert "may-stop" not in str(regions.run("apply --skip w3"))
    trusted = json.loads(regions.read("e2.json"))["files"]["etc/holdfast/peers/authority.pem"]
    assert trusted.count("BEGIN") == 1 and trusted not in regions.read("lost/certs/authority-key.pem")
    regions.set("w3", is_down=False)
    regions.refuses("apply --out lost", "has changes that lost lacks")
    assert regions.run("apply")[:2] == ["w3 may-stop", "w3 install"]


def test_the_secrets_of_the_database_are_replaced_in_stages_that_survive_an_interruption(three):
    def secrets():
        return {it.name: it.read_text() for it in (three.folder / "holdfast-cluster/database").glob("*.p*")}

    old = secrets()
    three.refuses("apply --replace-database-secrets --skip m3", "a skipped machine")
    assert three.run("apply --replace-database-secrets --dry-run") == [] and secrets() == old
    three.set("m2", fails_with="--passwords")
    steps = three.run("apply --replace-database-secrets", 1)
    assert [it for it in steps if "may-stop" not in it][3:] == [
        "m3 CREATE ROLE", "m1 install", "m2 install", "m3 install", "m3 ALTER ROLE", "m1 install --passwords", "m2 install --passwords"]
    assert steps.count("m1 may-stop") == 1 and "holdfast_interim:" in three.read("m1.json")
    assert secrets()["authority.pem"].count("BEGIN") == 2

    # The folder is lost halfway, and the machines have the state of the replacement.
    three.set("m2", fails_with=None)
    new = secrets()
    shutil.rmtree(three.folder / "holdfast-cluster")
    three.run("recover m1")
    assert [it for it in three.run("apply") if "ROLE" in it] == ["m3 ALTER ROLE", "m3 DROP ROLE"]
    assert all(text != old[name] and (text == new[name] or name == "authority.pem") for name, text in secrets().items())
    assert secrets()["authority.pem"].count("BEGIN") == 1
    for machine in ["m1", "m2", "m3"]:
        installed = "".join(json.loads(three.read(f"{machine}.json"))["files"].values())
        assert "holdfast_interim" not in installed and f"holdfast:{new['holdfast.password']}@" in installed
        assert not any(it in installed for it in old.values())
    assert three.run("apply") == ["m1 install", "m2 install", "m3 install"]
