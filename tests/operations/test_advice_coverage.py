"""Each command that a finding advises is run by some test, which takes it from the finding."""

import re

from lab import ROOT

SOURCES = [*(it for it in (ROOT / "admin/src/findings").rglob("*.rs") if it.parent.name != "tests"),
           *(ROOT / "admin/src/alerts").glob("*.rs"),
           ROOT / "admin/src/settings/master_keys/secrets.rs"]
NOT_COMMANDS = {"[metadata] servers", r"region = \"global\""}
# Tests that take the command from the finding without `lab.advice`.
OTHER_TESTS = {
    "operations/test_https.py::test_serve_reports_an_expired_certificate": ["https set fullchain.pem privkey.pem"],
    "operations/test_renewal.py::test_the_advice_for_an_expiring_certificate": ["certs renew"],
    "operations/test_renewal.py::test_an_expiring_authority": ["certs replace begin"],
    "machines/stories/https.py::https_and_the_address_are_added": ["holdfast cluster init --https fullchain.pem privkey.pem"],
    "machines/stories/failover.py::reports_etcd": ["sudo systemctl start holdfast-etcd", "sudo holdfast-database status"],
    "machines/stories/failover.py::reports_monitors": ["sudo systemctl restart holdfast-database-monitor"],
    "machines/stories/failover.py::reports_patroni": ["sudo holdfast-patronictl resume", "sudo systemctl restart holdfast-patroni"],
    "machines/stories/takeover.py::standby_takes_over_in_a_partition": ["sudo holdfast-database take-over"],
    "machines/stories/takeover.py::reinstalled_site_rejoins": ["sudo holdfast-database rejoin"],
}


def advised_commands():
    """Text in backticks is a command if it has several words, or a value. Single words name workers and choices."""
    for file in (it for it in SOURCES if it.name not in {"tests.rs", "routes.rs"}):
        code = re.sub(r"(?m)^ *//.*|\\\n *", "", file.read_text())
        for text in re.findall(r"`(.+?)`", code):
            if re.search("[ {_]", text) and text not in NOT_COMMANDS:
                yield re.sub(r"\{\w*\}", "{}", text).removeprefix("holdfast admin ")


def test_each_advised_command_has_a_test():
    tested = set()
    for file in (ROOT / "tests").glob("*/test_*.py"):
        text = file.read_text()
        if "from lab.advice import" in text:
            tested.update(re.findall(r'\.(?:run_advised|command)\("(.+?)"', text))
    for test, commands in OTHER_TESTS.items():
        file, name = test.split("::")
        assert f"def {name}" in (ROOT / "tests" / file).read_text(), f"{test} does not exist"
        tested.update(commands)
    assert set(advised_commands()) == tested, "run each advised command with lab.advice.Advice, as test_advice.py does"
