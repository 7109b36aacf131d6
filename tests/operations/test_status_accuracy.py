"""The status raises no false alarm, and shows the age and the scope of its numbers."""

import contextlib
import json
import re
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest
from lab import fetch, wait
from lab.advice import Advice, findings
from lab.machines import Machines


@pytest.fixture
def cluster() -> Iterator[Machines]:
    with Machines() as cluster:
        yield cluster


def status(cluster: Machines) -> dict[str, Any]:
    return json.loads(cluster.admin("status --json"))


@contextlib.contextmanager
def session(cluster: Machines, statements: str, user: str = "holdfast") -> Iterator[None]:
    """Keeps a connection open after its statements."""
    command = ["psql", "-XAtq", "-v", "ON_ERROR_STOP=1", *map(str, cluster.database.leader()), "-U", user, "holdfast"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as psql:
        print(f"{statements}; SELECT 1;", file=psql.stdin, flush=True)
        assert psql.stdout.readline() == "1\n"
        yield


def test_a_dead_gateway_is_reported_until_it_returns_elsewhere_or_is_replaced(cluster: Machines) -> None:
    cluster.add("m1")
    for name in ["g1", "g2", "g3"]:
        cluster.start_gateway(name)
    newest_ms = cluster.sql("SELECT max(seen_ms) FROM processes")
    wait("heartbeats since the last start", lambda: not cluster.sql(f"SELECT 1 FROM processes WHERE seen_ms <= {newest_ms}"))
    *dead, neighbour = cluster.processes[-3:]
    for process in dead:
        process.kill()
    wait("both findings", lambda: len(findings(cluster, "process-offline")) == 2)
    neighbour.terminate()
    neighbour.wait()
    # Each start takes new ports.
    for name, left in [("g3", 2), ("g1", 1), ("g4", 0)]:
        cluster.shell(f"rm -rf holdfast-certs/gateway-{name}")
        cluster.start_gateway(name)
        assert len(findings(cluster, "process-offline")) == left, name


def test_the_status_waits_for_a_start_but_reports_a_database_that_stays_down(cluster: Machines) -> None:
    machine = cluster.add("m1")
    cluster.stop()
    cluster.stop_database(0)
    machine.start("/healthz")
    command = [cluster.binary, "admin", "--endpoint", cluster.admin_url, "status"]
    waiting = cluster.run("status", *command, stdout=subprocess.PIPE, text=True)
    with pytest.raises(subprocess.TimeoutExpired):
        waiting.wait(2)
    cluster.start_database(0)
    output = waiting.communicate()[0]
    assert output.startswith(("HEALTHY", "WARNING")), output

    cluster.stop()
    cluster.stop_database(0)
    machine.start("/healthz")
    output = cluster.admin("status --check; test $? = 4")
    assert output.startswith("CRITICAL") and "PostgreSQL" in output


def test_the_replaced_drives_of_a_reinstalled_machine_raise_no_warning_after_the_repair(cluster: Machines) -> None:
    cluster.add("m1")
    machine = cluster.add("m2")
    wait("all drives", lambda: "6 online of 6" in cluster.admin("status"))
    cluster.s3.create_bucket(Bucket="films")
    for key in "abcdef":
        cluster.s3.put_object(Bucket="films", Key=key, Body=b"film")
    machine.kill()
    cluster.shell("find m2 m2-disk? -mindepth 1 -delete")
    machine.start()
    wait("missing drives", lambda: cluster.admin("drive list").count("is missing: mount") == 3)
    commands = re.findall(r"`holdfast admin (drive replace .*?)`", cluster.admin("drive list"))
    for command, folder in zip(commands, machine.drives, strict=True):
        cluster.admin(command.replace("PATH", f"{folder} --shared-disk"))
    found = wait("the end of the warnings", lambda: (it := status(cluster))["verdict"] == "healthy" and it)
    assert [it["code"] for it in found["findings"]] == ["drive-draining"] * 3
    assert "redundancy is full" in cluster.admin("verify")


def test_each_gateway_lists_the_work_of_all_processes(cluster: Machines) -> None:
    def listed() -> list[dict[str, Any]]:
        return [it for it in json.loads(cluster.admin("worker list --json"))["workers"] if it["lease"]]

    cluster.add("e1")
    cluster.admin("region add west")
    # The first process holds the leases that all regions share.
    cluster.admin_url = cluster.add("w1", "west").admin_url
    wait("two holders", lambda: len({it["lease"]["holder"] for it in listed()}) == 2)
    wait("their states", lambda: all(it["state"] != "standby" and "another worker" not in it["doing"] for it in listed()))


def test_the_backlog_shows_its_age_while_its_query_waits_and_is_current_afterwards(cluster: Machines) -> None:
    def metric(series: str) -> int:
        page = fetch(f"{cluster.admin_url}/metrics")[2].decode()
        return sum(map(int, re.findall(rf"^holdfast_{series}.* (\d+)$", page, re.MULTILINE)))

    cluster.add("e1")
    cluster.admin("region add west")
    west = cluster.add("w1", "west")
    cluster.admin("policy create both --copies 3 --region-copy us-east-1 --region-copy west")
    cluster.admin("bucket create films --policy both")
    west.kill()
    cluster.s3.put_object(Bucket="films", Key="first", Body=b"film")
    wait("the backlog", lambda: metric("replication_missing_blobs") == 1)
    # The query waits as it does during a failover.
    with session(cluster, "BEGIN; LOCK owed_copies"):
        wait("an old sample", lambda: metric('status_sample_age_seconds{sample="replication_backlog"') >= 15)
        assert re.search(r"to replicate +1 blob, 4 B, as of \d+ s ago", cluster.admin("status"))
    metric("replication_missing_blobs")
    cluster.s3.put_object(Bucket="films", Key="second", Body=b"film")
    wait("the new backlog", lambda: metric("replication_missing_blobs") == 2)


def test_a_monitors_report_of_low_space_names_its_machine(cluster: Machines) -> None:
    cluster.add("m1")
    cluster.sql("CREATE ROLE postgres LOGIN")
    with session(cluster, "SET application_name = 'holdfast-disk=2048/102400/m2'", "postgres"):
        advice = Advice(cluster, "database-space-low", "disk on m2 is nearly full: 2.00 GiB of 100 GiB free")
    advice.await_end()
