"""`cluster init` continues from the folders that a release wrote. No machine is contacted.

To make another fixture: PYTHONPATH=tests target/venv/bin/python tests/released/test_init_folder.py BINARY init-COMMIT.tar.xz
"""

import contextlib
import json
import pathlib
import sys
import time
import tomllib

import pytest
from lab import ROOT, host
from lab.store import Store

FIXTURES = sorted(pathlib.Path(__file__).parent.glob("init-*.tar.xz"))
PLANS = {
    "three": "m1=10.0.0.1 m2=10.0.0.2 m3=10.0.0.3 --address 10.0.0.50 --alert-webhook https://alerts.example/hook",
    "regions": " ".join(f"m{it}=10.0.0.{it},region={'us-east-1' if it < 4 else 'west'}" for it in range(1, 7)) + " x=10.0.0.7,witness",
}
DRIVES = "--drive /srv/disk1 --drive /srv/disk2"
SECRETS = ["*.pem", "*.password", "environment", "root-key.env"]


def secrets(folder):
    return {it: it.read_text() for pattern in SECRETS for it in folder.rglob(pattern)}


def settings(folder):
    return {it: tomllib.loads(it.read_text()) for it in folder.rglob("*.toml")}


@pytest.mark.parametrize("fixture", FIXTURES, ids=lambda it: it.name)
@pytest.mark.parametrize("plan", PLANS)
def test_a_released_folder_keeps_its_secrets_and_takes_a_machine(fixture, plan):
    with contextlib.closing(Store()) as store:
        store.shell(f"tar -xJf '{fixture}'")
        out = store.folder / plan
        # Certificates expire, so the commands run within a day after the folder was written.
        back_then = host.days_ago(int(time.time() - (out / "plan.toml").stat().st_mtime) // 86400)
        old_secrets, old_settings = secrets(out), settings(out)
        for file in [f"{plan}/machines/m{it}/etc/holdfast/holdfast.toml" for it in [1, 2, 3]]:
            store.shell(f"holdfast check-config {file}")

        store.shell(f"{back_then} holdfast cluster init --out {plan}")
        for file, config in old_settings.items():
            if plan == "three" and file.name == "holdfast.toml":
                config["gateway"]["probe_url"] = "http://10.0.0.50:80"
        assert (secrets(out), settings(out)) == (old_secrets, old_settings)

        store.shell(f"{back_then} holdfast cluster init --out {plan} new=10.0.0.9,region=us-east-1 {DRIVES}")
        assert old_secrets.items() < secrets(out).items()
        old, new = (out / f"machines/{it}/etc/holdfast" for it in ["m1", "new"])
        assert (new / "environment").read_text() == old_secrets[old / "environment"]
        store.shell(f"openssl verify -no_check_time -CAfile {old}/peers/authority.pem {new}/peers/cert.pem")
        before, after = old_settings[old / "cluster.toml"], settings(out)[new / "cluster.toml"]
        assert after["node"].pop()["address"] == "10.0.0.9:9100" and after == before


@pytest.mark.parametrize("fixture", [it for it in FIXTURES if "8f9f6edb" not in it.name], ids=lambda it: it.name)
def test_machines_of_a_release_rebuild_their_folder(fixture):
    with contextlib.closing(Store()) as store:
        store.shell(f"tar -xJf '{fixture}'")
        out = store.folder / "regions"
        plan = tomllib.loads((out / "plan.toml").read_text())
        for machine in plan["machine"]:
            folder = out / "machines" / machine["name"]
            files = {str(it.relative_to(folder)): it.read_text() for it in folder.rglob("*") if it.is_file()}
            state = {"address": machine["address"], "identity": f"{plan['id']} {machine['name']}", "files": files}
            (store.folder / f"{machine['name']}.json").write_text(json.dumps(state))
        store.shell(f"holdfast cluster recover x --ssh '{sys.executable} {ROOT}/tests/operations/fake_ssh.py'")
        assert tomllib.loads((store.folder / "holdfast-cluster/plan.toml").read_text()) == plan
        for file in [out / "environment", *(out / "database").iterdir()]:
            assert (store.folder / "holdfast-cluster" / file.relative_to(out)).read_text() == file.read_text()


def make(binary, fixture):
    store = Store(binary=binary)
    for name, machines in PLANS.items():
        store.shell(f"holdfast cluster init --out {name} {machines} {DRIVES}")
    store.shell(f"tar --sort=name --owner=0 --group=0 -cJf '{pathlib.Path(fixture).absolute()}' {' '.join(PLANS)}")


if __name__ == "__main__":
    make(*sys.argv[1:])
