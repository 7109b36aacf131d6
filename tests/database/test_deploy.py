"""packaging/database/deploy, below a temporary root. The lab `maintenance` of tests/machines runs it through apt."""

import subprocess
from pathlib import Path

import pytest

SOURCE = Path(__file__).parents[2] / "packaging/database"
SERVICES = ["holdfast-database-monitor", "holdfast-membership"]
RESTARTS = "".join(f"try-restart {it}\n" for it in SERVICES)
LAUNCHERS = ["database/command.py", "database/monitor.py", "database/promotion.py", "membership.py"]
INSTALLED, PACKAGED = "usr/local/lib/holdfast", "usr/share/holdfast/database"


def write(file, text=""):
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)
    file.chmod(0o755)


@pytest.fixture
def root(tmp_path):
    subprocess.run([SOURCE / "stage", tmp_path / "usr/share"], check=True)
    write(tmp_path / "bin/systemctl", '#!/bin/sh\necho "$*"')
    write(tmp_path / "bin/sync", "#!/bin/sh")
    return tmp_path


def install_0_16(root):
    write(root / "etc/holdfast/database/membership.json")
    for service in SERVICES:
        write(root / f"etc/systemd/system/{service}.service")
    for file in [*LAUNCHERS, "database/takeover.py"]:
        write(root / INSTALLED / file, "old")
        write(root / "etc/holdfast/.installed" / f"{INSTALLED}/{file}".replace("/", "_"), "old")


def deploy(root, *options):
    environment = {"DPKG_ROOT": root, "PATH": f"{root}/bin:/usr/bin:/bin"}
    return subprocess.check_output([root / PACKAGED / "deploy", *options], env=environment, stderr=subprocess.STDOUT, text=True, umask=0o077)


def check_deployed(root):
    installed = root / INSTALLED
    subprocess.run(["diff", "-r", root / PACKAGED / "holdfast_database", installed / "programs/holdfast_database"], check=True)
    assert {(installed / it).read_text() for it in LAUNCHERS} == {(SOURCE / "launcher.py").read_text()}
    assert len(list(installed.glob("programs.*"))) == 1 and not (installed / "database/takeover.py").exists()
    assert not list(root.glob("etc/holdfast/.installed/*"))
    # The monitor does not run as root.
    assert all(it.stat().st_mode & 0o004 for it in installed.rglob("*"))


def test_leaves_other_machines_alone(root):
    assert deploy(root) == ""
    write(root / "etc/holdfast/database/patroni.yaml")
    assert "run 'holdfast cluster init' again" in deploy(root)
    assert not (root / "usr/local").exists()


def test_restarts_the_services_after_each_change(root):
    install_0_16(root)
    for release in ["first", "second"]:
        write(root / PACKAGED / "holdfast_database/takeover.py", release)
        assert deploy(root, "--no-restart") == ""
        check_deployed(root)
        assert [deploy(root), deploy(root)] == [RESTARTS, ""]


def test_saves_an_edited_program(root):
    install_0_16(root)
    write(root / INSTALLED / "database/takeover.py", "mine")
    assert "takeover.py was edited" in deploy(root)
    assert [it.read_text() for it in root.rglob("*.edited")] == ["mine"]
    check_deployed(root)


@pytest.mark.parametrize("program", ["install", "ln", "mv", "rm", "find"])
def test_repeat_after_a_failure(root, program):
    install_0_16(root)
    write(root / "bin" / program, "#!/bin/sh\nexit 1")
    with pytest.raises(subprocess.CalledProcessError):
        deploy(root)
    uses_old = (root / INSTALLED / "database/command.py").read_text() == "old"
    assert (root / INSTALLED / ("database" if uses_old else "programs/holdfast_database") / "takeover.py").exists()
    (root / "bin" / program).unlink()
    assert deploy(root) == RESTARTS
    check_deployed(root)
