"""Commands give true answers while a cluster's database is down."""

import re

import pytest
from lab import free_port, wait
from lab.machines import Machines


@pytest.fixture
def cluster():
    with Machines() as store:
        yield store


def test_recover_backup_names_the_options_that_it_needs(cluster):
    node = f"127.0.0.1:{cluster.add('m1').node_port}"
    cluster.admin("bucket create backups")
    cluster.admin("metadata backup --to-bucket backups/monday.image")
    cluster.stop_database(0)
    (cluster.folder / "cluster.toml").write_text(f'[[node]]\nname = "m1"\naddress = "{node}"')
    (cluster.folder / "holdfast.toml").symlink_to("m1.toml")
    (cluster.folder / "unmounted/drives/01").mkdir(parents=True)
    command = "holdfast admin metadata recover-backup"
    for options in ["", "--json", "--to image", "--config m1.toml", "--data m1", "--data unmounted"]:
        assert cluster.shell(f"! {command} {options} 2>error") == ""
        error = (cluster.folder / "error").read_text()
        assert "no drive was searched" in error
    assert not (cluster.folder / "holdfast-data").exists()
    with_file, with_node = re.findall("`(--.+?)`", error.replace("/etc/holdfast/", "").replace("NAME=HOST:PORT", f"m1={node}"))
    for options in [with_file, f"--config m1.toml {with_node}"]:
        assert "s3://backups/monday.image" in cluster.shell(f"{command} {options}")


def test_the_status_uses_a_policy_that_changed_after_the_last_probe(cluster):
    cluster.add("m1")
    # A gateway of its own gets no balancer checks, which would read the policies.
    port = free_port()
    cluster.start_role("gateway", "g1", port, f'metadata.failover = "standbys"\ngateway.listen = "127.0.0.1:{free_port()}"')
    cluster.await_port("g1", port, "/readyz?writes")
    cluster.admin("policy update default --erasure 4+2 --force")
    # Asking the gateway whether it knows the change would be a probe, so wait for several of its heartbeats.
    heartbeats = set()
    wait("heartbeats", lambda: heartbeats.add(cluster.sql(f"SELECT seen_ms FROM processes AS p WHERE p::text LIKE '%:{port}%'"))
         or len(heartbeats) > 3)
    cluster.stop_database(0)
    cluster.admin_url = cluster.url(port)
    for command in ["status --json", "status"]:
        status = cluster.admin(f"{command} 2>&1 || true")
        assert "policy default: writes need 5 drives" in status, status
